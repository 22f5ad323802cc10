"""A source of three nodes that restarts, whose leaders move, also uncleanly, whose topic grows,
and whose address changes."""

import json
import os
import shutil
from contextlib import ExitStack

import harness
import pytest
from confluent_kafka.admin import NewTopic
from harness.clients import load
from harness.clusters import segments
from harness.clusters.topics import create_topic, produce, wait_in_sync, write_single_batches
from harness.commands.configs_tool import must
from harness.mirroring.mirrors import first_write

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def source():
    with harness.Kafka(nodes=3) as kafka:
        yield kafka


@pytest.fixture(scope="module")
def cli(source, destination):
    destination.mirrors().create("a-to-b", source.bootstrap)
    return destination.mirrors()


def assert_equal(source, destination, topic, partitions):
    """Compares every copy with the longest replica of the source."""
    for partition in range(partitions):
        originals = [segments.read(directory) for node in range(1, source.nodes + 1)
                     for directory in segments.directories(source.data(node), topic, partition)]
        longest = max(originals, key=len)
        for copy in segments.replicas(destination.data(), topic, partition):
            segments.assert_equal(longest, copy, f"{topic}-{partition}")
            segments.assert_monotonic(copy, f"{topic}-{partition}")
    return True


def wait_equal(source, destination, topic, partitions):
    harness.eventually(lambda: assert_equal(source, destination, topic, partitions), 30,
                       f"equal copies of {topic}")


def test_partitions_added_at_the_source_are_mirrored(source, destination, cli, unique):
    topic = create_topic(source, unique("growing"), 2)
    produce(source, topic, 50)
    cli.start("a-to-b", topic)
    cli.wait_state("a-to-b", topic, "MIRRORING", partitions=2, lag=0)
    harness.tool("TopicCommand", "--bootstrap-server", source.bootstrap, "--alter",
                 "--topic", topic, "--partitions", 5)
    produce(source, topic, 200, first=50)
    cli.wait_state("a-to-b", topic, "MIRRORING", partitions=5, lag=0, timeout=75)
    wait_equal(source, destination, topic, 5)
    assert len(load.read_all(destination.bootstrap, topic, 5)) == 250


def test_running_mirror_switches_to_new_bootstrap_servers(source, destination, unique):
    """A running mirror turns to another broker of its source."""
    cli, mirror, topic = destination.mirrors(), unique("moved"), unique("moved")
    create_topic(source, topic, 1)
    produce(source, topic, 3)
    cli.create(mirror, source.address(1))
    cli.start(mirror, topic)
    cli.wait_state(mirror, topic, "MIRRORING", lag=0)
    must(destination, "--entity-type", "mirrors", "--entity-name", mirror, "--alter",
         "--add-config", f"bootstrap.servers={source.address(2)}")
    assert [mirror, "1", source.cluster_id, source.address(2)] in [
        line.split() for line in cli.must("--list").splitlines()]
    produce(source, topic, 3, first=3)
    wait_equal(source, destination, topic, 1)
    cli.wait_state(mirror, topic, "MIRRORING", lag=0)
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 6


class Election:
    """An unclean election: the first node dies with ten records that only it had, and the second
    one leads. Within the context, the copies have those records."""

    def __init__(self, source, topic, first, second):
        self.source, self.topic, self.first, self.second = source, topic, first, second

    def __enter__(self):
        self.source.stop_node(self.second)
        harness.eventually(lambda: harness.in_sync(self.source, self.topic) == {self.first}, 30,
                           f"node {self.first} alone in sync")
        write_single_batches(self.source, self.topic, 10, f"on-{self.first}-alone")

    def __exit__(self, *_):
        self.source.kill(self.first)
        self.source.start_node(self.second, wait=False)
        harness.eventually(lambda: harness.leader(self.source, self.topic) == self.second, 60,
                           "the unclean election")
        write_single_batches(self.source, self.topic, 25, f"on-{self.second}")
        self.source.restart()
        harness.eventually(lambda: len(harness.in_sync(self.source, self.topic)) == 2, 60,
                           "both in sync")


@pytest.mark.promise_mirrored_is_byte_equal
def test_logs_converge_after_unclean_elections(source, destination, cli, unique):
    """Records that the source loses go here too once the operator agrees: while it is mirrored,
    and when a failed-over topic is mirrored again."""
    topic = unique("unclean")
    placed = NewTopic(topic, 1, replica_assignment=[[1, 2]],
                      config={"unclean.leader.election.enable": "true"})
    admin = harness.admin(source.bootstrap)
    admin.create_topics([placed])[topic].result(30)
    write_single_batches(source, topic, 10, "on-both")
    cli.start("a-to-b", topic)
    with Election(source, topic, first=1, second=2):
        cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
        assert len(load.read_all(destination.bootstrap, topic, 1)) == 20
    row, = cli.wait_state("a-to-b", topic, "FAILED", timeout=60)
    assert "at offset 10," in row["reason"]["text"], row
    assert " 10 records exist only" in row["reason"]["text"], row
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 20
    cli.start("a-to-b", topic, discard=True)
    wait_equal(source, destination, topic, 1)
    row, = cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    assert row["recordsTruncated"] == 10, row
    with Election(source, topic, first=2, second=1):
        harness.eventually(lambda: len(load.read_all(destination.bootstrap, topic, 1)) == 45, 30,
                           "the records of the second leader")
        cli.stop("a-to-b", topic)
        cli.wait_state("a-to-b", topic, "STOPPED")
        first_write(destination, topic)
    cli.start("a-to-b", topic, discard=True)
    cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    wait_equal(source, destination, topic, 1)
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 60


@pytest.mark.promise_acknowledged_is_kept
def test_wiped_source_does_not_empty_the_copy(destination, unique):
    cli, mirror = destination.mirrors(), unique("wiped")
    with harness.Kafka(nodes=1) as lost:
        topic = create_topic(lost, unique("wiped"), 1)
        produce(lost, topic, 100)
        cli.create(mirror, lost.bootstrap)
        cli.start(mirror, topic)
        cli.wait_state(mirror, topic, "MIRRORING", lag=0)
        lost.kill()
        shutil.rmtree(lost.data() / f"{topic}-0")
        for checkpoint in lost.data().glob("*-checkpoint"):
            checkpoint.unlink()
        lost.restart()

        # During a slow restart, the partition first fails because the source is unreachable.
        def has_diverged():
            row, = cli.rows(mirror, topic)
            assert row["state"] == "FAILED", row
            assert " 100 records exist only on the destination" in row["reason"]["text"], row
            return True
        harness.eventually(has_diverged, 60, "the divergence")
        cli.stop(mirror, topic)
        cli.wait_state(mirror, topic, "STOPPED")
        assert len(load.read_all(destination.bootstrap, topic, 1)) == 100


@pytest.mark.promise_acknowledged_is_kept
def test_records_that_the_source_lost_are_kept_until_they_are_exported(
        destination, unique, tmp_path):
    cli, mirror = destination.mirrors(), unique("power")
    with harness.Kafka(nodes=1) as kafka:
        topic = create_topic(kafka, unique("power"), 1)
        write_single_batches(kafka, topic, 1000, "acknowledged")
        cli.create(mirror, kafka.bootstrap)
        cli.start(mirror, topic)
        cli.wait_state(mirror, topic, "MIRRORING", lag=0)
        # A power loss: the end of the segment had not reached the disk.
        kafka.kill()
        directory = kafka.data() / f"{topic}-0"
        segment, = directory.glob("*.log")
        os.truncate(segment, sum(len(batch.raw) for batch in segments.read(directory)[:600]))
        kafka.restart()
        write_single_batches(kafka, topic, 50, "later")

        def is_decided():
            row, = cli.rows(mirror, topic)
            return (row["recordsTruncated"] or "exist only on" in str(row["reason"])) and row
        row = harness.eventually(is_decided, 90, "the divergence")
        assert (row["state"], row["recordsTruncated"]) == ("FAILED", 0), row
        assert "at offset 600," in row["reason"]["text"], row
        assert " 400 records " in row["reason"]["text"], row
        start = ("--start", "--mirror", mirror, "--topics", topic)
        refused = cli.run(*start)
        assert refused.returncode == 1 and "has 400 records" in refused.stderr, refused.stderr
        assert len(load.read_all(destination.bootstrap, topic, 1)) == 1000

        file = tmp_path / "lost.jsonl"
        cli.must(*start, "--discard-local-records", "--export", file, timeout=120)
        saved = [json.loads(line)["offset"] for line in file.read_text().splitlines()]
        assert saved == list(range(600, 1000))
        wait_equal(kafka, destination, topic, 1)
        row, = cli.wait_state(mirror, topic, "MIRRORING", lag=0)
        assert (row["destinationOffset"], row["recordsTruncated"]) == (650, 400), row


# The topics of two mirrors.
CONVERGING = {"left": ["left-1", "left-2"], "right": ["right-1"]}


@pytest.fixture(scope="module")
def restarted(source):
    """Two mirrors, after two nodes of each cluster were restarted in turn under load, one at the
    source after a kill -9, and leaders moved back; and what the source acknowledged. Those two
    nodes lead the source's partitions, so that every leader epoch rises."""
    with harness.Heliograph(nodes=3) as destination, \
            ExitStack() as running:
        cli, loads = destination.mirrors(), {}
        for mirror, topics in CONVERGING.items():
            for topic in topics:
                create_topic(source, topic, 2, replicas=[[1, 2, 3], [2, 3, 1]],
                             **{"min.insync.replicas": "2"})
                loads[topic] = running.enter_context(
                    load.Load(source.bootstrap, topic, rate=100))
            cli.create(mirror, source.bootstrap)
            cli.start(mirror, *topics)
        for node in (1, 2):
            enough = {topic: len(steady.acknowledged) + 100 for topic, steady in loads.items()}
            if node == 2:
                source.kill(node)
                # Until then, the others would list it as if it had started again.
                harness.eventually(lambda: node not in harness.in_sync(source, "left-1"), 30,
                                   "the end of its session")
            else:
                source.stop_node(node)
            destination.chaos("stop", node=node)
            source.restart()
            destination.chaos("start", node=node)
            for topic, steady in loads.items():
                wait_in_sync(source, topic)
                wait_in_sync(destination, topic)
                harness.eventually(lambda: len(steady.acknowledged) > enough[topic], 60,
                                   f"100 records more in {topic}")
        harness.tool("LeaderElectionCommand", "--bootstrap-server", source.bootstrap,
                     "--election-type", "preferred", "--all-topic-partitions")
        yield destination, {topic: steady.stop() for topic, steady in loads.items()}


@pytest.mark.promise_mirrored_is_byte_equal
def test_logs_converge_after_rolling_restarts(source, restarted):
    destination, acknowledged = restarted
    for mirror, topics in CONVERGING.items():
        for topic in topics:
            destination.mirrors().wait_state(mirror, topic, "MIRRORING", partitions=2, lag=0)
            wait_equal(source, destination, topic, 2)
            found = load.read_all(destination.bootstrap, topic, 2)
            # A record that the producer resent when a leader moved may be in Kafka's log twice.
            assert sorted(found) == sorted(load.read_all(source.bootstrap, topic, 2)), topic
            assert acknowledged[topic].keys() <= {key for _, _, key, _ in found}, topic


def test_restarted_consumer_resumes_after_an_epoch_bump(restarted):
    """The source's leader epochs rose above the first ones here, and consumers check them."""
    destination, _ = restarted
    copied = segments.replicas(destination.data(), "left-1", 0)[0]
    assert copied[-1].leader_epoch > copied[0].leader_epoch
    read = [harness.tool("consumer.ConsoleConsumer", "--bootstrap-server", destination.bootstrap,
                         "--topic", "left-1", "--group", "restarted", "--max-messages", 100,
                         "--command-property", "auto.offset.reset=earliest").splitlines()
            for _ in range(2)]
    assert [len(set(lines)) for lines in read] == [100, 100]
    assert not set(read[0]) & set(read[1]), "read twice"


def test_failover_succeeds_after_rolling_restarts(source, restarted):
    destination, _ = restarted
    cli = destination.mirrors()
    cli.wait_state("right", "right-1", "MIRRORING", partitions=2, lag=0)
    cli.stop("right", "right-1")
    cli.wait_state("right", "right-1", "STOPPED", partitions=2)
    first_write(destination, "right-1")
    found = load.read_all(destination.bootstrap, "right-1", 2)
    assert len(found) == len(load.read_all(source.bootstrap, "right-1", 2)) + 1
