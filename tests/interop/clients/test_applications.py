"""Kafka Streams and Kafka Connect, which keep all they know in compacted topics.

Both are stopped in the middle, lose their local files, and go on.
"""

import random
from collections import Counter

import harness
import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import ConfigResource, ResourceType
from harness.clients import load
from harness.clients.confluent import consumer, create
from harness.clients.connect import Connect

WORDS = "to be or not that is the question whether tis nobler in mind suffer".split()


@pytest.fixture(scope="module")
def cluster():
    """Looks for old data all the time, as it would during days."""
    settings = {"log.retention.check.interval.ms": 200, "log.cleaner.backoff.ms": 200,
                "group.streams.session.timeout.ms": 6000,
                "group.streams.min.session.timeout.ms": 6000}
    with harness.Heliograph(nodes=3, overrides=settings) as running:
        yield running


def policy(cluster, topic):
    resource = ConfigResource(ResourceType.TOPIC, topic)
    admin = harness.admin(cluster.bootstrap)
    return admin.describe_configs([resource])[resource].result(10)["cleanup.policy"].value


def started(cluster, topic):
    """Whether records at the start of partition 0 or 1 are deleted."""
    client = consumer(cluster, "bounds")
    partitions = [TopicPartition(topic, partition) for partition in range(2)]
    starts = [client.get_watermark_offsets(partition, timeout=10)[0] for partition in partitions]
    client.close()
    return any(starts)


def test_streams_count_words_and_restore_their_state(cluster, tmp_path):
    for topic in ("lines", "counts"):
        create(cluster, topic, partitions=2)
    expected = Counter()
    client = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})

    def write(count):
        for _ in range(count):
            words = random.choices(WORDS, k=5)
            expected.update(words)
            client.produce("lines", value=" ".join(words))
        assert client.flush(30) == 0

    def counts():
        # A word is always in the same partition.
        found = load.read_all(cluster.bootstrap, "counts", 2)
        return {key: int(value) for _, _, key, value in found}

    for run in ("streams", "classic"):
        # The second run takes over the offsets. It has no local state, and restores it.
        command = harness.java_command("WordCount", cluster.bootstrap, tmp_path / f"state-{run}",
                                       f"group.protocol={run}")
        streams = harness.Process(command, tmp_path / f"streams-{run}.log")
        try:
            write(300)
            harness.eventually(lambda: counts() == expected, 60, "the right counts", interval=0.3)
        except AssertionError as error:
            error.add_note(streams.tail())
            raise
        finally:
            streams.stop()
    assert policy(cluster, "word-count-store-changelog") == "compact"
    assert started(cluster, "word-count-store-repartition"), "Streams deletes what it has read"


@pytest.mark.long
def test_connect_copies_a_file_and_resumes_after_a_restart(cluster, tmp_path):
    source, sink = tmp_path / "source.txt", tmp_path / "sink.txt"
    written = []

    def write(count):
        lines = [f"line {len(written) + at}" for at in range(count)]
        written.extend(lines)
        with source.open("a") as file:
            file.writelines(f"{line}\n" for line in lines)

    def copied():
        return sink.exists() and sink.read_text().splitlines() == written
    write(100)
    with Connect(cluster, tmp_path) as connect:
        connect.call("PUT", "/connectors/in/config", {
            "connector.class": "FileStreamSource", "file": str(source), "topic": "copied"})
        connect.call("PUT", "/connectors/out/config", {
            "connector.class": "FileStreamSink", "file": str(sink), "topics": "copied"})
        harness.eventually(copied, 60, "a copy of the file")
    write(100)
    with Connect(cluster, tmp_path) as connect:
        assert sorted(connect.call("GET", "/connectors")) == ["in", "out"]
        harness.eventually(copied, 60, "the rest of the file, and no line twice")
    for kind in ("config", "offset", "status"):
        assert policy(cluster, f"connect-{kind}") == "compact"
