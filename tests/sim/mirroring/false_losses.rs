//! A source that has lost nothing, although its answers resemble a loss. The copy continues
//! without an operator. One that has failed continues at a start, unless its keys show a loss.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use mirror::problem::Problem;
use protocol::api::{ApiKey, Request, Response};
use protocol::batch::{self, RecordBatch};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset};
use protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use tracing::Level;

use super::tombstones::{partition, table, write};
use crate::harness::faults::proxy::{Proxy, RequestFaults, Rewriter};
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair, restart, start_site};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::simulation::{Crash, in_virtual_time};
use crate::harness::trace::Trace;

/// How the proxy changes what a Kafka says.
#[derive(Clone, Copy, Default, PartialEq)]
enum Disguise {
    #[default]
    Nothing,
    /// Compaction has removed all batches of an epoch, and a new replica leads that never saw it.
    /// It reports the previous epoch instead, with this end.
    Forgets { epoch: LeaderEpoch, previous: LeaderEpoch, end: i64 },
    /// Kafka 2.3 during a reassignment: its Metadata has an outdated leader epoch.
    StaleEpochs,
}

#[derive(Default)]
struct Kafka(Mutex<Disguise>);

impl Kafka {
    fn set(&self, disguise: Disguise) {
        *self.0.lock().unwrap() = disguise;
    }
}

impl Rewriter for Kafka {
    fn on_response(&self, request: &Request, response: &mut Response) -> Duration {
        match (*self.0.lock().unwrap(), request, response) {
            (
                Disguise::Forgets { epoch, previous, end },
                _,
                Response::OffsetForLeaderEpoch(body),
            ) => {
                let found = &mut body.topics[0].partitions[0];
                if found.leader_epoch == epoch.0 || found.leader_epoch == previous.0 {
                    (found.leader_epoch, found.end_offset) = (previous.0, end);
                }
            }
            (
                Disguise::Forgets { epoch, previous, end },
                Request::Fetch(fetch),
                Response::Fetch(body),
            ) => {
                let mut requested = fetch.topics.iter().flat_map(|topic| &topic.partitions);
                let names_epoch = requested.any(|position| position.last_fetched_epoch == epoch.0);
                for data in body.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    remove_batches(data, epoch);
                    if names_epoch && data.error_code == ErrorCode::None.code() {
                        data.records = None;
                        data.diverging_epoch =
                            EpochEndOffset { epoch: previous.0, end_offset: end };
                    }
                }
            }
            (Disguise::StaleEpochs, _, Response::ApiVersions(body)) => {
                let mut apis = body.api_keys.iter_mut();
                apis.find(|api| api.api_key == ApiKey::Metadata as i16).unwrap().max_version = 8;
            }
            (Disguise::StaleEpochs, _, Response::Metadata(body)) => {
                for partition in body.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.leader_epoch = 0;
                }
            }
            (Disguise::StaleEpochs, _, Response::Fetch(body)) => {
                for data in body.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    data.current_leader = Default::default();
                }
            }
            _ => {}
        }
        Duration::ZERO
    }
}

fn remove_batches(data: &mut PartitionData, epoch: LeaderEpoch) {
    let batches = batch::split(data.records.take().unwrap_or_default()).map(Result::unwrap);
    let kept = batches.filter(|batch| batch.header.leader_epoch != epoch);
    data.records = Some(kept.flat_map(|batch: RecordBatch| batch.bytes).collect());
}

/// Runs a story with a source that has three records in each of two leader epochs.
fn run(disguise: Disguise, story: impl AsyncFnOnce(&mut Pair, &Kafka)) {
    run_without_mirror(disguise, async |pair, kafka| {
        pair.write(3).await;
        restart(&mut pair.source, Crash::Kill).await;
        pair.write(3).await;
        pair.standby.create_mirror(&pair.source).await;
        pair.standby.start(Start::Keep).await;
        Box::pin(story(pair, kafka)).await;
    });
}

fn run_without_mirror(disguise: Disguise, story: impl AsyncFnOnce(&mut Pair, &Kafka)) {
    in_virtual_time(1, pair::trace_level(), async |trace: &Trace| {
        let source = start_site(2, false, trace).await;
        let standby = start_site(3, false, trace).await;
        let kafka = Arc::new(Kafka(Mutex::new(disguise)));
        let faults = RequestFaults::new(Entropy::seeded(1), trace).with_rewriter(kafka.clone());
        let proxy = Proxy { poses_as_kafka: true, faults: Some(Arc::new(faults)) };
        standby.cluster.to_source.pass_through(proxy);
        source.create_topic(TOPIC, 1).await;

        let mut pair = Pair::new(1, source, standby, 1);
        Box::pin(story(&mut pair, &kafka)).await;
        pair.end(trace).await;
    });
}

/// Lets the source forget the copy's last epoch while the link is broken. It then reports that
/// the previous epoch ends at `end`. The truth is 6, where the next one begins.
async fn forget_last_epoch(pair: &mut Pair, kafka: &Kafka, end: i64) -> Disguise {
    pair.converge().await;
    pair.standby.cluster.to_source.cut();
    restart(&mut pair.source, Crash::Kill).await;
    pair.write(3).await;
    reconnect_without_last_epoch(pair, kafka, end).await
}

async fn reconnect_without_last_epoch(pair: &Pair, kafka: &Kafka, end: i64) -> Disguise {
    let (_, log) = pair.source.leader(0).await;
    let [previous, epoch, next] = [2, 5, 6].map(|at| log.epoch_at(Offset(at)).unwrap());
    assert!(previous < epoch && epoch < next);
    kafka.set(Disguise::Forgets { epoch, previous, end });
    pair.standby.cluster.to_source.heal();
    Disguise::Forgets { epoch, previous, end: 6 }
}

#[test]
fn copy_continues_if_the_source_has_forgotten_its_last_epoch() {
    run(Disguise::Nothing, async |pair, kafka| {
        forget_last_epoch(pair, kafka, 6).await;
        assert_eq!(pair.converge().await.len(), 9);
    });
}

#[test]
fn new_group_gets_the_log_start_of_a_failed_partition_and_others_keep_their_offsets() {
    run(Disguise::Nothing, async |pair, kafka| {
        let wait_for = async |pair: &Pair, group: &str, offset: i64| {
            retry("the group's offset", async || {
                let found = pair.standby.committed_by(group, 0).await;
                (found == Some(offset)).then_some(()).ok_or(format!("{found:?}"))
            })
            .await;
        };
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.include", "old,new").await;
        pair.source.commit_for("old", 0, 4).await;
        wait_for(pair, "old", 4).await;
        forget_last_epoch(pair, kafka, 3).await;
        pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;

        pair.source.commit_for("old", 0, 0).await;
        pair.source.commit_for("new", 0, 5).await;
        wait_for(pair, "new", 0).await;
        assert_eq!(pair.standby.committed_by("old", 0).await, Some(4));
    });
}

#[test]
fn loss_that_later_looks_like_a_forgotten_epoch_waits_for_a_start() {
    run(Disguise::Nothing, async |pair, kafka| {
        let truth = forget_last_epoch(pair, kafka, 3).await;
        pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;
        kafka.set(truth);
        restart(&mut pair.standby, Crash::Kill).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;

        pair.standby.start(Start::Keep).await;
        assert_eq!(pair.converge().await.len(), 9);
    });
}

/// Copies the keys 0 to 5 of a compacted topic, the last three in an epoch of their own. While the
/// link is cut, the source then writes `later_keys` in the next epoch.
async fn copy_keys(pair: &mut Pair, later_keys: &[u8]) {
    pair.source.set(TOPIC_RESOURCE, TOPIC, "cleanup.policy", "compact").await;
    write(&pair.source, &[0, 1, 2], Some(b"value")).await;
    restart(&mut pair.source, Crash::Kill).await;
    write(&pair.source, &[3, 4, 5], Some(b"value")).await;
    pair.standby.create_mirror(&pair.source).await;
    pair.standby.start(Start::Keep).await;
    wait_for_end(&pair.standby, 6).await;

    pair.standby.cluster.to_source.cut();
    restart(&mut pair.source, Crash::Kill).await;
    write(&pair.source, later_keys, Some(b"newer")).await;
}

#[test]
fn running_copy_finds_a_lost_key_behind_a_forgotten_epoch() {
    run_without_mirror(Disguise::Nothing, async |pair, kafka| {
        copy_keys(pair, &[3, 4, 6]).await;
        reconnect_without_last_epoch(pair, kafka, 6).await;
        let lost = Some(Problem::KeysLostAtSource { offset: 5 });
        pair.row("the lost key", |row| row.reason.as_ref().map(Problem::decode) == lost).await;
        assert!(table(&pair.standby.leader(0).await.1).contains_key(&5));
    });
}

/// The copy fails with the loss of its last epoch, which later only looks forgotten. The operator
/// then starts it.
async fn start_after_disguised_loss(pair: &mut Pair, kafka: &Kafka, later_keys: &[u8]) {
    copy_keys(pair, later_keys).await;
    let truth = reconnect_without_last_epoch(pair, kafka, 3).await;
    pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;
    kafka.set(truth);
    pair.standby.start(Start::Keep).await;
}

#[test]
fn failed_copy_resumes_if_the_source_has_all_its_keys() {
    run_without_mirror(Disguise::Nothing, async |pair, kafka| {
        start_after_disguised_loss(pair, kafka, &[3, 4, 5]).await;
        wait_for_end(&pair.standby, 9).await;
        let (_, copy) = pair.standby.leader(0).await;
        assert_eq!(table(&copy), table(&pair.source.leader(0).await.1));
    });
}

#[test]
fn failed_copy_needs_consent_if_the_source_lacks_a_key() {
    run_without_mirror(Disguise::Nothing, async |pair, kafka| {
        start_after_disguised_loss(pair, kafka, &[3, 4, 6]).await;
        let lost = Some(Problem::KeysLostAtSource { offset: 5 });
        let row =
            pair.row("the lost key", |row| row.reason.as_ref().map(Problem::decode) == lost).await;
        assert_eq!((row.state.as_str(), row.high_watermark), ("FAILED", 6));

        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.follow.truncation", "true").await;
        pair.standby.start(Start::Keep).await;
        wait_for_end(&pair.standby, 9).await;
        assert!(partition(&pair.standby).may_keep_deleted_keys());
    });
}

async fn stop_and_start(pair: &Pair) {
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    pair.standby.start(Start::Keep).await;
}

#[test]
fn lost_key_is_remembered_across_a_stop_and_a_start() {
    run_without_mirror(Disguise::Nothing, async |pair, kafka| {
        start_after_disguised_loss(pair, kafka, &[3, 4, 6]).await;
        let lost = Some(Problem::KeysLostAtSource { offset: 5 });
        pair.row("the lost key", |row| row.reason.as_ref().map(Problem::decode) == lost).await;

        stop_and_start(pair).await;
        assert_eq!(partition(&pair.standby).key_repair.lost, Some(Offset(5)));
        wait_for_end(&pair.standby, 9).await;
        pair.row("the lost key", |row| row.reason.as_ref().map(Problem::decode) == lost).await;
        assert!(table(&pair.standby.leader(0).await.1).contains_key(&5));
    });
}

#[test]
fn start_of_a_copy_that_was_stopped_after_a_loss_suspects_its_keys() {
    run_without_mirror(Disguise::Nothing, async |pair, kafka| {
        copy_keys(pair, &[3, 4, 6]).await;
        reconnect_without_last_epoch(pair, kafka, 3).await;
        pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;

        stop_and_start(pair).await;
        pair.row("the refused start", |row| row.state == "FAILED").await;
        assert!(partition(&pair.standby).history.may_lack_tombstones);
    });
}

#[test]
fn outdated_leader_epochs_of_an_old_kafka_do_not_stop_the_copy() {
    run(Disguise::StaleEpochs, async |pair, _| assert_eq!(pair.converge().await.len(), 6));
}

async fn wait_for_end(site: &Site, end: i64) {
    site.wait_for("the log's end", |row| row.high_watermark == end).await;
}

/// The first cluster deletes into a batch that the middle one has not copied. That one starts over
/// inside the batch, and the last one leaves a gap up to there before the batch arrives.
#[test]
fn batch_over_a_gap_at_the_end_of_a_chain_is_no_loss() {
    in_virtual_time(1, Level::INFO, async |trace: &Trace| {
        let mut first = start_site(2, false, trace).await;
        let mut middle = start_site(3, false, trace).await;
        let mut last = start_site(4, false, trace).await;
        let withholder = Arc::new(Withholder::default());
        let faults =
            RequestFaults::new(Entropy::seeded(1), trace).with_rewriter(withholder.clone());
        let proxy = Proxy { poses_as_kafka: true, faults: Some(Arc::new(faults)) };
        middle.cluster.to_source.pass_through(proxy);

        first.create_topic(TOPIC, 1).await;
        let mut producer = Producer::default();
        producer.write(&first, 0, &[0, 1, 2]).await;
        middle.create_mirror(&first).await;
        middle.start(Start::Keep).await;
        wait_for_end(&middle, 3).await;
        last.create_mirror(&middle).await;
        last.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", "86400000").await;
        last.start(Start::Keep).await;
        wait_for_end(&last, 3).await;

        *withholder.0.lock().unwrap() = true;
        producer.write(&first, 0, &[3, 4, 5, 6, 7]).await;
        let all = first.records(0).await;
        first.delete_records(0, 6).await;
        wait_for_end(&last, 6).await;
        *withholder.0.lock().unwrap() = false;

        retry("the whole copy", async || match last.records(0).await {
            held if held == all => Ok(()),
            held => Err(format!("{held:?}")),
        })
        .await;
        last.wait_for("MIRRORING", |row| row.state == "MIRRORING" && row.lag == 0).await;

        trace.end();
        for site in [&mut first, &mut middle, &mut last] {
            site.cluster.end().await;
        }
    });
}

/// While it is on, responses have no records, as if tiered storage were slow.
#[derive(Default)]
struct Withholder(Mutex<bool>);

impl Rewriter for Withholder {
    fn concerns(&self, _: ApiKey) -> bool {
        *self.0.lock().unwrap()
    }

    fn on_response(&self, _: &Request, response: &mut Response) -> Duration {
        let Response::Fetch(body) = response else { return Duration::ZERO };
        for data in body.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            data.records = None;
        }
        Duration::from_millis(100)
    }
}
