//! Causes the findings of a status that are not about permissions.

use std::time::Duration;

use client::admin::topics::new_topic;
use mirror::MirroringState::{Failed, Paused, Stopped};
use protocol::ids::NodeId;
use protocol::messages::JoinGroupRequest;
use protocol::messages::create_topics_request::CreatableReplicaAssignment;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use standby::requests::binding;
use tokio::time::sleep;

use super::desk::{self, Desk, MIRROR, OTHER_TOPIC, Setup, write};
use super::permissions::allow_copying;
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::operator::{MIRROR_RESOURCE, TOPIC_RESOURCE};
use crate::harness::mirroring::site::TOPIC;
use crate::harness::simulation::{Crash, Snapshot};

pub const FIRST_NODE: NodeId = NodeId(1);

const QUOTA: &str = "kafka-configs --alter --user shop --add-config producer_byte_rate";

pub async fn exhaust_retries(desk: &mut Desk) {
    desk.create("").await;
    desk.tool.faults.corrupt_fetches(true);
    desk.pair.write(1).await;
    desk.wait_for_state(TOPIC, Failed).await;
    desk.tool.faults.corrupt_fetches(false);
}

pub async fn pause_topic(desk: &mut Desk) {
    desk.create("").await;
    desk.mirrors("--pause", TOPIC).await;
    desk.wait_for_state(TOPIC, Paused).await;
}

pub async fn pause_and_exclude_topic(desk: &mut Desk) {
    pause_topic(desk).await;
    desk.pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.topics.exclude", TOPIC).await;
}

pub async fn ask_for_new_topic(desk: &mut Desk) {
    desk.create("").await;
    desk.tool.standby().admin.topics_with_auto_create(&["new".to_owned()]).await.unwrap();
}

pub async fn stop_one_topic(desk: &mut Desk) {
    desk.create("").await;
    desk.mirrors("--stop", TOPIC).await;
    desk.wait_for_state(TOPIC, Stopped).await;
}

pub async fn write_to_stopped_topic(desk: &mut Desk) {
    stop_one_topic(desk).await;
    write(&desk.pair.standby, TOPIC, 101).await;
}

pub async fn create_topic_on_both_clusters(desk: &mut Desk) {
    desk.create("").await;
    desk.pair.standby.create_topic("both.sides", 1).await;
    desk.pair.source.create_topic("both.sides", 1).await;
}

pub async fn leave_topic_out(desk: &mut Desk) {
    desk.create(&format!("--topics {TOPIC}")).await;
}

pub async fn lower_batch_limit(desk: &mut Desk) {
    desk.create("").await;
    let standby = &desk.pair.standby;
    let key = "max.message.bytes";
    standby.set(MIRROR_RESOURCE, MIRROR, "mirror.topic.properties.exclude", key).await;
    standby.set(TOPIC_RESOURCE, TOPIC, key, "1000").await;
}

pub async fn leave_quota_out(desk: &mut Desk) {
    desk.create("").await;
    desk.pair.standby.set(MIRROR_RESOURCE, MIRROR, config::QUOTAS_INCLUDE, "").await;
    desk.on_kafka(&format!("{QUOTA}=1000")).await;
}

pub async fn add_user(desk: &mut Desk) {
    allow_copying(desk).await;
    desk.create("").await;
    desk.on_kafka("kafka-configs --alter --user shop --add-config SCRAM-SHA-256=[password=a]")
        .await;
}

pub async fn leave_acls_out(desk: &mut Desk) {
    allow_copying(desk).await;
    desk.create("--copy-acls=false").await;
    let users = "--allow-principal User:shop --deny-principal User:guest";
    desk.on_kafka(&format!("kafka-acls --add {users} --operation Write --topic {TOPIC}")).await;
}

/// Node 3 leads the only transaction coordinator, and node 2 follows it.
async fn forward_with_two_coordinator_replicas(desk: &Desk, min_isr: &str) {
    let settings = [("min.insync.replicas", min_isr)];
    let mut topic = new_topic(raft::TRANSACTION_STATE, -1, -1, &settings);
    topic
        .assignments
        .push(CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![3, 2] });
    desk.tool.standby().admin.create_topic(topic).await.unwrap();
    desk.create("--forward").await;
}

pub async fn lose_follower_of_coordinator(desk: &mut Desk) {
    forward_with_two_coordinator_replicas(desk, "2").await;
    desk.pair.standby.cluster.stop(NodeId(2)).await;
}

pub async fn lose_coordinator(desk: &mut Desk) {
    forward_with_two_coordinator_replicas(desk, "1").await;
    let cluster = &mut desk.pair.standby.cluster;
    // Node 2 is no longer in sync, and so may not lead.
    cluster.stop(NodeId(2)).await;
    cluster.crash(&[NodeId(3)], Crash::Kill).await;
    cluster.restart(NodeId(2)).await;
    sleep(Duration::from_secs(5)).await;
}

pub async fn delete_on_kafka(desk: &Desk, topics: &[&str]) {
    let names: Vec<_> = topics.iter().map(|topic| (*topic).to_owned()).collect();
    for result in desk.tool.source().delete_topics(&names).await.unwrap() {
        result.unwrap();
    }
}

pub async fn delete_one_topic(desk: &mut Desk) {
    desk.create("").await;
    delete_on_kafka(desk, &[TOPIC]).await;
}

pub async fn recreate_one_topic(desk: &mut Desk) {
    delete_one_topic(desk).await;
    desk.pair.source.create_topic(TOPIC, 1).await;
}

pub async fn delete_all_topics(desk: &mut Desk) {
    desk.create("").await;
    delete_on_kafka(desk, &[TOPIC, OTHER_TOPIC]).await;
}

pub async fn lose_tail(desk: &mut Desk) {
    let logs = desk.pair.source.cluster.snapshot(FIRST_NODE);
    desk.pair.write(2).await;
    desk.create("").await;
    restore_kafka(desk, &logs).await;
}

pub async fn interrupt_restore(desk: &mut Desk) {
    delete_one_topic(desk).await;
    desk.row(TOPIC, |row| row.loss.is_some()).await;
    binding::freeze(&desk.tool.standby(), MIRROR, &[TOPIC.to_owned()]).await.unwrap();
}

pub async fn write_to_kafka_directly(desk: &mut Desk) {
    desk.create("--forward").await;
    desk.pair.write(1).await;
}

pub async fn join_group_on_kafka(desk: &mut Desk) {
    // The member's session outlasts the test, so only the command can end the problem.
    let request = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        group_instance_id: Some("instance".to_owned()),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let response = desk.tool.source().call(1, request).await.unwrap();
    assert_eq!(response.error_code, 0);
    desk.create("--forward --failover-after 30s").await;
}

/// Gives Kafka the logs that it had earlier.
pub async fn restore_kafka(desk: &mut Desk, logs: &Snapshot) {
    let kafka = &mut desk.pair.source;
    kafka.cluster.crash(&[FIRST_NODE], Crash::Kill).await;
    kafka.cluster.restore(logs);
    kafka.cluster.heal().await;
    kafka.leader(0).await;
}

#[test]
fn no_command_is_offered_where_a_retry_or_a_copy_of_quotas_cannot_help() {
    desk::run(Setup::Plain, async |desk| {
        desk.on_standby(&format!("{QUOTA}=2000")).await;
        desk.on_kafka(&format!("{QUOTA}=1000")).await;
        super::advice::start_despite_own_records(desk).await;
        let status = desk.status("any status", |_| true).await;
        for code in ["partitions-blocked", "quotas-overridden"] {
            let finding = status.finding(code).unwrap_or_else(|| panic!("{}", status.text));
            assert_eq!(commands_in(status.paragraph(&finding)), [""; 0]);
        }
        assert!(status.says("run --stop") && !status.says("--recover"), "{}", status.text);
        assert_eq!(status.finding("quotas-differ"), None);
    });
}
