"""Roles, listeners, racks and directories of `heliograph server` mean what they mean in Kafka."""

import shutil
import socket

import harness
import pytest
from harness.clients import load
from harness.clusters import segments, servers
from harness.clusters.servers import BROKER, COMBINED, CONTROLLER, Cluster
from harness.clusters.topics import assert_serves_clients, produce
from harness.mirroring.mirrors import assert_copies_equal
from harness.protocol import wire

pytestmark = pytest.mark.mirroring

VOTERS = "controller.quorum.voters"
PROTOCOLS = "CONTROLLER:PLAINTEXT,OUTSIDE:PLAINTEXT,INSIDE:PLAINTEXT,PROXY:PLAINTEXT"


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def test_broker_only_nodes_mirror_and_outlive_a_controller_only_node(source, unique):
    topic = harness.create_topic(source, unique("roles"), 2)
    produce(source, topic, 50)
    with Cluster([CONTROLLER] * 3 + [BROKER] * 2) as cluster:
        cluster.wait_in_sync()
        assert sorted(servers.metadata(cluster.address(4)).brokers) == [4, 5]
        assert [node.get("/readyz")[0] for node in cluster.nodes.values()] == [200] * 5
        mirrors = cluster.mirrors()
        mirrors.create("standby", source.bootstrap)
        mirrors.start("standby", topic)
        mirrors.wait_state("standby", topic, "MIRRORING", 2, lag=0)
        harness.eventually(lambda: assert_copies_equal(source, cluster, topic, 2) is None)
        cluster.kill(cluster.controller())
        mirrors.stop("standby", topic)
        mirrors.wait_state("standby", topic, "STOPPED", 2)
        assert_serves_clients(cluster, "afterwards")
        cluster.stop(timeout=10)


def test_broker_joins_a_running_cluster_and_returns_on_another_port():
    with Cluster([COMBINED]) as cluster:
        assert_serves_clients(cluster, "before")
        added = cluster.add_broker()
        cluster.start().wait_in_sync()
        assert ("before", 0) in servers.metadata(added.address).partitions
        assert_serves_clients(cluster, "joined", [[1, 2], [2, 1]])

        cluster.kill(added.id)
        added.address = f"127.0.0.1:{harness.free_ports(1)[0]}"
        added.settings["listeners"] = f"PLAINTEXT://{added.address}"
        cluster.start().wait_in_sync()
        assert servers.metadata(cluster.address(1)).brokers[2].address == added.address
        assert_serves_clients(cluster, "returned", [[1, 2], [2, 1]])


@pytest.mark.promise_acknowledged_is_kept
def test_static_voter_that_lost_its_disk_votes_again():
    with Cluster() as cluster:
        assert_serves_clients(cluster, "kept")
        cluster_id = cluster.cluster_id
        cluster.kill(1)
        cluster.lose_disk(1)
        cluster.start().wait_in_sync()
        assert servers.metadata(cluster.address(1)).cluster_id == cluster_id
        for partition in range(3):
            assert (segments.replicas(cluster.data(1), "kept", partition)
                    == segments.replicas(cluster.data(2), "kept", partition))
        cluster.stop(2)
        cluster.controller(among=[1, 3])
        assert len(load.read_all(cluster.bootstrap, "kept", 3)) == 30


@pytest.mark.promise_acknowledged_is_kept
def test_sole_replica_waits_for_its_disk_or_an_operator_unless_it_is_mirrored(source, unique):
    with Cluster([CONTROLLER, BROKER], overrides={"broker.session.timeout.ms": 1000}) as cluster:
        copied, mirrors = harness.create_topic(source, unique("copied"), 1), cluster.mirrors()
        produce(source, copied, 10)
        mirrors.create("standby", source.bootstrap)
        mirrors.start("standby", copied)
        mirrors.wait_state("standby", copied, "MIRRORING", lag=0)
        produce(cluster, harness.create_topic(cluster, "sole", 1), 10)

        def leader():
            return servers.metadata(cluster.address(2)).partitions["sole", 0].leader
        cluster.stop(2)
        disk = cluster.data(2).rename(cluster.directory / "disk")
        assert "have no leader, and this broker" in cluster.start().processes[2].logged()
        assert leader() == -1
        (row,) = mirrors.wait_state("standby", copied, "MIRRORING", lag=0)
        assert row["destinationOffset"] == 10

        cluster.stop(2)
        cluster.lose_disk(2)
        disk.rename(cluster.data(2))
        assert len(load.read_all(cluster.start().bootstrap, "sole", 1)) == 10

        cluster.stop(2)
        cluster.lose_disk(2)
        servers.run("kafka-leader-election", "--bootstrap-server", cluster.start().bootstrap,
                    "--election-type", "unclean", "--all-topic-partitions").check_returncode()
        harness.eventually(lambda: leader() == 2)
        produce(cluster, "sole", 1)


def test_adding_a_voter_to_the_settings_does_not_change_the_quorum():
    with Cluster([COMBINED]) as cluster:
        cluster.stop()
        cluster.nodes[1].settings[VOTERS] += f",2@127.0.0.1:{harness.free_ports(1)[0]}"
        assert_serves_clients(cluster.start(), "unchanged")
        assert "but the voters are [1]" in cluster.processes[1].logged()


def test_each_listener_advertises_its_own_addresses_and_brokers_use_the_named_one():
    """Nothing listens where the first and last listeners are advertised."""
    with Cluster([CONTROLLER, BROKER, BROKER], start=False) as cluster:
        bound, advertised = {}, {}
        for node in (2, 3):
            spare = (f"127.0.0.1:{port}" for port in harness.free_ports(4))
            for key, table in (("listeners", bound), ("advertised.listeners", advertised)):
                table[node] = {"OUTSIDE": next(spare), "INSIDE": cluster.address(node),
                               "PROXY": next(spare)}
                cluster.nodes[node].settings[key] = ",".join(map("://".join, table[node].items()))
            cluster.nodes[node].settings.update({"inter.broker.listener.name": "INSIDE",
                                                 "listener.security.protocol.map": PROTOCOLS})
        cluster.start().wait_in_sync()
        for name, address in bound[2].items():
            brokers = servers.metadata(address).brokers
            assert brokers == {node: (advertised[node][name], None) for node in (2, 3)}
        assert_serves_clients(cluster, "replicated", [[2, 3], [3, 2]])


@pytest.mark.parametrize("host", ["127.0.0.2", pytest.param("::1", marks=pytest.mark.skipif(
    not has_ipv6(), reason="this machine has no IPv6"))])
def test_empty_host_binds_all_interfaces(host):
    with Cluster([COMBINED], start=False) as cluster:
        node = cluster.nodes[1]
        node.settings["listeners"] = node.settings["listeners"].replace("127.0.0.1", "")
        node.settings["advertised.listeners"] = f"PLAINTEXT://{node.address}"
        cluster.start()
        assert servers.metadata(f"{host}:{node.port}").brokers[1].address == node.address
        with wire.Connection(f"{host}:{node.controller_port}") as connection:
            assert wire.API_VERSIONS in wire.api_versions(connection)


def test_replicas_are_spread_over_racks():
    racks = {1: "east", 2: "east", 3: "west", 4: "west"}
    with Cluster([COMBINED] + [BROKER] * 3, start=False) as cluster:
        for node, rack in racks.items():
            cluster.nodes[node].settings["broker.rack"] = rack
        cluster.start().wait_in_sync()
        with wire.Connection(cluster.address(1)) as connection:
            assert wire.create_topic(connection, "spread", 12, 2)[0] == 0
            harness.eventually(lambda: len(wire.metadata(connection).partitions) >= 12)
            view = wire.metadata(connection)
        assert {node: broker.rack for node, broker in view.brokers.items()} == racks
        for partition in view.partitions.values():
            assert {racks[node] for node in partition.replicas} == {"east", "west"}


def test_metadata_log_dir_holds_the_metadata_log_and_no_partitions():
    with Cluster([COMBINED], start=False) as cluster:
        node = cluster.nodes[1]
        metadata = node.settings["metadata.log.dir"] = node.directory / "metadata"
        assert_serves_clients(cluster.start(), "apart")
        cluster.kill()
        assert (metadata / "__cluster_metadata").is_dir() and (node.data / "apart-0").is_dir()
        assert not [*node.data.glob("__cluster_metadata*"), *metadata.glob("apart-*")]
        assert len(load.read_all(cluster.start().bootstrap, "apart", 3)) == 30


def test_voter_with_two_disks_survives_the_loss_of_either():
    with Cluster(start=False) as cluster:
        node = cluster.nodes[3]
        metadata = node.settings["metadata.log.dir"] = node.directory / "metadata"
        assert_serves_clients(cluster.start(), "kept")
        cluster_id = cluster.cluster_id
        for disk in (node.data, metadata):
            cluster.stop(3)
            shutil.rmtree(disk)
            if disk == node.data:
                refused = servers.run("server", node.file(), "--format")
                assert "its disk is mounted" in refused.stderr
                done = servers.run("kafka-storage", "format", "-t", cluster_id, "-c", node.file())
                assert done.returncode == 0, done
            cluster.start(3).wait_in_sync()
        cluster.kill(1)
        cluster.controller(among=[2, 3])
        assert len(load.read_all(cluster.bootstrap, "kept", 3)) == 30


def test_copy_of_a_directory_on_another_host_does_not_evict_the_live_broker():
    with Cluster([CONTROLLER, BROKER], timeouts=servers.DEFAULT_TIMEOUTS) as cluster:
        clone = cluster.add_broker()
        cluster.stop(2)
        shutil.copytree(cluster.data(2), clone.data, dirs_exist_ok=True)
        clone.settings.update({"node.id": 2, "advertised.listeners": "PLAINTEXT://127.0.0.2:1"})
        refused = cluster.start(2).start(3, wait=False).processes[3]
        harness.eventually(lambda: "still has a session" in refused.logged())
        assert servers.metadata(cluster.address(2)).brokers[2].address == cluster.address(2)


@pytest.mark.parametrize("formatted", [False, True])
def test_single_node_known_only_by_bootstrap_servers_starts(formatted):
    """The addresses are written as in the server.properties that comes with Kafka 4."""
    with Cluster([COMBINED], timeouts=servers.DEFAULT_TIMEOUTS, start=False) as cluster:
        node = cluster.nodes[1]
        listeners = node.settings["listeners"]
        node.settings.update({
            VOTERS: None,
            "controller.quorum.bootstrap.servers": f"localhost:{node.controller_port}",
            "listeners": listeners.replace("127.0.0.1", ""),
            "advertised.listeners": listeners.replace("127.0.0.1", "localhost"),
            "inter.broker.listener.name": "PLAINTEXT",
            "listener.security.protocol.map":
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL"})
        if formatted:
            done = servers.run("kafka-storage", "format", "--standalone", "-t", "quickstart", "-c",
                               node.file())
            assert done.returncode == 0, done
        assert_serves_clients(cluster.start(), "quickstart")


def test_broker_finds_the_only_controller_by_bootstrap_servers():
    """As in the broker.properties and controller.properties that come with Kafka 4."""
    with Cluster([CONTROLLER, BROKER], start=False) as cluster:
        for node in cluster.nodes.values():
            node.settings.update({
                VOTERS: None,
                "controller.quorum.bootstrap.servers": cluster.nodes[1].controller_address})
        assert_serves_clients(cluster.start(), "found")


def test_unformatted_controllers_with_bootstrap_servers_wait_and_say_how_to_create_a_cluster():
    with Cluster([COMBINED] * 2, start=False) as cluster:
        addresses = ",".join(node.controller_address for node in cluster.nodes.values())
        for node in cluster.nodes.values():
            node.settings.update({VOTERS: None, "controller.quorum.bootstrap.servers": addresses})
        for process in cluster.start(wait=False).processes.values():
            harness.eventually(lambda: "--initial-controllers" in process.logged())
            assert not process.ready_file.exists()
