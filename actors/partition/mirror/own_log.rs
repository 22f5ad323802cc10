//! Queries on a mirror partition's own log. Only reads; a view stays readable while the
//! partition's actor works.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mirror::epochs::EpochEnd;
use mirror::truncation::LogFacts;
use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use storage::{ReadMode, ReadUpTo, ReadView};
use tokio::time::Instant;

use crate::admission::MirrorPermits;

/// Bytes read at a time in searches.
const SEARCH_BYTES: usize = 1024 * 1024;

/// How long a count may take: longer than most do, and shorter than its caller waits.
pub const COUNT_TIME: Duration = Duration::from_secs(10);

/// The clients' records in a part of a log: all but control records and aborted ones. Those of
/// an open transaction count, since its commit may be acknowledged before its marker is here. A
/// transaction that began before that part counts as one more: it would end up aborted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LocalRecords {
    /// How many there are.
    pub count: i64,
    /// Whether there may be more, because counting them all would have taken too long, or because
    /// of a transaction that began earlier.
    pub is_minimum: bool,
    /// The timestamps of the oldest and the newest; `None` without records.
    pub times: Option<(TimestampMs, TimestampMs)>,
}

impl LocalRecords {
    /// Adds the records of a batch that are not below `from`.
    fn add(&mut self, header: &BatchHeader, from: Offset) {
        // Compaction may have removed some, or all.
        let offsets = header.next_offset().0 - from.0.max(header.base_offset.0);
        let count = offsets.min(i64::from(header.record_count));
        if header.is_control() || count <= 0 {
            return;
        }
        self.count += count;
        let (first, last) = (header.base_timestamp, header.max_timestamp);
        let (oldest, newest) = self.times.unwrap_or((first, last));
        self.times = Some((oldest.min(first), newest.max(last)));
    }

    fn add_earlier_transaction(&mut self) {
        (self.count, self.is_minimum) = (self.count + 1, true);
    }
}

/// The aborted transactions of a log: their markers' offsets, by producer and first offset.
struct Aborted(BTreeMap<(ProducerId, Offset), Offset>);

impl Aborted {
    /// Those with records from `from` on.
    fn of(view: &ReadView, from: Offset) -> Aborted {
        let aborted = view.aborted_transactions(from, view.log_end()).into_iter();
        Aborted(aborted.map(|it| ((it.producer_id, it.first_offset), it.last_offset)).collect())
    }

    fn has(&self, batch: &BatchHeader) -> bool {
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

/// Counts the clients' records from `from` on, by the headers of their batches. Ends soon after
/// `until`, but not before it has found one: callers must know whether there are any.
pub async fn count_local_records(
    permits: &MirrorPermits,
    view: Arc<ReadView>,
    from: Offset,
    until: Instant,
) -> Result<LocalRecords, String> {
    let counted = permits.record_counts.run(move || local_records(&view, from, until)).await;
    counted.ok_or("the count was interrupted")?.map_err(|error| error.to_string())
}

fn local_records(
    view: &ReadView,
    from: Offset,
    until: Instant,
) -> Result<LocalRecords, storage::Error> {
    let from = from.max(view.log_start());
    let (mut records, mut at) = (LocalRecords::default(), from);
    let (aborted, mut producers) = (Aborted::of(view, from), BTreeSet::new());
    for _ in view.open_transactions().iter().filter(|open| open.first_offset < from) {
        records.add_earlier_transaction();
    }
    loop {
        let headers = view.headers(at)?;
        let next = headers.last().map(BatchHeader::next_offset);
        let Some(next) = next.filter(|next| *next > at) else { return Ok(records) };
        at = next;
        for header in &headers {
            let is_first = header.is_transactional() && producers.insert(header.producer_id);
            if aborted.has(header) {
                continue;
            }
            records.add(header, from);
            if is_first && header.is_control() && is_commit(view, header)? {
                records.add_earlier_transaction();
            }
        }
        if records.count > 0 && Instant::now() >= until {
            records.is_minimum |= at < view.log_end();
            return Ok(records);
        }
    }
}

/// Whether a marker commits. The index of aborted transactions lacks those without records here.
fn is_commit(view: &ReadView, marker: &BatchHeader) -> Result<bool, storage::Error> {
    let read = view.read(marker.base_offset, 1, ReadUpTo::LogEnd, true, ReadMode::MayBlock)?;
    let found = batch::split(read.bytes).flatten().next();
    let record = found.and_then(|found| ControlRecord::of_batch(&found).ok().flatten());
    Ok(matches!(record, Some(ControlRecord::EndTransaction { end: TransactionEnd::Commit, .. })))
}

/// Calls `visit` for each batch that ends above `from`. Stops at the log's end, and where it is
/// not readable.
pub fn each_batch(
    view: &ReadView,
    from: Offset,
    mut visit: impl FnMut(&RecordBatch),
) -> Result<(), storage::Error> {
    let mut at = from.max(view.log_start());
    while at < view.log_end() {
        let read = view.read(at, SEARCH_BYTES, ReadUpTo::LogEnd, true, ReadMode::MayBlock)?;
        if read.next_offset <= at {
            break;
        }
        at = read.next_offset;
        batch::split(read.bytes).flatten().for_each(|found| visit(&found));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc;

    use protocol::batch::BatchBuilder;
    use protocol::control::mirror_pid_reset;
    use protocol::ids::PartitionIndex;
    use storage::{
        Append, Disk, Driver, Lease, LogConfig, LogDir, LogDirOptions, LogId, MemoryDisk, Origin,
        Reply,
    };

    use super::*;

    fn run<T: Send + 'static>(dir: &LogDir, command: impl FnOnce(Reply<T>)) -> T {
        let (sender, answer) = mpsc::channel();
        command(Box::new(move |result| sender.send(result).unwrap()));
        dir.run_pending();
        answer.recv().unwrap().unwrap()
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
        let append = Append {
            batches,
            leader_epoch: LeaderEpoch(0),
            origin,
            now: TimestampMs(9),
            compacted: Vec::new(),
            crc_verified: false,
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
        let (now, later) = (Instant::now(), Instant::now() + Duration::from_secs(3600));
        let all = local_records(&lease.view, Offset(2), later).unwrap();
        let times = Some((TimestampMs(10), TimestampMs(9_009)));
        assert_eq!(all, LocalRecords { count: 9_000, is_minimum: false, times });
        let some = local_records(&lease.view, Offset(2), now).unwrap();
        assert!(some.is_minimum && (1..9_000).contains(&some.count), "{some:?}");
        let last = local_records(&lease.view, Offset(17_999), now).unwrap();
        assert_eq!((last.count, last.is_minimum), (1, false));
    }

    #[test]
    fn compacted_and_partial_batches_count_only_their_remaining_records() {
        let header = |first: i64, delta: i32, count: i32| {
            let batch = BatchBuilder::new().record(TimestampMs(5), None, None).build();
            let header = BatchHeader::parse(&batch).unwrap();
            let base_offset = Offset(first);
            BatchHeader { base_offset, last_offset_delta: delta, record_count: count, ..header }
        };
        let mut records = LocalRecords::default();
        // Compaction has removed all records, or all but two.
        records.add(&header(0, 99, 0), Offset(0));
        assert_eq!(records, LocalRecords::default());
        records.add(&header(100, 99, 2), Offset(0));
        // The truncation point is inside the batch.
        records.add(&header(200, 9, 10), Offset(207));
        assert_eq!(records.count, 5);
    }
}
