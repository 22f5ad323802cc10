//! Tests of producer states: each rule, snapshots, and that gaps and retries are never appended.

use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::BatchBuilder;
use protocol::control;
use protocol::error_code::ErrorCode;
use protocol::ids::Sequence;
use protocol::transaction::TransactionGuard;

use super::*;
use crate::disk::Disk;

const DAY_MS: i64 = 86_400_000;

/// A log's producer states and the batches they come from.
struct Log {
    states: ProducerStates,
    batches: Vec<RecordBatch>,
    aborted: Vec<AbortedTransaction>,
}

impl Log {
    fn new() -> Log {
        let states = ProducerStates::new(Offset::ZERO);
        Log { states, batches: Vec::new(), aborted: Vec::new() }
    }

    fn append(&mut self, origin: Origin, batch: &RecordBatch) -> Result<Offset, Error> {
        let base_offset = self.states.end();
        let mut update = self.states.begin(origin);
        update.add(batch, base_offset)?;
        let changes = update.finish();
        let batch = batch.at(base_offset, protocol::ids::LeaderEpoch(0));
        self.aborted.extend(self.states.commit(changes, batch.header.next_offset()));
        self.batches.push(batch);
        Ok(base_offset)
    }

    fn client(&mut self, id: i64, epoch: i16, sequence: i32, count: i32) -> Result<Offset, Error> {
        self.append(Origin::Client, &data(id, epoch, sequence, count, false))
    }

    fn transactional(&mut self, id: i64, epoch: i16, sequence: i32) -> Result<Offset, Error> {
        self.append(Origin::Client, &data(id, epoch, sequence, 1, true))
    }

    fn end(&mut self, id: i64, epoch: i16, end: TransactionEnd) -> Result<Offset, Error> {
        self.append(Origin::Coordinator, &marker(id, epoch, end, 0))
    }

    /// The code that a batch would get under a guard.
    fn check(&self, guard: TransactionGuard, batch: &RecordBatch) -> Option<ErrorCode> {
        let origin = if batch.header.is_control() { Origin::Coordinator } else { Origin::Client };
        let mut update = self.states.begin(origin).guarded(guard);
        update.add(batch, self.states.end()).err().map(|error| error.code())
    }

    fn stable(&self, high_watermark: i64) -> i64 {
        self.states.last_stable_offset(Offset::ZERO, Offset(high_watermark)).0
    }
}

fn data(id: i64, epoch: i16, sequence: i32, count: i32, transactional: bool) -> RecordBatch {
    let mut builder =
        BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence));
    if transactional {
        builder = builder.transactional();
    }
    for _ in 0..count {
        builder.append(TimestampMs(1_000), None, Some(b"v"), &[]);
    }
    builder.build_batch()
}

fn marker(id: i64, epoch: i16, end: TransactionEnd, coordinator_epoch: i32) -> RecordBatch {
    let marker = EndTransactionMarker {
        end,
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(epoch),
        coordinator_epoch,
        timestamp: TimestampMs(2_000),
    };
    parse(control::end_transaction_marker(&marker))
}

fn reset() -> RecordBatch {
    parse(control::mirror_pid_reset("MkU3OEVBNTcwNTJENDM2Qk", TimestampMs(3_000)))
}

fn parse(bytes: Bytes) -> RecordBatch {
    RecordBatch::parse(bytes).unwrap()
}

#[test]
fn retired_producers_and_last_markers_survive_a_snapshot_and_then_expire() {
    let mut log = Log::new();
    for (id, end) in [(1, TransactionEnd::Commit), (2, TransactionEnd::Abort)] {
        log.transactional(id, 0, 0).unwrap();
        log.end(id, 0, TransactionEnd::Abort).unwrap();
        log.transactional(id, 0, 1).unwrap();
        log.end(id, 1, end).unwrap();
    }
    let offset = log.client(3, 0, 0, 1).unwrap();
    log.append(Origin::Coordinator, &reset()).unwrap();
    let mut states = ProducerStates::from_snapshot(&log.states.to_snapshot(), Offset(10)).unwrap();
    let is_committed =
        |id| states.last_transaction(ProducerId(id)).map(|transaction| transaction.is_committed);
    assert_eq!([1, 2, 3].map(is_committed), [Some(true), Some(false), None]);
    let retry = data(3, 0, 0, 1, false).header;
    assert_eq!(
        states.retired_duplicate(&retry).map(|duplicate| duplicate.last_offset),
        Some(offset)
    );
    assert_eq!(states.duplicate(&retry), None);
    states.expire(TimestampMs(2 * DAY_MS), DAY_MS);
    assert_eq!(states.to_snapshot(), ProducerStates::new(Offset::ZERO).to_snapshot());
}

#[test]
fn a_marker_between_verification_and_append_refuses_the_batch() {
    let mut log = Log::new();
    let verified =
        |log: &Log| TransactionGuard::Verified { log_end: log.states.end(), truncations: 0 };
    let guard = verified(&log);
    let batch = data(1, 0, 0, 1, true);
    log.end(2, 0, TransactionEnd::Abort).unwrap();
    assert_eq!(log.check(guard, &batch), None, "the marker of another producer");
    log.end(1, 0, TransactionEnd::Abort).unwrap();
    assert_eq!(log.check(guard, &batch), Some(ErrorCode::InvalidTxnState));
    assert_eq!(log.check(verified(&log), &batch), None, "verified in the next transaction");
}

#[test]
fn reissued_producer_id_can_commit_once_its_coordinator_has_verified_it() {
    let mut log = Log::new();
    let verified =
        |log: &Log| TransactionGuard::Verified { log_end: log.states.end(), truncations: 0 };
    let outdated = verified(&log);
    let batch = data(1, 0, 0, 1, true);
    log.append(Origin::Coordinator, &marker(1, 9, TransactionEnd::Commit, 5)).unwrap();
    let fenced = Some(ErrorCode::InvalidProducerEpoch);
    assert_eq!(log.check(TransactionGuard::OwnEpoch, &batch), fenced);
    assert_eq!(log.check(outdated, &batch), fenced);
    assert_eq!(log.check(verified(&log), &batch), None);
    log.append(Origin::Replica, &batch).unwrap();
    let of_other_coordinator = marker(1, 1, TransactionEnd::Commit, 0);
    assert_eq!(log.check(TransactionGuard::OwnEpoch, &of_other_coordinator), None);
}

#[test]
fn epoch_per_transaction_keeps_late_writes_out_of_the_next_transaction() {
    let mut log = Log::new();
    let guard = TransactionGuard::OwnEpoch;
    let gap = Some(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(log.check(guard, &data(1, 0, 1, 1, true)), gap, "although it is unknown");
    log.transactional(1, 0, 0).unwrap();
    log.end(1, 1, TransactionEnd::Commit).unwrap();
    let again = marker(1, 1, TransactionEnd::Commit, 0);
    assert_eq!(log.check(guard, &again), None, "a repeated marker");
    log.transactional(1, 1, 0).unwrap();
    let fenced = Some(ErrorCode::InvalidProducerEpoch);
    assert_eq!(log.check(guard, &again), fenced);
    assert_eq!(log.check(guard, &data(1, 0, 1, 1, true)), fenced);
    assert_eq!(log.check(TransactionGuard::None, &again), None, "an operator's abort");
}

#[test]
fn sequences_must_be_consecutive() {
    let mut log = Log::new();
    assert_eq!(log.client(1, 0, 5, 3), Ok(Offset(0)), "a new producer may begin anywhere");
    assert_eq!(log.client(1, 0, 8, 1), Ok(Offset(3)));
    let error = log.client(1, 0, 10, 1).unwrap_err();
    assert_eq!(error.to_string(), "producer 1 sent sequence 10 after 8 in epoch 0");
    assert_eq!(error.code(), ErrorCode::OutOfOrderSequenceNumber);
    assert!(log.client(1, 0, 8, 1).is_err());
    assert_eq!(log.client(1, 0, 9, 1), Ok(Offset(4)));
}

#[test]
fn sequences_wrap() {
    let mut log = Log::new();
    log.client(1, 0, i32::MAX - 1, 2).unwrap();
    assert!(log.client(1, 0, 1, 1).is_err());
    log.client(1, 0, 0, 1).unwrap();
    let mut log = Log::new();
    log.client(1, 0, i32::MAX, 3).unwrap();
    assert_eq!(log.states.get(ProducerId(1)).unwrap().last_sequence(), Sequence(1));
    let resent = log.states.duplicate(&data(1, 0, i32::MAX, 3, false).header);
    assert_eq!(resent.map(|batch| batch.first_offset()), Some(Offset(0)));
}

#[test]
fn old_epoch_is_refused_and_a_new_epoch_starts_at_sequence_zero() {
    let mut log = Log::new();
    log.client(1, 3, 0, 1).unwrap();
    let error = log.client(1, 2, 1, 1).unwrap_err();
    assert_eq!(error.code(), ErrorCode::InvalidProducerEpoch);
    assert_eq!(error.to_string(), "producer 1 has epoch 2, behind 3");
    assert_eq!(log.client(1, 4, 1, 1).unwrap_err().code(), ErrorCode::OutOfOrderSequenceNumber);
    log.client(1, 4, 0, 1).unwrap();
    assert!(log.states.duplicate(&data(1, 3, 0, 1, false).header).is_none());
}

#[test]
fn the_last_five_batches_are_recognised_as_duplicates() {
    let mut log = Log::new();
    for sequence in 0..6 {
        log.client(1, 0, sequence * 2, 2).unwrap();
    }
    let duplicate = |sequence, count| {
        let header = data(1, 0, sequence, count, false).header;
        log.states.duplicate(&header).map(|batch| batch.first_offset().0)
    };
    assert_eq!(duplicate(0, 2), None, "forgotten");
    assert_eq!(duplicate(2, 2), Some(2));
    assert_eq!(duplicate(10, 2), Some(10));
    assert_eq!(duplicate(10, 1), None, "another batch that begins the same");
    assert_eq!(duplicate(12, 2), None);
    assert!(log.client(1, 0, 0, 2).is_err());
}

#[test]
fn the_stable_offset_stops_at_the_first_open_transaction() {
    let mut log = Log::new();
    log.client(9, 0, 0, 1).unwrap();
    log.transactional(1, 0, 0).unwrap();
    log.transactional(2, 0, 0).unwrap();
    log.transactional(1, 0, 1).unwrap();
    assert_eq!(log.stable(4), 1);
    log.end(1, 0, TransactionEnd::Abort).unwrap();
    assert_eq!(log.stable(5), 1, "the marker is not on every replica");
    log.states.advance_high_watermark(Offset(5));
    assert_eq!(log.stable(5), 2);
    log.end(2, 0, TransactionEnd::Commit).unwrap();
    log.states.advance_high_watermark(Offset(6));
    assert_eq!(log.stable(6), 6);
    let aborted = AbortedTransaction {
        producer_id: ProducerId(1),
        first_offset: Offset(1),
        last_offset: Offset(4),
        last_stable_offset: Offset(2),
    };
    assert_eq!(log.aborted, [aborted]);
}

#[test]
fn the_stable_offset_is_within_the_log() {
    let mut log = Log::new();
    log.transactional(1, 0, 0).unwrap();
    assert_eq!(log.states.last_stable_offset(Offset(3), Offset(9)), Offset(3));
    assert_eq!(log.states.last_stable_offset(Offset(0), Offset(0)), Offset(0));
}

#[test]
fn a_transaction_allows_no_other_writes_of_its_producer() {
    let mut log = Log::new();
    log.transactional(1, 0, 0).unwrap();
    assert_eq!(log.client(1, 0, 1, 1).unwrap_err().code(), ErrorCode::InvalidTxnState);
    log.end(1, 0, TransactionEnd::Commit).unwrap();
    log.client(1, 0, 1, 1).unwrap();
}

#[test]
fn markers_fence_epochs_and_coordinators() {
    let mut log = Log::new();
    log.transactional(1, 5, 0).unwrap();
    let old = marker(1, 4, TransactionEnd::Commit, 3);
    let refused = log.append(Origin::Coordinator, &old).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::InvalidProducerEpoch);
    log.append(Origin::Coordinator, &marker(1, 6, TransactionEnd::Abort, 3)).unwrap();
    let old = marker(1, 6, TransactionEnd::Commit, 2);
    let refused = log.append(Origin::Coordinator, &old).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::TransactionCoordinatorFenced);
    log.transactional(1, 6, 0).unwrap();
    assert_eq!(log.aborted.len(), 1);
}

#[test]
fn marker_without_an_open_transaction_records_no_abort() {
    let mut log = Log::new();
    log.end(1, 0, TransactionEnd::Abort).unwrap();
    assert!(log.aborted.is_empty());
    assert_eq!(log.stable(1), 1);
    assert_eq!(log.states.get(ProducerId(1)).unwrap().epoch, ProducerEpoch(0));
}

#[test]
fn replica_and_mirror_appends_skip_producer_validation() {
    let mut log = Log::new();
    for origin in [Origin::Replica, Origin::Mirror] {
        log.append(origin, &data(1, 5, 10, 1, true)).unwrap();
        log.append(origin, &data(1, 4, 3, 1, false)).unwrap();
        log.append(origin, &marker(1, 3, TransactionEnd::Commit, -1)).unwrap();
    }
    assert_eq!(log.states.open_transactions().len(), 0);
}

#[test]
fn a_reset_removes_every_producer() {
    let mut log = Log::new();
    log.client(1, 7, 4, 2).unwrap();
    log.transactional(2, 0, 0).unwrap();
    for abort in log.states.abort_markers(TimestampMs(9)) {
        log.append(Origin::Coordinator, &parse(control::end_transaction_marker(&abort))).unwrap();
    }
    log.append(Origin::Coordinator, &reset()).unwrap();
    assert_eq!(log.states.iter().len(), 0);
    assert_eq!(log.client(1, 0, 0, 1), Ok(Offset(5)), "the id belongs to another cluster now");
}

#[test]
fn a_reset_leaves_open_transactions_to_their_markers() {
    let mut log = Log::new();
    log.transactional(1, 0, 0).unwrap();
    log.append(Origin::Replica, &reset()).unwrap();
    assert_eq!(log.stable(2), 0);
    log.append(Origin::Replica, &marker(1, 0, TransactionEnd::Abort, 0)).unwrap();
    log.states.advance_high_watermark(Offset(3));
    assert_eq!(log.stable(3), 3);
    assert_eq!(log.aborted.len(), 1);
}

#[test]
fn one_append_may_hold_a_whole_transaction_and_a_reset() {
    let mut states = ProducerStates::new(Offset::ZERO);
    let mut update = states.begin(Origin::Mirror);
    let batches = [
        data(1, 0, 0, 1, true),
        marker(1, 0, TransactionEnd::Abort, 0),
        data(1, 0, 1, 1, true),
        reset(),
        marker(1, 0, TransactionEnd::Commit, 0),
        data(2, 0, 8, 1, false),
    ];
    for (offset, batch) in (0..).zip(&batches) {
        update.add(batch, Offset(offset)).unwrap();
    }
    let changes = update.finish();
    let aborted = states.commit(changes, Offset(6));
    assert_eq!(aborted.len(), 1);
    assert_eq!((aborted[0].first_offset, aborted[0].last_offset), (Offset(0), Offset(1)));
    assert_eq!(states.open_transactions().len(), 0);
    assert_eq!(states.iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [1, 2]);
    states.advance_high_watermark(Offset(6));
    assert_eq!(states.first_unstable_offset(), None);
}

#[test]
fn idle_producers_expire_unless_a_transaction_is_open() {
    let mut log = Log::new();
    log.client(1, 0, 0, 1).unwrap();
    log.transactional(2, 0, 0).unwrap();
    let written = TimestampMs(5 * DAY_MS);
    assert_eq!(log.states.expire(written, DAY_MS), 0, "only the records are old");
    assert_eq!(log.states.expire(TimestampMs(written.0 + DAY_MS - 1), DAY_MS), 0);
    assert_eq!(log.states.expire(TimestampMs(written.0 + DAY_MS), DAY_MS), 1);
    assert!(log.states.get(ProducerId(2)).is_some());
    assert_eq!(
        log.client(1, 0, 40, 1),
        Ok(Offset(2)),
        "an expired producer may continue anywhere"
    );
}

#[test]
fn producer_with_old_timestamps_does_not_expire_at_a_restart() {
    let mut log = Log::new();
    let started = TimestampMs(5 * DAY_MS);
    log.states.expire(started, DAY_MS);
    log.client(1, 0, 0, 1).unwrap();
    let mut loaded = ProducerStates::from_snapshot(&log.states.to_snapshot(), Offset(1)).unwrap();
    assert_eq!(loaded.expire(TimestampMs(started.0 + 60_000), DAY_MS), 0);
    assert_eq!(loaded.expire(TimestampMs(started.0 + DAY_MS), DAY_MS), 1);
}

#[test]
fn a_snapshot_has_kafkas_bytes() {
    let mut log = Log::new();
    log.transactional(7, 2, 5).unwrap();
    log.states.expire(TimestampMs(0), DAY_MS);
    let mut body = vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 2, 0, 0, 0, 5];
    body.extend_from_slice(&[0; 8]);
    body.extend_from_slice(&[0; 4]);
    body.extend_from_slice(&1_000i64.to_be_bytes());
    body.extend_from_slice(&[0xff; 4]);
    body.extend_from_slice(&[0; 8]);
    let mut expected = vec![0, 1];
    expected.extend_from_slice(&protocol::batch::crc32c(&body).to_be_bytes());
    expected.extend_from_slice(&body);
    assert_eq!(log.states.to_snapshot(), expected);
    assert_eq!(ProducerStates::from_snapshot(&expected, Offset(1)), Ok(log.states));
}

#[test]
fn damaged_snapshots_are_reported() {
    let mut log = Log::new();
    log.client(7, 2, 5, 2).unwrap();
    let good = log.states.to_snapshot();
    for end in 0..good.len() {
        assert!(ProducerStates::from_snapshot(&good[..end], Offset(2)).is_err(), "{end}");
    }
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        assert!(ProducerStates::from_snapshot(&bad, Offset(2)).is_err(), "{at}");
    }
}

#[test]
fn the_newest_good_snapshot_is_loaded() {
    let disk = Disk::memory();
    let dir = Path::new("/logs/t-0");
    disk.create_dir(dir).unwrap();
    let snapshots = ProducerSnapshots::new(disk.clone(), dir);
    let mut log = Log::new();
    for sequence in 0..4 {
        log.client(1, 0, sequence, 1).unwrap();
        snapshots.take(&log.states, true).unwrap();
    }
    let offsets = |snapshots: &ProducerSnapshots| -> Vec<i64> {
        snapshots.offsets().unwrap().into_iter().map(|offset| offset.0).collect()
    };
    assert_eq!(offsets(&snapshots), [1, 2, 3, 4]);
    disk.create(&snapshots.path(Offset(3))).unwrap().write_at(9, b"damage").unwrap();
    let now = TimestampMs(1_000);
    let states =
        snapshots.load(snapshots.offsets().unwrap(), Offset(2), Offset(3), now, DAY_MS).unwrap();
    assert_eq!(states.end(), Offset(2));
    assert_eq!(states.get(ProducerId(1)).unwrap().last_sequence(), Sequence(1));
    assert_eq!(offsets(&snapshots), [2], "out of bounds and damaged ones go");
    let none =
        snapshots.load(snapshots.offsets().unwrap(), Offset(3), Offset(9), now, DAY_MS).unwrap();
    assert_eq!(none, ProducerStates::new(Offset(3)));
    snapshots.take(&log.states, false).unwrap();
    snapshots.remove_below(Offset(9), &[]).unwrap();
    assert_eq!(offsets(&snapshots), [4], "the newest stays");
}

#[derive(Clone, Debug)]
struct Attempt {
    id: i64,
    epoch: i16,
    /// Distance from the next expected sequence.
    slip: i32,
    count: i32,
}

fn attempt() -> impl Strategy<Value = Attempt> {
    let slip = prop_oneof![6 => Just(0), 4 => -6i32..0, 1 => 1i32..3];
    let epoch = prop_oneof![8 => Just(0i16), 1 => Just(1i16), 1 => Just(-1i16)];
    (0i64..3, epoch, slip, 1i32..3).prop_map(|(id, epoch, slip, count)| Attempt {
        id,
        epoch,
        slip,
        count,
    })
}

proptest! {
    #![proptest_config(crate::proptest_config())]

    #[test]
    fn sequence_gaps_and_duplicates_are_never_appended(
        first in 0..i32::MAX,
        attempts in proptest::collection::vec(attempt(), 1..80),
    ) {
        let mut log = Log::new();
        // What each producer appended: epoch, first sequence, count, offset.
        let mut appended: BTreeMap<i64, Vec<(i16, Sequence, i32, Offset)>> = BTreeMap::new();
        for Attempt { id, epoch, slip, count } in attempts {
            let mine = appended.entry(id).or_default();
            let (known, expected) = mine.last().map_or((0, Sequence(first)), |last| {
                (last.0, last.1.plus(last.2))
            });
            let epoch = (known + epoch).max(0);
            let expected = if epoch == known { expected } else { Sequence(0) };
            let sequence =
                if slip < 0 { expected.minus(-slip) } else { expected.plus(slip) };
            let batch = data(id, epoch, sequence.0, count, false);
            if let Some(duplicate) = log.states.duplicate(&batch.header) {
                let offset = duplicate.first_offset();
                prop_assert!(mine.contains(&(epoch, sequence, count, offset)));
                continue;
            }
            let outcome = log.append(Origin::Client, &batch);
            let in_order = mine.is_empty() || (epoch >= known && sequence == expected);
            prop_assert_eq!(outcome.is_ok(), in_order, "{:?}", outcome);
            if let Ok(offset) = outcome {
                mine.push((epoch, sequence, count, offset));
            }
        }
    }

    #[test]
    fn recovery_from_any_snapshot_gives_the_same_producers(
        steps in proptest::collection::vec((0i64..3, 0u8..6), 0..40),
        at in any::<prop::sample::Index>(),
    ) {
        let mut log = Log::new();
        let mut sequences = [0i32; 3];
        for (id, step) in steps {
            let sequence = &mut sequences[usize::try_from(id).unwrap()];
            let batch = match step {
                0 => marker(id, 0, TransactionEnd::Abort, 0),
                1 => marker(id, 0, TransactionEnd::Commit, 0),
                2 => data(id, 0, *sequence, 2, false),
                _ => data(id, 0, *sequence, 2, true),
            };
            let origin = if step < 2 { Origin::Coordinator } else { Origin::Client };
            if log.append(origin, &batch).is_ok() && step >= 2 {
                *sequence += 2;
            }
        }
        let snapshot_at = at.index(log.batches.len() + 1);
        let mut recovered = ProducerStates::new(Offset::ZERO);
        let mut aborted = Vec::new();
        for (index, batch) in log.batches.iter().enumerate() {
            if index == snapshot_at {
                let bytes = recovered.to_snapshot();
                recovered = ProducerStates::from_snapshot(&bytes, recovered.end()).unwrap();
            }
            aborted.extend(recovered.replay(batch).unwrap());
        }
        prop_assert_eq!(aborted, log.aborted);
        prop_assert_eq!(recovered.end(), log.states.end());
        prop_assert_eq!(&recovered.open, &log.states.open);
        let end = log.states.end();
        log.states.advance_high_watermark(end);
        recovered.advance_high_watermark(end);
        prop_assert_eq!(recovered.first_unstable_offset(), log.states.first_unstable_offset());
        for (id, entry) in log.states.iter() {
            let same = recovered.get(id).expect("a producer survives recovery");
            let batches = |entry: &ProducerEntry| -> Vec<_> {
                let batches = entry.batches.iter();
                batches.map(|batch| (batch.first_sequence(), batch.last_offset)).collect()
            };
            prop_assert_eq!(batches(same), batches(entry), "a resend is known after recovery too");
            prop_assert_eq!(same.transaction_start, entry.transaction_start);
        }
    }
}
