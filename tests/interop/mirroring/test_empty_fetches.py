"""A real Kafka answers a Fetch below its high watermark without records and without an error if a
remote read is too slow or above its quota, and if compaction has removed the last records."""

import contextlib
import json

import harness
import pytest
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
)
from harness.clusters import segments
from harness.clusters.tiered import TieredKafka
from harness.clusters.topics import delete_records
from harness.standby.backfill import RoundTrip, exported
from harness.standby.forwarding import KAFKA_SETTINGS

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(600)]

# A little more than one fetch of the tools.
RECORDS, SIZE = 10_000, 1000
LIMITS = {"slow-read": lambda kafka: kafka.set_speed(5_000_000),
          "quota": lambda kafka: kafka.set_quota(500_000)}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
              "allow.everyone.if.no.acl.found": "true"}


@pytest.fixture(scope="module")
def kafka():
    with TieredKafka({**KAFKA_SETTINGS, **AUTHORIZER}) as kafka:
        yield kafka


@pytest.fixture
def trip(kafka, single, unique, tmp_path):
    with contextlib.closing(RoundTrip(kafka, single, unique("tiered"), tmp_path)) as trip:
        yield trip
    lift_limits(kafka)


def lift_limits(kafka):
    kafka.set_speed(None)
    kafka.set_quota(None)


def verify(trip):
    return trip.cli.run(*trip.selection(), "--verify", "--complete", "--json", "--rate", 100,
                        "--mirror-config", trip.config, timeout=300)


def shows_reason(trip):
    return "tiered storage" in str(trip.cli.rows(trip.topic, trip.topic))


def wait_for_reason(trip):
    harness.eventually(lambda: shows_reason(trip), 40, "the reason")


@pytest.mark.parametrize("limit", LIMITS)
def test_failback_saves_every_record_of_a_limited_tier(trip, kafka, limit):
    trip.fail_over()
    trip.write(kafka, RECORDS, SIZE)
    own = trip.read(kafka)[10:]
    trip.write(trip.standby, 5)
    trip.place_groups([12])
    kafka.move_to_tier(trip.topic)
    LIMITS[limit](kafka)

    trip.remember()
    trip.fail_back("--export", trip.file, "--quiet-period", "200ms", timeout=500)
    lift_limits(kafka)
    saved = exported(trip.file, trip.topic) if trip.file.exists() else []
    assert len(saved) == RECORDS
    assert saved == own
    trip.assert_shifted(own)
    trip.assert_groups_resume()


@pytest.mark.parametrize("limit", LIMITS)
def test_exact_copy_of_a_limited_tier_is_equal(trip, kafka, limit):
    trip.mirror()
    trip.write(kafka, RECORDS, SIZE)
    trip.wait_copied()
    kafka.move_to_tier(trip.topic)
    LIMITS[limit](kafka)

    done = verify(trip)
    assert done.returncode == 0, done.stdout + done.stderr
    (row,) = json.loads(done.stdout)["partitions"]
    assert (row["result"], row["equal"]) == ("EQUAL", [{"first": 0, "last": RECORDS + 9}])


def test_verify_fails_with_the_reason_if_the_tier_returns_nothing(trip, kafka):
    trip.mirror()
    trip.wait_copied()
    kafka.move_to_tier(trip.topic)
    kafka.set_speed(1)

    done = verify(trip)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "remote.fetch.max.wait.ms" in done.stdout + done.stderr


def test_resumed_mirror_waits_with_the_reason_until_it_can_compare_the_logs(trip, kafka):
    trip.mirror()
    trip.wait_copied()
    trip.must("--pause")
    trip.cli.wait_state(trip.topic, trip.topic, "PAUSED")
    kafka.move_to_tier(trip.topic)
    trip.write(kafka, 5)
    kafka.set_speed(1)

    trip.must("--resume")
    wait_for_reason(trip)
    assert trip.cli.describe(trip.topic)[0]["destinationOffset"] == 10
    kafka.set_speed(None)
    trip.wait_copied()


def test_first_copy_shows_the_reason_and_asks_for_less_until_the_tier_responds(trip, kafka):
    trip.partitions = 1
    harness.create_topic(kafka, trip.topic, 1)
    trip.write(kafka, 1500, SIZE, **{"batch.size": 16384})
    kafka.move_to_tier(trip.topic)
    kafka.set_speed(1)

    trip.cli.create(trip.topic, kafka.bootstrap)
    trip.must("--start")
    wait_for_reason(trip)
    # Too slow for the default size of a mirror's fetches.
    kafka.set_speed(1_000_000)
    trip.wait_copied()
    harness.eventually(lambda: not shows_reason(trip), what="the end of the reason")


def remove_last_records(kafka, topic, first, gap=()):
    """Leaves the log as a cleaner may: without these records, and with an empty active segment."""
    kafka.stop_node(1)
    directory, = segments.directories(kafka.data(), topic, 0)
    batches = segments.read(directory)
    for file in directory.glob("0*"):
        file.unlink()
    kept = b"".join(batch.raw for batch in batches
                    if batch.base_offset < first and batch.base_offset not in gap)
    (directory / f"{0:020}.log").write_bytes(kept)
    (directory / f"{batches[-1].last_offset + 1:020}.log").touch()
    kafka.restart()


def deny_describe_configs(kafka, topic):
    rules = [(AclOperation.ALL, AclPermissionType.ALLOW),
             (AclOperation.DESCRIBE_CONFIGS, AclPermissionType.DENY)]
    acls = [AclBinding(ResourceType.TOPIC, topic, ResourcePatternType.LITERAL, "User:ANONYMOUS",
                       "*", *rule) for rule in rules]
    admin = harness.admin(kafka.bootstrap)
    for future in admin.create_acls(acls).values():
        future.result(20)


@pytest.mark.parametrize(("policy", "gap"), [("compact", 0), ("delete", 5), ("delete", 0)])
def test_export_ends_at_a_tail_that_compaction_has_removed(trip, kafka, policy, gap):
    trip.fail_over(**{"cleanup.policy": policy})
    for _ in range(3):
        trip.write(kafka, 5)
    own = trip.read(kafka)[10 + gap:20]
    # A gap shows that a topic with another policy was once compacted. Otherwise the export waits.
    remove_last_records(kafka, trip.topic, 20, gap=range(10, 10 + gap))
    harness.eventually(lambda: trip.ends() == [25], what="the old end of the log")

    trip.export(trip.file)
    assert exported(trip.file, trip.topic) == own


def test_mirror_resumes_at_a_compacted_tail_without_describe_configs(trip, kafka):
    trip.mirror(**{"cleanup.policy": "compact,delete"})
    trip.write(kafka, 5)
    trip.wait_copied()
    trip.must("--pause")
    trip.cli.wait_state(trip.topic, trip.topic, "PAUSED")
    remove_last_records(kafka, trip.topic, 10)
    harness.eventually(lambda: trip.ends() == [15], what="the old end of the log")
    deny_describe_configs(kafka, trip.topic)
    # A new record would end the tail. The log start, too, is copied only after the comparison.
    delete_records(kafka, trip.topic, 2)

    trip.must("--resume")
    earliest = {"auto.offset.reset": "earliest"}
    harness.eventually(lambda: trip.read(trip.standby, **earliest)[0].offset == 2, 40, "a fetch")
