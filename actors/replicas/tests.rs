//! Tests of partitions that start and end while the image changes, and of fetching between two
//! nodes.

use std::path::Path;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, Offset, TopicIdPartition};
use raft::{MetadataRecord, MirrorDesired, MirrorName, MirrorTopicState};
use storage::{Follows, ServingRole};

use crate::test_nodes::{DATA, TestNodes, WAIT_TIMEOUT, at, eventually, stored};

/// A fetch that is not interrupted waits at its leader for longer than any test does.
const LONG_WAITS: &str = "replica.fetch.wait.max.ms=60000\nreplica.lag.time.max.ms=60000\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_fetch_new_and_restarted_partitions_at_once_and_in_one_session() {
    let mut nodes = TestNodes::start(2, LONG_WAITS).await;
    for round in 0..10 {
        let id = at(nodes.create(&format!("t{round}"), 1, &[1, 2]), 0);
        assert_eq!(acknowledged(&nodes, id).await, 0);
        // One actor after the other: the leader's, then the follower's.
        for node in [1, 2] {
            let running = nodes.node(node).partitions.get(&id).unwrap();
            running.cell().kill();
            eventually("another actor runs", || {
                let now = nodes.node(node).partitions.get(&id);
                now.is_some_and(|now| now.cell().get_id() != running.cell().get_id())
            })
            .await;
            assert_eq!(acknowledged(&nodes, id).await, i64::from(node));
        }
    }
    assert!(nodes.node(1).fetch_sessions.len() <= 1, "a follower has at most one session");
}

/// Writes a record with acks=all as soon as the leader accepts it, and returns its offset.
pub(super) async fn acknowledged(nodes: &TestNodes, id: TopicIdPartition) -> i64 {
    for _ in 0..1_000 {
        match nodes.produce(1, id, -1, WAIT_TIMEOUT / 2).await {
            Ok(offset) => return offset,
            Err(ErrorCode::NotLeaderOrFollower) => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Err(code) => panic!("the follower does not fetch: {code:?}"),
        }
    }
    panic!("the leader does not lead");
}

/// What happens to a mirror partition when the source deletes more than was copied: the leader's
/// log begins again at the source's start, without a record and without an epoch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_starts_over_with_its_leader_before_there_is_another_record() {
    let mut nodes = TestNodes::start(2, "").await;
    let topic_id = nodes.create("t", 1, &[1, 2]);
    let id = at(topic_id, 0);
    assert_eq!(acknowledged(&nodes, id).await, 0);
    nodes.agree(&[MetadataRecord::MirrorTopicState(MirrorTopicState {
        topic_id,
        mirror: MirrorName::from("m"),
        desired: MirrorDesired::Active,
        adopted: true,
        incarnation: protocol::ids::MirrorIncarnation(1),
        log_incarnation: protocol::ids::MirrorIncarnation::NONE,
        keeps_local_records: false,
        is_drained: false,
        is_automatic: false,
    })]);
    let leader = nodes.node(1).partitions.get(&id).unwrap();
    let host = &nodes.node(1).host;
    let lease =
        leader.shared().request_lease(host, &host.image()).unwrap().receive().await.unwrap().0;
    let dir = nodes.node(1).host.log_dir().unwrap();
    stored(|reply| dir.reset(&lease, Offset(500), Follows::Source, reply)).await;
    leader.cell().kill();
    eventually("the follower's log begins and ends where the leader's does", || {
        let view = nodes.node(2).partitions.get(&id).and_then(|found| found.shared().view());
        view.is_some_and(|view| (view.log_start(), view.log_end()) == (Offset(500), Offset(500)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_deleted_while_it_starts_leaves_nothing_behind() {
    const PARTITIONS: i32 = 200;
    let mut nodes = TestNodes::start(1, "").await;
    for _ in 0..5 {
        let gone = nodes.create("t", PARTITIONS, &[1]);
        nodes.delete(gone);
    }
    let again = nodes.create("t", PARTITIONS, &[1]);
    for partition in 0..PARTITIONS {
        nodes.wait_for(1, at(again, partition)).await;
    }
    nodes.delete(again);
    let disk = &nodes.disks[&NodeId(1)];
    eventually("every directory is gone", || {
        let left = disk.list(Path::new(DATA)).unwrap();
        !left.iter().any(|entry| entry.name.starts_with("t-"))
    })
    .await;
    assert_eq!(nodes.node(1).partitions.all().len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_timeout_covers_only_the_wait_for_followers() {
    let mut nodes = TestNodes::start(1, LONG_WAITS).await;
    let alone = at(nodes.create("alone", 1, &[1]), 0);
    assert_eq!(acknowledged(&nodes, alone).await, 0);
    for offset in 1..20 {
        assert_eq!(nodes.produce(1, alone, -1, Duration::ZERO).await, Ok(offset));
    }
    let followed = at(nodes.create("followed", 1, &[1, 2]), 0);
    eventually("node 1 leads", || {
        let view = nodes.node(1).partitions.get(&followed).and_then(|found| found.shared().view());
        view.is_some_and(|view| view.serving().role == ServingRole::Leader)
    })
    .await;
    let timeout = Duration::from_millis(1);
    assert_eq!(nodes.produce(1, followed, -1, timeout).await, Err(ErrorCode::RequestTimedOut));
}

#[tokio::test]
async fn topic_that_reuses_a_deleted_id_starts_empty() {
    let mut nodes = TestNodes::start(1, "").await;
    let topic_id = nodes.create("secret", 1, &[1]);
    let id = at(topic_id, 0);
    assert_eq!(acknowledged(&nodes, id).await, 0);
    let mut records = vec![
        MetadataRecord::RemoveTopic(raft::RemoveTopic { topic_id }),
        MetadataRecord::Topic(raft::TopicRecord { name: "public".into(), topic_id }),
    ];
    let old = nodes.node(1).host.image().to_records().into_iter();
    records.extend(old.filter(|record| matches!(record, MetadataRecord::Partition(_))));
    nodes.agree(&records);
    eventually("the new topic runs", || {
        nodes
            .node(1)
            .partitions
            .get(&id)
            .is_some_and(|handle| handle.shared().topic.as_str() == "public")
    })
    .await;
    assert_eq!(acknowledged(&nodes, id).await, 0);
}
