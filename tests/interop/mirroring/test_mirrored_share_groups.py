"""The start offsets of share groups: copied from a real Kafka, drained and failed back."""

import harness
import pytest
from harness.clients import confluent
from harness.clients.queues import configure
from harness.clusters import servers
from harness.mirroring.mirrors import assert_drain_waits
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.standby.backfill import DRAIN, REFUSED, RoundTrip, codes

pytestmark = pytest.mark.mirroring


@pytest.fixture(scope="module")
def standby():
    # Periodic syncs also fall between a drain's last sync and its summary.
    overrides = {**QUICK, "mirror.metadata.refresh.interval.ms": 100}
    with harness.Heliograph(nodes=3, overrides=overrides) as cluster:
        yield cluster


@pytest.fixture
def trip(source, standby, unique, tmp_path):
    trip = RoundTrip(source, standby, unique("jobs"), tmp_path)
    trip.mirror(settings={"mirror.groups.sync.interval.ms": 100})
    return trip


def groups(trip, suffix=""):
    return [ShareGroup(it, trip.topic + suffix, trip.topic) for it in (trip.kafka, trip.standby)]


def test_start_offsets_follow_the_source_and_a_drain_waits_only_for_readers(trip):
    on_kafka, on_standby = groups(trip)
    for offset, copied in (7, 7), (3, 3), (99, 10):
        assert on_kafka.alter(offset) == 0
        on_standby.wait_start(copied)
    assert on_standby.idle_heartbeat(0) != 0, "a copied group takes no members"
    assert on_kafka.alter(5) == 0
    on_standby.wait_start(5)
    with ShareGroup(trip.kafka, "unrelated", "other").member():
        with on_kafka.member():
            message = assert_drain_waits(trip.cli, "members", *trip.selection(), *DRAIN)
            assert "unrelated" not in message
        assert on_kafka.alter(6) == 0
        trip.must("--stop", *DRAIN)
    assert on_standby.start() == 6


def test_drain_asks_about_a_deleted_group_and_can_remove_its_start_offset(trip):
    on_kafka, on_standby = groups(trip)
    other_on_kafka, other_on_standby = groups(trip, "-kept")
    assert (on_kafka.alter(7), other_on_kafka.alter(3)) == (0, 0)
    on_standby.wait_start(7)
    assert on_kafka.delete() == 0

    asked = trip.cli.run(*trip.selection(), "--stop", *DRAIN)
    assert asked.returncode != 0 and "--deletions" in asked.stderr
    assert other_on_kafka.name not in asked.stderr
    trip.must("--stop", *DRAIN, "--deletions", "apply")
    assert (on_standby.start(), other_on_standby.start()) == (-1, 3)


def test_group_without_a_start_offset_keeps_its_backlog_and_differences_are_named(trip):
    def is_named():
        found = trip.cli.status(trip.topic).stdout
        return "would get other records" in found and on_standby.name in found

    on_kafka, on_standby = groups(trip, "-new")
    configure(trip.kafka, on_kafka.name, isolation_level="read_committed")
    servers.run("kafka-configs", "--bootstrap-server", trip.standby.bootstrap, "--alter",
                "--group", on_standby.name, "--add-config",
                "share.isolation.level=read_uncommitted")
    with on_kafka.member():
        harness.eventually(is_named)
    done = trip.cli.run(*trip.selection(), "--stop", *DRAIN)
    summary = " ".join((done.stdout + done.stderr).split())
    difference = "share.isolation.level is read_uncommitted on the destination"
    assert f"{on_standby.name}: {difference}" in summary
    with on_standby.member():
        harness.eventually(lambda: on_standby.fetch() or on_standby.start() >= 0)
    assert on_standby.start() == 0


def test_group_whose_id_is_taken_locally_is_reported_with_the_remedy(trip):
    on_kafka, on_standby = groups(trip)
    confluent.commit(trip.standby, on_standby.name, trip.topic, [1])
    assert on_kafka.alter(3) == 0
    harness.eventually(lambda: "another type has this id" in " ".join(
        trip.cli.run("--describe", "--mirror", trip.topic).stderr.split()))


def test_start_offset_beyond_the_copy_is_lowered_only_by_a_stop(trip):
    _, on_standby = groups(trip)
    assert on_standby.alter(15) == 0
    for node in 1, 2:
        trip.standby.chaos("move-leader", topic=trip.topic, partition=0, node=node)
        on_standby.fetch()
    assert on_standby.start() == 15
    trip.stop()
    harness.eventually(lambda: on_standby.fetch() or 10 <= on_standby.start() < 15)


def test_failback_lowers_the_start_offset_with_the_truncation(trip):
    _, on_standby = groups(trip)
    trip.stop()
    trip.write(trip.standby, 5)
    assert (on_standby.alter(15), on_standby.start()) == (0, 15)
    trip.write(trip.kafka, 10)
    trip.must("--start", "--discard-local-records", "--wait")
    on_standby.wait_start(10)
    trip.stop()
    assert (on_standby.start(), on_standby.alter(18), on_standby.start()) == (10, 0, 18)


@pytest.mark.long
def test_queue_moves_to_the_standby_and_back_without_a_second_delivery(trip):
    on_kafka, on_standby = groups(trip)
    assert on_kafka.alter(0) == 0
    assert on_kafka.work(10) == list(range(10))
    assert on_kafka.start() < 10, "Kafka leaves out the last acknowledgement"
    trip.must("--stop", *DRAIN)
    trip.write(trip.standby, 5)
    offsets = [it.offset for it in trip.read(trip.standby)[10:]]
    assert on_standby.work(offsets[3])[:3] == offsets[:3]
    trip.complete()
    rest = [it.offset for it in trip.read(trip.kafka)[13:]]
    assert on_kafka.work(rest[-1] + 1) == rest


@pytest.mark.long
def test_failback_asks_about_a_group_that_was_deleted_on_the_standby(trip):
    on_kafka, on_standby = groups(trip)
    assert on_kafka.alter(7) == 0
    on_standby.wait_start(7)
    trip.stop()
    trip.write(trip.standby, 5)
    never_copied, _ = groups(trip, "-late")
    assert (never_copied.alter(3), on_standby.delete()) == (0, 0)

    report = trip.complete(code=REFUSED)
    assert codes(report) == ["differences-stay"]
    (difference,) = report["changes"]["groups"]
    assert f"{on_kafka.name} may have been deleted" in difference
    assert on_kafka.delete() == 0
    trip.complete()


@pytest.mark.long
def test_records_that_replace_accepted_ones_are_delivered(trip):
    _, on_standby = groups(trip)
    trip.stop()
    trip.write(trip.standby, 5)
    assert on_standby.alter(0) == 0
    assert len(on_standby.work(trip.read(trip.standby)[-1].offset + 1)) == 15
    trip.write(trip.kafka, 10)
    trip.must("--start", "--discard-local-records", "--wait")
    trip.stop()
    assert on_standby.work(20) == list(range(10, 20))


@pytest.mark.long
def test_new_record_at_the_source_does_not_rewind_a_finished_group(trip):
    on_kafka, on_standby = groups(trip)
    assert (on_kafka.alter(0), on_kafka.work(10)) == (0, list(range(10)))
    on_standby.wait_start(10)
    trip.write(trip.kafka, 1)
    source_witness, witness_here = groups(trip, "-witness")
    for offset in 1, 2:
        assert source_witness.alter(offset) == 0
        witness_here.wait_start(offset)
    assert on_kafka.start() < on_standby.start() == 10
    assert on_kafka.alter(0) == 0
    on_standby.wait_start(0)
