//! Tests of replicas whose topic is staged and swapped. No mirror runs, so a staging log has only
//! its seed: the first two of the live log's three records.

use std::path::Path;

use protocol::ids::{LeaderEpoch, MirrorIncarnation, Offset};
use raft::{MetadataRecord, MirrorHistory, PartitionChange, PartitionRecord};
use uuid::Uuid;

use super::*;
use crate::replicas::tests::acknowledged;
use crate::test_nodes::{DATA, TestNodes, at, eventually};

const STAGING_ID: TopicId = TopicId(Uuid::from_u128(u128::MAX));
const INCARNATION: MirrorIncarnation = MirrorIncarnation(2);
const END: Offset = Offset(2);

const WAYS_TO_LEARN: [fn(&mut TestNodes, &[MetadataRecord]); 2] =
    [TestNodes::agree, TestNodes::agree_by_snapshot];

async fn live_topic() -> (TestNodes, TopicIdPartition) {
    let mut nodes = TestNodes::start(2, "").await;
    let id = at(nodes.create("t", 1, &[1, 2]), 0);
    for offset in 0..3 {
        assert_eq!(acknowledged(&nodes, id).await, offset);
    }
    (nodes, id)
}

fn new_incarnation(topic_id: TopicId) -> MetadataRecord {
    MetadataRecord::MirrorTopicRemoved(raft::MirrorTopicRemoved {
        topic_id,
        log_incarnation: INCARNATION,
    })
}

fn stage(nodes: &TestNodes, live: TopicIdPartition) -> Vec<MetadataRecord> {
    let topic_id = STAGING_ID;
    let staging = raft::standby::records::Staging {
        live_id: live.topic_id,
        live_name: "t".into(),
        source_id: live.topic_id,
        run_id: 1,
        is_sealed: false,
        seal_number: 0,
        partitions: vec![raft::standby::records::StagingStart {
            divergence: END,
            first_offset: Offset::ZERO,
        }],
    };
    let mut records = vec![
        MetadataRecord::Topic(raft::TopicRecord { name: "t+2".into(), topic_id }),
        MetadataRecord::Staging(raft::standby::records::StagingRecord { topic_id, staging }),
        new_incarnation(topic_id),
    ];
    for record in nodes.node(1).host.image().to_records() {
        if let MetadataRecord::Partition(partition) = record {
            records.push(MetadataRecord::Partition(PartitionRecord { topic_id, ..partition }));
        }
    }
    records
}

async fn staged_topic() -> (TestNodes, TopicIdPartition) {
    let (mut nodes, id) = live_topic().await;
    nodes.agree(&stage(&nodes, id));
    for node in [1, 2] {
        nodes.wait_for(node, at(STAGING_ID, 0)).await;
    }
    (nodes, id)
}

fn drop_staging() -> MetadataRecord {
    MetadataRecord::RemoveTopic(raft::RemoveTopic { topic_id: STAGING_ID })
}

fn swap(TopicIdPartition { topic_id, partition }: TopicIdPartition) -> Vec<MetadataRecord> {
    let swap = raft::standby::records::Swap {
        staging_id: STAGING_ID,
        staging_name: "t+2".into(),
        first_incarnation: MirrorIncarnation::NONE,
        run_id: 1,
    };
    let history = MirrorHistory { verified_end: END, is_swapped: true, ..Default::default() };
    vec![
        drop_staging(),
        MetadataRecord::Swap(raft::standby::records::SwapRecord { topic_id, swap }),
        new_incarnation(topic_id),
        MetadataRecord::MirrorPartitionHistory(raft::MirrorPartitionHistory {
            topic_id,
            partition,
            history,
        }),
        MetadataRecord::PartitionChange(PartitionChange {
            min_leader_epoch: Some(LeaderEpoch(5)),
            ..PartitionChange::new(topic_id, partition)
        }),
    ]
}

async fn only_the_live_directory_is_left(nodes: &TestNodes) {
    eventually("no other directory is left", || {
        nodes.disks.values().all(|disk| {
            let entries = disk.list(Path::new(DATA)).unwrap();
            entries.iter().filter(|entry| entry.is_dir).map(|entry| &entry.name).eq(["t-0"])
        })
    })
    .await;
}

#[tokio::test]
async fn replicas_continue_their_staging_logs_after_a_swap() {
    for learn in WAYS_TO_LEARN {
        let (mut nodes, id) = staged_topic().await;
        let staging = nodes.node(1).partitions.get(&at(STAGING_ID, 0)).unwrap();
        let facts =
            staging.shared().inspect_log(&nodes.node(1).host, Some(END), Some(END)).await.unwrap();
        assert_eq!((facts.stable_end, facts.synced_end), (END, Some(END)));
        assert_eq!(facts.last_batch.unwrap().header.next_offset(), END);
        learn(&mut nodes, &swap(id));
        // The old log, whose actor still runs at this moment, would return offset 3.
        assert_eq!(acknowledged(&nodes, id).await, END.0);
        only_the_live_directory_is_left(&nodes).await;
    }
}

#[tokio::test]
async fn dropped_staging_logs_are_deleted_and_the_live_logs_go_on() {
    for learn in WAYS_TO_LEARN {
        let (mut nodes, id) = staged_topic().await;
        learn(&mut nodes, &[drop_staging()]);
        only_the_live_directory_is_left(&nodes).await;
        assert_eq!(acknowledged(&nodes, id).await, 3);
    }
}

#[tokio::test]
async fn replica_that_has_missed_the_staging_reports_a_loss_and_keeps_its_old_log() {
    let (mut nodes, id) = live_topic().await;
    nodes.agree_by_snapshot(&[stage(&nodes, id), swap(id)].concat());
    let host = &nodes.node(1).host;
    let incomplete = raft::ReplicaFault::code(Some(raft::ReplicaFault::Incomplete));
    eventually("the loss is reported", || {
        host.replica_reports.pending(&host.image()).iter().any(|report| report.fault == incomplete)
    })
    .await;
    let view = nodes.node(1).partitions.get(&id).and_then(|replica| replica.shared().view());
    assert!(view.is_none_or(|view| view.serving() == storage::Serving::OFFLINE));
    // The leader's may be the last copy. A follower can still get the records from a leader.
    old_log_is_set_aside(&nodes, 1).await;
    let follower = nodes.node(2);
    eventually("the follower has its new log", || {
        follower
            .partitions
            .get(&id)
            .is_some_and(|handle| handle.shared().incarnation == INCARNATION)
    })
    .await;
    let old = Path::new(DATA).join("t-0/before-swap-2/00000000000000000000.log");
    assert!(nodes.disks[&NodeId(2)].size(&old).unwrap() > 0);
}

/// Waits until a node has its old log as a stray.
async fn old_log_is_set_aside(nodes: &TestNodes, node: i32) {
    let disk = &nodes.disks[&NodeId(node)];
    eventually("the old log is a stray", || {
        disk.list(Path::new(DATA)).unwrap().iter().any(|entry| entry.name.ends_with("-stray"))
    })
    .await;
}

#[tokio::test]
async fn old_logs_become_strays_if_verified_records_were_truncated() {
    let (mut nodes, id) = staged_topic().await;
    let mut records = swap(id);
    for record in &mut records {
        if let MetadataRecord::MirrorPartitionHistory(record) = record {
            record.history.has_truncated_swap = true;
        }
    }
    nodes.agree_by_snapshot(&records);
    for node in [1, 2] {
        old_log_is_set_aside(&nodes, node).await;
    }
}
