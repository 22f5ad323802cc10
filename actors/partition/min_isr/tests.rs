//! Tests of leaders whose ISR is smaller than `min.insync.replicas`. Node 2 never fetches.

use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, NodeId};
use raft::{
    ConfigRecord, MetadataRecord, MirrorPartitionStopped, MirrorStop, PartitionChange,
    ResourceKind,
};

use super::*;
use crate::test_nodes::{TestNodes, WAIT_TIMEOUT, at, eventually};

/// A partition on `replicas`, of which only node 1 is in sync although two are required.
async fn alone_in_sync(topic: &str, replicas: &[i32]) -> (TestNodes, TopicIdPartition) {
    let mut nodes = TestNodes::start(1, "min.insync.replicas=2").await;
    let id = at(nodes.create(topic, 1, replicas), 0);
    let mut change = PartitionChange::new(id.topic_id, id.partition);
    change.isr = Some(vec![NodeId(1)]);
    nodes.agree(&[MetadataRecord::PartitionChange(change)]);
    nodes.wait_for(1, id).await;
    (nodes, id)
}

fn high_watermark(nodes: &TestNodes, id: TopicIdPartition) -> i64 {
    nodes.node(1).partitions.get(&id).unwrap().shared().view().unwrap().high_watermark().0
}

async fn write_three_with_acks_1(nodes: &TestNodes, id: TopicIdPartition) {
    for offset in 0..3 {
        assert_eq!(nodes.produce(1, id, 1, WAIT_TIMEOUT).await, Ok(offset));
    }
}

#[tokio::test]
async fn minimum_is_capped_by_the_number_of_replicas() {
    let (nodes, id) = alone_in_sync("t", &[1]).await;
    assert_eq!(nodes.produce(1, id, -1, WAIT_TIMEOUT).await, Ok(0));
}

#[tokio::test]
async fn mirror_states_need_one_replica_but_group_offsets_follow_the_setting() {
    for (topic, is_under) in [(raft::MIRROR_STATE, false), (raft::CONSUMER_OFFSETS, true)] {
        let (nodes, id) = alone_in_sync(topic, &[1, 2]).await;
        let host = &nodes.node(1).host;
        assert_eq!(is_under_min_isr(host, &host.image(), id), is_under, "{topic}");
    }
}

#[tokio::test]
async fn high_watermark_stands_still_until_the_minimum_is_lowered() {
    let (mut nodes, id) = alone_in_sync("t", &[1, 2]).await;
    write_three_with_acks_1(&nodes, id).await;
    assert_eq!(nodes.produce(1, id, -1, WAIT_TIMEOUT).await, Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(high_watermark(&nodes, id), 0);
    nodes.agree(&[MetadataRecord::Config(ConfigRecord {
        resource: ResourceKind::Topic,
        name: "t".to_owned(),
        key: "min.insync.replicas".to_owned(),
        value: Some("1".to_owned()),
    })]);
    eventually("the records are committed", || high_watermark(&nodes, id) == 3).await;
}

#[tokio::test]
async fn high_watermark_advances_to_the_end_of_a_failover_and_no_further() {
    let (mut nodes, id) = alone_in_sync("t", &[1, 2]).await;
    write_three_with_acks_1(&nodes, id).await;
    let stop = MirrorStop {
        leader_epoch: LeaderEpoch(0),
        last_mirror_epoch: LeaderEpoch(0),
        last_mirrored_offset: Offset(0),
        source_end: Offset(1),
        log_start: Offset::ZERO,
        log_end: Offset(2),
        ..MirrorStop::never_mirrored(&"m".into())
    };
    let stopped = MirrorPartitionStopped { topic_id: id.topic_id, partition: id.partition, stop };
    nodes.agree(&[MetadataRecord::MirrorPartitionStopped(stopped)]);
    eventually("the high watermark moves", || high_watermark(&nodes, id) > 0).await;
    assert_eq!(high_watermark(&nodes, id), 2);
}
