//! Rehearses a disaster: the cluster is lost while its standby lags, the application is started on
//! the standby, and later goes back. The commands are those that an operator would run.

use std::path::Path;
use std::process::Command as ShellCommand;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_api::{Command, Endpoint, NodeRef};
use client::admin::Admin;
use client::settings::ClientSettings;
use client::text::plural;
use client::wait::Wait;
use embedded::additions::registry;
use embedded::cluster::Cluster;
use tools::progress::with_spinner;

use super::observation::observing;
use super::recovery;
use super::rounds::{begin, conclude};
use crate::application::Application;
use crate::history::event::{Event, FaultKind};
use crate::history::{History, Input};
use crate::ids::Number;
use crate::inputs::Pace;
use crate::process::ChildProcess;
use crate::scenarios::{Choice, Miss, group, kills};
use crate::sinks;
use crate::stage::{CLIENT_ID, Stage, TestSubject};

/// The name that `standby create` gives to a cluster's first mirror.
const MIRROR: &str = "main";

/// How many records the application processes while the mirror is cut off.
const LAG_RECORDS: usize = 20;

const MIRROR_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standby, and the directory for the files of its commands.
struct Rehearsal<'a> {
    subject: &'a TestSubject,
    standby: &'a Cluster,
    directory: &'a Path,
}

/// The records that had been processed on the cluster that the application has left.
struct Crossing {
    processed: Vec<Number>,
    /// How many input records the other cluster lacks.
    lost_inputs: usize,
}

/// Judges the application once on the standby, and once after it has gone back.
pub async fn rehearse(stage: &Stage<'_>, choice: Choice<'_>, standby: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let rehearsal = Rehearsal { subject: stage.subject, standby, directory: directory.path() };
    let work = async {
        let can_run = begin(stage, choice).await?;
        if can_run && let Err(error) = Box::pin(rehearsal.work_with_lag(stage, choice)).await {
            stage.record(Event::Missed(error.downcast::<Miss>()?.to_string()));
            return Ok(false);
        }
        Ok(can_run)
    };
    if with_spinner("working with a standby", observing(stage, Box::pin(work))).await? {
        Box::pin(fail_over_and_back(stage, &rehearsal)).await?;
    }
    stage.record(Event::ScenarioEnded);
    Ok(())
}

async fn fail_over_and_back(stage: &Stage<'_>, rehearsal: &Rehearsal<'_>) -> Result<()> {
    with_spinner("failing over", rehearsal.fail_over(stage.cluster)).await?;
    let on_standby = Stage::new(stage.subject, rehearsal.standby);
    let mut crossing = Crossing::to(&on_standby).await?;
    let work = async {
        let sentence = "The application was started on the standby.";
        crossing.start_application(&on_standby, sentence).await?;
        Box::pin(conclude(&on_standby)).await?;
        let Crossing { processed, lost_inputs } = crossing;
        stage.record(Event::Lagged { processed, lost_inputs });
        if on_standby.needs_restart.take() {
            Box::pin(recovery::restart(&on_standby)).await?;
        }
        rehearsal.stop_application(&on_standby).await
    };
    with_spinner("working on the standby", observing(&on_standby, work)).await?;
    with_spinner("failing back", rehearsal.fail_back(stage.cluster)).await?;
    let back = Stage::new(stage.subject, stage.cluster);
    let mut crossing = Crossing::to(&back).await?;
    crossing.ensure_complete()?;
    back.begin_round();
    let work = async {
        let sentence = "After a failback, the application was started on the first cluster.";
        crossing.start_application(&back, sentence).await?;
        Box::pin(conclude(&back)).await
    };
    with_spinner("working after the failback", observing(&back, work)).await
}

impl Rehearsal<'_> {
    async fn run(&self, arguments: &[&str]) -> Result<()> {
        let mut command = ShellCommand::new(std::env::current_exe()?);
        command.arg("standby").args(arguments).arg("--yes").current_dir(self.directory);
        // The user's own standbys are not touched.
        command.env("XDG_CONFIG_HOME", std::path::absolute(self.directory)?);
        let failed = format!("`heliograph standby {}` failed", arguments[0]);
        let finished = ChildProcess::run(&mut command).await.context(failed.clone())?;
        ensure!(finished.status.success(), "{failed}\n{}", finished.last_lines().join("\n"));
        Ok(())
    }

    /// Lets the standby catch up and then fall behind, and ends the application in a batch.
    async fn work_with_lag(&self, stage: &Stage<'_>, choice: Choice<'_>) -> Result<()> {
        let group = group(stage)?;
        let source = first_address(stage.cluster);
        let standby = first_address(self.standby);
        self.run(&["create", "--from", &source, "--on", &standby]).await?;
        let client = ClientSettings::plain(CLIENT_ID).client(self.standby.bootstrap());
        let copy = Admin::new(client, MIRROR_TIMEOUT).group(&group);
        let work = async {
            let is_copied = async || {
                let commits = Box::pin(copy.committed()).await.unwrap_or_default();
                let is_past = |input: &Input| {
                    commits.get(&input.topic_partition).map(|commit| commit.offset) > input.offset
                };
                stage.history(|history| {
                    history.round_inputs().any(|index| is_past(&history.inputs[index]))
                })
            };
            let is_copied = Wait::new(MIRROR_TIMEOUT, POLL_INTERVAL)
                .until(is_copied, |is_done| *is_done)
                .await;
            ensure!(is_copied, Miss::NoMoment("no commit has reached the standby"));
            let from = Endpoint::Mirror(MIRROR.to_owned());
            let to = Endpoint::Source;
            let cut = Command::Cut { from, to, one_way: false, reset: true, dial: false };
            self.subject.execute(self.standby, cut).await?;
            stage.note_fault(FaultKind::Mirror, "The standby began to fall behind.");
            let first = stage.history(|history| history.inputs.len());
            let passed = |history: &History| {
                history.valid_from(first).filter(|input| history.is_passed(*input)).count()
            };
            let lags = || stage.history(passed) >= LAG_RECORDS;
            let lags = stage.until(stage.plan.stuck_after, lags).await;
            ensure!(lags, Miss::NoMoment("it has done no work that the standby could lack"));
            choice.strike(stage, &[]).await
        };
        stage.feeding(Pace::Steady, work).await?;
        stage.refresh().await
    }

    /// Crashes the first cluster, makes the standby writable, and starts its schema registry.
    async fn fail_over(&self, source: &Cluster) -> Result<()> {
        self.subject.execute(source, Command::Crash { node: NodeRef::All }).await?;
        self.run(&["failover"]).await?;
        if source.registry().is_some() {
            let registry = registry::options(&self.standby.security, &Default::default(), 0)?;
            Box::pin(self.standby.wait_until_ready(Some(registry))).await?;
        }
        Ok(())
    }

    /// Stops the application in an orderly way, as the guide for a failback says.
    async fn stop_application(&self, stage: &Stage<'_>) -> Result<()> {
        stage.application(Application::ask_to_stop)?;
        kills::await_stop(stage).await
    }

    async fn fail_back(&self, source: &Cluster) -> Result<()> {
        for cluster in [source, self.standby] {
            self.subject.execute(cluster, Command::UndoAll { timeout_ms: None }).await?;
        }
        self.run(&["failback", "--offsets", "standby", "--quiet-period", "1s"]).await
    }
}

impl Crossing {
    /// Moves the history to a stage on another cluster, before that is observed. What the
    /// application had finished is no longer its responsibility.
    async fn to(stage: &Stage<'_>) -> Result<Crossing> {
        let mut waiting = stage.history(|history| history.valid_from(0).collect::<Vec<_>>());
        let mut processed = waiting.clone();
        stage
            .history(|history| processed.retain(|number| history.lacking_sink(*number).is_none()));
        stage.record(Event::Excused(processed.clone()));
        stage.record(Event::Moved);
        for topic in stage.plan.input_topics() {
            sinks::topic::read_all(stage, topic, MIRROR_TIMEOUT, |record, (_, offset)| {
                stage.record(Event::Stored { record, offset })
            })
            .await?;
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
    async fn start_application(&mut self, stage: &Stage<'_>, sentence: &str) -> Result<()> {
        stage.refresh().await?;
        let is_whole = |number: &mut Number| {
            stage.history(|history| {
                history.is_committed(*number)
                    && history.lacking_sink(*number).or(history.repeating_sink(*number)).is_none()
            })
        };
        stage.record(Event::Reinstated(self.processed.extract_if(.., is_whole).collect()));
        stage.note_fault(FaultKind::Process, sentence);
        stage.application(Application::resume)?;
        Ok(())
    }

    /// Fails unless the other cluster has all the input.
    fn ensure_complete(&self) -> Result<()> {
        ensure!(
            self.lost_inputs == 0,
            "the failback has lost {}",
            plural(self.lost_inputs, "record")
        );
        Ok(())
    }
}

fn first_address(cluster: &Cluster) -> String {
    cluster.bootstrap().split(',').next().unwrap_or_default().to_owned()
}
