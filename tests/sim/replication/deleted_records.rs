//! A replica returns after its leader has deleted all the offsets that it has.

use std::time::Duration;

use tokio::time::timeout;
use tracing::Level;

use crate::harness::check;
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::pair::start_site;
use crate::harness::mirroring::site::{Records, Site, TOPIC, records};
use crate::harness::simulation::{self, Crash};
use crate::harness::trace::Trace;

/// The old leader ends at offset 2, with a record that was never committed. The new leader starts
/// there, inside a batch, and has deleted the epochs that would show the divergence.
async fn return_inside_the_first_batch(site: &mut Site) {
    site.create_topic(TOPIC, 1).await;
    let mut producer = Producer::default();
    producer.write(site, 0, &[0]).await;
    let (old_leader, old_log) = site.leader(0).await;
    let mut followers = site.cluster.nodes();
    followers.retain(|node| *node != old_leader);

    site.cluster.crash(&followers, Crash::Kill).await;
    let uncommitted = timeout(Duration::from_millis(100), producer.write(site, 0, &[1])).await;
    assert!(uncommitted.is_err() && old_log.log_end().0 == 2);
    drop(old_log);
    site.cluster.crash(&[old_leader], Crash::Kill).await;

    for node in followers {
        site.cluster.restart(node).await;
    }
    assert_eq!(Producer::default().write(site, 0, &[2, 3, 4]).await, 1);
    site.delete_records(0, 2).await;

    site.cluster.heal().await;
    check::settle(&site.cluster, TOPIC, 0).await.unwrap();
    for (node, log) in site.replicas(0) {
        assert_eq!(records(&log), Records::from([(2, 3), (3, 4)]), "node {node}");
    }
}

#[test]
fn follower_that_ends_inside_the_leaders_first_batch_joins_the_isr() {
    simulation::in_virtual_time(1, Level::INFO, async |trace: &Trace| {
        let mut site = start_site(1, true, trace).await;
        Box::pin(return_inside_the_first_batch(&mut site)).await;

        trace.end();
        check::no_leader_was_reported(trace);
        site.cluster.end().await;
    });
}
