//! Damages every file of a closed log directory in every way. Afterwards either all records are
//! there, or the directory is refused, or the log reports its loss: damage must never be silent.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use protocol::batch::{BatchHeader, HEADER_BYTES};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::{Bench, DIR, batch_at, call, id, open, replica, small, try_open};
use crate::checkpoint::LOST_RECORDS_FILE;
use crate::lease::Lease;
use crate::log_dir::*;
use crate::read_view::ReadUpTo;
use crate::segment::SegmentFile;
use crate::{Error, ReadMode};

const BATCHES: i64 = 20;
const LOG_END: Offset = Offset(BATCHES * 3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// One flipped bit, in a batch's records: no checksum covers the batch's base offset.
    Bit,
    Half,
    Empty,
    Missing,
    /// The file from when the log had half of its records.
    Older,
}

const ALL: [Damage; 5] =
    [Damage::Bit, Damage::Half, Damage::Empty, Damage::Missing, Damage::Older];

pub(super) type Files = BTreeMap<PathBuf, Vec<u8>>;

pub(super) fn files(disk: &Disk) -> Files {
    let mut found = Files::new();
    let mut directories = vec![PathBuf::from(DIR)];
    while let Some(directory) = directories.pop() {
        for entry in disk.list(&directory).unwrap() {
            let path = directory.join(&entry.name);
            if entry.is_dir {
                directories.push(path);
            } else {
                let bytes = disk.read(&path).unwrap();
                found.insert(path, bytes);
            }
        }
    }
    found
}

/// A closed log with several segments and epochs, committed and checkpointed; and its files from
/// when it had half of its records.
fn filled(clean: bool) -> (Bench, Files) {
    filled_with(clean, small())
}

fn filled_with(clean: bool, config: LogConfig) -> (Bench, Files) {
    let bench = Bench::new();
    let lease = bench.lease_with(config);
    let mut older = Files::new();
    for at in 0..BATCHES {
        let epoch = i32::try_from(at / 5).unwrap();
        bench.append(&lease, replica(batch_at(at * 3, 3, epoch))).unwrap();
        if at == BATCHES / 2 {
            lease.view.advance_high_watermark(lease.incarnation, Offset(at * 3 + 3));
            bench.tick(0);
            older = files(&Disk::Memory(bench.disk.clone()));
        }
    }
    lease.view.advance_high_watermark(lease.incarnation, LOG_END);
    bench.tick(10_000);
    if clean {
        call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap();
    } else {
        bench.dir.crash();
    }
    (bench, older)
}

/// Returns false if there is nothing to damage.
fn damage(disk: &Disk, path: &Path, damage: Damage, older: &Files) -> bool {
    let mut bytes = disk.read(path).unwrap();
    match damage {
        Damage::Missing => {
            disk.remove(path).unwrap();
            return true;
        }
        Damage::Older => match older.get(path) {
            Some(before) if *before != bytes => bytes.clone_from(before),
            Some(_) | None => return false,
        },
        Damage::Bit | Damage::Half | Damage::Empty if bytes.is_empty() => return false,
        Damage::Bit => {
            let within = bytes.len() * 3 / 4;
            bytes[within] ^= 1;
        }
        Damage::Half => bytes.truncate(bytes.len() / 2),
        Damage::Empty => bytes.clear(),
    }
    let file = disk.create(path).unwrap();
    file.set_len(0).unwrap();
    file.write_at(0, &bytes).unwrap();
    true
}

/// Reads the log like a consumer. Returns the number of records, or the error that reports the
/// damage.
fn read(lease: &Lease) -> Result<i64, Error> {
    let mut offset = lease.view.log_start();
    let mut records = 0;
    while offset < lease.view.log_end() {
        let result = lease.view.read(offset, 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock)?;
        for batch in protocol::batch::split(result.bytes) {
            let batch = batch.unwrap();
            batch.verify_crc().expect("a reader gets what was written");
            records += i64::from(batch.header.record_count);
        }
        if result.next_offset <= offset {
            return Err(Error::NoWholeBatch { bytes: 0 });
        }
        offset = result.next_offset;
    }
    Ok(records)
}

/// The effect of the damage; an error means that it was silent.
fn outcome(bench: &Bench, path: &Path) -> Result<&'static str, String> {
    let name = path.file_name().unwrap().to_str().unwrap();
    let dir = match try_open(&bench.disk) {
        Ok(dir) => dir,
        Err(error) if error.to_string().contains(name) => return Ok("refused"),
        Err(error) => return Err(format!("refused without the file's name: {error}")),
    };
    let lost = dir.lost_records();
    let lease = call(&dir, |reply| dir.lease(id(), small(), reply)).unwrap();
    match read(&lease) {
        Ok(records) if records == BATCHES * 3 && lease.view.log_end() == LOG_END => {
            // Followers truncate their logs by these.
            let starts = [0, 1, 2, 3].map(|epoch| lease.view.epoch_start(LeaderEpoch(epoch)));
            if starts == [0, 15, 30, 45].map(|start| Some(Offset(start))) {
                Ok("whole")
            } else {
                Err(format!("the epochs start at {starts:?}"))
            }
        }
        Ok(_) if lost && lease.view.loss().is_some_and(|loss| loss.reason.contains("/t-0")) => {
            Ok("lost, and says where")
        }
        Err(error) if error.to_string().contains(name) => Ok("unreadable, and says so"),
        other => Err(format!("{other:?} records to {}, lost: {lost}", lease.view.log_end())),
    }
}

#[test]
fn no_damage_goes_unreported() {
    let mut silent = Vec::new();
    let mut outcomes: BTreeMap<&str, u32> = BTreeMap::new();
    // The last segment of this one is too small for index files.
    let unindexed = LogConfig { segment_bytes: 3_000, ..LogConfig::default() };
    for (clean, config) in [(true, small()), (false, small()), (true, unindexed)] {
        let filled = |clean| filled_with(clean, config.clone());
        let paths: Vec<PathBuf> = files(&Disk::Memory(filled(clean).0.disk)).into_keys().collect();
        for (path, kind) in paths.iter().flat_map(|path| ALL.map(|kind| (path, kind))) {
            let (bench, older) = filled(clean);
            if !damage(&Disk::Memory(bench.disk.clone()), path, kind, &older) {
                continue;
            }
            match outcome(&bench, path) {
                Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
                Err(why) => {
                    silent.push(format!("{kind:?} {} clean={clean}: {why}", path.display()))
                }
            }
        }
    }
    println!("{outcomes:?}");
    assert!(silent.is_empty(), "{} silent:\n{}", silent.len(), silent.join("\n"));
}

#[test]
fn missing_epochs_are_rebuilt_from_a_single_segment() {
    let mut bench = Bench::new();
    bench.append(&bench.lease(), replica(batch_at(0, 3, 7))).unwrap();
    let path = Path::new(DIR).join("t-0").join(crate::epochs::LEADER_EPOCH_FILE);
    bench.stop_and_change(|disk| disk.remove(&path).unwrap());
    assert_eq!(bench.lease().view.epoch_start(LeaderEpoch(7)), Some(Offset::ZERO));
}

/// If a start finds damage and it is not repaired, the next start must report it too, however the
/// directory stops in between.
#[test]
fn record_loss_is_remembered_until_it_is_cleared() {
    let log = Path::new(DIR).join(id().directory_name());
    let segment = SegmentFile::Log.path(&log, Offset(0));
    for (path, clean) in
        [&log, &segment].into_iter().flat_map(|path| [(path, true), (path, false)])
    {
        let (mut bench, _) = filled(clean);
        let disk = Disk::Memory(bench.disk.clone());
        if *path == log {
            disk.remove_dir(path).unwrap();
        } else {
            disk.open(path).unwrap().set_len(0).unwrap();
        }
        bench.dir = open(&bench.disk);
        for stop in [Bench::stop_and_start, Bench::kill, Bench::cut_power, Bench::cut_power] {
            assert!(bench.dir.lost_records());
            assert_eq!(bench.lease().view.loss().unwrap().log_end, LOG_END);
            bench.tick(20_000);
            stop(&mut bench);
        }
        bench.lease().view.clear_loss();
        bench.stop_and_start();
        assert!(!bench.dir.lost_records());
    }
}

/// Follows the advice in the log message about a partition without a leader.
#[test]
fn deleting_the_lost_records_file_accepts_the_loss() {
    for clean in [true, false] {
        let (mut bench, _) = filled(clean);
        let disk = Disk::Memory(bench.disk.clone());
        let log = Path::new(DIR).join(id().directory_name());
        disk.open(&SegmentFile::Log.path(&log, Offset(0))).unwrap().set_len(0).unwrap();
        bench.dir = open(&bench.disk);
        assert!(bench.dir.lost_records());
        bench.dir.crash();
        disk.remove(&Path::new(DIR).join(LOST_RECORDS_FILE)).unwrap();
        bench.dir = open(&bench.disk);
        assert!(!bench.dir.lost_records());
        assert_eq!(bench.lease().view.loss(), None);
    }
}

#[test]
fn deleted_log_is_not_reported_missing() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 3, 0))).unwrap();
    lease.view.advance_high_watermark(lease.incarnation, Offset(3));
    bench.tick(0);
    call(&bench.dir, |reply| bench.dir.delete(id(), reply)).unwrap();
    bench.dir.crash();
    assert!(!open(&bench.disk).lost_records());
}

#[test]
fn records_lost_to_a_power_loss_are_not_reported_as_damage() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 3, 0))).unwrap();
    lease.view.advance_high_watermark(lease.incarnation, Offset(3));
    bench.tick(0);
    bench.cut_power();
    assert!(!bench.dir.lost_records() && !bench.dir.was_killed());
    // The process is killed before the controller knows about the power cut.
    bench.kill();
    assert!(!bench.dir.lost_records() && !bench.dir.was_killed());
    bench.dir.set_broker_epoch(BrokerEpoch(7));
    bench.tick(10_000);
    bench.kill();
    assert!(!bench.dir.lost_records() && bench.dir.was_killed());
    assert_eq!(bench.lease().view.log_end(), Offset(0));
}

#[test]
fn truncation_below_the_high_watermark_is_not_reported_as_damage() {
    let mut bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    bench.append(&lease, replica(batch_at(0, 3, 0))).unwrap();
    bench.append(&lease, replica(batch_at(3, 3, 0))).unwrap();
    lease.view.advance_high_watermark(lease.incarnation, Offset(6));
    bench.tick(0);
    bench.truncate(&lease, 3).unwrap();
    bench.kill();
    assert!(!bench.dir.lost_records());
}

#[test]
fn damaged_index_loses_no_record() {
    let (mut bench, _) = filled(true);
    let disk = Disk::Memory(bench.disk.clone());
    let is_used = |(path, bytes): &(PathBuf, Vec<u8>)| {
        path.extension().is_some_and(|kind| kind == "index") && !bytes.is_empty()
    };
    let (path, mut bytes) = files(&disk).into_iter().rfind(is_used).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    disk.create(&path).unwrap().write_at(0, &bytes).unwrap();
    bench.dir = open(&bench.disk);
    assert!(!bench.dir.lost_records());
    assert_eq!(bench.lease().view.log_end(), LOG_END);
}

#[test]
fn new_log_inherits_nothing_from_a_stray_of_the_same_name() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(0, 3, 0))).unwrap();
    bench.append(&lease, replica(batch_at(3, 3, 0))).unwrap();
    lease.view.advance_high_watermark(lease.incarnation, Offset(6));
    bench.set_log_start(&lease, 6).unwrap();
    bench.tick(0);
    call(&bench.dir, |reply| bench.dir.set_aside(id(), TimestampMs(1), reply)).unwrap();
    let next = LogId { topic_id: "AAAAAAAAAAAAAAAAAAAACw".parse().unwrap(), ..id() };
    let lease = call(&bench.dir, |reply| bench.dir.lease(next.clone(), small(), reply)).unwrap();
    bench.append(&lease, replica(batch_at(0, 3, 0))).unwrap();
    bench.kill();
    assert!(!bench.dir.lost_records());
    let lease = call(&bench.dir, |reply| bench.dir.lease(next, small(), reply)).unwrap();
    assert_eq!((lease.view.log_start(), lease.view.log_end()), (Offset(0), Offset(3)));
}

#[test]
fn record_loss_at_run_time_is_reported() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    for at in 0..3 {
        bench.append(&lease, replica(batch_at(at * 3, 3, 0))).unwrap();
    }
    let disk = Disk::Memory(bench.disk.clone());
    let segment = Path::new(DIR).join("t-0").join("00000000000000000000.log");
    assert!(damage(&disk, &segment, Damage::Bit, &Files::new()));
    bench.disk.fail_write(1);
    bench.append(&lease, replica(batch_at(9, 3, 0))).unwrap_err();
    let lease = bench.lease_with(LogConfig::default());
    assert_eq!(lease.view.log_end(), Offset(6));
    assert_eq!(lease.view.loss().unwrap().log_end, Offset(9));
}

/// Opens the directory and reads the log batch by batch and in large pieces. Fails if anything
/// differs from what was written and nothing reports it.
fn check_nothing_hidden(bench: &Bench, file: &str) -> Result<(), String> {
    let dir = match try_open(&bench.disk) {
        Err(error) if error.to_string().contains(file) => return Ok(()),
        opened => opened.map_err(|error| error.to_string())?,
    };
    let lease = call(&dir, |reply| dir.lease(id(), small(), reply)).map_err(|e| e.to_string())?;
    let view = &lease.view;
    let epochs = (0..4).map(LeaderEpoch).map(|epoch| view.epoch_start(epoch));
    if dir.lost_records() && view.loss().is_some() {
        return Ok(());
    }
    if !epochs.eq([0, 15, 30, 45].map(|start| Some(Offset(start)))) {
        return Err("other epochs".to_owned());
    }
    for bytes_max in [1, 1 << 20] {
        let mut offset = Offset::ZERO;
        while offset < LOG_END {
            let read = view.read(offset, bytes_max, ReadUpTo::LogEnd, ReadMode::MayBlock);
            let batches = match read {
                Err(error) if error.to_string().contains(".log") => break,
                read => read.map_err(|error| error.to_string())?.bytes,
            };
            for batch in protocol::batch::split(batches) {
                let header = batch.unwrap().header;
                if header.base_offset != offset {
                    return Err(format!("{} instead of {offset}", header.base_offset));
                }
                offset = header.next_offset();
            }
        }
    }
    Ok(())
}

#[test]
fn changed_digit_in_a_checkpoint_is_detected() {
    use crate::checkpoint::{HIGH_WATERMARK_FILE, LOG_START_FILE, RECOVERY_POINT_FILE};
    let epochs = format!("t-0/{}", crate::epochs::LEADER_EPOCH_FILE);
    let mut silent = Vec::new();
    for file in [HIGH_WATERMARK_FILE, LOG_START_FILE, RECOVERY_POINT_FILE, &epochs] {
        let (bench, _) = filled(true);
        let path = Path::new(DIR).join(file);
        let disk = Disk::Memory(bench.disk.clone());
        let text = disk.read(&path).unwrap();
        let digits = (0..text.len()).filter(|at| text[*at].is_ascii_digit());
        for at in digits {
            let (bench, _) = filled(true);
            let mut text = text.clone();
            text[at] ^= 1;
            let disk = Disk::Memory(bench.disk.clone());
            disk.write_atomically(&path, &text).unwrap();
            if let Err(why) = check_nothing_hidden(&bench, file) {
                silent.push(format!("{}: {why}", String::from_utf8_lossy(&text)));
            }
        }
    }
    assert!(silent.is_empty(), "{} silent:\n{}", silent.len(), silent.join("\n"));
}

#[test]
fn log_start_of_an_earlier_topic_does_not_empty_the_log() {
    use crate::checkpoint::{LOG_START_FILE, write_offsets};
    let (bench, _) = filled(true);
    let log = protocol::ids::TopicPartition { topic: id().topic, partition: id().partition };
    let disk = Disk::Memory(bench.disk.clone());
    let path = Path::new(DIR).join(LOG_START_FILE);
    write_offsets(&disk, &path, &[(log, LOG_END.next())].into()).unwrap();
    let dir = try_open(&bench.disk).unwrap();
    let view = call(&dir, |reply| dir.lease(id(), small(), reply)).unwrap().view;
    assert_eq!((view.log_start(), view.log_end()), (Offset::ZERO, LOG_END));
}

/// The segment file and position of each batch.
fn batches(disk: &Disk) -> Vec<(PathBuf, usize)> {
    let mut found = Vec::new();
    for (path, bytes) in files(disk) {
        let mut at = 0;
        while path.extension().is_some_and(|kind| kind == "log") && at + HEADER_BYTES < bytes.len()
        {
            found.push((path.clone(), at));
            at += BatchHeader::parse(&bytes[at..]).unwrap().size_in_bytes();
        }
    }
    found
}

#[test]
fn damaged_base_offset_is_detected() {
    const LAST_BYTE: usize = 7;
    let mut silent = Vec::new();
    for clean in [true, false] {
        let places = batches(&Disk::Memory(filled(clean).0.disk));
        assert_eq!(places.len(), usize::try_from(BATCHES).unwrap());
        for (number, (path, at)) in places.iter().enumerate() {
            for (byte, bit) in [(LAST_BYTE, 0), (LAST_BYTE, 4), (LAST_BYTE - 2, 0)] {
                let (bench, _) = filled(clean);
                let file = Disk::Memory(bench.disk.clone()).open(path).unwrap();
                let at = u64::try_from(at + byte).unwrap();
                let mut value = [0];
                file.read_at(at, &mut value, ReadMode::MayBlock).unwrap();
                let rises = value[0] & 1 << bit == 0;
                if !clean && rises && number + 1 == places.len() {
                    // The log's end is unknown, and a mirrored topic may have such a gap.
                    continue;
                }
                file.write_at(at, &[value[0] ^ 1 << bit]).unwrap();
                if let Err(why) = check_nothing_hidden(&bench, ".log") {
                    silent.push(format!("batch {number}, {byte}.{bit}, clean={clean}: {why}"));
                }
            }
        }
    }
    assert!(silent.is_empty(), "{} silent:\n{}", silent.len(), silent.join("\n"));
}

#[test]
fn sealed_segment_without_its_last_batch_is_detected() {
    let mut silent = Vec::new();
    for clean in [true, false] {
        let places = batches(&Disk::Memory(filled(clean).0.disk));
        let last = places.windows(2).filter(|pair| pair[0].0 != pair[1].0).map(|pair| &pair[0]);
        for (path, at) in last.filter(|(_, at)| *at > 0) {
            let (bench, _) = filled(clean);
            let file = Disk::Memory(bench.disk.clone()).open(path).unwrap();
            file.set_len(u64::try_from(*at).unwrap()).unwrap();
            if let Err(why) = check_nothing_hidden(&bench, ".log") {
                silent.push(format!("{} at {at}, clean={clean}: {why}", path.display()));
            }
        }
    }
    assert!(silent.is_empty(), "{} silent:\n{}", silent.len(), silent.join("\n"));
}

#[test]
fn a_log_that_cannot_be_opened_keeps_no_other_down() {
    for nearly_full in [false, true] {
        let (mut bench, _) = filled(false);
        bench.dir = open(&bench.disk);
        let other = LogId { topic: protocol::ids::TopicName::from("u"), ..id() };
        let lease_other = |dir: &LogDir| {
            call(dir, |reply| dir.lease(other.clone(), LogConfig::default(), reply)).unwrap()
        };
        bench.append(&lease_other(&bench.dir), replica(batch_at(0, 3, 0))).unwrap();
        bench.dir.crash();
        let disk = Disk::Memory(bench.disk.clone());
        let is_damaged = |(path, _): &(PathBuf, usize)| path.starts_with("/logs/t-0");
        let (path, _) = batches(&disk).into_iter().rfind(is_damaged).unwrap();
        assert!(damage(&disk, &path, Damage::Bit, &Files::new()));
        // Recovery copies a damaged segment before truncating it.
        if nearly_full {
            bench.disk.set_free_bytes(1_000);
        } else {
            bench.disk.set_full(true);
        }
        bench.dir = open(&bench.disk);
        assert!(bench.dir.lost_records());
        assert_eq!(bench.dir.found(), [id(), other.clone()]);
        assert_eq!(read(&lease_other(&bench.dir)), Ok(3));
        let refused = call(&bench.dir, |reply| bench.dir.lease(id(), small(), reply)).unwrap_err();
        assert!(refused.to_string().contains("t-0"), "{refused}");
        bench.disk.set_full(false);
        bench.disk.set_free_bytes(u64::MAX);
        let lease = bench.lease();
        assert_eq!(lease.view.loss().unwrap().log_end, LOG_END);
        assert!(read(&lease).unwrap() >= 45);
    }
}
