//! Encodes groups and offsets as records of `__consumer_offsets`, in Kafka's own formats, and
//! decodes them.
//!
//! Types 0 and 1 are offsets (0 in an older format), type 2 is a group. Modern groups have
//! their own types, in `modern/records.rs`.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::ids::{ProducerId, TimestampMs};
use protocol::messages::group_metadata_value::MemberMetadata;
use protocol::messages::{
    GroupMetadataKey, GroupMetadataValue, Message, OffsetCommitKey, OffsetCommitValue,
};
use protocol::offset_origin::OffsetOrigin;

use super::Groups;
use super::group::{ClassicMember, Group, GroupState, Waiting};
use super::offset_store::{CommittedOffset, OffsetStore};
use crate::machine::{CoordinatorRecord, UnreadableRecord};
use crate::record_form;

/// An offset in the format before Kafka 0.9; the key's layout is the same.
const OLD_OFFSET: i16 = 0;
const OFFSET: i16 = 1;
const GROUP: i16 = 2;

const KEY_VERSION: i16 = 0;

/// The version that Kafka writes. Version 4 adds no field, and readers such as Burrow refuse it.
const GROUP_VALUE_VERSION: i16 = 3;

/// A record of `__consumer_offsets`; without a value, it deletes.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRecord {
    /// A committed offset.
    Offset {
        /// Its record type: 1, or 0 in the older format.
        record_type: i16,
        /// The group and partition.
        key: OffsetCommitKey,
        value: Option<OffsetCommitValue>,
    },
    /// A group's generation.
    Group {
        key: GroupMetadataKey,
        /// Its members.
        value: Option<GroupMetadataValue>,
    },
}

impl GroupRecord {
    /// Decodes a record.
    ///
    /// # Errors
    /// Its type is unknown, or it does not decode as that type.
    pub fn parse(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        let record_type = record_form::split(key).0;
        match record_type {
            OLD_OFFSET | OFFSET => {
                let (key, value) = record_form::read_record(KEY_VERSION, key, value)?;
                Ok(Self::Offset { record_type, key, value })
            }
            GROUP => {
                let (key, value) = record_form::read_record(KEY_VERSION, key, value)?;
                Ok(Self::Group { key, value })
            }
            _ => Err(UnreadableRecord::UnknownType { record_type }),
        }
    }
}

/// The record of one committed offset.
pub(super) fn offset(
    group: &str,
    topic: &str,
    partition: i32,
    committed: &CommittedOffset,
) -> CoordinatorRecord {
    let value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: committed.metadata.clone(),
        commit_timestamp: committed.commit_timestamp,
        topic_id: committed.topic_id,
        truncation: committed.truncation,
        origin: committed.origin.encode(),
        ..OffsetCommitValue::default()
    };
    let version = *OffsetCommitValue::VERSIONS.end();
    CoordinatorRecord {
        key: offset_key(group, topic, partition),
        value: Some(record_form::value(version, &value)),
    }
}

/// The record that deletes a committed offset.
pub(super) fn offset_tombstone(group: &str, topic: &str, partition: i32) -> CoordinatorRecord {
    CoordinatorRecord { key: offset_key(group, topic, partition), value: None }
}

fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let key = OffsetCommitKey { group: group.to_owned(), topic: topic.to_owned(), partition };
    record_form::key(OFFSET, KEY_VERSION, &key)
}

/// The record of a group's generation with these assignments.
pub(super) fn group(group: &Group, assignments: &BTreeMap<String, Bytes>) -> CoordinatorRecord {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let members = group
        .members
        .values()
        .map(|member| MemberMetadata {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: assignments.get(&member.id).cloned().unwrap_or_default(),
        })
        .collect();
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol.clone(),
        leader: group.leader.clone(),
        current_state_timestamp: group.state_since.0,
        members,
    };
    CoordinatorRecord {
        key: group_key(&group.id),
        value: Some(record_form::value(GROUP_VALUE_VERSION, &value)),
    }
}

/// The record that deletes a group. Its offsets have tombstones of their own.
pub(super) fn group_tombstone(group_id: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: group_key(group_id), value: None }
}

fn group_key(group_id: &str) -> Bytes {
    let key = GroupMetadataKey { group: group_id.to_owned() };
    record_form::key(GROUP, KEY_VERSION, &key)
}

/// Applies one record to the groups.
pub(super) fn replay(
    groups: &mut Groups,
    offsets: &mut OffsetStore,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(), UnreadableRecord> {
    match GroupRecord::parse(key, value)? {
        GroupRecord::Offset { key, value, .. } => replay_offset(offsets, key, value),
        GroupRecord::Group { key, value } => {
            if value.is_some() {
                // The tombstones of the group that it replaced may not have been written.
                groups.remove_modern(&key.group);
            }
            replay_group(&mut groups.classic, &key.group, value);
        }
    }
    Ok(())
}

fn replay_offset(
    offsets: &mut OffsetStore,
    key: OffsetCommitKey,
    value: Option<OffsetCommitValue>,
) {
    let place = (key.topic, key.partition);
    match value {
        Some(value) => offsets.insert(&key.group, place, committed(value)),
        None => offsets.remove(&key.group, &place),
    }
}

/// Applies a record in a transaction, which can only be an offset.
pub(super) fn replay_in_transaction(
    offsets: &mut OffsetStore,
    producer_id: ProducerId,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(), UnreadableRecord> {
    let GroupRecord::Offset { key, value: Some(value), .. } = GroupRecord::parse(key, value)?
    else {
        return Err(UnreadableRecord::InTransaction(producer_id));
    };
    let name = (key.group, key.topic, key.partition);
    offsets.transactional.insert(producer_id, name, committed(value));
    Ok(())
}

fn committed(value: OffsetCommitValue) -> CommittedOffset {
    CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata,
        commit_timestamp: value.commit_timestamp,
        topic_id: value.topic_id,
        truncation: value.truncation,
        origin: OffsetOrigin::decode(&value.origin),
    }
}

fn replay_group(
    groups: &mut BTreeMap<String, Group>,
    group_id: &str,
    value: Option<GroupMetadataValue>,
) {
    groups.remove(group_id);
    let Some(value) = value else {
        return;
    };
    let mut group = Group::new(group_id, TimestampMs(value.current_state_timestamp));
    for member in value.members {
        group.members.insert(loaded(member, value.protocol.as_ref()));
    }
    group.static_members = group
        .members
        .values()
        .filter_map(|member| Some((member.instance_id.clone()?, member.id.clone())))
        .collect();
    if !group.members.is_empty() {
        group.state = GroupState::Stable { unsynced: std::collections::BTreeSet::new() };
    }
    group.generation = value.generation;
    group.protocol_type = Some(value.protocol_type).filter(|kind| !kind.is_empty());
    group.protocol = value.protocol;
    group.leader = value.leader;
    // The empty first record of a group adds nothing.
    if !group.is_pristine() {
        groups.insert(group_id.to_owned(), group);
    }
}

fn loaded(member: MemberMetadata, protocol: Option<&String>) -> ClassicMember {
    let rebalance_timeout_ms = if member.rebalance_timeout < 0 {
        member.session_timeout
    } else {
        member.rebalance_timeout
    };
    ClassicMember {
        id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        rebalance_timeout_ms,
        session_timeout_ms: member.session_timeout,
        protocols: vec![(protocol.cloned().unwrap_or_default(), member.subscription)],
        assignment: member.assignment,
        is_new: false,
        waiting: Waiting::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classic_group_is_written_in_the_version_that_kafka_writes() {
        let record = group(&Group::new("g", TimestampMs(1)), &BTreeMap::new());
        assert_eq!(record_form::split(&record.value.unwrap()).0, 3);
    }
}
