"""`standby failback` and `standby export`, with a real Kafka that has returned.

Unless a test says otherwise, the history has the offsets 0 to 9, and the stop's control record 10.
"""

import contextlib
import json
import random
import signal
import subprocess
import time

import harness
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AclOperation, NewPartitions, ResourceType
from harness.clients import confluent, load
from harness.clusters.topics import alter, delete_records
from harness.hosts.relay import OFFSET_COMMIT, PRODUCE, WRITE_TXN_MARKERS, HoldingRelay
from harness.mirroring.mirrors import assert_refuses_writes, wait_equal
from harness.security.certificates import Issuer
from harness.security.secured_kafka import PERMISSIONS, SECRET, SecuredKafka, login
from harness.standby.backfill import (
    COPIED,
    REFUSED,
    RoundTrip,
    assert_ends,
    codes,
    details,
    exported,
    lost_in_a_power_cut,
    notes,
    promptly,
    total,
)

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

SLOWLY = ("--rate", 1)


@pytest.fixture(scope="module")
def standby():
    overrides = {"log.cleaner.backoff.ms": 100, "group.initial.rebalance.delay.ms": 0}
    with harness.Heliograph(nodes=3, overrides=overrides) as cluster:
        yield cluster


@pytest.fixture
def trip(source, standby, unique, tmp_path):
    with contextlib.closing(RoundTrip(source, standby, unique("back"), tmp_path)) as trip:
        yield trip


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    return Issuer(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def relay():
    with HoldingRelay() as relay:
        yield relay


@pytest.fixture(scope="module")
def secured(issuer, relay):
    with SecuredKafka(issuer, far=relay.address) as kafka:
        relay.target = kafka.secured["FAR"]
        yield kafka


@pytest.fixture
def rough(secured, standby, unique, tmp_path):
    """A round trip whose Kafka has ACLs and a relay, and may be killed."""
    secured.restart()
    with contextlib.closing(RoundTrip(secured, standby, unique("back"), tmp_path)) as trip:
        yield trip


def assert_cannot_become_standby(trip):
    before = trip.read(trip.standby)
    done = trip.cli.run(*trip.selection(), "--start", "--wait")
    assert done.returncode == 1 and "does not have" in " ".join(done.stderr.split()), done
    assert trip.read(trip.standby) == before


def kill_while_moving_groups(trip, relay):
    """Leaves the standby read-only, with its own log."""
    trip.connect(relay.address)
    relay.hold(OFFSET_COMMIT, 1)
    run = trip.spawn()
    relay.held.get(timeout=60)
    run.kill()


def test_records_and_groups_keep_their_offsets_around_interleaved_transactions(trip, standby):
    trip.fail_over(partitions=2)
    kept, dropped = trip.begin(standby), trip.begin(standby)
    trip.write(standby, 2)
    trip.send(kept, 2)
    kept.commit_transaction(30)
    trip.send(dropped, 2)
    dropped.abort_transaction(30)
    trip.wait_stable(standby)
    trip.place_groups([4, 12, 15, 25])

    preview = trip.push("--dry-run")
    assert trip.ends() == [10, 10] and trip.position(f"{trip.topic}-at-4").offset < 0
    assert_cannot_become_standby(trip)
    report = trip.complete()
    assert report["partitions"] == preview["partitions"]
    assert [total(report, it) for it in ("records", "fillers", "offsetsEqual")] == [14, 16, 2]
    trip.assert_equal()
    assert trip.read(trip.kafka, **{"isolation.level": "read_uncommitted"}) == trip.remembered
    trip.assert_groups_resume()
    assert_refuses_writes(standby, trip.topic)
    wait_equal(trip.kafka, standby, trip.topic, 2)


def test_records_that_only_kafka_has_are_saved_first_and_skipped_by_groups(trip, tmp_path):
    trip.fail_over()
    trip.write(trip.kafka, 50)
    own = trip.read(trip.kafka)[10:]
    trip.transact(3)
    trip.place_groups([10, 12, 16, 23])

    alone = tmp_path / "alone.jsonl"
    assert "Saved 50 records" in trip.export(alone)
    assert exported(alone, trip.topic) == own
    assert total(trip.push("--dry-run"), "recordsOnlyAtSource") == 50
    unsaved = trip.push("--export", tmp_path / "missing" / "saved.jsonl", code=1)
    assert codes(unsaved) == ["export-failed"] and unsaved["phase"] == "exporting"
    assert trip.ends() == [60]

    trip.remember()
    report = trip.push("--export", trip.file)
    assert "A consumer group skips those records" in str(report["notes"])
    (note,) = [it for it in report["notes"] if it["code"] == "source-records-stay"]
    assert {"topic": trip.topic, "partition": 0} in note["fields"]["partitions"]
    assert not total(report, "offsetsEqual")
    assert exported(trip.file, trip.topic) == own
    trip.assert_shifted(own)
    trip.assert_groups_resume()


@pytest.mark.long
@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_unusual_records_are_kept(trip, standby, codec):
    trip.fail_over()
    client = confluent.producer(standby, **{"compression.type": codec})
    now = int(time.time() * 1000)
    headers = [("twice", b"1"), ("twice", b"2"), ("null", None), ("", b""), ("größe", b"\xff")]
    for key in (None, b"", b"\0\xff"):
        for value in (None, b"", b"v" * 5000, random.randbytes(990_000)):
            client.produce(trip.topic, value, key, headers=headers if key else None,
                           timestamp=now - random.randrange(86_400_000))
    assert client.flush(60) == 0
    trip.remember()
    assert total(trip.push(), "records") == 12
    trip.assert_equal()


@pytest.mark.long
def test_batches_fit_the_topics_limit_even_if_a_record_does_so_only_compressed(trip, standby):
    trip.fail_over(**{"max.message.bytes": "3000"})
    trip.write(standby, 300, size=100, **{"batch.size": 2000})
    client = confluent.producer(standby, **{"compression.type": "zstd"})
    client.produce(trip.topic, b"v" * 500_000)
    assert client.flush(30) == 0
    trip.write(standby, 1)
    trip.remember()
    assert total(trip.push(), "records") == 302
    trip.assert_equal()


@pytest.mark.long
@pytest.mark.parametrize("history", [0, 10])
@pytest.mark.parametrize("aborts", [False, True])
def test_partition_without_visible_new_records_gets_fillers_only_if_a_client_wrote(
        trip, standby, history, aborts):
    trip.fail_over(history=history)
    if aborts:
        trip.begin(standby).abort_transaction(30)
        trip.wait_stable(standby)
    trip.place_groups([history + 4])
    trip.complete()
    assert trip.ends() == [history + 5 if aborts else history]
    trip.assert_groups_resume()
    trip.assert_mirroring()


@pytest.mark.long
@pytest.mark.parametrize("end", ["commit_transaction", "abort_transaction"])
def test_open_transaction_holds_back_later_records_and_the_drain(trip, standby, end):
    trip.fail_over()
    trip.write(standby, 2)
    client = trip.begin(standby, 2500)
    trip.write(standby, 2)
    report = trip.complete("--timeout", "2s", code=1)
    assert "open transactions" in str(report["errors"]) and not report["readOnly"]
    assert trip.ends() == [13]
    getattr(client, end)(30)
    trip.wait_stable(standby)
    trip.complete()
    trip.assert_equal()
    trip.assert_mirroring()


@pytest.mark.long
@pytest.mark.parametrize(("end", "saved"), [("commit_transaction", 3), ("abort_transaction", 0)])
def test_transaction_that_was_open_at_the_stop_is_awaited_on_kafka(trip, standby, end, saved):
    trip.mirror()
    client = trip.begin(trip.kafka)
    trip.stop()
    trip.write(standby, 5)
    trip.place_groups([16])
    run = trip.spawn("--export", trip.file)
    run.wait_output("transaction is open")
    assert trip.ends() == [13]
    getattr(client, end)(30)
    assert_ends(run, 0)
    own = exported(trip.file, trip.topic) if trip.file.exists() else []
    assert len(own) == saved
    trip.assert_shifted(own)
    trip.assert_groups_resume()
    trip.assert_mirroring()


@pytest.mark.long
def test_copy_that_ends_with_a_gap_is_backfilled(trip, source, standby):
    trip.mirror(settings={"mirror.deletion.delay.ms": 86_400_000})
    trip.must("--pause")
    trip.cli.wait_state(trip.topic, trip.topic, "PAUSED")
    trip.write(source, 5)
    assert delete_records(source, trip.topic, 15) == 15
    trip.must("--resume")
    trip.stop()
    trip.write(standby, 3)
    (row,) = trip.complete()["partitions"]
    records = trip.remembered
    assert [record.offset for record in records] == [*range(10), 16, 17, 18]
    assert row["offsetsEqual"], row
    assert trip.read(source, **{"auto.offset.reset": "earliest"}) == records[10:]


@pytest.mark.long
@pytest.mark.parametrize(("gap", "is_equal"), [(300, True), (12_000, False)])
def test_gaps_from_compaction_are_filled_unless_they_are_large(trip, standby, gap, is_equal):
    trip.fail_over(**{"cleanup.policy": "compact"})
    trip.write(standby, 3)
    trip.write(standby, gap, key="overwritten")
    alter(standby, trip.topic, segment_ms="100", min_cleanable_dirty_ratio="0")

    def is_compacted():
        trip.write(standby, 1)
        return sum(it.key == b"overwritten" for it in trip.read(standby)) == 1
    harness.eventually(is_compacted, 60, "a compaction")
    trip.place_groups([12, 14, 100, gap + 13, gap + 14])
    (row,) = trip.push("--dry-run")["partitions"]
    assert row["offsetsEqual"] == is_equal and (is_equal or row["shiftReason"] == "large-gaps")
    trip.remember()
    assert trip.push()["partitions"] == [row]
    (trip.assert_equal if is_equal else trip.assert_shifted)()
    trip.assert_groups_resume()
    # Compaction may have removed history in favour of backfilled records, so all is copied again.
    refusal = trip.cli.run(*trip.selection(), "--start").stderr
    assert "must be copied again" in refusal and "does not have" not in refusal
    trip.assert_standby_again("--discard-local-records")


@pytest.mark.long
@pytest.mark.parametrize("own", [0, 1, 3, 40])
def test_group_at_every_offset_is_translated_exactly(trip, own):
    trip.fail_over()
    trip.write(trip.kafka, own)
    trip.transact(2)
    trip.push("--export", trip.file)
    trip.transact(2)
    trip.place_groups(range(10, 28))
    trip.complete("--export", trip.file)
    trip.assert_shifted(exported(trip.file, trip.topic) if own else [])
    trip.assert_groups_resume()
    trip.assert_mirroring()


@pytest.mark.long
def test_added_partitions_are_added_on_kafka(trip, standby):
    trip.fail_over()
    admin = harness.admin(standby.bootstrap)
    admin.create_partitions([NewPartitions(trip.topic, 3)])[trip.topic].result(20)
    for address in standby.bootstrap.split(","):
        harness.eventually(lambda: harness.knows_topic(address, trip.topic, 3))
    trip.partitions = 3
    trip.transact(3)
    assert "added" in str(trip.push("--dry-run")["notes"])
    assert harness.knows_topic(trip.kafka.bootstrap, trip.topic, 1)
    trip.complete()
    trip.assert_equal()
    trip.assert_mirroring()


@pytest.mark.long
def test_log_append_time_gives_new_timestamps_and_the_dry_run_says_so(trip, standby):
    trip.fail_over(**{"message.timestamp.type": "LogAppendTime"})
    trip.transact(3)
    assert "LogAppendTime" in str(trip.push("--dry-run")["notes"])
    trip.complete()
    at_destination, at_source = trip.remembered, trip.read(trip.kafka)
    assert [it[:5] for it in at_destination] == [it[:5] for it in at_source]
    assert at_source[10].timestamp > at_destination[-1].timestamp
    trip.assert_mirroring()


@pytest.mark.long
def test_records_deleted_during_the_outage_do_not_prevent_the_way_back(trip, standby):
    trip.fail_over()
    trip.write(standby, 20)
    delete_records(trip.kafka, trip.topic, 10)
    delete_records(standby, trip.topic, 15)
    assert "deleted on the standby" in str(trip.complete()["notes"])
    trip.assert_equal()
    trip.assert_mirroring()


@pytest.mark.long
def test_topic_that_only_kafka_compacts_is_refused_in_the_plan_and_before_the_swap(trip, standby):
    trip.fail_over()
    trip.write(standby, 20, key="same")
    producer = trip.begin(standby)
    run = trip.spawn_failback("--quiet-period", "200ms", "--differences", "settings=kafka")
    run.wait_output("Stop your applications")
    alter(trip.kafka, trip.topic, cleanup_policy="compact")
    producer.abort_transaction(30)
    assert_ends(run, 1, "compaction would remove")
    assert codes(trip.push(code=REFUSED)) == ["source-compacts-more"]
    assert len(trip.read(standby)) == 30


@pytest.mark.long
def test_deleted_records_that_have_expired_on_the_standby_too_need_no_consent(trip, standby):
    trip.mirror(history=0)
    client = confluent.producer(trip.kafka)
    for timestamp in (1_000, 2_000):
        client.produce(trip.topic, b"expired", partition=0, timestamp=timestamp)
    client.produce(trip.topic, b"recent", partition=0)
    assert client.flush(30) == 0
    trip.wait_copied()
    trip.stop()
    trip.write(standby, 5)
    delete_records(trip.kafka, trip.topic, 2)
    assert len(trip.read(standby)) == 8
    assert "discard" not in trip.fail_back().stdout
    trip.assert_mirroring()


@pytest.mark.long
@pytest.mark.parametrize("side", ["standby", "kafka"])
def test_group_with_members_is_not_moved_and_holds_back_the_drain(trip, standby, side):
    trip.fail_over()
    trip.write(standby, 5)
    trip.place_groups([13])
    (group,) = trip.groups
    with contextlib.closing(confluent.consumer(getattr(trip, side), group)) as member:
        member.subscribe([trip.topic])
        harness.eventually(lambda: (member.poll(0.1), member.assignment())[1])
        report = trip.push("--timeout", "1s", code=REFUSED if side == "kafka" else 0)
        if side == "kafka":
            assert codes(report) == ["consumers-at-source"] and trip.ends() == [10]
        assert [it["moved"] for it in report["groups"]] == [False]
        assert group in str(report["notes"]) and trip.position(group).offset < 0
        run = trip.spawn()
        run.wait_output(group)
        if side == "standby":
            run.wait_output("session.timeout.ms")
        trip.write(standby, 1)
        trip.remember()
    assert_ends(run, 0)
    trip.assert_equal()
    trip.assert_groups_resume()


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_group_moves_while_its_member_on_kafka_reads_elsewhere(trip, standby, unique, protocol):
    trip.fail_over()
    trip.write(standby, 5)
    trip.place_groups([13])
    (group,) = trip.groups
    other = harness.create_topic(trip.kafka, unique("other"), 1)
    settings = {"group.protocol": protocol}
    with contextlib.closing(confluent.consumer(trip.kafka, group, **settings)) as member:
        member.subscribe([other])
        harness.eventually(lambda: (member.poll(0.1), member.assignment())[1])
        assert trip.complete("--timeout", "20s")["groupsMoved"] == 1
    trip.assert_groups_resume()


@pytest.mark.long
def test_group_that_only_kafka_knows_skips_nothing_after_a_lost_tail(rough, standby, unique):
    group = unique("audit")
    rough.fail_over()
    with lost_in_a_power_cut(rough):
        rough.write(rough.kafka, 3)
        confluent.commit(rough.kafka, group, rough.topic, [13])
    rough.kafka.restart()
    rough.write(standby, 5)
    rough.complete()
    assert rough.position(group).offset == 10


@pytest.mark.long
def test_deletions_and_settings_reach_kafka_once_they_are_chosen(trip, standby):
    trip.fail_over()
    trip.write(standby, 5)
    delete_records(standby, trip.topic, 4)
    alter(standby, trip.topic, retention_ms="-1")
    (refusal,) = trip.complete(code=REFUSED)["errors"]
    assert refusal["fields"] == {"subjects": ["records", "settings"]}
    assert len(trip.read(trip.kafka)) == 10
    trip.complete("--differences", "standby")
    trip.assert_equal()


@pytest.mark.long
def test_member_that_joins_on_kafka_during_the_drain_holds_it_back(trip, standby):
    trip.fail_over()
    trip.place_groups([4])
    holding = trip.begin(standby)
    run = trip.spawn()
    run.wait_output("Stop your applications")
    with contextlib.closing(confluent.consumer(trip.kafka, *trip.groups)) as member:
        member.subscribe([trip.topic])
        harness.eventually(lambda: (member.poll(0.1), member.assignment())[1])
        holding.commit_transaction(30)
        run.wait_output("Waiting for: - groups with members on Kafka")
        assert trip.position(*trip.groups).offset < 0
        trip.wait_stable(standby)
        trip.remember()
    assert_ends(run, 0)
    trip.assert_equal()
    trip.assert_groups_resume()


@pytest.mark.long
def test_group_that_was_further_on_kafka_resumes_where_it_is_on_the_standby(trip, standby):
    trip.fail_over()
    confluent.commit(trip.kafka, f"{trip.topic}-at-4", trip.topic, [9])
    trip.write(standby, 5)
    trip.place_groups([4])
    assert codes(trip.complete(code=REFUSED, conflicts=trip.groups)) == ["groups-worked-on-both"]
    assert trip.complete("--offsets", "standby", conflicts=trip.groups)["offsetConflicts"]
    trip.assert_groups_resume()


@pytest.mark.long
def test_group_that_is_rewound_between_two_runs_is_rewound_on_kafka(trip, standby):
    trip.fail_over()
    trip.write(standby, 5)
    confluent.commit(standby, f"{trip.topic}-at-12", trip.topic, [16])
    trip.push()
    trip.place_groups([12])
    trip.complete()
    trip.assert_groups_resume()


@pytest.mark.long
@pytest.mark.parametrize("own", [0, 7])
def test_runs_killed_at_random_points_store_nothing_twice(trip, own):
    trip.fail_over(partitions=3)
    trip.write(trip.kafka, own)
    options = ("--export", trip.file)
    for _ in range(5):
        trip.transact(20, size=10_000)
        run = trip.spawn_until_written(*options, *SLOWLY)
        time.sleep(random.uniform(0, 0.2))
        run.kill()
    trip.place_groups(random.sample(range(10, 411), 5))
    # Any of the following runs may get as far as the swap.
    trip.remember()
    for _ in range(5):
        run = trip.spawn_failback(*promptly(options))
        time.sleep(random.expovariate(1))
        run.kill()
    trip.report(*options)
    if own:
        assert len(exported(trip.file, trip.topic)) == 3 * own
        trip.assert_shifted(exported(trip.file, trip.topic))
    else:
        trip.assert_equal()
    trip.assert_groups_resume()
    trip.assert_mirroring()


@pytest.mark.long
@pytest.mark.parametrize("size", [10, 5_000], ids=["small", "large"])
def test_more_partitions_than_read_slots_survive_a_killed_run(trip, size):
    trip.fail_over(partitions=50)
    trip.transact(7, size)
    trip.spawn_until_written(*SLOWLY).kill()
    trip.complete()
    trip.assert_equal()
    trip.assert_mirroring()
    trip.must("--verify", "--complete", "--mirror-config", trip.config)


@pytest.mark.long
@pytest.mark.parametrize("wakes", ["before", "during", "after"])
def test_frozen_run_is_fenced_by_a_new_one(trip, wakes):
    trip.fail_over(partitions=2)
    trip.transact(100, size=10_000)
    old = trip.spawn_until_written(*SLOWLY, "--quiet-period", "5m")
    old.child.send_signal(signal.SIGSTOP)
    new = (trip.spawn if wakes == "before" else trip.spawn_until_written)(*SLOWLY)
    if wakes == "after":
        assert_ends(new, 0)
    old.child.send_signal(signal.SIGCONT)
    assert_ends(new, 0)
    assert_ends(old, 1, "another run")
    # A marker that was frozen on its way can precede the new run's first, which would fence it.
    if wakes == "during" and "offsets shift" in details(new):
        trip.assert_shifted()
    else:
        trip.assert_equal()


@pytest.mark.long
@pytest.mark.parametrize("is_idle", [False, True])
def test_another_writer_on_kafka_ends_the_run(trip, is_idle):
    trip.fail_over()
    trip.transact(1 if is_idle else 100, size=20_000)
    run = trip.spawn_until_written(*SLOWLY, "--quiet-period", "5m")
    trip.write(trip.kafka, 1, key="intruder")
    assert_ends(run, 1, "another writer")
    trip.transact(3)
    trip.place_groups([trip.read(trip.standby)[-2].offset])
    assert trip.push("--dry-run")["recordsOnlyOnKafka"] == 1
    trip.complete("--export", trip.file)
    own = exported(trip.file, trip.topic)
    assert [it.key for it in own] == [b"intruder"]
    trip.assert_shifted(own)
    trip.assert_groups_resume()


@pytest.mark.long
@pytest.mark.promise_acknowledged_is_kept
def test_drain_loses_no_write_of_a_producer_that_never_stops(trip, standby):
    trip.fail_over(partitions=2, history=0)
    with load.Load(standby.bootstrap, trip.topic, 200, **{"enable.idempotence": False}) as writer:
        run = trip.spawn_until_written()
        harness.eventually(lambda: sum(trip.ends()) > 300 or not run.alive())
        # Ever longer pauses, so that a write comes just as the topics become read-only.
        while run.alive():
            writer.pause = min(writer.pause + 0.02, 5)
            time.sleep(0.2)
        acknowledged = writer.abandon()
    assert_ends(run, 0)
    load.assert_kept(acknowledged, load.read_all(trip.kafka.bootstrap, trip.topic, 2), "Kafka")
    trip.assert_mirroring()


@pytest.mark.long
def test_one_uncopied_record_prevents_becoming_the_standby(trip, standby):
    trip.fail_over()
    trip.write(standby, 5)
    trip.push()
    trip.must("--stop", "--wait")
    trip.write(standby, 1)
    assert_cannot_become_standby(trip)
    trip.remember()
    assert total(trip.push(), "records") == 1
    trip.assert_equal()
    trip.assert_standby_again()


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"mirror.pid.reset": "on-write"}], ids=["kip", "sample"])
def test_three_rounds_keep_the_history_and_equal_offsets(trip, standby, settings):
    trip.mirror(partitions=2, settings=settings)
    for _ in range(3):
        trip.stop()
        trip.transact(4)
        trip.place_groups([trip.read(standby)[-2].offset])
        assert total(trip.complete(), "records") == 18
        trip.assert_equal()
        trip.assert_groups_resume()
        trip.assert_mirroring()
        wait_equal(trip.kafka, standby, trip.topic, 2)


@pytest.mark.long
def test_progress_and_read_only_state_survive_a_crash_of_the_standby(rough, relay, standby):
    def crash():
        standby.kill()
        standby.restart()
        rough.cli.wait_state(rough.topic, rough.topic, "STOPPED")
    rough.fail_over()
    rough.transact(50, size=20_000)
    rough.spawn_until_written(*COPIED, *SLOWLY).kill()
    crash()
    rough.place_groups([12])
    kill_while_moving_groups(rough, relay)
    crash()
    assert_refuses_writes(standby, rough.topic)
    rough.complete()
    rough.assert_equal()
    rough.assert_mirroring()


@pytest.mark.long
def test_export_leaves_out_aborted_and_backfilled_records_and_overwrites_no_file(trip, standby):
    trip.fail_over()
    trip.write(standby, 5)
    trip.push()
    trip.begin(trip.kafka).abort_transaction(30)
    trip.begin(trip.kafka).commit_transaction(30)
    trip.wait_stable(trip.kafka)
    saved = trip.export(trip.file, "--json")
    assert json.loads(saved)["recordsExported"] == 3
    assert exported(trip.file, trip.topic) == trip.read(trip.kafka)[-3:]
    trip.file.write_text("precious")
    trip.push("--export", trip.file, code=1)
    assert trip.file.read_text() == "precious"


def log_in(trip, issuer, *permissions, base=PERMISSIONS):
    """Lets the tool use a new user, who has a mirror's permissions and these."""
    trip.kafka.set_password(trip.topic, SECRET)
    trip.kafka.set_permissions(trip.topic, [*base, *permissions])
    trip.connect(trip.kafka.listener("SASL"), **login(issuer, user=trip.topic))


@pytest.mark.long
def test_group_that_only_kafka_knows_is_lowered_or_nothing_is_copied(rough, issuer):
    group = f"{rough.topic}-unknown"
    rough.fail_over()
    with lost_in_a_power_cut(rough):
        rough.write(rough.kafka, 19)
        confluent.commit(rough.kafka, group, rough.topic, [29])
    rough.kafka.restart()
    rough.write(rough.standby, 50)

    writing = AclOperation.WRITE, ResourceType.TOPIC
    on_topics = [it for it in PERMISSIONS if it[1] == ResourceType.TOPIC]
    log_in(rough, issuer, writing, base=on_topics)
    refused = rough.complete("--shift-offsets", code=REFUSED)
    assert codes(refused) == ["groups-hidden-at-source"]
    log_in(rough, issuer, writing)
    refused = rough.complete("--shift-offsets", code=REFUSED)
    assert codes(refused) == ["missing-permission"] and group in refused["message"]
    assert (rough.ends(), rough.position(group).offset) == ([10], 29)

    log_in(rough, issuer, writing, (AclOperation.READ, ResourceType.GROUP))
    rough.complete("--shift-offsets")
    assert (rough.ends(), rough.position(group).offset) == ([60], 10)


@pytest.mark.long
def test_permission_that_was_revoked_on_the_standby_does_not_return(secured, unique, tmp_path):
    def change_acl(cluster, action):
        subprocess.run([harness.heliograph_binary(), "kafka-acls", action, "--force",
                        "--bootstrap-server", cluster.bootstrap, "--allow-principal", "User:gone",
                        "--operation", "Read", "--topic", trip.topic], check=True, timeout=60)

    secured.restart()
    settings = {key: secured.overrides[key] for key in ("authorizer.class.name", "super.users")}
    with (harness.Heliograph(1, settings) as standby,
          contextlib.closing(RoundTrip(secured, standby, unique("back"), tmp_path)) as trip):
        change_acl(secured, "--add")
        trip.fail_over(settings={"mirror.acl.include": "*"})
        trip.write(standby, 5)
        change_acl(standby, "--remove")

        refused = trip.complete(code=REFUSED)
        assert codes(refused) == ["differences-stay"] and trip.ends() == [10]
        (difference,) = refused["changes"]["acls"]
        assert "Only Kafka has the ACL ALLOW User:gone" in difference
        change_acl(secured, "--remove")
        trip.complete()
        trip.assert_equal()


@pytest.mark.long
def test_offsets_shift_without_the_permission_to_write_markers(rough, issuer):
    log_in(rough, issuer, (AclOperation.WRITE, ResourceType.TOPIC),
           (AclOperation.READ, ResourceType.GROUP))
    rough.fail_over()
    rough.transact(4)
    rough.place_groups([4, 10, 12, 14, 17, 20, 27])
    refused = rough.complete(code=REFUSED)
    (row,) = refused["partitions"]
    assert row["shiftReason"] == "missing-permission" and "ClusterAction" in refused["message"]
    report = rough.complete("--shift-offsets")
    assert report["partitions"] == [row | {"shiftReason": "requested"}] and rough.ends() == [19]
    rough.assert_shifted()
    rough.assert_groups_resume()
    rough.assert_mirroring()


@pytest.mark.long
def test_markers_need_no_permission_if_offsets_shift_anyway(rough, issuer):
    log_in(rough, issuer, (AclOperation.WRITE, ResourceType.TOPIC),
           (AclOperation.READ, ResourceType.GROUP))
    rough.fail_over()
    rough.transact(4)
    # Kafka's first record only takes the offset of the stop's control record, so fillers could
    # still keep the offsets equal. The second takes the offset of a record.
    rough.write(rough.kafka, 1)
    assert codes(rough.complete(code=REFUSED)) == ["missing-permission"]
    rough.write(rough.kafka, 1)
    (row,) = rough.complete("--export", rough.file)["partitions"]
    assert row["fillers"] == 0 and not row["offsetsEqual"] and rough.ends() == [21]


@pytest.mark.long
def test_transaction_that_the_user_may_not_describe_is_not_taken_for_hanging(rough, issuer):
    log_in(rough, issuer, (AclOperation.WRITE, ResourceType.TOPIC),
           (AclOperation.READ, ResourceType.GROUP))
    rough.fail_over()
    client = rough.begin(rough.kafka)
    rough.write(rough.standby, 5)
    found = notes(rough.push("--dry-run"))
    assert "cannot-find-hanging-transactions" in found and "hanging-transactions" not in found
    client.commit_transaction(30)


@pytest.mark.long
def test_dry_run_finds_that_the_user_may_not_write(rough, issuer, standby):
    log_in(rough, issuer)
    rough.fail_over()
    rough.write(standby, 1)
    assert "Write" in str(rough.push("--dry-run", code=REFUSED)["errors"])


@pytest.mark.long
def test_topics_of_a_drain_that_died_in_its_last_step_can_be_made_writable(rough, relay, standby):
    rough.fail_over()
    rough.write(standby, 5)
    rough.place_groups([12])
    kill_while_moving_groups(rough, relay)
    assert_refuses_writes(standby, rough.topic)
    rough.must("--stop", "--wait")
    rough.write(standby, 1)
    assert total(rough.complete(), "records") == 1
    rough.assert_equal()
    rough.assert_groups_resume()


@pytest.mark.long
@pytest.mark.parametrize("key", [PRODUCE, WRITE_TXN_MARKERS], ids=["records", "markers"])
@pytest.mark.parametrize("is_killed", [False, True], ids=["same-run", "new-run"])
@pytest.mark.parametrize("arrives", ["at-once", "before-the-retry", "after-the-end"])
def test_request_without_a_response_is_stored_once(rough, relay, key, is_killed, arrives):
    rough.fail_over()
    rough.transact(15)
    rough.place_groups([12, 20, 70])
    rough.connect(relay.address)
    # The plan and the copy each test the permission to write markers first. The fourth request has
    # several markers, so it differs in size from those tests.
    relay.hold(key, 4 if key == WRITE_TXN_MARKERS else 3)
    run = rough.spawn()
    request, hang_up = relay.held.get(timeout=60), relay.hang_up
    if arrives == "at-once":
        relay.deliver(request)
    elif arrives == "before-the-retry":
        relay.precede(key, request)
    if is_killed:
        run.kill()
        run = rough.spawn()
    hang_up.set()
    assert_ends(run, 0)
    assert not relay.late
    if arrives == "after-the-end":
        relay.deliver(request)
    if (key, arrives) == (WRITE_TXN_MARKERS, "before-the-retry"):
        # Only a marker can fence a marker, so this one gets in. The tool has to notice.
        assert "offsets shift" in details(run)
        rough.assert_shifted()
    else:
        rough.assert_equal()
    rough.assert_groups_resume()


@pytest.mark.long
@pytest.mark.parametrize("number", [3, 4], ids=["before-a-record", "at-the-end"])
def test_another_writer_at_the_offset_of_a_filler_is_noticed(rough, relay, number):
    rough.fail_over()
    rough.transact(1)
    rough.connect(relay.address)
    # The first two requests test the permission. The others fill the offsets 10 and 14.
    relay.run_before(WRITE_TXN_MARKERS, number, lambda: rough.write(rough.kafka, 1, key="other"))
    assert_ends(rough.spawn(*COPIED), 1, "another writer")
    rough.complete("--export", rough.file)
    own = exported(rough.file, rough.topic)
    assert [record.key for record in own] == [b"other"]
    rough.assert_shifted(own)


@pytest.mark.long
def test_crash_of_kafka_during_a_run_stores_nothing_twice(rough):
    rough.fail_over(partitions=2)
    rough.transact(60, size=10_000)
    run = rough.spawn_until_written(*COPIED, *SLOWLY)
    rough.kafka.kill()
    rough.kafka.restart()
    run.child.wait(120)
    rough.complete()
    rough.assert_equal()
    rough.assert_mirroring()


@pytest.mark.long
def test_mirrored_records_that_kafka_lost_in_a_power_cut_are_backfilled_too(rough, standby):
    rough.mirror()
    with lost_in_a_power_cut(rough):
        rough.write(rough.kafka, 5)
        rough.stop()
    rough.write(standby, 5)
    rough.kafka.restart()
    assert total(rough.complete(), "records") == 10
    rough.assert_equal()
    rough.assert_mirroring()


@pytest.mark.long
def test_backfilled_records_that_kafka_lost_and_overwrote_are_not_discarded_locally(rough,
                                                                                    standby):
    rough.fail_over()
    with lost_in_a_power_cut(rough):
        rough.write(standby, 5)
        rough.push()
    rough.kafka.restart()
    rough.write(rough.kafka, 20)
    assert_cannot_become_standby(rough)
    own = rough.read(rough.kafka)[10:]
    rough.complete("--export", rough.file)
    assert exported(rough.file, rough.topic) == own
    rough.assert_shifted(own)
    rough.assert_mirroring()


@pytest.mark.long
@pytest.mark.parametrize("keeps", [True, False])
def test_tombstone_outlives_its_retention_or_the_tool_warns(trip, standby, keeps):
    settings = {} if keeps else {"mirror.keep.tombstones": "false"}
    trip.fail_over(settings=settings, **{"cleanup.policy": "compact"})
    client = confluent.producer(standby)
    client.produce(trip.topic, None, "3")
    assert client.flush(30) == 0
    alter(standby, trip.topic, segment_ms="100", min_cleanable_dirty_ratio="0",
          delete_retention_ms="0")

    def is_compacted(key):
        trip.write(standby, 1)
        return sum(it.key == key for it in trip.read(standby)) == 1
    for key in (b"first", b"second", b"third"):
        trip.write(standby, 2, key=key)
        harness.eventually(lambda key=key: is_compacted(key), 60, "a compaction")
    assert ("mirror.keep.tombstones" in str(trip.push()["notes"])) != keeps
    assert ([it.value for it in trip.read(trip.kafka) if it.key == b"3"][-1] is None) == keeps


@pytest.mark.long
def test_drain_waits_while_a_consumer_that_is_no_member_commits(trip, standby):
    trip.fail_over()
    trip.place_groups([0])
    run = trip.spawn("--quiet-period", "4s", "--timeout", "8s")
    with contextlib.closing(confluent.consumer(standby, *trip.groups)) as client:
        while run.alive():
            position = TopicPartition(trip.topic, 0, random.randrange(10))
            client.commit(offsets=[position], asynchronous=False)
    assert_ends(run, 1, "without a new record or commit")


@pytest.mark.long
def test_no_filler_takes_the_offset_of_a_batch_that_is_too_large_for_kafka(trip):
    trip.fail_over()
    trip.transact(4)
    trip.transact(1, size=20_000)
    trip.transact(4)
    alter(trip.kafka, trip.topic, max_message_bytes="10000")
    harness.eventually(lambda: "max.message.bytes" in str(trip.push("--dry-run")["notes"]))
    assert "MessageTooLarge" in str(trip.push(code=1)["errors"])
    alter(trip.kafka, trip.topic, max_message_bytes=None)
    harness.eventually(lambda: "max.message.bytes" not in str(trip.push("--dry-run")["notes"]))
    trip.complete()
    trip.assert_equal()


@pytest.mark.long
def test_offsets_stay_equal_if_the_source_is_heliograph(standby, unique, tmp_path):
    with (harness.Heliograph(nodes=1) as source,
          contextlib.closing(RoundTrip(source, standby, unique("back"), tmp_path)) as trip):
        trip.fail_over()
        trip.transact(30)
        trip.complete()
        trip.assert_equal()


@pytest.mark.long
def test_offsets_shift_on_request_without_any_filler(trip):
    trip.fail_over()
    trip.transact(6)
    trip.place_groups(range(9, 35, 5))
    report = trip.complete("--shift-offsets")
    assert (total(report, "fillers"), trip.ends()) == (0, [22])
    trip.assert_shifted()
    trip.assert_groups_resume()
    trip.assert_mirroring()


@pytest.mark.long
def test_kafka_of_three_brokers_can_lose_one_during_the_run(standby, unique, tmp_path):
    with (harness.Kafka(nodes=3, overrides={"min.insync.replicas": 2}) as kafka,
          contextlib.closing(RoundTrip(kafka, standby, unique("back"), tmp_path)) as trip):
        trip.fail_over(partitions=3)
        trip.transact(90, size=10_000)
        trip.place_groups([5, 100, 200])
        run = trip.spawn_until_written(*SLOWLY)
        kafka.kill(1)
        assert_ends(run, 0)
        kafka.restart()
        trip.assert_equal()
        trip.assert_groups_resume()
        trip.assert_mirroring()
