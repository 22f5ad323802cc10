"""The voters change while the cluster serves (KIP-853), by Apache Kafka's own tool or by
themselves, and no loss of disks leads to a second cluster."""

import re

import harness
import pytest
from harness.clients import load
from harness.clusters import servers
from harness.clusters.servers import (
    BOOTSTRAP_SERVERS,
    BROKER,
    COMBINED,
    CONTROLLER,
    VOTERS,
    Cluster,
)
from harness.clusters.topics import assert_serves_clients

AUTO_JOIN = "controller.quorum.auto.join.enable"


def directory_id(node):
    directory = node.settings.get("metadata.log.dir", node.data)
    return re.search(r"^directory.id=(.*)", (directory / "meta.properties").read_text(), re.M)[1]


def format_standalone(node):
    done = servers.run("kafka-storage", "format", "--standalone", "-t", "one", "-c", node.file())
    assert done.returncode == 0, done


@pytest.mark.long
def test_broker_finds_a_quorum_whose_only_first_voter_was_replaced_with_kafkas_tool():
    with Cluster([CONTROLLER, BROKER], dynamic=True) as cluster:
        assert_serves_clients(cluster, "before")
        new = cluster.add_node(CONTROLLER)
        new.settings["metadata.log.dir"] = new.directory / "metadata"
        cluster.start(new.id).add_controller(new.id)
        cluster.remove_controller(1, directory_id(cluster.nodes[1]))
        assert cluster.controller() == new.id
        assert_serves_clients(cluster, "between")
        cluster.kill()
        cluster.forget(1)
        assert_serves_clients(cluster.start(), "after")
        assert cluster.voters() == {new.id: directory_id(new)}
        assert len(load.read_all(cluster.bootstrap, "before", 3)) == 30


@pytest.mark.long
def test_combined_nodes_are_replaced_under_their_ids_at_other_addresses():
    with Cluster(dynamic=True) as cluster:
        assert_serves_clients(cluster, "kept")
        first = cluster.voters()
        assert first == {at: directory_id(node) for at, node in cluster.nodes.items()}
        for at in first:
            cluster.stop(at)
            node = cluster.add_node(node_id=at)
            node.settings[AUTO_JOIN] = "true" if at != 1 else None
            if at == 1:
                cluster.start(1, wait=False)
                harness.eventually(lambda: first[1] in node.get("/readyz")[1])
                cluster.remove_controller(1, first[1])
                cluster.start(1).add_controller(1)
            cluster.start(at).wait_in_sync()
        assert cluster.voters() == {at: directory_id(node) for at, node in cluster.nodes.items()}
        cluster.stop()
        assert len(load.read_all(cluster.start().bootstrap, "kept", 3)) == 30


def test_controllers_join_a_standalone_one_which_returns_with_a_new_disk_and_address():
    with Cluster([CONTROLLER] * 3, overrides={VOTERS: None, AUTO_JOIN: "true"},
                 start=False) as cluster:
        addresses = ",".join(node.controller_address for node in cluster.nodes.values())
        for node in cluster.nodes.values():
            node.settings[BOOTSTRAP_SERVERS] = addresses
        first = cluster.nodes[1]
        format_standalone(first)
        cluster.start().kill(1)
        # The script that formatted the first disk formats the second one, too.
        cluster.lose_disk(1)
        format_standalone(first)
        cluster.start()
        assert "created a new cluster" not in cluster.processes[1].logged()

        cluster.kill(1)
        first.settings["listeners"] = f"CONTROLLER://127.0.0.1:{harness.free_ports(1)[0]}"
        cluster.start().kill(2)
        cluster.controller(among=[1, 3])


@pytest.mark.long
@pytest.mark.promise_acknowledged_is_kept
def test_node_formatted_standalone_again_waits_for_the_older_cluster_or_yields_to_it():
    with Cluster([CONTROLLER] * 3, overrides={VOTERS: None, AUTO_JOIN: "true"},
                 start=False) as cluster:
        addresses = ",".join(node.controller_address for node in cluster.nodes.values())
        for node in cluster.nodes.values():
            node.settings[BOOTSTRAP_SERVERS] = addresses
        first = cluster.nodes[1]

        def start_alone_with_new_disk(timeout_ms):
            cluster.kill()
            cluster.lose_disk(1)
            format_standalone(first)
            first.settings["broker.session.timeout.ms"] = timeout_ms
            return cluster.start(1, wait=False).processes[1]
        format_standalone(first)
        cluster.start()

        patient = start_alone_with_new_disk(600_000)
        harness.eventually(lambda: re.search("waiting for|created a new", patient.logged()))
        cluster.start()
        assert "created a new cluster" not in patient.logged()

        hasty = start_alone_with_new_disk(500)
        hasty.wait_ready()
        cluster.start(2, 3, wait=False)
        assert cluster.wait_exit(1) == [1] and "a second cluster" in hasty.tail(1)
        cluster.controller(among=[2, 3])
        cluster.kill()
        refused = servers.run("server", first.file(), "--format")
        assert refused.returncode == 1 and "a second cluster" in refused.stderr, refused
        cluster.lose_disk(1)
        cluster.start()


@pytest.mark.promise_acknowledged_is_kept
def test_nodes_name_what_to_restore_after_a_majority_lost_its_metadata():
    with Cluster([CONTROLLER, CONTROLLER, COMBINED, BROKER]) as cluster:
        assert_serves_clients(cluster, "kept")
        lost = [f"controller {at} (directory.id={directory_id(cluster.nodes[at])})"
                for at in (1, 2)]
        cluster.kill()
        backup = cluster.data(1).rename(cluster.directory / "backup")
        cluster.lose_disk(2)
        for process in cluster.start(wait=False).processes.values():
            harness.eventually(lambda: all(name in process.logged() for name in lost), what=lost)
            assert not process.ready_file.exists()
        cluster.kill(1)
        cluster.lose_disk(1)
        backup.rename(cluster.data(1))
        cluster.start().wait_in_sync()
        assert len(load.read_all(cluster.bootstrap, "kept", 3)) == 30


def test_controller_whose_settings_name_only_itself_accepts_no_other_voter():
    with Cluster([CONTROLLER]) as cluster:
        new = cluster.add_node(CONTROLLER)
        new.settings[AUTO_JOIN] = "true"
        process = cluster.start(new.id, wait=False).processes[new.id]
        harness.eventually(lambda: f"'{VOTERS}' names only controller 1" in process.logged())
        cluster.stop(1)
        both = f"{cluster.nodes[1].controller_address},{new.controller_address}"
        cluster.nodes[1].settings.update({VOTERS: None, BOOTSTRAP_SERVERS: both})
        cluster.start()


@pytest.mark.long
def test_controller_with_the_id_of_a_broker_is_not_added():
    with Cluster([CONTROLLER, BROKER], dynamic=True) as cluster:
        new = cluster.add_node(CONTROLLER)
        new.settings.update({"node.id": 2, AUTO_JOIN: "true"})
        process = cluster.start(new.id, wait=False).processes[new.id]
        harness.eventually(lambda: "is registered as node 2" in process.logged())
        assert list(cluster.voters()) == [1]


def test_format_refuses_initial_controllers_that_cannot_form_a_quorum():
    with Cluster([COMBINED], start=False) as cluster:
        node, directory = cluster.nodes[1], servers.random_id()

        def refusal(listed):
            done = servers.run("kafka-storage", "format", "-t", "one", "-c", node.file(),
                               "--initial-controllers", listed)
            assert done.returncode == 1 and not node.data.exists(), done
            return done.stderr
        assert "remove one of them" in refusal(f"1@a:1:{directory}")
        node.settings.update({VOTERS: None, BOOTSTRAP_SERVERS: "a:1,b:1"})
        assert "write id@host:port:directory-id" in refusal("1@a:1")
        assert "twice" in refusal(f"1@a:1:{directory},1@b:1:{directory}")
        assert "--no-initial-controllers" in refusal(f"2@b:1:{directory}")
