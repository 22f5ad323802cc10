//! Compares the groups' offsets on both clusters. `choice.rs` decides which of them count.

use std::collections::BTreeSet;

use client::admin::group::commits::Commits;
use client::admin::group::standby::origins::Origins;
use protocol::offset_origin::OffsetOrigin;

use super::conflicts;
use super::{BackfillGroup, Obstacle, source_offset_in};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::{SourceOffset, SourceOffsets, StandbyOffset};
use crate::backfill::options::BackfillCluster;
use crate::backfill::report::{Cost, OffsetConflict};
use crate::backfill::rules::choice::{self, GroupFinding, OffsetPair};
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;

/// A group's offsets on both clusters.
struct BothOffsets {
    /// For each offset on the standby, whether the mirror has copied it or a client has committed
    /// it.
    origins: Origins,
    at_source: Commits,
    /// For a share group, how far it has read at the source, according to its lag there.
    read_at_source: SourceOffsets,
}

/// A group's offsets in a partition where both clusters have one.
struct Compared<'a> {
    partition: &'a PartitionPair,
    pair: OffsetPair<'a>,
    finding: GroupFinding,
    /// Whether it has worked on both clusters, and the standby's offset costs it something.
    is_conflict: bool,
}

impl BothOffsets {
    /// Returns `None` unless the source has an offset that refers to the partition's records.
    fn compare<'a>(
        &self,
        group: &'a BackfillGroup,
        partition: &'a PartitionPair,
    ) -> Option<Compared<'a>> {
        let id = &partition.id;
        self.compare_at(group, partition, group.offset_in(id)?, self.origin_in(partition))
    }

    fn origin_in(&self, partition: &PartitionPair) -> OffsetOrigin {
        self.origins.get(&partition.id).copied().unwrap_or_default()
    }

    /// Compares the offsets that a group may yet commit on the standby before it is moved.
    fn foresee<'a>(
        &self,
        group: &'a BackfillGroup,
        partitions: &'a [PartitionPair],
    ) -> Vec<Compared<'a>> {
        let has_members = group.obstacle == Some(Obstacle::MembersOnStandby);
        // A consumer that joins no group, such as Flink's, shows only in its commits.
        let has_progress = partitions.iter().any(|partition| {
            let offset = group.offset_in(&partition.id);
            offset.is_some_and(|one| choice::is_progress(self.origin_in(partition), one.get()))
        });

        let mut foreseen = Vec::new();
        // Once a partition is read-only, its applications have stopped.
        for partition in partitions.iter().filter(|partition| !partition.phase.is_read_only()) {
            let present = group.offset_in(&partition.id);
            if !(has_members || (has_progress && present.is_some())) {
                continue;
            }
            // The cost is highest where the group stands, or where the common records end.
            let divergence = partition.checkpoint.start;
            let lagging = present.filter(|offset| has_members && *offset < divergence);
            let caught_up = present.map_or(divergence, |offset| offset.max(divergence));
            let origin = choice::after_progress(self.origin_in(partition));
            let offsets = lagging.into_iter().chain([caught_up]);
            foreseen
                .extend(offsets.filter_map(|one| self.compare_at(group, partition, one, origin)));
        }
        foreseen
    }

    fn compare_at<'a>(
        &self,
        group: &'a BackfillGroup,
        partition: &'a PartitionPair,
        on_standby: StandbyOffset,
        origin: OffsetOrigin,
    ) -> Option<Compared<'a>> {
        let PartitionPair { id, topic, checkpoint, .. } = partition;
        let known = &checkpoint.known_offsets;
        let at_source = source_offset_in(&self.at_source, id)?;
        let pair = OffsetPair {
            group: &group.id,
            is_share: group.is_share_group(),
            on_standby,
            origin,
            at_source,
            read_at_source: at_source
                .max(*self.read_at_source.get(id).unwrap_or(&SourceOffset::ZERO)),
            copy_start: partition.start_at_failover().unwrap_or(StandbyOffset::new(-1)),
            divergence: checkpoint.start,
            own_end: checkpoint.exported_end.max(checkpoint.start.same_at_source()),
            has_source_lost_records: partition.source_lost_mirrored_records(),
            first_stranded: checkpoint.first_stranded,
            is_transaction_left_out: checkpoint.repeating_groups.contains(&group.id),
        };
        let finding = choice::compare(&pair, known);
        let compared = Compared { partition, pair, finding, is_conflict: false };
        (!topic.is_lost || known.are_offsets_replaced()).then_some(compared)
    }

    /// Notes the offsets that the source lacks. They are always committed there, or a consumer
    /// might skip to the end of the log.
    fn note_missing(&self, group: &mut BackfillGroup, partitions: &[PartitionPair]) {
        for PartitionPair { id, topic, checkpoint, .. } in partitions {
            let Some(ours) = group.offset_in(id) else { continue };
            let is_missing = !self.at_source.contains_key(id);
            group.is_ahead_of_source |= is_missing;
            if is_missing
                && self.origins.get(id).is_some_and(|origin| origin.is_copy())
                && (!topic.is_lost || checkpoint.known_offsets.are_offsets_replaced())
            {
                group.forgotten.insert(id.clone(), ours.same_at_source());
            }
        }
    }
}

/// Which conflicts [`compare_offsets`] describes. That reads logs, so it takes its time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ListedConflicts {
    All,
    /// None if the operator has chosen a cluster.
    Undecided,
    /// Like `Undecided`, and without foreseen ones, because the groups are about to be moved.
    Present,
}

/// Marks the offsets to leave alone at the source. Returns the partitions in which the choice of a
/// cluster costs a group something, or will if the group reads on.
pub async fn compare_offsets(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    groups: &mut [BackfillGroup],
    listed: ListedConflicts,
) -> Result<Vec<OffsetConflict>> {
    let mut groups: Vec<_> = groups.iter_mut().filter(|group| !group.is_local()).collect();
    let reads = groups.iter().map(|group| read_offsets(context, group));
    let comparisons = Box::pin(concurrently(reads)).await?;
    Box::pin(note_offsets_before_first_backfill(context, partitions, &comparisons)).await?;

    let before: Vec<_> = groups.iter().map(|group| BackfillGroup::clone(group)).collect();
    let mut all: Vec<_> = before
        .iter()
        .zip(&comparisons)
        .map(|(group, comparison)| {
            partitions
                .iter()
                .filter_map(|partition| comparison.compare(group, partition))
                .collect::<Vec<_>>()
        })
        .collect();
    Box::pin(find_conflicts(context, partitions, all.iter_mut().flatten())).await?;
    let preferred = context.options.preferred_offsets;
    for ((group, comparison), compared) in groups.iter_mut().zip(&comparisons).zip(&all) {
        let cluster =
            |compared: &Compared<'_>| compared.finding.cluster(compared.is_conflict, preferred);
        if group.obstacle == Some(Obstacle::StaysAtSource) {
            // A missing offset is no reason to move the group. The offset may just have
            // expired, in a topic that the group no longer reads.
            if !compared.iter().any(|compared| must_leave_source(compared, cluster(compared))) {
                continue;
            }
            group.obstacle =
                (!group.reads_other_topics_at_source).then_some(Obstacle::MembersAtSource);
        }
        group.compared_with.clone_from(&comparison.at_source);
        comparison.note_missing(group, partitions);
        for compared in compared {
            apply(group, compared, cluster(compared));
        }
    }

    if listed != ListedConflicts::All && preferred.is_some() {
        return Ok(Vec::new());
    }
    // The plan that leaves a transaction out must say what that costs its groups.
    let on_both = all.iter().flatten().filter(|compared| {
        compared.is_conflict
            || (compared.finding == GroupFinding::MustRepeat
                && preferred == Some(BackfillCluster::Source))
    });
    let descriptions =
        on_both.map(|compared| conflicts::describe(compared.partition, &compared.pair));
    let mut found = Box::pin(concurrently(descriptions)).await?;
    if listed != ListedConflicts::Present && context.options.moves_running_groups {
        let foreseen = before.iter().zip(&comparisons);
        let foreseen = foreseen.flat_map(|(group, offsets)| offsets.foresee(group, partitions));
        Box::pin(add_foreseen(context, partitions, foreseen.collect(), &mut found)).await?;
    }
    Ok(found)
}

/// Adds the conflicts among the `foreseen` offsets, so that each group has at most one in a
/// partition. Asking about them only once they arise would lengthen the applications' pause.
async fn add_foreseen(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    mut foreseen: Vec<Compared<'_>>,
    found: &mut Vec<OffsetConflict>,
) -> Result<()> {
    Box::pin(find_conflicts(context, partitions, foreseen.iter_mut())).await?;
    let mut known: BTreeSet<_> = found
        .iter()
        .map(|conflict| (conflict.group.clone(), conflict.partition.clone()))
        .collect();
    foreseen.retain(|Compared { partition, pair, is_conflict, .. }| {
        *is_conflict && known.insert((pair.group.to_owned(), partition.id.clone()))
    });

    let descriptions =
        foreseen.iter().map(|compared| conflicts::describe(compared.partition, &compared.pair));
    for conflict in Box::pin(concurrently(descriptions)).await? {
        found.push(OffsetConflict { is_foreseen: true, ..conflict });
    }
    found.sort_by(|a, b| a.group.cmp(&b.group));
    Ok(())
}

/// Among the offsets that have moved on both clusters, marks those that need the operator's
/// choice. Without a failover, there are none.
async fn find_conflicts<'c, 'p: 'c>(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    all: impl Iterator<Item = &'c mut Compared<'p>>,
) -> Result<()> {
    let moved = all.filter(|compared| {
        compared.finding == GroupFinding::MovedOnBoth
            && compared.partition.failover.time_ms.is_some()
    });
    let moved: Vec<_> = moved.collect();
    if moved.is_empty() {
        return Ok(());
    }
    let starts = Box::pin(context.source_starts(&topics::ids_at_source(partitions))).await?;
    let checks = moved.into_iter().map(async |compared| {
        let Compared { partition, pair, is_conflict, .. } = compared;
        let start = starts.get(&partition.id).copied().unwrap_or_default();
        if choice::may_skip_or_repeat(pair, start) {
            let cost = Box::pin(conflicts::cost_of_standby_offset(partition, pair)).await?;
            *is_conflict = cost != Cost::default();
        }
        Ok(())
    });
    concurrently(checks).await.map(drop)
}

async fn read_offsets(
    context: &BackfillContext<'_>,
    group: &BackfillGroup,
) -> Result<BothOffsets> {
    let origins = context.standby_groups.get(&group.id, &group.group_type).origins().await?;
    let at_source = context.commits_at_source(group).await?;
    let mut read_at_source = SourceOffsets::new();
    if group.is_share_group() && !at_source.is_empty() {
        let mut lags =
            context.group_at_source(group).share_lags().await.map_err(Error::at_source)?;
        lags.retain(|id, _| group.commits.contains_key(id));
        let ids: Vec<_> = lags.keys().cloned().collect();
        let ends = context.source_ends(&ids).await?;
        read_at_source.extend(lags.iter().map(|(id, lag)| (id.clone(), ends[id] - *lag)));
    }
    Ok(BothOffsets { origins, at_source, read_at_source })
}

/// Notes which of the source's offsets follow records that it has lost.
async fn note_offsets_before_first_backfill(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    comparisons: &[BothOffsets],
) -> Result<()> {
    if partitions.iter().all(|partition| partition.is_stored) {
        return Ok(());
    }
    // Applications may be running at the source, so its ends must be newer than their commits.
    let ends = context.source_ends(&topics::ids_at_source(partitions)).await?;
    for partition in partitions.iter_mut().filter(|partition| !partition.is_stored) {
        let has_lost_records = partition.source_lost_mirrored_records();
        let PartitionPair { id, checkpoint, .. } = partition;
        let (intact_end, valid_end) = if has_lost_records {
            (checkpoint.start.same_at_source(), None)
        } else {
            (checkpoint.origin, ends.get(id).copied())
        };
        let offsets = comparisons
            .iter()
            .filter_map(|comparison| source_offset_in(&comparison.at_source, id));
        for offset in offsets.filter(|offset| valid_end.is_none_or(|end| *offset > end)) {
            checkpoint.known_offsets.note_first_seen(offset, intact_end);
        }
    }
    Ok(())
}

/// Notes in a group what follows from the finding in one of its partitions.
fn apply(group: &mut BackfillGroup, compared: &Compared<'_>, cluster: BackfillCluster) {
    let Compared { partition: PartitionPair { id, checkpoint, .. }, pair, finding, .. } = compared;
    let &OffsetPair { on_standby, at_source, .. } = pair;
    if cluster == BackfillCluster::Source {
        group.left_alone.insert(id.clone());
        group.stays_before_second_copies |= checkpoint.first_stranded.is_some_and(|first| {
            first.same_at_source() < at_source && at_source <= checkpoint.origin
        });
    }
    if let GroupFinding::Forgotten(copied) = finding {
        group.forgotten.insert(id.clone(), *copied);
    }
    let may_differ = at_source != on_standby.same_at_source() || pair.origin.has_new_metadata;
    group.is_ahead_of_source |= cluster == BackfillCluster::Standby && may_differ;
}

/// Whether a group that runs at the source must leave it after all, because its offset there is
/// wrong. A restarted source lists even dead members for a while.
fn must_leave_source(compared: &Compared<'_>, cluster: BackfillCluster) -> bool {
    let Compared { partition, pair, finding, .. } = compared;
    // Once records are backfilled, a running group passes through the lost offsets.
    let is_lost =
        !partition.is_stored && partition.checkpoint.known_offsets.is_lost(pair.at_source);
    let is_behind =
        matches!(finding, GroupFinding::Forgotten(_) | GroupFinding::CommittedOnlyOnStandby);
    is_lost || (is_behind && cluster == BackfillCluster::Standby)
}
