//! A compacted log stays as it is until its successor replaces it, whatever fails in between.

use super::*;
use crate::disk_space::WritePriority;
use crate::log_dir::tests::batch_at;

/// Where the old log is truncated.
const TO: Offset = Offset(20);

/// A committed log whose compaction has read beyond [`TO`].
fn old_log() -> (Bench, Lease) {
    let bench = Bench::new();
    let lease = bench.lease_with(compacted());
    for at in 0..40 {
        let key = u8::try_from(at % 30).unwrap();
        bench.produce(&lease, batch(-1, -1, at, &[(key, Some(1))]).build()).unwrap();
    }
    advance(&lease, 40);
    compact(&bench, 2_000);
    assert!(lease.view.starts_over_at(TO));
    (bench, lease)
}

/// Batches for several segments, with gaps and two epochs.
fn new_batches() -> Vec<RecordBatch> {
    let batches = (0..12).map(|at| batch_at(5 * at, 3, if at < 4 { 0 } else { 3 }));
    batches.map(|bytes| RecordBatch::parse(bytes).unwrap()).collect()
}

fn successor_of(bench: &Bench, lease: &Lease) -> WholeSuccessor {
    let mut successor = bench.dir.begin_successor(&lease.view, compacted(), Offset::ZERO).unwrap();
    for batch in new_batches() {
        successor.append(batch.bytes, Vec::new(), TimestampMs(1_000)).unwrap();
    }
    successor.forbid_truncation();
    successor.finish().unwrap()
}

fn has_successor(bench: &Bench) -> bool {
    bench.names().iter().any(|name| name.starts_with("successor"))
}

#[test]
fn successor_replaces_the_log_under_its_lease_and_is_not_committed() {
    let (mut bench, lease) = old_log();
    let old = read_all(&lease);
    let refused = call(&bench.dir, |reply| {
        bench.dir.truncate(&lease, TO, Follows::SourceOrSuccessor, reply);
    });
    assert!(matches!(refused, Err(Error::Contended { .. })), "{refused:?}");
    let successor = successor_of(&bench, &lease);
    assert_eq!(read_all(&lease), old);

    let replaced = call(&bench.dir, |reply| bench.dir.replace(&lease, successor, TO, reply));
    let expected = Truncated { log_end: Offset(58), records_truncated: 20, starts_over: true };
    assert_eq!(replaced, Ok(expected));
    assert_eq!((read_all(&lease), lease.view.high_watermark()), (new_batches(), TO));
    assert!(!has_successor(&bench));

    bench.append(&lease, replica(batch_at(58, 1, 3))).unwrap();
    bench.cut_power();
    let lease = bench.lease_with(compacted());
    assert_eq!((lease.view.log_end(), lease.view.last_epoch()), (Offset(59), LeaderEpoch(3)));
    assert!(lease.view.starts_over_at(Offset(55)));
}

#[test]
fn crash_at_any_step_of_a_replacement_leaves_one_whole_log() {
    for cuts_power in [false, true] {
        let mut outcomes = BTreeSet::new();
        for nth in 1.. {
            let (mut bench, lease) = old_log();
            let old = read_all(&lease);
            let successor = successor_of(&bench, &lease);
            bench.disk.halt_at_change(nth);
            let _ = call(&bench.dir, |reply| bench.dir.replace(&lease, successor, TO, reply));
            bench.dir.crash();
            let has_halted = bench.disk.resume();
            if cuts_power {
                bench.cut_power();
            } else {
                bench.kill();
            }

            let lease = bench.lease_with(compacted());
            let found = read_all(&lease);
            let is_new = found == new_batches();
            assert!(is_new || (has_halted && found == old), "change {nth}: {found:?}");
            assert!(!is_new || lease.view.high_watermark() <= TO, "change {nth}");
            assert!(lease.view.loss().is_none() && !has_successor(&bench), "change {nth}");
            outcomes.insert(is_new);
            if !has_halted {
                break;
            }
        }
        assert_eq!(outcomes.len(), 2);
    }
}

#[test]
fn successor_gets_no_space_that_clients_need_and_frees_its_own() {
    let (bench, lease) = old_log();
    let mut successor = bench.dir.begin_successor(&lease.view, compacted(), Offset::ZERO).unwrap();
    bench.disk.set_free_bytes(WritePriority::Staging.refused_below() - 1);
    bench.dir.measure_space();
    bench.dir.run_pending();

    let appended = successor.append(batch_at(0, 1, 0), Vec::new(), TimestampMs(1_000));
    assert_eq!(appended, Err(Error::DiskFull));
    bench.produce(&lease, produced(1)).unwrap();
    assert!(has_successor(&bench));
    drop(successor);
    bench.dir.run_pending();
    assert!(!has_successor(&bench));
}
