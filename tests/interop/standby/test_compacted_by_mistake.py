"""A failback saves the records that a real Kafka has compacted between two of its runs."""

import harness
import pytest
from harness.clusters.compaction import QUICK
from harness.clusters.topics import alter
from harness.standby.backfill import RoundTrip, exported

pytestmark = [pytest.mark.mirroring, pytest.mark.promise_acknowledged_is_kept, pytest.mark.long,
              pytest.mark.timeout(300)]

EAGER = {"cleanup_policy": "compact", "segment_ms": "100", "min_cleanable_dirty_ratio": "0"}
KEEP_SETTINGS = ("--differences", "settings=kafka")


@pytest.fixture(scope="module")
def clusters():
    with harness.Kafka(overrides=QUICK) as kafka, harness.Heliograph(1) as standby:
        yield kafka, standby


@pytest.fixture
def trip(clusters, unique, tmp_path):
    trip = RoundTrip(*clusters, unique("compacted"), tmp_path)
    yield trip
    trip.close()


def compact_on_kafka(trip):
    """The standby's records keep coming, because only a new segment lets Kafka compact."""
    def is_compacted():
        trip.write(trip.standby, 1)
        trip.push("--export", trip.file)
        return sum(record.key == b"same" for record in trip.read(trip.kafka)) == 1
    harness.eventually(is_compacted, 60, "a compaction")


def compact_by_mistake(trip, **own_settings):
    """Compacts what an earlier run has copied, and puts the topic's settings back."""
    trip.push("--export", trip.file)
    alter(trip.kafka, trip.topic, segment_ms="100")
    trip.write(trip.standby, 1)
    trip.push("--export", trip.file)

    alter(trip.kafka, trip.topic, **EAGER, min_compaction_lag_ms="0")
    harness.eventually(lambda: sum(it.key == b"same" for it in trip.read(trip.kafka)) == 1, 60)
    alter(trip.kafka, trip.topic, **{"cleanup_policy": "delete", **own_settings})


def discarded(trip):
    files = trip.standby.directory.glob("only-on-standby-*.jsonl")
    return [record for file in files for record in exported(file, trip.topic)]


def assert_only_compacted_records_are_saved(trip):
    done = trip.complete("--export", trip.directory / "again.jsonl", *KEEP_SETTINGS)

    overwritten = [record for record in trip.remembered if record.key == b"same"][:-1]
    assert len(overwritten) == 99 and discarded(trip) == overwritten, done
    kept = {record.value for record in [*trip.read(trip.kafka), *overwritten]}
    assert {record.value for record in trip.remembered} <= kept
    trip.assert_mirroring()


@pytest.mark.parametrize("only_on_kafka", [0, 3], ids=["equal-offsets", "shifted-offsets"])
def test_records_that_kafka_has_compacted_by_mistake_are_saved(trip, only_on_kafka):
    trip.fail_over(history=1)
    trip.write(trip.kafka, only_on_kafka)
    trip.transact(3)
    trip.write(trip.standby, 100, key="same")

    compact_by_mistake(trip)

    assert_only_compacted_records_are_saved(trip)


def test_records_that_kafka_has_compacted_within_the_standbys_lag_are_saved(trip):
    trip.fail_over(history=1, **{"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"})
    trip.write(trip.standby, 100, key="same")

    compact_by_mistake(trip, cleanup_policy="compact", min_compaction_lag_ms="3600000")

    assert_only_compacted_records_are_saved(trip)


@pytest.mark.parametrize("lag_ms", ["0", "1000"])
def test_compaction_that_both_clusters_allow_needs_no_consent(trip, lag_ms):
    trip.fail_over(history=1, **{"cleanup.policy": "compact", "min.compaction.lag.ms": lag_ms})
    trip.write(trip.standby, 100, key="same")
    alter(trip.kafka, trip.topic, **EAGER)
    compact_on_kafka(trip)

    trip.complete(*KEEP_SETTINGS)

    assert discarded(trip) == []
    trip.assert_mirroring()


def test_start_of_the_mirror_needs_consent_for_copied_records_that_kafka_has_compacted(trip):
    trip.fail_over(history=1)
    trip.write(trip.standby, 100, key="same")
    compact_by_mistake(trip)

    refused = trip.cli.run(*trip.selection(), "--start")

    assert refused.returncode == 1 and "--discard-local-records" in refused.stderr, refused
    assert len(trip.read(trip.standby)) == 102
