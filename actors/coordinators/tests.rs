//! Coordinators on three nodes in one process, over both kinds of link: groups and mirror states
//! move with the leadership of their partition and lose no acknowledged write.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use coordinator::{GroupCommand, GroupResponse};
use futures_util::FutureExt;
use mirror::problem::Problem;
use mirror::states::MirroringState;
use mirror::stored::StoredState;
use protocol::api::{Request, RequestBody};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::bump_leader_epochs_request::{BumpPartition, BumpTopic};
use protocol::messages::create_mirror_request::CreatableMirrorConfig;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::read_mirror_states_request::{
    ReadMirrorStatePartition, ReadMirrorStateTopic,
};
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::write_mirror_states_request::WriteMirrorStateTopic;
use protocol::messages::{
    BumpLeaderEpochsRequest, CreateMirrorRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeGroupsRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    ReadMirrorStatesRequest, SyncGroupRequest, WriteMirrorStatesRequest,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::sender::CommandSender;
use super::{ShardHandle, ShardId, ShardKind, Shards, locate, mirror_states, served_states};
use crate::api;
use crate::host::controller_client::{self, ForwardingInfo};
use crate::host::peers::LinkMode;
use crate::limits::sizes::SHARD_REQUESTS_MAX;
use crate::process::ProcessHandle;
use crate::process::dev::{DevCluster, DevSpec, World};
use crate::request::broker::Broker;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;
use crate::supervision::registry::ActorRegistry;

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const GROUP: &str = "readers";
const MIRROR: &str = "dr";

async fn start(name: &str, links: LinkMode, dir: &std::path::Path) -> DevCluster {
    start_with(name, links, dir, &[]).await
}

async fn start_with(
    name: &str,
    links: LinkMode,
    dir: &std::path::Path,
    overrides: &[(&str, &str)],
) -> DevCluster {
    let partitions = [("offsets.topic.num.partitions", "4"), ("mirror.topic.num.partitions", "4")];
    let overrides = partitions.iter().chain(overrides);
    let spec = DevSpec {
        name: name.to_owned(),
        nodes: 3,
        first_id: NodeId(1),
        port: 0,
        http_port: 0,
        clients: Default::default(),
        dir: dir.to_owned(),
        overrides: overrides
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect(),
        node_overrides: Default::default(),
        links,
        world: World::Machine { data_threads: 1, temporary: false },
    };
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    // An earlier test of this process may have set it already.
    drop(tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init());
    let process = ProcessHandle::start().await.unwrap();
    let cluster = DevCluster::start(&process, &spec).await.unwrap();
    cluster.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
    cluster
}

async fn send<R: RequestBody>(broker: &Arc<Broker>, version: i16, request: R) -> R::Response {
    let name = Arc::from("PLAINTEXT");
    let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let node = Arc::clone(broker);
    let context = RequestContext::of_client(node, ListenerPurpose::InterBroker, name, host);
    let context = context.with_request(version, Some("test".to_owned()));
    let response = api::respond(context, request.into()).await.expect("the API is served");
    R::Response::try_from(response).expect("the response matches the request")
}

async fn create_topic(cluster: &DevCluster, name: &str, partitions: i32) -> TopicId {
    let any = cluster.brokers().values().next().unwrap();
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: 3,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let request = Request::CreateTopics(request);
    controller_client::forward(&any.host, ForwardingInfo::default(), &request).await.unwrap();
    for broker in cluster.brokers().values() {
        assert!(
            broker.host.wait_for_image(WAIT_TIMEOUT, |i| i.topics.by_name(name).is_some()).await
        );
    }
    any.host.image().topics.id_of(name).unwrap()
}

/// Finds the group's coordinator as a client does, through any running node.
async fn coordinator(cluster: &DevCluster) -> Arc<Broker> {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let any = cluster.brokers().values().next().unwrap();
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![GROUP.to_owned()],
            ..FindCoordinatorRequest::default()
        };
        let response = send(any, 4, request).await;
        let found = &response.coordinators[0];
        if found.error_code == 0
            && let Some(broker) = cluster.brokers().get(&NodeId(found.node_id))
        {
            assert_eq!(i32::from(broker.host.advertised()[0].port), found.port);
            return Arc::clone(broker);
        }
        assert!(Instant::now() < end, "no coordinator: {found:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Calls the group's coordinator, retrying while it is moving or loading.
async fn call<R: RequestBody>(
    cluster: &DevCluster,
    version: i16,
    request: R,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let node = coordinator(cluster).await;
        let response = send(&node, version, request.clone()).await;
        let code = ErrorCode::from_code(code(&response));
        if !matches!(
            code,
            ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
        ) {
            return response;
        }
        assert!(Instant::now() < end, "{code:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn join(member_id: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: b"m"[..].into(),
        }],
        ..JoinGroupRequest::default()
    }
}

async fn committed(cluster: &DevCluster) -> BTreeMap<(String, i32), i64> {
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: GROUP.to_owned(),
            topics: None,
            ..OffsetFetchRequestGroup::default()
        }],
        ..OffsetFetchRequest::default()
    };
    let response = call(cluster, 8, request, |r| r.groups[0].error_code).await;
    assert_eq!(response.groups[0].error_code, 0);
    let mut offsets = BTreeMap::new();
    for topic in &response.groups[0].topics {
        for partition in &topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            offsets.insert(key, partition.committed_offset);
        }
    }
    offsets
}

fn commit(member_id: &str, generation: i32, topics: &[&str], offset: i64) -> OffsetCommitRequest {
    let topics = topics.iter().map(|name| OffsetCommitRequestTopic {
        name: (*name).to_owned(),
        partitions: vec![OffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: offset,
            ..OffsetCommitRequestPartition::default()
        }],
        ..OffsetCommitRequestTopic::default()
    });
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        generation_id_or_member_epoch: generation,
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

/// The group leader's request, which assigns all partitions to itself.
fn sync(member: &str, generation: i32) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: generation,
        member_id: member.to_owned(),
        protocol_type: Some("consumer".to_owned()),
        protocol_name: Some("range".to_owned()),
        assignments: vec![SyncGroupRequestAssignment {
            member_id: member.to_owned(),
            assignment: b"all"[..].into(),
        }],
        ..SyncGroupRequest::default()
    }
}

async fn group_lives_through_a_crash_of_its_coordinator(name: &str, links: LinkMode) {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(name, links, dir.path()).await;
    create_topic(&cluster, "t", 1).await;

    let first = call(&cluster, 9, join(""), |r| r.error_code).await;
    assert_eq!(ErrorCode::from_code(first.error_code), ErrorCode::MemberIdRequired);
    let member = first.member_id;
    let joined = call(&cluster, 9, join(&member), |r| r.error_code).await;
    assert_eq!((joined.error_code, joined.leader.as_str()), (0, member.as_str()));
    let generation = joined.generation_id;
    let synced = call(&cluster, 5, sync(&member, generation), |r| r.error_code).await;
    assert_eq!((synced.error_code, &synced.assignment[..]), (0, &b"all"[..]));

    let request = commit(&member, generation, &["missing", "t"], 42);
    let committed_at = call(&cluster, 9, request, |r| r.topics[1].partitions[0].error_code).await;
    let code = |at: usize| {
        let topic = &committed_at.topics[at];
        (topic.name.as_str(), ErrorCode::from_code(topic.partitions[0].error_code))
    };
    assert_eq!(code(0), ("missing", ErrorCode::UnknownTopicOrPartition));
    assert_eq!(code(1), ("t", ErrorCode::None));
    let expected = BTreeMap::from([(("t".to_owned(), 0), 42)]);
    assert_eq!(committed(&cluster).await, expected);

    let crashed = coordinator(&cluster).await.host.node_id();
    cluster.crash_node(crashed).await;
    assert_eq!(committed(&cluster).await, expected);
    let heartbeat = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: generation,
        member_id: member.clone(),
        ..HeartbeatRequest::default()
    };
    let beaten = call(&cluster, 4, heartbeat, |r| r.error_code).await;
    assert_eq!(beaten.error_code, 0, "the member is known to the new coordinator");
    let node = coordinator(&cluster).await;
    let request = DescribeGroupsRequest {
        groups: vec![GROUP.to_owned()],
        include_authorized_operations: true,
    };
    let described = send(&node, 5, request).await;
    assert_eq!(
        described.groups[0].authorized_operations, 3400,
        "all operations that Kafka has for groups"
    );
    let listed = call(&cluster, 4, ListGroupsRequest::default(), |r| r.error_code).await;
    assert_eq!(listed.groups[0].group_id, GROUP);
    // While a coordinator is still starting, the list would be incomplete.
    let none: ActorRegistry<ShardId, ShardHandle> = ActorRegistry::default();
    let shards = Shards::new(Arc::clone(&node.host), none.running());
    let starting = Broker::new(
        node.controller.clone(),
        node.partitions.clone(),
        shards,
        node.mirrors.clone(),
    );
    let listed = send(&Arc::new(starting), 4, ListGroupsRequest::default()).await;
    assert_eq!(listed.error_code, ErrorCode::CoordinatorLoadInProgress.code(), "{listed:?}");
    cluster.start_node(crashed).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_survives_a_coordinator_crash_over_local_links() {
    group_lives_through_a_crash_of_its_coordinator("group-local", LinkMode::Local).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_survives_a_coordinator_crash_over_sockets() {
    group_lives_through_a_crash_of_its_coordinator("group-tcp", LinkMode::Tcp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_shard_reloads_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("killed-shard", LinkMode::Local, dir.path()).await;
    create_topic(&cluster, "t", 1).await;
    for offset in 0..20 {
        let request = commit("", -1, &["t"], offset);
        let response = call(&cluster, 9, request, |r| r.topics[0].partitions[0].error_code).await;
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        let node = coordinator(&cluster).await;
        let partition = locate::group_partition(&node.host.image(), GROUP).unwrap();
        if offset % 5 == 4 {
            let id = ShardId { kind: ShardKind::Group, partition };
            node.shards.running.get(&id).unwrap().cell().kill();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(committed(&cluster).await, BTreeMap::from([(("t".to_owned(), 0), offset)]));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_of_a_deleted_topic_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("deleted", LinkMode::Local, dir.path()).await;
    create_topic(&cluster, "kept", 1).await;
    create_topic(&cluster, "gone", 1).await;
    let mut request = commit("", -1, &["kept", "gone"], 7);
    let no_partition = OffsetCommitRequestPartition { partition_index: 1, ..Default::default() };
    request.topics[0].partitions.insert(0, no_partition);
    let code = |r: &OffsetCommitResponse| r.topics[0].partitions[1].error_code;
    let response = call(&cluster, 9, request, code).await;
    let codes = response.topics.iter().flat_map(|topic| &topic.partitions);
    let codes: Vec<i16> = codes.map(|partition| partition.error_code).collect();
    assert_eq!(codes, [3, 0, 0], "only the partition that does not exist is refused");
    let expected = BTreeMap::from([(("gone".to_owned(), 0), 7), (("kept".to_owned(), 0), 7)]);
    assert_eq!(committed(&cluster).await, expected);
    delete_topic(&cluster, "gone").await;
    let end = Instant::now() + WAIT_TIMEOUT;
    while committed(&cluster).await.len() > 1 {
        assert!(Instant::now() < end, "the deleted topic's offset is still there");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(committed(&cluster).await, BTreeMap::from([(("kept".to_owned(), 0), 7)]));
    create_topic(&cluster, "gone", 1).await;
    an_older_topics_offset_is_ignored_and_removed_after_a_load(&cluster, "gone").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_of_a_deleted_topics_offsets_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let all_in_sync = [("min.insync.replicas", "3")];
    let mut cluster = start_with("cannot", LinkMode::Local, dir.path(), &all_in_sync).await;
    create_topic(&cluster, "gone", 1).await;
    let code = |r: &OffsetCommitResponse| r.topics[0].partitions[0].error_code;
    let response = call(&cluster, 9, commit("", -1, &["gone"], 7), code).await;
    assert_eq!(response.topics[0].partitions[0].error_code, 0);

    let node = coordinator(&cluster).await;
    let partition = locate::group_partition(&node.host.image(), GROUP).unwrap();
    let topic_id = node.host.image().topics.id_of(ShardKind::Group.topic()).unwrap();
    let at = TopicIdPartition { topic_id, partition };
    let away = cluster.brokers().keys().copied().find(|id| *id != node.host.node_id()).unwrap();
    cluster.crash_node(away).await;
    let is_out =
        |image: &raft::MetadataImage| !image.topics.partition(at).unwrap().is_in_sync(away);
    assert!(node.host.wait_for_image(WAIT_TIMEOUT, is_out).await);
    delete_topic(&cluster, "gone").await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(stored_topics(&node, partition).await, ["gone"], "too few replicas are in sync");

    cluster.start_node(away).await.unwrap();
    let end = Instant::now() + WAIT_TIMEOUT;
    while !stored_topics(&node, partition).await.is_empty() {
        assert!(Instant::now() < end, "the deleted topic's offset is still there");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.stop().await;
}

/// The new leader's high watermark may be below the last commit, and cannot advance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_coordinator_under_min_isr_serves_committed_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let all_in_sync = [("min.insync.replicas", "3")];
    let mut cluster = start_with("few", LinkMode::Local, dir.path(), &all_in_sync).await;
    create_topic(&cluster, "t", 1).await;
    let code = |r: &OffsetCommitResponse| r.topics[0].partitions[0].error_code;
    let response = call(&cluster, 9, commit("", -1, &["t"], 7), code).await;
    assert_eq!(code(&response), 0);
    let first = coordinator(&cluster).await.host.node_id();
    cluster.crash_node(first).await;
    assert_eq!(committed(&cluster).await, BTreeMap::from([(("t".to_owned(), 0), 7)]));
    cluster.stop().await;
}

async fn delete_topic(cluster: &DevCluster, name: &str) {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.to_owned()],
        topics: vec![protocol::messages::delete_topics_request::DeleteTopicState {
            name: Some(name.to_owned()),
            ..Default::default()
        }],
        ..DeleteTopicsRequest::default()
    };
    let any = cluster.brokers().values().next().unwrap();
    controller_client::forward(
        &any.host,
        ForwardingInfo::default(),
        &Request::DeleteTopics(request),
    )
    .await
    .unwrap();
}

/// The topics of which a node's coordinator stores the group's offsets.
async fn stored_topics(node: &Broker, partition: PartitionIndex) -> Vec<String> {
    let id = ShardId { kind: ShardKind::Group, partition };
    let shard = node
        .shards
        .running
        .get(&id)
        .and_then(ShardHandle::of::<coordinator::GroupMachine>)
        .unwrap();
    let all = OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        topics: None,
        ..OffsetFetchRequestGroup::default()
    };
    match shard.call(GroupCommand::FetchOffsets(all), WAIT_TIMEOUT).await {
        Ok(GroupResponse::FetchOffsets(stored)) => {
            stored.offsets.topics.into_iter().map(|topic| topic.name).collect()
        }
        other => panic!("no offsets: {:?}", other.err()),
    }
}

async fn an_older_topics_offset_is_ignored_and_removed_after_a_load(
    cluster: &DevCluster,
    topic: &str,
) {
    let node = coordinator(cluster).await;
    let partition = locate::group_partition(&node.host.image(), GROUP).unwrap();
    let id = ShardId { kind: ShardKind::Group, partition };
    let shard =
        || node.shards.running.get(&id).and_then(ShardHandle::of::<coordinator::GroupMachine>);
    let mut request = commit("", -1, &[topic], 99);
    request.topics[0].topic_id = Uuid::from_u128(1);
    let command = GroupCommand::CommitOffsets { request, api_version: 9 };
    shard().unwrap().call(command, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(committed(cluster).await.get(&(topic.to_owned(), 0)), None);

    node.shards.running.get(&id).unwrap().cell().kill();
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let all = OffsetFetchRequestGroup { group_id: GROUP.to_owned(), ..Default::default() };
        let all = GroupCommand::FetchOffsets(OffsetFetchRequestGroup { topics: None, ..all });
        if let Some(shard) = shard()
            && let Ok(GroupResponse::FetchOffsets(stored)) = shard.call(all, WAIT_TIMEOUT).await
            && stored.offsets.topics.iter().all(|stored| stored.name != topic)
        {
            assert_eq!(stored.offsets.topics.len(), 1, "the other topic's offset stays");
            return;
        }
        assert!(Instant::now() < end, "the older topic's offset is still stored");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn row(state: MirroringState, leader_epoch: i32, transition: i64) -> StoredState {
    StoredState {
        state,
        leader_epoch: LeaderEpoch(leader_epoch),
        transition,
        reason: Some(Problem::TopicDeleted),
        ..StoredState::unknown()
    }
}

/// Creates the mirror, and raises the leader epochs of a topic to 4.
async fn prepare_mirror(cluster: &DevCluster, topic_id: TopicId, partitions: i32) {
    let any = cluster.brokers().values().next().unwrap();
    let request = CreateMirrorRequest {
        mirror_name: MIRROR.to_owned(),
        config: vec![CreatableMirrorConfig {
            name: "bootstrap.servers".to_owned(),
            value: Some("127.0.0.1:1".to_owned()),
        }],
        ..CreateMirrorRequest::default()
    };
    let request = Request::CreateMirror(request);
    controller_client::forward(&any.host, ForwardingInfo::default(), &request).await.unwrap();
    let partitions =
        (0..partitions).map(|index| BumpPartition { partition_index: index, min_leader_epoch: 3 });
    let topics = vec![BumpTopic { topic_id: topic_id.0, partitions: partitions.collect() }];
    let request = Request::from(BumpLeaderEpochsRequest { topics });
    controller_client::call(&any.host, request, WAIT_TIMEOUT).await.unwrap();
    for broker in cluster.brokers().values() {
        let raised = |image: &raft::MetadataImage| {
            let mut partitions = image.topics.by_id(topic_id).unwrap().partitions.values();
            partitions.all(|partition| partition.leader_epoch == LeaderEpoch(4))
        };
        assert!(broker.host.wait_for_image(WAIT_TIMEOUT, raised).await);
    }
}

async fn mirror_states_are_kept(name: &str, links: LinkMode) {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(name, links, dir.path()).await;
    let topic_id = create_topic(&cluster, "t", 8).await;
    let partitions: Vec<TopicIdPartition> = (0..8)
        .map(|index| TopicIdPartition { topic_id, partition: PartitionIndex(index) })
        .collect();
    let first = Arc::clone(&cluster.brokers()[&NodeId(1)]);
    let second = Arc::clone(&cluster.brokers()[&NodeId(2)]);
    locate::ensure_topic(&first.host, ShardKind::MirrorState, WAIT_TIMEOUT).await.unwrap();
    prepare_mirror(&cluster, topic_id, 8).await;

    let read = mirror_states::read(&second.shards, MIRROR, partitions.clone(), WAIT_TIMEOUT).await;
    assert!(read.values().all(|row| *row == Ok(StoredState::unknown())), "{read:?}");
    let preparing = row(MirroringState::Preparing, 3, 1);
    let rows = partitions.iter().map(|at| (*at, preparing.clone()));
    let written = mirror_states::write(&first.shards, MIRROR, rows.clone(), WAIT_TIMEOUT).await;
    assert!(written.len() == 8 && written.values().all(|row| row.is_ok()), "{written:?}");
    let resent = mirror_states::write(&second.shards, MIRROR, rows, WAIT_TIMEOUT).await;
    assert!(resent.values().all(|row| row.is_ok()), "a resend succeeds: {resent:?}");
    each_state_has_one_coordinator(&cluster, topic_id, &preparing).await;

    let deposed = partitions.iter().map(|at| (*at, row(MirroringState::Mirroring, 2, 9)));
    let written = mirror_states::write(&first.shards, MIRROR, deposed, WAIT_TIMEOUT).await;
    let fenced = Err(ErrorCode::FencedLeaderEpoch);
    assert!(written.values().all(|row| *row == fenced), "{written:?}");

    // Rows that no leader can have written. All codes but the last are retriable.
    let nothing = TopicId(Uuid::from_u128(77));
    for (mirror, topic_id, row, code) in [
        (
            MIRROR,
            topic_id,
            row(MirroringState::Mirroring, i32::MAX, 2),
            ErrorCode::UnknownLeaderEpoch,
        ),
        (MIRROR, nothing, row(MirroringState::Mirroring, 4, 2), ErrorCode::UnknownTopicId),
        (
            "nobody",
            topic_id,
            row(MirroringState::Mirroring, 4, 2),
            ErrorCode::UnknownTopicOrPartition,
        ),
        (MIRROR, topic_id, row(MirroringState::Mirroring, 4, i64::MAX), ErrorCode::InvalidRequest),
    ] {
        let topic = WriteMirrorStateTopic {
            name: "t".to_owned(),
            topic_id: topic_id.0,
            partitions: (0..8).map(|index| row.to_write(index)).collect(),
        };
        let request = WriteMirrorStatesRequest {
            mirror_name: mirror.to_owned(),
            topics: vec![topic],
            stopped_topics: Vec::new(),
        };
        let written = served_states::write(&first.shards, request).await;
        let rows = &written.topics[0].partitions;
        assert!(
            rows.len() == 8 && rows.iter().all(|row| row.error_code == code.code()),
            "{rows:?}"
        );
    }

    cluster.crash_node(NodeId(3)).await;
    let read = mirror_states::read(&second.shards, MIRROR, partitions.clone(), WAIT_TIMEOUT).await;
    assert!(read.values().all(|row| row.as_ref() == Ok(&preparing)), "{read:?}");
    let mirroring = row(MirroringState::Mirroring, 4, 2);
    let rows = partitions.iter().map(|at| (*at, mirroring.clone()));
    let written = mirror_states::write(&first.shards, MIRROR, rows, WAIT_TIMEOUT).await;
    assert!(written.values().all(|row| row.is_ok()), "{written:?}");
    cluster.stop().await;
}

/// Of all brokers, only the one that FindCoordinator names reads and writes a partition's state.
async fn each_state_has_one_coordinator(
    cluster: &DevCluster,
    topic_id: TopicId,
    stored: &StoredState,
) {
    let client = &cluster.brokers()[&NodeId(1)];
    let mut coordinators = Vec::new();
    for partition in 0..8 {
        let request = FindCoordinatorRequest {
            key_type: 3,
            coordinator_keys: vec![format!("{MIRROR}:{topic_id}:{partition}")],
            ..FindCoordinatorRequest::default()
        };
        let response = send(client, 7, request).await;
        assert_eq!(response.coordinators[0].error_code, 0, "{response:?}");
        coordinators.push(NodeId(response.coordinators[0].node_id));
    }
    let served = (stored.state.as_i8(), 0);
    let elsewhere = (16, 16);
    for (id, broker) in cluster.brokers() {
        let mut expected: Vec<(i8, i16)> = coordinators
            .iter()
            .map(|coordinator| if coordinator == id { served } else { elsewhere })
            .collect();
        let topic = |name: &str, count| ReadMirrorStateTopic {
            name: name.to_owned(),
            partitions: (0..count)
                .map(|partition_index| ReadMirrorStatePartition { partition_index })
                .collect(),
        };
        let request = ReadMirrorStatesRequest {
            mirror_name: MIRROR.to_owned(),
            topics: vec![topic("t", 9), topic("missing", 1)],
        };
        let read = send(broker, 0, request).await;
        let rows = read.topics.iter().flat_map(|topic| &topic.partitions);
        let rows: Vec<(i8, i16)> = rows.map(|row| (row.state, row.error_code)).collect();

        let topic = WriteMirrorStateTopic {
            name: "t".to_owned(),
            topic_id: topic_id.0,
            partitions: (0..8).map(|index| stored.to_write(index)).collect(),
        };
        let request = WriteMirrorStatesRequest {
            mirror_name: MIRROR.to_owned(),
            topics: vec![topic],
            stopped_topics: Vec::new(),
        };
        let written = send(broker, 0, request).await;
        let written = written.topics[0].partitions.iter().map(|row| row.error_code);
        assert!(written.eq(expected.iter().map(|(_, code)| *code)), "a resend to broker {id}");
        // Partition 8 of t does not exist, nor does the other topic.
        expected.extend([(16, 3), (16, 3)]);
        assert_eq!(rows, expected, "read from broker {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_states_are_kept_over_local_links() {
    mirror_states_are_kept("states-local", LinkMode::Local).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_states_are_kept_over_sockets() {
    mirror_states_are_kept("states-tcp", LinkMode::Tcp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_coordinator_types_get_a_non_retriable_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("types", LinkMode::Local, dir.path()).await;
    let any = Arc::clone(&cluster.brokers()[&NodeId(1)]);
    let code = async |key_type: i8, key: &str, version: i16| {
        let request = FindCoordinatorRequest {
            key: key.to_owned(),
            key_type,
            coordinator_keys: vec![key.to_owned()],
        };
        let response = send(&any, version, request).await;
        ErrorCode::from_code(if version < 4 {
            response.error_code
        } else {
            response.coordinators[0].error_code
        })
    };
    assert_eq!(code(1, "t", 3).await, ErrorCode::None);
    assert_eq!(code(2, "g:AAAAAAAAAAAAAAAAAAAAAQ:0", 5).await, ErrorCode::InvalidRequest);
    assert_eq!(code(2, "g:AAAAAAAAAAAAAAAAAAAAAQ:0", 6).await, ErrorCode::None);
    assert_eq!(code(3, "dr", 6).await, ErrorCode::InvalidRequest);
    assert_eq!(code(3, "dr/x", 7).await, ErrorCode::InvalidRequest);
    assert_eq!(code(3, "dr", 7).await, ErrorCode::None);
    assert_eq!(code(3, "dr:AAAAAAAAAAAAAAAAAAAAAQ:0", 7).await, ErrorCode::None);
    assert_eq!(code(0, "g", 0).await, ErrorCode::None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_partition_loses_no_acknowledged_commit() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("killed-partition", LinkMode::Local, dir.path()).await;
    create_topic(&cluster, "t", 1).await;
    for offset in 0..30 {
        let node = coordinator(&cluster).await;
        let image = node.host.image();
        // Only from the node's own image: the client may have sent its request to another node.
        if offset % 5 == 4
            && let Some(topic_id) = image.topics.id_of(ShardKind::Group.topic())
            && let Some(partition) = locate::group_partition(&image, GROUP)
            && let Some(found) = node.partitions.get(&TopicIdPartition { topic_id, partition })
        {
            found.cell().kill();
        }
        let request = commit("", -1, &["t"], offset);
        let code = |r: &OffsetCommitResponse| r.topics[0].partitions[0].error_code;
        let response = call(&cluster, 9, request, code).await;
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        assert_eq!(committed(&cluster).await, BTreeMap::from([(("t".to_owned(), 0), offset)]));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_coordinators_restart_their_shards() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("killed-supervisor", LinkMode::Local, dir.path()).await;
    create_topic(&cluster, "t", 1).await;
    for offset in 0..3 {
        let request = commit("", -1, &["t"], offset);
        let code = |r: &OffsetCommitResponse| r.topics[0].partitions[0].error_code;
        let response = call(&cluster, 9, request, code).await;
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        let node = coordinator(&cluster).await;
        let actors = format!("node/{}/coordinators", node.host.node_id());
        cluster.chaos().execute(chaos_api::Command::Kill { actors }).await.unwrap();
        assert_eq!(committed(&cluster).await, BTreeMap::from([(("t".to_owned(), 0), offset)]));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_that_wait_for_their_turn_leave_room_for_another_account() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("full-shard", LinkMode::Local, dir.path()).await;
    // Waits until the shard has loaded.
    committed(&cluster).await;
    let node = coordinator(&cluster).await;
    let shard = locate::group_shard(&node.shards, GROUP).unwrap();
    let owner = |name: &str| net::BudgetOwner::Principal(name.into());
    let sender = |name: &str| {
        CommandSender::new(Arc::clone(&node.budgets.slow_accounts), owner(name), None)
    };
    let describe = |name: &str, timeout: Duration| {
        let api = coordinator::groups::DescribeApi::Classic { api_version: 5 };
        let command = GroupCommand::Describe(api, vec![GROUP.to_owned()]);
        Box::pin(shard.call_for(Some(sender(name)), command, timeout))
    };
    node.budgets.slow_accounts.add(owner("slow"), WAIT_TIMEOUT);
    let mut running = sender("slow");
    running.wait_for_turn().await;
    let mut backlog = Vec::new();
    for _ in 0..SHARD_REQUESTS_MAX + 10 {
        let mut waiting = describe("slow", WAIT_TIMEOUT * 3);
        assert!(tokio::task::unconstrained(waiting.as_mut()).now_or_never().is_none());
        backlog.push(waiting);
    }
    assert!(describe("other", WAIT_TIMEOUT).await.is_ok());
    drop((backlog, running));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_of_many_groups_keeps_their_order_across_commands_and_coordinators() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start("many-groups", LinkMode::Local, dir.path()).await;
    create_topic(&cluster, "t", 1).await;
    let code = |r: &OffsetCommitResponse| r.topics[0].partitions[0].error_code;
    call(&cluster, 9, commit("", -1, &["t"], 7), code).await;

    let ids: Vec<_> = (0..600).map(|n| format!("other-{n}")).chain([GROUP.to_owned()]).collect();
    let groups = ids.iter().map(|id| OffsetFetchRequestGroup::all_offsets(id)).collect();
    let request = OffsetFetchRequest { groups, ..OffsetFetchRequest::default() };
    let response = call(&cluster, 8, request, |r| r.groups[600].error_code).await;

    assert!(response.groups.iter().map(|group| &group.group_id).eq(&ids));
    assert_eq!(response.groups[600].topics[0].partitions[0].committed_offset, 7);
    let moved = ErrorCode::NotCoordinator.code();
    assert!(response.groups.iter().any(|group| group.error_code == moved));
    cluster.stop().await;
}
