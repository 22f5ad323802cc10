//! A group consumes on a standby that forwards writes, while its mirror is stopped and started.

use std::time::Duration;

use mirror::problem::Problem;
use protocol::ids::{NodeId, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::harness::faults::nemesis;
use crate::harness::mirroring::clients::{Consumer, GROUP, Producer};
use crate::harness::mirroring::connection::Connection;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::seeds::seeds;
use crate::harness::simulation::Crash;

/// Long enough for several copies of the offsets.
const SOME_COPIES: Duration = Duration::from_secs(5);

/// Runs a story that begins with 20 records, and the group at offset 10 on both clusters.
fn run(seed: u64, story: impl AsyncFnOnce(&mut Pair)) {
    pair::run_unstarted(seed, async |pair| {
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.writes", "forward").await;
        pair.write(20).await;
        pair.source.commit(0, 10).await;
        pair.standby.start(Start::Keep).await;
        wait_for_offset(&pair.standby, 10).await;
        pair.converge().await;
        Box::pin(story(pair)).await;
    });
}

async fn wait_for_offset(site: &Site, offset: i64) {
    retry("the group's offset", async || match site.committed(0).await {
        Some(found) if found == offset => Ok(()),
        found => Err(format!("{found:?} instead of {offset}")),
    })
    .await;
}

/// Commits on the standby while the group is excluded, so that the source knows nothing of it.
async fn commit_while_excluded(pair: &Pair, offset: i64) {
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.exclude", GROUP).await;
    sleep(SOME_COPIES).await;
    pair.standby.commit(0, offset).await;
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.exclude", "").await;
}

/// Stops the mirror while the link is broken.
async fn fail_over(pair: &Pair) {
    pair.standby.cluster.to_source.cut();
    pair.standby.stop().await;
    pair.standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;
    pair.standby.cluster.to_source.heal();
}

/// Starts the mirror, and returns the group's offset once several copies have been made.
async fn offset_after_start(pair: &Pair) -> Option<i64> {
    pair.standby.start(Start::Discard).await;
    pair.converge().await;
    sleep(SOME_COPIES).await;
    pair.standby.committed(0).await
}

/// How far the preview of a start says that the group goes back.
async fn announced_rewind(site: &Site) -> Option<i64> {
    let preview = retry("a complete preview", async || {
        let preview = site.preview_start().await;
        let error = preview.rewinds_error.as_ref().map(|error| Problem::decode(error).to_string());
        error.map_or(Ok(preview), Err)
    });
    let rewinds = preview.await.rewinds;
    rewinds
        .iter()
        .find(|rewind| rewind.group_id.as_deref() == Some(GROUP))
        .map(|rewind| rewind.distance)
}

#[test]
fn group_that_has_moved_keeps_its_offset_through_stops_and_starts() {
    for seed in seeds(3) {
        run(seed, async |pair| {
            let mut offset = 12;
            commit_while_excluded(pair, offset).await;
            for _ in 0..2 {
                fail_over(pair).await;
                if pair.below(2) == 0 {
                    offset += 2;
                    pair.standby.commit(0, offset).await;
                }
                if pair.below(2) == 0 {
                    restart(&mut pair.standby, Crash::Kill).await;
                }
                let announced = announced_rewind(&pair.standby).await;
                assert_eq!(offset_after_start(pair).await, Some(offset), "seed {seed}");
                assert_eq!(announced, None, "seed {seed}");
            }
            // A reset at the source still applies.
            pair.source.commit(0, 4).await;
            wait_for_offset(&pair.standby, 4).await;
        });
    }
}

#[test]
fn start_keeps_forwarded_commits_and_announces_that_it_undoes_later_ones() {
    run(1, async |pair| {
        pair.standby.commit(0, 12).await;
        fail_over(pair).await;
        assert_eq!(announced_rewind(&pair.standby).await, None);
        assert_eq!(offset_after_start(pair).await, Some(12));
        fail_over(pair).await;
        pair.standby.commit(0, 15).await;
        assert_eq!(announced_rewind(&pair.standby).await, Some(3));
        assert_eq!(offset_after_start(pair).await, Some(12));
    });
}

#[test]
fn start_announces_that_a_truncation_lowers_a_moved_group() {
    run(1, async |pair| {
        commit_while_excluded(pair, 15).await;
        fail_over(pair).await;
        let last = Producer::default().write(&pair.standby, 0, &[100]).await;
        pair.standby.commit(0, last + 1).await;
        assert_eq!(announced_rewind(&pair.standby).await, Some(last + 1 - 20));
        assert_eq!(offset_after_start(pair).await, Some(20));
    });
}

#[test]
fn start_announces_that_it_rewinds_the_group_of_a_drill() {
    run(1, async |pair| {
        fail_over(pair).await;
        pair.standby.commit(0, 18).await;
        assert_eq!(announced_rewind(&pair.standby).await, Some(8));
        assert_eq!(offset_after_start(pair).await, Some(10));
    });
}

#[test]
fn offset_in_records_that_only_the_standby_has_does_not_reach_the_source() {
    run(1, async |pair| {
        fail_over(pair).await;
        let last = Producer::default().write(&pair.standby, 0, &[100]).await;
        pair.standby.start(Start::Keep).await;
        pair.standby.wait_for("FAILED", |row| row.state == "FAILED").await;
        assert!(timeout(SOME_COPIES, pair.standby.commit(0, last + 1)).await.is_err());
        assert_eq!(pair.source.committed(0).await, Some(10));
        assert_eq!(offset_after_start(pair).await, Some(10));
        pair.standby.commit(0, 12).await;
        assert_eq!(pair.source.committed(0).await, Some(12));
    });
}

#[test]
fn position_in_discarded_records_is_lowered_before_it_reaches_the_source() {
    run(1, async |pair| {
        fail_over(pair).await;
        Producer::default().write(&pair.standby, 0, &[100, 101]).await;
        let mut consumer = Consumer::default();
        consumer.poll(&pair.standby, 0).await;
        pair.write(10).await;
        assert_eq!(offset_after_start(pair).await, Some(10));
        for expected in [20, 30] {
            pair.standby.commit_position(GROUP, 0, consumer.position.unwrap()).await;
            assert_eq!(pair.source.committed(0).await, Some(expected));
            assert_eq!(position(&pair.standby).await, expected);
            consumer.poll(&pair.standby, 0).await;
        }
    });
}

#[test]
fn paused_mirror_still_forwards_commits() {
    run(1, async |pair| {
        pair.standby.pause().await;
        pair.standby.wait_for("PAUSED", |row| row.state == "PAUSED").await;
        pair.standby.commit(0, 12).await;
        assert_eq!(pair.source.committed(0).await, Some(12));
    });
}

/// Where a consumer would begin.
async fn position(site: &Site) -> i64 {
    let input = TopicPartition::new(TOPIC, 0);
    Connection::new(site, "consumer", None).stable_offset(GROUP, &input).await
}

#[test]
fn group_that_ran_here_while_it_was_excluded_is_not_rewound_when_it_is_included() {
    run(1, async |pair| {
        commit_while_excluded(pair, 15).await;
        assert_eq!(pair.source.committed(0).await, Some(10));
        sleep(SOME_COPIES).await;
        assert_eq!(position(&pair.standby).await, 15);
    });
}

/// The source replaces the records from 20 on, but keeps the forwarded offset 25.
async fn lose_read_records(pair: &mut Pair) {
    let node = NodeId(1);
    let earlier = pair.source.cluster.snapshot(node).without_topics(raft::CONSUMER_OFFSETS);
    pair.write(5).await;
    pair.converge().await;
    pair.standby.commit(0, 25).await;

    let source = &mut pair.source.cluster;
    let remains = earlier.completed_from(source.snapshot(node));
    source.crash(&[node], Crash::PowerCut).await;
    source.restore(&remains);
    source.heal().await;
    pair.write(10).await;
    pair.standby.wait_for("FAILED", |row| row.state == "FAILED").await;
    assert_eq!(pair.source.committed(0).await, Some(25));
}

#[test]
fn forwarded_offset_in_lost_records_is_not_copied_after_forwarding_is_turned_off() {
    run(1, async |pair| {
        Box::pin(lose_read_records(pair)).await;
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.writes", "refuse").await;
        assert_eq!(offset_after_start(pair).await, Some(20));
    });
}

#[test]
fn group_reads_the_records_that_replace_those_which_the_source_has_lost() {
    run(1, async |pair| {
        Box::pin(lose_read_records(pair)).await;
        let copy = offset_after_start(pair).await;
        assert_eq!((copy, position(&pair.standby).await), (Some(20), 20));
        pair.standby.commit(0, 23).await;
        assert_eq!(position(&pair.standby).await, 23);
        pair.source.commit(0, 25).await;
        wait_for_offset(&pair.standby, 25).await;
    });
}

#[test]
fn consumer_is_not_moved_past_records_that_the_source_has_replaced() {
    run(1, async |pair| {
        let backup = pair.source.cluster.snapshot(NodeId(1));
        pair.write(5).await;
        pair.converge().await;

        nemesis::restore(&mut pair.source.cluster, &backup).await;
        pair.write(10).await;
        pair.source.commit(0, 24).await;

        assert_eq!(position(&pair.standby).await, 10);
        pair.standby.wait_for("FAILED", |row| row.state == "FAILED").await;
        assert_eq!(position(&pair.standby).await, 10);
    });
}
