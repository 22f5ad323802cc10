"""Measures a first transaction, share groups and the groups of KIP-848 with Java clients.

The groups run on three server processes beside three of Kafka, with three replicas of everything.
"""

import contextlib
import itertools
import os
import statistics

import harness
import rival
from harness.clients import queues
from harness.clusters import servers
from measure import cluster_cpu_seconds, perf

MEMBERS = int(os.environ.get("BENCH_GROUP_MEMBERS", 100))
JOINS = int(os.environ.get("BENCH_GROUP_JOINS", 9))
JOBS = int(os.environ.get("BENCH_SHARE_RECORDS", 4_000_000))
PARTITIONS = 10 * MEMBERS
NEW_CLUSTERS = 5
# With the default of 5 s, a join would measure little but the wait for the next heartbeats.
SETTINGS = {"group.consumer.heartbeat.interval.ms": 500,
            "group.consumer.min.heartbeat.interval.ms": 500,
            "min.insync.replicas": 2}


def on_both(measure, more_settings=None):
    """(our figure, Kafka's)"""
    settings = SETTINGS | (more_settings or {})
    with rival.Kafka(nodes=3, overrides=settings) as kafka:
        theirs = measure(kafka)
    with servers.Cluster(overrides=settings, timeouts=servers.DEFAULT_TIMEOUTS) as cluster:
        return measure(cluster), theirs


def figures(*arguments):
    return [float(line) for line in harness.java(*arguments, timeout=600).split()]


def first_transaction_ms():
    """The median of several new clusters. One more comes first, to warm up the JVM."""
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(harness.Heliograph(arguments=["--topic", "orders:1"]))
                    for _ in range(1 + NEW_CLUSTERS)]
        times = figures("TransactionRate", "first", *(one.bootstrap for one in clusters))
    return statistics.median(times[1:])


def join_ms(cluster):
    harness.create_topic(cluster, "wide", PARTITIONS)
    [times] = rival.warm_runs(
        lambda: figures("GroupJoin", cluster.bootstrap, PARTITIONS, MEMBERS, JOINS),
        rival.jvms(cluster))
    return statistics.median(times)


def measure_first_transaction(report):
    report.line("first transaction on a new dev cluster", first_transaction_ms(), "ms", None, 300,
                True)


def measure_groups(report):
    # Both would otherwise delay an assignment for up to a second, on purpose.
    ours, theirs = on_both(join_ms, {"group.consumer.assignment.interval.ms": 0})
    report.line(f"join a group of {MEMBERS}, {PARTITIONS} partitions", ours, "ms", theirs, theirs,
                True)


def acknowledged_per_cpu_second(cluster):
    """In thousands. For the warm-up, other groups work through the same queue."""
    def workload():
        group = f"workers-{next(numbers)}"
        queues.configure(cluster, group)
        before = cluster_cpu_seconds(cluster)
        figures("QueueRate", cluster.bootstrap, group, topic, JOBS)
        return JOBS / 1000 / (cluster_cpu_seconds(cluster) - before)
    topic, numbers = harness.create_topic(cluster, "jobs", 3), itertools.count()
    perf(cluster, topic, JOBS, 100, **{"batch.size": 16384})
    return rival.warm_runs(workload, rival.jvms(cluster))[0]


def measure_share(report):
    ours, theirs = on_both(acknowledged_per_cpu_second,
                           {"share.coordinator.state.topic.replication.factor": 3,
                            "share.coordinator.state.topic.num.partitions": 5,
                            "share.coordinator.state.topic.min.isr": 2,
                            "group.share.heartbeat.interval.ms": 500,
                            "group.share.min.heartbeat.interval.ms": 500})
    report.line("acknowledged by 4 share consumers, RF 3", ours, "k/CPU s", theirs, 3 * theirs)
