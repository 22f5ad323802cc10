//! Finds the groups whose offsets at the source lie below the start of a partial copy. They resume
//! at that start after a failover, so the operator has to learn what they would miss.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{TopicId, TopicIdPartition};
use raft::MetadataImage;

use super::locate::locate_offsets;
use super::offsets::{self, GroupOffsets};
use super::{SyncContext, join_errors};

/// An offset of a group that is below the log's start here.
struct Shortfall<'a> {
    group: &'a String,
    id: TopicIdPartition,
    source_offset: i64,
    log_start: i64,
}

/// Records these groups in the status of their topics. A complete copy is not examined: a group
/// that is behind its start cannot get those records from the source either.
pub(super) async fn note(context: &SyncContext, image: &MetadataImage, groups: &GroupOffsets) {
    let mut partial = BTreeMap::new();
    for (id, found) in groups.values().flatten() {
        if found.offset < image.copy_start(*id).0 || !image.suspends_retention(id.topic_id) {
            partial.insert(*id, vec![0]);
        }
    }
    // Offset 0 is located at the log's start.
    let located = locate_offsets(context, partial).await;
    if !located.errors.is_empty() {
        return;
    }
    let mut shortfalls = Vec::new();
    for (group, committed) in groups {
        for (id, found) in committed {
            let log_start = located.offsets.get(&(*id, 0)).map_or(0, |start| start.offset);
            if found.offset < log_start {
                let source_offset = found.offset;
                shortfalls.push(Shortfall { group, id: *id, source_offset, log_start });
            }
        }
    }
    let names = BTreeSet::from_iter(shortfalls.iter().map(|found| found.group.clone()));
    let stored = offsets::stored(context, &names).await;
    let mut topics: BTreeMap<TopicId, BTreeMap<String, i64>> = BTreeMap::new();
    for Shortfall { group, id, source_offset, log_start } in shortfalls {
        // A group that has moved here no longer updates its offset at the source.
        let here = stored.get(group).and_then(|committed| committed.get(&id));
        if here.is_none_or(|offset| *offset <= log_start) {
            let missing = topics.entry(id.topic_id).or_default().entry(group.clone()).or_default();
            *missing = missing.saturating_add(log_start.saturating_sub(source_offset));
        }
    }
    for topic in image.active_topics(context.mirror()) {
        let groups = topics.remove(&topic.id).unwrap_or_default();
        context.shared.syncs.edit_topic(topic.id, |status| status.groups_behind_start = groups);
    }
}

/// A topic's problem, if it has such groups.
pub fn describe(groups: &BTreeMap<String, i64>) -> Option<String> {
    let counts = groups.iter().map(|(group, missing)| format!("{group} (up to {missing})"));
    let counts = join_errors(counts.collect()).err()?;
    Some(format!(
        "groups have yet to read records that are older than this copy, and cannot get them \
         here; let them catch up at the source before a failover: {counts}"
    ))
}
