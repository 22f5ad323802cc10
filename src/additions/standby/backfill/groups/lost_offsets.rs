//! Lowers the offsets that lie beyond the end of a log in which the source has lost records.
//!
//! Once the backfill has put other records in front of such an offset, it looks valid, and its
//! group would skip those records. MovingGroups replaces it, but that is too late if the run is
//! interrupted, or if another crash of the source loses the commits of that phase.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::group::commits::{Commits, Committer, GroupCommit};
use protocol::error_code::ErrorCode;

use super::search::{PendingOffsets, find_groups};
use super::{BackfillGroup, source_offset_in};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::BackfillEvent;
use crate::backfill::rules::lowering::lowered;
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::FailbackNote;

/// The groups that this run has found beyond the end of a log at the source.
#[derive(Default)]
pub struct GroupsBeyondEnd {
    /// The groups that were lowered, each with the offsets that it had before.
    lowered: BTreeMap<String, Commits>,
    /// The groups for which the source has refused the last attempt.
    refused: BTreeSet<String>,
}

/// The offsets of one group that have to be lowered.
struct Lowering<'g> {
    group: &'g BackfillGroup,
    from: Commits,
    to: Commits,
}

impl GroupsBeyondEnd {
    /// Moves such groups to the end of the source's log, before any record is appended to it.
    pub async fn lower(
        &mut self,
        context: &BackfillContext<'_>,
        partitions: &mut [PartitionPair],
    ) -> Result<()> {
        if !partitions.iter().any(has_offsets_to_lower) {
            return Ok(());
        }
        let mut groups = find_groups(context, partitions, PendingOffsets::Ignore).await?;
        groups.retain(|group| !group.is_local());
        let plans = Box::pin(plan_lowering(context, partitions, &groups)).await?;
        if plans.is_empty() {
            return Ok(());
        }
        // This is stored first, so that no run mistakes these commits for those of clients.
        for PartitionPair { id, checkpoint, .. } in &mut *partitions {
            let moved = plans.iter().filter_map(|plan| {
                Some((plan.group.id.as_str(), source_offset_in(&plan.to, id)?))
            });
            checkpoint.known_offsets.note_moved(moved);
        }
        context.store.save(partitions).await?;
        let commits = plans.iter().map(async |plan| {
            match context.group_at_source(plan.group).commit(&Committer::OUTSIDER, &plan.to).await
            {
                Ok(()) => Ok((plan, true)),
                Err(error) if is_refusal(&error) => Ok((plan, false)),
                Err(error) => Err(Error::MoveGroup(error)),
            }
        });
        let mut newly_refused = Vec::new();
        for (Lowering { group, from, .. }, is_lowered) in concurrently(commits).await? {
            if is_lowered {
                self.lowered.entry(group.id.clone()).or_default().extend(from.clone());
                self.refused.remove(&group.id);
            } else if self.refused.insert(group.id.clone()) {
                newly_refused.push(group.id.clone());
            }
        }
        // An interrupted run has no report, and these offsets will look valid to the next run.
        if !newly_refused.is_empty() {
            context.events.send(BackfillEvent::OffsetsNotLowered(&newly_refused));
        }
        Ok(())
    }

    /// Names the groups that were lowered, and those that not even MovingGroups could move.
    pub fn warnings(&self, groups: &[BackfillGroup]) -> Vec<FailbackNote> {
        let GroupsBeyondEnd { lowered, refused } = self;
        let is_moved =
            |id: &str| groups.iter().any(|group| group.id == id && !group.moved.is_empty());
        let lowered: Vec<_> =
            lowered.keys().filter(|id| !refused.contains(*id)).cloned().collect();
        let left: Vec<_> = refused.iter().filter(|id| !is_moved(id)).cloned().collect();
        let lowered =
            (!lowered.is_empty()).then_some(FailbackNote::GroupsMovedToEnd { groups: lowered });
        let left = (!left.is_empty()).then_some(FailbackNote::GroupsBeyondEnd { groups: left });
        lowered.into_iter().chain(left).collect()
    }

    pub(super) fn lowered_from(&self, group: &str) -> Commits {
        self.lowered.get(group).cloned().unwrap_or_default()
    }
}

/// Finds the groups that are beyond the end of a log.
async fn plan_lowering<'g>(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    groups: &'g [BackfillGroup],
) -> Result<Vec<Lowering<'g>>> {
    let offsets =
        concurrently(groups.iter().map(|group| context.commits_at_source(group))).await?;
    // The ends are read after the offsets, because applications may still run at the source.
    let ids = topics::ids_at_source(partitions);
    let starts = context.source_starts(&ids).await?;
    let ends = context.source_ends(&ids).await?;
    let partitions = partitions.iter().filter(|partition| has_offsets_to_lower(partition));
    let partitions: BTreeMap<_, _> =
        partitions.map(|partition| (&partition.id, partition)).collect();
    let plans = groups.iter().zip(offsets).map(|(group, mut from)| {
        let commits = group.commits.keys().filter_map(|id| {
            let partition = partitions.get(id)?;
            let log = *starts.get(id)?..*ends.get(id)?;
            let PartitionPair { checkpoint, mirrored_end, .. } = partition;
            let offset = source_offset_in(&from, id)?;
            let offset =
                lowered(checkpoint, *mirrored_end, partition.fillers(), log, offset)?.get();
            Some((id.clone(), GroupCommit { offset, leader_epoch: -1 }))
        });
        let to: Commits = commits.collect();
        from.retain(|id, _| to.contains_key(id));
        Lowering { group, from, to }
    });
    Ok(plans.filter(|plan| !plan.to.is_empty()).collect())
}

/// Whether groups may have offsets beyond the source's end that must be lowered. A frozen copy has
/// the lost records themselves, so its restore makes those offsets right. If the whole log is
/// written again, a lowered offset would not stay valid, because the padding is deleted.
fn has_offsets_to_lower(
    PartitionPair { topic, checkpoint, is_frozen, .. }: &PartitionPair,
) -> bool {
    let is_rewritten = topic.is_lost || checkpoint.restored_from.is_some();
    checkpoint.known_offsets.has_lost_offsets() && !is_frozen && !is_rewritten
}

/// Whether the group has members, or may not be changed. Neither is a reason to delay the copy.
fn is_refusal(error: &client::Error) -> bool {
    let refusals = [
        ErrorCode::UnknownMemberId,
        ErrorCode::NonEmptyGroup,
        ErrorCode::RebalanceInProgress,
        ErrorCode::GroupAuthorizationFailed,
    ];
    error.code().is_some_and(|code| refusals.contains(&code))
}
