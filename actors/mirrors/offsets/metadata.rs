//! Prepares the metadata of the source's commits for this cluster. `protocol::commit_metadata`
//! explains why metadata must never describe other records than those it was written for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::problem::Problem;
use protocol::commit_metadata::may_count_offsets;
use protocol::ids::{Offset, TopicIdPartition};

use super::groups::{GroupOffsets, SourceOffset};
use super::rounds::Release;
use super::stored::Committed;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::source;
use crate::mirrors::source::scan::MetadataScan;
use crate::partition::mirror::services::SourcePartition;

/// The time for each query about the source's log ends. The commits of all groups wait for them.
const ENDS_TIMEOUT: Duration = Duration::from_secs(5);

/// Removes the metadata that this cluster would refuse, so that a group at least gets its offset.
/// Returns an error for each such group.
pub(super) fn remove_oversized(context: &MirrorContext, groups: &mut GroupOffsets) -> Vec<Error> {
    let bytes_max = context.host.config.groups.offset_metadata_max_bytes;
    let mut errors = Vec::new();
    for (group, commits) in groups {
        let mut has_oversized = false;
        for commit in commits.values_mut().filter(|commit| commit.metadata.len() > bytes_max) {
            commit.metadata.clear();
            has_oversized = true;
        }
        if has_oversized {
            errors.push(Problem::CommitMetadataTooLarge { group: group.clone() }.into());
        }
    }
    errors
}

/// Sets [`SourceOffset::metadata_end`] where the metadata may describe records that have not been
/// copied yet. If the source does not report the end of a partition, only the offsets are copied,
/// and the partition is incomplete.
pub(super) async fn set_ends(
    context: &MirrorContext,
    groups: &mut GroupOffsets,
    release: Option<&Release>,
    committed: &mut Committed,
) {
    let mut commits = Vec::new();
    for (group, offsets) in groups {
        for (id, commit) in offsets {
            // The commits of a released round need no end, because their records are here already.
            let released = release.and_then(|release| release.offset(group, *id));
            if may_count_offsets(&commit.metadata) && released != Some(&*commit) {
                commits.push((*id, commit));
            }
        }
    }
    if commits.is_empty() {
        return;
    }
    let partitions = commits.iter().map(|(id, _)| *id).collect();
    let ends = source_ends(context, &partitions).await.unwrap_or_else(|error| {
        committed.errors.push(error);
        BTreeMap::new()
    });
    committed.incomplete.extend(apply_ends(commits, &ends));
}

/// Returns the partitions without an end, in which the metadata was removed.
fn apply_ends(
    commits: Vec<(TopicIdPartition, &mut SourceOffset)>,
    ends: &BTreeMap<TopicIdPartition, Offset>,
) -> BTreeSet<TopicIdPartition> {
    let mut without_end = BTreeSet::new();
    for (id, commit) in commits {
        commit.metadata_end = ends.get(&id).map_or(-1, |end| end.0);
        if commit.metadata_end < 0 {
            commit.metadata.clear();
            without_end.insert(id);
        }
    }
    without_end
}

/// The high watermarks that the source reports for these partitions.
pub(super) async fn source_ends(
    context: &MirrorContext,
    ids: &BTreeSet<TopicIdPartition>,
) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
    let (scan, partitions) = scan_partitions(context, ids).await?;
    Ok(source::log_ends_at_leaders(&context.client, &scan, &partitions, ENDS_TIMEOUT).await)
}

/// Like [`source_ends`], for the log starts.
pub(super) async fn source_starts(
    context: &MirrorContext,
    ids: &BTreeSet<TopicIdPartition>,
) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
    let (scan, partitions) = scan_partitions(context, ids).await?;
    Ok(source::log_starts_at_leaders(&context.client, &scan, &partitions, ENDS_TIMEOUT).await)
}

async fn scan_partitions(
    context: &MirrorContext,
    ids: &BTreeSet<TopicIdPartition>,
) -> Result<(MetadataScan, Vec<SourcePartition>), Error> {
    let image = context.host.image();
    let mut partitions = Vec::new();
    let mut names = Vec::new();
    for id in ids {
        if let Some(topic) = image.topics.by_id(id.topic_id) {
            partitions.push(SourcePartition::new(topic.name.clone(), topic.id, id.partition));
            names.push(topic.name.clone());
        }
    }
    names.dedup();
    let scan = source::scan(&context.client, Some(&names), ENDS_TIMEOUT).await?;
    Ok((scan.with_local_ids(&image), partitions))
}

#[cfg(test)]
mod tests {
    use protocol::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn commit_keeps_only_its_offset_if_the_end_of_its_partition_is_unknown() {
        let id =
            |index| TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(index) };
        let mut with_end = SourceOffset::new(2, "3-9".to_owned());
        let mut without_end = with_end.clone();
        let commits = vec![(id(0), &mut with_end), (id(1), &mut without_end)];
        let incomplete = apply_ends(commits, &BTreeMap::from([(id(0), Offset(10))]));
        assert_eq!(incomplete, BTreeSet::from([id(1)]));
        assert_eq!((with_end.metadata.as_str(), with_end.metadata_end), ("3-9", 10));
        assert_eq!(without_end, SourceOffset::new(2, String::new()));
    }
}
