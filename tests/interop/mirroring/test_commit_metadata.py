"""A commit is its offset and its metadata. Both are copied from a real Kafka and back, and the
metadata is removed wherever it could come to describe other records."""

import base64
import contextlib
import struct

import harness
import pytest
from harness.clusters.topics import delete_records
from harness.mirroring.commits import (
    BACKLOG,
    OFTEN,
    commit,
    committed,
    end_throttle,
    start_lagging_mirror,
    wait_committed,
    write_backlog,
)
from harness.mirroring.mirrors import assert_drain_waits
from harness.standby.backfill import DRAIN, RoundTrip

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

# What Kafka Streams commits: a version and its stream time.
STREAM_TIME = base64.b64encode(struct.pack(">bq", 2, 1_700_000_000_000)).decode()
METADATA_BYTES_MAX = 100


@pytest.fixture(scope="module")
def standby():
    overrides = {"offset.metadata.max.bytes": METADATA_BYTES_MAX}
    with harness.Heliograph(nodes=1, overrides=overrides) as cluster:
        yield cluster


@pytest.fixture
def trip(source, standby, unique, tmp_path):
    with contextlib.closing(RoundTrip(source, standby, unique("whole"), tmp_path)) as trip:
        yield trip


@pytest.mark.parametrize("waits_for_records",
                         ["false", pytest.param("true", marks=pytest.mark.long)])
def test_drain_copies_a_commit_whose_metadata_alone_has_changed(trip, waits_for_records):
    topic = trip.topic
    trip.mirror(settings={**OFTEN, "mirror.groups.sync.after.records": waits_for_records})
    commit(trip.kafka, topic, topic, 2, "3")
    wait_committed(trip.standby, topic, topic, 2, "3")
    commit(trip.kafka, topic, topic, 2, "3-9")
    trip.must("--stop", *DRAIN)
    assert committed(trip.standby, topic, topic) == (2, "3-9")


def test_failover_of_a_lagging_mirror_keeps_no_metadata_about_uncopied_records(trip):
    topic = trip.topic
    write_backlog(trip)
    end = start_lagging_mirror(trip)
    inside, beyond, streams = (f"{topic}-{name}" for name in ("inside", "beyond", "streams"))
    commit(trip.kafka, inside, topic, 2, "3-199")
    commit(trip.kafka, beyond, topic, BACKLOG - 10, "191-199")
    commit(trip.kafka, streams, topic, 2, STREAM_TIME)
    # Whoever could read the metadata now could also store it where the stop does not remove it.
    wait_committed(trip.standby, inside, topic, 2, "")
    wait_committed(trip.standby, streams, topic, 2, STREAM_TIME)
    wait_committed(trip.standby, beyond, topic, end, "")
    trip.must("--stop", "--wait")
    assert committed(trip.standby, inside, topic) == (2, "")
    assert committed(trip.standby, streams, topic) == (2, STREAM_TIME)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"mirror.writes": "forward"}], ids=["copy", "forward"])
def test_metadata_is_served_only_once_its_records_have_been_copied(trip, settings):
    topic = trip.topic
    write_backlog(trip)
    start_lagging_mirror(trip, settings)
    commit(trip.kafka, topic, topic, 2, "3-199")
    wait_committed(trip.standby, topic, topic, 2, "")
    end_throttle(trip)
    wait_committed(trip.standby, topic, topic, 2, "3-199")
    trip.must("--stop", *DRAIN)
    assert committed(trip.standby, topic, topic) == (2, "3-199")


@pytest.mark.long
def test_commit_before_the_start_of_a_late_copy_has_no_metadata(trip):
    topic = trip.topic
    trip.partitions = 1
    harness.create_topic(trip.kafka, topic, 1)
    trip.write(trip.kafka, 10)
    commit(trip.kafka, topic, topic, 2, "3-9")
    trip.cli.create(topic, trip.kafka.bootstrap, **OFTEN)
    trip.must("--start", "--from", "latest", "--wait")
    wait_committed(trip.standby, topic, topic, 10, "")


@pytest.mark.long
def test_commit_that_is_raised_to_the_log_start_has_no_metadata(trip):
    topic = trip.topic
    trip.mirror(settings=OFTEN)
    commit(trip.kafka, topic, topic, 2, "3-9")
    wait_committed(trip.standby, topic, topic, 2, "3-9")
    trip.stop()
    assert delete_records(trip.standby, topic, 5) == 5
    assert committed(trip.standby, topic, topic) == (5, "")


@pytest.mark.long
def test_metadata_that_is_too_large_is_named_by_a_drain_and_its_offset_is_copied(trip):
    topic = trip.topic
    trip.mirror(settings=OFTEN)
    commit(trip.kafka, topic, topic, 2, "x" * (METADATA_BYTES_MAX + 1))
    assert_drain_waits(trip.cli, "raise offset.metadata.max.bytes", *trip.selection(), *DRAIN)
    assert committed(trip.standby, topic, topic) == (2, "")
    commit(trip.kafka, topic, topic, 2, "x" * METADATA_BYTES_MAX)
    trip.must("--stop", *DRAIN)
    assert committed(trip.standby, topic, topic) == (2, "x" * METADATA_BYTES_MAX)


@pytest.mark.long
def test_failback_moves_a_group_that_has_changed_only_its_metadata(trip):
    topic = trip.topic
    trip.mirror(settings=OFTEN)
    commit(trip.kafka, topic, topic, 2, "3")
    wait_committed(trip.standby, topic, topic, 2, "3")
    trip.stop()
    commit(trip.standby, topic, topic, 2, "3-9")
    trip.complete()
    assert committed(trip.kafka, topic, topic) == (2, "3-9")
    wait_committed(trip.standby, topic, topic, 2, "3-9")


@pytest.mark.long
def test_failback_with_new_offsets_keeps_metadata_only_where_it_stays_valid(trip):
    topic = trip.topic
    trip.fail_over(settings=OFTEN)
    trip.write(trip.standby, 5)
    # The stop's control record at offset 10 gets no filler, so the new records shift by one.
    before, behind, streams = (f"{topic}-{name}" for name in ("before", "behind", "streams"))
    commit(trip.standby, before, topic, 8, "+1 +3")
    commit(trip.standby, behind, topic, 12, "+1 +3")
    commit(trip.standby, streams, topic, 8, STREAM_TIME)
    trip.complete("--shift-offsets")
    expected = {before: (8, ""), behind: (11, "+1 +3"), streams: (8, STREAM_TIME)}
    for group, position in expected.items():
        assert committed(trip.kafka, group, topic) == position
        wait_committed(trip.standby, group, topic, *position)
