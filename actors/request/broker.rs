//! The parts of a node that request handlers may use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use protocol::messages::describe_mirror_details_response::BrokerBootstrapPort;
use raft::MirrorName;
use tokio::sync::OnceCell;

use super::displaced::DisplacedClients;
use super::fetch_session_cache::FetchSessions;
use super::login::SaslListener;
use super::producer_ids::ProducerIdSupply;
use super::share_sessions::ShareSessions;
use super::totals::RequestTotals;
use crate::controller::ControllerHandle;
use crate::coordinators::{ShardKind, Shards};
use crate::host::Host;
use crate::limits::budgets::Budgets;
use crate::mirrors::RunningMirrors;
use crate::partition::RunningPartitions;

/// A node as request handlers see it.
#[derive(Debug)]
pub struct Broker {
    /// The state shared by all parts of the node.
    pub host: Arc<Host>,
    /// The node's part in the metadata quorum.
    pub controller: ControllerHandle,
    /// The partitions that run here.
    pub partitions: RunningPartitions,
    /// The coordinators that run here.
    pub shards: Shards,
    /// The mirrors that run here.
    pub mirrors: RunningMirrors,
    /// The state of the mirrors' bootstrap ports here.
    pub(crate) bootstrap_ports: Mutex<BTreeMap<MirrorName, BrokerBootstrapPort>>,
    /// Limits what its callers may cost.
    pub(crate) budgets: Budgets,
    /// Fetch sessions of clients and followers.
    pub fetch_sessions: FetchSessions,
    /// Share sessions, and the share partitions that they read.
    pub(crate) share_sessions: ShareSessions,
    /// Clients whose topics have become mirror topics.
    pub(crate) displaced_clients: DisplacedClients,
    /// Producer ids this node may assign.
    pub producer_ids: Arc<ProducerIdSupply>,
    /// Counts requests by API.
    pub request_totals: RequestTotals,
    /// Set once a lookup on this node has waited for the first coordinators of a kind to load.
    pub(crate) coordinators_awaited: BTreeMap<ShardKind, OnceCell<()>>,
    /// Set once this voter has caught up with the quorum, for its controller listener.
    pub(crate) has_loaded_acls: AtomicBool,
    /// The listeners that require a login, by name.
    pub(crate) sasl_listeners: BTreeMap<String, Arc<SaslListener>>,
}

impl Broker {
    /// Creates the view of the node whose coordinators are `shards`.
    pub fn new(
        controller: ControllerHandle,
        partitions: RunningPartitions,
        shards: Shards,
        mirrors: RunningMirrors,
    ) -> Broker {
        let host = Arc::clone(&shards.host);
        let network = &host.config.network;
        let budgets =
            Budgets::new(&host.config, host.memory, host.runtimes.data.metrics().num_workers());
        let sasl = host.config.sasl.clone().into_iter();
        Broker {
            controller,
            partitions,
            shards,
            mirrors,
            bootstrap_ports: Mutex::default(),
            fetch_sessions: FetchSessions::new(
                network.fetch_session_slots,
                budgets.fetch_session_partitions.clone(),
            ),
            share_sessions: ShareSessions::new(
                budgets.share_sessions.clone(),
                budgets.share_session_bytes.clone(),
            ),
            displaced_clients: DisplacedClients::default(),
            producer_ids: Arc::new(ProducerIdSupply::new(Arc::clone(&host))),
            request_totals: RequestTotals::default(),
            coordinators_awaited: [ShardKind::Group, ShardKind::Transaction]
                .map(|kind| (kind, OnceCell::new()))
                .into(),
            has_loaded_acls: AtomicBool::new(false),
            sasl_listeners: sasl
                .map(|(name, settings)| (name, Arc::new(SaslListener::new(settings, host.memory))))
                .collect(),
            budgets,
            host,
        }
    }
}
