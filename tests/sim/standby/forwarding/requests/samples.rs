//! Requests with one item each. Those without a topic's name are for the mirrored topic.

use client::admin::acls::ANY;
use client::admin::topics::new_topic;
use protocol::api::Request;
use protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use protocol::messages::*;
use raft::acl::{Operation, PatternType, Permission, ResourceType};

use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::site::TOPIC;

pub const SHARE_GROUP: &str = "queue";

const SCRAM_SHA_256: i8 = 1;

/// Appends an element with the defaults, for the caller to fill in.
fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

pub fn creation(topic: &str) -> Request {
    CreateTopicsRequest { topics: vec![new_topic(topic, 1, -1, &[])], ..Default::default() }.into()
}

pub fn growth(name: &str) -> Request {
    let mut request = CreatePartitionsRequest::default();
    let topic = add(&mut request.topics);
    (topic.name, topic.count, topic.assignments) = (name.into(), 2, None);
    request.into()
}

pub fn deletion(topic: &str) -> Request {
    let mut request = DeleteTopicsRequest::default();
    add(&mut request.topics).name = Some(topic.into());
    request.into()
}

/// Creates a topic as a producer does.
pub fn lookup(topic: &str) -> Request {
    let mut request = MetadataRequest { allow_auto_topic_creation: true, ..Default::default() };
    add(request.topics.insert(Vec::new())).name = Some(topic.into());
    request.into()
}

/// Joins a streams group that needs this internal topic.
pub fn topology(topic: &str) -> Request {
    let topic = TopicInfo { name: topic.into(), partitions: 1, ..Default::default() };
    let reader = Subtopology { repartition_source_topics: vec![topic], ..Default::default() };
    let request = StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        topology: Some(Topology { epoch: 0, subtopologies: vec![reader] }),
        ..Default::default()
    };
    request.into()
}

pub fn setting(key: &str, value: &str) -> Request {
    let mut request = IncrementalAlterConfigsRequest::default();
    let resource = add(&mut request.resources);
    (resource.resource_type, resource.resource_name) = (TOPIC_RESOURCE, TOPIC.into());
    let entry = add(&mut resource.configs);
    (entry.name, entry.value) = (key.into(), Some(value.into()));
    request.into()
}

pub fn removal_of_settings() -> Request {
    let mut request = AlterConfigsRequest::default();
    let resource = add(&mut request.resources);
    (resource.resource_type, resource.resource_name) = (TOPIC_RESOURCE, TOPIC.into());
    request.into()
}

pub fn abort_marker() -> Request {
    let mut request = WriteTxnMarkersRequest::default();
    let topic = add(&mut add(&mut request.markers).topics);
    (topic.name, topic.partition_indexes) = (TOPIC.into(), vec![0]);
    request.into()
}

pub fn offset_deletion(group: &str) -> Request {
    let mut request = OffsetDeleteRequest { group_id: group.into(), topics: Vec::new() };
    let topic = add(&mut request.topics);
    (topic.name, topic.partitions) = (TOPIC.into(), vec![Default::default()]);
    request.into()
}

pub fn group_deletion(group: &str) -> Request {
    DeleteGroupsRequest { groups_names: vec![group.into()] }.into()
}

pub fn share_offsets() -> DescribeShareGroupOffsetsRequest {
    let mut request = DescribeShareGroupOffsetsRequest::default();
    let group = add(&mut request.groups);
    (group.group_id, group.topics) = (SHARE_GROUP.into(), None);
    request
}

pub fn share_reset(offset: i64) -> Request {
    let mut request =
        AlterShareGroupOffsetsRequest { group_id: SHARE_GROUP.into(), topics: Vec::new() };
    let topic = add(&mut request.topics);
    topic.topic_name = TOPIC.into();
    add(&mut topic.partitions).start_offset = offset;
    request.into()
}

pub fn share_deletion() -> Request {
    let mut request =
        DeleteShareGroupOffsetsRequest { group_id: SHARE_GROUP.into(), topics: Vec::new() };
    add(&mut request.topics).topic_name = TOPIC.into();
    request.into()
}

pub fn grant(user: &str) -> Request {
    let acl = create_acls_request::AclCreation {
        resource_type: ResourceType::Topic.code(),
        resource_name: TOPIC.into(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: Operation::Read.code(),
        permission_type: Permission::Allow.code(),
    };
    CreateAclsRequest { creations: vec![acl], copied_by_mirror: None }.into()
}

pub fn revocation(user: &str) -> Request {
    let filter = delete_acls_request::DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(format!("User:{user}")),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    DeleteAclsRequest { filters: vec![filter] }.into()
}

pub fn new_user(name: &str) -> Request {
    let mut request = AlterUserScramCredentialsRequest::default();
    let user = add(&mut request.upsertions);
    (user.name, user.mechanism, user.iterations) = (name.into(), SCRAM_SHA_256, 4_096);
    (user.salt, user.salted_password) = (vec![1; 16].into(), vec![2; 32].into());
    request.into()
}

/// Sets a user's quota, or removes it.
pub fn quota(user: &str, bytes_per_second: Option<f64>) -> Request {
    let mut request = AlterClientQuotasRequest::default();
    let entry = add(&mut request.entries);
    let entity = add(&mut entry.entity);
    (entity.entity_type, entity.entity_name) = ("user".into(), Some(user.into()));
    let change = add(&mut entry.ops);
    change.key = "producer_byte_rate".into();
    (change.value, change.remove) = (bytes_per_second.unwrap_or(0.0), bytes_per_second.is_none());
    request.into()
}
