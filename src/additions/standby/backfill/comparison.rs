//! Compares the two clusters before anything is backfilled, and again after a loss at the source.
//! The comparison changes neither of them. `transactions` also aborts the source's hanging ones.

pub(super) mod completed;
mod divergence;
pub(super) mod outcomes;
pub(super) mod restoration;
pub(super) mod retried;
pub(super) mod scan;
pub(super) mod stranded;
pub(crate) mod transactions;

use std::rc::Rc;

use client::admin::acls::AclOperation;
use client::admin::transactions::hanging::OpenTransaction;
use client::topic::Isolation;
use operations::export::lost::LostRecords;
use operations::export::sink::Discard;
use protocol::ids::TopicPartition;

use self::retried::RetrySearch;
use self::scan::SourceScan;
use self::stranded::SpanningTransactions;
use self::transactions::{SourceEnds, missing_permission_to_abort};
use super::checkpoint::Checkpoint;
use super::concurrency::{COMPARISONS_MAX, concurrently_up_to};
use super::context::BackfillContext;
use super::error::Result;
use super::event::ProgressStep;
use super::exports;
use super::groups::search::denied_groups;
use super::losses;
use super::rereading::despite_deletions;
use super::topics::partition::{PartitionPair, RestorationObstacle};
use super::topics::{self, frozen};
use super::{Backfill, Blocker, Permission};
use crate::backfill::offsets::{SourceOffset, StandbyOffset, untyped};

/// The result of comparing the logs: the records to export, where to backfill from, and blockers.
pub struct LogComparison {
    /// How far the source's logs were read.
    pub ends: SourceEnds,
    pub records_to_export: u64,
    /// A partition of the source in which a transaction is still open.
    pub open_transaction: Option<TopicPartition>,
    blockers: Vec<Blocker>,
    /// For each partition in order, its checkpoint once the records are exported.
    checkpoints: Vec<Checkpoint>,
}

impl LogComparison {
    /// Compares the logs up to the source's `ends`. Hanging transactions count as aborted.
    pub async fn make(backfill: &mut Backfill<'_>, ends: SourceEnds) -> Result<LogComparison> {
        let Backfill { context, partitions, staying_topics, .. } = backfill;
        let mut blockers: Vec<_> =
            missing_permission_to_abort(partitions, &ends.hanging).await?.into_iter().collect();
        blockers.extend(Box::pin(missing_permissions(context, partitions)).await?);
        let step = context.events.begin(ProgressStep::ReadingSource);
        Box::pin(compare_logs(context, partitions, &ends)).await?;
        let scans = partitions.iter_mut().map(async |partition| {
            let scanned = despite_deletions(async || scan_partition(partition, &ends).await).await;
            scanned.map_err(|error| error.in_partition(&partition.id))
        });
        let scans = concurrently_up_to(COMPARISONS_MAX, scans).await?;
        drop(step);
        blockers.extend(Box::pin(staying_topics.blocker(context, partitions)).await?);
        blockers.extend(restoration::blockers(partitions, context.options.is_forced));
        Ok(LogComparison {
            records_to_export: scans.iter().map(|scan| scan.foreign_records).sum(),
            open_transaction: ends.open_transaction(),
            ends,
            blockers,
            checkpoints: scans.into_iter().map(|scan| scan.checkpoint).collect(),
        })
    }

    /// The reasons why the run may not go on.
    pub fn refusals(&self) -> Vec<Blocker> {
        let mut refusals = self.blockers.clone();
        refusals.extend(self.open_transaction.iter().map(|id| Blocker::OpenTransaction {
            topic: id.topic.to_string(),
            partition: id.partition.0,
        }));
        refusals
    }

    /// Advances the checkpoints in memory. They must not be stored before the export is complete.
    pub fn apply_to(self, partitions: &mut [PartitionPair]) {
        for (partition, checkpoint) in partitions.iter_mut().zip(self.checkpoints) {
            partition.checkpoint = checkpoint;
        }
    }
}

/// Gives each partition a checkpoint that counts only what the source has now. Also finds the
/// transactions that span the divergence, and the writes that both clusters have stored.
pub async fn compare_logs(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    ends: &SourceEnds,
) -> Result<()> {
    let forwards_transactions = context.forwards_transactions;
    let searches = partitions.iter_mut().map(async |partition| {
        let id = partition.id.clone();
        let source_end = ends.offsets[&partition.id];
        let before = (partition.checkpoint.clone(), partition.totals);
        let compare = async || {
            (partition.checkpoint, partition.totals) = before.clone();
            Box::pin(find_divergence(partition, source_end, forwards_transactions)).await?;
            Box::pin(compare_tails(partition, &ends.hanging)).await
        };
        despite_deletions(compare).await.map_err(|error| error.in_partition(&id))
    });
    concurrently_up_to(COMPARISONS_MAX, searches).await?;
    Ok(())
}

/// Checks the permissions whose lack would otherwise show only in the middle of the run.
async fn missing_permissions(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<Blocker>> {
    let grown = topics::of(partitions).filter(|topic| topic.has_grown());
    let grown: Vec<_> = grown.map(|topic| topic.name().to_owned()).collect();
    let existing = topics::of(partitions).filter(|topic| !topic.is_missing());
    let existing: Vec<_> = existing.map(|topic| topic.name().to_owned()).collect();
    let (unwritable, unalterable, denied_groups) = tokio::join!(
        Box::pin(context.source.denied_topics(&existing, AclOperation::Write)),
        Box::pin(context.source.denied_topics(&grown, AclOperation::Alter)),
        Box::pin(denied_groups(context, partitions))
    );
    let mut refusals = Vec::new();
    let mut refuse = |permission, names: Vec<String>| {
        if !names.is_empty() {
            refusals.push(Blocker::MissingPermission { permission, names });
        }
    };
    refuse(Permission::WriteTopics, unwritable?);
    refuse(Permission::AddPartitions, unalterable?);
    refuse(Permission::CommitOffsets, denied_groups?);
    Ok(refusals)
}

async fn find_divergence(
    partition: &mut PartitionPair,
    source_end: SourceOffset,
    forwards_transactions: bool,
) -> Result<()> {
    // This comes first, so that a later check notices a loss during the comparison.
    let seen = losses::fingerprint(partition, source_end).await?;
    partition.obstacle = None;
    if !partition.checkpoint.is_new()
        && !Box::pin(restoration::must_begin_again(partition, source_end)).await?
    {
        partition.spanning = SpanningTransactions::find(partition, forwards_transactions).await?;
        if Box::pin(losses::keep_or_rewind(partition, seen)).await? {
            partition.checkpoint.last_seen = seen;
            return Ok(());
        }
    }
    if !Box::pin(restoration::begin(partition, seen)).await? {
        let start = Box::pin(divergence::find(partition, source_end)).await?;
        partition.checkpoint.restart(start, seen);
    }
    partition.spanning = SpanningTransactions::find(partition, forwards_transactions).await?;
    if partition.spanning.has_deleted_records {
        // The number of deleted records is unknown, but it is at least one.
        partition.checkpoint.expired = 1;
    }
    Ok(())
}

/// Compares what the source had beyond the divergence before the backfill with the standby's log.
async fn compare_tails(partition: &mut PartitionPair, hanging: &[OpenTransaction]) -> Result<()> {
    let tail = partition.checkpoint.start.same_at_source()..partition.checkpoint.origin;
    partition.retries = RetrySearch::new(partition.checkpoint.start, &partition.topic);
    partition.disagreements.clear();
    // The logs can disagree only if they share a prefix, and have diverged after it.
    let is_only_behind = partition.is_frozen && !partition.source_lost_mirrored_records();
    if is_only_behind || partition.checkpoint.restored_from.is_some() {
        return Ok(());
    }
    if tail.is_empty() && !hanging.iter().any(|open| open.partition == partition.id) {
        return Ok(());
    }
    let PartitionPair { source, retries, .. } = partition;
    let reading = LostRecords::find(&source.topic, source.index, untyped(tail), |batch: &_| {
        retries.add_original(batch)
    });
    let at_source = Box::pin(reading).await?;
    partition.disagreements = Box::pin(outcomes::compare(partition, &at_source, hanging)).await?;
    let end = partition.standby.end(Isolation::Uncommitted).await?;
    let slot = partition.topic.standby.read_slot();
    Box::pin(retried::search(partition, end, &slot)).await
}

/// Finds a partition's stranded records, and counts its records to export. The checkpoint in the
/// result may be stored only after the export.
async fn scan_partition(partition: &mut PartitionPair, ends: &SourceEnds) -> Result<SourceScan> {
    let source_end = ends.offsets[&partition.id];
    let mut scan = scan::scan_source(partition, source_end, &ends.hanging).await?;
    let checkpoint = &mut scan.checkpoint;
    let from = if checkpoint.is_new() { StandbyOffset::ZERO } else { partition.checkpoint.next };
    let stable_end = ends.stable.get(&partition.id).copied().unwrap_or_default();
    let stranded = Box::pin(stranded::find(partition, from, stable_end)).await?;
    if let Some(&first) = stranded.first().filter(|_| checkpoint.is_new()) {
        checkpoint.begin_with_stranded(first);
    }
    let mut deleted = 0;
    if !stranded.is_empty() {
        let source_start = partition.source.start().await?;
        deleted = stranded
            .range(checkpoint.next..)
            .filter(|run| run.same_at_source() < source_start)
            .count();
    }
    // A later comparison in the same run does not see what has been saved or copied since.
    let totals = &mut partition.totals;
    totals.stranded = totals.stranded.max(stranded.range(checkpoint.next..).count());
    totals.of_unknown_outcome = totals.of_unknown_outcome.max(deleted);
    totals.only_at_source = totals.only_at_source.max(scan.foreign_records);
    totals.is_source_in_use |=
        partition.failover.time_ms.is_some_and(|time_ms| scan.newest_foreign_ms > Some(time_ms));
    partition.stranded = Rc::new(stranded);
    partition.completed = Box::pin(completed::find(partition, stable_end)).await?;
    partition.totals.in_open_transactions =
        Box::pin(exports::save_open_transactions(partition, &mut Discard)).await?;
    if scan.foreign_records > 0 {
        checkpoint.exported_end = source_end;
        let obstacle = Box::pin(restoration::obstacle_of_newer_records(partition)).await?;
        partition.obstacle = partition.obstacle.or(obstacle);
    }
    if Box::pin(frozen::has_skipped_commits(partition, checkpoint)).await? {
        partition.obstacle.get_or_insert(RestorationObstacle::SkippedCommits);
    }
    checkpoint.unstable_tail = frozen::unstable_tail(partition);
    if scan.foreign_records > 0 || checkpoint.baseline.is_none() {
        checkpoint.baseline = Some(checkpoint.last_seen);
    }
    Ok(scan)
}
