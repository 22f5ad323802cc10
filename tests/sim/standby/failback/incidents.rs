//! Runs of `standby failback` and `standby restore`, what goes wrong during them, and what the
//! operator does then.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, Shared, select_all};
use protocol::api::ApiKey;
use protocol::ids::{NodeId, TopicId};
use raft::MetadataImage;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio::{join, select};

use super::losses::NOTICE_TIME;
use super::plan::{Incident, PowerCut, Trigger};
use super::story::{KAFKA_NODE, LAST_RESPONSES, Story, create_internal_topics};
use crate::harness::faults::kill_plan::{KillPlan, Moment};
use crate::harness::mirroring::tool::{FAULTS_MAX, QUIET_PERIOD};
use crate::harness::simulation::{Crash, WAIT_TIMEOUT};

pub const STOP_APPLICATIONS: &str = "Stop your applications";
pub const START_APPLICATIONS: &str = "Start your applications";
const GROUPS_MOVED: &str = "3/4 Copied";
const GROUPS_VANISHED: &str = "no longer reports the offsets of some groups";

/// A running command. It may be awaited again after its end, and dropping it kills it.
type Run = Shared<LocalBoxFuture<'static, Value>>;

impl Story {
    fn begin_failback(&mut self, options: &str) -> Run {
        let verb = if self.is_restoring { "restore" } else { "failback" };
        let mut command = format!("{verb} --quiet-period {QUIET_PERIOD:?} {options}");
        if self.follows_loss {
            command = format!("{command} --cluster-id {}", self.cluster_id_of_kafka());
        }
        // The mirror copies no offset of a forwarded transaction, so the processor seems to have
        // worked on Kafka, and may skip the records that only Kafka has.
        let may_ask = self.setup.forwards && !self.applications.ledger.only_on_kafka.is_empty();
        if may_ask && !self.is_restoring && !options.contains("--offsets") {
            command.push_str(" --offsets standby");
        }
        if options.contains("--shift-offsets") {
            self.applications.ledger.offsets = None;
        }
        self.command(&command).boxed_local().shared()
    }

    /// Runs a failback that nothing disturbs, and checks both clusters.
    pub async fn fail_back(&mut self, options: &str) -> Value {
        let run = self.begin_failback(options);
        let (result, ()) = join!(run, Box::pin(self.work_until_pause()));
        assert!(result["result"] == "done", "the failback has failed: {}", result["message"]);
        assert!(self.is_restoring || self.laptops.last().unwrap().has_shown(START_APPLICATIONS));
        if self.follows_loss {
            Box::pin(create_internal_topics(&self.pair.source)).await;
        }
        Box::pin(self.check_kafka()).await;
        Box::pin(self.check_standby()).await;
        Box::pin(self.wait_for_copy()).await;
        if self.follows_loss {
            Box::pin(self.check_restored()).await;
        }
        self.has_kafka_lost_records = false;
        result
    }

    /// The applications take a few more steps on the standby, unless they are told to stop.
    async fn work_until_pause(&mut self) {
        for _ in 0..self.pair.below(4) {
            self.pair.standby.sleep_up_to(300).await;
            self.note_pause();
            if !self.is_paused {
                self.applications.work(1).await;
            }
        }
    }

    /// Keeps the applications stopped once the last run has asked for that, or has sent them to
    /// Kafka because nobody had used the standby.
    pub fn note_pause(&mut self) {
        let laptop = self.laptops.last().unwrap();
        self.is_paused |=
            laptop.has_shown(STOP_APPLICATIONS) || laptop.has_shown(START_APPLICATIONS);
    }

    pub fn is_kafka_lost(&self) -> bool {
        !self.pair.source.cluster.runs(KAFKA_NODE)
    }

    /// Runs the failback once. Returns whether the run came as far as the moment of its incident.
    pub async fn attempt(&mut self, incident: Incident, options: &str) -> bool {
        self.note(&format!("{incident:?}"));
        let is_reached = match incident {
            Incident::KafkaIsLost { at, tool_survives } => {
                let (run, is_reached) = Box::pin(self.run_until(at, options, true)).await;
                Box::pin(self.lose_kafka(tool_survives.then_some(run))).await;
                is_reached
            }
            Incident::ToolIsKilled(at) => Box::pin(self.run_until(at, options, false)).await.1,
            Incident::Cancelled(at) => {
                let is_reached = Box::pin(self.run_until(at, options, false)).await.1;
                Box::pin(self.stay_on_standby("--force")).await;
                is_reached
            }
            Incident::KafkaLosesTail(at) => Box::pin(self.lose_tail(at, options)).await,
            Incident::RetentionOnKafka(at) => {
                let (run, is_reached) = Box::pin(self.run_until(at, options, false)).await;
                Box::pin(self.expire_on_kafka()).await;
                if run.await["result"] != "done" {
                    // Kafka may have deleted an unconfirmed batch, which is then written again.
                    self.applications.ledger.offsets = None;
                }
                is_reached
            }
            Incident::KafkaIsRebuilt { at, keeps_cluster_id, tool_survives } => {
                let (run, is_reached) = Box::pin(self.run_until(at, options, false)).await;
                Box::pin(self.rebuild_again(keeps_cluster_id, tool_survives.then_some(run))).await;
                is_reached
            }
            Incident::PowerCut(cut) => Box::pin(self.cut_power(cut, options)).await,
            Incident::BadNetwork => {
                let run = self.begin_failback(options);
                let tool = Arc::clone(&self.tool);
                tool.faults.allow(FAULTS_MAX);
                join!(tool.unless_killed(run), Box::pin(self.work_until_pause()));
                true
            }
            // A restore has no earlier goal.
            Incident::UntilCopied if self.is_restoring => false,
            Incident::UntilCopied => {
                let run = self.begin_failback(&format!("--until copied {options}"));
                let (result, ()) = join!(run, Box::pin(self.work_until_pause()));
                assert!(result["result"] == "done", "the copy has failed: {}", result["message"]);
                true
            }
        };
        self.note_pause();
        self.tool.faults.end().await;
        is_reached
    }

    /// Returns a run that stands still at the trigger until it is awaited, or else one that has
    /// succeeded. The standby's link to Kafka can be cut at that very moment.
    pub async fn run_until(&mut self, at: Trigger, options: &str, cuts_link: bool) -> (Run, bool) {
        let run = self.begin_failback(options);
        self.continue_until(run, at, cuts_link).await
    }

    async fn continue_until(&mut self, run: Run, at: Trigger, cuts_link: bool) -> (Run, bool) {
        let trigger = self.arm(at);
        let route = Arc::clone(&self.pair.standby.cluster.to_source);
        let running = async {
            let result = select! {
                biased;
                () = trigger => None,
                result = run.clone() => Some(result),
            };
            if cuts_link {
                route.cut();
            }
            result
        };
        let (result, ()) = join!(running, Box::pin(self.work_until_pause()));
        *self.tool.faults.kill_plan() = KillPlan::default();
        if let Some(result) = &result {
            assert!(result["result"] == "done", "the failback has failed: {}", result["message"]);
        }
        self.note(&format!("the run has come to {at:?}, or has ended"));
        (run, result.is_none())
    }

    fn arm(&self, trigger: Trigger) -> LocalBoxFuture<'static, ()> {
        let topic = self.pair.standby.topic_id().unwrap();
        match trigger {
            Trigger::Request(kills) => {
                let faults = Arc::clone(&self.tool.faults);
                *faults.kill_plan() = KillPlan::new(kills);
                Box::pin(async move { faults.killed().await })
            }
            Trigger::AfterStart(delay) => Box::pin(sleep(delay)),
            Trigger::AfterSeal(delay) => {
                self.after(delay, move |image| !image.policy(topic).is_readable)
            }
            Trigger::AfterSwap(delay) => self.after(delay, move |image| is_swapped(image, topic)),
        }
    }

    /// Resolves some time after a condition has become true on any node of the standby.
    fn after(
        &self,
        delay: Duration,
        holds: impl Fn(&MetadataImage) -> bool + Copy + 'static,
    ) -> LocalBoxFuture<'static, ()> {
        let waits = self.pair.standby.brokers().into_iter().map(|broker| {
            Box::pin(async move { broker.host.wait_for_image(10 * WAIT_TIMEOUT, holds).await })
        });
        Box::pin(select_all(waits).then(move |_| sleep(delay)))
    }

    async fn lose_kafka(&mut self, survivor: Option<Run>) {
        self.pair.source.cluster.crash(&[KAFKA_NODE], Crash::Kill).await;
        self.pair.standby.cluster.to_source.heal();
        let delay = Duration::from_millis(self.pair.below(2_000) >> self.pair.below(12));
        let operator = async {
            sleep(delay).await;
            let options = if delay < LAST_RESPONSES { "--force" } else { "" };
            Box::pin(self.stay_on_standby(options)).await;
        };
        let Some(run) = survivor else { return operator.await };
        let _ = join!(timeout(Duration::from_secs(8), run), operator);
        // The tool must not have undone the failover.
        self.applications.work(1).await;
        Box::pin(self.check_standby()).await;
        // If it had stored nothing before the failover, it may have staged topics since.
        self.succeed("failover").await;
    }

    async fn rebuild_again(&mut self, keeps_cluster_id: bool, survivor: Option<Run>) {
        Box::pin(self.rebuild_kafka(keeps_cluster_id)).await;
        if let Some(run) = survivor {
            let _ = timeout(Duration::from_secs(8), run).await;
        }
        self.tool.faults.end().await;
        sleep(NOTICE_TIME).await;
        // After the swap, this is a new disaster, and nothing is left to fail back.
        let topic = self.pair.standby.topic_id().unwrap();
        if !self.is_restoring && is_swapped(&self.pair.standby.brokers()[0].host.image(), topic) {
            Box::pin(self.stay_on_standby("--force")).await;
        }
    }

    /// Fails over, and shows that the applications can go on.
    async fn stay_on_standby(&mut self, options: &str) {
        Box::pin(self.fail_over(options)).await;
        Box::pin(self.work_on_standby(1 + self.pair.below(2))).await;
        Box::pin(self.applications.process()).await;
        Box::pin(self.check_standby()).await;
    }

    async fn lose_tail(&mut self, at: Trigger, options: &str) -> bool {
        // In a topic that Kafka has lost, new records would make the next run refuse.
        let has_stray_writer = !self.is_paused && !self.follows_loss && self.pair.below(3) == 0;
        let mut run = self.begin_failback(options);
        if self.pair.below(2) == 0 {
            let first_write = Trigger::at(Moment::After, ApiKey::Produce);
            (run, _) = Box::pin(self.continue_until(run, first_write, false)).await;
        }
        let logs = self.pair.source.cluster.snapshot(KAFKA_NODE);
        let (run, is_reached) = Box::pin(self.continue_until(run, at, false)).await;
        let topic = self.pair.standby.topic_id().unwrap();
        let image = self.pair.standby.brokers()[0].host.image();
        let is_too_late = !image.policy(topic).is_readable || is_swapped(&image, topic);
        let keeps_commits = self.pair.below(2) == 0;
        let logs = if keeps_commits { logs.without_topics("__") } else { logs };
        self.restore_logs_of_kafka(logs).await;
        if is_too_late {
            // The swap needs no Kafka, so this is a new disaster rather than a part of the copy.
            let _ = timeout(Duration::from_secs(3), run).await;
            if !keeps_commits && is_swapped(&image, topic) {
                Box::pin(self.clear_revived_epochs()).await;
            }
            Box::pin(self.stay_on_standby("--force")).await;
        } else if has_stray_writer {
            drop(run);
            self.write_only_to_kafka(&self.applications.any_input()).await;
            self.applications.restart_on(&self.standby);
        } else {
            // The run may have read Kafka for the last time just before its seal.
            let laptop = Arc::clone(self.laptops.last().unwrap());
            let has_lost_moves = !keeps_commits && laptop.has_shown(GROUPS_MOVED);
            let result = run.await;
            let reports_loss = result["verdict"] != "ready"
                || (has_lost_moves && laptop.has_shown(GROUPS_VANISHED));
            if result["result"] == "done" && reports_loss {
                Box::pin(self.stay_on_standby("--force")).await;
            }
        }
        is_reached
    }

    /// If Kafka loses only commits after a swap, older ones return with the leader epochs of
    /// records that were restored since. Only the operator knows that the groups have read those
    /// records: after an unclean election, the same commits would rightly send them back.
    async fn clear_revived_epochs(&self) {
        for id in self.applications.partitions() {
            if self.kafka.end(&id).await == self.standby.end(&id).await {
                for group in self.applications.ledger.groups(&id) {
                    self.kafka.clear_outdated_epoch(&id, group).await;
                }
            }
        }
    }

    /// The applications rest meanwhile, because a power cut may take what is not on disk yet.
    async fn cut_power(&mut self, cut: PowerCut, options: &str) -> bool {
        let nodes: Vec<_> =
            self.pair.standby.brokers().iter().map(|broker| broker.host.node_id()).collect();
        let mut halts = self.halt_at_rename(cut, &nodes);
        let run = self.begin_failback(options);
        let halted = select! {
            biased;
            node = halts.recv() => node,
            _ = run.clone() => None,
        };
        let victims =
            halted.filter(|_| !cut.hits_all_nodes).map_or(nodes.clone(), |node| vec![node]);
        let cluster = &mut self.pair.standby.cluster;
        if cut.loses_kafka {
            cluster.to_source.cut();
        }
        cluster.crash(&victims, Crash::PowerCut).await;
        for &node in &nodes {
            cluster.disk(node).resume();
        }
        if victims == nodes {
            // Partitions whose running replicas have all lost power need the node that was down.
            cluster.heal().await;
        } else {
            cluster.restart(victims[0]).await;
            sleep(Duration::from_secs(3)).await;
        }
        if cut.loses_kafka {
            drop(run);
            Box::pin(self.lose_kafka(None)).await;
        } else {
            run.await;
        }
        halted.is_some()
    }

    /// Syncs the disks, and reports the node that makes the chosen rename.
    fn halt_at_rename(&self, cut: PowerCut, nodes: &[NodeId]) -> mpsc::UnboundedReceiver<NodeId> {
        let cluster = &self.pair.standby.cluster;
        let (sender, receiver) = mpsc::unbounded_channel();
        let count = Arc::new(AtomicU64::new(0));
        for &node in nodes {
            let sender = sender.clone();
            let count = Arc::clone(&count);
            let trace = cluster.trace.clone();
            cluster.disk(node).sync_all();
            cluster.disk(node).on_rename(move |path, is_directory| {
                let counts = is_directory || !cut.counts_only_directories;
                if !counts || count.fetch_add(1, Ordering::Relaxed) != cut.renames {
                    return None;
                }
                trace.note(&format!("story: the power fails as {} is renamed", path.display()));
                sender.send(node).ok().map(|()| cut.changes + 1)
            });
        }
        receiver
    }
}

fn is_swapped(image: &MetadataImage, topic: TopicId) -> bool {
    let partitions = &image.topics.by_id(topic).unwrap().partitions;
    partitions.values().any(|partition| partition.history.is_swapped)
}
