"""Measures how soon three nodes with development timing recover from a fault, as seen by a client
that retries at once. Each time counts from before the chaos command is sent. Also measures
the reset between two tests."""

import contextlib
import itertools
import math
import os
import random
import time

import harness
from harness.clients import confluent, transactions
from harness.protocol import batches, wire

ROUNDS = int(os.environ.get("BENCH_CHAOS_ROUNDS", 100))
RESETS = 20
TOPIC = "orders"
INCREMENTAL_ALTER_CONFIGS, TOPIC_RESOURCE, SET = 44, b"\2", b"\0"


def write(connection):
    return batches.produce(connection, TOPIC, 0, batches.batch())[0] == 0


def change_setting(connection):
    """Sets the topic's retention.ms. A new topic might wait for a replica on the crashed node."""
    setting = wire.compact_string("retention.ms") + SET + wire.compact_string("-1") + wire.TAGS
    topic = TOPIC_RESOURCE + wire.compact_string(TOPIC) + wire.compact_array([setting]) + wire.TAGS
    body = wire.compact_array([topic]) + b"\0" + wire.TAGS
    reader, _ = connection.call(INCREMENTAL_ALTER_CONFIGS, 1, body)
    _throttle, _count, error = reader.int32(), reader.varint(), reader.int16()
    return error == 0


def recovery_ms(cluster, fault, attempt):
    """Causes the fault, and tries the surviving nodes in turn until an attempt succeeds."""
    with contextlib.ExitStack() as stack:
        connections = {f"node/{node['id']}": stack.enter_context(wire.Connection(node["address"]))
                       for node in cluster.ready["nodes"]}
        # Faults must not be in step with heartbeats.
        time.sleep(random.uniform(0.1, 0.2))
        began = time.monotonic()
        (hit,) = cluster.chaos(**fault)
        connections.pop(hit, None)
        turns = itertools.cycle(connections.values())
        harness.eventually(lambda: attempt(next(turns)), what="recovery", interval=0.0005)
        return 1000 * (time.monotonic() - began)


ROWS = [
    ("partition killed, to the next write", 50, write,
     {"command": "kill", "actors": f"node/leader:{TOPIC}-0/partition/{TOPIC}-0"}),
    ("leader crashed, to the next write", 1500, write,
     {"command": "crash", "node": f"leader:{TOPIC}-0"}),
    ("controller crashed, to the next change", 500, change_setting,
     {"command": "crash", "node": "controller"}),
]


class Temporary(harness.Heliograph):
    """Without --dir, as the fixtures for tests run it."""

    def command(self, ready_file):
        command = super().command(ready_file)
        at = command.index("--dir")
        return command[:at] + command[at + 2:]


def reset_ms(cluster):
    """Resets what a small test leaves: 12 partitions, two groups and an open transaction."""
    for topic in ("payments", "refunds"):
        harness.create_topic(cluster, topic, 3)
        confluent.produce(cluster, topic, 100)
        confluent.commit(cluster, topic, topic, [1, 1, 1])
    transactions.begin(transactions.producer(cluster, "payer"), "key", TOPIC)
    began = time.monotonic()
    assert len(cluster.chaos("reset")) == 6
    return 1000 * (time.monotonic() - began)


def measure_reset(report):
    with Temporary(nodes=3, arguments=["--topic", f"{TOPIC}:6"]) as cluster:
        times = sorted(reset_ms(cluster) for _ in range(RESETS))
        cluster.process.stop()
    report.line("reset of 3 topics and 2 groups, p50", times[RESETS // 2], "ms", None, 100, True)
    report.line(f"the same, slowest of {RESETS}", times[-1], "ms")


def measure(report):
    measure_reset(report)
    for what, target_ms, attempt, fault in ROWS:
        times = []
        # A crashed node returns as a follower, so on one cluster the leader's node would hardly
        # ever be the controller too, which is the slowest case.
        for _ in range(ROUNDS):
            with harness.Heliograph(nodes=3, arguments=["--topic", f"{TOPIC}:1"]) as cluster:
                times.append(recovery_ms(cluster, fault, attempt))
        times.sort()
        p50, p99 = (times[math.ceil(share * ROUNDS) - 1] for share in (0.5, 0.99))
        report.line(f"{what}, p50", p50, "ms")
        report.line("the same, p99", p99, "ms", None, target_ms, True)
