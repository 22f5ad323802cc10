//! Failovers and failbacks send few requests, and what they leave out makes them no less safe.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::topic::{Isolation, Topic};
use net::{Client, ClientOptions};
use protocol::api::{ApiKey, Request};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use tokio::time::sleep;

use super::remedies::desk::{self, Desk, Setup};
use crate::harness::faults::holds::Message;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::network::{Route, address_of};
use crate::harness::simulation::WAIT_TIMEOUT;

const WIDE_TOPIC: &str = "wide";
const PARTITIONS: u8 = 120;

/// Runs `work`, and counts the requests of each of these APIs, to either cluster.
async fn count<const N: usize>(desk: &Desk, keys: [ApiKey; N], work: impl Future) -> [usize; N] {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&seen);
    let _observer = desk.tool.faults.holds.add(move |message| {
        if let Message::Request(request) = message {
            log.lock().unwrap().push(request.api_key());
        }
        false
    });
    Box::pin(work).await;
    keys.map(|key| seen.lock().unwrap().iter().filter(|seen_key| **seen_key == key).count())
}

/// How often a dry run of a failover polls for a sign of life. With `--force`, it never does.
async fn polls(desk: &Desk) -> usize {
    let key = [ApiKey::DescribeMirrorDetails];
    let [all] = count(desk, key, desk.standby("failover --dry-run")).await;
    let [others] = count(desk, key, desk.standby("failover --dry-run --force")).await;
    all - others
}

async fn write_everywhere(site: &Site, value: u64) {
    for index in 0..PARTITIONS {
        let id = TopicPartition::new(WIDE_TOPIC, index.into());
        site.write(&id, BatchBuilder::new(), &[value]).await.unwrap();
    }
}

#[test]
fn failover_does_not_wait_for_a_kafka_that_refuses_connections() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("").await;
        desk.pair.standby.cluster.to_source.cut();
        sleep(Duration::from_millis(600)).await;
        assert_eq!(polls(desk).await, 0);
        desk.confirm("failover").await;
    });
}

#[test]
fn failover_is_refused_while_kafka_refuses_only_new_connections() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("").await;
        desk.pair.standby.cluster.to_source.refuse_new_connections();
        // The check of the source loses its connection, but the fetches keep theirs.
        let check = desk.tool.faults.holds.add(|message| {
            matches!(message, Message::Request(Request::Metadata(it)) if it.topics.is_none())
        });
        let (output, ()) = tokio::join!(desk.standby("failover --yes"), async {
            check.reached().await;
            check.lose();
        });
        assert_eq!(output.reason(), "kafka-still-works", "{}", output.text);
    });
}

#[test]
fn one_listening_broker_outside_the_bootstrap_list_disproves_a_refusal() {
    desk::run(Setup::ThreeNodes, async |desk| {
        let route = Arc::new(Route::default());
        route.lead_to(&desk.pair.standby.cluster.running, Duration::ZERO);
        let options = ClientOptions::new(vec![address_of(1)], "test", 1);
        let client =
            Client::new(ClientOptions { connector: Arc::<Route>::clone(&route), ..options });
        while client.refresh(WAIT_TIMEOUT).await.unwrap().brokers.len() < 3 {
            sleep(Duration::from_millis(100)).await;
        }
        for node in 1..=3 {
            assert!(!client.is_refused_everywhere().await);
            route.cut_node(node);
        }
        assert!(client.is_refused_everywhere().await);
    });
}

#[test]
fn merged_queries_each_get_their_own_result() {
    desk::run(Setup::Plain, async |desk| {
        desk::write(&desk.pair.source, TOPIC, 101).await;
        let names = [TOPIC, desk::OTHER_TOPIC].map(str::to_owned);
        let topics = Topic::open_all(desk.tool.source().client(), &names).await;
        let [long, short] = [0, 1].map(|at| topics[at].as_ref().unwrap());
        let queries = async {
            let all = Isolation::Uncommitted;
            let offsets = tokio::try_join!(short.end(0, all), long.start(0), long.end(0, all));
            assert_eq!(offsets.unwrap(), (1, 0, 2));
            let ends = tokio::try_join!(
                long.epoch_end(0, 0),
                long.epoch_end(0, 9),
                short.epoch_end(0, 0)
            );
            assert_eq!(ends.unwrap(), (Some((0, 2)), None, Some((0, 1))));
        };
        let keys = [ApiKey::ListOffsets, ApiKey::OffsetForLeaderEpoch];
        assert_eq!(count(desk, keys, queries).await, [2, 2]);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_queries_the_offsets_of_all_partitions_together() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        let standby = &desk.pair.standby;
        kafka.create_topic(WIDE_TOPIC, PARTITIONS.into()).await;
        write_everywhere(kafka, 1).await;
        desk.create("").await;
        desk.confirm("failover --force").await;
        write_everywhere(standby, 2).await;
        let keys = [ApiKey::ListOffsets, ApiKey::OffsetForLeaderEpoch];
        let counts = count(desk, keys, desk.confirm("failback --quiet-period 1s")).await;
        // Each partition needs about twenty of these queries.
        assert!(counts.iter().sum::<usize>() < 2 * usize::from(PARTITIONS), "{counts:?}");
        for index in 0..PARTITIONS {
            let records = kafka.visible_records(&TopicPartition::new(WIDE_TOPIC, index.into()));
            assert_eq!(records.into_values().collect::<Vec<_>>(), [1, 2]);
        }
    });
}
