//! Finds out whether the application of a completed transaction has since worked at the source.
//!
//! Either its producer has committed other records there, or its group has moved on from where the
//! transaction began. Offsets show that even if the application has another transactional id now,
//! or went to the source before the failover.

use std::collections::{BTreeMap, BTreeSet};

use operations::export::lost::LostRecords;
use operations::export::sink::Discard;
use operations::rows::PartitionRow;
use protocol::batch::BatchHeader;
use protocol::ids::{ProducerEpoch, TopicPartition};

use super::has_outcome;
use super::history::{Advance, GroupHistory};
use crate::backfill::comparison::completed::CompletedOutcome;
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::Result;
use crate::backfill::groups::conflicts::ReadingGroup;
use crate::backfill::groups::search::{PendingOffsets, find_groups};
use crate::backfill::offsets::{SourceOffset, untyped};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::tail::Tail;
use crate::backfill::topics::partition::PartitionPair;
use crate::usage::completed_commits;

/// Readers with their committed offsets, if they have any.
type ReaderOffsets = BTreeMap<ReadingGroup, Option<i64>>;

/// What is known about the applications of the completed transactions.
#[derive(Default)]
pub struct Findings {
    pub by_producer: BTreeMap<i64, Evidence>,
    /// The source's offsets of the readers that have committed through the forwarding standby.
    pub at_source: ReaderOffsets,
    /// The stopped topics that are not in this run, but may share a transaction with one that is.
    pub missing_topics: BTreeSet<String>,
}

/// What is known about the application of one transaction.
pub struct Evidence {
    pub has_worked_at_source: bool,
    /// The readers for which the transaction has committed.
    pub readers: BTreeSet<ReadingGroup>,
    /// Whether all its readers are known, and no other run decides about any of its topics.
    pub is_whole: bool,
}

/// Finds the evidence for the completed transaction of each of the `producers`.
pub async fn find(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    producers: &BTreeMap<i64, ProducerEpoch>,
) -> Result<Findings> {
    let selected: BTreeSet<_> =
        partitions.iter().map(|partition| partition.topic.name()).collect();
    let mut rows =
        context.standby.retry(|| context.admin.describe(Some(&context.options.mirror))).await?;
    rows.retain(|row| !selected.contains(row.topic.as_str()));
    let unselected: BTreeSet<_> = rows.iter().map(|row| row.topic.clone()).collect();
    rows.retain(PartitionRow::has_left_source);
    let mut topics = Box::pin(completed_commits(context.admin, &rows)).await?;
    topics.retain(|&producer, _| !has_outcome(partitions, producer, CompletedOutcome::Committed));
    if producers.is_empty() && topics.is_empty() {
        return Ok(Findings::default());
    }
    let failovers = partitions.iter().filter_map(|partition| partition.failover.time_ms);
    let failover_ms = failovers.min().unwrap_or(0);
    let at_source = Box::pin(forwarded_readers(context, partitions)).await?;
    let mut history = Box::pin(GroupHistory::read(context, producers, failover_ms)).await?;
    let is_unselected = |id: &TopicPartition| unselected.contains(id.topic.as_str());
    history.untraced.retain(|reader| at_source.contains_key(reader) || is_unselected(&reader.1));

    for &producer in producers.keys() {
        topics.entry(producer).or_default();
    }
    let mut missing_topics = BTreeSet::new();
    for (producer, topics) in &mut topics {
        topics.extend(history.input_topics.remove(producer).unwrap_or_default());
        topics.extend(history.untraced.iter().map(|(_, id)| id.topic.to_string()));
        if producers.contains_key(producer) || selected.iter().any(|name| topics.contains(*name)) {
            let stopped = rows.iter().map(|row| &row.topic);
            missing_topics.extend(stopped.filter(|name| topics.contains(*name)).cloned());
        }
    }

    let working = Box::pin(working_producers(partitions, &history, &at_source)).await?;
    let by_producer = producers.keys().map(|producer| {
        let readers = history.advances.remove(producer).unwrap_or_default().into_keys().collect();
        let is_whole = history.untraced.is_empty()
            && topics[producer].is_disjoint(&unselected)
            && !may_have_been_moved(partitions, &readers);
        let evidence =
            Evidence { has_worked_at_source: working.contains(producer), readers, is_whole };
        (*producer, evidence)
    });
    Ok(Findings { by_producer: by_producer.collect(), at_source, missing_topics })
}

/// The producers whose applications have worked at the source, or may have.
async fn working_producers(
    partitions: &[PartitionPair],
    history: &GroupHistory,
    at_source: &ReaderOffsets,
) -> Result<BTreeSet<i64>> {
    let written = partitions.iter().filter(|partition| partition.checkpoint.has_exported());
    let scans = written
        .map(|partition| despite_deletions(async move || active_producers(partition).await));
    let mut working: BTreeSet<_> = concurrently(scans).await?.into_iter().flatten().collect();
    for (&producer, advances) in &history.advances {
        let is_committed = has_commit_marker(partitions, producer).await?;
        for (reader, &Advance { before, after }) in advances {
            let Some(&Some(offset)) = at_source.get(reader) else { continue };
            if Some(offset) <= before || !is_from_client(partitions, reader, offset) {
                continue;
            }
            // A repetition can end at the same offset as the transaction itself.
            let is_own_offset = is_committed && offset == after;
            if !is_own_offset {
                working.insert(producer);
            }
        }
    }
    Ok(working)
}

/// Whether a marker shows that the source has committed a transaction whose records it has
/// removed. The markers follow the divergence, and the comparison has reported any abort there.
async fn has_commit_marker(partitions: &[PartitionPair], producer: i64) -> Result<bool> {
    if has_outcome(partitions, producer, CompletedOutcome::Aborted) {
        return Ok(false);
    }
    for PartitionPair { source, checkpoint, completed, is_frozen, .. } in partitions {
        let divergence = checkpoint.start.same_at_source();
        let were_markers_compared =
            !is_frozen && checkpoint.restored_from.is_none() && divergence < checkpoint.origin;
        if completed.contains_key(&producer)
            && were_markers_compared
            && source.start().await? <= divergence
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether an earlier run has moved groups in a partition of these readers.
fn may_have_been_moved(partitions: &[PartitionPair], readers: &BTreeSet<ReadingGroup>) -> bool {
    partitions.iter().any(|PartitionPair { id, checkpoint, .. }| {
        checkpoint.known_offsets.has_moved_any() && readers.iter().any(|(_, input)| input == id)
    })
}

/// Whether no earlier run has committed this offset at the source.
fn is_from_client(partitions: &[PartitionPair], (group, id): &ReadingGroup, offset: i64) -> bool {
    let mut inputs = partitions.iter().filter(|partition| partition.id == *id);
    !inputs.any(|input| input.checkpoint.known_offsets.has_moved(group, SourceOffset::new(offset)))
}

/// The producers of the committed transactions among the records that only the source has.
async fn active_producers(partition: &PartitionPair) -> Result<BTreeSet<i64>> {
    let PartitionPair { source, checkpoint, .. } = partition;
    let offsets = untyped(checkpoint.start.same_at_source()..checkpoint.exported_end);
    let tail = Tail::open(&source.topic, source.index, offsets.clone()).await?;
    let mut producers = BTreeSet::new();
    let note_producer = |outcomes: &LostRecords, batch: &BatchHeader| {
        if batch.is_transactional()
            && outcomes.is_committed(batch)
            && offsets.contains(&batch.base_offset.0)
        {
            producers.insert(batch.producer_id.0);
        }
        false
    };
    tail.save(note_producer, &mut Discard).await?;
    Ok(producers)
}

/// The readers that have committed through the forwarding standby, with the source's offsets.
async fn forwarded_readers(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<ReaderOffsets> {
    let groups = find_groups(context, partitions, PendingOffsets::Ignore).await?;
    let reads = groups.iter().filter(|group| !group.is_local()).map(async |group| {
        let mut origins =
            context.standby_groups.get(&group.id, &group.group_type).origins().await?;
        origins.retain(|id, origin| origin.is_forwarded && group.commits.contains_key(id));
        let commits = context.commits_at_source(group).await?;
        Ok(origins
            .into_keys()
            .map(|id| {
                let offset = commits.get(&id).map(|commit| commit.offset);
                ((group.id.clone(), id), offset)
            })
            .collect::<Vec<_>>())
    });
    Ok(concurrently(reads).await?.into_iter().flatten().collect())
}
