//! The replication throttles, as leader and as follower: a replica that is out of sync copies at
//! the rate, and nothing else waits. Time is virtual, so rates can be measured.

use std::time::Duration;

use actors::host::controller_client::{ForwardingInfo, forward};
use actors::runtime::entropy::Entropy;
use protocol::api::{Request, Response};
use protocol::batch::BatchBuilder;
use protocol::ids::{NodeId, TimestampMs};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::{IncrementalAlterConfigsRequest, ProduceRequest};
use raft::ResourceKind;
use tokio::time::sleep;

use crate::harness::clients::client::{Client, isr, partition_id};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{self, Crash, Simulation};

const PARTITIONS: i32 = 6;
/// Batches per partition, each with one record.
const BATCHES: i64 = 40;
const RECORD_BYTES: usize = 1_000;
/// Two batches per second.
const RATE: &str = "2140";
/// The node that has to catch up.
const LATE: NodeId = NodeId(3);

/// Virtual time in which a silent broker is fenced, and a restarted one copies what it may.
const SETTLED: Duration = Duration::from_secs(5);

async fn alter(client: &Client, kind: ResourceKind, name: &str, key: &str, value: Option<&str>) {
    let config = AlterableConfig {
        name: key.to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.map(str::to_owned),
    };
    let resources = vec![AlterConfigsResource {
        resource_type: kind.code(),
        resource_name: name.to_owned(),
        configs: vec![config],
    }];
    let request =
        Request::from(IncrementalAlterConfigsRequest { resources, validate_only: false });
    let node = client.any_node().await;
    let response = Box::pin(forward(&node.host, ForwardingInfo::default(), &request)).await;
    let Ok(Response::IncrementalAlterConfigs(done)) = response else { panic!("{key} is not set") };
    assert_eq!(done.responses[0].error_code, 0, "{done:?}");
    sleep(Duration::from_millis(100)).await;
}

/// Every write must be acknowledged by all in-sync replicas within 100 ms.
async fn write(client: &Client, topic: &str, batches: i64) {
    let batch =
        BatchBuilder::new().record(TimestampMs(-1), None, Some(&[7; RECORD_BYTES])).build();
    for index in 0..PARTITIONS {
        let leader = client.leader(topic, index).await.unwrap();
        let request =
            ProduceRequest::for_partition(topic, leader.id.topic_id, index, batch.clone(), 100);
        for _ in 0..batches {
            let response = client.call(leader.node, request.clone()).await;
            let Some(Response::Produce(response)) = response else { panic!("no response") };
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{topic}");
        }
    }
}

/// The batches of a topic that the late node has, and the partitions in which it is in sync.
fn progress(client: &Client, topic: &str) -> (i64, i32) {
    let node = client.node(LATE).unwrap();
    let ids = (0..PARTITIONS).map(|index| partition_id(&node, topic, index));
    ids.fold((0, 0), |(batches, in_sync), id| {
        let log = node.partitions.get(&id).unwrap().shared().view().unwrap();
        (batches + log.log_end().0, in_sync + i32::from(isr(&node, id).contains(&LATE)))
    })
}

/// `senders` is the number of brokers that each apply the rate.
async fn catch_up(simulation: &mut Simulation, side: &str, replicas: &str, senders: i64) {
    let random = Entropy::seeded(simulation.random.next_u64());
    let client = Client::new("admin", &simulation.running, random, &simulation.trace);
    let rate = format!("{side}.replication.throttled.rate");
    let list = format!("{side}.replication.throttled.replicas");
    client.create("slow", PARTITIONS, 3, &[(&list, replicas), ("retention.ms", "-1")]).await;
    client.create("fast", PARTITIONS, 3, &[("retention.ms", "-1")]).await;
    alter(&client, ResourceKind::Broker, "", &rate, Some("0")).await;
    sleep(SETTLED).await;
    write(&client, "slow", 1).await;
    assert_eq!(progress(&client, "slow"), (6, PARTITIONS), "in-sync replicas never wait");

    simulation.crash(&[LATE], Crash::Kill).await;
    sleep(SETTLED).await;
    write(&client, "slow", BATCHES - 1).await;
    write(&client, "fast", BATCHES).await;
    simulation.restart(LATE).await;
    sleep(SETTLED).await;
    let complete = (BATCHES * i64::from(PARTITIONS), PARTITIONS);
    assert_eq!(progress(&client, "fast"), complete, "a topic that is not listed");
    assert_eq!(progress(&client, "slow"), (6, 0), "the throttle survives a restart");

    alter(&client, ResourceKind::Broker, "", &rate, Some(RATE)).await;
    write(&client, "fast", 5).await;
    sleep(Duration::from_secs(30)).await;
    let copied = progress(&client, "slow").0 - 6;
    // A follower learns the size of a response only when it arrives: up to 2 batches a partition.
    let expected = 60 * senders;
    assert!((expected - 15..=expected + 20).contains(&copied), "{copied} batches in 30 s");

    alter(&client, ResourceKind::Broker, "", &rate, Some("1")).await;
    alter(&client, ResourceKind::Topic, "slow", &list, None).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(progress(&client, "slow"), complete, "without the throttle");
}

fn run(side: &str, replicas: &str, senders: i64, fetchers: &str) {
    simulation::in_virtual_time(1, tracing::Level::DEBUG, async |trace| {
        let settings = [
            ("replica.fetch.max.bytes", "2200"),
            ("auto.leader.rebalance.enable", "false"),
            ("num.replica.fetchers", fetchers),
        ];
        let mut simulation = Simulation::start(1, 3, &settings, trace).await;
        Box::pin(catch_up(&mut simulation, side, replicas, senders)).await;
        trace.end();
        simulation.end().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn leader_throttle_limits_only_listed_replicas_that_are_out_of_sync() {
    run("leader", "*", 2, "1");
}

#[test]
#[ignore = "long: a minute of virtual time, like the test of the leader"]
fn follower_throttle_limits_only_listed_replicas_that_are_out_of_sync() {
    run("follower", "0:3,1:3,2:3,3:3,4:3,5:3", 1, "1");
}

#[test]
#[ignore = "long: two minutes of virtual time"]
fn several_fetchers_share_the_throttled_rates() {
    run("leader", "*", 2, "3");
    run("follower", "*", 1, "3");
}

/// Replaces each node's disk as soon as the node before it is ready, as a rollout does.
async fn roll_onto_empty_disks(simulation: &mut Simulation) {
    let random = Entropy::seeded(simulation.random.next_u64());
    let client = Client::new("admin", &simulation.running, random, &simulation.trace);
    let settings = [("follower.replication.throttled.replicas", "*"), ("retention.ms", "-1")];
    client.create("slow", PARTITIONS, 3, &settings).await;
    client.wait_for_topic("slow", PARTITIONS).await;
    let rate = "follower.replication.throttled.rate";
    alter(&client, ResourceKind::Broker, "", rate, Some(RATE)).await;
    write(&client, "slow", 3).await;
    for node in simulation.nodes() {
        simulation.stop(node).await;
        simulation.replace_disk(node);
        simulation.restart(node).await;
        let give_up = tokio::time::Instant::now() + simulation::WAIT_TIMEOUT;
        while let Some(why) = client.node(node).unwrap().host.why_not_ready() {
            assert!(tokio::time::Instant::now() < give_up, "node {node} is {why}");
            sleep(Duration::from_millis(10)).await;
        }
    }
    assert_eq!(progress(&client, "slow"), (3 * i64::from(PARTITIONS), PARTITIONS));
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn rollout_onto_empty_disks_that_waits_for_readiness_loses_nothing() {
    for seed in seeds(1) {
        simulation::run(seed, 3, async |simulation| {
            Box::pin(roll_onto_empty_disks(simulation)).await
        });
    }
}
