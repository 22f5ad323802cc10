"""Data that goes away: what clients delete, retention, and compaction, beside a real Kafka."""

import json
import tempfile
import time

import harness
import pytest
from confluent_kafka import OFFSET_INVALID, KafkaError, KafkaException, Producer, TopicPartition
from harness.clients import load
from harness.clients.confluent import consumer, create, produce
from harness.clusters import segments
from harness.clusters.compaction import COMPACTED, QUICK, Keyed, transact, wait_compacted
from harness.clusters.topics import alter
from harness.commands.dump_log import dump
from harness.mirroring.mirrors import first_write, wait_equal
from kafka import KafkaAdminClient
from kafka import TopicPartition as PythonPartition

GROUPS_TOOL = "consumer.group.ConsumerGroupCommand"


def bounds(cluster, topic):
    """The log start and the high watermark of partition 0."""
    client = consumer(cluster, "bounds")
    try:
        return client.get_watermark_offsets(TopicPartition(topic, 0), timeout=10)
    finally:
        client.close()


def code_of(future):
    with pytest.raises(KafkaException) as refused:
        future.result(20)
    return refused.value.args[0].code()


def test_every_client_deletes_records(sut, unique):
    topic = create(sut, unique("purged"), partitions=1)
    produce(sut, topic, 100)
    admin = harness.admin(sut.bootstrap)

    def delete(to, of=topic):
        return next(iter(admin.delete_records([TopicPartition(of, 0, to)]).values()))
    assert delete(40).result(20).low_watermark == 40
    python = KafkaAdminClient(bootstrap_servers=sut.bootstrap)
    python.delete_records({PythonPartition(topic, 0): 60})
    python.close()
    assert bounds(sut, topic) == (60, 100)
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": 80}]},
                  file)
        file.flush()
        printed = harness.tool("DeleteRecordsCommand", "--bootstrap-server", sut.bootstrap,
                               "--offset-json-file", file.name)
    assert "low_watermark: 80" in printed, printed
    assert [offset for _, offset, _, _ in load.read_all(sut.bootstrap, topic, 1)] == [
        *range(80, 100)]
    strict = consumer(sut, unique("group"), **{"auto.offset.reset": "error"})
    strict.assign([TopicPartition(topic, 0, 10)])
    message = harness.eventually(lambda: strict.poll(0.2), 20, "an error for a deleted offset")
    assert message.error().code() in (KafkaError._AUTO_OFFSET_RESET,
                                      KafkaError.OFFSET_OUT_OF_RANGE)
    strict.close()
    assert code_of(delete(101)) == KafkaError.OFFSET_OUT_OF_RANGE
    kept = create(sut, unique("kept"), partitions=1, **{"cleanup.policy": "compact"})
    # librdkafka waits here until the new leader is ready. It does not when it deletes records.
    assert bounds(sut, kept) == (0, 0)
    assert code_of(delete(0, of=kept)) == KafkaError.POLICY_VIOLATION
    # -1 stands for the high watermark.
    assert delete(-1).result(20).low_watermark == 100
    assert bounds(sut, topic) == (100, 100)


def test_every_client_deletes_groups_and_offsets(sut, unique):
    topics = [create(sut, unique(name), partitions=1) for name in ("read", "left")]
    groups = [unique("group") for _ in range(3)]
    for group in groups:
        client = consumer(sut, group)
        client.commit(offsets=[TopicPartition(topic, 0, 5) for topic in topics],
                      asynchronous=False)
        client.close()

    def committed(group):
        client = consumer(sut, group)
        requested = [TopicPartition(topic, 0) for topic in topics]
        try:
            return [found.offset for found in client.committed(requested, 10)]
        finally:
            client.close()
    member = consumer(sut, groups[0])
    member.subscribe([topics[0]])
    harness.eventually(lambda: member.poll(0.1) or member.assignment(), 20, "an assignment")
    admin = harness.admin(sut.bootstrap)
    assert code_of(admin.delete_consumer_groups([groups[0]])[groups[0]]) == (
        KafkaError.NON_EMPTY_GROUP)
    python = KafkaAdminClient(bootstrap_servers=sut.bootstrap)
    python.delete_group_offsets(groups[0], [PythonPartition(topics[1], 0)])
    # The member reads this one.
    refused = harness.tool(GROUPS_TOOL, "--bootstrap-server", sut.bootstrap,
                           "--delete-offsets", "--group", groups[0], "--topic", topics[0])
    assert "subscribed" in refused, refused
    assert committed(groups[0]) == [5, OFFSET_INVALID]
    member.close()
    admin.delete_consumer_groups([groups[0]])[groups[0]].result(20)
    python.delete_groups([groups[1]])
    python.close()
    deleted = harness.tool(GROUPS_TOOL, "--bootstrap-server", sut.bootstrap,
                           "--delete", "--group", groups[2])
    assert "successful" in deleted, deleted
    assert [committed(group) for group in groups] == [[OFFSET_INVALID] * 2] * 3
    listed = admin.list_consumer_groups().result(20).valid
    assert not {group.group_id for group in listed} & set(groups)


@pytest.fixture(scope="module")
def quick(sut):
    """A cluster of the kind under test that looks for old data all the time."""
    kinds = {"kafka": lambda: harness.Kafka(nodes=1, overrides=QUICK),
             "heliograph": lambda: harness.Heliograph(nodes=3, overrides=QUICK)}
    with kinds[sut.name]() as cluster:
        yield cluster


def test_retention_deletes_old_records_and_keeps_new_ones(quick, unique):
    by_age = create(quick, unique("age"), partitions=1, **{"retention.ms": "1000"})
    by_size = create(quick, unique("size"), partitions=1,
                     **{"retention.bytes": "1500000", "segment.bytes": "1048576"})
    produce(quick, by_age, 50)
    client = Producer({"bootstrap.servers": quick.bootstrap, "linger.ms": 5, "log_level": 0})
    for _ in range(4000):
        client.produce(by_size, value=b"x" * 1000)
        client.poll(0)
    client.flush(30)
    harness.eventually(lambda: bounds(quick, by_age) == (50, 50), 30, "an empty log")
    harness.eventually(lambda: bounds(quick, by_size)[0] > 1_000, 30, "less than 3 MB")
    assert bounds(quick, by_size)[0] < 3_000, "the rest is at least as large as retention.bytes"
    # The same topic again, with records that stay.
    alter(quick, by_age, retention_ms="-1")
    produce(quick, by_age, 20)
    time.sleep(2)
    assert bounds(quick, by_age) == (50, 70)


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.long
def test_compaction_keeps_the_same_records_as_kafka(quick, unique):
    """The same records, twice: only the latest of each key stay, at their offsets."""
    topic = unique("compacted")
    with harness.Kafka(nodes=1, overrides=QUICK) as kafka:
        for cluster in (quick, kafka):
            create(cluster, topic, partitions=1, **COMPACTED)
            keyed = Keyed()
            keyed.fill(cluster, topic)
            wait_compacted(cluster, topic, keyed.expected())
            keyed.fill(cluster, topic, rounds=1)
            wait_compacted(cluster, topic, keyed.expected())
        assert (load.read_all(quick.bootstrap, topic, 1)
                == load.read_all(kafka.bootstrap, topic, 1))
    if quick.name == "heliograph":
        for directory in segments.directories(quick.data(), topic, 0):
            files = [file for kind in ("log", "index", "timeindex", "snapshot")
                     for file in sorted(directory.glob(f"*.{kind}"))]
            lines = dump(files, "--deep-iteration")
            assert sum("| offset: " in line for line in lines) < 200, "1,000 and more were written"


def test_tombstones_are_removed_after_delete_retention(quick, unique):
    topic = create(quick, unique("forgotten"), partitions=1, **COMPACTED,
                   **{"delete.retention.ms": "0"})
    client = Producer({"bootstrap.servers": quick.bootstrap, "log_level": 0})
    for value in ("a value", None):
        client.produce(topic, key="deleted", value=value)
    client.flush(20)

    def is_forgotten():
        # Only a log with something new is compacted again.
        client.produce(topic, key="live", value="a value")
        client.flush(20)
        return {key for _, _, key, _ in load.read_all(quick.bootstrap, topic, 1)} == {"live"}
    harness.eventually(is_forgotten, 40, "no tombstone", interval=0.5)


@pytest.mark.mirroring
@pytest.mark.promise_acknowledged_is_kept
def test_internal_topics_are_compacted_without_losing_state(source, unique):
    """Offsets of many groups, and the states of many mirror partitions: after a restart, one topic
    is still failed over, and the others are mirrored."""
    settings = {**QUICK, "offsets.topic.num.partitions": 2, "mirror.topic.num.partitions": 2}
    with harness.Heliograph(nodes=3, overrides=settings) as cluster:
        topics = [create(source, unique("mirrored"), partitions=count) for count in (1, 1, 100)]
        read = create(cluster, "read", partitions=1)
        clients = {f"group {at}": consumer(cluster, f"group {at}") for at in range(20)}

        def commit(offset):
            for client in clients.values():
                client.commit(offsets=[TopicPartition(read, 0, offset)], asynchronous=False)
        commit(0)
        mirrors = cluster.mirrors()
        mirrors.create("standby", source.bootstrap)
        for internal in ("__consumer_offsets", "__mirror_state"):
            alter(cluster, internal, segment_ms="100", min_cleanable_dirty_ratio="0.01")
        for offset in range(1, 41):
            commit(offset)
        for again in range(3):
            for topic in topics:
                produce(source, topic, 10)
            mirrors.start("standby", *topics)
            for topic in topics:
                mirrors.wait_state("standby", topic, "MIRRORING", lag=0)
            if again < 2:
                mirrors.stop("standby", *topics)
                for topic in topics:
                    mirrors.wait_state("standby", topic, "STOPPED")
        failed_over = topics[1]
        mirrors.stop("standby", failed_over)
        mirrors.wait_state("standby", failed_over, "STOPPED")
        first_write(cluster, failed_over)
        commit(100)

        def records(topic):
            """In the largest replica of each partition."""
            of = [segments.replicas(cluster.data(), topic, partition) for partition in range(2)]
            return sum(max(sum(batch.count for batch in replica) for replica in replicas)
                       for replicas in of)
        harness.eventually(lambda: records("__consumer_offsets") < 100, 40,
                           "less than 100 of more than 800 commits")
        harness.eventually(lambda: records("__mirror_state") < 900, 40,
                           "less than 900 of more than 2000 rows of mirrors")

        def states():
            """The lag of a topic that failed over is not known after a restart."""
            return sorted((row["topic"], row["partition"], row["state"],
                           row["lag"] if row["state"] == "MIRRORING" else None)
                          for row in mirrors.describe())
        before = states()
        cluster.kill()
        cluster.restart()
        for group, client in clients.items():
            client.close()
            again = consumer(cluster, group)
            assert again.committed([TopicPartition(read, 0)], 20)[0].offset == 100, group
            again.close()
        harness.eventually(lambda: states() == before, 30, "the same mirrors")
        produce(source, topics[0], 10)
        wait_equal(source, cluster, topics[0], 1)
        first_write(cluster, failed_over)
        assert len(load.read_all(cluster.bootstrap, failed_over, 1)) == 32


@pytest.mark.mirroring
@pytest.mark.promise_stop_never_needs_the_source
@pytest.mark.long
def test_mirror_retention_follows_the_source(unique):
    with harness.Kafka(nodes=1, overrides=QUICK) as source, \
            harness.Heliograph(nodes=3, overrides=QUICK) as destination:
        compacted = create(source, "compacted", partitions=1, **COMPACTED)
        expiring = create(source, "expiring", partitions=1,
                          **{"retention.ms": "4000", "segment.ms": "500"})
        mirrors = destination.mirrors()
        mirrors.create("standby", source.bootstrap)
        mirrors.start("standby", compacted, expiring)
        produce(source, expiring, 100)
        keyed = Keyed()
        keyed.fill(source, compacted, rounds=2)
        transact(source, keyed, compacted)
        keyed.fill(source, compacted, rounds=1)
        for cluster in (source, destination):
            wait_compacted(cluster, compacted, keyed.expected())
        harness.eventually(lambda: bounds(source, expiring) == (100, 100), 30, "an empty source")
        harness.eventually(lambda: bounds(destination, expiring) == (100, 100), 30,
                           "the log start follows the source's")
        produce(source, expiring, 50)
        harness.eventually(lambda: bounds(destination, expiring)[1] == 150, 20, "50 more")
        source.kill()
        time.sleep(6)
        assert bounds(destination, expiring) == (100, 150), "the source has not deleted them"
        mirrors.stop("standby", compacted, expiring)
        for topic in (compacted, expiring):
            mirrors.wait_state("standby", topic, "STOPPED")
        harness.eventually(lambda: bounds(destination, expiring)[0] >= 150, 30,
                           "the topic's own retention")
        found = load.read_all(destination.bootstrap, compacted, 1)
        assert found == keyed.expected()


@pytest.fixture(scope="module")
def two():
    """Two clusters that mirror each other's topics in turn."""
    with harness.Heliograph(nodes=3, overrides=QUICK) as old, \
            harness.Heliograph(nodes=3, overrides=QUICK) as new:
        old.mirrors().create("back", new.bootstrap)
        new.mirrors().create("there", old.bootstrap)
        yield old, new


def fail_over(new, topic):
    """Mirrors a topic of the old cluster to the new one, and makes it writable there."""
    mirrors = new.mirrors()
    mirrors.start("there", topic)
    mirrors.wait_state("there", topic, "MIRRORING", lag=0)
    mirrors.stop("there", topic)
    mirrors.wait_state("there", topic, "STOPPED")


def fail_back(old, new, topic, start=0):
    """Mirrors the topic back; the old cluster then has everything from `start` on."""
    old.mirrors().start("back", topic, discard=True)
    old.mirrors().wait_state("back", topic, "MIRRORING", lag=0, timeout=60)
    at_source = [one for one in load.read_all(new.bootstrap, topic, 1) if one[1] >= start]
    assert load.read_all(old.bootstrap, topic, 1) == at_source


@pytest.mark.mirroring
@pytest.mark.promise_acknowledged_is_kept
def test_failback_below_the_compaction_point_copies_everything_again(two, unique):
    """The old primary has lost the older record of a key to a newer one that is truncated now."""
    old, new = two
    topic = create(old, unique("orders"), partitions=1, **COMPACTED)
    client = Producer({"bootstrap.servers": old.bootstrap, "log_level": 0})
    client.produce(topic, key="survivor", value="first")
    client.flush(20)
    produce(old, topic, 100)
    fail_over(new, topic)
    client.produce(topic, key="survivor", value="only here")
    client.flush(20)
    time.sleep(1.1)
    produce(old, topic, 5, prefix="more ")

    def values():
        found = load.read_all(old.bootstrap, topic, 1)
        return [value for _, _, key, value in found if key == "survivor"]
    harness.eventually(lambda: values() == [b"only here"], 30, "a compaction")
    produce(new, topic, 10, prefix="new ")
    fail_back(old, new, topic)
    assert values() == [b"first"]


@pytest.mark.mirroring
@pytest.mark.promise_acknowledged_is_kept
def test_a_failback_to_a_primary_without_records_leaves_no_hole(two, unique):
    """The old primary was away until all it had was past its retention."""
    old, new = two
    topic = create(old, unique("orders"), partitions=1)
    produce(old, topic, 100)
    fail_over(new, topic)
    produce(old, topic, 50, prefix="only here ")
    produce(new, topic, 20, prefix="new ")
    alter(old, topic, retention_ms="1")
    harness.eventually(lambda: bounds(old, topic) == (150, 150), 30, "an empty log")
    fail_back(old, new, topic, start=100)
    assert bounds(old, topic)[0] == 100


@pytest.mark.mirroring
@pytest.mark.promise_acknowledged_is_kept
def test_a_late_record_on_an_expired_log_does_not_prevent_a_failback(two, unique):
    """All that both clusters had in common is past its retention on both."""
    old, new = two
    topic = create(old, unique("orders"), partitions=1)
    produce(old, topic, 100)
    fail_over(new, topic)
    for cluster in two:
        alter(cluster, topic, retention_ms="1")
    for cluster in two:
        harness.eventually(lambda: bounds(cluster, topic)[0] >= 100, 30, "an empty log")
        alter(cluster, topic, retention_ms=None)
    produce(old, topic, 1, prefix="late ")
    produce(new, topic, 20, prefix="new ")
    fail_back(old, new, topic)


@pytest.mark.mirroring
@pytest.mark.promise_acknowledged_is_kept
def test_a_standby_without_records_remembers_where_its_copy_ended(two, unique):
    """In a second round, so that an older stop must not decide, and after a restart."""
    old, new = two
    topic = create(old, unique("orders"), partitions=1)
    produce(old, topic, 100)
    fail_over(new, topic)
    fail_back(old, new, topic)
    old.mirrors().stop("back", topic)
    old.mirrors().wait_state("back", topic, "STOPPED")
    produce(old, topic, 50, prefix="second ")
    new.mirrors().start("there", topic)
    new.mirrors().wait_state("there", topic, "MIRRORING", lag=0)
    end = bounds(old, topic)[1]
    admin = harness.admin(old.bootstrap)
    for done in admin.delete_records([TopicPartition(topic, 0, end)]).values():
        done.result(20)
    harness.eventually(lambda: bounds(new, topic) == (end, end), 30, "an empty copy")
    # Another replica may lead after the restart.
    harness.eventually(lambda: not any(segments.replicas(new.data(), topic, 0)), 30,
                       "empty replicas")
    new.kill()
    new.restart()
    new.mirrors().wait_state("there", topic, "MIRRORING", lag=0)
    new.mirrors().stop("there", topic)
    row, = new.mirrors().wait_state("there", topic, "STOPPED")
    assert row["lastMirrorEpoch"] > 0 and row["lastMirroredOffset"] == end - 1, row
    produce(old, topic, 5, prefix="late ")
    produce(new, topic, 20, prefix="new ")
    fail_back(old, new, topic)
    assert bounds(old, topic)[0] >= end


@pytest.mark.mirroring
def test_start_below_the_log_start_leaves_no_hole(two, unique):
    """The offsets that were deleted here hold other records at the source."""
    _, new = two
    topic = create(two[0], unique("orders"), partitions=1)
    produce(two[0], topic, 100)
    fail_over(new, topic)
    produce(new, topic, 50, prefix="new ")
    admin = harness.admin(new.bootstrap)
    for done in admin.delete_records([TopicPartition(topic, 0, 120)]).values():
        done.result(20)
    produce(two[0], topic, 100, prefix="late ")
    refused = new.mirrors().run("--start", "--mirror", "there", "--topics", topic)
    assert refused.returncode == 1 and "31 record" in refused.stderr, refused
    new.mirrors().start("there", topic, discard=True)
    new.mirrors().wait_state("there", topic, "MIRRORING", lag=0)
    at_source = load.read_all(two[0].bootstrap, topic, 1)
    assert load.read_all(new.bootstrap, topic, 1) == at_source[100:]


@pytest.mark.mirroring
def test_connected_consumer_reads_the_records_that_replace_discarded_ones(two, unique):
    old, new = two
    topic = create(old, unique("orders"), partitions=1)
    produce(old, topic, 100)
    fail_over(new, topic)
    produce(new, topic, 50, prefix="drill ")
    produce(old, topic, 100, prefix="real ")
    client, seen = consumer(new, unique("connected"), **{"auto.offset.reset": "latest"}), set()
    client.assign([TopicPartition(topic, 0, 0)])

    def has_read(prefix, count):
        seen.update(one.key() for one in client.consume(500, 0.2) if not one.error())
        return sum(key.startswith(prefix) for key in seen) == count

    try:
        harness.eventually(lambda: has_read(b"drill ", 50), 30, "the local records")
        new.mirrors().start("there", topic, discard=True)
        harness.eventually(lambda: has_read(b"real ", 100), 30, "all of the source's records")
    finally:
        client.close()
