//! Tests of a directory with several writers: they do not wait for each other, but they share the
//! checkpoints, the timers and their end.

use super::writer::{Replies, partition};
use super::*;

/// One log for each of this many writers.
fn leases(dir: &LogDir, count: i32, config: &LogConfig) -> Vec<Lease> {
    let lease = |index| call(dir, |reply| dir.lease(partition(index), config.clone(), reply));
    (0..count).map(lease).map(Result::unwrap).collect()
}

fn open_with_options(disk: &MemoryDisk, options: LogDirOptions) -> Bench {
    let dir = LogDir::open(Disk::Memory(disk.clone()), Path::new(DIR), options).unwrap();
    Bench { disk: disk.clone(), dir }
}

/// Three writers, each with a log of six committed records.
fn filled() -> (Bench, Vec<Lease>) {
    let bench = Bench::with_writers(3);
    let leases = leases(&bench.dir, 3, &small());
    for lease in &leases {
        bench.produce(lease, produced(3)).unwrap();
        bench.produce(lease, produced(3)).unwrap();
        advance(lease, 6);
    }
    (bench, leases)
}

/// The start, the high watermark and the end of each of three logs.
fn offsets(bench: &Bench) -> Vec<(i64, i64, i64)> {
    let leases = leases(&bench.dir, 3, &small());
    let views = leases.iter().map(|lease| &lease.view);
    views.map(|view| (view.log_start().0, view.high_watermark().0, view.log_end().0)).collect()
}

#[test]
fn hanging_write_does_not_stop_the_logs_of_another_writer() {
    let options = LogDirOptions { writers: 2, ..LogDirOptions::default() };
    let bench = open_with_options(&MemoryDisk::new(), options);
    let replies = Replies::default();
    let durable = LogConfig { flush_messages: 1, ..small() };
    let logs = leases(&bench.dir, 2, &durable);
    let (begin, begun) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    bench.disk.before_next_write(move || {
        begin.send(()).unwrap();
        let _ = released.recv();
    });
    bench.dir.append(&logs[0], client(produced(1)), replies.note("written"));
    begun.recv().unwrap();

    bench.dir.tick(TimestampMs(0), CleanupConfig::default(), replies.note("tick"));
    let other = call(&bench.dir, |reply| bench.dir.lease(partition(1), durable, reply)).unwrap();
    for _ in 0..5 {
        bench.produce(&other, produced(3)).unwrap();
    }
    advance(&other, 15);
    // Both of these write the checkpoints.
    assert_eq!(bench.set_log_start(&other, 3), Ok(Offset(3)));
    assert_eq!(bench.truncate(&other, 12).unwrap().log_end, Offset(12));
    assert_eq!(replies.take(), [""; 0]);

    drop(release);
    call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap();
    assert_eq!(replies.take(), ["written", "tick"]);
}

#[test]
fn checkpoints_of_one_writer_keep_those_of_the_others() {
    let (mut bench, logs) = filled();
    bench.tick(0);
    bench.set_log_start(&logs[0], 3).unwrap();
    bench.set_log_start(&logs[1], 6).unwrap();
    bench.kill();
    // The other writers have had no command since the start.
    let third = call(&bench.dir, |reply| bench.dir.lease(partition(2), small(), reply)).unwrap();
    bench.set_log_start(&third, 1).unwrap();
    bench.kill();
    assert_eq!(offsets(&bench), [(3, 6, 6), (6, 6, 6), (1, 6, 6)]);
}

#[test]
fn kill_at_any_step_of_truncations_by_several_writers_reports_no_loss() {
    for step in 1.. {
        let (mut bench, logs) = filled();
        let replies = Replies::default();
        bench.tick(0);
        bench.disk.halt_at_change(step);
        for log in &logs {
            bench.dir.truncate(log, Offset(3), Follows::Leader, replies.note("truncated"));
        }
        bench.dir.run_pending();
        bench.dir.crash();
        let was_halted = bench.disk.resume();
        bench.kill();
        assert!(!bench.dir.lost_records(), "step {step}");
        if !was_halted {
            assert_eq!(replies.take(), ["truncated"; 3]);
            break;
        }
    }
}

#[test]
fn clean_stop_covers_all_writers_and_their_number_may_change() {
    for writers in [1, 2, 5] {
        let (mut bench, logs) = filled();
        let replies = Replies::default();
        for log in &logs {
            bench.dir.append(log, client(produced(1)), replies.note("written"));
        }
        call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap();
        assert_eq!(replies.take(), ["written"; 3]);
        bench.disk.crash();
        bench.dir = open_with_writers(&bench.disk, writers).unwrap();
        assert!(bench.dir.previous_broker_epoch().is_some() && !bench.dir.lost_records());
        assert_eq!(offsets(&bench), [(0, 6, 7); 3]);
    }
}

#[test]
fn failed_log_of_any_writer_prevents_the_clean_shutdown_file() {
    for failed in 0..3 {
        let (mut bench, logs) = filled();
        bench.disk.fail_write(1);
        bench.produce(&logs[failed], produced(1)).unwrap_err();
        call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap_err();
        bench.kill();
        assert_eq!(bench.dir.previous_broker_epoch(), None);
    }
}

#[test]
fn registration_is_recorded_only_when_every_writer_has_updated_its_checkpoints() {
    for writers_with_a_tick in [2, 3] {
        let (mut bench, _) = filled();
        bench.stop_and_start();
        bench.cut_power();
        bench.dir.set_broker_epoch(BrokerEpoch(1));
        for writer in 0..writers_with_a_tick {
            let now = TimestampMs(0);
            let cleanup = CleanupConfig::default();
            call(&bench.dir, |reply| {
                bench.dir.push(writer, WriterCommand::Tick { now, cleanup, reply })
            })
            .unwrap();
        }
        bench.kill();
        assert_eq!(bench.dir.was_killed(), writers_with_a_tick == 3);
    }
}

#[test]
fn list_includes_the_logs_of_all_writers() {
    let (bench, _) = filled();
    let mut listed = call(&bench.dir, |reply| bench.dir.list(|_| true, reply)).unwrap();
    listed.sort();
    assert_eq!(listed, [partition(0), partition(1), partition(2)]);
}

#[test]
fn writers_share_one_timer_for_each_flush_ms() {
    let (started, timers) = mpsc::channel();
    let options = LogDirOptions {
        driver: Driver::Inline,
        writers: 3,
        start_sync_timer: Some(Arc::new(move |delay| started.send(delay).unwrap())),
        ..LogDirOptions::default()
    };
    let mut bench = open_with_options(&MemoryDisk::new(), options);
    let logs = leases(&bench.dir, 3, &LogConfig { flush_ms: 10, ..LogConfig::default() });
    for _ in 0..2 {
        for log in &logs {
            bench.produce(log, produced(1)).unwrap();
        }
        assert_eq!(timers.try_iter().collect::<Vec<_>>(), [Duration::from_millis(10)]);
        bench.dir.sync_due(Duration::from_millis(10));
        bench.dir.run_pending();
    }
    bench.cut_power();
    assert_eq!(offsets(&bench), [(0, 0, 2); 3]);
}

#[test]
fn panic_of_one_writer_ends_all_and_releases_the_directory() {
    for driver in [Driver::Inline, Driver::Thread] {
        let (sender, failures) = mpsc::channel();
        let on_failed: OnFailed = Arc::new(move |why| sender.send(why.to_owned()).unwrap());
        let options =
            LogDirOptions { driver, writers: 3, on_failed: Some(on_failed), ..Default::default() };
        let mut bench = open_with_options(&MemoryDisk::new(), options);
        let logs = leases(&bench.dir, 3, &small());
        bench.disk.panic_at_write(1);
        bench.dir.append(&logs[1], client(produced(1)), Box::new(drop));
        bench.dir.run_pending();
        assert_eq!(failures.recv().unwrap(), "a write panicked on purpose");
        for log in &logs {
            let refused = bench.produce(log, produced(1));
            assert_eq!(refused, Err(Error::DirectoryClosed { path: DIR.into() }));
        }
        bench.kill();
        assert_eq!(bench.dir.previous_broker_epoch(), None);
    }
}
