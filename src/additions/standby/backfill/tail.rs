//! Saves the end of a log, from the point at which it diverges from the other cluster's.

use std::ops::Range;

use client::topic::{Isolation, PartitionReader, Topic};
use operations::export::Error;
use operations::export::lost::LostRecords;
use operations::export::sink::{Sink, save_batch};
use protocol::batch::BatchHeader;

/// The records in a range of offsets that are not aborted, and the earlier records of transactions
/// that end in it. An open tail holds no read slot, so many tails can be opened at once, and then
/// saved in order.
pub struct Tail<'a> {
    topic: &'a str,
    partition: i32,
    end: i64,
    left_out: Vec<Range<i64>>,
    /// `None` if the range is empty.
    content: Option<Content>,
}

struct Content {
    lost: LostRecords,
    reader: PartitionReader,
}

impl<'a> Tail<'a> {
    pub async fn open(
        topic: &'a Topic,
        partition: i32,
        offsets: Range<i64>,
    ) -> Result<Tail<'a>, Error> {
        let mut tail = Tail {
            topic: topic.name(),
            partition,
            end: offsets.end,
            left_out: Vec::new(),
            content: None,
        };
        if !offsets.is_empty() {
            let lost = Box::pin(LostRecords::find(topic, partition, offsets, |_| {})).await?;
            let mut reader =
                PartitionReader::new(topic, partition, lost.range.clone(), Isolation::Uncommitted);
            if !lost.range.is_empty() {
                reader.prefetch().await?;
            }
            tail.content = Some(Content { lost, reader });
        }
        Ok(tail)
    }

    /// Leaves out the records at these offsets.
    pub fn without(self, left_out: Vec<Range<i64>>) -> Tail<'a> {
        Tail { left_out, ..self }
    }

    /// Whether the log has deleted the record at `offset`, which must be in the range or end it.
    pub fn has_deleted(&self, offset: i64) -> bool {
        self.content.as_ref().is_some_and(|content| offset < content.lost.range.start)
    }

    pub fn end(&self) -> i64 {
        self.end
    }

    /// Saves the records in the batches that `is_wanted` accepts, and returns their number.
    pub async fn save(
        self,
        mut is_wanted: impl FnMut(&LostRecords, &BatchHeader) -> bool,
        sink: &mut dyn Sink,
    ) -> Result<u64, Error> {
        let Some(Content { lost, mut reader }) = self.content else { return Ok(0) };
        let is_left_out = |offset| self.left_out.iter().any(|range| range.contains(&offset));
        let mut count = 0;
        while let Some(batch) = reader.next().await? {
            if let Some(first) = lost.first_in(&batch.header)
                && !(batch.header.base_offset.0..batch.header.next_offset().0).all(is_left_out)
                && is_wanted(&lost, &batch.header)
            {
                count += save_batch(sink, self.topic, self.partition, &batch, |offset| {
                    offset >= first && !is_left_out(offset)
                })?;
            }
        }
        Ok(count)
    }
}
