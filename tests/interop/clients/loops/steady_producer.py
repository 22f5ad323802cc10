"""Writes numbered records to the topic that its input names, with librdkafka.
harness/clients/steady_producers.py describes its arguments, its input and its output."""

import select
import sys

from confluent_kafka import Producer

PARTITIONS = 3


def report(*words):
    print(*words, flush=True)


def delivered(error, record):
    topic, key = record.topic(), record.key().decode()
    if error:
        report(topic, "failed", key, error)
    else:
        offset = -1 if record.offset() is None else record.offset()
        report(topic, "acknowledged", key, record.partition(), offset)


def main(bootstrap, name):
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True,
                         "log_level": 0})
    lines = sys.stdin.buffer.raw
    while topic := lines.readline().decode().strip():
        sent = 0
        while not select.select([lines], [], [], 0.005)[0]:
            producer.produce(topic, "", f"{name}/{sent}", sent % PARTITIONS, on_delivery=delivered)
            producer.poll(0)
            sent += 1
        lines.readline()
        producer.flush()
        report(topic, "flushed", sent)


if __name__ == "__main__":
    main(*sys.argv[1:])
