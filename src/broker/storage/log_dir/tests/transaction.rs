//! Tests of transactions in a log: the last stable offset, aborted transactions, coordinators'
//! markers, the producer reset after mirroring; and all of it after restarts and truncations.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::control::{
    EndTransactionMarker, TransactionEnd, end_transaction_marker, mirror_gap, mirror_pid_reset,
};
use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use protocol::transaction::TransactionGuard;

use super::{Bench, DIR, client, produced, records, replica};
use crate::lease::DeferredReset;
use crate::log_dir::*;
use crate::origin::Origin;

pub(super) fn transactional(producer: i64, sequence: i32, count: u8) -> Bytes {
    records(count, 500)
        .producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence))
        .transactional()
        .build()
}

fn coordinator(batches: Bytes) -> LogAppend {
    LogAppend { origin: Origin::Coordinator, ..client(batches) }
}

pub(super) fn marker(producer: i64, end: TransactionEnd) -> LogAppend {
    coordinator(end_transaction_marker(&EndTransactionMarker {
        end,
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        coordinator_epoch: 1,
        timestamp: TimestampMs(600),
    }))
}

fn advance(lease: &Lease, to: i64) {
    lease.view.advance_high_watermark(lease.incarnation, Offset(to));
}

pub(super) fn aborted(lease: &Lease) -> Vec<(i64, i64, i64)> {
    lease
        .view
        .aborted_transactions(Offset(0), Offset(1_000))
        .into_iter()
        .map(|one| (one.producer_id.0, one.first_offset.0, one.last_offset.0))
        .collect()
}

/// Offsets 0 and 1 by producer 1, 2 and 3 by producer 2, 4 without a transaction, 5 aborts
/// producer 1, 6 commits producer 2.
fn two_transactions(bench: &Bench) -> Lease {
    let lease = bench.lease();
    bench.produce(&lease, transactional(1, 0, 2)).unwrap();
    bench.produce(&lease, transactional(2, 0, 2)).unwrap();
    bench.produce(&lease, produced(1)).unwrap();
    advance(&lease, 5);
    assert_eq!(lease.view.last_stable_offset(), Offset(0));
    bench.append(&lease, marker(1, TransactionEnd::Abort)).unwrap();
    advance(&lease, 6);
    assert_eq!(lease.view.last_stable_offset(), Offset(2));
    bench.append(&lease, marker(2, TransactionEnd::Commit)).unwrap();
    lease
}

#[test]
fn the_last_stable_offset_follows_markers_below_the_high_watermark() {
    let bench = Bench::new();
    let lease = two_transactions(&bench);
    assert_eq!(lease.view.last_stable_offset(), Offset(2));
    assert!(lease.view.open_transactions().is_empty());
    advance(&lease, 7);
    assert_eq!(lease.view.last_stable_offset(), Offset(7));
    assert_eq!(aborted(&lease), [(1, 0, 5)]);
}

#[test]
fn transactions_survive_kills_and_stops() {
    let mut bench = Bench::new();
    let lease = two_transactions(&bench);
    bench.produce(&lease, transactional(3, 0, 2)).unwrap();
    advance(&lease, 9);
    bench.tick(0);
    for _ in 0..2 {
        bench.kill();
        let lease = bench.lease();
        assert_eq!(aborted(&lease), [(1, 0, 5)]);
        assert_eq!(lease.view.last_stable_offset(), Offset(7));
        let open = lease.view.open_transactions();
        assert_eq!((open[0].producer_id, open[0].first_offset), (ProducerId(3), Offset(7)));
        bench.stop_and_start();
        assert_eq!(aborted(&bench.lease()), [(1, 0, 5)]);
        assert_eq!(bench.lease().view.last_stable_offset(), Offset(7));
    }
}

#[test]
fn a_clean_stop_makes_aborted_transactions_durable() {
    let mut bench = Bench::new();
    let lease = two_transactions(&bench);
    advance(&lease, 7);
    bench.stop_and_cut_power();
    assert_eq!(aborted(&bench.lease()), [(1, 0, 5)]);
    bench.truncate(&bench.lease(), 5).unwrap();
    bench.stop_and_cut_power();
    assert!(aborted(&bench.lease()).is_empty());
}

#[test]
fn truncating_a_marker_reopens_its_transaction() {
    let bench = Bench::new();
    let lease = two_transactions(&bench);
    advance(&lease, 7);
    bench.truncate(&lease, 5).unwrap();
    assert_eq!(lease.view.last_stable_offset(), Offset(0));
    assert!(aborted(&lease).is_empty());
    assert_eq!(lease.view.open_transactions().len(), 2);
    bench.append(&lease, marker(1, TransactionEnd::Abort)).unwrap();
    assert_eq!(aborted(&lease), [(1, 0, 5)]);
}

/// Offsets 0 to 3 in two open transactions, a mirror's gap from 4 to 19, and a transaction of
/// producer 1 at 20 and 21, which commits at 22.
fn transactions_around_a_gap(bench: &Bench) -> Lease {
    let lease = bench.lease();
    bench.produce(&lease, transactional(1, 0, 2)).unwrap();
    bench.produce(&lease, transactional(2, 0, 2)).unwrap();
    let gap = mirror_gap(&(Offset(4)..Offset(20)), lease.view.last_epoch());
    bench.append(&lease, replica(gap)).unwrap();
    bench.produce(&lease, transactional(1, 2, 2)).unwrap();
    bench.append(&lease, marker(1, TransactionEnd::Commit)).unwrap();
    lease
}

#[test]
fn mirror_gap_aborts_open_transactions_and_ends_committed_reads() {
    let check = |lease: &Lease| {
        advance(lease, 23);
        assert_eq!(lease.view.last_stable_offset(), Offset(23));
        assert_eq!(aborted(lease), [(1, 0, 19), (2, 2, 19)]);
        assert_eq!(lease.view.next_gap(Offset(0)), Some(Offset(4)..Offset(20)));
        let read = |offset| {
            let up_to = crate::ReadUpTo::LastStable;
            let mode = crate::ReadMode::MayBlock;
            let read = lease.view.read(Offset(offset), 1 << 20, up_to, mode).unwrap();
            (read.next_offset.0, read.aborted.len())
        };
        assert_eq!(read(4), (20, 2));
        let (_, aborted_above) = read(20);
        assert_eq!(aborted_above, 0);
    };
    let mut bench = Bench::new();
    check(&transactions_around_a_gap(&bench));
    bench.kill();
    check(&bench.lease());
    bench.stop_and_start();
    check(&bench.lease());
}

#[test]
fn truncation_inside_a_mirror_gap_removes_all_of_it() {
    let bench = Bench::new();
    let lease = transactions_around_a_gap(&bench);
    assert_eq!(bench.truncate(&lease, 19).unwrap().log_end, Offset(4));
    assert!(lease.view.gaps().is_empty() && aborted(&lease).is_empty());
    assert_eq!(lease.view.open_transactions().len(), 2);
}

#[test]
fn aborted_transaction_spanning_segments_is_found() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    for sequence in 0..10 {
        bench.produce(&lease, transactional(1, sequence * 4, 4)).unwrap();
    }
    bench.append(&lease, marker(1, TransactionEnd::Abort)).unwrap();
    advance(&lease, 41);
    let view = &lease.view;
    assert_eq!(view.aborted_transactions(Offset(8), Offset(12)).len(), 1);
    assert_eq!(aborted(&lease), [(1, 0, 40)]);
    bench.kill();
    assert_eq!(aborted(&bench.lease()), [(1, 0, 40)]);
}

#[test]
fn mirror_reset_clears_producer_state() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    let send = |bench: &Bench, lease: &Lease, sequence: i32| {
        let producer = (ProducerId(9), ProducerEpoch(0), Sequence(sequence));
        bench.produce(lease, records(1, 500).producer(producer.0, producer.1, producer.2).build())
    };
    send(&bench, &lease, 0).unwrap();
    assert!(send(&bench, &lease, 5).is_err());
    bench.append(&lease, coordinator(mirror_pid_reset("source", TimestampMs(1)))).unwrap();
    assert!(lease.view.producers().is_empty());
    bench.kill();
    let lease = bench.lease();
    assert!(lease.view.producers().is_empty());
    send(&bench, &lease, 5).unwrap();
}

#[test]
fn deferred_reset_is_appended_once_and_only_with_an_accepted_batch() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, transactional(1, 0, 1)).unwrap();
    bench.append(&lease, marker(1, TransactionEnd::Commit)).unwrap();
    let send = |sequence, count| {
        let reset = Some(DeferredReset { log_end: Offset(2), source_cluster_id: String::new() });
        let guard = TransactionGuard::OwnEpoch;
        let batch = transactional(1, sequence, count);
        bench
            .append(&lease, LogAppend { reset, guard, ..client(batch) })
            .map(|appended| appended.first_offset)
    };
    send(1, 1).expect_err("after the reset, the producer has to begin at sequence 0");
    assert_eq!(lease.view.log_end(), Offset(2));
    assert_eq!(send(0, 2).unwrap(), Offset(3));
    assert_eq!(send(2, 1).unwrap(), Offset(5));
}

#[test]
fn marker_from_a_stale_coordinator_is_refused() {
    let bench = Bench::new();
    let lease = two_transactions(&bench);
    let old = coordinator(end_transaction_marker(&EndTransactionMarker {
        end: TransactionEnd::Abort,
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(0),
        coordinator_epoch: 0,
        timestamp: TimestampMs(700),
    }));
    let refused = bench.append(&lease, old).unwrap_err();
    assert!(matches!(refused, Error::Producer(_)), "{refused}");
    let behind = LogAppend { leader_epoch: LeaderEpoch(-1), ..client(produced(1)) };
    assert!(matches!(bench.append(&lease, behind), Err(Error::EpochDecreased { .. })));
}

/// Several segments with aborts, the last one among them, and some without any. A transaction is
/// open at the end.
fn segments_with_and_without_aborts() -> Bench {
    let bench = Bench::new();
    let lease = bench.lease();
    for producer in 1..=3 {
        for _ in 0..8 {
            bench.produce(&lease, produced(4)).unwrap();
        }
        for sequence in 0..4 {
            bench.produce(&lease, transactional(producer, sequence * 4, 4)).unwrap();
        }
        bench.produce(&lease, transactional(10 + producer, 0, 1)).unwrap();
        bench.append(&lease, marker(producer, TransactionEnd::Abort)).unwrap();
    }
    advance(&lease, lease.view.log_end().0);
    bench.tick(10_000);
    assert_eq!(aborted(&lease), [(1, 32, 49), (2, 82, 99), (3, 132, 149)]);
    bench
}

/// Everything that readers and producers learn from other files than the batches.
fn derived_state(bench: &Bench) -> impl PartialEq + std::fmt::Debug + use<> {
    let view = bench.lease().view;
    let aborted = view.aborted_transactions(Offset(0), view.log_end());
    // Without their timestamps, which a tick replaces with the broker's time.
    let producers = view.producers().into_iter().map(|(id, entry)| {
        let batches = entry.batches.iter().map(|batch| (batch.last_sequence, batch.last_offset));
        (id, entry.epoch, batches.collect::<Vec<_>>())
    });
    let producers: Vec<_> = producers.collect();
    (aborted, producers, view.open_transactions(), view.epochs_from(Offset(0)))
}

fn files_ending_with(disk: &Disk, suffix: &str) -> Vec<PathBuf> {
    let dir = Path::new(DIR).join("t-0");
    let names = disk.list(&dir).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(suffix)).map(|name| dir.join(name)).collect()
}

#[test]
fn missing_derived_files_are_rebuilt() {
    let mut intact = segments_with_and_without_aborts();
    intact.stop_and_start();
    let expected = derived_state(&intact);
    let mut cases = vec![vec!["index", ".snapshot", "-checkpoint"]];
    let kinds = ["index", ".index", ".timeindex", ".txnindex", ".snapshot", "-checkpoint"];
    cases.extend(kinds.map(|kind| vec![kind]));
    for (suffixes, clean) in cases.iter().flat_map(|case| [(case, true), (case, false)]) {
        let mut bench = segments_with_and_without_aborts();
        let disk = Disk::Memory(bench.disk.clone());
        let remove = |disk: &Disk| {
            let paths = suffixes.iter().flat_map(|suffix| files_ending_with(disk, suffix));
            paths.for_each(|path| disk.remove(&path).unwrap());
        };
        if clean {
            bench.stop_and_change(remove);
        } else {
            bench.cut_power_after(|_| remove(&disk));
        }
        assert_eq!(derived_state(&bench), expected, "{suffixes:?}, clean: {clean}");
        bench.stop_and_cut_power();
        assert_eq!(derived_state(&bench), expected, "{suffixes:?}, clean: {clean}, restarted");
        let segments = files_ending_with(&disk, ".log").len();
        assert_eq!(files_ending_with(&disk, "index").len(), 3 * segments, "{suffixes:?}");
    }
}

#[test]
fn any_single_missing_transaction_index_is_rebuilt() {
    let mut bench = segments_with_and_without_aborts();
    bench.stop_and_start();
    let expected = derived_state(&bench);
    for path in files_ending_with(&Disk::Memory(bench.disk.clone()), ".txnindex") {
        bench.stop_and_change(|disk| disk.remove(&path).unwrap());
        assert_eq!(derived_state(&bench), expected, "{}", path.display());
        // The rebuilt file must not come back empty.
        bench.cut_power();
        assert_eq!(derived_state(&bench), expected, "{} after a power cut", path.display());
    }
}
