//! Three nodes replicate each other: acknowledged records outlive their leader, a node that
//! returns rejoins, and records that were never committed disappear from every log.

use std::collections::BTreeSet;

use actors::host::peers::LinkMode;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicIdPartition};

use crate::fixture::{Fixture, eventually, over_both_links, over_local_links};

over_both_links! {
    #[ignore = "slow: takes over five seconds"]
    a_leader_crashes_and_nothing_acknowledged_is_lost,
    #[ignore = "slow: takes over five seconds"]
    a_diverged_leader_truncates_and_all_logs_become_equal,
    a_node_copies_from_each_leader_with_one_fetcher,
    in_sync_followers_need_no_fetch_also_after_a_cut,
}

over_local_links! {
    crashed_leader_truncates_its_unreplicated_records_on_return,
    too_few_in_sync_replicas_refuse_writes_until_one_is_back,
}

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Three nodes with one partition, with all replicas in sync.
async fn in_sync(
    name: &str,
    links: LinkMode,
    settings: &[(&str, &str)],
) -> (Fixture, TopicIdPartition) {
    let fixture = Fixture::start(name, 3, links, settings).await;
    fixture.create("t", 1, 3).await;
    let id = fixture.id("t", 0);
    fixture.wait_for_isr(id, &[1, 2, 3]).await;
    (fixture, id)
}

/// Reads all records, and checks that the acknowledged ones are among them. A new leader shows the
/// last ones once its followers have fetched.
async fn read_all_of(
    fixture: &Fixture,
    id: TopicIdPartition,
    acknowledged: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut read = BTreeSet::new();
    eventually("no acknowledged record is lost", async || {
        read = fixture.read(id).await.into_values().collect();
        acknowledged.is_subset(&read)
    })
    .await;
    read
}

async fn a_leader_crashes_and_nothing_acknowledged_is_lost(links: LinkMode) {
    let (mut fixture, id) = in_sync("crash", links, &[]).await;
    let mut acknowledged = BTreeSet::new();
    for round in 0..3 {
        write(&fixture, id, &format!("before-{round}"), 10, &mut acknowledged).await;
        let crashed = fixture.leader(id).await;
        fixture.cluster.crash_node(crashed).await;
        write(&fixture, id, &format!("without-{round}"), 10, &mut acknowledged).await;
        let leader = fixture.leader(id).await;
        assert_ne!(leader, crashed, "another node leads");
        read_all_of(&fixture, id, &acknowledged).await;
        fixture.cluster.start_node(crashed).await.unwrap();
        fixture.wait_for_isr(id, &[1, 2, 3]).await;
        fixture.reconnect().await;
    }
    read_all_of(&fixture, id, &acknowledged).await;
    fixture.wait_for_equal_segments(&NODES, "t", 0).await;
    fixture.cluster.stop().await;
}

async fn a_diverged_leader_truncates_and_all_logs_become_equal(links: LinkMode) {
    let (mut fixture, id) = in_sync("diverged", links, &[]).await;
    let mut acknowledged = BTreeSet::new();
    write(&fixture, id, "common", 5, &mut acknowledged).await;

    let old = fixture.leader(id).await;
    let others: Vec<NodeId> = NODES.into_iter().filter(|node| *node != old).collect();
    cut(&fixture, old, &others, true);
    for index in 0..7 {
        let written = fixture.produce_to(old, id, &format!("lost-{index}"), 1).await;
        assert_eq!(written, Some(Ok(5 + index)), "the old leader has not noticed");
    }
    // While cut off, it can neither commit nor shrink its ISR.
    let alone = fixture.produce_to(old, id, "lost-7", -1).await;
    assert!(!matches!(alone, Some(Ok(_))), "{alone:?}");

    let witness = others[0];
    eventually("another node leads", async || {
        fixture.seen_by(witness, id).leader.is_some_and(|leader| leader != old)
    })
    .await;
    let leader = fixture.seen_by(witness, id).leader.unwrap();
    for index in 0..4 {
        let value = format!("after-{index}");
        eventually("the new leader writes", async || {
            matches!(fixture.produce_to(leader, id, &value, -1).await, Some(Ok(_)))
        })
        .await;
        acknowledged.insert(value);
    }
    cut(&fixture, old, &others, false);
    fixture.wait_for_isr(id, &[1, 2, 3]).await;
    write(&fixture, id, "mended", 3, &mut acknowledged).await;
    fixture.wait_for_equal_segments(&NODES, "t", 0).await;
    let read = read_all_of(&fixture, id, &acknowledged).await;
    assert!(!read.iter().any(|value| value.starts_with("lost")), "{read:?}");
    fixture.cluster.stop().await;
}

async fn crashed_leader_truncates_its_unreplicated_records_on_return(links: LinkMode) {
    let (mut fixture, id) = in_sync("own", links, &[]).await;
    let mut acknowledged = BTreeSet::new();
    write(&fixture, id, "common", 5, &mut acknowledged).await;

    let old = fixture.leader(id).await;
    let others: Vec<NodeId> = NODES.into_iter().filter(|node| *node != old).collect();
    cut(&fixture, old, &others, true);
    for index in 0..3 {
        let written = fixture.produce_to(old, id, &format!("lost-{index}"), 1).await;
        assert_eq!(written, Some(Ok(5 + index)));
    }
    fixture.cluster.crash_node(old).await;
    cut(&fixture, old, &others, false);
    write(&fixture, id, "after", 5, &mut acknowledged).await;
    fixture.cluster.start_node(old).await.unwrap();
    fixture.wait_for_isr(id, &[1, 2, 3]).await;
    fixture.reconnect().await;
    fixture.wait_for_equal_segments(&NODES, "t", 0).await;
    let read = read_all_of(&fixture, id, &acknowledged).await;
    assert!(!read.iter().any(|value| value.starts_with("lost")), "{read:?}");
    fixture.cluster.stop().await;
}

async fn too_few_in_sync_replicas_refuse_writes_until_one_is_back(links: LinkMode) {
    let settings = [("min.insync.replicas", "3")];
    let (mut fixture, id) = in_sync("min-isr", links, &settings).await;
    fixture.produce(id, "three").await;
    let leader = fixture.leader(id).await;
    let follower = NODES.into_iter().find(|node| *node != leader).unwrap();
    fixture.cluster.crash_node(follower).await;
    let left: Vec<i32> =
        NODES.into_iter().filter(|node| *node != follower).map(|node| node.0).collect();
    fixture.wait_for_isr(id, &left).await;
    // While the image is ahead of the leader, the leader appends the record and cannot commit it.
    eventually("the leader refuses writes", async || {
        let result = fixture.produce_to(leader, id, "two", -1).await;
        assert!(matches!(result, Some(Err(_))), "{result:?}");
        result == Some(Err(ErrorCode::NotEnoughReplicas))
    })
    .await;
    fixture.cluster.start_node(follower).await.unwrap();
    fixture.wait_for_isr(id, &[1, 2, 3]).await;
    fixture.produce(id, "three again").await;
    let mut read: Vec<String> = fixture.read(id).await.into_values().collect();
    read.retain(|value| value != "two");
    assert_eq!(read, ["three", "three again"]);
    fixture.cluster.stop().await;
}

async fn a_node_copies_from_each_leader_with_one_fetcher(links: LinkMode) {
    // Waiting fetches must not delay new partitions: these end the wait.
    let settings = [("replica.fetch.wait.max.ms", "20000"), ("replica.lag.time.max.ms", "20000")];
    let mut fixture = Fixture::start("fetchers", 3, links, &settings).await;
    for round in 0..5 {
        let name = format!("new-{round}");
        fixture.create(&name, 3, 3).await;
        for partition in 0..3 {
            let id = fixture.id(&name, partition);
            let result = fixture.produce_to(fixture.leader(id).await, id, "a record", -1).await;
            assert_eq!(result, Some(Ok(0)), "{name}-{partition}");
        }
    }
    for node in fixture.cluster.brokers().values() {
        assert!(node.fetch_sessions.len() <= 2, "one session for each other node");
    }
    // Many partitions of a leader are created in one change.
    fixture.create("t", 12, 3).await;
    for partition in 0..12 {
        fixture.wait_for_isr(fixture.id("t", partition), &[1, 2, 3]).await;
    }
    for id in NODES {
        assert_eq!(fixture.kill(id, "partition/*").await, 5 * 3 + 12, "on node {id}");
        assert_eq!(fixture.kill(id, "replica-fetcher/*").await, 2, "on node {id}");
    }
    fixture.cluster.stop().await;
}

/// Writes records with distinct values, and adds them to the acknowledged ones.
async fn write(
    fixture: &Fixture,
    id: TopicIdPartition,
    name: &str,
    count: usize,
    acknowledged: &mut BTreeSet<String>,
) {
    for index in 0..count {
        let value = format!("{name}-{index}");
        fixture.produce(id, &value).await;
        acknowledged.insert(value);
    }
}

async fn in_sync_followers_need_no_fetch_also_after_a_cut(links: LinkMode) {
    let (mut fixture, id) = in_sync("stream", links, &[]).await;
    let mut acknowledged = BTreeSet::new();
    for round in 0..2 {
        eventually("a write is replicated while no node has a fetch session", async || {
            let name = format!("{round}-{}", acknowledged.len());
            write(&fixture, id, &name, 1, &mut acknowledged).await;
            let nodes = NODES.map(|node| fixture.node(node));
            let isr = nodes[0].host.image().topics.partition(id).unwrap().isr.len();
            isr == 3 && nodes.iter().all(|node| node.fetch_sessions.is_empty())
        })
        .await;
        cut(&fixture, NODES[2], &NODES[..2], true);
        cut(&fixture, NODES[2], &NODES[..2], false);
    }
    read_all_of(&fixture, id, &acknowledged).await;
    fixture.cluster.stop().await;
}

/// Cuts a node off from others, or heals the links.
fn cut(fixture: &Fixture, one: NodeId, others: &[NodeId], cut: bool) {
    let neighbours = fixture.cluster.handle().neighbours();
    for other in others {
        for faults in [neighbours.faults(one, *other), neighbours.faults(*other, one)] {
            if cut {
                faults.cut();
            } else {
                faults.mend();
            }
        }
    }
}

/// Below `min.insync.replicas` the high watermark stands still, and says nothing about lag.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_joins_a_small_isr_only_with_the_writes_above_the_high_watermark() {
    let settings = [
        ("min.insync.replicas", "2"),
        ("replica.fetch.max.bytes", "1"),
        ("replica.lag.time.max.ms", "300000"),
    ];
    let mut fixture = Fixture::start("behind", 2, LinkMode::Local, &settings).await;
    fixture.create("t", 1, 2).await;
    let id = fixture.id("t", 0);
    let leader = NodeId(1);
    let follower = NodeId(2);
    fixture.cluster.crash_node(follower).await;
    fixture.wait_for_isr(id, &[1]).await;
    for _ in 0..40 {
        let write = async || fixture.produce_to(leader, id, "alone", 1).await;
        eventually("it is written", async || matches!(write().await, Some(Ok(_)))).await;
    }
    let delay = std::time::Duration::from_millis(30);
    fixture.cluster.handle().neighbours().faults(follower, leader).delay(delay, delay);
    fixture.cluster.start_node(follower).await.unwrap();
    fixture.wait_for_isr(id, &[1, 2]).await;
    assert_eq!(fixture.log(follower, "t").len(), fixture.log(leader, "t").len());
    fixture.cluster.stop().await;
}
