//! Saves the records that a start would remove from this cluster's partitions.

use std::collections::BTreeMap;
use std::ops::Range;

use client::topic::{Isolation, PartitionReader, Topic};
use mirror::MirroringState;
use net::Client;

use super::error::Result;
use super::lost::LostRecords;
use super::sink::{Sink, save_batch};
use crate::admin::TopicPreview;
use crate::rows::PartitionRow;

/// The previews of the records that the start would remove, by topic.
pub type Previews = BTreeMap<String, TopicPreview>;

/// The progress of an export.
#[derive(Debug)]
pub enum ExportEvent<'a> {
    /// The records of this many partitions will be saved.
    Began { partitions: usize },
    /// A partition is being read to find its transactions.
    Searching(ExportPosition<'a>),
    /// A partition's records are being saved. `records` includes those of earlier partitions.
    Saving { position: ExportPosition<'a>, records: u64 },
    /// All records are read.
    Ended,
}

/// Where an export is reading.
#[derive(Clone, Copy, Debug)]
pub struct ExportPosition<'a> {
    pub partitions_done: usize,
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub end_offset: i64,
}

/// What an export has saved.
#[derive(Clone, Copy, Debug, Default)]
pub struct Saved {
    pub records: u64,
    /// How many of the records belong to open transactions.
    pub in_open_transactions: u64,
}

/// Saves partitions to a sink, one after the other.
pub struct Saver<'a> {
    client: &'a Client,
    sink: Box<dyn Sink>,
    on_event: &'a dyn Fn(ExportEvent<'_>),
    partitions_done: usize,
    saved: Saved,
}

impl<'a> Saver<'a> {
    pub fn new(
        client: &'a Client,
        sink: Box<dyn Sink>,
        on_event: &'a dyn Fn(ExportEvent<'_>),
    ) -> Saver<'a> {
        Saver { client, sink, on_event, partitions_done: 0, saved: Saved::default() }
    }

    /// Saves what these partitions would lose, and finishes the sink.
    pub async fn save_all(mut self, rows: &[PartitionRow], previews: &Previews) -> Result<Saved> {
        (self.on_event)(ExportEvent::Began { partitions: rows.len() });
        for row in rows {
            Box::pin(self.save_partition(row, previews.get(&row.topic))).await?;
            self.partitions_done += 1;
        }
        (self.on_event)(ExportEvent::Ended);
        self.sink.finish()?;
        Ok(self.saved)
    }

    async fn save_partition(
        &mut self,
        row: &PartitionRow,
        preview: Option<&TopicPreview>,
    ) -> Result<()> {
        let partition = row.partition;
        let topic = Topic::open(self.client, &row.topic).await?;
        let deleted = preview.and_then(|preview| preview.deletions.get(&partition));
        let deleted = deleted.cloned().unwrap_or(0..0);
        let truncation = preview.and_then(|preview| preview.truncations.get(&partition));
        // A partition that is being copied keeps its newer records, and an outdated copy gets
        // them back.
        if !row.is(MirroringState::Failed) || (row.is_outdated_copy() && truncation.is_none()) {
            return self.save_deleted(&topic, partition, &deleted, i64::MAX).await;
        }

        // If the preview found nothing to truncate, only later writes can have blocked the start.
        let from = truncation.copied().unwrap_or(row.stop.mirrored_end());
        let end = topic.end(partition, Isolation::Uncommitted).await?;
        let end = end.max(row.destination.end_offset.unwrap_or(0));
        let start = ExportPosition {
            partitions_done: self.partitions_done,
            topic: &row.topic,
            partition,
            offset: from,
            end_offset: end,
        };
        let search = LostRecords::find(&topic, partition, from..end, |batch| {
            let offset = batch.header.next_offset().0;
            (self.on_event)(ExportEvent::Searching(ExportPosition { offset, ..start }));
        });
        let lost = search.await?;

        self.save_deleted(&topic, partition, &deleted, lost.range.start).await?;

        let mut reader =
            PartitionReader::new(&topic, partition, lost.range.clone(), Isolation::Uncommitted);
        while let Some(batch) = reader.next().await? {
            let header = &batch.header;
            let first_lost = lost.first_in(header);
            let is_deleted = header.base_offset.0 < deleted.end && lost.is_committed(header);
            if first_lost.is_none() && !is_deleted {
                continue;
            }
            let is_saved = |offset| {
                first_lost.is_some_and(|first| offset >= first) || deleted.contains(&offset)
            };
            let count = save_batch(self.sink.as_mut(), &row.topic, partition, &batch, is_saved)?;
            self.saved.records += count;
            if lost.is_open(header) {
                self.saved.in_open_transactions += count;
            }
            let position = ExportPosition { offset: header.next_offset().0, ..start };
            (self.on_event)(ExportEvent::Saving { position, records: self.saved.records });
        }
        Ok(())
    }

    /// Saves the committed records at offsets that the source has deleted, from the batches that
    /// end at `limit` or below.
    async fn save_deleted(
        &mut self,
        topic: &Topic,
        partition: i32,
        deleted: &Range<i64>,
        limit: i64,
    ) -> Result<()> {
        if deleted.is_empty() {
            return Ok(());
        }
        let offsets = deleted.start.max(topic.start(partition).await?)..deleted.end.min(limit);
        let mut reader = PartitionReader::new(topic, partition, offsets, Isolation::Committed);
        while let Some(batch) = reader.next().await? {
            if !batch.header.is_control() && batch.header.next_offset().0 <= limit {
                let is_saved = |offset| deleted.contains(&offset);
                self.saved.records +=
                    save_batch(self.sink.as_mut(), topic.name(), partition, &batch, is_saved)?;
            }
        }
        Ok(())
    }
}
