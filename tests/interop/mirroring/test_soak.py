"""A mirror in use for a while: transactions at a real Kafka, compaction and retention, leaders
that die on both sides, topics and partitions that appear. In the end, `--verify` finds no
difference.
"""

import itertools
import random
import threading
import time

import harness
import pytest
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import NewPartitions
from harness.clients import load
from harness.clusters.compaction import COMPACTED, QUICK
from harness.clusters.topics import wait_in_sync

pytestmark = [
    pytest.mark.mirroring,
]
MIRROR = "soak"
NODES = 3
KINDS = {"kept": {}, "compacted": COMPACTED,
         "expiring": {"retention.ms": "5000", "segment.ms": "1000"}}
# Kafka takes nine seconds by default to replace a dead leader.
SOURCE = {**QUICK, "broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 500}
DESTINATION = {**QUICK, "mirror.metadata.refresh.interval.ms": 1000}


class Transactions:
    """Writes to a few topics in each transaction, and aborts every fourth one, until it is
    stopped. Outlives any node."""

    def __init__(self, kafka, topics):
        self.settings = {
            "bootstrap.servers": kafka.bootstrap, "transactional.id": "soak", "log_level": 0,
            "transaction.timeout.ms": 20_000, "message.timeout.ms": 10_000, "linger.ms": 5,
            "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000}
        self.topics = topics
        self.ended = 0
        self.running = True
        self.thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.running = False
        self.thread.join(60)

    def _run(self):
        while self.running:
            try:
                producer = self._producer()
                while self.running:
                    self._write(producer)
            except KafkaException:
                pass  # A new producer of the same id aborts what this one has left open.
        harness.eventually(self._producer, 60, "the end of the last transaction")

    def _producer(self):
        producer = Producer(self.settings)
        producer.init_transactions(30)
        return producer

    def _write(self, producer):
        producer.begin_transaction()
        for topic in random.sample(self.topics, 3):
            for _ in range(100):
                value = None if random.random() < 0.1 else f"{self.ended} " + "v" * 300
                producer.produce(topic, key=f"key {random.randrange(40)}", value=value)
        if self.ended % 4 == 3:
            producer.flush(10)
            producer.abort_transaction(20)
        else:
            producer.commit_transaction(20)
        self.ended += 1


def partitions(cluster):
    """The partitions of all topics, by topic."""
    topics = harness.admin(cluster.bootstrap).list_topics(timeout=5).topics
    return {name: topic.partitions for name, topic in topics.items()}


def wait_for_another_leader(cluster, topic, dead):
    harness.eventually(lambda: partitions(cluster)[topic][0].leader not in (dead, -1), 60,
                       f"another leader than {dead}")


def a_leader_of_the_source_dies(source, destination, topics):
    # If the last replica in sync died, it would take records with it.
    wait_in_sync(source)
    leader = partitions(source)[topics[0]][0].leader
    source.kill(leader)
    wait_for_another_leader(source, topics[0], leader)
    source.restart()


def a_leader_of_the_destination_dies(source, destination, topics):
    wait_in_sync(destination)
    leader = partitions(destination)[topics[0]][0].leader
    destination.chaos("crash", node=leader)
    wait_for_another_leader(destination, topics[0], leader)
    destination.chaos("start", node=leader)


def a_topic_appears(source, destination, topics):
    kind = list(KINDS)[len(topics) % len(KINDS)]
    name = f"soak-{len(topics)}-{kind}"
    topics.append(harness.create_topic(source, name, 2, **KINDS[kind]))


def a_partition_appears(source, destination, topics):
    topic = random.choice(topics)
    count = len(partitions(source)[topic]) + 1
    admin = harness.admin(source.bootstrap)
    admin.create_partitions([NewPartitions(topic, count)])[topic].result(20)


EVENTS = [a_topic_appears, a_leader_of_the_source_dies, a_partition_appears,
          a_leader_of_the_destination_dies]


def assert_equal(source, cli, topics, directory):
    """Every partition is copied to its end, and `--verify` finds no difference."""
    found = partitions(source)
    counts = {topic: len(found[topic]) for topic in topics}
    for topic, count in counts.items():
        cli.wait_state(MIRROR, topic, "MIRRORING", partitions=count, lag=0, timeout=90)
    file = directory / "source.properties"
    file.write_text(f"bootstrap.servers={source.bootstrap}\n")
    done = cli.run("--verify", "--mirror", MIRROR, "--mirror-config", file, timeout=300)
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    rows = [line.split() for line in done.stdout.splitlines()[1:]]
    assert len(rows) == sum(counts.values()), done.stdout
    equal = {row[0] for row in rows if row[2] == "EQUAL"}
    assert equal >= {topic for topic in topics if "expiring" not in topic}, done.stdout
    compacted = "soak-1-compacted"
    left = load.read_all(cli.cluster.bootstrap, compacted, counts[compacted])
    ends = {partition: offset for partition, offset, _, _ in left}
    assert len(left) < sum(ends.values()) / 2, f"{len(left)} records up to {ends}"


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("seconds", [
    pytest.param(30, marks=pytest.mark.timeout(400)),
    pytest.param(20 * 60, marks=pytest.mark.timeout(2400))])
@pytest.mark.long
def test_mirror_equals_its_source_after_a_soak_run(seconds, tmp_path):
    with harness.Kafka(nodes=NODES, overrides=SOURCE) as source, \
            harness.Heliograph(nodes=NODES, overrides=DESTINATION) as destination:
        topics = []
        for _ in KINDS:
            a_topic_appears(source, destination, topics)
        cli = destination.mirrors()
        cli.create(MIRROR, source.bootstrap, **{"mirror.topics.include": "soak-.*"})
        end = time.monotonic() + seconds
        with Transactions(source, topics) as transactions:
            for event in itertools.cycle(EVENTS):
                enough = transactions.ended + 5
                harness.eventually(lambda: transactions.ended >= enough, 90, "more transactions")
                if event is EVENTS[0] and time.monotonic() > end:
                    break
                event(source, destination, topics)
        assert not transactions.thread.is_alive(), "the last transaction has not ended"
        assert_equal(source, cli, topics, tmp_path)
