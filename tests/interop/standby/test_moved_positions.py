"""Where groups and other readers resume after a backfill to a real Kafka, for each way in which
the two logs can differ.

Unless a test says otherwise, the history has the offsets 0 to 9, and the stop's control record 10.
"""

import contextlib
import json
import struct
import time

import harness
import pytest
from harness.clients import confluent
from harness.clusters.topics import alter, create_topic, delete_records, produce
from harness.mirroring.mirror_sync import committed
from harness.protocol import wire
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.protocol.wire import TAGS, compact_array, compact_string
from harness.standby.backfill import COPIED, REFUSED, RoundTrip, codes, ends

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

STREAMS_HEARTBEAT = 88
NULL, EMPTY = b"\0", compact_array([])


@pytest.fixture(scope="module")
def standby():
    with harness.Heliograph(nodes=1, overrides=QUICK | {"log.cleaner.backoff.ms": 100}) as cluster:
        yield cluster


@pytest.fixture
def trip(source, standby, unique, tmp_path):
    with contextlib.closing(RoundTrip(source, standby, unique("moved"), tmp_path)) as trip:
        yield trip


def create_streams_group(cluster, name, topic):
    """A member joins and leaves, which leaves an empty group of that type."""
    def heartbeat(epoch, topology, tasks):
        body = (compact_string("member") + struct.pack(">ii", epoch, 0) + NULL * 2
                + struct.pack(">i", 60_000) + topology + tasks * 3 + compact_string("process")
                + b"\xff" + NULL * 3 + b"\0")
        return ShareGroup(cluster, name, topic).code(STREAMS_HEARTBEAT, 0, body)
    subtopology = compact_string("0") + compact_array([compact_string(topic)]) + EMPTY * 5 + TAGS
    assert heartbeat(0, b"\1" + bytes(4) + compact_array([subtopology]) + TAGS, EMPTY) == 0
    assert heartbeat(-1, b"\xff", NULL) == 0


class Readers:
    """A consumer group, a streams group and a share group that are always at the same offset."""

    def __init__(self, trip):
        self.trip, self.topic = trip, trip.topic
        self.names = [f"{trip.topic}-{kind}" for kind in ("consumer", "streams", "share")]
        for cluster in (trip.kafka, trip.standby):
            create_streams_group(cluster, self.names[1], self.topic)

    def move(self, cluster, offset):
        for name in self.names[:2]:
            confluent.commit(cluster, name, self.topic, [offset])
        assert ShareGroup(cluster, self.names[2], self.topic).alter(offset) == 0

    def offsets(self, cluster):
        found = {committed(cluster, self.topic, name) for name in self.names[:2]}
        return found | {ShareGroup(cluster, self.names[2], self.topic).start()}

    def assert_unread_on_kafka(self, records):
        (offset,) = self.offsets(self.trip.kafka)
        unread = [record for record in self.trip.read(self.trip.kafka) if record.offset >= offset]
        assert [record.key for record in unread] == [record.key for record in records]

    def assert_noted(self, report, text):
        notes = [note["text"] for note in report["notes"] if text in note["text"]]
        assert all(name in str(notes) for name in self.names), report["notes"]


def mapped(report, position):
    """Applies the report's mapping to a position that an application has stored."""
    for row in report["offsetMapping"]:
        if row["first"] <= position <= row["last"]:
            return min(row["sourceFirst"] + position - row["first"], row["sourceLast"])
    return position


@pytest.mark.parametrize("is_copied", [True, pytest.param(False, marks=pytest.mark.long)])
def test_offset_that_kafka_has_deleted_becomes_its_start_and_the_loss_is_counted(
        trip, standby, is_copied):
    trip.mirror(history=100, settings={"mirror.deletion.delay.ms": 3_600_000})
    readers = Readers(trip)
    if is_copied:
        readers.move(trip.kafka, 50)
        harness.eventually(lambda: readers.offsets(standby) == {50}, what="the copied offsets")
    delete_records(trip.kafka, trip.topic, 100)
    trip.stop()
    if not is_copied:
        readers.move(standby, 50)
    trip.write(standby, 20)
    preview, report = trip.push("--dry-run"), trip.complete()
    assert readers.offsets(trip.kafka) == {100}
    readers.assert_unread_on_kafka(trip.remembered[100:])
    for found in (preview, report):
        readers.assert_noted(found, "will miss as many as 50 records")


@pytest.mark.long
@pytest.mark.parametrize("own", [0, 5], ids=["equal", "shifted"])
def test_backfilled_records_that_kafka_has_deleted_are_counted(trip, standby, own):
    trip.fail_over()
    readers = Readers(trip)
    trip.write(trip.kafka, own)
    trip.write(standby, 20)
    trip.push("--export", trip.file)
    start = delete_records(trip.kafka, trip.topic, trip.ends()[0] - 8)
    readers.move(standby, 14)
    report = trip.complete()
    assert readers.offsets(trip.kafka) == {start}
    readers.assert_noted(report, "will miss as many as 9 records")


@pytest.mark.long
@pytest.mark.parametrize("own", [0, 50], ids=["equal", "shifted"])
def test_offset_above_the_end_becomes_kafkas_end(trip, standby, own):
    trip.fail_over()
    readers = Readers(trip)
    trip.write(trip.kafka, own)
    trip.transact(1)
    readers.move(standby, 40)
    report = trip.complete("--export", trip.file)
    assert readers.offsets(trip.kafka) == set(trip.ends())
    if own:
        readers.assert_noted(report, "resume after the exported records")


@pytest.mark.long
def test_records_that_kafka_has_written_and_deleted_since_the_stop_are_passed(trip, standby):
    trip.fail_over()
    readers = Readers(trip)
    trip.write(trip.kafka, 20)
    delete_records(trip.kafka, trip.topic, 30)
    trip.write(standby, 5)
    readers.move(standby, 4)
    readers.assert_noted(trip.complete(), "will miss as many as")
    assert readers.offsets(trip.kafka) == {30}
    readers.assert_unread_on_kafka(trip.remembered[10:])


@pytest.mark.long
def test_group_behind_a_late_copy_is_named_and_keeps_its_place_on_kafka(trip, standby):
    trip.partitions = 1
    create_topic(trip.kafka, trip.topic, 1)
    trip.write(trip.kafka, 50)
    trip.cli.create(trip.topic, trip.kafka.bootstrap, **{"mirror.groups.sync.interval.ms": 100})
    trip.must("--start", "--from", "latest", "--wait")
    readers = Readers(trip)
    readers.move(trip.kafka, 20)
    harness.eventually(lambda: readers.offsets(standby) == {50}, what="copied offsets")

    def are_named():
        problems = str(trip.cli.describe(trip.topic)[0]["topicProblems"])
        return (all(f"{name} (up to 30)" in problems for name in readers.names)
                and "read further" not in problems)
    harness.eventually(are_named, what="the groups in the description")
    done = trip.cli.run(*trip.selection(), "--stop", "--wait")
    assert "(up to 30)" in " ".join((done.stdout + done.stderr).split())

    trip.write(standby, 5)
    readers.move(standby, 56)
    for run in (trip.push, trip.complete):
        # The copies were raised to 50, so the tool cannot tell that Kafka's 20 is unchanged.
        report = run(conflicts=readers.names)
        assert readers.offsets(trip.kafka) == {20}
        readers.assert_noted(report, "is not moved forward")


@pytest.mark.long
def test_records_that_were_read_and_then_deleted_locally_are_not_read_again(trip, standby):
    trip.mirror()
    readers = Readers(trip)
    readers.move(trip.kafka, 2)
    harness.eventually(lambda: readers.offsets(standby) == {2}, what="the copied offsets")
    trip.stop()
    trip.write(standby, 5)
    readers.move(standby, 14)
    delete_records(standby, trip.topic, 14)
    trip.complete("--differences", "records=kafka")
    readers.assert_unread_on_kafka(trip.remembered)


@pytest.mark.long
@pytest.mark.parametrize("deleted_below", [20, 31])
def test_group_gets_backfilled_records_that_were_deleted_locally_since(trip, standby,
                                                                       deleted_below):
    trip.fail_over()
    trip.write(trip.kafka, 5)
    trip.write(standby, 20)
    unread = trip.read(standby)[13:]
    trip.push("--export", trip.file)
    trip.place_groups([14])
    delete_records(standby, trip.topic, deleted_below)
    trip.complete("--differences", "records=kafka")
    offset = trip.position(*trip.groups).offset
    assert [record.key for record in trip.read(trip.kafka)[offset:]] == [
        record.key for record in unread]


@pytest.mark.long
def test_group_gets_backfilled_records_that_were_compacted_locally_since(trip, standby):
    trip.fail_over(**{"cleanup.policy": "compact"})
    readers = Readers(trip)
    trip.write(trip.kafka, 5)
    trip.write(standby, 3)
    trip.write(standby, 4, key="overwritten")
    unread = trip.read(standby)[14:]
    trip.push("--export", trip.file)
    alter(standby, trip.topic, segment_ms="100", min_cleanable_dirty_ratio="0")

    def is_compacted():
        trip.write(standby, 1)
        return sum(record.key == b"overwritten" for record in trip.read(standby)) == 1
    harness.eventually(is_compacted, 60, "a compaction")
    readers.move(standby, 15)
    trip.complete("--differences", "settings=kafka")
    readers.assert_unread_on_kafka(unread + trip.remembered[14:])


def test_kafka_ends_at_the_same_offset_if_the_last_thing_locally_is_a_commit_marker(trip, standby):
    trip.fail_over()
    trip.transact(1)
    trip.place_groups([14, 15])
    preview, report = trip.push("--dry-run"), trip.push()
    assert trip.ends() == ends(standby, trip.topic, 1) == [15]
    assert report["partitions"] == preview["partitions"]
    assert report["partitions"][0]["offsetsEqual"] and not report["offsetMapping"]
    assert [trip.position(group).offset for group in trip.groups] == [14, 15]
    trip.assert_standby_again()
    assert [record.offset for record in trip.read(trip.kafka)[-2:]] == [15, 16]

    # The start has replaced the backfilled records with Kafka's copies, which is no loss.
    done = trip.cli.run(*trip.selection(), "--stop", "--wait", "--verbose")
    assert done.returncode == 0 and "truncated" not in done.stdout + done.stderr, done


@pytest.mark.long
@pytest.mark.parametrize("difference",
                         ["stop", "own", "own-and-backfilled", "no-fillers", "deleted"])
def test_mapping_lets_no_stored_position_skip_a_record_where_offsets_differ(
        trip, standby, difference):
    trip.fail_over()
    if difference.startswith("own"):
        trip.write(trip.kafka, 7)
    if difference in ("own-and-backfilled", "no-fillers"):
        trip.transact(3)
    if difference == "deleted":
        trip.write(standby, 12_000)
        delete_records(standby, trip.topic, 12_011)
    options = ["--shift-offsets"] if difference == "no-fillers" else ["--export", trip.file]
    first = trip.push(*options)
    assert "OFFSET-ON-STANDBY" in (standby.directory / first["reportFile"]).read_text()
    report = trip.complete(*options, "--differences", "records=kafka")
    assert report["offsetMapping"] == first["offsetMapping"]
    assert not report["partitions"][0]["offsetsEqual"]
    (end,) = trip.remembered_ends
    assert [mapped(report, end)] == trip.ends()
    at_destination, at_source = trip.remembered, trip.read(trip.kafka)
    for position in range(min(end, 30)):
        unread = {record.key for record in at_destination if record.offset >= position}
        assert unread <= {record.key for record in at_source
                          if record.offset >= mapped(report, position)}, position


def assert_offers_to_leave_behind(report, topic):
    assert report["errors"][0]["text"].endswith(f"--leave-behind {topic}"), report


def write_with_old_timestamp(cluster, topic):
    """As Kafka Streams does, which dates its changelog by the time of its input."""
    client = confluent.producer(cluster)
    client.produce(topic, "value", "key", timestamp=int(time.time() * 1000) - 86_400_000)
    assert client.flush(30) == 0


def test_topic_that_would_stay_behind_prevents_the_backfill_until_it_is_named(
        trip, standby, unique):
    idle, written = (create_topic(standby, unique(name), 1) for name in ("idle", "written"))
    for topic in (idle, written):
        produce(standby, topic, 1)
    trip.fail_over()
    create_topic(standby, unique("empty"), 1)
    write_with_old_timestamp(standby, written)
    trip.write(standby, 5)
    trip.place_groups([16])
    for options in (["--dry-run", *COPIED], []):
        refused = trip.report(*options, code=REFUSED)
        assert_offers_to_leave_behind(refused, written)
        assert trip.ends() == [10] and not refused["readOnly"]
    assert trip.position(*trip.groups).offset < 0
    assert codes(trip.push("--leave-behind", trip.topic, code=REFUSED)) == ["no-topic-selected"]
    assert written in str(trip.complete("--leave-behind", written)["notes"])
    trip.assert_groups_resume()


@pytest.mark.long
def test_written_topic_of_the_mirror_must_be_selected_or_named(trip, standby):
    output = create_topic(trip.kafka, f"{trip.topic}-output", 1)
    produce(trip.kafka, output, 5)
    trip.fail_over()
    for action in ("--start", "--stop"):
        trip.cli.must(action, "--wait", "--mirror", trip.topic, "--topics", output)
    trip.write(standby, 5)
    only = ("--topics", trip.topic)
    trip.push(*only, "--dry-run")
    both = "--topics", f"{trip.topic},{output}", "--leave-behind", output
    assert codes(trip.push(*both, code=REFUSED)) == ["also-left-behind"]
    produce(standby, output, 1)
    trip.place_groups([16])
    assert_offers_to_leave_behind(trip.complete(*only, code=REFUSED), output)
    assert trip.position(*trip.groups).offset < 0
    trip.complete(*only, "--leave-behind", output)
    trip.assert_groups_resume()


@pytest.mark.long
@pytest.mark.parametrize("records", [0, 3])
def test_changelog_that_was_deleted_and_created_again_prevents_the_backfill(
        trip, standby, records):
    changelog = create_topic(trip.kafka, f"{trip.topic}-changelog", 1)
    produce(trip.kafka, changelog, 5)
    trip.fail_over()
    for action in ("--start", "--stop"):
        trip.cli.must(action, "--wait", "--mirror", trip.topic, "--topics", changelog)
    admin = harness.admin(standby.bootstrap)
    admin.delete_topics([changelog])[changelog].result(20)
    create_topic(standby, changelog, 1)
    produce(standby, changelog, records)
    trip.place_groups([5])
    assert_offers_to_leave_behind(trip.complete(code=REFUSED), changelog)
    assert trip.position(*trip.groups).offset < 0


@pytest.mark.long
def test_written_topic_is_still_found_after_a_restart_and_a_second_stop(trip, standby, unique):
    trip.fail_over()
    trip.write(standby, 5)
    table = create_topic(standby, unique("table"), 1)
    write_with_old_timestamp(standby, table)
    # Unlike our tool, this request starts the topic although it has local records.
    with wire.Connection(standby.bootstrap) as connection:
        wire.start_keeping_records(connection, trip.topic, trip.topic)
    trip.cli.wait_state(trip.topic, trip.topic, "FAILED")
    trip.must("--stop", "--wait")
    standby.kill()
    standby.restart()
    trip.cli.wait_state(trip.topic, trip.topic, "STOPPED")
    assert_offers_to_leave_behind(trip.complete(code=REFUSED), table)


@pytest.mark.long
@pytest.mark.parametrize("stores_position", [False, True])
def test_topic_that_appears_during_a_drain_keeps_positions_locally(
        trip, standby, unique, stores_position):
    trip.fail_over()
    trip.write(standby, 5)
    trip.place_groups([16])
    with contextlib.closing(confluent.consumer(standby, *trip.groups)) as member:
        member.subscribe([trip.topic])
        harness.eventually(lambda: (member.poll(0.1), member.assignment())[1])
        run = trip.spawn("--json")
        harness.eventually(lambda: "Stop your applications" in run.tail(), 60, "the drain")
        table = create_topic(standby, unique("table"), 1)
        produce(standby, table, 90)
        if stores_position:
            trip.write(standby, 1)
    assert run.child.wait(120) == 1
    (line,) = (line for line in run.log.read_text().splitlines() if line.startswith("{"))
    report = json.loads(line)
    assert_offers_to_leave_behind(report, table)
    assert report["readOnly"] != stores_position
    assert trip.ends() == [16] and trip.position(*trip.groups).offset < 0
    trip.complete("--leave-behind", table)
    trip.assert_equal()
    trip.assert_groups_resume()
