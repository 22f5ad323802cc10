//! Reads modelled logs whose brokers withhold records in all the ways that Kafka does.

use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::BatchBuilder;
use protocol::ids::{Offset, TimestampMs};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);
const WANTED_BYTES: i32 = 8 << 20;

/// A log of batches with one record each, and its broker.
#[derive(Clone, Debug)]
struct Broker {
    /// For each offset, whether it has a record.
    log: Vec<bool>,
    local_start: i64,
    /// Larger remote reads time out.
    remote_bytes_max: i32,
    /// For each fetch in turn, whether it is throttled, and whether the tier's quota is used up.
    troubles: Vec<(bool, bool)>,
    is_policy_known: bool,
    is_local_log_known: bool,
}

impl Broker {
    fn records(&self) -> Vec<i64> {
        (0..).zip(&self.log).filter(|(_, is_kept)| **is_kept).map(|(at, _)| at).collect()
    }

    fn end(&self) -> i64 {
        self.log.len().try_into().unwrap()
    }

    fn fetch(&self, number: usize, offset: i64, bytes: i32) -> Result<i64, EmptyFetch> {
        let (is_throttled, is_over_quota) = self.troubles.get(number).copied().unwrap_or_default();
        if is_throttled {
            return Err(EmptyFetch::Withheld(Cause::Throttled));
        }

        let fails = offset < self.local_start && (is_over_quota || bytes > self.remote_bytes_max);
        let next = self.records().into_iter().find(|at| *at >= offset);
        next.filter(|_| !fails).ok_or(EmptyFetch::Silent(offset..self.end()))
    }

    fn facts(&self, offset: i64) -> LogFacts {
        let has_record = self.records().pop().is_some_and(|at| at >= self.local_start.max(offset));
        let local = LocalLog { start: self.local_start, has_record };
        LogFacts {
            // Unlike Kafka, some brokers tier compacted topics.
            is_compacted: self.is_policy_known,
            local: self.is_local_log_known.then_some(local),
        }
    }

    /// The offsets of the records that a reader gets, and why it failed, if it did.
    fn read(&self) -> (Vec<i64>, Option<Cause>) {
        let mut rule = EmptyFetchRule::new(TIMEOUT);
        let mut records = Vec::new();
        let mut offset = 0;
        let mut waited = Duration::ZERO;
        for number in 0..10_000 {
            if offset == self.end() {
                return (records, None);
            }
            match self.fetch(number, offset, rule.fetch_bytes(WANTED_BYTES)) {
                Ok(record) => {
                    rule.on_batch();
                    records.push(record);
                    offset = record + 1;
                    waited = Duration::ZERO;
                }
                Err(empty) => match rule.on_empty(&empty, Some(self.facts(offset)), waited) {
                    ReaderStep::SkipTo(end) => offset = end,
                    ReaderStep::Retry(pause) => waited += pause,
                    ReaderStep::Fail(cause) => return (records, Some(cause)),
                },
            }
        }
        panic!("the reader neither ends nor fails");
    }
}

fn brokers() -> impl Strategy<Value = Broker> {
    let log = prop::collection::vec(any::<bool>(), 1..30);
    let local_start = prop_oneof![Just(0), 0..30_i64];
    let remote_bytes_max = prop_oneof![Just(0), FETCH_BYTES_MIN..2 * WANTED_BYTES];
    let troubles = prop::collection::vec((prop::bool::weighted(0.2), any::<bool>()), 0..40);
    (log, local_start, remote_bytes_max, troubles, any::<(bool, bool)>()).prop_map(
        |(log, local_start, remote_bytes_max, troubles, (is_policy_known, is_local_log_known))| {
            Broker {
                log,
                local_start,
                remote_bytes_max,
                troubles,
                is_policy_known,
                is_local_log_known,
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn reader_gets_every_record_or_fails_whatever_is_withheld(broker in brokers()) {
        let (records, failure) = broker.read();
        let all = broker.records();
        prop_assert!(all.starts_with(&records));
        prop_assert!(failure.is_some() || records == all);

        let tail = all.last().map_or(0, |last| last + 1);
        let is_tier_readable = broker.local_start == 0 || broker.remote_bytes_max > 0;
        let is_tail_explained = tail == broker.end()
            || (tail >= broker.local_start && broker.is_local_log_known);
        prop_assert_eq!(failure.is_none(), is_tier_readable && is_tail_explained);
    }
}

fn batch(base: i64) -> Bytes {
    let batch = BatchBuilder::new().base_offset(Offset(base));
    batch.record(TimestampMs(0), None, None).record(TimestampMs(0), None, None).build()
}

#[test]
fn partial_old_or_redirected_response_is_never_silent() {
    let classify = |records: Bytes, preferred_read_replica, offsets| {
        let records = Some(records);
        let data = PartitionData { records, preferred_read_replica, ..PartitionData::default() };
        EmptyFetch::of(&data, offsets)
    };
    let withheld = |cause| Some(EmptyFetch::Withheld(cause));

    assert_eq!(classify(batch(7), -1, 5..9), None);
    assert_eq!(classify(Bytes::new(), -1, 9..9), None);
    assert_eq!(classify(Bytes::new(), -1, 5..9), Some(EmptyFetch::Silent(5..9)));
    assert_eq!(classify(Bytes::new(), 2, 5..9), withheld(Cause::Redirected));
    assert_eq!(classify(batch(5).slice(..65), -1, 5..9), withheld(Cause::Incomplete));
    assert_eq!(classify(batch(3), -1, 5..9), withheld(Cause::Incomplete));
}

#[test]
fn unknown_end_is_not_the_end_of_the_log() {
    for (high_watermark, limit) in [(-1, -1), (9, -1)] {
        let data = PartitionData { high_watermark, ..PartitionData::default() };
        assert_eq!(EmptyFetch::of(&data, 5..limit), Some(EmptyFetch::Withheld(Cause::Busy)));
    }
}

#[test]
fn records_that_arrive_between_two_empty_responses_are_not_skipped() {
    let local = Some(LocalLog { start: 0, has_record: false });
    let facts = Some(LogFacts { is_compacted: true, local });
    let mut rule = EmptyFetchRule::new(TIMEOUT);
    let steps = [9, 12].map(|end| rule.on_empty(&EmptyFetch::Silent(5..end), facts, TIMEOUT));
    assert_eq!(steps, [ReaderStep::Retry(PAUSE_MIN), ReaderStep::SkipTo(9)]);
}

#[test]
fn offsets_are_not_skipped_if_the_broker_knows_a_record_there_or_does_not_answer() {
    let local = Some(LocalLog { start: 0, has_record: true });
    let known = Some(LogFacts { is_compacted: true, local });
    for (facts, cause) in [(known, Cause::Unexplained), (None, Cause::Unchecked)] {
        let mut rule = EmptyFetchRule::new(TIMEOUT);
        let empty = EmptyFetch::Silent(5..9);
        rule.on_empty(&empty, facts, Duration::ZERO);
        assert_eq!(rule.on_empty(&empty, facts, TIMEOUT), ReaderStep::Fail(cause));
    }
}

#[test]
fn empty_local_read_counts_only_after_the_timeout() {
    let step = |waited| {
        let local = Some(LocalLog { start: 0, has_record: false });
        let facts = Some(LogFacts { is_compacted: false, local });
        let mut rule = EmptyFetchRule::new(TIMEOUT);
        rule.on_empty(&EmptyFetch::Silent(5..9), None, Duration::ZERO);
        rule.on_empty(&EmptyFetch::Silent(5..9), facts, waited)
    };

    assert!(matches!(step(TIMEOUT / 2), ReaderStep::Retry(_)));
    assert_eq!(step(TIMEOUT), ReaderStep::SkipTo(9));
}

#[test]
fn fetches_shrink_after_an_empty_response_and_grow_back() {
    let mut rule = EmptyFetchRule::new(TIMEOUT);
    rule.on_empty(&EmptyFetch::Silent(5..9), None, Duration::ZERO);
    assert_eq!([rule.fetch_bytes(WANTED_BYTES), rule.fetch_bytes(1)], [1 << 20, 1]);

    for _ in 0..HALVINGS_PER_RESPONSE * SUCCESSES_PER_DOUBLING {
        rule.on_batch();
    }
    assert_eq!(rule.fetch_bytes(WANTED_BYTES), WANTED_BYTES);
}

#[test]
fn only_missing_records_show_compaction() {
    let header = |base| BatchHeader::parse(&batch(base)).unwrap();
    assert!(!shows_compaction(1, [header(0), header(2)]));
    assert!(shows_compaction(0, [header(2)]));
    assert!(shows_compaction(0, [header(0), header(4)]));
    assert!(shows_compaction(0, [BatchHeader { record_count: 1, ..header(0) }]));
}
