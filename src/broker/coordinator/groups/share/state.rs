//! Tracks the partitions in which the share coordinators have state for a group.
//!
//! The group writes its intention to the log before a share coordinator is called, so it knows of
//! all state that may exist. The handler of the request makes the call and reports its outcome. If
//! no report comes, a later heartbeat or deletion repeats the call.

use std::collections::BTreeSet;

use protocol::ids::TimestampMs;
use protocol::messages::delete_share_group_state_request::{self as delete, DeleteStateData};
use protocol::messages::initialize_share_group_state_request::{
    InitializeStateData, PartitionData,
};
use protocol::messages::{DeleteShareGroupStateRequest, InitializeShareGroupStateRequest};
use uuid::Uuid;

use super::ShareGroup;
use crate::groups::modern::member::{MemberPartition, PartitionSet};
use crate::groups::modern::records::GroupRecordKey;
use crate::groups::{Context, Groups};
use crate::shares::{START_AT_BEGINNING, START_BY_SETTING};

/// A call whose outcome has not been reported after this long may be repeated.
const CALL_TIMEOUT_MS: i32 = 30_000;

/// A group's view of its share state in one topic.
#[derive(Debug, Default)]
pub(super) struct TopicState {
    pub name: String,
    pub initialized: BTreeSet<i32>,
    pub initializing: BTreeSet<i32>,
    /// While this is set, `initialized` and `initializing` are empty.
    pub is_deleting: bool,
    /// The call in progress. It is not stored.
    call: Option<Call>,
    /// When the topic was added to the group; `None` if it was loaded from the log.
    added_at: Option<TimestampMs>,
    /// The number of partitions that the topic had when the group first subscribed to it. Not
    /// stored: after a load, an unfinished initialization starts at the beginning.
    first_size: i32,
}

/// A call to the share coordinators whose outcome has not been reported yet.
#[derive(Clone, Copy, Debug)]
struct Call {
    group_epoch: i32,
    started_at: TimestampMs,
}

/// Where a group begins to read a partition.
pub(super) struct PartitionStart {
    pub partition: i32,
    /// An offset, [`START_BY_SETTING`] or [`START_AT_BEGINNING`].
    pub offset: i64,
}

impl TopicState {
    fn is_new(&self) -> bool {
        self.initialized.is_empty() && self.initializing.is_empty()
    }

    /// `share.auto.offset.reset` applies only to a topic that is new to the group. The group must
    /// get all records of a partition that is added later.
    fn start_of(&self, partition: i32) -> PartitionStart {
        let is_original = self.is_new() || partition < self.first_size;
        let offset = if is_original { START_BY_SETTING } else { START_AT_BEGINNING };
        PartitionStart { partition, offset }
    }
}

impl ShareGroup {
    /// The partitions of a topic that have state, and can therefore be assigned.
    pub(super) fn initialized(&self, id: Uuid) -> impl Iterator<Item = MemberPartition> {
        let topic = self.protocol.topics.get(&id).into_iter();
        topic.flat_map(|topic| &topic.initialized).map(move |index| (id, *index))
    }

    pub(in crate::groups) fn topics_with_state(&self) -> impl Iterator<Item = (String, Uuid)> {
        self.protocol.topics.iter().map(|(id, topic)| (topic.name.clone(), *id))
    }

    /// Begins to initialize the subscribed partitions that have no state.
    pub(super) fn initialize_missing(
        &mut self,
        cx: &Context<'_>,
    ) -> Option<InitializeShareGroupStateRequest> {
        if self.protocol.is_initialized {
            return None;
        }
        let mut due = Vec::new();
        let mut is_complete = true;
        let unknown = TopicState::default();
        for (name, (id, size)) in self.topics(cx) {
            let topic = self.protocol.topics.get(&id).unwrap_or(&unknown);
            let missing = (0..size).filter(|index| !topic.initialized.contains(index));
            let missing: Vec<_> = missing.map(|index| topic.start_of(index)).collect();
            let is_busy =
                topic.call.is_some_and(|call| cx.is_within(call.started_at, CALL_TIMEOUT_MS));
            is_complete &= missing.is_empty();
            if !missing.is_empty() && !is_busy {
                due.push((id, name.clone(), missing));
            }
        }
        self.protocol.is_initialized = is_complete;
        if due.is_empty() {
            return None;
        }
        let topics = due
            .into_iter()
            .map(|(id, name, starts)| self.begin_initialization(cx, id, name, &starts))
            .collect();
        Some(InitializeShareGroupStateRequest { group_id: self.id.clone(), topics })
    }

    /// Records that partitions are being initialized, and returns their part of the request to the
    /// share coordinators. The group epoch becomes their state epoch.
    pub(super) fn begin_initialization(
        &mut self,
        cx: &Context<'_>,
        topic_id: Uuid,
        name: String,
        starts: &[PartitionStart],
    ) -> InitializeStateData {
        let new_topic = TopicState { name, added_at: Some(cx.now), ..TopicState::default() };
        let topic = self.protocol.topics.entry(topic_id).or_insert(new_topic);
        topic.is_deleting = false;
        topic.call = Some(Call { group_epoch: self.epoch, started_at: cx.now });
        if topic.is_new() {
            let original = starts.iter().filter(|start| start.offset == START_BY_SETTING);
            topic.first_size = original.map(|start| start.partition + 1).max().unwrap_or(0);
        }
        let indexes = starts.iter().map(|start| start.partition);
        topic.initializing.extend(indexes.filter(|index| !topic.initialized.contains(index)));
        self.changed.insert(GroupRecordKey::Topics);
        let partitions = starts.iter().map(|start| PartitionData {
            partition: start.partition,
            state_epoch: self.epoch,
            start_offset: start.offset,
            is_copy: false,
            is_raised: false,
            truncation: -1,
            claimed_move: -1,
        });
        InitializeStateData { topic_id, partitions: partitions.collect() }
    }

    /// Marks the `confirmed` partitions as initialized, unless a later call has replaced this one.
    pub(super) fn on_initialized(
        &mut self,
        request: &InitializeShareGroupStateRequest,
        confirmed: &PartitionSet,
    ) {
        for InitializeStateData { topic_id, partitions } in &request.topics {
            let Some(topic) = self.protocol.topics.get_mut(topic_id) else { continue };
            let epoch = partitions.first().map(|partition| partition.state_epoch);
            let is_current = topic.call.is_some_and(|call| Some(call.group_epoch) == epoch);
            if topic.is_deleting || !is_current {
                continue;
            }
            topic.call = None;
            for &index in &topic.initializing {
                if confirmed.contains(&(*topic_id, index)) {
                    topic.initialized.insert(index);
                }
            }
            topic.initializing.retain(|index| !topic.initialized.contains(index));
            self.on_state_changed();
        }
    }

    /// Begins to delete the state in the selected topics, if there is any. The share coordinators
    /// drop the state of deleted topics by themselves.
    pub(in crate::groups) fn begin_deletion(
        &mut self,
        cx: &Context<'_>,
        is_selected: impl Fn(Uuid) -> bool,
    ) -> Option<DeleteShareGroupStateRequest> {
        let mut topics = Vec::new();
        for (id, topic) in self.protocol.topics.iter_mut().filter(|(id, _)| is_selected(**id)) {
            if let Some((topic_id, size)) = cx.metadata.topic(&topic.name)
                && topic_id == *id
            {
                topic.initialized.clear();
                topic.initializing.clear();
                topic.is_deleting = true;
                topic.call = Some(Call { group_epoch: self.epoch, started_at: cx.now });
                let partitions = (0..size).map(|partition| delete::PartitionData { partition });
                topics.push(DeleteStateData { topic_id, partitions: partitions.collect() });
            }
        }
        if topics.is_empty() {
            return None;
        }
        self.on_state_changed();
        Some(DeleteShareGroupStateRequest { group_id: self.id.clone(), topics })
    }

    /// Stops tracking the topics whose state no longer exists.
    pub(super) fn forget(&mut self, is_gone: impl Fn(Uuid, &TopicState) -> bool) {
        let count = self.protocol.topics.len();
        self.protocol.topics.retain(|id, topic| !is_gone(*id, topic));
        if self.protocol.topics.len() < count {
            self.on_state_changed();
        }
    }

    fn on_state_changed(&mut self) {
        self.hashed_version = None;
        self.changed.insert(GroupRecordKey::Topics);
    }
}

impl Groups {
    /// Forgets deleted topics, so that a topic that is recreated with the same id is initialized
    /// again. A topic that was added to a group after `until` is kept.
    pub(in crate::groups) fn forget_share_state(
        &mut self,
        cx: &mut Context<'_>,
        deleted: &BTreeSet<(String, Uuid)>,
        until: TimestampMs,
    ) {
        for group in self.share.values_mut() {
            group.forget(|id, topic| {
                topic.added_at <= Some(until) && deleted.contains(&(topic.name.clone(), id))
            });
        }
        for group_id in self.share.keys().cloned().collect::<Vec<_>>() {
            self.store(cx, &group_id, None);
        }
    }
}
