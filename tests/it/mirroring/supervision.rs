//! The parts that run a mirror are killed at the destination: mirrors and their fetchers, their
//! supervisor, a whole node. Still, every record of the source arrives exactly once.

use std::collections::BTreeMap;

use actors::host::peers::LinkMode;
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;

use crate::fixture::{Fixture, OpenConnection, eventually, over_both_links};

over_both_links! {
    #[ignore = "slow: takes over five seconds"]
    killed_mirror_actors_resume_where_they_left_off,
}

const PARTITIONS: i32 = 3;

async fn killed_mirror_actors_resume_where_they_left_off(links: LinkMode) {
    let mut source = Fixture::start("source", 1, links, &[]).await;
    source.create("t", PARTITIONS, 1).await;
    let mut written = BTreeMap::new();
    write(&source, "first", &mut written).await;
    let settings = [("mirror.topic.num.partitions", "3")];
    let mut destination = Fixture::start("destination", 3, links, &settings).await;
    destination.create_mirror(&source.cluster.bootstrap()).await;
    destination.start_mirroring("t").await;
    destination.wait_for_replicas("t", 3).await;
    destination.wait_for_copy("t", &written).await;

    for victim in ["mirror/*", "mirrors"] {
        for id in [1, 2, 3].map(NodeId) {
            let mut connection = OpenConnection::open(destination.node(id)).await;
            let mut expected = destination.part_restarts(id);
            assert_eq!(destination.kill(id, victim).await, 1);
            write(&source, &format!("{victim}-{id}"), &mut written).await;
            destination.wait_for_copy("t", &written).await;
            assert!(connection.responds().await);
            expected.entry(victim.to_owned()).and_modify(|restarts| *restarts += 1);
            eventually("nothing else restarted", async || {
                destination.part_restarts(id) == expected
            })
            .await;
        }
    }
    for round in 1..=3 {
        let crashed = NodeId(round);
        destination.cluster.crash_node(crashed).await;
        write(&source, &format!("crashed-{round}"), &mut written).await;
        destination.wait_for_copy("t", &written).await;
        destination.cluster.start_node(crashed).await.unwrap();
        destination.reconnect().await;
        for partition in 0..PARTITIONS {
            destination.wait_for_isr(destination.id("t", partition), &[1, 2, 3]).await;
        }
    }
    let id = destination.id("t", 0);
    let mut refused = None;
    // Leaderships are still moving back to the restarted nodes.
    eventually("a leader that knows the state responds", async || {
        refused = destination.produce_to(destination.leader(id).await, id, "a client's", -1).await;
        refused != Some(Err(ErrorCode::NotLeaderOrFollower))
    })
    .await;
    assert_eq!(refused, Some(Err(ErrorCode::PolicyViolation)), "it is still read-only");
    destination.cluster.stop().await;
    source.cluster.stop().await;
}

type Written = BTreeMap<i32, BTreeMap<i64, String>>;

/// Writes to every partition of the source.
async fn write(source: &Fixture, name: &str, written: &mut Written) {
    for partition in 0..PARTITIONS {
        let id = source.id("t", partition);
        for index in 0..3 {
            let value = format!("{name}-{index}");
            let offset = source.produce(id, &value).await;
            written.entry(partition).or_default().insert(offset, value);
        }
    }
}
