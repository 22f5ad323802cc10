"""A byte of a segment changes on the disk of a leader. A real consumer still reads every record
as it was written, and the replica ends up equal to the others."""

import harness
import pytest
from confluent_kafka import Producer
from harness.clients import load
from harness.clusters import segments, servers
from harness.clusters.metrics import Scrape
from harness.clusters.topics import produce

pytestmark = [pytest.mark.mirroring, pytest.mark.promise_acknowledged_is_kept]

RECORDS = 500


@pytest.fixture(scope="module")
def cluster():
    with servers.Cluster() as started:
        yield started


def damage_leader_and_read(cluster, topic):
    def set_aside():
        return sum(Scrape(cluster).values("damaged_files_total"))

    cluster.wait_in_sync()
    before = set_aside()
    directory, = segments.directories(cluster.data(harness.leader(cluster, topic)), topic, 0)
    segment, = directory.glob("*.log")
    written = segment.read_bytes()
    with open(segment, "r+b") as file:
        file.seek(written.index(b"250 vvv") + 5)
        file.write(b"X")

    # librdkafka does not verify checksums by default: it would deliver the changed value.
    values = [value for _, _, _, value in load.read_all(cluster.bootstrap, topic, 1)]
    assert values == [f"{number} ".encode() + b"v" * 20 for number in range(RECORDS)]

    harness.eventually(lambda: set_aside() == before + 1, what="the file being set aside")
    harness.eventually(lambda: segment.exists() and segment.read_bytes() == written,
                       what="the new copy")
    cluster.wait_in_sync()
    kept, = directory.glob("*.damaged*")
    assert b"250 vXv" in kept.read_bytes()
    assert Scrape(cluster).values("damaged_partitions") == [0, 0, 0]


def test_consumer_reads_everything_although_the_leader_is_damaged(cluster):
    topic = harness.create_topic(cluster, "flipped", 1)
    produce(cluster, topic, RECORDS, **{"batch.num.messages": 50})
    damage_leader_and_read(cluster, topic)


@pytest.mark.long
@pytest.mark.parametrize("kills_leader", [False, True])
def test_lowered_offset_of_an_uncommitted_batch_costs_only_that_batch(kills_leader):
    # The followers stay in sync while they are cut off, and a new leader stays.
    overrides = {**servers.CHAOS, "replica.lag.time.max.ms": 60_000,
                 "auto.leader.rebalance.enable": "false"}
    roles = (servers.CONTROLLER, *[servers.BROKER] * 3)
    with servers.Cluster(roles, overrides) as cluster:
        topic = harness.create_topic(cluster, "lowered", 1, **{"min.insync.replicas": "2"})
        produce(cluster, topic, 1100, size=6000, **{"batch.num.messages": 100})
        cluster.wait_in_sync()
        leader = harness.leader(cluster, topic)
        followers = [node for node in cluster.having(servers.BROKER) if node != leader]
        directory, = segments.directories(cluster.data(leader), topic, 0)
        segment, = directory.glob("*.log")
        committed_bytes = segment.stat().st_size
        for follower in followers:
            cluster.chaos("cut", from_=follower, to=leader, reset=True)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": 1,
                             "linger.ms": 10_000, "log_level": 0})
        producer.list_topics(topic, 30)
        for _ in range(100):
            producer.produce(topic, bytes(6000), partition=0)
        assert producer.flush(30) == 0
        # The consumer's last read ends where the new batch begins.
        committed = load.read_all(cluster.bootstrap, topic, 1)
        assert len(committed) == 1100
        with open(segment, "r+b") as file:
            file.seek(committed_bytes)
            assert int.from_bytes(file.read(8), "big") == 1100
            file.seek(committed_bytes)
            file.write((1096).to_bytes(8, "big"))
        for follower in followers:
            cluster.chaos("heal", from_=follower, to=leader)

        def set_aside():
            return [path for node in followers
                    for path in cluster.data(node).rglob("*.truncated*")]

        harness.eventually(lambda: set_aside() or harness.leader(cluster, topic) != leader)
        if kills_leader:
            cluster.kill(leader)
        produce(cluster, topic, 1, first=1100, **{"enable.idempotence": True})
        *earlier, last = load.read_all(cluster.bootstrap, topic, 1)
        assert len(earlier) == 1100
        assert earlier == committed
        assert last[3].startswith(b"1100 ")
        assert not set_aside()
        if kills_leader:
            cluster.start(leader)
        harness.eventually(lambda: list(directory.glob("*.damaged*")), what="the repair")
        cluster.wait_in_sync()


@pytest.mark.long
@pytest.mark.parametrize("end", ["kill", "stop"])
@pytest.mark.parametrize("byte", [5, 14], ids=["base_offset", "leader_epoch"])
def test_damaged_header_of_the_last_batch_is_repaired_after_a_restart(cluster, end, byte):
    # With a minimum of 1, only the replica that stops last would be eligible to lead.
    topic = harness.create_topic(cluster, f"header-{end}-{byte}", 1,
                                 **{"min.insync.replicas": "2"})
    produce(cluster, topic, RECORDS, **{"batch.num.messages": 100})
    cluster.wait_in_sync()
    directory, = segments.directories(cluster.data(harness.leader(cluster, topic)), topic, 0)
    segment, = directory.glob("*.log")
    getattr(cluster, end)(*cluster.nodes)
    written = segment.read_bytes()
    last = following = 0
    while following < len(written):
        last = following
        following += 12 + int.from_bytes(written[last + 8:last + 12], "big")
    damaged = bytearray(written)
    damaged[last + byte] ^= 1
    segment.write_bytes(damaged)
    cluster.start(*cluster.nodes)

    harness.eventually(lambda: segment.read_bytes() == written, what="the new copy")
    cluster.wait_in_sync()
    values = [value for _, _, _, value in load.read_all(cluster.bootstrap, topic, 1)]
    assert values == [f"{number} ".encode() + b"v" * 20 for number in range(RECORDS)]


@pytest.mark.long
@pytest.mark.parametrize("newer", [1, 200])
def test_older_epochs_are_repaired_although_the_log_ends_with_an_empty_segment(cluster, newer):
    topic = harness.create_topic(cluster, f"older-epochs-{newer}", 1)

    def epochs_of_leader():
        directory, = segments.directories(cluster.data(harness.leader(cluster, topic)), topic, 0)
        return directory / "leader-epoch-checkpoint"

    produce(cluster, topic, RECORDS, **{"batch.num.messages": 50})
    older, first_leader = epochs_of_leader().read_bytes(), harness.leader(cluster, topic)
    cluster.stop(first_leader)
    cluster.start(first_leader)
    cluster.wait_in_sync()
    produce(cluster, topic, newer, first=RECORDS, **{"batch.num.messages": 50})
    epochs, leader = epochs_of_leader(), harness.leader(cluster, topic)
    assert epochs.read_bytes() != older
    # The replica that stops last leads after the start.
    cluster.stop(*(node for node in cluster.nodes if node != leader))
    cluster.stop(leader)
    epochs.write_bytes(older)
    epochs.with_name(f"{RECORDS + newer:020}.log").touch()
    cluster.start(*cluster.nodes)

    cluster.wait_in_sync()
    produce(cluster, topic, 1, first=RECORDS + newer)
    values = [value for _, _, _, value in load.read_all(cluster.bootstrap, topic, 1)]
    assert values == [f"{number} ".encode() + b"v" * 20 for number in range(RECORDS + newer + 1)]
    assert epochs.read_bytes() != older
    assert not list(epochs.parent.glob("*.damaged*"))


def test_damaged_mirror_topic_is_repaired_and_keeps_mirroring(cluster):
    with harness.Heliograph(nodes=1) as source:
        topic, mirrors = harness.create_topic(source, "mirrored", 1), cluster.mirrors()
        produce(source, topic, RECORDS, **{"batch.num.messages": 50})
        mirrors.create("dr", source.bootstrap)
        mirrors.start("dr", topic)
        mirrors.wait_state("dr", topic, "MIRRORING", partitions=1, lag=0)
        harness.eventually(lambda: harness.is_readable(cluster.bootstrap, topic, {0: RECORDS}))
        damage_leader_and_read(cluster, topic)
        produce(source, topic, 10, first=RECORDS)
        harness.eventually(
            lambda: harness.is_readable(cluster.bootstrap, topic, {0: RECORDS + 10}))
