//! A clean stop skips unnecessary writes and syncs. A power cut afterwards must still lose
//! nothing.

use super::writer::partition;
use super::*;
use crate::writer::JOINT_SYNC_LOGS_MIN;

/// Leases enough logs for a stop to sync them all at once.
fn leases(bench: &Bench) -> impl Iterator<Item = Lease> {
    let lease =
        |index| call(&bench.dir, |reply| bench.dir.lease(partition(index), small(), reply));
    (0..).take(JOINT_SYNC_LOGS_MIN).map(lease).map(Result::unwrap)
}

fn many_changed_logs() -> Bench {
    let bench = Bench::new();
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
    call(&bench.dir, |reply| bench.dir.close(true, reply)).unwrap_err();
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
            bench.append(&lease, Append { leader_epoch, ..client(produced(1)) }).unwrap();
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
            bench.append(&lease, Append { leader_epoch, ..client(produced(1)) }).unwrap();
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
        let append = |epoch| Append { leader_epoch: LeaderEpoch(epoch), ..client(produced(3)) };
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
