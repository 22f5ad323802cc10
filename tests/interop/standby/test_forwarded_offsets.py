"""A real Kafka has every offset that a consumer group commits through a forwarding standby, so the
group can continue on either cluster."""

import contextlib
import json
import re
import signal
import sys
import time

import harness
import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from harness.clients import confluent, load
from harness.commands.tools import Tools
from harness.protocol.group_offsets import stored_offsets
from harness.standby.forwarding import KAFKA_SETTINGS, TIMEOUT_S, ForwardingStandby

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]

PARTITIONS = 2
RECORDS_PER_SECOND = 20
# Longer than a client's own retries, and than Java's default.api.timeout.ms.
OUTAGE_S = 70
PYTHON_MEMBER = harness.ROOT / "tests" / "interop" / "clients" / "loops" / "group_member.py"


class Member:
    """The output of java/GroupMember.java, or of its twin for librdkafka."""

    def __init__(self, process):
        self.process = process

    def offsets(self, event, partition):
        text = self.process.log.read_text()
        return [int(it) for it in re.findall(rf"^{event} {partition} (\d+)\n", text, re.MULTILINE)]


@pytest.fixture
def members(running):
    """Runs a group of Java and a group of librdkafka during a `with` block."""
    programs = {"java": harness.java_command("GroupMember"),
                "librdkafka": [sys.executable, "-u", PYTHON_MEMBER]}

    @contextlib.contextmanager
    def run(cluster, topic, protocol):
        commands = [[*program, cluster.bootstrap, f"{topic}-{library}", topic, protocol]
                    for library, program in programs.items()]
        with contextlib.ExitStack() as stack:
            yield [Member(stack.enter_context(running(it))) for it in commands]
    return run


def wait_progress(members, cluster, topic):
    """Waits until each member has committed a new record in every partition."""
    written = confluent.produce(cluster, topic, 10, **{"enable.idempotence": True})
    newest = dict(sorted(written.values()))
    assert len(newest) == PARTITIONS
    for member in members:
        for partition, offset in newest.items():
            harness.eventually(lambda: member.offsets("committed", partition)[-1] > offset,
                               TIMEOUT_S, f"a commit after {offset} in partition {partition}", 0.2)


def assert_read_once(members, cluster, topic, first_offset=0):
    records = load.read_all(cluster.bootstrap, topic, PARTITIONS)
    for partition in range(PARTITIONS):
        stored = [at for index, at, *_ in records if index == partition and at >= first_offset]
        for member in members:
            assert member.offsets("read", partition) == stored, member.process.log


def assert_groups_resume_on_kafka(kafka, topic, members, protocol):
    harness.create_topic(kafka, topic, PARTITIONS)
    with ForwardingStandby(nodes=3) as standby:
        standby.create(kafka, "--topics", topic)
        with (members(standby, topic, protocol) as before,
              load.Load(standby.bootstrap, topic, RECORDS_PER_SECOND)):
            for _ in range(2):
                wait_progress(before, standby, topic)
            standby.kill()
    with members(kafka, topic, protocol) as after:
        wait_progress(after, kafka, topic)
    for old, new in zip(before, after, strict=True):
        for partition in range(PARTITIONS):
            acknowledged = old.offsets("committed", partition)[-1]
            in_flight = old.offsets("read", partition)[-1] + 1
            assert new.offsets("read", partition)[0] in (acknowledged, in_flight), old.process.log


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("protocol", ["classic", pytest.param("consumer", marks=pytest.mark.long)])
def test_groups_resume_on_kafka_at_their_last_commit_when_the_standby_is_lost(source, members,
                                                                              unique, protocol):
    assert_groups_resume_on_kafka(source, unique("resumed"), members, protocol)


@pytest.mark.long
def test_groups_resume_on_kafka_3_9_too(members):
    kafka = harness.Kafka()
    kafka.libs = harness.download("old", "3.9.1")
    with kafka:
        assert_groups_resume_on_kafka(kafka, "orders", members, "classic")


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_groups_keep_running_and_read_each_record_once_when_kafka_is_lost(members, protocol):
    with harness.Kafka(overrides=KAFKA_SETTINGS) as kafka, ForwardingStandby(nodes=3) as standby:
        topic = harness.create_topic(kafka, "orders", PARTITIONS)
        standby.create(kafka)
        with members(standby, topic, protocol) as both:
            with load.Load(standby.bootstrap, topic, RECORDS_PER_SECOND) as producer:
                wait_progress(both, standby, topic)
                kafka.kill()
                standby.run("failover", "--yes")
                producer.stop()
            wait_progress(both, standby, topic)
        assert_read_once(both, standby, topic)


@pytest.mark.long
@pytest.mark.parametrize(("protocol", "ending"), [("classic", "failover"), ("consumer", "return")])
def test_groups_that_commit_or_start_in_a_long_outage_continue_after_it(members, protocol, ending):
    with harness.Kafka(overrides=KAFKA_SETTINGS) as kafka, ForwardingStandby(nodes=1) as standby:
        for topic in ("running", "starting"):
            confluent.produce(kafka, harness.create_topic(kafka, topic, PARTITIONS), 20)
        for library in ("java", "librdkafka"):
            confluent.commit(kafka, f"starting-{library}", "starting", [2] * PARTITIONS)
        standby.create(kafka)
        with members(standby, "running", protocol) as running:
            wait_progress(running, standby, "running")
            # The members find these records only when Kafka is dead.
            for member in running:
                member.process.child.send_signal(signal.SIGSTOP)
            confluent.produce(standby, "running", 10)
            kafka.kill()
            for member in running:
                member.process.child.send_signal(signal.SIGCONT)
            with members(standby, "starting", protocol) as starting:
                time.sleep(OUTAGE_S)
                harness.eventually(
                    lambda: all("failed: " in it.process.log.read_text() for it in running),
                    TIMEOUT_S, "failed commits", interval=1)
                if ending == "failover":
                    standby.run("failover", "--yes")
                else:
                    kafka.restart()
                for topic, both, first in ("running", running, 0), ("starting", starting, 2):
                    wait_progress(both, standby, topic)
                    assert_read_once(both, standby, topic, first)


class Group:
    """A group for a topic of one partition with ten records."""

    def __init__(self, name, topic):
        self.name, self.topic = name, topic

    def commit(self, cluster, offset):
        confluent.commit(cluster, self.name, self.topic, [offset])

    def offset(self, cluster):
        return stored_offsets(cluster, self.name, self.topic).get(0)

    def wait(self, cluster, offset):
        harness.eventually(lambda: self.offset(cluster) == offset, TIMEOUT_S,
                           f"{self.name} at {offset} on {cluster.name}", interval=0.3)

    def change(self, cluster, options, java=False):
        Tools(cluster, java)("consumer-groups", f"--group {self.name} {options}")

    def reset(self, cluster, offset, java=False):
        self.change(cluster, f"--all-topics --reset-offsets --to-offset {offset} --execute", java)

    @contextlib.contextmanager
    def member(self, cluster, first_offset):
        """Yields a member that has read one record, which must have this offset."""
        with contextlib.closing(confluent.consumer(cluster, self.name)) as client:
            client.subscribe([self.topic])
            assert client.poll(TIMEOUT_S).offset() == first_offset
            yield client

    def wait_for_syncs(self, kafka, standby):
        """Waits until the standby has read all offsets on Kafka again, and has applied them."""
        witness = Group(f"{self.name}-witness", self.topic)
        for offset in (1, 2):
            witness.commit(kafka, offset)
            witness.wait(standby, offset)


def create_topic(kafka, topic):
    confluent.produce(kafka, harness.create_topic(kafka, topic, 1), 10)
    return topic


@pytest.fixture(scope="module")
def topic(source):
    return create_topic(source, "forwarded-offsets")


@pytest.fixture(scope="module")
def standby(source, topic):
    with ForwardingStandby(nodes=1) as cluster:
        cluster.create(source, "--topics", topic)
        yield cluster


@pytest.fixture
def group(topic, unique):
    return Group(unique("group"), topic)


def test_acknowledged_commit_is_on_kafka_except_for_unmirrored_topics(source, standby, group):
    # Kafka has an unrelated topic with the same name.
    for cluster in (source, standby):
        local = harness.create_topic(cluster, f"{group.name}-local", 1)
    with contextlib.closing(confluent.consumer(standby, group.name)) as client:
        client.commit(offsets=[TopicPartition(group.topic, 0, 7, "a note"),
                               TopicPartition(local, 0, 0)], asynchronous=False)
    for cluster, local_offset in (source, None), (standby, 0):
        with contextlib.closing(confluent.consumer(cluster, group.name)) as client:
            [found] = client.committed([TopicPartition(group.topic, 0)], 30)
        assert (found.offset, found.metadata) == (7, "a note")
        assert stored_offsets(cluster, group.name, local).get(0) == local_offset


@pytest.mark.parametrize("java", [False, pytest.param(True, marks=pytest.mark.long)])
def test_reset_on_the_standby_takes_effect_on_both_clusters(source, standby, group, java):
    group.commit(source, 8)
    group.wait(standby, 8)
    group.reset(standby, 0, java)
    assert group.offset(source) == 0
    group.wait_for_syncs(source, standby)
    assert [group.offset(it) for it in (source, standby)] == [0, 0]


def test_reset_on_kafka_rewinds_a_group_that_has_committed_on_the_standby(source, standby, group):
    group.commit(source, 3)
    group.wait(standby, 3)
    group.commit(standby, 8)
    # The sync may never see that Kafka had another offset in between.
    group.reset(source, 3)
    group.wait(standby, 3)


@pytest.mark.parametrize("options", ["--delete", "--delete-offsets --topic {}"],
                         ids=["group", "offsets"])
def test_deletion_on_the_standby_takes_effect_on_both_clusters(source, standby, group, options):
    group.commit(source, 8)
    group.wait(standby, 8)
    group.change(standby, options.format(group.topic))
    assert group.offset(source) is None
    group.wait_for_syncs(source, standby)
    assert [group.offset(it) for it in (source, standby)] == [None, None]


def test_offset_that_kafka_loses_is_written_again_while_the_group_runs(source, standby, group):
    with group.member(standby, 0) as member:
        member.commit(asynchronous=False)
        group.change(source, "--delete")
        group.wait(source, 1)


@pytest.mark.long
def test_quiet_groups_resume_on_kafka_after_its_retention_of_offsets():
    retention = {"offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 1000}
    with harness.Kafka(overrides=retention) as kafka, ForwardingStandby(nodes=1) as standby:
        topic = create_topic(kafka, "orders")
        # Kafka counts from when its last member left, or from the commit if it never had one.
        moved, new, unused = (Group(name, topic) for name in ("moved", "new", "unused"))
        standby.create(kafka)
        with moved.member(kafka, 0) as member:
            member.commit(asynchronous=False)
        moved.wait(standby, 1)
        with moved.member(standby, 1) as first, new.member(standby, 0) as second:
            for member in (first, second):
                member.commit(asynchronous=False)
            unused.commit(standby, 5)
            assert unused.offset(kafka) == 5
            unused.wait(kafka, None)
            new.wait_for_syncs(kafka, standby)
            moved.wait(kafka, 2)
            new.wait(kafka, 1)
            standby.kill()
        with moved.member(kafka, 2), new.member(kafka, 1):
            assert unused.offset(kafka) is None


def test_commit_fails_and_is_reported_while_the_group_has_members_on_kafka(source, standby, group):
    with group.member(standby, 0) as member:
        with group.member(source, 0):
            with pytest.raises(KafkaException) as failure:
                member.commit(asynchronous=False)
            # With this error, the member would join again and again.
            assert failure.value.args[0].code() != KafkaError.UNKNOWN_MEMBER_ID
            assert [group.offset(it) for it in (source, standby)] == [None, None]
            harness.eventually(lambda: "commits-conflict" in json.dumps(standby.status()),
                               interval=0.5)
            assert group.name in standby.mirrors().status("main").stdout
        harness.eventually(lambda: member.commit(asynchronous=False), what="a commit")
        assert group.offset(source) == 1
