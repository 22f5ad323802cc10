//! Tests of the directory itself: its lock and its open files.

use protocol::ids::{Offset, PartitionIndex, TimestampMs, TopicName};
use storage::{
    CleanupConfig, Disk, Error, Lease, LogConfig, LogDir, LogDirOptions, LogId, OpenFiles, Origin,
    ReadMode, ReadUpTo,
};

use crate::setup::{append, ask, batch, open};

#[test]
fn a_folder_in_use_is_refused_and_free_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let refused = LogDir::open(Disk::os(), folder.path(), LogDirOptions::default()).err().unwrap();
    assert!(matches!(refused, Error::Locked { .. }), "{refused}");
    dir.crash();
    open(folder.path());
}

#[test]
fn few_files_stay_open_for_many_logs() {
    let folder = tempfile::tempdir().unwrap();
    let open_files = OpenFiles::new(10);
    let options = LogDirOptions { open_files: open_files.clone(), ..LogDirOptions::default() };
    let dir = LogDir::open(Disk::os(), folder.path(), options).unwrap();
    let leases: Vec<Lease> = (0..50)
        .map(|partition| {
            let id = LogId {
                topic: TopicName::from("many"),
                topic_id: "AAAAAAAAAAAAAAAAAAAABw".parse().unwrap(),
                partition: PartitionIndex(partition),
                incarnation: None,
            };
            ask(|reply| dir.lease(id, LogConfig::default(), reply)).unwrap()
        })
        .collect();
    for round in 0..3 {
        for log in &leases {
            append(&dir, log, 0, Origin::Client, batch(round, -1, -1).build());
        }
    }
    assert!(open_files.count() <= 11, "{} files are open", open_files.count());
    for log in &leases {
        let read =
            log.view.read(Offset(0), 1 << 20, ReadUpTo::LogEnd, true, ReadMode::MayBlock).unwrap();
        assert_eq!(read.next_offset, Offset(21));
    }
    // Files that were not used between two checks are closed.
    for now in [0, 60_000, 120_000] {
        ask(|reply| dir.tick(TimestampMs(now), CleanupConfig::default(), reply)).unwrap();
    }
    assert_eq!(open_files.count(), 0);
}

#[test]
fn topics_that_differ_only_by_case_keep_their_own_logs() {
    let folder = tempfile::tempdir().unwrap();
    let id = |topic: &str, topic_id: &str| LogId {
        topic: TopicName::from(topic),
        topic_id: topic_id.parse().unwrap(),
        partition: PartitionIndex(0),
        incarnation: None,
    };
    let (upper, lower) =
        (id("Foo", "AAAAAAAAAAAAAAAAAAAABw"), id("foo", "_-7dzLuqmYh3ZlVEMyIRAA"));
    let lease = |dir: &LogDir, id: &LogId| {
        ask(|reply| dir.lease(id.clone(), LogConfig::default(), reply)).unwrap()
    };
    let dir = open(folder.path());
    append(&dir, &lease(&dir, &upper), 0, Origin::Client, batch(0, -1, -1).build());
    // Where the file system does not ignore case, a link has the same effect.
    if !folder.path().join("foo-0").exists() {
        std::os::unix::fs::symlink("Foo-0", folder.path().join("foo-0")).unwrap();
    }
    let second = lease(&dir, &lower);
    for round in 0..2 {
        append(&dir, &second, 0, Origin::Client, batch(round, -1, -1).build());
    }
    dir.crash();

    let dir = open(folder.path());
    assert_eq!(dir.found(), [upper.clone(), lower.clone()]);
    let end = |id| lease(&dir, id).view.bound(ReadUpTo::LogEnd);
    assert_eq!([end(&upper), end(&lower)], [Offset(7), Offset(14)]);
    ask(|reply| dir.set_aside(lower, TimestampMs(0), reply)).unwrap();
    dir.crash();
    assert_eq!(open(folder.path()).found(), [upper]);
}
