//! The rules of share partitions and of their coordinator, one by one.

use protocol::messages::share_fetch_request::AcknowledgementBatch;

use super::*;

const LIMITS: ShareLimits = ShareLimits { deliveries: 5, window: 25, lock_ms: 100 };

fn partition() -> SharePartition {
    let mut partition = SharePartition::new(ShareState::default());
    partition.advance(TimestampMs(0), 0, LIMITS);
    partition
}

/// Acquires from a log with batches of ten. Returns first offsets, last offsets and counts.
fn acquire(
    it: &mut SharePartition,
    member: &str,
    records: i64,
    is_strict: bool,
) -> Vec<(i64, i64, i16)> {
    let log = [0, 10, 20, 30].map(|at| LogBatch { offsets: at..at + 10, is_deliverable: true });
    let acquired = it.acquire(&member.into(), Demand { records, is_strict, range_size: 20 }, &log);
    acquired.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
}

fn acknowledge(
    it: &mut SharePartition,
    member: &str,
    batches: &[(i64, i64, &[i8])],
) -> Result<(), ErrorCode> {
    let batches = batches.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
    });
    it.acknowledge(&member.into(), &Vec::from_iter(batches))
}

#[test]
fn acquire_modes_respect_batches_limits_and_the_window() {
    let it = &mut partition();
    assert_eq!(acquire(it, "a", 3, true), [(0, 2, 1)]);
    assert_eq!(acquire(it, "b", 3, false), [(3, 9, 1)]);
    assert_eq!(acquire(it, "c", 99, true), [(10, 24, 1)]);
    assert_eq!(it.next_offset(), None);
    acknowledge(it, "a", &[(0, 2, &[1, 3, 2])]).unwrap();
    assert_eq!(acquire(it, "a", 99, true), [(2, 2, 2), (25, 26, 1)]);
    assert_eq!(acquire(&mut partition(), "a", 99, false), [(0, 19, 1), (20, 29, 1)]);
}

#[test]
fn acknowledgements_apply_together_and_only_for_the_holder() {
    let it = &mut partition();
    acquire(it, "a", 1, false);
    let not_held = Err(ErrorCode::InvalidRecordState);
    assert_eq!(acknowledge(it, "b", &[(0, 0, &[1])]), not_held);
    assert_eq!(acknowledge(it, "a", &[(0, 4, &[1]), (5, 10, &[1])]), not_held);
    for malformed in [(0, 2, &[1, 1][..]), (1, 0, &[1]), (0, 0, &[5]), (0, i64::MAX, &[1])] {
        assert_eq!(acknowledge(it, "a", &[malformed]), Err(ErrorCode::InvalidRequest));
    }
    assert!(!it.change().1);
}

#[test]
fn locks_expire_unless_they_are_renewed() {
    let it = &mut partition();
    acquire(it, "a", 1, false);
    it.advance(TimestampMs(99), 0, LIMITS);
    acknowledge(it, "a", &[(0, 4, &[RENEW])]).unwrap();
    it.advance(TimestampMs(100), 0, LIMITS);
    assert_eq!(acquire(it, "b", 1, false), [(5, 9, 2)]);
    assert_eq!(acknowledge(it, "a", &[(0, 4, &[1])]), Ok(()));
}

#[test]
fn failing_record_is_isolated_and_then_given_up() {
    let it = &mut partition();
    for expected in [(0, 9, 1), (0, 9, 2), (0, 9, 3), (0, 4, 4), (0, 0, 5), (1, 1, 5)] {
        assert_eq!(acquire(it, "a", 10, false), [expected]);
        it.release("a");
    }
    assert_eq!((it.state().start_offset, it.totals.exhausted), (2, 2));
}

#[test]
fn compacted_aborted_and_deleted_offsets_are_skipped() {
    let it = &mut partition();
    let log = [(1_000..1_002, true), (1_002..1_005, false), (1_010..1_012, true)]
        .map(|(offsets, is_deliverable)| LogBatch { offsets, is_deliverable });
    it.acquire(&"a".into(), Demand { records: 9, is_strict: true, range_size: 9 }, &log);
    assert_eq!((it.state().start_offset, it.state().complete_count), (1_000, 8));
    it.advance(TimestampMs(1), 2_000, LIMITS);
    acknowledge(it, "a", &[(1_000, 1_001, &[1]), (1_010, 1_011, &[1])]).unwrap();
    assert_eq!(it.next_offset(), Some(2_000));
}

/// A coordinator whose appends succeed at once, and its log.
struct Coordinator(ShareMachine, Vec<CoordinatorRecord>);

impl Coordinator {
    /// Has one share partition, which the leader of epoch 3 has loaded.
    fn new() -> Coordinator {
        let mut it = Coordinator(ShareMachine::new(2), Vec::new());
        it.one(Operation::Initialize { state_epoch: 1, start_offset: 0 }).unwrap();
        it.read(3, &[]).unwrap();
        it
    }

    fn run(&mut self, command: ShareStateCommand) -> ShareResult {
        let mut effects = self.0.handle(TimestampMs(0), RequestId(1), command);
        while let [Effect::Append { records, token }] = &effects[..] {
            self.1.extend_from_slice(records);
            effects = self.0.on_appended(TimestampMs(0), *token, Ok(()));
        }
        let [Effect::Reply { response, .. }] = &effects[..] else { panic!("{effects:?}") };
        response.clone()
    }

    fn one(&mut self, operation: Operation) -> ShareResult {
        let key = ShareKey { group: "g".into(), topic_id: Uuid::max(), partition: 0 };
        self.run(ShareStateCommand::One(key, operation))
    }

    fn read(&mut self, leader_epoch: i32, starts: &[(i32, i64)]) -> Result<i64, ErrorCode> {
        Ok(self.one(Operation::Read { leader_epoch, epoch_starts: starts.to_vec() })?.start_offset)
    }

    /// Writes a start offset, and the state of the offsets 20 to 29.
    fn write(&mut self, start_offset: i64, delivery_state: i8) -> ShareResult {
        let batches = vec![StateBatch {
            first_offset: 20,
            last_offset: 29,
            delivery_state,
            delivery_count: 1,
        }];
        self.one(Operation::Write(ShareState {
            state_epoch: 1,
            leader_epoch: 3,
            start_offset,
            complete_count: 0,
            batches,
            ..ShareState::default()
        }))
    }

    fn reloaded_from(&self, offset: usize) -> ShareResult {
        let mut machine = ShareMachine::new(2);
        self.1[offset..].iter().for_each(|it| machine.replay(&it.key, it.value.as_ref()).unwrap());
        Coordinator(machine, Vec::new()).one(Operation::Summarize)
    }
}

#[test]
fn state_survives_late_writes_snapshots_and_pruning_until_its_topic_is_deleted() {
    let mut it = Coordinator::new();
    let state = it.write(10, 2);
    assert_eq!(state.as_ref().map(|it| (it.start_offset, it.complete_count)), Ok((10, 10)));
    for _ in 0..3 {
        assert_eq!((&it.write(5, 0), &it.reloaded_from(0)), (&state, &state));
    }
    assert_eq!(Vec::from_iter(it.1.iter().map(|record| record.key[1])), [0, 0, 1, 1, 0, 1]);
    assert!(it.run(ShareStateCommand::Snapshot(1)).is_err());
    it.run(ShareStateCommand::Snapshot(6)).unwrap();
    assert_eq!(it.reloaded_from(5), state);
    it.run(ShareStateCommand::Forget([Uuid::max()].into())).unwrap();
    assert_eq!(it.reloaded_from(0).unwrap().start_offset, -1);
}

#[test]
fn start_at_the_beginning_applies_only_without_state() {
    let initialize = || Operation::Initialize { state_epoch: 7, start_offset: START_AT_BEGINNING };
    let mut fresh = Coordinator(ShareMachine::new(2), Vec::new());
    fresh.one(initialize()).unwrap();
    assert_eq!(fresh.read(3, &[]), Ok(0));
    let mut used = Coordinator::new();
    used.write(10, 2).unwrap();
    used.one(initialize()).unwrap();
    assert_eq!(used.read(3, &[]), Ok(10));
}

#[test]
fn later_leaders_and_resets_fence_writes() {
    let mut it = Coordinator::new();
    it.write(10, 2).unwrap();
    it.one(Operation::Initialize { state_epoch: 7, start_offset: -1 }).unwrap();
    assert_eq!(it.read(4, &[(3, 0), (4, 30)]), Ok(10));
    assert_eq!(it.write(11, 2), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(it.read(6, &[(3, 0), (5, 7), (6, 50)]), Ok(7), "the log was truncated");
    it.one(Operation::Initialize { state_epoch: 1, start_offset: 2 }).unwrap();
    assert_eq!(it.write(11, 2), Err(ErrorCode::FencedStateEpoch));
}
