//! StreamsGroupHeartbeat, versions 0 and 1: how members join a streams group, stay and leave.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::streams_group_heartbeat_request::TaskOffset;
use protocol::messages::streams_group_heartbeat_response::{Status, TaskIds};
use protocol::messages::streams_group_member_metadata_value::{Endpoint, KeyValue};
use protocol::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
};

use super::topology::{self, Topology};
use super::{Profile, Role, StatusCode, StreamsGroup, Tasks};
use crate::groups::modern::member::{JOIN_EPOCH, PartitionSet, SAME_TIMEOUT};
use crate::groups::modern::records::{GroupRecordKey, check_size};
use crate::groups::modern::sessions::{HeartbeatSender, invalid_if};
use crate::groups::modern::topics::follows_a_mirror;
use crate::groups::modern::{GroupKind, GroupRefusal};
use crate::groups::{Context, GroupMachine, GroupResponse, Groups, StreamsHeartbeat};
use crate::machine::{Effects, RequestId};

/// The first version in which clients understand the status MISSING_CLIENT_TAGS.
const CLIENT_TAGS_VERSION: i16 = 1;

/// How many of a member's task offsets are kept.
const TASK_OFFSETS_MAX: usize = 10_000;

impl StreamsHeartbeat {
    fn sender(&self) -> HeartbeatSender<'_> {
        let request = &self.request;
        HeartbeatSender {
            group_id: &request.group_id,
            id: &request.member_id,
            client_id: &self.client.id,
            instance_id: request.instance_id.as_deref(),
            rack_id: request.rack_id.as_deref(),
            epoch: request.member_epoch,
        }
    }

    /// Runs the checks of the request that do not depend on the group's state.
    fn validate(&self) -> Result<(), GroupRefusal> {
        self.sender().validate()?;
        let request = &self.request;
        let is_join = request.member_epoch == JOIN_EPOCH;
        let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
        invalid_if(
            is_join && request.rebalance_timeout_ms == SAME_TIMEOUT,
            "A member that joins must give its RebalanceTimeoutMs.",
        )?;
        invalid_if(
            is_join && !lists.iter().all(|list| list.as_ref().is_some_and(Vec::is_empty)),
            "A member that joins must give empty lists of tasks.",
        )?;
        invalid_if(
            is_join != request.topology.is_some(),
            "A member must give its Topology when it joins, and only then.",
        )?;
        invalid_if(
            lists.iter().any(|list| list.is_some() != request.active_tasks.is_some()),
            "A member must give all three lists of tasks, or none.",
        )
    }

    /// The sender's profile: fields that the request leaves out stay as they were.
    fn profile(&self, known: Option<&Profile>, topology: Option<&Topology>) -> Profile {
        let request = &self.request;
        let old = known.cloned().unwrap_or(Profile {
            instance_id: None,
            rack_id: None,
            ..Profile::default()
        });
        let endpoint = request
            .user_endpoint
            .clone()
            .map(|endpoint| Endpoint { host: endpoint.host, port: endpoint.port });
        let tags = request.client_tags.clone().map(|tags| {
            tags.into_iter().map(|tag| KeyValue { key: tag.key, value: tag.value }).collect()
        });
        // Only a joining member sends a topology. It does not inherit its predecessor's endpoint.
        let is_join = topology.is_some();
        let old_endpoint = if is_join { None } else { old.user_endpoint };
        Profile {
            instance_id: request.instance_id.clone().or(old.instance_id),
            rack_id: request.rack_id.clone().or(old.rack_id),
            client_id: self.client.id.clone(),
            client_host: self.client.host.clone(),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                SAME_TIMEOUT => old.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            topology_epoch: topology.map_or(old.topology_epoch, |topology| topology.epoch),
            process_id: request.process_id.clone().unwrap_or(old.process_id),
            user_endpoint: endpoint.or(old_endpoint),
            client_tags: tags.unwrap_or(old.client_tags),
        }
    }

    /// The tasks that the sender reports as its own. A warm-up task counts as a standby.
    fn owned(&self, topology: &Topology) -> Result<Option<Tasks>, GroupRefusal> {
        let Request { active_tasks, standby_tasks, warmup_tasks, .. } = &self.request;
        let mut tasks = Tasks::new();
        for (role, list) in [
            (Role::Active, active_tasks),
            (Role::Standby, standby_tasks),
            (Role::Standby, warmup_tasks),
        ] {
            for entry in list.iter().flatten() {
                let id = &entry.subtopology_id;
                if topology::find(topology, id).is_none() {
                    let message = format!("The topology has no subtopology {id}.");
                    return Err(GroupRefusal(ErrorCode::InvalidRequest, message));
                }
                tasks.extend(entry.partitions.iter().map(|index| role.task(id, *index)));
            }
        }
        Ok(active_tasks.is_some().then_some(tasks))
    }
}

impl GroupMachine {
    pub(in crate::groups) fn on_streams_heartbeat(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        mut heartbeat: StreamsHeartbeat,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let result = groups.streams_heartbeat(&mut cx, &mut heartbeat);
        groups.respond(&mut cx, &heartbeat.request.group_id, to, result);
        cx.out
    }
}

impl Groups {
    fn streams_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: &mut StreamsHeartbeat,
    ) -> Result<GroupResponse, GroupRefusal> {
        heartbeat.validate()?;
        let topology = heartbeat.request.topology.take().map(topology::accept).transpose()?;
        let sender = heartbeat.sender();
        let HeartbeatSender { group_id, id, instance_id, epoch, .. } = sender;
        let member =
            self.streams.get(group_id).and_then(|group| group.predecessor(id, instance_id));
        let is_new = member.is_none();
        let known = member.map(|member| &member.profile);
        let profile = heartbeat.profile(known, topology.as_ref());
        if known != Some(&profile) {
            check_size(&profile)?;
        }
        if let Some(topology) = topology {
            self.join_with(group_id, topology)?;
        }
        let Some(group) = self.streams.get_mut(group_id) else {
            let has_moved = follows_a_mirror(cx, group_id, &[], PartitionSet::new());
            return Err(self.refuse_unknown_group(cx, GroupKind::Streams, sender, has_moved));
        };
        if epoch < JOIN_EPOCH {
            group.leave(cx, sender)?;
            group.note_shutdown(&heartbeat.request);
            let response =
                Response { member_id: id.to_owned(), member_epoch: epoch, ..Response::default() };
            return Ok(GroupResponse::StreamsHeartbeat(Box::new(response), Vec::new()));
        }
        group.check_room(cx, is_new && epoch == JOIN_EPOCH)?;
        let response = Box::new(group.on_heartbeat(cx, heartbeat, profile)?);
        Ok(GroupResponse::StreamsHeartbeat(response, group.protocol.layout.missing.clone()))
    }

    /// Compares a joining member's topology with the group's, and creates the group if necessary.
    /// A new group replaces an empty classic group with the same id, and keeps its offsets.
    fn join_with(&mut self, group_id: &str, topology: Topology) -> Result<(), GroupRefusal> {
        if self.modern(group_id).is_none() && !self.has_members(group_id) {
            self.insert(StreamsGroup::new(group_id));
        }
        let Some(group) = self.streams.get_mut(group_id) else { return Ok(()) };
        let known = &group.protocol.topology;
        if *known == Topology::default() {
            group.protocol.topology = topology;
            group.hashed_version = None;
            group.changed.insert(GroupRecordKey::Topics);
        } else if topology.epoch >= known.epoch && topology != *known {
            let message = "Topology updates are not supported yet. Use a new application.id, or \
                           delete the group, which also deletes its offsets.";
            return Err(GroupRefusal(ErrorCode::InvalidRequest, message.to_owned()));
        }
        Ok(())
    }
}

impl StreamsGroup {
    fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: &StreamsHeartbeat,
        profile: Profile,
    ) -> Result<Response, GroupRefusal> {
        let request = &heartbeat.request;
        let id = &request.member_id;
        let owned = heartbeat.owned(&self.protocol.topology)?;
        let settings = cx.metadata.streams_settings(&self.id);
        self.identify(cx, heartbeat.sender(), owned.as_ref())?;
        if self.is_empty() {
            self.protocol.started_at = Some(cx.now);
        }
        let is_outdated = self.update_member(id, profile);
        self.note_offsets(request);
        self.note_shutdown(request);
        self.refresh(cx, &settings, is_outdated);
        let delay = self.assign_if_due(cx, &settings);

        let before = self.members()[id].progress.clone();
        self.reconcile(cx, id, owned.as_ref());
        let needs_assignment = self.end_heartbeat(cx, id, request.member_epoch, &before);
        let endpoints = self.endpoints();
        let endpoint_information_epoch = endpoints.epoch;
        let needs_endpoints = endpoints.epoch != request.endpoint_information_epoch;
        let partitions_by_user_endpoint = needs_endpoints.then(|| endpoints.list.clone());
        let member = &self.members()[id];
        let assigned = || member.progress.assigned.keys();
        // A member that reports other tasks than it was assigned may have missed a response, so
        // its assignment is sent again. That can wait if a new target assignment is only being
        // delayed, and the member has no tasks to revoke.
        let can_wait = delay.is_some() && member.progress.revoking.is_empty();
        let reports_other_tasks = owned.is_some_and(|owned| !assigned().eq(&owned));
        let needs_assignment = needs_assignment
            || member.progress.epoch != before.epoch
            || (reports_other_tasks && !can_wait);
        let assigned_in_role = |role: Role| {
            role.list(assigned())
                .map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions })
                .collect()
        };
        let required_tags = if heartbeat.api_version < CLIENT_TAGS_VERSION {
            &[]
        } else {
            &settings.rack_aware_tags[..]
        };
        Ok(Response {
            member_id: id.clone(),
            member_epoch: member.progress.epoch,
            heartbeat_interval_ms: self.timing(cx).heartbeat_interval_ms,
            task_offset_interval_ms: settings.task_offset_interval_ms,
            acceptable_recovery_lag: settings.acceptable_recovery_lag,
            status: Some(self.status(&member.profile, delay, required_tags)),
            active_tasks: needs_assignment.then(|| assigned_in_role(Role::Active)),
            standby_tasks: needs_assignment.then(|| assigned_in_role(Role::Standby)),
            warmup_tasks: needs_assignment.then(Vec::new),
            endpoint_information_epoch,
            partitions_by_user_endpoint,
            ..Response::default()
        })
    }

    /// Stores a profile, and returns whether the target assignment depends on the change.
    fn update_member(&mut self, id: &str, new: Profile) -> bool {
        let known = self.members().get(id);
        let has_new_process =
            known.is_none_or(|member| member.profile.process_id != new.process_id);
        if has_new_process
            && let Some(member) = known
            && member.progress.epoch == JOIN_EPOCH
        {
            // A static member's new process may already run the tasks that it has inherited.
            let mut progress = member.progress.clone();
            progress.assigned.clear();
            self.set_progress(id, progress);
        }
        self.set_profile(id, new);
        has_new_process
    }

    /// Remembers the task offsets in a heartbeat. They show the assignor which members have local
    /// state for a task.
    fn note_offsets(&mut self, request: &Request) {
        if request.member_epoch == JOIN_EPOCH {
            self.drop_stale_reports();
        }
        let topology = &self.protocol.topology;
        let valid = |sent: &[TaskOffset]| -> Vec<TaskOffset> {
            sent.iter()
                .filter(|task| topology::find(topology, &task.subtopology_id).is_some())
                .take(TASK_OFFSETS_MAX)
                .cloned()
                .collect()
        };
        let reported = self.protocol.task_offsets.entry(request.member_id.clone()).or_default();
        if let Some(sent) = &request.task_offsets {
            reported.offsets = valid(sent);
        }
        if let Some(sent) = &request.task_end_offsets {
            reported.end_offsets = valid(sent);
        }
    }

    fn note_shutdown(&mut self, request: &Request) {
        if request.shutdown_application && !self.is_empty() {
            self.protocol.shutdown_by.get_or_insert_with(|| request.member_id.clone());
        }
    }

    /// The conditions to report to a member. `delay` names the setting that delays the assignment,
    /// if one does.
    fn status(
        &self,
        profile: &Profile,
        delay: Option<&str>,
        required_tags: &[String],
    ) -> Vec<Status> {
        let mut statuses = Vec::new();
        let own = profile.topology_epoch;
        let current = self.protocol.topology.epoch;
        if own < current {
            let detail = format!("The member has topology epoch {own}, and its group {current}.");
            statuses.push(StatusCode::StaleTopology.with(detail));
        }
        if let Some(setting) = delay {
            statuses.push(
                StatusCode::AssignmentDelayed
                    .with(format!("The assignment waits for the {setting}.")),
            );
        }
        statuses.extend(self.protocol.layout.fault.clone());
        if let Some(id) = &self.protocol.shutdown_by {
            let detail = format!("Member {id} has failed, and shuts down the whole application.");
            statuses.push(StatusCode::ShutdownApplication.with(detail));
        }
        let mut missing = required_tags.to_vec();
        if !missing.is_empty() {
            let given: BTreeSet<_> = profile.client_tags.iter().map(|tag| &tag.key).collect();
            missing.retain(|tag| !given.contains(tag));
        }
        if !missing.is_empty() {
            let detail = format!("Set client.tag.NAME for these names: {}.", missing.join(", "));
            statuses.push(StatusCode::MissingClientTags.with(detail));
        }
        statuses
    }
}
