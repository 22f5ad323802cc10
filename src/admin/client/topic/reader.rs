//! Reads the batches of one partition in order, one Fetch at a time to bound memory use. The
//! position survives a leader change.

use std::collections::VecDeque;
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use mirror::empty_fetch::EmptyFetch;
use protocol::batch::RecordBatch;
use protocol::messages::fetch_response::PartitionData;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::standby::UnstableTail;
use super::{ReadSlot, Topic};
use crate::admin::empty_fetch::EmptyFetches;
use crate::admin::fetch::{Isolation, committed, whole_batches};
use crate::{Error, Result};

/// Maximum size of a response, unless its first batch is larger.
const FETCH_BYTES: i32 = 8 << 20;
/// How long to wait for records that are there, but may not be read yet or are not returned.
const HELD_BACK_MAX: Duration = Duration::from_secs(60);

/// The end of a batch, with the leader epoch in which it was written. See [`Topic::has_kept`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMark {
    pub leader_epoch: i32,
    pub end: i64,
}

/// A position in a partition, and the batches fetched ahead of it.
#[derive(Debug)]
pub struct PartitionReader {
    topic: Topic,
    partition: i32,
    range: Range<i64>,
    /// Whether the range grows with the ends that responses show.
    follows_end: bool,
    isolation: Isolation,
    fetch_bytes: i32,
    slot: ReadSlot,
    ready: VecDeque<RecordBatch>,
    bytes_read: u64,
    last_fetched: Option<LogMark>,
    empty_fetches: EmptyFetches,
    held_back_since: Option<Instant>,
}

impl PartitionReader {
    /// Reads the batches that begin below the end of `range`, from the one that holds its start.
    pub fn new(
        topic: &Topic,
        partition: i32,
        range: Range<i64>,
        isolation: Isolation,
    ) -> PartitionReader {
        PartitionReader {
            topic: topic.clone(),
            partition,
            range,
            follows_end: false,
            isolation,
            fetch_bytes: FETCH_BYTES,
            slot: topic.read_slot(),
            ready: VecDeque::new(),
            bytes_read: 0,
            last_fetched: None,
            empty_fetches: EmptyFetches::new(HELD_BACK_MAX),
            held_back_since: None,
        }
    }

    /// Fetches at most this many bytes at once.
    pub fn with_fetch_bytes(self, bytes: i32) -> PartitionReader {
        PartitionReader { fetch_bytes: bytes.min(FETCH_BYTES), ..self }
    }

    /// Goes on beyond the range, until a response reaches the highest end that the log has shown.
    pub fn up_to_highest_end(self) -> PartitionReader {
        PartitionReader { follows_end: true, ..self }
    }

    /// Uses this slot instead of one of its own.
    pub fn with_slot(self, slot: &ReadSlot) -> PartitionReader {
        PartitionReader { slot: slot.clone(), ..self }
    }

    /// Its part of a number of bytes that all readers with a slot share.
    pub fn share_of(&self, bytes: i32) -> i32 {
        self.slot.share_of(bytes)
    }

    /// The topic that it reads.
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// The index of the partition that it reads.
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// Bytes of all batches fetched so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// The last batch of the range that was fetched so far, even if it is aborted or a marker.
    pub fn last_fetched(&self) -> Option<LogMark> {
        self.last_fetched
    }

    /// The next batch; `None` at the end of the range.
    /// The code OFFSET_OUT_OF_RANGE means that records were deleted meanwhile.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>> {
        while self.ready.is_empty() && !self.range.is_empty() {
            if self.slot.try_acquire() || !Box::pin(self.prefetch()).await? {
                self.slot.acquire().await;
                Box::pin(self.fetch()).await?;
            }
        }
        Ok(self.ready.pop_front())
    }

    /// Fetches the first few batches without a slot, and returns whether that was possible.
    pub async fn prefetch(&mut self) -> Result<bool> {
        if !self.ready.is_empty() || self.bytes_read >= u64::from(net::PEEK_BYTES) {
            return Ok(false);
        }
        let data = self.topic.peek(self.partition, self.range.start, self.fetch_isolation()).await;
        data.map_or(Ok(false), |data| self.add(data).map(|()| true))
    }

    async fn fetch(&mut self) -> Result<()> {
        let next = self.range.start;
        let isolation = self.fetch_isolation();
        let bytes = self.empty_fetches.fetch_bytes(self.slot.share_of(self.fetch_bytes));
        let leader = self.topic.leader(self.partition);
        let data = self.topic.fetch(self.partition, next, isolation, bytes).await?;
        let Some(empty) = EmptyFetch::of(&data, next..isolation.limit_in(&data)) else {
            return self.add(data);
        };

        // A later leader could have offsets on its disk that the one that responded had not.
        let leader = leader.or_else(|_| self.topic.leader(self.partition))?;
        let position = self.topic.position(self.partition, next);
        let offset = self.empty_fetches.on_empty(&self.topic.admin, leader, &position, &empty);
        self.range.start = offset.await?.min(self.range.end);
        Ok(())
    }

    /// The unstable tail, if a reader of committed records is in it at this offset.
    fn tail_at(&self, offset: i64) -> Option<&UnstableTail> {
        let tail = self.topic.unstable_tail(self.partition);
        tail.filter(|tail| self.isolation == Isolation::Committed && tail.start <= offset)
    }

    fn fetch_isolation(&self) -> Isolation {
        self.tail_at(self.range.start).map_or(self.isolation, |_| Isolation::Uncommitted)
    }

    fn add(&mut self, data: PartitionData) -> Result<()> {
        let isolation = self.fetch_isolation();
        if self.follows_end {
            self.range.end = self.range.end.max(isolation.limit_in(&data));
        }
        let next = self.range.start;
        let end = self.range.end;
        let records = data.records.unwrap_or_default();
        let mut batches = whole_batches(records).map_err(|error| self.failure(error))?;
        let sizes = batches.iter().map(|batch| batch.bytes.len());
        self.bytes_read += u64::try_from(sizes.sum::<usize>()).unwrap_or(0);
        let Some(last) = batches.last().filter(|last| last.header.next_offset().0 > next) else {
            return self.on_held_back();
        };
        self.empty_fetches.on_batch();
        self.held_back_since = None;
        self.range.start = last.header.next_offset().0;
        batches.retain(|batch| batch.header.base_offset.0 < end);
        if let Some(RecordBatch { header, .. }) = batches.last()
            && header.leader_epoch.0 >= 0
        {
            let end = header.next_offset().0;
            self.last_fetched = Some(LogMark { leader_epoch: header.leader_epoch.0, end });
        }
        if let Some(tail) = self.tail_at(next) {
            batches.retain(|batch| tail.is_committed(&batch.header));
        }
        self.ready = match isolation {
            Isolation::Uncommitted => batches.into(),
            Isolation::Committed => {
                let aborted = data.aborted_transactions.iter().flatten();
                let aborted = aborted
                    .map(|transaction| (transaction.producer_id, transaction.first_offset))
                    .collect();
                committed(batches, aborted).map_err(|error| self.failure(error))?
            }
        };
        Ok(())
    }

    /// The readable part of the log ends at the position.
    fn on_held_back(&mut self) -> Result<()> {
        let since = *self.held_back_since.get_or_insert_with(Instant::now);
        if since.elapsed() < HELD_BACK_MAX {
            return Ok(());
        }
        let reason = match self.isolation {
            Isolation::Uncommitted => "too few replicas have them",
            Isolation::Committed => "a transaction is still open",
        };
        let next = self.range.start;
        Err(self.failure(format!("records from offset {next} on cannot be read: {reason}")))
    }

    fn failure(&self, why: impl Display) -> Error {
        Error::Failed(format!("{}: {why}", self.topic.partition(self.partition)))
    }
}
