"""The source's log start moves while it is mirrored: every replica at the destination follows it,
nothing below it can be read, and the copy stays byte-equal.
"""

import harness
import pytest
from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition
from harness.clients import load
from harness.clusters import segments
from harness.clusters.topics import alter, create_topic, delete_records, produce
from harness.mirroring.mirror_sync import committed, consume, wait_setting
from harness.protocol import wire

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(180)]
OFFSET_OUT_OF_RANGE = 1
NODES = (1, 2, 3)


@pytest.fixture(scope="module")
def cli(source, destination):
    destination.mirrors().create("a-to-b", source.bootstrap)
    return destination.mirrors()


def bounds(cluster, topic):
    """The first and the end offset, as a client sees them."""
    client = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "bounds",
                       "log_level": 0})
    try:
        return client.get_watermark_offsets(TopicPartition(topic, 0), timeout=10, cached=False)
    finally:
        client.close()


def stored_start(destination, node, topic):
    """The log start of a node's replica, from the file it would read after a crash."""
    file = destination.data() / f"node-{node}" / "data" / "log-start-offset-checkpoint"
    rows = [line.split() for line in file.read_text().splitlines()]
    return next((int(row[2]) for row in rows if row[:2] == [topic, "0"]), 0)


def wait_for_start(destination, topic, start):
    harness.eventually(lambda: bounds(destination, topic)[0] == start, 20,
                       f"{topic} starts at {start}")
    for node in NODES:
        harness.eventually(lambda: stored_start(destination, node, topic) == start, 20,
                           f"node {node} starts {topic} at {start}")


def read_at(destination, topic, offset):
    """The error code of the leader for a Fetch at an offset."""
    described = harness.admin(destination.bootstrap).list_topics(topic, timeout=5)
    broker = described.brokers[described.topics[topic].partitions[0].leader]
    with wire.Connection(f"{broker.host}:{broker.port}") as connection:
        _, found = wire.FetchSession(connection).fetch({topic: [(0, offset)]})
    return found[0][2]


def assert_equal(source, destination, topic, start):
    """Every replica holds the batches that the source still has, and nothing after them."""
    def kept(batches):
        return [batch for batch in batches if batch.last_offset >= start]
    original = kept(segments.replicas(source.data(1), topic, 0)[0])
    copies = segments.replicas(destination.data(), topic, 0)
    assert len(copies) == len(NODES)
    for copy in copies:
        segments.assert_equal(original, kept(copy), topic)
        segments.assert_monotonic(copy, topic)
    return True


def wait_equal(source, destination, topic, start):
    harness.eventually(lambda: assert_equal(source, destination, topic, start), 30,
                       f"equal copies of {topic}")


@pytest.mark.quick
@pytest.mark.promise_mirrored_is_byte_equal
def test_log_start_follows_deletions_at_the_source(source, destination, cli, unique):
    topic = create_topic(source, unique("trimmed"), 1, **{"segment.bytes": "1048576"})
    produce(source, topic, 3000, size=1000)
    cli.start("a-to-b", topic)
    cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    wait_equal(source, destination, topic, 0)
    for start in (7, 2222):
        assert delete_records(source, topic, start) == start
        wait_for_start(destination, topic, start)
        assert read_at(destination, topic, start - 1) == OFFSET_OUT_OF_RANGE
        assert read_at(destination, topic, start) == 0
        produce(source, topic, 100, first=3000)
        cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
        wait_equal(source, destination, topic, start)
        assert (load.read_all(destination.bootstrap, topic, 1)
                == load.read_all(source.bootstrap, topic, 1))
    assert [row["recordsTruncated"] for row in cli.rows("a-to-b", topic)] == [0], "only followed"


@pytest.mark.long
def test_drain_applies_delayed_deletions_and_asks_about_a_new_policy(source, destination, unique):
    topic = create_topic(source, unique("delayed"), 1)
    produce(source, topic, 100)
    cli = destination.mirrors()
    cli.create(topic, source.bootstrap, **{"mirror.deletion.delay.ms": 86400000})
    cli.start(topic, topic)
    cli.wait_state(topic, topic, "MIRRORING", lag=0)
    delete_records(source, topic, 50)
    alter(source, topic, cleanup_policy="compact")
    wait_setting(source, topic, "cleanup.policy", "compact")

    selection = "--stop", "--mirror", topic, "--topics", topic
    preview = cli.run(*selection, "--dry-run")
    assert "cleanup.policy=compact" in preview.stdout + preview.stderr, preview
    refusal = cli.run(*selection, "--drain")
    assert refusal.returncode == 1 and "cleanup.policy=compact" in refusal.stderr, refusal
    assert bounds(destination, topic)[0] == 0

    done = cli.run(*selection, "--drain", "--deletions", "apply")
    assert done.returncode == 0 and "delayed.log" in done.stderr, done
    wait_for_start(destination, topic, 50)
    wait_setting(destination, topic, "cleanup.policy", "compact")
    assert list(destination.data().glob(f"node-*/data/{topic}-0/*.delayed.log"))


@pytest.mark.promise_mirrored_is_byte_equal
def test_retention_overtaking_the_copy_leaves_a_reported_gap(source, destination, cli, unique):
    topic = create_topic(source, unique("overtaken"), 1)
    produce(source, topic, 100)
    cli.start("a-to-b", topic)
    cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    cli.must("--pause", "--mirror", "a-to-b", "--topics", topic)
    cli.wait_state("a-to-b", topic, "PAUSED")
    produce(source, topic, 100, first=100)
    assert delete_records(source, topic, 150) == 150
    cli.must("--resume", "--mirror", "a-to-b", "--topics", topic)
    wait_for_start(destination, topic, 150)
    wait_equal(source, destination, topic, 150)
    row, = cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    assert "gap: offsets 100 to 149 were gone at the source" in row["reason"]["text"], row
    found = load.read_all(destination.bootstrap, topic, 1)
    assert [offset for _, offset, _, _ in found] == list(range(150, 200))
    stopped = " ".join(cli.notes("--stop", "--mirror", "a-to-b", "--topics", topic).split())
    assert "gap: offsets 100 to 149 were gone at the source" in stopped, stopped


def test_copy_continues_after_a_gap_while_the_delay_keeps_older_records(
        source, destination, unique, tmp_path):
    cli, mirror, group = destination.mirrors(), unique("delayed"), unique("behind")
    topic = create_topic(source, unique("purged"), 1)
    produce(source, topic, 10)
    writer = Producer({"bootstrap.servers": source.bootstrap, "transactional.id": topic,
                       "transaction.timeout.ms": 600_000, "log_level": 0})
    writer.init_transactions(60)
    writer.begin_transaction()

    def write(value):
        writer.produce(topic, value)
        assert writer.flush(30) == 0

    def offsets(isolation):
        return [offset for _, offset, _, _ in load.read_all(destination.bootstrap, topic, 1,
                                                            isolation)]
    write("below the gap")
    cli.create(mirror, source.bootstrap, **{"mirror.deletion.delay.ms": 86_400_000})
    cli.start(mirror, topic)
    harness.eventually(lambda: cli.rows(mirror, topic)[0]["highWatermark"] == 11, 30, "the copy")
    consume(destination, topic, group, 4)
    cli.must("--pause", "--mirror", mirror, "--topics", topic)
    cli.wait_state(mirror, topic, "PAUSED")
    for value in ("in the gap", "in the gap too", "above the gap"):
        write(value)
    writer.commit_transaction(30)
    assert delete_records(source, topic, 13) == 13
    cli.must("--resume", "--mirror", mirror, "--topics", topic)

    harness.eventually(lambda: cli.rows(mirror, topic)[0]["highWatermark"] == 15, 30, "the rest")
    assert offsets("read_uncommitted") == [*range(11), 13]
    assert offsets("read_committed") == [*range(10), 13]
    assert committed(destination, topic, group) == 4
    [row] = cli.rows(mirror, topic)
    assert row["gaps"] == {"offsets": 2, "firstOffset": 11, "lastOffset": 12, "groups": [group]}
    settings = tmp_path / "source.properties"
    settings.write_text(f"bootstrap.servers={source.bootstrap}\n")
    cli.must("--verify", "--mirror", mirror, "--mirror-config", settings, "--topics", topic)
    for command in (["--describe"], ["--stop", "--topics", topic, "--verbose"]):
        done = cli.run(*command, "--mirror", mirror)
        text = " ".join((done.stdout + done.stderr).split())
        assert done.returncode == 0 and "a gap at offsets 11 to 12" in text and group in text, text


@pytest.mark.promise_mirrored_is_byte_equal
def test_mirroring_continues_after_all_records_are_deleted(source, destination, cli, unique):
    topic = create_topic(source, unique("emptied"), 1)
    produce(source, topic, 500)
    cli.start("a-to-b", topic)
    cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    for end in (500, 600):
        assert delete_records(source, topic, OFFSET_END) == end
        wait_for_start(destination, topic, end)
        assert bounds(destination, topic) == (end, end)
        assert read_at(destination, topic, end - 1) == OFFSET_OUT_OF_RANGE
        produce(source, topic, 100, first=end)
        cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
        wait_equal(source, destination, topic, end)
        found = load.read_all(destination.bootstrap, topic, 1)
        assert [offset for _, offset, _, _ in found] == list(range(end, end + 100))
    assert not [row["reason"] for row in cli.rows("a-to-b", topic) if row["reason"]], "no gap"


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.long
def test_logs_converge_after_repeated_deletions_under_load(source, destination, cli, unique):
    """Records deleted before they are copied leave a gap, later deletions are followed: in the end
    both logs have the same start and end."""
    topic = create_topic(source, unique("chased"), 1, **{"segment.bytes": "1048576"})
    with load.Load(source.bootstrap, topic, rate=1000, size=500) as steady:
        cli.start("a-to-b", topic)
        cli.wait_state("a-to-b", topic, "MIRRORING")
        for _ in range(20):
            enough = len(steady.acknowledged) + 200
            harness.eventually(lambda: len(steady.acknowledged) > enough, 30, "200 records more")
            delete_records(source, topic, OFFSET_END)
        steady.stop()
    cli.wait_state("a-to-b", topic, "MIRRORING", lag=0)
    start, end = bounds(source, topic)
    wait_for_start(destination, topic, start)
    assert bounds(destination, topic) == (start, end)
    wait_equal(source, destination, topic, start)
    # Ends with a deletion that no write follows.
    assert delete_records(source, topic, OFFSET_END) == end
    wait_for_start(destination, topic, end)
