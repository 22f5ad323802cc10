//! A source's batches go into a log, which is read, compacted, truncated and recovered. The log
//! must stay open and keep what it accepted, and a failover must succeed at the end.

use std::path::Path;
use std::sync::mpsc;

use bytes::Bytes;
use mirror::overlap;
use mirror::removal::RecordCount;
use protocol::Reader;
use protocol::batch::{self, BatchBuilder, RecordBatch};
use protocol::control::{
    EndTransactionMarker, TransactionEnd, end_transaction_marker, mirror_pid_reset,
};
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs};
use storage::{
    CleanupConfig, CompactionConfig, Disk, Driver, Error, Follows, Lease, LogAppend, LogConfig,
    LogDir, LogDirOptions, LogId, LogReply, MemoryDisk, Origin, ReadMode, ReadUpTo,
};

use super::number;
use crate::{batches, vectors};

const OWN_EPOCH: LeaderEpoch = LeaderEpoch(100);
const DAY_MS: i64 = 86_400_000;
const STEPS_MAX: usize = 16;

// The input is a sequence of steps, each of which begins with one of these codes.
/// Adds a batch to the next response; its offset counts from the log's end.
const BATCH: u8 = 0;
const RESPOND: u8 = 1;
const TICK: u8 = 2;
const KILL: u8 = 3;
const STOP: u8 = 4;
const TRUNCATE: u8 = 5;
const MOVE_START: u8 = 6;

pub fn run(mut input: Reader) -> Option<()> {
    let mut log = Log::open(MemoryDisk::new(), TimestampMs(DAY_MS));
    let mut response = Vec::new();
    for _ in 0..STEPS_MAX {
        if log.step(&mut input, &mut response).is_none() {
            break;
        }
        assert!(!log.lease.view.is_closed(), "the source closed the log");
    }
    let has_copied = log.lease.view.log_end() > Offset::ZERO;
    log.query();
    log.fail_over();
    has_copied.then_some(())
}

struct Log {
    disk: MemoryDisk,
    dir: LogDir,
    lease: Lease,
    now: TimestampMs,
}

impl Log {
    fn open(disk: MemoryDisk, now: TimestampMs) -> Log {
        let config = || LogConfig {
            segment_bytes: 300,
            index_interval_bytes: 100,
            compaction: Some(CompactionConfig { dirty_ratio_min: 0.0, ..Default::default() }),
            ..LogConfig::default()
        };
        let options =
            LogDirOptions { driver: Driver::Inline, config: config(), ..Default::default() };
        let dir = LogDir::open(Disk::Memory(disk.clone()), Path::new("/logs"), options)
            .expect("the directory opens");
        let id = LogId {
            topic: "t".into(),
            topic_id: "AAAAAAAAAAAAAAAAAAAABw".parse().expect("the id is valid"),
            partition: PartitionIndex(0),
            incarnation: None,
        };
        let lease = call(&dir, |reply| dir.lease(id, config(), reply)).expect("the log opens");
        Log { disk, dir, lease, now }
    }

    fn step(&mut self, input: &mut Reader, response: &mut Vec<u8>) -> Option<()> {
        let Log { dir, lease, .. } = &*self;
        let end = lease.view.log_end();
        lease.view.advance_high_watermark(lease.incarnation, end);
        match input.i8().ok()?.cast_unsigned() % 8 {
            BATCH => {
                let length = usize::from(input.u16().ok()?).min(input.remaining());
                let batch = vectors::sealed(&input.slice(length).ok()?);
                let (gap, rest) = batch.split_first_chunk()?;
                response.extend(end.0.wrapping_add(i64::from_be_bytes(*gap)).to_be_bytes());
                response.extend(rest);
            }
            RESPOND => {
                let seen = batches::inspect(&std::mem::take(response).into(), end, OWN_EPOCH);
                if self.append(seen.append, Origin::Mirror).is_ok() {
                    assert_eq!(seen.next.map(|(next, _)| next), Some(lease.view.log_end()));
                }
            }
            TICK => {
                let cleanup = CleanupConfig { key_bytes: 4096, ..Default::default() };
                call(dir, |reply| dir.tick(self.now, cleanup, reply)).expect("upkeep succeeds");
                self.now.0 += DAY_MS;
            }
            KILL => self.restart(LogDir::crash),
            STOP => self.restart(|dir| {
                call(dir, |reply| dir.close(storage::CloseMode::Clean, reply))
                    .expect("the directory closes");
            }),
            TRUNCATE => {
                let to = Offset(number(input)?);
                call(dir, |reply| dir.truncate(lease, to, Follows::Source, reply)).ok();
            }
            MOVE_START => match Offset(number(input)?) {
                to if to > end => {
                    drop(call(dir, |reply| dir.reset(lease, to, Follows::Source, reply)))
                }
                to => drop(call(dir, |reply| dir.set_log_start(lease, to, reply))),
            },
            _ => self.query(),
        }
        Some(())
    }

    fn append(&self, batches: Bytes, origin: Origin) -> Result<(), Error> {
        let append = LogAppend {
            batches,
            leader_epoch: OWN_EPOCH,
            origin,
            log_end: None,
            now: self.now,
            compacted: Vec::new(),
            crc_verified: false,
            guard: Default::default(),
            reset: None,
        };
        call(&self.dir, |reply| self.dir.append(&self.lease, append, reply)).map(drop)
    }

    fn restart(&mut self, shut_down: fn(&LogDir)) {
        let before = self.read_all();
        shut_down(&self.dir);
        *self = Log::open(self.disk.clone(), self.now);
        assert_eq!(self.read_all(), before, "a restart changed the log");
    }

    fn read_all(&self) -> Vec<RecordBatch> {
        let view = &self.lease.view;
        let mut offset = view.log_start();
        let mut batches = Vec::new();
        loop {
            let read = view.read(offset, 1 << 16, ReadUpTo::LogEnd, ReadMode::MayBlock);
            let read = read.expect("the log can be read");
            if read.bytes.is_empty() {
                return batches;
            }
            assert!(read.next_offset > offset, "a consumer is stuck");
            offset = read.next_offset;
            batches
                .extend(batch::split(read.bytes).map(|batch| batch.expect("batches are whole")));
        }
    }

    /// Does what consumers, ListOffsets and a failback do.
    fn query(&self) {
        let view = &self.lease.view;
        let up_to = ReadUpTo::LastStable;
        let mode = ReadMode::MayBlock;
        let offsets = view.log_start()..view.log_end();
        view.read(offsets.start, 200, up_to, mode).expect("the log can be read");
        view.max_timestamp(up_to, mode).ok();
        view.last_records(&offsets, mode).ok();
        let batches = self.read_all();
        let mut count = RecordCount::default();
        for batch in &batches {
            let header = &batch.header;
            let limits = &mut storage::SearchLimits::default();
            view.offset_for_timestamp_within(header.max_timestamp, ReadUpTo::LogEnd, mode, limits)
                .ok();
            let theirs = batches[0].at(header.base_offset, header.leader_epoch);
            overlap::compare(&theirs, batch, offsets.end).ok();
            count.add(header, &offsets);
        }
        assert!(count.count >= 0);
    }

    fn fail_over(&self) {
        for marker in self.lease.view.abort_markers(self.now) {
            self.append(end_transaction_marker(&marker), Origin::Coordinator)
                .expect("a failover aborts every transaction");
        }
        assert!(self.lease.view.open_transactions().is_empty());
        self.append(mirror_pid_reset("source", self.now), Origin::Coordinator)
            .expect("a failover resets the producers");
        self.append(tombstone(), Origin::Client).expect("clients write after a failover");
    }
}

fn call<T: Send + 'static>(dir: &LogDir, command: impl FnOnce(LogReply<T>)) -> Result<T, Error> {
    let (sender, receiver) = mpsc::channel();
    command(Box::new(move |result| sender.send(result).expect("the caller waits")));
    dir.run_pending();
    receiver.try_recv().expect("every command gets a reply")
}

fn tombstone() -> Bytes {
    BatchBuilder::new().record(TimestampMs(1_000), Some(b"key0"), None).build()
}

/// The steps for a response with one batch.
fn fetch(batch: &[u8]) -> Vec<u8> {
    let length = u16::try_from(batch.len()).expect("the batch is small");
    [&[BATCH][..], &length.to_be_bytes(), batch, &[RESPOND]].concat()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let marker = |end| {
        end_transaction_marker(&EndTransactionMarker {
            end,
            producer_id: ProducerId(9),
            producer_epoch: ProducerEpoch(2),
            coordinator_epoch: 0,
            timestamp: TimestampMs(1_000),
        })
    };
    let reset = mirror_pid_reset("earlier", TimestampMs(1_000));
    let ends = [marker(TransactionEnd::Commit), marker(TransactionEnd::Abort), reset];
    let upkeep = [TICK, KILL, TICK, TRUNCATE, 5, MOVE_START, 1, STOP];
    let mut seeds = Vec::new();
    for batch in vectors::batches() {
        seeds.push(fetch(&batch));
        for end in &ends {
            let fetches = [&batch[..], &end[..], &tombstone()[..], &batch[..]].map(fetch);
            seeds.push([&fetches.concat()[..], &upkeep].concat());
        }
    }
    seeds
}

#[cfg(test)]
mod tests {
    use protocol::compression::Compression;
    use protocol::ids::Sequence;
    use protocol::record::RecordHeader;

    use super::*;

    fn open_transaction(epoch: i16) -> BatchBuilder {
        let builder =
            BatchBuilder::new().producer(ProducerId(9), ProducerEpoch(epoch), Sequence(0));
        builder.transactional().record(TimestampMs(0), None, None)
    }

    #[test]
    fn source_cannot_use_up_the_offsets() {
        let last = open_transaction(0).base_offset(Offset(i64::MAX - 1));
        assert_eq!(run(Reader::new(fetch(&last.build()))), None);
        assert_eq!(run(Reader::new(vec![MOVE_START, 127])), None);
    }

    #[test]
    fn failover_aborts_a_transaction_with_a_negative_epoch_after_a_reset() {
        let batches = [open_transaction(-5).build(), mirror_pid_reset("a", TimestampMs(0))];
        assert_eq!(run(Reader::new(batches.map(|batch| fetch(&batch)).concat())), Some(()));
    }

    #[test]
    fn record_whose_offset_overflows_is_compacted() {
        let mut builder = BatchBuilder::new().base_offset(Offset(i64::MAX - 2));
        builder.append_at(100, TimestampMs(0), Some(b"key"), None, &[]);
        let batch = builder.last_offset_delta(0).build_batch();
        let compacted = batch.filtered(|_| true).unwrap().build(Some(TimestampMs(5))).unwrap();
        let first = |batch: &RecordBatch| batch.records().unwrap().next().unwrap().unwrap();
        assert_eq!(first(&compacted), first(&batch));
    }

    #[test]
    fn compaction_and_comparison_parse_one_record_at_a_time() {
        let headers = vec![RecordHeader { key: Bytes::new(), value: None }; 100];
        let mut builder = BatchBuilder::new();
        (0..1_000).for_each(|_| builder.append(TimestampMs(0), None, None, &headers));
        let ours = builder.build_batch();
        let theirs = builder.compression(Compression::Snappy).build_batch();
        let heap = allocation_counter::measure(|| {
            theirs.filtered(|_| true).unwrap().build(Some(TimestampMs(5))).unwrap();
            let found = overlap::compare(&theirs, &ours, Offset(1_000)).unwrap();
            assert_eq!(found, overlap::Overlap::Same);
        });
        assert!(heap.bytes_max < 8 * u64::try_from(ours.bytes.len()).unwrap(), "{heap:?}");
    }
}
