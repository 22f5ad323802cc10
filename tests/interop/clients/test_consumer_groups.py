"""Consumer groups of KIP-848 (`group.protocol=consumer`) with librdkafka and the Java client."""

import contextlib
import threading

import harness
import pytest
from confluent_kafka import Consumer, ConsumerGroupType
from confluent_kafka.admin import NewPartitions
from harness.clusters.topics import produce


class Member(threading.Thread):
    """A consumer that polls until it is stopped."""

    def __init__(self, group, subscription, settings):
        super().__init__(daemon=True)
        self.group, self.stopped = group, threading.Event()
        self.consumer = Consumer({"bootstrap.servers": group.cluster.bootstrap, "log_level": 0,
                                  "group.id": group.name, "auto.offset.reset": "earliest",
                                  **settings})
        self.consumer.subscribe([subscription], on_assign=self.on_assign, on_revoke=self.on_revoke)

    def on_assign(self, _consumer, partitions):
        for partition in partitions:
            key = partition.topic, partition.partition
            if self.group.owners.setdefault(key, self) is not self:
                self.group.faults.append(f"two owners of {key}")

    def on_revoke(self, _consumer, partitions):
        for partition in partitions:
            self.group.owners.pop((partition.topic, partition.partition), None)

    def run(self):
        while not self.stopped.is_set():
            record = self.consumer.poll(0.05)
            if record is not None and not record.error():
                self.group.keys.append(int(record.key()))
        self.consumer.close()

    def stop(self):
        self.stopped.set()
        self.join(30)


class Group(contextlib.ExitStack):
    """Consumers, with what they own and what they have read."""

    def __init__(self, cluster, name):
        super().__init__()
        self.cluster, self.name, self.admin = cluster, name, harness.admin(cluster.bootstrap)
        self.owners, self.keys, self.faults = {}, [], []

    def join(self, subscription, **settings):
        member = Member(self, subscription, settings or {"group.protocol": "consumer"})
        member.start()
        self.callback(member.stop)
        return member

    def wait_shares(self, *expected):
        def have_shares():
            owners = list(self.owners.values())
            return sorted(map(owners.count, set(owners))) == list(expected)
        harness.eventually(have_shares, what=f"shares of {expected}")
        assert not self.faults

    def wait_read(self, count):
        harness.eventually(lambda: len(self.keys) >= count, what=f"{count} records")
        assert sorted(self.keys) == list(range(count))

    def type(self):
        return self.admin.describe_consumer_groups([self.name])[self.name].result(20).type


def test_members_share_topics_that_appear_grow_and_vanish(sut, unique):
    stem = unique("shared")
    topic = harness.create_topic(sut, f"{stem}-1", 4)
    produce(sut, topic, 100)
    with Group(sut, stem) as group:
        first = group.join(f"^{stem}-.*")
        group.wait_read(100)
        group.join(f"^{stem}-.*")
        group.wait_shares(2, 2)
        group.admin.create_partitions([NewPartitions(topic, 6)])[topic].result(20)
        other = harness.create_topic(sut, f"{stem}-2", 2)
        group.wait_shares(4, 4)
        group.admin.delete_topics([other])[other].result(20)
        group.wait_shares(3, 3)
        first.stop()
        group.wait_shares(6)
        produce(sut, topic, 100, first=100)
        group.wait_read(200)


@pytest.mark.parametrize("strategy",
                         ["cooperative-sticky", pytest.param("range", marks=pytest.mark.long)])
def test_live_group_migrates_from_the_classic_protocol_and_back(sut, unique, strategy):
    topic = harness.create_topic(sut, unique("migrated"), 4)
    produce(sut, topic, 100)
    with Group(sut, topic) as group:
        classic = {"partition.assignment.strategy": strategy, "heartbeat.interval.ms": 100}
        group.join(topic, **classic)
        group.wait_read(100)
        newer = group.join(topic)
        group.wait_shares(2, 2)
        assert group.type() == ConsumerGroupType.CONSUMER
        produce(sut, topic, 100, first=100)
        group.wait_read(200)
        newer.stop()
        group.wait_shares(4)
        assert group.type() == ConsumerGroupType.CLASSIC
        produce(sut, topic, 100, first=200)
        group.wait_read(300)


@pytest.mark.long
def test_java_consumer_reads_and_commits(sut, unique):
    topic = harness.create_topic(sut, unique("java"), 1)
    produce(sut, topic, 20)
    lines = harness.tool("consumer.ConsoleConsumer", "--bootstrap-server", sut.bootstrap,
                         "--topic", topic, "--group", topic, "--from-beginning",
                         "--max-messages", 10, "--command-property", "group.protocol=consumer")
    with Group(sut, topic) as group:
        group.keys += [int(line.split()[0]) for line in lines.splitlines()]
        assert group.type() == ConsumerGroupType.CONSUMER
        group.join(topic)
        group.wait_read(20)
