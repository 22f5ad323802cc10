//! Single forwarded writes, each in a situation that is set up step by step.

use std::time::Duration;

use chaos_api::Command;
use mirror::problem::Problem;
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::messages::ProduceResponse;
use tokio::join;
use tokio::time::{sleep, timeout};

use super::producers::{batch, plain, request};
use super::{FETCHERS, forward_writes, hold, start, stop};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Site, TOPIC, accepted, retry};
use crate::harness::simulation::Crash;

/// Seeds for two single nodes, for a standby of three, and for a source of three.
const SINGLE_NODES: u64 = 4;
const LARGE_STANDBY: u64 = 3;
const LARGE_SOURCE: u64 = 970;

/// The offset of a write, or its error.
type Outcome = Result<i64, ErrorCode>;

const RETRY: Outcome = Err(ErrorCode::NotEnoughReplicas);
const IN_DOUBT: Outcome = Err(ErrorCode::NotEnoughReplicasAfterAppend);

fn run(seed: u64, story: impl AsyncFnOnce(&mut Pair)) {
    pair::run_unstarted(seed, async |pair| {
        forward_writes(pair).await;
        start(&pair.standby).await;
        Box::pin(story(pair)).await;
    });
}

async fn send_with(site: &Site, acks: i16, batch: BatchBuilder) -> Outcome {
    // The write gets a connection of its own, so that other requests do not wait behind it.
    let client = site.client.with_own_connections();
    let leader = site.leader(0).await.0;
    let request = request(site.topic_id().unwrap(), acks, batch.build());
    let response = Box::pin(client.call(leader.0, request, Duration::from_secs(30))).await;
    let response = ProduceResponse::try_from(response.unwrap()).unwrap();
    let row = &response.responses[0].partition_responses[0];
    if row.error_code == 0 {
        Ok(row.base_offset)
    } else {
        Err(ErrorCode::from_code(row.error_code))
    }
}

async fn send(site: &Site, batch: BatchBuilder) -> Outcome {
    send_with(site, -1, batch).await
}

/// Returns once no fetch waits at the source any longer.
async fn pause_fetchers(site: &Site) {
    site.cluster.chaos().execute(Command::Pause { actors: FETCHERS.to_owned() }).await.unwrap();
    sleep(Duration::from_secs(1)).await;
}

#[test]
fn deposed_leader_of_the_source_is_not_taken_for_a_divergence() {
    run(LARGE_SOURCE, async |Pair { source, standby, .. }| {
        let write = async |site: &Site, value| {
            let attempt =
                async || send(site, plain(value)).await.map_err(|error| format!("{error:?}"));
            retry("a write", attempt).await;
        };
        write(standby, 0).await;
        let deposed = source.leader(0).await.0;
        source.cluster.isolate(deposed);
        sleep(Duration::from_secs(10)).await;
        assert_ne!(source.leader(0).await.0, deposed);
        // The mirror must find the new leader once, to copy a batch of its epoch.
        let servers = source.bootstrap.clone();
        let at = source.cluster.nodes().iter().position(|node| *node == deposed).unwrap();
        for (value, server) in [(1, (at + 1) % servers.len()), (2, at)] {
            standby.set(MIRROR_RESOURCE, MIRROR, "bootstrap.servers", &servers[server]).await;
            restart(standby, Crash::Kill).await;
            write(standby, value).await;
        }
        assert_eq!(standby.records(0).await, source.records(0).await);
        source.cluster.heal().await;
    });
}

#[test]
fn write_is_not_acknowledged_if_the_source_uses_its_offset_again() {
    for lost in [plain(1), batch(7, 0, 0, 1)] {
        run(SINGLE_NODES, async |Pair { source, standby, .. }| {
            pause_fetchers(standby).await;
            let node = source.cluster.nodes()[0];
            let empty = source.cluster.snapshot(node);
            let replace = async {
                sleep(Duration::from_millis(500)).await;
                assert_eq!(source.records(0).await, [(0, 1)].into());
                source.cluster.crash(&[node], Crash::Kill).await;
                source.cluster.restore(&empty);
                source.cluster.heal().await;
                retry("a write", async || {
                    accepted(source.produce(0, plain(2).build(), None).await?.0.code())
                })
                .await;
                standby
                    .cluster
                    .chaos()
                    .execute(Command::Resume { actors: FETCHERS.to_owned() })
                    .await
                    .unwrap();
            };
            assert_eq!(join!(send(standby, lost), Box::pin(replace)).0, IN_DOUBT);
            assert_eq!(standby.records(0).await, [(0, 2)].into());
        });
    }
}

#[test]
fn only_acks_all_waits_for_the_copy() {
    run(SINGLE_NODES, async |pair| {
        pause_fetchers(&pair.standby).await;
        assert_eq!(send_with(&pair.standby, 1, plain(1)).await, Ok(0));
        assert_eq!(send(&pair.standby, plain(2)).await, Err(ErrorCode::RequestTimedOut));
        let row = pair.row("the deadline", |row| row.forwarding.pending_writes == 0).await;
        let expected = Problem::WriteFailed { cause: Problem::WriteNotCopiedBack.into() };
        assert_eq!(row.forwarding.problem.map(Problem::decode), Some(expected));
        assert_eq!(send(&pair.standby, plain(2)).await, RETRY);
        assert_eq!(pair.source.records(0).await.len(), 2, "the retry was not forwarded");
        let resume = Command::Resume { actors: FETCHERS.to_owned() };
        pair.standby.cluster.chaos().execute(resume).await.unwrap();
        pair.row("the copy", |row| row.high_watermark == 2).await;
        assert_eq!(send(&pair.standby, plain(3)).await, Ok(2));
    });
}

#[test]
fn batches_are_pipelined_only_once_the_source_knows_their_producer() {
    run(SINGLE_NODES, async |Pair { source, standby, .. }| {
        send(standby, batch(7, 0, 0, 70)).await.unwrap();
        pause_fetchers(standby).await;
        for (producer, sequence, value) in [(7, 1, 71), (7, 2, 72), (8, 0, 80), (8, 1, 81)] {
            let write = send(standby, batch(producer, 0, sequence, value));
            timeout(Duration::from_millis(200), write).await.unwrap_err();
        }
        assert_eq!(source.records(0).await.into_values().collect::<Vec<_>>(), [70, 71, 72, 80]);
    });
}

#[test]
fn no_batch_overtakes_another_after_a_stop_and_a_change_of_leader() {
    run(SINGLE_NODES, async |Pair { standby, .. }| {
        for sequence in 0..6 {
            send(standby, batch(7, 0, sequence, 0)).await.unwrap();
        }
        stop(standby).await;
        restart(standby, Crash::Kill).await;
        let too_old = Err(ErrorCode::OutOfOrderSequenceNumber);
        for (sequence, outcome) in [(7, RETRY), (0, too_old), (5, Ok(5)), (7, RETRY), (6, Ok(7))] {
            assert_eq!(send(standby, batch(7, 0, sequence, 0)).await, outcome, "{sequence}");
        }
    });
}

#[test]
fn errors_are_final_only_if_they_concern_the_batch() {
    run(SINGLE_NODES, async |Pair { source, standby, .. }| {
        assert_eq!(send(standby, batch(7, 1, 0, 0)).await, Ok(0));
        assert_eq!(send(standby, batch(7, 0, 0, 0)).await, Err(ErrorCode::InvalidProducerEpoch));
        assert_eq!(send(standby, batch(7, 2, 9, 0)).await, RETRY);
        assert_eq!(
            send(standby, batch(7, 2, 9, 0)).await,
            Err(ErrorCode::OutOfOrderSequenceNumber)
        );
        let transactional = batch(8, 0, 0, 0).transactional().build();
        let (code, _) = standby.produce(0, transactional, Some("job")).await.unwrap();
        assert_eq!(code, ErrorCode::PolicyViolation);
        standby.pause().await;
        assert_eq!(send(standby, plain(0)).await, RETRY);
        standby.resume().await;
        standby.wait_for("MIRRORING", |row| row.state == "MIRRORING").await;
        standby.cluster.to_source.cut();
        assert_eq!(send(standby, plain(0)).await, RETRY);
        assert_eq!(source.records(0).await.len(), 1);
    });
}

#[test]
fn held_write_is_forwarded_if_the_lease_expires_and_appended_after_a_stop() {
    run(SINGLE_NODES, async |Pair { source, standby, .. }| {
        hold(standby, 1_000).await;
        assert_eq!(send(standby, batch(7, 0, 0, 1)).await, Ok(0));
        hold(standby, 5_000).await;
        let drain = async {
            sleep(Duration::from_secs(1)).await;
            standby.wait_for("the hold", |row| row.forwarding.is_held).await;
            stop(standby).await;
        };
        assert_eq!(join!(send(standby, batch(7, 0, 1, 2)), Box::pin(drain)).0, Ok(2));
        assert_eq!(source.records(0).await, [(0, 1)].into());
    });
}

#[test]
fn writes_need_the_minimum_isr_but_a_stop_does_not() {
    run(LARGE_STANDBY, async |Pair { source, standby, .. }| {
        for site in [&*source, &*standby] {
            site.set(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "3").await;
        }
        sleep(Duration::from_secs(2)).await;
        let (leader, log) = standby.leader(0).await;
        let follower = standby.cluster.nodes().into_iter().find(|node| *node != leader).unwrap();
        standby.cluster.crash(&[follower], Crash::Kill).await;
        let fail_over = async {
            standby.wait_for("a smaller ISR", |row| row.forwarding.problem.is_some()).await;
            assert_eq!(send(standby, plain(2)).await, RETRY);
            assert_eq!((log.high_watermark().0, log.log_end().0), (0, 1));
            stop(standby).await;
        };
        assert_eq!(join!(send(standby, plain(1)), Box::pin(fail_over)).0, IN_DOUBT);
    });
}

#[test]
fn direct_writers_are_named_and_counted_without_the_history() {
    pair::run_unstarted(SINGLE_NODES, async |pair| {
        pair.write(3).await;
        forward_writes(pair).await;
        start(&pair.standby).await;
        for (site, producer) in [(&pair.source, 8), (&pair.standby, 7)] {
            for batch in [batch(producer, 0, 0, 0), batch(producer, 0, 1, 0), plain(0)] {
                send(site, batch).await.unwrap();
            }
        }
        let status = pair.row("the copy", |row| row.high_watermark == 9).await.forwarding;
        assert_eq!((status.forwarded_records, status.direct_records), (3, 3));
        let named = status
            .direct_producers
            .iter()
            .map(|producer| (producer.producer_id, producer.records));
        assert_eq!(named.collect::<Vec<_>>(), [(-1, 1), (8, 2)]);
    });
}
