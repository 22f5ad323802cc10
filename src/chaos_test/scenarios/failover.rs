//! Rehearses a disaster: the cluster is lost while its standby lags, the application is started on
//! the standby, and later goes back. The commands are those that an operator would run.

use std::path::Path;
use std::process::Command as ShellCommand;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos::{Command, Endpoint, NodeRef};
use client::admin::Admin;
use client::admin::offsets::Offsets;
use client::settings::ClientSettings;
use client::text::plural;
use client::wait::Wait;
use embedded::cluster::Cluster;

use super::{Miss, catch_in_batch, group, kills};
use crate::application::Application;
use crate::encoding::Decoder;
use crate::history::{History, Input, Number, now_ms};
use crate::process::Process;
use crate::stage::{CLIENT_ID, Pace, Stage, execute};

/// The name that `standby create` gives to a cluster's first mirror.
const MIRROR: &str = "main";

/// How many records the application processes while the mirror is cut off.
const LAG_RECORDS: usize = 20;

const MIRROR_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standby, and the directory for the files of its commands.
pub struct Rehearsal<'a> {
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
            execute(self.standby, cut).await?;
            stage.note_fault("The standby began to fall behind.");
            let first = stage.history(|history| history.inputs.len());
            let passed = |history: &History| {
                history.valid_from(first).filter(|it| history.is_passed(*it)).count()
            };
            let lags = || stage.history(passed) >= LAG_RECORDS;
            let lags = stage.until(stage.subject.options.stuck_after, lags).await;
            ensure!(lags, Miss::NoMoment("it has done no work that the standby could lack"));
            let holds = catch_in_batch(stage).await?;
            stage.note_fault("The cluster was lost, and the application was killed with it.");
            stage.kill(&holds).await
        };
        stage.feeding(Pace::Steady, work).await?;
        stage.refresh().await
    }

    /// Crashes the first cluster, makes the standby writable, and starts its schema registry.
    pub async fn fail_over(&self, source: &Cluster) -> Result<()> {
        execute(source, Command::Crash { node: NodeRef::All }).await?;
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
            execute(cluster, Command::UndoAll { timeout_ms: None }).await?;
        }
        self.run(&["failback", "--offsets", "standby", "--quiet-period", "1s"]).await
    }
}

impl Crossing {
    /// Moves the history to a stage on another cluster, before that is observed. What the
    /// application had finished is no longer its responsibility.
    pub async fn to(stage: &Stage<'_>) -> Result<Crossing> {
        let (options, cell) = (stage.subject.options, &stage.subject.history);
        let mut waiting = stage.history(|history| Vec::from_iter(history.valid_from(0)));
        let mut processed = waiting.clone();
        {
            let history = &mut *cell.borrow_mut();
            processed.retain(|number| history.lacking_sink(*number).is_none());
            processed.iter().for_each(|number| history.inputs[*number].is_excused = true);
            history.inputs.iter_mut().for_each(|input| input.offset = None);
            history.sinks[..options.output.len()].iter_mut().for_each(|sink| sink.results.clear());
            history.commits.clear();
            history.requests.clear();
        }
        let topics = Vec::from_iter(options.input_topics().map(str::to_owned));
        let place = |_: &_, record: &protocol::record::Record, number: Number| {
            if let Some(input) = cell.borrow_mut().inputs.get_mut(number) {
                input.offset = Some(record.offset.0);
            }
        };
        let (wait, mut positions) = (Wait::new(MIRROR_TIMEOUT, POLL_INTERVAL), Offsets::new());
        let mut decoder = Decoder::default();
        loop {
            let before = positions.clone();
            match Box::pin(stage.read_ids(&topics, &mut positions, &mut decoder, &place)).await {
                Ok(()) if positions == before => break,
                Ok(()) => {}
                Err(error) => ensure!(wait.pause().await, error),
            }
        }
        // A failback can bring them back, but behind the group's offsets.
        let inputs = &mut cell.borrow_mut().inputs;
        waiting.retain(|number| inputs[*number].offset.is_none());
        waiting.iter().for_each(|number| inputs[*number].is_excused = true);
        processed.retain(|number| inputs[*number].offset.is_some());
        Ok(Crossing { processed, lost_inputs: waiting.len() })
    }

    /// Starts the application. It stays responsible for the records whose commit and results have
    /// both reached this cluster, because the lag has not touched those.
    pub async fn start_application(&mut self, stage: &Stage<'_>, sentence: &str) -> Result<()> {
        stage.refresh().await?;
        let history = &mut *stage.subject.history.borrow_mut();
        let is_whole = |number: &mut Number| {
            history.is_committed(*number)
                && history.lacking_sink(*number).or(history.repeating_sink(*number)).is_none()
        };
        for number in Vec::from_iter(self.processed.extract_if(.., is_whole)) {
            history.inputs[number].is_excused = false;
        }
        history.faults.push((now_ms(), sentence.to_owned()));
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
