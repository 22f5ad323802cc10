//! The topics that a group uses, and the hash by which it notices that they have changed.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::TimestampMs;
use uuid::Uuid;

use super::member::Partition;
use crate::groups::Context;
use crate::groups::mirrored::partition_id;

/// Topics by name, each with its id and number of partitions.
pub(in crate::groups) type Topics<'a> = BTreeMap<&'a String, (Uuid, i32)>;

pub(in crate::groups) fn existing<'a>(
    cx: &Context<'_>,
    names: BTreeSet<&'a String>,
) -> Topics<'a> {
    names.into_iter().filter_map(|name| Some((name, cx.metadata.topic(name)?))).collect()
}

pub(in crate::groups) fn hash(topics: &Topics<'_>) -> i64 {
    let fields = |(id, size): &(Uuid, i32)| id.into_bytes().into_iter().chain(size.to_be_bytes());
    hash_bytes(&Vec::from_iter(topics.values().flat_map(fields)))
}

/// FNV-1a, which is the same in every build; 0 for no bytes.
pub(in crate::groups) fn hash_bytes(bytes: &[u8]) -> i64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    if bytes.is_empty() { 0 } else { bytes.iter().fold(0xcbf2_9ce4_8422_2325, step).cast_signed() }
}

/// Whether a member may have joined at a mirror's source: it owns or subscribes to a partition
/// that has been mirrored, or its group has an offset in one.
pub(in crate::groups) fn follows_a_mirror(
    cx: &Context<'_>,
    group_id: &str,
    names: &[String],
    owned: BTreeSet<Partition>,
) -> bool {
    let committed = cx.offsets.of(group_id).map(|((_, index), offset)| (offset.topic_id, *index));
    let subscribed = names.iter().filter_map(|name| Some((cx.metadata.topic(name)?.0, 0)));
    committed.chain(subscribed).chain(owned).any(|(topic_id, index)| {
        cx.mirrored.last_mirrored(partition_id(topic_id, index), cx.now) != TimestampMs::NONE
    })
}
