//! A source is busy, slow or changes its leader while a copy compares its keys. The comparison
//! removes only those that were deleted.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use mirror::problem::Problem;
use protocol::api::{ApiKey, Request, Response};
use protocol::batch;
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, PartitionIndex};
use protocol::messages::FetchRequest;
use protocol::messages::fetch_response::PartitionData;
use protocol::queries::EARLIEST_LOCAL_VERSION;
use raft::{KeyRepair, MetadataRecord, MirrorKeyRepair};
use tokio::time::sleep;

use super::{
    FILLER, begin, change_unseen, newest_records, partition, table, wait_until_repaired, watch,
    write,
};
use crate::harness::faults::proxy::{Proxy, RequestFaults, Rewriter};
use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{TOPIC, batches};

/// The key that the source overwrites during a comparison.
const BUSY: u8 = 3;

/// What the source answers to a fetch of its first offset, which only a comparison sends.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FirstChunk {
    #[default]
    Refused,
    /// As after a remote read that was too slow.
    Empty,
    Served,
    /// It is served once, and then a leader with a lagging high watermark takes over.
    ServedBeforeElection,
}

/// How the source's responses are changed. It never says which of its offsets are tiered.
#[derive(Default)]
struct Source {
    first_chunk: FirstChunk,
    was_compared: bool,
    /// The copy gets no batch from this offset on, as if it were throttled.
    copy_limit: Option<Offset>,
    /// The batch at this offset is left out, as by a replica that has compacted it.
    hole: Option<Offset>,
    elections: i32,
    /// The end that a new leader reports.
    lagging_end: Option<Offset>,
}

impl Source {
    fn rewrite(&mut self, request: &Request, response: &mut Response) {
        if let (Request::Fetch(request), Response::Fetch(body)) = (request, &mut *response) {
            for data in body.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                self.rewrite_fetch(request, data);
            }
        } else if let Response::ListOffsets(body) = response {
            for found in body.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                found.leader_epoch += self.elections;
                found.offset = found.offset.min(self.lagging_end.map_or(i64::MAX, |end| end.0));
            }
        } else if let Response::ApiVersions(body) = response {
            let key = ApiKey::ListOffsets.as_i16();
            for api in body.api_keys.iter_mut().filter(|api| api.api_key == key) {
                api.max_version = EARLIEST_LOCAL_VERSION - 1;
            }
        }
    }

    fn rewrite_fetch(&mut self, request: &FetchRequest, data: &mut PartitionData) {
        let mut wanted = request.topics.iter().flat_map(|topic| &topic.partitions);
        if !wanted.any(|wanted| wanted.fetch_offset == 0) {
            if let (Some(limit), Some(records)) = (self.copy_limit, &mut data.records) {
                let headers = batch::split(records.clone()).map(|found| found.unwrap().header);
                let allowed = headers.take_while(|header| header.base_offset < limit);
                records.truncate(allowed.map(|header| header.size_in_bytes()).sum());
            }
            if let (Some(hole), Some(records)) = (self.hole, &mut data.records) {
                let all = batch::split(records.clone()).map(Result::unwrap);
                let kept = all.filter(|found| found.header.base_offset != hole);
                *records = kept.flat_map(|found| found.bytes).collect();
            }
            return;
        }

        self.was_compared = true;
        match self.first_chunk {
            FirstChunk::Refused => {
                data.error_code = ErrorCode::KafkaStorageError.code();
                data.records = Some(Bytes::new());
            }
            FirstChunk::Empty => data.records = Some(Bytes::new()),
            FirstChunk::Served => {}
            FirstChunk::ServedBeforeElection => {
                self.elections += 1;
                self.lagging_end = self.copy_limit;
                self.first_chunk = FirstChunk::Refused;
            }
        }
    }
}

impl Rewriter for Mutex<Source> {
    fn on_response(&self, request: &Request, response: &mut Response) -> Duration {
        self.lock().unwrap().rewrite(request, response);
        Duration::ZERO
    }
}

/// A comparison that has begun, and is refused its first read of the source.
struct Comparison(Arc<Mutex<Source>>);

impl Comparison {
    /// Changes the key 2 while the link is cut. The copy gets enough holes to pass for the
    /// tombstones of all its keys, unless the source then keeps those for longer.
    async fn begin(pair: &Pair, value: Option<&[u8]>, retention_ms: &str) -> Comparison {
        begin(pair).await;
        change_unseen(pair, &[2], value).await;
        change_unseen(pair, &[1], Some(b"newer")).await;
        pair.source.set(TOPIC_RESOURCE, TOPIC, "delete.retention.ms", retention_ms).await;

        Comparison::after_outage(pair, Source::default()).await
    }

    async fn after_outage(pair: &Pair, source: Source) -> Comparison {
        let comparison = Comparison(Arc::new(Mutex::new(source)));
        let source = Arc::<Mutex<Source>>::clone(&comparison.0);
        let faults = RequestFaults::new(pair.random.clone(), &pair.standby.cluster.trace);
        let faults = faults.with_rewriter(source);
        let proxy = Proxy { poses_as_kafka: false, faults: Some(Arc::new(faults)) };
        pair.standby.cluster.to_source.pass_through(proxy);
        pair.standby.cluster.to_source.heal();

        watch("the comparison", || comparison.source().was_compared).await;
        comparison
    }

    fn source(&self) -> MutexGuard<'_, Source> {
        self.0.lock().unwrap()
    }

    /// Lets the source serve everything, and checks that the copy ends up with its keys.
    async fn end(self, pair: &Pair) {
        let elections = self.source().elections;
        let first_chunk = FirstChunk::Served;
        *self.source() = Source { first_chunk, elections, ..Source::default() };
        wait_until_repaired(pair).await;
    }
}

async fn source_end(pair: &Pair) -> Offset {
    pair.source.leader(0).await.1.log_end()
}

/// Overwrites the busy key, and returns once the source has compacted its previous value. New
/// keys from `fresh` on roll the segments, so that no other value is compacted.
async fn overwrite(pair: &Pair, fresh: u8) {
    let (_, log) = pair.source.leader(0).await;
    let (previous, _) = newest_records(&log)[&BUSY];
    write(&pair.source, &[BUSY], Some(b"newer")).await;

    for key in fresh..fresh + 5 {
        sleep(Duration::from_millis(600)).await;
        write(&pair.source, &[key], Some(b"value")).await;
    }
    let mut records = batches(&log).into_iter().flat_map(|batch| batch.records().unwrap());
    assert!(records.all(|record| record.unwrap().offset.0 != previous));
}

/// Checks what a failover would find now.
async fn assert_keeps_keys(pair: &Pair) {
    let copy = table(&pair.standby.leader(0).await.1);
    let missing: Vec<u8> = (0..10).filter(|key| !copy.contains_key(key)).collect();
    assert!(missing.is_empty(), "the live keys {missing:?} were removed");
    assert_eq!(partition(&pair.standby).key_repair.lost, None);
}

/// Whenever the copy gets to a value of the busy key, the source has compacted it.
async fn lag_behind_a_burst(pair: &Pair, retention_ms: &str) {
    let comparison = Comparison::begin(pair, Some(b"newer"), retention_ms).await;

    for fresh in [10, 20, 30, 40] {
        let end = source_end(pair).await;
        comparison.source().copy_limit.get_or_insert(end);
        overwrite(pair, fresh).await;
        comparison.source().copy_limit = Some(end);
        comparison.source().first_chunk = FirstChunk::Served;
        sleep(Duration::from_secs(3)).await;
        assert_keeps_keys(pair).await;
    }
    comparison.end(pair).await;
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn key_that_is_overwritten_faster_than_it_is_copied_is_not_removed() {
    pair::run(1, async |pair| lag_behind_a_burst(pair, "1000").await);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn key_that_is_overwritten_faster_than_it_is_copied_is_not_reported_as_lost() {
    pair::run(1, async |pair| lag_behind_a_burst(pair, "86400000").await);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn key_is_not_removed_if_a_new_leader_has_yet_to_show_its_newer_value() {
    pair::run(1, async |pair| {
        let comparison = Comparison::begin(pair, Some(b"newer"), "1000").await;
        let end = source_end(pair).await;
        comparison.source().copy_limit = Some(end);
        overwrite(pair, 10).await;

        comparison.source().first_chunk = FirstChunk::ServedBeforeElection;
        watch("the election", || comparison.source().elections > 0).await;
        sleep(Duration::from_secs(3)).await;
        assert_keeps_keys(pair).await;
        comparison.end(pair).await;
    });
}

/// Writes for some seconds, more often than the copy can ask for the source's end.
async fn keep_writing(pair: &Pair) {
    for _ in 0..600 {
        write(&pair.source, &[FILLER], Some(b"value")).await;
        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn keys_are_not_removed_while_the_source_returns_nothing_for_their_offsets() {
    pair::run(1, async |pair| {
        let comparison = Comparison::begin(pair, Some(b"newer"), "1000").await;
        comparison.source().first_chunk = FirstChunk::Empty;

        keep_writing(pair).await;
        assert_keeps_keys(pair).await;
        assert!(partition(&pair.standby).may_keep_deleted_keys());
        comparison.end(pair).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn deleted_key_is_removed_while_the_source_keeps_growing() {
    pair::run(1, async |pair| {
        let comparison = Comparison::begin(pair, None, "1000").await;
        comparison.source().first_chunk = FirstChunk::Served;

        keep_writing(pair).await;
        assert!(!partition(&pair.standby).may_keep_deleted_keys());
        assert!(!table(&pair.standby.leader(0).await.1).contains_key(&2));
        comparison.end(pair).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn key_is_removed_if_the_compared_replica_still_has_its_value_and_its_tombstone() {
    pair::run(1, async |pair| {
        begin(pair).await;
        pair.source.set(TOPIC_RESOURCE, TOPIC, "min.compaction.lag.ms", "86400000").await;
        pair.standby.cluster.to_source.cut();
        sleep(Duration::from_secs(1)).await;
        let hole = Some(source_end(pair).await);
        write(&pair.source, &[2], None).await;
        write(&pair.source, &[FILLER], Some(b"value")).await;

        let comparison =
            Comparison::after_outage(pair, Source { hole, ..Source::default() }).await;
        assert!(table(&pair.standby.leader(0).await.1).contains_key(&2));
        comparison.end(pair).await;
        assert!(!table(&pair.standby.leader(0).await.1).contains_key(&2));
    });
}

/// Stores a loss, as an earlier release did if the source compacted during a comparison.
async fn store_loss(pair: &Pair) {
    let repair = KeyRepair { lost: Some(Offset(3)), ..partition(&pair.standby).key_repair };
    let topic_id = pair.standby.topic_id().unwrap();
    let record = MirrorKeyRepair { topic_id, partition: PartitionIndex(0), repair };
    let consensus = pair.standby.brokers()[0].host.consensus().unwrap();
    consensus.propose(vec![MetadataRecord::MirrorKeyRepair(record)]).await.unwrap();
    watch("the loss", || partition(&pair.standby).key_repair.lost.is_some()).await;
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn stored_loss_ends_if_no_key_is_missing() {
    pair::run(1, async |pair| {
        let comparison = Comparison::begin(pair, Some(b"newer"), "1000").await;
        store_loss(pair).await;
        comparison.end(pair).await;
        assert_keeps_keys(pair).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn stored_loss_keeps_a_key_that_is_missing() {
    pair::run(1, async |pair| {
        let comparison = Comparison::begin(pair, None, "1000").await;
        store_loss(pair).await;
        comparison.source().first_chunk = FirstChunk::Served;

        let lost = Some(Problem::KeysLostAtSource { offset: 3 });
        pair.row("the loss", |row| row.reason.as_ref().map(Problem::decode) == lost).await;
        assert!(table(&pair.standby.leader(0).await.1).contains_key(&2));
    });
}
