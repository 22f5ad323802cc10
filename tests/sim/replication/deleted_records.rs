//! A replica returns after its leader has deleted all the offsets that it has.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use tokio::time::timeout;
use tracing::Level;

use crate::harness::check;
use crate::harness::clients::client::Client;
use crate::harness::clients::direct_transport::DirectTransport;
use crate::harness::clients::transactional_producer::{Output, TransactionalProducer};
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::pair::start_site;
use crate::harness::mirroring::site::{Records, Site, TOPIC, records, retry};
use crate::harness::simulation::{self, Crash};
use crate::harness::trace::Trace;

/// Kills the leader of a log with one record, after it has appended another that is never
/// committed. The other nodes go on without it.
async fn lose_leader_with_second_record(site: &mut Site, write: impl AsyncFnOnce(&Site)) {
    let (old_leader, old_log) = site.leader(0).await;
    let mut followers = site.cluster.nodes();
    followers.retain(|node| *node != old_leader);

    site.cluster.crash(&followers, Crash::Kill).await;
    let uncommitted = timeout(Duration::from_millis(100), write(site)).await;
    assert!(uncommitted.is_err() && old_log.log_end().0 == 2);
    drop(old_log);
    site.cluster.crash(&[old_leader], Crash::Kill).await;

    for node in followers {
        site.cluster.restart(node).await;
    }
}

/// The new leader starts at the old one's end, and has deleted the epochs that would show the
/// divergence.
async fn delete_and_return(site: &mut Site) {
    site.delete_records(0, 2).await;
    site.cluster.heal().await;
    check::settle(&site.cluster, TOPIC, 0).await.unwrap();
}

fn run(story: impl AsyncFn(&mut Site, &Trace)) {
    simulation::in_virtual_time(1, Level::INFO, async |trace: &Trace| {
        let mut site = start_site(1, true, trace).await;
        site.create_topic(TOPIC, 1).await;
        Box::pin(story(&mut site, trace)).await;

        trace.end();
        check::no_leader_was_reported(trace);
        site.cluster.end().await;
    });
}

#[test]
fn follower_that_ends_inside_the_leaders_first_batch_joins_the_isr() {
    run(async |site, _| {
        let mut producer = Producer::default();
        producer.write(site, 0, &[0]).await;
        lose_leader_with_second_record(site, async |site| {
            producer.write(site, 0, &[1]).await;
        })
        .await;
        assert_eq!(Producer::default().write(site, 0, &[2, 3, 4]).await, 1);

        delete_and_return(site).await;
        for (node, log) in site.replicas(0) {
            assert_eq!(records(&log), Records::from([(2, 3), (3, 4)]), "node {node}");
        }
    });
}

/// An open transaction would stop `read_committed` consumers once that follower leads.
#[test]
fn follower_that_has_missed_a_deleted_marker_keeps_no_open_transaction() {
    run(async |site, trace| {
        let client = Client::new("producer", &site.cluster.running, Entropy::seeded(1), trace);
        let transport = DirectTransport { client, name: "tx".to_owned(), has_own_epochs: true };
        let mut producer = Box::pin(TransactionalProducer::start(transport)).await;
        producer.send(&[Output::new(TOPIC, 0, 0)]).await.unwrap();
        lose_leader_with_second_record(site, async |_| {
            producer.send(&[Output::new(TOPIC, 0, 1)]).await.unwrap();
        })
        .await;
        retry("the marker of the timeout", async || {
            let (_, log) = site.leader(0).await;
            (log.last_stable_offset().0 == 2).then_some(()).ok_or("not yet".to_owned())
        })
        .await;

        delete_and_return(site).await;
        for (node, log) in site.replicas(0) {
            assert_eq!(log.open_transactions().len(), 0, "node {node}");
        }
    });
}
