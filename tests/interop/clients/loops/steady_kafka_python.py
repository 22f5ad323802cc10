"""Writes numbered records to the topic that its input names, with kafka-python.
harness/clients/steady_producers.py describes its arguments, its input and its output."""

import select
import sys

from kafka import KafkaProducer

PARTITIONS = 3


def report(*words):
    # One write, because the callbacks run on another thread.
    print(" ".join(map(str, words)) + "\n", end="", flush=True)


def acknowledged(key, record):
    report(record.topic, "acknowledged", key, record.partition, record.offset)


def main(bootstrap, name):
    producer = KafkaProducer(bootstrap_servers=bootstrap.split(","))
    lines = sys.stdin.buffer.raw
    while topic := lines.readline().decode().strip():
        sent = 0
        while not select.select([lines], [], [], 0.02)[0]:
            key = f"{name}/{sent}"
            result = producer.send(topic, b"", key.encode(), partition=sent % PARTITIONS)
            result.add_callback(acknowledged, key).add_errback(report, topic, "failed", key)
            sent += 1
        lines.readline()
        producer.flush()
        report(topic, "flushed", sent)


if __name__ == "__main__":
    main(*sys.argv[1:])
