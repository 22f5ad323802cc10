//! A source and a standby that mirrors one topic of it.

use std::ops::Range;

use actors::runtime::entropy::Entropy;
use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition as Row;
use tracing::Level;

use super::clients::{GROUPS, Producer};
use super::operator::{MIRROR, MIRROR_RESOURCE, Start};
use super::site::{Records, Site, TOPIC, records, retry};
use crate::harness::clients::client::Client;
use crate::harness::faults::proxy::Proxy;
use crate::harness::simulation::{self, Crash, Simulation};
use crate::harness::trace::Trace;

/// The settings of both clusters.
pub const SETTINGS: [(&str, &str); 7] = [
    ("transaction.state.log.num.partitions", "1"),
    ("mirror.topic.num.partitions", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("mirror.metadata.refresh.interval.ms", "1000"),
    // Heartbeats would take most of a run's CPU time.
    ("controller.quorum.election.timeout.ms", "600"),
    ("broker.heartbeat.interval.ms", "400"),
    ("broker.session.timeout.ms", "1500"),
];

/// Both clusters. Each has a mirror of the other, unless the source poses as Apache Kafka.
pub struct Pair {
    /// The cluster that clients write to.
    pub source: Site,
    /// The cluster that copies it.
    pub standby: Site,
    /// The source of the story's choices.
    pub random: Entropy,
    partition_count: i32,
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
        pair.end(trace).await;
    });
}

/// Runs a story with a source that looks like Apache Kafka, and returns its trace. The topic has
/// one or two partitions, and is not started yet. Few seeds have a cluster of three nodes, which
/// costs several times as much.
pub fn run_with_kafka(seed: u64, story: impl AsyncFnOnce(&mut Pair)) -> Trace {
    run_without_mirror(seed, async |pair| {
        Box::pin(pair.create_mirror_of_kafka(seed)).await;
        Box::pin(story(pair)).await;
    })
}

/// The same for a story that creates the mirror itself.
pub fn run_without_mirror(seed: u64, story: impl AsyncFnOnce(&mut Pair)) -> Trace {
    let (trace, ()) = simulation::in_virtual_time(seed, trace_level(), async |trace: &Trace| {
        let mut pair = Box::pin(Pair::start_with_kafka(seed, trace)).await;
        Box::pin(story(&mut pair)).await;
        pair.end(trace).await;
    });
    trace
}

/// Only warnings are traced unless `HELIOGRAPH_SIM_TRACES` is set, which keeps a seed cheap.
pub fn trace_level() -> Level {
    if std::env::var_os("HELIOGRAPH_SIM_TRACES").is_some() { Level::DEBUG } else { Level::WARN }
}

/// Starts a cluster of three nodes if it `is_large`, and otherwise of one.
pub async fn start_site(seed: u64, is_large: bool, trace: &Trace) -> Site {
    let nodes = if is_large { 3 } else { 1 };
    Site::new(Box::pin(Simulation::start(seed, nodes, &SETTINGS, trace)).await)
}

impl Pair {
    /// The caller creates the topic with this many partitions, and the mirror.
    pub fn new(seed: u64, source: Site, standby: Site, partition_count: i32) -> Pair {
        Pair { source, standby, random: Entropy::seeded(seed), partition_count, next_value: 0 }
    }

    async fn start(seed: u64, trace: &Trace) -> Pair {
        let source = start_site(2 * seed, seed.is_multiple_of(5), trace).await;
        let standby = start_site(2 * seed + 1, seed.is_multiple_of(3), trace).await;
        let admin = Client::new("admin", &source.cluster.running, Entropy::seeded(seed), trace);
        // A power cut takes the last few records, or else all of them.
        let flush = [("flush.messages", if seed.is_multiple_of(4) { "1000" } else { "5" })];
        admin.create(TOPIC, 1, -1, &flush).await;
        source.commit(0, 0).await;
        retry("the offsets topic", async || standby.coordinator().await).await;
        source.create_mirror(&standby).await;
        standby.create_mirror(&source).await;
        Pair::new(seed, source, standby, 1)
    }

    async fn start_with_kafka(seed: u64, trace: &Trace) -> Pair {
        let source = start_site(2 * seed, seed % 19 == 7, trace).await;
        let standby = start_site(2 * seed + 1, seed % 17 == 8, trace).await;
        let partition_count = if seed.is_multiple_of(3) { 2 } else { 1 };
        source.create_topic(TOPIC, partition_count).await;
        for partition in 0..partition_count {
            for group in GROUPS {
                source.commit_for(group, partition, 0).await;
            }
        }
        retry("the offsets topic", async || standby.coordinator().await).await;
        standby.cluster.to_source.pass_through(Proxy { poses_as_kafka: true, faults: None });
        Pair::new(seed, source, standby, partition_count)
    }

    async fn create_mirror_of_kafka(&self, seed: u64) {
        let Pair { source, standby, .. } = self;
        standby.create_mirror(source).await;
        let set = async |key, value: &str| standby.set(MIRROR_RESOURCE, MIRROR, key, value).await;
        set("mirror.groups.include", &GROUPS.join(",")).await;
        if seed.is_multiple_of(2) {
            // These are the settings that the sample for a standby recommends.
            set("mirror.pid.reset", "on-write").await;
            set("mirror.deletion.delay.ms", "86400000").await;
        } else {
            set("mirror.groups.sync.after.records", "false").await;
        }
    }

    /// Ends the trace and both clusters.
    pub async fn end(&mut self, trace: &Trace) {
        trace.end();
        self.source.cluster.end().await;
        self.standby.cluster.end().await;
    }

    /// The indexes of the topic's partitions.
    pub fn partitions(&self) -> Range<i32> {
        0..self.partition_count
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
        self.standby.cluster.wait_for_full_isrs().await;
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

/// Kills the leader of partition 0, and starts it again a moment later.
pub async fn restart_leader(site: &mut Site) {
    let (leader, _) = site.leader(0).await;
    site.cluster.crash(&[leader], Crash::Kill).await;
    site.sleep_up_to(300).await;
    site.cluster.heal().await;
}

/// Ends all nodes of a site at once, and starts them again.
pub async fn restart(site: &mut Site, how: Crash) {
    let nodes = site.cluster.nodes();
    site.cluster.crash(&nodes, how).await;
    site.cluster.heal().await;
    site.leader(0).await;
}
