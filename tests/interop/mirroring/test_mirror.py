"""Mirroring from a real Kafka: records arrive, equal the source's, and are read-only."""

import harness
import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import NewPartitions, NewTopic
from harness.clients import load
from harness.clusters import segments
from harness.clusters.topics import create_topic, produce
from harness.mirroring.mirrors import assert_refuses_writes, wait_equal
from harness.protocol import wire

pytestmark = pytest.mark.mirroring


@pytest.fixture(scope="module")
def mirrors(source, destination):
    cli = destination.mirrors()
    assert cli.create("shared", source.bootstrap) == "Created mirror shared\n"
    return cli


@pytest.mark.quick
@pytest.mark.promise_mirrored_is_byte_equal
def test_records_from_before_and_during_mirroring_are_copied(source, destination, mirrors, unique):
    """50 + 50 records arrive, the second half while mirroring."""
    topic = create_topic(source, unique("orders"))
    produce(source, topic, 50)
    assert mirrors.start("shared", topic) == (
        f"Started 1 mirror topic(s) in mirror shared: [{topic}]\n")
    mirrors.wait_state("shared", topic, "MIRRORING", partitions=2, lag=0)
    produce(source, topic, 50, first=50)
    harness.eventually(
        lambda: len(load.read_all(destination.bootstrap, topic, 2)) == 100, 20, "100 records")
    wait_equal(source, destination, topic, 2)
    mirrors.wait_state("shared", topic, "MIRRORING", partitions=2, lag=0)
    assert (sorted(load.read_all(destination.bootstrap, topic, 2))
            == sorted(load.read_all(source.bootstrap, topic, 2)))


def test_the_copy_has_the_topic_id_and_configs(source, destination, mirrors, unique):
    topic = create_topic(source, unique("same-id"), 3, **{"retention.ms": "7200000"})
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", partitions=3)
    ids = []
    for cluster in (source, destination):
        with wire.Connection(cluster.bootstrap.split(",")[0]) as connection:
            ids.append(wire.topic_id(connection, topic))
    assert ids[0] == ids[1]
    described = harness.tool("ConfigCommand", "--bootstrap-server", destination.bootstrap,
                             "--entity-type", "topics", "--entity-name", topic, "--describe")
    assert "retention.ms=7200000" in described
    assert "mirror.name" not in described


def test_topic_created_with_the_sources_id_can_be_mirrored(source, destination, mirrors, unique):
    """CreateTopics v8 with the source's topic id, then 50 records arrive."""
    topic = create_topic(source, unique("precreated"), 1)
    produce(source, topic, 50)
    with wire.Connection(source.bootstrap.split(",")[0]) as connection:
        identity = wire.topic_id(connection, topic)
    with wire.Connection(destination.bootstrap.split(",")[0]) as connection:
        error, created, message = wire.create_topic_with_id(
            connection, topic, 1, destination.replication, identity)
    assert (error, created) == (0, identity), message
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", partitions=1, lag=0)
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 50
    wait_equal(source, destination, topic, 1)


def test_a_topic_id_collision_is_refused(source, destination, mirrors, unique):
    topic = create_topic(source, unique("taken"), 1)
    create_topic(destination, topic, 1)
    done = mirrors.run("--start", "--mirror", "shared", "--topics", topic)
    assert done.returncode == 1
    assert topic in done.stderr and "id" in done.stderr, done.stderr


def test_patterns_are_resolved_on_the_source(source, destination, mirrors, unique):
    stem = unique("pattern")
    names = [create_topic(source, f"{stem}-{part}", 1) for part in ("eu", "us")]
    other = create_topic(source, unique("unmatched"), 1)
    for name in names:
        produce(source, name, 10)
    assert mirrors.start("shared", f"{stem}-.*") == (
        f"Started 2 mirror topic(s) in mirror shared: [{names[0]}, {names[1]}]\n")
    for name in names:
        mirrors.wait_state("shared", name, "MIRRORING", partitions=1, lag=0)
        wait_equal(source, destination, name, 1)
    assert not mirrors.rows("shared", other)


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("compression", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_every_compression_is_copied_unchanged(source, destination, mirrors, unique, compression):
    topic = create_topic(source, unique(f"packed-{compression}"), 1)
    produce(source, topic, 200, size=500, **{"compression.type": compression})
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    wait_equal(source, destination, topic, 1)


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.long
def test_copy_catches_up_across_many_segments_under_load(source, destination, mirrors, unique):
    """Segments roll on both sides, and records are written while the copy catches up."""
    topic = create_topic(source, unique("rolling"), 3, **{"segment.bytes": "1048576"})
    produce(source, topic, 6000, size=1000)
    with load.Load(source.bootstrap, topic, rate=1000, size=500) as steady:
        mirrors.start("shared", topic)
        mirrors.wait_state("shared", topic, "MIRRORING", partitions=3)
        harness.eventually(lambda: len(steady.acknowledged) > 3000, 30, "3000 records more")
        acknowledged = steady.stop()
    mirrors.wait_state("shared", topic, "MIRRORING", partitions=3, lag=0)
    wait_equal(source, destination, topic, 3)
    assert len(acknowledged) > 3000


def test_batches_above_the_fetch_limits_are_copied(source, destination, mirrors, unique):
    """Above mirror.fetch.max.bytes, mirror.fetch.response.max.bytes, and what topics accept."""
    topic = create_topic(source, unique("large"), 1, **{"max.message.bytes": "15000000"})
    for size in (6_000_000, 12_000_000, 100):
        produce(source, topic, 2, size=size, **{"message.max.bytes": 15_000_000})
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    wait_equal(source, destination, topic, 1)


def test_first_copy_begins_at_the_sources_log_start_offset(source, destination, mirrors, unique):
    """Records deleted before the first copy leave no gap: it starts where the source does."""
    topic = create_topic(source, unique("started-late"), 1)
    produce(source, topic, 100)
    records = harness.ROOT / ".kafka" / f"{topic}.json"
    records.write_text('{"version":1,"partitions":[{"topic":"%s","partition":0,"offset":40}]}'
                       % topic)
    harness.tool("DeleteRecordsCommand", "--bootstrap-server", source.bootstrap,
                 "--offset-json-file", records)
    records.unlink()
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    found = load.read_all(destination.bootstrap, topic, 1)
    assert [offset for _, offset, _, _ in found] == list(range(40, 100))


@pytest.mark.quick
@pytest.mark.promise_read_only_is_read_only
@pytest.mark.parametrize("idempotent", [False, True])
def test_a_mirror_topic_refuses_writes(source, destination, mirrors, unique, idempotent):
    topic = create_topic(source, unique("read-only"), 1)
    produce(source, topic, 10)
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    assert_refuses_writes(destination, topic, **{"enable.idempotence": idempotent})
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 10
    wait_equal(source, destination, topic, 1)


@pytest.mark.promise_read_only_is_read_only
def test_paused_topic_catches_up_after_resume(source, destination, mirrors, unique):
    """A paused topic stands still and stays read-only; resumed, it catches up."""
    topic = create_topic(source, unique("paused"), 1)
    produce(source, topic, 3)
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    mirrors.must("--pause", "--mirror", "shared", "--topics", topic)
    mirrors.wait_state("shared", topic, "PAUSED")
    produce(source, topic, 1, first=3)
    assert_refuses_writes(destination, topic)
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 3
    mirrors.must("--resume", "--mirror", "shared", "--topics", topic)
    mirrors.wait_state("shared", topic, "MIRRORING")
    wait_equal(source, destination, topic, 1)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    assert len(load.read_all(destination.bootstrap, topic, 1)) == 4


@pytest.mark.promise_read_only_is_read_only
def test_mirror_topic_refuses_new_partitions(source, destination, mirrors, unique):
    topic = create_topic(source, unique("fixed"), 1)
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING")
    admin = harness.admin(destination.bootstrap)
    with pytest.raises(KafkaException) as refused:
        admin.create_partitions([NewPartitions(topic, 4)])[topic].result(10)
    assert refused.value.args[0].code() == KafkaError.POLICY_VIOLATION
    for part in (topic, "shared", "ACTIVE"):
        assert part in refused.value.args[0].str(), refused.value


@pytest.mark.promise_read_only_is_read_only
@pytest.mark.parametrize("order", [("--add-config", "mirror.name=other"),
                                   ("--add-config", "mirror.name=shared.stopped"),
                                   ("--delete-config", "mirror.name")])
def test_kafkas_own_tools_cannot_change_a_topics_mirror(source, destination, mirrors, unique,
                                                        order):
    """Refused with INVALID_REQUEST (42), and the mirror continues."""
    topic = create_topic(source, unique("pinned"), 1)
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING")
    done = harness.tool("ConfigCommand", "--bootstrap-server", destination.bootstrap,
                        "--entity-type", "topics", "--entity-name", topic, "--alter", *order,
                        check=False)
    assert done.returncode == 1, done.stdout
    assert ("errors.InvalidRequestException: 'mirror.name' is changed by the commands of mirroring"
            in done.stderr), done.stderr
    produce(source, topic, 10)
    harness.eventually(lambda: len(load.read_all(destination.bootstrap, topic, 1)) == 10, 20,
                       "records after the refused change")
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)


def test_a_topic_cannot_be_created_into_a_mirror(destination, mirrors, unique):
    """INVALID_REQUEST (42). Kafka's own tool does not know the setting and sends no request."""
    topic = unique("smuggled")
    admin = harness.admin(destination.bootstrap)
    wanted = NewTopic(topic, 1, 1, config={"mirror.name": "shared"})
    with pytest.raises(KafkaException) as refused:
        admin.create_topics([wanted])[topic].result(10)
    assert refused.value.args[0].code() == KafkaError.INVALID_REQUEST, refused.value
    assert topic not in admin.list_topics(timeout=10).topics


def test_clients_consume_a_mirror_topic_in_a_group(source, destination, mirrors, unique):
    topic = create_topic(source, unique("consumed"), 2)
    produce(source, topic, 100)
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    text = harness.tool("consumer.ConsoleConsumer", "--bootstrap-server", destination.bootstrap,
                        "--topic", topic, "--from-beginning", "--max-messages", 100,
                        "--group", unique("group"))
    assert len(text.split("\n")) == 101


@pytest.mark.long
def test_dump_tool_reads_a_mirrored_segment(source, destination, mirrors, unique):
    topic = create_topic(source, unique("dumped"), 1)
    produce(source, topic, 500, size=500)
    mirrors.start("shared", topic)
    mirrors.wait_state("shared", topic, "MIRRORING", lag=0)
    wait_equal(source, destination, topic, 1)
    for directory in segments.directories(destination.data(), topic, 0):
        files = ",".join(str(file) for file in sorted(directory.glob("*.log")))
        done = harness.tool("DumpLogSegments", "--deep-iteration", "--files", files)
        assert done.count("| offset: ") == 500
        assert "isvalid: false" not in done
