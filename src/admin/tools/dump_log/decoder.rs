//! Prints the keys and values of records, as text or, for internal topics, in Kafka's JSON layout.
//! The coordinators do the decoding.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use client::admin::versioned;
use coordinator::groups::GroupRecord;
use coordinator::mirror_state::MirrorStateRecord;
use coordinator::{UnreadableRecord, record_form};
use mirror::problem::Problem;
use protocol::ids::TopicId;
use protocol::inspect::Inspect;
use protocol::messages::group_metadata_value::MemberMetadata;
use protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupMetadataValue, Message,
    MirrorPartitionStateValue, OffsetCommitValue, ShareSnapshotKey, ShareSnapshotValue,
    ShareUpdateValue,
};
use protocol::record::Record;

use super::json::{DecodedRecord, Object, array, object};
use super::{consumer_groups, transactions};

/// How keys and values are printed.
#[derive(Clone, Copy)]
pub(super) enum DumpDecoder {
    /// As UTF-8.
    Text,
    /// As records of `__consumer_offsets`.
    Offsets,
    /// As records of `__transaction_state`.
    Transactions,
    /// As records of `__mirror_state`.
    MirrorStates,
    /// As records of `__share_group_state`.
    ShareStates,
}

/// Printed instead of the value of a record that deletes.
const TOMBSTONE: &str = "<DELETE>";

/// The protocol type of consumers, whose subscriptions and assignments are decoded.
const CONSUMER: &str = "consumer";

/// The value of `PreviousState` that stands for none.
const NO_STATE: i8 = 16;

impl DumpDecoder {
    /// The key and the value of a record, where there is something to print.
    pub(super) fn decode(self, record: &Record) -> (Option<String>, Option<String>) {
        let value = record.value.as_ref();
        let version = value.map_or(0, version_of);
        let skipped = |reason: &dyn Display| {
            let offset = record.offset;
            (Some(format!("Error at offset {offset}, skipping. {reason}")), None::<String>)
        };
        let decoded = match (self, &record.key) {
            (DumpDecoder::Text, key) => {
                return (key.as_ref().map(lossy_text), value.map(lossy_text));
            }
            (_, None) => return skipped(&"the record has no key"),
            (DumpDecoder::Offsets, Some(key)) => {
                let other = || GroupRecord::parse(key, value).map(|record| group(record, version));
                consumer_groups::decode(key, value).unwrap_or_else(other)
            }
            (DumpDecoder::Transactions, Some(key)) => transactions::decode(key, value),
            (DumpDecoder::ShareStates, Some(key)) => share_state(key, value),
            (DumpDecoder::MirrorStates, Some(key)) => {
                MirrorStateRecord::parse(key, value).map(mirror_state)
            }
        };
        let (record_type, key, data) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => return skipped(&error),
        };
        let key = Object::new().field("type", record_type.to_string()).json("data", key);
        let value = data.map_or(TOMBSTONE.to_owned(), |data| {
            Object::new().field("version", version.to_string()).json("data", data).to_string()
        });
        (Some(key.to_string()), Some(value))
    }
}

fn lossy_text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The version that a value begins with.
fn version_of(value: &Bytes) -> i16 {
    value.first_chunk().map_or(0, |version| i16::from_be_bytes(*version))
}

/// Type 0 is a snapshot and type 1 an update; their keys have the same layout.
fn share_state(key: &Bytes, value: Option<&Bytes>) -> Result<DecodedRecord, UnreadableRecord> {
    match record_form::split(key).0 {
        0 => share_record::<ShareSnapshotValue>(0, key, value),
        1 => share_record::<ShareUpdateValue>(1, key, value),
        record_type => Err(UnreadableRecord::UnknownType { record_type }),
    }
}

fn share_record<V: Message + Inspect>(
    record_type: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<DecodedRecord, UnreadableRecord> {
    let (key, value) = record_form::read_record::<ShareSnapshotKey, V>(0, key, value)?;
    Ok((record_type, object(record_type, &key), value.map(|value| object(record_type, &value))))
}

fn mirror_state(record: MirrorStateRecord) -> DecodedRecord {
    let key = |version, mirror: &str, topic_id: TopicId, partition: i32| {
        let has_partition = version > 0;
        Object::new()
            .field("mirrorName", mirror)
            .field_if(has_partition, "topicId", topic_id.to_string())
            .field_if(has_partition, "partition", partition)
    };
    match record {
        MirrorStateRecord::State { key_version, key: k, value } => (
            2,
            key(key_version, &k.mirror_name, TopicId(k.topic_id), k.partition),
            value.map(state),
        ),
        MirrorStateRecord::Epochs { key_version, key: k, value } => (
            1,
            key(key_version, &k.mirror_name, TopicId(k.topic_id), k.partition),
            value.map(|value| object(1, &value)),
        ),
    }
}

/// The fields of KIP-1279, then the additional ones that are set.
fn state(value: MirrorPartitionStateValue) -> Object {
    let reason = value.reason.map(Problem::decode);
    Object::new()
        .field("topicName", value.topic_name)
        .field("partition", value.partition)
        .field("state", value.state)
        .field_if(value.previous_state != NO_STATE, "previousState", value.previous_state)
        .field_if(value.attempt != 0, "attempt", value.attempt)
        .field_if(
            reason.is_some(),
            "reasonCode",
            reason.as_ref().map(|reason| reason.code().to_owned()),
        )
        .field_if(reason.is_some(), "reason", reason.as_ref().map(Problem::to_string))
        .field_if(value.leader_epoch != -1, "leaderEpoch", value.leader_epoch)
        .field_if(value.transition != 0, "transition", value.transition)
        .field_if(
            value.last_mirrored_offset != -1,
            "lastMirroredOffset",
            value.last_mirrored_offset,
        )
        .field_if(value.records_truncated != 0, "recordsTruncated", value.records_truncated)
        .field_if(!value.aborted_producers.is_empty(), "abortedProducers", value.aborted_producers)
        .field_if(value.incarnation != 0, "incarnation", value.incarnation)
        .field_if(value.truncation_offset != -1, "truncationOffset", value.truncation_offset)
        .field_if(value.has_diverged, "hasDiverged", value.has_diverged)
}

fn group(record: GroupRecord, version: i16) -> DecodedRecord {
    match record {
        GroupRecord::Offset { record_type, key, value } => {
            (record_type, object(record_type, &key), value.map(|value| offset(value, version)))
        }
        GroupRecord::Group { key, value } => {
            (2, object(2, &key), value.map(|value| generation(value, version)))
        }
    }
}

fn offset(value: OffsetCommitValue, version: i16) -> Object {
    Object::new()
        .field("offset", value.offset)
        .field_if(version >= 3, "leaderEpoch", value.leader_epoch)
        .field("metadata", value.metadata)
        .field("commitTimestamp", value.commit_timestamp)
        .field_if(version == 1, "expireTimestamp", value.expire_timestamp)
        .field_if(!value.topic_id.is_nil(), "topicId", TopicId(value.topic_id).to_string())
}

fn generation(value: GroupMetadataValue, version: i16) -> Object {
    let is_consumer = value.protocol_type == CONSUMER;
    let members =
        value.members.into_iter().map(|member| self::member(member, version, is_consumer));
    let members = array(members);
    Object::new()
        .field("protocolType", value.protocol_type)
        .field("generation", value.generation)
        .field("protocol", value.protocol)
        .field("leader", value.leader)
        .field_if(version >= 2, "currentStateTimestamp", value.current_state_timestamp)
        .json("members", members)
}

fn member(member: MemberMetadata, version: i16, is_consumer: bool) -> Object {
    let subscription = is_consumer.then(|| subscription(&member.subscription)).flatten();
    let assignment = is_consumer.then(|| assignment(&member.assignment)).flatten();
    let or_base64 = |decoded: Option<Object>, bytes: &Bytes| match decoded {
        Some(object) => object.to_string(),
        None => format!("\"{}\"", STANDARD.encode(bytes)),
    };
    Object::new()
        .field("memberId", member.member_id)
        .field_if(version >= 3, "groupInstanceId", member.group_instance_id)
        .field("clientId", member.client_id)
        .field("clientHost", member.client_host)
        .field_if(version >= 1, "rebalanceTimeout", member.rebalance_timeout)
        .field("sessionTimeout", member.session_timeout)
        .json("subscription", or_base64(subscription, &member.subscription))
        .json("assignment", or_base64(assignment, &member.assignment))
}

fn subscription(bytes: &Bytes) -> Option<Object> {
    let (decoded, version) = versioned::<ConsumerProtocolSubscription>(bytes)?;
    let owned = array(
        decoded
            .owned_partitions
            .iter()
            .map(|partition| listed(&partition.topic, &partition.partitions)),
    );
    let object = Object::new()
        .field("topics", decoded.topics)
        .field("userData", decoded.user_data.map(|data| STANDARD.encode(data)));
    let object = if version >= 1 { object.json("ownedPartitions", owned) } else { object };
    let object = object.field_if(version >= 2, "generationId", decoded.generation_id);
    Some(object.field_if(version >= 3, "rackId", decoded.rack_id))
}

fn assignment(bytes: &Bytes) -> Option<Object> {
    let (decoded, _) = versioned::<ConsumerProtocolAssignment>(bytes)?;
    let assigned = decoded
        .assigned_partitions
        .iter()
        .map(|partition| listed(&partition.topic, &partition.partitions));
    let user_data = decoded.user_data.as_ref().map(|data| STANDARD.encode(data));
    Some(Object::new().json("assignedPartitions", array(assigned)).field("userData", user_data))
}

fn listed(topic: &str, partitions: &[i32]) -> Object {
    Object::new().field("topic", topic).field("partitions", partitions)
}
