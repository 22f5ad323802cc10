"""What admin tools request of every cluster, over the listeners of brokers and of controllers."""

import json
import re
import subprocess

import harness
import pytest
from harness.protocol import wire

PUSH_TELEMETRY = 72


def quorum_status(*bootstrap):
    text = harness.tool("MetadataQuorumCommand", *bootstrap, "describe", "--status")
    return dict(re.findall(r"(\w+): +(.*)", text))


@pytest.fixture(scope="module")
def controllers(sut):
    """The controller listeners by node id, as kafka-metadata-quorum shows them."""
    voters = json.loads(quorum_status("--bootstrap-server", sut.bootstrap)["CurrentVoters"])
    assert len(voters) == sut.nodes
    return {voter["id"]: voter["endpoints"][0].removeprefix("CONTROLLER://") for voter in voters}


def our_tool(*arguments, code=0):
    done = subprocess.run([harness.heliograph_binary(), *arguments], text=True,
                          capture_output=True, timeout=60)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_our_tools_work_with_each_controller(sut, controllers, unique):
    topic = harness.create_topic(sut, unique("by-controller"), 1)
    for node, address in controllers.items():
        bootstrap = ["--bootstrap-controller", address]
        configs = ["kafka-configs", *bootstrap]
        our_tool(*configs, "--topic", topic, "--alter", "--add-config", f"retention.ms={node}")
        harness.eventually(
            lambda: f"retention.ms={node} " in our_tool(*configs, "--topic", topic, "--describe"))
        described = our_tool(*configs, "--entity-type", "brokers", "--describe", "--all")
        assert re.findall(r" node\.id=(\d+) ", described) == list(map(str, controllers))
        assert "metadata.version" in our_tool("kafka-features", *bootstrap, "describe")
        refused = our_tool("kafka-features", *bootstrap, "upgrade", "--feature", "none=1", code=1)
        assert "1 out of 1 operation(s) failed" in refused
    mistaken = our_tool("kafka-configs", "--bootstrap-controller", sut.bootstrap, "--topic", topic,
                        "--describe", code=1)
    assert "of type BROKER" in mistaken


@pytest.mark.long
def test_kafkas_tools_work_with_a_controller(sut, controllers):
    bootstrap = ["--bootstrap-controller", controllers[1]]
    status = quorum_status(*bootstrap)
    assert status["ClusterId"] == sut.cluster_id and int(status["LeaderId"]) in controllers
    listed = harness.tool("ClusterTool", "list-endpoints", *bootstrap).splitlines()[1:]
    rows = map(str.split, listed)
    assert {int(node): f"{host}:{port}" for node, host, port, *_ in rows} == controllers
    assert "metadata.version" in harness.tool("FeatureCommand", *bootstrap, "describe")
    configs = ["ConfigCommand", *bootstrap, "--broker", "1"]
    harness.tool(*configs, "--alter", "--add-config", "log.retention.ms=987654321")
    assert "log.retention.ms=987654321" in harness.tool(*configs, "--describe")
    harness.tool(*configs, "--alter", "--delete-config", "log.retention.ms")


@pytest.mark.long
def test_kafkas_tools_find_no_reassignments_acls_or_quotas(sut, controllers):
    brokers = ["--bootstrap-server", sut.bootstrap]
    for bootstrap in (brokers, ["--bootstrap-controller", controllers[1]]):
        listed = harness.tool("reassign.ReassignPartitionsCommand", *bootstrap, "--list")
        assert "No partition reassignments found." in listed
        acls = harness.tool("AclCommand", *bootstrap, "--list", check=False)
        assert "SecurityDisabledException" in acls.stdout + acls.stderr
    assert harness.tool("ConfigCommand", *brokers, "--entity-type", "clients", "--describe") == ""


@pytest.mark.long
def test_kafka_reassign_partitions_moves_a_partition_and_rolls_back(sut, controllers, unique,
                                                                    tmp_path):
    topic = harness.create_topic(sut, unique("moved"), 1, replicas=[[1]])
    plan = tmp_path / "plan.json"

    def reassign(command, **options):
        return harness.tool("reassign.ReassignPartitionsCommand", command,
                            "--bootstrap-server", sut.bootstrap,
                            "--reassignment-json-file", str(plan), **options)

    def write_plan(**partition):
        partitions = [{"topic": topic, "partition": 0, **partition}]
        plan.write_text(json.dumps({"version": 1, "partitions": partitions}))

    def log_dir(node):
        return sut.data() / f"node-{node}" / "data"

    def wait_for_logs(nodes):
        harness.eventually(lambda: nodes == [node for node in controllers
                                             if (log_dir(node) / f"{topic}-0").exists()])

    write_plan(replicas=[2, 3])
    rollback = re.search(r"^\{.*", reassign("--execute"), re.MULTILINE)[0]
    wait_for_logs([2, 3])
    assert "is completed" in reassign("--verify")
    # The plan that the tool printed names the log directory of the old replica.
    assert str(log_dir(1)) in rollback.replace("\\/", "/")
    plan.write_text(rollback)
    reassign("--execute")
    wait_for_logs([1])
    write_plan(replicas=[1], log_dirs=["/nowhere"])
    refused = reassign("--execute", check=False)
    assert "LogDirNotFoundException" in refused.stdout + refused.stderr


@pytest.mark.long
def test_kafka_log_dirs_lists_every_replica(sut, unique):
    topic = harness.create_topic(sut, unique("sized"), 1)

    def replicas():
        text = harness.tool("LogDirsCommand", "--bootstrap-server", sut.bootstrap, "--describe",
                            "--topic-list", topic)
        return [log["partition"] for broker in json.loads(text.splitlines()[-1])["brokers"]
                for log in broker["logDirs"][0]["partitions"]]
    harness.eventually(lambda: replicas() == [f"{topic}-0"] * sut.replication)


@pytest.mark.mirroring
def test_request_for_a_missing_api_logs_one_warning_with_the_client_id(single):
    for _ in range(3):
        with wire.Connection(single.bootstrap) as connection, pytest.raises(ConnectionError):
            connection.call(PUSH_TELEMETRY, 0, b"\0" + wire.TAGS)
    warnings = harness.eventually(
        lambda: re.findall(r"WARN.*API key 72 .*", single.process.log.read_text()))
    assert len(warnings) == 1 and '"interop-wire"' in warnings[0], warnings
