//! The demo's steps in their order. `heliograph standby` makes every change to the mirror; the
//! demo supplies the clients and the disaster, and checks the data.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::admin::topics::new_topic;
use client::topic::Topic;
use client::wait::Wait;
use operations::admin::MirrorAdmin;
use operations::bootstrap;
use standby::failback::phases::Phase;
use tools::layout::fit;
use tools::terminal_width;
use wording::text::thousands;

use super::application::Application;
use super::checks::{Check, Verdict};
use super::failback::Failback;
use super::findings::{self, Findings};
use super::load::{Load, Pace};
use super::narrator::Narrator;
use super::operator::Operator;
use super::report::{self, Figures};
use super::stage::{self, Stage};
use super::watch::Watch;
use super::{MIRROR, failover, kills};
use crate::dev::banner::program;

pub const PARTITIONS: i32 = 6;
/// The head start of the load before the standby is created, so that there is something to copy.
/// It ends at whichever limit comes first.
const HEAD_START_BYTES: u64 = 4 << 20;
const HEAD_START_MAX: Duration = Duration::from_secs(6);
/// How long the steady load is watched.
const STEADY: Duration = Duration::from_secs(1);
/// How long the load speeds up before the source is lost, so that the copy misses a tail.
const BEFORE_THE_LOSS: Duration = Duration::from_millis(200);
/// How long the load continues after the standby has lost the source.
const AFTER_THE_LOSS: Duration = Duration::from_millis(100);

/// What the steps share.
pub struct Story<'a> {
    pub stage: &'a mut Stage,
    pub narrator: Narrator,
    pub operator: &'a Operator,
    pub load_topic: &'a str,
    pub application_topic: &'a str,
}

/// The results up to the failover.
struct Outage {
    findings: Findings,
    figures: Figures,
    checks: Vec<Check>,
    /// The application has sent this record, and all later ones, after the failover.
    first_new_record: u64,
}

impl Story<'_> {
    /// Runs all steps, and prints the verdict.
    pub async fn run(mut self) -> Result<Verdict> {
        let narrator = self.narrator;
        self.introduce();
        let client = stage::client(&self.stage.source_bootstrap);
        let source =
            Topic::create(&client, new_topic(self.load_topic, PARTITIONS, -1, &[])).await?;
        Topic::create(&client, new_topic(self.application_topic, 1, -1, &[])).await?;
        let load = narrator.during("Writing orders", start_load(&source)).await?;

        narrator.step(2, "The standby mirrors Kafka: heliograph standby create");
        let port = self.create_standby().await?;
        narrator
            .say("It is read-only, and copies each record byte for byte, with the same offset.");
        narrator
            .say("An application connects to a special port that leads to the active cluster.");
        narrator.detail("That is the bootstrap port. The application writes and reads payments.");
        let application = Application::new(&port, self.application_topic, 0);
        let round_trip = Box::pin(async {
            let outage = self.survive_disaster(&source, load, &application).await?;
            self.fail_back(&application).await?;
            Ok(outage)
        });
        let mut outage = application.during(round_trip).await?;

        let before_restart = application.progress();
        let restarted = Application::new(&port, self.application_topic, before_restart.written);
        let after_restart = restarted.during(restarted.until_working()).await?;
        narrator.say("For this move, the application was stopped, and started again on Kafka.");
        let failback = Failback {
            story: &self,
            findings: &outage.findings,
            first_new_record: outage.first_new_record,
            before_restart,
            after_restart,
        };
        let (moved, checks) = narrator.during("Checking both clusters", failback.check()).await?;
        outage.checks.extend(checks);
        let Outage { figures, checks, .. } = &outage;
        let verdict = Verdict::of(checks);
        if verdict == Verdict::Kept {
            report::after_failback(figures, moved).iter().for_each(|line| narrator.say(line));
        }
        if narrator.is_verbose || verdict != Verdict::Kept {
            tools::say(&report::tables(figures, checks));
        }
        tools::say(&fit(&report::conclusion(checks, &program()), terminal_width()));
        Ok(verdict)
    }

    fn introduce(&self) {
        let Story { narrator, stage, .. } = self;
        if stage.has_primary() {
            narrator.step(1, "Two Heliograph clusters of three nodes start in this process.");
            narrator.say("One plays your Kafka, and the other will be its standby.");
        } else {
            narrator.step(1, "A Heliograph cluster of three nodes starts in this process.");
            narrator.say("It will be the standby of your Kafka.");
        }
        narrator.say("The demo writes orders to Kafka, and notes each one that is acknowledged.");
        narrator.detail(&format!("Kafka    {}", stage.source_bootstrap));
        narrator.detail(&format!("standby  {}", stage.standby.bootstrap()));
    }

    /// Returns the addresses of the bootstrap port.
    async fn create_standby(&self) -> Result<String> {
        let kafka = &self.stage.source_bootstrap;
        let standby = self.stage.standby.bootstrap();
        let topics = format!("{},{}", self.load_topic, self.application_topic);
        let mut arguments = if self.stage.has_primary() {
            vec!["create", "--from", first_address(kafka)]
        } else {
            // That Kafka may have ACLs, but the demo's own topics need no protection.
            vec!["create", "--from", kafka, "--topics", &topics, "--force"]
        };
        arguments.extend(["--on", first_address(&standby), "--bootstrap-port=0", "--yes"]);
        self.operator.run(&arguments).await?;
        let port = bootstrap::port(&MirrorAdmin::new(stage::client(&standby)), MIRROR).await?;
        Ok(port.context("the standby has no bootstrap port")?.servers)
    }

    /// Kills actors, loses the source, fails over, and checks what the standby has.
    async fn survive_disaster(
        &mut self,
        source: &Topic,
        load: Load,
        application: &Application<'_>,
    ) -> Result<Outage> {
        let narrator = self.narrator;
        let client = stage::client(&self.stage.standby.bootstrap());
        let standby = Topic::find(&client, self.load_topic, PARTITIONS).await?;
        let admin = MirrorAdmin::new(stage::client(&self.stage.standby.bootstrap()));
        let watch = Watch { admin, topic: self.load_topic, partitions: source.partitions().len() };
        let kept_up = watch.steady(STEADY).await?;
        let read_only = failover::read_only(&standby).await;
        self.operator.run(&["status"]).await?;

        narrator.step(3, "Actors, the tasks inside the standby, are killed. The copying goes on.");
        kills::kill_actors(&self.stage.standby.chaos(), self.load_topic, &watch, narrator).await?;
        application.until_working().await?;

        let before_the_loss = self.lose_source(&load, application).await?;
        let acknowledged = load.stop().await;
        let orders = u64::try_from(acknowledged.values().map(Vec::len).sum::<usize>())?;
        let disaster = match self.stage.has_primary() {
            true => "All nodes of Kafka crash under load",
            false => "The link to Kafka is cut under load",
        };
        narrator
            .step(4, &format!("{disaster}. It has acknowledged {} orders.", thousands(orders)));

        narrator.step(5, "The standby is told to take over: heliograph standby failover");
        let command = self.operator.run(&["failover", "--yes"]);
        let failover = failover::observe(command, &standby, &watch).await?;
        let progress =
            narrator.during("Waiting for the application", application.until_working()).await?;
        let findings = Findings { acknowledged, read_only, kept_up, failover };
        let (equal, mut checks) = narrator
            .during("Checking the standby", findings.check(self.stage, source, &standby))
            .await?;
        checks.push(
            findings::check_application(self.stage, self.application_topic, &progress).await?,
        );
        let figures = Figures {
            acknowledged: orders,
            written_to_standby: u64::try_from(findings.failover.written.len())?,
            lag_max: findings.kept_up.lag_max,
            missing: findings.missing(before_the_loss),
            equal,
            writable_after: findings.failover.all_writable,
            pauses: (progress.producer_pause.longest, progress.consumer_pause.longest),
        };
        if Verdict::of(&checks) == Verdict::Kept {
            report::after_failover(&figures).iter().for_each(|line| narrator.say(line));
        }
        Ok(Outage { findings, figures, checks, first_new_record: progress.committed })
    }

    /// Loses the source under load. Returns how many records it had acknowledged by then.
    async fn lose_source(&mut self, load: &Load, application: &Application<'_>) -> Result<u64> {
        load.set_pace(Pace::Burst);
        tokio::time::sleep(BEFORE_THE_LOSS).await;
        application.reset_pauses();
        self.stage.lose_source().await?;
        let before_the_loss = load.records();
        if !self.stage.has_primary() {
            application.cut_link();
        }
        tokio::time::sleep(AFTER_THE_LOSS).await;
        Ok(before_the_loss)
    }

    /// Brings the source back, and stops the application when the drain begins.
    async fn fail_back(&self, application: &Application<'_>) -> Result<()> {
        let narrator = self.narrator;
        narrator.step(6, "Kafka returns, and takes over again: heliograph standby failback");
        narrator.detail("The command speaks to an operator, whose part the demo plays. The files");
        narrator.detail("that it names are deleted when the demo ends. Its counts of records");
        narrator.detail("include payments, and orders that Kafka stored but never acknowledged.");
        narrator.during("Waiting for Kafka", self.stage.restore_source()).await?;
        let on_phase = |phase| {
            if phase == Phase::Draining {
                narrator.detail("The demo stops its application.");
                application.stop();
            }
        };
        self.operator.follow(&["failback", "--yes", "--json-phases"], on_phase).await
    }
}

/// Writes at full speed until there is something to copy, and steadily from then on.
async fn start_load(topic: &Topic) -> Result<Load> {
    let wait = Wait::new(HEAD_START_MAX, Duration::from_millis(10));
    let load = Load::start(topic);
    wait.until(async || load.bytes(), |bytes| *bytes >= HEAD_START_BYTES).await;
    load.set_pace(Pace::Steady);
    ensure!(load.records() > 0, "the source accepted no write within {HEAD_START_MAX:?}");
    Ok(load)
}

/// One address is enough for a command, and keeps its lines short.
fn first_address(servers: &str) -> &str {
    servers.split_once(',').map_or(servers, |(first, _)| first)
}
