//! Tests of the directory itself: its lock and its open files.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use protocol::ids::{Offset, PartitionIndex, TimestampMs, TopicName};
use storage::{
    CleanupConfig, Disk, Error, Lease, LogConfig, LogDir, LogDirOptions, LogId, OpenFiles, Origin,
    ReadMode, ReadUpTo,
};

use crate::setup::{append, batch, call, open};

#[test]
fn directory_lock_is_exclusive_and_released_by_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let dir = open(directory.path());
    let refused =
        LogDir::open(Disk::os(), directory.path(), LogDirOptions::default()).err().unwrap();
    assert!(matches!(refused, Error::Locked { .. }), "{refused}");
    dir.crash();
    open(directory.path());
}

/// Opens a directory, and that many logs in it.
fn open_many(path: &Path, open_files: &Arc<OpenFiles>, logs: i32) -> (LogDir, Vec<Lease>) {
    let options = LogDirOptions { open_files: open_files.clone(), ..LogDirOptions::default() };
    let dir = LogDir::open(Disk::os(), path, options).unwrap();
    let lease = |partition| {
        let id = LogId {
            topic: TopicName::from("many"),
            topic_id: "AAAAAAAAAAAAAAAAAAAABw".parse().unwrap(),
            partition: PartitionIndex(partition),
            incarnation: None,
        };
        call(|reply| dir.lease(id, LogConfig::default(), reply)).unwrap()
    };
    let leases = (0..logs).map(lease).collect();
    (dir, leases)
}

fn read_end(log: &Lease) -> Offset {
    let read = log.view.read(Offset(0), 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock);
    read.unwrap().next_offset
}

/// Ticks as a node does, every five seconds.
fn tick(dir: &LogDir, seconds: Range<i64>) {
    for now in seconds.step_by(5).map(|second| TimestampMs(second * 1_000)) {
        let cleanup = CleanupConfig { retention_check_ms: i64::MAX, ..CleanupConfig::default() };
        call(|reply| dir.tick(now, cleanup, reply)).unwrap();
    }
}

#[test]
fn open_files_stay_bounded_with_many_logs() {
    let directory = tempfile::tempdir().unwrap();
    let open_files = OpenFiles::new(10);
    let (dir, leases) = open_many(directory.path(), &open_files, 50);
    for round in 0..3 {
        for log in &leases {
            append(&dir, log, 0, Origin::Client, batch(round, -1, -1).build());
        }
    }
    assert!(open_files.count() <= 11, "{} files are open", open_files.count());
    assert!(leases.iter().all(|log| read_end(log) == Offset(21)));
}

#[test]
fn idle_logs_hold_no_open_file() {
    // Enough for several threads to open them.
    const LOGS: i32 = 600;
    let directory = tempfile::tempdir().unwrap();
    let open_files = OpenFiles::new(1_000);
    let (dir, leases) = open_many(directory.path(), &open_files, LOGS);
    assert_eq!(open_files.count(), 0, "new logs");

    for log in &leases[..3] {
        append(&dir, log, 0, Origin::Client, batch(0, -1, -1).build());
    }
    tick(&dir, 0..65);
    assert_eq!(open_files.count(), 3, "written a minute ago");
    tick(&dir, 65..90);
    assert_eq!(open_files.count(), 0, "written long ago");

    assert_eq!(read_end(&leases[0]), Offset(7));
    tick(&dir, 90..95);
    assert_eq!(open_files.count(), 1, "just read");
    tick(&dir, 95..100);
    assert_eq!(open_files.count(), 0, "read a while ago");

    dir.crash();
    let (dir, leases) = open_many(directory.path(), &open_files, LOGS);
    assert_eq!(dir.found().len(), leases.len());
    assert!(dir.found().is_sorted());
    assert_eq!(open_files.count(), 0, "recovered logs");
    assert_eq!(read_end(&leases[2]), Offset(7));
}

#[test]
fn directories_that_tick_together_do_not_close_busy_files() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let open_files = OpenFiles::new(10);
    let (dir, leases) = open_many(directories[0].path(), &open_files, 1);
    let (neighbour, _) = open_many(directories[1].path(), &open_files, 0);
    append(&dir, &leases[0], 0, Origin::Client, batch(0, -1, -1).build());
    for second in (0..120).step_by(5) {
        read_end(&leases[0]);
        tick(&dir, second..second + 1);
        tick(&neighbour, second..second + 1);
        assert_eq!(open_files.count(), 1);
    }
}

#[test]
fn topics_that_differ_only_by_case_keep_their_own_logs() {
    let directory = tempfile::tempdir().unwrap();
    let id = |topic: &str, topic_id: &str| LogId {
        topic: TopicName::from(topic),
        topic_id: topic_id.parse().unwrap(),
        partition: PartitionIndex(0),
        incarnation: None,
    };
    let upper = id("Foo", "AAAAAAAAAAAAAAAAAAAABw");
    let lower = id("foo", "_-7dzLuqmYh3ZlVEMyIRAA");
    let lease = |dir: &LogDir, id: &LogId| {
        call(|reply| dir.lease(id.clone(), LogConfig::default(), reply)).unwrap()
    };
    let dir = open(directory.path());
    append(&dir, &lease(&dir, &upper), 0, Origin::Client, batch(0, -1, -1).build());
    // Where the file system does not ignore case, a link has the same effect.
    if !directory.path().join("foo-0").exists() {
        std::os::unix::fs::symlink("Foo-0", directory.path().join("foo-0")).unwrap();
    }
    let second = lease(&dir, &lower);
    for round in 0..2 {
        append(&dir, &second, 0, Origin::Client, batch(round, -1, -1).build());
    }
    dir.crash();

    let dir = open(directory.path());
    assert_eq!(dir.found(), [upper.clone(), lower.clone()]);
    let end = |id| lease(&dir, id).view.bound(ReadUpTo::LogEnd);
    assert_eq!([end(&upper), end(&lower)], [Offset(7), Offset(14)]);
    call(|reply| dir.set_aside(lower, TimestampMs(0), reply)).unwrap();
    dir.crash();
    assert_eq!(open(directory.path()).found(), [upper]);
}
