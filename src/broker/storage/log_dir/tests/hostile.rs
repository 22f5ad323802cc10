//! A source cluster, a leader or a client may send batches with any header and a valid checksum.
//! The log may accept or refuse them; it must never panic, and must keep what it accepted.

use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::{BatchHeader, HEADER_BYTES, crc32c};
use protocol::control::{EndTransactionMarker, TransactionEnd, end_transaction_marker};
use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::{Bench, call, client, produced, read_all, small};
use crate::disk::ReadMode;
use crate::log_dir::*;
use crate::origin::Origin;
use crate::read_view::ReadUpTo;

/// Position of the checksum, which covers everything after it.
const CRC: std::ops::Range<usize> = 17..21;

#[derive(Debug, Clone)]
struct Batch {
    origin: Origin,
    /// A transaction marker instead of data.
    marker: bool,
    /// Base offset − the log's end.
    gap: i64,
    header: [i64; 9],
}

#[derive(Debug, Clone)]
enum LogAction {
    Append(Batch),
    /// To a fraction of the log, in 255ths.
    Truncate(u8),
    SetLogStart(u8),
    Tick(i64),
    Kill,
    Stop,
}

/// Edge cases for arithmetic, and harmless numbers.
fn number() -> impl Strategy<Value = i64> {
    const EDGES: [i64; 10] = [
        i64::MIN,
        -1 << 31,
        -2,
        -1,
        (1 << 31) - 1,
        1 << 31,
        1 << 32,
        i64::MAX / 2,
        i64::MAX - 1,
        i64::MAX,
    ];
    prop_oneof![6 => 0i64..4, 2 => proptest::sample::select(&EDGES[..]), 1 => any::<i64>()]
}

fn step() -> impl Strategy<Value = LogAction> {
    let origin = proptest::sample::select(vec![Origin::Replica, Origin::Mirror, Origin::Client]);
    let batch = (origin, any::<bool>(), number(), proptest::array::uniform9(number()))
        .prop_map(|(origin, marker, gap, header)| Batch { origin, marker, gap, header });
    prop_oneof![
        12 => batch.prop_map(LogAction::Append),
        1 => any::<u8>().prop_map(LogAction::Truncate),
        1 => any::<u8>().prop_map(LogAction::SetLogStart),
        1 => number().prop_map(LogAction::Tick),
        1 => Just(LogAction::Kill),
        1 => Just(LogAction::Stop),
    ]
}

/// Clamps a number to 32 bits, so that an edge case remains one.
fn clamp(number: i64) -> i32 {
    i32::try_from(number.clamp(i64::from(i32::MIN), i64::from(i32::MAX))).unwrap()
}

fn build(batch: &Batch, log_end: Offset) -> Bytes {
    let marker = EndTransactionMarker {
        end: TransactionEnd::Abort,
        producer_id: ProducerId(0),
        producer_epoch: ProducerEpoch(0),
        coordinator_epoch: 0,
        timestamp: TimestampMs(0),
    };
    let honest = if batch.marker { end_transaction_marker(&marker) } else { produced(1) };
    let original = BatchHeader::parse(&honest).unwrap();
    let [delta, epoch, first, largest, producer, producer_epoch, sequence, count, attributes] =
        batch.header;
    let plain = |number: i64, honest: i32| if number < 4 { honest } else { clamp(number) };
    let transactional = if attributes % 2 == 0 { 0 } else { 1 << 4 };
    let header = BatchHeader {
        base_offset: Offset(log_end.0.saturating_add(batch.gap)),
        leader_epoch: LeaderEpoch(clamp(epoch)),
        last_offset_delta: plain(delta, original.last_offset_delta),
        base_timestamp: TimestampMs(first),
        max_timestamp: TimestampMs(largest),
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(i16::try_from(producer_epoch).unwrap_or(i16::MAX)),
        base_sequence: Sequence(clamp(sequence)),
        record_count: plain(count, original.record_count),
        attributes: original.attributes | transactional,
        ..original
    };
    let mut bytes = header.to_bytes().to_vec();
    bytes.extend_from_slice(&honest[HEADER_BYTES..]);
    let crc = crc32c(&bytes[CRC.end..]);
    bytes[CRC].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

fn part(lease: &Lease, part: u8) -> Offset {
    let start = lease.view.log_start().0;
    let end = lease.view.log_end().0;
    let distance = i128::from(end - start) * i128::from(part) / 255;
    Offset(start + i64::try_from(distance).unwrap())
}

fn run(bench: &mut Bench, lease: &mut Lease, step: &LogAction) {
    match step {
        LogAction::Append(batch) => {
            let batches = build(batch, lease.view.log_end());
            let leader_epoch = LeaderEpoch(100);
            let append = LogAppend { origin: batch.origin, leader_epoch, ..client(batches) };
            // The log may accept or refuse it.
            let _taken = bench.append(lease, append);
        }
        LogAction::Truncate(to) => {
            bench.truncate(lease, part(lease, *to).0).unwrap();
        }
        LogAction::SetLogStart(to) => {
            let start = part(lease, *to);
            lease.view.advance_high_watermark(lease.incarnation, start);
            bench.set_log_start(lease, start.0).unwrap();
        }
        LogAction::Tick(now) => {
            call(&bench.dir, |r| bench.dir.tick(TimestampMs(*now), CleanupConfig::default(), r))
                .unwrap()
        }
        LogAction::Kill | LogAction::Stop => {
            let before = read_all(lease);
            if matches!(step, LogAction::Kill) {
                bench.kill()
            } else {
                bench.stop_and_start()
            }
            *lease = bench.lease_with(small());
            assert_eq!(read_all(lease), before);
        }
    }
    for up_to in [ReadUpTo::LogEnd, ReadUpTo::LastStable] {
        lease.view.max_timestamp(up_to, ReadMode::MayBlock).ok();
    }
    assert!(!lease.view.is_closed(), "a batch closed the log");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..crate::proptest_config() })]

    #[test]
    fn no_header_makes_the_writer_panic(steps in proptest::collection::vec(step(), 1..20)) {
        let mut bench = Bench::new();
        let mut lease = bench.lease();
        for step in &steps {
            run(&mut bench, &mut lease, step);
        }
        run(&mut bench, &mut lease, &LogAction::Kill);
    }
}
