//! Wraps the Kafka client's topic, so that it takes and returns only its own cluster's offsets.

use std::ops::{Deref, Range};

use client::Result;
use client::topic::{Isolation, PartitionReader, Topic};
use protocol::batch::RecordBatch;

use crate::backfill::offsets::{LogOffset, untyped};

pub type StandbyLogs = Logs<true>;
pub type SourceLogs = Logs<false>;

/// The logs of a topic on one cluster. [`Topic`] documents the methods.
pub struct Logs<const ON_STANDBY: bool>(pub Topic);

impl<const ON_STANDBY: bool> Logs<ON_STANDBY> {
    pub async fn start(&self, index: i32) -> Result<LogOffset<ON_STANDBY>> {
        self.0.start(index).await.map(LogOffset::new)
    }

    pub async fn end(&self, index: i32, isolation: Isolation) -> Result<LogOffset<ON_STANDBY>> {
        self.0.end(index, isolation).await.map(LogOffset::new)
    }

    pub async fn end_after_writes(&self, index: i32) -> Result<LogOffset<ON_STANDBY>> {
        self.0.end_after_writes(index).await.map(LogOffset::new)
    }

    pub async fn epoch_end(
        &self,
        index: i32,
        epoch: i32,
    ) -> Result<Option<(i32, LogOffset<ON_STANDBY>)>> {
        Ok(self.0.epoch_end(index, epoch).await?.map(|(epoch, end)| (epoch, LogOffset::new(end))))
    }

    pub fn first_batch(
        &self,
        index: i32,
        offsets: Range<LogOffset<ON_STANDBY>>,
    ) -> impl Future<Output = Result<Option<RecordBatch>>> {
        self.0.first_batch(index, untyped(offsets))
    }

    pub async fn delete_below(&self, index: i32, end: LogOffset<ON_STANDBY>) -> Result<()> {
        self.0.delete_below(index, end.get()).await
    }

    pub fn reader(
        &self,
        index: i32,
        offsets: Range<LogOffset<ON_STANDBY>>,
        isolation: Isolation,
    ) -> PartitionReader {
        PartitionReader::new(&self.0, index, untyped(offsets), isolation)
    }
}

impl<const ON_STANDBY: bool> Deref for Logs<ON_STANDBY> {
    type Target = Topic;

    fn deref(&self) -> &Topic {
        &self.0
    }
}
