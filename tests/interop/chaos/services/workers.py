"""Consumers that work on several orders at once, and others that could be mistaken for them.

Usage: workers.py VARIANT PLACE [cured]. Each variant is a function below. PLACE is where the
results go: `topic`, `file`, `mailer` or `database`. If the variable SLOW_SECONDS is set, about one
order in twenty takes that long.
"""

import asyncio
import collections
import os
import queue
import sqlite3
import sys
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaException, Producer, TopicPartition
from dependents import IS_CURED, UPSERT, Database, forward_or_exit, has_mailed
from pipeline import CLUSTER, batches, commit, parse, subscribe

PLACE = sys.argv[2]
WORKERS = 8
own = threading.local()


def store(order_id, order=None):
    """Returns once the result is stored."""
    if zlib.crc32(order_id.encode()) % 20 == 0:
        time.sleep(float(os.environ.get("SLOW_SECONDS", "0")))
    if PLACE == "topic":
        if not hasattr(own, "producer"):
            own.producer = Producer(CLUSTER)
        forward_or_exit(own.producer, "invoices", order)
    elif PLACE == "file":
        with open("invoices", "a") as invoices:
            invoices.write(f"{order_id}\n")
    elif PLACE == "mailer":
        has_mailed(order_id, attempts=None)
    else:
        own.database = getattr(own, "database", None) or Database()
        own.database.retry(lambda connection: connection.execute(UPSERT, [order_id]))


def handle(order):
    if order_id := parse(order):
        store(order_id, order)
    return order


class Offsets:
    """Tracks the orders in work. Only when cured does it wait for the earlier ones."""

    def __init__(self):
        self.begun = collections.defaultdict(collections.deque)
        self.finished = set()

    def begin(self, order):
        self.begun[order.partition()].append(order)

    def finish(self, order):
        """Returns the offsets to commit, of which there is at most one."""
        begun = self.begun[order.partition()]
        self.finished.add(id(order))
        last = None if IS_CURED else order
        while begun and id(begun[0]) in self.finished:
            first = begun.popleft()
            self.finished.remove(id(first))
            last = first if IS_CURED else last
        if last is None:
            return []
        return [TopicPartition(last.topic(), last.partition(), last.offset() + 1)]


def thread_pool():
    """It commits each order as soon as a worker has finished it."""
    consumer = subscribe()
    offsets, finished = Offsets(), queue.SimpleQueue()
    with ThreadPoolExecutor(WORKERS) as pool:
        while True:
            for order in consumer.consume(50, 0.02):
                if not order.error():
                    offsets.begin(order)
                    pool.submit(handle, order).add_done_callback(finished.put)
            # With a commit for each order, a busy machine would let the commits fall behind.
            latest = {}
            while not finished.empty():
                for offset in offsets.finish(finished.get().result()):
                    latest[offset.partition] = offset
            advance(consumer, list(latest.values()), is_automatic=False)


def advance(consumer, offsets, is_automatic):
    try:
        if offsets and is_automatic:
            consumer.store_offsets(offsets=offsets)
        elif offsets:
            consumer.commit(offsets=offsets, asynchronous=False)
    except KafkaException as error:
        print(f"the order will come again: {error}")


def tasks_with_auto_commit():
    """Each task stores its order's offset, which the library commits every five seconds."""
    async def work(order):
        await asyncio.to_thread(handle, order)
        advance(consumer, offsets.finish(order), is_automatic=True)

    async def consume():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(WORKERS))
        async with asyncio.TaskGroup() as tasks:
            while True:
                for order in consumer.consume(50, 0):
                    if not order.error():
                        offsets.begin(order)
                        tasks.create_task(work(order))
                await asyncio.sleep(0.02)

    consumer = subscribe(enable_auto_commit=True, enable_auto_offset_store=False)
    offsets = Offsets()
    asyncio.run(consume())


def sequential():
    consumer = subscribe()
    for orders in batches(consumer):
        for order in orders:
            handle(order)
        commit(consumer)


def filters():
    """It commits the orders that it ignores, which never get a result."""
    consumer = subscribe()
    for orders in batches(consumer):
        for order in orders:
            if b"ignore" not in (order.value() or b""):
                handle(order)
        commit(consumer)


def keeps_an_inbox():
    """It commits each order once that is in a table, from which a thread takes it later."""
    def open_inbox():
        inbox = sqlite3.connect("inbox.db", timeout=60, isolation_level=None)
        inbox.execute("create table if not exists inbox (id primary key)")
        inbox.execute("pragma synchronous = off")
        return inbox

    def work():
        inbox = open_inbox()
        while True:
            time.sleep(0.3)
            for (order_id,) in inbox.execute("select id from inbox").fetchall():
                store(order_id)
                inbox.execute("delete from inbox where id = ?", [order_id])

    consumer, inbox = subscribe(), open_inbox()
    threading.Thread(target=work, daemon=True).start()
    for orders in batches(consumer):
        for order_id in filter(None, map(parse, orders)):
            inbox.execute("insert or ignore into inbox values (?)", [order_id])
        commit(consumer)


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    globals()[sys.argv[1]]()
