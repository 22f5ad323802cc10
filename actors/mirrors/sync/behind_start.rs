//! Finds the groups whose offsets at the source lie below the start of a partial copy. They resume
//! at that start after a failover, so the operator has to learn what they would miss.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{TopicId, TopicIdPartition};
use raft::MetadataImage;

use super::SyncContext;
use super::locate::{START, locate_offsets};
use super::offsets::{self, GroupOffsets};
use crate::mirrors::error::abbreviate;

/// An offset of a group that is below the log's start here.
struct Shortfall<'a> {
    group: &'a String,
    id: TopicIdPartition,
    source_offset: i64,
    log_start: i64,
}

/// Records in each topic's status which groups are behind the start of its copy. A complete copy
/// is not examined, because the source no longer has the older records either.
pub(super) async fn note(context: &SyncContext, image: &MetadataImage, groups: &GroupOffsets) {
    let mut partial_copies = BTreeMap::new();
    for (id, commit) in groups.values().flatten() {
        if commit.offset < image.copy_start(*id).0 || !image.suspends_retention(id.topic_id) {
            partial_copies.insert(*id, vec![START]);
        }
    }
    let located = locate_offsets(context, partial_copies).await;
    if !located.errors.is_empty() {
        return;
    }
    let mut shortfalls = Vec::new();
    for (group, committed) in groups {
        for (id, commit) in committed {
            let log_start = located.offsets.get(&(*id, START)).map_or(0, |start| start.offset);
            if commit.offset < log_start {
                let source_offset = commit.offset;
                shortfalls.push(Shortfall { group, id: *id, source_offset, log_start });
            }
        }
    }
    let names: BTreeSet<_> = shortfalls.iter().map(|shortfall| shortfall.group.clone()).collect();
    let stored = offsets::stored(context, &names).await;
    let mut topics: BTreeMap<TopicId, BTreeMap<String, i64>> = BTreeMap::new();
    for Shortfall { group, id, source_offset, log_start } in shortfalls {
        // A group that has moved here no longer updates its offset at the source.
        let local_offset = stored.get(group).and_then(|committed| committed.get(&id));
        if local_offset.is_none_or(|offset| *offset <= log_start) {
            let missing = topics.entry(id.topic_id).or_default().entry(group.clone()).or_default();
            *missing = missing.saturating_add(log_start.saturating_sub(source_offset));
        }
    }
    for topic in image.active_topics(context.mirror()) {
        let groups = topics.remove(&topic.id).unwrap_or_default();
        context.shared.syncs.edit_topic(topic.id, |status| status.groups_behind_start = groups);
    }
}

/// Words the problem for the operator, given the number of records that each group would miss.
pub fn describe(groups: &BTreeMap<String, i64>) -> Option<String> {
    let counts = groups.iter().map(|(group, missing)| format!("{group} (up to {missing})"));
    let counts = abbreviate(counts)?;
    Some(format!(
        "groups have yet to read records that are older than this copy, and cannot get them \
         here; let them catch up at the source before a failover: {counts}"
    ))
}
