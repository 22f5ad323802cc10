//! Tests of the progress file: it survives damage to either slot, and only a truncation lowers it.

use super::super::raft_id::RaftId;
use super::super::type_config::CommittedLeader;
use super::*;

fn at(disk: &Disk) -> ProgressPath {
    ProgressPath { disk: disk.clone(), path: PathBuf::from("/data/metadata-progress") }
}

fn disk() -> Disk {
    let disk = Disk::memory();
    disk.create_dir(Path::new("/data")).unwrap();
    disk
}

fn progress(term: u64, index: u64) -> StoreProgress {
    let last = LogId { leader_id: CommittedLeader::new(term), index };
    StoreProgress { last: Some(last), vote: Some(Vote::new(term, RaftId(3))) }
}

#[test]
fn the_newest_note_is_read_back() {
    let disk = disk();
    let mut file = ProgressFile::open(&at(&disk)).unwrap();
    assert_eq!(file.latest(), StoreProgress::default());
    for index in 0..5 {
        file.write(progress(1, index)).unwrap();
        assert_eq!(ProgressFile::open(&at(&disk)).unwrap().latest(), progress(1, index));
    }
}

#[test]
fn a_damaged_slot_leaves_the_note_before_it() {
    let disk = disk();
    let mut file = ProgressFile::open(&at(&disk)).unwrap();
    file.write(progress(1, 7)).unwrap();
    file.write(progress(1, 8)).unwrap();
    let whole = disk.read(&at(&disk).path).unwrap();
    let after = |damage: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = whole.clone();
        damage(&mut bytes);
        disk.write_atomically(&at(&disk).path, &bytes).unwrap();
        ProgressFile::open(&at(&disk)).unwrap().latest()
    };
    // The second write went to the first slot.
    assert_eq!(after(&|bytes| bytes[20] ^= 1), progress(1, 7));
    assert_eq!(after(&|bytes| bytes[SLOT_BYTES + 20] ^= 1), progress(1, 8));
    assert_eq!(after(&|bytes| bytes.truncate(FILE_BYTES / 2)), progress(1, 8));
    assert_eq!(after(&|bytes| bytes.truncate(10)), StoreProgress::default());
    assert_eq!(after(&|bytes| bytes.fill(0xff)), StoreProgress::default());
    // The file is usable again.
    let mut file = ProgressFile::open(&at(&disk)).unwrap();
    file.write(progress(2, 9)).unwrap();
    assert_eq!(ProgressFile::open(&at(&disk)).unwrap().latest(), progress(2, 9));
}

#[test]
fn only_a_truncation_lowers_the_note() {
    let disk = disk();
    let mut file = ProgressFile::open(&at(&disk)).unwrap();
    file.write(progress(2, 8)).unwrap();
    file.lower(progress(2, 9).last).unwrap();
    assert_eq!(file.latest(), progress(2, 8));
    file.lower(progress(1, 6).last).unwrap();
    assert_eq!(
        file.latest(),
        StoreProgress { last: progress(1, 6).last, vote: progress(2, 8).vote }
    );
}
