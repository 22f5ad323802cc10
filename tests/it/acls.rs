//! ACLs in a running cluster. The fixture's client is anonymous and a super user; other users call
//! a node's API table directly, as their connection would after a login.

mod cases;
mod kafka;
mod matrix;
mod shares;
mod standby;
mod sync;
mod transactions;

use std::sync::Arc;

use actors::api;
use actors::host::controller_client::forward;
use actors::host::peers::LinkMode;
use actors::request::broker::Broker;
use actors::request::context::RequestContext;
use actors::request::listener_purpose::ListenerPurpose;
use actors::request::session::Session;
use actors::request::started::ClientReply;
use bytes::BytesMut;
use protocol::Reader;
use protocol::api::{ApiKey, Request, Response};
use protocol::ids::NodeId;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::*;
use raft::acl::Operation::*;
use raft::acl::ResourceType::*;
use raft::acl::{CLUSTER_NAME, PatternType, Permission};

use crate::fixture::{Fixture, OpenConnection, WAIT_TIMEOUT, eventually};
use cases::{Grant, Inputs};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ADMIN: &str = "admin";

// Permissions are granted on the names with these prefixes.
const TOPIC: &str = "orders";
const GROUP: &str = "readers";
const MIRROR: &str = "standby";

fn build<T: Default>(fill: impl FnOnce(&mut T)) -> T {
    let mut value = T::default();
    fill(&mut value);
    value
}

/// Appends an element for each item, which `fill` sets up from the defaults.
fn each<T: Default, I>(
    list: &mut Vec<T>,
    items: impl IntoIterator<Item = I>,
    fill: impl Fn(&mut T, I),
) {
    list.extend(items.into_iter().map(|item| build(|element| fill(element, item))));
}

fn allow(user: &str, (resource_type, operation): Grant) -> AclCreation {
    let (pattern_type, name) = match resource_type {
        Cluster => (PatternType::Literal, CLUSTER_NAME),
        Topic => (PatternType::Prefixed, TOPIC),
        ClusterMirror => (PatternType::Prefixed, MIRROR),
        _ => (PatternType::Prefixed, GROUP),
    };
    AclCreation {
        resource_type: resource_type.code(),
        resource_name: name.to_owned(),
        resource_pattern_type: pattern_type.code(),
        principal: format!("User:{user}"),
        host: "127.0.0.0/8".to_owned(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
    }
}

/// Deletes all ACLs of a user.
fn revoke(user: &str) -> DeleteAclsRequest {
    let filter = delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: Some(format!("User:{user}")),
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    DeleteAclsRequest { filters: vec![filter] }
}

async fn secured(name: &str, nodes: usize, links: LinkMode, more: &[(&str, &str)]) -> Fixture {
    let own =
        [("authorizer.class.name", AUTHORIZER), ("super.users", "User:admin;User:ANONYMOUS")];
    Fixture::start(name, nodes, links, &[&own, more].concat()).await
}

async fn grant(fixture: &Fixture, user: &str, permissions: &[Grant]) {
    let creations = permissions.iter().map(|permission| allow(user, *permission)).collect();
    let created = fixture.call(1, CreateAclsRequest { creations, copied_by_mirror: None }).await;
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
}

/// A user's connection to the controller's listener, or to one that clients and brokers share.
fn caller(node: &Arc<Broker>, user: &str, to_controller: bool) -> RequestContext {
    let (purpose, name) = if to_controller {
        (ListenerPurpose::Controller, "CONTROLLER")
    } else {
        (ListenerPurpose::InterBroker, "PLAINTEXT")
    };
    let address = [127, 0, 0, 1].into();
    let mut context = RequestContext::of_client(Arc::clone(node), purpose, name.into(), address);
    context.session = Arc::new(Session::of_user(user, address));
    context
}

/// Passes a request and its response through the codec. `None` if the connection would be closed.
async fn call(caller: &RequestContext, version: i16, request: Request) -> Option<Response> {
    let api = request.api_key();
    let mut bytes = BytesMut::new();
    assert!(api::serves(caller, api), "{api:?}");
    request.encode(version, &mut bytes).unwrap();
    let request = Request::decode(api, version, &mut Reader::new(bytes.split())).unwrap();
    let started = api::begin(caller.with_request(version, None), request).await;
    let ClientReply::Response(response) = started.finish().await else { return None };
    response.encode(version, &mut bytes).unwrap();
    Some(Response::decode(api, version, &mut Reader::new(bytes)).unwrap())
}

/// The matrix's first request for an API.
fn sample(fixture: &Fixture, api: ApiKey, version: i16) -> Request {
    let topics = vec![(TOPIC.to_owned(), fixture.id(TOPIC, 0).topic_id)];
    cases::cases(api, &Inputs { version, topics, groups: vec![GROUP.to_owned()] })
        .remove(0)
        .request
}

fn produce_code(response: Option<Response>) -> i16 {
    let response = ProduceResponse::try_from(response.unwrap()).unwrap();
    response.responses[0].partition_responses[0].error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_groups_show_only_topics_that_the_caller_may_describe() {
    let fixture = secured("acl-regex", 1, LinkMode::Local, &[]).await;
    fixture.create(TOPIC, 1, 1).await;
    fixture.create("other", 1, 1).await;
    let lookup = FindCoordinatorRequest::for_group(GROUP);
    fixture.call(1, lookup).await;
    grant(&fixture, "alice", &[(Group, Read)]).await;
    grant(&fixture, "bob", &[(Group, Describe)]).await;
    let [alice, bob] = ["alice", "bob"].map(|user| caller(fixture.any(), user, false));
    let join = build(|request: &mut ConsumerGroupHeartbeatRequest| {
        (request.group_id, request.member_id, request.rebalance_timeout_ms) =
            (GROUP.into(), "a".into(), 60_000);
        (request.subscribed_topic_regex, request.topic_partitions) =
            (Some("o.*".into()), Some(Vec::new()));
    });
    let is_assigned = async |expected: &[_]| {
        let response = call(&alice, 1, join.clone().into()).await.unwrap();
        let assignment = ConsumerGroupHeartbeatResponse::try_from(response).unwrap().assignment;
        assignment.is_some_and(|assignment| {
            assignment.topic_partitions.iter().map(|partition| &partition.topic_id).eq(expected)
        })
    };
    eventually("a member without topics", async || is_assigned(&[]).await).await;
    grant(&fixture, "alice", &[(Topic, Describe)]).await;
    let allowed = [fixture.id(TOPIC, 0).topic_id.0];
    eventually("only the allowed topic", async || is_assigned(&allowed).await).await;
    let subscribed_topic_regex = Some("(o".into());
    let invalid = ConsumerGroupHeartbeatRequest { subscribed_topic_regex, ..join.clone() };
    let response = call(&alice, 1, invalid.into()).await.unwrap();
    let message = ConsumerGroupHeartbeatResponse::try_from(response).unwrap().error_message;
    assert!(
        message.as_ref().is_some_and(|message| message.contains("unclosed group")),
        "{message:?}"
    );

    let describe =
        ConsumerGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    for (user, code, members) in [(&alice, 0, 1), (&bob, 29, 0)] {
        let response = call(user, 1, describe.clone().into()).await.unwrap();
        let group = ConsumerGroupDescribeResponse::try_from(response).unwrap().groups.remove(0);
        assert_eq!((group.error_code, group.members.len()), (code, members));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_group_creates_and_shows_topics_only_with_the_callers_permissions() {
    use protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
    let fixture = secured("acl-streams", 1, LinkMode::Local, &[]).await;
    let lookup = FindCoordinatorRequest::for_group(GROUP);
    fixture.call(1, lookup).await;
    grant(&fixture, "alice", &[(Group, Read), (Topic, Describe)]).await;
    grant(&fixture, "bob", &[(Group, Describe)]).await;
    let [alice, bob] = ["alice", "bob"].map(|user| caller(fixture.any(), user, false));
    let topic = TopicInfo { name: TOPIC.into(), partitions: 1, ..Default::default() };
    let reader = Subtopology { repartition_source_topics: vec![topic], ..Default::default() };
    let join = build(|request: &mut StreamsGroupHeartbeatRequest| {
        (request.group_id, request.member_id, request.rebalance_timeout_ms) =
            (GROUP.into(), "a".into(), 60_000);
        [request.active_tasks, request.standby_tasks, request.warmup_tasks] =
            [const { Some(Vec::new()) }; 3];
        request.topology = Some(Topology { epoch: 0, subtopologies: vec![reader] });
    });
    let shows =
        async |text| format!("{:?}", call(&alice, 1, join.clone().into()).await).contains(text);
    eventually("a refused creation", async || shows("Unauthorized to CREATE").await).await;
    assert!(fixture.any().host.image().topics.by_name(TOPIC).is_none());
    grant(&fixture, "alice", &[(Topic, Create)]).await;
    eventually("a task", async || shows("partitions: [0]").await).await;

    let describe =
        StreamsGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    for (user, code) in [(&alice, 0), (&bob, 29)] {
        let response = call(user, 1, describe.clone().into()).await.unwrap();
        let group = StreamsGroupDescribeResponse::try_from(response).unwrap().groups.remove(0);
        assert_eq!((group.error_code, group.topology.is_some()), (code, code == 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_connections_and_fetch_sessions_lose_revoked_permissions() {
    let fixture = secured("acl-revoked", 1, LinkMode::Local, &[]).await;
    fixture.create(TOPIC, 1, 1).await;
    let alice = caller(fixture.any(), "alice", false);
    let write = async |who: &RequestContext| {
        produce_code(call(who, 13, sample(&fixture, ApiKey::Produce, 13)).await)
    };
    let fetch = async |request: FetchRequest| {
        FetchResponse::try_from(call(&alice, 17, request.into()).await.unwrap()).unwrap()
    };
    assert_eq!(write(&alice).await, 29);
    grant(&fixture, "alice", &[(Topic, Read), (Topic, Write)]).await;
    assert_eq!(write(&alice).await, 0);
    let mut after_login = alice.clone();
    after_login.session = Arc::new(Session::of_user("bob", alice.session.address));
    assert_eq!(write(&after_login).await, 29);
    let full = FetchRequest::try_from(sample(&fixture, ApiKey::Fetch, 17)).unwrap();
    let opened = fetch(FetchRequest { session_epoch: 0, ..full }).await;
    assert_eq!(opened.responses[0].partitions[0].error_code, 0);

    fixture.call(1, revoke("alice")).await;
    assert_eq!(write(&alice).await, 29);
    assert_eq!(fixture.produce(fixture.id(TOPIC, 0), "secret").await, 1);
    let session_id = opened.session_id;
    let max_wait_ms = 30_000;
    let next = FetchRequest {
        session_id,
        session_epoch: 1,
        max_wait_ms,
        min_bytes: 1,
        ..Default::default()
    };
    let partition = &fetch(next).await.responses[0].partitions[0];
    assert_eq!((partition.error_code, partition.records.as_deref()), (29, Some(&[][..])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_checks_a_forwarded_request_as_its_sender() {
    let fixture = secured("acl-forwarded", 3, LinkMode::Tcp, &[]).await;
    grant(&fixture, "alice", &[(Topic, Create), (Cluster, Describe)]).await;
    let mut nodes = fixture.cluster.brokers().values();
    let node = nodes.find(|node| node.host.quorum_leader() != Some(node.host.node_id())).unwrap();
    let request = Request::from(build(|request: &mut CreateTopicsRequest| {
        each(&mut request.topics, [TOPIC, "other"], |topic, name| {
            (topic.name, topic.num_partitions, topic.replication_factor) = (name.to_owned(), 1, 1);
        });
    }));
    // As a broker with outdated ACLs would send it.
    for (client_host, expected) in [("10.0.0.1", [29, 29]), ("127.0.0.9", [0, 29])] {
        let mut forwarding = caller(node, "alice", false).forwarding();
        forwarding.client_host = client_host.to_owned();
        let response = Box::pin(forward(&node.host, forwarding, &request)).await.unwrap();
        let topics = CreateTopicsResponse::try_from(response).unwrap().topics;
        assert_eq!(topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>(), expected);
    }
    fixture.wait_for_replicas(TOPIC, 1).await;
    assert!(node.host.image().topics.by_name("other").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_serves_only_super_users_until_it_has_caught_up() {
    let open = [("allow.everyone.if.no.acl.found", "true")];
    let mut fixture = secured("acl-loaded", 3, LinkMode::Local, &open).await;
    let code = async |node: &Arc<Broker>, user: &str| {
        let request = DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        };
        call(&caller(node, user, true), 1, request.into()).await.unwrap().error_code()
    };
    let leader = fixture.any().host.quorum_leader().unwrap();
    let others: Vec<_> = (1..=3).map(NodeId).filter(|id| *id != leader).collect();
    let [checked, unchecked] = [0, 1].map(|at| Arc::clone(fixture.node(others[at])));
    eventually("a follower serves alice", async || code(&checked, "alice").await == 0).await;
    for node in [leader, others[0]] {
        fixture.cluster.crash_node(node).await;
    }
    assert_eq!((code(&unchecked, "alice").await, code(&unchecked, ADMIN).await), (31, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_voter_enforces_acls_that_are_created_later() {
    let open = [("allow.everyone.if.no.acl.found", "true")];
    let fixture = secured("acl-observer", 3, LinkMode::Local, &open).await;
    let node = Arc::clone(fixture.node(NodeId(3)));
    let removal = protocol::messages::RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: 3,
        voter_directory_id: node.host.identity.metadata_directory_id.0,
    };
    let removed = call(&caller(&node, ADMIN, true), 0, removal.into()).await;
    assert_eq!(removed.unwrap().error_code(), 0);
    let describe = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let code = async |user: &str| {
        call(&caller(&node, user, true), 1, describe.clone().into()).await.unwrap().error_code()
    };
    eventually("alice is served", async || code("alice").await == 0).await;
    grant(&fixture, "bob", &[(Cluster, Describe)]).await;
    eventually("alice is refused", async || code("alice").await == 31).await;
    assert_eq!(code("bob").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_without_acls_can_be_open_and_acls_survive_a_restart() {
    let settings = [("allow.everyone.if.no.acl.found", "true"), ("super.users", "")];
    let mut fixture = secured("acl-open", 1, LinkMode::Local, &settings).await;
    fixture.create(TOPIC, 1, 1).await;
    let write = sample(&fixture, ApiKey::Produce, 9);
    let mut connection = OpenConnection::open(fixture.any()).await;
    assert_eq!(produce_code(connection.call(9, &write).await), 0);
    grant(&fixture, "bob", &[(Topic, Read), (Cluster, Describe)]).await;
    assert_eq!(produce_code(connection.call(9, &write).await), 29);

    fixture.cluster.crash_node(NodeId(1)).await;
    fixture.cluster.start_node(NodeId(1)).await.unwrap();
    fixture.cluster.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
    let mut connection = OpenConnection::open(fixture.any()).await;
    assert_eq!(produce_code(connection.call(9, &write).await), 29);
    let addresses = fixture.any().host.peers.neighbours().addresses(NodeId(1));
    let mut link = OpenConnection::to(addresses.control.unwrap()).await.unwrap();
    let opened = link.call(0, &OpenLinkRequest { node_id: 1, is_stream: true }.into()).await;
    assert_eq!(opened.unwrap().error_code(), 31);
    assert!(!link.responds().await, "a refused link is closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_needs_no_acls_of_its_own() {
    let source = Fixture::start("acl-source", 1, LinkMode::Local, &[]).await;
    source.create(TOPIC, 1, 1).await;
    source.produce(source.id(TOPIC, 0), "first").await;
    source.commit(GROUP, TOPIC, 1).await;
    let only_admin = [("super.users", "User:admin")];
    let fixture = secured("acl-standby", 1, LinkMode::Local, &only_admin).await;
    let permissions = [(ClusterMirror, Create), (ClusterMirror, Alter), (Topic, AlterConfigs)];
    let permissions = permissions.into_iter().chain([(Topic, Write)]);
    let mut creations: Vec<_> =
        permissions.map(|permission| allow("ANONYMOUS", permission)).collect();
    let mut all_groups = allow("ANONYMOUS", (Group, Read));
    all_groups.resource_name = "*".to_owned();
    all_groups.resource_pattern_type = PatternType::Literal.code();
    creations.push(all_groups);
    creations.push(allow("node", (Cluster, ClusterAction)));
    call(
        &caller(fixture.any(), ADMIN, false),
        3,
        CreateAclsRequest { creations, copied_by_mirror: None }.into(),
    )
    .await;
    fixture.create_mirror_named(MIRROR, &crate::fixture::address(source.any()).to_string()).await;
    fixture.start_mirroring_in(MIRROR, TOPIC).await;
    eventually("the offset is copied", async || fixture.committed(GROUP, TOPIC).await.0 == 1)
        .await;

    // From another process, the same commit needs CLUSTER_ACTION, which opens little else.
    for (user, api, is_denied) in [
        ("node", ApiKey::OffsetCommit, false),
        ("alice", ApiKey::OffsetCommit, true),
        ("node", ApiKey::DeleteGroups, true),
        // For the lag of consumers in the metrics.
        ("node", ApiKey::ListOffsets, false),
        ("alice", ApiKey::ListOffsets, true),
    ] {
        let mut link = caller(fixture.any(), user, false);
        link.claimed_node = Some(NodeId(2));
        let response = format!("{:?}", call(&link, 2, sample(&fixture, api, 2)).await);
        let denial = if api == ApiKey::ListOffsets { "error_code: 29" } else { "error_code: 30" };
        assert_eq!(response.contains(denial), is_denied, "{user}: {response}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_session_serves_only_its_owner_and_keeps_no_long_names() {
    let fixture = secured("acl-sessions", 1, LinkMode::Local, &[]).await;
    fixture.create(TOPIC, 1, 1).await;
    let fetch = async |user: &str, request: FetchRequest| {
        let response = call(&caller(fixture.any(), user, false), 12, request.into()).await;
        FetchResponse::try_from(response.unwrap()).unwrap()
    };
    let mut full = FetchRequest::try_from(sample(&fixture, ApiKey::Fetch, 12)).unwrap();
    (full.session_epoch, full.topics[0].topic) = (0, "x".repeat(30_000));
    let session_id = fetch(ADMIN, full).await.session_id;
    let next = |session_epoch| FetchRequest { session_id, session_epoch, ..Default::default() };
    assert_eq!(fetch("bob", next(1)).await.error_code, 70);
    assert_eq!(fetch(ADMIN, FetchRequest { replica_id: 1, ..next(1) }).await.error_code, 70);
    fetch("bob", next(-1)).await;
    assert_eq!(fetch(ADMIN, next(1)).await.responses[0].topic.len(), 256);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_nodes_choose_the_id_of_a_new_topic() {
    let fixture = secured("acl-topic-id", 1, LinkMode::Local, &[]).await;
    let alice = caller(fixture.any(), "alice", false);
    for (permission, code) in [(Create, 31), (ClusterAction, 0)] {
        grant(&fixture, "alice", &[(Cluster, permission)]).await;
        let topic = create_topics_request::CreatableTopic {
            name: "chosen".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            mirror_info: Some(create_topics_request::MirrorInfo {
                topic_id: "00000000-0000-0000-0000-0000000000aa".parse().unwrap(),
            }),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = call(&alice, 8, request.into()).await.unwrap();
        assert_eq!(CreateTopicsResponse::try_from(response).unwrap().topics[0].error_code, code);
    }
}
