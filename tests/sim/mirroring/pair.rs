//! A source and a standby that mirrors one partition of it, for the stories in which something
//! goes wrong at the source.

use actors::runtime::entropy::Entropy;
use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition as Row;
use tracing::Level;

use super::clients::Producer;
use super::operator::Start;
use super::site::{Records, Site, TOPIC, records, retry};
use super::story::SETTINGS;
use crate::harness::client::Client;
use crate::harness::simulation::{self, Crash, Simulation};
use crate::harness::trace::Trace;

/// Both clusters, each with a mirror of the other.
pub struct Pair {
    /// The cluster that clients write to.
    pub source: Site,
    /// The cluster that copies it.
    pub standby: Site,
    random: Entropy,
    next_value: u64,
}

/// Runs a story. The source has three nodes in a fifth of the seeds, the standby in a third.
pub fn run(seed: u64, story: impl AsyncFnOnce(&mut Pair)) {
    run_unstarted(seed, async |pair| {
        // What a start allows must not cover later losses.
        pair.standby
            .start(if seed.is_multiple_of(2) { Start::Keep } else { Start::Discard })
            .await;
        Box::pin(story(pair)).await;
    });
}

/// The same for a story that starts the topic itself.
pub fn run_unstarted(seed: u64, story: impl AsyncFnOnce(&mut Pair)) {
    simulation::in_virtual_time(seed, Level::INFO, async |trace: &Trace| {
        let mut pair = Box::pin(Pair::start(seed, trace)).await;
        Box::pin(story(&mut pair)).await;
        trace.end();
        pair.source.cluster.end().await;
        pair.standby.cluster.end().await;
    });
}

impl Pair {
    async fn start(seed: u64, trace: &Trace) -> Pair {
        let site = async |index: u64, is_large: bool| {
            let nodes = if is_large { 3 } else { 1 };
            Site::new(Box::pin(Simulation::start(2 * seed + index, nodes, &SETTINGS, trace)).await)
        };
        let source = site(0, seed.is_multiple_of(5)).await;
        let standby = site(1, seed.is_multiple_of(3)).await;
        let admin = Client::new("admin", &source.cluster.running, Entropy::seeded(seed), trace);
        // A power cut takes the last few records, or else all of them.
        let flush = [("flush.messages", if seed.is_multiple_of(4) { "1000" } else { "5" })];
        admin.create(TOPIC, 1, -1, &flush).await;
        source.commit(0, 0).await;
        retry("the offsets topic", async || standby.coordinator().await).await;
        source.create_mirror(&standby).await;
        standby.create_mirror(&source).await;
        Pair { source, standby, random: Entropy::seeded(seed), next_value: 0 }
    }

    /// A random number.
    pub fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    /// Writes batches of one record to the source.
    pub async fn write(&mut self, count: u64) {
        let mut producer = Producer::default();
        for value in self.next_value..self.next_value + count {
            producer.write(&self.source, 0, &[value]).await;
        }
        self.next_value += count;
    }

    /// Waits until the standby mirrors, and all its replicas have exactly the source's records.
    pub async fn converge(&self) -> Records {
        let expected = self.source.records(0).await;
        self.standby.wait_for_full_isrs().await;
        retry("the copy", async || self.standby_holds(&expected)).await;
        self.row("MIRRORING", |row| row.state == "MIRRORING" && row.lag == 0).await;
        expected
    }

    /// Checks that every replica of the standby has exactly these records.
    pub fn standby_holds(&self, expected: &Records) -> Result<(), String> {
        let replicas = self.standby.replicas(0);
        if replicas.len() < self.standby.brokers().len() {
            return Err("a log is not open".to_owned());
        }
        replicas.iter().try_for_each(|(node, log)| match records(log) {
            held if held == *expected => Ok(()),
            held => Err(format!("node {node} holds {held:?}, not {expected:?}")),
        })
    }

    /// Describes the standby's partition until `holds` is true.
    pub async fn row(&self, what: &str, holds: impl Fn(&Row) -> bool) -> Row {
        self.standby.wait_for(what, holds).await.remove(0)
    }

    /// The value of a setting of the standby's topic, if it is set.
    pub fn copied_setting(&self, key: &str) -> Option<String> {
        self.standby.brokers()[0].host.image().configs.topic_settings(TOPIC).get(key).cloned()
    }
}

/// Ends all nodes of a site at once, and starts them again.
pub async fn restart(site: &mut Site, how: Crash) {
    let nodes = site.cluster.nodes();
    site.cluster.crash(&nodes, how).await;
    site.cluster.heal().await;
    site.leader(0).await;
}
