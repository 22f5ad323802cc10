//! Plans where each group resumes at the source, and commits those offsets there.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::group::commits::{Commits, GroupCommit, PendingCommits};
use protocol::commit_metadata::CommitMove;
use protocol::ids::TopicPartition;

use super::lost_offsets::GroupsBeyondEnd;
use super::pending::wait_for_pending_offsets;
use super::search::find_groups_at_source;
use super::translate::{ShiftedOffsets, translate};
use super::{BackfillGroup, Obstacle, source_offset_in};
use crate::backfill::checkpoint::Checkpoint;
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::ProgressStep;
use crate::backfill::offsets::StandbyOffset;
use crate::backfill::rules::placement::{LogStarts, TranslatedOffset, place};
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::Blocker;

/// The data that is needed to place groups in one partition.
struct TranslatedPartition<'a> {
    checkpoint: &'a Checkpoint,
    starts: LogStarts,
    has_lost_records: bool,
    /// The translation of each offset that a group has committed on the standby.
    offsets: BTreeMap<StandbyOffset, TranslatedOffset>,
}

type Translations<'a> = BTreeMap<&'a TopicPartition, TranslatedPartition<'a>>;

/// Places the groups that will move once their members on the standby have left, and commits
/// nothing.
pub async fn preview_moves(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    groups: &mut [BackfillGroup],
) -> Result<()> {
    let groups = groups
        .iter_mut()
        .filter(|group| matches!(group.obstacle, None | Some(Obstacle::MembersOnStandby)));
    let groups: Vec<_> = groups.collect();
    let translations =
        translate_commits(context, partitions, &groups, ShiftedOffsets::Estimate).await?;
    let previews = groups.into_iter().map(async |group| {
        let theirs = context.group_at_source(group).committed().await;
        place_group(group, &theirs.map_err(Error::MoveGroup)?, &translations);
        Ok(())
    });
    concurrently(previews).await?;
    Ok(())
}

/// Places the groups that have no obstacle, and commits their offsets at the source.
pub async fn move_groups(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    groups: &mut [BackfillGroup],
    beyond_end: &GroupsBeyondEnd,
) -> Result<()> {
    let moving = groups.iter().filter(|group| group.obstacle.is_none());
    Box::pin(wait_for_pending_offsets(context, partitions, moving)).await?;
    let step = context.events.begin(ProgressStep::MovingGroups);
    let mut groups: Vec<_> = groups.iter_mut().filter(|group| group.obstacle.is_none()).collect();
    let translations =
        translate_commits(context, partitions, &groups, ShiftedOffsets::LookUp).await?;
    let has_lost_records = translations.values().any(|partition| partition.has_lost_records);
    let placing = groups.iter_mut().map(async |group| {
        let theirs = context.group_at_source(group).committed().await;
        place_group(group, &theirs.map_err(Error::MoveGroup)?, &translations);
        group.lowered_from = beyond_end.lowered_from(&group.id);
        Ok(())
    });
    concurrently(placing).await?;
    drop(step);
    // A transaction may have begun while the translation read the logs.
    let moving = groups.iter().map(|group| &**group);
    Box::pin(wait_for_pending_offsets(context, partitions, moving)).await?;
    let _step = context.events.begin(ProgressStep::MovingGroups);
    let reads = groups.iter().map(async |group| {
        let may_be_set = |id: &TopicPartition| {
            group.moves_in(id) || (has_lost_records && group.commits.contains_key(id))
        };
        let client = context.group_at_source(group);
        Ok(client
            .committed_with_metadata(PendingCommits::Await, may_be_set)
            .await
            .map_err(Error::MoveGroup)?
            .0)
    });
    let at_source = concurrently(reads).await?;
    let compared = groups.iter().zip(&at_source);
    let active = compared.filter(|(group, theirs)| has_new_commit(group, theirs, &translations));
    let active: Vec<_> = active.map(|(group, _)| group.id.clone()).collect();
    if !active.is_empty() {
        return Err(Error::Refused(vec![Blocker::GroupsCommittedAtSource { groups: active }]));
    }
    save_placements(context, partitions, &groups).await?;
    let moves = groups.into_iter().zip(&at_source);
    let moves = moves.map(|(group, theirs)| move_group(context, group, theirs, has_lost_records));
    concurrently(moves).await?;
    if partitions.iter().any(|partition| partition.topic.is_lost) {
        for partition in partitions.iter_mut().filter(|partition| partition.topic.is_lost) {
            partition.checkpoint.known_offsets.note_offsets_replaced();
        }
        context.store.save(partitions).await?;
    }
    Ok(())
}

/// Notes the groups that keep an offset at the source in front of exported records. `moved` has
/// the standby's groups, whose placements replace such offsets.
pub async fn note_staying_readers(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    moved: &[BackfillGroup],
) -> Result<()> {
    let exported: Vec<_> = partitions
        .iter()
        .filter(|partition| partition.checkpoint.has_exported() && !partition.is_frozen)
        .collect();
    if exported.is_empty() {
        return Ok(());
    }

    let placed: BTreeSet<_> = moved
        .iter()
        .flat_map(|group| group.placements.keys().map(move |id| (&group.id, id)))
        .collect();
    let mut readers = BTreeSet::new();
    for (group, theirs) in Box::pin(find_groups_at_source(context, partitions)).await?.found {
        let stays_in_front = exported.iter().any(|PartitionPair { id, checkpoint, .. }| {
            !placed.contains(&(&group.id, id))
                && source_offset_in(&theirs, id).is_some_and(|at| at < checkpoint.exported_end)
        });
        if stays_in_front {
            readers.insert(group.id);
        }
    }
    context.warnings.borrow_mut().staying_readers = readers;
    Ok(())
}

/// Whether the move would replace an offset that a client has committed since the run chose the
/// group's offsets. A late request of an earlier run does not count.
fn has_new_commit(
    group: &BackfillGroup,
    theirs: &Commits,
    translations: &Translations<'_>,
) -> bool {
    group.placements.keys().any(|id| {
        source_offset_in(theirs, id).is_some_and(|offset| {
            Some(offset) != source_offset_in(&group.compared_with, id)
                && !translations[id].checkpoint.known_offsets.has_moved(&group.id, offset)
        })
    })
}

/// Stores what this run is about to commit, so that the next run does not mistake it for the
/// commits of clients. Fails if another run has fenced this one, which must then move nothing.
async fn save_placements(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    groups: &[&mut BackfillGroup],
) -> Result<()> {
    for partition in &mut *partitions {
        let placed = groups.iter().filter_map(|group| {
            Some((group.id.as_str(), group.placements.get(&partition.id)?.offset))
        });
        partition.checkpoint.known_offsets.note_moved(placed);
    }
    context.store.save(partitions).await
}

/// Commits the placements of a group that has the offsets `theirs` at the source.
async fn move_group(
    context: &BackfillContext<'_>,
    group: &mut BackfillGroup,
    theirs: &Commits,
    has_lost_records: bool,
) -> Result<()> {
    let mut commits = Commits::new();
    for (id, placement) in &group.placements {
        let offset = placement.offset.get();
        if let Some(later) = theirs.get(id).filter(|commit| commit.offset > offset) {
            group.replaced.insert(id.clone(), *later);
        }
        // The leader epoch is left out, because the standby's epochs are higher than the
        // source's.
        commits.insert(id.clone(), GroupCommit { offset, leader_epoch: -1 });
    }
    // A source that has gone back in time can have the right offset with the leader epoch of
    // records that were backfilled since. A consumer would go back to that epoch's end.
    let mut requested = commits.clone();
    if has_lost_records {
        for (id, &GroupCommit { offset, leader_epoch }) in theirs {
            let is_same = group.commits.get(id).is_some_and(|ours| ours.offset == offset);
            if is_same && leader_epoch >= 0 {
                requested.entry(id.clone()).or_insert(GroupCommit { offset, leader_epoch: -1 });
            }
        }
    }
    context
        .commit_at_source(group, &requested, &group.placed_metadata)
        .await
        .map_err(Error::MoveGroup)?;
    group.moved = commits;
    Ok(())
}

async fn translate_commits<'p>(
    context: &BackfillContext<'_>,
    partitions: &'p [PartitionPair],
    groups: &[&mut BackfillGroup],
    shifted: ShiftedOffsets,
) -> Result<Translations<'p>> {
    let mut translations = Translations::new();
    if groups.is_empty() {
        return Ok(translations);
    }
    let searches = partitions.iter().map(async |partition| {
        let offsets = groups.iter().filter_map(|group| group.offset_in(&partition.id)).collect();
        let translated = translate(partition, offsets, shifted).await;
        translated.map_err(|error| error.in_partition(&partition.id))
    });
    let translated = concurrently(searches).await?;
    // The starts are read as late as possible, because the source's retention moves them.
    let existing = topics::ids_at_source(partitions);
    let source_starts = context.source_starts(&existing).await?;
    for (partition, offsets) in partitions.iter().zip(translated) {
        let source = source_starts.get(&partition.id).copied().unwrap_or_default();
        let starts = LogStarts { source, copy: partition.start_at_failover() };
        let checkpoint = &partition.checkpoint;
        let has_lost_records = partition.source_lost_mirrored_records()
            || checkpoint.known_offsets.has_lost_offsets();
        translations.insert(
            &partition.id,
            TranslatedPartition { checkpoint, starts, has_lost_records, offsets },
        );
    }
    Ok(translations)
}

/// Fills in the placements of a group that has the offsets `theirs` at the source.
fn place_group(group: &mut BackfillGroup, theirs: &Commits, translations: &Translations<'_>) {
    for (id, ours) in &group.commits.clone() {
        let TranslatedPartition { checkpoint, starts, has_lost_records, offsets } =
            &translations[id];
        let their_offset = source_offset_in(theirs, id);
        // A share group may have acknowledged lost records above its start offset, and would skip
        // their replacements. Setting the start offset clears that.
        let needs_reset = *has_lost_records && group.is_share_group();
        let old = StandbyOffset::new(ours.offset);
        let is_left_alone = group.left_alone.contains(id);
        let translation = if !is_left_alone {
            offsets[&old]
        } else if let Some(offset) =
            their_offset.filter(|offset| needs_reset || *offset < starts.source)
        {
            // The source's own offset must be inside its log too, or consumers reset it.
            group.left_alone.remove(id);
            group.forgotten.remove(id);
            TranslatedOffset::exact(offset)
        } else {
            // An equal offset may be committed again, to remove its leader epoch.
            let moved = offsets[&old].commit_move(checkpoint, old, old.same_at_source());
            group.place_metadata(id, moved);
            continue;
        };
        // The group has read up to a forgotten offset, even the records that the copy lacked.
        let their_offset = their_offset.map(|offset| *group.forgotten.get(id).unwrap_or(&offset));
        group.is_inexact |= !translation.is_exact;
        let placement = place(checkpoint, *starts, translation, their_offset);
        // The log's start offset was read later than its end offset, and may be the higher one.
        let log = starts.source..=checkpoint.source_end.max(starts.source);
        debug_assert!(log.contains(&placement.offset), "a group resumes inside the source's log");
        let moved = if is_left_alone {
            CommitMove::OtherRecord
        } else {
            translation.commit_move(checkpoint, old, placement.offset)
        };
        group.place_metadata(id, moved);
        group.placements.insert(id.clone(), placement);
    }
}
