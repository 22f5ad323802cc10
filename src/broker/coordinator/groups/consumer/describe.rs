//! ConsumerGroupDescribe, versions 0 and 1: how a consumer group appears to clients.

use protocol::ids::TimestampMs;
use protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};

use super::member::ConsumerMember;
use crate::groups::modern::member::{PartitionSet, by_topic};
use crate::groups::modern::{GroupKind, GroupRefusal};
use crate::groups::{Context, GroupMachine};

/// The types of members (KIP-1099).
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl GroupMachine {
    pub(in crate::groups) fn describe_consumer_group(
        &mut self,
        now: TimestampMs,
        group_id: String,
    ) -> DescribedGroup {
        let (groups, cx) = self.split(now);
        let Some(group) = groups.consumer.get(&group_id) else {
            let GroupRefusal(code, message) =
                groups.not_found(&cx, GroupKind::Consumer, &group_id);
            return DescribedGroup {
                error_code: code.code(),
                error_message: Some(message),
                group_id,
                ..DescribedGroup::default()
            };
        };
        DescribedGroup {
            group_id,
            group_state: group.state().name().to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: group.assignor(&cx).name().to_owned(),
            members: group
                .members()
                .iter()
                .map(|(id, member)| describe(&cx, id, member))
                .collect(),
            ..DescribedGroup::default()
        }
    }
}

fn describe(cx: &Context<'_>, id: &str, member: &ConsumerMember) -> DescribedMember {
    let profile = member.profile.clone();
    DescribedMember {
        member_id: id.to_owned(),
        instance_id: profile.instance_id,
        rack_id: profile.rack_id,
        member_epoch: member.progress.epoch,
        client_id: profile.client_id,
        client_host: profile.client_host,
        subscribed_topic_names: profile.subscribed_topic_names,
        subscribed_topic_regex: profile.subscribed_topic_regex,
        assignment: assignment(cx, &member.progress.held().copied().collect()),
        target_assignment: assignment(cx, &member.target),
        member_type: if member.classic().is_some() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
    }
}

/// Leaves out deleted topics.
fn assignment(cx: &Context<'_>, partitions: &PartitionSet) -> Assignment {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        Some(TopicPartitions {
            topic_id,
            topic_name: cx.metadata.topic_name(topic_id)?,
            partitions,
        })
    });
    Assignment { topic_partitions: topics.collect() }
}
