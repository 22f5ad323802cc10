//! Finds the groups whose offsets at the source lie below the log start of a partial copy. After a
//! failover, such a group resumes at the log start, so the operator is warned how many records it
//! would miss. Its offset here is above the source's, although it has read nothing here.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{Offset, TopicId, TopicIdPartition};
use raft::{MetadataImage, TopicImage};

use super::groups::GroupOffsets;
use super::stored;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::locate::{START, locate_offsets};

/// A group's offset at the source that is below the log start on this cluster.
struct Shortfall<'a> {
    group: &'a String,
    id: TopicIdPartition,
    source_offset: i64,
    log_start: i64,
}

/// Records in each topic's status which groups are behind the start of its copy. A complete copy
/// is not examined, because the source no longer has the older records either.
///
/// If a partition's leader does not respond, the statuses stay as they are until the next copy of
/// offsets. A partial result would withdraw warnings that still apply.
pub(super) async fn update_statuses(
    context: &MirrorContext,
    image: &MetadataImage,
    topics: &[&TopicImage],
    groups: &GroupOffsets,
) {
    let mut partial_copies = BTreeMap::new();
    for (id, commit) in groups.values().flatten() {
        let Offset(copy_start) = image.copy_start(*id);
        let has_local_retention = !image.suspends_retention(id.topic_id);
        if commit.offset < copy_start || has_local_retention {
            partial_copies.insert(*id, vec![START]);
        }
    }
    let located = locate_offsets(context, partial_copies).await;
    if let Some(error) = located.errors.first() {
        tracing::trace!(mirror = context.mirror(), %error, "could not look up the log starts");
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
    let stored = stored::current_offsets(context, &names).await;
    let mut missing_by_topic: BTreeMap<TopicId, BTreeMap<String, i64>> = BTreeMap::new();
    for Shortfall { group, id, source_offset, log_start } in shortfalls {
        // A group that has moved to this cluster no longer updates its offset at the source. It is
        // not reported if its local offset is above the log start.
        let local_offset = stored.get(group).and_then(|committed| committed.get(&id));
        if local_offset.is_none_or(|offset| *offset <= log_start) {
            let missing_by_group = missing_by_topic.entry(id.topic_id).or_default();
            let missing = missing_by_group.entry(group.clone()).or_default();
            *missing = missing.saturating_add(log_start.saturating_sub(source_offset));
        }
    }
    for topic in topics {
        let groups = missing_by_topic.remove(&topic.id).unwrap_or_default();
        context.shared.syncs.edit_topic(topic.id, |status| status.groups_behind_start = groups);
    }
}

/// Removes from the groups that seem to be `ahead` of the source, by topic, those that were only
/// raised to the log start. A group stays as it was last reported if that cannot be found out.
pub(super) async fn remove_raised(
    context: &MirrorContext,
    groups: &GroupOffsets,
    ahead: &mut BTreeMap<TopicId, BTreeSet<String>>,
) {
    let names: BTreeSet<String> = ahead.values().flatten().cloned().collect();
    if names.is_empty() {
        return;
    }
    let stored = stored::current_offsets(context, &names).await;

    let mut wanted = BTreeMap::new();
    for (id, _) in names.iter().filter_map(|name| groups.get(name)).flatten() {
        if ahead.contains_key(&id.topic_id) {
            wanted.insert(*id, vec![START]);
        }
    }
    let log_starts = locate_offsets(context, wanted).await.offsets;

    for (topic_id, names) in ahead {
        let reported = context.shared.syncs.topic(*topic_id).groups_ahead;
        names.retain(|group| {
            let mut commits = groups.get(group).into_iter().flatten();
            commits.any(|(id, commit)| {
                if id.topic_id != *topic_id {
                    return false;
                }
                let local_offset = stored.get(group).and_then(|offsets| offsets.get(id));
                match local_offset.zip(log_starts.get(&(*id, START))) {
                    Some((offset, start)) => *offset > commit.offset.max(start.offset),
                    None => reported.contains(group),
                }
            })
        });
    }
}
