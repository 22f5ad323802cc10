"""Measures large numbers of partitions and connections, on `heliograph server` processes with
Kafka's default timing. Every partition holds a record of an idempotent producer.

BENCH_SCALE multiplies the sizes, and the targets for times with them: 0.1 is a quick trial.
The part `scale` needs 3 GB of disk and up to a quarter of an hour, mostly to delete the files.
Memory is the growth of the process's resident memory, so it excludes what the kernel holds.
"""

import contextlib
import os
import resource
import time

import harness
from bench_processes import three_nodes
from confluent_kafka import Producer
from harness.clusters import servers
from harness.protocol import wire
from measure import cluster_cpu_seconds

SCALE = float(os.environ.get("BENCH_SCALE", 1))
PARTITIONS_PER_TOPIC = 100
STARTED_TOPICS = max(1, round(1000 * SCALE))
RESTARTED_TOPICS = max(1, round(500 * SCALE))
MIRRORED_TOPICS = [max(1, round(count * SCALE)) for count in (25, 100)]
FAILOVER_MS_PER_PARTITION_MAX = 0.5
CONNECTIONS = max(1, round(4_000 * SCALE))
TOPICS_PER_PRODUCER = 10
# Seconds for each step. Only a hang should exceed it.
TIMEOUT = 1200
KIB = 1024


def one_node():
    return servers.Cluster([servers.COMBINED], timeouts=servers.DEFAULT_TIMEOUTS)


def create_topics(address, count):
    topics = [f"many-{at}" for at in range(count)]
    with wire.Connection(address, TIMEOUT) as connection:
        for topic in topics:
            error, _, message = wire.create_topic(connection, topic, PARTITIONS_PER_TOPIC, 1,
                                                  TIMEOUT * 1000)
            assert error == 0, (topic, error, message)
    return topics


def write_everywhere(cluster, topics, **settings):
    """Writes a record to each partition. A producer is slow if it knows too many of them."""
    for first in range(0, len(topics), TOPICS_PER_PRODUCER):
        errors = []
        client = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0,
                           **settings})
        for topic in topics[first:first + TOPICS_PER_PRODUCER]:
            client.list_topics(topic, timeout=TIMEOUT)
            for partition in range(PARTITIONS_PER_TOPIC):
                client.produce(topic, value=b"first", partition=partition,
                               on_delivery=lambda error, _, errors=errors: errors.append(error))
        assert client.flush(TIMEOUT) == 0 and not any(errors), next(filter(None, errors), None)


def timed_start(cluster, topics):
    """Seconds from the spawn until the node is ready and every partition reports its record."""
    began = time.monotonic()
    cluster.start(wait=False).processes[1].wait_ready(TIMEOUT)
    with wire.Connection(cluster.bootstrap, TIMEOUT) as connection:
        for topic in topics:
            harness.eventually(
                lambda topic=topic: set(wire.log_ends(connection, topic, PARTITIONS_PER_TOPIC))
                == {1}, TIMEOUT, f"a record in each partition of {topic}")
    return time.monotonic() - began


def measure_partitions(report):
    count = STARTED_TOPICS * PARTITIONS_PER_TOPIC
    with one_node() as cluster:
        empty = cluster.processes[1].memory()

        def start(after):
            seconds = timed_start(cluster, topics)
            report.line(f"{count} partitions: start after {after}", seconds * 1000, "ms", None,
                        20_000 * SCALE, True)
            # Gives the allocator time to return what the start has freed.
            time.sleep(3)
            node = cluster.processes[1]
            report.line("the same: memory of each", (node.memory() - empty) / count / KIB, "KiB",
                        None, 15, True)
            report.line("the same: open segment files", len(node.open_segments()), "")

        began = time.monotonic()
        topics = create_topics(cluster.bootstrap, STARTED_TOPICS)
        report.line(f"{count} partitions: creation", time.monotonic() - began, "s")
        write_everywhere(cluster, topics, **{"enable.idempotence": True})
        cluster.kill()
        start("kill -9")
        began = time.monotonic()
        cluster.stop(timeout=TIMEOUT)
        report.line(f"{count} partitions: stop by SIGTERM", time.monotonic() - began, "s")
        start("SIGTERM")
        began = time.monotonic()
        cluster.stop(timeout=TIMEOUT)
        report.line(f"{count} idle partitions: stop by SIGTERM", time.monotonic() - began, "s")


def children_cpu_seconds():
    """The CPU time of all child processes that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure_restart(report):
    """The node stops right after the writes, so the stop has to make all of them durable."""
    count = RESTARTED_TOPICS * PARTITIONS_PER_TOPIC
    with one_node() as cluster:
        topics = create_topics(cluster.bootstrap, RESTARTED_TOPICS)
        write_everywhere(cluster, topics, **{"enable.idempotence": True})
        began, before = time.monotonic(), children_cpu_seconds() + cluster_cpu_seconds(cluster)
        cluster.stop(timeout=TIMEOUT)
        report.line(f"{count} partitions: clean stop", (time.monotonic() - began) * 1000, "ms")
        report.line("the same: CPU time", (children_cpu_seconds() - before) * 1000, "ms")
        report.line(f"{count} partitions: next start", timed_start(cluster, topics) * 1000, "ms")
        report.line("the same: CPU time", cluster_cpu_seconds(cluster) * 1000, "ms")


def measure_connections(report):
    """Each connection has completed two requests, as a client's has after its bootstrap."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    # One user gets about a quarter of the limit.
    assert files_max >= 5 * CONNECTIONS, f"raise the hard limit of open files from {files_max}"
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with one_node() as cluster, contextlib.ExitStack() as connections:
        def connect():
            connection = connections.enter_context(wire.Connection(cluster.bootstrap))
            wire.api_versions(connection)
            wire.metadata(connection)
            return connection
        first = connect()
        before = cluster.processes[1].memory()
        for _ in range(CONNECTIONS):
            connect()
        time.sleep(3)
        each = (cluster.processes[1].memory() - before) / CONNECTIONS / KIB
        # Fails if the node has closed its oldest connection.
        wire.api_versions(first)
    report.line(f"{CONNECTIONS} idle connections: memory of each", each, "KiB", None, 10, True)


def fail_over(report, topic_count):
    """The source is dead. The time ends when the tool reports every partition as writable. CPU
    time is that of the standby's three processes until then."""
    def stop(what, target=None):
        began, before = time.monotonic(), cluster_cpu_seconds(cluster)
        cli.must("--stop", *selection, "--wait", timeout=TIMEOUT)
        report.line(what, (time.monotonic() - began) * 1000, "ms", None, target, True)
        report.line("the same: CPU time", (cluster_cpu_seconds(cluster) - before) * 1000, "ms")

    count = topic_count * PARTITIONS_PER_TOPIC
    with one_node() as source, three_nodes() as cluster:
        topics = create_topics(source.bootstrap, topic_count)
        write_everywhere(source, topics, **{"enable.idempotence": True})
        cli = cluster.mirrors()
        cli.create("bench", source.bootstrap)
        selection = ["--mirror", "bench", "--topics", "many-.*"]
        cli.must("--start", *selection, timeout=TIMEOUT)
        harness.eventually(
            lambda: sum(row["destinationOffset"] == 1 for row in cli.describe("bench")) == count,
            TIMEOUT, "every record copied", interval=1)
        cluster.wait_in_sync(TIMEOUT)
        source.kill()
        stop(f"failover of {count} partitions, 3 processes", FAILOVER_MS_PER_PARTITION_MAX * count)
        # Lets the remaining work of the failover end. The second command has nothing to change.
        time.sleep(3)
        stop(f"repeated --stop --wait of {count} partitions")
        write_everywhere(cluster, topics)


def measure_failovers(report):
    """Two sizes show whether the cost grows faster than the number of partitions."""
    for topic_count in MIRRORED_TOPICS:
        fail_over(report, topic_count)


def measure(report):
    # The many partitions come last: they leave the disk busy for a while.
    measure_connections(report)
    measure_partitions(report)
