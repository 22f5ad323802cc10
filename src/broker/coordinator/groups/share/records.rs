//! Encodes and replays the group records that have a special layout for share groups.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::messages::share_group_current_member_assignment_value::TopicPartitions;
use protocol::messages::share_group_state_partition_metadata_value::{
    TopicInfo, TopicPartitionsInfo,
};
use protocol::messages::{
    ShareGroupCurrentMemberAssignmentValue as ProgressValue,
    ShareGroupMetadataValue as EpochValue, ShareGroupStatePartitionMetadataValue as TopicsValue,
};

use super::{Share, ShareGroup};
use crate::groups::modern::member::{MemberProgress, by_topic, of_topic};
use crate::groups::modern::records::{EncodedValue, GroupRecordKey, target_value, value};
use crate::machine::UnreadableRecord;

pub(super) fn encode(group: &ShareGroup, key: &GroupRecordKey) -> Option<Bytes> {
    Some(match key {
        GroupRecordKey::Epoch => {
            value(&EpochValue { epoch: group.epoch, metadata_hash: group.metadata_hash })
        }
        GroupRecordKey::Topics => value(&encode_topics(&group.protocol)),
        GroupRecordKey::Target(id) => target_value(&group.members().get(id)?.target),
        GroupRecordKey::Progress(id) => {
            let progress = &group.members().get(id)?.progress;
            let topics = by_topic(progress.assigned.keys());
            let topics =
                topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
            value(&ProgressValue {
                member_epoch: progress.epoch,
                previous_member_epoch: progress.previous_epoch,
                state: progress.state.code(),
                assigned_partitions: topics.collect(),
            })
        }
        GroupRecordKey::Profile(_)
        | GroupRecordKey::Regex(_)
        | GroupRecordKey::AssignmentEpoch
        | GroupRecordKey::Classic => return None,
    })
}

pub(super) fn replay(
    group: &mut ShareGroup,
    key: GroupRecordKey,
    value: EncodedValue<'_>,
) -> Result<(), UnreadableRecord> {
    match key {
        GroupRecordKey::Epoch => {
            let value: EpochValue = value.read()?;
            group.epoch = value.epoch;
            group.metadata_hash = value.metadata_hash;
        }
        GroupRecordKey::Topics => group.protocol = decode_topics(value.read()?),
        GroupRecordKey::Target(id) => group.set_target(&id, value.read_target()?),
        GroupRecordKey::Progress(id) => {
            let value: ProgressValue = value.read()?;
            let epoch = value.member_epoch;
            let previous_epoch = value.previous_member_epoch;
            let mut progress =
                MemberProgress { epoch, previous_epoch, ..MemberProgress::default() };
            for topic in &value.assigned_partitions {
                for partition in of_topic(topic.topic_id, &topic.partitions) {
                    progress.assigned.insert(partition, epoch);
                }
            }
            group.set_progress(&id, progress);
        }
        GroupRecordKey::Profile(_)
        | GroupRecordKey::Regex(_)
        | GroupRecordKey::AssignmentEpoch
        | GroupRecordKey::Classic => {}
    }
    Ok(())
}

fn encode_topics(share: &Share) -> TopicsValue {
    let mut value = TopicsValue::default();
    for (&topic_id, topic) in &share.topics {
        let partitions_info = |indexes: &BTreeSet<i32>| TopicPartitionsInfo {
            topic_id,
            topic_name: topic.name.clone(),
            partitions: indexes.iter().copied().collect(),
        };
        if !topic.initializing.is_empty() {
            value.initializing_topics.push(partitions_info(&topic.initializing));
        }
        if !topic.initialized.is_empty() {
            value.initialized_topics.push(partitions_info(&topic.initialized));
        }
        if topic.is_deleting {
            value.deleting_topics.push(TopicInfo { topic_id, topic_name: topic.name.clone() });
        }
    }
    value
}

fn decode_topics(value: TopicsValue) -> Share {
    let mut share = Share::default();
    for partitions_info in value.initializing_topics {
        let topic = share.topics.entry(partitions_info.topic_id).or_default();
        topic.name = partitions_info.topic_name;
        topic.initializing.extend(partitions_info.partitions);
    }
    for partitions_info in value.initialized_topics {
        let topic = share.topics.entry(partitions_info.topic_id).or_default();
        topic.name = partitions_info.topic_name;
        topic.initialized.extend(partitions_info.partitions);
    }
    for partitions_info in value.deleting_topics {
        let topic = share.topics.entry(partitions_info.topic_id).or_default();
        topic.name = partitions_info.topic_name;
        topic.is_deleting = true;
    }
    share
}
