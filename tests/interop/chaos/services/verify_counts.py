"""Fails unless the latest counts that StreamsBilling has committed add up to the number of orders.

Usage: verify_counts.py BOOTSTRAP ORDERS.
"""

import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition


def latest_counts(bootstrap):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "verify",
                         "enable.auto.commit": False, "enable.partition.eof": True,
                         "isolation.level": "read_committed", "fetch.wait.max.ms": 10})
    unread = set(consumer.list_topics("invoices", 30).topics["invoices"].partitions)
    consumer.assign([TopicPartition("invoices", it, OFFSET_BEGINNING) for it in unread])
    counts = {}
    while unread:
        record = consumer.poll(30)
        if record is None:
            sys.exit("the counts cannot be read")
        if not record.error():
            counts[record.key()] = int(record.value())
        elif record.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(record.partition())
    consumer.close()
    return counts


if __name__ == "__main__":
    counted, orders = sum(latest_counts(sys.argv[1]).values()), int(sys.argv[2])
    if counted != orders:
        sys.exit(f"{counted} of {orders} orders were counted")
