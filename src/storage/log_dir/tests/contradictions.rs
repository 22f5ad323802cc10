//! Flips the bits that no batch's checksum covers, and puts back older copies of files, after a
//! clean stop and after a kill. The log must then give the same results as before, or report that
//! it needs a repair, which must succeed. It must never give a different result.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::batch::{self, BatchHeader};
use protocol::control::{EndTransactionMarker, TransactionEnd, end_transaction_marker};
use protocol::ids::{ProducerEpoch, ProducerId, Sequence};

use super::damage::{Files, files};
use super::{Bench, advance, call, read_all, records, replica, small, try_open};
use crate::checkpoint::LOG_START_FILE;
use crate::config::RetentionConfig;
use crate::disk::{MemoryDisk, ReadMode};
use crate::log_dir::*;
use crate::read_view::ReadUpTo;

const BATCHES: usize = 14;
/// The base offset, the length, the leader epoch and the magic byte.
const UNPROTECTED_BYTES: usize = 17;

/// The kind of log, and how it was stopped.
#[derive(Debug, Clone, Copy)]
struct Scenario {
    /// Whether offsets are missing between batches and between segments, and before the last one.
    has_gaps: bool,
    segment_bytes: u32,
    is_killed: bool,
}

fn scenarios() -> impl Iterator<Item = Scenario> {
    // The larger size gives a single segment, which is too small for index files.
    let logs = [(false, 600), (true, 600), (false, 4_000), (true, 4_000)];
    logs.into_iter().flat_map(|(has_gaps, segment_bytes)| {
        [false, true].map(|is_killed| Scenario { has_gaps, segment_bytes, is_killed })
    })
}

fn timestamp(number: usize) -> i64 {
    1_000 + 100 * i64::try_from(number).unwrap()
}

/// Every third batch aborts the two before it. The last batch is alone in its leader epoch.
fn batches(has_gaps: bool) -> Vec<Bytes> {
    let mut next = 0;
    let build = |number: usize| {
        let producer_id = ProducerId(i64::try_from(number / 3).unwrap());
        let (producer_epoch, timestamp) = (ProducerEpoch(0), timestamp(number));
        let bytes = match i32::try_from(number % 3).unwrap() {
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
        next += if has_gaps && [3, 4, 6, 7, 11, 12, 13].contains(&number) { 5 } else { 0 };
        let epoch = if number == BATCHES - 1 { 6 } else { i32::try_from(number / 4).unwrap() };
        let header = BatchHeader {
            base_offset: Offset(next),
            leader_epoch: LeaderEpoch(epoch),
            ..BatchHeader::parse(&bytes).unwrap()
        };
        next = header.next_offset().0;
        Bytes::from([&header.to_bytes()[..], &bytes[batch::HEADER_BYTES..]].concat())
    };
    (0..BATCHES).map(build).collect()
}

/// The results of a log's lookups, each with its question.
type Results = Vec<(String, Result<String, Error>)>;

fn results(lease: &Lease, end: Offset) -> Results {
    let (view, mode) = (&lease.view, ReadMode::MayBlock);
    let mut results = Results::new();
    // Backwards, so that no read profits from the checks of the one before it.
    for offset in (view.log_start().0..end.0).rev() {
        let read = view.read(Offset(offset), 1, ReadUpTo::LogEnd, true, mode);
        let header = read.map(|read| format!("{:?}", BatchHeader::parse(&read.bytes)));
        results.push((format!("the batch at {offset}"), header));
    }
    for time in (0..BATCHES).map(timestamp).map(TimestampMs) {
        let found = view.offset_for_timestamp(time, ReadUpTo::LogEnd, mode);
        results.push((format!("the offset at {time}"), found.map(|found| format!("{found:?}"))));
        let retention = RetentionConfig { ms: 0, bytes: -1 };
        let start = view.start_after_retention(retention, time, end);
        results.push((format!("the retention at {time}"), Ok(start.to_string())));
    }
    let mut add = |question: &str, result: String| results.push((question.to_owned(), Ok(result)));
    add("the end", view.log_end().to_string());
    add("the epochs", format!("{:?}", view.epochs_from(view.log_start())));
    add("the aborts", format!("{:?}", view.aborted_transactions(view.log_start(), end)));
    add("the open transactions", format!("{:?}", view.open_transactions()));
    results
}

/// A stopped log without damage.
struct Original {
    scenario: Scenario,
    batches: Vec<Bytes>,
    files: Files,
    /// The files at earlier times.
    older: Vec<Files>,
    start: Offset,
    end: Offset,
    results: Results,
}

impl Scenario {
    fn lease(self, bench: &Bench) -> Lease {
        bench.lease_with(LogConfig { segment_bytes: self.segment_bytes, ..small() })
    }

    /// After a kill, the checkpoints do not know of the last two batches.
    fn write(self) -> Original {
        let (mut bench, batches) = (Bench::new(), batches(self.has_gaps));
        let disk = Disk::Memory(bench.disk.clone());
        let mut older = Vec::new();
        for (number, bytes) in batches.iter().enumerate() {
            let lease = self.lease(&bench);
            let end = bench.append(&lease, replica(bytes.clone())).unwrap().log_end;
            advance(&lease, end.0);
            if number == 6 {
                bench.set_log_start(&lease, 2).unwrap();
            }
            if number < BATCHES - 2 {
                bench.stop_and_change(|disk| older.push(files(disk)));
                bench.dir.set_broker_epoch(BrokerEpoch(1));
                bench.tick(0);
            }
        }
        let lease = self.lease(&bench);
        let (start, end) = (lease.view.log_start(), lease.view.log_end());
        let results = results(&lease, end);
        call(&bench.dir, |reply| bench.dir.close(!self.is_killed, reply)).unwrap();
        Original { scenario: self, batches, files: files(&disk), older, start, end, results }
    }
}

/// When the log noticed that it needs a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Noticed {
    /// It needs none.
    Never,
    /// The directory is refused, or the replica does not claim to be complete.
    InDirectory,
    AtStart,
    AtRead,
}

impl Original {
    /// Starts with other content in one file. An error describes a wrong result.
    fn start_with(&self, path: &Path, content: &[u8]) -> Result<Noticed, String> {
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
            Err(error) => return Err(error.to_string()),
        };
        let is_complete = bench.dir.found_whole().count() == 1;
        let lease = self.scenario.lease(&bench);
        let noticed = match lease.view.loss() {
            Some(_) => Noticed::AtStart,
            None if !is_complete => return Ok(Noticed::InDirectory),
            None => self.compare(&lease)?,
        };
        if let Some(from) = lease.view.repair_start() {
            call(&bench.dir, |reply| bench.dir.drop_damaged(&lease, from, reply)).unwrap();
        }
        self.copy_missing(&bench, &lease)?;
        bench.kill();
        let lease = self.scenario.lease(&bench);
        let found = read_all(&lease).into_iter().map(|batch| batch.bytes);
        if lease.view.loss().is_some() || !found.eq(self.batches[1..].iter().cloned()) {
            return Err(format!("not repaired, after {noticed:?}"));
        }
        Ok(noticed)
    }

    fn compare(&self, lease: &Lease) -> Result<Noticed, String> {
        if lease.view.log_start() != self.start {
            return Err(format!("the log starts at {}", lease.view.log_start()));
        }
        let mut noticed = Noticed::Never;
        for ((question, found), (_, expected)) in
            results(lease, self.end).iter().zip(&self.results)
        {
            match found {
                Err(_) if lease.view.repair_start().is_some() => noticed = Noticed::AtRead,
                _ if found == expected => {}
                _ => return Err(format!("{question}: {found:?} instead of {expected:?}")),
            }
        }
        Ok(noticed)
    }

    /// Copies what the log lacks, as a follower does.
    fn copy_missing(&self, bench: &Bench, lease: &Lease) -> Result<(), String> {
        for bytes in &self.batches {
            if BatchHeader::parse(bytes).unwrap().next_offset() > lease.view.log_end() {
                bench.append(lease, replica(bytes.clone())).map_err(|error| error.to_string())?;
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
        let (mut bits, mut position) = (Vec::new(), 0);
        for batch in batch::split(Bytes::from(bytes.clone())).map(Result::unwrap) {
            // Nobody reads a deleted batch.
            if batch.header.next_offset() > self.start {
                bits.extend(position * 8..(position + UNPROTECTED_BYTES) * 8);
            }
            position += batch.bytes.len();
        }
        bits
    }

    fn flip(&self, path: &Path, bit: usize) -> Result<Noticed, String> {
        let mut bytes = self.files[path].clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        self.start_with(path, &bytes)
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

/// Flips every `step`th bit of every file.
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
    flip_bits(101);
}

#[test]
#[ignore = "long: starts a log once for every bit of its files"]
fn no_flipped_bit_changes_a_result_silently() {
    flip_bits(1);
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
    for scenario in scenarios() {
        let original = scenario.write();
        let mut copies: Vec<_> = original.older.iter().flatten().collect();
        copies.sort();
        copies.dedup();
        for (path, bytes) in copies {
            // A kill leaves no record of what came after the last checkpoint, or of the start.
            let is_checkpointed = original.older.last().unwrap().get(path) == Some(bytes);
            let is_unknowable =
                (is_segment(path) && is_checkpointed) || path.ends_with(LOG_START_FILE);
            if !(scenario.is_killed && is_unknowable)
                && let Err(why) = original.start_with(path, bytes)
            {
                failures.push(format!("{scenario:?} {path:?} of {} bytes: {why}", bytes.len()));
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn real_gaps_are_not_taken_for_damage() {
    for scenario in scenarios() {
        let original = scenario.write();
        let path = original.last_segment();
        let noticed = original.start_with(path, &original.files[path]);
        assert_eq!(noticed, Ok(Noticed::Never), "{scenario:?}");
    }
}
