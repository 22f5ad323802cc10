//! Decides where all groups resume on the standby once its logs are swapped for copies of the
//! source's. The record of the swap carries the result, so that a failover right after it finds
//! positions that belong to the new logs.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::group::commits::Commits;
use client::admin::group::standby::origins::StoredOffsets;
use mirror::standby::positions::{Point, Translation};
use protocol::ids::TopicPartition;

use super::search::{PendingOffsets, find_groups, group_patterns};
use super::translate::{ShiftedOffsets, translate};
use super::{BackfillGroup, Obstacle, source_offset_in};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::Result;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::options::BackfillCluster;
use crate::backfill::rules::resumption::{SwapOffsets, after_swap};
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;

/// What a swap needs to know about the groups.
#[derive(Debug)]
pub struct Positions {
    pub partitions: BTreeMap<TopicPartition, PartitionPositions>,
    /// The offsets that were translated; `None` if the groups must be moved again.
    translated: Option<GroupOffsets>,
    /// The groups that the source does not serve.
    unsupported: BTreeSet<String>,
}

/// The positions in one partition.
#[derive(Clone, Debug)]
pub struct PartitionPositions {
    pub translation: Translation,
    /// The offset that the staging log must reach before these positions are valid.
    pub required_end: SourceOffset,
}

/// The stored offsets of the standby's groups.
type GroupOffsets = BTreeMap<String, StoredOffsets>;

/// A group's offsets on both clusters.
struct GroupAtSwap<'a> {
    group: &'a BackfillGroup,
    stored: &'a StoredOffsets,
    /// The group's state after this run's phase MovingGroups.
    after_move: Option<&'a BackfillGroup>,
    /// The group's offsets at the source; empty if the mirror does not copy this group's offsets.
    at_source: Commits,
}

/// Looks up the groups' current offsets, so that little is left to read once the applications
/// have stopped.
pub async fn locate(partitions: &[PartitionPair], groups: &[BackfillGroup]) -> Result<()> {
    let lookups = partitions.iter().map(async |partition| {
        // A group that has caught up for now may still stop in front of its last records.
        let last_record =
            (partition.checkpoint.after_last_on_standby - 1).max(StandbyOffset::ZERO);
        let offsets = groups.iter().filter_map(|group| group.offset_in(&partition.id));
        let offsets = offsets.map(|offset| offset.min(last_record)).collect();
        let translated = translate(partition, offsets, ShiftedOffsets::LookUp).await;
        translated.map(drop).map_err(|error| error.in_partition(&partition.id))
    });
    concurrently(lookups).await.map(drop)
}

/// Finds the groups' positions in all partitions. `moved` has the groups as their move has left
/// them. It reads the logs, so it must run before the topics are sealed.
pub async fn find(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    moved: &[BackfillGroup],
) -> Result<Positions> {
    let ids = topics::ids(partitions);
    // These are read first, so that the check after the seal notices any later commit.
    let stored = Box::pin(stored_offsets(context, &ids.iter().collect(), |_| true)).await?;
    let groups = Box::pin(find_groups(context, partitions, PendingOffsets::Await)).await?;
    let readers = Box::pin(readers(context, &groups, moved, &stored)).await?;
    let source_ends = context.source_ends(&ids).await?;
    let preferred = context.options.preferred_offsets;
    let translations = partitions.iter().map(async |partition| {
        let translation =
            translation(partition, &readers, source_ends[&partition.id], preferred).await;
        translation.map_err(|error| error.in_partition(&partition.id))
    });
    let translations = Box::pin(concurrently(translations)).await?;
    // A group that has gone on at the source may have written its results to any partition.
    let has_gone_on = translations.iter().any(|(_, has_gone_on)| *has_gone_on);
    let positions = ids.iter().zip(translations).map(|(id, (translation, _))| {
        let results_end = if has_gone_on { source_ends[id] } else { SourceOffset::ZERO };
        let required_end = SourceOffset::new(translation.highest_offset()).max(results_end);
        (id.clone(), PartitionPositions { translation, required_end })
    });
    let unsupported = groups.iter().filter(|group| group.obstacle == Some(Obstacle::Unsupported));
    let is_moved = readers.iter().all(|reader| reader.is_moved(partitions));
    Ok(Positions {
        partitions: positions.collect(),
        unsupported: unsupported.map(|group| group.id.clone()).collect(),
        translated: is_moved.then_some(stored),
    })
}

/// Whether no group has committed since its move. It works while the topics are sealed, and
/// without the source. Groups that cannot move are ignored, because they need not stop.
pub async fn are_current(context: &BackfillContext<'_>, positions: &Positions) -> Result<bool> {
    let Some(before) = &positions.translated else { return Ok(false) };
    let patterns = group_patterns(&context.standby, &context.options.mirror).await?;
    let can_move = |id: &str| patterns.matches(id) && !positions.unsupported.contains(id);
    let ids = positions.partitions.keys().collect();
    let now = Box::pin(stored_offsets(context, &ids, can_move)).await?;
    Ok(now.iter().all(|(id, offsets)| before.get(id) == Some(offsets)))
}

async fn stored_offsets(
    context: &BackfillContext<'_>,
    ids: &BTreeSet<&TopicPartition>,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<GroupOffsets> {
    let mut listings = context.standby.groups().await?;
    listings.retain(|listing| is_wanted(&listing.id));
    let reads = listings.into_iter().map(async |listing| {
        let group = context.standby_groups.get(&listing.id, &listing.group_type);
        let mut stored = group.stored_offsets().await?;
        stored.retain(|id, stored| ids.contains(id) && stored.offset >= 0);
        Ok((!stored.is_empty()).then_some((listing.id, stored)))
    });
    Ok(concurrently(reads).await?.into_iter().flatten().collect())
}

async fn readers<'a>(
    context: &BackfillContext<'_>,
    groups: &'a [BackfillGroup],
    moved: &'a [BackfillGroup],
    stored: &'a GroupOffsets,
) -> Result<Vec<GroupAtSwap<'a>>> {
    let after_move: BTreeMap<_, _> = moved.iter().map(|group| (&group.id, group)).collect();
    let readers = groups.iter().map(async |group| {
        let Some(stored) = stored.get(&group.id) else { return Ok(None) };
        let after_move = after_move.get(&group.id).copied();
        let at_source = if group.is_local() {
            Commits::new()
        } else {
            context.commits_at_source(group).await?
        };
        Ok(Some(GroupAtSwap { group, stored, after_move, at_source }))
    });
    Ok(concurrently(readers).await?.into_iter().flatten().collect())
}

/// The translation of a partition, and whether any group is further at the source than on the
/// standby.
async fn translation(
    partition: &PartitionPair,
    readers: &[GroupAtSwap<'_>],
    source_end: SourceOffset,
    preferred: Option<BackfillCluster>,
) -> Result<(Translation, bool)> {
    let PartitionPair { id, checkpoint, .. } = partition;
    let commits = readers.iter().filter_map(|reader| reader.group.offset_in(id));
    // The ends are translated too, because a group that keeps running will probably commit one
    // of them next.
    let ends = [checkpoint.after_last_on_standby, checkpoint.next];
    let offsets = commits.chain(ends).collect();
    let translated = translate(partition, offsets, ShiftedOffsets::LookUp).await?;
    // The staging log keeps the records that the source deletes.
    let in_staging_log = |old: StandbyOffset| translated[&old].offset - translated[&old].deleted;
    let mut groups = Vec::new();
    let mut has_gone_on = false;
    for reader in readers {
        if let Some((offset, stored)) = reader.group.offset_in(id).zip(reader.stored.get(id)) {
            let offsets = SwapOffsets {
                group: &reader.group.id,
                on_standby: StandbyOffset::new(stored.offset),
                origin: stored.origin,
                translated: in_staging_log(offset),
                moved: reader.after_move.and_then(|group| source_offset_in(&group.moved, id)),
                at_source: source_offset_in(&reader.at_source, id),
                source_end,
            };
            // An earlier run may have made this choice.
            let repeats = checkpoint.repeating_groups.contains(offsets.group);
            let preferred = repeats.then_some(BackfillCluster::Source).or(preferred);
            let new = after_swap(&offsets, &checkpoint.known_offsets, preferred);
            has_gone_on |= new > offsets.translated;
            groups.push((reader.group.id.as_str(), Point { old: stored.offset, new: new.get() }));
        }
    }
    // A retried record can have another offset at the source, even between equal ones.
    let equal_end =
        if checkpoint.retried.is_empty() { checkpoint.equal_end } else { checkpoint.start };
    let points =
        translated.keys().map(|&old| Point { old: old.get(), new: in_staging_log(old).get() });
    Ok((Translation::new(equal_end.get(), points, groups), has_gone_on))
}

impl GroupAtSwap<'_> {
    /// Whether MovingGroups has dealt with the group's current offsets in these partitions, and
    /// the source still has the result.
    fn is_moved(&self, partitions: &[PartitionPair]) -> bool {
        let movable =
            self.after_move.filter(|group| group.obstacle.is_none() || group.is_left_out());
        self.group.is_left_out()
            || partitions.iter().all(|PartitionPair { id, .. }| {
                !movable.is_some_and(|group| group.is_move_lost(id, &self.at_source))
                    && self.group.commits.get(id)
                        == movable.and_then(|group| group.commits.get(id))
                    && self.group.metadata.get(id)
                        == movable.and_then(|group| group.metadata.get(id))
            })
    }
}
