"""Machines are replaced while the cluster serves: `heliograph rebalance`, and Kafka's tools for
the quorum."""

import collections
import contextlib
import os
import re

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource
from harness.clients import load
from harness.clients.confluent import commit
from harness.clients.workload import CLUSTER_SETTINGS, PARTITIONS, TIMEOUTS, Workload
from harness.clusters import servers

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]


def rebalance(cluster, *options, code=0):
    done = servers.run("rebalance", "--bootstrap-server", cluster.bootstrap, *options, timeout=180)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def assignment(cluster):
    partitions = servers.metadata(cluster.bootstrap.split(",")[0]).partitions
    return {name: list(partition.replicas) for name, partition in partitions.items()}


def throttles(cluster, topic):
    """The throttle settings of the topic and of all brokers."""
    admin = harness.admin(cluster.bootstrap)
    resources = [("topic", topic), *(("broker", str(node)) for node in cluster.nodes)]
    found = {}
    for kind, name in resources:
        (settings,) = admin.describe_configs([ConfigResource(kind, name)]).values()
        found.update({(name, key): entry.value for key, entry in settings.result().items()
                      if ".replication.throttled." in key and not entry.is_default
                      and entry.value is not None})
    return found


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("timeouts", TIMEOUTS)
@pytest.mark.long
def test_all_machines_are_replaced_under_load(timeouts, source, unique, tmp_path):
    with servers.Cluster(overrides=CLUSTER_SETTINGS, timeouts=timeouts, dynamic=True) as cluster:
        with Workload(cluster, source, unique("replaced")) as workload:
            for old in (1, 2, 3):
                new = cluster.add_node(roles=servers.COMBINED).id
                cluster.start(new)
                cluster.add_controller(new)
                assert f"Broker {old} holds no replicas" in rebalance(
                    cluster, "--drain", old, "--throttle", 10_000_000)
                cluster.remove_controller(old)
                cluster.stop(old)
                cluster.forget(old)
                harness.tool("ClusterTool", "unregister", "--bootstrap-server", cluster.bootstrap,
                             "--id", old)
                workload.wait_progress()
        # What the new machines have on their disks is enough.
        cluster.kill()
        cluster.start().wait_in_sync()
        assert sorted(cluster.voters()) == [4, 5, 6]
        settings = tmp_path / "source.properties"
        settings.write_text(f"bootstrap.servers={source.bootstrap}\n")
        verified = cluster.mirrors().must("--verify", "--mirror", workload.name,
                                          "--mirror-config", settings)
        assert len(re.findall(r" EQUAL +0-\d+", verified)) == PARTITIONS, verified
        assert {node for nodes in assignment(cluster).values() for node in nodes} == {4, 5, 6}


def test_rebalance_plans_throttles_cancels_and_continues(tmp_path):
    with servers.Cluster([servers.COMBINED, *[servers.BROKER] * 3], start=False) as cluster:
        nodes = dict(cluster.nodes)
        for node, rack in zip(nodes.values(), "aabb", strict=True):
            node.settings["broker.rack"] = rack
        cluster.nodes = {at: nodes[at] for at in (1, 2)}
        harness.create_topic(cluster.start(), "orders", 8)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.size": 20_000})
        for index in range(800):
            producer.produce("orders", os.urandom(10_000), partition=index % 8)
        assert producer.flush(60) == 0
        assert "has 2 replicas, but only 1" in rebalance(cluster, "--drain", 2, code=1)
        cluster.nodes = nodes
        cluster.start().wait_in_sync()
        before = assignment(cluster)

        plan = rebalance(cluster, "--dry-run")
        assert re.search(r"(?m)^3 +b +0 -> 4 +0 -> 2$", plan), plan
        assert re.search(r"8 replicas to copy, about 8\.\d\d MB", plan), plan
        assert max(map(len, plan.splitlines())) <= 80
        assert assignment(cluster) == before

        def interrupt_slow_rebalance(name, *options):
            command = [harness.heliograph_binary(), "rebalance", "--bootstrap-server",
                       cluster.bootstrap, "--throttle", "1000", *options]
            tool = harness.Process(command, tmp_path / name)
            try:
                harness.eventually(lambda: " partitions, " in tool.log.read_text())
            finally:
                tool.kill()
            harness.eventually(lambda: len(throttles(cluster, "orders")) == 2 + 2 * 4)

        interrupt_slow_rebalance("first")
        assert re.search(r"Cancelled [1-8] reassignment", rebalance(cluster, "--cancel"))
        harness.eventually(lambda: not throttles(cluster, "orders"))
        harness.eventually(lambda: {len(it) for it in assignment(cluster).values()} == {2})

        interrupt_slow_rebalance("second")
        output = rebalance(cluster, "--throttle", 100_000_000)
        assert "in progress" in output and output.endswith("The cluster is balanced.\n"), output
        harness.eventually(lambda: not throttles(cluster, "orders"))

        def is_even():
            partitions = servers.metadata(cluster.address(1)).partitions.values()
            assert all(sorted(node > 2 for node in it.replicas) == [False, True]
                       for it in partitions), "one replica in each rack"
            replicas = collections.Counter(node for it in partitions for node in it.replicas)
            assert replicas == dict.fromkeys(nodes, 4)
            return {it.leader for it in partitions} == set(nodes)
        harness.eventually(is_even)
        assert "Nothing has to move." in rebalance(cluster, "--dry-run")

        # The broker that is to receive the replicas of broker 3 dies, with a topic of its own.
        harness.create_topic(cluster, "alone", 1, [[4]])
        interrupt_slow_rebalance("third", "--drain", "3")
        cluster.kill(4)
        harness.eventually(lambda: all(4 not in servers.metadata(cluster.address(node)).brokers
                                       for node in (1, 2, 3)))
        assert "Broker 4 holds " in rebalance(cluster, code=1)
        assert "Broker 4 is to receive " in rebalance(cluster, "--drain", 3, code=1)
        output = rebalance(cluster, "--drain", "3,4", "--throttle", 100_000_000, code=1)
        assert "1 partition cannot move, for lack of a leader; the first is alone-0" in output
        assert {node for (topic, _), nodes in assignment(cluster).items() for node in nodes
                if topic == "orders"} <= {1, 2}
        assert len(load.read_all(cluster.address(1), "orders", 8)) == 800


def test_rebalance_raises_the_internal_topics_of_a_cluster_that_grew_from_one_node():
    internal = ["__consumer_offsets", "__mirror_state", "__transaction_state"]
    groups = [f"group-{index}" for index in range(6)]

    def lacking(node):
        found = re.findall(r'lacking_replicas\{topic="(\w+)"\} (\d+)',
                           cluster.nodes[node].get("/metrics")[1])
        return {topic: int(partitions) for topic, partitions in found if topic in internal}

    def factors():
        return {(topic, len(replicas)) for (topic, _), replicas in assignment(cluster).items()}

    # As in the sample for one node, the files set the replication factors to 1.
    with servers.Cluster([servers.CONTROLLER, servers.BROKER],
                         overrides={"mirror.topic.num.partitions": 5}) as cluster:
        harness.create_topic(cluster, "orders", 1)
        for group in groups:
            commit(cluster, group, "orders", [7])
        Producer({"bootstrap.servers": cluster.bootstrap,
                  "transactional.id": "billing"}).init_transactions(30)
        cluster.mirrors().create("dr", "127.0.0.1:1")
        assert lacking(2) == dict.fromkeys(internal, 0)
        assert "too few replicas" not in cluster.processes[2].logged()

        cluster.start(cluster.add_broker().id, cluster.add_broker().id)
        harness.eventually(lambda: all(len(servers.metadata(cluster.address(node)).brokers) == 3
                                       for node in (2, 3, 4)))
        for node in (2, 3, 4):
            assert lacking(node) == dict.fromkeys(internal, 5)
            harness.eventually(
                lambda: "run 'heliograph rebalance'" in cluster.processes[node].logged())
        plan = rebalance(cluster, "--dry-run")
        assert re.findall(r"Raises the replication factor of (\w+) to 3\.", plan) == internal
        assert rebalance(cluster).endswith("The cluster is balanced.\n")
        harness.eventually(lambda: factors() == {("orders", 1), *((it, 3) for it in internal)})
        harness.eventually(lambda: all(lacking(node) == dict.fromkeys(internal, 0)
                                       for node in (2, 3, 4)))

        cluster.stop(2)
        for group in groups:
            settings = {"bootstrap.servers": cluster.address(3), "group.id": group}
            with contextlib.closing(Consumer(settings)) as consumer:
                assert consumer.committed([TopicPartition("orders", 0)], 30)[0].offset == 7
