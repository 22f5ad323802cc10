//! The topics that a group uses, and the hash by which it notices that they have changed.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::TimestampMs;
use uuid::Uuid;

use super::member::MemberPartition;
use crate::groups::Context;
use crate::groups::mirrored::partition_id;

/// Topics by name, each with its id and number of partitions.
pub(in crate::groups) type TopicsByName<'a> = BTreeMap<&'a String, (Uuid, i32)>;

/// Looks up topics, and leaves out those that do not exist.
pub(in crate::groups) fn existing<'a>(
    cx: &Context<'_>,
    names: BTreeSet<&'a String>,
) -> TopicsByName<'a> {
    names.into_iter().filter_map(|name| Some((name, cx.metadata.topic(name)?))).collect()
}

/// A hash of the topics' ids and numbers of partitions.
pub(in crate::groups) fn hash(topics: &TopicsByName<'_>) -> i64 {
    let mut bytes = Vec::new();
    for (id, partition_count) in topics.values() {
        bytes.extend(id.as_bytes());
        bytes.extend(partition_count.to_be_bytes());
    }
    hash_bytes(&bytes)
}

/// The FNV-1a hash, or 0 for no bytes. Hashes are stored, so they must be the same in every build.
pub(in crate::groups) fn hash_bytes(bytes: &[u8]) -> i64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;
    if bytes.is_empty() {
        return 0;
    }
    bytes
        .iter()
        .fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
        .cast_signed()
}

/// Whether a member may have joined its group on a mirror's source cluster. That is assumed if it
/// owns or subscribes to a partition that has been mirrored, or if its group has committed an
/// offset for such a partition.
pub(in crate::groups) fn follows_a_mirror(
    cx: &Context<'_>,
    group_id: &str,
    names: &[String],
    owned: BTreeSet<MemberPartition>,
) -> bool {
    let committed = cx.offsets.of(group_id).map(|((_, index), offset)| (offset.topic_id, *index));
    // For a subscribed topic, only partition 0 is checked.
    let subscribed_topics = names.iter().filter_map(|name| cx.metadata.topic(name));
    let subscribed = subscribed_topics.map(|(topic_id, _)| (topic_id, 0));
    committed.chain(subscribed).chain(owned).any(|(topic_id, index)| {
        cx.mirrored.last_mirrored(partition_id(topic_id, index), cx.now) != TimestampMs::NONE
    })
}
