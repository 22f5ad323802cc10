//! Prepares the metadata of the source's commits for this cluster. `protocol::commit_metadata`
//! explains why metadata must never describe other records than those it was written for.

use std::collections::{BTreeMap, BTreeSet};

use mirror::problem::Problem;
use protocol::commit_metadata::may_count_offsets;
use protocol::ids::{Offset, TopicIdPartition};

use super::groups::{GroupOffsets, SourceOffset};
use super::rounds::Release;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::source::{self, SOURCE_TIMEOUT};
use crate::partition::mirror::services::SourcePartition;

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
/// copied yet. Such a commit is removed if the source does not report the end of its partition.
/// The commits of a released round need no end, because their records are here already.
///
/// # Errors
/// The source does not list its topics.
pub(super) async fn set_ends(
    context: &MirrorContext,
    groups: &mut GroupOffsets,
    release: Option<&Release>,
) -> Result<(), Error> {
    let needs_end = |group: &str, id: TopicIdPartition, commit: &SourceOffset| {
        let released = release.and_then(|release| release.offset(group, id));
        may_count_offsets(&commit.metadata) && released != Some(commit)
    };
    let mut partitions = BTreeSet::new();
    for (group, commits) in &*groups {
        let unbounded = commits.iter().filter(|(id, commit)| needs_end(group, **id, commit));
        partitions.extend(unbounded.map(|(id, _)| *id));
    }
    if partitions.is_empty() {
        return Ok(());
    }
    let ends = source_ends(context, &partitions).await;
    for (group, commits) in groups {
        commits.retain(|id, commit| {
            if !needs_end(group, *id, commit) {
                return true;
            }
            let end = ends.as_ref().ok().and_then(|ends| ends.get(id));
            commit.metadata_end = end.map_or(-1, |end| end.0);
            commit.metadata_end >= 0
        });
    }
    ends.map(drop)
}

async fn source_ends(
    context: &MirrorContext,
    ids: &BTreeSet<TopicIdPartition>,
) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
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
    let scan = source::scan(&context.client, Some(&names), SOURCE_TIMEOUT).await?;
    let scan = scan.with_local_ids(&image);
    Ok(source::log_ends_at_leaders(&context.client, &scan, &partitions).await)
}
