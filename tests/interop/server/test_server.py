"""`heliograph server` and `heliograph kafka-storage` as an operator meets them: options, output,
cluster ids, and directories that must not be touched."""

import json
import os
import re
import shutil
import socket

import harness
import pytest
from harness.clients import load
from harness.clusters import servers
from harness.clusters.servers import BROKER, COMBINED, CONTROLLER, Cluster
from harness.clusters.topics import produce

pytestmark = pytest.mark.mirroring

CLUSTER_ID = "copiedFromAnExample12w"
DEBUG_BINARY = os.environ.get("HELIOGRAPH_FAILPOINTS_BIN")


@pytest.fixture
def cluster():
    """One combined node that has not been started."""
    with Cluster([COMBINED], start=False) as cluster:
        yield cluster


@pytest.fixture
def node(cluster):
    return cluster.nodes[1]


def succeeds(*arguments, **options):
    done = servers.run(*arguments, **options)
    assert done.returncode == 0, done
    return done


def refusal(*arguments, **options):
    done = servers.run(*arguments, **options)
    assert done.returncode == 1 and "Ready:" not in done.stdout, done
    return done.stderr


def contents(directory, pattern="**/*"):
    found = {path: path.read_bytes() for path in directory.glob(pattern) if path.is_file()}
    assert found, f"no {pattern} in {directory}"
    return found


@pytest.mark.quick
def test_server_reports_ready_and_keeps_its_data_over_a_restart(cluster, node):
    process = cluster.start().processes[1]
    ready = process.wait_ready()
    assert ready["bootstrap"] == node.address
    assert ready["nodes"] == [{"id": 1, "address": node.address, "http": f"http://{node.http}"}]
    assert ready["cluster_id"] == servers.metadata(node.address).cluster_id
    produce(cluster, harness.create_topic(cluster, "kept", 1), 10)
    cluster.stop()
    (line,) = process.stdout.read_text().splitlines()
    assert line.startswith("Ready:") and node.address in line
    assert " INFO " in process.logged() and not re.search(" (DEBUG|ERROR) ", process.logged())
    assert not process.ready_file.exists()
    assert node.data.stat().st_mode & 0o077 == 0

    node.settings["http.listener"] = None
    again = cluster.start().processes[1].wait_ready()
    assert again["cluster_id"] == ready["cluster_id"] and again["nodes"][0]["http"] is None
    assert len(load.read_all(cluster.bootstrap, "kept", 1)) == 10


@pytest.mark.skipif(not DEBUG_BINARY, reason="HELIOGRAPH_FAILPOINTS_BIN is not set")
def test_debug_build_of_server_says_in_one_line_that_it_is_unoptimised():
    with Cluster([COMBINED], binary=DEBUG_BINARY) as cluster:
        lines = cluster.processes[1].logged().splitlines()
    assert [line for line in lines if "unoptimised" in line] == [
        "This build is unoptimised. For a fast one, run: cargo install --path . --locked"]


def test_server_names_the_voters_it_waits_for_and_is_healthy_but_not_ready():
    with Cluster(start=False) as cluster:
        node, process = cluster.nodes[1], cluster.start(1, wait=False).processes[1]
        for other in (2, 3):
            waiting = f"waiting for .*{cluster.nodes[other].controller_address}"
            harness.eventually(lambda: re.search(waiting, process.logged()), what=waiting)
        assert (node.get("/healthz")[0], node.get("/readyz")[0]) == (200, 503)
        assert not process.ready_file.exists() and not process.stdout.read_text()
        cluster.start()
        harness.eventually(lambda: node.get("/readyz")[0] == 200)
        assert "heliograph_partitions" in node.get("/metrics")[1]


@pytest.mark.parametrize("role", [COMBINED, BROKER])
def test_sigterm_ends_a_server_that_is_still_waiting(role):
    with Cluster([role, CONTROLLER, CONTROLLER], start=False) as cluster:
        process = cluster.start(1, wait=False).processes[1]
        harness.eventually(lambda: "waiting for" in process.logged())
        cluster.stop(timeout=10)


def test_every_log_line_is_json_with_log_format_json(cluster, node):
    cluster.arguments = ["--log-format", "json"]
    node.settings["num.network.threads"] = 8
    process = cluster.start().processes[1]
    cluster.stop()
    entries = [json.loads(line) for line in process.logged().splitlines()]
    assert {entry["level"] for entry in entries} == {"INFO", "WARN"}
    assert all(entry["timestamp"] for entry in entries)


def test_override_applies_to_every_file():
    with Cluster(together=[(1, 2, 3)], overrides={"broker.rack": "file"},
                 arguments=["--override", "broker.rack=option"]) as cluster:
        cluster.wait_in_sync()
        brokers = servers.metadata(cluster.address(1)).brokers.values()
        assert [broker.rack for broker in brokers] == ["option"] * 3


def test_check_neither_creates_a_directory_nor_binds_a_port(node):
    with socket.create_server(("127.0.0.1", node.port)):
        succeeds("server", node.file(), "--check", "--strict")
        assert not node.data.exists()
        assert str(node.port) in refusal("server", node.file(), "--format")


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("disk", ["log.dirs", "metadata.log.dir"])
def test_disk_that_is_not_mounted_is_not_formatted(cluster, node, disk):
    mount_point = node.settings[disk] = node.directory / "mount"
    assert "needs --format" in succeeds("server", node.file(), "--check").stdout
    produce(cluster.start(), harness.create_topic(cluster, "kept", 1), 10)
    cluster.stop()
    unmounted = mount_point.rename(node.directory / "disk")
    mount_point.mkdir()
    message = refusal("server", node.file(), timeout=20)
    for expected in (f"{mount_point} is not formatted", "is mounted", "--format"):
        assert expected in message
    assert not list(mount_point.iterdir())
    unmounted.rename(mount_point)
    assert "--format" not in succeeds("server", node.file(), "--check").stdout
    assert len(load.read_all(cluster.start().bootstrap, "kept", 1)) == 10


def test_check_names_the_file_and_every_invalid_setting(node):
    node.settings.update({"num.partitions": "many", "authorizer.class.name": "example.Authorizer"})
    message = refusal("server", node.file(), "--check")
    for expected in (str(node.file()), "num.partitions", "authorizer.class.name"):
        assert expected in message
    assert "missing.properties" in refusal("server", node.directory / "missing.properties",
                                           "--check")


@pytest.mark.parametrize("key", ["node.id", "log.dirs"])
def test_check_refuses_two_files_that_share_a_setting(key):
    with Cluster([CONTROLLER, BROKER, BROKER], start=False) as cluster:
        cluster.nodes[3].settings[key] = cluster.nodes[2].settings[key]
        files = [node.file() for node in cluster.nodes.values()]
        assert str(files[2]) in refusal("server", *files, "--check")


def test_ignored_settings_are_one_warning_and_strict_refuses_them(cluster, node):
    node.settings.update({"num.network.threads": 8, "num.partitons": 3})
    message = refusal("server", node.file(), "--strict")
    assert "num.network.threads" in message and "num.partitons" in message
    assert "num.network.threads" in succeeds("server", node.file(), "--check").stderr
    lines = cluster.start().processes[1].logged().splitlines()
    (warning,) = [line for line in lines if "num.network.threads" in line]
    assert " WARN " in warning and "num.partitons" in warning and "num.partitions" in warning


@pytest.mark.parametrize("cluster_id", [CLUSTER_ID, "my cluster=1"])
def test_cluster_id_comes_from_the_environment_and_cannot_change(cluster, node, cluster_id):
    cluster.environment = {"CLUSTER_ID": cluster_id}
    cluster.start()
    assert servers.metadata(node.address).cluster_id == cluster_id
    cluster.stop()
    message = refusal("server", node.file(), environment={"CLUSTER_ID": "different"})
    assert cluster_id in message and "different" in message
    cluster.environment = None
    assert cluster.start().cluster_id == cluster_id


def test_broker_with_another_cluster_id_does_not_join():
    with Cluster([COMBINED], environment={"CLUSTER_ID": CLUSTER_ID}) as cluster:
        foreign = cluster.add_broker().file()
        message = refusal("server", foreign, "--format", environment={"CLUSTER_ID": "different"})
        assert CLUSTER_ID in message and "different" in message
        assert list(servers.metadata(cluster.address(1)).brokers) == [1]


def test_kafka_storage_formats_the_directories_of_a_cluster():
    first, second = (succeeds("kafka-storage", "random-uuid").stdout.strip() for _ in range(2))
    assert re.fullmatch(r"\w[\w-]{21}", first) and first != second
    with Cluster(start=False) as cluster:
        for node in cluster.nodes.values():
            assert servers.run("kafka-storage", "info", "-c", node.file()).returncode == 1
            succeeds("kafka-storage", "format", "-t", first, "-c", node.file())
            assert first in succeeds("kafka-storage", "info", "-c", node.file()).stdout
        assert cluster.start().cluster_id == first
        cluster.kill()
        before = contents(cluster.data(1))
        command = ["kafka-storage", "format", "-t", first, "-c", cluster.nodes[1].file()]
        assert "already formatted" in refusal(*command)
        succeeds(*command, "--ignore-formatted")
        assert contents(cluster.data(1)) == before


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("broker", ["restarted", "running"])
def test_new_quorum_with_the_same_cluster_id_touches_no_old_log(broker, tmp_path):
    with Cluster([CONTROLLER, BROKER], environment={"CLUSTER_ID": CLUSTER_ID}) as cluster:
        produce(cluster, harness.create_topic(cluster, "old", 1), 10)
        if broker == "restarted":
            cluster.stop(2)
        before = contents(cluster.data(2), "old-0/*.log")
        cluster.kill(1)
        shutil.move(cluster.data(1), tmp_path / "old-quorum")
        process = cluster.start(1).start(2, wait=False).processes[2]
        assert cluster.wait_exit(2) == [1]
        assert "left unchanged" in process.tail(1)
        assert contents(cluster.data(2), "old-0/*.log") == before

        cluster.kill(1)
        shutil.rmtree(cluster.data(1))
        shutil.move(tmp_path / "old-quorum", cluster.data(1))
        assert len(load.read_all(cluster.start().bootstrap, "old", 1)) == 10


@pytest.mark.promise_acknowledged_is_kept
def test_node_that_lost_its_metadata_directory_touches_no_old_log(cluster, node):
    cluster.environment = {"CLUSTER_ID": CLUSTER_ID}
    node.settings["metadata.log.dir"] = node.directory / "metadata"
    produce(cluster.start(), harness.create_topic(cluster, "old", 1), 10)
    cluster.stop()
    before = contents(node.data, "old-0/*")
    shutil.rmtree(node.directory / "metadata")
    message = refusal("server", node.file(), "--format", environment=cluster.environment)
    assert str(node.directory) in message
    assert contents(node.data, "old-0/*") == before


def test_source_with_our_cluster_id_is_refused_with_advice(cluster, source, unique, tmp_path):
    topic = harness.create_topic(source, unique("same-id"), 1)
    cluster.environment = {"CLUSTER_ID": source.cluster_id}
    mirrors, settings = cluster.start().mirrors(), tmp_path / "source.properties"
    settings.write_text(f"bootstrap.servers={source.bootstrap}\n")
    created = mirrors.run("--create", "--mirror", "twin", "--mirror-config", settings)
    started = mirrors.run("--start", "--mirror", "twin", "--topics", topic)
    assert started.returncode != 0, started
    output = created.stderr + started.stdout + started.stderr
    assert source.cluster_id in output and "CLUSTER_ID" in output
    assert (topic, 0) not in servers.metadata(cluster.bootstrap).partitions


def test_directory_of_apache_kafka_is_refused_and_left_unchanged(node):
    harness.java("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", node.file())
    before = contents(node.data)
    assert "Apache Kafka" in refusal("server", node.file(), environment={"CLUSTER_ID": CLUSTER_ID})
    assert "Apache Kafka" in refusal("kafka-storage", "format", "-t", CLUSTER_ID, "-c",
                                     node.file())
    assert contents(node.data) == before


def test_directory_of_a_running_broker_is_refused():
    with Cluster([CONTROLLER, BROKER]) as cluster:
        twin = cluster.add_broker()
        twin.settings.update({"node.id": 2, "log.dirs": cluster.data(2)})
        assert str(cluster.data(2)) in refusal("server", twin.file())


def test_check_finds_addresses_that_cannot_work(node):
    voters, controller = "controller.quorum.voters", node.controller_address
    for setting, fault in [(f"http.listener={node.address}", "'http.listener' has the port"),
                           (f"{voters}=1@{node.address}", "that of its controller listener"),
                           (f"{voters}=1@{controller},2@{controller}", f"{controller} twice")]:
        assert fault in refusal("server", node.file(), "--check", "--override", setting)


def test_brokers_that_advertise_the_same_address_are_reported(cluster, node):
    copy = cluster.add_broker()
    copy.settings["advertised.listeners"] = f"PLAINTEXT://{node.address}"
    assert "both advertise" in refusal("server", node.file(), copy.file(), "--check")
    process = cluster.start().processes[2]
    harness.eventually(lambda: f"both advertise {node.address}" in process.logged())
