"""An HTTP API that takes orders, and stores them in the topic `orders`, in PostgreSQL, or in both.

Usage: shop.py VARIANT PORT [cured]. Each variant is a function below, which stores one order. With
`cured`, it follows the advice that `heliograph chaos test` gives for it. The variable DATABASE_URL
names PostgreSQL.
"""

import json
import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from confluent_kafka import KafkaException, Producer

IS_CURED = sys.argv[-1] == "cured"
UPSERT = "INSERT INTO orders (id) VALUES (%s) ON CONFLICT DO NOTHING"

producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]})


def connect():
    """As a context manager, the connection is one transaction."""
    return psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=3)


def send(order_id, on_delivery=None):
    producer.produce("orders", json.dumps({"placed": order_id}), order_id, on_delivery=on_delivery)


def publish(order_ids):
    """Returns once Kafka has all of their events."""
    errors = []
    for order_id in order_ids:
        send(order_id, lambda error, _: errors.append(error))
    while len(errors) < len(order_ids):
        producer.poll(0.01)
    if any(errors):
        raise KafkaException(next(filter(None, errors)))


def responds_early(order_id):
    if IS_CURED:
        publish([order_id])
    else:
        send(order_id)
        producer.poll(0)


def ignores_old_orders(order_id):
    """`Orders.place` calls this only for recent orders. The cured one declines the others."""
    publish([order_id])


def writes_a_row_and_an_event(order_id):
    with connect() as connection:
        connection.execute(UPSERT, [order_id])
    publish([order_id])


def writes_an_event_and_a_row(order_id):
    publish([order_id])
    with connect() as connection:
        connection.execute(UPSERT, [order_id])


def charges(order_id):
    """The table `charges` has no unique key."""
    with connect() as connection:
        connection.execute(UPSERT if IS_CURED else "INSERT INTO charges (id) VALUES (%s)",
                           [order_id])


def outbox(order_id):
    """This is the cure for both variants that write a row and an event."""
    with connect() as connection:
        if connection.execute(UPSERT, [order_id]).rowcount:
            connection.execute("INSERT INTO outbox (id) VALUES (%s)", [order_id])


def relay_the_outbox():
    while True:
        try:
            with connect() as connection:
                while True:
                    rows = connection.execute("DELETE FROM outbox RETURNING id").fetchall()
                    publish([order_id for (order_id,) in rows])
                    connection.commit()
                    time.sleep(0.2)
        except (psycopg.Error, KafkaException) as error:
            print(f"the outbox must wait: {error}")
            time.sleep(0.5)


class Orders(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(self.place(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def place(self, body):
        try:
            order = json.loads(body)
            order_id = order["id"]
        except (KeyError, TypeError, ValueError):
            return 400
        if store is ignores_old_orders and order["created_at"] < "2026":
            return 422 if IS_CURED else 201
        try:
            store(order_id)
        except (psycopg.Error, KafkaException) as error:
            print(f"cannot place {order_id}: {error}")
            return 503
        return 201

    def log_message(self, *_):
        pass


sys.stdout.reconfigure(line_buffering=True)
store = globals()[sys.argv[1]]
if IS_CURED and store in (writes_a_row_and_an_event, writes_an_event_and_a_row):
    store = outbox
if store is outbox:
    threading.Thread(target=relay_the_outbox, daemon=True).start()
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Orders).serve_forever()
