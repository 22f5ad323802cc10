//! Lowers the offsets that lie beyond the end of a log in which the source has lost records.
//!
//! Once the backfill has put other records in front of such an offset, it looks valid, and its
//! group would skip those records. MovingGroups replaces it, but that is too late if the run is
//! interrupted, or if another crash of the source loses the commits of that phase. It also leaves
//! out the groups that have no offset on the standby. So no record is copied until all such
//! offsets are lowered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::admin::group::commits::{CommitMetadata, Commits, GroupCommit};
use client::wait::Wait;
use net::CoordinatorKind;
use protocol::error_code::ErrorCode;

use super::search::{
    GroupsAtSource, PendingOffsets, denied_among, find_groups, find_groups_at_source,
    may_see_all_groups, reads_other_topics,
};
use super::{BackfillGroup, source_offset_in};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::BackfillEvent;
use crate::backfill::rules::lowering::{lowered, lowered_without_copy};
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::{Blocker, FailbackDetail, FailbackNote, FailbackPermission};
use crate::settings::waives_coordinator_check;

const POLL_PAUSE: Duration = Duration::from_secs(1);

/// The groups that this run has found beyond the end of a log at the source.
#[derive(Default)]
pub struct GroupsBeyondEnd {
    /// The groups that were lowered, each with the offsets that it had before.
    lowered: BTreeMap<String, Commits>,
}

/// The offsets of one group that have to be lowered.
struct Lowering {
    group: BackfillGroup,
    from: Commits,
    to: Commits,
}

/// All that has to be lowered, by whether the standby has an offset for the group and partition.
struct Lowerings {
    with_copies: Vec<Lowering>,
    without_copies: Vec<Lowering>,
    /// Why none may begin.
    blockers: Vec<Blocker>,
}

impl GroupsBeyondEnd {
    /// Moves such groups to the end of the source's log, before any record is appended to it.
    /// Waits for their members to leave.
    pub async fn lower(
        &mut self,
        context: &BackfillContext<'_>,
        partitions: &mut [PartitionPair],
    ) -> Result<()> {
        let wait = Wait::new(context.options.timeout, POLL_PAUSE);
        loop {
            let ours = find_groups(context, partitions, PendingOffsets::Ignore).await?;
            let Lowerings { with_copies, mut without_copies, blockers } =
                Box::pin(plan(context, partitions, &ours)).await?;
            if !blockers.is_empty() {
                return Err(Error::Refused(blockers));
            }
            for Lowering { group, .. } in &mut without_copies {
                group.reads_other_topics_at_source =
                    Box::pin(reads_other_topics(context, partitions, group)).await?;
            }

            // A group can be in both lists, with different partitions.
            let mut refused = BTreeSet::new();
            for plans in [without_copies, with_copies] {
                refused.extend(Box::pin(self.commit(context, partitions, &plans)).await?);
            }
            if refused.is_empty() {
                return Ok(());
            }

            let groups: Vec<_> = refused.into_iter().collect();
            let activity = FailbackDetail::GroupsActiveAtSource { groups: groups.clone() };
            context.events.send(BackfillEvent::DrainWaiting(&[activity]));
            if !wait.pause().await {
                return Err(Error::Refused(vec![Blocker::ConsumersAtSource { groups }]));
            }
        }
    }

    /// Returns the groups that the source has refused to change.
    async fn commit(
        &mut self,
        context: &BackfillContext<'_>,
        partitions: &mut [PartitionPair],
        plans: &[Lowering],
    ) -> Result<Vec<String>> {
        if plans.is_empty() {
            return Ok(Vec::new());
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
            match context.commit_at_source(&plan.group, &plan.to, &CommitMetadata::new()).await {
                Ok(()) => Ok((plan, true)),
                Err(error) if is_refusal(&error) => Ok((plan, false)),
                Err(error) => Err(Error::MoveGroup(error)),
            }
        });
        let mut refused = Vec::new();
        for (Lowering { group, from, .. }, is_lowered) in concurrently(commits).await? {
            if is_lowered {
                self.lowered.entry(group.id.clone()).or_default().extend(from.clone());
            } else {
                refused.push(group.id.clone());
            }
        }
        Ok(refused)
    }

    /// Names the groups that were lowered.
    pub fn warning(&self) -> Option<FailbackNote> {
        let groups: Vec<_> = self.lowered.keys().cloned().collect();
        (!groups.is_empty()).then_some(FailbackNote::GroupsMovedToEnd { groups })
    }

    pub(super) fn lowered_from(&self, group: &str) -> Commits {
        self.lowered.get(group).cloned().unwrap_or_default()
    }
}

/// Finds the standby's groups that are beyond the end of a log.
async fn plan_with_copies(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    ours: &[BackfillGroup],
) -> Result<Vec<Lowering>> {
    if !partitions.iter().any(has_offsets_to_lower) {
        return Ok(Vec::new());
    }
    let groups: Vec<_> = ours.iter().filter(|group| !group.is_local()).collect();
    let offsets =
        concurrently(groups.iter().map(|group| context.commits_at_source(group))).await?;
    // The ends are read after the offsets, because applications may still run at the source.
    let ids = topics::ids_at_source(partitions);
    let starts = context.source_starts(&ids).await?;
    let ends = context.source_ends(&ids).await?;

    let partitions = partitions.iter().filter(|partition| has_offsets_to_lower(partition));
    let partitions: BTreeMap<_, _> =
        partitions.map(|partition| (&partition.id, partition)).collect();
    let plans = groups.into_iter().zip(offsets).map(|(group, mut from)| {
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
        Lowering { group: group.clone(), from, to }
    });
    Ok(plans.filter(|plan| !plan.to.is_empty()).collect())
}

/// Names the groups that a run would lower although `ours` has no offset for them, and returns the
/// reasons why it could not lower some group.
pub async fn preview(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    ours: &[BackfillGroup],
) -> Result<Vec<Blocker>> {
    let Lowerings { without_copies, blockers, .. } =
        Box::pin(plan(context, partitions, ours)).await?;
    let groups: Vec<_> = without_copies.into_iter().map(|plan| plan.group.id).collect();
    if !groups.is_empty() {
        context.warn(FailbackNote::GroupsMovedToEnd { groups });
    }
    Ok(blockers)
}

/// Nothing but a group's own offset may show that the source has lost records, so every group must
/// be known.
async fn plan(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    ours: &[BackfillGroup],
) -> Result<Lowerings> {
    let GroupsAtSource { found, unchecked: groups, .. } =
        Box::pin(find_groups_at_source(context, partitions)).await?;
    let mirror = &context.options.mirror;
    let needs_all = partitions.iter().any(allows_lowering)
        && !waives_coordinator_check(&context.standby, mirror, CoordinatorKind::Group).await?;

    let mut blockers = Vec::new();
    if needs_all && !Box::pin(may_see_all_groups(context)).await? {
        blockers.push(Blocker::GroupsHiddenAtSource);
    } else if needs_all && !groups.is_empty() {
        blockers.push(Blocker::GroupsUnreadable { groups });
    } else if !groups.is_empty() {
        context.warn(FailbackNote::GroupsUnchecked { groups });
    }

    let without_copies = Box::pin(plan_without_copies(context, partitions, ours, found)).await?;
    let with_copies = Box::pin(plan_with_copies(context, partitions, ours)).await?;
    let plans = without_copies.iter().chain(&with_copies);
    let groups: BTreeSet<_> = plans.map(|plan| plan.group.id.clone()).collect();
    let names = Box::pin(denied_among(context, groups.into_iter().collect())).await?;
    if !names.is_empty() {
        let permission = FailbackPermission::CommitOffsets;
        blockers.push(Blocker::MissingPermission { permission, names });
    }
    Ok(Lowerings { with_copies, without_copies, blockers })
}

/// Finds the groups that are beyond the end of a log, and for which `ours` has no offset there.
/// Warns of those that cannot be lowered.
async fn plan_without_copies(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    ours: &[BackfillGroup],
    mut at_source: Vec<(BackfillGroup, Commits)>,
) -> Result<Vec<Lowering>> {
    for (group, commits) in &mut at_source {
        let known = ours.iter().find(|known| known.id == group.id && !known.is_local());
        commits.retain(|id, _| known.is_none_or(|known| !known.commits.contains_key(id)));
    }
    at_source.retain(|(_, commits)| !commits.is_empty());
    if at_source.is_empty() {
        return Ok(Vec::new());
    }
    // The ends are read after the offsets, because applications may still run at the source.
    let ids = topics::ids_at_source(partitions);
    let starts = context.source_starts(&ids).await?;
    let ends = context.source_ends(&ids).await?;

    let mut plans = Vec::new();
    let mut left = BTreeSet::new();
    for (group, mut from) in at_source {
        let beyond_end = partitions.iter().filter_map(|partition| {
            let PartitionPair { id, checkpoint, .. } = partition;
            let log = *starts.get(id)?..*ends.get(id)?;
            let offset = lowered_without_copy(checkpoint, log, source_offset_in(&from, id)?)?;
            Some((partition, offset.get()))
        });

        let mut to = Commits::new();
        for (partition, offset) in beyond_end {
            if allows_lowering(partition) {
                to.insert(partition.id.clone(), GroupCommit { offset, leader_epoch: -1 });
            } else {
                left.insert(group.id.clone());
            }
        }
        if !to.is_empty() {
            from.retain(|id, _| to.contains_key(id));
            plans.push(Lowering { group, from, to });
        }
    }

    if !left.is_empty() {
        context.warn(FailbackNote::GroupsBeyondEnd { groups: left.into_iter().collect() });
    }
    Ok(plans)
}

fn has_offsets_to_lower(partition: &PartitionPair) -> bool {
    partition.checkpoint.known_offsets.has_lost_offsets() && allows_lowering(partition)
}

/// A frozen copy has the lost records themselves, so its restore makes the offsets right. If the
/// whole log is written again, a lowered offset would not stay valid, because the padding is
/// deleted.
fn allows_lowering(PartitionPair { topic, checkpoint, is_frozen, .. }: &PartitionPair) -> bool {
    !is_frozen && !topic.is_lost && checkpoint.restored_from.is_none()
}

/// Whether the group has members, or may not be changed.
fn is_refusal(error: &client::Error) -> bool {
    let refusals = [
        ErrorCode::UnknownMemberId,
        ErrorCode::NonEmptyGroup,
        ErrorCode::RebalanceInProgress,
        ErrorCode::GroupAuthorizationFailed,
    ];
    error.code().is_some_and(|code| refusals.contains(&code))
}
