"""Crashes nodes and kills Partition actors repeatedly, under an idempotent producer with acks=all:
no acknowledged record is lost or duplicated, and no read goes back.
"""

import harness
import pytest
from harness.clients import load
from harness.clusters import segments
from harness.clusters.topics import create_topic, produce, wait_in_sync

pytestmark = [
    pytest.mark.mirroring,
    pytest.mark.timeout(400),
]
TIMES = 50
NODES = (1, 2, 3)
PARTITIONS = 6


def more(steady, count=20):
    """Waits until `count` more records are acknowledged."""
    enough = len(steady.acknowledged) + count
    harness.eventually(lambda: len(steady.acknowledged) >= enough, 60, f"{count} more records",
                       interval=0.01)


def run(links, break_something):
    """Calls `break_something(cluster, topic, round)` repeatedly under a load and a reader, then
    checks every promise."""
    with harness.Heliograph(nodes=len(NODES), links=links) as cluster:
        topic = create_topic(cluster, "kept", PARTITIONS)
        with load.Load(cluster.bootstrap, topic, rate=300) as steady, \
                load.Reader(cluster.bootstrap, topic, PARTITIONS) as reader:
            more(steady)
            for turn in range(TIMES):
                break_something(cluster, topic, turn)
                more(steady)
            acknowledged = steady.stop()
        wait_in_sync(cluster, topic, NODES, PARTITIONS)
        assert not steady.failed, steady.failed[:3]
        found = load.read_all(cluster.bootstrap, topic, PARTITIONS)
        load.assert_kept(acknowledged, found, f"after {TIMES} rounds")
        reader.assert_never_went_back(found)
        assert len(reader.seen) > len(acknowledged) // 2, "the reader kept up"


def crash_and_start(cluster, topic, turn):
    node = NODES[turn % len(NODES)]
    cluster.chaos("crash", node=node)
    cluster.chaos("start", node=node)
    wait_in_sync(cluster, topic, NODES, PARTITIONS)


def kill_partitions(cluster, topic, turn):
    """The leader's actor in one round, a follower's in the next; each partition in its turn."""
    partition = turn % PARTITIONS
    found = harness.admin(cluster.bootstrap).list_topics(topic, timeout=10).topics[topic]
    leader = found.partitions[partition].leader
    followers = [node for node in NODES if node != leader]
    node = leader if turn // PARTITIONS % 2 == 0 else followers[turn % 2]
    cluster.chaos("kill", actors=f"node/{node}/partition/{topic}-{partition}")


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("links", ["local", "tcp"])
@pytest.mark.long
def test_cluster_survives_50_node_crashes(links):
    run(links, crash_and_start)


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("links", ["local", "tcp"])
@pytest.mark.long
def test_cluster_survives_50_kills_of_a_partition_actor(links):
    run(links, kill_partitions)


@pytest.mark.promise_acknowledged_is_kept
def test_an_idempotent_producer_outlives_the_leaders_of_a_failed_over_topic(source, unique):
    """A new leader may not know yet that the mirror has stopped. That must not be an error which
    ends the producer."""
    topic = create_topic(source, unique("failed-over"), PARTITIONS)
    produce(source, topic, 60)
    with harness.Heliograph(nodes=len(NODES)) as cluster:
        cli = cluster.mirrors()
        cli.create("standby", source.bootstrap)
        cli.start("standby", topic)
        cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
        cli.stop("standby", topic)
        cli.wait_state("standby", topic, "STOPPED", partitions=PARTITIONS)
        with load.Load(cluster.bootstrap, topic, rate=300) as steady:
            for turn in range(len(NODES)):
                more(steady)
                crash_and_start(cluster, topic, turn)
                # The node may be in sync before its replicas run again.
                harness.eventually(lambda: kill_partitions(cluster, topic, turn) is None)
            more(steady)
            acknowledged = steady.stop()
        assert not steady.failed, steady.failed[:3]
        found = load.read_all(cluster.bootstrap, topic, PARTITIONS)
        assert len(found) == 60 + len(acknowledged)
        local = [record for record in found if record[3].endswith(b"x")]
        load.assert_kept(acknowledged, local, topic)


def test_returning_node_marks_logs_of_deleted_topics_as_stray():
    with harness.Heliograph(nodes=len(NODES)) as cluster:
        gone, kept = (create_topic(cluster, name, PARTITIONS) for name in ("gone", "kept"))
        with load.Load(cluster.bootstrap, gone) as steady:
            more(steady, 100)
            steady.stop()
        cluster.chaos("crash", node=3)
        away = cluster.data() / "node-3"
        assert len(segments.find(away, f"{gone}-*")) == PARTITIONS
        admin = harness.admin(cluster.bootstrap)
        admin.delete_topics([gone])[gone].result(30)
        cluster.chaos("start", node=3)

        def all_are_strays():
            directories = segments.find(away, f"{gone}-*")
            return len(directories) == PARTITIONS and all(
                directory.name.endswith("-stray") for directory in directories)

        harness.eventually(all_are_strays, 30, "the directories to be renamed")
        assert len(segments.find(away, f"{kept}-*")) == PARTITIONS
