//! Clients send a forwarding standby much at once, and Kafka is far away.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::error_code::ErrorCode;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, ProduceRequest, ProduceResponse,
};
use tokio::time::{sleep, timeout};

use super::producers::plain;
use super::waiting::{Writer, run, values};
use crate::harness::distant_link::ROUND_TRIP;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE};
use crate::harness::mirroring::pair::Pair;
use crate::harness::mirroring::site::Site;

const TIMEOUT: Duration = Duration::from_secs(30);
const GROUPS: u16 = 60;

/// Commits once. Each group has its own connection to the standby.
async fn commit(standby: &Site, group: u16, committed_offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topic_id = standby.topic_id().unwrap().0;
    let topics = vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }];
    let request =
        OffsetCommitRequest { group_id: group.to_string(), topics, ..Default::default() };
    let response = standby.client.call_on(1, group, request, TIMEOUT).await.unwrap();
    let response = OffsetCommitResponse::try_from(response).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0, "group {group}");
}

async fn create_groups(standby: &Site) {
    standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.include", ".*").await;
    for group in 0..GROUPS {
        standby.commit_for(&group.to_string(), 0, 0).await;
    }
}

#[test]
fn asynchronous_commits_share_round_trips_and_keep_their_order() {
    run(0, async |Pair { source, standby, .. }, _| {
        create_groups(standby).await;
        let commits = join_all((1..=30).rev().map(|offset| commit(standby, 0, offset)));
        timeout(10 * ROUND_TRIP, commits).await.expect("a heartbeat would wait behind them");
        assert_eq!(source.committed_by("0", 0).await, Some(1));
        assert_eq!(standby.committed_by("0", 0).await, Some(1));
    });
}

/// Each burst opens only some more connections to Kafka, so the first few take longer.
fn commit_in_one_round_trip(groups: u16) {
    run(0, async |Pair { source, standby, .. }, _| {
        create_groups(standby).await;
        let standby = &*standby;
        let burst =
            |offset| join_all((0..groups).map(move |group| commit(standby, group, offset)));
        for _ in 0..=groups.div_ceil(50) {
            burst(0).await;
        }
        timeout(ROUND_TRIP * 3 / 2, burst(1)).await.expect("no group waits for another");
        assert_eq!(source.committed_by(&(groups - 1).to_string(), 0).await, Some(1));
    });
}

#[test]
fn groups_commit_together_in_one_round_trip() {
    commit_in_one_round_trip(GROUPS);
}

#[test]
#[ignore = "long: thousands of commits"]
fn five_hundred_groups_commit_together_in_one_round_trip() {
    commit_in_one_round_trip(500);
}

#[test]
fn connections_for_a_burst_of_commits_are_closed_afterwards() {
    run(0, async |Pair { standby, .. }, link| {
        create_groups(standby).await;
        let usual = link.state().connections + 15;
        join_all((0..GROUPS).map(|group| commit(standby, group, 0))).await;
        assert!(link.state().connections > usual);
        sleep(Duration::from_secs(100)).await;
        assert!(link.state().connections <= usual);
    });
}

#[test]
fn commits_leave_connections_to_writes_if_kafka_limits_them() {
    run(0, async |Pair { standby, .. }, link| {
        create_groups(standby).await;
        let usual = link.state().connections;
        link.state().connections_max = Some(usual + 20);
        join_all((0..GROUPS).map(|group| commit(standby, group, 0))).await;
        let writer = Writer::new(standby).await;
        for producer in 0..4 {
            assert_eq!(writer.send(writer.numbered(producer, 0, 0)).await, Ok(producer));
        }
    });
}

#[test]
fn request_forwards_only_one_batch_to_a_partition() {
    run(0, async |Pair { source, standby, .. }, _| {
        let topic = standby.topic_id().unwrap();
        let mut request = ProduceRequest::for_partition("", topic, 0, plain(7).build(), 30_000);
        request.topic_data.push(request.topic_data[0].clone());
        let response = standby.client.call(1, request, TIMEOUT).await.unwrap();
        let topics = ProduceResponse::try_from(response).unwrap().responses;
        let codes = topics.iter().map(|topic| topic.partition_responses[0].error_code);
        assert_eq!(codes.collect::<Vec<_>>(), [0, ErrorCode::InvalidRequest.code()]);
        assert_eq!(values(source).await, [7]);
    });
}
