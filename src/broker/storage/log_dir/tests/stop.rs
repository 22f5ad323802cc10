//! A clean stop skips unnecessary writes and syncs. A power cut afterwards must still lose
//! nothing.

use protocol::control::TransactionEnd;

use super::transaction::{aborted, marker, transactional};
use super::writer::partition;
use super::*;
use crate::saved_states::SAVED_STATES_FILE;
use crate::writer::lifecycle::JOINT_SYNC_LOGS_MIN;

/// Leases enough logs for a stop to sync them all at once.
fn leases(bench: &Bench) -> impl Iterator<Item = Lease> {
    let lease =
        |index| call(&bench.dir, |reply| bench.dir.lease(partition(index), small(), reply));
    (0..).take(JOINT_SYNC_LOGS_MIN).map(lease).map(Result::unwrap)
}

fn many_changed_logs() -> Bench {
    let bench = Bench::with_writers(3);
    for lease in leases(&bench) {
        bench.append(&lease, replica(batch_at(0, 3, 7))).unwrap();
    }
    bench
}

fn assert_no_record_is_lost(bench: &Bench) {
    assert!(!bench.dir.lost_records());
    for lease in leases(bench) {
        assert_eq!(read(&lease, 0).unwrap().bytes, batch_at(0, 3, 7));
        assert_eq!(lease.view.last_epoch(), LeaderEpoch(7));
    }
}

#[test]
fn many_logs_share_one_sync_and_survive_a_power_cut() {
    let mut bench = many_changed_logs();
    let syncs = bench.disk.syncs();
    bench.stop_and_cut_power();
    assert!(bench.disk.syncs() - syncs < 20, "{} syncs", bench.disk.syncs() - syncs);
    assert!(bench.dir.previous_broker_epoch().is_some());
    assert_no_record_is_lost(&bench);
}

#[test]
fn failed_joint_sync_makes_the_next_start_write_the_records_again() {
    let mut bench = many_changed_logs();
    bench.disk.fail_sync(1);
    call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply)).unwrap_err();
    bench.dir = open(&bench.disk);
    assert_eq!(bench.dir.previous_broker_epoch(), None);
    bench.stop_and_cut_power();
    assert_no_record_is_lost(&bench);
}

#[test]
fn new_leader_epoch_of_an_idle_log_is_written_only_with_its_first_batch() {
    let mut bench = Bench::new();
    bench.produce(&bench.lease(), produced(3)).unwrap();
    bench.stop_and_start();
    let path = Path::new(DIR).join("t-0").join(crate::epochs::LEADER_EPOCH_FILE);
    let before = bench.dir.disk().read(&path).unwrap();
    for (leader_epoch, is_idle) in [(LeaderEpoch(4), true), (LeaderEpoch(5), false)] {
        let lease = bench.lease();
        call(&bench.dir, |reply| bench.dir.start_leader_epoch(&lease, leader_epoch, reply))
            .unwrap();
        if !is_idle {
            bench.append(&lease, LogAppend { leader_epoch, ..client(produced(1)) }).unwrap();
        }
        bench.stop_and_start();
        assert_eq!(bench.dir.disk().read(&path).unwrap() == before, is_idle);
    }
    bench.cut_power();
    assert_eq!(bench.lease().view.epoch_start(LeaderEpoch(5)), Some(Offset(3)));
}

#[test]
fn new_leader_epochs_rename_no_file_while_they_fit_into_a_sector() {
    let mut bench = Bench::new();
    bench.produce(&bench.lease(), produced(1)).unwrap();
    let (sender, renamed) = std::sync::mpsc::channel();
    bench.disk.on_rename(move |path, _| {
        sender.send(path.to_string_lossy().contains(crate::epochs::LEADER_EPOCH_FILE)).ok();
        None
    });
    let lease = bench.lease();
    let renames_for = |numbers: std::ops::Range<i32>| {
        for leader_epoch in numbers.map(|number| LeaderEpoch(1_000 * number)) {
            bench.append(&lease, LogAppend { leader_epoch, ..client(produced(1)) }).unwrap();
        }
        renamed.try_iter().filter(|is_epochs| *is_epochs).count()
    };
    assert_eq!(renames_for(1..30), 0);
    assert!(renames_for(30..70) > 0);
    bench.stop_and_cut_power();
    assert_eq!(bench.lease().view.epoch_start(LeaderEpoch(69_000)), Some(Offset(69)));
}

#[test]
fn power_cut_while_the_epochs_are_overwritten_loses_no_synced_record_or_epoch() {
    for seed in 0..40 {
        let mut bench = Bench::new();
        let append = |epoch| LogAppend { leader_epoch: LeaderEpoch(epoch), ..client(produced(3)) };
        bench.append(&bench.lease(), append(4)).unwrap();
        bench.stop_and_start();
        bench.append(&bench.lease(), append(5)).unwrap();
        bench.cut_power_after(|disk| disk.crash_unevenly(seed));
        let view = &bench.lease().view;
        assert_eq!(view.epoch_start(LeaderEpoch(4)), Some(Offset::ZERO), "seed {seed}");
        let end = (view.log_end().0, view.last_epoch().0);
        assert!([(3, 4), (6, 5)].contains(&end), "seed {seed}: {end:?}");
    }
}

#[test]
fn index_files_are_written_only_for_a_segment_larger_than_one_read() {
    let mut bench = Bench::new();
    for (time, count, is_indexed) in [(10, 1, false), (20, 1, false), (30, 200, true)] {
        let lease = bench.lease_with(LogConfig::default());
        let appended = bench.produce(&lease, records(count, time).build()).unwrap();
        bench.stop_and_cut_power();
        assert_eq!(bench.names().iter().any(|name| name.ends_with(".timeindex")), is_indexed);
        let view = bench.lease().view;
        let time = TimestampMs(time);
        let found = view.offset_for_timestamp(time, ReadUpTo::LogEnd, ReadMode::MayBlock);
        assert_eq!(found.unwrap().unwrap().offset, appended.first_offset);
    }
}

/// A small log in which `producer` has an open transaction, and has sent sequences 0 and 1.
fn with_open_transaction(producer: i64) -> Bench {
    let bench = Bench::new();
    bench.produce(&bench.lease(), transactional(producer, 0, 2)).unwrap();
    bench
}

fn open_producers(bench: &Bench) -> Vec<i64> {
    bench.lease().view.open_transactions().iter().map(|open| open.producer_id.0).collect()
}

/// Whether the start has trusted the batches of the last segment, instead of checking them.
fn was_trusted(bench: &Bench) -> bool {
    bench.lease().view.segments().last().unwrap().old.contains(0)
}

#[test]
fn clean_stop_keeps_the_producers_of_a_small_log_without_adding_a_file_to_it() {
    let mut bench = with_open_transaction(1);
    let names = bench.names();
    // The log is idle at the second stop.
    for _ in 0..2 {
        bench.stop_and_cut_power();
        assert_eq!(bench.names(), names);
        assert!(was_trusted(&bench));
        assert_eq!(open_producers(&bench), [1]);
    }
}

#[test]
fn crash_after_a_clean_start_rebuilds_the_producers_from_the_batches() {
    for crash in [Bench::kill as fn(&mut Bench), Bench::cut_power] {
        let mut bench = with_open_transaction(1);
        bench.stop_and_start();
        bench.produce(&bench.lease(), transactional(2, 0, 1)).unwrap();
        bench.disk.sync_all();
        crash(&mut bench);
        assert!(!was_trusted(&bench));
        assert_eq!(open_producers(&bench), [1, 2]);
    }
}

#[test]
fn power_cut_at_any_step_of_a_stop_keeps_the_producers() {
    for step in 1.. {
        let mut bench = with_open_transaction(1);
        bench.stop_and_start();
        bench.produce(&bench.lease(), transactional(2, 0, 1)).unwrap();
        bench.disk.sync_all();
        bench.disk.halt_at_change(step);
        let stopped = call(&bench.dir, |reply| bench.dir.close(crate::CloseMode::Clean, reply));
        bench.cut_power();
        assert_eq!(open_producers(&bench), [1, 2], "step {step}");
        if stopped.is_ok() {
            break;
        }
    }
}

#[test]
fn log_is_checked_if_the_saved_states_are_missing_or_damaged() {
    let path = Path::new(DIR).join(SAVED_STATES_FILE);
    for is_missing in [true, false] {
        let mut bench = with_open_transaction(1);
        bench.stop_and_change(|disk| {
            if is_missing {
                disk.remove(&path).unwrap()
            } else {
                disk.open(&path).unwrap().write_at(5, b"?").unwrap()
            }
        });
        assert!(!was_trusted(&bench) && !bench.dir.lost_records());
        assert_eq!(open_producers(&bench), [1]);
    }
}

#[test]
fn saved_state_is_ignored_for_another_segment_of_the_same_size_and_end() {
    let path = Path::new(DIR).join("t-0").join("00000000000000000000.log");
    let other = with_open_transaction(2).dir.disk().read(&path).unwrap();
    let mut bench = with_open_transaction(1);
    bench.stop_and_change(|disk| disk.open(&path).unwrap().write_at(0, &other).unwrap());
    assert_eq!(open_producers(&bench), [2]);
}

#[test]
fn aborts_of_the_active_segment_are_rebuilt_without_its_index_and_summary() {
    let mut bench = with_open_transaction(1);
    bench.append(&bench.lease(), marker(1, TransactionEnd::Abort)).unwrap();
    bench.stop_and_change(|disk| {
        for name in ["00000000000000000000.txnindex", "00000000000000000000.summary"] {
            disk.remove(&Path::new(DIR).join("t-0").join(name)).unwrap();
        }
    });
    assert_eq!(aborted(&bench.lease()), [(1, 0, 2)]);
}

#[test]
fn stop_is_clean_although_the_saved_states_cannot_be_written() {
    let mut bench = Bench::new();
    bench.produce(&bench.lease(), produced(3)).unwrap();
    bench.stop_and_start();
    // The log is idle and its checkpoints are current, so this is the stop's first write.
    bench.disk.fail_write(1);
    bench.stop_and_start();
    assert!(bench.dir.previous_broker_epoch().is_some());
    let names = Disk::Memory(bench.disk.clone()).list(Path::new(DIR)).unwrap();
    assert!(names.iter().all(|entry| !entry.name.starts_with(SAVED_STATES_FILE)));
    assert_eq!(bench.lease().view.log_end(), Offset(3));
}
