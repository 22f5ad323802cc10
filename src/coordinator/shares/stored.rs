//! What a coordinator keeps of one share partition, and its records, in Kafka's format: a snapshot
//! and the updates that follow it.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue};
use protocol::offset_origin::OffsetOrigin;

use super::deliveries::Deliveries;
use super::{NO_STATE, Operation, START_AT_BEGINNING, ShareKey, ShareState};
use crate::groups::MirroredPartitions;
use crate::record_form::{self, KEY_STRING_BYTES_MAX};
use crate::{CoordinatorRecord, UnreadableRecord, state_batches};

/// The record types. Their keys have the same layout.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

#[derive(Clone, Debug)]
pub(super) struct Stored {
    snapshot_epoch: i32,
    state_epoch: i32,
    /// The state says nothing about the records of later epochs.
    leader_epoch: i32,
    /// Whether a leader has read it since it was reset or lowered, and may write. If not, its
    /// snapshot has no count of complete deliveries.
    is_loaded: bool,
    /// Since the snapshot.
    updates: usize,
    deliveries: Deliveries,
    /// The number of the last truncation by a mirror that `deliveries` reflect.
    truncation: i32,
    origin: OffsetOrigin,
}

impl Stored {
    pub(super) fn state(&self) -> ShareState {
        let state = self.deliveries.state(self.state_epoch, self.leader_epoch);
        ShareState { origin: self.origin, ..state }
    }

    /// Forgets the records that a mirror has discarded, because others take their offsets. This
    /// needs no record: until the next snapshot, any coordinator comes to the same result.
    pub(super) fn lower(&mut self, key: &ShareKey, mirrored: &dyn MirroredPartitions) {
        let last = mirrored.last_truncation(key.id());
        if let Some((offset, _)) = mirrored.truncation_after(key.id(), self.truncation) {
            let before = self.state();
            self.deliveries.truncate(offset.0);
            self.is_loaded &= self.state() == before;
            (self.truncation, self.updates) = (last, usize::MAX);
        }
    }

    fn snapshot(&self, now: TimestampMs) -> Bytes {
        let state = self.state();
        let value = ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch.wrapping_add(1),
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start_offset: state.start_offset,
            delivery_complete_count: if self.is_loaded { state.complete_count } else { -1 },
            create_timestamp: now.0,
            write_timestamp: now.0,
            state_batches: state.batches,
            truncation: self.truncation,
            origin: self.origin.encode(),
        };
        record_form::value(0, &value)
    }

    fn update(&self, change: &ShareState) -> Bytes {
        let value = ShareUpdateValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: change.leader_epoch,
            start_offset: change.start_offset,
            delivery_complete_count: change.complete_count,
            state_batches: state_batches!(change.batches => share_update_value),
        };
        record_form::value(0, &value)
    }
}

/// The origin of the start offset once an operation has changed it.
fn origin_after(
    operation: &Operation,
    key: &ShareKey,
    stored: Option<&Stored>,
    mirrored: Option<&dyn MirroredPartitions>,
) -> OffsetOrigin {
    let previous = stored.map(|stored| stored.origin).unwrap_or_default();
    let Some(mirrored) = mirrored else { return previous };
    match operation {
        Operation::Copy { start_offset, .. } => {
            OffsetOrigin::of_copy(*start_offset, mirrored.stopped_at(key.id()))
        }
        Operation::Initialize { start_offset: 0.., .. } | Operation::Write(_) => {
            mirrored.origin_after_commit(key.id(), previous)
        }
        Operation::Initialize { .. }
        | Operation::Read { .. }
        | Operation::Summarize
        | Operation::Delete => previous,
    }
}

/// The record that carries out an operation, if it needs one.
pub(super) fn decide(
    key: &ShareKey,
    stored: Option<&Stored>,
    operation: &Operation,
    updates_per_snapshot: usize,
    mirrored: Option<&dyn MirroredPartitions>,
    now: TimestampMs,
) -> Result<Option<CoordinatorRecord>, ErrorCode> {
    if !(1..=KEY_STRING_BYTES_MAX).contains(&key.group.len()) {
        return Err(ErrorCode::InvalidGroupId);
    }
    let record = |record_type, value| {
        let (group_id, ShareKey { topic_id, partition, .. }) =
            (key.group.to_string(), key.clone());
        let key = ShareSnapshotKey { group_id, topic_id, partition };
        Ok(Some(CoordinatorRecord { key: record_form::key(record_type, 0, &key), value }))
    };
    let origin = origin_after(operation, key, stored, mirrored);
    let next = match (operation, stored.cloned()) {
        (Operation::Summarize, _) | (Operation::Delete, None) => return Ok(None),
        (Operation::Delete, Some(_)) => return record(SNAPSHOT, None),
        (Operation::Read { .. } | Operation::Write(_), None) => return Err(NO_STATE),
        (Operation::Initialize { start_offset: ..0, .. }, Some(stored))
        | (Operation::Read { leader_epoch: ..0, .. }, Some(stored)) => stored,
        (
            &Operation::Initialize { state_epoch, start_offset }
            | &Operation::Copy { state_epoch, start_offset },
            stored,
        ) => {
            let (snapshot_epoch, before) =
                stored.map_or((-1, -1), |it| (it.snapshot_epoch, it.state_epoch));
            if (0..before).contains(&state_epoch) {
                return Err(ErrorCode::FencedStateEpoch);
            }
            let state_epoch = if state_epoch < 0 { before.saturating_add(1) } else { state_epoch };
            let start_offset = if start_offset == START_AT_BEGINNING { 0 } else { start_offset };
            let current = mirrored.and_then(|it| it.leader_epoch(key.id()));
            Stored {
                snapshot_epoch,
                state_epoch,
                leader_epoch: current.filter(|_| start_offset >= 0).map_or(-1, |it| it.0),
                is_loaded: false,
                updates: 0,
                deliveries: Deliveries::new(start_offset, &[]),
                truncation: mirrored.map_or(0, |it| it.last_truncation(key.id())),
                origin,
            }
        }
        (
            Operation::Read { leader_epoch, .. }
            | Operation::Write(ShareState { leader_epoch, .. }),
            Some(stored),
        ) if *leader_epoch < stored.leader_epoch => return Err(ErrorCode::FencedLeaderEpoch),
        (Operation::Read { leader_epoch, epoch_starts }, Some(mut stored)) => {
            let unseen = epoch_starts.iter().find(|it| (0..it.0).contains(&stored.leader_epoch));
            if let Some((_, start)) = unseen {
                stored.deliveries.truncate(*start);
            }
            Stored { leader_epoch: *leader_epoch, is_loaded: true, ..stored }
        }
        (Operation::Write(change), Some(mut stored)) => {
            // After a reset, even to the same state epoch, a leader has to read first.
            if !stored.is_loaded
                || change.state_epoch != stored.state_epoch
                || change.leader_epoch != stored.leader_epoch
            {
                return Err(ErrorCode::FencedStateEpoch);
            }
            // Only a snapshot stores the origin.
            if stored.updates < updates_per_snapshot && stored.origin == origin {
                return record(UPDATE, Some(stored.update(change)));
            }
            stored.deliveries.merge(change.start_offset, &change.batches);
            Stored { origin, ..stored }
        }
    };
    record(SNAPSHOT, Some(next.snapshot(now)))
}

/// Applies a committed record.
pub(super) fn replay(
    states: &mut BTreeMap<ShareKey, Stored>,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(), UnreadableRecord> {
    let (record_type, fields) = record_form::split(key);
    let ShareSnapshotKey { group_id, topic_id, partition } =
        record_form::read(record_type, 0, fields)?;
    let key = ShareKey { group: group_id.into(), topic_id, partition };
    match (record_type, value) {
        (SNAPSHOT, None) => drop(states.remove(&key)),
        (SNAPSHOT, Some(value)) => {
            let value: ShareSnapshotValue = record_form::read_value(record_type, value)?;
            let ShareSnapshotValue {
                snapshot_epoch, state_epoch, leader_epoch, truncation, ..
            } = value;
            let deliveries = Deliveries::new(value.start_offset, &value.state_batches);
            let stored = Stored {
                snapshot_epoch,
                state_epoch,
                leader_epoch,
                is_loaded: value.delivery_complete_count >= 0,
                updates: 0,
                deliveries,
                truncation,
                origin: OffsetOrigin::decode(&value.origin),
            };
            states.insert(key, stored);
        }
        (UPDATE, Some(value)) => {
            let value: ShareUpdateValue = record_form::read_value(record_type, value)?;
            // If its snapshot was pruned, a later one follows.
            if let Some(stored) = states.get_mut(&key) {
                let batches = state_batches!(value.state_batches => share_snapshot_value);
                stored.deliveries.merge(value.start_offset, &batches);
                stored.updates += 1;
            }
        }
        _ => return Err(UnreadableRecord::UnknownType { record_type }),
    }
    Ok(())
}
