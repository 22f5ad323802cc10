//! The state that a coordinator keeps for one share partition, and the log records that store it.
//! The records have Kafka's format: a snapshot, followed by updates.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, TimestampMs};
use protocol::messages::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue};
use protocol::offset_origin::OffsetOrigin;

use super::deliveries::Deliveries;
use super::{EpochStart, NO_STATE, START_AT_BEGINNING, ShareKey, ShareOperation, ShareState};
use crate::groups::MirroredPartitions;
use crate::record_form::{self, KEY_STRING_BYTES_MAX};
use crate::{CoordinatorRecord, UnreadableRecord, state_batches};

// The record types. Their keys have the same layout.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// The only version of all keys and values.
const VERSION: i16 = 0;

const NO_EPOCH: i32 = -1;

/// The committed state of one share partition.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    snapshot_epoch: i32,
    state_epoch: i32,
    /// The state covers only the records up to this leader epoch.
    leader_epoch: i32,
    /// Whether a leader has read the state since its last reset or truncation. Only then may the
    /// leader write. A snapshot stores false as a `delivery_complete_count` of −1.
    is_loaded: bool,
    updates_since_snapshot: usize,
    /// Whether the state has changed in a way that an update record cannot express.
    needs_snapshot: bool,
    deliveries: Deliveries,
    /// The number of the last truncation by a mirror that `deliveries` reflect.
    truncation: i32,
    origin: OffsetOrigin,
}

impl Stored {
    /// Builds the state that replaces `previous` when the start offset is set. If `state_epoch` is
    /// negative, the previous state epoch is raised by one.
    fn reset(
        key: &ShareKey,
        previous: Option<&Stored>,
        state_epoch: i32,
        start_offset: i64,
        origin: OffsetOrigin,
        mirrored: Option<&dyn MirroredPartitions>,
    ) -> Result<Stored, ErrorCode> {
        let current_epoch = previous.map_or(NO_EPOCH, |stored| stored.state_epoch);
        let state_epoch =
            if state_epoch < 0 { current_epoch.saturating_add(1) } else { state_epoch };
        if state_epoch < current_epoch {
            return Err(ErrorCode::FencedStateEpoch);
        }
        let start_offset = if start_offset == START_AT_BEGINNING { 0 } else { start_offset };
        let leader_epoch = match mirrored.and_then(|mirrored| mirrored.leader_epoch(key.id())) {
            Some(LeaderEpoch(epoch)) if start_offset >= 0 => epoch,
            Some(_) | None => NO_EPOCH,
        };
        Ok(Stored {
            snapshot_epoch: previous.map_or(NO_EPOCH, |stored| stored.snapshot_epoch),
            state_epoch,
            leader_epoch,
            is_loaded: false,
            updates_since_snapshot: 0,
            needs_snapshot: false,
            deliveries: Deliveries::new(start_offset, &[]),
            truncation: mirrored.map_or(0, |mirrored| mirrored.last_truncation(key.id())),
            origin,
        })
    }

    fn from_snapshot(value: &ShareSnapshotValue) -> Stored {
        Stored {
            snapshot_epoch: value.snapshot_epoch,
            state_epoch: value.state_epoch,
            leader_epoch: value.leader_epoch,
            is_loaded: value.delivery_complete_count >= 0,
            updates_since_snapshot: 0,
            needs_snapshot: false,
            deliveries: Deliveries::new(value.start_offset, &value.state_batches),
            truncation: value.truncation,
            origin: OffsetOrigin::decode(&value.origin),
        }
    }

    pub(super) fn state(&self) -> ShareState {
        let state = self.deliveries.state(self.state_epoch, self.leader_epoch);
        ShareState { origin: self.origin, ..state }
    }

    /// Drops the delivery state of the records that a mirror has truncated, because new records
    /// will reuse their offsets, and translates the start offset after a swap. Nothing has to be
    /// appended now: until the next snapshot stores the change, any coordinator derives it from
    /// the metadata.
    pub(super) fn follow_truncations(
        &mut self,
        key: &ShareKey,
        mirrored: &dyn MirroredPartitions,
    ) {
        let start = self.deliveries.start();
        let Some(change) = mirrored.change_after(key.id(), self.truncation, &key.group, start)
        else {
            return;
        };
        let before = self.state();
        self.deliveries.truncate(change.equal_end);
        if change.offset < self.deliveries.start() {
            self.deliveries.truncate(change.offset);
        }
        self.deliveries.merge(change.offset, &[]);
        if let Some(swapped) = change.swapped {
            // This fences the old log's leaders. It also keeps the next leader from taking the
            // source's epochs in the new log for ones that this state has never covered.
            self.leader_epoch = self.leader_epoch.max(swapped.leader_epoch.0);
        }
        self.origin = mirrored.origin_after_change(key.id(), self.origin, &change);
        if self.state() != before {
            self.is_loaded = false;
        }
        self.truncation = change.truncation;
        self.request_snapshot();
    }

    /// Makes the next write a snapshot instead of an update.
    fn request_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    fn is_snapshot_due(&self, updates_per_snapshot: usize) -> bool {
        self.needs_snapshot || self.updates_since_snapshot >= updates_per_snapshot
    }

    /// The state after a leader has loaded it. The previous leader never saw the records of later
    /// epochs, so whatever it stored for their offsets is dropped.
    fn after_read(
        &self,
        leader_epoch: i32,
        epoch_starts: &[EpochStart],
    ) -> Result<Stored, ErrorCode> {
        if leader_epoch < self.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        let mut loaded = Stored { leader_epoch, is_loaded: true, ..self.clone() };
        if self.leader_epoch > NO_EPOCH
            && let Some(unseen) = epoch_starts.iter().find(|start| start.epoch > self.leader_epoch)
        {
            loaded.deliveries.truncate(unseen.start_offset);
        }
        Ok(loaded)
    }

    /// Refuses a write unless it comes from the leader that has loaded the current state.
    fn check_write(&self, change: &ShareState) -> Result<(), ErrorCode> {
        if change.leader_epoch < self.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        // After a reset, even to the same state epoch, a leader has to read first.
        if !self.is_loaded
            || change.state_epoch != self.state_epoch
            || change.leader_epoch != self.leader_epoch
        {
            return Err(ErrorCode::FencedStateEpoch);
        }
        Ok(())
    }

    fn encode_snapshot(&self, now: TimestampMs) -> Bytes {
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
        record_form::value(VERSION, &value)
    }

    fn encode_update(&self, change: &ShareState) -> Bytes {
        let value = ShareUpdateValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: change.leader_epoch,
            start_offset: change.start_offset,
            delivery_complete_count: change.complete_count,
            state_batches: state_batches!(change.batches => share_update_value),
        };
        record_form::value(VERSION, &value)
    }
}

/// The origin of the start offset once an operation has changed it.
fn origin_after(
    operation: &ShareOperation,
    key: &ShareKey,
    stored: Option<&Stored>,
    mirrored: Option<&dyn MirroredPartitions>,
    now: TimestampMs,
) -> OffsetOrigin {
    let previous = stored.map(|stored| stored.origin).unwrap_or_default();
    let Some(mirrored) = mirrored else { return previous };
    match operation {
        ShareOperation::Copy { start_offset, is_raised, .. } => {
            let copy = mirrored.origin_of_copy(key.id(), *start_offset, now, previous);
            OffsetOrigin { may_be_raised: *is_raised, ..copy }
        }
        ShareOperation::Initialize { start_offset: 0.., .. } | ShareOperation::Write(_) => {
            mirrored.origin_after_commit(&key.group, key.id(), previous)
        }
        ShareOperation::Initialize { .. }
        | ShareOperation::Read { .. }
        | ShareOperation::Summarize
        | ShareOperation::Delete => previous,
    }
}

/// Whether an operation stores offsets, or gives them to a leader. While the topic is closed, the
/// coordinator cannot tell whether they belong to the old log or to the new one.
fn depends_on_log(operation: &ShareOperation) -> bool {
    match operation {
        ShareOperation::Initialize { start_offset, .. } => *start_offset >= 0,
        ShareOperation::Read { leader_epoch, .. } => *leader_epoch >= 0,
        ShareOperation::Copy { .. } | ShareOperation::Write(_) => true,
        ShareOperation::Summarize | ShareOperation::Delete => false,
    }
}

/// Whether a copy may have been read before a stop or a move, or the offset is this cluster's.
/// This node's metadata can lack a stop after which the partition's leader has already stored
/// progress, but the stop raises the leader epoch.
fn is_outdated_copy(
    key: &ShareKey,
    stored: Option<&Stored>,
    operation: &ShareOperation,
    mirrored: &dyn MirroredPartitions,
) -> bool {
    let ShareOperation::Copy { truncation, .. } = operation else { return false };
    let has_later_progress = stored
        .zip(mirrored.leader_epoch(key.id()))
        .is_some_and(|(stored, known)| !stored.origin.is_copy() && stored.leader_epoch > known.0);
    // A member's join leaves a state without a start offset, which is no progress.
    let started = stored.filter(|stored| stored.deliveries.start() >= 0);
    let origin = started.map(|stored| (key.id(), stored.origin));
    has_later_progress
        || !mirrored.kept_offsets(&key.group, &[key.id()], origin.as_slice()).is_empty()
        || mirrored.refuses_copy(&key.group, key.id(), *truncation)
}

/// The record that carries out an operation, if it needs one.
pub(super) fn decide(
    key: &ShareKey,
    stored: Option<&Stored>,
    operation: &ShareOperation,
    updates_per_snapshot: usize,
    mirrored: Option<&dyn MirroredPartitions>,
    now: TimestampMs,
) -> Result<Option<CoordinatorRecord>, ErrorCode> {
    if !(1..=KEY_STRING_BYTES_MAX).contains(&key.group.len()) {
        return Err(ErrorCode::InvalidGroupId);
    }
    let is_closed = mirrored.is_some_and(|mirrored| mirrored.is_closed(key.id().topic_id));
    if is_closed && depends_on_log(operation) {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    if mirrored.is_some_and(|mirrored| is_outdated_copy(key, stored, operation, mirrored)) {
        return Err(ErrorCode::UnstableOffsetCommit);
    }

    let origin = origin_after(operation, key, stored, mirrored, now);
    let next = match (operation, stored) {
        (ShareOperation::Summarize, _) | (ShareOperation::Delete, None) => return Ok(None),
        (ShareOperation::Delete, Some(_)) => return Ok(Some(record(SNAPSHOT, key, None))),
        (ShareOperation::Read { .. } | ShareOperation::Write(_), None) => return Err(NO_STATE),
        // Without an offset or a leader epoch, these operations store the state as it is.
        (ShareOperation::Initialize { start_offset: ..0, .. }, Some(stored))
        | (ShareOperation::Read { leader_epoch: ..0, .. }, Some(stored)) => stored.clone(),
        (
            &ShareOperation::Initialize { state_epoch, start_offset }
            | &ShareOperation::Copy { state_epoch, start_offset, .. },
            previous,
        ) => Stored::reset(key, previous, state_epoch, start_offset, origin, mirrored)?,
        (ShareOperation::Read { leader_epoch, epoch_starts }, Some(stored)) => {
            stored.after_read(*leader_epoch, epoch_starts)?
        }
        (ShareOperation::Write(change), Some(stored)) => {
            stored.check_write(change)?;
            // Only a snapshot stores the origin.
            if !stored.is_snapshot_due(updates_per_snapshot) && stored.origin == origin {
                return Ok(Some(record(UPDATE, key, Some(stored.encode_update(change)))));
            }
            let mut merged = Stored { origin, ..stored.clone() };
            merged.deliveries.merge(change.start_offset, &change.batches);
            merged
        }
    };
    Ok(Some(record(SNAPSHOT, key, Some(next.encode_snapshot(now)))))
}

fn record(record_type: i16, key: &ShareKey, value: Option<Bytes>) -> CoordinatorRecord {
    let key = ShareSnapshotKey {
        group_id: key.group.to_string(),
        topic_id: key.topic_id,
        partition: key.partition,
    };
    CoordinatorRecord { key: record_form::key(record_type, VERSION, &key), value }
}

/// Applies a committed record.
pub(super) fn replay(
    states: &mut BTreeMap<ShareKey, Stored>,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(), UnreadableRecord> {
    let (record_type, fields) = record_form::split(key);
    let ShareSnapshotKey { group_id, topic_id, partition } =
        record_form::read(record_type, VERSION, fields)?;
    let key = ShareKey { group: group_id.into(), topic_id, partition };
    match (record_type, value) {
        (SNAPSHOT, None) => drop(states.remove(&key)),
        (SNAPSHOT, Some(value)) => {
            let value: ShareSnapshotValue = record_form::read_value(record_type, value)?;
            states.insert(key, Stored::from_snapshot(&value));
        }
        (UPDATE, Some(value)) => {
            let value: ShareUpdateValue = record_form::read_value(record_type, value)?;
            // If the snapshot before this update was pruned, a later snapshot includes the update.
            if let Some(stored) = states.get_mut(&key) {
                let batches = state_batches!(value.state_batches => share_snapshot_value);
                stored.deliveries.merge(value.start_offset, &batches);
                stored.updates_since_snapshot += 1;
            }
        }
        _ => return Err(UnreadableRecord::UnknownType { record_type }),
    }
    Ok(())
}
