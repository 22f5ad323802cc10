//! Queries on a mirror partition's own log. Only reads; a view stays readable while the
//! partition's actor works.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use mirror::epochs::EpochEnd;
use mirror::removal::RecordCount;
use mirror::truncation::LogFacts;
use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{LeaderEpoch, Offset, ProducerId, Sequence};
use protocol::messages::describe_mirror_details_response::LogGaps;
use storage::{ReadMode, ReadView};
use tokio::time::Instant;

/// Bytes read at a time in searches.
const SEARCH_BYTES: usize = 1024 * 1024;

/// Offsets searched at a time for the beginning of a transaction.
const STEP_BACK: i64 = 20_000;

/// Time limit for counting records: enough for most counts, and below the caller's timeout.
pub const COUNT_TIME: Duration = Duration::from_secs(10);

/// The aborted transactions of a log: their markers' offsets, by producer and first offset.
pub struct Aborted(BTreeMap<(ProducerId, Offset), Offset>);

impl Aborted {
    /// The aborted transactions with records from `from` on.
    pub fn of(view: &ReadView, from: Offset) -> Aborted {
        let aborted = view.aborted_transactions(from, view.log_end()).into_iter();
        Aborted(
            aborted
                .map(|transaction| {
                    ((transaction.producer_id, transaction.first_offset), transaction.last_offset)
                })
                .collect(),
        )
    }

    /// Whether a batch or a marker belongs to one of them.
    pub fn has(&self, batch: &BatchHeader) -> bool {
        let newest = self.0.range(..=(batch.producer_id, batch.base_offset)).next_back();
        batch.is_transactional()
            && newest.is_some_and(|((producer_id, _), last)| {
                *producer_id == batch.producer_id && batch.base_offset <= *last
            })
    }
}

/// The log's bounds, newest epoch and open transactions.
pub fn facts(view: &ReadView) -> LogFacts {
    let mut open: Vec<_> = view.open_transactions().iter().map(|open| open.producer_id).collect();
    open.sort_unstable();
    let end = view.log_end();
    // In an emptied log, the last record's epoch.
    let newest_epoch = match end {
        Offset::ZERO => LeaderEpoch::NONE,
        _ => view.newest_epoch_end().0,
    };
    LogFacts { start: view.log_start(), end, newest_epoch, open_transactions: open }
}

/// Sums up the gaps that still have records below them.
pub fn gaps(view: &ReadView) -> LogGaps {
    let mut gaps = view.gaps();
    gaps.retain(|gap| gap.start > view.log_start());
    LogGaps {
        offsets: gaps.iter().map(|gap| gap.end.since(gap.start)).sum(),
        first_offset: gaps.first().map_or(0, |gap| gap.start.0),
        end_offset: gaps.last().map_or(0, |gap| gap.end.0),
    }
}

/// The largest epoch in the log that is not above `limit`, and its end.
pub fn epoch_end(view: &ReadView, limit: LeaderEpoch) -> Option<EpochEnd> {
    let newest = view.last_epoch();
    let (epoch, end_offset) = if newest >= LeaderEpoch(0) && limit >= newest {
        (newest, view.log_end())
    } else {
        view.end_offset_for_epoch(limit)?
    };
    // Below all epochs of a log, Kafka returns where the first one begins.
    if epoch == limit && view.epoch_start(limit).is_none() {
        return None;
    }
    Some(EpochEnd { epoch, end_offset })
}

/// Calls `visit` with the header of each batch that overlaps `offsets`. Headers are read in chunks
/// of a few thousand, and the search stops if `visit` returns false for the last header of a
/// chunk. Returns whether all headers were visited.
pub fn each_header(
    view: &ReadView,
    offsets: &Range<Offset>,
    mut visit: impl FnMut(&BatchHeader) -> Result<bool, storage::Error>,
) -> Result<bool, storage::Error> {
    let mut position = offsets.start;
    let mut should_continue = true;
    while position < offsets.end && should_continue {
        let headers = view.headers(position)?;
        let next = headers.last().map(BatchHeader::next_offset);
        let Some(next) = next.filter(|next| *next > position) else { return Ok(true) };
        position = next;
        for header in headers.iter().take_while(|header| header.base_offset < offsets.end) {
            should_continue = visit(header)?;
        }
    }
    Ok(position >= offsets.end)
}

/// Counts the records at these offsets that are not aborted. Ends soon after `until`, but not
/// before it has found one: callers must know whether there are any.
pub fn records_in(
    view: &ReadView,
    offsets: &Range<Offset>,
    until: Instant,
) -> Result<RecordCount, storage::Error> {
    count(view, offsets, until, |_| Ok(()))
}

/// Like [`records_in`], from `from` to the log end. Also counts the records below `from` whose
/// transaction is still open at `from` and not aborted in this log: the source has aborted them.
pub fn local_records(
    view: &ReadView,
    from: Offset,
    until: Instant,
) -> Result<RecordCount, storage::Error> {
    count_local(view, from, until).map(|(records, _)| records)
}

/// Whether a truncation to `to` removes the marker of a transaction that compaction has read.
pub fn reopens_compacted_transaction(
    view: &ReadView,
    to: Offset,
    until: Instant,
) -> Result<bool, storage::Error> {
    if to >= view.log_end() || !view.has_compacted_transaction(view.log_start()) {
        return Ok(false);
    }
    let (_, first_local) = count_local(view, to, until)?;
    let aborted =
        view.aborted_transactions(to, to).into_iter().map(|transaction| transaction.first_offset);
    Ok(view.has_compacted_transaction(aborted.fold(first_local, Offset::min)))
}

/// The result of [`local_records`], and a lower bound for the offsets of those records.
fn count_local(
    view: &ReadView,
    from: Offset,
    until: Instant,
) -> Result<(RecordCount, Offset), storage::Error> {
    let from = from.max(view.log_start());
    let mut seen = BTreeSet::new();
    let open = view.open_transactions().into_iter().filter(|open| open.first_offset < from);
    let mut continued: BTreeSet<ProducerId> = open.map(|open| open.producer_id).collect();
    let aborted = Aborted::of(view, from);
    let mut records = count(view, &(from..view.log_end()), until, |header| {
        if header.is_transactional() && seen.insert(header.producer_id) && !aborted.has(header) {
            let may_continue = if header.is_control() {
                is_commit(view, header)?
            } else {
                header.base_sequence != Sequence(0)
            };
            continued.extend(may_continue.then_some(header.producer_id));
        }
        Ok(())
    })?;
    // No transaction continues across a gap.
    let gap_ends = view.gaps().into_iter().map(|gap| gap.end);
    let lowest = gap_ends.filter(|end| *end <= from).fold(view.log_start(), Offset::max);
    let mut end = from;
    let mut first = from;
    while !continued.is_empty() && end > lowest {
        if end < from && Instant::now() >= until {
            let count = records.count.max(1);
            return Ok((RecordCount { count, is_minimum: true, ..records }, lowest));
        }
        let offsets = Offset(end.0 - STEP_BACK).max(lowest)..end;
        first = add_open_transaction_records(view, &offsets, &mut continued, &mut records)?
            .unwrap_or(first);
        end = offsets.start;
    }
    Ok((records, first))
}

/// Adds the records at `offsets` that follow the last marker of each of the producers, and removes
/// the producers whose transaction begins there. Returns the offset of the first such record.
fn add_open_transaction_records(
    view: &ReadView,
    offsets: &Range<Offset>,
    producers: &mut BTreeSet<ProducerId>,
    records: &mut RecordCount,
) -> Result<Option<Offset>, storage::Error> {
    let mut headers = Vec::new();
    each_header(view, offsets, |header| {
        headers.extend(header.is_transactional().then_some(*header));
        Ok(true)
    })?;
    let mut first = None;
    for header in headers.iter().rev() {
        if producers.contains(&header.producer_id) {
            records.add(header, offsets);
            if !header.is_control() {
                first = Some(header.base_offset);
            }
            let is_first =
                header.base_sequence == Sequence(0) && header.base_offset >= offsets.start;
            if is_first || header.is_control() {
                producers.remove(&header.producer_id);
            }
        }
    }
    Ok(first)
}

fn count(
    view: &ReadView,
    offsets: &Range<Offset>,
    until: Instant,
    mut inspect: impl FnMut(&BatchHeader) -> Result<(), storage::Error>,
) -> Result<RecordCount, storage::Error> {
    let offsets = offsets.start.max(view.log_start())..offsets.end;
    let mut records = RecordCount::default();
    let aborted = Aborted::of(view, offsets.start);
    let is_complete = each_header(view, &offsets, |header| {
        inspect(header)?;
        if !aborted.has(header) {
            records.add(header, &offsets);
        }
        Ok(records.count == 0 || Instant::now() < until)
    })?;
    Ok(RecordCount { is_minimum: !is_complete, ..records })
}

/// Whether a marker is a COMMIT. The index of aborted transactions lacks those without records
/// here.
pub fn is_commit(view: &ReadView, marker: &BatchHeader) -> Result<bool, storage::Error> {
    let read = view.read_batch(marker.base_offset, ReadMode::MayBlock)?;
    let found = batch::split(read.bytes).flatten().next();
    let record = found.and_then(|found| ControlRecord::of_batch(&found).ok().flatten());
    Ok(matches!(record, Some(ControlRecord::EndTransaction { end: TransactionEnd::Commit, .. })))
}

/// The first result of `select` among the batches from `from` on. Stops at the log's end, and
/// where it is not readable. May block.
pub fn find_batch<T>(
    view: &ReadView,
    from: Offset,
    mut select: impl FnMut(&RecordBatch) -> Option<T>,
) -> Result<Option<T>, storage::Error> {
    let mut position = from.max(view.log_start());
    while position < view.log_end() {
        let read = view.read_chunk(position, SEARCH_BYTES, ReadMode::MayBlock)?;
        if read.next_offset <= position {
            break;
        }
        position = read.next_offset;
        if let Some(found) = batch::split(read.bytes).flatten().find_map(|batch| select(&batch)) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc;

    use protocol::batch::BatchBuilder;
    use protocol::control::mirror_pid_reset;
    use protocol::ids::{PartitionIndex, TimestampMs};
    use storage::{
        Disk, Driver, Lease, LogAppend, LogConfig, LogDir, LogDirOptions, LogId, LogReply,
        MemoryDisk, Origin,
    };

    use super::*;

    fn run<T: Send + 'static>(dir: &LogDir, command: impl FnOnce(LogReply<T>)) -> T {
        let (sender, receiver) = mpsc::channel();
        command(Box::new(move |result| sender.send(result).unwrap()));
        dir.run_pending();
        receiver.recv().unwrap().unwrap()
    }

    fn log() -> (LogDir, Lease) {
        let options = LogDirOptions { driver: Driver::Inline, ..LogDirOptions::default() };
        let disk = Disk::Memory(MemoryDisk::new());
        let dir = LogDir::open(disk, Path::new("/logs"), options).unwrap();
        let id = LogId {
            topic: "t".into(),
            topic_id: "AAAAAAAAAAAAAAAAAAAABw".parse().unwrap(),
            partition: PartitionIndex(0),
            incarnation: None,
        };
        let lease = run(&dir, |reply| dir.lease(id, LogConfig::default(), reply));
        (dir, lease)
    }

    fn append(dir: &LogDir, lease: &Lease, origin: Origin, batches: bytes::Bytes) {
        let append = LogAppend {
            batches,
            leader_epoch: LeaderEpoch(0),
            origin,
            now: TimestampMs(9),
            compacted: Vec::new(),
            crc_verified: false,
            reset: None,
            guard: Default::default(),
            log_end: None,
        };
        run(dir, |reply| dir.append(lease, append, reply));
    }

    #[test]
    fn record_count_stops_early_only_after_finding_a_record() {
        let (dir, lease) = log();
        let controls = (0..9_000).map(|_| mirror_pid_reset("source", TimestampMs(1)));
        append(&dir, &lease, Origin::Coordinator, controls.flatten().collect());
        let record = |at| BatchBuilder::new().record(TimestampMs(at), None, Some(b"x")).build();
        append(&dir, &lease, Origin::Client, (10..9_010).flat_map(record).collect());
        let now = Instant::now();
        let later = Instant::now() + Duration::from_secs(3600);
        let all = local_records(&lease.view, Offset(2), later).unwrap();
        let times = Some((TimestampMs(10), TimestampMs(9_009)));
        assert_eq!(all, RecordCount { count: 9_000, is_minimum: false, times });
        let some = local_records(&lease.view, Offset(2), now).unwrap();
        assert!(some.is_minimum && (1..9_000).contains(&some.count), "{some:?}");
        let last = local_records(&lease.view, Offset(17_999), now).unwrap();
        assert_eq!((last.count, last.is_minimum), (1, false));
    }
}
