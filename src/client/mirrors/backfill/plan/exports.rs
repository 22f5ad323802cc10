//! Saves the records that only the source has. Their order is the same in every run, so that a
//! repeated run can recognize the file of an earlier one.

use protocol::batch::BatchHeader;
use protocol::ids::{TimestampMs, TopicPartition};

use super::Plan;
use super::scan;
use crate::admin::Admin;
use crate::admin::offsets::Offsets;
use crate::admin::transactions::OpenTransaction;
use crate::mirrors::admin::MirrorAdmin;
use crate::mirrors::backfill::Backfill;
use crate::mirrors::backfill::concurrency::{CONCURRENCY, concurrently};
use crate::mirrors::backfill::error::Result;
use crate::mirrors::backfill::event::Stage;
use crate::mirrors::backfill::options::Options;
use crate::mirrors::backfill::topics;
use crate::mirrors::backfill::topics::partition::Partition;
use crate::mirrors::export::sink::Sink;
use crate::mirrors::export::tail::Tail;
use crate::mirrors::request::TopicSelector;
use crate::topic::Isolation;

/// The result of [`export_source_records`].
#[derive(Debug)]
pub struct Exported {
    pub records: u64,
    /// A partition with an open transaction, whose saved records may never be committed.
    pub open_transaction: Option<TopicPartition>,
}

/// Saves all records of the stopped `topics` that only the source has, even if an earlier run has
/// saved them too. `None` selects all stopped topics. Changes nothing in either cluster.
///
/// # Errors
/// A selected topic is not stopped, a cluster cannot be read, or the sink fails.
pub async fn export_source_records(
    admin: &MirrorAdmin,
    source: Admin,
    mirror: &str,
    topics: Option<TopicSelector>,
    now: TimestampMs,
    sink: Box<dyn Sink>,
) -> Result<Exported> {
    // An export writes no fillers, so it must not test its permission to do so at the source.
    let options =
        Options { mirror: mirror.to_owned(), topics, shifts_offsets: true, ..Options::default() };
    let backfill = Box::pin(Backfill::open_topics(admin, source, &options, now, &|_| {})).await?;
    Box::pin(backfill.export(sink)).await
}

impl Backfill<'_> {
    async fn export(mut self, mut sink: Box<dyn Sink>) -> Result<Exported> {
        let ends = Box::pin(self.source_ends()).await?;
        Box::pin(self.compare_logs(&ends.offsets, &[])).await?;
        let mut records = self.export_since_divergence(&ends.offsets, sink.as_mut()).await?;
        records += self.export_added_partitions(sink.as_mut()).await?;
        sink.finish()?;
        Ok(Exported { records, open_transaction: ends.open_transaction(&[]) })
    }

    async fn export_since_divergence(&self, ends: &Offsets, sink: &mut dyn Sink) -> Result<u64> {
        let mut records = 0;
        for partitions in self.partitions.chunks(CONCURRENCY) {
            let tails = partitions.iter().map(async |partition| {
                let offsets = partition.checkpoint.start..ends[&partition.id];
                let tail = Tail::open(&partition.topic.source, partition.index(), offsets).await?;
                Ok(tail.without(partition.checkpoint.retried_at_source()))
            });
            for (partition, tail) in partitions.iter().zip(concurrently(tails).await?) {
                let Partition { checkpoint, spanning, .. } = partition;
                let is_at_destination = |batch: &BatchHeader| {
                    checkpoint.is_backfilled(batch) || spanning.has_committed(batch)
                };
                records += tail.save(|_, batch| !is_at_destination(batch), sink).await?;
            }
        }
        Ok(records)
    }

    /// Saves the partitions that exist only at the source.
    async fn export_added_partitions(&self, sink: &mut dyn Sink) -> Result<u64> {
        let mut records = 0;
        for topic in topics::of(&self.partitions) {
            for &added in
                topic.source.listed_partitions().iter().skip(topic.destination_partitions())
            {
                let end = topic.source.end(added, Isolation::Uncommitted).await?;
                let whole_log = Tail::open(&topic.source, added, 0..end).await?;
                records += whole_log.save(|_, _| true, sink).await?;
            }
        }
        Ok(records)
    }

    /// Saves the records that the plan has counted, and returns their number.
    pub(crate) async fn export_planned(
        &self,
        plan: &Plan,
        mut sink: Box<dyn Sink>,
    ) -> Result<u64> {
        let _stage = self.events.begin(Stage::Exporting);
        let due = self.partitions.iter().filter(|partition| partition.records_to_export() > 0);
        let due = Vec::from_iter(due);
        let mut records = 0;
        for partitions in due.chunks(CONCURRENCY) {
            let tails = partitions
                .iter()
                .map(|partition| scan::source_tail(partition, plan.source_ends[&partition.id]));
            for (partition, tail) in partitions.iter().zip(concurrently(tails).await?) {
                records += scan::scan_tail(partition, tail, &plan.hanging, sink.as_mut())
                    .await?
                    .foreign_records;
            }
        }
        records += Box::pin(self.export_hanging(&plan.hanging, sink.as_mut())).await?;
        sink.finish()?;
        Ok(records)
    }

    /// Saves the records of hanging transactions, because the marker that the source has lost may
    /// have been a commit. That is not needed where this cluster knows the outcome.
    pub(super) async fn export_hanging(
        &self,
        hanging: &[OpenTransaction],
        sink: &mut dyn Sink,
    ) -> Result<u64> {
        let mut records = 0;
        for partition in self.partitions.iter().chain(&self.finished) {
            let Partition { id, topic, spanning, mirrored_end, .. } = partition;
            let own = hanging.iter().filter(|transaction| transaction.partition == *id);
            let Some(first) = own.map(|it| it.first_offset).min() else { continue };
            let end = topic.source.end(partition.index(), Isolation::Uncommitted).await?;
            let is_in_doubt = |batch: &BatchHeader| {
                hanging.iter().any(|transaction| transaction.includes(id, batch))
                    && !spanning.has_committed(batch)
                    && !spanning.has_ended_below(batch, *mirrored_end)
            };
            let tail = Box::pin(Tail::open(&topic.source, partition.index(), first..end)).await?;
            records += Box::pin(tail.save(|_, batch| is_in_doubt(batch), sink)).await?;
        }
        Ok(records)
    }
}
