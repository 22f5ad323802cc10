"""A node stays within the memory limit of its cgroup, or within `memory.limit.bytes`."""

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import cgroups, servers

MIB = 1 << 20
LIMIT = 256 * MIB
RECORD = os.urandom(100_000)

needs_cgroups = pytest.mark.skipif(cgroups.own_directory() is None,
                                   reason="needs root, and a cgroup that can limit its children")


@contextlib.contextmanager
def cluster_in_cgroups(nodes, limit_bytes=LIMIT, **options):
    """A cluster that is not started yet, with a limit for each process."""
    with contextlib.ExitStack() as stack:
        launchers = [stack.enter_context(cgroups.limited(limit_bytes)) for _ in range(nodes)]
        cluster = stack.enter_context(servers.Cluster(
            [servers.COMBINED] * nodes, timeouts=servers.DEFAULT_TIMEOUTS, start=False, **options))
        for node, launcher in zip(cluster.nodes.values(), launchers, strict=True):
            node.launcher = launcher
        yield cluster


def assert_running(cluster):
    codes = [process.child.poll() for process in cluster.history]
    assert all(code is None for code in codes), f"the exit codes of the nodes are {codes}"


def write(cluster, topic, partitions, count, value=RECORD, **settings):
    """Returns once all replicas in sync have the records."""
    errors = []
    client = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True,
                       "log_level": 0, **settings})
    for number in range(count):
        client.produce(topic, value, partition=number % partitions,
                       on_delivery=lambda error, _: errors.append(error))
    while client.flush(0.2):
        assert_running(cluster)
    assert errors == [None] * count


def read(cluster, topic, partitions, count):
    """Reads from the beginning, with the default sizes of fetches."""
    client = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused",
                       "enable.auto.commit": False, "log_level": 0})
    next_offsets = [0] * partitions
    with contextlib.closing(client):
        client.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        while sum(next_offsets) < count:
            assert_running(cluster)
            for message in client.consume(100, 0.2):
                assert message.error() is None, message.error()
                assert message.offset() == next_offsets[message.partition()]
                next_offsets[message.partition()] += 1


@needs_cgroups
@pytest.mark.long
def test_cluster_survives_30_consumers_while_it_mirrors_and_takes_writes():
    partitions, count = 96, 2000
    with servers.Cluster([servers.COMBINED]) as source, cluster_in_cgroups(3) as cluster:
        cluster.start()
        for owner, topic in (source, "mirrored"), (cluster, "backlog"):
            harness.create_topic(owner, topic, partitions)
            write(owner, topic, partitions, count)
        harness.create_topic(cluster, "written", 12, **{"min.insync.replicas": "3"})
        mirrors = cluster.mirrors()
        mirrors.create("standby", source.bootstrap)
        with ThreadPoolExecutor(40) as pool:
            work = [pool.submit(read, cluster, "backlog", partitions, count) for _ in range(30)]
            work += [pool.submit(write, cluster, "written", 12, 300) for _ in range(8)]
            work.append(pool.submit(mirrors.start, "standby", "mirrored"))
            for one in work:
                one.result()
        read(cluster, "mirrored", partitions, count)
        cluster.wait_in_sync()
        print("peaks in MiB:", [process.memory("VmHWM") // MIB for process in cluster.history])
