//! Rehearses a disaster: the cluster is lost while its standby lags, the application is started on
//! the standby, and later goes back. The commands are those that an operator would run.

use std::path::Path;
use std::process::Command as ShellCommand;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos::{Command, Endpoint, NodeRef};
use client::admin::Admin;
use client::settings::ClientSettings;
use client::text::plural;
use client::wait::Wait;
use embedded::cluster::Cluster;

use super::{Miss, catch_in_batch, group, kills};
use crate::application::Application;
use crate::history::event::{Event, FaultKind};
use crate::history::{History, Input};
use crate::ids::Number;
use crate::inputs::topic::Pace;
use crate::process::Process;
use crate::sinks;
use crate::stage::{CLIENT_ID, Stage, Subject};

/// It needs two clusters, so it has no row in the table of scenarios.
pub const NAME: &str = "failover";

/// The name that `standby create` gives to a cluster's first mirror.
const MIRROR: &str = "main";

/// How many records the application processes while the mirror is cut off.
const LAG_RECORDS: usize = 20;

const MIRROR_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standby, and the directory for the files of its commands.
pub struct Rehearsal<'a> {
    pub subject: &'a Subject,
    pub standby: &'a Cluster,
    pub directory: &'a Path,
}

/// The records that had been processed on the cluster that the application has left.
pub struct Crossing {
    processed: Vec<Number>,
    /// How many input records the other cluster lacks.
    lost_inputs: usize,
}

impl Rehearsal<'_> {
    async fn run(&self, arguments: &[&str]) -> Result<()> {
        let mut command = ShellCommand::new(std::env::current_exe()?);
        command.arg("standby").args(arguments).arg("--yes").current_dir(self.directory);
        // The user's own standbys are not touched.
        command.env("XDG_CONFIG_HOME", std::path::absolute(self.directory)?);
        let failed = format!("`heliograph standby {}` failed", arguments[0]);
        let finished = Process::run(&mut command).await.context(failed.clone())?;
        ensure!(finished.status.success(), "{failed}\n{}", finished.last_lines().join("\n"));
        Ok(())
    }

    /// Lets the standby catch up and then fall behind, and ends the application in a batch.
    pub async fn work_with_lag(&self, stage: &Stage<'_>) -> Result<()> {
        let has_ids = stage.history(|history| history.has_ids());
        ensure!(has_ids, Miss::NoMoment("--verify cannot tell the lag's cost from a bug"));
        let group = group(stage)?;
        let address = |cluster: &'_ Cluster| {
            cluster.bootstrap().split(',').next().unwrap_or_default().to_owned()
        };
        self.run(&["create", "--from", &address(stage.cluster), "--on", &address(self.standby)])
            .await?;
        let client = ClientSettings::plain(CLIENT_ID).client(self.standby.bootstrap());
        let copy = Admin::new(client, MIRROR_TIMEOUT).group(&group);
        let work = async {
            let is_copied = async || {
                let commits = Box::pin(copy.committed(false)).await.unwrap_or_default();
                let is_past =
                    |input: &Input| commits.get(&input.at).map(|it| it.offset) > input.offset;
                stage.history(|history| history.current().any(|it| is_past(&history.inputs[it])))
            };
            let is_copied =
                Wait::new(MIRROR_TIMEOUT, POLL_INTERVAL).until(is_copied, |it| *it).await;
            ensure!(is_copied, Miss::NoMoment("no commit has reached the standby"));
            let (from, to) = (Endpoint::Mirror(MIRROR.to_owned()), Endpoint::Source);
            let cut = Command::Cut { from, to, one_way: false, reset: true, dial: false };
            self.subject.execute(self.standby, cut).await?;
            stage.note_fault(FaultKind::Mirror, "The standby began to fall behind.");
            let first = stage.history(|history| history.inputs.len());
            let passed = |history: &History| {
                history.valid_from(first).filter(|it| history.is_passed(*it)).count()
            };
            let lags = || stage.history(passed) >= LAG_RECORDS;
            let lags = stage.until(stage.plan.stuck_after, lags).await;
            ensure!(lags, Miss::NoMoment("it has done no work that the standby could lack"));
            let holds = catch_in_batch(stage).await?;
            stage.note_fault(
                FaultKind::Broker,
                "The cluster was lost, and the application was killed with it.",
            );
            stage.kill(&holds).await
        };
        stage.feeding(Pace::Steady, work).await?;
        stage.refresh().await
    }

    /// Crashes the first cluster, makes the standby writable, and starts its schema registry.
    pub async fn fail_over(&self, source: &Cluster) -> Result<()> {
        self.subject.execute(source, Command::Crash { node: NodeRef::All }).await?;
        self.run(&["failover"]).await?;
        if source.registry().is_some() {
            let registry = self.standby.security.registry_options(&Default::default(), 0)?;
            Box::pin(self.standby.wait_until_ready(Some(registry))).await?;
        }
        Ok(())
    }

    /// Stops the application in an orderly way, as the guide for a failback says.
    pub async fn stop_application(&self, stage: &Stage<'_>) -> Result<()> {
        stage.application(Application::ask_to_stop);
        kills::await_stop(stage).await
    }

    pub async fn fail_back(&self, source: &Cluster) -> Result<()> {
        for cluster in [source, self.standby] {
            self.subject.execute(cluster, Command::UndoAll { timeout_ms: None }).await?;
        }
        self.run(&["failback", "--offsets", "standby", "--quiet-period", "1s"]).await
    }
}

impl Crossing {
    /// Moves the history to a stage on another cluster, before that is observed. What the
    /// application had finished is no longer its responsibility.
    pub async fn to(stage: &Stage<'_>) -> Result<Crossing> {
        let mut waiting = stage.history(|history| Vec::from_iter(history.valid_from(0)));
        let mut processed = waiting.clone();
        stage
            .history(|history| processed.retain(|number| history.lacking_sink(*number).is_none()));
        stage.record(Event::Excused(processed.clone()));
        stage.record(Event::Moved);
        for topic in stage.plan.input_topics() {
            let store = |record, (_, offset)| stage.record(Event::Stored { record, offset });
            sinks::topic::read_all(stage, topic, MIRROR_TIMEOUT, store).await?;
        }
        stage.history(|History { inputs, .. }| {
            waiting.retain(|number| inputs[*number].offset.is_none());
            processed.retain(|number| inputs[*number].offset.is_some());
        });
        // A failback can bring them back, but behind the group's offsets.
        stage.record(Event::Excused(waiting.clone()));
        Ok(Crossing { processed, lost_inputs: waiting.len() })
    }

    /// Starts the application. It stays responsible for the records whose commit and results have
    /// both reached this cluster, because the lag has not touched those.
    pub async fn start_application(&mut self, stage: &Stage<'_>, sentence: &str) -> Result<()> {
        stage.refresh().await?;
        let is_whole = |number: &mut Number| {
            stage.history(|history| {
                history.is_committed(*number)
                    && history.lacking_sink(*number).or(history.repeating_sink(*number)).is_none()
            })
        };
        stage.record(Event::Reinstated(self.processed.extract_if(.., is_whole).collect()));
        stage.note_fault(FaultKind::Process, sentence);
        stage.application(Application::resume);
        Ok(())
    }

    /// Fails unless the other cluster has all the input.
    pub fn ensure_complete(&self) -> Result<()> {
        ensure!(
            self.lost_inputs == 0,
            "the failback has lost {}",
            plural(self.lost_inputs, "record")
        );
        Ok(())
    }

    /// What the mirror's lag has cost, once the application has caught up on the standby.
    pub fn cost(&self, history: &History) -> String {
        let processed = || self.processed.iter().copied();
        let lost = processed().filter(|number| history.lacking_sink(*number).is_some()).count();
        let repeated =
            processed().filter(|number| history.repeating_sink(*number).is_some()).count();
        format!(
            "The mirror's lag, and not the application, cost this: {} never reached the standby, \
             {lost} lost their results, and {repeated} were duplicated.",
            plural(self.lost_inputs, "input record"),
        )
    }
}
