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
use protocol::messages::{StreamsGroupHeartbeatResponse, streams_group_topology_value as stored};

use super::topology::{self, Layout, inputs};
use super::{Role, Streams, StreamsGroup, Task, assignor};
use crate::groups::modern::records::value;
use crate::groups::modern::topics::{existing, hash_bytes};
use crate::groups::modern::{GroupKind, MemberOf, Refusal};
use crate::groups::{Context, GroupMachine, GroupResponse};

impl GroupMachine {
    pub(in crate::groups) fn describe_streams_group(
        &mut self,
        now: TimestampMs,
        group_id: &str,
    ) -> GroupResponse {
        let (groups, cx) = self.split(now);
        let Some(group) = groups.streams.get(group_id) else {
            let Refusal(code, message) = groups.not_found(&cx, GroupKind::Streams, group_id);
            return GroupResponse::Refused(code, message);
        };
        GroupResponse::DescribeStreamsGroup(Box::new(DescribedGroup {
            group_id: group_id.to_owned(),
            group_state: group.state_name().to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            topology: Some(describe_topology(&cx, &group.protocol.topology)),
            members: group
                .members()
                .iter()
                .map(|(id, it)| group.describe_member(id, it))
                .collect(),
            assignor_name: Some(assignor::NAME.to_owned()),
            ..DescribedGroup::default()
        }))
    }
}

fn describe_topology(cx: &Context<'_>, topology: &topology::Topology) -> Topology {
    let sizes = Layout::of(topology, &existing(cx, topology::required_topics(topology))).sizes;
    let topic = |it: stored::TopicInfo| {
        let configs =
            it.topic_configs.into_iter().map(|it| KeyValue { key: it.key, value: it.value });
        TopicInfo {
            partitions: *sizes.get(&it.name).unwrap_or(&it.partitions),
            name: it.name,
            replication_factor: it.replication_factor,
            topic_configs: configs.collect(),
        }
    };
    let subtopologies = topology.subtopologies.iter().cloned().map(|it| Subtopology {
        subtopology_id: it.subtopology_id,
        source_topics: it.source_topics,
        repartition_sink_topics: it.repartition_sink_topics,
        state_changelog_topics: it.state_changelog_topics.into_iter().map(topic).collect(),
        repartition_source_topics: it.repartition_source_topics.into_iter().map(topic).collect(),
    });
    Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let list = |role: Role, tasks| {
        role.list(tasks)
            .map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions })
            .collect()
    };
    Assignment {
        active_tasks: list(Role::Active, tasks.clone()),
        standby_tasks: list(Role::Standby, tasks),
        warmup_tasks: Vec::new(),
    }
}

impl StreamsGroup {
    fn describe_member(&self, id: &str, member: &MemberOf<Streams>) -> Member {
        let profile = member.profile.clone();
        let offsets = self.protocol.task_offsets.get(id).cloned().unwrap_or_default();
        let [task_offsets, task_end_offsets] = offsets.map(|list| {
            Vec::from_iter(list.into_iter().map(|it| TaskOffset {
                subtopology_id: it.subtopology_id,
                partition: it.partition,
                offset: it.offset,
            }))
        });
        let tags =
            profile.client_tags.into_iter().map(|it| KeyValue { key: it.key, value: it.value });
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
                .map(|it| Endpoint { host: it.host, port: it.port }),
            client_tags: tags.collect(),
            task_offsets,
            task_end_offsets,
            assignment: assignment(member.progress.assigned.keys()),
            target_assignment: assignment(member.target.iter()),
            is_classic: false,
        }
    }

    /// The epoch of the endpoints, and their list unless it has the epoch `known`. Members only
    /// echo that number. It is a hash, so that it means the same at the next coordinator.
    pub(super) fn endpoints_since(
        &mut self,
        known: i32,
    ) -> (i32, Option<Vec<EndpointToPartitions>>) {
        let cached = self.protocol.endpoints.take().filter(|_| self.changed.is_empty());
        let current = cached.unwrap_or_else(|| {
            let list = Vec::from_iter(self.members().values().filter_map(|it| self.endpoint(it)));
            let message = StreamsGroupHeartbeatResponse {
                partitions_by_user_endpoint: Some(list.clone()),
                ..Default::default()
            };
            let hash = hash_bytes(&value(&message)).rem_euclid(i32::MAX.into()) + 1;
            (if list.is_empty() { 0 } else { i32::try_from(hash).unwrap_or(1) }, list)
        });
        let (epoch, list) = self.protocol.endpoints.insert(current);
        (*epoch, (*epoch != known).then(|| list.clone()))
    }

    fn endpoint(&self, member: &MemberOf<Streams>) -> Option<EndpointToPartitions> {
        let endpoint = member.profile.user_endpoint.clone()?;
        let partitions = |role: Role| {
            let mut topics = Vec::new();
            for (id, tasks) in role.list(member.progress.assigned.keys()) {
                for topic in
                    topology::find(&self.protocol.topology, &id).into_iter().flat_map(inputs)
                {
                    let size = self.protocol.layout.sizes.get(topic);
                    let existing = tasks.iter().copied().take_while(|it| Some(it) < size);
                    let partitions = Vec::from_iter(existing);
                    if !partitions.is_empty() {
                        topics.push(TopicPartition { topic: topic.clone(), partitions });
                    }
                }
            }
            topics
        };
        Some(EndpointToPartitions {
            user_endpoint: heartbeat::Endpoint { host: endpoint.host, port: endpoint.port },
            active_partitions: partitions(Role::Active),
            standby_partitions: partitions(Role::Standby),
        })
    }
}
