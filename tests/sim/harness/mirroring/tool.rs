//! The machine on which the operator runs the operations of the client library. Its requests can
//! be lost or late, and its runs can be killed.

use std::sync::Arc;
use std::time::Duration;

use client::admin::{Admin, TIMEOUT};
use net::{Client, ClientOptions};
use operations::admin::MirrorAdmin;
use operations::request::{Deletions, TopicRequest, TopicSelector};
use operations::stop::{self, Stopped};
use operations::wait::WaitOptions;

use super::operator::MIRROR;
use super::pair::Pair;
use super::site::{Site, TOPIC};
use crate::harness::faults::proxy::{Proxy, RequestFaults};
use crate::harness::network::Route;
use crate::harness::simulation::WAIT_TIMEOUT;
use crate::harness::trace::Trace;

/// The `--quiet-period` of all drains.
pub const QUIET_PERIOD: Duration = Duration::from_millis(500);

/// The most faults that one command meets, in all of its runs together.
pub const FAULTS_MAX: u64 = 4;

/// A command must succeed within this many runs. Each fault can end one, and so can a crash of a
/// broker or a question to the operator.
pub const RUNS_MAX: u64 = FAULTS_MAX + 5;

/// The listener with SASL, in the stories whose source has one.
pub const LOGIN_LISTENER: &str = "LOGIN";

/// The tool's routes to both clusters.
pub struct Tool {
    pub faults: Arc<RequestFaults>,
    standby: Client,
    source: Client,
    pub to_source: Arc<Route>,
    to_login_listener: Arc<Route>,
    trace: Trace,
}

impl Tool {
    /// To the tool, the source looks like Apache Kafka.
    pub fn new(pair: &Pair) -> Tool {
        let trace = pair.standby.cluster.trace.clone();
        let faults = Arc::new(RequestFaults::new(pair.random.clone(), &trace));
        let client = |site: &Site, poses_as_kafka| {
            let route = Arc::<Route>::default();
            route.lead_to(&site.cluster.running, Duration::from_millis(1 + pair.below(8)));
            route.pass_through(Proxy { poses_as_kafka, faults: Some(Arc::clone(&faults)) });
            let options = ClientOptions::new(site.bootstrap.clone(), "tool", 1);
            let connector = Arc::<Route>::clone(&route);
            (Client::new(ClientOptions { connector, ..options }), route)
        };
        let (standby, _) = client(&pair.standby, false);
        let (source, to_source) = client(&pair.source, true);
        let to_login_listener = Arc::<Route>::default();
        to_login_listener.lead_to(&pair.source.cluster.running, Duration::from_millis(1));
        to_login_listener.pass_through(Proxy { poses_as_kafka: true, faults: None });
        to_login_listener.use_listener(LOGIN_LISTENER);
        Tool { faults, standby, source, to_source, to_login_listener, trace }
    }

    /// A client of the standby for a new run.
    pub fn standby(&self) -> MirrorAdmin {
        MirrorAdmin::new(self.standby.with_own_connections())
    }

    /// A client of the source for a new run.
    pub fn source(&self) -> Admin {
        Admin::new(self.source.with_own_connections(), TIMEOUT)
    }

    /// A client of the source that logs in, and meets no faults.
    pub fn source_with_login(&self, server: &str, security: &config::SourceSecurity) -> Client {
        let connector = Arc::<Route>::clone(&self.to_login_listener);
        let options = ClientOptions::new(vec![server.to_owned()], "tool", 1);
        Client::new(ClientOptions { connector, ..options }.secured(security))
    }

    /// Adds a line to the trace.
    pub fn note(&self, text: &str) {
        self.trace.note(&format!("tool: {text}"));
    }

    /// Returns the result of a run, or `None` if it was killed. An operation spawns no task, so
    /// dropping its future ends it as abruptly as a kill ends a process.
    pub async fn unless_killed<T>(&self, run: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.faults.killed() => {
                self.note("killed");
                None
            }
            result = run => Some(result),
        }
    }

    /// Runs `--stop --drain` once.
    pub async fn drain(&self) -> client::Result<Stopped> {
        self.drain_with(None).await
    }

    /// The same with `--deletions`.
    pub async fn drain_with(&self, deletions: Option<Deletions>) -> client::Result<Stopped> {
        let topics = TopicSelector::parse(TOPIC);
        Box::pin(stop::after_drain(
            &self.standby(),
            &TopicRequest { deletions, ..TopicRequest::new(MIRROR, &topics) },
            Some(QUIET_PERIOD),
            WaitOptions::silent(WAIT_TIMEOUT),
            WaitOptions::silent(WAIT_TIMEOUT),
        ))
        .await
    }
}
