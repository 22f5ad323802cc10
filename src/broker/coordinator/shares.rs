//! The share coordinator of one partition of `__share_group_state` (KIP-932): it stores which
//! records each share group has finished. [`SharePartition`] is the leader's side.
//!
//! A write only ever advances the delivery state of a record, so a repeated or late write does no
//! harm. Every operation of a leader appends to the log, even a read. A deposed coordinator cannot
//! append, and therefore cannot confirm anything.

mod deliveries;
mod partition;
mod stored;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::initialize_share_group_state_request::PartitionData;
use protocol::offset_origin::OffsetOrigin;
use uuid::Uuid;

use crate::groups::MirroredPartitions;
use crate::machine::{
    CoordinatorEffect, EffectToken, Effects, Machine, RequestId, UnreadableRecord, client_code,
};
use crate::{CoordinatorRecord, partition_for};
pub use partition::{
    Demand, LogBatch, RENEW, ShareChange, ShareLimits, SharePartition, ShareTotals,
};
pub use protocol::messages::read_share_group_state_request::EpochStart;
pub use protocol::messages::share_snapshot_value::StateBatch;
use stored::Stored;

/// In place of a start offset, lets `share.auto.offset.reset` choose it at the first fetch.
pub const START_BY_SETTING: i64 = -1;

/// Requests the start offset 0, but only if there is no state yet. A plain 0 would rewind the
/// group if an earlier call had set its offset without being confirmed.
pub const START_AT_BEGINNING: i64 = -2;

/// Copies state batches into another message's type for them.
#[macro_export]
macro_rules! state_batches {
    ($batches:expr => $message:ident) => {
        $batches
            .iter()
            .map(|batch| protocol::messages::$message::StateBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            })
            .collect::<Vec<_>>()
    };
}

/// Names a share partition: one partition as one group reads it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    /// The group's id.
    pub group: Arc<str>,
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
}

impl ShareKey {
    /// The partition that is read.
    pub fn id(&self) -> TopicIdPartition {
        let partition = PartitionIndex(self.partition);
        TopicIdPartition { topic_id: TopicId(self.topic_id), partition }
    }

    /// Which of the `count` partitions of `__share_group_state` stores the state for this key.
    pub fn coordinator(&self, count: i32) -> PartitionIndex {
        let ShareKey { group, topic_id, partition } = self;
        partition_for(&format!("{group}:{}:{partition}", TopicId(*topic_id)), count)
    }
}

/// The durable state of a share partition, or a change of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareState {
    /// Rises when the state is reset.
    pub state_epoch: i32,
    /// The partition's leader epoch when the state was last loaded or reset; −1 before that.
    pub leader_epoch: i32,
    /// All records below this offset are finished. It is −1 until a leader has chosen the start.
    pub start_offset: i64,
    /// How many offsets above the start offset are finished.
    pub complete_count: i32,
    /// The ranges from the start offset on that are finished or were delivered, in order.
    pub batches: Vec<StateBatch>,
    /// Whether a client or a mirror has set the start offset. Only the coordinator fills this in.
    pub origin: OffsetOrigin,
}

impl ShareState {
    /// The summary of a share partition that has no state.
    pub fn none() -> ShareState {
        ShareState { start_offset: -1, complete_count: -1, ..ShareState::default() }
    }
}

/// The error for a read or write of state that does not exist, as in Kafka.
pub const NO_STATE: ErrorCode = ErrorCode::InvalidRequest;

/// An operation on the state of one share partition.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareOperation {
    /// Creates or resets the state.
    Initialize {
        /// The new state epoch, or −1 to raise the current one.
        state_epoch: i32,
        /// An offset, [`START_BY_SETTING`] or [`START_AT_BEGINNING`]. Only an offset replaces
        /// existing state.
        start_offset: i64,
    },
    /// Like `Initialize`, with a start offset that a mirror has copied from its source.
    Copy {
        /// The new state epoch, or −1 to raise the current one.
        state_epoch: i32,
        /// The source's start offset.
        start_offset: i64,
        /// Whether it is above the source's, because the log here begins later.
        is_raised: bool,
        /// See [`MirroredPartitions::refuses_copy`].
        truncation: i32,
    },
    /// Loads the state for a leader, and fences earlier leaders.
    Read {
        /// The leader's epoch. With −1, no leader is fenced.
        leader_epoch: i32,
        /// The latest epochs of the leader's log, with their first offsets. The previous leader
        /// never saw the records of later epochs, so its state for those offsets is dropped.
        epoch_starts: Vec<EpochStart>,
    },
    /// Merges a leader's changes into the state.
    Write(ShareState),
    /// Returns the state, or [`ShareState::none`] if there is none.
    Summarize,
    /// Removes the state, if there is any.
    Delete,
}

impl ShareOperation {
    /// The operation for a partition of an InitializeShareGroupState request.
    pub fn initialize(requested: &PartitionData) -> ShareOperation {
        let &PartitionData { state_epoch, start_offset, is_raised, truncation, .. } = requested;
        if requested.is_copy {
            ShareOperation::Copy { state_epoch, start_offset, is_raised, truncation }
        } else {
            ShareOperation::Initialize { state_epoch, start_offset }
        }
    }
}

/// A request to a share coordinator.
#[derive(Clone, Debug)]
pub enum ShareStateCommand {
    /// An operation on one share partition.
    One(ShareKey, ShareOperation),
    /// Removes the state of deleted topics.
    Forget(BTreeSet<Uuid>),
    /// Writes a snapshot of every state, so that the earlier records can be deleted. Fails with
    /// OFFSET_NOT_AVAILABLE if that would not shorten the log.
    Snapshot {
        /// The number of records in the log.
        log_records: usize,
    },
}

/// The state after an operation.
pub type ShareResult = Result<ShareState, ErrorCode>;

/// The machine behind one partition of `__share_group_state`.
#[derive(Debug, Default)]
pub struct ShareMachine {
    updates_per_snapshot: usize,
    mirrored: Option<Box<dyn MirroredPartitions>>,
    states: BTreeMap<ShareKey, Stored>,
    /// The operations on a key run one at a time. The first in each queue is being appended.
    queues: BTreeMap<ShareKey, VecDeque<(RequestId, ShareOperation)>>,
    appends: BTreeMap<EffectToken, (ShareKey, CoordinatorRecord)>,
    last_token: u64,
    /// How many operations each request still waits for.
    requests: BTreeMap<RequestId, usize>,
}

impl ShareMachine {
    /// A machine without state.
    pub fn new(updates_per_snapshot: usize) -> ShareMachine {
        ShareMachine { updates_per_snapshot, ..ShareMachine::default() }
    }

    /// Gives the machine access to the mirrors' metadata, so that it can drop the delivery state
    /// of records that a mirror has truncated.
    #[must_use]
    pub fn with_mirrors(self, mirrored: Box<dyn MirroredPartitions>) -> ShareMachine {
        ShareMachine { mirrored: Some(mirrored), ..self }
    }

    /// The share partitions that have state, or are about to.
    pub fn keys(&self) -> impl Iterator<Item = &ShareKey> {
        self.states.keys().chain(self.queues.keys().filter(|key| !self.states.contains_key(key)))
    }

    fn snapshots_would_shorten(&self, log_records: usize) -> bool {
        !self.states.is_empty() && self.states.len() < log_records
    }

    /// Runs a key's queued operations until one has to wait for its record to be appended.
    fn advance(&mut self, now: TimestampMs, key: ShareKey, effects: &mut Effects<Self>) {
        while let Some((_, operation)) = self.queues.get(&key).and_then(VecDeque::front) {
            let mirrored = self.mirrored.as_deref();
            if let Some((stored, mirrored)) = self.states.get_mut(&key).zip(mirrored) {
                stored.follow_truncations(&key, mirrored);
            }
            let stored = self.states.get(&key);
            match stored::decide(&key, stored, operation, self.updates_per_snapshot, mirrored, now)
            {
                Ok(Some(record)) => {
                    self.last_token += 1;
                    let token = EffectToken(self.last_token);
                    effects
                        .push(CoordinatorEffect::Append { records: vec![record.clone()], token });
                    self.appends.insert(token, (key, record));
                    return;
                }
                Ok(None) => effects.extend(self.finish(&key, Ok(()))),
                Err(code) => effects.extend(self.finish(&key, Err(code))),
            }
        }
        self.queues.remove(&key);
    }

    /// Removes the first operation from a key's queue. Returns the reply to its request, if this
    /// was the request's last operation or the first one to fail.
    fn finish(
        &mut self,
        key: &ShareKey,
        result: Result<(), ErrorCode>,
    ) -> Option<CoordinatorEffect<ShareResult, (), !>> {
        let (to, _) = self.queues.get_mut(key)?.pop_front()?;
        let remaining_operations = self.requests.remove(&to)? - 1;
        if remaining_operations > 0 && result.is_ok() {
            self.requests.insert(to, remaining_operations);
            return None;
        }
        let response =
            result.map(|()| self.states.get(key).map_or_else(ShareState::none, Stored::state));
        Some(CoordinatorEffect::Reply { to, response })
    }
}

impl Machine for ShareMachine {
    type Command = ShareStateCommand;
    type Response = ShareResult;
    type Timer = ();
    type Call = !;
    type CallResult = !;

    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), UnreadableRecord> {
        stored::replay(&mut self.states, key, value)
    }

    fn on_loaded(&mut self, _now: TimestampMs) -> Effects<Self> {
        Vec::new()
    }

    fn handle(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        command: ShareStateCommand,
    ) -> Effects<Self> {
        let (keys, operation) = match command {
            ShareStateCommand::One(key, operation) => (vec![key], operation),
            ShareStateCommand::Forget(topics) => {
                let keys = self.keys().filter(|key| topics.contains(&key.topic_id));
                (keys.cloned().collect(), ShareOperation::Delete)
            }
            ShareStateCommand::Snapshot { log_records }
                if self.snapshots_would_shorten(log_records) =>
            {
                // A read without a leader epoch changes nothing, but writes a snapshot.
                let read = ShareOperation::Read { leader_epoch: -1, epoch_starts: Vec::new() };
                (self.keys().cloned().collect(), read)
            }
            ShareStateCommand::Snapshot { .. } => {
                return vec![CoordinatorEffect::Reply {
                    to,
                    response: Err(ErrorCode::OffsetNotAvailable),
                }];
            }
        };
        if keys.is_empty() {
            return vec![CoordinatorEffect::Reply { to, response: Ok(ShareState::default()) }];
        }
        self.requests.insert(to, keys.len());
        let mut effects = Vec::new();
        for key in keys {
            let queue = self.queues.entry(key.clone()).or_default();
            queue.push_back((to, operation.clone()));
            if queue.len() == 1 {
                self.advance(now, key, &mut effects);
            }
        }
        effects
    }

    fn on_appended(
        &mut self,
        now: TimestampMs,
        token: EffectToken,
        result: Result<(), ErrorCode>,
    ) -> Effects<Self> {
        let Some((key, record)) = self.appends.remove(&token) else { return Vec::new() };
        if result.is_ok() {
            self.replay(&record.key, record.value.as_ref()).expect("this machine encoded it");
        }
        let mut effects: Vec<_> =
            self.finish(&key, result.map_err(client_code)).into_iter().collect();
        self.advance(now, key, &mut effects);
        effects
    }

    fn on_timer(&mut self, _now: TimestampMs, (): ()) -> Effects<Self> {
        Vec::new()
    }

    fn on_resigned(&mut self) -> Effects<Self> {
        let waiting = std::mem::take(&mut self.requests).into_keys();
        waiting
            .map(|to| CoordinatorEffect::Reply { to, response: Err(ErrorCode::NotCoordinator) })
            .collect()
    }
}

#[cfg(test)]
mod tests;
