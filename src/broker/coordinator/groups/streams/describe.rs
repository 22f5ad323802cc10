//! How a streams group appears to clients: in StreamsGroupDescribe, versions 0 and 1, and in the
//! list of endpoints by which its members route interactive queries.

use protocol::ids::TimestampMs;
use protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset,
    TopicInfo, Topology,
};
use protocol::messages::streams_group_heartbeat_response::{
    self as heartbeat, EndpointToPartitions, TopicPartition,
};
use protocol::messages::{
    StreamsGroupHeartbeatResponse, streams_group_heartbeat_request as sent,
    streams_group_topology_value as stored,
};

use super::topology::{self, Layout, inputs};
use super::{Endpoints, Role, Streams, StreamsGroup, Task, assignor};
use crate::groups::modern::records::value;
use crate::groups::modern::topics::{existing, hash_bytes};
use crate::groups::modern::{GroupKind, GroupRefusal, MemberOf};
use crate::groups::{Context, GroupDescription, GroupMachine};

impl GroupMachine {
    pub(in crate::groups) fn describe_streams_group(
        &mut self,
        now: TimestampMs,
        group_id: &str,
    ) -> GroupDescription {
        let (groups, cx) = self.split(now);
        let Some(group) = groups.streams.get(group_id) else {
            let GroupRefusal(code, message) = groups.not_found(&cx, GroupKind::Streams, group_id);
            return GroupDescription::Refused(code, message);
        };
        let members = group.members().iter().map(|(id, member)| group.describe_member(id, member));
        GroupDescription::Streams(Box::new(DescribedGroup {
            group_id: group_id.to_owned(),
            group_state: group.state().name().to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            topology: Some(describe_topology(&cx, &group.protocol.topology)),
            members: members.collect(),
            assignor_name: Some(assignor::NAME.to_owned()),
            ..DescribedGroup::default()
        }))
    }
}

fn describe_topology(cx: &Context<'_>, topology: &topology::Topology) -> Topology {
    let existing_topics = existing(cx, topology::required_topics(topology));
    let sizes = Layout::of(topology, &existing_topics).sizes;
    let describe_topic = |topic: stored::TopicInfo| {
        let configs = topic
            .topic_configs
            .into_iter()
            .map(|config| KeyValue { key: config.key, value: config.value });
        TopicInfo {
            partitions: *sizes.get(&topic.name).unwrap_or(&topic.partitions),
            name: topic.name,
            replication_factor: topic.replication_factor,
            topic_configs: configs.collect(),
        }
    };
    let subtopologies = topology.subtopologies.iter().cloned().map(|subtopology| Subtopology {
        subtopology_id: subtopology.subtopology_id,
        source_topics: subtopology.source_topics,
        repartition_sink_topics: subtopology.repartition_sink_topics,
        state_changelog_topics: subtopology
            .state_changelog_topics
            .into_iter()
            .map(describe_topic)
            .collect(),
        repartition_source_topics: subtopology
            .repartition_source_topics
            .into_iter()
            .map(describe_topic)
            .collect(),
    });
    Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn describe_offset(reported: sent::TaskOffset) -> TaskOffset {
    let sent::TaskOffset { subtopology_id, partition, offset } = reported;
    TaskOffset { subtopology_id, partition, offset }
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let task_ids = |role: Role, tasks| {
        role.list(tasks)
            .map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions })
            .collect()
    };
    Assignment {
        active_tasks: task_ids(Role::Active, tasks.clone()),
        standby_tasks: task_ids(Role::Standby, tasks),
        warmup_tasks: Vec::new(),
    }
}

impl StreamsGroup {
    fn describe_member(&self, id: &str, member: &MemberOf<Streams>) -> Member {
        let profile = member.profile.clone();
        let reported = self.protocol.task_offsets.get(id).cloned().unwrap_or_default();
        let tags =
            profile.client_tags.into_iter().map(|tag| KeyValue { key: tag.key, value: tag.value });
        Member {
            member_id: id.to_owned(),
            member_epoch: member.progress.epoch,
            instance_id: profile.instance_id,
            rack_id: profile.rack_id,
            client_id: profile.client_id,
            client_host: profile.client_host,
            topology_epoch: profile.topology_epoch,
            process_id: profile.process_id,
            user_endpoint: profile
                .user_endpoint
                .map(|endpoint| Endpoint { host: endpoint.host, port: endpoint.port }),
            client_tags: tags.collect(),
            task_offsets: reported.offsets.into_iter().map(describe_offset).collect(),
            task_end_offsets: reported.end_offsets.into_iter().map(describe_offset).collect(),
            assignment: assignment(member.progress.assigned.keys()),
            target_assignment: assignment(member.target.iter()),
            is_classic: false,
        }
    }

    /// The current endpoints, from the cache unless the group has changed.
    pub(super) fn endpoints(&mut self) -> &Endpoints {
        let current = match self.protocol.endpoints.take() {
            Some(cached) if self.changed.is_empty() => cached,
            Some(_) | None => self.list_endpoints(),
        };
        self.protocol.endpoints.insert(current)
    }

    fn list_endpoints(&self) -> Endpoints {
        let list: Vec<_> =
            self.members().values().filter_map(|member| self.endpoint(member)).collect();
        if list.is_empty() {
            return Endpoints { epoch: 0, list };
        }
        let message = StreamsGroupHeartbeatResponse {
            partitions_by_user_endpoint: Some(list.clone()),
            ..Default::default()
        };
        let positive_hash = hash_bytes(&value(&message)).rem_euclid(i32::MAX.into()) + 1;
        Endpoints { epoch: i32::try_from(positive_hash).unwrap_or(1), list }
    }

    fn endpoint(&self, member: &MemberOf<Streams>) -> Option<EndpointToPartitions> {
        let endpoint = member.profile.user_endpoint.clone()?;
        Some(EndpointToPartitions {
            user_endpoint: heartbeat::Endpoint { host: endpoint.host, port: endpoint.port },
            active_partitions: self.input_partitions(member, Role::Active),
            standby_partitions: self.input_partitions(member, Role::Standby),
        })
    }

    /// The partitions that are read by a member's tasks with this role.
    fn input_partitions(&self, member: &MemberOf<Streams>, role: Role) -> Vec<TopicPartition> {
        let mut topics = Vec::new();
        for (id, tasks) in role.list(member.progress.assigned.keys()) {
            let Some(subtopology) = topology::find(&self.protocol.topology, &id) else { continue };
            for topic in inputs(subtopology) {
                let Some(size) = self.protocol.layout.sizes.get(topic) else { continue };
                // An input can have fewer partitions than its subtopology has tasks.
                let partitions: Vec<_> =
                    tasks.iter().copied().take_while(|index| index < size).collect();
                if !partitions.is_empty() {
                    topics.push(TopicPartition { topic: topic.clone(), partitions });
                }
            }
        }
        topics
    }
}
