//! What an operator does to topics, groups, ACLs and a mirror's settings.

use client::admin::acls::{ANY, Acl, AclOperation};
use client::admin::configs::{MIRROR, SettingsResource};
use client::admin::topics::new_topic;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::create_topics_request::CreatableReplicaAssignment;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::{DeleteAclsRequest, DeleteGroupsRequest, DeleteRecordsRequest};
use raft::acl::{PatternType, Permission, ResourceType};

use super::observe;
use super::venue::Venue;
use crate::lifecycle::names::{Group, Partition, Topic, User};
use crate::lifecycle::steps::HistoryStep;

/// Short segments let retention and compaction act within a history.
const SETTINGS: [(&str, &str); 3] =
    [("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "1000")];

/// Returns `None` for a step that is not about administration.
pub async fn take(venue: &Venue, step: &HistoryStep) -> Option<client::Result<()>> {
    Some(match step {
        HistoryStep::Configure(cluster, key, value) => {
            let mirror = SettingsResource { kind: MIRROR, name: cluster.mirror().to_owned() };
            alter(venue, mirror, key, value).await
        }
        HistoryStep::Set(_, topic, key, value) => {
            alter(venue, SettingsResource::topic(topic), key, value).await
        }
        HistoryStep::CreateTopic(_, topic) => create_topic(venue, *topic).await,
        HistoryStep::DeleteTopic(_, topic) => {
            let results = venue.admin.delete_topics(&[topic.to_string()]).await;
            results.and_then(|results| results.into_iter().collect())
        }
        HistoryStep::GrowTopic(_, topic, count) => {
            let name = topic.to_string();
            let grown = CreatePartitionsTopic { name, count: *count, assignments: None };
            let results = venue.admin.grow_topics(vec![grown]).await;
            results.and_then(|results| results.into_iter().collect())
        }
        HistoryStep::DeleteRecords(_, partition, kept) => {
            Box::pin(delete_records(venue, *partition, *kept)).await
        }
        HistoryStep::DeleteGroup(_, group) => delete_group(venue, *group).await,
        HistoryStep::Grant(_, user, topic) => {
            add_acl(venue, acl(*user, *topic, Permission::Allow)).await
        }
        HistoryStep::Deny(_, user, topic) => {
            add_acl(venue, acl(*user, *topic, Permission::Deny)).await
        }
        HistoryStep::Revoke(_, user, topic) => revoke(venue, *user, *topic).await,
        _ => return None,
    })
}

pub async fn create_topic(venue: &Venue, topic: Topic) -> client::Result<()> {
    let policy = ("cleanup.policy", if topic == Topic::Table { "compact" } else { "delete" });
    let mut definition = new_topic(topic.name(), -1, -1, &[&SETTINGS[..], &[policy]].concat());
    for partition in topic.partitions() {
        let mut broker_ids: Vec<_> = venue.simulation.nodes().iter().map(|node| node.0).collect();
        if partition == Partition::Orders1 {
            broker_ids.reverse();
        }
        let partition_index = partition.index();
        definition.assignments.push(CreatableReplicaAssignment { partition_index, broker_ids });
    }
    venue.admin.create_topic(definition).await
}

async fn alter(
    venue: &Venue,
    resource: SettingsResource,
    key: &str,
    value: &str,
) -> client::Result<()> {
    let change = (key.to_owned(), (value != "default").then(|| value.to_owned()));
    venue.admin.alter_configs(&[(resource, vec![change])]).await?.into_iter().collect()
}

async fn delete_records(venue: &Venue, partition: Partition, kept: i64) -> client::Result<()> {
    let name = partition.topic().to_string();
    let topic = client::only(&name, venue.admin.topics(std::slice::from_ref(&name)).await?)?;
    let view = observe::cluster(venue).await;
    let end = view.partitions.get(&partition).map_or(0, |view| view.log.end);
    let partition_index = partition.index();
    let partitions = vec![DeleteRecordsPartition { partition_index, offset: (end - kept).max(0) }];
    let topics = vec![DeleteRecordsTopic { name, partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 3_000 };
    let response = venue.admin.call(topic.leader(partition_index).unwrap_or(-1), request).await?;
    client::check_code(response.topics[0].partitions[0].error_code, None)
}

async fn delete_group(venue: &Venue, group: Group) -> client::Result<()> {
    let request = DeleteGroupsRequest { groups_names: vec![group.to_string()] };
    let response = venue.admin.group(group.name()).call(request).await?;
    client::check_code(response.results[0].error_code, None)
}

fn acl(user: User, topic: Topic, permission: Permission) -> Acl {
    Acl {
        resource_type: ResourceType::Topic.code(),
        name: topic.to_string(),
        pattern_type: PatternType::Literal.code(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: AclOperation::Read as i8,
        permission: permission.code(),
    }
}

/// Like `heliograph kafka-acls --add`, it sends the request even if the ACL exists.
async fn add_acl(venue: &Venue, acl: Acl) -> client::Result<()> {
    venue.admin.create_acls(&[acl]).await
}

async fn revoke(venue: &Venue, user: User, topic: Topic) -> client::Result<()> {
    let acl = acl(user, topic, Permission::Allow);
    let filter = DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.name),
        pattern_type_filter: acl.pattern_type,
        principal_filter: Some(acl.principal),
        host_filter: None,
        operation: acl.operation,
        permission_type: ANY,
    };
    let response = venue.admin.send(DeleteAclsRequest { filters: vec![filter] }).await?;
    client::check_code(response.filter_results[0].error_code, None)
}
