//! The values of a consumer group's records.

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::consumer_group_current_member_assignment_value::TopicPartitions;
use protocol::messages::{
    ConsumerGroupCurrentMemberAssignmentValue as ProgressValue,
    ConsumerGroupMetadataValue as EpochValue, ConsumerGroupRegularExpressionValue as RegexValue,
};

use super::group::{ConsumerGroup, Resolution};
use crate::groups::RegexMatches;
use crate::groups::modern::GroupRefusal;
use crate::groups::modern::member::{Held, MemberProgress, MemberState, by_topic, of_topic};
use crate::groups::modern::records::{
    EncodedValue, GroupRecordKey, VALUE_BYTES_MAX, target_value, value,
};
use crate::machine::UnreadableRecord;

/// The topics of a regular expression have the same limit as those of a subscription by name.
pub(super) fn check_matches(matches: &RegexMatches) -> Result<(), GroupRefusal> {
    let count = matches.topics.len();
    let size: usize = matches.topics.iter().map(|name| name.len() + 2).sum();
    if size > VALUE_BYTES_MAX {
        let message = format!(
            "SubscribedTopicRegex matches {count} topics, whose names need {size} bytes; the \
             limit is {VALUE_BYTES_MAX}. Use one that matches fewer."
        );
        return Err(GroupRefusal(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

pub(super) fn encode(group: &ConsumerGroup, key: &GroupRecordKey) -> Option<Bytes> {
    Some(match key {
        GroupRecordKey::Epoch => {
            value(&EpochValue { epoch: group.epoch, metadata_hash: group.metadata_hash })
        }
        GroupRecordKey::Regex(regex) => {
            let Resolution { topics, version, timestamp } = group.protocol.regexes.get(regex)?;
            let topics = topics.iter().cloned().collect();
            value(&RegexValue { topics, version: *version, timestamp: timestamp.0 })
        }
        GroupRecordKey::Target(id) => target_value(&group.members().get(id)?.target),
        GroupRecordKey::Progress(id) => {
            let progress = &group.members().get(id)?.progress;
            value(&ProgressValue {
                member_epoch: progress.epoch,
                previous_member_epoch: progress.previous_epoch,
                state: progress.state.code(),
                assigned_partitions: stored(&progress.assigned),
                partitions_pending_revocation: stored(&progress.revoking),
            })
        }
        GroupRecordKey::Profile(_)
        | GroupRecordKey::Topics
        | GroupRecordKey::AssignmentEpoch
        | GroupRecordKey::Classic => return None,
    })
}

pub(super) fn replay(
    group: &mut ConsumerGroup,
    key: GroupRecordKey,
    value: EncodedValue<'_>,
) -> Result<(), UnreadableRecord> {
    match key {
        GroupRecordKey::Epoch => {
            EpochValue { epoch: group.epoch, metadata_hash: group.metadata_hash } = value.read()?
        }
        GroupRecordKey::Regex(regex) => {
            let RegexValue { topics, version, timestamp } = value.read()?;
            let topics = topics.into_iter().collect();
            let resolution = Resolution { topics, version, timestamp: TimestampMs(timestamp) };
            group.protocol.regexes.insert(regex, resolution);
        }
        GroupRecordKey::Target(id) => group.set_target(&id, value.read_target()?),
        GroupRecordKey::Progress(id) => group.set_progress(&id, loaded_progress(&value.read()?)),
        GroupRecordKey::Profile(_)
        | GroupRecordKey::Topics
        | GroupRecordKey::AssignmentEpoch
        | GroupRecordKey::Classic => {}
    }
    Ok(())
}

fn stored(held: &Held) -> Vec<TopicPartitions> {
    let topics = by_topic(held.keys()).map(|(topic_id, partitions)| {
        let epochs = of_topic(topic_id, &partitions).map(|partition| held[&partition]).collect();
        TopicPartitions { topic_id, partitions, assignment_epochs: Some(epochs) }
    });
    topics.collect()
}

/// A partition without a stored assignment epoch gets the member's epoch.
fn loaded_partitions(topics: &[TopicPartitions], member_epoch: i32) -> Held {
    let mut held = Held::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.iter().flatten().copied();
        let epochs = epochs.chain(std::iter::repeat(member_epoch.max(0)));
        held.extend(of_topic(topic.topic_id, &topic.partitions).zip(epochs));
    }
    held
}

fn loaded_progress(value: &ProgressValue) -> MemberProgress {
    MemberProgress {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_code(value.state),
        assigned: loaded_partitions(&value.assigned_partitions, value.member_epoch),
        revoking: loaded_partitions(&value.partitions_pending_revocation, value.member_epoch),
    }
}
