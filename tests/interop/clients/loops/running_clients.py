"""Runs a producer and a consumer of each group protocol until it is killed, with librdkafka.
harness/clients/running_clients.py describes its arguments and its output."""

import itertools
import os
import re
import sys
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer

PARTITIONS = 3


def report(role, event, detail):
    os.write(1, f"{time.time_ns() // 1_000_000} {role} {event} {detail}\n".encode())


def delivered(error, record):
    if error:
        report("producer", "failed", f"{record.key().decode()} {error}")
    else:
        offset = -1 if record.offset() is None else record.offset()
        report("producer", "acknowledged", f"{record.key().decode()} {offset}")


def produce(settings, name):
    producer = Producer({**settings, "enable.idempotence": True})
    for number in itertools.count():
        report("producer", "sent", number)
        producer.produce(name, "", str(number), number % PARTITIONS, on_delivery=delivered)
        due = time.monotonic() + 0.2
        while (left := due - time.monotonic()) > 0.001:
            producer.poll(left)


def consume(settings, name, protocol):
    consumer = Consumer({**settings, "group.id": f"{name}-{protocol}", "group.protocol": protocol,
                         "auto.commit.interval.ms": 1000})
    consumer.subscribe(["current", "lagging"])
    while True:
        record = consumer.poll()
        if error := record.error():
            fatal = error.fatal() or error.name() == "_FATAL"
            report(protocol, "failed" if fatal else "warned", error)
        else:
            report(protocol, "read", record.key().decode())


def main(bootstrap, name, sample=None):
    settings = {"bootstrap.servers": bootstrap}
    if sample:
        settings.update(re.findall(r"(?m)^([\w.]+)=(.*)", Path(sample).read_text()))
    for protocol in ("classic", "consumer"):
        threading.Thread(target=consume, args=(settings, name, protocol)).start()
    produce(settings, name)


if __name__ == "__main__":
    main(*sys.argv[1:])
