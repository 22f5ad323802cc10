//! Tests that batches which are appended or read together fare as they would one at a time.

use proptest::prelude::*;
use protocol::control::{EndTransactionMarker, TransactionEnd};

use super::*;
use crate::compaction::reach::CompactionReach;
use crate::config::CompactionConfig;

#[derive(Clone, Debug)]
enum Content {
    Data { producer: i64, epoch: i16, records: u8, is_transactional: bool, has_holes: bool },
    Marker { producer: i64, end: TransactionEnd },
    Reset,
    Gap,
}

/// A batch, and how it differs from the one before.
#[derive(Clone, Debug)]
struct PlannedBatch {
    content: Content,
    skips_offsets: bool,
    begins_epoch: bool,
    delay_ms: i64,
}

fn step() -> impl Strategy<Value = PlannedBatch> {
    let rarely = || proptest::bool::weighted(0.1);
    let data = (-1..3i64, 0..2i16, 1..3u8, any::<bool>(), rarely()).prop_map(
        |(producer, epoch, records, is_transactional, has_holes)| Content::Data {
            producer,
            epoch,
            records,
            is_transactional,
            has_holes,
        },
    );
    let end = prop_oneof![Just(TransactionEnd::Abort), Just(TransactionEnd::Commit)];
    let marker = (0..3i64, end).prop_map(|(producer, end)| Content::Marker { producer, end });
    let content =
        prop_oneof![30 => data, 4 => marker, 1 => Just(Content::Reset), 1 => Just(Content::Gap)];
    (content, rarely(), rarely(), 0..10i64).prop_map(
        |(content, skips_offsets, begins_epoch, delay_ms)| PlannedBatch {
            content,
            skips_offsets,
            begins_epoch,
            delay_ms,
        },
    )
}

/// Each of the limits of a segment is the first to be reached in some cases.
fn config() -> impl Strategy<Value = LogConfig> {
    (500..5_000u32, 20..200i64, 12..120u32, 0..400u32, any::<bool>()).prop_map(
        |(segment_bytes, segment_ms, segment_index_bytes, index_interval_bytes, compacts)| {
            LogConfig {
                segment_bytes,
                segment_ms,
                segment_index_bytes,
                index_interval_bytes,
                compaction: compacts.then(CompactionConfig::default),
                ..LogConfig::default()
            }
        },
    )
}

fn build(content: &Content, offset: Offset, timestamp: TimestampMs) -> Bytes {
    match *content {
        Content::Data { producer, epoch, records: count, is_transactional, has_holes } => {
            let sequence = Sequence(offset.0.try_into().unwrap());
            let batch = records(count, timestamp.0)
                .producer(ProducerId(producer), ProducerEpoch(epoch), sequence)
                .last_offset_delta(i32::from(count) - 1 + i32::from(has_holes));
            if is_transactional { batch.transactional() } else { batch }.build()
        }
        Content::Marker { producer, end } => {
            control::end_transaction_marker(&EndTransactionMarker {
                end,
                producer_id: ProducerId(producer),
                producer_epoch: ProducerEpoch(1),
                coordinator_epoch: 0,
                timestamp,
            })
        }
        Content::Reset => control::mirror_pid_reset("source", timestamp),
        Content::Gap => control::mirror_gap(&(offset..offset.next()), LeaderEpoch(0)),
    }
}

fn batches_of(steps: &[PlannedBatch]) -> Vec<Bytes> {
    let mut offset = Offset::ZERO;
    let mut epoch = LeaderEpoch(0);
    let mut time = TimestampMs(1_000);
    let build_next = |step: &PlannedBatch| {
        offset.0 += i64::from(step.skips_offsets);
        epoch.0 += i32::from(step.begins_epoch);
        time.0 += step.delay_ms;
        let batch = RecordBatch::parse(build(&step.content, offset, time)).unwrap();
        let batch = batch.at(offset, epoch);
        offset = batch.header.next_offset();
        batch.bytes
    };
    steps.iter().map(build_next).collect()
}

/// Copies the appends to a new log. Returns its batches, its producers and its files.
fn copy(config: LogConfig, appends: Vec<Bytes>) -> impl PartialEq + std::fmt::Debug {
    let mut bench = Bench::new();
    let lease = bench.lease_with(config);
    let compacted = vec![CompactionReach::at_source(Offset(1_000), LeaderEpoch(100))];
    for batches in appends {
        let append = LogAppend { compacted: compacted.clone(), ..replica(batches) };
        bench.append(&lease, append).unwrap();
    }
    let batches = read_all(&lease);
    let producers = lease.view.with_producers(Clone::clone);

    bench.stop_and_start();
    let disk = Disk::Memory(bench.disk.clone());
    let read = |name: String| (disk.read(&Path::new(DIR).join("t-0").join(&name)).unwrap(), name);
    (batches, producers, bench.names().into_iter().map(read).collect::<Vec<_>>())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        ..ProptestConfig::default()
    })]

    #[test]
    fn batches_appended_together_leave_the_same_log_as_one_at_a_time(
        steps in proptest::collection::vec(step(), 1..40),
        config in config(),
    ) {
        let batches = batches_of(&steps);
        let together = copy(config.clone(), vec![batches.concat().into()]);
        prop_assert_eq!(together, copy(config, batches));
    }

    #[test]
    fn read_ends_before_any_batch_with_a_wrong_epoch(
        steps in proptest::collection::vec(step(), 2..20),
        index: proptest::sample::Index,
        change in prop_oneof![Just(-1), Just(1)],
    ) {
        let bench = Bench::new();
        let lease = bench.lease_with(LogConfig::default());
        let steps: Vec<_> =
            steps.into_iter().map(|step| PlannedBatch { skips_offsets: false, ..step }).collect();
        let batches = batches_of(&steps);
        bench.append(&lease, replica(batches.concat().into())).unwrap();
        let index = 1 + index.index(batches.len() - 1);
        let batch = RecordBatch::parse(batches[index].clone()).unwrap();
        // The epoch -1 is allowed everywhere.
        let epoch = LeaderEpoch((batch.header.leader_epoch.0 + change).abs());

        let intact = batches[..index].concat();
        let path = Path::new(DIR).join("t-0/00000000000000000000.log");
        let file = Disk::Memory(bench.disk.clone()).open(&path).unwrap();
        let damaged = batch.at(batch.header.base_offset, epoch);
        file.write_at(intact.len() as u64, &damaged.bytes).unwrap();

        prop_assert_eq!(read(&lease, 0).unwrap().bytes, intact);
        prop_assert!(read(&lease, batch.header.base_offset.0).is_err());
    }
}

#[test]
fn unreadable_control_batch_refuses_the_data_before_it() {
    let bench = Bench::new();
    let lease = bench.lease();
    let control = records(1, 500).control().base_offset(Offset(1)).build();

    assert!(bench.append(&lease, replica([batch_at(0, 1, 0), control].concat().into())).is_err());
    assert_eq!(bench.append(&lease, replica(batch_at(0, 2, 0))).unwrap().log_end, Offset(2));
}

#[test]
fn large_batch_that_does_not_fit_is_not_read() {
    let bench = Bench::new();
    let lease = bench.lease_with(LogConfig::default());
    let batch = BatchBuilder::new().record(TimestampMs(1), None, Some(&[7; 100_000])).build();
    for _ in 0..3 {
        bench.produce(&lease, batch.clone()).unwrap();
    }

    for (bytes_max, count) in [(150_000, 1), (2 * batch.len(), 2), (290_000, 2), (1 << 20, 3)] {
        let read = lease.view.read_chunk(Offset::ZERO, bytes_max, ReadMode::MayBlock).unwrap();
        assert_eq!([read.bytes.len(), read.buffer_bytes], [count * batch.len(); 2]);
    }
}
