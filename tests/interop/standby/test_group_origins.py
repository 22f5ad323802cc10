"""A start and a backfill tell offsets that clients have committed here from copies of a real
Kafka's. Each topic begins with ten records."""

import contextlib

import harness
import pytest
from harness.clients import confluent, transactions
from harness.clusters.topics import delete_records
from harness.protocol.group_offsets import stored_offsets
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.standby.backfill import REFUSED, RoundTrip, codes, notes

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

OFTEN = {"mirror.groups.sync.interval.ms": 100}
FORWARD = {**OFTEN, "mirror.writes": "forward"}


@pytest.fixture(scope="module")
def standby():
    overrides = {**QUICK, "group.initial.rebalance.delay.ms": 0}
    with harness.Heliograph(nodes=3, overrides=overrides) as cluster:
        yield cluster


@pytest.fixture
def trip(source, standby, unique, tmp_path):
    with contextlib.closing(RoundTrip(source, standby, unique("origin"), tmp_path)) as trip:
        yield trip


class Group:
    """A consumer group or a share group, which begins at offset 2 on both clusters."""

    def __init__(self, trip, suffix, is_share=False):
        self.trip, self.name, self.is_share = trip, f"{trip.topic}-{suffix}", is_share
        self.commit(trip.kafka, 2)
        self.wait(trip.standby, 2)

    def commit(self, cluster, offset):
        if self.is_share:
            assert ShareGroup(cluster, self.name, self.trip.topic).alter(offset) == 0
        else:
            confluent.commit(cluster, self.name, self.trip.topic, [offset])

    def offset(self, cluster):
        if self.is_share:
            return ShareGroup(cluster, self.name, self.trip.topic).start()
        return stored_offsets(cluster, self.name, self.trip.topic).get(0)

    def wait(self, cluster, offset):
        harness.eventually(lambda: self.offset(cluster) == offset, what=f"{self.name} at {offset}")


KINDS = [False, pytest.param(True, marks=pytest.mark.long)]


def start_with_consent(trip):
    """Returns the preview and the start, which both rewind groups."""
    start = [*trip.selection(), "--start"]
    assert trip.cli.run(*start).returncode == 1
    return [trip.cli.run(*start, "--discard-local-records", it) for it in ("--dry-run", "--wait")]


def test_start_keeps_forwarded_commits_and_names_the_groups_that_it_rewinds(trip, standby):
    trip.mirror(settings=FORWARD)
    idle, moved, drill = groups = [Group(trip, it) for it in ("idle", "moved", "drill")]
    idle.commit(standby, 6)
    moved.commit(standby, 7)
    trip.stop()
    moved.commit(standby, 8)
    drill.commit(standby, 9)
    runs = start_with_consent(trip)
    drill.wait(standby, 2)
    moved.wait(standby, 7)
    for cluster in (trip.kafka, standby):
        assert [it.offset(cluster) for it in groups] == [6, 7, 2]
    for done in runs:
        text = " ".join((done.stdout + done.stderr).split())
        assert f"{drill.name} (by 7 offsets)" in text and f"{moved.name} (by 1 offset)" in text
        assert idle.name not in text


@pytest.mark.long
def test_share_group_that_has_consumed_locally_keeps_its_start_offset(trip, standby):
    trip.mirror(settings=FORWARD)
    moved, drill = Group(trip, "moved", True), Group(trip, "drill", True)
    ShareGroup(standby, moved.name, trip.topic).work(10)
    trip.stop()
    moved.commit(standby, 8)
    drill.commit(standby, 9)
    runs = start_with_consent(trip)
    drill.wait(standby, 2)
    assert moved.offset(standby) == 8
    for done in runs:
        text = " ".join((done.stdout + done.stderr).split())
        assert f"again: {drill.name} (by 7 offsets)." in text and moved.name not in text, text


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_consumer_that_returns_right_after_a_backfill_repeats_no_record(trip, standby, protocol):
    trip.mirror(settings=FORWARD)
    group = Group(trip, "moved")
    group.commit(standby, 10)
    trip.stop()
    trip.write(standby, 5)
    group.commit(standby, 14)
    trip.complete("--shift-offsets")
    unread = [it.key.decode() for it in trip.remembered if it.offset >= 14]
    settings = {"group.protocol": protocol}
    with contextlib.closing(confluent.consumer(standby, group.name, **settings)) as member:
        member.subscribe([trip.topic])
        assert list(confluent.consume(member, len(unread), 60)) == unread


@pytest.mark.parametrize("is_share", KINDS)
def test_backfill_leaves_copies_alone_and_asks_if_both_clusters_have_commits(trip, is_share):
    trip.mirror(settings=OFTEN)
    stayed, moved, both = groups = [Group(trip, it, is_share) for it in ("stays", "moves", "both")]
    trip.stop()
    trip.write(trip.standby, 5)
    for group in stayed, both:
        group.commit(trip.kafka, 9)
    for group in moved, both:
        group.commit(trip.standby, 6)
    refused = trip.push(code=REFUSED, conflicts=[both.name])
    assert codes(refused) == ["groups-worked-on-both"] and trip.ends() == [10]
    (conflict,) = refused["offsetConflicts"]
    assert [conflict[it]["repeated"] for it in ("kafka", "standby")] == [0, 3]
    trip.push("--offsets", "kafka", conflicts=[both.name])
    assert [it.offset(trip.kafka) for it in groups] == [9, 6, 9]
    trip.push("--offsets", "standby", conflicts=[both.name])
    assert [it.offset(trip.kafka) for it in groups] == [9, 6, 6]

    # Neither the tool's own commits nor a group that reads the backfilled records are a conflict.
    stayed.commit(trip.kafka, 14)
    moved.commit(trip.standby, 13)
    trip.complete()
    assert [it.offset(trip.kafka) for it in groups] == [14, 13, 6]


@pytest.mark.long
def test_choice_of_kafkas_offset_holds_in_a_second_run(trip, standby):
    trip.mirror(settings=OFTEN)
    group = Group(trip, "both", is_share=True)
    trip.stop()
    trip.write(trip.kafka, 8)
    trip.write(standby, 5)
    group.commit(trip.kafka, 12)
    group.commit(standby, 16)
    for run in trip.push, trip.complete:
        run("--offsets", "kafka", "--export", trip.file, conflicts=[group.name])
        assert group.offset(trip.kafka) == 12


def process(trip, cluster, group, offset):
    """Commits the group's offset in a transaction, as an exactly-once application does."""
    client = transactions.producer(cluster, group)
    client.begin_transaction()
    transactions.send_offset(client, cluster, group, trip.topic, offset)
    client.commit_transaction(30)
    harness.eventually(lambda: trip.position(group, cluster).offset == offset)


@pytest.mark.long
def test_offsets_of_a_transaction_at_kafka_are_a_conflict_only_if_it_has_committed(trip, standby):
    trip.mirror(settings={**OFTEN, "mirror.groups.sync.after.records": "false"})
    aborted, committed = (Group(trip, it) for it in ("aborted", "committed"))
    # The copies on the standby fall behind, as they do in the last second before an outage.
    trip.cli.must(*trip.selection(), "--pause")
    trip.cli.wait_state(trip.topic, trip.topic, "PAUSED")
    aborted.commit(trip.kafka, 3)
    trip.stop()
    trip.write(standby, 5)
    client = transactions.producer(trip.kafka, aborted.name)
    client.begin_transaction()
    transactions.send_offset(client, trip.kafka, aborted.name, trip.topic, 9)
    client.abort_transaction(30)
    process(trip, trip.kafka, committed.name, 9)
    for group in aborted, committed:
        group.commit(standby, 6)
    refused = trip.push(code=REFUSED, conflicts=[aborted.name, committed.name])
    assert [it["group"] for it in refused["offsetConflicts"]] == [committed.name]


@pytest.mark.parametrize(("stray_records", "processed"), [
    (0, 13), pytest.param(1, 13, marks=pytest.mark.long),
    pytest.param(1, 10, marks=pytest.mark.long)])
def test_transactional_group_that_went_on_with_kafka_keeps_its_offset_there(
        trip, standby, stray_records, processed):
    trip.mirror(settings=FORWARD)
    group = f"{trip.topic}-processor"
    process(trip, standby, group, 10)
    trip.stop()
    trip.write(standby, stray_records)
    trip.write(trip.kafka, 5)
    process(trip, trip.kafka, group, processed)
    done = trip.fail_back("--quiet-period", "200ms", "--export", trip.file)
    assert trip.position(group).offset == processed
    assert trip.ends() == [15 + stray_records]
    assert ("Nobody has used the standby" in done.stdout) == (stray_records == 0)
    assert trip.file.exists() == (stray_records > 0)
    trip.assert_mirroring()


@pytest.mark.long
def test_copied_offset_replaces_one_that_kafka_has_lost_or_cannot_serve(trip):
    trip.mirror(settings=OFTEN)
    deleted, beyond = Group(trip, "deleted"), Group(trip, "beyond")
    trip.stop()
    trip.write(trip.standby, 5)
    admin = harness.admin(trip.kafka.bootstrap)
    admin.delete_consumer_groups([deleted.name])[deleted.name].result(30)
    beyond.commit(trip.kafka, 13)
    trip.complete()
    assert [it.offset(trip.kafka) for it in (deleted, beyond)] == [2, 2]


@pytest.mark.long
@pytest.mark.parametrize("is_share", [False, True])
def test_forgotten_offset_is_restored_also_at_the_start_of_the_standbys_log(trip, is_share):
    trip.mirror(settings=OFTEN)
    group = Group(trip, "purged", is_share)
    delete_records(trip.kafka, trip.topic, 2)
    harness.eventually(lambda: trip.read(trip.standby)[0].offset == 2)
    trip.stop()
    group.commit(trip.kafka, 0)
    assert group.name in notes(trip.complete())["groups-restored"]
    assert group.offset(trip.kafka) == 2


@pytest.mark.long
def test_group_that_runs_on_kafka_and_never_moved_holds_back_no_backfill(trip):
    trip.mirror(settings=OFTEN)
    group = Group(trip, "stays")
    trip.stop()
    trip.write(trip.standby, 5)
    with contextlib.closing(confluent.consumer(trip.kafka, group.name)) as member:
        member.subscribe([trip.topic])
        confluent.consume(member, 8)
        member.commit(asynchronous=False)
        assert group.name in str(trip.complete("--timeout", "30s")["notes"])
    assert group.offset(trip.kafka) == 10
