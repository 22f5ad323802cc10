//! Tests of compaction: whatever happens around it, the newest committed record of each key stays
//! where it was, readers reach the end of the log, and no producer is forgotten.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::MappedMutexGuard;
use proptest::prelude::*;
use protocol::batch::{BatchBuilder, BatchHeader, RecordBatch};
use protocol::control::{
    ControlRecord, EndTransactionMarker, TransactionEnd, end_transaction_marker, mirror_pid_reset,
};
use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use super::writer::{Replies, finish_all, hold_jobs, only_writer, partition};
use super::{Bench, DIR, advance, call, client, produced, read_all, replica, small};
use crate::background::{Job, JobOutcome};
use crate::compaction::reach::CompactionReach;
use crate::config::CompactionConfig;
use crate::disk::ReadMode;
use crate::epochs::EpochStart;
use crate::lease::Follows;
use crate::log_dir::*;
use crate::open_files::Files;
use crate::origin::Origin;
use crate::partition_log::PartitionLog;
use crate::read_view::ReadUpTo;

mod copies;
mod successors;

const HOUR: i64 = 3_600_000;

/// Everything uncompacted is compacted at once.
pub(super) fn compacted() -> LogConfig {
    let compaction =
        CompactionConfig { dirty_ratio_min: 0.0, delete_retention_ms: HOUR, ..Default::default() };
    // A generated history can last for days, and no producer may be forgotten in it.
    let producer_id_expiration_ms = 1_000 * HOUR;
    let compaction = Some(compaction);
    LogConfig { flush_messages: 1, compaction, producer_id_expiration_ms, ..small() }
}

pub(super) fn compact(bench: &Bench, now: i64) {
    compact_with(bench, now, CleanupConfig::default()).unwrap();
}

fn compact_with(bench: &Bench, now: i64, cleanup: CleanupConfig) -> Result<(), Error> {
    let cleanup = CleanupConfig { compaction_check_ms: 0, ..cleanup };
    super::call(&bench.dir, |reply| bench.dir.tick(TimestampMs(now), cleanup, reply))
}

/// A record of a key: its value, or a tombstone.
type Change = (u8, Option<u8>);

fn batch(producer: i64, sequence: i32, at: i64, changes: &[Change]) -> BatchBuilder {
    let builder =
        BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence));
    changes.iter().enumerate().fold(builder, |builder, (index, (key, value))| {
        let time = TimestampMs(10 * (at + i64::try_from(index).unwrap()));
        builder.record(
            time,
            Some(&[*key]),
            value.map(|value| [value; 30]).as_ref().map(|v| &v[..]),
        )
    })
}

fn marker(producer: i64, end: TransactionEnd) -> LogAppend {
    let marker = EndTransactionMarker {
        end,
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        coordinator_epoch: 0,
        timestamp: TimestampMs(500),
    };
    LogAppend { origin: Origin::Coordinator, ..client(end_transaction_marker(&marker)) }
}

/// The newest record of each key, with its offset, as `read_committed` consumers see it.
type Table = BTreeMap<u8, (i64, u8)>;

/// Reads the log as a consumer does, and checks that it reaches the last stable offset.
fn consume(lease: &Lease, from: i64) -> Vec<RecordBatch> {
    let mut batches = Vec::new();
    let mut offset = Offset(from);
    let end = lease.view.last_stable_offset();
    while offset < end {
        let mode = ReadMode::MayBlock;
        let read = lease.view.read(offset, 300, ReadUpTo::LastStable, mode).unwrap();
        assert!(read.next_offset > offset, "a reader is stuck at {offset}, below {end}");
        let mut aborted = lease.view.aborted_transactions(offset, read.next_offset);
        aborted.sort_by_key(|aborted| aborted.first_offset);
        let mut active = BTreeSet::new();
        for batch in protocol::batch::split(read.bytes) {
            let batch = batch.unwrap();
            let header = &batch.header;
            aborted.retain(|one| {
                let begins = one.first_offset <= header.last_offset();
                if begins {
                    active.insert(one.producer_id);
                }
                !begins
            });
            if header.is_control() {
                if ControlRecord::of_batch(&batch).unwrap().is_some() {
                    active.remove(&header.producer_id);
                }
            } else if !(header.is_transactional() && active.contains(&header.producer_id)) {
                batches.push(batch);
            }
        }
        offset = read.next_offset;
    }
    batches
}

fn table(lease: &Lease) -> Table {
    let mut table = Table::new();
    for batch in consume(lease, lease.view.log_start().0) {
        for record in batch.records().unwrap() {
            let record = record.unwrap();
            if record.offset < lease.view.log_start() {
                continue;
            }
            let key = record.key.unwrap()[0];
            match record.value {
                Some(value) => table.insert(key, (record.offset.0, value[0])),
                None => table.remove(&key),
            };
        }
    }
    table
}

#[test]
fn removed_records_are_set_aside_and_all_others_keep_their_offsets() {
    let bench = Bench::new();
    let lease = bench.lease_with(compacted());
    for (sequence, keys) in [(0, [1, 2]), (2, [3, 4]), (4, [5, 6])] {
        let changes = keys.map(|key| (key, Some(key)));
        bench.append(&lease, client(batch(7, sequence, 0, &changes).build())).unwrap();
    }
    lease.view.advance_high_watermark(lease.incarnation, Offset(6));

    let plan = crate::RepairPlan::for_removal(&lease.view, &[0, 4, 5].map(Offset));
    call(&bench.dir, |reply| bench.dir.repair(&lease, plan, reply)).unwrap();

    assert_eq!(table(&lease), Table::from([(2, (1, 2)), (3, (2, 3)), (4, (3, 4))]));
    assert_eq!(lease.view.log_end(), Offset(6));
    let dir = Path::new(DIR).join("t-0");
    let mut kept = BTreeSet::new();
    for entry in bench.dir.disk().list(&dir).unwrap() {
        assert!(!entry.name.contains(".replaced") && !entry.name.contains(".tmp"));
        if entry.name.ends_with(".truncated.log") {
            let bytes = bench.dir.disk().read(&dir.join(&entry.name)).unwrap();
            for batch in protocol::batch::split(bytes.into()) {
                let records = batch.unwrap().records().unwrap();
                kept.extend(records.map(|record| record.unwrap().offset.0));
            }
        }
    }
    assert_eq!(kept, BTreeSet::from([0, 4, 5]));
}

/// The headers of all batches from `from` on, read without the records.
fn headers(lease: &Lease, mut from: Offset) -> Vec<BatchHeader> {
    let mut all = Vec::new();
    while let headers = lease.view.headers(from).unwrap()
        && let Some(last) = headers.last()
    {
        from = last.next_offset();
        all.extend(headers);
    }
    all
}

#[derive(Debug, Clone)]
enum LogAction {
    Write(Vec<Change>),
    /// Continues or begins a transaction of a producer.
    WriteInTransaction(u8, Vec<Change>),
    End(u8, bool),
    Compact {
        hours: i64,
        few_keys: bool,
    },
    /// Truncates the batches that are not committed.
    Truncate,
    Commit,
    DeleteTo(u8),
    Kill,
    Stop,
    CutPower,
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    proptest::collection::vec((0u8..6, proptest::option::weighted(0.8, any::<u8>())), 1..5)
}

fn step() -> impl Strategy<Value = LogAction> {
    prop_oneof![
        8 => changes().prop_map(LogAction::Write),
        3 => (0u8..2, changes()).prop_map(|(who, what)| LogAction::WriteInTransaction(who, what)),
        3 => (0u8..2, any::<bool>()).prop_map(|(producer, commit)| {
            LogAction::End(producer, commit)
        }),
        4 => (0i64..3, any::<bool>())
            .prop_map(|(hours, few_keys)| LogAction::Compact { hours, few_keys }),
        1 => Just(LogAction::Truncate),
        4 => Just(LogAction::Commit),
        1 => any::<u8>().prop_map(LogAction::DeleteTo),
        1 => Just(LogAction::Kill),
        1 => Just(LogAction::Stop),
        1 => Just(LogAction::CutPower),
    ]
}

/// What was written, in the order of the log.
#[derive(Debug, Clone)]
enum Written {
    Changes { at: i64, producer: Option<u8>, changes: Vec<Change> },
    End { at: i64, producer: u8, commits: bool },
}

impl Written {
    fn at(&self) -> i64 {
        match self {
            Written::Changes { at, .. } | Written::End { at, .. } => *at,
        }
    }
}

struct Run {
    bench: Bench,
    lease: Lease,
    written: Vec<Written>,
    sequences: BTreeMap<i64, i32>,
    committed: i64,
    now: i64,
    /// Whether the last truncation would be undone by a power loss.
    is_truncation_open: bool,
}

impl Run {
    fn new() -> Run {
        let bench = Bench::new();
        let lease = bench.lease_with(compacted());
        let sequences = BTreeMap::new();
        let written = Vec::new();
        Run {
            bench,
            lease,
            written,
            sequences,
            committed: 0,
            now: 1_000,
            is_truncation_open: false,
        }
    }

    fn write(&mut self, producer: i64, transactional: bool, changes: &[Change]) -> i64 {
        let sequence = self.sequences.entry(producer).or_insert(0);
        let at = self.lease.view.log_end().0;
        let mut batch = batch(producer, *sequence, at, changes);
        if transactional {
            batch = batch.transactional();
        }
        *sequence += i32::try_from(changes.len()).unwrap();
        self.is_truncation_open = false;
        self.bench.produce(&self.lease, batch.build()).unwrap().first_offset.0
    }

    fn run(&mut self, step: &LogAction) {
        match step {
            LogAction::Write(changes) => {
                let at = self.write(7, false, changes);
                self.written.push(Written::Changes {
                    at,
                    producer: None,
                    changes: changes.clone(),
                });
            }
            LogAction::WriteInTransaction(producer, changes) => {
                let at = self.write(i64::from(*producer), true, changes);
                let producer = Some(*producer);
                let changes = changes.clone();
                self.written.push(Written::Changes { at, producer, changes });
            }
            LogAction::End(producer, commits) => {
                let end = if *commits { TransactionEnd::Commit } else { TransactionEnd::Abort };
                let appended = self.bench.append(&self.lease, marker((*producer).into(), end));
                let at = appended.unwrap().first_offset.0;
                let producer = *producer;
                self.written.push(Written::End { at, producer, commits: *commits });
            }
            LogAction::Compact { hours, few_keys } => {
                self.now += hours * HOUR + 1;
                let key_bytes = if *few_keys { 100 } else { 1 << 20 };
                let cleanup = CleanupConfig { key_bytes, ..CleanupConfig::default() };
                compact_with(&self.bench, self.now, cleanup).unwrap();
            }
            LogAction::Truncate => {
                let to = self.written.iter().map(Written::at).find(|at| *at >= self.committed);
                if let Some(to) = to {
                    let truncated = self.bench.truncate(&self.lease, to).unwrap();
                    assert_eq!(
                        truncated.log_end,
                        Offset(to),
                        "only committed records are compacted"
                    );
                    self.written.retain(|one| one.at() < to);
                    self.restore_sequences();
                    self.is_truncation_open = true;
                }
            }
            LogAction::Commit => {
                self.committed = self.lease.view.log_end().0;
                advance(&self.lease, self.committed);
            }
            LogAction::DeleteTo(part) => {
                let start = self.lease.view.log_start().0;
                let to = start + (self.committed - start) * i64::from(*part) / 255;
                self.bench.set_log_start(&self.lease, to).unwrap();
            }
            LogAction::Kill => self.again(Bench::kill),
            LogAction::Stop => self.again(Bench::stop_and_start),
            LogAction::CutPower if self.is_truncation_open => self.again(Bench::kill),
            LogAction::CutPower => self.again(Bench::cut_power),
        }
    }

    fn again(&mut self, restart: impl FnOnce(&mut Bench)) {
        restart(&mut self.bench);
        self.lease = self.bench.lease_with(compacted());
        advance(&self.lease, self.committed);
    }

    /// After a truncation, producers continue where the log ends.
    fn restore_sequences(&mut self) {
        self.sequences.clear();
        for written in &self.written {
            if let Written::Changes { producer, changes, .. } = written {
                let producer = producer.map_or(7, i64::from);
                let count = i32::try_from(changes.len()).unwrap();
                *self.sequences.entry(producer).or_insert(0) += count;
            }
        }
    }

    /// The table as it must be read up to the last stable offset.
    fn expected(&self) -> Table {
        let start = self.lease.view.log_start().0;
        let end = self.lease.view.last_stable_offset().0;
        let mut table = Table::new();
        for (index, written) in self.written.iter().enumerate() {
            let Written::Changes { at, producer, changes } = written else { continue };
            let ending = self.written[index..].iter().find_map(|later| match later {
                Written::End { producer: ended, commits, .. } if Some(*ended) == *producer => {
                    Some(*commits)
                }
                Written::End { .. } | Written::Changes { .. } => None,
            });
            if producer.is_some() && ending == Some(false) {
                continue;
            }
            for (offset, (key, value)) in (*at..).zip(changes) {
                if offset < start || offset >= end {
                    continue;
                }
                match value {
                    Some(value) => table.insert(*key, (offset, *value)),
                    None => table.remove(key),
                };
            }
        }
        table
    }

    fn check(&self) {
        assert_eq!(table(&self.lease), self.expected());
        let start = self.lease.view.log_start();
        let read: Vec<BatchHeader> = read_all(&self.lease).iter().map(|one| one.header).collect();
        assert_eq!(headers(&self.lease, start), read);
        let middle = read.get(read.len() / 2).map_or(start, BatchHeader::last_offset);
        assert_eq!(headers(&self.lease, middle), read[read.len() / 2..]);
        for from in self.lease.view.log_start().0..self.lease.view.last_stable_offset().0 {
            consume(&self.lease, from);
        }
        let producers: BTreeMap<_, _> = self.lease.view.producers().into_iter().collect();
        for (producer, next) in &self.sequences {
            let entry = producers.get(&ProducerId(*producer));
            let known = entry.map(|entry| entry.last_sequence().0 + 1);
            assert_eq!(known, Some(*next), "producer {producer}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..crate::proptest_config() })]

    #[test]
    fn newest_record_of_each_key_is_kept(steps in proptest::collection::vec(step(), 1..60)) {
        let mut run = Run::new();
        for step in &steps {
            run.run(step);
            run.check();
        }
        run.run(&LogAction::Commit);
        run.run(&LogAction::Compact { hours: 0, few_keys: false });
        run.check();
    }
}

/// Fills segments with a few keys.
fn filled() -> Run {
    let mut run = Run::new();
    for value in 0..40 {
        run.run(&LogAction::Write(vec![(value % 3, Some(value)), (3, None), (value, Some(1))]));
        if value == 30 {
            run.run(&LogAction::WriteInTransaction(1, vec![(0, Some(99))]));
            run.run(&LogAction::End(1, false));
        }
    }
    run.run(&LogAction::Commit);
    run
}

fn names(bench: &Bench) -> Vec<String> {
    let disk = Disk::Memory(bench.disk.clone());
    let entries = disk.list(&Path::new(DIR).join("t-0")).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn a_crash_at_any_step_leaves_one_complete_set_of_segments() {
    for cuts_power in [false, true] {
        let mut steps = 0;
        for nth in 1.. {
            let mut run = filled();
            run.bench.disk.halt_at_change(nth);
            // The disk may halt where the directory only warns.
            let _ = compact_with(&run.bench, 2_000, CleanupConfig::default());
            if !run.bench.disk.resume() {
                break;
            }
            steps += 1;
            let restart = if cuts_power { Bench::cut_power } else { Bench::kill };
            run.again(restart);
            run.check();
            let left = names(&run.bench).into_iter().find(|name| {
                [".swap", ".cleaned", ".deleted"].iter().any(|suffix| name.ends_with(suffix))
            });
            assert_eq!(left, None, "after {nth} changes");
            run.run(&LogAction::Compact { hours: 0, few_keys: false });
            run.check();
        }
        assert!(steps > 30, "a compaction has more than {steps} steps");
    }
}

#[test]
fn compaction_shrinks_the_log_and_merges_its_segments() {
    let mut run = Run::new();
    for round in 0..3 {
        for value in 0..60 {
            run.run(&LogAction::Write(vec![(value % 3, Some(value)), (3, None)]));
        }
        run.run(&LogAction::Commit);
        let before = run.lease.view.size_in_bytes();
        run.run(&LogAction::Compact { hours: 2, few_keys: false });
        run.check();
        let after = run.lease.view.size_in_bytes();
        assert!(after < before / 2, "{before} bytes became {after}");
        let segments = run.lease.view.segments().len();
        assert!(segments < 25, "{segments} segments in round {round}");
    }
    // The tombstones of key 3 have expired, in all but the active segment.
    let active = run.lease.view.segments().last().unwrap().base;
    let batches = consume(&run.lease, 0);
    let mut records = batches.iter().flat_map(|batch| batch.records().unwrap());
    assert!(!records.any(|record| {
        let record = record.unwrap();
        record.value.is_none() && record.offset < Offset(active.0 - 20)
    }));
}

#[test]
fn a_reader_with_an_old_segment_finds_its_replacement() {
    let run = filled();
    let old = run.lease.view.segments();
    let files = only_writer(&run.bench).files.clone();
    compact(&run.bench, 2_000);
    (0..20).for_each(|check| files.open.close_idle(TimestampMs(check * 5_000)));
    assert!(matches!(
        old[0].file(&files),
        Err(Error::Io { kind: std::io::ErrorKind::NotFound, .. })
    ));
    run.check();
}

#[test]
fn a_full_disk_leaves_the_old_segments_and_an_open_log() {
    let mut run = filled();
    let before = run.lease.view.size_in_bytes();
    let names_before = names(&run.bench);
    run.bench.disk.set_full(true);
    compact(&run.bench, 2_000);
    run.bench.disk.set_full(false);
    assert_eq!(run.lease.view.size_in_bytes(), before);
    let segments = |names: Vec<String>| -> Vec<String> {
        names.into_iter().filter(|name| name.ends_with(".log")).collect()
    };
    assert_eq!(segments(names(&run.bench)), segments(names_before));
    run.run(&LogAction::Write(vec![(1, Some(1))]));
    compact(&run.bench, 3_000);
    assert_eq!(run.lease.view.segments().len(), segments(names(&run.bench)).len());
    run.run(&LogAction::Compact { hours: 1, few_keys: false });
    assert!(run.lease.view.size_in_bytes() < before, "it is tried again");
    run.check();
}

#[test]
fn lags_and_the_dirty_ratio_decide_when_to_compact() {
    let lags = CompactionConfig { dirty_ratio_min: 1.0, ..Default::default() };
    for (compaction, now, is_compacted) in [
        (CompactionConfig { dirty_ratio_min: 0.99, ..lags }, 2_000, true),
        (lags, 2_000, false),
        (CompactionConfig { lag_max_ms: 5_000, ..lags }, 2_000, false),
        (CompactionConfig { lag_max_ms: 5_000, ..lags }, 9_000, true),
        (CompactionConfig { lag_min_ms: 5_000, dirty_ratio_min: 0.0, ..lags }, 2_000, false),
        (CompactionConfig { lag_min_ms: 5_000, dirty_ratio_min: 0.0, ..lags }, 9_000, true),
    ] {
        let run = filled();
        let config = LogConfig { compaction: Some(compaction), ..compacted() };
        let configured = |reply| run.bench.dir.configure(&run.lease, config, reply);
        super::call(&run.bench.dir, configured).unwrap();
        let before = run.lease.view.size_in_bytes();
        compact(&run.bench, now);
        assert_eq!(run.lease.view.size_in_bytes() < before, is_compacted, "{compaction:?} {now}");
    }
}

#[test]
fn keys_of_many_logs_are_compacted_in_turn() {
    let run = filled();
    let off = CleanupConfig { compacts: false, ..CleanupConfig::default() };
    let before = run.lease.view.size_in_bytes();
    compact_with(&run.bench, 2_000, off).unwrap();
    assert_eq!(run.lease.view.size_in_bytes(), before, "log.cleaner.enable is false");
    let other = LogId { partition: protocol::ids::PartitionIndex(1), ..super::id() };
    let lease = super::call(&run.bench.dir, |reply| {
        run.bench.dir.lease(other, compacted(), reply);
    })
    .unwrap();
    for value in 0..40 {
        run.bench.produce(&lease, batch(-1, -1, 0, &[(1, Some(value))]).build()).unwrap();
    }
    advance(&lease, 40);
    let other_before = lease.view.size_in_bytes();
    compact(&run.bench, 2_001);
    assert!(run.lease.view.size_in_bytes() < before);
    assert!(lease.view.size_in_bytes() < other_before);
}

#[test]
fn bytes_of_kept_records_do_not_change() {
    let mut run = filled();
    let records = |run: &Run| -> BTreeMap<Offset, (TimestampMs, Option<Bytes>, Option<Bytes>)> {
        let batches = consume(&run.lease, 0);
        let records = batches.iter().flat_map(|batch| batch.records().unwrap());
        let parts = records.map(|record| record.unwrap());
        parts.map(|one| (one.offset, (one.timestamp, one.key, one.value))).collect()
    };
    let before = records(&run);
    run.run(&LogAction::Compact { hours: 0, few_keys: false });
    let after = records(&run);
    assert!(after.len() < before.len());
    assert!(after.iter().all(|(offset, record)| before.get(offset) == Some(record)));
}

#[test]
fn segments_deleted_meanwhile_do_not_stop_a_compaction() {
    let run = filled();
    let view = Arc::clone(&run.lease.view);
    let jobs = hold_jobs(&run.bench);
    compact(&run.bench, 2_000);
    let job = jobs.try_iter().find(|job| matches!(job, Job::Compact(_))).unwrap();
    let sealed = log_of(&run).sealed_lock();
    let swap = sealed.lock();
    let disk = Disk::Memory(run.bench.disk.clone());
    let compaction =
        std::thread::spawn(move || job.run(&Files::new(disk, Path::new(DIR), OpenFiles::new(10))));
    while !names(&run.bench).iter().any(|name| name.ends_with(".cleaned")) {
        std::thread::yield_now();
    }
    // The first new segment is ready, but the first old one is deleted.
    let segments = view.segments();
    view.replace_segments(segments[1..].to_vec());
    drop(swap);
    let Some(JobOutcome::Compacted(outcome)) = compaction.join().unwrap() else { unreachable!() };
    let compacted = outcome.result.unwrap();
    assert_eq!(compacted.end, segments.last().unwrap().base);
    assert!(compacted.bytes_after < compacted.bytes_before);
    assert_eq!(view.segments()[0].base, segments[1].base);
}

/// The writer's side of the log.
fn log_of(run: &Run) -> MappedMutexGuard<'_, PartitionLog> {
    MappedMutexGuard::map(only_writer(&run.bench), |writer| writer.log(run.lease.slot))
}

#[test]
fn a_damaged_offset_removes_no_newer_record() {
    for (from, to) in [(60u8, 2u8), (60, 90)] {
        let mut run = filled();
        let segments = run.lease.view.segments();
        let holder = segments.iter().rfind(|segment| segment.base <= Offset(from.into())).unwrap();
        let file = Disk::Memory(run.bench.disk.clone()).open(holder.path()).unwrap();
        let mut bytes = vec![0; usize::try_from(holder.bytes()).unwrap()];
        file.read_at(0, &mut bytes, ReadMode::MayBlock).unwrap();
        let offset = i64::from(from).to_be_bytes();
        let at = bytes.windows(8).position(|window| window == offset).unwrap();
        // No checksum covers a batch's offset.
        file.write_at(at as u64, &i64::from(to).to_be_bytes()).unwrap();
        let before = run.lease.view.size_in_bytes();
        compact(&run.bench, 2_000);
        assert_eq!(run.lease.view.size_in_bytes(), before, "offset {from} became {to}");
        file.write_at(at as u64, &offset).unwrap();
        run.run(&LogAction::Compact { hours: 2, few_keys: false });
        assert!(run.lease.view.size_in_bytes() < before, "mended, it is compacted");
        run.check();
    }
}

#[test]
fn epoch_end_offsets_survive_compaction_of_all_their_records() {
    let mut run = Run::new();
    let ends = |run: &Run| -> Vec<_> {
        (1..4).map(|epoch| run.lease.view.end_offset_for_epoch(LeaderEpoch(epoch))).collect()
    };
    for epoch in 1..4 {
        call(&run.bench.dir, |reply| {
            run.bench.dir.start_leader_epoch(&run.lease, LeaderEpoch(epoch), reply);
        })
        .unwrap();
        for _ in 0..if epoch == 3 { 20 } else { 2 } {
            let changes = [(1, Some(1))];
            let batch = batch(7, run.sequences.get(&7).copied().unwrap_or(0), 0, &changes);
            *run.sequences.entry(7).or_insert(0) += 1;
            let append = LogAppend { leader_epoch: LeaderEpoch(epoch), ..client(batch.build()) };
            run.bench.append(&run.lease, append).unwrap();
        }
    }
    run.run(&LogAction::Commit);
    let before = ends(&run);
    compact(&run.bench, 2_000);
    let batches = consume(&run.lease, 0);
    assert!(batches.iter().all(|batch| batch.header.leader_epoch != LeaderEpoch(2)));
    // Without a checkpoint, recovery reads the compacted segments.
    run.again(Bench::kill);
    assert_eq!(ends(&run), before);
}

#[test]
fn a_swap_delays_only_deletions_of_its_own_log() {
    let run = filled();
    let jobs = hold_jobs(&run.bench);
    let replies = Replies::default();
    let other = call(&run.bench.dir, |reply| run.bench.dir.lease(partition(1), small(), reply));
    let sealed = log_of(&run).sealed_lock();
    let swap = sealed.lock();
    run.bench.dir.set_log_start(&run.lease, Offset(20), replies.note("deleted"));
    run.bench.dir.append(&run.lease, client(produced(1)), replies.note("written after that"));
    run.bench.dir.append(&other.unwrap(), client(produced(1)), replies.note("written elsewhere"));
    run.bench.dir.run_pending();
    assert_eq!(replies.take(), ["written elsewhere"]);
    drop(swap);
    finish_all(&run.bench, &jobs);
    assert_eq!(replies.take(), ["written after that", "deleted"]);
}

#[test]
fn deletion_is_durable_before_it_is_acknowledged() {
    let mut run = filled();
    run.bench.set_log_start(&run.lease, 20).unwrap();
    run.again(Bench::kill);
    assert_eq!(run.lease.view.log_start(), Offset(20));
    for nth in 1.. {
        let run = filled();
        run.bench.disk.fail_write(nth);
        let writes = run.bench.disk.writes();
        let deleted = run.bench.set_log_start(&run.lease, 40);
        if run.bench.disk.writes() - writes < nth {
            assert!(nth > 1 && deleted.is_ok());
            break;
        }
        assert!(deleted.is_err(), "write {nth} failed");
    }
}

#[test]
fn a_damaged_new_segment_takes_no_old_ones_with_it() {
    let mut kept = 0;
    let mut lost = 0;
    for nth in 1.. {
        let mut run = filled();
        run.bench.disk.halt_at_change(nth);
        let _ = compact_with(&run.bench, 2_000, CleanupConfig::default());
        if !run.bench.disk.resume() {
            break;
        }
        let Some(swap) = names(&run.bench).into_iter().find(|name| name.ends_with(".swap")) else {
            continue;
        };
        let disk = Disk::Memory(run.bench.disk.clone());
        disk.open(&Path::new(DIR).join("t-0").join(swap)).unwrap().set_len(70).unwrap();
        run.bench.kill();
        run.lease = run.bench.lease_with(compacted());
        if run.lease.view.loss().is_none() {
            run.check();
            kept += 1;
        } else {
            assert!(names(&run.bench).iter().any(|name| name.ends_with(".swap.damaged")));
            lost += 1;
        }
    }
    assert!(kept > 0 && lost > 0, "{kept} kept, {lost} lost");
}

#[test]
fn missing_segment_is_detected_despite_replaced_segment_files() {
    let mut run = filled();
    let config = LogConfig { file_delete_delay_ms: 60_000, ..compacted() };
    run.lease = run.bench.lease_with(config);
    compact(&run.bench, 2_000);
    assert!(names(&run.bench).iter().any(|name| name.ends_with(".deleted")));
    let segments = run.lease.view.segments();
    let removed = segments[segments.len() / 2].path();
    run.bench.stop_and_change(|disk| disk.remove(removed).unwrap());
    assert!(run.bench.lease_with(compacted()).view.loss().is_some());
}

#[test]
fn refilled_log_is_compacted_from_the_start() {
    let mut run = filled();
    compact(&run.bench, 2_000);
    let last = run.lease.view.segments().last().unwrap().base;
    let first = run.lease.view.segments()[0].path().to_path_buf();
    run.bench.stop_and_change(|disk| disk.remove(&first).unwrap());
    run.bench.lease_with(compacted());
    let path = Path::new(DIR).join("t-0/compaction-checkpoint");
    let disk = Disk::Memory(run.bench.disk.clone());
    let mut text = vec![0; 100];
    let read = disk.open(&path).unwrap().read_at(0, &mut text, ReadMode::MayBlock).unwrap();
    let text = String::from_utf8_lossy(&text[..read]).into_owned();
    assert!(text.lines().any(|line| line.starts_with("0 ")), "compacted up to {last}: {text}");
}

#[test]
fn empty_epoch_does_not_hide_the_epoch_of_a_batch_after_a_gap() {
    let bench = Bench::new();
    let lease = bench.lease_with(compacted());
    let copy = |epoch: i32, at: i64| {
        let batch = batch(-1, -1, at, &[(1, Some(1))]).base_offset(Offset(at));
        let batch = batch.leader_epoch(LeaderEpoch(epoch)).build();
        bench.append(&lease, replica(batch)).unwrap();
    };
    copy(3, 0);
    call(&bench.dir, |reply| bench.dir.start_leader_epoch(&lease, LeaderEpoch(5), reply)).unwrap();
    copy(3, 10);
    copy(3, 11);
    assert_eq!(lease.view.last_epoch(), LeaderEpoch(3));
}

/// Otherwise every start would check the whole log, to rebuild them.
#[test]
fn compacted_segments_have_transaction_indexes() {
    let bench = Bench::new();
    let lease = bench.lease_with(compacted());
    for at in 0..30 {
        bench.produce(&lease, batch(1, at, at.into(), &[(0, Some(1))]).build()).unwrap();
    }
    advance(&lease, 30);
    compact(&bench, 0);
    let segments = lease.view.segments();
    assert!(read_all(&lease).len() < 30);
    for segment in &segments[..segments.len() - 1] {
        let path = segment.path().with_extension("txnindex");
        assert_eq!(Disk::Memory(bench.disk.clone()).size(&path).unwrap(), 0);
    }
}

#[test]
fn producer_snapshots_are_removed_with_the_segments_that_compaction_merges() {
    let bench = Bench::new();
    let lease = bench.lease_with(compacted());
    for at in 0..100 {
        bench.produce(&lease, batch(1, at, at.into(), &[(0, Some(1))]).build()).unwrap();
        advance(&lease, i64::from(at) + 1);
        compact(&bench, 0);
    }
    let mut snapshots: Vec<_> = names(&bench).into_iter().collect();
    snapshots.retain(|name| name.ends_with(".snapshot"));
    snapshots.sort();
    let segments = lease.view.segments();
    let rolled = segments.iter().filter(|segment| segment.base > Offset::ZERO);
    let expected = rolled.map(|segment| format!("{:020}.snapshot", segment.base.0));
    assert_eq!(snapshots, expected.collect::<Vec<_>>());
    assert!(segments.len() <= 4, "{} segments are left", segments.len());
}
