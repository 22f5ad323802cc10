//! What `standby status` and `standby failover` say while a part of either cluster is down.

use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::THREE_STANDBY_NODES;
use super::round_trip::{Access, RoundTrip, TripStep};
use crate::harness::clients::client::Client;
use crate::harness::faults::kill_plan::Kills;
use crate::harness::mirroring::laptop::Laptop;
use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{TOPIC, retry};
use crate::harness::simulation::Crash;

/// A seed that gives Kafka three nodes, and the standby one.
const THREE_KAFKA_NODES: u64 = 7;

/// Runs a story once the standby is READY. It mirrors two topics of one partition.
fn with_standby(seed: u64, story: impl AsyncFnOnce(&mut Pair, &Arc<Laptop>)) {
    pair::run_without_mirror(seed, async |pair| {
        let laptop = {
            let mut trip = Box::pin(RoundTrip::begin(pair, Access::Direct)).await;
            Box::pin(trip.take(TripStep::Create, Kills::Never)).await;
            Arc::clone(trip.last_laptop())
        };
        Box::pin(story(pair, &laptop)).await;
    });
}

async fn run(laptop: &Arc<Laptop>, command: &str) -> Value {
    Box::pin(laptop.run(command)).await
}

/// Waits until the status has the finding `code` and the `verdict`. Returns the finding's fields.
async fn reach(laptop: &Arc<Laptop>, verdict: &str, code: &str) -> Value {
    retry(code, async || {
        let status = run(laptop, "status --timeout 0s").await;
        let mut findings = status["check"]["findings"].as_array().into_iter().flatten();
        let found =
            findings.find(|finding| finding["code"] == code && status["verdict"] == verdict);
        found.map(|finding| finding["fields"].clone()).ok_or_else(|| status.to_string())
    })
    .await
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn kafka_is_unavailable_below_its_minimum_isr_but_not_during_an_election() {
    with_standby(THREE_KAFKA_NODES, async |pair, laptop| {
        let (leader, _) = pair.source.leader(0).await;
        pair.source.cluster.crash(&[leader], Crash::Kill).await;
        for _ in 0..20 {
            assert_ne!(run(laptop, "status --timeout 0s").await["verdict"], "kafka-unavailable");
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(run(laptop, "failover --yes").await["errors"][0]["code"], "kafka-still-works");

        pair.source.set(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "3").await;
        let outage = reach(laptop, "kafka-unavailable", "partitions-unavailable").await;
        assert_eq!(outage["causes"]["items"][0]["code"], "source-replicas-missing");
        assert!(laptop.has_shown(&format!("down or out of sync: {})", leader.0)));
        assert!(laptop.has_shown("cannot take writes in 1 of its 2 mirrored partitions"));
        assert!(laptop.has_shown("A failover would work now."));
        assert_eq!(run(laptop, "failover --dry-run").await["workingPartitions"], 1);
        let refused = run(laptop, "switchover --yes").await;
        assert_eq!(refused["errors"][0]["code"], "switchover-needs-kafka");

        pair.source.cluster.restart(leader).await;
        reach(laptop, "ready", "caught-up").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn one_partition_without_a_leader_is_not_reported_as_a_dead_kafka() {
    with_standby(THREE_KAFKA_NODES, async |pair, laptop| {
        let kafka = &pair.source.cluster;
        let admin = Client::new("admin", &kafka.running, Entropy::seeded(0), &kafka.trace);
        admin.create("unreplicated", 3, 1, &[]).await;
        sleep(Duration::from_secs(5)).await;
        reach(laptop, "ready", "caught-up").await;
        pair.source.cluster.crash(&[NodeId(3)], Crash::Kill).await;
        let outage = reach(laptop, "kafka-unavailable", "partitions-unavailable").await;
        assert_eq!([&outage["count"], &outage["total"]], [1, 5]);
        assert!(
            laptop.has_shown("No leader has been elected") && laptop.has_shown(": unreplicated")
        );
        assert!(laptop.has_shown("(brokers that are down or out of sync: 3)"));
        assert!(!laptop.has_shown("Kafka is down"));

        pair.standby.cluster.to_source.cut();
        reach(laptop, "kafka-unavailable", "source-down").await;
        assert!(laptop.has_shown("Kafka is down"));
    });
}

#[test]
fn failover_needs_no_force_while_the_controllers_of_kafka_are_silent() {
    with_standby(THREE_KAFKA_NODES, async |pair, laptop| {
        for node in pair.source.cluster.nodes() {
            pair.source.cluster.isolate(node);
        }
        reach(laptop, "ready", "source-controllers-silent").await;
        assert_eq!(run(laptop, "failover --yes").await["verdict"], "failed-over");
        assert!(laptop.has_shown("but its brokers still take writes"));
    });
}

#[test]
fn standby_whose_metadata_disks_are_full_reports_its_lost_quorum() {
    with_standby(THREE_STANDBY_NODES, async |pair, laptop| {
        let standby = &pair.standby.cluster;
        standby.to_source.cut();
        for node in [NodeId(2), NodeId(3)] {
            standby.store(node).set_full(true);
        }
        for node in standby.running.lock().unwrap().values() {
            drop(node.host.consensus().unwrap().propose(Vec::new()));
        }

        assert_eq!(reach(laptop, "not-ready", "quorum-lost").await["needed"], 1);
        let failed = run(laptop, "failover --yes").await;
        assert_eq!(failed["errors"][0]["code"], "failover-lacks-quorum", "{failed}");
        assert!(laptop.has_shown("cannot write metadata"));

        for node in [NodeId(2), NodeId(3)] {
            standby.store(node).set_full(false);
        }
        reach(laptop, "kafka-unavailable", "source-down").await;
        assert_eq!(run(laptop, "failover --yes").await["verdict"], "failed-over");
    });
}

#[test]
fn standby_without_its_quorum_names_the_missing_nodes_instead_of_waiting() {
    with_standby(THREE_STANDBY_NODES, async |pair, laptop| {
        pair.standby.cluster.to_source.cut();
        pair.standby.cluster.crash(&[NodeId(2), NodeId(3)], Crash::Kill).await;
        let began = Instant::now();
        let failed = run(laptop, "failover --yes").await;
        assert_eq!(failed["errors"][0]["code"], "failover-lacks-quorum", "{failed}");
        assert!(began.elapsed() < Duration::from_secs(15), "{:?} simulated", began.elapsed());
        assert!(laptop.has_shown("nodes 2, 3 do not respond"));
        assert_eq!(reach(laptop, "not-ready", "quorum-lost").await["needed"], 1);

        pair.standby.cluster.restart(NodeId(2)).await;
        reach(laptop, "kafka-unavailable", "source-down").await;
        assert_eq!(run(laptop, "failover --yes").await["verdict"], "failed-over");
    });
}
