"""Whole failbacks to a real Kafka that is lost again, has lost data, or is behind a slow link.

Unless a test says otherwise, the history has the offsets 0 to 9, and the stop's control record 10.
"""

import contextlib
import json
import shutil
import subprocess
import time

import harness
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from harness.clients import confluent, transactions
from harness.clusters import segments
from harness.clusters.topics import alter
from harness.hosts.distance import DistantKafka
from harness.hosts.relay import PRODUCE, HoldingRelay
from harness.mirroring.mirrors import wait_equal
from harness.protocol import batches, wire
from harness.standby.backfill import (
    RoundTrip,
    assert_ends,
    exported,
    lost_in_a_power_cut,
    notes,
    output,
)
from harness.standby.forwarding import FEW_PARTITIONS, KAFKA_SETTINGS

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(400)]

PROMPTLY = ("--quiet-period", "200ms")
OFTEN = {"mirror.groups.sync.interval.ms": 100}
STANDBY_SETTINGS = {**FEW_PARTITIONS, "mirror.topic.num.partitions": 2,
                    "group.initial.rebalance.delay.ms": 0,
                    "mirror.replication.throttled.rate": 1_000_000}


@pytest.fixture
def standby():
    with harness.Heliograph(1, STANDBY_SETTINGS) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def fragile():
    """A Kafka that tests may kill and damage."""
    with harness.Kafka(overrides=KAFKA_SETTINGS) as kafka:
        yield kafka


@pytest.fixture
def round_trip(unique, tmp_path):
    return lambda *clusters: contextlib.closing(RoundTrip(*clusters, unique("home"), tmp_path))


@pytest.fixture
def trip(fragile, standby, round_trip):
    fragile.restart()
    with round_trip(fragile, standby) as trip:
        yield trip


def contents(records):
    """The records without their offsets, which a failback may change."""
    return [record._replace(offset=0) for record in records]


def unread(trip, cluster):
    """The keys that each group has yet to read in partition 0."""
    records = [record for record in trip.read(cluster) if record.partition == 0]
    offsets = {group: trip.position(group, cluster).offset for group in trip.groups}
    assert all(offset >= 0 for offset in offsets.values()), offsets
    return {group: [record.key for record in records if record.offset >= offset]
            for group, offset in offsets.items()}


class Acknowledged:
    """The records and positions that the standby has now, apart from Kafka's `own` records."""

    def __init__(self, trip, own=()):
        self.trip, self.own = trip, contents(own)
        self.records, self.unread = self.read(trip.standby), unread(trip, trip.standby)

    def read(self, cluster):
        return [it for it in contents(self.trip.read(cluster)) if it not in self.own]

    def assert_kept(self, *clusters):
        for cluster in clusters:
            found = self.read(cluster)
            assert [it.key for it in found] == [it.key for it in self.records], cluster.name
            assert found == self.records, cluster.name
            assert unread(self.trip, cluster) == self.unread, cluster.name


def plan(trip):
    return " ".join(trip.fail_back("--dry-run").stdout.split())


def fail_back(trip, *options):
    done = trip.fail_back("--json", "--export", trip.file, *PROMPTLY, *options, timeout=300)
    print(done.stderr)
    return json.loads(done.stdout)


def assert_fails_back(trip, own=()):
    """Both clusters end with the standby's records and positions, and with Kafka's `own`."""
    acknowledged = Acknowledged(trip, own)
    report = fail_back(trip)
    acknowledged.assert_kept(trip.kafka, trip.standby)
    assert (exported(trip.file, trip.topic) if trip.file.exists() else []) == list(own)
    trip.assert_mirroring()
    wait_equal(trip.kafka, trip.standby, trip.topic, trip.partitions)
    return report


def cut_link(trip):
    trip.standby.chaos("cut", from_=f"mirror:{trip.topic}", to="source", reset=True)


def fail_over_again(trip):
    command = trip.cli.standby_command("failover", trip.topic, "--yes", "--force")
    subprocess.run(command, check=True, timeout=120)


def write_during_outage(trip, partitions):
    """Kafka has records of its own, so offsets shift. The mirror is throttled, so it takes seconds
    to fetch the outage's records back from Kafka."""
    trip.fail_over(partitions)
    alter(trip.standby, trip.topic, mirror_replication_throttled_replicas="*")
    trip.write(trip.kafka, 5)
    trip.transact(3)
    trip.write(trip.standby, 300, size=10_000)
    trip.place_groups([12, 200, 323])
    return Acknowledged(trip, [it for it in trip.read(trip.kafka) if it.offset >= 10])


def fail_back_until(trip, phase):
    run = trip.spawn_failback("--json-phases", *PROMPTLY)
    run.wait_output(f'"{phase}"', 120, interval=0.002, may_end=True)
    return run


def fail_back_until_mirroring(trip):
    run = fail_back_until(trip, "resuming")
    trip.cli.wait_state(trip.topic, trip.topic, "MIRRORING")
    return run


@pytest.mark.promise_acknowledged_is_kept
def test_standby_has_every_record_and_position_as_soon_as_it_mirrors_again(
        source, standby, round_trip):
    with round_trip(source, standby) as trip:
        acknowledged = write_during_outage(trip, 1)
        fail_back_until_mirroring(trip).kill()
        cut_link(trip)
        trip.must("--stop", "--wait")
        acknowledged.assert_kept(standby)


@pytest.mark.long
@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("phase", ["copying", "draining", "moving-groups", "swapping", "resuming"])
def test_failover_in_any_phase_loses_nothing_and_the_next_failback_doubles_nothing(trip, phase):
    acknowledged = write_during_outage(trip, 2)
    fail_back_until(trip, phase).kill()
    cut_link(trip)
    fail_over_again(trip)
    acknowledged.assert_kept(trip.standby)

    trip.write(trip.standby, 3)
    acknowledged = Acknowledged(trip, acknowledged.own)
    trip.standby.chaos("undo-all")
    fail_back(trip)
    acknowledged.assert_kept(trip.kafka, trip.standby)
    harness.eventually(
        lambda: len(segments.find(trip.standby.data(), f"{trip.topic}*")) == trip.partitions,
        what="one directory for each partition")


@pytest.mark.long
@pytest.mark.promise_acknowledged_is_kept
def test_three_brokers_keep_everything_if_kafka_and_then_a_leader_are_lost(round_trip):
    replicated = {"min.insync.replicas": 2}
    with (harness.Kafka(3, replicated) as kafka,
          harness.Heliograph(3, STANDBY_SETTINGS | replicated) as standby,
          round_trip(kafka, standby) as trip):
        acknowledged = write_during_outage(trip, 3)
        fail_back_until_mirroring(trip)
        kafka.kill()
        fail_over_again(trip)
        acknowledged.assert_kept(standby)
        standby.chaos("crash", node=harness.leader(standby, trip.topic))
        acknowledged.assert_kept(standby)
        trip.write(standby, 1)


@contextlib.contextmanager
def undone_by_a_restore(trip):
    """Kafka is restored after the block, from a snapshot that was taken before it."""
    kafka, snapshot = trip.kafka, trip.directory / "snapshot"
    kafka.stop_node(1)
    # Unlike Python, cp keeps the index files sparse.
    subprocess.run(["cp", "-a", kafka.data(), snapshot], check=True)
    kafka.restart()
    yield
    kafka.kill()
    shutil.rmtree(kafka.data())
    shutil.move(snapshot, kafka.data())
    kafka.restart()


@pytest.mark.long
def test_transaction_that_kafka_has_lost_below_its_log_start_blocks_nothing(trip):
    trip.mirror()
    with undone_by_a_restore(trip):
        trip.begin(trip.kafka).commit_transaction(30)
        trip.wait_stable(trip.kafka)
        trip.stop()
    trip.write(trip.standby, 5)
    written = contents(trip.read(trip.standby)[-5:])
    # The logs seem equal up to offset 13, where only the standby has the transaction's marker.
    trip.write(trip.kafka, 3)
    admin = AdminClient({"bootstrap.servers": trip.kafka.bootstrap})
    for deletion in admin.delete_records([TopicPartition(trip.topic, 0, 13)]).values():
        deletion.result()
    run = trip.spawn_failback(*PROMPTLY)
    assert run.child.wait(200) == 0, output(run)
    assert contents(trip.read(trip.standby)[-5:]) == written


@pytest.mark.long
def test_old_timestamps_of_backfilled_records_raise_no_alarm_about_tombstones(trip):
    trip.mirror(**{"cleanup.policy": "compact", "delete.retention.ms": 60_000})
    trip.stop()
    trip.write(trip.standby, 5)
    time.sleep(62)  # The outage must last longer than delete.retention.ms.
    trip.push()
    run = trip.spawn_failback(*PROMPTLY)
    assert run.child.wait(200) == 0, output(run)
    command = trip.cli.standby_command("status", trip.topic)
    status = " ".join(subprocess.run(command, capture_output=True, text=True).stdout.split())
    assert "READY" in status and "deleted keys" not in status, status


def last_epoch_on_kafka(trip):
    return segments.replicas(trip.kafka.data(), trip.topic, 0)[0][-1].leader_epoch


@pytest.mark.long
@pytest.mark.parametrize("own", [10, 50])
def test_records_in_a_leader_epoch_that_kafka_has_used_again_are_told_apart(trip, own):
    trip.mirror()
    with undone_by_a_restore(trip):
        for _ in range(5):
            trip.write(trip.kafka, 10)
        trip.stop()
        epoch = last_epoch_on_kafka(trip)
    trip.write(trip.kafka, own)
    assert last_epoch_on_kafka(trip) == epoch
    trip.place_groups([15, 60])
    preview = trip.push("--dry-run")
    assert (preview["recordsToCopy"], preview["recordsOnlyOnKafka"]) == (50, own)
    assert_fails_back(trip, trip.read(trip.kafka)[10:])


@pytest.mark.long
@pytest.mark.parametrize(("lost_records", "options", "expected"), [
    (50, [], 100), (0, [], 100), (0, ["--offsets", "kafka"], 50)],
    ids=["records-too", "only-the-commit", "unless-declined"])
def test_idle_group_keeps_the_offset_that_kafka_has_lost(trip, lost_records, options, expected):
    group = f"{trip.topic}-idle"
    trip.mirror(history=100 - lost_records, settings=OFTEN)
    confluent.commit(trip.kafka, group, trip.topic, [50])
    with undone_by_a_restore(trip):
        trip.write(trip.kafka, lost_records)
        confluent.commit(trip.kafka, group, trip.topic, [100])
        harness.eventually(lambda: trip.position(group, trip.standby).offset == 100, 90)
        trip.stop()
    assert trip.position(group).offset == 50
    announced = plan(trip)
    fail_back(trip, *options)
    assert [trip.position(group, it).offset for it in (trip.kafka, trip.standby)] == [expected] * 2
    assert group in announced and "--offsets kafka" in announced


@pytest.mark.long
@pytest.mark.parametrize("own", [0, 4], ids=["lost", "overwritten"])
def test_records_that_kafka_loses_between_two_runs_are_copied_again(trip, own):
    trip.fail_over()
    trip.write(trip.standby, 6)
    trip.push()
    with lost_in_a_power_cut(trip):
        trip.write(trip.standby, 4)
        trip.place_groups([19, 21])
        trip.push()
    trip.kafka.restart()
    trip.write(trip.kafka, own)
    assert_fails_back(trip, trip.read(trip.kafka)[16:])


@pytest.mark.long
def test_java_consumer_on_the_standby_does_not_seek_back_after_a_failback(trip):
    """It validates the leader epoch of its commit, and Kafka's restart has begun a new epoch."""
    trip.fail_over(settings={"mirror.writes": "forward"})
    trip.kafka.stop_node(1)
    trip.kafka.restart()
    trip.write(trip.standby, 10)
    trip.place_groups([16])
    ((group, keys),) = unread(trip, trip.standby).items()
    fail_back(trip)
    printed = harness.tool(
        "consumer.ConsoleConsumer", "--bootstrap-server", trip.standby.bootstrap,
        "--topic", trip.topic, "--group", group, "--max-messages", len(keys),
        "--formatter-property", "print.key=true", "--formatter-property", "print.value=false")
    assert printed.encode().split()[-len(keys):] == keys


@pytest.mark.long
def test_crash_of_kafka_that_loses_records_during_a_run_costs_at_most_a_retry(trip):
    trip.fail_over()
    trip.write(trip.standby, 6)
    trip.place_groups([13])
    with contextlib.closing(confluent.consumer(trip.standby, *trip.groups)) as member:
        member.subscribe([trip.topic])
        harness.eventually(lambda: (member.poll(0.1), member.assignment())[1])
        run = trip.spawn_failback(*PROMPTLY)
        run.wait_output("Stop your applications")
        with lost_in_a_power_cut(trip):
            trip.write(trip.standby, 4)
            harness.eventually(lambda: trip.ends() == [21], what="the backfill")
        acknowledged = Acknowledged(trip)
        trip.kafka.restart()
    if run.child.wait(120) != 0:
        fail_back(trip)
    acknowledged.assert_kept(trip.kafka, trip.standby)
    trip.assert_mirroring()


@pytest.mark.long
def test_forwarded_write_whose_response_was_lost_in_the_outage_is_stored_once(standby, round_trip):
    with DistantKafka(0, relay=HoldingRelay) as kafka, round_trip(kafka, standby) as trip:
        trip.mirror(settings={"bootstrap.servers": kafka.far, "mirror.writes": "forward"})
        producer = confluent.producer(standby, **{"enable.idempotence": True})
        trip.send(producer, 3)
        kafka.relay.hold(PRODUCE, 1)
        producer.produce(trip.topic, "value", "retried")
        request = kafka.relay.held.get(timeout=60)
        cut_link(trip)
        trip.must("--stop", "--wait")
        kafka.relay.deliver(request)
        kafka.relay.hang_up.set()
        trip.send(producer, 3)
        assert [trip.read(it)[13].key for it in (kafka, standby)] == [b"retried"] * 2
        trip.place_groups([13, trip.read(standby)[14].offset])
        standby.chaos("undo-all")
        assert_fails_back(trip)


def write_idempotently(trip, cluster, batch):
    with wire.Connection(cluster.bootstrap) as connection:
        assert batches.produce(connection, trip.topic, 0, batch)[0] == 0


@pytest.mark.long
def test_group_skips_no_retried_write_that_kafka_has_in_another_order(trip):
    trip.fail_over()
    retried = batches.batch([batches.record(0, b"retried")], producer=(77, 0, 0))
    write_idempotently(trip, trip.kafka, retried)
    trip.write(trip.standby, 1, key="other")
    write_idempotently(trip, trip.standby, retried)
    trip.place_groups([10, 12, 13])
    before, between, after = trip.groups
    announced = plan(trip)
    reported = notes(fail_back(trip))["groups-repeat-around-retries"]
    both = [b"retried", b"other"]
    for cluster in trip.kafka, trip.standby:
        assert [record.key for record in trip.read(cluster)[10:]] == both
        assert unread(trip, cluster) == {before: both, between: both, after: []}
    # Only this group reads a record again.
    assert [group for group in trip.groups if group in reported] == [between]
    assert between in announced


@pytest.mark.long
def test_retried_write_remains_the_last_value_of_its_key_in_a_compacted_topic(trip):
    trip.fail_over(**{"cleanup.policy": "compact"})
    retried = batches.batch([batches.record(0, b"key", b"last")], producer=(77, 0, 0))
    write_idempotently(trip, trip.kafka, retried)
    trip.write(trip.standby, 1, key="key")
    write_idempotently(trip, trip.standby, retried)
    fail_back(trip)
    assert [trip.read(it)[-1].value for it in (trip.kafka, trip.standby)] == [b"last"] * 2


@pytest.mark.long
@pytest.mark.parametrize("end", ["commit_transaction", "abort_transaction"])
def test_transaction_whose_marker_kafka_has_lost_is_named_and_then_aborted(trip, end):
    trip.mirror()
    producer = transactions.begin(transactions.producer(trip.kafka, trip.topic), "key", trip.topic)
    with lost_in_a_power_cut(trip):
        getattr(producer, end)(30)
        transactions.wait_until_complete(trip.kafka, trip.topic)
        trip.stop()
    trip.write(trip.standby, 5)
    trip.place_groups([10, 15])
    trip.kafka.restart()
    announced = notes(trip.push("--dry-run"))["hanging-transactions"]
    assert f"{trip.topic}-0" in announced and announced in plan(trip)
    assert trip.ends() == [11]
    reported = notes(assert_fails_back(trip))
    assert f"{trip.topic}-0" in reported["hanging-transactions-aborted"]
    disagree = "transactions-committed-only-on-standby" in reported
    assert disagree == (end == "commit_transaction")


@pytest.mark.long
def test_group_whose_transactional_commit_hangs_on_kafka_is_moved(trip):
    trip.fail_over()
    trip.write(trip.standby, 5)
    trip.place_groups([13])
    producer = transactions.producer(trip.kafka, trip.topic)
    producer.begin_transaction()
    transactions.send_offset(producer, trip.kafka, *trip.groups, trip.topic, 7)
    with lost_in_a_power_cut(trip, "__consumer_offsets"):
        producer.commit_transaction(30)
        transactions.wait_until_complete(trip.kafka, trip.topic)
    trip.kafka.restart()
    assert "__consumer_offsets" in notes(assert_fails_back(trip))["hanging-transactions-aborted"]


@pytest.mark.long
def test_running_transaction_is_not_aborted_and_its_other_outcome_is_reported(trip):
    trip.mirror()
    producer = trip.begin(trip.kafka)
    trip.stop()
    trip.write(trip.standby, 5)
    run = trip.spawn_failback(*PROMPTLY, "--json", "--export", trip.file)
    run.wait_output("transaction is open")
    producer.commit_transaction(30)
    assert_ends(run, 0)
    assert exported(trip.file, trip.topic) == trip.read(trip.kafka)[10:13]
    assert "transactions-committed-only-at-source" in notes(json.loads(run.tail(1)))


@pytest.mark.long
def test_many_partitions_with_large_batches_fail_back_over_a_slow_link(standby, round_trip):
    with DistantKafka() as kafka, round_trip(kafka, standby) as trip:
        trip.connect(kafka.far)
        trip.mirror(100, history=0, settings={"bootstrap.servers": kafka.far})
        trip.write(kafka, 1, size=900_000)
        trip.stop()
        trip.write(standby, 2)
        trip.remember()
        # Each connection carries 2 MB/s, so one would take 45 s for the partitions' last batches.
        kafka.relay.window = 160_000
        assert fail_back(trip)["recordsCopied"] == 200
        assert trip.ends() == [4] * 100
        trip.assert_equal()
