//! Plans the restoration of a whole log, to a partition of the source that has none of it. Also
//! finds what keeps lost records from being restored.

use std::collections::BTreeSet;

use client::admin::offsets::topic_names;

use crate::backfill::checkpoint::rewind::Fingerprint;
use crate::backfill::checkpoint::{Fillers, Shift};
use crate::backfill::error::Result;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::padding::{self, SourceContent};
use crate::backfill::records::steps;
use crate::backfill::topics::partition::{PartitionPair, RestorationObstacle};
use crate::backfill::{Blocker, Permission};

/// Whether the padding must be planned again: it is unfinished, or the standby's log now begins
/// later.
pub async fn must_begin_again(
    partition: &PartitionPair,
    source_end: SourceOffset,
) -> Result<bool> {
    let checkpoint = &partition.checkpoint;
    Ok(checkpoint.pending_padding.is_some()
        || (checkpoint.has_sent_only_padding()
            && checkpoint.source_end == source_end
            && checkpoint.next < partition.standby.start().await?))
}

/// Gives the partition a checkpoint that restores its whole log, and returns true. Returns false
/// instead if the source's log, as it was `seen`, can be compared with the standby's. Even a topic
/// that has kept its id may have lost all records, together with the brokers' disks.
pub async fn begin(partition: &mut PartitionPair, seen: Fingerprint) -> Result<bool> {
    let topic = &partition.topic;
    if !topic.is_lost
        && seen.end > SourceOffset::ZERO
        && partition.checkpoint.restored_from.is_none()
    {
        return Ok(false);
    }
    let content = Box::pin(padding::content_below(partition, seen.end)).await?;
    let has_records = matches!(content, SourceContent::Records | SourceContent::Mixed);
    let log_start = partition.standby.start().await?;
    let needs_padding = !has_records
        && seen.end < log_start.same_at_source()
        && topic.accepts_padding()
        && topic.fillers != Fillers::Never(Shift::Requested);
    let pads = needs_padding && topic.source.may_delete_records().await?;
    let is_comparable =
        content == SourceContent::Records || (seen.end == SourceOffset::ZERO && !pads);
    if !topic.is_lost && is_comparable {
        return Ok(false);
    }
    let checkpoint = &mut partition.checkpoint;
    checkpoint.restart(StandbyOffset::ZERO, seen);
    checkpoint.restore_from(log_start);
    if !topic.is_lost {
        checkpoint.expired = (log_start - partition.mirrored_end).max(0);
    }
    if has_records {
        partition.obstacle = Some(RestorationObstacle::OtherRecords);
        return Ok(true);
    }
    checkpoint.source_end = seen.end;
    if pads {
        checkpoint.pending_padding = Some(log_start.same_at_source());
        partition.totals.padding = log_start.same_at_source() - seen.end;
    } else if content == SourceContent::Padding {
        // Delete the padding that an earlier run has left, and write none.
        checkpoint.pending_padding = Some(seen.end);
    }
    // The offsets of a topic that the source never had may shift, as after any other deletion.
    if needs_padding && !pads && partition.mirrored_end > StandbyOffset::ZERO {
        partition.obstacle = Some(RestorationObstacle::DeletionDenied);
    }
    Ok(true)
}

/// Applications have written newer records to the source. Returns why that prevents restoring the
/// lost records, if there are any to restore.
pub async fn obstacle_of_newer_records(
    partition: &PartitionPair,
) -> Result<Option<RestorationObstacle>> {
    let topic = &partition.topic;
    let lacks_history = (topic.is_lost || partition.is_frozen)
        && (!partition.stranded.is_empty()
            || Box::pin(steps::has_records(partition, partition.mirrored_end)).await?);
    let obstacle = if topic.is_lost {
        RestorationObstacle::OtherRecords
    } else if topic.is_compacted_anywhere() {
        RestorationObstacle::NewerValues
    } else {
        RestorationObstacle::NewerRecords
    };
    Ok(lacks_history.then_some(obstacle))
}

/// The refusals for the obstacles that the comparison has found.
pub fn blockers(partitions: &[PartitionPair], is_forced: bool) -> Vec<Blocker> {
    let obstacles: BTreeSet<_> =
        partitions.iter().filter_map(|partition| partition.obstacle).collect();
    let blockers = obstacles.into_iter().filter_map(|obstacle| {
        let affected = partitions.iter().filter(|partition| partition.obstacle == Some(obstacle));
        let topics = topic_names(affected.map(|partition| &partition.id));
        Some(match obstacle {
            RestorationObstacle::OtherRecords => Blocker::TopicNamesTaken { topics },
            RestorationObstacle::NewerRecords | RestorationObstacle::SkippedCommits
                if is_forced =>
            {
                return None;
            }
            RestorationObstacle::SkippedCommits => Blocker::RestoreSkippedCommits { topics },
            RestorationObstacle::NewerRecords => Blocker::LostRecordsOvertaken { topics },
            RestorationObstacle::NewerValues => Blocker::LostValuesOvertaken { topics },
            RestorationObstacle::DeletionDenied => {
                Blocker::MissingPermission { permission: Permission::DeletePadding, names: topics }
            }
        })
    });
    blockers.collect()
}
