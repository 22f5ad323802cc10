//! One partition's log on one cluster. It takes and returns only that cluster's offsets.

use std::ops::Range;
use std::rc::Rc;

use client::Result;
use client::topic::{Isolation, LogMark, PartitionReader, Topic};
use protocol::batch::RecordBatch;

use crate::backfill::offsets::{LogOffset, untyped};

pub type StandbyLog = BackfillLog<true>;
pub type SourceLog = BackfillLog<false>;

/// A partition of a topic. [`Topic`] documents the methods.
pub struct BackfillLog<const ON_STANDBY: bool> {
    pub topic: Rc<Topic>,
    pub index: i32,
}

impl<const ON_STANDBY: bool> BackfillLog<ON_STANDBY> {
    pub async fn start(&self) -> Result<LogOffset<ON_STANDBY>> {
        self.topic.start(self.index).await.map(LogOffset::new)
    }

    pub async fn end(&self, isolation: Isolation) -> Result<LogOffset<ON_STANDBY>> {
        self.topic.end(self.index, isolation).await.map(LogOffset::new)
    }

    pub async fn end_after_writes(&self) -> Result<LogOffset<ON_STANDBY>> {
        self.topic.end_after_writes(self.index).await.map(LogOffset::new)
    }

    pub async fn epoch_end(&self, epoch: i32) -> Result<Option<(i32, LogOffset<ON_STANDBY>)>> {
        let found = self.topic.epoch_end(self.index, epoch).await?;
        Ok(found.map(|(epoch, end)| (epoch, LogOffset::new(end))))
    }

    pub fn has_kept(&self, mark: LogMark) -> impl Future<Output = Result<bool>> {
        self.topic.has_kept(self.index, mark)
    }

    pub fn first_batch(
        &self,
        offsets: Range<LogOffset<ON_STANDBY>>,
    ) -> impl Future<Output = Result<Option<RecordBatch>>> {
        self.topic.first_batch(self.index, untyped(offsets))
    }

    pub async fn delete_below(&self, end: LogOffset<ON_STANDBY>) -> Result<()> {
        self.topic.delete_below(self.index, end.get()).await
    }

    pub fn reader(
        &self,
        offsets: Range<LogOffset<ON_STANDBY>>,
        isolation: Isolation,
    ) -> PartitionReader {
        PartitionReader::new(&self.topic, self.index, untyped(offsets), isolation)
    }
}
