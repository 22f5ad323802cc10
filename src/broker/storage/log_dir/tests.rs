//! Tests of a log directory through its public methods: leases, appends, reads, truncations, stops
//! and failures.

mod catch_up;
mod compaction;
mod contradictions;
mod crash;
mod damage;
mod damaged_batches;
mod flush;
mod gap;
mod hostile;
mod recovery;
mod repair;
mod retention;
mod runs;
mod several_writers;
mod standby;
mod stop;
mod tail;
mod timestamps;
mod transaction;
mod writer;

use std::path::Path;
use std::sync::mpsc;

use bytes::Bytes;
use protocol::batch::{self, BatchBuilder, RecordBatch};
use protocol::compression::Compression;
use protocol::control;
use protocol::ids::{
    BrokerEpoch, LeaderEpoch, MirrorIncarnation, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Sequence, TimestampMs, TopicName,
};

use super::*;
use crate::config::TimestampKind;
use crate::disk::{MemoryDisk, ReadMode};
use crate::lease::Follows;
use crate::origin::Origin;
use crate::read_view::{ReadBatches, ReadUpTo, Serving, ServingRole, TimestampedOffset};

/// A directory on an in-memory disk, whose writers run on the test's thread.
pub(crate) struct Bench {
    pub(crate) disk: MemoryDisk,
    pub(crate) dir: LogDir,
}

pub(crate) const DIR: &str = "/logs";

impl Bench {
    pub(crate) fn new() -> Self {
        Self::with_writers(1)
    }

    pub(crate) fn with_writers(writers: usize) -> Self {
        let disk = MemoryDisk::new();
        let dir = open_with_writers(&disk, writers).unwrap();
        Self { disk, dir }
    }

    fn reopen(&mut self) {
        self.dir = open_with_writers(&self.disk, self.dir.writer_count()).unwrap();
    }

    /// Kills the process: written bytes survive, memory does not.
    pub(crate) fn kill(&mut self) {
        self.dir.crash();
        self.reopen();
    }

    /// Cuts the power: only synced data survives.
    pub(crate) fn cut_power(&mut self) {
        self.cut_power_after(MemoryDisk::crash);
    }

    /// Cuts the power; `crash` says what is left on the disk.
    pub(crate) fn cut_power_after(&mut self, crash: impl FnOnce(&MemoryDisk)) {
        self.dir.crash();
        crash(&self.disk);
        self.reopen();
    }

    pub(crate) fn stop_and_start(&mut self) {
        call(&self.dir, |reply| self.dir.close(crate::CloseMode::Clean, reply)).unwrap();
        self.reopen();
    }

    /// Stops cleanly, and lets somebody else change the files before the next start.
    pub(crate) fn stop_and_change(&mut self, change: impl FnOnce(&Disk)) {
        call(&self.dir, |reply| self.dir.close(crate::CloseMode::Clean, reply)).unwrap();
        change(&Disk::Memory(self.disk.clone()));
        self.reopen();
    }

    /// Stops cleanly, and cuts the power before the system has written anything by itself.
    pub(crate) fn stop_and_cut_power(&mut self) {
        call(&self.dir, |reply| self.dir.close(crate::CloseMode::Clean, reply)).unwrap();
        self.disk.crash();
        self.reopen();
    }

    pub(crate) fn lease_with(&self, config: LogConfig) -> Lease {
        call(&self.dir, |reply| self.dir.lease(id(), config, reply)).unwrap()
    }

    pub(crate) fn lease(&self) -> Lease {
        self.lease_with(small())
    }

    pub(crate) fn append(&self, lease: &Lease, append: LogAppend) -> Result<Appended, Error> {
        call(&self.dir, |reply| self.dir.append(lease, append, reply))
    }

    pub(crate) fn produce(&self, lease: &Lease, batch: Bytes) -> Result<Appended, Error> {
        self.append(lease, client(batch))
    }

    pub(crate) fn truncate(&self, lease: &Lease, to: i64) -> Result<Truncated, Error> {
        call(&self.dir, |reply| self.dir.truncate(lease, Offset(to), Follows::Leader, reply))
    }

    pub(crate) fn reset(&self, lease: &Lease, start: i64) -> Result<Truncated, Error> {
        call(&self.dir, |reply| self.dir.reset(lease, Offset(start), Follows::Source, reply))
    }

    pub(crate) fn set_log_start(&self, lease: &Lease, start: i64) -> Result<Offset, Error> {
        call(&self.dir, |reply| self.dir.set_log_start(lease, Offset(start), reply))
    }

    pub(crate) fn tick(&self, now: i64) {
        call(&self.dir, |reply| self.dir.tick(TimestampMs(now), CleanupConfig::default(), reply))
            .unwrap();
    }

    fn names(&self) -> Vec<String> {
        let disk = Disk::Memory(self.disk.clone());
        let entries = disk.list(&Path::new(DIR).join("t-0")).unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }
}

pub(crate) fn open(disk: &MemoryDisk) -> LogDir {
    try_open(disk).unwrap()
}

pub(crate) fn try_open(disk: &MemoryDisk) -> Result<LogDir, Error> {
    open_with_writers(disk, 1)
}

fn open_with_writers(disk: &MemoryDisk, writers: usize) -> Result<LogDir, Error> {
    let options = LogDirOptions {
        driver: Driver::Inline,
        writers,
        config: small(),
        ..LogDirOptions::default()
    };
    LogDir::open(Disk::Memory(disk.clone()), Path::new(DIR), options)
}

/// Segments of a few batches, with an index entry for almost every one.
pub(crate) fn small() -> LogConfig {
    LogConfig { segment_bytes: 600, index_interval_bytes: 100, ..LogConfig::default() }
}

pub(crate) fn id() -> LogId {
    LogId {
        topic: TopicName::from("t"),
        topic_id: "AAAAAAAAAAAAAAAAAAAABw".parse().unwrap(),
        partition: PartitionIndex(0),
        incarnation: None,
    }
}

/// Queues a command, runs it, and returns its result.
pub(crate) fn call<T: Send + 'static>(
    dir: &LogDir,
    command: impl FnOnce(LogReply<T>),
) -> Result<T, Error> {
    let (sender, receiver) = mpsc::channel();
    command(Box::new(move |result| sender.send(result).unwrap()));
    dir.run_pending();
    receiver.recv().expect("every command gets a reply")
}

pub(crate) fn client(batches: Bytes) -> LogAppend {
    LogAppend {
        batches,
        leader_epoch: LeaderEpoch(0),
        origin: Origin::Client,
        now: TimestampMs(1_000),
        compacted: Vec::new(),
        crc_verified: false,
        reset: None,
        guard: Default::default(),
        log_end: None,
    }
}

pub(crate) fn records(count: u8, timestamp: i64) -> BatchBuilder {
    (0..count).fold(BatchBuilder::new(), |builder, at| {
        builder.record(TimestampMs(timestamp), Some(&[at]), Some(&[at; 40]))
    })
}

pub(crate) fn produced(count: u8) -> Bytes {
    records(count, 500).build()
}

/// A batch as written by another leader.
pub(crate) fn batch_at(base: i64, count: u8, epoch: i32) -> Bytes {
    records(count, 500).base_offset(Offset(base)).leader_epoch(LeaderEpoch(epoch)).build()
}

pub(crate) fn replica(batches: Bytes) -> LogAppend {
    LogAppend { leader_epoch: LeaderEpoch(100), origin: Origin::Replica, ..client(batches) }
}

pub(crate) fn read(lease: &Lease, offset: i64) -> Result<ReadBatches, Error> {
    lease.view.read(Offset(offset), 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock)
}

/// Every batch from the log's start to its end.
pub(crate) fn read_all(lease: &Lease) -> Vec<RecordBatch> {
    let mut offset = lease.view.log_start();
    let mut batches = Vec::new();
    while offset < lease.view.log_end() {
        let result = read(lease, offset.0).unwrap();
        if result.bytes.is_empty() {
            // The log was truncated inside a gap: there is no batch before its end.
            break;
        }
        assert!(result.next_offset > offset, "no progress at {offset}");
        offset = result.next_offset;
        batches.extend(batch::split(result.bytes).map(|batch| batch.unwrap()));
    }
    batches
}

pub(crate) fn advance(lease: &Lease, offset: i64) {
    lease.view.advance_high_watermark(lease.incarnation, Offset(offset));
}

#[test]
fn appended_batches_get_offsets_and_epoch_and_are_read_back() {
    let bench = Bench::new();
    let lease = bench.lease();
    let first = bench.produce(&lease, produced(3)).unwrap();
    assert_eq!((first.first_offset, first.last_offset), (Offset(0), Offset(2)));
    let append = LogAppend { leader_epoch: LeaderEpoch(4), ..client(produced(2)) };
    let second = bench.append(&lease, append).unwrap();
    assert_eq!((second.first_offset, second.log_end), (Offset(3), Offset(5)));
    let batches = read_all(&lease);
    assert_eq!(batches.len(), 2);
    assert_eq!(batches[1].header.base_offset, Offset(3));
    assert_eq!(batches[1].header.leader_epoch, LeaderEpoch(4));
    batches.iter().for_each(|batch| batch.verify_crc().unwrap());
    assert_eq!(batches[0].bytes[16..], produced(3)[16..]);
}

#[test]
fn appends_queued_together_are_one_write() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    bench.produce(&lease, produced(1)).unwrap();
    let before = bench.disk.writes();
    let (sender, receiver) = mpsc::channel();
    for _ in 0..5 {
        let sender = sender.clone();
        let reply = Box::new(move |result| sender.send(result).unwrap());
        bench.dir.append(&lease, client(produced(1)), reply);
    }
    bench.dir.run_pending();
    let offsets: Vec<_> =
        receiver.try_iter().map(|result| result.unwrap().first_offset.0).collect();
    assert_eq!(offsets, [1, 2, 3, 4, 5]);
    assert_eq!(bench.disk.writes() - before, 1);
}

#[test]
fn segments_roll_by_size_and_every_offset_is_found() {
    let bench = Bench::new();
    let lease = bench.lease();
    for _ in 0..20 {
        bench.produce(&lease, produced(3)).unwrap();
    }
    assert!(bench.names().iter().filter(|name| name.ends_with(".log")).count() > 3);
    for offset in 0..60 {
        let result = read(&lease, offset).unwrap();
        let first = batch::split(result.bytes).next().unwrap().unwrap();
        assert_eq!(first.header.base_offset, Offset(offset / 3 * 3));
    }
    assert!(read(&lease, 60).unwrap().bytes.is_empty());
    assert!(matches!(read(&lease, 61), Err(Error::OffsetOutOfRange { .. })));
}

#[test]
fn segments_roll_by_batch_time() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig { segment_ms: 100, ..LogConfig::default() });
    for timestamp in [1_000, 1_100, 1_101] {
        bench.produce(&lease, records(1, timestamp).build()).unwrap();
    }
    let logs: Vec<_> = bench.names().into_iter().filter(|name| name.ends_with(".log")).collect();
    assert_eq!(logs, ["00000000000000000000.log", "00000000000000000002.log"]);
}

#[test]
fn control_batch_does_not_keep_a_segment_of_older_records_open() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig { segment_ms: 100, ..LogConfig::default() });
    let reset = control::mirror_pid_reset("a source", TimestampMs(9_000));
    bench.append(&lease, LogAppend { origin: Origin::Coordinator, ..client(reset) }).unwrap();
    for timestamp in [1_000, 1_100] {
        bench.produce(&lease, records(1, timestamp).build()).unwrap();
    }
    bench.truncate(&lease, 2).unwrap();
    bench.produce(&lease, records(1, 1_101).build()).unwrap();

    let bases: Vec<_> = lease.view.segments().iter().map(|segment| segment.base).collect();
    assert_eq!(bases, [Offset(0), Offset(2)]);
}

#[test]
fn control_batches_among_older_records_roll_no_segment() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig { segment_ms: 100, ..LogConfig::default() });
    for timestamp in [1_000, 1_001, 1_002] {
        bench.produce(&lease, records(1, timestamp).build()).unwrap();
        let reset = control::mirror_pid_reset("a source", TimestampMs(9_000));
        bench.append(&lease, LogAppend { origin: Origin::Coordinator, ..client(reset) }).unwrap();
    }
    assert_eq!(lease.view.segments().len(), 1);
}

#[test]
fn reads_stop_at_their_bound() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    for _ in 0..3 {
        bench.produce(&lease, produced(2)).unwrap();
    }
    let read_to = |up_to| {
        lease.view.read(Offset(0), 1 << 20, up_to, ReadMode::MayBlock).unwrap().next_offset
    };
    assert_eq!(read_to(ReadUpTo::HighWatermark), Offset(0));
    advance(&lease, 4);
    assert_eq!(read_to(ReadUpTo::HighWatermark), Offset(4));
    assert_eq!(read_to(ReadUpTo::LogEnd), Offset(6));
}

#[test]
fn reads_respect_max_bytes_but_may_return_one_whole_batch() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    let size = produced(2).len();
    for _ in 0..3 {
        bench.produce(&lease, produced(2)).unwrap();
    }
    let read = |bytes: usize| {
        let up_to = ReadUpTo::LogEnd;
        lease.view.read_within_limit(Offset(0), bytes, up_to, ReadMode::MayBlock).unwrap()
    };
    assert_eq!(read(size * 2 + 1).bytes.len(), size * 2);
    assert_eq!(read(size - 1).bytes.len(), 0);
    let oversized = lease.view.read(Offset(0), size - 1, ReadUpTo::LogEnd, ReadMode::MayBlock);
    assert_eq!(oversized.unwrap().bytes.len(), size);
    assert_eq!(read(0).next_offset, Offset(0));
}

#[test]
fn a_newer_lease_makes_the_older_stale() {
    let bench = Bench::new();
    let old = bench.lease();
    old.view.set_serving(
        old.incarnation,
        Serving { leader_epoch: LeaderEpoch(3), role: ServingRole::Leader },
    );
    let new = bench.lease();
    assert_eq!(new.view.serving(), Serving::OFFLINE);
    let refused = bench.produce(&old, produced(1)).unwrap_err();
    assert!(matches!(refused, Error::StaleLease { held: 1, current: 2, .. }), "{refused}");
    assert!(!old.view.advance_high_watermark(old.incarnation, Offset(0)));
    assert!(!old.view.set_serving(old.incarnation, Serving::OFFLINE));
    bench.produce(&new, produced(1)).unwrap();
}

#[test]
fn fenced_incarnation_cannot_change_the_read_view() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(2)).unwrap();
    let leader = Serving { leader_epoch: LeaderEpoch(1), role: ServingRole::Leader };
    assert!(lease.view.set_serving(lease.incarnation, leader));
    lease.view.fence(lease.incarnation);
    assert_eq!(lease.view.serving(), Serving::OFFLINE);
    assert!(!lease.view.advance_high_watermark(lease.incarnation, Offset(2)));
    assert!(!lease.view.set_serving(lease.incarnation, leader));
    let next = bench.lease();
    assert!(next.view.set_serving(next.incarnation, leader));
    assert!(next.view.advance_high_watermark(next.incarnation, Offset(2)));
}

#[test]
fn new_leader_knows_its_high_watermark_is_stale() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(3)).unwrap();
    let serve = |role| {
        let serving = Serving { leader_epoch: LeaderEpoch(1), role };
        assert!(lease.view.set_serving(lease.incarnation, serving));
        lease.view.is_behind_its_takeover()
    };
    advance(&lease, 2);
    assert!(!serve(ServingRole::Follower));
    assert!(serve(ServingRole::Leader), "an earlier leader may have shown the third record");
    bench.produce(&lease, produced(1)).unwrap();
    advance(&lease, 3);
    assert!(!lease.view.is_behind_its_takeover());
}

#[test]
fn the_high_watermark_outlives_leases_kills_and_stops() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(5)).unwrap();
    advance(&lease, 5);
    assert_eq!(bench.lease().view.high_watermark(), Offset(5));
    bench.tick(0);
    bench.kill();
    assert_eq!(bench.lease().view.high_watermark(), Offset(5));
    bench.stop_and_start();
    assert_eq!(bench.lease().view.high_watermark(), Offset(5));
}

#[test]
fn high_watermark_never_decreases_or_exceeds_the_log_end() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(5)).unwrap();
    advance(&lease, 90);
    assert_eq!(lease.view.high_watermark(), Offset(5));
    advance(&lease, 2);
    assert_eq!(lease.view.high_watermark(), Offset(5));
    bench.truncate(&lease, 3).unwrap();
    assert_eq!(lease.view.high_watermark(), Offset(0));
}

#[test]
fn truncation_removes_whole_batches_and_counts_their_records() {
    let bench = Bench::new();
    let lease = bench.lease();
    for _ in 0..20 {
        bench.produce(&lease, produced(3)).unwrap();
    }
    let truncated = bench.truncate(&lease, 31).unwrap();
    assert_eq!(
        truncated,
        Truncated { log_end: Offset(30), records_truncated: 30, starts_over: false }
    );
    assert_eq!(lease.view.log_end(), Offset(30));
    assert_eq!(read_all(&lease).len(), 10);
    assert_eq!(bench.truncate(&lease, 30).unwrap().records_truncated, 0);
    let again = bench.produce(&lease, produced(1)).unwrap();
    assert_eq!(again.first_offset, Offset(30));
    assert_eq!(bench.truncate(&lease, 0).unwrap().log_end, Offset(0));
    assert!(read_all(&lease).is_empty());
}

#[test]
fn control_records_are_not_counted_as_truncated() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(3)).unwrap();
    let reset = control::mirror_pid_reset("a source", TimestampMs(1));
    bench.append(&lease, LogAppend { origin: Origin::Coordinator, ..client(reset) }).unwrap();
    let truncated = bench.truncate(&lease, 3).unwrap();
    assert_eq!(
        truncated,
        Truncated { log_end: Offset(3), records_truncated: 0, starts_over: false }
    );
    assert_eq!(bench.truncate(&lease, 0).unwrap().records_truncated, 3);
}

#[test]
fn a_truncation_rolls_epochs_back() {
    let bench = Bench::new();
    let lease = bench.lease();
    for (base, epoch) in [(0, 1), (5, 2), (10, 5)] {
        bench.append(&lease, replica(batch_at(base, 5, epoch))).unwrap();
    }
    let view = &lease.view;
    assert_eq!(view.last_epoch(), LeaderEpoch(5));
    let end_of = |epoch| view.end_offset_for_epoch(LeaderEpoch(epoch));
    assert_eq!(end_of(1), Some((LeaderEpoch(1), Offset(5))));
    assert_eq!(end_of(4), Some((LeaderEpoch(2), Offset(10))));
    assert_eq!(end_of(5), Some((LeaderEpoch(5), Offset(15))));
    bench.truncate(&lease, 10).unwrap();
    assert_eq!(view.last_epoch(), LeaderEpoch(2));
    assert_eq!(end_of(2), Some((LeaderEpoch(2), Offset(10))));
}

#[test]
fn lower_epoch_appended_after_deleted_batches_survives_a_kill() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 3, 5))).unwrap();
    bench.append(&lease, replica(batch_at(3, 3, 5))).unwrap();
    advance(&lease, 6);
    bench.set_log_start(&lease, 3).unwrap();
    bench.truncate(&lease, 3).unwrap();
    bench.append(&lease, replica(batch_at(3, 3, 1))).unwrap();
    bench.kill();
    let lease = bench.lease();
    assert_eq!((lease.view.log_start(), lease.view.log_end()), (Offset(3), Offset(6)));
    assert_eq!(lease.view.last_epoch(), LeaderEpoch(1));
}

#[test]
fn truncation_at_the_log_end_drops_an_empty_epoch() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 5, 1))).unwrap();
    let view = &lease.view;
    call(&bench.dir, |reply| bench.dir.start_leader_epoch(&lease, LeaderEpoch(2), reply)).unwrap();
    assert_eq!(view.epoch_start(LeaderEpoch(2)), Some(Offset(5)));
    assert_eq!(bench.truncate(&lease, 5).unwrap().records_truncated, 0);
    assert_eq!(view.epoch_start(LeaderEpoch(2)), None);
    assert_eq!(view.last_epoch(), LeaderEpoch(1));
    bench.append(&lease, replica(batch_at(5, 5, 3))).unwrap();
    assert_eq!(view.end_offset_for_epoch(LeaderEpoch(2)), Some((LeaderEpoch(1), Offset(5))));
}

#[test]
fn empty_epoch_does_not_hide_the_epochs_of_copied_batches() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 5, 1))).unwrap();
    let view = &lease.view;
    let lead = |epoch| {
        call(&bench.dir, |reply| bench.dir.start_leader_epoch(&lease, LeaderEpoch(epoch), reply))
            .unwrap();
    };
    lead(7);
    assert_eq!(view.last_epoch(), LeaderEpoch(1), "nothing was written in epoch 7");
    assert_eq!(view.end_offset_for_epoch(LeaderEpoch(7)), None);
    // Another log continues in a lower epoch, and this one copies it.
    bench.append(&lease, replica(batch_at(5, 5, 3))).unwrap();
    assert_eq!(view.last_epoch(), LeaderEpoch(3));
    assert_eq!(view.end_offset_for_epoch(LeaderEpoch(1)), Some((LeaderEpoch(1), Offset(5))));
    assert_eq!(view.epoch_start(LeaderEpoch(7)), None);
    lead(9);
    lead(8);
    assert_eq!(view.epoch_start(LeaderEpoch(9)), Some(Offset(10)), "a lower one changes nothing");
}

#[test]
fn a_truncation_below_the_start_is_refused() {
    let bench = Bench::new();
    let lease = bench.lease();
    for _ in 0..4 {
        bench.produce(&lease, produced(3)).unwrap();
    }
    advance(&lease, 12);
    bench.set_log_start(&lease, 6).unwrap();
    assert!(matches!(bench.truncate(&lease, 5), Err(Error::OffsetOutOfRange { .. })));
}

#[test]
fn a_reset_empties_the_log_at_its_new_start() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    for _ in 0..10 {
        bench.append(&lease, client(produced(3))).unwrap();
    }
    let truncated = bench.reset(&lease, 1_000).unwrap();
    assert_eq!(
        truncated,
        Truncated { log_end: Offset(1_000), records_truncated: 30, starts_over: false }
    );
    let view = &lease.view;
    assert_eq!((view.log_start(), view.high_watermark()), (Offset(1_000), Offset(1_000)));
    assert_eq!(view.last_epoch(), LeaderEpoch::NONE);
    bench.append(&lease, replica(batch_at(1_000, 2, 3))).unwrap();
    bench.kill();
    let lease = bench.lease();
    assert_eq!(lease.view.log_start(), Offset(1_000));
    assert_eq!(lease.view.log_end(), Offset(1_002));
}

#[test]
fn raising_the_log_start_deletes_only_whole_segments() {
    let bench = Bench::new();
    let lease = bench.lease();
    for _ in 0..20 {
        bench.produce(&lease, produced(3)).unwrap();
    }
    assert!(matches!(bench.set_log_start(&lease, 7), Err(Error::OffsetOutOfRange { .. })));
    advance(&lease, 60);
    assert_eq!(bench.set_log_start(&lease, 20).unwrap(), Offset(20));
    assert!(matches!(read(&lease, 19), Err(Error::OffsetOutOfRange { .. })));
    assert_eq!(read_all(&lease)[0].header.base_offset, Offset(18));
    assert!(bench.names().iter().any(|name| name.ends_with(".deleted")));
    bench.tick(0);
    assert!(!bench.names().iter().any(|name| name.ends_with(".deleted")));
    assert_eq!(bench.set_log_start(&lease, 5).unwrap(), Offset(20));
    bench.set_log_start(&lease, 60).unwrap();
    assert!(read_all(&lease).is_empty());
    assert_eq!(bench.produce(&lease, produced(1)).unwrap().first_offset, Offset(60));
}

#[test]
fn deleting_all_records_writes_no_indexes_for_the_deleted_segment() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(1)).unwrap();
    advance(&lease, 1);

    bench.set_log_start(&lease, 1).unwrap();

    let names = bench.names();
    assert!(names.iter().any(|name| name.ends_with(".log.deleted")), "{names:?}");
    assert!(!names.iter().any(|name| name.contains("index")), "{names:?}");
}

#[test]
fn copied_batches_are_stored_unchanged() {
    let bench = Bench::new();
    let lease = bench.lease();
    let mut bytes = batch_at(0, 4, 1).to_vec();
    bytes.extend_from_slice(&batch_at(10, 2, 1));
    let whole = bytes.len();
    bytes.extend_from_slice(&batch_at(12, 2, 1)[..70]);
    let appended = bench.append(&lease, replica(Bytes::from(bytes.clone()))).unwrap();
    assert_eq!((appended.first_offset, appended.last_offset), (Offset(0), Offset(11)));
    let read: Vec<u8> = read_all(&lease).iter().flat_map(|batch| batch.bytes.to_vec()).collect();
    assert_eq!(read, bytes[..whole]);
    // A read from inside a gap returns the next batch.
    let behind_gap = read_all_from(&lease, 6);
    assert_eq!(behind_gap[0].header.base_offset, Offset(10));
}

pub(crate) fn read_all_from(lease: &Lease, offset: i64) -> Vec<RecordBatch> {
    batch::split(read(lease, offset).unwrap().bytes).map(|batch| batch.unwrap()).collect()
}

#[test]
fn misplaced_or_malformed_copied_batches_are_refused() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 4, 3))).unwrap();
    let refused = |append: LogAppend| bench.append(&lease, append).unwrap_err();
    assert!(matches!(refused(replica(batch_at(3, 2, 3))), Error::NotContiguous { .. }));
    assert!(matches!(refused(replica(batch_at(4, 2, 2))), Error::EpochDecreased { .. }));
    let above = LogAppend { leader_epoch: LeaderEpoch(5), ..replica(batch_at(4, 2, 6)) };
    assert!(matches!(refused(above), Error::EpochAboveLeader { .. }));
    let mut damaged = batch_at(4, 2, 3).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert!(matches!(refused(replica(damaged.into())), Error::CorruptBatch { .. }));
    let mut old = batch_at(4, 2, 3).to_vec();
    old[16] = 1;
    assert!(matches!(refused(replica(old.into())), Error::UnsupportedMagic { magic: 1, .. }));
    let torn = batch_at(4, 2, 3).slice(..30);
    assert!(matches!(refused(replica(torn)), Error::NoWholeBatch { .. }));
    assert_eq!(lease.view.log_end(), Offset(4));
}

#[test]
fn empty_log_accepts_a_first_batch_that_spans_its_log_start() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    bench.reset(&lease, 17).unwrap();
    bench.append(&lease, replica(batch_at(15, 5, 0))).unwrap();
    assert_eq!((lease.view.log_start(), lease.view.log_end()), (Offset(17), Offset(20)));
    assert_eq!(read_all(&lease)[0].header.base_offset, Offset(15));
    assert!(matches!(read(&lease, 16), Err(Error::OffsetOutOfRange { .. })));
    bench.kill();
    let lease = bench.lease();
    assert_eq!((lease.view.log_start(), lease.view.log_end()), (Offset(17), Offset(20)));
    let refused = bench.append(&lease, replica(batch_at(19, 5, 0))).unwrap_err();
    assert!(matches!(refused, Error::NotContiguous { .. }));
}

#[test]
fn log_truncated_to_its_start_accepts_a_batch_that_spans_it() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 1, 0))).unwrap();
    bench.append(&lease, replica(batch_at(1, 3, 0))).unwrap();
    advance(&lease, 4);
    bench.set_log_start(&lease, 2).unwrap();

    for epoch in [2, 1] {
        assert_eq!(bench.truncate(&lease, 3).unwrap().log_end, Offset(2));
        assert_eq!(lease.view.last_epoch(), LeaderEpoch::NONE, "no record is left to compare");
        bench.append(&lease, replica(batch_at(1, 4, epoch))).unwrap();
    }

    bench.kill();
    let batches = read_all_from(&bench.lease(), 2);
    assert!(matches!(&batches[..], [batch] if batch.bytes == batch_at(1, 4, 1)));
}

#[test]
fn log_append_time_rebuilds_the_batch() {
    let bench = Bench::new();
    let config = LogConfig { timestamp_type: TimestampKind::LogAppendTime, ..small() };
    let lease = bench.lease_with(config);
    let appended = bench.produce(&lease, produced(2)).unwrap();
    assert_eq!(appended.log_append_time, TimestampMs(1_000));
    let batch = read_all(&lease).remove(0);
    batch.verify_crc().unwrap();
    assert_eq!(batch.header.max_timestamp, TimestampMs(1_000));
    assert_eq!(batch.header.timestamp_type(), batch::TimestampType::LogAppendTime);
}

#[test]
fn batches_too_large_or_damaged_are_refused() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig { max_message_bytes: 200, ..LogConfig::default() });
    assert!(matches!(bench.produce(&lease, produced(9)), Err(Error::BatchTooLarge { .. })));
    let mut damaged = produced(1).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let refused = bench.produce(&lease, damaged.into()).unwrap_err();
    assert!(matches!(refused, Error::CorruptBatch { .. }));
    let control = records(1, 0).control().build();
    assert!(matches!(bench.produce(&lease, control), Err(Error::ControlFromClient { .. })));
    assert_eq!(lease.view.log_end(), Offset(0));
}

#[test]
fn duplicates_get_the_original_result_even_after_reopening() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    let send = |bench: &Bench, lease: &Lease, sequence: i32| {
        let producer = (ProducerId(9), ProducerEpoch(0), Sequence(sequence));
        let batch = records(3, 500).producer(producer.0, producer.1, producer.2).build();
        bench.produce(lease, batch)
    };
    for sequence in [0, 3, 6] {
        assert!(!send(&bench, &lease, sequence).unwrap().duplicate);
    }
    let check = |bench: &Bench, lease: &Lease, sequence: i32| {
        let again = send(bench, lease, sequence).unwrap();
        assert!(again.duplicate);
        assert_eq!(again.first_offset, Offset(i64::from(sequence)));
        assert_eq!(lease.view.log_end(), Offset(9));
        assert!(matches!(send(bench, lease, 12), Err(Error::Producer(_))));
    };
    check(&bench, &lease, 3);
    bench.kill();
    check(&bench, &bench.lease(), 6);
    bench.stop_and_start();
    check(&bench, &bench.lease(), 6);
    let lease = bench.lease();
    bench.truncate(&lease, 6).unwrap();
    assert!(!send(&bench, &lease, 6).unwrap().duplicate);
    assert_eq!(lease.view.log_end(), Offset(9));
}

#[test]
fn the_last_records_of_a_range_are_found_in_any_segment() {
    let bench = Bench::new();
    let lease = bench.lease();
    // Batches of two records, in segments of three batches. A gap is left from 60 to 99.
    for base in (0..60).step_by(2).chain([100, 102]) {
        bench.append(&lease, replica(batch_at(base, 2, 1))).unwrap();
    }
    let find = |from: i64, to: i64| {
        let found = lease.view.last_records(&(Offset(from)..Offset(to)), ReadMode::MayBlock);
        found.unwrap().map(|offset| offset.0)
    };
    for end in 1..=60 {
        assert_eq!(find(0, end), Some((end - 1) / 2 * 2), "{end}");
    }
    assert_eq!([find(0, 80), find(0, 100), find(59, 100)], [Some(58), Some(58), Some(59)]);
    assert_eq!([find(60, 100), find(70, 90)], [None, None]);
    assert_eq!([find(60, 101), find(0, 104), find(103, 104)], [Some(100), Some(102), Some(103)]);
}

#[test]
fn large_truncation_estimates_its_record_count_from_offsets() {
    const LARGE: usize = 3 << 20;
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    let value = vec![0; LARGE];
    for at in 0..4 {
        // Each batch is followed by a gap.
        let batch = BatchBuilder::new().record(TimestampMs(1), None, Some(&value));
        let batch = batch.base_offset(Offset(at * 10)).leader_epoch(LeaderEpoch(0)).build();
        bench.append(&lease, replica(batch)).unwrap();
    }
    // First three batches of 3 MiB, which end at offset 31; then only one.
    assert_eq!(bench.truncate(&lease, 10).unwrap().records_truncated, 21);
    assert_eq!(bench.truncate(&lease, 0).unwrap().records_truncated, 1);
}

#[test]
fn a_failed_write_closes_the_log_until_it_is_leased_again() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(2)).unwrap();
    bench.disk.fail_write(1);
    let first = bench.produce(&lease, produced(2)).unwrap_err();
    assert!(matches!(first, Error::Closed { .. }), "{first}");
    let later = bench.truncate(&lease, 0).unwrap_err();
    assert_eq!(first, later);
    assert_eq!(read_all(&lease).len(), 1);
    let lease = bench.lease();
    assert_eq!(lease.view.log_end(), Offset(2));
    assert_eq!(bench.produce(&lease, produced(2)).unwrap().first_offset, Offset(2));
    assert_eq!(read_all(&lease).len(), 2);
}

#[test]
fn another_topic_of_the_same_name_is_refused() {
    let bench = Bench::new();
    let lease = bench.lease();
    let other = LogId { topic_id: "AAAAAAAAAAAAAAAAAAAACA".parse().unwrap(), ..id() };
    let lease_other = || call(&bench.dir, |reply| bench.dir.lease(other.clone(), small(), reply));
    assert!(matches!(lease_other(), Err(Error::OtherTopic { .. })));
    call(&bench.dir, |reply| bench.dir.delete(id(), reply)).unwrap();
    assert!(matches!(read(&lease, 0), Err(Error::StaleLease { current: 0, .. })));
    assert!(matches!(bench.produce(&lease, produced(1)), Err(Error::StaleLease { .. })));
    assert_eq!(lease_other().unwrap().view.log_end(), Offset(0));
}

#[test]
fn log_belongs_to_one_incarnation_of_its_topic() {
    let mut bench = Bench::new();
    let of = |number: i64| LogId { incarnation: Some(MirrorIncarnation(number)), ..id() };
    let lease = |bench: &Bench, number| {
        call(&bench.dir, |reply| bench.dir.lease(of(number), small(), reply))
    };
    // A directory without an incarnation takes that of its next lease, and keeps its records.
    bench.produce(&bench.lease(), produced(2)).unwrap();
    assert_eq!(lease(&bench, 3).unwrap().view.log_end(), Offset(2));
    bench.stop_and_start();
    assert_eq!(bench.dir.found(), [of(3)]);
    // A lease from metadata older than the log leaves it alone.
    assert!(matches!(lease(&bench, 2), Err(Error::OtherTopic { .. })));
    call(&bench.dir, |reply| bench.dir.delete(of(2), reply)).unwrap();
    assert_eq!(lease(&bench, 3).unwrap().view.log_end(), Offset(2));
    // The topic was deleted and recreated under the same id.
    assert_eq!(lease(&bench, 4).unwrap().view.log_end(), Offset(0));
    bench.stop_and_start();
    assert_eq!(bench.dir.found(), [of(4)]);
}

#[test]
fn a_directory_in_use_is_refused() {
    let bench = Bench::new();
    let refused = try_open(&bench.disk).err().unwrap();
    assert_eq!(refused, Error::Locked { path: DIR.into() });
}

#[test]
fn a_clean_stop_is_remembered_with_its_broker_epoch_and_a_kill_is_not() {
    let mut bench = Bench::new();
    assert_eq!(bench.dir.previous_broker_epoch(), None);
    bench.dir.set_broker_epoch(BrokerEpoch(12));
    bench.lease();
    bench.stop_and_start();
    assert_eq!(bench.dir.previous_broker_epoch(), Some(BrokerEpoch(12)));
    assert_eq!(bench.dir.found(), [id()]);
    bench.kill();
    assert_eq!(bench.dir.previous_broker_epoch(), None);
}

#[test]
fn closed_directory_refuses_appends() {
    let bench = Bench::new();
    let lease = bench.lease();
    call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap();
    let refused = bench.produce(&lease, produced(1)).unwrap_err();
    assert_eq!(refused, Error::DirectoryClosed { path: DIR.into() });
}

#[test]
fn listener_is_notified_of_appends_and_high_watermark_changes() {
    use std::sync::atomic::{AtomicU64, Ordering};
    let bench = Bench::new();
    let lease = bench.lease();
    let calls = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&calls);
    lease.view.set_listener(
        lease.incarnation,
        Arc::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        }),
    );
    bench.produce(&lease, produced(1)).unwrap();
    advance(&lease, 1);
    advance(&lease, 1);
    assert_eq!(calls.load(Ordering::Relaxed), 2);
    let successor = bench.lease();
    assert!(!lease.view.set_listener(lease.incarnation, Arc::new(|| ())), "it is outdated");
    bench.produce(&successor, produced(1)).unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 3);
}
