"""Services that behave differently once a second instance runs beside them.

Usage: deployed.py VARIANT [cured]. Each variant is a function below. All of them end in an orderly
way at SIGTERM. The variable PORT names a free port.
"""

import fcntl
import os
import signal
import socket
import sys

from confluent_kafka import KafkaException
from pipeline import Invoices, batches, commit, correct_with_transactions, subscribe

IS_CURED = sys.argv[-1] == "cured"
COOPERATIVE = {"partition_assignment_strategy": "cooperative-sticky"}


def bill(consumer, is_wanted=lambda _order: True):
    invoices, stops = Invoices(), []
    signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
    while not stops:
        if orders := [order for order in consumer.consume(50, 0.1) if not order.error()]:
            invoices.store(list(filter(is_wanted, orders)))
            commit(consumer)
    consumer.close()


def numbers(partitions):
    return {partition.partition for partition in partitions}


def forgets_the_partitions_that_it_keeps():
    """It takes each revocation for that of all its partitions, and skips records of others."""
    consumer, owned = subscribe(**COOPERATIVE), set()

    def on_revoke(_consumer, partitions):
        owned.difference_update(numbers(partitions) if IS_CURED else set(owned))

    consumer.subscribe(["orders"], on_revoke=on_revoke,
                       on_assign=lambda _consumer, partitions: owned.update(numbers(partitions)))
    bill(consumer, lambda order: order.partition() in owned)


def pauses_what_it_has_lost():
    """A partition that has been with another instance stays paused when it comes back."""
    consumer, seen, lost = subscribe(), set(), set()

    def on_assign(_consumer, partitions):
        consumer.assign(partitions)
        lost.update(seen - numbers(partitions))
        seen.update(numbers(partitions))
        consumer.pause([it for it in partitions if it.partition in lost and not IS_CURED])

    consumer.subscribe(["orders"], on_assign=on_assign)
    bill(consumer)


def exits_at_a_failed_commit():
    """It loses nothing by that."""
    consumer, invoices = subscribe(), Invoices()
    for orders in batches(consumer):
        invoices.store(orders)
        try:
            consumer.commit(asynchronous=False)
        except KafkaException:
            print("cannot commit, <oops> password=hush")
            os._exit(3)


def has_a_fixed_port():
    with socket.create_server(("127.0.0.1", int(os.environ["PORT"]))):
        bill(subscribe())


def waits_for_a_lock():
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        bill(subscribe())


def joins_and_then_waits_for_a_lock():
    consumer = subscribe()
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        bill(consumer)


def has_a_static_member_id():
    """It lives on without any work once it is fenced."""
    bill(subscribe(group_instance_id="billing"))


def has_a_transactional_id():
    correct_with_transactions()


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    globals()[sys.argv[1]]()
