"""A node is put back from a snapshot that was taken while it ran. Nothing on its disk shows that
it lacks records, so it leads; its followers know better."""

import re
import shutil
import signal

import harness
import pytest
from harness.clients import load
from harness.clusters import servers
from harness.clusters.topics import produce

pytestmark = pytest.mark.promise_acknowledged_is_kept


def take_snapshot(cluster, node):
    snapshot = cluster.directory / "snapshot"
    cluster.signal(signal.SIGSTOP, node)
    shutil.copytree(cluster.data(node), snapshot)
    cluster.signal(signal.SIGCONT, node)
    cluster.wait_in_sync()
    return snapshot


def restore(cluster, node, snapshot):
    cluster.lose_disk(node)
    snapshot.rename(cluster.data(node))


def assert_records(cluster, topic, count):
    values = [value for _, _, _, value in load.read_all(cluster.bootstrap, topic, 1)]
    assert [int(value.split()[0]) for value in values] == list(range(count))


def test_followers_keep_their_records_when_a_restored_node_leads():
    # A single controller of its own sees the brokers stop, and is not restored with one.
    with servers.Cluster([servers.CONTROLLER] + [servers.BROKER] * 3) as cluster:
        topic, last = harness.create_topic(cluster, "restored", 1), 4
        produce(cluster, topic, 600)
        snapshot = take_snapshot(cluster, last)
        # Followers learn that records are committed with the next ones, at the latest.
        for first in (600, 800):
            produce(cluster, topic, 200, first=first)
        cluster.wait_in_sync()
        for node in cluster.having(servers.BROKER):
            cluster.stop(node)
        restore(cluster, last, snapshot)

        cluster.start(last)

        def leaders():
            partitions = servers.metadata(cluster.address(last)).partitions
            return [partition.leader for partition in partitions.values()]
        harness.eventually(lambda: leaders() == [last], what="the restored node leading")
        cluster.start()
        cluster.wait_in_sync()
        assert_records(cluster, topic, 1000)


def test_voter_that_a_restored_one_has_outvoted_ends_and_rejoins_with_its_records():
    with servers.Cluster(overrides={"min.insync.replicas": 2}) as cluster:
        topic = harness.create_topic(cluster, "restored", 1)
        produce(cluster, topic, 600)
        snapshot = take_snapshot(cluster, 3)
        produce(cluster, topic, 400, first=600)
        cluster.stop(1)
        harness.create_topic(cluster, "forgotten", 1, [[2, 3]])
        # A clean stop could hand the quorum over in a new term. Node 1 would then use that term
        # again, and the two logs could not be told apart.
        cluster.kill(3)
        cluster.stop(2)
        restore(cluster, 3, snapshot)
        # Twice, so that their term is above that of node 2, which could otherwise win.
        cluster.start(1, 3).stop()
        cluster.start(1, 3)

        cluster.start(2, wait=False)

        assert cluster.wait_exit(2) != [0]
        advice = re.search(r"move (\S+) and (\S+) away", cluster.history[-1].logged())
        for path in advice.groups():
            shutil.move(path, cluster.directory)
        cluster.start(2).wait_in_sync()
        assert_records(cluster, topic, 1000)


def test_partitions_accept_writes_after_the_only_controller_was_restored():
    with servers.Cluster([servers.CONTROLLER, servers.BROKER]) as cluster:
        topic = harness.create_topic(cluster, "restored", 1)
        snapshot = take_snapshot(cluster, 1)
        for first in range(0, 30, 10):
            cluster.stop(2)
            produce(cluster.start(2), topic, 10, first=first)

        def leader_epoch():
            return servers.metadata(cluster.address(2)).partitions[topic, 0].epoch
        last_written = leader_epoch()
        cluster.stop(2)
        cluster.stop(1)
        restore(cluster, 1, snapshot)

        cluster.start()

        harness.eventually(lambda: leader_epoch() > last_written, what="a higher leader epoch")
        assert "raising the leader epoch" in cluster.processes[2].logged()
        produce(cluster, topic, 10, first=30)
        assert_records(cluster, topic, 40)
