//! Tracks the partitions in which the share coordinators have state for a group.
//!
//! The log has the intention before a share coordinator is called, so no state is ever left behind
//! unknown. The handler of the request makes the call and reports its outcome. If no report comes,
//! a later heartbeat or deletion repeats the call.

use std::collections::BTreeSet;

use protocol::ids::TimestampMs;
use protocol::messages::delete_share_group_state_request::{self as delete, DeleteStateData};
use protocol::messages::initialize_share_group_state_request::{
    InitializeStateData, PartitionData,
};
use protocol::messages::{DeleteShareGroupStateRequest, InitializeShareGroupStateRequest};
use uuid::Uuid;

use super::ShareGroup;
use crate::groups::modern::member::{Partition, Partitions};
use crate::groups::modern::records::Key;
use crate::groups::{Context, Groups};
use crate::shares::{START_AT_BEGINNING, START_BY_SETTING};

/// How long a call without a report counts as being in progress.
const CALL_TIMEOUT_MS: i32 = 30_000;

#[derive(Debug, Default)]
pub(super) struct TopicState {
    pub name: String,
    pub initialized: BTreeSet<i32>,
    pub initializing: BTreeSet<i32>,
    /// If set, it has no partitions of either sort.
    pub is_deleting: bool,
    /// The group epoch and the time at which the call in progress began. Not stored.
    call: Option<(i32, TimestampMs)>,
    /// When it was added, unless it was loaded.
    added_at: Option<TimestampMs>,
    /// The number of partitions that the topic had when the group first subscribed to it. Not
    /// stored: after a load, an unfinished initialization starts at the beginning.
    first_size: i32,
}

impl TopicState {
    fn is_new(&self) -> bool {
        self.initialized.is_empty() && self.initializing.is_empty()
    }

    /// `share.auto.offset.reset` applies only to a topic that is new to the group. The group must
    /// get all records of a partition that is added later.
    fn start_of(&self, partition: i32) -> i64 {
        let is_original = self.is_new() || partition < self.first_size;
        if is_original { START_BY_SETTING } else { START_AT_BEGINNING }
    }
}

impl ShareGroup {
    pub(super) fn initialized(&self, id: Uuid) -> impl Iterator<Item = Partition> {
        let topic = self.protocol.topics.get(&id).into_iter();
        topic.flat_map(|it| &it.initialized).map(move |index| (id, *index))
    }

    pub(in crate::groups) fn topics_with_state(&self) -> impl Iterator<Item = (String, Uuid)> {
        self.protocol.topics.iter().map(|(id, topic)| (topic.name.clone(), *id))
    }

    pub(in crate::groups) fn partitions_with_state(&self) -> impl Iterator<Item = (Uuid, i32)> {
        self.protocol.topics.keys().flat_map(|id| self.initialized(*id))
    }

    /// Begins to initialize the subscribed partitions that have no state.
    pub(super) fn initialize_missing(
        &mut self,
        cx: &Context<'_>,
    ) -> Option<InitializeShareGroupStateRequest> {
        if self.protocol.is_initialized {
            return None;
        }
        let (mut due, mut is_complete) = (Vec::new(), true);
        let unknown = TopicState::default();
        for (name, (id, size)) in self.topics(cx) {
            let topic = self.protocol.topics.get(&id).unwrap_or(&unknown);
            let missing = (0..size).filter(|index| !topic.initialized.contains(index));
            let missing = Vec::from_iter(missing.map(|index| (index, topic.start_of(index))));
            let is_busy = topic.call.is_some_and(|it| cx.is_within(it.1, CALL_TIMEOUT_MS));
            is_complete &= missing.is_empty();
            if !missing.is_empty() && !is_busy {
                due.push((id, name.clone(), missing));
            }
        }
        self.protocol.is_initialized = is_complete;
        let topics = due
            .into_iter()
            .map(|(id, name, starts)| self.begin_initialization(cx, id, name, &starts));
        let topics = Vec::from_iter(topics);
        (!topics.is_empty())
            .then(|| InitializeShareGroupStateRequest { group_id: self.id.clone(), topics })
    }

    /// `starts` has partitions with their start offsets. The group epoch is their state epoch.
    pub(super) fn begin_initialization(
        &mut self,
        cx: &Context<'_>,
        topic_id: Uuid,
        name: String,
        starts: &[(i32, i64)],
    ) -> InitializeStateData {
        let new = TopicState { name, added_at: Some(cx.now), ..TopicState::default() };
        let (topic, state_epoch) =
            (self.protocol.topics.entry(topic_id).or_insert(new), self.epoch);
        (topic.is_deleting, topic.call) = (false, Some((state_epoch, cx.now)));
        if topic.is_new() {
            let original = starts.iter().filter(|(_, start)| *start == START_BY_SETTING);
            topic.first_size = original.map(|(index, _)| index + 1).max().unwrap_or(0);
        }
        let indexes = starts.iter().map(|(index, _)| *index);
        topic.initializing.extend(indexes.filter(|index| !topic.initialized.contains(index)));
        self.changed.insert(Key::Topics);
        let partitions = starts.iter().map(|&(partition, start_offset)| PartitionData {
            partition,
            state_epoch,
            start_offset,
            is_copy: false,
        });
        InitializeStateData { topic_id, partitions: partitions.collect() }
    }

    /// Ignores the report of a call that another has replaced.
    pub(super) fn on_initialized(
        &mut self,
        request: &InitializeShareGroupStateRequest,
        confirmed: &Partitions,
    ) {
        for InitializeStateData { topic_id, partitions } in &request.topics {
            let epoch = partitions.first().map(|it| it.state_epoch);
            if let Some(topic) = self.protocol.topics.get_mut(topic_id)
                && !topic.is_deleting
                && topic.call.take_if(|call| Some(call.0) == epoch).is_some()
            {
                let indexes = topic.initializing.iter();
                topic
                    .initialized
                    .extend(indexes.filter(|it| confirmed.contains(&(*topic_id, **it))));
                topic.initializing.retain(|index| !topic.initialized.contains(index));
                self.on_state_changed();
            }
        }
    }

    /// Begins to delete the state in the selected topics, if there is any. The share coordinators
    /// drop that of deleted topics by themselves.
    pub(in crate::groups) fn begin_deletion(
        &mut self,
        cx: &Context<'_>,
        is_selected: impl Fn(Uuid) -> bool,
    ) -> Option<DeleteShareGroupStateRequest> {
        let mut topics = Vec::new();
        for (id, topic) in self.protocol.topics.iter_mut().filter(|(id, _)| is_selected(**id)) {
            if let Some((topic_id, size)) = cx.metadata.topic(&topic.name).filter(|it| it.0 == *id)
            {
                topic.initialized.clear();
                topic.initializing.clear();
                (topic.is_deleting, topic.call) = (true, Some((self.epoch, cx.now)));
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

    pub(super) fn forget(&mut self, is_gone: impl Fn(Uuid, &TopicState) -> bool) {
        let count = self.protocol.topics.len();
        self.protocol.topics.retain(|id, topic| !is_gone(*id, topic));
        if self.protocol.topics.len() < count {
            self.on_state_changed();
        }
    }

    fn on_state_changed(&mut self) {
        self.hashed_version = None;
        self.changed.insert(Key::Topics);
    }
}

impl Groups {
    /// Forgets deleted topics, so that one that returns under the same id is initialized again.
    pub(in crate::groups) fn forget_share_state(
        &mut self,
        cx: &mut Context<'_>,
        deleted: &BTreeSet<(String, Uuid)>,
        until: TimestampMs,
    ) {
        for group in self.share.values_mut() {
            group.forget(|id, it| {
                it.added_at <= Some(until) && deleted.contains(&(it.name.clone(), id))
            });
        }
        for group_id in self.share.keys().cloned().collect::<Vec<_>>() {
            self.store(cx, &group_id, None);
        }
    }
}
