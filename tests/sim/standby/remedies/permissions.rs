//! Causes the problems of a mirror whose user lacks a permission on Kafka.

use client::admin::acls::ANY;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::{AlterShareGroupOffsetsRequest, CreateAclsRequest};
use raft::acl::{Operation, Permission, ResourceType};

use super::desk::{self, Desk, Setup, values, write};
use super::findings::delete_on_kafka;
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::site::{TOPIC, accepted, retry};

/// Grants what a standby needs unless it forwards writes.
pub async fn allow_copying(desk: &Desk) {
    let grants = [
        (ResourceType::Topic, "*", Operation::Describe),
        (ResourceType::Topic, "*", Operation::Read),
        (ResourceType::Topic, "*", Operation::DescribeConfigs),
        (ResourceType::Group, "*", Operation::Describe),
        (ResourceType::TransactionalId, "*", Operation::Describe),
        (ResourceType::Cluster, "kafka-cluster", Operation::Describe),
        (ResourceType::Cluster, "kafka-cluster", Operation::DescribeConfigs),
    ];
    let creations = grants.map(|(resource_type, name, operation)| AclCreation {
        resource_type: resource_type.code(),
        resource_name: name.to_owned(),
        principal: "User:mirror".to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
        ..AclCreation::default()
    });
    let request = CreateAclsRequest { creations: creations.into(), copied_by_mirror: None };
    let response = desk.pair.source.call_any(request).await.unwrap();
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

async fn create_and_revoke(desk: &Desk, permissions: &str) {
    allow_copying(desk).await;
    desk.create("").await;
    let remove = "kafka-acls --remove --force --allow-principal User:mirror";
    desk.on_kafka(&format!("{remove} {permissions}")).await;
}

pub async fn revoke_reading(desk: &mut Desk) {
    create_and_revoke(desk, "--operation Read --topic *").await;
    desk.pair.write(1).await;
}

pub async fn hide_settings_of_new_topic(desk: &mut Desk) {
    create_and_revoke(desk, "--operation DescribeConfigs --topic *").await;
    desk.pair.source.create_topic("new", 1).await;
}

pub async fn revoke_groups(desk: &mut Desk) {
    create_and_revoke(desk, "--operation Describe --group *").await;
}

pub async fn hide_groups(desk: &mut Desk) {
    create_and_revoke(desk, "--operation Describe --group * --cluster").await;
}

pub async fn revoke_cluster(desk: &mut Desk) {
    create_and_revoke(desk, "--operation Describe --operation DescribeConfigs --cluster").await;
}

pub async fn hide_acls_of_new_topic(desk: &mut Desk) {
    create_and_revoke(desk, "--operation Describe --cluster").await;
    desk.pair.source.create_topic("new", 1).await;
}

pub async fn hide_transactions(desk: &mut Desk) {
    create_and_revoke(desk, "--operation Describe --transactional-id *").await;
}

pub async fn hide_settings_of_share_group(desk: &mut Desk) {
    allow_copying(desk).await;
    desk.create("").await;
    let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: "workers".to_owned(), topics };
    retry("a share group", async || {
        let response = desk.pair.source.call_any(request.clone()).await?;
        accepted(response.error_code)?;
        accepted(response.responses[0].partitions[0].error_code)
    })
    .await;
}

pub async fn forward_with_read_only_login(desk: &mut Desk) {
    allow_copying(desk).await;
    desk.create("--forward").await;
}

pub async fn fail_back_with_read_only_login(desk: &mut Desk) {
    allow_copying(desk).await;
    desk.create("").await;
    desk.confirm("failover --force").await;
    write(&desk.pair.standby, TOPIC, 101).await;
    desk.pair.standby.commit(0, 1).await;
    let refusal = desk.standby("failback --yes").await;
    for command in
        commands_in(&refusal.text).iter().filter(|command| command.starts_with("kafka-acls"))
    {
        desk.paste(command).await;
    }
    desk.confirm("failback").await;
    assert_eq!(values(&desk.pair.source, TOPIC), [100, 101]);
    desk.cured.push(refusal.reason().to_owned());
}

#[test]
fn restore_asks_about_a_denial_that_was_deleted_with_its_topic() {
    desk::run(Setup::Secured, async |desk| {
        let everything = "--operation All --topic * --group * --transactional-id * --cluster";
        let denial = format!("--deny-principal User:guest --operation Read --topic {TOPIC}");
        desk.on_kafka(&format!("kafka-acls --add --allow-principal User:mirror {everything}"))
            .await;
        desk.on_kafka(&format!("kafka-acls --add {denial}")).await;
        desk.create("--copy-acls=false").await;

        delete_on_kafka(desk, &[TOPIC]).await;
        desk.row(TOPIC, |row| row.loss.is_some()).await;
        desk.on_kafka(&format!("kafka-acls --remove --force {denial}")).await;
        let restore = format!("restore --topics {TOPIC}");
        assert_eq!(desk.standby(&format!("{restore} --yes")).await.reason(), "acls-differ");

        desk.confirm(&format!("{restore} --acls merge")).await;
        let acls = desk.tool.source().acls(ANY, Some(TOPIC.to_owned()), ANY).await.unwrap();
        assert!(acls.iter().any(|acl| acl.principal == "User:guest"), "{acls:?}");
    });
}
