//! Reads one cluster's copy of a partition at a limited rate.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use client::topic::{Isolation, PartitionReader, ReadSlot, Topic};
use client::{Error, Result};
use protocol::batch::RecordBatch;
use protocol::record::{Record, Records};
use tokio::time::Instant;

/// How much idle time, such as that spent on the other cluster, counts towards later reads.
const CREDIT: Duration = Duration::from_millis(500);

/// The read limit for one cluster. Clones share it.
#[derive(Clone, Debug)]
pub struct Rate {
    mb_per_second: u32,
    /// The time from which the bytes read so far are within the limit.
    due: Rc<Cell<Instant>>,
}

impl Rate {
    pub fn new(mb_per_second: u32) -> Rate {
        Rate { mb_per_second: mb_per_second.max(1), due: Rc::new(Instant::now().into()) }
    }

    /// Fetches take a quarter of a second at most, so that the load is even.
    fn fetch_bytes(&self) -> i32 {
        i32::try_from(self.mb_per_second.saturating_mul(250_000)).unwrap_or(i32::MAX)
    }

    async fn throttle(&self, bytes: u64) {
        if bytes > 0 {
            let unused = self.due.get().elapsed().saturating_sub(CREDIT);
            let time = Duration::from_micros(bytes / u64::from(self.mb_per_second));
            self.due.update(|due| due + unused + time);
            tokio::time::sleep_until(self.due.get()).await;
        }
    }
}

/// The batches of a partition, or their records, one by one.
#[derive(Debug)]
pub struct ComparedSide {
    reader: PartitionReader,
    range: Range<i64>,
    rate: Rate,
    batch: Option<RecordBatch>,
    records: Option<Records>,
    record: Option<Record>,
}

impl ComparedSide {
    /// Reads the offsets in `range`.
    pub fn new(
        topic: &Topic,
        rate: &Rate,
        partition: i32,
        range: Range<i64>,
        isolation: Isolation,
        slot: &ReadSlot,
    ) -> ComparedSide {
        let reader = PartitionReader::new(topic, partition, range.clone(), isolation);
        ComparedSide {
            reader: reader.with_fetch_bytes(rate.fetch_bytes()).with_slot(slot),
            range,
            rate: rate.clone(),
            batch: None,
            records: None,
            record: None,
        }
    }

    /// Goes on beyond the range, up to the highest end that the log shows.
    pub fn up_to_highest_end(self) -> ComparedSide {
        let range = self.range.start..i64::MAX;
        ComparedSide { reader: self.reader.up_to_highest_end(), range, ..self }
    }

    /// The current batch; `None` at the end.
    pub async fn batch(&mut self) -> Result<Option<&RecordBatch>> {
        if self.batch.is_none() {
            let before = self.reader.bytes_read();
            self.batch = self.reader.next().await?;
            self.rate.throttle(self.reader.bytes_read() - before).await;
        }
        Ok(self.batch.as_ref())
    }

    /// Advances to the next batch.
    pub fn skip_batch(&mut self) {
        self.batch = None;
    }

    /// The current record; `None` at the end.
    pub async fn record(&mut self) -> Result<Option<&Record>> {
        while self.record.is_none() {
            if let Some(next) = self.records.as_mut().and_then(Iterator::next) {
                let next = next.map_err(|error| {
                    Error::Malformed(format!("a record cannot be read: {error}"))
                })?;
                self.record = Some(next).filter(|next| self.range.contains(&next.offset.0));
                continue;
            }
            let Some(batch) = self.batch().await? else { return Ok(None) };
            let records = batch.records().map_err(|error| Error::Malformed(error.to_string()))?;
            self.records = Some(records);
            self.skip_batch();
        }
        Ok(self.record.as_ref())
    }

    /// Advances to the next record.
    pub fn skip_record(&mut self) {
        self.record = None;
    }
}
