"""Deletes topics on a real Kafka, and measures `standby restore` from its start to its end.

That includes the plan, and the standby's new copy of the topic. MirrorMaker 2 only copies the
records, and is measured from its first record on.
"""

import contextlib
import os
import time

import harness
import rival
from bench_mirrormaker import GIGABYTES, PARTITIONS, PROMPT_RETENTION, RECORDS, their_backfills
from harness.clients import transactions
from harness.standby.backfill import RoundTrip, ends
from measure import WarmClient, create, delete, perf

LOG_START = int(os.environ.get("BENCH_RESTORE_START", 1_000_000_000))
TRANSACTIONS = int(os.environ.get("BENCH_RESTORE_TRANSACTIONS", 100_000))
# A producer would wait for the markers of its last transaction, so several take turns.
PRODUCERS = 8
MEMORY_MB_MAX = 200


def protect(trip):
    trip.cli.create(trip.topic, trip.kafka.bootstrap, **{"mirror.deletion.delay.ms": 86_400_000})
    trip.must("--start", "--wait")
    harness.eventually(lambda: ends(trip.standby, trip.topic, trip.partitions) == trip.ends(), 240)


def restore(trip):
    """Returns the command's seconds, and its highest memory in MB."""
    expected, peak = trip.ends(), 0
    delete(trip.kafka, trip.topic)
    os.sync()
    command = trip.cli.standby_command("restore", trip.topic, "--yes", "--from", trip.config,
                                       "--quiet-period", "100ms")
    began, run = time.monotonic(), harness.Process(command, trip.directory / "restore.log")
    while run.alive():
        # The process may end at any moment.
        with contextlib.suppress(OSError, RuntimeError):
            peak = run.memory("VmHWM")
        time.sleep(0.02)
    seconds = time.monotonic() - began
    assert run.child.returncode == 0 and trip.ends() == expected, run.tail()
    return seconds, peak / 1e6


def measure_size(report, trip):
    with WarmClient() as client:
        theirs = GIGABYTES * 1000 / their_backfills(client, trip.kafka, runs=1)[0]
    trip.partitions = PARTITIONS
    create(trip.kafka, trip.topic, PARTITIONS)
    perf(trip.kafka, trip.topic, RECORDS)
    protect(trip)
    seconds, memory = restore(trip)
    delete(trip.kafka, trip.topic)
    report.line(f"restore {GIGABYTES:g} GB", seconds, "s", theirs, theirs, at_most=True)
    report.line("memory of that command", memory, "MB", target=MEMORY_MB_MAX, at_most=True)


def measure_padding(report, trip):
    # Kafka begins a new log at the offset of a segment that it finds.
    directory = trip.kafka.data() / f"{trip.topic}-0"
    directory.mkdir()
    (directory / f"{LOG_START:020}.log").touch()
    create(trip.kafka, trip.topic, 1)
    trip.write(trip.kafka, 100)
    assert trip.ends() == [LOG_START + 100]
    protect(trip)
    report.line(f"restore a log that starts at {LOG_START:,}", restore(trip)[0], "s")


def measure_transactions(report, trip):
    create(trip.kafka, trip.topic, 1)
    producers = [transactions.producer(trip.kafka, f"writer-{it}") for it in range(PRODUCERS)]
    for number in range(TRANSACTIONS):
        producer = producers[number % PRODUCERS]
        producer.begin_transaction()
        producer.produce(trip.topic, str(number), partition=0)
        producer.commit_transaction(30)
    trip.wait_stable(trip.kafka)
    protect(trip)
    report.line(f"restore {TRANSACTIONS:,} transactions", restore(trip)[0], "s")


def measure(report):
    print("Beside MirrorMaker 2:")
    with rival.Kafka(overrides=PROMPT_RETENTION) as kafka:
        for number, part in enumerate((measure_size, measure_padding, measure_transactions)):
            with harness.Heliograph(nodes=1) as standby:
                trip = RoundTrip(kafka, standby, f"deleted{number}", standby.directory)
                trip.partitions = 1
                part(report, trip)
