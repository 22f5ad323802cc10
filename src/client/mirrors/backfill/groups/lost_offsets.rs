//! Lowers the offsets that lie beyond the end of a log in which the source has lost records.
//!
//! Once the backfill has put other records in front of such an offset, it looks valid, and its
//! group would skip those records. The hand-over replaces it, but that is too late if the run is
//! interrupted, or if another crash of the source loses the commits of the hand-over.

use protocol::error_code::ErrorCode;

use super::Group;
use super::search::PendingOffsets;
use crate::admin::group::commits::{Commit, Commits, Committer};
use crate::mirrors::backfill::Backfill;
use crate::mirrors::backfill::concurrency::concurrently;
use crate::mirrors::backfill::error::{Error, Result};
use crate::mirrors::backfill::report::Warning;
use crate::mirrors::backfill::topics::partition::Partition;

impl Backfill<'_> {
    /// Moves those groups to the end of the source's log, before any record is appended to it.
    pub(crate) async fn lower_lost_offsets(&mut self) -> Result<()> {
        // A restore writes the lost records themselves again, so it makes those offsets right.
        if self.options.is_restore || !self.partitions.iter().any(has_offsets_to_lower) {
            return Ok(());
        }
        let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
        groups.retain(|group| !group.is_local());
        let plans = groups.iter().map(async |group| Ok((group, self.lowered(group).await?)));
        let mut plans = concurrently(plans).await?;
        plans.retain(|(_, commits)| !commits.is_empty());
        if plans.is_empty() {
            return Ok(());
        }
        // This is stored first, so that no run mistakes these commits for those of clients.
        for Partition { id, checkpoint, .. } in &mut self.partitions {
            let moved = plans
                .iter()
                .filter_map(|(group, commits)| Some((group.id.as_str(), commits.get(id)?.offset)));
            checkpoint.known_offsets.note_moved(moved);
        }
        self.store.save(&mut self.partitions).await?;
        let commits = plans.iter().map(async |(group, commits)| {
            match self.group_at_source(group).commit(&Committer::OUTSIDER, commits).await {
                Ok(()) => Ok(Some(group.id.clone())),
                // The copy need not wait for them. The hand-over does.
                Err(error) if has_members(&error) => Ok(None),
                Err(error) => Err(Error::MoveGroup(error)),
            }
        });
        let moved = Vec::from_iter(concurrently(commits).await?.into_iter().flatten());
        self.warnings.extend((!moved.is_empty()).then_some(Warning::GroupsMovedToEnd(moved)));
        Ok(())
    }

    /// The commits that bring a group back into the source's logs.
    async fn lowered(&self, group: &Group) -> Result<Commits> {
        let theirs = self.offsets_at_source(group).await?;
        let partitions = self.partitions.iter().filter(|partition| {
            has_offsets_to_lower(partition) && group.commits.contains_key(&partition.id)
        });
        let commits = partitions.filter_map(|Partition { id, checkpoint, .. }| {
            let (offset, end) = (theirs.get(id)?.offset, checkpoint.source_end);
            (offset > end && checkpoint.known_offsets.is_lost(offset))
                .then(|| (id.clone(), Commit { offset: end, leader_epoch: -1 }))
        });
        Ok(commits.collect())
    }
}

/// A lost topic gets its whole log again. After a hand-back, the source's offsets are the only
/// sign of how far the groups have read there.
fn has_offsets_to_lower(Partition { topic, checkpoint, .. }: &Partition) -> bool {
    checkpoint.known_offsets.has_lost_offsets() && !topic.is_lost && checkpoint.hand_back.is_none()
}

fn has_members(error: &crate::Error) -> bool {
    matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup))
}
