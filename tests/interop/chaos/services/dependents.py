"""Consumers of orders that depend on a database, an HTTP service, or another topic.

Usage: dependents.py VARIANT [cured]. Each variant is a function below. With `cured`, it follows
the advice that `heliograph chaos test` gives for it. The variables DATABASE_URL and MAILER_URL
name PostgreSQL and the HTTP service.
"""

import itertools
import json
import os
import sqlite3
import sys
import threading
import time
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import psycopg
from confluent_kafka import OFFSET_BEGINNING, Producer
from pipeline import CLUSTER, Invoices, batches, commit, parse, subscribe
from psycopg_pool import ConnectionPool

IS_CURED = sys.argv[-1] == "cured"
UPSERT = "INSERT INTO invoices (id) VALUES (%s) ON CONFLICT DO NOTHING"


def ids(orders):
    """Leaves out the orders that cannot be read."""
    return list(filter(None, map(parse, orders)))


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=3)


class Database:
    """One connection, which is opened again after an error."""

    def __init__(self):
        self.connection = None

    def retry(self, work):
        """Calls `work` with the connection until it succeeds."""
        while True:
            try:
                self.connection = self.connection or connect()
                return work(self.connection)
            except psycopg.Error as error:
                print(f"trying again: {error}")
                if self.connection:
                    self.connection.close()
                self.connection = None
                time.sleep(0.5)


def mail(order_id, has_key=False):
    headers = {"Content-Type": "application/json"}
    if has_key:
        headers["Idempotency-Key"] = f"order-{order_id}"
    body = json.dumps({"order": order_id}).encode()
    urlopen(Request(os.environ["MAILER_URL"], body, headers), timeout=3).close()


def has_mailed(order_id, attempts, has_key=False):
    """With None as `attempts`, it never gives up."""
    for attempt in itertools.count(1):
        try:
            mail(order_id, has_key)
            return True
        except OSError as error:
            print(f"attempt {attempt} at {order_id} has failed: {error}")
            if attempt == attempts:
                return False
            asked = isinstance(error, HTTPError) and error.headers["Retry-After"]
            time.sleep(float(asked or min(0.1 * 2 ** attempt, 2)))


def forward(producer, topic, order):
    """Writes a copy of the order, and returns whether Kafka has it."""
    errors = []
    producer.produce(topic, order.value(), order.key(),
                     on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return not any(errors)


def forward_or_exit(producer, topic, order):
    if not forward(producer, topic, order):
        sys.exit(f"cannot write to {topic}")


def retries_an_insert():
    """The table `charges` has no unique key."""
    statement = UPSERT if IS_CURED else "INSERT INTO charges (id) VALUES (%s)"
    consumer, database = subscribe(), Database()
    for orders in batches(consumer):
        for order_id in ids(orders):
            database.retry(lambda connection: connection.execute(statement, [order_id]))
        commit(consumer)


def retries_a_call(has_key=IS_CURED):
    consumer = subscribe()
    for orders in batches(consumer):
        for order_id in ids(orders):
            has_mailed(order_id, attempts=None, has_key=has_key)
        commit(consumer)


def skips_client_errors():
    """It retries a call unless the status says that the order itself is wrong."""
    def is_settled(order_id):
        try:
            mail(order_id)
        except HTTPError as error:
            return error.code < 500 and error.code not in ([401, 403, 429] if IS_CURED else [429])
        except OSError:
            return False
        return True

    consumer = subscribe()
    for orders in batches(consumer):
        for order_id in ids(orders):
            while not is_settled(order_id):
                time.sleep(0.2)
        commit(consumer)


def retries_through_a_topic():
    """A second consumer tries each failed order again after a second."""
    def retry():
        retries = subscribe("retries", group_id="retries", allow_auto_create_topics=True,
                            topic_metadata_refresh_interval_ms=1000)
        for orders in batches(retries):
            time.sleep(1)
            for order_id in ids(orders):
                has_mailed(order_id, attempts=None)
            commit(retries)

    if IS_CURED:
        retries_a_call(has_key=False)
    threading.Thread(target=retry, daemon=True).start()
    consumer, producer = subscribe(), Producer(CLUSTER)
    for orders in batches(consumer):
        for order in filter(parse, orders):
            if not has_mailed(parse(order), attempts=1):
                forward_or_exit(producer, "retries", order)
        commit(consumer)


def consumes_in_a_thread():
    """The main thread stands for a web server, which outlives the consumer's thread."""
    def consume():
        consumer = subscribe()
        for orders in batches(consumer):
            for order_id in ids(orders):
                mail(order_id)
            commit(consumer)

    thread = threading.Thread(target=consume, daemon=True)
    thread.start()
    if IS_CURED:
        thread.join()
        sys.exit("the consumer has ended")
    threading.Event().wait()


def writes_dead_letters(checks=IS_CURED):
    """An order becomes a dead letter if it cannot be read, or after three failed calls."""
    consumer, producer = subscribe(), Producer(CLUSTER)
    for orders in batches(consumer):
        for order in orders:
            if not (parse(order) and has_mailed(parse(order), attempts=3)):
                (forward_or_exit if checks else forward)(producer, "rejected", order)
        commit(consumer)


def joins():
    """Writes an invoice once it has both an order and its payment."""
    consumer, invoices = subscribe(), Invoices()
    consumer.subscribe(["orders", "payments"])
    halves = sqlite3.connect("halves.db" if IS_CURED else ":memory:")
    halves.execute("create table if not exists halves (id, topic, primary key (id, topic))")
    for records in batches(consumer):
        complete = []
        with halves:
            for record in filter(parse, records):
                halves.execute("insert or ignore into halves values (?, ?)",
                               [parse(record), record.topic()])
                found = halves.execute("select topic from halves where id = ?", [parse(record)])
                if len(found.fetchall()) == 2:
                    complete.append(record)
        invoices.store(complete)
        commit(consumer)


def takes_large_batches():
    """Each order takes 25 ms, so 500 of them take longer than the poll interval."""
    consumer, invoices = subscribe(max_poll_interval_ms=6000, session_timeout_ms=6000), Invoices()
    for orders in batches(consumer, size=20 if IS_CURED else 500, wait=0.5):
        for order in orders:
            time.sleep(0.025)
            invoices.write([order])
        invoices.store([])
        commit(consumer)


def never_resets_its_offsets():
    """It begins new partitions at their start, but takes any other reset for an error."""
    def on_assign(consumer, partitions):
        partitions = consumer.committed(partitions)
        for partition in partitions:
            if partition.offset < 0:
                partition.offset = OFFSET_BEGINNING
        consumer.assign(partitions)

    consumer = subscribe(auto_offset_reset="earliest" if IS_CURED else "error")
    consumer.subscribe(["orders"], on_assign=on_assign)
    invoices = Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        commit(consumer)


def passes_on(source, target, checks):
    consumer = subscribe(source, group_id=f"{source}-to-{target}",
                         topic_metadata_refresh_interval_ms=1000)
    producer = Producer(CLUSTER)
    for orders in batches(consumer):
        for order in filter(parse, orders):
            (forward_or_exit if checks else forward)(producer, target, order)
        commit(consumer)


def prices():
    """The first of two services in a chain."""
    passes_on("orders", "priced", checks=IS_CURED)


def bills():
    """The second of two services in a chain."""
    passes_on("priced", "invoices", checks=IS_CURED)


def gives_up_behind_a_pool():
    """Like Spring's default error handler, it skips an order after a few attempts. The pool waits
    for a connection, so an outage costs only one of them."""
    def store(order_id):
        for _ in itertools.count() if IS_CURED else range(10):
            try:
                with pool.connection() as connection:
                    return connection.execute(UPSERT, [order_id])
            except psycopg.Error as error:
                print(f"an attempt at {order_id} has failed: {error}")
                time.sleep(0.05)

    with ConnectionPool(os.environ["DATABASE_URL"], min_size=1) as pool:
        consumer = subscribe()
        for orders in batches(consumer):
            for order_id in ids(orders):
                store(order_id)
            commit(consumer)


def correct_with_an_inbox():
    """A row in `inbox` keeps an order from being charged twice."""
    def charge(connection, order_id):
        with connection.transaction():
            if connection.execute("INSERT INTO inbox VALUES (%s) ON CONFLICT DO NOTHING",
                                  [order_id]).rowcount:
                connection.execute("INSERT INTO charges (id) VALUES (%s)", [order_id])

    consumer, database = subscribe(), Database()
    for orders in batches(consumer):
        for order_id in ids(orders):
            database.retry(lambda connection: charge(connection, order_id))
        commit(consumer)


def correct_with_endless_retries():
    retries_a_call(has_key=True)


def correct_with_exits():
    """Any failed call ends the process."""
    with connect() as connection:
        consumer = subscribe()
        for orders in batches(consumer):
            for order_id in ids(orders):
                connection.execute(UPSERT, [order_id])
            commit(consumer)


def correct_with_dead_letters():
    writes_dead_letters(checks=True)


def correct_with_a_pool():
    """The pool checks each connection before it lends it."""
    def store(order_ids):
        while True:
            try:
                with pool.connection() as connection, connection.cursor() as cursor:
                    return cursor.executemany(UPSERT, [[order_id] for order_id in order_ids])
            except psycopg.Error as error:
                print(f"trying again: {error}")
                time.sleep(0.5)

    with ConnectionPool(os.environ["DATABASE_URL"], min_size=4,
                        check=ConnectionPool.check_connection) as pool:
        consumer = subscribe()
        for orders in batches(consumer):
            store(ids(orders))
            commit(consumer)


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    globals()[sys.argv[1]]()
