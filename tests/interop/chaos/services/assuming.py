"""Services that each rely on something that Kafka does not promise.

Usage: assuming.py VARIANT [cured]. Each variant is a function below. With `cured`, it follows the
advice that `heliograph chaos test` gives for it.
"""

import json
import sqlite3
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, TopicPartition
from pipeline import CLUSTER, Invoices, batches, commit, correct, parse, subscribe

IS_CURED = sys.argv[-1] == "cured"
DAY_SECONDS = 24 * 60 * 60


def bill(is_wanted):
    """Writes an invoice for each order that `is_wanted`, and exits if that raises an error."""
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store([order for order in filter(parse, orders) if is_wanted(order)])
        commit(consumer)


def inspect(action):
    """Bills every order, after it has done something with it that can fail."""
    def is_wanted(order):
        action(order)
        return True

    bill(is_wanted)


def bill_once(identity, is_known):
    """Skips an order if `is_known` says so of it and of the last one with its `identity`."""
    last = {}

    def is_new(order):
        known = last.get(identity(order))
        last[identity(order)] = order
        return known is None or not is_known(order, known)

    bill(is_new)


def age(order):
    return time.time() - order.timestamp()[1] / 1000


def decodes_keys():
    inspect(lambda order: print(((order.key() or b"") if IS_CURED else order.key()).decode()))


def shards_by_first_byte():
    def shard(key):
        return 0 if key is None or (IS_CURED and not key) else key[0] % 4

    inspect(lambda order: print(shard(order.key())))


def remembers_offsets_by_key():
    bill_once(lambda order: (order.key(), order.partition() if IS_CURED else None),
              lambda order, known: order.offset() <= known.offset())


def identifies_by_timestamp():
    bill_once(parse if IS_CURED else lambda order: (order.key(), order.timestamp()),
              lambda _order, _known: True)


def headers(order):
    return order.headers() or []


def measures_headers():
    inspect(lambda order: print([len((value or b"") if IS_CURED else value)
                                 for _, value in headers(order)]))


def decodes_headers():
    errors = "replace" if IS_CURED else "strict"
    inspect(lambda order: print([value.decode(errors=errors)
                                 for _, value in headers(order) if value]))


def stores_headers_by_name():
    def store(order):
        database = sqlite3.connect(":memory:")
        database.execute(f"create table headers (name {'' if IS_CURED else 'unique'}, value)")
        database.executemany("insert into headers values (?, ?)", headers(order))

    inspect(store)


def knows_all_fields():
    def read(order):
        fields = json.loads(order.value())
        return (lambda id: id)(**({"id": fields["id"]} if IS_CURED else fields))

    inspect(read)


def has_a_small_buffer():
    def copy(order):
        size = len(order.value())
        memoryview(bytearray(size if IS_CURED else 65536))[:size] = order.value()

    inspect(copy)


def inserts_each_id():
    database = sqlite3.connect("orders.db", isolation_level=None)
    database.execute("create table if not exists orders (id unique)")
    statement = f"insert {'or ignore' if IS_CURED else ''} into orders values (?)"
    inspect(lambda order: database.execute(statement, [parse(order)]))


def reads_first_byte():
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        values = [order.value() for order in orders if order.value() is not None]
        print([value[:1] if IS_CURED else value[0] for value in values])
        invoices.store(orders)
        commit(consumer)


def builds_its_sql():
    database = sqlite3.connect(":memory:")

    def store(order):
        note = str(json.loads(order.value()).get("note"))
        if IS_CURED:
            database.execute("select ?", [note])
        else:
            database.execute(f"select '{note}'")

    inspect(store)


def lacks_snappy():
    """kafka-python needs a further package for that codec, whereas librdkafka has them all."""
    if IS_CURED:
        correct()
    sys.modules["snappy"] = None
    from kafka import KafkaConsumer

    consumer = KafkaConsumer("orders", bootstrap_servers=CLUSTER["bootstrap.servers"].split(","),
                             group_id="billing", auto_offset_reset="earliest",
                             enable_auto_commit=False)
    producer = Invoices().producer
    for order in consumer:
        producer.produce("invoices", order.value, order.key)
        producer.flush()
        consumer.commit()


def lets_the_latest_timestamp_win():
    """It allows for clocks that differ by some seconds."""
    def is_stale(order, known):
        return order.offset() <= known.offset() if IS_CURED else age(order) > age(known) + 30

    bill_once(lambda order: order.partition(), is_stale)


def trusts_its_watermark():
    """It drops an order that is older than the one before it in its partition."""
    def position(order):
        return order.offset() if IS_CURED else order.timestamp()[1]

    bill_once(lambda order: order.partition(),
              lambda order, known: position(order) < position(known))


def expires_old_orders():
    bill(lambda order: IS_CURED or age(order) < 30 * DAY_SECONDS)


def resumes_by_time():
    """It has no offsets in Kafka, but stores its positions with its results."""
    database = sqlite3.connect("orders.db", timeout=30)
    database.execute("create table if not exists orders (id)")
    database.execute("create table if not exists positions (part primary key, offset, time)")
    consumer = Consumer({**CLUSTER, "group.id": "billing", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest"})
    partitions = consumer.list_topics("orders").topics["orders"].partitions
    starts = {index: TopicPartition("orders", index, 0) for index in partitions}
    for index, offset, timestamp in database.execute("select * from positions").fetchall():
        [by_time] = consumer.offsets_for_times([TopicPartition("orders", index, timestamp + 1)])
        starts[index] = TopicPartition("orders", index, offset + 1) if IS_CURED else by_time
    consumer.assign(list(starts.values()))
    for orders in batches(consumer):
        with database:
            for order in orders:
                database.execute("insert into orders values (?)", [parse(order)])
                database.execute("replace into positions values (?, ?, ?)",
                                 [order.partition(), order.offset(), order.timestamp()[1]])


def flushes_at_the_last_offset():
    """It collects the orders of a partition until it has the last one."""
    consumer, invoices, waiting = subscribe(), Invoices(), {}
    for orders in batches(consumer):
        for order in orders:
            waiting.setdefault(order.partition(), []).append(order)
        for index, own in list(waiting.items()):
            _, end = consumer.get_watermark_offsets(TopicPartition("orders", index))
            if IS_CURED or own[-1].offset() == end - 1:
                invoices.store(waiting.pop(index))
                consumer.commit(own[-1], asynchronous=False)


def load_first(inspect_order=lambda _order: None, is_loaded=None):
    """At its start, it collects the orders that are waiting, and bills them in one go."""
    consumer, invoices, ends = subscribe(), Invoices(), {}
    partitions = [TopicPartition("orders", index) for index in range(3)]
    for committed in consumer.committed(partitions):
        _, end = consumer.get_watermark_offsets(committed)
        if end > max(committed.offset, 0):
            ends[committed.partition] = end
    waiting = []
    while ends and (order := consumer.poll(60 if is_loaded else 2)) is not None:
        inspect_order(order)
        waiting.append(order)
        if is_loaded and is_loaded(order, ends.get(order.partition(), 0)):
            ends.pop(order.partition(), None)
    invoices.store(waiting)
    commit(consumer)
    for orders in batches(consumer):
        invoices.store(orders)
        commit(consumer)


def loads_up_to_the_last_offset():
    """The cured one loads until nothing more comes."""
    load_first(is_loaded=None if IS_CURED else lambda order, end: order.offset() >= end - 1)


def loads_keys():
    load_first(lambda order: print(((order.key() or b"") if IS_CURED else order.key()).decode()))


def loads_values():
    load_first(lambda order: print(len((order.value() or b"") if IS_CURED else order.value())))


def loads_notes():
    def read(order):
        if parse(order) and not IS_CURED:
            print(json.loads(order.value())["note"])

    load_first(read)


def stores_by_offset(conflict):
    """Its results are the ids in the file orders.db."""
    consumer, database = subscribe(), sqlite3.connect("orders.db", timeout=30)
    identity = "id" if IS_CURED else "part, offset"
    database.execute(f"create table if not exists orders (id, part, offset, unique ({identity}))")
    for orders in batches(consumer):
        with database:
            database.executemany(
                f"insert or {conflict} into orders values (?, ?, ?)",
                [(parse(order), order.partition(), order.offset()) for order in orders])
        commit(consumer)


def skips_known_offsets():
    stores_by_offset("ignore")


def overwrites_known_offsets():
    stores_by_offset("replace")


def keeps_its_offsets_and_overwrites():
    """It has no offsets in Kafka, but stores its positions with its results."""
    database = sqlite3.connect("orders.db", timeout=30)
    identity = "id" if IS_CURED else "part, offset"
    database.execute(f"create table if not exists orders (id, part, offset, unique ({identity}))")
    database.execute("create table if not exists positions (part primary key, next)")
    starts = dict(database.execute("select * from positions"))
    consumer = Consumer({**CLUSTER, "group.id": "billing", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition("orders", index, starts.get(index, 0)) for index in range(3)])
    for orders in batches(consumer):
        with database:
            for order in orders:
                database.execute("replace into orders values (?, ?, ?)",
                                 [parse(order), order.partition(), order.offset()])
                database.execute("replace into positions values (?, ?)",
                                 [order.partition(), order.offset() + 1])


def open_view():
    database = sqlite3.connect("orders.db", timeout=30)
    database.execute("create table if not exists orders (id unique, key)")
    return database


def update_view(database, orders):
    """An order without a value, or with an empty one, deletes all orders of its key."""
    with database:
        for order in orders:
            if not order.value():
                database.execute("delete from orders where key = ?", [order.key()])
            elif number := parse(order):
                database.execute("replace into orders values (?, ?)", [number, order.key()])


def deletes_at_empty_values():
    """It is correct."""
    consumer, database = subscribe(), open_view()
    for orders in batches(consumer):
        update_view(database, orders)
        commit(consumer)


def rebuilds_its_view():
    """It is correct. It never commits, and begins with an empty table at each start."""
    database = open_view()
    with database:
        database.execute("delete from orders")
    consumer = Consumer({**CLUSTER, "group.id": "view", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", index, OFFSET_BEGINNING) for index in range(3)])
    for orders in batches(consumer):
        update_view(database, orders)


def connects_once():
    """A thread does the work, beside what would be a web server for health checks."""
    def work():
        while True:
            try:
                Invoices().producer.list_topics(timeout=1)
                break
            except KafkaException:
                if not IS_CURED:
                    raise
        correct()

    threading.Thread(target=work, daemon=True).start()
    threading.Event().wait()


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    globals()[sys.argv[1]]()
