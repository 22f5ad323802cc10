"""Consumers read from a replica in their rack (`replica.selector.class`), with librdkafka."""

import contextlib
import json
import struct

import harness
import pytest
from confluent_kafka import TopicPartition
from harness.clients.confluent import consume, consumer, produce
from harness.clusters import servers
from harness.protocol import wire

SELECTOR = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
OFFSET_OUT_OF_RANGE = 1


@pytest.fixture(scope="module")
def cluster():
    """Node N is in rack-N."""
    with servers.Cluster(overrides={"replica.selector.class": SELECTOR}, start=False) as cluster:
        for node in cluster.nodes.values():
            node.settings["broker.rack"] = f"rack-{node.id}"
        yield cluster.start()


def fetch(cluster, node, topic, rack, offset=0):
    """The error, the preferred read replica, and whether there are records (Fetch v12)."""
    part = struct.pack(">iiqiqi", 0, -1, offset, -1, -1, 1 << 20) + wire.TAGS
    topics = [wire.compact_string(topic) + wire.compact_array([part]) + wire.TAGS]
    body = (struct.pack(">iiiibii", -1, 0, 1, 1 << 20, 0, 0, -1) + wire.compact_array(topics)
            + wire.compact_array([]) + wire.compact_string(rack) + wire.TAGS)
    with wire.Connection(cluster.address(node)) as connection:
        reader, _ = connection.call(wire.FETCH, 12, body)
    reader.take(10), reader.varint(), reader.compact_string(), reader.varint(), reader.int32()
    error = reader.int16()
    reader.take(24), reader.varint()
    return error, reader.int32(), reader.varint() > 1


class RackConsumer:
    """Reads partition 0, and knows from its statistics which broker it fetches from."""

    def __init__(self, cluster, topic, rack):
        self.topic, self.broker = topic, None
        self.client = consumer(cluster, topic, **{
            "client.rack": rack, "statistics.interval.ms": 100, "stats_cb": self.on_statistics,
            "fetch.error.backoff.ms": 50, "topic.metadata.refresh.interval.ms": 500})
        self.client.assign([TopicPartition(topic, 0, 0)])

    def on_statistics(self, text):
        partitions = json.loads(text)["topics"].get(self.topic, {}).get("partitions", {})
        self.broker = partitions.get("0", {}).get("broker")

    def wait_for_broker(self, node):
        def is_there():
            assert self.client.poll(0.05) is None
            return self.broker == node
        harness.eventually(is_there, what=f"fetches from node {node}", interval=0)

    def close(self):
        self.client.close()


def test_only_a_leader_in_another_rack_names_a_follower(cluster, unique):
    topic = harness.create_topic(cluster, unique("named"), 1, replicas=[[1, 2]])
    produce(cluster, topic, 5)
    assert fetch(cluster, 1, topic, "rack-2") == (0, 2, False)
    for rack in ("rack-1", "rack-3", "elsewhere", ""):
        assert fetch(cluster, 1, topic, rack) == (0, -1, True), rack
    harness.eventually(lambda: fetch(cluster, 2, topic, "rack-1") == (0, -1, True))
    for node in (1, 2):
        assert fetch(cluster, node, topic, "rack-2", 6) == (OFFSET_OUT_OF_RANGE, -1, False)


@pytest.mark.mirroring
def test_consumer_reads_a_mirror_topic_from_its_rack(cluster, unique):
    with harness.Heliograph(nodes=1) as source:
        topic = harness.create_topic(source, unique("mirrored"), 1)
        written = produce(source, topic, 20)
        mirrors = cluster.mirrors()
        mirrors.create("standby", source.bootstrap)
        mirrors.start("standby", topic)
        mirrors.wait_state("standby", topic, "MIRRORING", partitions=1, lag=0)
        partition = servers.metadata(cluster.address(1)).partitions[topic, 0]
        follower = next(node for node in partition.replicas if node != partition.leader)
        with contextlib.closing(RackConsumer(cluster, topic, f"rack-{follower}")) as reader:
            assert consume(reader.client, 20) == written
            reader.wait_for_broker(follower)
            written = produce(source, topic, 20, prefix="later")
            assert consume(reader.client, 20) == written


def test_consumer_returns_to_the_leader_while_its_follower_is_down(cluster, unique):
    topic = harness.create_topic(cluster, unique("rolled"), 1, replicas=[[1, 2, 3]])
    with contextlib.closing(RackConsumer(cluster, topic, "rack-3")) as reader:
        written = produce(cluster, topic, 20)
        assert consume(reader.client, 20) == written
        reader.wait_for_broker(3)
        cluster.stop(3)
        assert fetch(cluster, 1, topic, "rack-3") == (0, -1, True)
        written = produce(cluster, topic, 20, prefix="down")
        assert consume(reader.client, 20) == written
    cluster.start(3)
    harness.eventually(lambda: fetch(cluster, 1, topic, "rack-3") == (0, 3, False))


def test_unknown_selector_is_refused(tmp_path):
    node = servers.Node(1, servers.COMBINED, tmp_path, "127.0.0.1")
    node.settings["controller.quorum.voters"] = f"1@{node.controller_address}"
    node.settings["replica.selector.class"] = "com.example.Selector"
    done = servers.run("server", node.file(), "--check")
    assert done.returncode == 1 and SELECTOR in "".join(done.stderr.split()), done
