//! Tests of searches by timestamp.

use super::*;
use crate::read_view::{ReadView, SearchLimits};

impl ReadView {
    /// A search without limits.
    pub(crate) fn offset_for_timestamp(
        &self,
        timestamp: TimestampMs,
        up_to: ReadUpTo,
        mode: ReadMode,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.offset_for_timestamp_within(timestamp, up_to, mode, &mut SearchLimits::default())
    }
}

#[test]
fn timestamp_lookup_works_after_a_clean_stop_and_a_power_loss() {
    let mut bench = Bench::new();
    let lease = bench.lease();
    for at in 0..30 {
        bench.produce(&lease, records(2, 1_000 + at * 10).build()).unwrap();
    }
    bench.stop_and_cut_power();
    let view = bench.lease().view;
    let found =
        view.offset_for_timestamp(TimestampMs(1_100), ReadUpTo::LogEnd, ReadMode::MayBlock);
    assert_eq!(found.unwrap().unwrap().offset, Offset(20));
}

#[test]
fn timestamp_lookup_decompresses_much_only_in_blocking_mode() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    let batch = records(1, 1_000).record(TimestampMs(2_000), None, Some(&vec![0; 500_000]));
    bench.produce(&lease, batch.compression(Compression::Lz4).build()).unwrap();
    let find = |time, mode| {
        let time = TimestampMs(time);
        let up_to = ReadUpTo::LogEnd;
        let limits = &mut SearchLimits { effort_left: 1 << 20, ..Default::default() };
        let found = lease.view.offset_for_timestamp_within(time, up_to, mode, limits);
        found.map(|found| found.unwrap().offset)
    };
    assert_eq!(find(1, ReadMode::CachedOnly).unwrap(), Offset(0));
    assert!(matches!(find(2_000, ReadMode::CachedOnly), Err(Error::WouldBlock)));
    assert_eq!(find(2_000, ReadMode::MayBlock).unwrap(), Offset(1));
}

#[test]
fn timestamp_lookups_that_must_not_block_share_their_effort() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, records(2, 1_000).compression(Compression::Lz4).build()).unwrap();
    let view = &lease.view;
    let time = TimestampMs(1);
    let up_to = ReadUpTo::LogEnd;
    let mode = ReadMode::CachedOnly;
    assert!(matches!(view.offset_for_timestamp(time, up_to, mode), Err(Error::WouldBlock)));

    let left = &mut SearchLimits { effort_left: 5_000, ..Default::default() };
    assert!(view.offset_for_timestamp_within(time, up_to, mode, left).unwrap().is_some());
    assert!(view.max_timestamp_within(up_to, mode, left).unwrap().is_some());
    let third = view.offset_for_timestamp_within(time, up_to, mode, left);
    assert!(matches!(third, Err(Error::WouldBlock)));
}

#[test]
fn offsets_are_found_by_timestamp() {
    let bench = Bench::new();
    let lease = bench.lease();
    for at in 0..30 {
        bench.produce(&lease, records(2, 1_000 + at * 10).build()).unwrap();
    }
    let find = |timestamp| {
        lease
            .view
            .offset_for_timestamp(TimestampMs(timestamp), ReadUpTo::LogEnd, ReadMode::MayBlock)
            .unwrap()
            .map(|found| (found.timestamp.0, found.offset.0))
    };
    assert_eq!(find(0), Some((1_000, 0)));
    for at in 0..30 {
        assert_eq!(find(1_000 + at * 10), Some((1_000 + at * 10, at * 2)));
        assert_eq!(find(995 + at * 10), Some((1_000 + at * 10, at * 2)));
    }
    assert_eq!(find(1_291), None);
    let largest = |up_to| lease.view.max_timestamp(up_to, ReadMode::MayBlock).unwrap();
    let place = |found: TimestampedOffset| (found.timestamp.0, found.offset.0);
    assert_eq!(largest(ReadUpTo::LogEnd).map(place), Some((1_290, 58)));
    assert_eq!(largest(ReadUpTo::HighWatermark), None);
    for end in 1..30 {
        advance(&lease, end * 2);
        let expected = (1_000 + (end - 1) * 10, (end - 1) * 2);
        assert_eq!(largest(ReadUpTo::HighWatermark).map(place), Some(expected));
    }
}

#[test]
fn max_timestamp_may_return_a_deleted_record_as_in_kafka() {
    let bench = Bench::new();
    let lease = bench.lease();
    for timestamp in [2_000, 1_000] {
        bench.produce(&lease, records(2, timestamp).build()).unwrap();
    }
    advance(&lease, 4);
    bench.set_log_start(&lease, 2).unwrap();
    let found = lease.view.max_timestamp(ReadUpTo::HighWatermark, ReadMode::MayBlock).unwrap();
    let found = found.map(|found| (found.timestamp, found.offset));
    assert_eq!(found, Some((TimestampMs(2_000), Offset(0))));
}

#[test]
fn max_timestamp_is_found_during_a_concurrent_append() {
    let bench = Bench::new();
    let lease = bench.lease();
    bench.produce(&lease, records(1, 1_000).build()).unwrap();
    let (sender, receiver) = mpsc::channel();
    let view = Arc::clone(&lease.view);
    bench.dir.append(&lease, client(records(1, 2_000).build()), Box::new(drop));
    // The next append is refused. Its reply comes while the first still waits for the write.
    let between = Box::new(move |_refused| {
        sender.send(view.max_timestamp(ReadUpTo::LogEnd, ReadMode::MayBlock)).unwrap();
    });
    bench.dir.append(&lease, client(Bytes::from_static(b"no batch")), between);
    bench.dir.run_pending();
    let found = receiver.recv().unwrap().unwrap();
    assert_eq!(found.map(|found| found.timestamp), Some(TimestampMs(1_000)));
}
