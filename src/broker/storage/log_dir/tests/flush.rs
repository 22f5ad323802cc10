//! Tests of `flush.ms`: which records survive a power cut.

use std::sync::mpsc;

use super::writer::{finish, hold_jobs};
use super::{Bench, DIR, call, client, produced, read_all, small};
use crate::disk::MemoryDisk;
use crate::log_dir::*;

/// A log whose timers expire when the test says so.
struct TimedLog {
    bench: Bench,
    lease: Lease,
    timers: mpsc::Receiver<Duration>,
}

impl TimedLog {
    fn new(flush_ms: i64) -> TimedLog {
        let (started, timers) = mpsc::channel();
        let options = LogDirOptions {
            driver: Driver::Inline,
            start_sync_timer: Some(Arc::new(move |delay| started.send(delay).unwrap())),
            ..LogDirOptions::default()
        };
        let disk = MemoryDisk::new();
        let dir = LogDir::open(Disk::Memory(disk.clone()), Path::new(DIR), options).unwrap();
        let bench = Bench { disk, dir };
        TimedLog { lease: bench.lease_with(LogConfig { flush_ms, ..small() }), bench, timers }
    }

    fn append(&self) {
        let dir = &self.bench.dir;
        call(dir, |reply| dir.append(&self.lease, client(produced(1)), reply)).unwrap();
    }

    /// Returns the delays of the timers, in milliseconds.
    fn expire_timers(&self) -> Vec<u128> {
        let delays: Vec<Duration> = self.timers.try_iter().collect();
        delays.iter().for_each(|delay| self.bench.dir.sync_due(*delay));
        self.bench.dir.run_pending();
        delays.iter().map(Duration::as_millis).collect()
    }

    fn batches_after_power_cut(mut self) -> usize {
        self.bench.cut_power();
        read_all(&self.bench.lease()).len()
    }
}

#[test]
fn records_older_than_flush_ms_survive_a_power_cut() {
    for (flush_ms, timers, kept) in [(0, vec![], 3), (10, vec![10], 2), (i64::MAX, vec![], 0)] {
        let log = TimedLog::new(flush_ms);
        log.append();
        log.append();
        assert_eq!(log.expire_timers(), timers);
        assert!(log.expire_timers().is_empty(), "a synced log needs no timer");
        log.append();
        assert_eq!(log.batches_after_power_cut(), kept, "flush.ms={flush_ms}");
    }
}

#[test]
fn slow_sync_blocks_no_append_and_is_followed_by_another() {
    let log = TimedLog::new(10);
    let jobs = hold_jobs(&log.bench);
    log.append();
    log.expire_timers();
    let slow = jobs.try_recv().unwrap();
    log.append();
    log.expire_timers();
    assert!(jobs.try_recv().is_err(), "syncs of one log must not pile up");
    finish(&log.bench, slow);
    assert_eq!(log.expire_timers(), [10]);
    finish(&log.bench, jobs.try_recv().unwrap());
    assert_eq!(log.batches_after_power_cut(), 2);
}
