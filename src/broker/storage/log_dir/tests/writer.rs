//! Tests of the writer itself: late syncs, failed deletions, a full disk, a panic.

use std::path::Path;
use std::sync::mpsc;

use parking_lot::{MappedMutexGuard, MutexGuard};
use protocol::ids::{Offset, PartitionIndex, TopicName};

use super::{Bench, DIR, advance, call, client, id, produced, read_all, small};
use crate::background::{Background, Job};
use crate::disk::MemoryDisk;
use crate::log_dir::*;
use crate::open_files::Files;
use crate::writer::LogWriter;
use crate::{Origin, WritePriority};

/// The writer of a bench that has only one.
pub(super) fn only_writer(bench: &Bench) -> MappedMutexGuard<'_, LogWriter> {
    assert_eq!(bench.dir.writer_count(), 1);
    MutexGuard::map(bench.dir.shared.writers.inline.lock(), |all| all[0].as_mut().unwrap())
}

/// Holds back the writer's background jobs.
pub(super) fn hold_jobs(bench: &Bench) -> mpsc::Receiver<Job> {
    let (background, jobs) = Background::held_back();
    only_writer(bench).background = background;
    jobs
}

/// Runs a job that was held back, and reports its outcome.
pub(super) fn finish(bench: &Bench, job: Job) {
    let files = Files::new(Disk::Memory(bench.disk.clone()), Path::new(DIR), OpenFiles::new(10));
    if let Some(outcome) = job.run(&files) {
        bench.dir.push(0, WriterCommand::Done(outcome));
        bench.dir.run_pending();
    }
}

/// Runs every job that was held back.
pub(super) fn finish_all(bench: &Bench, jobs: &mpsc::Receiver<Job>) {
    while let Ok(job) = jobs.try_recv() {
        finish(bench, job);
    }
}

/// Records replies in the order they arrive.
#[derive(Default, Clone)]
pub(super) struct Replies(Arc<Mutex<Vec<String>>>);

impl Replies {
    pub(super) fn note<T: Send + 'static>(&self, what: impl Into<String>) -> LogReply<T> {
        let replies = self.clone();
        let what = what.into();
        Box::new(move |result: Result<T, Error>| {
            let failed = if result.is_err() { " refused" } else { "" };
            replies.0.lock().push(what + failed);
        })
    }

    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

pub(super) fn partition(index: i32) -> LogId {
    LogId { partition: PartitionIndex(index), ..id() }
}

#[test]
fn writes_do_not_wait_behind_a_topic_with_many_partitions() {
    let bench = Bench::new();
    let lease = bench.lease();
    let replies = Replies::default();
    for index in 1..=20 {
        bench.dir.lease(partition(index), small(), replies.note("made"));
    }
    let mut groups = Vec::new();
    for _ in 0..4 {
        bench.dir.append(&lease, client(produced(1)), replies.note("written"));
        run_group(&bench);
        groups.push(replies.take());
    }
    let made = |count| [vec!["written"], vec!["made"; count]].concat();
    assert_eq!(groups, [made(8), made(8), made(4), made(0)]);
}

#[test]
fn closing_directory_refuses_new_logs_and_completes_deletions() {
    let mut bench = Bench::new();
    let replies = Replies::default();
    for index in 0..20 {
        call(&bench.dir, |reply| bench.dir.lease(partition(index), small(), reply)).unwrap();
    }
    for index in 0..20 {
        bench.dir.delete(partition(index), replies.note("deleted"));
        bench.dir.lease(partition(100 + index), small(), replies.note("made"));
    }
    bench.stop_and_start();
    let expected = [vec!["deleted"; 20], vec!["made refused"; 20]].concat();
    assert_eq!(replies.take(), expected);
    assert_eq!((bench.dir.found(), bench.dir.missing()), (&[][..], &[][..]));
}

/// Runs what the writer would run before it checks the queue again.
fn run_group(bench: &Bench) {
    let group = bench.dir.shared.writers.queues()[0].take_ready();
    assert!(only_writer(bench).run(group).is_none());
}

/// Queues the deletion of 31 logs, one of which has 60 records.
fn deleting_many(topic: &str, log_start: i64) -> Bench {
    let bench = Bench::new();
    let replies = Replies::default();
    let topic_id = "AAAAAAAAAAAAAAAAAAAABg".parse().unwrap();
    let old = LogId { topic: TopicName::from(topic), topic_id, ..id() };
    let lease = call(&bench.dir, |reply| bench.dir.lease(old.clone(), small(), reply)).unwrap();
    for _ in 0..20 {
        bench.produce(&lease, produced(3)).unwrap();
    }
    advance(&lease, 60);
    bench.set_log_start(&lease, log_start).unwrap();
    bench.tick(10_000_000);
    bench.dir.delete(old, replies.note("deleted"));
    (1..=30).for_each(|index| bench.dir.delete(partition(index), replies.note("deleted")));
    bench
}

/// The topic is recreated and written to while other logs are still being created. The new log
/// must not inherit the old one's checkpoints, after any number of kills.
#[test]
fn recreated_log_inherits_no_offsets_from_its_predecessor() {
    for log_start in [0, 40] {
        let mut bench = deleting_many("t", log_start);
        let (sender, receiver) = mpsc::channel();
        bench.dir.lease(id(), small(), Box::new(move |lease| sender.send(lease).unwrap()));
        let replies = Replies::default();
        (100..=150).for_each(|index| {
            bench.dir.lease(partition(index), small(), replies.note("made"));
        });
        let lease = loop {
            run_group(&bench);
            if let Ok(lease) = receiver.try_recv() {
                break lease.unwrap();
            }
        };
        bench.dir.append(&lease, client(produced(5)), replies.note("written"));
        run_group(&bench);
        assert!(replies.take().contains(&"written".to_owned()));
        for kills in 1..=3 {
            bench.kill();
            let view = bench.lease().view;
            let offsets = (view.log_start(), view.high_watermark(), view.log_end());
            assert_eq!(offsets, (Offset(0), Offset(0), Offset(5)), "{log_start}, kill {kills}");
            assert_eq!(view.loss(), None);
        }
    }
}

#[test]
fn deleted_log_is_not_reported_missing_after_repeated_kills() {
    let longest = "l".repeat(249);
    for (groups, topic) in (0..6).flat_map(|groups| [(groups, "t"), (groups, &*longest)]) {
        let mut bench = deleting_many(topic, 0);
        (0..groups).for_each(|_| run_group(&bench));
        for kills in 1..=3 {
            bench.kill();
            assert!(!bench.dir.lost_records(), "{topic}: {groups} groups, kill {kills}");
        }
    }
}

fn roll(bench: &Bench, lease: &Lease) {
    for _ in 0..4 {
        bench.produce(lease, produced(3)).unwrap();
    }
}

#[test]
fn late_sync_applies_only_to_its_own_log() {
    for fails in [true, false] {
        let bench = Bench::new();
        let jobs = hold_jobs(&bench);
        roll(&bench, &bench.lease());
        let job = jobs.try_recv().unwrap();
        call(&bench.dir, |reply| bench.dir.delete(id(), reply)).unwrap();
        let other = LogId { topic_id: "AAAAAAAAAAAAAAAAAAAACA".parse().unwrap(), ..id() };
        let successor = call(&bench.dir, |reply| bench.dir.lease(other, small(), reply)).unwrap();
        roll(&bench, &successor);
        if fails {
            bench.disk.fail_sync(1);
        }
        finish(&bench, job);
        bench.produce(&successor, produced(1)).unwrap();
        bench.tick(0);
        // The successor's own syncs stay held back.
        while let Ok(job) = jobs.try_recv() {
            if matches!(job, Job::Checkpoint { .. }) {
                finish(&bench, job);
            }
        }
        let recovery_points = Path::new(DIR).join(crate::checkpoint::RECOVERY_POINT_FILE);
        let disk = Disk::Memory(bench.disk.clone());
        let durable = crate::checkpoint::read_offsets(&disk, &recovery_points).unwrap();
        assert_eq!(durable[&id().key()], Offset(0), "nothing of the successor was synced");
    }
}

#[test]
fn durable_acknowledgement_covers_segments_with_a_sync_in_progress() {
    for stop in [false, true] {
        let mut bench = Bench::new();
        let jobs = hold_jobs(&bench);
        let lease = bench.lease();
        roll(&bench, &lease);
        let _under_way = jobs.try_recv().unwrap();
        if stop {
            bench.stop_and_start();
        } else {
            let lease = bench.lease_with(LogConfig { flush_messages: 1, ..small() });
            bench.produce(&lease, produced(3)).unwrap();
            bench.tick(0);
        }
        let expected = bench.lease().view.log_end();
        bench.cut_power();
        assert_eq!(read_all(&bench.lease()).len(), if stop { 4 } else { 5 });
        assert_eq!(bench.lease().view.log_end(), expected);
    }
}

#[test]
fn data_of_a_failed_sync_is_rewritten_before_it_is_acknowledged() {
    for restarts in [false, true] {
        let mut bench = Bench::new();
        let durable = LogConfig { flush_messages: 1, ..small() };
        let lease = bench.lease_with(durable.clone());
        bench.produce(&lease, produced(2)).unwrap();
        bench.disk.fail_sync(1);
        bench.produce(&lease, produced(1)).unwrap_err();
        if restarts {
            bench.kill();
        }
        let lease = bench.lease_with(durable);
        let end = lease.view.log_end();
        bench.produce(&lease, produced(1)).unwrap();
        bench.cut_power();
        assert_eq!(bench.lease().view.log_end(), Offset(end.0 + 1));
        assert_eq!(read_all(&bench.lease()).len(), 3);
    }
}

#[test]
fn sync_failure_during_recovery_loses_no_record() {
    let mut bench = Bench::new();
    let jobs = hold_jobs(&bench);
    let lease = bench.lease();
    roll(&bench, &lease);
    let sync = jobs.try_recv().unwrap();
    bench.disk.fail_write(1);
    bench.produce(&lease, produced(1)).unwrap_err();
    let dir = bench.dir.clone();
    let (sender, lease) = std::sync::mpsc::channel();
    dir.lease(id(), small(), Box::new(move |lease| drop(sender.send(lease))));
    dir.run_pending();
    let recovery = jobs.try_recv().unwrap();
    bench.disk.fail_sync(1);
    finish(&bench, recovery);
    finish(&bench, sync);
    let end = lease.try_recv().unwrap().unwrap().view.log_end();
    bench.stop_and_cut_power();
    assert_eq!(bench.lease().view.log_end(), end);
    assert_eq!(read_all(&bench.lease()).len(), 4);
}

#[test]
fn a_log_with_the_longest_name_is_deleted() {
    let bench = Bench::new();
    let long = |topic_id: &str| LogId {
        topic: TopicName::from("n".repeat(249)),
        topic_id: topic_id.parse().unwrap(),
        partition: PartitionIndex(10),
        incarnation: None,
    };
    let first = long("AAAAAAAAAAAAAAAAAAAABw");
    let second = long("AAAAAAAAAAAAAAAAAAAACA");
    let lease = |id: &LogId| call(&bench.dir, |reply| bench.dir.lease(id.clone(), small(), reply));
    bench.produce(&lease(&first).unwrap(), produced(1)).unwrap();
    call(&bench.dir, |reply| bench.dir.delete(first, reply)).unwrap();
    assert_eq!(lease(&second).unwrap().view.log_end(), Offset(0));
}

#[test]
fn new_log_inherits_nothing_from_one_whose_deletion_is_pending() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(1)).unwrap();
    // A directory cannot be renamed over an existing one.
    let disk = Disk::Memory(bench.disk.clone());
    disk.create_dir(&Path::new(DIR).join("t-0.2-delete")).unwrap();
    call(&bench.dir, |reply| bench.dir.delete(id(), reply)).unwrap_err();
    assert!(matches!(bench.produce(&lease, produced(1)), Err(Error::StaleLease { .. })));
    let other = LogId { topic_id: "AAAAAAAAAAAAAAAAAAAACA".parse().unwrap(), ..id() };
    let successor = call(&bench.dir, |reply| bench.dir.lease(other, small(), reply)).unwrap();
    assert_eq!(successor.view.log_end(), Offset(0));
}

#[test]
fn a_log_opens_again_when_the_disk_has_space() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, produced(2)).unwrap();
    bench.disk.set_full(true);
    assert!(matches!(bench.produce(&lease, produced(2)), Err(Error::Closed { .. })));
    let again = call(&bench.dir, |reply| bench.dir.lease(id(), small(), reply)).unwrap_err();
    let is_full = |error| matches!(error, Error::Io { kind: std::io::ErrorKind::StorageFull, .. });
    assert!(is_full(again), "it is not opened before there is space");
    bench.disk.set_full(false);
    let lease = bench.lease();
    assert_eq!(bench.produce(&lease, produced(2)).unwrap().first_offset, Offset(2));
}

#[test]
fn recovery_blocks_only_commands_for_its_own_log() {
    let bench = Bench::new();
    let lease = bench.lease();
    let replies = Replies::default();
    let other = call(&bench.dir, |reply| bench.dir.lease(partition(1), small(), reply)).unwrap();
    bench.produce(&lease, produced(2)).unwrap();
    bench.disk.set_full(true);
    bench.produce(&lease, produced(2)).unwrap_err();
    bench.disk.set_full(false);
    let jobs = hold_jobs(&bench);
    let next = LogId { topic_id: "AAAAAAAAAAAAAAAAAAAACA".parse().unwrap(), ..id() };
    bench.dir.lease(id(), small(), replies.note("leased"));
    bench.dir.delete(id(), replies.note("deleted"));
    bench.dir.lease(next.clone(), small(), replies.note("made"));
    bench.dir.append(&lease, client(produced(1)), replies.note("written"));
    bench.dir.append(&other, client(produced(1)), replies.note("written elsewhere"));
    bench.tick(10_000);
    assert_eq!(replies.take(), ["written refused", "written elsewhere"]);
    finish_all(&bench, &jobs);
    assert_eq!(replies.take(), ["leased", "deleted", "made"]);
    let made = call(&bench.dir, |reply| bench.dir.lease(next, small(), reply)).unwrap();
    assert_eq!(made.view.log_end(), Offset(0));
}

#[test]
fn clean_close_waits_for_a_recovery_in_progress() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    let replies = Replies::default();
    bench.produce(&lease, produced(2)).unwrap();
    bench.disk.set_full(true);
    bench.produce(&lease, produced(2)).unwrap_err();
    bench.disk.set_full(false);
    let jobs = hold_jobs(&bench);
    bench.dir.lease(id(), small(), replies.note("leased"));
    bench.dir.run_pending();
    bench.dir.close(crate::CloseMode::Clean, replies.note("closed"));
    bench.dir.lease(partition(1), small(), replies.note("made"));
    bench.dir.run_pending();
    assert_eq!(replies.take(), ["made refused"]);
    finish(&bench, jobs.try_recv().unwrap());
    assert_eq!(replies.take(), ["leased", "closed"]);
    bench.dir = super::open(&bench.disk);
    assert!(bench.dir.previous_broker_epoch().is_some(), "it was a clean stop");
    assert_eq!(bench.lease().view.log_end(), Offset(2));
}

#[test]
fn full_disk_refuses_records_but_keeps_the_log_open_for_internal_writes() {
    let bench = Bench::new();
    let lease = bench.lease();
    let config = LogConfig { priority: WritePriority::InternalTopics, ..small() };
    let internal = call(&bench.dir, |reply| bench.dir.lease(partition(1), config, reply)).unwrap();
    bench.disk.set_free_bytes(20 << 20);
    bench.dir.measure_space();
    assert_eq!(bench.produce(&lease, produced(1)), Err(Error::DiskFull));
    bench.produce(&internal, produced(1)).unwrap();
    let reset = protocol::control::mirror_pid_reset("source", TimestampMs(0));
    bench.append(&lease, LogAppend { origin: Origin::Coordinator, ..client(reset) }).unwrap();
    bench.disk.set_free_bytes(u64::MAX);
    bench.dir.measure_space();
    assert_eq!(bench.produce(&lease, produced(1)).unwrap().first_offset, Offset(1));
}

#[test]
fn a_panic_of_the_writer_is_reported_and_closes_the_directory() {
    for driver in [Driver::Inline, Driver::Thread] {
        let disk = MemoryDisk::new();
        let (sender, failures) = mpsc::channel();
        let on_failed: OnFailed = Arc::new(move |why| sender.send(why.to_owned()).unwrap());
        let options = LogDirOptions {
            driver,
            config: small(),
            on_failed: Some(on_failed),
            ..LogDirOptions::default()
        };
        let dir = LogDir::open(Disk::Memory(disk.clone()), Path::new(DIR), options).unwrap();
        let lease = call(&dir, |reply| dir.lease(id(), small(), reply)).unwrap();
        disk.panic_at_write(1);
        let (sender, result) = mpsc::channel::<Result<Appended, Error>>();
        dir.append(
            &lease,
            client(produced(1)),
            Box::new(move |result| sender.send(result).unwrap()),
        );
        dir.run_pending();
        assert_eq!(failures.recv().unwrap(), "a write panicked on purpose");
        assert!(result.recv().is_err(), "the caller sees that no reply will come");
        let refused = call(&dir, |reply| dir.append(&lease, client(produced(1)), reply));
        assert_eq!(refused, Err(Error::DirectoryClosed { path: DIR.into() }));
    }
}
