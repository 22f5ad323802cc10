//! Lowers the offsets that lie beyond the end of a log in which the source has lost records.
//!
//! Once the backfill has put other records in front of such an offset, it looks valid, and its
//! group would skip those records. The hand-over replaces it, but that is too late if the run is
//! interrupted, or if another crash of the source loses the commits of the hand-over.

use std::collections::BTreeMap;
use std::ops::Range;

use protocol::error_code::ErrorCode;

use super::Group;
use super::search::PendingOffsets;
use crate::admin::group::commits::{Commit, Commits, Committer};
use crate::admin::offsets::OffsetSpec;
use crate::mirrors::backfill::Backfill;
use crate::mirrors::backfill::checkpoint::Fillers;
use crate::mirrors::backfill::concurrency::concurrently;
use crate::mirrors::backfill::error::{Error, Result};
use crate::mirrors::backfill::report::Warning;
use crate::mirrors::backfill::topics::log_offsets::log_offsets;
use crate::mirrors::backfill::topics::partition::Partition;
use crate::topic::Isolation;

impl Backfill<'_> {
    /// Moves those groups to the end of the source's log, before any record is appended to it.
    pub(crate) async fn lower_lost_offsets(&mut self) -> Result<()> {
        // A restore writes the lost records themselves again, so it makes those offsets right.
        if self.options.is_restore || !self.partitions.iter().any(has_offsets_to_lower) {
            return Ok(());
        }
        let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
        groups.retain(|group| !group.is_local());
        let plans = Box::pin(self.plan_lowering(&groups)).await?;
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
                Ok(()) => Ok((&group.id, true)),
                Err(error) if is_refusal(&error) => Ok((&group.id, false)),
                Err(error) => Err(Error::MoveGroup(error)),
            }
        });
        for (id, is_lowered) in concurrently(commits).await? {
            self.groups_beyond_end.insert(id.clone(), is_lowered);
        }
        Ok(())
    }

    /// The groups that are beyond the end of a log, each with the commits that bring it back.
    async fn plan_lowering<'g>(&self, groups: &'g [Group]) -> Result<Vec<(&'g Group, Commits)>> {
        let offsets = concurrently(groups.iter().map(|it| self.offsets_at_source(it))).await?;
        // The ends are read after the offsets, because applications may still run at the source.
        let (ids, latest) = (self.ids_at_source(), OffsetSpec::Latest(Isolation::Uncommitted));
        let read = async |spec| log_offsets(&self.source, &ids, spec).await;
        let starts = read(OffsetSpec::Earliest).await.map_err(Error::at_source)?;
        let ends = read(latest).await.map_err(Error::at_source)?;
        let partitions = self.partitions.iter().filter(|it| has_offsets_to_lower(it));
        let partitions = BTreeMap::from_iter(partitions.map(|it| (&it.id, it)));
        let plans = groups.iter().zip(offsets).map(|(group, theirs)| {
            let commits = group.commits.keys().filter_map(|id| {
                let log = *starts.get(id)?..*ends.get(id)?;
                let offset = lowered(partitions.get(id)?, theirs.get(id)?.offset, log)?;
                Some((id.clone(), Commit { offset, leader_epoch: -1 }))
            });
            (group, Commits::from_iter(commits))
        });
        Ok(plans.filter(|(_, commits)| !commits.is_empty()).collect())
    }

    /// Names the groups that were lowered, and those that not even the hand-over could move.
    pub(crate) fn lost_offset_warnings(&self) -> Vec<Warning> {
        let (mut lowered, mut left) = (Vec::new(), Vec::new());
        for (id, is_lowered) in &self.groups_beyond_end {
            if *is_lowered {
                lowered.push(id.clone());
            } else if self.groups.iter().all(|group| group.id != *id || group.moved.is_empty()) {
                left.push(id.clone());
            }
        }
        let lowered = (!lowered.is_empty()).then_some(Warning::GroupsMovedToEnd(lowered));
        let left = (!left.is_empty()).then_some(Warning::GroupsBeyondEnd(left));
        lowered.into_iter().chain(left).collect()
    }
}

/// A log that is written again as a whole has no offset that stays valid, because its padding is
/// deleted. After a hand-back, only the source's offsets show how far the groups have read there.
fn has_offsets_to_lower(Partition { topic, checkpoint, .. }: &Partition) -> bool {
    let is_rewritten = topic.is_lost || checkpoint.restored_from.is_some();
    checkpoint.known_offsets.has_lost_offsets() && !is_rewritten && checkpoint.hand_back.is_none()
}

/// The replacement for a group's offset at the source, if it needs one.
fn lowered(partition: &Partition, offset: i64, log: Range<i64>) -> Option<i64> {
    let Partition { topic, checkpoint, mirrored_end, .. } = partition;
    // Lost records that were mirrored can return to their offsets.
    let becomes_valid = offset <= *mirrored_end
        && checkpoint.origin == checkpoint.start
        && checkpoint.shift.is_none()
        && !matches!(topic.fillers, Fillers::Never(_));
    // An earlier run may have appended records since the loss.
    let end_after_loss = checkpoint.known_offsets.start_of_loss(offset)?.max(checkpoint.origin);
    (offset > log.end && !becomes_valid).then_some(end_after_loss.min(log.end).max(log.start))
}

/// Whether the group has members, or may not be changed. Neither is a reason to delay the copy.
fn is_refusal(error: &crate::Error) -> bool {
    let refusals = [
        ErrorCode::UnknownMemberId,
        ErrorCode::NonEmptyGroup,
        ErrorCode::RebalanceInProgress,
        ErrorCode::GroupAuthorizationFailed,
    ];
    error.code().is_some_and(|code| refusals.contains(&code))
}
