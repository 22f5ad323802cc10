//! Tests of retention: which segments are deleted, when their files are removed, and what outlives
//! them.

use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence};

use super::{Bench, DIR, advance, call, client, records, small};
use crate::config::RetentionConfig;
use crate::disk::Remains;
use crate::log_dir::*;

const KEPT: RetentionConfig = RetentionConfig { ms: -1, bytes: -1 };

fn with(retention: RetentionConfig) -> LogConfig {
    LogConfig { segment_bytes: 700, retention: Some(retention), ..small() }
}

/// Ten segments of three batches with 100 ms each, of which the last is active.
fn filled(config: LogConfig) -> (Bench, Lease) {
    let bench = Bench::new();
    let lease = bench.lease_with(config);
    for at in 0..30 {
        let producer = (ProducerId(3), ProducerEpoch(0), Sequence(at * 3));
        let batch = records(3, i64::from(at) * 100).producer(producer.0, producer.1, producer.2);
        let append = LogAppend { now: TimestampMs(i64::from(at) * 100), ..client(batch.build()) };
        bench.append(&lease, append).unwrap();
    }
    advance(&lease, 90);
    assert_eq!(lease.view.segments().len(), 10);
    tick(&bench, 0);
    (bench, lease)
}

fn tick(bench: &Bench, now: i64) {
    let cleanup = CleanupConfig { retention_check_ms: 1_000, ..CleanupConfig::default() };
    call(&bench.dir, |reply| bench.dir.tick(TimestampMs(now), cleanup, reply)).unwrap();
}

#[test]
fn segments_are_deleted_when_their_newest_record_expires() {
    let (bench, lease) = filled(with(RetentionConfig { ms: 2_000, ..KEPT }));
    tick(&bench, 999);
    assert_eq!(lease.view.log_start(), Offset(0), "the next check is not due");
    // The first segments end with the timestamps 200, 500 and 800.
    for (now, start) in [(2_200, 0), (3_201, 36), (4_300, 63)] {
        tick(&bench, now);
        let expected = i64::from(start);
        assert_eq!(lease.view.log_start(), Offset(expected), "at {now}");
        assert_eq!(lease.view.segments()[0].base, Offset(expected));
    }
    tick(&bench, 100_000);
    let bounds = (lease.view.log_start(), lease.view.log_end());
    assert_eq!(bounds, (Offset(90), Offset(90)), "the active segment goes, too");
    bench.produce(&lease, records(1, 100_000).build()).unwrap();
    assert_eq!(lease.view.log_end(), Offset(91));
}

#[test]
fn segments_are_deleted_down_to_retention_bytes() {
    let (bench, lease) = filled(with(KEPT));
    let segment = lease.view.size_in_bytes() / 10;
    for (kept, start) in [(10, 0), (9, 9), (8, 18)] {
        for (less, start) in [(0, start), (1, start)] {
            let bytes = i64::try_from(segment * kept - less).unwrap();
            let config = with(RetentionConfig { bytes, ..KEPT });
            call(&bench.dir, |reply| bench.dir.configure(&lease, config, reply)).unwrap();
            tick(
                &bench,
                2_000 * (20 - i64::try_from(kept).unwrap()) + i64::try_from(less).unwrap(),
            );
            assert_eq!(lease.view.log_start(), Offset(start), "{kept} segments less {less}");
        }
    }
}

#[test]
fn retention_spares_uncommitted_records_and_unlimited_logs() {
    let (bench, lease) = filled(LogConfig { segment_bytes: 700, ..small() });
    tick(&bench, 1 << 50);
    assert_eq!(lease.view.log_start(), Offset(0));
    let bench = Bench::new();
    let lease = bench.lease_with(with(RetentionConfig { ms: 0, bytes: 0 }));
    for _ in 0..12 {
        bench.produce(&lease, records(3, 0).build()).unwrap();
    }
    advance(&lease, 20);
    tick(&bench, 0);
    tick(&bench, 10_000);
    assert_eq!(lease.view.log_start(), Offset(18));
}

/// An older version of a time index does not know the newest records, and one with zeros at its
/// end says that they are from 1970.
#[test]
fn power_loss_does_not_expire_records_early() {
    const NOW: i64 = 1_000_000;
    /// The indexes as the first clean stop left them: only the one by time had an entry.
    fn first(added: u64) -> u64 {
        if added.is_multiple_of(12) { 12 } else { 0 }
    }
    let remains: [fn(u64, u64) -> Remains; 3] = [
        |_, added| Remains::Tail { written: first(added), blank: 0 },
        |_, added| Remains::Tail { written: first(added), blank: added },
        |_, added| Remains::Tail { written: 0, blank: added },
    ];
    for (case, leave) in remains.into_iter().enumerate() {
        let mut bench = Bench::new();
        for at in 0..12 {
            let lease = bench.lease_with(with(KEPT));
            let time = if at == 0 { 1 } else { NOW + at };
            bench.produce(&lease, records(3, time).build()).unwrap();
            advance(&lease, (at + 1) * 3);
            bench.stop_and_start();
        }
        let lease = bench.lease_with(with(KEPT));
        for at in 12..24 {
            bench.produce(&lease, records(3, NOW + at).build()).unwrap();
        }
        tick(&bench, 0);
        bench.cut_power_after(|disk| disk.crash_leaving(leave));
        let lease = bench.lease_with(with(RetentionConfig { ms: 100_000, ..KEPT }));
        let end = lease.view.log_end().0;
        assert!(end >= 60, "the sealed segments were synced");
        advance(&lease, end);
        tick(&bench, NOW);
        tick(&bench, NOW + 1_000);
        assert_eq!(lease.view.log_start(), Offset(0), "case {case}");
    }
}

#[test]
fn producer_state_outlives_its_deleted_records() {
    for log_start in [None, Some(89)] {
        for restart in [Bench::kill, Bench::stop_and_start] {
            let (mut bench, mut lease) = filled(with(RetentionConfig { ms: 1, ..KEPT }));
            match log_start {
                Some(start) => drop(bench.set_log_start(&lease, start).unwrap()),
                None => tick(&bench, 100_000),
            }
            for _ in 0..2 {
                restart(&mut bench);
                lease = bench.lease_with(with(KEPT));
                let producers = lease.view.producers();
                assert_eq!(producers.len(), 1, "{log_start:?}");
                assert_eq!(producers[0].1.last_sequence(), Sequence(89));
            }
            let gap = records(1, 100_000).producer(ProducerId(3), ProducerEpoch(0), Sequence(95));
            assert!(matches!(bench.produce(&lease, gap.build()), Err(Error::Producer(_))));
        }
    }
}

#[test]
fn files_of_a_deleted_segment_are_removed_after_a_delay() {
    let delayed =
        LogConfig { file_delete_delay_ms: 60_000, ..with(RetentionConfig { ms: 0, ..KEPT }) };
    let (bench, lease) = filled(delayed);
    let disk = Disk::Memory(bench.disk.clone());
    let files = |directory: &str| {
        let entries = disk.list(&Path::new(DIR).join(directory)).unwrap_or_default();
        entries.into_iter().filter(|entry| entry.name.ends_with(".deleted")).count()
    };
    tick(&bench, 10_000);
    assert_eq!(lease.view.log_start(), Offset(90));
    assert!(files("t-0") >= 10);
    tick(&bench, 69_999);
    assert!(files("t-0") >= 10);
    tick(&bench, 70_000);
    assert_eq!(files("t-0"), 0);

    call(&bench.dir, |reply| bench.dir.delete(super::id(), reply)).unwrap();
    let directories = || {
        let entries = disk.list(Path::new(DIR)).unwrap();
        entries.into_iter().filter(|entry| entry.name.ends_with("-delete")).count()
    };
    tick(&bench, 129_000);
    assert_eq!(directories(), 1);
    tick(&bench, 130_000);
    assert_eq!(directories(), 0);
}

#[test]
fn segments_of_different_logs_roll_at_different_times() {
    let bench = Bench::new();
    let config = LogConfig {
        segment_bytes: 1 << 20,
        segment_ms: 10_000,
        segment_jitter_ms: 8_000,
        ..LogConfig::default()
    };
    let mut rolls = std::collections::BTreeSet::new();
    for index in 0..8 {
        let partition = protocol::ids::PartitionIndex(index);
        let id = LogId { partition, ..super::id() };
        let lease = call(&bench.dir, |reply| bench.dir.lease(id, config.clone(), reply)).unwrap();
        let rolled = (0..=10_001).step_by(50).find(|time| {
            bench.produce(&lease, records(1, *time).build()).unwrap();
            lease.view.segments().len() > 1
        });
        let rolled = rolled.expect("segment.ms is the longest time");
        assert!(rolled > 2_000, "{rolled}");
        rolls.insert(rolled);
    }
    assert!(rolls.len() > 4, "{rolls:?}");
}

#[test]
fn damaged_timestamp_in_an_unindexed_segment_loses_no_record() {
    const NOW: i64 = 1 << 40;
    const MAX_TIMESTAMP_AT: u64 = 35;
    let mut bench = Bench::new();
    for time in [NOW, 1] {
        let lease = bench.lease_with(LogConfig::default());
        bench.produce(&lease, records(1, time).build()).unwrap();
    }
    let path = Path::new(DIR).join("t-0/00000000000000000000.log");
    bench.stop_and_change(|disk| {
        disk.open(&path).unwrap().write_at(MAX_TIMESTAMP_AT, &[0; 8]).unwrap();
    });
    let view = bench.lease().view;
    let retention = RetentionConfig { ms: 2_000, ..KEPT };
    assert_eq!(view.log_end(), Offset(2));
    assert_eq!(view.start_after_retention(retention, TimestampMs(NOW), Offset(2)), Offset(0));
}
