//! Failover and failback. Leaders restart without writing: the epochs they add to their logs must
//! not look like records that the other cluster lacks. Topics fail back one by one, and each start
//! leaves all other topics alone. Once nothing moves, no leader epoch climbs.

use std::collections::BTreeMap;
use std::time::Duration;

use actors::host::peers::LinkMode;
use protocol::ids::{LeaderEpoch, NodeId, TopicIdPartition};

use crate::fixture::{Fixture, WAIT_TIMEOUT, eventually};
use crate::mirroring::commands::MIRROR;

const NODE: NodeId = NodeId(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_and_failback_survive_leader_restarts() {
    let settings = [("mirror.topic.num.partitions", "1")];
    let mut old = Fixture::start("old", 1, LinkMode::Local, &settings).await;
    old.create("t", 1, 1).await;
    let id = old.id("t", 0);
    for index in 0..10 {
        old.produce(id, &format!("before-{index}")).await;
    }
    let mut new = Fixture::start("new", 1, LinkMode::Local, &settings).await;
    new.create_mirror(&old.cluster.bootstrap()).await;
    new.start_mirroring("t").await;
    wait_until_equal(&old, &new, "t").await;

    old.cluster.crash_node(NODE).await;
    new.stop_mirroring("t").await;
    new.wait_for_mirror_state("t", 0, "STOPPED").await;
    new.produce(id, "after the failover").await;
    // Twice, so that a second epoch without records replaces the first.
    old.cluster.start_node(NODE).await.unwrap();
    let epoch = wait_for_noted_epoch(&old, id, LeaderEpoch(0)).await;
    old.cluster.crash_node(NODE).await;
    old.cluster.start_node(NODE).await.unwrap();
    wait_for_noted_epoch(&old, id, epoch).await;
    old.cluster.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
    old.reconnect().await;

    old.create_mirror(&new.cluster.bootstrap()).await;
    old.start_mirroring("t").await;
    wait_until_equal(&old, &new, "t").await;

    // An election at the new source, without a write. Then a new leader here compares the logs
    // again.
    let epoch = new.seen(id).leader_epoch;
    new.raise_leader_epoch(id, LeaderEpoch(epoch.0 + 1)).await;
    wait_for_noted_epoch(&new, id, epoch).await;
    old.cluster.crash_node(NODE).await;
    old.cluster.start_node(NODE).await.unwrap();
    old.cluster.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
    old.reconnect().await;
    new.produce(id, "after the election").await;
    wait_until_equal(&old, &new, "t").await;
    let row = old.wait_for_mirror_state("t", 0, "MIRRORING").await;
    assert_eq!((row.records_truncated, row.attempt, row.reason), (0, 0, None));
    old.cluster.stop().await;
    new.cluster.stop().await;
}

/// Nothing was missing on the standby, so what the old primary has by now is its own. The standby
/// still knows that after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_partition_fails_back_after_a_restart() {
    let settings = [("mirror.topic.num.partitions", "1")];
    let mut old = Fixture::start("old", 1, LinkMode::Local, &settings).await;
    let mut new = Fixture::start("new", 1, LinkMode::Local, &settings).await;
    old.create("t", 1, 1).await;
    let id = old.id("t", 0);
    new.create_mirror(&old.cluster.bootstrap()).await;
    new.start_mirroring("t").await;
    eventually("the source was found empty", async || {
        new.wait_for_mirror_state("t", 0, "MIRRORING").await.lag == 0
    })
    .await;
    new.stop_mirroring("t").await;
    new.wait_for_mirror_state("t", 0, "STOPPED").await;
    old.produce(id, "late").await;
    new.cluster.crash_node(NODE).await;
    new.cluster.start_node(NODE).await.unwrap();
    new.cluster.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
    new.reconnect().await;
    let row = new.wait_for_mirror_state("t", 0, "STOPPED").await;
    assert_eq!((row.source_offset, row.lag), (0, 0), "as of the stop");
    new.produce(id, "after the failover").await;

    old.create_mirror(&new.cluster.bootstrap()).await;
    old.start_mirroring("t").await;
    wait_until_equal(&old, &new, "t").await;
    assert_eq!(old.wait_for_mirror_state("t", 0, "MIRRORING").await.records_truncated, 1);
    old.cluster.stop().await;
    new.cluster.stop().await;
}

/// The topics that fail over and fail back, under mirrors of the same name.
const MOVED: [&str; 2] = ["first", "second"];

/// A topic of the new cluster, copied by another mirror of the old one.
const STEADY: &str = "steady";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: takes over five seconds"]
async fn a_start_of_one_topic_leaves_other_mirrors_alone() {
    let settings =
        [("mirror.topic.num.partitions", "2"), ("mirror.metadata.refresh.interval.ms", "1000")];
    let mut old = Fixture::start("old", 1, LinkMode::Local, &settings).await;
    let mut new = Fixture::start("new", 1, LinkMode::Local, &settings).await;
    new.create_mirror(&old.cluster.bootstrap()).await;
    old.create_mirror(&new.cluster.bootstrap()).await;
    old.create_mirror_named("other", &new.cluster.bootstrap()).await;
    new.create(STEADY, 1, 1).await;
    new.produce(new.id(STEADY, 0), "steady").await;
    old.start_mirroring_in("other", STEADY).await;
    wait_until_equal(&old, &new, STEADY).await;
    for topic in MOVED {
        old.create(topic, 1, 1).await;
        let id = old.id(topic, 0);
        old.produce(id, "before").await;
        new.start_mirroring(topic).await;
        wait_until_equal(&old, &new, topic).await;
        new.stop_mirroring(topic).await;
        new.wait_for_mirror_state(topic, 0, "STOPPED").await;
        new.produce(id, "after the failover").await;
        old.produce(id, "lost").await;
    }

    old.start_mirroring(MOVED[0]).await;
    wait_until_equal(&old, &new, MOVED[0]).await;
    let running = [MOVED[0], STEADY].map(|topic| truncations(&old, topic));
    let at_source = [MOVED[0], MOVED[1], STEADY].map(|topic| new.log(NODE, topic));
    old.start_mirroring(MOVED[1]).await;
    wait_until_equal(&old, &new, MOVED[1]).await;
    old.wait_for_syncs(2).await;
    assert_eq!([MOVED[0], STEADY].map(|topic| truncations(&old, topic)), running);
    assert_eq!([MOVED[0], MOVED[1], STEADY].map(|topic| new.log(NODE, topic)), at_source);

    assert_epochs_rest(&old, &new).await;
    for (mirror, topic) in [(MIRROR, MOVED[0]), (MIRROR, MOVED[1]), ("other", STEADY)] {
        old.stop_mirroring_in(mirror, topic).await;
        old.wait_for_mirror_state(topic, 0, "STOPPED").await;
    }
    assert_epochs_rest(&old, &new).await;
    old.cluster.stop().await;
    new.cluster.stop().await;
}

/// Asserts that no leader epoch changes while the mirrors sync with their sources a few times.
async fn assert_epochs_rest(old: &Fixture, new: &Fixture) {
    let epochs = || {
        let topics = [MOVED[0], MOVED[1], STEADY];
        [old, new].map(|cluster| topics.map(|t| cluster.seen(cluster.id(t, 0)).leader_epoch))
    };
    // A bump that was requested before comes first.
    tokio::join!(old.wait_for_syncs(1), new.wait_for_syncs(1));
    let before = epochs();
    tokio::join!(old.wait_for_syncs(2), new.wait_for_syncs(2));
    assert_eq!(epochs(), before);
}

/// A copy of the topic `t` that was failed over and written to, its leader, and a follower that is
/// neither the mirror's coordinator nor the controller, who must reach everyone.
async fn failed_over(source: &Fixture) -> (Fixture, NodeId, NodeId) {
    let settings = [
        ("mirror.topic.num.partitions", "1"),
        ("mirror.topic.replication.factor", "1"),
        ("mirror.metadata.refresh.interval.ms", "1000"),
        // A follower that is cut off stays in sync, and the leader waits for it.
        ("replica.lag.time.max.ms", "120000"),
        ("broker.session.timeout.ms", "120000"),
        ("replica.fetch.wait.max.ms", "20"),
    ];
    loop {
        let mut destination = Fixture::start("destination", 3, LinkMode::Local, &settings).await;
        destination.create_mirror(&source.cluster.bootstrap()).await;
        destination.start_mirroring("t").await;
        destination.wait_for_mirror_state("t", 0, "MIRRORING").await;
        let id = destination.id("t", 0);
        destination.wait_for_isr(id, &[1, 2, 3]).await;
        destination.stop_mirroring("t").await;
        destination.wait_for_mirror_state("t", 0, "STOPPED").await;
        destination.produce(id, "local").await;
        destination.wait_for_equal_segments(&[1, 2, 3].map(NodeId), "t", 0).await;
        let leader = destination.leader(id).await;
        let coordinator = destination.leader(destination.id("__mirror_state", 0)).await;
        let busy = [Some(leader), Some(coordinator), destination.any().host.quorum_leader()];
        match [1, 2, 3].map(NodeId).into_iter().find(|node| !busy.contains(&Some(*node))) {
            Some(follower) => return (destination, leader, follower),
            // The next cluster places its replicas differently.
            None => destination.cluster.stop().await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_added_during_a_truncation_are_mirrored() {
    let mut source = Fixture::start("source", 1, LinkMode::Local, &[]).await;
    source.create("t", 1, 1).await;
    source.produce(source.id("t", 0), "copied").await;
    let (mut destination, leader, follower) = failed_over(&source).await;
    let fetches = destination.cluster.handle().neighbours().faults(follower, leader);
    fetches.cut();
    // A fetch that was waiting at the leader still gets its response.
    tokio::time::sleep(Duration::from_millis(500)).await;
    destination.start_mirroring("t").await;
    destination.wait_for_mirror_state("t", 0, "PREPARING").await;
    source.grow("t", 3).await;
    destination.wait_for_syncs(2).await;
    destination.wait_for_mirror_state("t", 0, "PREPARING").await;
    fetches.mend();

    let mut written = BTreeMap::from([(0, BTreeMap::from([(0, "copied".to_owned())]))]);
    for partition in 0..3 {
        destination.wait_for_mirror_state("t", partition, "MIRRORING").await;
        let offset = source.produce(source.id("t", partition), "later").await;
        written.entry(partition).or_default().insert(offset, "later".to_owned());
    }
    destination.wait_for_copy("t", &written).await;
    destination.cluster.stop().await;
    source.cluster.stop().await;
}

fn truncations(cluster: &Fixture, topic: &str) -> u64 {
    let partition = cluster.node(NODE).partitions.get(&cluster.id(topic, 0)).unwrap();
    partition.shared().view().unwrap().truncations()
}

/// Waits until both logs hold the same bytes.
async fn wait_until_equal(one: &Fixture, other: &Fixture, topic: &str) {
    eventually("both clusters hold the same", async || {
        let copies = [one, other].map(|cluster| cluster.log(NODE, topic));
        !copies[0].is_empty() && copies[0] == copies[1]
    })
    .await;
}

/// Waits until the leader's epoch is above `before`, and its log has that epoch start at the log
/// end. Returns the epoch.
async fn wait_for_noted_epoch(
    cluster: &Fixture,
    id: TopicIdPartition,
    before: LeaderEpoch,
) -> LeaderEpoch {
    let mut epoch = before;
    eventually("the new epoch is in the log", async || {
        let partition = cluster.node(NODE).partitions.get(&id);
        let Some(view) = partition.and_then(|partition| partition.shared().view()) else {
            return false;
        };
        epoch = view.serving().leader_epoch;
        epoch > before && view.epoch_start(epoch) == Some(view.log_end())
    })
    .await;
    epoch
}
