//! One test per recovery rule: each damages a file as a crash might, and reopens the log.

use std::path::{Path, PathBuf};

use protocol::ids::{LeaderEpoch, Offset};

use super::{Bench, DIR, batch_at, id, open, read, read_all, replica, try_open};
use crate::log_dir::*;
use crate::segment::SegmentFile;

fn log_path(name: &str) -> PathBuf {
    Path::new(DIR).join(id().directory_name()).join(name)
}

fn disk(bench: &Bench) -> Disk {
    Disk::Memory(bench.disk.clone())
}

/// A log with several segments, in epochs 0 to 3.
fn filled() -> (Bench, Vec<Bytes>) {
    let bench = Bench::new();
    let lease = bench.lease();
    for at in 0..20 {
        let epoch = i32::try_from(at / 5).unwrap();
        bench.append(&lease, replica(batch_at(at * 3, 3, epoch))).unwrap();
    }
    let batches = read_all(&lease).into_iter().map(|batch| batch.bytes).collect();
    (bench, batches)
}

use bytes::Bytes;

fn segment_bases(bench: &Bench) -> Vec<Offset> {
    let names = disk(bench).list(&log_path("")).unwrap();
    let parsed = names.iter().filter_map(|entry| SegmentFile::parse(&entry.name));
    parsed.filter(|(_, file)| *file == SegmentFile::Log).map(|(base, _)| base).collect()
}

fn file_of(base: Offset, file: SegmentFile) -> PathBuf {
    file.path(&log_path(""), base)
}

/// Kills the process, damages files and reopens the directory.
fn reopen(mut bench: Bench, damage: impl FnOnce(&Disk)) -> (Bench, Lease) {
    bench.dir.crash();
    damage(&disk(&bench));
    bench.dir = open(&bench.disk);
    let lease = bench.lease();
    (bench, lease)
}

fn stop(bench: &Bench) {
    super::call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap();
}

fn flip(disk: &Disk, path: &Path, at: u64) {
    let file = disk.open(path).unwrap();
    let mut byte = [0];
    file.read_at(at, &mut byte, crate::ReadMode::MayBlock).unwrap();
    file.write_at(at, &[byte[0] ^ 0xff]).unwrap();
}

#[test]
fn torn_tail_is_truncated() {
    let (bench, batches) = filled();
    let last = *segment_bases(&bench).last().unwrap();
    let (bench, lease) = reopen(bench, |disk| {
        let file = disk.open(&file_of(last, SegmentFile::Log)).unwrap();
        file.set_len(file.size().unwrap() - 1).unwrap();
    });
    assert_eq!(lease.view.log_end(), Offset(57));
    assert_eq!(read_all(&lease).len(), batches.len() - 1);
    bench.append(&lease, replica(batch_at(57, 3, 3))).unwrap();
    assert_eq!(read_all(&lease).last().unwrap().bytes, batches[19]);
}

#[test]
fn garbage_after_the_last_batch_is_truncated() {
    let (bench, batches) = filled();
    let last = *segment_bases(&bench).last().unwrap();
    let (_bench, lease) = reopen(bench, |disk| {
        let file = disk.open(&file_of(last, SegmentFile::Log)).unwrap();
        file.set_len(file.size().unwrap() + 300).unwrap();
    });
    assert_eq!(lease.view.log_end(), Offset(60));
    assert_eq!(read_all(&lease).len(), batches.len());
}

#[test]
fn damaged_batch_truncates_the_log_and_deletes_later_segments() {
    let (bench, _) = filled();
    let bases = segment_bases(&bench);
    let damaged = bases[bases.len() - 3];
    let (bench, lease) = reopen(bench, |disk| {
        // Nothing is known to be durable: every segment is checked.
        disk.remove(&Path::new(DIR).join("recovery-point-offset-checkpoint")).ok();
        flip(disk, &file_of(damaged, SegmentFile::Log), 70);
    });
    assert_eq!(lease.view.log_end(), damaged);
    assert_eq!(*segment_bases(&bench).last().unwrap(), damaged);
    let epochs_end = lease.view.end_offset_for_epoch(lease.view.last_epoch()).unwrap().1;
    assert_eq!(epochs_end, damaged);
}

#[test]
fn segments_below_the_recovery_point_are_not_checked() {
    let (bench, _) = filled();
    bench.tick(0);
    let first = segment_bases(&bench)[0];
    let (_bench, lease) = reopen(bench, |disk| {
        flip(disk, &file_of(first, SegmentFile::Log), 70);
    });
    assert_eq!(lease.view.log_end(), Offset(60));
    // Readers get an error that names the damaged file.
    let refused = read(&lease, 0).unwrap_err().to_string();
    assert!(refused.contains("00000000000000000000.log"), "{refused}");
}

#[test]
fn missing_and_damaged_indexes_are_rebuilt() {
    for clean in [true, false] {
        let (bench, batches) = filled();
        bench.tick(0);
        let bases = segment_bases(&bench);
        let indexes = |bench: &Bench| -> Vec<Vec<u8>> {
            let sealed = bases[..bases.len() - 1].iter();
            let files = sealed.flat_map(|base| {
                [SegmentFile::OffsetIndex, SegmentFile::TimeIndex].map(|file| file_of(*base, file))
            });
            files.map(|path| disk(bench).read(&path).unwrap()).collect()
        };
        let before = indexes(&bench);
        if clean {
            stop(&bench);
        }
        let (bench, lease) = reopen(bench, |disk| {
            disk.remove(&file_of(bases[0], SegmentFile::OffsetIndex)).unwrap();
            disk.remove(&file_of(bases[1], SegmentFile::TimeIndex)).unwrap();
            let torn = disk.open(&file_of(bases[2], SegmentFile::OffsetIndex)).unwrap();
            torn.set_len(3).unwrap();
            // Zeros at the end, and an offset that is in the next segment.
            let blank = disk.open(&file_of(bases[3], SegmentFile::TimeIndex)).unwrap();
            let bytes = blank.size().unwrap();
            blank.set_len(bytes - 12).unwrap();
            blank.set_len(bytes).unwrap();
            let misplaced = disk.open(&file_of(bases[4], SegmentFile::TimeIndex)).unwrap();
            misplaced.write_at(misplaced.size().unwrap() - 1, &[200]).unwrap();
            let misplaced = disk.open(&file_of(bases[5], SegmentFile::OffsetIndex)).unwrap();
            misplaced.write_at(misplaced.size().unwrap() - 5, &[200]).unwrap();
            disk.remove(&file_of(*bases.last().unwrap(), SegmentFile::OffsetIndex)).ok();
        });
        assert_eq!(indexes(&bench), before);
        for (offset, bytes) in (0..).step_by(3).zip(batches) {
            assert!(read(&lease, offset + 1).unwrap().bytes.starts_with(&bytes));
        }
    }
}

#[test]
fn epochs_are_rebuilt_from_the_batches() {
    for text in [None, Some("nonsense")] {
        let (bench, _) = filled();
        let (bench, lease) = reopen(bench, |disk| match text {
            None => disk.remove(&log_path("leader-epoch-checkpoint")).unwrap(),
            Some(text) => {
                disk.write_atomically(&log_path("leader-epoch-checkpoint"), text.as_bytes())
                    .unwrap();
                // Without recovery points, every batch is checked.
                disk.remove(&Path::new(DIR).join("recovery-point-offset-checkpoint")).ok();
            }
        });
        assert_eq!(lease.view.last_epoch(), LeaderEpoch(3));
        let end = lease.view.end_offset_for_epoch(LeaderEpoch(1)).unwrap();
        assert_eq!(end, (LeaderEpoch(1), Offset(30)));
        stop(&bench);
        let text = disk(&bench).read(&log_path("leader-epoch-checkpoint")).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text.trim_end(), "0\n4\n0 0\n1 15\n2 30\n3 45");
    }
}

#[test]
fn outdated_epochs_are_rebuilt_although_the_last_segment_is_empty() {
    for (is_clean, known) in [(true, 1), (true, 3), (false, 1), (false, 3)] {
        let (mut bench, batches) = filled();
        bench.stop_and_change(|disk| {
            let older = crate::checkpoint::to_text(["0 0", "1 15", "2 30"][..known].iter());
            disk.write_atomically(&log_path("leader-epoch-checkpoint"), older.as_bytes()).unwrap();
            disk.create(&SegmentFile::Log.path(&log_path(""), Offset(60))).unwrap();
            if !is_clean {
                disk.remove(&Path::new(DIR).join(".kafka_cleanshutdown")).unwrap();
            }
        });
        let lease = bench.lease();
        assert_eq!(lease.view.epoch_start(LeaderEpoch(3)), Some(Offset(45)));
        assert!(read_all(&lease).into_iter().map(|batch| batch.bytes).eq(batches));
        assert!(!bench.dir.lost_records());
    }
}

#[test]
fn outdated_epochs_are_rebuilt_although_only_the_last_batch_has_the_new_epoch() {
    for has_empty_segment in [false, true] {
        let (mut bench, _) = filled();
        let path = log_path("leader-epoch-checkpoint");
        let older = disk(&bench).read(&path).unwrap();
        bench.append(&bench.lease(), replica(batch_at(60, 3, 7))).unwrap();
        bench.stop_and_change(|disk| {
            disk.write_atomically(&path, &older).unwrap();
            if has_empty_segment {
                disk.create(&SegmentFile::Log.path(&log_path(""), Offset(63))).unwrap();
            }
        });
        let lease = bench.lease();
        assert_eq!((read_all(&lease).len(), lease.view.last_epoch()), (21, LeaderEpoch(7)));
        assert!(!bench.dir.lost_records());
    }
}

#[test]
fn an_emptied_log_still_knows_its_last_epoch() {
    for clean in [true, false] {
        let (bench, _) = filled();
        let lease = bench.lease();
        let end = lease.view.log_end();
        lease.view.advance_high_watermark(lease.incarnation, end);
        bench.set_log_start(&lease, end.0).unwrap();
        if clean {
            stop(&bench);
        }
        let (_bench, lease) = reopen(bench, |_| {});
        assert_eq!((lease.view.log_start(), lease.view.log_end()), (end, end));
        let found = lease.view.end_offset_for_epoch(LeaderEpoch(3));
        assert_eq!(found, Some((LeaderEpoch(3), end)), "clean={clean}");
    }
}

#[test]
fn epochs_above_the_log_end_are_removed() {
    let (bench, _) = filled();
    let lease = bench.lease();
    super::call(&bench.dir, |reply| {
        bench.dir.start_leader_epoch(&lease, LeaderEpoch(9), reply);
    })
    .unwrap();
    assert_eq!(lease.view.epoch_start(LeaderEpoch(9)), Some(Offset(60)));
    let (_bench, lease) = reopen(bench, |_| {});
    assert_eq!(lease.view.epoch_start(LeaderEpoch(9)), None);
    assert_eq!(lease.view.last_epoch(), LeaderEpoch(3));
}

#[test]
fn interrupted_deletions_are_completed() {
    let (bench, batches) = filled();
    let first = segment_bases(&bench)[0];
    let (bench, lease) = reopen(bench, |disk| {
        for file in [SegmentFile::OffsetIndex, SegmentFile::TimeIndex, SegmentFile::Log] {
            let path = file_of(first, file);
            let name = path.file_name().unwrap().to_str().unwrap();
            disk.rename(&path, &path.with_file_name(format!("{name}.deleted"))).unwrap();
        }
        disk.create(&log_path("00000000000000000500.index")).unwrap();
        disk.create(&log_path("x.swap")).unwrap();
    });
    let names = disk(&bench).list(&log_path("")).unwrap();
    let names: Vec<_> = names.into_iter().map(|entry| entry.name).collect();
    assert!(!names.iter().any(|name| name.ends_with("deleted") || name.ends_with("swap")));
    assert!(!names.contains(&"00000000000000000500.index".to_owned()));
    assert!(lease.view.log_start() > Offset(0));
    assert_eq!(read_all(&lease).last().unwrap().bytes, *batches.last().unwrap());
}

#[test]
fn log_that_lost_all_records_resumes_at_its_log_start_offset() {
    let (bench, _) = filled();
    let lease = bench.lease();
    lease.view.advance_high_watermark(lease.incarnation, Offset(60));
    bench.set_log_start(&lease, 59).unwrap();
    bench.tick(0);
    let (bench, lease) = reopen(bench, |disk| {
        for entry in disk.list(&log_path("")).unwrap() {
            if entry.name.ends_with(".log") {
                disk.open(&log_path(&entry.name)).unwrap().set_len(0).unwrap();
            }
        }
    });
    assert_eq!((lease.view.log_start(), lease.view.log_end()), (Offset(59), Offset(59)));
    assert_eq!(lease.view.last_epoch(), LeaderEpoch::NONE);
    bench.append(&lease, replica(batch_at(59, 1, 7))).unwrap();
}

#[test]
fn damaged_producer_snapshot_is_skipped() {
    let bench = Bench::new();
    let lease = bench.lease();
    for sequence in 0..20 {
        let producer =
            (protocol::ids::ProducerId(4), protocol::ids::ProducerEpoch(0), sequence * 2);
        let sequence = protocol::ids::Sequence(producer.2);
        let batch = super::records(2, 1).producer(producer.0, producer.1, sequence);
        bench.produce(&lease, batch.build()).unwrap();
    }
    let expected = lease.view.producers();
    let (_bench, lease) = reopen(bench, |disk| {
        for entry in disk.list(&log_path("")).unwrap() {
            if entry.name.ends_with(".snapshot") {
                flip(disk, &log_path(&entry.name), 12);
            }
        }
    });
    let found = lease.view.producers();
    assert_eq!(found[0].1.last_sequence(), expected[0].1.last_sequence());
}

#[test]
fn leftover_of_a_deleted_log_is_removed_at_startup() {
    let gone = Path::new(DIR).join("t-0.7-delete");
    let (bench, _) = filled();
    stop(&bench);
    let (bench, lease) = reopen(bench, |disk| disk.rename(&log_path(""), &gone).unwrap());
    assert!(!disk(&bench).exists(&gone).unwrap());
    assert_eq!(lease.view.log_end(), Offset(0));
    // The process ended while the checkpoints still named the deleted log.
    assert_eq!(lease.view.loss(), None);
    assert!(!bench.dir.lost_records());
}

#[test]
fn a_log_without_metadata_takes_the_id_of_its_lease() {
    let (bench, _) = filled();
    let (bench, lease) = reopen(bench, |disk| {
        disk.remove(&log_path("partition.metadata")).unwrap();
    });
    assert_eq!(lease.view.log_end(), Offset(60));
    let (bench, _) = reopen(bench, |_| {});
    assert_eq!(bench.dir.found(), [id()]);
}

/// Corrupts one of the directory's checkpoints.
fn corrupt(disk: &Disk, file: &str) {
    disk.write_atomically(&Path::new(DIR).join(file), b"xx\n").unwrap();
}

#[test]
fn a_corrupt_recovery_point_means_that_every_log_is_checked() {
    let (mut bench, batches) = filled();
    let last = *segment_bases(&bench).last().unwrap();
    stop(&bench);
    let disk = disk(&bench);
    corrupt(&disk, crate::checkpoint::RECOVERY_POINT_FILE);
    // Logs are not checked after a clean stop, so finding the damage proves that this one was.
    let file = disk.open(&file_of(last, SegmentFile::Log)).unwrap();
    flip(&disk, &file_of(last, SegmentFile::Log), file.size().unwrap() - 1);
    bench.dir = open(&bench.disk);
    let lease = bench.lease();
    assert_eq!(read_all(&lease).len(), batches.len() - 1);
    stop(&bench);
    let path = Path::new(DIR).join(crate::checkpoint::RECOVERY_POINT_FILE);
    assert_eq!(crate::checkpoint::read_offsets(&disk, &path).unwrap().len(), 1);
}

#[test]
fn corrupt_high_watermark_resets_to_the_log_start() {
    let (mut bench, batches) = filled();
    stop(&bench);
    corrupt(&disk(&bench), crate::checkpoint::HIGH_WATERMARK_FILE);
    bench.dir = open(&bench.disk);
    let lease = bench.lease();
    assert_eq!(lease.view.high_watermark(), lease.view.log_start());
    assert_eq!(read_all(&lease).len(), batches.len());
}

#[test]
fn corrupt_log_start_is_refused_with_advice() {
    let (bench, _) = filled();
    stop(&bench);
    corrupt(&disk(&bench), crate::checkpoint::LOG_START_FILE);
    let refused = try_open(&bench.disk).map(drop).unwrap_err().to_string();
    assert!(refused.contains("remove the file"), "{refused}");
}

#[test]
fn stray_log_is_kept_and_does_not_block_a_new_log() {
    let (mut bench, batches) = filled();
    let now = TimestampMs(5);
    super::call(&bench.dir, |reply| bench.dir.set_aside(id(), now, reply)).unwrap();
    let stray = Path::new(DIR).join("t-0.5-stray");
    assert!(disk(&bench).exists(&stray).unwrap());
    assert_eq!(bench.lease().view.log_end(), Offset(0));
    stop(&bench);
    bench.dir = open(&bench.disk);
    assert_eq!(bench.dir.found(), [id()]);
    assert_eq!(bench.lease().view.log_end(), Offset(0));
    // An operator restores the directory's name.
    stop(&bench);
    disk(&bench).remove_dir(&log_path("")).unwrap();
    disk(&bench).rename(&stray, &log_path("")).unwrap();
    bench.dir = open(&bench.disk);
    assert_eq!(read_all(&bench.lease()).len(), batches.len());
}

#[test]
fn a_topic_id_with_one_damaged_character_is_repaired() {
    let (bench, _) = filled();
    let (bench, lease) = reopen(bench, |disk| {
        let path = log_path("partition.metadata");
        let mut text = disk.read(&path).unwrap();
        let last = text.len() - 4;
        text[last] ^= 1;
        disk.write_atomically(&path, &text).unwrap();
    });
    assert_ne!(bench.dir.found(), [id()]);
    assert_eq!(lease.view.log_end(), Offset(60));
    let (bench, _) = reopen(bench, |_| {});
    assert_eq!(bench.dir.found(), [id()]);
}
