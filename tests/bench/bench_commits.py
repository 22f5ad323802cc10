"""Measures the offset commits of many groups through a forwarding standby, against direct ones.

The clients are beside the standby, so both kinds of commit cross the link. Each group has its own
connection, and commits once a second, which is five times as often as a consumer does by default.
"""

import contextlib
import multiprocessing
import os
import resource
import statistics
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import harness
import rival
from harness.protocol.group_offsets import stored_offsets
from harness.clients import confluent
from harness.protocol.wire import TAGS, Connection, compact_array, compact_string
from standard_case import MeasuredStandby

GROUPS = int(os.environ.get("BENCH_COMMIT_GROUPS", 500))
# Of warm-up, and again of measurement.
SECONDS = int(os.environ.get("BENCH_COMMIT_SECONDS", 15))
ROUND_TRIP_MS = 10
TOPIC = "orders"
OFFSET_COMMIT = 8


def commit(connection, group, offset):
    no_member = struct.pack(">i", -1) + compact_string("") + compact_string(None)
    partition = struct.pack(">iqi", 0, offset, -1) + compact_string("") + TAGS
    topics = compact_array([compact_string(TOPIC) + compact_array([partition]) + TAGS])
    body = compact_string(group) + no_member + topics + TAGS
    response, _ = connection.call(OFFSET_COMMIT, 8, body)
    response.int32(), response.varint(), response.compact_string()
    response.varint(), response.int32()
    code = response.int16()
    assert code == 0, f"{group} got the error {code}"
    return True


def commit_times_ms(address, prefix, at_once):
    """The groups commit at the same moment, or else spread evenly over each second."""
    def timed_commit(index, offset):
        """Retries count towards the time."""
        began = time.monotonic()
        harness.eventually(lambda: commit(connections[index], f"{prefix}-{index}", offset),
                           what="a commit", interval=0.1)
        return (time.monotonic() - began) * 1000

    def run_group(index):
        phase, times = 0 if at_once else index / GROUPS, []
        for offset in range(1, 2 * SECONDS + 1):
            time.sleep((phase - time.monotonic()) % 1)
            times.append(timed_commit(index, offset))
        return times[SECONDS:]

    connections = []
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(GROUPS) as pool:
        # One after the other, so that the connections do not overflow a listener's queue.
        for index in range(GROUPS):
            connections.append(stack.enter_context(Connection(address)))
            timed_commit(index, 0)
        return [it for times in pool.map(run_group, range(GROUPS)) for it in times]


def percentiles(kafka, address, name, at_once):
    prefix = f"{name}-{'at-once' if at_once else 'spread'}"
    # In this process, the clients would compete with the relay for Python's lock.
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        times = pool.apply(commit_times_ms, (address, prefix, at_once))
    assert stored_offsets(kafka, f"{prefix}-0", TOPIC) == {0: 2 * SECONDS}
    return dict(enumerate(statistics.quantiles(times, n=100), 1))


def measure(report):
    # The relay needs two sockets for each group.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    patterns = {"in turn": False, "at once": True}
    with rival.DistantKafka(ROUND_TRIP_MS / 1000) as kafka:
        confluent.produce(kafka, harness.create_topic(kafka, TOPIC, 1), 2 * SECONDS)
        confluent.commit(kafka, "first", TOPIC, [0])
        rival.warm_up(lambda: percentiles(kafka, kafka.far, "warm-up", False), rival.jvms(kafka))
        with MeasuredStandby(1) as standby:
            standby.run("create", "--from", kafka.far, "--forward", "--yes")
            confluent.commit(standby, "first", TOPIC, [0])
            forwarded = [percentiles(kafka, standby.bootstrap, "forwarded", it)
                         for it in patterns.values()]
        # These come last, so that no standby competes for the processor.
        direct = [percentiles(kafka, kafka.far, "direct", it) for it in patterns.values()]
    for pattern, ours, theirs in zip(patterns, forwarded, direct, strict=True):
        report.line(f"commit, {ROUND_TRIP_MS} ms: {GROUPS} groups {pattern}", ours[50], "ms",
                    theirs[50])
        report.line("the same, of a direct one's", 100 * ours[50] / theirs[50], "%", target=200,
                    at_most=True)
        report.line("the same, 99th percentile", ours[99], "ms", theirs[99])
