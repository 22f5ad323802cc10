"""Broker settings that the tests of an application depend on have the effect that Kafka's have."""

import contextlib
import random
from concurrent.futures import ThreadPoolExecutor

import harness
import kafka
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.clusters import segments
from harness.clusters.topics import produce, wait_in_sync
from harness.commands.configs_tool import must
from harness.protocol import wire

UNCLEAN = "unclean.leader.election.enable"
SETTINGS = {
    "compression.gzip.level": 1,
    "compression.zstd.level": -100,
    "max.request.partition.size.limit": 2,
    "producer.id.expiration.check.interval.ms": 100,
    "quota.window.num": 2,
}


@pytest.fixture(scope="module")
def cluster():
    with harness.Heliograph(nodes=1, overrides=SETTINGS) as started:
        yield started


@pytest.fixture
def admin(cluster):
    client = kafka.KafkaAdminClient(bootstrap_servers=cluster.bootstrap)
    with contextlib.closing(client):
        yield client


def set_default(cluster, name, value):
    must(cluster, "--broker-defaults", "--alter", "--add-config", f"{name}={value}")


def test_idle_producer_is_forgotten_at_the_next_check(cluster, admin):
    partition = kafka.TopicPartition(harness.create_topic(cluster, "idle", 1), 0)
    produce(cluster, "idle", 1, **{"enable.idempotence": True})

    def producers():
        return admin.describe_producers([partition])[partition].active_producers

    assert producers()
    set_default(cluster, "producer.id.expiration.ms", 100)
    harness.eventually(lambda: not producers(), what="the expiry of the producer")


def test_description_of_partitions_ends_at_the_brokers_limit(cluster, admin):
    page = admin.describe_topic_partitions([harness.create_topic(cluster, "paged", 3)])
    assert len(page["topics"][0]["partitions"]) == 2
    assert page["next_cursor"]["partition_index"] == 2


@pytest.mark.parametrize(("codec", "highest"), [("gzip", 9), ("zstd", 22)])
def test_higher_compression_level_stores_fewer_bytes(cluster, codec, highest):
    value = " ".join(random.Random(1).choices(list(SETTINGS), k=2000)).encode()
    topic = harness.create_topic(cluster, codec, 1, **{"compression.type": codec})
    producer = Producer({"bootstrap.servers": cluster.bootstrap})

    def stored_bytes():
        producer.produce(topic, value)
        assert producer.flush(20) == 0
        return len(segments.replicas(cluster.data(), topic, 0)[0][-1].raw)

    at_lowest = stored_bytes()
    set_default(cluster, f"compression.{codec}.level", highest)
    harness.eventually(lambda: stored_bytes() < at_lowest, what="a smaller batch")
    count = len(segments.replicas(cluster.data(), topic, 0)[0])
    with contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap,
                                      "group.id": codec})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        assert [record.value() for record in consumer.consume(count, 20)] == [value] * count


def test_connections_above_the_brokers_rate_wait_and_are_closed_in_the_end(cluster):
    def is_served(_):
        with contextlib.suppress(ConnectionError), wire.Connection(cluster.bootstrap) as client:
            client.send_raw(client.frame(wire.API_VERSIONS, 0, b"", flexible=False))
            return bool(client.receive(1))
        return False

    with ThreadPoolExecutor(40) as threads:
        set_default(cluster, "max.connection.creation.rate", 4)
        # The first window admits four at once, and those of the next two windows wait.
        assert 8 < sum(threads.map(is_served, range(40))) < 40
        set_default(cluster, "max.connection.creation.rate", 2**31 - 1)
        assert all(threads.map(is_served, range(40)))


def leaders(cluster, topic):
    found = harness.admin(cluster.address(2)).list_topics(topic, timeout=5).topics[topic]
    return {partition.leader for partition in found.partitions.values()}


def leave_only_a_stale_replica(cluster, topic):
    """Of the nodes 4 and 5, only node 4 runs afterwards, and it is not in sync."""
    cluster.chaos("stop", node=4)
    wait_in_sync(cluster, topic, nodes=(5,))
    cluster.chaos("stop", node=5)
    harness.eventually(lambda: leaders(cluster, topic) == {-1}, what="the outage")
    cluster.chaos("start", node=4)


def test_unclean_elections_follow_the_startup_setting_unless_a_topic_has_its_own():
    with harness.Heliograph(nodes=5, overrides={UNCLEAN: "true"}) as cluster:
        harness.create_topic(cluster, "available", 1, [[5, 4]])
        harness.create_topic(cluster, "safe", 1, [[5, 4]], **{UNCLEAN: "false"})
        leave_only_a_stale_replica(cluster, "safe")
        harness.eventually(lambda: leaders(cluster, "available") == {4}, what="the election")
        assert leaders(cluster, "safe") == {-1}


def test_internal_topic_does_not_inherit_unclean_elections():
    offsets = "__consumer_offsets"
    with harness.Heliograph(nodes=5, overrides={UNCLEAN: "true"}) as cluster:
        harness.create_topic(cluster, "available", 1, [[5, 4]])
        harness.create_topic(cluster, offsets, 1, [[5, 4]])
        assert f"{UNCLEAN}=false" in must(cluster, "--topic", offsets, "--describe")
        leave_only_a_stale_replica(cluster, offsets)
        harness.eventually(lambda: leaders(cluster, "available") == {4}, what="the election")
        assert leaders(cluster, offsets) == {-1}


@pytest.mark.long
def test_new_controller_that_allows_unclean_elections_holds_them_after_their_interval():
    settings = {"unclean.leader.election.interval.ms": 100,
                UNCLEAN: "true", f"1:{UNCLEAN}": "false",
                "controller.quorum.election.timeout.ms": 2000, "broker.session.timeout.ms": 60000,
                "leader.imbalance.check.interval.seconds": 3600}
    with harness.Heliograph(nodes=5, overrides=settings) as cluster:
        harness.create_topic(cluster, "late", 1, [[5, 4]])
        harness.create_topic(cluster, "prompt", 1, [[5, 4]], **{UNCLEAN: "true"})
        assert cluster.resolve("controller") == 1
        leave_only_a_stale_replica(cluster, "late")
        # Node 4 has now reported its logs, so only the periodic check can cause an election.
        harness.eventually(lambda: leaders(cluster, "prompt") == {4}, what="the first election")
        assert leaders(cluster, "late") == {-1}
        # Its session outlasts the test, because fencing a broker causes elections too.
        cluster.chaos("freeze", node=1)
        harness.eventually(lambda: leaders(cluster, "late") == {4}, what="the second election")


def test_restart_with_another_minimum_of_replicas_warns_that_the_stored_one_applies():
    with harness.Heliograph(nodes=2, overrides={"min.insync.replicas": 1}) as cluster:
        assert "warnings" not in cluster.ready
        cluster.process.stop()
        cluster.overrides["min.insync.replicas"] = 2
        (warning,) = cluster.restart().ready["warnings"]
        assert "min.insync.replicas=2 has no effect" in warning
