//! Encodes modern groups as records of `__consumer_offsets`, in Kafka's own formats, and replays
//! them. Compaction keeps only the last record of each key, so they may come in any order.
//!
//! Where all kinds of group share a layout, the message type of consumer groups is used for all.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::consumer_group_target_assignment_member_value::TopicPartition;
use protocol::messages::{
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMetadataKey as GroupKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentEpochValue, Message,
};

use super::member::{PartitionSet, by_topic, of_topic};
use super::{GroupKind, GroupRefusal, ModernGroup, Protocol};
use crate::groups::group::{Group, GroupState};
use crate::groups::{Groups, records as classic};
use crate::machine::{CoordinatorRecord, UnreadableRecord};
use crate::record_form;

/// The only version of all keys and values.
const VERSION: i16 = 0;

/// The size limit for a member's metadata. It is well below the default batch size limit, because
/// a record that the log rejects would block the whole group.
pub(in crate::groups) const VALUE_BYTES_MAX: usize = 900 * 1024;

/// Identifies a record within its group. The order of the variants matters: values are written in
/// this order, except that `AssignmentEpoch` comes last. Tombstones precede them, in reverse.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::groups) enum GroupRecordKey {
    Epoch,
    /// The topology of a streams group, or the topics in which a share group has state.
    Topics,
    /// A member's metadata, by member id.
    Profile(String),
    Regex(String),
    AssignmentEpoch,
    /// A member's target assignment.
    Target(String),
    /// A member's current assignment.
    Progress(String),
    /// The record of the classic group with the same id.
    Classic,
}

/// Kafka's record types, each with its kind of group and its key. The names in the keys are empty.
static RECORD_TYPES: [(i16, GroupKind, GroupRecordKey); 18] = [
    (3, GroupKind::Consumer, GroupRecordKey::Epoch),
    (5, GroupKind::Consumer, GroupRecordKey::Profile(String::new())),
    (6, GroupKind::Consumer, GroupRecordKey::AssignmentEpoch),
    (7, GroupKind::Consumer, GroupRecordKey::Target(String::new())),
    (8, GroupKind::Consumer, GroupRecordKey::Progress(String::new())),
    (16, GroupKind::Consumer, GroupRecordKey::Regex(String::new())),
    (11, GroupKind::Share, GroupRecordKey::Epoch),
    (10, GroupKind::Share, GroupRecordKey::Profile(String::new())),
    (12, GroupKind::Share, GroupRecordKey::AssignmentEpoch),
    (13, GroupKind::Share, GroupRecordKey::Target(String::new())),
    (14, GroupKind::Share, GroupRecordKey::Progress(String::new())),
    (15, GroupKind::Share, GroupRecordKey::Topics),
    (17, GroupKind::Streams, GroupRecordKey::Epoch),
    (19, GroupKind::Streams, GroupRecordKey::Profile(String::new())),
    (20, GroupKind::Streams, GroupRecordKey::AssignmentEpoch),
    (21, GroupKind::Streams, GroupRecordKey::Target(String::new())),
    (22, GroupKind::Streams, GroupRecordKey::Progress(String::new())),
    (23, GroupKind::Streams, GroupRecordKey::Topics),
];

impl GroupRecordKey {
    pub(super) fn of_member(id: &str) -> [GroupRecordKey; 3] {
        [GroupRecordKey::Profile, GroupRecordKey::Target, GroupRecordKey::Progress]
            .map(|key| key(id.to_owned()))
    }

    /// The member id or regular expression that follows the group id in the encoded key.
    fn name_mut(&mut self) -> Option<&mut String> {
        match self {
            GroupRecordKey::Profile(name)
            | GroupRecordKey::Regex(name)
            | GroupRecordKey::Target(name)
            | GroupRecordKey::Progress(name) => Some(name),
            GroupRecordKey::Epoch
            | GroupRecordKey::Topics
            | GroupRecordKey::AssignmentEpoch
            | GroupRecordKey::Classic => None,
        }
    }

    fn encode(mut self, kind: GroupKind, id: &str) -> Bytes {
        if self == GroupRecordKey::Classic {
            return classic::group_tombstone(id).key;
        }
        let group_id = id.to_owned();
        // Without its name, the key equals its entry in the table.
        let name = self.name_mut().map(std::mem::take);
        let row = RECORD_TYPES.iter().find(|(_, row_kind, key)| *row_kind == kind && *key == self);
        let &(record_type, ..) = row.expect("a group has only the records of its kind");
        match name {
            Some(member_id) => {
                record_form::key(record_type, VERSION, &MemberKey { group_id, member_id })
            }
            None => record_form::key(record_type, VERSION, &GroupKey { group_id }),
        }
    }
}

/// The value of a record that has not been decoded yet.
#[derive(Clone, Copy)]
pub(in crate::groups) struct EncodedValue<'a> {
    record_type: i16,
    bytes: &'a Bytes,
}

impl EncodedValue<'_> {
    pub(in crate::groups) fn read<M: Message>(self) -> Result<M, UnreadableRecord> {
        record_form::read_value(self.record_type, self.bytes)
    }

    pub(in crate::groups) fn read_target(self) -> Result<PartitionSet, UnreadableRecord> {
        let topics = self.read::<TargetValue>()?.topic_partitions;
        Ok(topics.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect())
    }
}

pub(in crate::groups) fn value(fields: &impl Message) -> Bytes {
    record_form::value(VERSION, fields)
}

pub(in crate::groups) fn target_value(target: &PartitionSet) -> Bytes {
    let topics =
        by_topic(target).map(|(topic_id, partitions)| TopicPartition { topic_id, partitions });
    value(&TargetValue { topic_partitions: topics.collect() })
}

pub(in crate::groups) fn check_size(fields: &impl Message) -> Result<(), GroupRefusal> {
    let size = value(fields).len();
    if size > VALUE_BYTES_MAX {
        let message =
            format!("The subscription has {size} bytes; the limit is {VALUE_BYTES_MAX}.");
        return Err(GroupRefusal(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

/// Encodes the current records with these keys. Their order keeps the group consistent if only the
/// first ones reach the log: members are removed before others get their partitions, and the
/// targets are written before their assignment epoch.
pub(super) fn encode(
    groups: &Groups,
    group_id: &str,
    keys: &BTreeSet<(GroupKind, GroupRecordKey)>,
) -> Vec<CoordinatorRecord> {
    let (epoch_keys, other_keys): (Vec<_>, _) =
        keys.iter().partition(|(_, key)| *key == GroupRecordKey::AssignmentEpoch);
    let records = other_keys.into_iter().chain(epoch_keys).map(|(kind, key)| {
        let value = match groups.modern(group_id) {
            Some(group) if group.kind() == *kind => group.value(key),
            None if *key == GroupRecordKey::Classic => {
                groups.classic.get(group_id).and_then(classic_value)
            }
            Some(_) | None => None,
        };
        CoordinatorRecord { key: key.clone().encode(*kind, group_id), value }
    });
    let (values, tombstones): (Vec<_>, _) = records.partition(|record| record.value.is_some());
    tombstones.into_iter().rev().chain(values).collect()
}

/// Encodes a classic group. A new coordinator loads it as stable, so a rebalancing group is stored
/// with the next generation. No member has that generation yet, which forces them all to rejoin.
fn classic_value(group: &Group) -> Option<Bytes> {
    let is_settled = matches!(group.state, GroupState::Stable { .. } | GroupState::Empty);
    let generation =
        if is_settled { group.generation } else { group.generation.saturating_add(1) };
    let assignments: BTreeMap<String, Bytes> = group
        .members
        .values()
        .map(|member| (member.id.clone(), member.assignment.clone()))
        .collect();
    classic::group(&Group { generation, ..group.clone() }, &assignments).value
}

impl<P: Protocol> ModernGroup<P> {
    pub(super) fn encode(&self, key: &GroupRecordKey) -> Option<Bytes> {
        if let GroupRecordKey::Profile(id) = key {
            Some(value(&self.members.get(id)?.profile))
        } else if *key == GroupRecordKey::AssignmentEpoch {
            Some(value(&AssignmentEpochValue {
                assignment_epoch: self.assignment_epoch,
                assignment_timestamp: self.assigned_at.0,
            }))
        } else {
            P::encode(self, key)
        }
    }

    fn replay(
        &mut self,
        key: GroupRecordKey,
        value: EncodedValue<'_>,
    ) -> Result<(), UnreadableRecord> {
        if let GroupRecordKey::Profile(id) = key {
            self.set_profile(&id, value.read()?);
        } else if key == GroupRecordKey::AssignmentEpoch {
            let value: AssignmentEpochValue = value.read()?;
            self.assignment_epoch = value.assignment_epoch;
            self.assigned_at = TimestampMs(value.assignment_timestamp);
        } else {
            P::replay(self, key, value)?;
        }
        Ok(())
    }
}

impl Groups {
    /// Applies a record of a group of this kind. Returns false for a record of another type.
    pub(in crate::groups) fn replay<P: Protocol>(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<bool, UnreadableRecord> {
        let (record_type, fields) = record_form::split(key);
        let row = RECORD_TYPES
            .iter()
            .find(|(number, kind, _)| *number == record_type && *kind == P::KIND);
        let Some((.., mut key)) = row.cloned() else { return Ok(false) };
        let group_id = if let Some(name) = key.name_mut() {
            let decoded: MemberKey = record_form::read(record_type, VERSION, fields)?;
            *name = decoded.member_id;
            decoded.group_id
        } else {
            let decoded: GroupKey = record_form::read(record_type, VERSION, fields)?;
            decoded.group_id
        };
        let value = value.map(|bytes| EncodedValue { record_type, bytes });
        match (P::groups(self).get_mut(&group_id), value) {
            (Some(group), Some(value)) => group.replay(key, value)?,
            (None, Some(value)) => {
                let mut group = ModernGroup::<P>::new(&group_id);
                group.replay(key, value)?;
                self.insert(group);
            }
            (Some(_), None) if key == GroupRecordKey::Epoch => {
                drop(P::groups(self).remove(&group_id))
            }
            (Some(group), None) => {
                if let GroupRecordKey::Profile(id) = &key {
                    group.take_member(id);
                }
                group.protocol.replay_tombstone(&key);
                // Otherwise `changed` would keep the keys of every member in the log's history.
                group.changed.clear();
            }
            (None, None) => {}
        }
        Ok(true)
    }

    /// Adds a group. If another group has the same id, it is replaced, and the next append deletes
    /// its records.
    pub(in crate::groups) fn insert<P: Protocol>(&mut self, group: ModernGroup<P>) {
        self.remove_modern(&group.id);
        if self.classic.remove(&group.id).is_some() {
            self.outdate(&group.id, P::KIND, vec![GroupRecordKey::Classic]);
        }
        P::groups(self).insert(group.id.clone(), group);
    }
}
