//! Tests the state machines of share partitions and of the share coordinator.

use protocol::messages::share_fetch_request::AcknowledgementBatch;

use super::deliveries::{ACKNOWLEDGED, AVAILABLE};
use super::partition::{ACCEPT, REJECT, RELEASE};
use super::*;

const LIMITS: ShareLimits = ShareLimits { deliveries: 5, window: 25, lock_ms: 100 };

fn new_partition() -> SharePartition {
    let mut partition = SharePartition::new(ShareState::default());
    partition.advance(TimestampMs(0), 0, LIMITS);
    partition
}

/// A demand for at most this many records.
fn at_most(records: i64) -> Demand {
    Demand { records, is_strict: true, range_size: 20 }
}

/// A demand for this many records, and for the rest of the last batch.
fn whole_batches(records: i64) -> Demand {
    Demand { is_strict: false, ..at_most(records) }
}

/// Acquires from a log whose batches have ten records each. Returns the first offset, the last
/// offset and the delivery count of each acquired range.
fn acquire(partition: &mut SharePartition, member: &str, demand: Demand) -> Vec<(i64, i64, i16)> {
    let log =
        [0, 10, 20, 30].map(|base| LogBatch { offsets: base..base + 10, is_deliverable: true });
    let acquired = partition.acquire(&member.into(), demand, &log);
    acquired
        .iter()
        .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
        .collect()
}

/// Each batch is given as its first offset, its last offset and its types of acknowledgement.
fn acknowledge(
    partition: &mut SharePartition,
    member: &str,
    batches: &[(i64, i64, &[i8])],
) -> Result<(), ErrorCode> {
    let batches = batches.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
    });
    partition.acknowledge(&member.into(), &batches.collect::<Vec<_>>())
}

#[test]
fn acquire_modes_respect_batches_limits_and_the_window() {
    let partition = &mut new_partition();
    assert_eq!(acquire(partition, "a", at_most(3)), [(0, 2, 1)]);
    assert_eq!(acquire(partition, "b", whole_batches(3)), [(3, 9, 1)]);
    assert_eq!(acquire(partition, "c", at_most(99)), [(10, 24, 1)]);
    assert_eq!(partition.next_offset(), None);
    acknowledge(partition, "a", &[(0, 2, &[ACCEPT, REJECT, RELEASE])]).unwrap();
    assert_eq!(acquire(partition, "a", at_most(99)), [(2, 2, 2), (25, 26, 1)]);
    assert_eq!(acquire(&mut new_partition(), "a", whole_batches(99)), [(0, 19, 1), (20, 29, 1)]);
}

#[test]
fn acknowledgements_apply_together_and_only_for_the_holder() {
    let partition = &mut new_partition();
    acquire(partition, "a", whole_batches(1));
    let not_held = Err(ErrorCode::InvalidRecordState);
    assert_eq!(acknowledge(partition, "b", &[(0, 0, &[ACCEPT])]), not_held);
    assert_eq!(acknowledge(partition, "a", &[(0, 4, &[ACCEPT]), (5, 10, &[ACCEPT])]), not_held);
    let malformed_batches: [(i64, i64, &[i8]); 4] = [
        (0, 2, &[ACCEPT, ACCEPT]), // two types for three offsets
        (1, 0, &[ACCEPT]),         // a reversed range
        (0, 0, &[5]),              // an unknown type
        (0, i64::MAX, &[ACCEPT]),  // a range whose end overflows
    ];
    for malformed in malformed_batches {
        assert_eq!(acknowledge(partition, "a", &[malformed]), Err(ErrorCode::InvalidRequest));
    }
    assert!(!partition.change().needs_write);
}

#[test]
fn locks_expire_unless_they_are_renewed() {
    let partition = &mut new_partition();
    acquire(partition, "a", whole_batches(1));
    partition.advance(TimestampMs(99), 0, LIMITS);
    acknowledge(partition, "a", &[(0, 4, &[RENEW])]).unwrap();
    partition.advance(TimestampMs(100), 0, LIMITS);
    assert_eq!(acquire(partition, "b", whole_batches(1)), [(5, 9, 2)]);
    assert_eq!(acknowledge(partition, "a", &[(0, 4, &[ACCEPT])]), Ok(()));
}

#[test]
fn failing_record_is_delivered_alone_and_archived_at_the_delivery_limit() {
    let partition = &mut new_partition();
    for expected in [(0, 9, 1), (0, 9, 2), (0, 9, 3), (0, 4, 4), (0, 0, 5), (1, 1, 5)] {
        assert_eq!(acquire(partition, "a", whole_batches(10)), [expected]);
        partition.release("a");
    }
    assert_eq!(partition.state().start_offset, 2);
    assert_eq!(partition.totals.exhausted, 2);
}

#[test]
fn compacted_aborted_and_deleted_offsets_are_skipped() {
    let partition = &mut new_partition();
    let log = [
        LogBatch { offsets: 1_000..1_002, is_deliverable: true },
        LogBatch { offsets: 1_002..1_005, is_deliverable: false },
        LogBatch { offsets: 1_010..1_012, is_deliverable: true },
    ];
    partition.acquire(&"a".into(), Demand { records: 9, is_strict: true, range_size: 9 }, &log);
    assert_eq!(partition.state().start_offset, 1_000);
    assert_eq!(partition.state().complete_count, 8);
    partition.advance(TimestampMs(1), 2_000, LIMITS);
    acknowledge(partition, "a", &[(1_000, 1_001, &[ACCEPT]), (1_010, 1_011, &[ACCEPT])]).unwrap();
    assert_eq!(partition.next_offset(), Some(2_000));
}

/// A coordinator whose appends succeed at once, and its log.
struct Coordinator {
    machine: ShareMachine,
    log: Vec<CoordinatorRecord>,
}

impl Coordinator {
    fn empty() -> Coordinator {
        Coordinator { machine: ShareMachine::new(2), log: Vec::new() }
    }

    /// A coordinator with one share partition, which the leader of epoch 3 has loaded.
    fn new() -> Coordinator {
        let mut coordinator = Coordinator::empty();
        coordinator.apply(ShareOperation::Initialize { state_epoch: 1, start_offset: 0 }).unwrap();
        coordinator.read(3, &[]).unwrap();
        coordinator
    }

    fn run(&mut self, command: ShareStateCommand) -> ShareResult {
        let mut effects = self.machine.handle(TimestampMs(0), RequestId(1), command);
        while let [CoordinatorEffect::Append { records, token }] = &effects[..] {
            self.log.extend_from_slice(records);
            effects = self.machine.on_appended(TimestampMs(0), *token, Ok(()));
        }
        let [CoordinatorEffect::Reply { response, .. }] = &effects[..] else {
            panic!("{effects:?}")
        };
        response.clone()
    }

    fn apply(&mut self, operation: ShareOperation) -> ShareResult {
        let key = ShareKey { group: "g".into(), topic_id: Uuid::max(), partition: 0 };
        self.run(ShareStateCommand::One(key, operation))
    }

    /// Loads the state for a leader whose log has these epochs and first offsets. Returns the
    /// start offset.
    fn read(&mut self, leader_epoch: i32, starts: &[(i32, i64)]) -> Result<i64, ErrorCode> {
        let epoch_starts = starts
            .iter()
            .map(|&(epoch, start_offset)| EpochStart { epoch, start_offset })
            .collect();
        Ok(self.apply(ShareOperation::Read { leader_epoch, epoch_starts })?.start_offset)
    }

    /// Writes a start offset, and the state of the offsets 20 to 29.
    fn write(&mut self, start_offset: i64, delivery_state: i8) -> ShareResult {
        let batches = vec![StateBatch {
            first_offset: 20,
            last_offset: 29,
            delivery_state,
            delivery_count: 1,
        }];
        self.apply(ShareOperation::Write(ShareState {
            state_epoch: 1,
            leader_epoch: 3,
            start_offset,
            complete_count: 0,
            batches,
            ..ShareState::default()
        }))
    }

    /// The state that a new coordinator finds if the log is pruned up to `offset`.
    fn reloaded_from(&self, offset: usize) -> ShareResult {
        let mut reloaded = Coordinator::empty();
        for record in &self.log[offset..] {
            reloaded.machine.replay(&record.key, record.value.as_ref()).unwrap();
        }
        reloaded.apply(ShareOperation::Summarize)
    }
}

#[test]
fn state_survives_late_writes_snapshots_and_pruning_until_its_topic_is_deleted() {
    let mut coordinator = Coordinator::new();
    let state = coordinator.write(10, ACKNOWLEDGED);
    assert_eq!(
        state.as_ref().map(|state| (state.start_offset, state.complete_count)),
        Ok((10, 10))
    );
    for _ in 0..3 {
        assert_eq!(coordinator.write(5, AVAILABLE), state);
        assert_eq!(coordinator.reloaded_from(0), state);
    }
    // The second byte of a key is the record type: 0 for a snapshot, and 1 for an update.
    let record_types: Vec<_> = coordinator.log.iter().map(|record| record.key[1]).collect();
    assert_eq!(record_types, [0, 0, 1, 1, 0, 1]);
    assert!(coordinator.run(ShareStateCommand::Snapshot { log_records: 1 }).is_err());
    coordinator.run(ShareStateCommand::Snapshot { log_records: 6 }).unwrap();
    assert_eq!(coordinator.reloaded_from(5), state);
    coordinator.run(ShareStateCommand::Forget([Uuid::max()].into())).unwrap();
    assert_eq!(coordinator.reloaded_from(0).unwrap().start_offset, -1);
}

#[test]
fn start_at_the_beginning_applies_only_without_state() {
    let initialize =
        || ShareOperation::Initialize { state_epoch: 7, start_offset: START_AT_BEGINNING };
    let mut fresh = Coordinator::empty();
    fresh.apply(initialize()).unwrap();
    assert_eq!(fresh.read(3, &[]), Ok(0));
    let mut used = Coordinator::new();
    used.write(10, ACKNOWLEDGED).unwrap();
    used.apply(initialize()).unwrap();
    assert_eq!(used.read(3, &[]), Ok(10));
}

#[test]
fn later_leaders_and_resets_fence_writes() {
    let mut coordinator = Coordinator::new();
    coordinator.write(10, ACKNOWLEDGED).unwrap();
    coordinator.apply(ShareOperation::Initialize { state_epoch: 7, start_offset: -1 }).unwrap();
    assert_eq!(coordinator.read(4, &[(3, 0), (4, 30)]), Ok(10));
    assert_eq!(coordinator.write(11, ACKNOWLEDGED), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(coordinator.read(6, &[(3, 0), (5, 7), (6, 50)]), Ok(7), "the log was truncated");
    coordinator.apply(ShareOperation::Initialize { state_epoch: 1, start_offset: 2 }).unwrap();
    assert_eq!(coordinator.write(11, ACKNOWLEDGED), Err(ErrorCode::FencedStateEpoch));
}
