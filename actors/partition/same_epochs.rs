//! Compares selected records of a partition's log with those of a log that has the same leader
//! epochs, here or in another cluster. It neither fetches from the other log nor truncates.
//!
//! All records of an epoch come from one leader, so comparing a single record that both logs have
//! shows whether they agree on the epoch.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mirror::epochs::EpochEnd;
use mirror::overlap::{self, Overlap};
use protocol::batch::{self, BatchHeader};
use protocol::ids::{LeaderEpoch, Offset};
use protocol::messages::fetch_response::PartitionData;
use storage::ReadView;
use storage::epochs::EpochStart;

use super::reads::read_cached_first;

/// The offsets that this log has of its newest epoch; `None` if it is empty.
pub fn newest_epoch(view: &ReadView) -> Option<Range<Offset>> {
    offsets_of(view, EpochEnd { epoch: view.last_epoch(), end_offset: view.log_end() })
}

/// The offsets that this log still has of an epoch with this end.
pub fn offsets_of(view: &ReadView, epoch: EpochEnd) -> Option<Range<Offset>> {
    let start = view.epoch_start(epoch.epoch)?.max(view.log_start());
    (start < epoch.end_offset).then_some(start..epoch.end_offset)
}

/// Splits fetched records at the end of the log that they are for: the batches that begin below
/// it, and those that end above it. One that spans the end is in both.
pub fn split_at(records: &Bytes, log_end: Offset) -> (Bytes, Bytes) {
    let mut known = 0;
    let mut new = 0;
    while let Ok(header) = BatchHeader::parse(&records[known..]) {
        if header.base_offset >= log_end {
            break;
        }
        known = records.len().min(known + header.size_in_bytes());
        if header.next_offset() <= log_end {
            new = known;
        }
    }
    (records.slice(..known), records.slice(new..))
}

/// Compares batches that a leader sent with this log. If they contradict its newest epoch, returns
/// what a leader without that epoch would return: the next lower epoch, and where it ends.
///
/// # Errors
/// This log cannot be read, or a batch is damaged.
pub async fn divergence(
    view: &Arc<ReadView>,
    theirs: Bytes,
) -> Result<Option<EpochEnd>, storage::Error> {
    let Some(offsets) = newest_epoch(view).filter(|_| !theirs.is_empty()) else {
        return Ok(None);
    };
    let lower = LeaderEpoch(view.last_epoch().0 - 1);
    let end_offset = offsets.start;
    let found = compare(view, theirs, offsets).await?;
    Ok((found == Overlap::Different).then_some(EpochEnd { epoch: lower, end_offset }))
}

/// Compares another log's batches with the records that this one has at `offsets`, until a batch
/// shows whether they are the same.
///
/// # Errors
/// As [`divergence`].
pub async fn compare(
    view: &Arc<ReadView>,
    theirs: Bytes,
    offsets: Range<Offset>,
) -> Result<Overlap, storage::Error> {
    read_cached_first(view, move |view, mode| {
        let batches = batch::split(theirs.clone()).map_while(Result::ok);
        for theirs in batches.take_while(|theirs| theirs.header.base_offset < offsets.end) {
            let offset = theirs.header.base_offset.max(offsets.start);
            if theirs.header.next_offset() <= offset {
                continue;
            }
            let ours = view.read_batch(offset, mode)?;
            let Some(Ok(ours)) = batch::split(ours.bytes).next() else { continue };
            let found = overlap::compare(&theirs, &ours, offsets.end);
            match found.map_err(storage::Error::corrupt_batch)? {
                Overlap::Nothing => {}
                decided @ (Overlap::Same | Overlap::Different) => return Ok(decided),
            }
        }
        Ok(Overlap::Nothing)
    })
    .await
}

/// Where the leader's log starts, with the epoch that begins there if the response names it.
pub fn log_start(data: &PartitionData) -> EpochStart {
    let start = Offset(data.log_start_offset.max(0));
    let first = data.newer_epochs.first().filter(|first| first.start_offset == start.0);
    EpochStart {
        epoch: first.map_or(LeaderEpoch::NONE, |entry| LeaderEpoch(entry.leader_epoch)),
        start,
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::TimestampMs;

    use super::*;

    fn batch(base: i64, count: usize) -> Bytes {
        let mut batch = BatchBuilder::new().base_offset(Offset(base));
        for _ in 0..count {
            batch.append(TimestampMs(1), None, Some(b"a record"), &[]);
        }
        batch.build()
    }

    #[test]
    fn records_are_split_where_the_log_ends() {
        let parts = [batch(0, 5), batch(5, 5), batch(10, 3)];
        let all = Bytes::from(parts.concat());
        let split = |end: i64| {
            let (known, new) = split_at(&all, Offset(end));
            (known.len(), all.len() - new.len())
        };
        let ends = [parts[0].len(), parts[0].len() + parts[1].len(), all.len()];
        assert_eq!(split(0), (0, 0));
        assert_eq!(split(5), (ends[0], ends[0]));
        assert_eq!(split(7), (ends[1], ends[0]), "one batch spans the end");
        assert_eq!(split(13), (ends[2], ends[2]));
        let torn = all.slice(..ends[1] - 1);
        assert_eq!(split_at(&torn, Offset(10)), (torn.clone(), Bytes::new()));
        assert_eq!(split_at(&Bytes::new(), Offset(10)), (Bytes::new(), Bytes::new()));
    }
}
