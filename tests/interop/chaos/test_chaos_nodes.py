"""Nodes that crash, stop and freeze on command, and the undo that brings everything back."""

import select
from concurrent.futures import ThreadPoolExecutor

import harness
import pytest
from harness.clients import confluent, load
from harness.clusters import servers
from harness.protocol import wire


@pytest.fixture(scope="module")
def shared():
    # Node 4 does not vote. The system chooses the ports, and leaders stay where they are.
    cluster = harness.Heliograph(nodes=4, overrides={"auto.leader.rebalance.enable": "false",
                                                     "offsets.topic.num.partitions": 5})
    cluster.ports = [0]
    with cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.chaos("undo-all")


def nodes(cluster, field):
    return {node["id"]: node[field] for node in harness.chaos_request(cluster.http)["nodes"]}


def assert_recovered(bootstrap):
    for address in bootstrap.split(","):
        for name, partition in servers.metadata(address).partitions.items():
            assert sorted(partition.isr) == sorted(partition.replicas), (address, name)
            assert partition.leader in partition.isr, (address, name)


@pytest.mark.parametrize("fault, repair", [("crash", "start"), ("stop", "start"),
                                           ("freeze", "thaw")])
def test_a_leader_fails_over_and_returns_on_its_old_port(cluster, unique, fault, repair):
    topic = harness.create_topic(cluster, unique("orders"), 1, replicas=[[1, 2, 4]])
    addresses = nodes(cluster, "address")
    impatient = {"socket.timeout.ms": 1000, "topic.metadata.refresh.interval.ms": 500}
    with load.Load(cluster.bootstrap, topic, **impatient) as producer:
        harness.eventually(lambda: producer.acknowledged)
        leader = harness.leader(cluster, topic)
        assert cluster.chaos(fault, node=f"leader:{topic}-0") == [f"node/{leader}"]
        assert nodes(cluster, "state")[leader] == ("frozen" if fault == "freeze" else "down")
        assert harness.accepts_connections(addresses[leader]) == (fault == "freeze")
        later = str(producer.sent + 1)
        harness.eventually(lambda: later in producer.acknowledged, 60, "a write to the successor")
        assert cluster.chaos(repair, node=leader) == [f"node/{leader}"]
        assert servers.metadata(addresses[leader]).cluster_id == cluster.cluster_id
        acknowledged = producer.stop()
    load.assert_kept(acknowledged, load.read_all(cluster.bootstrap, topic, 1), topic)


def test_a_frozen_controller_is_replaced_and_responds_only_after_the_thaw(cluster):
    old, addresses = cluster.resolve("controller"), nodes(cluster, "address")
    with wire.Connection(addresses[old]) as connection:
        cluster.chaos("freeze", node=old)
        connection.send_raw(connection.frame(wire.API_VERSIONS, 0, b"", flexible=False))
        harness.eventually(lambda: old not in servers.metadata(addresses[4]).brokers)
        assert cluster.resolve("controller") != old
        assert not select.select([connection.socket], [], [], 0)[0]
        cluster.chaos("thaw", node=old)
        assert connection.receive(4)


def test_coordinator_target_resolves_to_the_node_that_clients_find(cluster, unique):
    client = harness.admin(cluster.bootstrap)
    topic, groups = harness.create_topic(cluster, unique("orders"), 1), ["a", "b", "c:d"]
    for group in groups:
        confluent.commit(cluster, group, topic, [0])
    for group, described in client.describe_consumer_groups(groups).items():
        assert described.result(30).coordinator.id == cluster.resolve(f"coordinator:{group}")


def test_undo_returns_once_every_replica_is_in_sync(cluster, unique):
    harness.create_topic(cluster, unique("orders"), 8)
    assert cluster.chaos("restart", node=4) == ["node/4"]
    assert len(cluster.chaos("freeze", node="all")) == 4
    for node in (1, 2, 3):
        cluster.chaos("crash", node=node)
    assert sorted(cluster.chaos("undo-all")) == [
        "node/1 down", "node/2 down", "node/3 down", "node/4 frozen"]
    assert_recovered(cluster.bootstrap)
    assert len(cluster.chaos("stop", node="all")) == 4
    assert len(cluster.chaos("undo-all")) == 4
    assert_recovered(cluster.bootstrap)
    assert cluster.chaos("undo-all") == []


def test_panics_before_an_undo_do_not_count_towards_restart_limits(cluster):
    for _ in range(7):
        cluster.chaos("panic", actors="node/4/mirrors")
        assert cluster.chaos("undo-all") == []


def test_a_repair_hits_only_faulty_disks(cluster):
    cluster.chaos("disk", node=4, fault="slow")
    with pytest.raises(harness.ChaosError, match="no-match: no faulty disk"):
        cluster.chaos("disk", node=1, fault="ok")
    assert cluster.chaos("disk", node="all", fault="ok") == ["node/4"]


@pytest.fixture
def restarting():
    """A cluster whose node 3 waits for its disk in the middle of a restart."""
    with ThreadPoolExecutor() as pool, harness.Heliograph() as cluster:
        cluster.chaos("disk", node=3, fault="slow", delay_ms=3_600_000)
        pool.submit(cluster.chaos, "restart", node=3)
        harness.eventually(lambda: nodes(cluster, "state")[3] == "down"
                           and not has_stopped_cleanly(cluster, 3))
        yield cluster


def has_stopped_cleanly(cluster, node):
    return (cluster.data() / f"node-{node}" / "data" / ".kafka_cleanshutdown").exists()


def test_a_restart_in_progress_does_not_block_other_nodes(restarting):
    assert restarting.chaos("crash", node=2) == ["node/2"]


def test_a_shutdown_includes_a_node_that_is_restarting(restarting):
    assert restarting.process.stop() == 0
    assert has_stopped_cleanly(restarting, 3)


def test_undo_leaves_no_pending_leader_change():
    overrides = {"leader.imbalance.check.interval.seconds": 3600}
    with harness.Heliograph(nodes=3, overrides=overrides) as cluster:
        harness.create_topic(cluster, "orders", 1, replicas=[[1, 2, 3]])
        cluster.chaos("stop", node=1)
        assert cluster.resolve("leader:orders-0") != 1
        cluster.chaos("undo-all")
        assert cluster.resolve("leader:orders-0") == 1


def test_killing_an_actor_of_a_stopped_node_names_the_reason(cluster):
    cluster.chaos("stop", node=4)
    with pytest.raises(harness.ChaosError, match="node 4 is down"):
        cluster.chaos("kill", actors="node/4/edge")


@pytest.mark.parametrize("command, node, message", [
    ("crash", 9, "no-match: there is no node 9, only 1, 2, 3, 4"),
    ("crash", "leader:absent-0", "no-match: there is no partition absent-0"),
    ("crash", "leader", "invalid: .*'leader' is not a node"),
    ("start", 2, "failed: nothing to start: node 2 is running"),
    ("thaw", "all", "no-match: nothing to thaw"),
])
def test_command_without_a_matching_target_is_an_error(shared, command, node, message):
    with pytest.raises(harness.ChaosError, match=message):
        shared.chaos(command, node=node)


def test_a_server_process_outlives_its_node_and_undo_names_what_it_waits_for():
    with servers.Cluster(overrides=servers.CHAOS) as cluster:
        harness.create_topic(cluster, "orders", 1)
        assert cluster.chaos("stop", node=3) == ["node/3"]
        first, token = cluster.http.split(",")[0], servers.CHAOS["chaos.token"]

        def undo_elsewhere_times_out():
            try:
                harness.chaos_request(first, "", {"command": "undo-all", "timeout_ms": 900}, token)
            except harness.ChaosError as error:
                return error.kind == "timed-out" and "not in sync on node 3" in str(error)
        harness.eventually(undo_elsewhere_times_out)
        assert cluster.chaos("undo-all") == ["node/3 down"]
        assert_recovered(cluster.bootstrap)
        cluster.chaos("freeze", node=2)
        assert cluster.processes[2].stop() == 0
