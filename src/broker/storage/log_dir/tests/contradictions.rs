//! Flips the bits that no batch's checksum covers, and puts back older copies of files, after a
//! clean stop, a kill and a power cut. The log must then give the same results as before, or
//! report that it needs a repair, which must succeed. It must never give a different result.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::batch::{self, BatchBuilder, BatchHeader};
use protocol::control::{EndTransactionMarker, TransactionEnd, end_transaction_marker};
use protocol::ids::{ProducerEpoch, ProducerId, Sequence};

use super::damage::{Files, files};
use super::{Bench, advance, batch_at, call, read_all, records, replica, small, try_open};
use crate::checkpoint::LOG_START_FILE;
use crate::config::{CompactionConfig, RetentionConfig};
use crate::disk::{MemoryDisk, ReadMode};
use crate::epochs::LEADER_EPOCH_FILE;
use crate::log_dir::*;
use crate::partition_log::Stop;
use crate::read_view::ReadUpTo;

const BATCHES: usize = 14;
const SMALL_SEGMENT_BYTES: u32 = 600;
/// This size gives a single segment, which is too small for index files.
const LARGE_SEGMENT_BYTES: u32 = 4_000;
/// The base offset, the length, the leader epoch and the magic byte.
const UNPROTECTED_BYTES: usize = 17;

/// The kind of log, and how it was stopped.
#[derive(Debug, Clone, Copy)]
struct Scenario {
    /// Whether offsets are missing between batches and between segments, and before the last one.
    has_gaps: bool,
    segment_bytes: u32,
    stop: Stop,
    history: History,
}

/// What happened to a log besides appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum History {
    OnlyAppends,
    /// Divergent batches with this many records each were appended, and then truncated.
    Truncated {
        records: u8,
    },
    Compacted,
}

fn scenarios() -> impl Iterator<Item = Scenario> {
    let mut scenarios = Vec::new();
    for segment_bytes in [SMALL_SEGMENT_BYTES, LARGE_SEGMENT_BYTES] {
        for has_gaps in [false, true] {
            for stop in [Stop::Clean, Stop::Killed, Stop::Unclean] {
                let history = History::OnlyAppends;
                scenarios.push(Scenario { has_gaps, segment_bytes, stop, history });
            }
        }
    }
    scenarios.into_iter()
}

fn scenarios_with_histories() -> impl Iterator<Item = Scenario> {
    let histories = [
        History::OnlyAppends,
        History::Truncated { records: 2 },
        History::Truncated { records: 3 },
        History::Compacted,
    ];
    scenarios()
        .flat_map(move |scenario| histories.map(|history| Scenario { history, ..scenario }))
        // A single segment is never compacted.
        .filter(|scenario| {
            scenario.history != History::Compacted || scenario.segment_bytes == SMALL_SEGMENT_BYTES
        })
}

fn timestamp(number: usize) -> i64 {
    1_000 + 100 * i64::try_from(number).unwrap()
}

/// Builds the log's batches. Every third batch is a marker that aborts the two batches before it.
/// In a compacted log, every third batch instead repeats the key of the previous batch. The last
/// batch is alone in its leader epoch.
fn batches(Scenario { has_gaps, history, .. }: Scenario) -> Vec<Bytes> {
    let mut next_offset = 0;
    let build = |number: usize| {
        let producer_id = ProducerId(i64::try_from(number / 3).unwrap());
        let producer_epoch = ProducerEpoch(0);
        let timestamp = timestamp(number);
        let bytes = match i32::try_from(number % 3).unwrap() {
            part if history == History::Compacted => {
                let key = (number - usize::from(part == 2)).to_be_bytes();
                let record = |builder: BatchBuilder| {
                    builder.record(TimestampMs(timestamp), Some(&key), Some(&[0; 40]))
                };
                record(record(BatchBuilder::new())).build()
            }
            2 => end_transaction_marker(&EndTransactionMarker {
                end: TransactionEnd::Abort,
                producer_id,
                producer_epoch,
                coordinator_epoch: 1,
                timestamp: TimestampMs(timestamp),
            }),
            part => records(2, timestamp)
                .producer(producer_id, producer_epoch, Sequence(part * 2))
                .transactional()
                .build(),
        };
        if has_gaps && [3, 4, 6, 7, 11, 12, 13].contains(&number) {
            next_offset += 5;
        }
        let epoch = if number == BATCHES - 1 { 9 } else { i32::try_from(number / 4 * 2).unwrap() };
        let header = BatchHeader {
            base_offset: Offset(next_offset),
            leader_epoch: LeaderEpoch(epoch),
            ..BatchHeader::parse(&bytes).unwrap()
        };
        next_offset = header.next_offset().0;
        Bytes::from([&header.to_bytes()[..], &bytes[batch::HEADER_BYTES..]].concat())
    };
    (0..BATCHES).map(build).collect()
}

/// One lookup in a log, with its result as text.
struct Lookup {
    description: String,
    result: Result<String, Error>,
}

fn results(lease: &Lease, end: Offset) -> Vec<Lookup> {
    let view = &lease.view;
    let mode = ReadMode::MayBlock;
    let mut results = Vec::new();
    let mut add = |description: &str, result| {
        results.push(Lookup { description: description.to_owned(), result })
    };
    // Read backwards, so that a read cannot rely on the checks that the previous read has made.
    for offset in (view.log_start().0..end.0).rev() {
        let read = view.read(Offset(offset), 1, ReadUpTo::LogEnd, mode);
        let header = read.map(|read| format!("{:?}", BatchHeader::parse(&read.bytes)));
        add(&format!("the batch at {offset}"), header);
    }
    for time in (0..BATCHES).map(timestamp).map(TimestampMs) {
        let found = view.offset_for_timestamp(time, ReadUpTo::LogEnd, mode);
        add(&format!("the offset at {time}"), found.map(|found| format!("{found:?}")));
        let retention = RetentionConfig { ms: 0, bytes: -1 };
        let start = view.start_after_retention(retention, time, end);
        add(&format!("the retention at {time}"), Ok(start.to_string()));
    }
    add("the end", Ok(view.log_end().to_string()));
    add("the epochs", Ok(format!("{:?}", view.epochs_from(view.log_start()))));
    add("the aborts", Ok(format!("{:?}", view.aborted_transactions(view.log_start(), end))));
    add("the open transactions", Ok(format!("{:?}", view.open_transactions())));
    results
}

/// A stopped log without damage.
struct Original {
    scenario: Scenario,
    batches: Vec<Bytes>,
    files: Files,
    /// Copies of the files from earlier points in the log's history.
    older: Vec<Files>,
    start: Offset,
    end: Offset,
    results: Vec<Lookup>,
}

impl Scenario {
    fn lease(self, bench: &Bench) -> Lease {
        bench.lease_with(LogConfig { segment_bytes: self.segment_bytes, ..small() })
    }

    /// Appends three batches of another leader, and then truncates them. Returns a copy of the
    /// files after each append.
    fn diverge(self, bench: &mut Bench, records: u8) -> Vec<Files> {
        let mut older = Vec::new();
        let lease = self.lease(bench);
        let end = lease.view.log_end().0;
        let epoch = lease.view.last_epoch().0 + 1;
        drop(lease);
        for number in 0..3 {
            let batch = batch_at(end + number * i64::from(records), records, epoch);
            bench.append(&self.lease(bench), replica(batch)).unwrap();
            bench.stop_and_change(|disk| older.push(files(disk)));
        }
        bench.truncate(&self.lease(bench), end).unwrap();
        older
    }

    fn compact(self, bench: &Bench) {
        let compaction = Some(CompactionConfig { dirty_ratio_min: 0.0, ..Default::default() });
        let config = LogConfig { segment_bytes: self.segment_bytes, compaction, ..small() };
        let lease = bench.lease_with(config);
        let before = read_all(&lease).len();
        let cleanup = CleanupConfig { compaction_check_ms: 0, ..CleanupConfig::default() };
        call(&bench.dir, |reply| bench.dir.tick(TimestampMs(5_000), cleanup, reply)).unwrap();
        assert!(read_all(&lease).len() < before);
    }

    /// Writes the log and stops it. Without a clean stop, the checkpoints lack the last two
    /// batches.
    fn write(self) -> Original {
        let mut bench = Bench::new();
        let batches = batches(self);
        let disk = Disk::Memory(bench.disk.clone());
        let mut older = Vec::new();
        for (number, bytes) in batches.iter().enumerate() {
            if let (History::Truncated { records }, 4 | 8) = (self.history, number) {
                older.extend(self.diverge(&mut bench, records));
            }
            let lease = self.lease(&bench);
            let end = bench.append(&lease, replica(bytes.clone())).unwrap().log_end;
            advance(&lease, end.0);
            if number == 6 {
                bench.set_log_start(&lease, 2).unwrap();
            }
            if self.history == History::Compacted && number == BATCHES - 3 {
                self.compact(&bench);
            }
            if number < BATCHES - 2 {
                bench.stop_and_change(|disk| older.push(files(disk)));
                bench.dir.set_broker_epoch(BrokerEpoch(1));
                bench.tick(0);
            }
        }
        let lease = self.lease(&bench);
        let start = lease.view.log_start();
        let end = lease.view.log_end();
        let results = results(&lease, end);
        let batches = read_all(&lease).into_iter().map(|batch| batch.bytes).collect();
        let mode = if self.stop == Stop::Clean { CloseMode::Clean } else { CloseMode::Unclean };
        call(&bench.dir, |reply| bench.dir.close(mode, reply)).unwrap();
        let mut files = files(&disk);
        if self.stop == Stop::Unclean {
            files.insert(Path::new(super::DIR).join(".lock"), b"another boot".to_vec());
        }
        Original { scenario: self, batches, files, older, start, end, results }
    }
}

/// When the log noticed that it needs a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Noticed {
    /// The log needs no repair.
    Never,
    /// The directory is refused, or the replica does not claim to be complete.
    InDirectory,
    AtStart,
    AtRead,
}

/// How a log has failed the test.
#[derive(Debug, PartialEq)]
enum Failure {
    Storage(Error),
    WrongStart(Offset),
    WrongResult { lookup: String, found: String, expected: String },
    NotRepaired(Noticed),
}

impl Original {
    /// Starts the log with `content` in the file at `path`, compares the log's results with the
    /// original ones, and repairs the log.
    fn start_with(&self, path: &Path, content: &[u8]) -> Result<Noticed, Failure> {
        let memory = MemoryDisk::new();
        let disk = Disk::Memory(memory.clone());
        let others = self.files.iter().map(|(path, bytes)| (path.as_path(), bytes.as_slice()));
        for (path, bytes) in others.filter(|(other, _)| *other != path).chain([(path, content)]) {
            disk.create_dir(path.parent().unwrap()).unwrap();
            disk.create(path).unwrap().write_at(0, bytes).unwrap();
        }
        let mut bench = match try_open(&memory) {
            Ok(dir) => Bench { disk: memory, dir },
            Err(Error::CorruptFile { path: named, .. }) if named == path => {
                return Ok(Noticed::InDirectory);
            }
            Err(error) => return Err(Failure::Storage(error)),
        };
        let is_complete = bench.dir.found_whole().count() == 1;
        let lease = self.scenario.lease(&bench);
        let noticed = match lease.view.loss() {
            Some(_) => Noticed::AtStart,
            // After a power cut, no replica claims to have the end of its log.
            None if self.scenario.stop == Stop::Unclean && lease.view.log_end() < self.end => {
                Noticed::AtStart
            }
            None if !is_complete => return Ok(Noticed::InDirectory),
            None => self.compare(&lease)?,
        };
        if let Some(from) = lease.view.repair_start() {
            call(&bench.dir, |reply| bench.dir.drop_damaged(&lease, from, reply)).unwrap();
        }
        self.copy_missing(&bench, &lease)?;
        bench.kill();
        let lease = self.scenario.lease(&bench);
        let found = read_all(&lease);
        let is_repaired = if self.scenario.history == History::Compacted && is_segment(path) {
            // Like a follower that has not compacted yet, it may have more than the original.
            self.batches.iter().map(|bytes| BatchHeader::parse(bytes).unwrap()).all(|expected| {
                found.iter().any(|batch| batch.header.last_offset() == expected.last_offset())
            })
        } else {
            found.iter().map(|batch| &batch.bytes).eq(&self.batches)
        };
        if lease.view.loss().is_some() || !is_repaired {
            return Err(Failure::NotRepaired(noticed));
        }
        Ok(noticed)
    }

    fn compare(&self, lease: &Lease) -> Result<Noticed, Failure> {
        if lease.view.log_start() != self.start {
            return Err(Failure::WrongStart(lease.view.log_start()));
        }
        let mut noticed = Noticed::Never;
        for (found, expected) in results(lease, self.end).into_iter().zip(&self.results) {
            if found.result.is_err() && lease.view.repair_start().is_some() {
                noticed = Noticed::AtRead;
            } else if found.result != expected.result {
                return Err(Failure::WrongResult {
                    lookup: found.description,
                    found: format!("{:?}", found.result),
                    expected: format!("{:?}", expected.result),
                });
            }
        }
        Ok(noticed)
    }

    /// Copies what the log lacks, as a follower does.
    fn copy_missing(&self, bench: &Bench, lease: &Lease) -> Result<(), Failure> {
        for bytes in &self.batches {
            if BatchHeader::parse(bytes).unwrap().next_offset() > lease.view.log_end() {
                bench.append(lease, replica(bytes.clone())).map_err(Failure::Storage)?;
            }
        }
        lease.view.clear_loss();
        bench.tick(10_000);
        Ok(())
    }

    /// The positions of a file's bits that are outside the checksum of any batch.
    fn unprotected_bits(&self, path: &Path) -> Vec<usize> {
        let bytes = &self.files[path];
        if !is_segment(path) {
            return (0..bytes.len() * 8).collect();
        }
        let mut bits = Vec::new();
        let mut position = 0;
        for batch in batch::split(Bytes::from(bytes.clone())).map(Result::unwrap) {
            // Batches below the log start are never read, so damage to them is not noticed.
            if batch.header.next_offset() > self.start {
                bits.extend(position * 8..(position + UNPROTECTED_BYTES) * 8);
            }
            position += batch.bytes.len();
        }
        bits
    }

    fn flip(&self, path: &Path, bit: usize) -> Result<Noticed, Failure> {
        let mut bytes = self.files[path].clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        self.start_with(path, &bytes)
    }

    /// Whether an older copy of this file can change the results without being detected. The log
    /// cannot tell that a snapshot or a segment predates a truncation, and no batch records where
    /// in a gap a leader epoch began.
    fn is_undetectable(&self, path: &Path) -> bool {
        let is_epochs = path.ends_with(LEADER_EPOCH_FILE);
        match self.scenario.history {
            History::OnlyAppends => false,
            History::Compacted => is_epochs,
            History::Truncated { .. } => {
                (is_epochs && self.scenario.has_gaps)
                    || path.extension() == Some("snapshot".as_ref())
                    || (is_segment(path) && !self.files.contains_key(path))
            }
        }
    }

    fn last_segment(&self) -> &PathBuf {
        self.files.keys().rfind(|path| is_segment(path)).unwrap()
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

fn assert_none(failures: &[String]) {
    let shown: Vec<_> = failures.iter().step_by(failures.len() / 40 + 1).cloned().collect();
    assert!(failures.is_empty(), "{} cases, among them:\n{}", failures.len(), shown.join("\n"));
}

/// Flips every `step`th bit of every file. An odd step hits each position within a byte in turn.
fn flip_bits(step: usize) {
    let mut failures = Vec::new();
    for scenario in scenarios() {
        let original = scenario.write();
        let bits = original.files.keys().flat_map(|path| {
            original.unprotected_bits(path).into_iter().map(move |bit| (path, bit))
        });
        for (path, bit) in bits.step_by(step) {
            match original.flip(path, bit) {
                // Only a damaged batch needs another replica: other files can be rebuilt.
                Ok(Noticed::Never | Noticed::InDirectory) if !is_segment(path) => {}
                Ok(Noticed::AtStart | Noticed::AtRead) if is_segment(path) => {}
                other => failures.push(format!("{scenario:?} {path:?} bit {bit}: {other:?}")),
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn sampled_flipped_bits_change_no_result_silently() {
    flip_bits(211);
}

#[test]
#[ignore = "long: starts a log once for about every second byte of its files"]
fn no_flipped_bit_changes_a_result_silently() {
    flip_bits(17);
}

#[test]
fn flipped_bit_in_the_last_batch_is_noticed_at_the_start() {
    let mut failures = Vec::new();
    for scenario in scenarios() {
        let original = scenario.write();
        let path = original.last_segment();
        for bit in original.unprotected_bits(path).into_iter().rev().take(UNPROTECTED_BYTES * 8) {
            let noticed = original.flip(path, bit);
            if noticed != Ok(Noticed::AtStart) {
                failures.push(format!("{scenario:?} bit {bit}: {noticed:?}"));
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn older_copy_of_a_file_changes_no_result_silently() {
    let mut failures = Vec::new();
    for scenario in scenarios_with_histories() {
        let original = scenario.write();
        let mut copies: Vec<_> = original.older.iter().flatten().collect();
        copies.sort();
        copies.dedup();
        for (path, bytes) in copies {
            // After a kill, nothing records the appends since the last checkpoint, and no second
            // file records the log start.
            let is_checkpointed = original.older.last().unwrap().get(path) == Some(bytes);
            let is_unknowable =
                (is_segment(path) && is_checkpointed) || path.ends_with(LOG_START_FILE);
            let is_clean = scenario.stop == Stop::Clean;
            if (is_unknowable && !is_clean)
                || original.files.get(path) == Some(bytes)
                || original.is_undetectable(path)
            {
                continue;
            }
            // Without a clean stop, only the newest summary shows that the gap before the last
            // batch is real.
            let is_needed = scenario.has_gaps
                && !is_clean
                && path.with_extension("log") == *original.last_segment();
            let must_be_harmless = path.extension() == Some("summary".as_ref()) && !is_needed;
            match original.start_with(path, bytes) {
                Ok(noticed) if noticed == Noticed::Never || !must_be_harmless => {}
                other => {
                    let size = bytes.len();
                    failures.push(format!("{scenario:?} {path:?} of {size} bytes: {other:?}"));
                }
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn real_offset_gaps_are_not_reported_as_damage() {
    for scenario in scenarios_with_histories() {
        let original = scenario.write();
        let path = original.last_segment();
        let noticed = original.start_with(path, &original.files[path]);
        assert_eq!(noticed, Ok(Noticed::Never), "{scenario:?}");
    }
}

#[test]
fn synced_batch_behind_a_gap_survives_a_power_cut() {
    let config = LogConfig { flush_messages: 1, ..LogConfig::default() };
    for bases in [&[5][..], &[0, 10], &[0, 10, 20], &[0, 10, 13, 30]] {
        let mut bench = Bench::new();
        let lease = bench.lease_with(config.clone());
        for base in bases {
            bench.append(&lease, replica(batch_at(*base, 3, 1))).unwrap();
        }
        bench.cut_power();
        let batches = read_all(&bench.lease());
        let found: Vec<_> = batches.iter().map(|batch| batch.header.base_offset.0).collect();
        assert_eq!(found, bases);
    }
}

#[test]
fn truncation_into_a_gap_ends_the_log_at_its_last_batch() {
    // The log has no records from offset 6 to 19, and its next batch covers 20 and 21.
    for to in [6, 7, 19, 20, 21] {
        let bench = Bench::new();
        let lease = bench.lease_with(LogConfig { index_interval_bytes: 1, ..Default::default() });
        for (base, records) in [(0, 3), (3, 3), (20, 2), (22, 1)] {
            bench.append(&lease, replica(batch_at(base, records, 1))).unwrap();
        }
        assert_eq!(bench.truncate(&lease, to).unwrap().log_end, Offset(6), "to {to}");
        bench.append(&lease, replica(batch_at(6, 3, 1))).unwrap();
    }
}
