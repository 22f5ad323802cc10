"""Kafka's own command line tools against the cluster under test."""

import harness
import pytest
from confluent_kafka import Producer
from harness.clusters import segments
from harness.commands.dump_log import dump

HOW_MANY = 300


def bootstrap(sut):
    return ["--bootstrap-server", sut.bootstrap]


@pytest.fixture(scope="module")
def topic(sut):
    """A topic with some records, made by kafka-topics and the console producer."""
    name = "tools"
    created = harness.tool("TopicCommand", *bootstrap(sut), "--create", "--topic", name,
                           "--partitions", "2", "--replication-factor", sut.replication)
    assert f"Created topic {name}." in created
    lines = "".join(f"key-{i}:value-{i}\n" for i in range(HOW_MANY))
    harness.tool("ConsoleProducer", *bootstrap(sut), "--topic", name,
                 "--reader-property", "parse.key=true", "--reader-property", "key.separator=:",
                 stdin=lines)
    return name


def test_topics_are_listed_described_and_deleted(sut, topic):
    assert topic in harness.tool("TopicCommand", *bootstrap(sut), "--list").split()
    described = harness.tool("TopicCommand", *bootstrap(sut), "--describe", "--topic", topic)
    assert "PartitionCount: 2" in described
    assert f"ReplicationFactor: {sut.replication}" in described
    assert described.count("Leader: none") == 0
    harness.tool("TopicCommand", *bootstrap(sut), "--create", "--topic", "short-lived")
    harness.tool("TopicCommand", *bootstrap(sut), "--alter", "--topic", "short-lived",
                 "--partitions", "3")
    harness.tool("TopicCommand", *bootstrap(sut), "--delete", "--topic", "short-lived")
    listed = harness.tool("TopicCommand", *bootstrap(sut), "--list")
    assert "short-lived" not in listed.split()


@pytest.mark.long
def test_leaders_are_elected(sut, topic):
    command = ["LeaderElectionCommand", *bootstrap(sut), "--election-type"]
    output = harness.tool(*command, "unclean", "--topic", topic, "--partition", "0")
    assert f"Valid replica already elected for partitions {topic}-0" in output
    harness.tool(*command, "preferred", "--all-topic-partitions")


def test_console_consumer_reads_what_the_producer_wrote(sut, topic):
    text = harness.tool("consumer.ConsoleConsumer", *bootstrap(sut), "--topic", topic,
                        "--from-beginning", "--max-messages", HOW_MANY, "--group", "console",
                        "--formatter-property", "print.key=true", timeout=60)
    expected = {f"key-{i}\tvalue-{i}" for i in range(HOW_MANY)}
    assert set(text.split("\n")) - {""} == expected


@pytest.mark.client_timing(
    reason="kafka-consumer-groups allows the group coordinator 5 s, starting from a cold JVM")
def test_groups_are_listed_and_described(sut, topic):
    harness.tool("consumer.ConsoleConsumer", *bootstrap(sut), "--topic", topic,
                 "--from-beginning", "--max-messages", HOW_MANY, "--group", "described")
    command = ["consumer.group.ConsumerGroupCommand", *bootstrap(sut)]
    assert "described" in harness.tool(*command, "--list").split()
    rows = harness.tool(*command, "--describe", "--group", "described")
    columns = [row.split() for row in rows.splitlines() if row.startswith("described")]
    assert len(columns) == 2, rows
    assert sum(int(row[3]) for row in columns) == HOW_MANY, rows
    assert all(row[5] == "0" for row in columns), rows
    state = harness.tool(*command, "--describe", "--group", "described", "--state")
    assert "Empty" in state


@pytest.mark.long
def test_configs_are_altered_and_described(sut, topic):
    command = ["ConfigCommand", *bootstrap(sut), "--entity-type", "topics", "--entity-name", topic]
    harness.java("org.apache.kafka.tools.ConfigCommand", *command[1:], "--alter", "--add-config",
                 "segment.ms=1234567")
    described = harness.tool(*command, "--describe")
    assert "segment.ms=1234567" in described
    harness.tool(*command, "--alter", "--delete-config", "segment.ms")
    assert "segment.ms=1234567" not in harness.tool(*command, "--describe")


def test_broker_api_versions_are_understood(sut):
    text = harness.tool("BrokerApiVersionsCommand", *bootstrap(sut))
    assert text.count("id: ") >= sut.replication
    assert "Produce(0): 0 to" in text
    assert "UNSUPPORTED" in text or sut.name == "kafka"
    for key in ("Produce(0)", "Fetch(1)", "Metadata(3)", "DescribeTopicPartitions(75)"):
        line = next(line for line in text.splitlines() if key in line)
        assert "usable" in line, line


@pytest.mark.quick
def test_dump_tool_reads_our_segments(sut, unique):
    """Kafka's own tool accepts our segments, after rolls, and their indexes."""
    name = unique("dumped")
    harness.tool("TopicCommand", *bootstrap(sut), "--create", "--topic", name, "--partitions", "1",
                 "--replication-factor", sut.replication, "--config", "segment.bytes=1048576",
                 "--config", "index.interval.bytes=1024")
    producer = Producer({"bootstrap.servers": sut.bootstrap, "acks": "all", "linger.ms": 2,
                         "batch.num.messages": 20, "enable.idempotence": True})
    for i in range(3000):
        producer.produce(name, key=str(i), value=b"x" * 1000)
        producer.poll(0)
    assert producer.flush(30) == 0
    # A running Kafka keeps its indexes preallocated, which its own tool reports as mismatches.
    kinds = ("log",) if sut.name == "kafka" else ("log", "index", "timeindex", "txnindex",
                                                   "snapshot")
    directories = segments.directories(sut.data(), name, 0)
    assert len(directories) == sut.replication
    for directory in directories:
        assert len(list(directory.glob("*.log"))) >= 3
        files = [file for kind in kinds for file in sorted(directory.glob(f"*.{kind}"))]
        lines = dump(files, "--deep-iteration")
        assert sum("| offset: " in line for line in lines) == 3000
