"""More variants of the service in pipeline.py, most of them with and without their bug.

Usage: cures.py VARIANT INSTANCE [cured]. With `cured`, a variant follows the advice that
`heliograph chaos test` gives for it.
"""

import contextlib
import os
import sqlite3
import sys
import threading
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, ShareConsumer
from pipeline import CLUSTER, Invoices, batches, commit, correct, parse, positions, subscribe

IS_CURED = sys.argv[-1] == "cured"


def is_restarted():
    """Whether an earlier process has called this."""
    existed = Path("started").exists()
    Path("started").touch()
    return existed


def has_stored(invoices, orders):
    invoices.errors.clear()
    invoices.write(orders)
    invoices.producer.flush()
    return not any(invoices.errors)


def acks_0():
    correct(acks="all" if IS_CURED else 0, enable_idempotence=False)


def writes_one_at_a_time():
    consumer = subscribe()
    invoices = Invoices(acks="all" if IS_CURED else 1, enable_idempotence=False)
    for orders in batches(consumer, size=1):
        invoices.store(orders)
        commit(consumer)


def retries_its_writes():
    correct(enable_idempotence=IS_CURED)


def reads_on_after_an_abort():
    consumer, invoices = subscribe(), Invoices(transactional_id="billing")
    producer = invoices.producer
    producer.init_transactions(30)
    # After a failed write, librdkafka's flush would wait for ever for the others of a batch.
    for orders in batches(consumer, size=1):
        producer.begin_transaction()
        if has_stored(invoices, orders):
            producer.send_offsets_to_transaction(
                positions(orders), consumer.consumer_group_metadata(), 30)
            producer.commit_transaction(30)
        else:
            producer.abort_transaction(30)
            if IS_CURED:
                os._exit(1)


def drops_its_buffer():
    def on_revoke(*_):
        if IS_CURED:
            invoices.store(buffer)
        buffer.clear()
        commit(consumer)

    consumer, invoices, buffer = subscribe(), Invoices(), []
    consumer.subscribe(["orders"], on_revoke=on_revoke)
    while True:
        # The newest order stays in the buffer until the next one comes, or none does.
        order = consumer.poll(1)
        if buffer:
            invoices.store(buffer)
            with contextlib.suppress(KafkaException):
                consumer.commit(buffer.pop(), asynchronous=False)
        if order is not None and not order.error():
            buffer.append(order)


def writes_a_row_and_an_event():
    def remember(orders):
        with database:
            database.executemany("insert into seen values (?)", [[parse(o)] for o in orders])

    consumer, invoices, database = subscribe(), Invoices(), sqlite3.connect("seen.db")
    database.execute("create table if not exists seen (id)")
    for orders in batches(consumer):
        seen = {row[0] for row in database.execute("select id from seen")}
        for known in seen.intersection(map(parse, orders)):
            print(f"skipping {known}, which has its row")
        new = [order for order in orders if parse(order) not in seen]
        for step in [invoices.store, remember] if IS_CURED else [remember, invoices.store]:
            step(new)
        commit(consumer)


def parks_failed_orders():
    consumer, invoices = subscribe(), Invoices(enable_idempotence=False)
    for orders in batches(consumer, size=1):
        if not has_stored(invoices, orders):
            invoices.producer.produce("parked", orders[0].value())
            invoices.producer.flush()
        commit(consumer)


def retries_through_a_topic():
    """It takes the retries only when it has no new orders."""
    consumer, invoices = subscribe(), Invoices(enable_idempotence=False)
    retries = subscribe("retries", group_id="retries", allow_auto_create_topics=True,
                        topic_metadata_refresh_interval_ms=1000)
    while True:
        for source, wait in [(consumer, 2), (retries, 0.1)]:
            while (order := source.poll(wait)) is not None and not order.error():
                while not has_stored(invoices, [order]):
                    if not IS_CURED:
                        invoices.producer.produce("retries", order.value(), order.key())
                        invoices.producer.flush()
                        break
                commit(source)


def hangs_after_a_failed_write():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        if not has_stored(invoices, orders):
            if IS_CURED:
                os._exit(1)
            threading.Event().wait()
        commit(consumer)


def stays_broken_after_a_failed_write():
    consumer, invoices, works = subscribe(), Invoices(), True
    for orders in batches(consumer):
        works = works and has_stored(invoices, orders)
        commit(consumer)


def ignores_being_fenced():
    consumer, invoices = subscribe(group_instance_id="billing"), Invoices()
    while True:
        with contextlib.suppress(KafkaException):
            orders = consumer.consume(50, 0.1)
            errors = [order.error().code() for order in orders if order.error()]
            if IS_CURED and KafkaError._FATAL in errors:
                os._exit(1)
            invoices.store([order for order in orders if not order.error()])
            consumer.commit(asynchronous=False)


def stops_committing():
    consumer, invoices = subscribe(), Invoices()
    with contextlib.suppress(KafkaException):
        for orders in batches(consumer):
            invoices.store(orders)
            consumer.commit(asynchronous=False)
    for orders in batches(consumer):
        invoices.store(orders)


def rejects_everything_after_a_restart():
    if not is_restarted():
        correct()
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        for order in orders:
            invoices.producer.produce("rejected", order.value())
        invoices.producer.flush()
        commit(consumer)


def writes_twice():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders * 2)
        commit(consumer)


def writes_again_later():
    consumer, invoices, later = subscribe(), Invoices(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        threading.Timer(4, later.store, [orders]).start()
        commit(consumer)


def inserts(step=1):
    consumer, database = subscribe(), sqlite3.connect("bills.db", timeout=30)
    database.execute(f"create table if not exists bills (id {'unique' if IS_CURED else ''})")
    for orders in batches(consumer, wait=0.5):
        with database:
            database.executemany("insert or ignore into bills values (?)",
                                 [[parse(order)] for order in filter(parse, orders[::step])])
        commit(consumer)


def inserts_in_reverse():
    inserts(step=1 if IS_CURED else -1)


def relays_late():
    """After a failed write, it takes 20 s to write that invoice again."""
    consumer, invoices = subscribe(), Invoices(enable_idempotence=False)
    for orders in batches(consumer, size=1):
        if not has_stored(invoices, orders):
            threading.Timer(20, Invoices().store, [orders]).start()
        commit(consumer)


def never_commits():
    """After a restart, it begins at the end of its input."""
    consumer, invoices = subscribe(auto_offset_reset="latest"), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)


def leaves_its_transaction_open():
    """Its successor has another transactional id, and so does not end that transaction."""
    consumer = subscribe()
    invoices = Invoices(transactional_id=f"billing-{os.getpid()}", transaction_timeout_ms=600_000)
    invoices.producer.init_transactions(30)
    for orders in batches(consumer):
        invoices.producer.begin_transaction()
        invoices.store(orders)
        commit(consumer)
        invoices.producer.commit_transaction(30)


def shares():
    consumer, invoices = ShareConsumer({**CLUSTER, "group.id": "billing"}), Invoices()
    consumer.subscribe(["orders"])
    while True:
        # Each poll acknowledges the orders of the one before.
        orders = [order for order in consumer.poll(0.5) if not order.error()]
        if not has_stored(invoices, orders) and IS_CURED:
            os._exit(1)


globals()[sys.argv[1]]()
