//! The demo's steps in their order. `heliograph standby` makes every change to the mirror; the
//! demo supplies the clients and the disaster, and checks the data.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use client::admin::topics::new_topic;
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::bootstrap;
use client::standby::failback::phase::Phase;
use client::topic::Topic;
use wording::text::thousands;

use super::application::Application;
use super::checks::{Check, Verdict};
use super::failback::Failback;
use super::findings::{self, Findings};
use super::load::{Load, Pace};
use super::operator::Operator;
use super::report::{self, Figures};
use super::stage::{self, Stage};
use super::watch::Watch;
use super::{MIRROR, failover, kills, say};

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
    /// Runs all steps, and prints the report.
    pub async fn run(mut self) -> Result<Verdict> {
        let client = stage::client(&self.stage.source_bootstrap());
        let source =
            Topic::create(&client, new_topic(self.load_topic, PARTITIONS, -1, &[])).await?;
        Topic::create(&client, new_topic(self.application_topic, 1, -1, &[])).await?;
        let load = start_load(&source).await?;
        let port = self.create_standby().await?;

        say("A producer and a consumer connect through the standby's bootstrap port.\n");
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
        say("The producer and the consumer were started again, and work on Kafka.\n");
        say("Checking the data on both clusters.\n");
        let failback = Failback {
            story: &self,
            findings: &outage.findings,
            first_new_record: outage.first_new_record,
            before_restart,
            after_restart,
        };
        outage.checks.extend(Box::pin(failback.check()).await?);
        tools::say(&report::text(&outage.figures, &outage.checks));
        Ok(Verdict::of(&outage.checks))
    }

    /// Returns the addresses of the bootstrap port.
    async fn create_standby(&self) -> Result<String> {
        let kafka = self.stage.source_bootstrap();
        let standby = self.stage.standby_bootstrap();
        let topics = format!("{},{}", self.load_topic, self.application_topic);
        let mut arguments = if self.stage.has_primary() {
            vec!["create", "--from", first_address(&kafka)]
        } else {
            // That Kafka may have ACLs, but the demo's own topics need no protection.
            vec!["create", "--from", &kafka, "--topics", &topics, "--force"]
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
        let client = stage::client(&self.stage.standby_bootstrap());
        let standby = Topic::find(&client, self.load_topic, PARTITIONS).await?;
        let admin = MirrorAdmin::new(stage::client(&self.stage.standby_bootstrap()));
        let watch = Watch::new(&admin, MIRROR, self.load_topic, source.partitions().len());
        let kept_up = watch.steady(STEADY).await?;
        let read_only = failover::read_only(&standby).await;
        self.operator.run(&["status"]).await?;
        kills::kill_actors(&self.stage.standby_chaos(), self.load_topic, &watch).await?;
        application.until_working().await?;

        let before_the_loss = self.lose_source(&load, application).await?;
        let records = load.records();
        let acknowledged = load.stop().await;
        let command = self.operator.run(&["failover", "--yes"]);
        let failover = failover::observe(command, &standby, &watch).await?;
        let progress = application.until_working().await?;
        say("The producer and the consumer work on the standby, without a restart.\n");

        say("Checking the data on the standby.\n");
        let findings = Findings { acknowledged, read_only, kept_up, failover };
        let (equal, mut checks) = findings.check(self.stage, source, &standby).await?;
        checks.push(
            findings::check_application(self.stage, self.application_topic, &progress).await?,
        );
        let figures = Figures {
            acknowledged: records,
            lag_max: findings.kept_up.lag_max,
            missing: findings.missing(before_the_loss),
            equal,
            writable_after: findings.failover.all_writable,
            pauses: (progress.producer_pause.longest, progress.consumer_pause.longest),
        };
        Ok(Outage { findings, figures, checks, first_new_record: progress.committed })
    }

    /// Loses the source under load. Returns how many records it had acknowledged by then.
    async fn lose_source(&mut self, load: &Load, application: &Application<'_>) -> Result<u64> {
        load.set_pace(Pace::Burst);
        tokio::time::sleep(BEFORE_THE_LOSS).await;
        application.reset_pauses();
        self.stage.lose_source().await?;
        let before_the_loss = load.records();
        if self.stage.has_primary() {
            say("Disaster: all nodes of Kafka have crashed.\n");
        } else {
            application.cut_link();
            say("Disaster: the link to Kafka is cut.\n");
        }
        tokio::time::sleep(AFTER_THE_LOSS).await;
        Ok(before_the_loss)
    }

    /// Brings the source back, and stops the application when the drain begins.
    async fn fail_back(&self, application: &Application<'_>) -> Result<()> {
        self.stage.restore_source().await?;
        say("Kafka is back.\n");
        let on_phase = |phase| {
            if phase == Phase::Draining {
                say("Stopping the producer and the consumer.\n");
                application.stop();
            }
        };
        self.operator.follow(&["failback", "--yes", "--json-phases"], on_phase).await
    }
}

/// Writes at full speed until there is something to copy, and steadily from then on.
async fn start_load(topic: &Topic) -> Result<Load> {
    let began = Instant::now();
    let load = Load::start(topic);
    while load.bytes() < HEAD_START_BYTES && began.elapsed() < HEAD_START_MAX {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    load.set_pace(Pace::Steady);
    ensure!(load.records() > 0, "the source accepted no write within {HEAD_START_MAX:?}");
    let records = thousands(load.records());
    say(&format!("Kafka has {records} records in {}, and more keep arriving.\n", topic.name()));
    Ok(load)
}

/// One address is enough for a command, and keeps its lines short.
fn first_address(servers: &str) -> &str {
    servers.split_once(',').map_or(servers, |(first, _)| first)
}
