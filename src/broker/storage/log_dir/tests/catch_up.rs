//! A mirror's large appends are written by the copy thread. These tests check which commands may
//! overtake such an append, and which must wait for it.

use std::sync::mpsc::Receiver;

use super::writer::{Replies, finish, finish_all, hold_jobs, partition};
use super::*;
use crate::background::Job;

/// The number of records in a large append.
const LARGE: i64 = 4_000;

fn large(origin: Origin, from: i64) -> LogAppend {
    let batches = (from..from + LARGE).step_by(200).flat_map(|base| batch_at(base, 200, 0));
    LogAppend { origin, ..replica(batches.collect()) }
}

/// A log with a large append that the copy thread has not written yet.
struct Copying {
    bench: Bench,
    lease: Lease,
    /// Background jobs, which run only when the test finishes them.
    jobs: Receiver<Job>,
    replies: Replies,
}

fn copying() -> Copying {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    let jobs = hold_jobs(&bench);
    let replies = Replies::default();
    bench.dir.append(&lease, large(Origin::Mirror, 0), replies.note("copied"));
    bench.dir.run_pending();
    assert_eq!(lease.view.log_end(), Offset(0));
    Copying { bench, lease, jobs, replies }
}

#[test]
fn local_writes_and_replication_overtake_a_mirrors_large_append() {
    let bench = Bench::new();
    let [mirrored, local, followed] = [0, 1, 2].map(|index| {
        call(&bench.dir, |reply| bench.dir.lease(partition(index), LogConfig::default(), reply))
            .unwrap()
    });
    let jobs = hold_jobs(&bench);
    let replies = Replies::default();
    bench.dir.append(&mirrored, large(Origin::Mirror, 0), replies.note("copied"));
    bench.dir.append(&mirrored, replica(batch_at(LARGE, 1, 0)), replies.note("same log"));
    bench.dir.append(&local, client(produced(1)), replies.note("produced"));
    bench.dir.append(&followed, large(Origin::Replica, 0), replies.note("replicated"));
    bench.tick(0);
    assert_eq!(replies.take(), ["produced", "replicated"]);
    assert_eq!(mirrored.view.log_end(), Offset(0));
    finish_all(&bench, &jobs);
    assert_eq!(replies.take(), ["copied", "same log"]);
    assert_eq!(read_all(&mirrored).len(), 21);
}

#[test]
fn commands_to_the_same_log_complete_the_append_first() {
    let commands: [fn(&LogDir, &Lease, &Replies); 6] = [
        |dir, lease, replies| dir.settle(lease, replies.note("next")),
        |dir, lease, replies| {
            dir.truncate(lease, Offset(0), Follows::Source, replies.note("next"))
        },
        |dir, lease, replies| dir.reset(lease, Offset(0), Follows::Source, replies.note("next")),
        |dir, _, replies| dir.lease(id(), small(), replies.note("next")),
        |dir, _, replies| dir.delete(id(), replies.note("next")),
        |dir, _, replies| dir.close(crate::CloseMode::Unclean, replies.note("next")),
    ];
    for (index, command) in commands.into_iter().enumerate() {
        let Copying { bench, lease, jobs, replies } = copying();
        command(&bench.dir, &lease, &replies);
        bench.dir.run_pending();
        assert_eq!(replies.take(), ["copied", "next"], "command {index}");
        let writes = bench.disk.writes();
        finish(&bench, jobs.try_recv().unwrap());
        assert_eq!(bench.disk.writes(), writes, "command {index}");
    }
}

#[test]
fn failed_write_on_the_copy_thread_closes_the_log() {
    let Copying { bench, lease, jobs, replies } = copying();
    bench.disk.fail_write(1);
    finish_all(&bench, &jobs);
    assert_eq!(replies.take(), ["copied refused"]);
    assert!(lease.view.is_closed() && lease.view.log_end() == Offset(0));
}

#[test]
fn log_that_closes_cancels_its_pending_write() {
    let bench = Bench::new();
    let lease = bench.lease();
    let jobs = hold_jobs(&bench);
    let replies = Replies::default();
    for base in [0, 10] {
        bench.append(&lease, replica(batch_at(base, 10, 0))).unwrap();
    }
    bench.dir.configure(&lease, LogConfig::default(), replies.note("configured"));
    bench.dir.append(&lease, large(Origin::Mirror, 20), replies.note("copied"));
    bench.dir.run_pending();
    bench.disk.fail_sync(1);
    finish(&bench, jobs.try_recv().expect("the sync of the first segment"));
    assert_eq!(replies.take(), ["configured", "copied refused"]);
    let writes = bench.disk.writes();
    finish(&bench, jobs.try_recv().expect("the write"));
    assert_eq!(bench.disk.writes(), writes);
}

#[test]
fn large_append_across_segments_is_synced_before_its_reply_if_required() {
    let mut bench = Bench::new();
    let config = LogConfig { flush_messages: 1, segment_bytes: 70_000, ..small() };
    bench.append(&bench.lease_with(config), large(Origin::Mirror, 0)).unwrap();
    bench.cut_power();
    assert_eq!(read_all(&bench.lease()).len(), 20);
}

#[test]
fn queued_write_is_not_completed_by_the_sync_timer_or_an_earlier_job() {
    let Copying { bench, lease, jobs, replies } = copying();
    bench.dir.settle(&lease, replies.note("settled"));
    bench.dir.append(&lease, large(Origin::Mirror, LARGE), replies.note("next"));
    bench.dir.sync_due(std::time::Duration::from_millis(10));
    bench.dir.run_pending();
    finish(&bench, jobs.try_recv().expect("the first write"));
    assert_eq!(replies.take(), ["copied", "settled"]);
    finish_all(&bench, &jobs);
    assert_eq!(replies.take(), ["next"]);
}
