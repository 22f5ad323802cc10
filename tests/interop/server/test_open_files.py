"""Idle partitions hold no open file, the shell's soft limit does not limit the cluster, and idle
connections cannot take the file descriptors that logs need."""

import contextlib
import os
import resource
import socket

import harness
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from harness.clients import load
from harness.clusters import servers
from harness.protocol import wire

SOFT = 256
PARTITIONS = 100


@contextlib.contextmanager
def soft_limit(files):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.mirroring  # a JVM raises its limit too, and needs far more memory for this
def test_open_file_soft_limit_is_raised_for_many_logs(unique):
    """600 replicas, half of them of internal topics: the process raises its soft limit."""
    with soft_limit(SOFT), harness.Heliograph(nodes=3) as cluster:
        topic = unique("many")
        admin = harness.admin(cluster.bootstrap)
        admin.create_topics([NewTopic(topic, PARTITIONS, 3)])[topic].result(20)
        write_to_each(cluster, topic)
        assert len(load.read_all(cluster.bootstrap, topic, PARTITIONS)) == PARTITIONS
        log = cluster.process.log.read_text(errors="replace")
        assert "Too many open files" not in log


def producer_of(cluster):
    return Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0})


def write_to_each(cluster, topic, partitions=PARTITIONS, client=None):
    client = producer_of(cluster) if client is None else client
    for partition in range(partitions):
        client.produce(topic, value="one", partition=partition)
    assert client.flush(30) == 0


def open_files(cluster, topic):
    return [path for path in cluster.processes[1].open_segments() if f"/{topic}-" in path]


@pytest.mark.mirroring  # Kafka keeps every segment open
def test_new_restarted_and_idle_partitions_hold_no_open_file():
    with servers.Cluster([servers.COMBINED]) as cluster:
        topic = harness.create_topic(cluster, "idle", PARTITIONS)
        assert open_files(cluster, topic) == []
        write_to_each(cluster, topic)
        assert len(open_files(cluster, topic)) == PARTITIONS
        for end in (cluster.kill, cluster.stop):
            end()
            cluster.start()
            with wire.Connection(cluster.bootstrap) as connection:
                assert wire.log_ends(connection, topic, PARTITIONS) == [1] * PARTITIONS
            assert open_files(cluster, topic) == []
        assert len(load.read_all(cluster.bootstrap, topic, PARTITIONS)) == PARTITIONS
        harness.eventually(lambda: not open_files(cluster, topic), 30, "no open file", 0.2)


@pytest.mark.mirroring
@pytest.mark.long
def test_written_partitions_close_their_files_and_reopen_them():
    with servers.Cluster([servers.COMBINED]) as cluster:
        topic = harness.create_topic(cluster, "idle", PARTITIONS)
        write_to_each(cluster, topic)
        harness.eventually(lambda: not open_files(cluster, topic), 120, "no open file", 1)
        write_to_each(cluster, topic)
        assert len(load.read_all(cluster.bootstrap, topic, PARTITIONS)) == 2 * PARTITIONS


@contextlib.contextmanager
def node_with_hard_limit(files, **settings):
    with servers.Cluster([servers.COMBINED], settings, start=False) as cluster:
        cluster.nodes[1].launcher = ["sh", "-c", f'ulimit -n {files} && exec "$@"', "sh"]
        yield cluster.start()


def open_idle_connections(stack, address, sources, count):
    """Opens `count` connections from each of some loopback addresses, and sends nothing."""
    for source in range(2, 2 + sources):
        for _ in range(count):
            connection = stack.enter_context(socket.socket())
            connection.bind((f"127.0.0.{source}", 0))
            connection.setblocking(False)
            host, port = address.split(":")
            connection.connect_ex((host, int(port)))


@pytest.mark.mirroring
@pytest.mark.parametrize("ports, sources, count", [
    (["address"], 1, 230),
    (["address", "controller_address", "http"], 4, 150),
], ids=["one client", "all ports"])
def test_idle_connections_leave_logs_their_descriptors(ports, sources, count):
    logs = 300
    settings = {"socket.listen.backlog.size": 1_000}
    with soft_limit(4_096), node_with_hard_limit(512, **settings) as cluster, \
            contextlib.ExitStack() as stack:
        process = cluster.processes[1]
        topic = harness.create_topic(cluster, "many", logs)
        producer = producer_of(cluster)
        write_to_each(cluster, topic, logs, producer)

        for port in ports:
            open_idle_connections(stack, getattr(cluster.nodes[1], port), sources, count)
        advice = "raise the limit on open files"
        harness.eventually(lambda: advice in process.logged(), 20, "the advice")
        for _ in range(2):
            write_to_each(cluster, topic, logs, producer)

        assert len(os.listdir(f"/proc/{process.pid}/fd")) < 480
        assert "Too many open files" not in process.logged()
        stack.close()
        assert len(load.read_all(cluster.bootstrap, topic, logs)) == 3 * logs
