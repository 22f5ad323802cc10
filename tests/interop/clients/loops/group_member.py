"""java/GroupMember.java with librdkafka: the same arguments, and the same output. It repeats every
commit that fails."""

import sys
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition


def commit(consumer, offsets):
    while True:
        try:
            results = consumer.commit(offsets=offsets, asynchronous=False)
            error = next((it.error for it in results if it.error), None)
        except KafkaException as exception:
            error = exception.args[0]
        if error is None:
            return
        print("failed:", error.name())
        time.sleep(0.2)


def main(bootstrap, group, topic, protocol):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "log_level": 0,
                         "group.protocol": protocol, "enable.auto.commit": False,
                         "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        ends = {}
        for record in consumer.consume(500, 0.1):
            if record.error():
                raise KafkaException(record.error())
            print("read", record.partition(), record.offset())
            ends[record.partition()] = record.offset() + 1
        if ends:
            commit(consumer, [TopicPartition(topic, *it) for it in ends.items()])
        for partition, offset in ends.items():
            print("committed", partition, offset)


if __name__ == "__main__":
    main(*sys.argv[1:])
