"""Nodes return with empty disks, or not at all: when they are ready, and which replica leads."""

import harness
import pytest
from harness.clients import load
from harness.clusters import servers
from harness.clusters.topics import produce, wait_in_sync
from harness.mirroring.mirrors import wait_copied

pytestmark = pytest.mark.promise_acknowledged_is_kept


def run_tool(cluster, tool, *arguments):
    done = servers.run(tool, "--bootstrap-server", cluster.bootstrap, *arguments)
    assert done.returncode == 0, done


def limit_copy(cluster, bytes_per_second):
    run_tool(cluster, "kafka-configs", "--entity-type", "brokers", "--entity-default", "--alter",
             "--add-config", f"follower.replication.throttled.rate={bytes_per_second}")


def wait_ready(node):
    harness.eventually(lambda: node.get("/readyz")[0] == 200, 60, f"node {node.id} ready")


def keys(cluster, topic):
    return [int(key) for _, _, key, _ in load.read_all(cluster.bootstrap, topic, 1)]


@pytest.mark.parametrize("replaced", [[1], pytest.param([1, 2, 3], marks=pytest.mark.long)])
def test_node_with_an_empty_disk_serves_but_is_ready_only_once_it_has_caught_up(replaced):
    with servers.Cluster(overrides={"min.insync.replicas": 2}) as cluster:
        throttled = {"follower.replication.throttled.replicas": "*"}
        topic = harness.create_topic(cluster, "rolled", 1, **throttled)
        produce(cluster, topic, 100)
        with load.Load(cluster.bootstrap, topic, rate=50) as writer:
            for node in map(cluster.nodes.get, replaced):
                limit_copy(cluster, 0)
                cluster.stop(node.id)
                cluster.lose_disk(node.id)
                cluster.start(node.id)

                status, text = node.get("/readyz")
                assert status == 503 and "replicas to catch up" in text, text
                assert (topic, 0) in servers.metadata(node.address).partitions

                limit_copy(cluster, 100_000_000)
                wait_ready(node)
                assert node.id in servers.metadata(node.address).partitions[topic, 0].isr
            acknowledged = writer.stop()
        records = load.read_all(cluster.bootstrap, topic, 1)
        assert [int(key) for _, _, key, _ in records[:100]] == list(range(100))
        load.assert_kept(acknowledged, records[100:], "after the rollout")


def test_ready_node_stays_ready_when_its_replicas_fall_behind():
    with servers.Cluster([servers.COMBINED, servers.BROKER], servers.CHAOS) as cluster:
        topic = harness.create_topic(cluster, "lagging", 1, [[1, 2]])
        produce(cluster, topic, 1)
        wait_ready(cluster.nodes[2])
        cluster.chaos("pause", actors="node/2/replica-fetcher/1*")
        produce(cluster, topic, 1)
        harness.eventually(
            lambda: list(servers.metadata(cluster.address(2)).partitions[topic, 0].isr) == [1])
        assert cluster.nodes[2].get("/readyz") == (200, "ready\n")


def test_unclean_election_picks_the_most_complete_replica():
    with servers.Cluster([servers.CONTROLLER] + [servers.BROKER] * 3) as cluster:
        topic = harness.create_topic(cluster, "elected", 1, [[2, 3, 4]])
        cluster.stop(2)
        produce(cluster, topic, 100)
        cluster.stop(3)
        cluster.stop(4)
        cluster.start(2, 3)
        assert "kafka-leader-election" in cluster.nodes[3].get("/readyz")[1]

        run_tool(cluster, "kafka-leader-election", "--election-type", "unclean",
                 "--all-topic-partitions")

        wait_in_sync(cluster, topic, (2, 3))
        assert keys(cluster, topic) == list(range(100))
        wait_ready(cluster.nodes[2])


@pytest.mark.parametrize("returns", [True, pytest.param(False, marks=pytest.mark.long)])
def test_failover_works_after_the_last_node_to_stop_has_lost_its_disk(returns, tmp_path):
    with servers.Cluster(overrides={"min.insync.replicas": 2}) as standby:
        with harness.Heliograph(nodes=1) as source:
            topic = harness.create_topic(source, "orders", 1)
            mirrors = standby.mirrors()
            mirrors.create("standby", source.bootstrap)
            mirrors.start("standby", topic)
            for node, first in (1, 0), (2, 10):
                produce(source, topic, 10, first=first)
                wait_copied(mirrors, "standby", topic, first + 10)
                harness.eventually(lambda end=first + 10: len(keys(standby, topic)) == end)
                standby.stop(node)
            standby.stop(3)
        standby.lose_disk(3)
        standby.start(*([1, 2, 3] if returns else [1, 2]))

        done = servers.run("standby", "failover", "--on", standby.bootstrap, "--yes",
                           environment={"XDG_CONFIG_HOME": str(tmp_path)}, timeout=120)

        print(done.stdout, done.stderr)
        assert done.returncode == 0 and "FAILED OVER" in done.stdout
        assert "partition 0 from offset 20" in " ".join(done.stdout.split())
        produce(standby, topic, 10, first=20)
        assert keys(standby, topic) == list(range(30))
