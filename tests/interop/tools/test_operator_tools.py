"""kafka-get-offsets, kafka-delete-records, kafka-metadata-quorum and kafka-cluster. The long tests
run them against Apache Kafka too, and compare them with Kafka's own tools on the same cluster."""

import contextlib
import json
import re

import harness
import pytest
from confluent_kafka import Producer
from harness import eventually
from harness.clusters import servers
from harness.commands.tools import Tools

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module", params=["heliograph",
                                        pytest.param("kafka", marks=pytest.mark.long)])
def tools(request):
    with harness.Kafka() if request.param == "kafka" else harness.Heliograph(nodes=3) as cluster:
        yield Tools(cluster)


@pytest.fixture
def topic(tools, unique):
    """Eleven partitions; the first three have records with the timestamps 1000, 3000 and 2000."""
    name = tools.create(unique("offsets"), 11, "--config retention.ms=-1")
    producer = Producer({"bootstrap.servers": tools.cluster.bootstrap, "enable.idempotence": True})
    for partition in range(3):
        for timestamp in (1000, 3000, 2000):
            producer.produce(name, b"x", partition=partition, timestamp=timestamp)
    assert producer.flush(60) == 0
    return name


def offsets_file(path, topic, *offsets, version=1):
    partitions = [{"topic": topic, "partition": at, "offset": offset} for at, offset in offsets]
    path.write_text(json.dumps({"version": version, "partitions": partitions}))
    return f"--offset-json-file {path}"


def members(tools, kind="Voters"):
    listed = re.search(f"Current{kind}: +(.*)", tools("metadata-quorum", "describe --status"))
    return {node["id"]: node for node in json.loads(listed[1])}


def controller_address(tools):
    return members(tools)[1]["endpoints"][0].removeprefix("CONTROLLER://")


def test_offsets_are_selected_by_partition_and_time(tools, topic):
    for options, expected in [
        ("--topic T --partitions 2,10", "10:0 2:3"),
        ("--topic-partitions T:-1,T:2-4,T:7,T:10-", "0:3 10:0 2:3 3:0 7:0"),
        ("--topic T --partitions 0 --time -2", "0:0"),
        ("--topic T --time max-timestamp", "0:1 1:1 2:1"),
        ("--topic T --time 1500", "0:1 1:1 2:1"),
        ("--topic T --time 3001", ""),
    ]:
        printed = tools("get-offsets", options.replace("T", topic))
        assert printed.split() == [f"{topic}:{it}" for it in expected.split()], options
    assert "Could not match" in tools.refusal("get-offsets", f"--topic {topic[:-1]}")
    assert "write partitions as" in tools.refusal("get-offsets", "--topic-partitions a:b")


def test_records_are_deleted_although_other_partitions_fail(tools, topic, tmp_path):
    path = tmp_path / "offsets.json"
    twice = offsets_file(path, topic, (2, 1), (2, 2))
    assert "more than once" in tools.refusal("delete-records", twice)
    newer = offsets_file(path, topic, (2, 1), version=2)
    assert "version must be 1" in tools.refusal("delete-records", newer)
    options = offsets_file(path, topic, (0, 2), (1, -1), (2, 9), (11, 0))
    some, everything, beyond, missing = tools("delete-records", options).splitlines()[2:]
    assert some == f"partition: {topic}-0\tlow_watermark: 2"
    assert everything == f"partition: {topic}-1\tlow_watermark: 3"
    assert "\terror: OFFSET_OUT_OF_RANGE" in beyond and "does not exist" in missing
    starts = tools("get-offsets", f"--topic-partitions {topic}:-3 --time earliest")
    assert starts == f"{topic}:0:2\n{topic}:1:3\n{topic}:2:0\n"


def test_cluster_and_quorum_are_described_by_brokers_and_controllers(tools):
    cluster = tools.cluster
    controllers = Tools(cluster, controller=controller_address(tools))
    for source, kind in [(tools, "broker"), (controllers, "controller")]:
        assert source("cluster", "cluster-id") == f"Cluster ID: {cluster.cluster_id}\n"
        assert source("cluster", "list-endpoints").split().count(kind) == cluster.nodes
        assert source("cluster", "api-versions").count("DescribeQuorum(55): 0") == cluster.nodes
        rows = source("metadata-quorum", "describe --replication").splitlines()[1:]
        assert [it.split()[-1] for it in rows] == ["Leader"] + ["Follower"] * (cluster.nodes - 1)


def add_and_remove_voter(tools, node, file):
    eventually(lambda: node in members(tools, "Observers"), 120)
    directory = members(tools, "Observers")[node]["directoryId"]
    add = f"--command-config {file} add-controller"
    remove = f"remove-controller -i {node} -d {directory}"
    assert "DRY RUN" in tools("metadata-quorum", f"{add} --dry-run")
    assert node not in members(tools)
    added = tools("metadata-quorum", add)
    assert added.startswith(f"Added controller {node} with directory id {directory} ")
    assert "DUPLICATE_VOTER" in tools.refusal("metadata-quorum", add)
    assert "DRY RUN" in tools("metadata-quorum", f"{remove} --dry-run")
    assert "not supported" in tools.refusal("metadata-quorum", f"{remove} --unregister")
    assert node in members(tools)
    assert "Removed" in tools("metadata-quorum", remove)
    assert "VOTER_NOT_FOUND" in tools.refusal("metadata-quorum", remove)
    return add, remove


def unregister(tools, node):
    def listed():
        return tools("cluster", "list-endpoints --include-fenced-brokers").split()
    eventually(lambda: "fenced" in listed(), 60)
    assert "fenced" not in tools("cluster", "list-endpoints").split()
    assert tools("cluster", f"unregister -i {node}") == f"Broker {node} is no longer registered.\n"
    eventually(lambda: "fenced" not in listed())


def test_node_gains_and_loses_its_vote_and_is_unregistered(tmp_path):
    with servers.Cluster([servers.COMBINED], dynamic=True) as cluster:
        tools, new = Tools(cluster), cluster.add_node()
        cluster.start()
        add_and_remove_voter(tools, new.id, new.file())
        tools("topics", "--create --topic half --replica-assignment 1,2")
        cluster.stop(new.id)
        unregister(tools, new.id)
        impatient = tmp_path / "client.properties"
        impatient.write_text("default.api.timeout.ms=2000")
        done = tools.run("get-offsets", f"--topic half --command-config {impatient}")
        assert done.stdout == "half:0:0\n"
        assert "half-1 due to error: The partition has no leader" in done.stderr


@pytest.mark.long
def test_node_of_kafka_gains_and_loses_its_vote_and_is_unregistered():
    with contextlib.closing(harness.Kafka(nodes=2)) as kafka:
        kafka.overrides = {servers.VOTERS: "",
                           servers.BOOTSTRAP_SERVERS: f"127.0.0.1:{kafka.controllers[0]}"}
        tools = Tools(kafka.start({1: ["--standalone"], 2: ["--no-initial-controllers"]}))
        changes = add_and_remove_voter(tools, 2, kafka.directory / "node-2" / "server.properties")
        commands = ["describe --status", *(f"{change} --dry-run" for change in changes)]
        assert_same(kafka, [("metadata-quorum", options, 0) for options in commands])
        kafka.stop_node(2)
        unregister(tools, 2)


def comparable(tool, text):
    """Without what changes from call to call, Java's exceptions, and the order of its maps."""
    if tool == "get-offsets":
        return text
    text = re.sub(r"(?<=\t)\d+( ms ago)? *", r"N\1", text)
    text = re.sub(r"((?:HighWatermark|MaxFollowerLag\w*|\terror): +).*", r"\1", text)
    return sorted(re.sub(r" \[usable: \d+\]", "", text).splitlines())


def assert_same(cluster, commands, controller=None):
    for tool, options, code in commands:
        ours, theirs = (Tools(cluster, java, controller).run(tool, options, code=code).stdout
                        for java in (False, True))
        assert code or comparable(tool, ours) == comparable(tool, theirs), f"{tool} {options}"


@pytest.mark.long
def test_output_and_exit_codes_equal_those_of_kafkas_tools(tools, topic, tmp_path):
    assert_same(tools.cluster, [
        ("delete-records", offsets_file(tmp_path / "a", topic, (0, 1), (1, -1), (2, 9)), 0),
        ("delete-records", offsets_file(tmp_path / "b", topic, (0, 1), (0, 2)), 1),
        ("get-offsets", "--exclude-internal-topics", 0),
        ("get-offsets", f"--topic-partitions {topic}:1-3,:10 --time earliest-local", 0),
        ("get-offsets", "--topic missing", 1),
        ("metadata-quorum", "describe --status", 0),
        ("metadata-quorum", "describe --replication --human-readable", 0),
        ("cluster", "cluster-id", 0),
        ("cluster", "list-endpoints", 0),
        ("cluster", "unregister --id 99", 1),
    ])
    commands = [("cluster", "list-endpoints", 0), ("metadata-quorum", "describe --replication", 0)]
    # Kafka's tool has no names for the APIs of mirroring.
    if tools.cluster.name == "kafka":
        commands.append(("cluster", "api-versions", 0))
    assert_same(tools.cluster, commands, controller_address(tools))
