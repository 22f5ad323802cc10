//! The queries behind one response. They share a timeout, and one that fails leaves a gap and a
//! stated problem instead of failing the response.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use actors::process::internal_client::{self, Routing};
use actors::request::broker::Broker;
use chaos_api::{Error, ErrorKind};
use client::admin::Admin;
use client::admin::offsets::{OffsetMap, OffsetSpec};
use client::text::plural;
use futures_util::future::join_all;
use operations::admin::MirrorAdmin;
use parking_lot::Mutex;
use protocol::ids::TopicPartition;
use raft::{MetadataImage, TopicImage};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout_at};

use crate::{CLIENT_ID, Console, take_turn};

/// Time limit for all queries together.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A broker itself waits up to 3 s for silent leaders, and as long for a silent coordinator.
const MIRRORS_TIMEOUT: Duration = Duration::from_secs(7);
/// Time limit for one request, so that a silent broker leaves time for the others.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Problems that a response lists; the rest are counted.
const PROBLEMS_MAX: usize = 20;

pub struct ClusterScan<'a> {
    pub admin: Admin,
    /// The broker whose view of the cluster the response shows.
    pub broker: Arc<Broker>,
    pub image: Arc<MetadataImage>,
    until: Instant,
    problems: Mutex<BTreeSet<String>>,
    _turn: SemaphorePermit<'a>,
}

impl ClusterScan<'_> {
    /// For requests to particular brokers.
    pub async fn begin(console: &Console) -> Result<ClusterScan<'_>, Error> {
        ClusterScan::begin_with(console, Routing::AsAddressed, TIMEOUT).await
    }

    /// For requests about mirrors, which any broker answers.
    pub async fn of_mirrors(console: &Console) -> Result<(ClusterScan<'_>, MirrorAdmin), Error> {
        let scan =
            ClusterScan::begin_with(console, Routing::ToBestBroker, MIRRORS_TIMEOUT).await?;
        let admin = MirrorAdmin::new(scan.admin.client().clone());
        Ok((scan, admin))
    }

    async fn begin_with(
        console: &Console,
        routing: Routing,
        timeout: Duration,
    ) -> Result<ClusterScan<'_>, Error> {
        let _turn = take_turn(&console.shared.reads).await?;
        let broker = best_broker(console)?;
        let client = internal_client::client(console.chaos.cluster(), CLIENT_ID, routing);
        let outdated = broker.host.why_unavailable().map(|why| {
            format!("This is the view of node {}, which is {why}.", broker.host.node_id())
        });
        Ok(ClusterScan {
            admin: Admin::new(client, REQUEST_TIMEOUT),
            image: broker.host.image(),
            broker,
            until: Instant::now() + timeout,
            problems: Mutex::new(outdated.into_iter().collect()),
            _turn,
        })
    }

    /// The result of a query. If there is none in time, a problem says that `what` is missing.
    pub async fn query<T, E: Display>(
        &self,
        what: impl Display,
        query: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        match timeout_at(self.until, Box::pin(query)).await {
            Ok(Ok(result)) => return Some(result),
            Ok(Err(error)) => self.report(format!("Cannot read {what}: {error:#}")),
            Err(_) => self.report(format!("Cannot read {what}: no response in time.")),
        }
        None
    }

    /// Like [`ClusterScan::query`], for a result that the response cannot do without.
    pub async fn require<T, E: Display>(
        &self,
        what: &str,
        query: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        self.query(what, query).await.ok_or_else(|| self.failure())
    }

    /// The problems so far, as the error of a response that they have made impossible.
    pub fn failure(&self) -> Error {
        ErrorKind::Failed.because(self.problems().join(" "))
    }

    pub fn report(&self, problem: String) {
        self.problems.lock().insert(problem);
    }

    pub fn problems(&self) -> Vec<String> {
        abridged(self.problems.lock().iter().cloned().collect())
    }

    pub fn topic(&self, name: &str) -> Result<&TopicImage, Error> {
        self.image
            .topics
            .by_name(name)
            .map(Arc::as_ref)
            .ok_or_else(|| ErrorKind::NoMatch.because(format!("there is no topic '{name}'")))
    }

    /// Groups partitions by their leader, and reports those without one.
    pub fn by_leader<'p>(
        &self,
        partitions: &'p [TopicPartition],
    ) -> BTreeMap<i32, Vec<&'p TopicPartition>> {
        let mut by_leader: BTreeMap<i32, Vec<&TopicPartition>> = BTreeMap::new();
        for partition in partitions {
            let topic = self.image.topics.by_name(&partition.topic);
            let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
            match found.map(|found| found.leader) {
                Some(Some(leader)) => by_leader.entry(leader.0).or_default().push(partition),
                Some(None) => {
                    self.report(format!("Topic {} has offline partitions.", partition.topic));
                }
                None => {}
            }
        }
        by_leader
    }

    /// The offsets of those partitions whose leader responds.
    pub async fn offsets(&self, partitions: &[TopicPartition], spec: OffsetSpec) -> OffsetMap {
        let by_leader = self.by_leader(partitions);
        let mut queries = Vec::new();
        for (leader, led) in &by_leader {
            let query = Box::pin(self.admin.offsets_at(*leader, led, spec));
            queries.push(self.query(format!("the offsets on node {leader}"), query));
        }
        join_all(queries).await.into_iter().flatten().flatten().collect()
    }
}

pub fn check_mirror_exists(image: &MetadataImage, mirror: &str) -> Result<(), Error> {
    if !image.mirror_exists(mirror) {
        return Err(ErrorKind::NoMatch.because(format!("there is no mirror '{mirror}'")));
    }
    Ok(())
}

/// The first problems, and a sentence on the rest.
pub fn abridged<T: From<String>>(problems: Vec<T>) -> Vec<T> {
    let more = problems.len().saturating_sub(PROBLEMS_MAX);
    let more = (more > 0).then(|| format!("And {}.", plural(more, "more problem")));
    problems.into_iter().take(PROBLEMS_MAX).chain(more.map(T::from)).collect()
}

/// The broker that the console works through.
pub fn best_broker(console: &Console) -> Result<Arc<Broker>, Error> {
    internal_client::best_broker(console.chaos.cluster()).ok_or_else(|| {
        let why = "no broker is running in this process: start one, or use another node's console";
        ErrorKind::Failed.because(why)
    })
}
