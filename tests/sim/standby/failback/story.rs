//! The two clusters of a story, the operator's commands, and the outage before a failback.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::control::TransactionEnd;
use protocol::ids::{NodeId, TopicPartition};
use raft::consensus::MemoryStore;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::applications::{
    ACTIVE, Applications, COMPACTED, Clients, FORGOTTEN, IDLE, LAGGING, OUTPUT, SHARE,
};
use super::plan::{Disaster, Outage, Setup};
use crate::harness::clients::client::Client;
use crate::harness::clients::transactional_producer::Coordinator;
use crate::harness::faults::proxy::{Proxy, RequestFaults};
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::mirroring::site_client::SiteClient;
use crate::harness::mirroring::tool::Tool;
use crate::harness::simulation::{self, Crash, Simulation, Snapshot};
use crate::harness::trace::Trace;

/// Kafka's only node.
pub const KAFKA_NODE: NodeId = NodeId(1);

/// For this long, responses of a lost Kafka still arrive, and a failover may need `--force`.
pub const LAST_RESPONSES: Duration = Duration::from_millis(50);

/// A command that takes longer counts as stuck.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(150);

pub struct Story {
    pub setup: Setup,
    pub pair: Pair,
    pub tool: Arc<Tool>,
    /// Sees the requests that the standby sends to Kafka.
    pub link: Arc<RequestFaults>,
    /// One for each run of a command.
    pub laptops: Vec<Arc<Laptop>>,
    /// For each of those runs, the values that had reached only Kafka before it began.
    pub only_on_kafka_before: Vec<BTreeSet<u64>>,
    pub kafka: Clients,
    pub standby: Clients,
    pub applications: Applications,
    /// Whether a failback has told the operator to stop the applications.
    pub is_paused: bool,
    /// Whether Kafka has lost records since the last complete failback.
    pub has_kafka_lost_records: bool,
    /// Whether records were ever deleted on the standby, about which a failback asks.
    has_deleted_on_standby: bool,
    /// Whether the last disaster was a [`Disaster::Loss`].
    pub follows_loss: bool,
    /// Whether nobody has failed over since that loss, so that the way back is `standby restore`.
    pub is_restoring: bool,
}

/// Starts Kafka and its standby, and then continues with `rest`.
pub fn run(seed: u64, setup: Setup, rest: impl AsyncFnOnce(&mut Story)) -> Trace {
    let whole = async |trace: &Trace| {
        let mut story = Box::new(Box::pin(Story::start(seed, setup, trace)).await);
        Box::pin(story.create_standby()).await;
        Box::pin(rest(&mut story)).await;
        story.pair.end(trace).await;
    };
    simulation::in_virtual_time(seed, pair::trace_level(), whole).0
}

impl Story {
    async fn start(seed: u64, setup: Setup, trace: &Trace) -> Story {
        let mut settings = pair::SETTINGS.to_vec();
        settings.push(("share.coordinator.state.topic.num.partitions", "1"));
        settings.push(("transaction.state.log.num.partitions", "2"));
        let start = async |seed, nodes| {
            let site = Site::new(Box::pin(Simulation::start(seed, nodes, &settings, trace)).await);
            create_internal_topics(&site).await;
            site
        };
        let source = start(2 * seed, 1).await;
        let standby = start(2 * seed + 1, if setup.has_three_nodes { 3 } else { 1 }).await;
        let pair = Pair::new(seed, source, standby, 1 + i32::from(setup.has_two_partitions));
        let link = Arc::new(RequestFaults::new(pair.random.clone(), trace));
        let route = &pair.standby.cluster.to_source;
        route.lead_to(&pair.source.cluster.running, Duration::from_millis(1 + pair.below(40)));
        route.pass_through(Proxy { poses_as_kafka: true, faults: Some(Arc::clone(&link)) });
        let kafka = Clients::new(&pair.source);
        Story {
            setup,
            tool: Arc::new(Tool::new(&pair)),
            link,
            laptops: Vec::new(),
            only_on_kafka_before: Vec::new(),
            standby: Clients::new(&pair.standby),
            applications: Applications::new(kafka.clone(), pair.random.clone()),
            kafka,
            is_paused: false,
            has_kafka_lost_records: false,
            has_deleted_on_standby: false,
            follows_loss: false,
            is_restoring: false,
            pair,
        }
    }

    async fn create_standby(&mut self) {
        let kafka = &self.pair.source;
        let applications = &mut self.applications;
        create_topic(kafka, applications, TOPIC, self.pair.partitions().end).await;
        create_topic(kafka, applications, OUTPUT, 1).await;
        if self.setup.has_compacted_topic {
            create_topic(kafka, applications, COMPACTED, 1).await;
        }
        let id = TopicPartition::new(TOPIC, 0);
        let mut start = 0;
        if self.setup.starts_above_zero {
            for _ in 0..3 {
                applications.write(&id).await;
            }
            start = self.kafka.end(&id).await - self.pair.below(3).cast_signed();
            let log = kafka.records(0).await;
            applications.ledger.deleted.extend(log.range(..start).map(|(_, value)| *value));
            kafka.delete_records(0, start).await;
        }
        if self.setup.has_share_group {
            self.kafka.commit(&id, SHARE, start).await;
        }
        applications.work(self.pair.below(3)).await;
        let forward = if self.setup.forwards { "--forward" } else { "" };
        let command = format!("create --from {} {forward}", kafka.bootstrap[0]);
        self.succeed(&command).await;
    }

    pub fn note(&self, text: &str) {
        self.pair.standby.cluster.trace.note(&format!("story: {text}"));
    }

    /// Prepares a command on a new laptop. The run does not borrow the story, which can go on.
    pub fn command(&mut self, command: &str) -> impl Future<Output = Value> + Unpin + use<> {
        let laptop = Laptop::new(&self.pair, &self.tool);
        self.laptops.push(Arc::clone(&laptop));
        self.only_on_kafka_before.push(self.applications.ledger.only_on_kafka.clone());
        let consent = if command.starts_with("status") { "" } else { "--yes" };
        // After a loss, Kafka's topics may have been created again with other settings.
        let choice = match (self.has_deleted_on_standby, self.follows_loss) {
            (true, true) => "--differences records=kafka,settings=kafka",
            (true, false) => "--differences records=kafka",
            (false, true) => "--differences settings=kafka",
            (false, false) => "",
        };
        let choice = if command.starts_with("failback") { choice } else { "" };
        let line = format!("{command} {consent} {choice} --on {STANDBY}");
        Box::pin(async move {
            let result = timeout(COMMAND_TIMEOUT, Box::pin(laptop.run(&line))).await;
            result.unwrap_or_else(|_| panic!("`{line}` is stuck"))
        })
    }

    pub async fn succeed(&mut self, command: &str) -> Value {
        let result = self.command(command).await;
        assert!(result["result"] == "done", "`{command}` has failed: {}", result["message"]);
        result
    }

    /// Starts the applications where they run while Kafka is mirrored.
    pub fn start_applications(&mut self) {
        self.applications.restart_on(if self.setup.forwards {
            &self.standby
        } else {
            &self.kafka
        });
    }

    /// The groups that never use a standby that mirrors read on Kafka.
    pub async fn work_while_mirrored(&mut self) {
        self.start_applications();
        self.applications.work(1 + self.pair.below(3)).await;
        let usual = std::mem::replace(&mut self.applications.clients, self.kafka.clone());
        let input = self.applications.any_input();
        Box::pin(self.applications.consume(&input, IDLE)).await;
        if self.setup.has_share_group {
            Box::pin(self.applications.share()).await;
        }
        self.applications.clients = usual;
    }

    pub async fn work_on_standby(&mut self, steps: u64) {
        self.applications.work(steps).await;
        if self.setup.has_share_group && steps > 0 {
            Box::pin(self.applications.share()).await;
        }
    }

    /// Fails over, checks the standby, and starts the applications there.
    pub async fn fail_over(&mut self, options: &str) {
        self.succeed(&format!("failover {options}")).await;
        self.is_restoring = false;
        if self.follows_loss {
            Box::pin(self.stop_deleted_topics()).await;
        }
        Box::pin(self.check_standby()).await;
        self.applications.restart_on(&self.standby);
        self.is_paused = false;
    }

    /// Ends with Kafka within reach again. The applications are on the standby, unless they wait
    /// for a restore.
    pub async fn go_through(&mut self, outage: Outage) {
        self.note(&format!("{outage:?}"));
        if let Disaster::Loss(loss) = outage.disaster {
            Box::pin(self.suffer_loss(loss)).await;
        } else {
            Box::pin(self.suffer(outage.disaster)).await;
        }
        if outage.creates_topic && !self.is_restoring {
            let name = format!("new{}", self.laptops.len());
            create_topic(&self.pair.standby, &mut self.applications, &name, 1).await;
            self.applications.write(&TopicPartition::new(&name, 0)).await;
        }
        if outage.loses_node {
            let cluster = &mut self.pair.standby.cluster;
            let node = NodeId(1 + i32::try_from(cluster.random.next_u64() % 3).unwrap());
            cluster.stop(node).await;
        }
        if !self.is_restoring {
            Box::pin(self.work_on_standby(outage.steps)).await;
        }
        if self.setup.has_compacted_topic && self.pair.below(2) == 0 {
            let compaction =
                chaos_api::Command::RunCompaction { topic: Some(COMPACTED.to_owned()) };
            self.pair.standby.cluster.chaos().execute(compaction).await.unwrap();
        }
        if outage.deletes_on_standby && !self.is_restoring {
            Box::pin(self.delete_on_standby()).await;
        }
        if outage.deletes_on_kafka {
            Box::pin(self.expire_on_kafka()).await;
        }
        self.pair.standby.cluster.to_source.heal();
    }

    async fn suffer(&mut self, disaster: Disaster) {
        let backup = Box::pin(self.back_up_for(disaster)).await;
        Box::pin(self.work_while_mirrored()).await;
        Box::pin(self.wait_for_copy()).await;
        self.pair.standby.cluster.to_source.cut();
        let input = self.applications.any_input();
        let mut retried = None;
        if disaster == Disaster::RetriedWrite {
            let batch = retried.insert(self.applications.next_batch(&input).await);
            self.kafka.send(batch).await;
        }
        if let Some((logs, metadata)) = backup {
            self.restore_kafka(logs, metadata).await;
        } else if self.pair.below(2) == 0 {
            // The copied records then get another leader epoch than the common ones.
            pair::restart(&mut self.pair.source, Crash::Kill).await;
        }
        let has_own_records = match disaster {
            Disaster::EqualLogs | Disaster::Loss(_) => false,
            Disaster::UncopiedTail | Disaster::Snapshot => true,
            Disaster::RetriedWrite | Disaster::LostTail | Disaster::HangingTransaction => {
                self.pair.below(2) == 0
            }
        };
        if has_own_records {
            self.write_only_to_kafka(&input).await;
        }
        if disaster == Disaster::UncopiedTail {
            Box::pin(self.applications.consume(&input, FORGOTTEN)).await;
        }
        sleep(LAST_RESPONSES).await;
        Box::pin(self.fail_over("")).await;
        if let Some(batch) = retried {
            if self.pair.below(2) == 0 {
                self.applications.write(&input).await;
            }
            self.applications.deliver(&batch).await;
            self.applications.ledger.retried.extend(batch.values);
        }
    }

    /// A forgotten producer writes a few batches. It leaves the applications on Kafka.
    pub async fn write_only_to_kafka(&mut self, id: &TopicPartition) {
        self.applications.restart_on(&self.kafka);
        for _ in 0..=self.pair.below(3) {
            let batch = self.applications.next_batch(id).await;
            self.kafka.send(&batch).await;
            self.applications.ledger.only_on_kafka.extend(batch.values);
        }
    }

    /// The logs to which the disaster takes Kafka back, and its metadata if that goes back too.
    pub async fn back_up_for(
        &mut self,
        disaster: Disaster,
    ) -> Option<(Snapshot, Option<MemoryStore>)> {
        self.start_applications();
        let kafka = &mut self.pair.source.cluster;
        match disaster {
            Disaster::EqualLogs | Disaster::RetriedWrite | Disaster::Loss(_) => None,
            Disaster::UncopiedTail => {
                self.applications.restart_on(&self.kafka);
                let input = self.applications.any_input();
                Box::pin(self.applications.consume(&input, FORGOTTEN)).await;
                None
            }
            Disaster::LostTail => Some((kafka.snapshot(KAFKA_NODE), None)),
            Disaster::HangingTransaction => {
                let back_up = || Some((kafka.snapshot(KAFKA_NODE), None));
                self.applications.write_transaction(TransactionEnd::Commit, back_up).await
            }
            Disaster::Snapshot => {
                self.applications.restart_on(&self.kafka);
                let input = self.applications.any_input();
                Box::pin(self.applications.consume(&input, IDLE)).await;
                // Each start from this state leads to the same leader epoch.
                kafka.crash(&[KAFKA_NODE], Crash::Kill).await;
                let backup = (kafka.snapshot(KAFKA_NODE), Some(kafka.store(KAFKA_NODE).backup()));
                kafka.heal().await;
                Some(backup)
            }
        }
    }

    /// Restarts Kafka with older logs. Its coordinators go back only together with its metadata.
    pub async fn restore_kafka(&mut self, logs: Snapshot, metadata: Option<MemoryStore>) {
        let kafka = &mut self.pair.source.cluster;
        let Some(metadata) = metadata else {
            return self.restore_logs_of_kafka(logs.without_topics("__")).await;
        };
        self.has_kafka_lost_records = true;
        kafka.crash(&[KAFKA_NODE], Crash::Kill).await;
        kafka.store(KAFKA_NODE).restore(&metadata);
        kafka.restore(&logs);
        kafka.heal().await;
    }

    /// Restarts Kafka with the older logs that the snapshot has, and keeps all others.
    pub async fn restore_logs_of_kafka(&mut self, logs: Snapshot) {
        self.has_kafka_lost_records = true;
        let kafka = &mut self.pair.source.cluster;
        kafka.crash(&[KAFKA_NODE], Crash::Kill).await;
        kafka.restore(&logs.completed_from(kafka.snapshot(KAFKA_NODE)));
        kafka.heal().await;
    }

    /// Deletes only what the processor has read, as Kafka Streams does. Other groups may lag.
    async fn delete_on_standby(&mut self) {
        let id = TopicPartition::new(TOPIC, 0);
        Box::pin(self.applications.process()).await;
        let limit = self.standby.position(&id, GROUP).await;
        let mut positions = Vec::new();
        for group in [ACTIVE, LAGGING, IDLE] {
            positions.push((group, self.standby.position(&id, group).await));
        }
        let values = self.delete_some(&self.pair.standby, &self.pair.source, limit).await;
        self.has_deleted_on_standby = true;
        let start = self.standby.connection.log(&id).await.log_start().0;
        let ledger = &mut self.applications.ledger;
        ledger.deleted.extend(values);
        for (group, position) in positions {
            if position < start {
                ledger.held_back.insert((id.clone(), group));
            }
        }
    }

    pub async fn expire_on_kafka(&mut self) {
        if self.follows_loss && !self.has_kafka_input_records() {
            return;
        }
        let values = self.delete_some(&self.pair.source, &self.pair.standby, i64::MAX).await;
        self.applications.ledger.expired.extend(values);
    }

    /// Deletes the beginning of the first partition, and returns the deleted values.
    async fn delete_some(&self, site: &Site, other: &Site, limit: i64) -> Vec<u64> {
        // The markers of the last transaction arrive.
        sleep(Duration::from_millis(20)).await;
        let (_, log) = site.leader(0).await;
        let kept = self.pair.below(2) * self.pair.below(10);
        let start =
            (log.last_stable_offset().0 - kept.cast_signed()).min(limit).max(log.log_start().0);
        let mut logs = vec![site.records(0).await];
        if self.has_kafka_lost_records && !self.follows_loss {
            // Nobody can find out any more whether the other log has other records there.
            logs.push(other.records(0).await);
        }
        let deleted = logs.iter().flat_map(|log| log.range(..start));
        let values: Vec<_> = deleted.map(|(_, value)| *value).collect();
        self.note(&format!("{values:?} are deleted, up to offset {start}"));
        site.delete_records(0, start).await;
        values
    }
}

/// The applications expect them, because they look up their coordinators without a request.
pub async fn create_internal_topics(site: &Site) {
    retry("the offsets topic", async || site.coordinator().await).await;
    let client = SiteClient::of(site);
    retry("the transaction topic", async || client.find(Coordinator::Transaction).await).await;
}

pub async fn create_topic(
    site: &Site,
    applications: &mut Applications,
    name: &str,
    partitions: i32,
) {
    let policy = if name == COMPACTED { "compact" } else { "delete" };
    // Short segments give a log both sealed ones and one that spans the divergence.
    let segment_ms =
        ["10", "1000", "600000"][usize::try_from(site.cluster.random.next_u64() % 3).unwrap()];
    let settings = [
        ("cleanup.policy", policy),
        ("segment.ms", segment_ms),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    let Simulation { running, random, trace, .. } = &site.cluster;
    let admin = Client::new("admin", running, random.clone(), trace);
    Box::pin(admin.create(name, partitions, -1, &settings)).await;
    for index in 0..partitions {
        applications.ledger.promised.entry(TopicPartition::new(name, index)).or_default();
    }
}
