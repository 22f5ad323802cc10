//! Makes one pass over all partitions, up to the offsets that are committed when it begins.

use client::admin::offsets::OffsetSpec;
use client::topic::Isolation;
use futures_util::FutureExt;

use super::meter::Meter;
use super::steps;
use super::writer::Writer;
use crate::backfill::Backfill;
use crate::backfill::concurrency::concurrently;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::ProgressStep;
use crate::backfill::offsets::StandbyOffsets;
use crate::backfill::plan::scan::reconcile;
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics::partition::Partition;

/// A run gives up if the source loses records in more passes than this in a row.
const LOSSES_MAX: usize = 3;

impl Backfill<'_> {
    /// Backfills what is committed now, and whatever the source has lost. Returns whether there
    /// was anything.
    pub(crate) async fn backfill_all(&mut self) -> Result<bool> {
        let mut losses = 0;
        loop {
            match Box::pin(self.make_pass()).await {
                Err(error) if error.is_loss_at_source() && losses < LOSSES_MAX => losses += 1,
                result => return Ok(result? || losses > 0),
            }
            Box::pin(self.recheck_source()).await?;
        }
    }

    async fn make_pass(&mut self) -> Result<bool> {
        // The source may have lost the padding too.
        Box::pin(self.pad()).await?;
        let ends = self.committed_ends().await?;
        self.check_logs_at_destination(|partition| {
            ends[&partition.id] < partition.checkpoint.next
        })
        .await?;
        let backlog = self.backlog(&ends);
        if backlog > 0 {
            Box::pin(self.check_schemas(&ends)).await?;
            // Records can be positions too, as in Kafka Connect's topic of offsets.
            Box::pin(self.check_nothing_stays_behind()).await?;
        }
        let _step = self.events.begin(ProgressStep::Backfilling);
        let meter = &Meter::new(self.events, backlog, self.options.rate_mb);
        let store = &self.store;
        let partitions = self.partitions.iter_mut();
        let due = partitions.filter(|partition| partition.is_due(ends[&partition.id]));
        let backfills = due.map(async |partition| {
            let end = ends[&partition.id];
            let backfilled = Writer { partition, store, meter }.backfill(end).await;
            backfilled.map_err(|error| error.in_partition(&partition.id))?;
            store.save_one(partition).await
        });
        finish_despite_losses(backfills).await?;
        self.check_for_other_writers().await?;
        Ok(backlog > 0)
    }

    /// Counts what a pass would backfill now.
    pub(crate) async fn count_all(&mut self) -> Result<()> {
        self.partitions.iter_mut().for_each(|partition| partition.checkpoint.finish_padding());
        let ends = self.committed_ends().await?;
        let _step = self.events.begin(ProgressStep::Counting);
        let meter = &Meter::new(self.events, self.backlog(&ends), None);
        let partitions = self.partitions.iter_mut();
        let due = partitions.filter(|partition| partition.is_due(ends[&partition.id]));
        let counts = due.map(async |partition| {
            let end = ends[&partition.id];
            let counted =
                despite_deletions(async || steps::count(partition, end, meter).await).await;
            counted.map_err(|error| error.in_partition(&partition.id))
        });
        concurrently(counts).await?;
        Ok(())
    }

    /// Notices another writer or a loss at the source, even where there was nothing to backfill.
    async fn check_for_other_writers(&mut self) -> Result<()> {
        let latest = OffsetSpec::Latest(Isolation::Uncommitted);
        let ends = self.source_log_offsets(&self.ids(), latest).await.map_err(Error::at_source)?;
        let store = &self.store;
        let partitions = self.partitions.iter_mut();
        let changed =
            partitions.filter(|partition| ends[&partition.id] != partition.checkpoint.source_end);
        let checks = changed.map(async |partition| {
            // If the writer is a run that has taken over, this fails and says so.
            store.save_one(partition).await?;
            reconcile(partition).await.map_err(|error| error.in_partition(&partition.id))
        });
        finish_despite_losses(checks).await
    }

    /// Fails if one of the `selected` partitions has lost records on the standby that a run has
    /// read. Other records may have their offsets now, and would never be backfilled.
    pub(crate) async fn check_logs_at_destination(
        &self,
        selected: impl Fn(&Partition) -> bool,
    ) -> Result<()> {
        let partitions = self.partitions.iter().filter(|partition| selected(partition));
        let checks = partitions.map(async |partition| {
            let Some(read) = partition.checkpoint.read else { return Ok(()) };
            if partition.topic.destination.has_kept(partition.index(), read).await? {
                return Ok(());
            }
            Err(Error::StandbyLostRecords.in_partition(&partition.id))
        });
        concurrently(checks).await?;
        Ok(())
    }

    async fn committed_ends(&self) -> Result<StandbyOffsets> {
        let stable = OffsetSpec::Latest(Isolation::Committed);
        let ends = self.standby_log_offsets(stable).await?;
        Ok(self.partitions.iter().map(|it| (it.id.clone(), it.copy_end(ends[&it.id]))).collect())
    }

    fn backlog(&self, ends: &StandbyOffsets) -> i64 {
        self.partitions.iter().map(|partition| partition.backlog(ends[&partition.id])).sum()
    }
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
