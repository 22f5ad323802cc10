//! Streams groups (KIP-1071), in which the coordinator assigns the tasks of a Kafka Streams
//! topology.
//!
//! A task is active on at most one member. It also runs at most once in each process, in any role,
//! because the members of a process share a state directory. As in Kafka 4.4, a topology cannot
//! change, and there are no warm-up tasks.

mod assignor;
mod describe;
mod heartbeat;
mod records;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::ids::TimestampMs;
use protocol::messages::StreamsGroupMemberMetadataValue as Profile;
use protocol::messages::streams_group_heartbeat_request::TaskOffset;
use protocol::messages::streams_group_heartbeat_response::{EndpointToPartitions, Status};
use protocol::messages::streams_group_metadata_value::LastAssignmentConfig;

use super::modern::member::MemberPartition;
use super::modern::records::{EncodedValue, GroupRecordKey};
use super::modern::topics::{existing, hash};
use super::modern::{GroupKind, ModernGroup, ModernState, Protocol};
use super::{Context, Groups, StreamsSettings};
use crate::machine::UnreadableRecord;
use assignor::Candidate;
use topology::{Layout, Topology, inputs};

pub(super) type StreamsGroup = ModernGroup<Streams>;

#[derive(Debug, Default)]
pub(super) struct Streams {
    topology: Topology,
    /// Whether all topics fit the topology, as of the group epoch.
    is_ready: bool,
    /// The settings that the assignment depends on, as of the group epoch.
    assignment_configs: Vec<LastAssignmentConfig>,
    // The remaining fields are not stored.
    layout: Layout,
    /// When a member last joined the group while it was empty.
    started_at: Option<TimestampMs>,
    /// The member that has requested that all members shut down.
    shutdown_by: Option<String>,
    /// The latest offsets that each member has reported, by member id.
    task_offsets: BTreeMap<String, ReportedOffsets>,
    /// A cache, which is rebuilt after the group has changed.
    endpoints: Option<Endpoints>,
}

/// How far a member's local state has caught up with the changelogs.
#[derive(Clone, Debug, Default)]
struct ReportedOffsets {
    /// The changelog offsets that the local state has reached.
    offsets: Vec<TaskOffset>,
    /// The ends of those changelogs.
    end_offsets: Vec<TaskOffset>,
}

/// The partitions that each member's endpoint serves to interactive queries.
#[derive(Debug)]
struct Endpoints {
    /// A hash of `list`, which members send back without interpreting it. Unlike a counter, a hash
    /// stays valid when another coordinator takes over.
    epoch: i32,
    list: Vec<EndpointToPartitions>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    #[default]
    Active,
    Standby,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    subtopology: String,
    partition: i32,
    role: Role,
}

type Tasks = BTreeSet<Task>;

/// A task of the topology, which is yet to be assigned.
struct TaskSpec {
    /// The task in its active role.
    task: Task,
    /// Only a stateful task gets standbys.
    is_stateful: bool,
}

impl Task {
    fn to_active(&self) -> Task {
        Role::Active.task(&self.subtopology, self.partition)
    }
}

impl Role {
    fn task(self, subtopology: &str, partition: i32) -> Task {
        Task { subtopology: subtopology.to_owned(), partition, role: self }
    }

    /// Groups the sorted tasks that have this role by subtopology, as messages list them.
    fn list<'a>(
        self,
        tasks: impl IntoIterator<Item = &'a Task>,
    ) -> std::vec::IntoIter<(String, Vec<i32>)> {
        let mut list: Vec<(String, Vec<i32>)> = Vec::new();
        for task in tasks.into_iter().filter(|task| task.role == self) {
            match list.last_mut() {
                Some((id, partitions)) if *id == task.subtopology => {
                    partitions.push(task.partition)
                }
                Some(_) | None => list.push((task.subtopology.clone(), vec![task.partition])),
            }
        }
        list.into_iter()
    }
}

/// The conditions that a heartbeat's response reports.
#[derive(Clone, Copy)]
enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StatusCode {
    fn with(self, status_detail: String) -> Status {
        Status { status_code: self as i8, status_detail }
    }
}

impl Protocol for Streams {
    const KIND: GroupKind = GroupKind::Streams;
    type Profile = Profile;
    type Item = Task;

    fn groups(all: &mut Groups) -> &mut BTreeMap<String, StreamsGroup> {
        &mut all.streams
    }

    fn client_id(profile: &Profile) -> &str {
        &profile.client_id
    }

    fn name_of(_: &Context<'_>, task: &Task) -> (String, i32) {
        let role = if task.role == Role::Active { "task" } else { "standby task" };
        (format!("{role} {}", task.subtopology), task.partition)
    }

    fn is_exclusive(task: &Task) -> bool {
        task.role == Role::Active
    }

    fn instance_id(profile: &Profile) -> Option<&String> {
        profile.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(profile: &Profile) -> i32 {
        profile.rebalance_timeout_ms
    }

    fn state_override(&self) -> Option<ModernState> {
        (!self.is_ready).then_some(ModernState::NotReady)
    }

    fn on_member_removed(group: &mut StreamsGroup) {
        group.drop_stale_reports();
        group.protocol.endpoints = None;
        if group.is_empty() {
            group.protocol.shutdown_by = None;
            group.on_assigned(TimestampMs(0));
        }
    }

    fn encode(group: &StreamsGroup, key: &GroupRecordKey) -> Option<Bytes> {
        records::encode(group, key)
    }

    fn replay(
        group: &mut StreamsGroup,
        key: GroupRecordKey,
        value: EncodedValue<'_>,
    ) -> Result<(), UnreadableRecord> {
        records::replay(group, key, value)
    }
}

impl StreamsGroup {
    /// The topics that the group's members read. The set is empty if the group has no members.
    pub(super) fn subscribed_topics(&self) -> BTreeSet<&String> {
        let mut topics = BTreeSet::new();
        if !self.is_empty() {
            topics.extend(self.protocol.topology.subtopologies.iter().flat_map(inputs));
        }
        topics
    }

    /// The active task that reads each partition. A partition outside the topology yields a
    /// placeholder that no member holds.
    pub(super) fn tasks_of(
        &self,
        cx: &Context<'_>,
        partitions: impl Iterator<Item = MemberPartition>,
    ) -> impl Iterator<Item = Task> {
        // Maps each topic to the subtopology that reads it. Most commits never consume this
        // iterator, so the map is built on first use.
        let mut readers: Option<BTreeMap<&String, &String>> = None;
        partitions.map(move |(topic_id, partition)| {
            let readers =
                readers.get_or_insert_with(|| topology::readers(&self.protocol.topology));
            let topic_name = cx.metadata.topic_name(topic_id);
            match topic_name.and_then(|name| readers.get(&name).copied()) {
                Some(subtopology) => Role::Active.task(subtopology, partition),
                None => Role::Active.task("", -1),
            }
        })
    }

    /// Forgets the task offsets of members that have left.
    fn drop_stale_reports(&mut self) {
        let mut offsets = std::mem::take(&mut self.protocol.task_offsets);
        offsets.retain(|id, _| self.members().contains_key(id));
        self.protocol.task_offsets = offsets;
    }

    /// Raises the group epoch if a member, the topics or the settings have changed.
    fn refresh(
        &mut self,
        cx: &mut Context<'_>,
        settings: &StreamsSettings,
        has_member_changed: bool,
    ) {
        let mut is_outdated = has_member_changed;
        let is_first_check = self.hashed_version.is_none();
        if self.must_check_topics(cx) {
            let topics = existing(cx, topology::required_topics(&self.protocol.topology));
            let hash = hash(&topics);
            if is_first_check || hash != self.metadata_hash {
                self.protocol.layout = Layout::of(&self.protocol.topology, &topics);
                self.protocol.is_ready = self.protocol.layout.fault.is_none();
            }
            is_outdated |= self.set_hash(hash);
        }
        let configs = assignment_configs(settings);
        if is_outdated || configs != self.protocol.assignment_configs {
            self.protocol.assignment_configs = configs;
            self.on_outdated(cx);
        }
    }

    /// Computes the target assignment for the group epoch, unless it is up to date. If a setting
    /// delays the computation, returns the name of that setting.
    fn assign_if_due(
        &mut self,
        cx: &Context<'_>,
        settings: &StreamsSettings,
    ) -> Option<&'static str> {
        if self.epoch == self.assignment_epoch {
            return None;
        }
        let Streams { started_at, topology, layout, task_offsets, .. } = &self.protocol;
        if started_at.is_some_and(|start| cx.is_within(start, settings.initial_rebalance_delay_ms))
        {
            return Some("initial rebalance delay");
        }
        if !self.is_assignment_due(cx) {
            return Some("assignment interval");
        }
        let candidates = self.members().iter().map(|(id, member)| Candidate {
            process: &member.profile.process_id,
            previous: &member.target,
            local_state: task_offsets.get(id).map_or(&[], |reported| &reported.offsets),
        });
        let targets = assignor::assign(
            &layout.tasks(topology),
            &candidates.collect::<Vec<_>>(),
            settings.standby_replicas,
        );
        let member_ids: Vec<_> = self.members().keys().cloned().collect();
        for (id, target) in member_ids.iter().zip(targets) {
            self.set_target(id, target);
        }
        self.on_assigned(cx.now);
        None
    }

    /// Moves a member towards its target assignment. `owned` has the tasks that the member reports
    /// as its own, or is `None` if the heartbeat leaves them out.
    fn reconcile(&mut self, cx: &mut Context<'_>, id: &str, owned: Option<&Tasks>) {
        let member = &self.members()[id];
        if member.progress.has_reached(self.assignment_epoch) {
            return;
        }
        // The tasks that other members of the same process run, in either role.
        let mut in_process = Tasks::new();
        for (other_id, other) in self.members() {
            if other_id != id && other.profile.process_id == member.profile.process_id {
                in_process.extend(other.progress.held().map(Task::to_active));
            }
        }
        let is_taken = |task: &Task| {
            let is_already_active = task.role == Role::Active && self.is_held(task);
            is_already_active || in_process.contains(&task.to_active())
        };
        if let Some(next) =
            member.progress.advance(self.assignment_epoch, &member.target, owned, is_taken)
        {
            self.step(cx, id, next);
        }
    }
}

/// The settings that an assignment depends on, in the form in which they are stored.
fn assignment_configs(settings: &StreamsSettings) -> Vec<LastAssignmentConfig> {
    let config = |key: &str, value| LastAssignmentConfig { key: key.to_owned(), value };
    let mut configs = vec![
        config("num.standby.replicas", settings.standby_replicas.to_string()),
        config("rack.aware.assignment.tags", settings.rack_aware_tags.join(",")),
    ];
    configs.retain(|config| !config.value.is_empty());
    configs
}
