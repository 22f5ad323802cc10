//! Tests of what a log does towards its repair: it remembers damage whoever finds it, drops the
//! damaged part on request, and keeps the damaged file for a limited time.

use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;

use bytes::Bytes;

use super::{Bench, DIR, batch_at, call, read, read_all, replica, small};
use crate::checkpoint::{HIGH_WATERMARK_FILE, read_offsets};
use crate::config::CompactionConfig;
use crate::disk::ReadMode;
use crate::error::FileOperation;
use crate::log_dir::*;
use crate::read_view::ReadUpTo;
use crate::segment::SegmentFile;

/// The log has segments of two batches, each with three records.
const END: i64 = 30;
const HOUR: i64 = 3_600_000;
/// Positions in a batch.
const BASE_OFFSET: u64 = 7;
const LEADER_EPOCH: u64 = 14;
const MAGIC: u64 = 16;
const RECORDS: u64 = 100;

fn directory() -> PathBuf {
    Path::new(DIR).join("t-0")
}

fn filled(config: LogConfig) -> (Bench, Lease) {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig { flush_messages: 1, ..config });
    fill(&bench, &lease);
    (bench, lease)
}

/// Copies what the log lacks, as a follower does.
fn fill(bench: &Bench, lease: &Lease) {
    for base in (lease.view.log_end().0..END).step_by(3) {
        bench.append(lease, replica(batch_at(base, 3, 1))).unwrap();
    }
    lease.view.advance_high_watermark(lease.incarnation, Offset(END));
    lease.view.clear_loss();
}

fn flip(bench: &Bench, segment: i64, position: u64) {
    flip_bits(bench, segment, position, 0x10);
}

fn flip_bits(bench: &Bench, segment: i64, position: u64, mask: u8) {
    let path = SegmentFile::Log.path(&directory(), Offset(segment));
    let file = bench.dir.disk().open(&path).unwrap();
    let mut byte = [0];
    file.read_at(position, &mut byte, ReadMode::MayBlock).unwrap();
    file.write_at(position, &[byte[0] ^ mask]).unwrap();
}

/// Damages a segment's first batch, and has a reader find it.
fn damage(bench: &Bench, lease: &Lease, segment: i64) {
    flip(bench, segment, RECORDS);
    assert!(read(lease, segment).unwrap_err().is_damage());
}

fn drop_damaged(bench: &Bench, lease: &Lease, from: i64) -> Result<Truncated, Error> {
    call(&bench.dir, |reply| bench.dir.drop_damaged(lease, Offset(from), reply))
}

/// The names of the files that are set aside, without their leading zeros.
fn set_aside(bench: &Bench) -> Vec<String> {
    let names = bench.dir.disk().list(&directory()).unwrap().into_iter().map(|entry| entry.name);
    let names = names.filter(|name| name.contains(".damaged"));
    names.map(|name| name[18..].to_owned()).collect()
}

#[test]
fn read_serves_the_batches_before_a_damaged_one_and_notifies_once() {
    let (bench, lease) = filled(small());
    let view = Arc::clone(&lease.view);
    let notices = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&notices);
    let listener =
        move || _ = counted.fetch_add(view.take_damage_change().into(), Ordering::Relaxed);
    lease.view.set_listener(lease.incarnation, Arc::new(listener));
    flip(&bench, 12, batch_at(0, 3, 1).len() as u64 + RECORDS);
    assert_eq!(read(&lease, 12).unwrap().next_offset, Offset(15));
    for _ in 0..2 {
        assert!(read(&lease, 15).unwrap_err().is_damage());
    }
    assert_eq!(lease.view.repair_start(), Some(Offset(12)));
    assert_eq!(notices.load(Ordering::Relaxed), 1);
}

#[test]
fn every_kind_of_reader_marks_the_damaged_segment() {
    type Finds = fn(&Bench, &Lease) -> bool;
    let cases: [(u64, Finds); 5] = [
        (BASE_OFFSET, |_, lease| {
            let time = TimestampMs(1);
            let mode = ReadMode::MayBlock;
            lease.view.offset_for_timestamp(time, ReadUpTo::LogEnd, mode).is_err()
        }),
        (LEADER_EPOCH, |_, lease| read(lease, 0).is_err()),
        (MAGIC, |_, lease| lease.view.headers(Offset(0)).is_err()),
        (MAGIC, |bench, lease| bench.truncate(lease, 1).is_err()),
        (RECORDS, |_, lease| {
            let time = TimestampMs(1);
            let mode = ReadMode::MayBlock;
            lease.view.offset_for_timestamp(time, ReadUpTo::LogEnd, mode).is_err()
        }),
    ];
    for (case, (position, finds)) in cases.into_iter().enumerate() {
        let (bench, lease) = filled(small());
        flip(&bench, 0, position);
        assert!(finds(&bench, &lease), "case {case}");
        assert_eq!(lease.view.repair_start(), Some(Offset(0)), "case {case}");
    }
}

#[test]
fn compacted_log_is_copied_again_from_its_start() {
    let compaction = CompactionConfig { dirty_ratio_min: 0.0, ..CompactionConfig::default() };
    let (bench, lease) = filled(LogConfig { compaction: Some(compaction), ..small() });
    flip(&bench, 12, RECORDS);
    bench.tick(1_000);
    assert_eq!(lease.view.repair_start(), Some(Offset(0)), "compaction has found the damage");
    assert_eq!(drop_damaged(&bench, &lease, 0).unwrap().log_end, Offset(0));
    assert_eq!(set_aside(&bench), ["12.log.damaged"]);
}

#[test]
fn repair_keeps_the_segments_before_the_damage() {
    let (bench, lease) = filled(small());
    let before = read_all(&lease);
    damage(&bench, &lease, 18);
    damage(&bench, &lease, 12);
    assert!(drop_damaged(&bench, &lease, 18).is_err(), "the leader may lack 12 to 18");
    assert_eq!((lease.view.log_end(), lease.view.loss()), (Offset(END), None));
    assert_eq!(drop_damaged(&bench, &lease, 12).unwrap().log_end, Offset(12));
    assert_eq!(lease.view.loss().unwrap().log_end, Offset(END));
    assert_eq!(set_aside(&bench), ["12.log.damaged", "18.log.damaged"]);
    assert_eq!((bench.dir.damaged_files(), lease.view.repair_start()), (2, None));
    fill(&bench, &lease);
    assert_eq!(read_all(&lease), before);
}

#[test]
fn crash_at_any_step_of_a_repair_leaves_all_records_or_a_loss() {
    for (segment, crash) in
        [0, 12].into_iter().flat_map(|base| [Bench::kill, Bench::cut_power].map(|how| (base, how)))
    {
        for nth in 1.. {
            let (mut bench, lease) = filled(small());
            let before = read_all(&lease);
            bench.tick(0);
            damage(&bench, &lease, segment);
            bench.disk.halt_at_change(nth);
            let _ = drop_damaged(&bench, &lease, segment);
            let was_halted = bench.disk.resume();
            crash(&mut bench);
            let lease = bench.lease();
            let lost_end = lease.view.loss().map(|loss| loss.log_end);
            assert_eq!(lease.view.log_end().max(lost_end.unwrap_or_default()), Offset(END));
            if read(&lease, segment).is_err_and(|error| error.is_damage()) {
                drop_damaged(&bench, &lease, segment).unwrap();
            }
            fill(&bench, &lease);
            assert_eq!(read_all(&lease), before, "segment {segment}, change {nth}");
            if !was_halted {
                break;
            }
        }
    }
}

#[test]
fn deleted_records_are_kept_in_files_until_their_time() {
    let config = LogConfig { retention: None, ..small() };
    let until = TimestampMs(24 * HOUR);
    let files = |bench: &Bench| {
        let entries = bench.dir.disk().list(&directory()).unwrap().into_iter();
        let names = entries.map(|entry| entry.name).filter(|name| name.ends_with(".delayed.log"));
        let mut bases: Vec<i64> = names.map(|name| name[..20].parse().unwrap()).collect();
        bases.sort_unstable();
        bases
    };
    for (start, bases) in [(7, &[0, 6][..]), (12, &[0, 6]), (END - 1, &[0, 6, 12, 18, 24])] {
        let (mut bench, lease) = filled(config.clone());
        let raised = call(&bench.dir, |reply| {
            bench.dir.set_log_start_keeping(&lease, Offset(start), Some(until), reply);
        });
        assert_eq!(raised, Ok(Offset(start)));

        bench.stop_and_start();
        let lease = bench.lease_with(config.clone());
        assert_eq!((lease.view.log_start(), lease.view.log_end()), (Offset(start), Offset(END)));
        bench.tick(23 * HOUR);
        assert_eq!(files(&bench), bases);
        bench.tick(24 * HOUR);
        assert_eq!(files(&bench), [0; 0]);
    }
}

#[test]
fn damaged_file_is_kept_until_a_week_after_the_repair() {
    let (mut bench, lease) = filled(LogConfig { retention: None, ..small() });
    damage(&bench, &lease, 12);
    drop_damaged(&bench, &lease, 12).unwrap();
    for hours in [0, 1_000] {
        bench.tick(hours * HOUR);
    }
    assert_eq!(set_aside(&bench), ["12.log.damaged"], "it may be the last copy");
    fill(&bench, &lease);
    bench.tick(1_001 * HOUR);
    bench.stop_and_start();
    bench.lease_with(LogConfig { retention: None, ..small() });
    bench.tick((1_001 + 7 * 24) * HOUR);
    assert_eq!(set_aside(&bench), [format!("12.log.damaged.{}", 1_001 * HOUR)]);
    bench.tick((1_002 + 7 * 24) * HOUR);
    assert_eq!(set_aside(&bench), [""; 0]);
}

#[test]
fn only_the_files_of_the_latest_repairs_are_kept() {
    let (bench, lease) = filled(LogConfig { retention: None, ..small() });
    for hours in [1, 2] {
        // The third file equals the first.
        for position in [RECORDS, RECORDS + 1, RECORDS] {
            flip(&bench, 12, position);
            read(&lease, 12).unwrap_err();
            drop_damaged(&bench, &lease, 12).unwrap();
            fill(&bench, &lease);
        }
        bench.tick(hours * HOUR);
    }
    let names = ["12.log.2.damaged", "12.log.damaged"].map(|name| format!("{name}.{}", 2 * HOUR));
    assert_eq!(set_aside(&bench), names);
}

#[test]
fn undamaged_segments_are_kept_until_they_are_copied_again_even_on_a_full_disk() {
    let is_kept = |bench: &Bench| {
        let path = SegmentFile::Log.path(&directory(), Offset(18)).with_extension("log.replaced");
        bench.dir.disk().exists(&path).unwrap()
    };
    for free_bytes in [u64::MAX, 1_000] {
        let (bench, lease) = filled(LogConfig { retention: None, ..small() });
        damage(&bench, &lease, 12);
        bench.disk.set_free_bytes(free_bytes);
        drop_damaged(&bench, &lease, 12).unwrap();
        bench.disk.set_free_bytes(u64::MAX);
        bench.tick(HOUR);
        assert!(is_kept(&bench));
        fill(&bench, &lease);
        bench.tick(2 * HOUR);
        assert!(!is_kept(&bench));
    }
}

/// The log has not been reopened, so its batches were checked when they were appended.
#[test]
fn no_flipped_bit_in_an_offset_stalls_a_reader_or_hides_records() {
    const BASE_OFFSET: [u64; 3] = [1, 6, 7];
    const LAST_OFFSET_DELTA: [u64; 2] = [23, 26];
    let second = batch_at(0, 3, 1).len() as u64;
    for (segment, batch) in [(0, 0), (12, 0), (12, second), (24, 0), (24, second)] {
        for position in BASE_OFFSET.into_iter().chain(LAST_OFFSET_DELTA) {
            let (bench, lease) = filled(small());
            flip(&bench, segment, batch + position);
            let mut offset = 0;
            while let Ok(batches) = read(&lease, offset) {
                let next = batches.next_offset.0;
                let case = format!("segment {segment}, position {}", batch + position);
                assert!([offset + 3, offset + 6].contains(&next) && next < END, "{case}");
                offset = next;
            }
            assert_eq!(lease.view.repair_start(), Some(Offset(segment)));
        }
    }
}

/// Earlier reads have left their hints, and have checked the segment's order at its gap.
#[test]
fn flipped_bit_in_a_header_is_noticed_wherever_a_read_begins() {
    let bases = [1, 4, 7, 10, 13, 16];
    let batches = bases.map(|base| batch_at(base, 3, 1));
    let bits = [0, 6, 7, 8, 10, 11, 12, 15, 16].map(|byte| (0..8).map(move |bit| (byte, bit)));
    for ((byte, bit), index_interval_bytes) in
        bits.into_iter().flatten().zip([1, 200, 4_096].into_iter().cycle())
    {
        for (damaged, has_hint) in [(1, false), (3, true), (5, false), (5, true)] {
            let bench = Bench::new();
            let lease =
                bench.lease_with(LogConfig { index_interval_bytes, ..LogConfig::default() });
            bench.append(&lease, replica(batches.concat().into())).unwrap();
            let read = |offset, bytes_max| {
                lease.view.read(Offset(offset), bytes_max, ReadUpTo::LogEnd, ReadMode::MayBlock)
            };
            let size = batches[0].len();
            read(0, if has_hint { damaged * size } else { usize::MAX }).unwrap();
            flip_bits(&bench, 0, (damaged * size) as u64 + byte, 1 << bit);
            let case = format!("batch {damaged}, byte {byte}, bit {bit}");
            for offset in bases[damaged]..bases[damaged] + 3 {
                assert!(read(offset, 1).is_err_and(|error| error.is_damage()), "{case}");
            }
            // The first batch follows a gap. If the second overlaps it, either may have moved.
            if damaged > 1 {
                let before = read(bases[0], usize::MAX).map(|served| served.next_offset.0);
                assert_eq!(before, Ok(bases[damaged]), "{case}");
            }
            for (first, bytes_max) in
                (0..bases.len()).flat_map(|at| [(at, 2 * size), (at, 1 << 20)])
            {
                if let Ok(served) = read(bases[first], bytes_max) {
                    assert!(!served.bytes.is_empty(), "{case}");
                    assert!(batches[first..].concat().starts_with(&served.bytes), "{case}");
                }
            }
            // A wrong offset must not make a truncation remove more, or less.
            if let Ok(truncated) = bench.truncate(&lease, 16) {
                assert_eq!(truncated.log_end, Offset(16), "{case}");
            }
        }
    }
}

#[test]
fn disk_error_is_damage_but_lack_of_descriptors_is_not() {
    let path = SegmentFile::Log.path(&directory(), Offset(12));
    for operation in [FileOperation::Open, FileOperation::Read] {
        let (_bench, lease) = filled(small());
        lease.view.note_damage(&Error::io(
            FileOperation::Open,
            &path,
            &rustix::io::Errno::MFILE.into(),
        ));
        assert_eq!(lease.view.repair_start(), None);
        lease.view.note_damage(&Error::io(operation, &path, &rustix::io::Errno::IO.into()));
        assert_eq!(lease.view.repair_start(), Some(Offset(12)));
    }
}

#[test]
fn segment_that_disappears_is_repaired() {
    let (mut bench, _) = filled(small());
    bench.stop_and_start();
    let lease = bench.lease();
    bench.dir.disk().remove(&SegmentFile::Log.path(&directory(), Offset(12))).unwrap();
    assert!(read(&lease, 12).is_err());
    assert_eq!(drop_damaged(&bench, &lease, 12).unwrap().log_end, Offset(12));
}

fn truncate_committed(bench: &Bench, lease: &Lease, to: i64) -> Result<Truncated, Error> {
    let follows = Follows::IncompleteLeader;
    call(&bench.dir, |reply| bench.dir.truncate(lease, Offset(to), follows, reply))
}

/// The files of truncated records: their names without leading zeros, and their bytes.
fn truncated(bench: &Bench) -> Vec<(String, Vec<u8>)> {
    let disk = bench.dir.disk();
    let names = disk.list(&directory()).unwrap().into_iter().map(|entry| entry.name);
    let names = names.filter(|name| name.contains(".truncated"));
    names
        .map(|name| (name[18..].to_owned(), disk.read(&directory().join(name)).unwrap()))
        .collect()
}

#[test]
fn truncation_of_committed_records_sets_the_same_bytes_aside_once() {
    let (bench, lease) = filled(small());
    truncate_committed(&bench, &lease, 22).unwrap();
    let first = ("21.truncated.log".to_owned(), batch_at(21, 3, 1).to_vec());
    let second = ("24.truncated.log".to_owned(), [24, 27].map(|at| batch_at(at, 3, 1)).concat());
    let both = [first, second];
    assert_eq!(truncated(&bench), both);
    assert_eq!(lease.view.log_end(), Offset(21));
    fill(&bench, &lease);
    truncate_committed(&bench, &lease, 21).unwrap();
    assert_eq!(truncated(&bench), both);
}

#[test]
fn truncated_file_is_replaced_only_by_one_that_has_all_its_records() {
    let (bench, lease) = filled(small());
    bench.truncate(&lease, 18).unwrap();
    let set_aside = |batches: &[Bytes]| {
        bench.append(&lease, replica(batches.concat().into())).unwrap();
        truncate_committed(&bench, &lease, 18).unwrap();
        truncated(&bench).into_iter().map(|(_, bytes)| bytes).collect::<Vec<_>>()
    };
    let batches = [18, 21].map(|base| batch_at(base, 3, 1));
    assert_eq!(set_aside(&batches[..1]), [batches[0].to_vec()]);
    assert_eq!(set_aside(&batches), [batches.concat()]);
    assert_eq!(set_aside(&batches[..1]), [batches.concat()]);
    let other = [batch_at(18, 3, 2)];
    assert_eq!(set_aside(&other), [other.concat(), batches.concat()]);
}

#[test]
fn committed_records_are_not_truncated_without_space_for_their_copy() {
    let (bench, lease) = filled(small());
    let Disk::Memory(memory) = bench.dir.disk() else { unreachable!("tests use memory") };
    memory.set_free_bytes(1 << 20);
    truncate_committed(&bench, &lease, 21).unwrap_err();
    assert_eq!((lease.view.high_watermark(), truncated(&bench)), (Offset(END), Vec::new()));
}

#[test]
fn committed_records_are_set_aside_before_the_high_watermark_falls() {
    for change in 1.. {
        let (bench, lease) = filled(small());
        let Disk::Memory(memory) = bench.dir.disk() else { unreachable!("tests use memory") };
        memory.halt_at_change(change);
        let result = truncate_committed(&bench, &lease, 21);
        memory.resume();
        let checkpoint = read_offsets(bench.dir.disk(), &Path::new(DIR).join(HIGH_WATERMARK_FILE));
        let is_lowered = checkpoint.unwrap().into_values().eq([Offset(21)]);
        assert!(!is_lowered || truncated(&bench).len() == 2, "halted at change {change}");
        if result.is_ok() {
            return assert!(is_lowered);
        }
    }
}

#[test]
fn crash_at_any_step_of_a_truncation_of_committed_records_leaves_them_or_a_loss() {
    for crash in [Bench::kill, Bench::cut_power] {
        for change in 1.. {
            let (mut bench, lease) = filled(small());
            bench.disk.halt_at_change(change);
            let _ = truncate_committed(&bench, &lease, 21);
            let was_halted = bench.disk.resume();
            crash(&mut bench);
            let view = bench.lease().view;
            assert!(view.log_end() == Offset(END) || view.loss().is_some(), "change {change}");
            if !was_halted {
                assert_eq!(view.loss().unwrap().log_end, Offset(END));
                break;
            }
        }
    }
}
