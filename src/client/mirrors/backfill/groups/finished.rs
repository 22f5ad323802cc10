//! Restores the offsets that an earlier run has committed or left in finished topics, if the
//! source has forgotten them since. All other offsets belong to the applications at the source.

use super::search::PendingOffsets;
use super::source_offsets::Comparison;
use super::translate::{ShiftedOffsets, translate};
use super::{Group, Obstacle};
use crate::admin::group::commits::{Commit, Commits, Committer};
use crate::mirrors::backfill::Backfill;
use crate::mirrors::backfill::concurrency::concurrently;
use crate::mirrors::backfill::error::{Error, Result};
use crate::mirrors::backfill::options::Cluster;
use crate::mirrors::backfill::topics::partition::Partition;

impl Backfill<'_> {
    /// The groups that the source has below the offsets at which a finished run has left them.
    pub(crate) async fn find_fallen_groups(&self) -> Result<Vec<Group>> {
        if self.finished.is_empty() || self.options.preferred_offsets == Cluster::Source {
            return Ok(Vec::new());
        }
        let ids = self.finished.iter().map(|partition| &partition.id).collect();
        let mut groups = Box::pin(self.find_groups_in(ids, PendingOffsets::Ignore)).await?;
        groups.retain(|group| !group.is_local());
        let comparisons =
            Box::pin(concurrently(groups.iter().map(|group| self.read_comparison(group)))).await?;
        let lookups = self.finished.iter().map(async |partition| {
            let commits = groups.iter().filter_map(|group| group.commits.get(&partition.id));
            let offsets = commits.map(|commit| commit.offset).collect();
            let translated = translate(partition, offsets, ShiftedOffsets::LookUp).await;
            translated.map_err(|error| error.in_partition(&partition.id))
        });
        let translations = Box::pin(concurrently(lookups)).await?;
        for (group, comparison) in groups.iter_mut().zip(&comparisons) {
            let theirs = &comparison.at_source;
            for (partition, translated) in self.finished.iter().zip(&translations) {
                let Some(ours) = group.commits.get(&partition.id) else { continue };
                let offset = translated[&ours.offset].offset;
                if partition.checkpoint.known_offsets.has_moved(&group.id, offset)
                    && theirs.get(&partition.id).is_none_or(|commit| commit.offset < offset)
                {
                    group.forgotten.insert(partition.id.clone(), offset);
                } else if has_lost_copied_offset(group, comparison, partition) {
                    let start = partition.topic.source.start(partition.index()).await?;
                    let offset = offset.min(ours.offset).max(start);
                    if theirs.get(&partition.id).is_none_or(|commit| commit.offset < offset) {
                        group.forgotten.insert(partition.id.clone(), offset);
                    }
                }
            }
        }
        groups.retain(Group::is_restored);
        for group in &mut groups {
            if group.obstacle == Some(Obstacle::StaysAtSource) {
                group.obstacle = Some(Obstacle::MembersAtSource);
            }
        }
        Ok(groups)
    }

    /// Commits those offsets again.
    pub(crate) async fn restore_fallen_groups(&mut self) -> Result<()> {
        for mut group in Box::pin(self.find_fallen_groups()).await? {
            // The source would refuse the commit, so such a group can only be named.
            if group.obstacle == Some(Obstacle::MembersAtSource) {
                group.forgotten.clear();
            }
            let offsets = group.forgotten.clone().into_iter();
            let commits: Commits =
                offsets.map(|(id, offset)| (id, Commit { offset, leader_epoch: -1 })).collect();
            self.group_at_source(&group)
                .commit_with_metadata(&Committer::OUTSIDER, &commits, &group.metadata)
                .await
                .map_err(Error::MoveGroup)?;
            group.moved = commits;
            self.fallen_groups.retain(|earlier| earlier.id != group.id);
            self.fallen_groups.push(group);
        }
        Ok(())
    }
}

/// Whether the source has forgotten the offset of a group that was idle here, and so not moved.
fn has_lost_copied_offset(group: &Group, comparison: &Comparison, partition: &Partition) -> bool {
    let Partition { id, checkpoint, .. } = partition;
    if !comparison.is_copy(id) || partition.topic.is_lost {
        return false;
    }
    if !comparison.at_source.contains_key(id) {
        // The offset of a running group may just have expired, in a topic that it no longer reads.
        return group.obstacle != Some(Obstacle::StaysAtSource);
    }
    let ours = group.commits[id].offset;
    let position = comparison.position(&group.id, group.is_share_group(), partition, ours);
    checkpoint.known_offsets.forgotten(&position).is_some()
}
