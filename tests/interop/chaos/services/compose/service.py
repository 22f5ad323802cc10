"""The services of the Compose files beside it. They know only the addresses that those give them.

Usage: service.py SERVICE [ARGUMENT]... Each service is a function below. With the variable BUG, it
confirms its input before it has stored the result, or ignores a failed call.
"""

import json
import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

import psycopg
from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["BROKERS"]}
HAS_BUG = bool(os.environ.get("BUG"))


def parse(value):
    """The order's id, or None if it has none."""
    try:
        return json.loads(value)["id"]
    except (TypeError, ValueError):
        return None


def consume(topic, store):
    consumer = Consumer({**CLUSTER, "group.id": f"{topic}-readers", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest", "session.timeout.ms": 6000})
    consumer.subscribe([topic])

    def commit():
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            print(f"the orders will come again: {error}")

    print(f"reading {topic}", flush=True)
    while True:
        if records := [record for record in consumer.consume(50, 0.1) if not record.error()]:
            if HAS_BUG:
                commit()
            store([record.value() for record in records if parse(record.value())])
            if not HAS_BUG:
                commit()


def publish(producer, topic, orders, key=None):
    """Returns whether Kafka has them all."""
    errors = []
    for order in orders:
        producer.produce(topic, order, key, on_delivery=lambda error, _: errors.append(error))
    while len(errors) < len(orders):
        producer.poll(0.01)
    return not any(errors)


def bill():
    """It also writes to the directory and the file that are mounted."""
    def store(orders):
        while True:
            try:
                with psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=3) as connection:
                    return connection.cursor().executemany(
                        "INSERT INTO invoices (id) VALUES (%s) ON CONFLICT DO NOTHING",
                        [[parse(order)] for order in orders])
            except psycopg.Error as error:
                print(f"trying again: {error}")
                time.sleep(0.5)

    print(Path("exports/greeting").read_text())
    for name in ["exports/starts", "starts"]:
        with open(name, "a") as starts:
            starts.write("started\n")
    consume("orders", store)


def forward(source, target):
    """Writes to one partition. A loss gets its cause only if its partition has a later record."""
    producer = Producer(CLUSTER)

    def store(orders):
        if not publish(producer, target, orders, key="all"):
            sys.exit("cannot write")

    consume(source, store)


def notify():
    def store(orders):
        for order in orders:
            while True:
                try:
                    urlopen(os.environ["MAILER_URL"], order, timeout=3).close()
                    break
                except OSError as error:
                    print(f"cannot send a mail: {error}")
                    if HAS_BUG:
                        break
                    time.sleep(0.5)

    consume("orders", store)


def shop():
    class Orders(BaseHTTPRequestHandler):
        def do_POST(self):
            order = self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(201 if publish(producer, "orders", [order]) or HAS_BUG else 503)
            self.send_header("Content-Length", "0")
            self.end_headers()

    Path("/var/log/shop/started").touch()
    producer = Producer(CLUSTER)
    ThreadingHTTPServer(("", 8080), Orders).serve_forever()


# A container's first process ignores the signals for which it has no handler.
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
globals()[sys.argv[1]](*sys.argv[2:])
