//! Makes one pass over all partitions, up to the offsets that are committed when it begins.

use client::admin::offsets::OffsetSpec;
use client::topic::Isolation;
use futures_util::FutureExt;

use super::meter::Meter;
use super::steps;
use super::writer::BackfillWriter;
use crate::applications::SCHEMAS_TOPIC;
use crate::backfill::comparison::scan::reconcile;
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::ProgressStep;
use crate::backfill::offsets::StandbyOffsets;
use crate::backfill::padding::pad;
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;
use crate::backfill::{Backfill, Blocker};

/// Backfills what is committed now. Returns whether there was anything.
pub async fn make_pass(backfill: &mut Backfill<'_>) -> Result<bool> {
    let Backfill { context, partitions, staying_topics, .. } = backfill;
    // The source may have lost the padding too.
    Box::pin(pad(context, partitions)).await?;
    let ends = committed_ends(context, partitions).await?;
    check_standby_logs(partitions, |partition| ends[&partition.id] < partition.checkpoint.next)
        .await?;
    let backlog = backlog(partitions, &ends);
    if backlog > 0 {
        if !context.options.is_forced {
            Box::pin(check_schemas(partitions, &ends)).await?;
        }
        // Records can be positions too, as in Kafka Connect's topic of offsets.
        Box::pin(staying_topics.check(context, partitions)).await?;
    }
    let _step = context.events.begin(ProgressStep::Backfilling);
    let meter = &Meter::new(context.events, backlog, context.options.rate_mb);
    let store = &context.store;
    let due = partitions.iter_mut().filter(|partition| partition.is_due(ends[&partition.id]));
    let backfills = due.map(async |partition| {
        let end = ends[&partition.id];
        let backfilled = BackfillWriter { partition, store, meter }.backfill(end).await;
        backfilled.map_err(|error| error.in_partition(&partition.id))?;
        store.save_one(partition).await
    });
    finish_despite_losses(backfills).await?;
    check_for_other_writers(context, partitions).await?;
    Ok(backlog > 0)
}

/// Refuses a pass up to `ends` that would add schemas to the source's own. They may have been
/// registered after the plan was made.
async fn check_schemas(partitions: &[PartitionPair], ends: &StandbyOffsets) -> Result<()> {
    for partition in partitions {
        if partition.id.topic.as_str() == SCHEMAS_TOPIC
            && partition.checkpoint.has_exported()
            && steps::has_records(partition, ends[&partition.id]).await?
        {
            return Err(Error::Refused(vec![Blocker::ConflictingSchemas]));
        }
    }
    Ok(())
}

/// Counts what a pass would backfill now.
pub async fn count_all(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
) -> Result<()> {
    for partition in &mut *partitions {
        partition.checkpoint.finish_padding();
    }
    let ends = committed_ends(context, partitions).await?;
    let _step = context.events.begin(ProgressStep::Counting);
    let meter = &Meter::new(context.events, backlog(partitions, &ends), None);
    let due = partitions.iter_mut().filter(|partition| partition.is_due(ends[&partition.id]));
    let counts = due.map(async |partition| {
        let end = ends[&partition.id];
        let counted = despite_deletions(async || steps::count(partition, end, meter).await).await;
        counted.map_err(|error| error.in_partition(&partition.id))
    });
    concurrently(counts).await?;
    Ok(())
}

/// Notices another writer or a loss at the source, even where there was nothing to backfill.
async fn check_for_other_writers(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
) -> Result<()> {
    let ends = context.source_ends(&topics::ids(partitions)).await?;
    let store = &context.store;
    let changed = partitions
        .iter_mut()
        .filter(|partition| ends[&partition.id] != partition.checkpoint.source_end);
    let checks = changed.map(async |partition| {
        // If the writer is a run that has taken over, this fails and says so.
        store.save_one(partition).await?;
        reconcile(partition).await.map_err(|error| error.in_partition(&partition.id))
    });
    finish_despite_losses(checks).await
}

/// Fails if one of the `selected` partitions has lost records on the standby that a run has
/// read. Other records may have their offsets now, and would never be backfilled.
pub async fn check_standby_logs(
    partitions: &[PartitionPair],
    selected: impl Fn(&PartitionPair) -> bool,
) -> Result<()> {
    let partitions = partitions.iter().filter(|partition| selected(partition));
    let checks = partitions.map(async |partition| {
        let Some(read) = partition.checkpoint.read else { return Ok(()) };
        if partition.standby.has_kept(read).await? {
            return Ok(());
        }
        Err(Error::StandbyLostRecords.in_partition(&partition.id))
    });
    concurrently(checks).await?;
    Ok(())
}

async fn committed_ends(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<StandbyOffsets> {
    let stable = OffsetSpec::Latest(Isolation::Committed);
    let ends = context.standby_offsets(partitions, stable).await?;
    Ok(partitions
        .iter()
        .map(|partition| (partition.id.clone(), partition.copy_end(ends[&partition.id])))
        .collect())
}

fn backlog(partitions: &[PartitionPair], ends: &StandbyOffsets) -> i64 {
    partitions.iter().map(|partition| partition.backlog(ends[&partition.id])).sum()
}

/// Like [`concurrently`], but a loss at the source cancels no other task. The run goes on after a
/// loss, so it must not forget writes and checkpoints that are in flight.
async fn finish_despite_losses(
    tasks: impl Iterator<Item = impl Future<Output = Result<()>>>,
) -> Result<()> {
    let tasks = tasks.map(|task| {
        task.map(|result| match result {
            Err(error) if !error.is_loss_at_source() => Err(error),
            result => Ok(result),
        })
    });
    concurrently(tasks).await?.into_iter().collect()
}
