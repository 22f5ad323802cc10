//! The parts of a node that request handlers may use, and the memory budgets that requests share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use net::{Budget, FairSemaphore};
use parking_lot::Mutex;
use protocol::messages::describe_mirrors_response::BrokerBootstrapPort;
use raft::MirrorName;
use tokio::sync::OnceCell;

use super::displaced::DisplacedClients;
use super::fetch_session_cache::FetchSessions;
use super::login::SaslListener;
use super::pending_logins::{self, PendingLogins};
use super::producer_ids::ProducerIdSupply;
use super::share_sessions::ShareSessions;
use super::totals::RequestTotals;
use crate::controller::ControllerHandle;
use crate::coordinators::sender::SlowAccounts;
use crate::coordinators::{ShardKind, Shards};
use crate::host::Host;
use crate::limits::admission::{
    BROKER_REQUEST_BYTES_MAX, LARGE_REQUEST_THREADS_MAX, LongWork, NODE_APPEND_BYTES_MAX,
    NODE_REQUEST_BYTES_MAX, NODE_RESPONSE_BYTES_MAX, connections_max,
};
use crate::limits::audit_log::FailureLimit;
use crate::limits::quota_usage::QuotaUsage;
use crate::mirrors::RunningMirrors;
use crate::partition::Partitions;

/// A node as request handlers see it.
#[derive(Debug)]
pub struct Broker {
    /// What all parts of the node share.
    pub host: Arc<Host>,
    /// Its part in the metadata quorum.
    pub controller: ControllerHandle,
    /// The partitions that run here.
    pub partitions: Partitions,
    /// The coordinators that run here.
    pub shards: Shards,
    /// The mirrors that run here.
    pub mirrors: RunningMirrors,
    /// The state of the mirrors' bootstrap ports here.
    pub(crate) bootstrap_ports: Mutex<BTreeMap<MirrorName, BrokerBootstrapPort>>,
    /// Fetch sessions of clients and followers.
    pub fetch_sessions: FetchSessions,
    /// Share sessions, and the share partitions that they read.
    pub(crate) share_sessions: ShareSessions,
    /// What clients have used of their quotas here.
    pub quota_usage: QuotaUsage,
    /// The part of that which came from the first write of each connection.
    pub(crate) first_writes: QuotaUsage,
    /// Clients whose topics have become mirror topics.
    pub(crate) displaced_clients: DisplacedClients,
    /// Producer ids this node may assign.
    pub producer_ids: Arc<ProducerIdSupply>,
    /// Limits the bytes of produced records that this node appends at a time.
    pub append_budget: Budget,
    /// Unpacks and compresses large batches of producers.
    pub long_work: LongWork,
    /// Searches logs that are not cached, or have to be unpacked.
    pub long_lookups: LongWork,
    /// Limits the bytes of responses that clients have not read yet.
    pub response_budget: Budget,
    /// Limits the connections that have yet to authenticate.
    pub pending_logins: PendingLogins,
    /// Limits the lines of the audit log for requests that have failed.
    pub(crate) audit_failures: FailureLimit,
    /// Counts requests by API.
    pub request_totals: RequestTotals,
    /// Set once a lookup on this node has waited for the first coordinators of a kind to load.
    pub(crate) coordinators_awaited: BTreeMap<ShardKind, OnceCell<()>>,
    /// Set once this voter has caught up with the quorum, for its controller listener.
    pub(crate) has_loaded_acls: AtomicBool,
    /// The listeners that require a login, by name.
    pub(crate) sasl_listeners: BTreeMap<String, Arc<SaslListener>>,
    /// Limits the memory for the requests of clients.
    pub(crate) client_request_budget: Budget,
    /// The same for other nodes, which clients must not delay.
    pub(crate) node_request_budget: Budget,
    /// Limits the connections of clients.
    pub(crate) connection_budget: Budget,
    /// Further connections for nodes, on a listener that they share with clients.
    pub(crate) node_connection_budget: Budget,
    /// Where connections queue for their next time slice.
    pub(crate) time_slices: FairSemaphore,
    /// A permit for each thread that works on a large request.
    pub(crate) large_requests: FairSemaphore,
    /// The accounts whose commands take turns at the coordinators.
    pub(crate) slow_accounts: Arc<SlowAccounts>,
}

impl Broker {
    /// Creates the view of the node whose coordinators are `shards`.
    pub fn new(
        controller: ControllerHandle,
        partitions: Partitions,
        shards: Shards,
        mirrors: RunningMirrors,
    ) -> Broker {
        let host = Arc::clone(&shards.host);
        let network = &host.config.network;
        let request_bytes = network.queued_max_request_bytes.unwrap_or(NODE_REQUEST_BYTES_MAX);
        let sasl = host.config.sasl.clone().into_iter();
        Broker {
            controller,
            partitions,
            shards,
            mirrors,
            bootstrap_ports: Mutex::default(),
            fetch_sessions: FetchSessions::new(network.fetch_session_slots),
            share_sessions: ShareSessions::new(host.config.groups.share.max_sessions),
            quota_usage: QuotaUsage::new(network.quota_windows),
            first_writes: QuotaUsage::new(network.quota_windows),
            displaced_clients: DisplacedClients::default(),
            producer_ids: Arc::new(ProducerIdSupply::new(Arc::clone(&host))),
            append_budget: Budget::new(NODE_APPEND_BYTES_MAX),
            long_work: LongWork::default(),
            long_lookups: LongWork::default(),
            response_budget: Budget::new(NODE_RESPONSE_BYTES_MAX),
            pending_logins: PendingLogins::new(pending_logins::limit()),
            audit_failures: FailureLimit::default(),
            request_totals: RequestTotals::default(),
            coordinators_awaited: [ShardKind::Group, ShardKind::Transaction]
                .map(|kind| (kind, OnceCell::new()))
                .into(),
            has_loaded_acls: AtomicBool::new(false),
            sasl_listeners: sasl
                .map(|(name, it)| (name, Arc::new(SaslListener::new(it))))
                .collect(),
            client_request_budget: Budget::new(request_bytes),
            node_request_budget: Budget::new(BROKER_REQUEST_BYTES_MAX),
            connection_budget: Budget::new(connections_max()),
            node_connection_budget: Budget::new(connections_max() / 16),
            time_slices: FairSemaphore::new(host.runtimes.data.metrics().num_workers()),
            large_requests: FairSemaphore::new(LARGE_REQUEST_THREADS_MAX),
            slow_accounts: Arc::default(),
            host,
        }
    }
}
