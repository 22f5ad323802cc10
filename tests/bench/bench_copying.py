"""Measures copying in the standard case: a large first copy, and the recovery from a short break.

Each row adds a topic of its own. BENCH_COPY_MB is the size of the first copy.
"""

import contextlib
import os
import time

import harness
import standard_case
from harness.clusters.topics import write_to_each_partition
from harness.protocol import wire
from measure import RECORD_BYTES, create, perf
from standard_case import TIMEOUT

BREAK_SECONDS = 0.2
BREAK_PARTITIONS = 200
LAST_BATCH_BYTES = 400_000
COPY_RECORDS = int(float(os.environ.get("BENCH_COPY_MB", 1000)) * 1e6 / RECORD_BYTES)


@contextlib.contextmanager
def own_topic(kafka, topic, partitions):
    create(kafka, topic, partitions)
    yield topic
    admin = harness.admin(kafka.bootstrap)
    admin.delete_topics([topic], request_timeout=TIMEOUT)[topic].result()


def wait_for_records(standby, topic, partitions, count):
    """Returns the time at which the standby has at least `count` records, and their number."""
    def progress():
        with wire.Connection(standby.bootstrap, TIMEOUT) as connection:
            copied = sum(wire.log_ends(connection, topic, partitions))
        return copied >= count and (time.monotonic(), copied)
    return harness.eventually(progress, TIMEOUT, f"{count} records of {topic}", interval=0.1)


def measure_break(report):
    """Every partition with a large last batch gets a new record during the break."""
    case = standard_case.shared()
    with own_topic(case.kafka, "large-batches", BREAK_PARTITIONS) as topic:
        write_to_each_partition(case.kafka, topic, BREAK_PARTITIONS, LAST_BATCH_BYTES)
        with case.standby() as standby:
            wait_for_records(standby, topic, BREAK_PARTITIONS, BREAK_PARTITIONS)
            with case.link.recording() as traffic:
                case.link.cut()
                heals_at = time.monotonic() + BREAK_SECONDS
                write_to_each_partition(case.kafka, topic, BREAK_PARTITIONS, 10)
                time.sleep(max(0, heals_at - time.monotonic()))
                case.link.heal()
                healed = time.monotonic()
                ended, _ = wait_for_records(standby, topic, BREAK_PARTITIONS, 2 * BREAK_PARTITIONS)
    report.line(f"current again after a break of {BREAK_SECONDS} s", ended - healed, "s", target=5,
                at_most=True)
    report.line("the same: fetched", traffic.of_api(wire.FETCH).bytes / 1e6, "MB")


def first_copy(case, partitions):
    """MB/s from the first copied record on, and the bytes fetched in percent of those copied."""
    with own_topic(case.kafka, f"history-{partitions}", partitions) as topic:
        perf(case.kafka, topic, COPY_RECORDS)
        case.link.heal()
        with standard_case.MeasuredStandby(1) as standby, case.link.recording() as traffic:
            command = standby.spawn("create", "--from", case.kafka.far, "--yes")
            try:
                began, first = wait_for_records(standby, topic, partitions, 1)
                ended, _ = wait_for_records(standby, topic, partitions, COPY_RECORDS)
            finally:
                command.kill()
    return ((COPY_RECORDS - first) * RECORD_BYTES / 1e6 / (ended - began),
            100 * traffic.of_api(wire.FETCH).bytes / (COPY_RECORDS * RECORD_BYTES))


def measure_first_copy(report):
    for partitions, what in ((12, "twelve partitions"), (1, "one partition")):
        rate, fetched = first_copy(standard_case.shared(), partitions)
        report.line(f"first copy of {what}", rate, "MB/s", target=20)
        report.line("the same: fetched, of the records' size", fetched, "%")
