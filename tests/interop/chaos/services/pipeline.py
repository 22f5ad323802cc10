"""A service that turns each order into an invoice, with one common bug or with none.

Usage: pipeline.py VARIANT. Each variant is a function below. They keep librdkafka's defaults, as
most services do.
"""

import faulthandler
import itertools
import json
import os
import queue
import sqlite3
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
if password := os.environ.get("BILLING_PASSWORD"):
    CLUSTER |= {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN",
                "sasl.username": "billing", "sasl.password": password,
                "ssl.ca.location": os.environ["KAFKA_CA_CERTIFICATE"]}


def subscribe(topic="orders", **settings):
    consumer = Consumer({**CLUSTER, "group.id": "billing", "auto.offset.reset": "earliest",
                         "enable.auto.commit": False, **dotted(settings)})
    consumer.subscribe([topic])
    return consumer


def dotted(settings):
    return {name.replace("_", "."): value for name, value in settings.items()}


def batches(consumer, size=50, wait=0.1):
    while True:
        if orders := [order for order in consumer.consume(size, wait) if not order.error()]:
            yield orders


def parse(order):
    """The order's id, or None if it has none."""
    try:
        return json.loads(order.value())["id"]
    except (TypeError, ValueError):
        return None


class Invoices:
    def __init__(self, topic="invoices", **settings):
        self.topic = topic
        self.producer = Producer({**CLUSTER, "enable.idempotence": True, **dotted(settings)})
        self.errors = []

    def write(self, orders):
        for order in filter(parse, orders):
            self.producer.produce(self.topic, f"invoice for {parse(order)}", order.key(),
                                  on_delivery=lambda error, _: self.errors.append(error))

    def store(self, orders):
        """Writes their invoices, and exits unless Kafka has them all."""
        self.write(orders)
        self.producer.flush()
        if any(self.errors):
            print(f"an invoice was not stored: {next(filter(None, self.errors))}")
            os._exit(1)  # from any thread
        self.errors.clear()


def commit(consumer):
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print(f"the orders will come again: {error}")


def correct(**settings):
    consumer, invoices = subscribe(), Invoices(**settings)
    for orders in batches(consumer):
        invoices.store(orders)
        commit(consumer)


def correct_with_stored_offsets(**settings):
    consumer = subscribe(enable_auto_commit=True, enable_auto_offset_store=False)
    invoices = Invoices(**settings)
    for orders in batches(consumer):
        invoices.store(orders)
        for order in orders:
            try:
                consumer.store_offsets(order)
            except KafkaException as error:
                print(f"the order will come again: {error}")


def correct_in_slow_batches():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer, size=500, wait=1):
        time.sleep(2)
        invoices.store(orders)
        commit(consumer)


def correct_with_rare_commits():
    consumer, invoices = subscribe(), Invoices()
    for number, orders in enumerate(batches(consumer, size=1), 1):
        invoices.store(orders)
        if number % 10 == 0:
            commit(consumer)


def correct_with_own_assignment(group="billing", output="invoices"):
    """It looks for partitions only at its start."""
    consumer, invoices = subscribe(group_id=group), Invoices(output)
    consumer.unsubscribe()
    partitions = consumer.list_topics("orders").topics["orders"].partitions
    consumer.assign([TopicPartition("orders", index) for index in partitions])
    for orders in batches(consumer):
        invoices.store(orders)
        commit(consumer)


def correct_with_two_groups():
    threading.Thread(target=correct_with_own_assignment, args=("auditing", "audit")).start()
    correct()


def correct_with_transactions(offsets_inside=True):
    consumer, invoices = subscribe(), Invoices(transactional_id=f"billing-{sys.argv[2:]}")
    producer = invoices.producer
    producer.init_transactions(30)
    for orders in batches(consumer):
        # After a broker's crash, librdkafka can hang in a call, whatever its timeout.
        faulthandler.dump_traceback_later(20, exit=True)
        producer.begin_transaction()
        invoices.write(orders)
        if offsets_inside:
            producer.send_offsets_to_transaction(
                positions(orders), consumer.consumer_group_metadata(), 30)
        producer.commit_transaction(30)
        faulthandler.cancel_dump_traceback_later()
        if not offsets_inside:
            commit(consumer)


def positions(orders):
    ends = {order.partition(): order.offset() + 1 for order in orders}
    return [TopicPartition("orders", *end) for end in ends.items()]


def items_of(order):
    """The number of items, or None if the order is not valid."""
    items = json.loads(order.value()).get("items") if parse(order) else None
    return items if isinstance(items, int) and items >= 0 else None


def correct_with_a_filter(batch_size=50):
    """Writes an invoice for each item of an order, and gives up on invalid orders."""
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer, batch_size):
        for order in orders:
            if items_of(order) is None:
                invoices.producer.produce("rejected", order.value())
        invoices.store([order for order in orders for _ in range(items_of(order) or 0)])
        commit(consumer)


def correct_with_a_filter_and_a_commit_for_each_order():
    correct_with_a_filter(batch_size=1)


def counts(is_idempotent=True):
    """Counts the orders in the file counts.db."""
    consumer, database = subscribe(), sqlite3.connect("counts.db", timeout=30)
    database.execute(f"create table if not exists seen (id {'unique' if is_idempotent else ''})")
    for orders in batches(consumer):
        with database:
            database.executemany("insert or ignore into seen values (?)",
                                 [[parse(order)] for order in filter(parse, orders)])
        commit(consumer)


def counts_twice():
    counts(is_idempotent=False)


def ends_when_idle():
    consumer, invoices = subscribe(), Invoices()
    invoices.store(next(batches(consumer)))
    while orders := consumer.consume(50, 0.2):
        invoices.store(orders)
    commit(consumer)
    consumer.close()


def stops_at_a_bad_record():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        if not all(map(parse, orders)):
            sys.exit("an order cannot be read")
        invoices.store(orders)
        commit(consumer)


def skips_the_rest_of_a_batch():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(list(itertools.takewhile(parse, orders)))
        commit(consumer)


def reverses_its_batches():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer, wait=0.5):
        invoices.store(orders[::-1])
        commit(consumer)


def with_settings(**settings):
    consumer, invoices = subscribe(**settings), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        commit(consumer)


def ignores_errors_in_a_second_topic():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        for order in filter(parse, orders):
            invoices.producer.produce("audit", order.value())
        invoices.producer.flush()
        commit(consumer)


def starts_at_the_end():
    with_settings(auto_offset_reset="latest")


def reads_uncommitted():
    with_settings(isolation_level="read_uncommitted")


def commits_first():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        commit(consumer)
        invoices.store(orders)


def auto_commit():
    consumer, invoices = subscribe(enable_auto_commit=True), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)


def worker_thread():
    consumer, invoices, work = subscribe(enable_auto_commit=True), Invoices(), queue.Queue()

    def poll():
        for orders in batches(consumer):
            work.put(orders)

    threading.Thread(target=poll, daemon=True).start()
    while True:
        invoices.store(work.get())


def ignores_delivery_errors():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.write(orders)
        invoices.producer.flush()
        commit(consumer)


def acks_1():
    correct(acks=1, enable_idempotence=False)


def acks_1_with_an_exit():
    """It gives up before a new leader is elected, and repeats what it has not committed."""
    correct_with_stored_offsets(acks=1, enable_idempotence=False, message_timeout_ms=1300)


def offsets_outside_the_transaction():
    correct_with_transactions(offsets_inside=False)


def dies_on_a_failed_commit():
    def loop():
        for orders in batches(consumer):
            invoices.store(orders)
            consumer.commit(asynchronous=False)

    consumer, invoices = subscribe(), Invoices()
    threading.Thread(target=loop, daemon=True).start()
    threading.Event().wait()  # as a web server for health checks would


if __name__ == "__main__":
    globals()[sys.argv[1]]()
