//! Every API this node serves, in one table: who may call it, and what handles it. The handlers
//! are in their own files.

use protocol::api::{ApiKey, Request, Response};

use super::await_topics::await_topics;
use super::context::RequestContext;
use super::groups::{deletion, offsets};
use super::link;
use super::listener_purpose::ListenerPurpose;
use super::mirrors::summary::Summary;
use super::started_request::{Answer, StartedRequest};
use super::{
    acls, admin, api_versions, delete_records, describe_client_quotas, describe_cluster,
    describe_configs, describe_log_dirs, describe_quorum, describe_topic_partitions, epochs,
    fetch, find_coordinator, groups, init_producer_id, list_config_resources, list_offsets,
    locate_offsets, metadata, mirrors, produce, quorum, sasl,
};
use crate::coordinators::served_states;

/// Who may call an API, and so which listeners serve it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Everyone, over any listener: admin tools may use a controller's, too (KIP-919).
    Everybody,
    /// Clients, and brokers as clients of each other.
    Clients,
    /// Clients that change mirrors; `mirror.admin.listeners` can restrict them to some listeners.
    MirrorAdmins,
    /// The other brokers of the cluster.
    Brokers,
    /// The other nodes of the cluster, over the controller listeners.
    Nodes,
    /// The other brokers, over the inter-broker or the controller listeners.
    BrokersAndNodes,
}

impl Callers {
    /// Whether only this cluster's own nodes may call it.
    pub fn are_nodes(self) -> bool {
        matches!(self, Callers::Brokers | Callers::Nodes | Callers::BrokersAndNodes)
    }
}

/// Generates the functions below from the table. A row's handler is an expression over the request
/// and its context.
macro_rules! apis {
    (
        |$context:ident, $request:ident|
        started on arrival { $($early:ident, $early_callers:ident: $begin:expr;)* }
        run in turn { $($api:ident, $callers:ident: $answer:expr;)* }
    ) => {
        /// Who may call an API; `None` if it is not served. As in Kafka, a request for an unknown
        /// API closes the connection.
        pub fn callers(key: ApiKey) -> Option<Callers> {
            match key {
                $(ApiKey::$early => Some(Callers::$early_callers),)*
                $(ApiKey::$api => Some(Callers::$callers),)*
                _ => None,
            }
        }

        /// Starts a request. Unless the table starts it on arrival, it runs once all earlier
        /// requests are answered, or at once on a link between nodes.
        pub async fn begin($context: RequestContext, $request: Request) -> StartedRequest {
            match $request {
                $(Request::$early($request) => $begin,)*
                other => StartedRequest::later(async move {
                    answer($context, other).await.map_or(Answer::Close, Answer::Response)
                }),
            }
        }

        /// Runs a request to completion; `None` for those that start on arrival.
        #[expect(unused_variables, reason = "some responses are the same for every request")]
        pub async fn answer($context: RequestContext, $request: Request) -> Option<Response> {
            if let Some(refusal) = refusal_without_mirroring(&$context, $request.api_key()) {
                return Some(refusal);
            }
            Some(match $request {
                $(Request::$api($request) => Response::from($answer),)*
                _ => return None,
            })
        }
    };
}

apis! {
    |context, request|

    // Writes keep their order this way, although their results are awaited concurrently.
    started on arrival {
        Produce, Clients: produce::begin(context, request).await;
    }

    run in turn {
        ApiVersions, Everybody: api_versions::answer(&context, &request, &advertised(&context));
        SaslHandshake, Everybody: sasl::handshake();
        SaslAuthenticate, Everybody: sasl::authenticate();

        Fetch, Clients: fetch::fetch(context, request).await;
        InitProducerId, Clients: init_producer_id::init_producer_id(context, request).await;
        ListOffsets, Clients: list_offsets::list_offsets(context, request).await;
        OffsetForLeaderEpoch, Clients: epochs::offset_for_leader_epoch(&context, &request);

        DescribeCluster, Everybody: describe_cluster::describe_cluster(&context, &request);
        DescribeConfigs, Everybody: describe_configs::describe_configs(&context, request);
        DescribeLogDirs, Clients: describe_log_dirs::describe_log_dirs(&context, request).await;
        DescribeQuorum, Everybody: describe_quorum::describe_quorum(&context, request).await;
        ListConfigResources, Clients:
            list_config_resources::list_config_resources(&context, &request);
        DescribeTopicPartitions, Clients:
            describe_topic_partitions::describe_topic_partitions(&context, &request);
        Metadata, Clients: metadata::metadata(context, request).await;

        DeleteRecords, Clients: delete_records::delete_records(&context, request).await;

        CreatePartitions, Everybody: admin::create_partitions(context, request).await;
        CreateTopics, Everybody: admin::create_topics(context, request).await;
        DeleteTopics, Everybody: admin::delete_topics(context, request).await;
        ElectLeaders, Everybody: admin::elect_leaders(context, request).await;
        UnregisterBroker, Everybody: admin::unregister_broker(context, request).await;
        UpdateFeatures, Everybody: admin::update_features(context, request).await;
        AlterConfigs, Everybody: admin::alter_configs(context, request).await;
        IncrementalAlterConfigs, Everybody:
            admin::incremental_alter_configs(context, request).await;
        ListPartitionReassignments, Everybody: admin::list_partition_reassignments();

        DescribeAcls, Everybody: acls::refuse(request);
        CreateAcls, Everybody: acls::refuse(request);
        DeleteAcls, Everybody: acls::refuse(request);
        DescribeClientQuotas, Clients: describe_client_quotas::describe_client_quotas(&request);

        FindCoordinator, Clients: find_coordinator::find_coordinator(&context, request).await;
        JoinGroup, Clients: groups::join(&context, request).await;
        SyncGroup, Clients: groups::sync(&context, request).await;
        Heartbeat, Clients: groups::heartbeat(&context, request).await;
        LeaveGroup, Clients: groups::leave(&context, request).await;
        ListGroups, Clients: groups::list(&context, request).await;
        DescribeGroups, Clients: groups::describe(&context, request).await;
        OffsetCommit, Clients: offsets::commit(&context, request).await;
        OffsetFetch, Clients: offsets::fetch(&context, request).await;
        DeleteGroups, Clients: deletion::delete_groups(&context, request).await;
        OffsetDelete, Clients: deletion::delete_offsets(&context, request).await;

        // Brokers of other clusters may read mirrors too. They assume that a cluster has no
        // mirroring unless it lists both keys.
        ListMirrors, Clients: mirrors::list(&context);
        DescribeMirrors, Clients: mirrors::describe_or_check(&context, request).await;
        CreateMirror, MirrorAdmins: mirrors::create(&context, request).await;
        DeleteMirror, MirrorAdmins: mirrors::delete(&context, request).await;
        StartMirrorTopics, MirrorAdmins:
            mirrors::start::start(&context, request).await.summarized();
        StopMirrorTopics, MirrorAdmins: mirrors::stop(&context, request).await.summarized();

        PauseMirrorTopics, MirrorAdmins:
            mirrors::pause::pause(&context, request).await.summarized();
        ResumeMirrorTopics, MirrorAdmins:
            mirrors::pause::resume(&context, request).await.summarized();

        LocateOffsets, Brokers: locate_offsets::locate_offsets(&context.broker, &request).await;
        PreviewMirrorStart, Brokers: mirrors::start::cuts::here(&context, &request).await;
        RetryMirrorTopics, Brokers: mirrors::retry::here(&context, &request);
        AwaitTopics, Brokers: await_topics(&context.broker, &request).await;
        ReadMirrorStates, Brokers: served_states::read(&context.broker.shards, request).await;
        WriteMirrorStates, Brokers: served_states::write(&context.broker.shards, request).await;

        QuorumHello, Nodes: context.broker.controller.on_quorum_hello(request).await;
        FetchMetadata, Nodes: context.broker.controller.on_fetch_metadata(request).await;
        RaftRpc, Nodes: context.broker.controller.on_raft_rpc(request.payload).await;
        Forward, Nodes: quorum::on_forward(&context, request).await;
        AlterPartition, Nodes: quorum::submit(&context, request).await;
        BrokerRegistration, Nodes: quorum::submit(&context, request).await;
        BrokerHeartbeat, Nodes: quorum::submit(&context, request).await;
        AllocateProducerIds, Nodes: quorum::submit(&context, request).await;
        RecordMirrorEvents, Nodes: quorum::submit(&context, request).await;
        RecordMirrorStops, Nodes: quorum::submit(&context, request).await;
        RecordSourceClusterId, Nodes: quorum::submit(&context, request).await;
        OpenLink, BrokersAndNodes: link::open(&context, &request);
        BumpLeaderEpochs, BrokersAndNodes: quorum::submit(&context, request).await;
    }
}

/// Whether the listener that a request came in on serves this key.
pub fn serves(context: &RequestContext, key: ApiKey) -> bool {
    let listener = context.listener;
    callers(key).is_some_and(|callers| match callers {
        Callers::Everybody => true,
        Callers::Clients => listener != ListenerPurpose::Controller,
        Callers::MirrorAdmins => {
            listener != ListenerPurpose::Controller && context.administers_mirrors()
        }
        Callers::Brokers => listener == ListenerPurpose::InterBroker,
        Callers::Nodes => listener == ListenerPurpose::Controller,
        Callers::BrokersAndNodes => listener != ListenerPurpose::Client,
    })
}

/// The response to a request of cluster mirroring while that feature is disabled.
fn refusal_without_mirroring(context: &RequestContext, key: ApiKey) -> Option<Response> {
    if !key.is_mirroring() {
        return None;
    }
    let disabled = context.broker.host.image().check_mirroring_enabled().err()?;
    Some(Response::refusal(key, disabled.code(), &disabled.to_string()))
}

/// The APIs that a listener serves.
fn advertised(context: &RequestContext) -> Vec<ApiKey> {
    let keys = ApiKey::ALL.iter().copied();
    keys.filter(|key| serves(context, *key)).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use protocol::error_code::ErrorCode;
    use protocol::messages::{
        BumpLeaderEpochsRequest, CreateMirrorRequest, DeleteMirrorRequest, DescribeMirrorsRequest,
        ListMirrorsRequest, PauseMirrorTopicsRequest, ReadMirrorStatesRequest,
        ResumeMirrorTopicsRequest, StartMirrorTopicsRequest, StopMirrorTopicsRequest,
        WriteMirrorStatesRequest,
    };
    use raft::{FeatureLevel, MetadataRecord};

    use super::*;
    use crate::test_nodes::TestNodes;

    #[tokio::test]
    async fn no_mirroring_request_is_served_while_the_feature_is_disabled() {
        let mut nodes = TestNodes::start(1, "").await;
        let (node, host) = (Arc::clone(nodes.node(1)), Ipv4Addr::LOCALHOST.into());
        let of = ListenerPurpose::InterBroker;
        let context = RequestContext::of_client(node, of, Arc::from("PLAINTEXT"), host);
        let list = || Request::from(ListMirrorsRequest::default());
        assert_eq!(answer(context.clone(), list()).await.unwrap().error_code(), 0);
        let disabled = FeatureLevel { name: raft::MIRROR_VERSION.to_owned(), level: 0 };
        nodes.agree(&[MetadataRecord::FeatureLevel(disabled)]);
        let requests: [Request; 11] = [
            list(),
            DescribeMirrorsRequest::default().into(),
            CreateMirrorRequest::default().into(),
            DeleteMirrorRequest::default().into(),
            StartMirrorTopicsRequest::default().into(),
            StopMirrorTopicsRequest::default().into(),
            PauseMirrorTopicsRequest::default().into(),
            ResumeMirrorTopicsRequest::default().into(),
            ReadMirrorStatesRequest::default().into(),
            WriteMirrorStatesRequest::default().into(),
            BumpLeaderEpochsRequest::default().into(),
        ];
        for request in requests {
            let response = answer(context.clone(), request).await.unwrap();
            let code = ErrorCode::UnsupportedVersion.code();
            assert_eq!(response.error_code(), code, "{response:?}");
        }
    }

    #[tokio::test]
    async fn clients_cannot_touch_mirror_states_or_leader_epochs() {
        let nodes = TestNodes::start(1, "").await;
        let keys = [ApiKey::ReadMirrorStates, ApiKey::WriteMirrorStates, ApiKey::BumpLeaderEpochs];
        let served = |listener| {
            let (node, host) = (Arc::clone(nodes.node(1)), Ipv4Addr::LOCALHOST.into());
            let context = RequestContext::of_client(node, listener, Arc::from("PLAINTEXT"), host);
            keys.map(|key| serves(&context, key))
        };
        assert_eq!(served(ListenerPurpose::Client), [false; 3]);
        assert_eq!(served(ListenerPurpose::InterBroker), [true; 3]);
        assert_eq!(served(ListenerPurpose::Controller), [false, false, true]);
    }

    #[tokio::test]
    async fn mirrors_are_administered_only_where_the_settings_say() {
        let nodes = TestNodes::start(1, "mirror.admin.listeners=CONTROLLER").await;
        let reads = [ApiKey::ListMirrors, ApiKey::DescribeMirrors];
        let changes = [
            ApiKey::CreateMirror,
            ApiKey::DeleteMirror,
            ApiKey::StartMirrorTopics,
            ApiKey::StopMirrorTopics,
        ];
        for listener in [ListenerPurpose::Client, ListenerPurpose::InterBroker] {
            let of = |name: &str| {
                let (node, host) = (Arc::clone(nodes.node(1)), Ipv4Addr::LOCALHOST.into());
                RequestContext::of_client(node, listener, Arc::from(name), host)
            };
            let (confined, named) = (of("PLAINTEXT"), of("CONTROLLER"));
            assert!(reads.iter().all(|key| serves(&confined, *key) && serves(&named, *key)));
            assert!(changes.iter().all(|key| !serves(&confined, *key) && serves(&named, *key)));
            // Over the inter-broker listener, brokers may still retry or preview a start.
            let is_shared = listener == ListenerPurpose::InterBroker;
            assert_eq!(serves(&confined, ApiKey::RetryMirrorTopics), is_shared);
            assert_eq!(serves(&confined, ApiKey::PreviewMirrorStart), is_shared);
        }
    }
}
