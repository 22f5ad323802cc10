//! Counts the backfilled records before and after an offset of the standby.
//!
//! `translate.rs` needs these counts to find a group's next record at the source. Counting reads
//! the whole backlog of a lagging group, so it is done once, while the applications still run. The
//! running total is kept at regular intervals, in *marks*. Later, only the new records and the
//! interval around a group's offset have to be read.
//!
//! For example, take the marks (offset 100, 0 records), (200, 80) and (300, 150), and a group at
//! offset 230. If 20 records lie from 200 to 229, then 80 + 20 records precede the group, and it
//! has yet to read the other 50.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use protocol::record::Record;

use crate::backfill::error::Result;
use crate::backfill::offsets::StandbyOffset;
use crate::backfill::topics::partition::PartitionPair;

/// The number of bytes between two marks. It is also the fetch size for reading an interval again.
const INTERVAL_BYTES: u16 = u16::MAX;
/// After every this many marks, the intervals grow by [`INTERVAL_BYTES`]. That limits the number
/// of marks in a huge log.
const MARKS_PER_SIZE: usize = 1_000;

/// Where a group's committed offset lies among the backfilled records. If the standby removed
/// records before they were counted, both counts are lower limits.
pub struct OffsetPosition {
    pub offset: StandbyOffset,
    /// How many of the counted records lie below the offset.
    pub records_before: i64,
    /// The next backfilled record that the standby still has.
    pub next_record: Option<Rc<Record>>,
    /// The number of backfilled records that the group has yet to read, including `next_record`.
    pub unread: i64,
}

/// A running total: the number of counted records below an offset.
#[derive(Clone, Copy)]
struct Mark {
    offset: StandbyOffset,
    records_before: i64,
}

/// The marks of one partition, in ascending order. All records between the first mark and the last
/// one have been counted.
#[derive(Default)]
pub struct Counts(Vec<Mark>);

impl Counts {
    /// Makes the marks cover the backfilled records from the offset `from` on. It continues at the
    /// last mark, or starts again if `from` lies below the first one.
    pub async fn extend(
        &mut self,
        partition: &PartitionPair,
        from: StandbyOffset,
        log_start: StandbyOffset,
    ) -> Result<()> {
        let checkpoint = &partition.checkpoint;
        let from = from.max(log_start).min(checkpoint.next);
        if self.0.first().is_none_or(|first| from < first.offset) {
            self.0 = vec![Mark { offset: from, records_before: 0 }];
        }
        let Mark { offset: counted_end, mut records_before } = self.end();
        let mut chunks = partition.chunks(counted_end.max(log_start)..checkpoint.next);
        let mut bytes = 0;
        while let Some(chunk) = chunks.next().await? {
            for local in chunk {
                if bytes > usize::from(INTERVAL_BYTES) * (1 + self.0.len() / MARKS_PER_SIZE) {
                    self.0.push(Mark { offset: local.offset(), records_before });
                    bytes = 0;
                }
                bytes += local.content_bytes() + size_of::<Record>();
                records_before += 1;
            }
        }
        if counted_end < checkpoint.next {
            self.0.push(Mark { offset: checkpoint.next, records_before });
        }
        debug_assert!(self.0.is_sorted_by(|low, high| low.offset < high.offset));
        Ok(())
    }

    /// Returns the position of each of the `offsets`, which [`Counts::extend`] must have covered.
    /// It reads only the intervals that contain such an offset, or the next record after one.
    pub async fn locate(
        &self,
        partition: &PartitionPair,
        offsets: BTreeSet<StandbyOffset>,
        log_start: StandbyOffset,
    ) -> Result<Vec<OffsetPosition>> {
        let mut offsets = offsets.into_iter().peekable();
        let mut positions: Vec<OffsetPosition> = Vec::new();
        // The positions from this index on still lack their next record, which may be in a later
        // interval.
        let mut complete = 0;
        for (low, high) in self.0.iter().zip(&self.0[1..]) {
            let has_offset = offsets.peek().is_some_and(|offset| *offset < high.offset);
            if !has_offset && complete == positions.len() {
                continue;
            }
            let records = read(partition, low.offset.max(log_start)..high.offset).await?;
            let below = |offset| {
                records.partition_point(|record| StandbyOffset::from(record.offset) < offset)
            };
            while let Some(offset) = offsets.next_if(|offset| *offset < high.offset) {
                let records_before = low.records_before + i64::try_from(below(offset))?;
                positions.push(OffsetPosition {
                    offset,
                    records_before,
                    next_record: None,
                    unread: 0,
                });
            }
            // The records after this interval need not be read, because the marks count them.
            let later = self.end().records_before - high.records_before;
            while let Some(position) = positions.get_mut(complete)
                && let unread @ [next, ..] = &records[below(position.offset)..]
            {
                position.next_record = Some(Rc::clone(next));
                position.unread = i64::try_from(unread.len())? + later;
                complete += 1;
            }
        }
        // A group at or beyond the last mark has read every counted record.
        let records_before = self.end().records_before;
        for offset in offsets {
            positions.push(OffsetPosition {
                offset,
                records_before,
                next_record: None,
                unread: 0,
            });
        }
        Ok(positions)
    }

    fn end(&self) -> Mark {
        *self.0.last().expect("counting begins with a mark")
    }
}

/// The backfilled records at these offsets.
async fn read(
    partition: &PartitionPair,
    offsets: Range<StandbyOffset>,
) -> Result<Vec<Rc<Record>>> {
    let mut chunks = partition.chunks(offsets).with_fetch_bytes(INTERVAL_BYTES.into());
    let mut records = Vec::new();
    while let Some(chunk) = chunks.next().await? {
        records.extend(chunk.iter().map(|local| Rc::new(detached(&local.record))));
    }
    Ok(records)
}

/// Copies the parts of a record that identify it at the source. A clone would keep the whole fetch
/// response in memory.
fn detached(record: &Record) -> Record {
    Record {
        key: record.key.as_deref().map(Bytes::copy_from_slice),
        value: record.value.as_deref().map(Bytes::copy_from_slice),
        headers: Vec::new(),
        ..*record
    }
}
