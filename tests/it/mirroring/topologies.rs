//! One topic copied to two clusters, and topics of two clusters copied to one: each copy fails
//! over without the others. The chain of three is in `life.rs`.

use actors::host::peers::LinkMode;
use protocol::batch;
use protocol::control::ControlRecord;
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;

use crate::fixture::{Fixture, eventually};

const NODE: NodeId = NodeId(1);

async fn start(names: [&str; 3]) -> Vec<Fixture> {
    let mut clusters = Vec::new();
    for name in names {
        let settings = [("mirror.topic.num.partitions", "2")];
        clusters.push(Fixture::start(name, 1, LinkMode::Local, &settings).await);
    }
    clusters
}

/// The sources that the producer resets in the log of `t-0` name, one for each stop.
fn stopped_sources(cluster: &Fixture) -> Vec<String> {
    let batches = batch::split(cluster.log(NODE, "t").into()).map(Result::unwrap);
    let controls = batches.filter(|batch| batch.header.is_control());
    controls
        .filter_map(|batch| match ControlRecord::of_batch(&batch).unwrap() {
            Some(ControlRecord::MirrorPidReset { source_cluster_id }) => Some(source_cluster_id),
            _ => None,
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_copies_fail_over_independently_and_one_then_mirrors_the_other() {
    let mut clusters = start(["source", "near", "far"]).await;
    let [source, near, far] = &clusters[..] else { unreachable!() };
    source.create("t", 1, 1).await;
    let id = source.id("t", 0);
    source.produce(id, "first").await;
    for copy in [near, far] {
        copy.create_mirror(&source.cluster.bootstrap()).await;
        copy.start_mirroring("t").await;
        copy.wait_for_values("t", &["first"]).await;
    }

    near.stop_mirroring("t").await;
    near.wait_for_mirror_state("t", 0, "STOPPED").await;
    near.produce(id, "near").await;
    source.produce(id, "second").await;
    far.wait_for_values("t", &["first", "second"]).await;
    far.wait_for_mirror_state("t", 0, "MIRRORING").await;
    far.stop_mirroring("t").await;
    far.wait_for_mirror_state("t", 0, "STOPPED").await;
    far.produce(id, "far").await;
    near.wait_for_values("t", &["first", "near"]).await;
    let sources = [source, near].map(Fixture::cluster_id);
    assert_eq!([stopped_sources(near), stopped_sources(far)], [&sources[..1], &sources[..1]]);

    // Records that `near` never had are discarded: one of the source, and one written here.
    far.create_mirror_named("from-near", &near.cluster.bootstrap()).await;
    far.start_mirroring_in("from-near", "t").await;
    far.wait_for_values("t", &["first", "near"]).await;
    assert_eq!(far.wait_for_mirror_state("t", 0, "MIRRORING").await.records_truncated, 2);
    assert_eq!(far.log(NODE, "t"), near.log(NODE, "t"));
    far.stop_mirroring_in("from-near", "t").await;
    far.wait_for_mirror_state("t", 0, "STOPPED").await;
    assert_eq!(stopped_sources(far), sources);
    for cluster in &mut clusters {
        cluster.cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_from_two_sources_fail_over_independently() {
    let mut clusters = start(["east", "west", "destination"]).await;
    let [east, west, destination] = &mut clusters[..] else { unreachable!() };
    for (mirror, source) in [("east", &*east), ("west", &*west)] {
        source.create(mirror, 1, 1).await;
        source.create("same-name", 1, 1).await;
        source.produce(source.id(mirror, 0), mirror).await;
        destination.create_mirror_named(mirror, &source.cluster.bootstrap()).await;
        destination.start_mirroring_in(mirror, mirror).await;
        destination.wait_for_values(mirror, &[mirror]).await;
    }
    destination.start_mirroring_in("east", "same-name").await;
    let refused = destination.start_as("west", "same-name", Default::default()).await;
    let why = refused.error_message.unwrap();
    assert!(refused.error_code == 103 && why.contains("so keep the topic"), "{why}");

    // One source is lost. The other's topic is copied all the same, also after a restart.
    east.cluster.crash_node(NODE).await;
    destination.stop_mirroring_in("east", "east").await;
    destination.wait_for_mirror_state("east", 0, "STOPPED").await;
    destination.produce(destination.id("east", 0), "local").await;
    destination.restart().await;
    west.produce(west.id("west", 0), "later").await;
    destination.wait_for_values("west", &["west", "later"]).await;
    destination.wait_for_values("east", &["east", "local"]).await;
    eventually("the west's topic is still read-only", async || {
        let written = destination.produce_to(NODE, destination.id("west", 0), "local", -1).await;
        written == Some(Err(ErrorCode::PolicyViolation))
    })
    .await;
    for cluster in &mut clusters {
        cluster.cluster.stop().await;
    }
}
