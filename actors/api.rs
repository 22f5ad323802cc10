//! Every API this node serves, in one table: who may call it, which permissions it needs, and what
//! handles it. The handlers are in their own files. What an API's items are, and where its errors
//! go, is marked in its schema (see `protocol::items`). While a mirror forwards writes, the
//! dispatch passes what concerns its source to `standby::port` instead of the handler.

pub(crate) mod admin;
mod audit;
pub mod authorization;
mod batching;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod groups;
pub(crate) mod merging;
pub(crate) mod mirrors;
pub(crate) mod records;
pub(crate) mod security;
mod shares;
pub(crate) mod special;
pub mod standby;
pub(crate) mod transactions;

use std::ops::ControlFlow;
use std::sync::Arc;

use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages::ProduceRequest;
use raft::acl::{Operation, ResourceType};

use crate::coordinators::served_states;
use crate::host::reachability;
use crate::request::access::CallerAccess;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;
use crate::request::started::{ClientReply, StartedRequest};
use admin::reassignments;
use authorization::{AccessRule, Divided, authorize, controller, mirror_permissions};
use cluster::await_topics::await_topics;
use cluster::{
    api_versions, describe_cluster, describe_quorum, describe_topic_partitions, find_coordinator,
    metadata, open_link, quorum,
};
use configs::{alter_configs, describe_configs, list_config_resources};
use groups::{consumer, deletion, offsets, streams, txn_offsets};
use mirrors::locate_offsets;
use mirrors::summary::Summary;
use records::{
    delete_records, describe_log_dirs, epochs, fetch, list_offsets, produce, repair_partition,
};
use security::{acls, delegation_tokens, sasl, scram_credentials};
use special::Split;
use transactions::{
    add_partitions, copied_commits, describe_producers, init_producer_id, listing,
    write_txn_markers,
};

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

/// Generates the functions below from the table. A row has the API, its [`Callers`], its
/// [`AccessRule`], and its handler: an expression over the request and its context. Before the
/// handler, a special API names functions, in this order:
///
/// - `implies`: adds the items that a request means without naming them. Required if its schema
///   says `empty all`, or no permission on those items would be checked.
/// - `also_needs`: checks permissions that depend on the request's content, after the rule.
///   Required if it can change a mirror, which acts with the broker's own authority.
/// - `audit_if`: selects the authorized requests that the audit log records. Without it, those are
///   all but dry runs, if the rule needs a permission to create, delete or alter.
/// - `on_fault`: adjusts how a request with injected errors is divided, or starts it itself.
///   Without it, those items are refused and the handler gets the rest.
/// - `overlaps_if`: selects the requests that may begin as soon as a coordinator has the previous
///   one of their connection. Without it, each waits for the previous response.
macro_rules! apis {
    (
        |$context:ident, $request:ident|
        started on arrival {
            $(
                $early:ident, $early_callers:ident, InHandler $permission:tt
                $(, on_fault($early_on_fault:path))?: $begin:expr;
            )*
        }
        run in turn {
            $(
                $api:ident, $callers:ident, $rule:ident $(($($of:ident),+))?
                $(, implies($implies:path))?
                $(, also_needs($also_needs:path))?
                $(, audit_if($audit_if:path))?
                $(, on_fault($on_fault:path))?
                $(, overlaps_if($overlaps_if:path))?: $handler:expr;
            )*
        }
    ) => {
        /// Who may call an API.
        pub fn callers(key: ApiKey) -> Callers {
            match key {
                $(ApiKey::$early => Callers::$early_callers,)*
                $(ApiKey::$api => Callers::$callers,)*
            }
        }

        /// The permissions that an API needs.
        pub const fn rule(key: ApiKey) -> AccessRule {
            use Operation::*;
            use ResourceType::*;
            match key {
                $(ApiKey::$early => AccessRule::InHandler $permission,)*
                $(ApiKey::$api => AccessRule::$rule $(($($of),+))?,)*
            }
        }

        $(const _: () = {
            let key = ApiKey::$api;
            let permissions = rule(ApiKey::$api);
            let has_implies = !stringify!($($implies)?).is_empty();
            let has_also_needs = !stringify!($($also_needs)?).is_empty();
            assert!(
                permissions.item_operation().is_none() || !key.filters().is_empty(),
                concat!(stringify!($api), " has a rule for each item, so it must be `divisible`"),
            );
            assert!(
                key.names_mirror_topics()
                    || !matches!(permissions, AccessRule::MirrorAndTopics(..)),
                concat!(stringify!($api), " must mark its `mirror`, and each `topic` by name"),
            );
            assert!(
                has_implies == key.implies_items(),
                concat!(stringify!($api), " needs both `empty all` and `implies`, or neither"),
            );
            assert!(
                has_also_needs || !permissions.can_change_mirror(),
                concat!(stringify!($api), " can change a mirror, so say what it `also_needs`"),
            );
            assert!(
                !has_also_needs || permissions.precedes_handler(),
                concat!(stringify!($api), " has a rule with which `also_needs` never runs"),
            );
        };)*

        /// Adds the items that a request only implies, such as all topics.
        pub(crate) fn spelled_out($context: &RequestContext, mut $request: Request) -> Request {
            match &mut $request {
                $($(Request::$api(body) => $implies($context, body),)?)*
                _ => {}
            }
            $request
        }

        /// Checks the permissions that a request needs beyond those of its rule.
        fn check_content(access: &CallerAccess<'_>, $request: Request) -> Divided {
            match $request {
                $($(Request::$api(body) => $also_needs(access, body),)?)*
                other => (Some(other), None),
            }
        }

        /// Whether an authorized request of an admin API belongs in the audit log.
        fn is_audited($context: &RequestContext, $request: &Request) -> bool {
            match $request {
                $($(Request::$api(body) => $audit_if($context, body),)?)*
                other => !audit::is_dry_run(other),
            }
        }

        /// Starts a request with injected errors, unless the rest of `split` is to be served.
        pub(crate) fn on_fault(
            $context: &RequestContext,
            $request: Request,
            split: &mut Split,
        ) -> Option<StartedRequest> {
            match $request {
                $($(Request::$early(body) => $early_on_fault($context, body, split),)?)*
                $($(Request::$api(body) => $on_fault($context, body, split),)?)*
                _ => None,
            }
        }

        /// Whether a request may run together with its neighbours on the connection.
        pub(crate) fn may_overlap($context: &RequestContext, $request: &Request) -> bool {
            match $request {
                $($(Request::$api(body) => $overlaps_if($context, body),)?)*
                _ => false,
            }
        }

        /// Starts a request. Unless the table starts it on arrival, it runs once all earlier
        /// requests have their responses, or at once on a link between nodes.
        pub async fn begin($context: RequestContext, $request: Request) -> StartedRequest {
            match $request {
                $(Request::$early($request) => $begin,)*
                other => StartedRequest::later(async move {
                    respond($context, other)
                        .await
                        .map_or(ClientReply::Close, ClientReply::Response)
                }),
            }
        }

        /// Runs the handler of an authorized request.
        #[expect(unused_variables, reason = "some responses are the same for every request")]
        async fn handle($context: RequestContext, mut $request: Request) -> Option<Response> {
            if let Some(refusal) = mirroring_refusal(&$context, &$request) {
                return Some(refusal);
            }
            if let Err(refusal) = mirrors::confined::admit(&$context, &mut $request) {
                let code = ErrorCode::PolicyViolation.code();
                return Some($request.refused_whole(code, &refusal.to_string()));
            }

            let $request = match standby::port::divert(&$context, $request) {
                ControlFlow::Break(responding) => return Some(responding.await),
                ControlFlow::Continue(request) => request,
            };
            Some(match $request {
                $(Request::$api($request) => Response::from($handler),)*
                $(Request::$early(_) => return None,)*
            })
        }
    };
}

/// One image decides whether the port takes a request, and what becomes of each of its writes.
async fn begin_produce(context: RequestContext, request: ProduceRequest) -> StartedRequest {
    let image = context.broker.host.image();
    if standby::port::may_be_forwarded(&context, &image, &request) {
        return standby::port::begin_produce(context, &image, request).await;
    }

    produce::begin(context, &image, request).await
}

apis! {
    |context, request|

    // Writes keep their order this way, although their results are awaited concurrently.
    started on arrival {
        Produce, Clients, InHandler(Topic, Write), on_fault(special::close_without_acks):
            begin_produce(context, request).await;
    }

    run in turn {
        ApiVersions, Everybody, Anyone:
            api_versions::api_versions(&context, &request, &advertised(&context));
        SaslHandshake, Everybody, Anyone: sasl::handshake(&context, &request);
        SaslAuthenticate, Everybody, Anyone: sasl::authenticate(&context, &request).await;
        DescribeUserScramCredentials, Clients, Cluster(Describe):
            context.broker.host.image().scram.describe(&request);
        AlterUserScramCredentials, Everybody, Cluster(Alter):
            scram_credentials::alter(context, request).await;
        CreateDelegationToken, Clients, Anyone: delegation_tokens::refuse(&context, request);
        RenewDelegationToken, Clients, Anyone: delegation_tokens::refuse(&context, request);
        ExpireDelegationToken, Clients, Anyone: delegation_tokens::refuse(&context, request);
        DescribeDelegationToken, Clients, Anyone: delegation_tokens::refuse(&context, request);

        // A follower needs CLUSTER_ACTION instead.
        Fetch, Clients, InHandler(Topic, Read),
        implies(fetch::add_session_partitions), on_fault(special::fetch_whole):
            fetch::fetch(context, request).await;
        InitProducerId, Clients, Producers:
            init_producer_id::init_producer_id(context, request).await;
        ListOffsets, Clients, Topics(Describe): list_offsets::list_offsets(context, request).await;
        OffsetForLeaderEpoch, Clients, TopicsOrCluster(Describe, ClusterAction):
            epochs::offset_for_leader_epoch(&context, &request);
        DescribeProducers, Clients, Topics(Read):
            describe_producers::describe_producers(&context.broker, request);
        // Besides coordinators, operators send it to abort a hanging transaction.
        WriteTxnMarkers, Clients, ClusterOrNode(Alter):
            write_txn_markers::write_txn_markers(&context.broker, request).await;

        DescribeCluster, Everybody, ClusterIfController(Alter):
            describe_cluster::describe_cluster(&context, &request);
        DescribeConfigs, Everybody, Resources(DescribeConfigs):
            describe_configs::describe_configs(&context, request);
        DescribeLogDirs, Clients, Cluster(Describe):
            describe_log_dirs::describe_log_dirs(&context, request).await;
        DescribeQuorum, Everybody, Cluster(Describe):
            describe_quorum::describe_quorum(&context, request).await;
        ListConfigResources, Clients, Cluster(DescribeConfigs):
            list_config_resources::list_config_resources(&context, &request);
        DescribeTopicPartitions, Clients, InHandler(Topic, Describe), implies(special::all_topics):
            describe_topic_partitions::describe_topic_partitions(&context, &request);
        // To create a missing topic, also the permissions of CreateTopics.
        Metadata, Clients, InHandler(Topic, Describe),
        implies(special::all_metadata), on_fault(special::list_brokers):
            metadata::metadata(&context, request).await;

        DeleteRecords, Clients, Topics(Delete):
            delete_records::delete_records(&context, request).await;
        // Our own. Like an unclean election, it gives up records to make a partition work again.
        RepairPartition, Clients, Cluster(Alter), audit_if(repair_partition::is_change):
            repair_partition::repair(&context.broker, request).await;

        CreatePartitions, Everybody, Topics(Alter):
            admin::topics::create_partitions(&context, request).await;
        CreateTopics, Everybody, TopicsOrCluster(Create, Create):
            admin::topics::create_topics(&context, request).await;
        DeleteTopics, Everybody, TopicsOrCluster(Delete, Delete):
            admin::topics::delete_topics(context, request).await;
        ElectLeaders, Everybody, Cluster(Alter): admin::elect_leaders(context, request).await;
        UnregisterBroker, Everybody, Cluster(Alter):
            admin::forward(&context, request).await;
        AddRaftVoter, Everybody, Cluster(Alter):
            admin::forward(&context, request).await;
        RemoveRaftVoter, Everybody, Cluster(Alter):
            admin::forward(&context, request).await;
        UpdateFeatures, Everybody, Cluster(Alter): admin::update_features(context, request).await;
        // The controller refuses it for mirrors.
        AlterConfigs, Everybody, Resources(AlterConfigs), also_needs(mirror_permissions::nothing):
            alter_configs::replace(&context, request).await;
        IncrementalAlterConfigs, Everybody, Resources(AlterConfigs),
        also_needs(mirror_permissions::alter_configs):
            alter_configs::alter(&context, request).await;
        // This node's image may lack one that has just begun, which tools would take for complete.
        ListPartitionReassignments, Everybody, Cluster(Describe):
            admin::forward(&context, request).await;
        AlterPartitionReassignments, Everybody, Cluster(Alter):
            reassignments::alter(&context, request).await;
        AlterReplicaLogDirs, Clients, Cluster(Alter):
            reassignments::alter_log_dirs(&context, &request);

        DescribeAcls, Everybody, Cluster(Describe): acls::describe(&context, request);
        CreateAcls, Everybody, Cluster(Alter): acls::create(&context, request).await;
        DeleteAcls, Everybody, Cluster(Alter): acls::delete(&context, request).await;
        DescribeClientQuotas, Clients, Cluster(DescribeConfigs):
            context.broker.host.image().quotas.describe(&request);
        AlterClientQuotas, Everybody, Cluster(AlterConfigs):
            admin::alter_client_quotas(context, request).await;

        FindCoordinator, Clients, CoordinatorKeys(Describe):
            find_coordinator::find_coordinator(&context, request).await;
        JoinGroup, Clients, Groups(Read): groups::join(&context, request).await;
        SyncGroup, Clients, Groups(Read): groups::sync(&context, request).await;
        Heartbeat, Clients, Groups(Read): groups::heartbeat(&context, request).await;
        LeaveGroup, Clients, Groups(Read): groups::leave(&context, request).await;
        // These six also need DESCRIBE on the topics that they name.
        ConsumerGroupHeartbeat, Clients, Groups(Read):
            consumer::heartbeat(&context, request).await;
        ConsumerGroupDescribe, Clients, Groups(Describe):
            consumer::describe(&context, request).await;
        ShareGroupHeartbeat, Clients, Groups(Read):
            groups::share::heartbeat(&context, request).await;
        ShareGroupDescribe, Clients, Groups(Describe):
            groups::share::describe(&context, request).await;
        // To create internal topics, also the permissions of CreateTopics.
        StreamsGroupHeartbeat, Clients, Groups(Read): streams::heartbeat(&context, *request).await;
        StreamsGroupDescribe, Clients, Groups(Describe):
            streams::describe(&context, request).await;
        StreamsGroupTopologyDescriptionUpdate, Clients, Groups(Read):
            streams::update_description();
        // Or DESCRIBE on the cluster.
        ListGroups, Clients, InHandler(Group, Describe): groups::list(&context, request).await;
        DescribeGroups, Clients, Groups(Describe): groups::describe(&context, request).await;
        OffsetCommit, Clients, GroupAndTopics(Read, Read),
        overlaps_if(standby::groups::may_overlap):
            offsets::commit(&context, request).await;
        TxnOffsetCommit, Clients, TransactionGroupAndTopics(Write, Read, Read):
            txn_offsets::commit(&context, request).await;
        // Also DESCRIBE on each topic.
        OffsetFetch, Clients, InHandler(Group, Describe): offsets::fetch(&context, request).await;
        DeleteGroups, Clients, Groups(Delete): deletion::delete_groups(&context, request).await;
        OffsetDelete, Clients, GroupAndTopics(Delete, Read):
            deletion::delete_offsets(&context, request).await;
        DescribeShareGroupOffsets, Clients, Groups(Describe):
            groups::share_offsets::describe(&context, request).await;
        AlterShareGroupOffsets, Clients, GroupAndTopics(Read, Read):
            groups::share_offsets::alter(&context, request).await;
        DeleteShareGroupOffsets, Clients, GroupAndTopics(Delete, Read):
            groups::share_offsets::delete(&context, request).await;

        // A client also needs WRITE on each topic.
        AddPartitionsToTxn, Clients, TransactionOrCluster(Write, ClusterAction):
            add_partitions::add_partitions(&context, request).await;
        AddOffsetsToTxn, Clients, TransactionAndGroup(Write, Read):
            transactions::add_offsets(&context, request).await;
        EndTxn, Clients, Transaction(Write): transactions::end(&context, request).await;
        // Topics that the caller may not describe are left out.
        DescribeTransactions, Clients, InHandler(TransactionalId, Describe):
            listing::describe(&context, request).await;
        ListTransactions, Clients, InHandler(TransactionalId, Describe):
            listing::list(&context, request).await;

        // Both also need READ on each topic.
        ShareFetch, Clients, InHandler(Group, Read),
        implies(shares::add_session_partitions), on_fault(shares::serve_whole):
            shares::fetch(&context, request).await;
        ShareAcknowledge, Clients, InHandler(Group, Read), on_fault(shares::serve_whole):
            shares::acknowledge(&context, request).await;
        InitializeShareGroupState, Clients, Cluster(ClusterAction):
            shares::states::initialize(&context.broker.shards, request).await;
        ReadShareGroupState, Clients, Cluster(ClusterAction):
            shares::states::read(&context.broker.shards, request).await;
        WriteShareGroupState, Clients, Cluster(ClusterAction):
            shares::states::write(&context.broker.shards, request).await;
        DeleteShareGroupState, Clients, Cluster(ClusterAction):
            shares::states::delete(&context.broker.shards, request).await;
        ReadShareGroupStateSummary, Clients, Cluster(ClusterAction):
            shares::states::summarize(&context.broker.shards, request).await;

        // Brokers of other clusters may read mirrors too. They assume that a cluster has no
        // mirroring unless it lists both keys.
        ListMirrors, Clients, InHandler(ClusterMirror, Describe): mirrors::list(&context);
        DescribeMirrors, Clients, InHandler(ClusterMirror, Describe):
            mirrors::descriptions::describe_mirrors(&context, request).await;
        CreateMirror, MirrorAdmins, Mirror(Create), also_needs(mirror_permissions::create):
            mirrors::create(&context, request).await;
        DeleteMirror, MirrorAdmins, Mirror(Alter), also_needs(mirror_permissions::delete):
            mirrors::delete(&context, request).await;
        StartMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::standard_start):
            mirrors::start::start_mirror_topics(&context, request).await.summarized();
        StopMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::standard_stop):
            mirrors::stop::stop_mirror_topics(&context, request).await.summarized();
        PauseMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::nothing):
            mirrors::pause::pause(&context, request).await.summarized();
        ResumeMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::nothing):
            mirrors::pause::resume(&context, request).await.summarized();

        // Our own operations on mirrors.
        DescribeMirrorDetails, Clients, InHandler(ClusterMirror, Describe):
            mirrors::descriptions::details(&context, request).await;
        // The checks that belong to a start or a stop need ALTER instead.
        CheckMirrorSource, Clients, InHandler(ClusterMirror, Describe):
            mirrors::source_check::check(&context, request).await;
        // Brokers relay it, so its handler applies `mirror.admin.listeners`.
        CopyMirrorOffsets, Clients, Mirror(Alter), also_needs(mirror_permissions::nothing):
            mirrors::source_check::copy_offsets(&context, request).await;
        // It reads logs, which is too much work for everybody who may describe.
        CountStopRemovals, Clients, Mirror(Alter),
        also_needs(mirror_permissions::nothing), audit_if(audit::only_denials):
            mirrors::stop_check::count(&context.broker, request).await;
        StartMirroring, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::start):
            mirrors::start::start(&context, request).await.summarized();
        PreviewMirrorStart, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::preview_start), audit_if(audit::only_denials):
            mirrors::start::preview(&context, &request).await.summarized();
        StopMirroring, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::stop):
            mirrors::stop::stop(&context, request).await.summarized();
        PreviewMirrorStop, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::preview_stop), audit_if(audit::only_denials):
            mirrors::stop::preview(&context, request).await.summarized();
        LeaseMirrorDrain, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::lease_drain), audit_if(mirrors::drain_lease::is_change):
            mirrors::drain_lease::lease_mirror_drain(&context.broker.host, &request)
                .await.summarized();
        MoveMirrorGroups, MirrorAdmins, Mirror(Alter),
        also_needs(mirrors::groups::check_permissions), audit_if(mirrors::groups::is_change):
            Box::pin(mirrors::groups::move_groups(&context, request)).await;

        ScanMirrorLogs, Brokers, Cluster(ClusterAction):
            mirrors::stop_check::scan(&context.broker, request).await;
        DescribeBootstrapPort, Brokers, Cluster(ClusterAction):
            mirrors::bootstrap_ports::describe_bootstrap_port(&context.broker, &request).await;
        FindTransaction, Brokers, Cluster(ClusterAction):
            copied_commits::find_transaction(&context.broker, &request);
        LocateOffsets, Brokers, Cluster(ClusterAction):
            locate_offsets::locate_offsets(&context.broker, &request).await;
        PreviewTruncations, Brokers, Cluster(ClusterAction):
            mirrors::start::truncations::preview_truncations(&context, &request).await;
        RetryMirrorTopics, Brokers, Cluster(ClusterAction):
            mirrors::retry::retry_mirror_topics(&context, &request).await;
        ApplyDrainLease, Brokers, Cluster(ClusterAction):
            mirrors::drain_lease::apply_drain_lease(&context.broker.host, &request).await;
        AwaitTopics, Brokers, Cluster(ClusterAction):
            await_topics(&context.broker, &request).await;
        ReadMirrorStates, Brokers, Cluster(ClusterAction):
            served_states::read(&context.broker.shards, request).await;
        WriteMirrorStates, Brokers, Cluster(ClusterAction):
            served_states::write(&context.broker.shards, request).await;

        QuorumHello, Nodes, Cluster(ClusterAction):
            context.broker.controller.on_quorum_hello().await;
        JoinQuorum, Nodes, Cluster(ClusterAction): quorum::join(&context, &request).await;
        FetchMetadata, Nodes, Cluster(ClusterAction):
            context.broker.controller.on_fetch_metadata(request).await;
        RaftRpc, Nodes, Cluster(ClusterAction):
            context.broker.controller.on_raft_rpc(request.payload).await;
        Forward, Nodes, Cluster(ClusterAction): controller::on_forward(&context, request).await;
        AlterPartition, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        BrokerRegistration, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        BrokerHeartbeat, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        AllocateProducerIds, Nodes, Cluster(ClusterAction):
            quorum::submit(&context, request).await;
        RecordMirrorAcls, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        RecordMirrorEvents, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        RecordMirrorQuotas, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        RecordMirrorStatus, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        RecordMirrorStops, Nodes, Cluster(ClusterAction): quorum::submit(&context, request).await;
        RecordSourceClusterId, Nodes, Cluster(ClusterAction):
            quorum::submit(&context, request).await;
        Probe, BrokersAndNodes, Cluster(ClusterAction):
            reachability::on_probe(&context.broker.host, &request).await;
        OpenLink, BrokersAndNodes, Cluster(ClusterAction): open_link::open(&context, &request);
        BumpLeaderEpochs, BrokersAndNodes, Cluster(ClusterAction):
            quorum::submit(&context, request).await;

        CheckMirror, Clients, Mirror(Describe):
            mirrors::readiness::check(&context, request).await;

        // The remaining APIs serve only a standby.
        AttachMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(standby::permissions::attach):
            admin::forward(&context, request).await;
        BindMirrorSource, MirrorAdmins, Mirror(Alter),
        also_needs(standby::permissions::bind):
            Box::pin(standby::binding::bind(&context, request)).await;
        FreezeMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::nothing):
            admin::forward(&context, request).await;
        UpdateBackfill, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(mirror_permissions::nothing), audit_if(standby::backfill::changes_phase):
            admin::forward(&context, request).await;
        StageMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(standby::permissions::stage), audit_if(standby::staging::is_change):
            standby::staging::stage(&context, request).await;
        DescribeStagedTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(standby::permissions::describe_staged), audit_if(audit::only_denials):
            standby::staging::describe::describe(&context, request).await;
        SwapMirrorTopics, MirrorAdmins, MirrorAndTopics(Alter, AlterConfigs),
        also_needs(standby::permissions::swap):
            standby::staging::swap::swap(&context, request).await;
        InspectStagingLogs, Brokers, Cluster(ClusterAction):
            standby::staging::replica::inspect(&context.broker, request).await;
        ResolveTransaction, Brokers, Cluster(ClusterAction):
            standby::resolve::resolve(&context.broker, request).await;
        CheckForwardedTransactions, Brokers, Cluster(ClusterAction):
            standby::check_forwarded::check_here(&context.broker.shards, request).await;
        PollSourceSilence, Brokers, Cluster(ClusterAction):
            standby::automatic_failover::poll(&context.broker, request).await;
        FailOverMirror, Nodes, Cluster(ClusterAction):
            standby::automatic_failover::fail_over(&context, request).await;
    }
}

/// Runs a request to completion, as far as the caller's permissions go. `None` for those that
/// start on arrival, and for a denial that the response cannot express.
pub async fn respond(mut context: RequestContext, mut request: Request) -> Option<Response> {
    mirrors::spelling::normalize(&mut request);
    let rule = rule(request.api_key());
    authorization::recognize_broker(&mut context, request.api_key());
    let mut audited =
        audit::begin(&context, &request).map(|line| (line, Arc::clone(&context.broker)));
    let (rest, refusals) = if rule.precedes_handler() && !context.access().is_unrestricted() {
        Box::pin(authorize(&context, request)).await
    } else {
        (Some(request), Default::default())
    };
    if let Some(rest) = &rest {
        audited.take_if(|_| !is_audited(&context, rest));
        if let Some((line, _)) = &mut audited {
            audit::on_authorized(line, rest);
        }
    }
    let response = match rest {
        Some(rest) => refusals.merge(Some(handle(context, rest).await?)),
        None => refusals.merge(None),
    }?;
    if let Some((line, broker)) = audited {
        audit::finish(&broker, *line, &response);
    }
    Some(response)
}

/// Whether the listener that a request came in on serves this key.
pub fn serves(context: &RequestContext, key: ApiKey) -> bool {
    if callers(key).are_nodes() && !mirrors::confined::may_be_node(context) {
        return false;
    }

    let listener = context.listener;
    match callers(key) {
        Callers::Everybody => true,
        Callers::Clients | Callers::MirrorAdmins => listener != ListenerPurpose::Controller,
        Callers::Brokers => listener == ListenerPurpose::InterBroker,
        Callers::Nodes => listener == ListenerPurpose::Controller,
        Callers::BrokersAndNodes => listener != ListenerPurpose::Client,
    }
}

/// The response to a request of cluster mirroring on the wrong listener, or while that feature is
/// disabled. Such APIs are still advertised, or a tool would take this cluster for Apache Kafka.
fn mirroring_refusal(context: &RequestContext, request: &Request) -> Option<Response> {
    if callers(request.api_key()) == Callers::MirrorAdmins
        && let Err(error) = mirrors::admin_listener::check(context)
    {
        return Some(request.refused_whole(ErrorCode::PolicyViolation.code(), &error.to_string()));
    }
    if !request.api_key().is_mirroring() {
        return None;
    }
    let disabled = context.broker.host.image().check_mirroring_enabled().err()?;
    Some(request.refused_whole(disabled.code(), &disabled.to_string()))
}

/// The APIs that a listener serves.
fn advertised(context: &RequestContext) -> Vec<ApiKey> {
    let keys = ApiKey::ALL.iter().copied();
    keys.filter(|key| serves(context, *key)).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use protocol::messages::{
        self, BumpLeaderEpochsRequest, CreateMirrorRequest, DeleteMirrorRequest,
        DescribeMirrorsRequest, ListMirrorsRequest, PauseMirrorTopicsRequest,
        ReadMirrorStatesRequest, ResumeMirrorTopicsRequest, StartMirrorTopicsRequest,
        StopMirrorTopicsRequest, WriteMirrorStatesRequest,
    };
    use raft::{FeatureLevel, MetadataRecord};

    use super::*;
    use crate::test_nodes::TestNodes;

    #[tokio::test]
    async fn no_mirroring_request_is_served_while_the_feature_is_disabled() {
        let mut nodes = TestNodes::start(1, "").await;
        let node = Arc::clone(nodes.node(1));
        let host = Ipv4Addr::LOCALHOST.into();
        let of = ListenerPurpose::InterBroker;
        let context = RequestContext::of_client(node, of, Arc::from("PLAINTEXT"), host);
        let list = || Request::from(ListMirrorsRequest::default());
        assert_eq!(respond(context.clone(), list()).await.unwrap().error_code(), 0);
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
            let response = respond(context.clone(), request).await.unwrap();
            let code = ErrorCode::UnsupportedVersion.code();
            assert_eq!(response.error_code(), code, "{response:?}");
        }
    }

    #[tokio::test]
    async fn clients_cannot_touch_mirror_states_or_leader_epochs() {
        let nodes = TestNodes::start(1, "").await;
        let keys = [ApiKey::ReadMirrorStates, ApiKey::WriteMirrorStates, ApiKey::BumpLeaderEpochs];
        let served = |listener| {
            let node = Arc::clone(nodes.node(1));
            let host = Ipv4Addr::LOCALHOST.into();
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
        let reads = [ApiKey::ListMirrors, ApiKey::DescribeMirrors, ApiKey::DescribeMirrorDetails];
        let changes: [Request; 19] = [
            CreateMirrorRequest::default().into(),
            DeleteMirrorRequest::default().into(),
            StartMirrorTopicsRequest::default().into(),
            StopMirrorTopicsRequest::default().into(),
            PauseMirrorTopicsRequest::default().into(),
            ResumeMirrorTopicsRequest::default().into(),
            messages::StartMirroringRequest::default().into(),
            messages::PreviewMirrorStartRequest::default().into(),
            messages::StopMirroringRequest::default().into(),
            messages::PreviewMirrorStopRequest::default().into(),
            messages::LeaseMirrorDrainRequest::default().into(),
            messages::MoveMirrorGroupsRequest::default().into(),
            messages::AttachMirrorTopicsRequest::default().into(),
            messages::BindMirrorSourceRequest::default().into(),
            messages::FreezeMirrorTopicsRequest::default().into(),
            messages::UpdateBackfillRequest::default().into(),
            messages::StageMirrorTopicsRequest::default().into(),
            messages::DescribeStagedTopicsRequest::default().into(),
            messages::SwapMirrorTopicsRequest::default().into(),
        ];
        for listener in [ListenerPurpose::Client, ListenerPurpose::InterBroker] {
            let of = |name: &str| {
                let node = Arc::clone(nodes.node(1));
                let host = Ipv4Addr::LOCALHOST.into();
                RequestContext::of_client(node, listener, Arc::from(name), host)
            };
            let confined = of("PLAINTEXT");
            let named = of("CONTROLLER");
            assert!(reads.iter().all(|key| serves(&confined, *key) && serves(&named, *key)));
            for request in &changes {
                assert!(serves(&confined, request.api_key()));
                let response = respond(confined.clone(), request.clone()).await.unwrap();
                assert_eq!(response.error_code(), ErrorCode::PolicyViolation.code());
                assert!(mirroring_refusal(&named, request).is_none());
            }
            // Over the inter-broker listener, brokers may still retry or preview a start.
            let is_shared = listener == ListenerPurpose::InterBroker;
            assert_eq!(serves(&confined, ApiKey::RetryMirrorTopics), is_shared);
            assert_eq!(serves(&confined, ApiKey::PreviewTruncations), is_shared);
        }
    }
}
