"""Idle partitions hold no open file, and the shell's soft limit does not limit the cluster."""

import contextlib
import resource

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


def write_to_each(cluster, topic):
    client = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0})
    for partition in range(PARTITIONS):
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
