"""Services whose bugs need no fault or resemble other bugs, and correct ones that look like them.

Usage: lookalikes.py VARIANT [cured]. With `cured`, a variant follows the advice that
`heliograph chaos test` gives for it.
"""

import collections
import contextlib
import json
import os
import sqlite3
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition
from pipeline import Invoices, batches, commit, correct, parse, positions, subscribe

IS_CURED = sys.argv[-1] == "cured"


def count_attempt(name):
    """How often all processes together have called this with the name."""
    with open(f"attempts-{name}", "a") as file:
        file.write("x")
        return file.tell()


def rewinds_after_each_batch():
    """It takes its first attempt at each batch for a failure."""
    consumer, invoices, tried = subscribe(), Invoices(), set()
    for orders in batches(consumer, size=1):
        invoices.store(orders)
        [order] = orders
        if IS_CURED or parse(order) in tried:
            commit(consumer)
        else:
            tried.add(parse(order))
            consumer.seek(TopicPartition("orders", order.partition(), order.offset()))


def exits_before_each_commit():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        sys.exit("cannot update the statistics")


def writes_from_two_groups():
    threading.Thread(target=consume_as, args=("billing-old", "invoices")).start()
    correct()


def consume_as(group, output):
    consumer, invoices = subscribe(group_id=group), Invoices(output, enable_idempotence=IS_CURED)
    for orders in batches(consumer):
        invoices.store(orders)
        commit(consumer)


def retries_beside_another_group():
    def watch():
        consumer = subscribe(group_id="statistics")
        for _ in batches(consumer):
            commit(consumer)

    threading.Thread(target=watch).start()
    consume_as("billing", "invoices")


def exits_once():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        if count_attempt("batch") == 2:
            sys.exit("the licence server is away")
        commit(consumer)


def is_joined_once():
    """A second consumer joins its group for a moment, before its second commit."""
    def join():
        guest = subscribe()
        for _ in range(10):
            guest.poll(0.5)
        guest.close()

    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        if count_attempt("batch") == 2:
            threading.Thread(target=join).start()
        else:
            commit(consumer)


def starts_slowly():
    if count_attempt("start") <= 2:
        sys.exit("the database is not up yet")
    time.sleep(15)
    correct()


def fans_out_and_exits_once():
    """Each order has two rows. It exits between them, and adds the second after its restart."""
    consumer, database = subscribe(), sqlite3.connect("bills.db", timeout=30)
    database.execute("create table if not exists bills (id, line, unique (id, line))")
    for orders in batches(consumer):
        for line in range(2):
            with database:
                database.executemany("insert or ignore into bills values (?, ?)",
                                     [[parse(order), line] for order in orders])
            if count_attempt("line") == 1:
                time.sleep(2)
                sys.exit("the licence server is away")
        commit(consumer)


def aggregates():
    """Each result lists all orders of a customer so far."""
    consumer, invoices, known = subscribe(), Invoices(), collections.defaultdict(list)
    for orders in batches(consumer):
        for order in orders:
            known[order.key()].append(parse(order))
            invoices.producer.produce("invoices", json.dumps(known[order.key()]), order.key())
        invoices.producer.flush()
        commit(consumer)


def divides_by_the_items():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        for order in orders:
            items = json.loads(order.value())["items"]
            print(f"each item costs {100 / (items or IS_CURED)}")
        invoices.store(orders)
        commit(consumer)


def gives_up_after_four_exits():
    consumer, invoices = subscribe(), Invoices()
    for [order] in batches(consumer, size=1):
        if json.loads(order.value())["items"]:
            invoices.store([order])
        elif count_attempt(parse(order)) <= 4:
            sys.exit("an order has no items")
        commit(consumer)


def never_commits():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)


def serves_with_random_keys():
    class Orders(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            producer.produce("invoices", body, "customer" if IS_CURED else os.urandom(8).hex())
            producer.flush()
            self.send_response(201)
            self.end_headers()

    producer = Invoices().producer
    HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Orders).serve_forever()


def drops_at_a_timeout():
    consumer = subscribe()
    for [order] in batches(consumer, size=1):
        try:
            urllib.request.urlopen(os.environ["MAILER"], order.value(), timeout=2).close()
        except OSError as error:
            print(f"no mail for {parse(order)}: {error}")
            if IS_CURED:
                os._exit(1)
        commit(consumer)


def is_complete(order):
    fields = json.loads(order.value()) if parse(order) else {}
    return all(fields.get(name) for name in ["customer", "product", "store"])


def retries_its_lookups():
    """It skips an incomplete order after some retries, and stores nothing until its batch ends."""
    consumer = subscribe(max_poll_interval_ms=11000, session_timeout_ms=6000)
    invoices = Invoices()
    for orders in batches(consumer, size=500, wait=0.5):
        for order in filter(parse, orders):
            if not is_complete(order):
                time.sleep(6)
        invoices.store(list(filter(is_complete, orders)))
        commit(consumer)


def opens_a_circuit_breaker():
    """After two incomplete orders, it parks all orders as dead letters for a while."""
    consumer, invoices, failures, closes = subscribe(), Invoices(), 0, 0
    for orders in batches(consumer):
        for order in filter(parse, orders):
            if not is_complete(order):
                failures += 1
                if failures == 2:
                    closes = time.monotonic() + 15
            if is_complete(order) and time.monotonic() > closes:
                invoices.write([order])
            else:
                invoices.producer.produce("rejected", order.value())
        invoices.store([])
        commit(consumer)


def open_state():
    database = sqlite3.connect("state.db", timeout=30, isolation_level=None)
    database.execute("pragma synchronous = off")
    database.execute("create table if not exists entries (key primary key, value)")
    return database


def parks_keys():
    """After an incomplete order, all later ones with its key become dead letters too."""
    consumer, invoices, state = subscribe(), Invoices(), open_state()
    for orders in batches(consumer):
        for order in filter(parse, orders):
            if not is_complete(order):
                state.execute("insert or ignore into entries values (?, 0)", [order.key()])
            if state.execute("select 1 from entries where key = ?", [order.key()]).fetchall():
                invoices.producer.produce("rejected", order.value())
            else:
                invoices.write([order])
        invoices.store([])
        commit(consumer)


def loads_its_customers():
    """It stores a customer that is null, and then fails at each start."""
    state = open_state()
    for (customer,) in state.execute("select value from entries"):
        if not IS_CURED or customer is not None:
            customer.upper()
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        if not all(map(parse, orders)):
            print("ERROR: skipping an order that cannot be parsed", flush=True)
        for order in filter(parse, orders):
            row = [parse(order), json.loads(order.value()).get("customer")]
            state.execute("insert or ignore into entries values (?, ?)", row)
        invoices.store(orders)
        commit(consumer)


def retries_in_tiers():
    """It tries a failed call again after 8 seconds, and from then on once in five minutes."""
    def send(state, order_id, delay):
        try:
            urllib.request.urlopen(os.environ["MAILER"], order_id.encode(), timeout=3).close()
            state.execute("delete from entries where key = ?", [order_id])
        except OSError:
            state.execute("replace into entries values (?, ?)", [order_id, time.time() + delay])

    def retry():
        state = open_state()
        while True:
            due = state.execute("select key from entries where value < ?", [time.time()])
            for (order_id,) in due.fetchall():
                send(state, order_id, 300)
            time.sleep(0.1)

    consumer, state = subscribe(), open_state()
    threading.Thread(target=retry, daemon=True).start()
    for orders in batches(consumer):
        for order_id in filter(None, map(parse, orders)):
            send(state, order_id, 8)
        commit(consumer)


def backs_off_for_long():
    consumer, has_failed = subscribe(), False
    for [order] in batches(consumer, size=1):
        while True:
            try:
                urllib.request.urlopen(os.environ["MAILER"], order.value(), timeout=10).close()
                break
            except OSError:
                time.sleep(1 if has_failed else 40)
                has_failed = True
        commit(consumer)


def resumes_from_checkpoints():
    """It saves its checkpoint too early. Its commits only show its lag."""
    file = Path("checkpoint")
    offsets = json.loads(file.read_text()) if file.exists() else [0, 0, 0]
    consumer, invoices = subscribe(), Invoices()
    consumer.unsubscribe()
    consumer.assign([TopicPartition("orders", *start) for start in enumerate(offsets)])
    for orders in batches(consumer):
        if IS_CURED:
            invoices.store(orders)
        for position in positions(orders):
            offsets[position.partition] = position.offset
        Path("next").write_text(json.dumps(offsets))
        Path("next").replace(file)
        commit(consumer)
        if not IS_CURED:
            invoices.store(orders)


def relays_from_an_outbox():
    """Its commits are right, but its relay deletes each row before it sends it."""
    def connect():
        database = sqlite3.connect("outbox.db", timeout=30, isolation_level=None)
        database.execute("pragma synchronous = off")
        database.execute("create table if not exists outbox (id)")
        return database

    def relay():
        database, producer = connect(), Invoices().producer
        while True:
            rows = database.execute("select rowid, id from outbox limit 10").fetchall()
            for _, order_id in rows:
                producer.produce("invoices", order_id)
            if IS_CURED:
                producer.flush()
            database.executemany("delete from outbox where rowid = ?", [row[:1] for row in rows])
            producer.flush()
            time.sleep(0.02)

    consumer, database = subscribe(), connect()
    threading.Thread(target=relay, daemon=True).start()
    for orders in batches(consumer):
        database.executemany("insert into outbox values (?)", [[parse(o)] for o in orders])
        commit(consumer)


def commits_when_idle():
    def commit_finished(*_):
        with contextlib.suppress(KafkaException):
            consumer.commit(asynchronous=False)

    consumer, invoices = subscribe(), Invoices()
    if IS_CURED:
        consumer.subscribe(["orders"], on_revoke=commit_finished)
    while True:
        order = consumer.poll(2)
        if order is None:
            commit_finished()
        elif not order.error():
            invoices.store([order])


globals()[sys.argv[1]]()
