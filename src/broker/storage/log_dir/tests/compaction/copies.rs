//! Compacted logs that are truncated, emptied or copied: which of them may lack records that
//! others have.

use super::*;

#[test]
fn truncation_below_the_compaction_point_empties_the_log() {
    for restarts in [false, true] {
        let mut run = filled();
        compact(&run.bench, 2_000);
        if restarts {
            run.again(Bench::cut_power);
        }
        let end = run.lease.view.log_end();
        let active = run.lease.view.segments().last().unwrap().base;
        let truncated = run.bench.truncate(&run.lease, active.0 + 3).unwrap();
        assert!(truncated.log_end > active, "nothing that was compacted is truncated");
        let truncated = run.bench.truncate(&run.lease, active.0 - 3).unwrap();
        assert_eq!((truncated.log_end, run.lease.view.log_end()), (Offset(0), Offset(0)));
        assert!(
            truncated.records_truncated < end.0.unsigned_abs() / 2,
            "only what is truncated counts"
        );
    }
}

#[test]
fn kept_tombstones_include_those_of_earlier_transactions() {
    let mut config = compacted();
    config.compaction.as_mut().unwrap().tombstones_kept_from = Some(Offset(2));
    let bench = Bench::new();
    let lease = bench.lease_with(config);
    bench.produce(&lease, batch(-1, -1, 0, &[(1, None)]).build()).unwrap();
    bench.produce(&lease, batch(1, 0, 1, &[(2, None)]).transactional().build()).unwrap();
    bench.append(&lease, marker(1, TransactionEnd::Commit)).unwrap();
    for now in [HOUR, 3 * HOUR] {
        for _ in 0..40 {
            bench.produce(&lease, batch(-1, -1, 3, &[(3, Some(1))]).build()).unwrap();
        }
        advance(&lease, lease.view.log_end().0);
        compact(&bench, now);
    }
    let first = consume(&lease, 0).into_iter().find(|batch| batch.header.record_count > 0);
    assert_eq!(first.unwrap().header.base_offset, Offset(1));
}

/// A batch with one record, copied from a log of which compaction may have read the records below
/// `read_to`, with epochs up to `read_epoch`.
fn copy_of(origin: Origin, at: i64, epoch: i32, read_to: i64, read_epoch: i32) -> LogAppend {
    let batch = batch(-1, -1, at, &[(1, Some(1))]).base_offset(Offset(at));
    let reach = CompactionReach {
        end: Offset(read_to),
        epoch: LeaderEpoch(read_epoch),
        at_source: origin == Origin::Mirror,
    };
    let batch = batch.leader_epoch(LeaderEpoch(epoch)).build();
    LogAppend { origin, compacted: vec![reach], ..replica(batch) }
}

#[test]
fn truncation_also_empties_a_copy_of_a_compacted_log() {
    // After a mirror's truncation, the leader supplies what was not committed here. A follower's
    // own high watermark may be too old to say that.
    for (next, committed, high_watermark, to, mirrored, copied) in
        [(1, 50, 2, 1, 1, 1), (5, 50, 6, 1, 0, 0), (5, 50, 5, 5, 5, 0), (5, 6, 6, 6, 6, 6)]
    {
        for (origin, follows, expected) in [
            (Origin::Mirror, Follows::Leader, mirrored),
            (Origin::Mirror, Follows::Source, copied),
            (Origin::Replica, Follows::Leader, copied),
        ] {
            let bench = Bench::new();
            let lease = bench.lease_with(compacted());
            for at in [0, next] {
                // Only if the source's epoch is unknown can it not be compared later.
                let unknown = if origin == Origin::Mirror { i32::MAX } else { 0 };
                bench.append(&lease, copy_of(origin, at, 0, committed, unknown)).unwrap();
            }
            advance(&lease, high_watermark);
            let truncated = call(&bench.dir, |reply| {
                bench.dir.truncate(&lease, Offset(to), follows, reply);
            })
            .unwrap();
            let case = format!("{next} {committed} {origin:?} {follows:?}");
            // The gap before the second batch is removed with it.
            let log_end = if expected == next { 1 } else { expected };
            assert_eq!(truncated.log_end, Offset(log_end), "{case}");
            assert_eq!(truncated.starts_over, expected < to, "{case}");
        }
    }
}

/// The records of a stop are truncated when the topic is mirrored again. The first copy continues,
/// and what the source's compaction had read is still to be compared.
#[test]
fn stop_during_the_first_copy_of_a_compacted_log_keeps_the_copy() {
    type Restart = fn(&mut Bench);
    let restarts: [Restart; 3] = [|_| (), Bench::kill, Bench::stop_and_start];
    for restart in restarts {
        let mut bench = Bench::new();
        let lease = bench.lease_with(compacted());
        for at in [0, 5] {
            bench.append(&lease, copy_of(Origin::Mirror, at, 3, 50, 3)).unwrap();
        }
        let reset = mirror_pid_reset("source", TimestampMs(500));
        let append = LogAppend { leader_epoch: LeaderEpoch(9), ..client(reset) };
        bench.append(&lease, LogAppend { origin: Origin::Coordinator, ..append }).unwrap();
        advance(&lease, 7);
        restart(&mut bench);
        let lease = bench.lease_with(compacted());
        for follows in [Follows::Source, Follows::Leader] {
            let truncated =
                call(&bench.dir, |reply| bench.dir.truncate(&lease, Offset(6), follows, reply));
            assert_eq!(truncated.unwrap().log_end, Offset(6));
        }
        assert!(!is_outdated_by(&lease, &copy_of(Origin::Mirror, 50, 4, 90, 4)));
        assert!(is_outdated_by(&lease, &copy_of(Origin::Mirror, 20, 4, 90, 4)));
    }
}

/// It may still be in sync. If it led now, everything would be lost.
#[test]
fn an_emptied_follower_remembers_that_it_lacks_records() {
    type Restart = fn(&mut Bench);
    let restarts: [Restart; 4] =
        [|_| (), Bench::kill, Bench::stop_and_start, Bench::stop_and_cut_power];
    for (restart, is_truncated) in restarts.into_iter().flat_map(|one| [(one, true), (one, false)])
    {
        let mut run = filled();
        compact(&run.bench, 2_000);
        let end = run.lease.view.log_end();
        let expected = if is_truncated {
            let truncated = run.bench.truncate(&run.lease, 20).unwrap();
            assert!(truncated.starts_over);
            Offset(20)
        } else {
            let follows = Follows::Leader;
            call(&run.bench.dir, |reply| {
                run.bench.dir.reset(&run.lease, Offset(0), follows, reply);
            })
            .unwrap();
            end
        };
        restart(&mut run.bench);
        let lease = run.bench.lease_with(compacted());
        let lost = lease.view.loss().expect("it must not lead").log_end;
        assert!((expected.0 - 3..=expected.0).contains(&lost.0), "{lost} is not {expected}");
        // A part of what it had is not enough.
        run.bench.append(&lease, copy_of(Origin::Replica, 0, 0, 0, 0)).unwrap();
        restart(&mut run.bench);
        let lease = run.bench.lease_with(compacted());
        assert_eq!(lease.view.loss().expect("it is still incomplete").log_end, lost);
        lease.view.clear_loss();
        run.bench.stop_and_start();
        assert_eq!(run.bench.lease_with(compacted()).view.loss(), None);
    }
}

/// Another copy with the same gap can never get the missing records, however far the log has grown
/// since.
#[test]
fn log_permanently_records_replacements_below_the_compaction_point() {
    let mut bench = Bench::new();
    let lease = bench.lease_with(compacted());
    for at in [0, 5] {
        bench.append(&lease, copy_of(Origin::Replica, at, 3, 50, 3)).unwrap();
    }
    // An unclean election: the records from 6 to 49 are lost.
    let epoch = LeaderEpoch(4);
    call(&bench.dir, |reply| bench.dir.start_leader_epoch(&lease, epoch, reply)).unwrap();
    for value in 0..60 {
        let written = batch(-1, -1, 0, &[(value % 3, Some(value))]).build();
        bench.append(&lease, LogAppend { leader_epoch: epoch, ..client(written) }).unwrap();
    }
    advance(&lease, 66);
    compact(&bench, 2_000);
    bench.kill();
    let lease = bench.lease_with(compacted());
    let reaches = lease.view.compaction_above(Offset(6));
    assert!(reaches.iter().any(|reach| reach.epoch == epoch), "{reaches:?}");

    let returning = Bench::new();
    let copy = returning.lease_with(compacted());
    for at in [0, 5] {
        returning.append(&copy, copy_of(Origin::Replica, at, 3, 50, 3)).unwrap();
    }
    let newer = lease.view.epochs_from(Offset(6));
    assert!(copy.view.is_outdated_by(&newer, &[]), "{newer:?}");
    assert!(!copy.view.is_outdated_by(&newer, &reaches), "{reaches:?}");
}

/// Whether the log may lack records that another one has, in which this batch is next and begins a
/// new epoch.
fn is_outdated_by(lease: &Lease, next: &LogAppend) -> bool {
    let batch = protocol::batch::split(next.batches.clone()).next().unwrap().unwrap();
    let BatchHeader { leader_epoch: epoch, base_offset: start, .. } = batch.header;
    lease.view.is_outdated_by(&[EpochStart { epoch, start }], &next.compacted)
}

/// The older record of a key is missing in the copy, and the newer one will never come.
#[test]
fn a_copy_is_outdated_if_records_are_replaced_before_they_are_copied() {
    type Restart = fn(&mut Bench);
    let restarts: [Restart; 3] = [|_| (), Bench::kill, Bench::stop_and_start];
    for (origin, restart) in
        [Origin::Replica, Origin::Mirror].into_iter().flat_map(|o| restarts.map(|r| (o, r)))
    {
        let mut bench = Bench::new();
        let lease = bench.lease_with(compacted());
        for at in [0, 5] {
            bench.append(&lease, copy_of(origin, at, 3, 50, 3)).unwrap();
        }
        restart(&mut bench);
        let lease = bench.lease_with(compacted());
        // The new leader's log was compacted further meanwhile.
        bench.append(&lease, copy_of(origin, 10, 3, 90, 4)).unwrap();
        assert!(!is_outdated_by(&lease, &copy_of(origin, 50, 4, 90, 4)), "an ordinary election");
        assert!(is_outdated_by(&lease, &copy_of(origin, 20, 4, 90, 4)));
        // The new leader's own copy had ended at 20: nobody has the rest.
        assert!(!is_outdated_by(&lease, &copy_of(origin, 20, 4, 50, 3)));
        // The next copy is complete, and stays.
        bench.reset(&lease, 0).unwrap();
        restart(&mut bench);
        let lease = bench.lease_with(compacted());
        for (at, epoch) in [(0, 3), (5, 3), (20, 4), (90, 5)] {
            let next = copy_of(origin, at, epoch, 90, 4);
            assert!(!is_outdated_by(&lease, &next), "{at}");
            bench.append(&lease, next).unwrap();
        }
    }
}

/// The high watermark on the disk may be some seconds old, so it does not say whether the
/// truncated records were committed.
#[test]
fn killed_mirror_leader_detects_replaced_source_records() {
    let mut bench = Bench::new();
    let lease = bench.lease_with(compacted());
    for at in [0, 5, 10, 20, 30] {
        bench.append(&lease, copy_of(Origin::Mirror, at, 3, 31, 3)).unwrap();
    }
    advance(&lease, 31);
    bench.kill();
    let lease = bench.lease_with(compacted());
    assert_eq!(lease.view.high_watermark(), Offset(0));
    assert_eq!(bench.truncate(&lease, 11).unwrap().log_end, Offset(11));
    // What the new leader has next.
    assert!(!is_outdated_by(&lease, &copy_of(Origin::Mirror, 12, 3, 40, 4)));
    assert!(is_outdated_by(&lease, &copy_of(Origin::Mirror, 12, 4, 40, 4)));
}

#[test]
fn a_crash_while_a_log_is_emptied_leaves_no_part_of_it() {
    for cuts_power in [false, true] {
        let mut kept = 0;
        let mut emptied = 0;
        for nth in 1.. {
            let mut run = filled();
            compact(&run.bench, 2_000);
            let before = table(&run.lease);
            run.bench.disk.halt_at_change(nth);
            let _ = run.bench.truncate(&run.lease, 20);
            if !run.bench.disk.resume() {
                break;
            }
            if cuts_power {
                run.bench.cut_power();
            } else {
                run.bench.kill();
            }
            run.lease = run.bench.lease_with(compacted());
            let end = run.lease.view.log_end();
            if end > Offset::ZERO {
                advance(&run.lease, end.0);
                assert_eq!(table(&run.lease), before, "after {nth} changes");
                kept += 1;
            } else {
                // It is filled again, and the next start does not empty it once more.
                emptied += 1;
                run.bench.append(&run.lease, copy_of(Origin::Replica, 0, 0, 0, 0)).unwrap();
                run.bench.kill();
                assert_eq!(run.bench.lease_with(compacted()).view.log_end(), Offset(1));
            }
        }
        assert!(kept > 0 && emptied > 10, "{kept} kept, {emptied} emptied");
    }
}

#[test]
fn producer_reset_is_never_compacted_away() {
    let mut run = filled();
    let reset = mirror_pid_reset("source", TimestampMs(500));
    run.bench
        .append(&run.lease, LogAppend { origin: Origin::Coordinator, ..client(reset) })
        .unwrap();
    run.sequences.clear();
    for value in 0..40 {
        run.run(&LogAction::Write(vec![(1, Some(value))]));
    }
    run.run(&LogAction::Commit);
    for _ in 0..3 {
        run.run(&LogAction::Compact { hours: 2, few_keys: false });
        for value in 0..10 {
            run.run(&LogAction::Write(vec![(1, Some(value))]));
        }
        run.run(&LogAction::Commit);
    }
    let batches = super::tests::read_all(&run.lease);
    let is_reset = |batch: &RecordBatch| {
        batch.header.is_control()
            && matches!(
                ControlRecord::of_batch(batch),
                Ok(Some(ControlRecord::MirrorPidReset { .. }))
            )
    };
    assert_eq!(batches.iter().filter(|batch| is_reset(batch)).count(), 1);
}
