//! One cluster of the world, with the routes by which mirrors, tools and applications reach it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actors::request::broker::Broker;
use actors::runtime::clock::Clock;
use actors::runtime::entropy::Entropy;
use client::admin::Admin;
use config::{MirrorConfig, Properties, SourceSecurity};
use net::{Client, ClientOptions};
use operations::admin::MirrorAdmin;
use protocol::backoff::Backoff;
use protocol::ids::NodeId;

use crate::harness::faults::proxy::{Proxy, RequestFaults};
use crate::harness::mirroring::pair::SETTINGS;
use crate::harness::mirroring::tool::LOGIN_LISTENER;
use crate::harness::network::{Route, address_of};
use crate::harness::simulation::{Simulation, Snapshot, WAIT_TIMEOUT};
use crate::harness::trace::Trace;
use crate::lifecycle::names::{Cluster, Feature, User};
use crate::lifecycle::quirks::Behaviour;
use crate::lifecycle::steps::Setup;

const LISTENERS: &str =
    "PLAINTEXT://127.0.0.1:0,LOGIN://127.0.0.1:0,INTERNAL://127.0.0.1:0,CONTROLLER://127.0.0.1:0";

const LOGINS: [(&str, &str); 5] = [
    ("listeners", LISTENERS),
    ("advertised.listeners", LISTENERS),
    ("listener.security.protocol.map", "LOGIN:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.login.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required \
         user_admin=secret user_alice=secret user_bob=secret;",
    ),
];

/// Applications do not log in. Mirrors and tools log in as `admin`.
const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:admin"),
];

pub struct Venue {
    pub cluster: Cluster,
    pub setup: Setup,
    pub simulation: Simulation,
    /// For applications and observations. No fault of a link disturbs it.
    pub admin: Admin,
    pub users: BTreeMap<User, Admin>,
    /// How its source behaves towards its mirror.
    pub source_behaviour: Arc<Behaviour>,
    pub tool_link: ToolLink,
    /// The clock of each node, which outlives its restarts.
    pub clocks: Vec<Clock>,
    pub snapshot: Option<Snapshot>,
}

/// The operator's link to a cluster.
#[derive(Clone)]
pub struct ToolLink {
    pub route: Arc<Route>,
    pub faults: Arc<RequestFaults>,
    pub behaviour: Arc<Behaviour>,
    options: ClientOptions,
}

impl ToolLink {
    /// A client for a new run of a command.
    pub fn client(&self) -> Client {
        Client::new(self.options.clone())
    }
}

impl Venue {
    pub async fn start(cluster: Cluster, setup: &Setup, trace: &Trace) -> Venue {
        let mut settings = SETTINGS.to_vec();
        if setup.has(Feature::Logins) {
            settings.extend(LOGINS);
        }
        if setup.has_authorizer(cluster) {
            settings.extend(AUTHORIZER);
        }
        let mut of_nodes = BTreeMap::new();
        if cluster == Cluster::A && setup.is_large(cluster) && setup.has(Feature::LazyCleaners) {
            let lazy = Properties::from([("log.cleaner.enable".to_owned(), "false".to_owned())]);
            of_nodes.extend([(NodeId(2), lazy.clone()), (NodeId(3), lazy)]);
        }
        let nodes = if setup.is_large(cluster) { 3 } else { 1 };
        let seed = 3 * setup.seed + cluster as u64;
        let simulation =
            Box::pin(Simulation::start_unequal(seed, nodes, &settings, of_nodes, trace)).await;

        let (admin, users) = clients(&simulation, setup);
        let route = route_to(&simulation, Duration::from_millis(1));
        let behaviour = Arc::<Behaviour>::default();
        let faults = disturb(&route, cluster, setup, &behaviour, trace);
        let mut options = options(&simulation, &route);
        if setup.has(Feature::Logins) {
            options = options.secured(&security("admin"));
        }
        let running = simulation.running.lock().unwrap().clone();
        Venue {
            clocks: running.values().map(|broker| broker.host.clock.clone()).collect(),
            cluster,
            setup: setup.clone(),
            simulation,
            admin,
            users,
            source_behaviour: Arc::default(),
            tool_link: ToolLink { route, faults, behaviour, options },
            snapshot: None,
        }
    }

    pub fn lead_mirror_to(&self, source: &Venue) {
        let Simulation { to_source, trace, .. } = &self.simulation;
        let latency = Duration::from_millis(1 + self.setup.seed % 20);
        to_source.lead_to(&source.simulation.running, latency);
        disturb(to_source, source.cluster, &self.setup, &self.source_behaviour, trace);
    }

    /// Replaces the clients, which would not accept another cluster id.
    pub fn renew_clients(&mut self) {
        (self.admin, self.users) = clients(&self.simulation, &self.setup);
    }

    pub fn mirror_admin(&self) -> MirrorAdmin {
        MirrorAdmin { admin: self.admin.clone() }
    }

    /// The running nodes.
    pub fn brokers(&self) -> Vec<Arc<Broker>> {
        self.simulation.running.lock().unwrap().values().cloned().collect()
    }

    /// The time on its clock, in milliseconds.
    pub fn now(&self) -> i64 {
        self.clocks[0].wall_time().0
    }

    pub fn addresses(&self) -> Vec<String> {
        addresses(&self.simulation)
    }
}

/// The client properties with which a user logs in.
pub fn login(user: &str) -> Properties {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let settings = [
        ("security.protocol", "SASL_PLAINTEXT".to_owned()),
        ("sasl.mechanism", "PLAIN".to_owned()),
        ("sasl.jaas.config", format!("{module} required username={user} password=secret;")),
    ];
    settings.map(|(key, value)| (key.to_owned(), value)).into()
}

fn security(user: &str) -> SourceSecurity {
    let mut settings = login(user);
    settings.insert("bootstrap.servers".to_owned(), address_of(1));
    MirrorConfig::from_settings(&settings).unwrap().security
}

fn clients(simulation: &Simulation, setup: &Setup) -> (Admin, BTreeMap<User, Admin>) {
    let admin = |options| Admin::new(Client::new(options), WAIT_TIMEOUT);
    let mut users = BTreeMap::new();
    if setup.has(Feature::Logins) {
        let route = route_to(simulation, Duration::ZERO);
        route.use_listener(LOGIN_LISTENER);
        for user in User::PEOPLE {
            users.insert(user, admin(options(simulation, &route).secured(&security(user.name()))));
        }
    }
    (admin(options(simulation, &route_to(simulation, Duration::ZERO))), users)
}

fn route_to(simulation: &Simulation, latency: Duration) -> Arc<Route> {
    let route = Arc::<Route>::default();
    route.lead_to(&simulation.running, latency);
    route
}

/// Prepares the route of a mirror or a tool to `target`.
fn disturb(
    route: &Route,
    target: Cluster,
    setup: &Setup,
    behaviour: &Arc<Behaviour>,
    trace: &Trace,
) -> Arc<RequestFaults> {
    let faults = RequestFaults::new(Entropy::seeded(setup.seed), trace);
    let faults = Arc::new(faults.with_rewriter(Arc::<Behaviour>::clone(behaviour)));
    let poses_as_kafka = target == Cluster::A && setup.has(Feature::Kafka);
    route.pass_through(Proxy { poses_as_kafka, faults: Some(Arc::clone(&faults)) });
    if setup.has(Feature::Logins) {
        route.use_listener(LOGIN_LISTENER);
    }
    faults
}

fn addresses(simulation: &Simulation) -> Vec<String> {
    simulation.nodes().iter().map(|node| address_of(node.0)).collect()
}

fn options(simulation: &Simulation, route: &Arc<Route>) -> ClientOptions {
    ClientOptions {
        connector: Arc::<Route>::clone(route),
        backoff: Backoff::new(10, 100),
        ..ClientOptions::new(addresses(simulation), "simulation", 1)
    }
}
