//! What admin tools request of every cluster, in every version.

use actors::host::peers::LinkMode;
use protocol::api::{ApiKey, Request, RequestBody};
use protocol::error_code::ErrorCode;
use protocol::frame::{read_response, request_frame};
use protocol::ids::NodeId;
use protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use protocol::messages::describe_quorum_response::ReplicaState;
use protocol::messages::{
    AlterConfigsRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeQuorumRequest, DescribeQuorumResponse,
};
use raft::ResourceKind;

use crate::fixture::{Fixture, OpenConnection, eventually};

/// Sends a request in the given version, which a client would choose itself.
pub async fn call<R: RequestBody>(
    fixture: &Fixture,
    node: i32,
    version: i16,
    request: R,
) -> R::Response {
    let request: Request = request.into();
    let frame = request_frame(&request, version, 1, Some("it")).unwrap();
    let mut connection = OpenConnection::open(fixture.node(NodeId(node))).await;
    let frame = connection.exchange(&frame).await.expect("the request is served");
    R::Response::try_from(
        read_response(frame.into(), request.api_key(), version, usize::MAX).unwrap().1,
    )
    .unwrap()
}

async fn quorum(
    fixture: &Fixture,
    node: i32,
    version: i16,
    topic: &str,
) -> DescribeQuorumResponse {
    let partitions = vec![PartitionData { partition_index: 0 }];
    let topics = vec![TopicData { topic_name: topic.to_owned(), partitions }];
    call(fixture, node, version, DescribeQuorumRequest { topics }).await
}

fn ids(replicas: &[ReplicaState]) -> Vec<i32> {
    replicas.iter().map(|replica| replica.replica_id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_quorum_lists_voters_and_observers_and_shows_lag() {
    let mut fixture = Fixture::start("describe-quorum", 4, LinkMode::Tcp, &[]).await;
    for version in ApiKey::DescribeQuorum.versions() {
        for node in 1..=4 {
            eventually("every replica has caught up", async || {
                let response = quorum(&fixture, node, version, "__cluster_metadata").await;
                assert_eq!(response.nodes.len(), if version < 2 { 0 } else { 3 });
                let log = &response.topics[0].partitions[0];
                assert_eq!(ids(&log.current_voters), [1, 2, 3]);
                let caught_up = |replica: &ReplicaState| {
                    replica.log_end_offset == log.high_watermark
                        && (version == 0 || replica.last_caught_up_timestamp > 0)
                };
                ids(&log.observers) == [4]
                    && log.current_voters.iter().chain(&log.observers).all(caught_up)
            })
            .await;
        }
        let other = quorum(&fixture, 1, version, "other").await;
        let code = other.topics[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::UnknownTopicOrPartition.code());
    }

    // The record that fences the crashed node never reaches it.
    fixture.cluster.crash_node(NodeId(3)).await;
    eventually("only the crashed voter lags", async || {
        let response = quorum(&fixture, 4, 2, "__cluster_metadata").await;
        let log = &response.topics[0].partitions[0];
        let [first, second, crashed] = &log.current_voters[..] else { panic!("{log:?}") };
        [first, second].iter().all(|live| {
            live.log_end_offset > crashed.log_end_offset
                && live.last_caught_up_timestamp > crashed.last_caught_up_timestamp
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_log_dirs_reports_the_size_of_each_requested_log_once() {
    let fixture = Fixture::start("describe-log-dirs", 1, LinkMode::Local, &[]).await;
    fixture.create("t", 2, 1).await;
    fixture.produce(fixture.id("t", 0), "a").await;
    fixture.produce(fixture.id("t", 1), "abc").await;
    let size = i64::try_from(fixture.log(NodeId(1), "t").len()).unwrap();
    let topic =
        |name: &str| DescribableLogDirTopic { topic: name.to_owned(), partitions: vec![7, 1, 1] };
    for version in ApiKey::DescribeLogDirs.versions() {
        for (topics, expected) in [
            (None, vec![(0, size), (1, size + 2)]),
            (Some(vec![topic("t"), topic("unknown"), topic("t")]), vec![(1, size + 2)]),
            (Some(Vec::new()), Vec::new()),
        ] {
            let response = call(&fixture, 1, version, DescribeLogDirsRequest { topics }).await;
            let [directory] = &response.results[..] else { panic!("{response:?}") };
            assert_eq!(directory.log_dir, fixture.data(NodeId(1)).display().to_string());
            assert_eq!((1..directory.total_bytes).contains(&directory.usable_bytes), version >= 4);
            let logs = directory.topics.iter().flat_map(|topic| &topic.partitions);
            let sizes: Vec<_> =
                logs.map(|log| (log.partition_index, log.partition_size)).collect();
            assert_eq!(sizes, expected);
        }
    }
}

/// The explicit settings of topic `t`, requested with an empty list of keys.
async fn topic_settings(fixture: &Fixture) -> Vec<String> {
    let resources = vec![DescribeConfigsResource {
        resource_type: ResourceKind::Topic.code(),
        resource_name: "t".to_owned(),
        configuration_keys: Some(Vec::new()),
    }];
    let request = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
    let response = fixture.call(1, request).await;
    let explicit = response.results[0].configs.iter().filter(|one| one.config_source == 1);
    explicit.map(|one| format!("{}={}", one.name, one.value.as_ref().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alter_configs_replaces_all_settings_or_none() {
    let fixture = Fixture::start("alter-configs", 1, LinkMode::Local, &[]).await;
    fixture.create("t", 1, 1).await;
    for version in ApiKey::AlterConfigs.versions() {
        let alter = async |kind: ResourceKind, name: &str, value: Option<&str>, validate_only| {
            let resources = vec![AlterConfigsResource {
                resource_type: kind.code(),
                resource_name: "t".to_owned(),
                configs: vec![AlterableConfig { name: name.into(), value: value.map(Into::into) }],
            }];
            let request = AlterConfigsRequest { resources, validate_only };
            let mut response = call(&fixture, 1, version, request).await;
            response.responses.remove(0)
        };
        for (name, value, validate_only, code, settings) in [
            ("retention.ms", Some("5"), false, ErrorCode::None, "retention.ms=5"),
            ("segment.ms", Some("7"), true, ErrorCode::None, "retention.ms=5"),
            ("segment.ms", None, false, ErrorCode::InvalidRequest, "retention.ms=5"),
            ("no.such.key", Some("7"), false, ErrorCode::InvalidConfig, "retention.ms=5"),
            ("mirror.name", Some("dr"), false, ErrorCode::InvalidRequest, "retention.ms=5"),
            ("segment.ms", Some("7"), false, ErrorCode::None, "segment.ms=7"),
        ] {
            let result = alter(ResourceKind::Topic, name, value, validate_only).await;
            assert_eq!(result.error_code, code.code(), "{result:?}");
            assert_eq!(topic_settings(&fixture).await, [settings]);
        }
        let mirror = alter(ResourceKind::Mirror, "bootstrap.servers", Some("a:1"), false).await;
        assert_eq!(mirror.error_code, ErrorCode::InvalidRequest.code());
        assert!(mirror.error_message.unwrap().contains("IncrementalAlterConfigs"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_item_of_an_acl_request_gets_security_disabled() {
    let fixture = Fixture::start("acls", 1, LinkMode::Local, &[]).await;
    for version in ApiKey::DescribeAcls.versions() {
        let create =
            CreateAclsRequest { creations: vec![Default::default(); 2], copied_by_mirror: None };
        let created = call(&fixture, 1, version, create).await;
        let delete = DeleteAclsRequest { filters: vec![Default::default(); 3] };
        let deleted = call(&fixture, 1, version, delete).await;
        let described = call(&fixture, 1, version, DescribeAclsRequest::default()).await;
        let mut codes = vec![described.error_code];
        codes.extend(created.results.iter().map(|result| result.error_code));
        codes.extend(deleted.filter_results.iter().map(|result| result.error_code));
        assert_eq!(codes, [ErrorCode::SecurityDisabled.code(); 6]);
    }
}
