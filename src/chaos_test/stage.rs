//! One cluster with the application on it: the commands and the waits that scenarios are made of.

mod observation;
mod writer;

use std::cell::{Cell, RefCell};
use std::process::Command as ShellCommand;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos::{Command, Effect, ErrorKind, EventFilter, PartitionEntry, Report, RequestEntry, Rule};
use client::admin::Admin;
use client::settings::ClientSettings;
use client::wait::Wait;
use embedded::cluster::Cluster;
use futures_util::future::select_ok;

use crate::application::{Addresses, Application};
use crate::history::{History, now_ms};
use crate::judge::{self, Progress};
use crate::options::Options;
use crate::samples::{Ids, Sample};

use observation::Observation;
pub use writer::{Order, Pace, Writer};

/// Tells our own requests from the application's. The cluster's commands use it too.
pub const CLIENT_ID: &str = "heliograph-test";

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// An application that usually commits later than this is not waited for.
const PROMPT_COMMIT_MS: f64 = 2000.0;

/// How long the application must be silent after its first kill.
const SILENCE: Duration = Duration::from_secs(1);

/// How long a cluster without faults may fail our own requests.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// What outlives a cluster. All of it is used by one task, and never borrowed across an await.
#[derive(Debug)]
pub struct Subject<'a> {
    pub options: &'a Options,
    pub samples: Vec<Sample>,
    /// The output topics for whose values the file declares a schema.
    pub encoded_output: Vec<String>,
    pub ids: Ids,
    pub application: RefCell<Application>,
    pub history: RefCell<History>,
    /// The times at which the commits were read, each with how many records of its round were not
    /// committed, and whether the commits had changed.
    pub lag: RefCell<Vec<(f64, usize, bool)>>,
}

/// The application on one cluster.
pub struct Stage<'a> {
    pub subject: &'a Subject<'a>,
    pub cluster: &'a Cluster,
    pub admin: Admin,
    pub observation: Observation,
    /// The application's groups may have members whose process has ended.
    pub has_dead_members: Cell<bool>,
    /// A kill has been seen to end the application's requests.
    has_proven_kill: Cell<bool>,
}

impl<'a> Stage<'a> {
    pub fn new(subject: &'a Subject<'a>, cluster: &'a Cluster) -> Stage<'a> {
        subject.application.borrow_mut().addresses = Addresses::of(cluster);
        let security = cluster.security.of_own_client();
        let settings = ClientSettings { client_id: CLIENT_ID.to_owned(), security };
        let client = settings.client(cluster.bootstrap());
        let (admin, observation) = (Admin::new(client, CALL_TIMEOUT), Observation::default());
        Stage {
            subject,
            cluster,
            admin,
            observation,
            has_dead_members: Cell::new(false),
            has_proven_kill: Cell::new(false),
        }
    }

    /// Looks at the history.
    pub fn history<T>(&self, look: impl FnOnce(&History) -> T) -> T {
        look(&self.subject.history.borrow())
    }

    pub fn application<T>(&self, act: impl FnOnce(&mut Application) -> T) -> T {
        act(&mut self.subject.application.borrow_mut())
    }

    /// Records a fault that has just happened, as a sentence for the stories of records.
    pub fn note_fault(&self, sentence: impl Into<String>) {
        self.subject.history.borrow_mut().faults.push((now_ms(), sentence.into()));
    }

    pub fn warn(&self, sentence: impl Into<String>) {
        self.subject.history.borrow_mut().round.warnings.push(sentence.into());
    }

    /// Waits for a condition, and returns whether it has come true in time.
    pub async fn until(&self, timeout: Duration, mut is_true: impl FnMut() -> bool) -> bool {
        let wait = Wait::new(timeout, POLL_INTERVAL);
        wait.until(|| std::future::ready(is_true()), |is_true| *is_true).await
    }

    pub async fn execute(&self, command: Command) -> Result<Report, chaos::Error> {
        execute(self.cluster, command).await
    }

    /// Records that a rule has hit, with the time at which it did. The application may have
    /// reacted before we have noticed.
    pub fn note_hit(&self, rules: &[String], sentence: impl Into<String>) -> Result<()> {
        let filter =
            EventFilter { kind: Some("fault".to_owned()), last: Some(100), ..Default::default() };
        let events = self.cluster.events(&filter)?.entries;
        let is_hit =
            |text: &str| rules.iter().any(|rule| text.starts_with(&format!("{rule} hit ")));
        let time_ms =
            events.iter().find(|event| is_hit(&event.text)).map_or_else(now_ms, |it| it.time_ms);
        self.subject.history.borrow_mut().faults.push((time_ms, sentence.into()));
        Ok(())
    }

    /// Adds a rule for an API of the application's commits, and returns its name.
    pub async fn inject(&self, api: &str, effect: Effect) -> Result<Vec<String>> {
        let group = self.history(|history| history.habits.input_group.clone());
        let rule = Rule { group: group.filter(|_| api != "EndTxn"), ..Rule::new(api, effect) };
        Ok(self.execute(Command::Inject(rule)).await?.hit)
    }

    /// Adds a rule for the writes to each of some topics, and returns their names.
    pub async fn inject_into(&self, topics: &[String], effect: Effect) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for topic in topics {
            let rule = Rule { topic: Some(topic.clone()), ..Rule::new("Produce", effect.clone()) };
            names.extend(self.execute(Command::Inject(rule)).await?.hit);
        }
        Ok(names)
    }

    /// Waits until one of some rules has hit a request, and returns whether that has happened.
    pub async fn await_hit(&self, rules: &[String], timeout: Duration) -> bool {
        let timeout_ms = Some(timeout.as_millis().try_into().unwrap_or(u32::MAX));
        let wait = |rule: &String| {
            Box::pin(self.execute(Command::AwaitRule {
                rule: rule.clone(),
                hits: None,
                timeout_ms,
            }))
        };
        !rules.is_empty() && select_ok(rules.iter().map(wait)).await.is_ok()
    }

    /// Lets held requests continue, without waiting for their effect.
    pub async fn release(&self, rules: &[String]) -> Result<()> {
        for rule in rules {
            self.execute(Command::RemoveRule { rule: rule.clone() }).await?;
        }
        Ok(())
    }

    /// Closes the connections of held requests.
    pub async fn drop_held(&self, rules: &[String]) {
        for rule in rules {
            // It fails for a hold without requests, but ends that too.
            self.execute(Command::DropHeld { rule: rule.clone() }).await.ok();
        }
    }

    /// Ends all faults, and lets the application run.
    pub async fn undo_all(&self) -> Result<()> {
        self.application(Application::resume);
        let failed = "the test's own cluster has not recovered, which is not your application's \
                      fault. The machine may be overloaded";
        self.execute(Command::UndoAll { timeout_ms: None }).await.context(failed)?;
        Ok(())
    }

    /// Removes all members from the application's groups, as their sessions' timeouts would.
    pub async fn expire_members(&self) {
        self.has_dead_members.set(false);
        for group in self.history(|history| history.habits.groups.clone()) {
            // It fails for a group without members.
            self.execute(Command::ExpireMembers { group }).await.ok();
        }
    }

    /// Aborts all open transactions, as their timeouts would. Returns whether there were any.
    pub async fn expire_transactions(&self) -> bool {
        let expired = self.execute(Command::ExpireTransactions { transactional_id: None }).await;
        expired.is_ok_and(|report| !report.hit.is_empty())
    }

    /// Spares the next instances the timeouts of those that have all ended.
    pub async fn clean_up_after_exit(&self) {
        self.expire_members().await;
        if self.history(|history| history.habits.has_producer_id) {
            self.expire_transactions().await;
        }
    }

    /// Kills all instances. They stay down until the faults are undone.
    pub async fn kill(&self, holds: &[String]) -> Result<()> {
        self.application(Application::kill);
        self.drop_held(holds).await;
        self.clean_up_after_exit().await;
        self.refresh().await?;
        if self.has_proven_kill.replace(true) {
            return Ok(());
        }
        // The requests that it had sent before have been read by then.
        tokio::time::sleep(SILENCE / 3).await;
        let (since_ms, options) = (now_ms(), self.subject.options);
        let is_alive = |request: &RequestEntry| {
            let is_input =
                |it: &PartitionEntry| options.input_topics().any(|name| name == it.topic);
            let works = request.group.is_some() || request.api == "Produce";
            request.time_ms > since_ms
                && (works || request.api == "Fetch" && request.partitions.iter().any(is_input))
        };
        let has_survived =
            || self.history(|history| history.requests_since(since_ms).any(is_alive));
        ensure!(
            !self.until(SILENCE, has_survived).await,
            "the application still sends requests after it was killed: start it directly, and not \
             in a container or through a daemon"
        );
        Ok(())
    }

    /// Waits until the history has everything that had happened before this call.
    pub async fn refresh(&self) -> Result<()> {
        let asked_ms = self.observation.ask();
        let is_fresh = self.until(RECOVERY_TIMEOUT, || self.observation.is_as_new_as(asked_ms));
        ensure!(is_fresh.await, "the results cannot be read: {}", self.observation.last_error());
        Ok(())
    }

    /// Waits until `is_done`, which gets the time since the application has last made progress.
    pub async fn watch_progress(&self, mut is_done: impl FnMut(&History, Duration) -> bool) {
        let (mut steps, mut since) = (0, Instant::now());
        loop {
            let now = self.history(judge::steps);
            if now > steps {
                (steps, since) = (now, Instant::now());
            }
            if self.history(|history| is_done(history, since.elapsed())) {
                return;
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    }

    /// Waits until the application has caught up, or until more waiting would change nothing.
    pub async fn settle(&self) -> Result<()> {
        let is_caught_up = || self.history(judge::progress) == Progress::CaughtUp;
        self.await_results().await;
        let was_caught_up = is_caught_up();
        if was_caught_up {
            self.await_commits().await;
        }
        self.refresh().await?;
        // A single output of `--results` can be incomplete.
        if was_caught_up && !is_caught_up() {
            self.await_results().await;
            self.refresh().await?;
        }
        Ok(())
    }

    /// Results are enough from an application that usually commits late.
    async fn await_commits(&self) {
        let is_prompt = self.history(|History { habits, .. }| {
            habits.commits_everything
                && habits.commit_delay_ms.is_some_and(|it| it < PROMPT_COMMIT_MS)
        });
        let is_committed =
            || self.history(|it| it.current().all(|number| it.is_committed(number)));
        if is_prompt && !self.until(self.subject.options.wait, is_committed).await {
            self.warn("After a fault, the application has stored results without committing.");
        }
    }

    async fn await_results(&self) {
        let Options { wait, stuck_after, .. } = *self.subject.options;
        let has_stalled = |history: &History, quiet| {
            judge::progress(history) == Progress::CaughtUp || quiet >= wait.min(stuck_after)
        };
        let began_ms = self.history(|history| history.round.began_ms);
        self.watch_progress(has_stalled).await;
        let mut waited = wait.min(stuck_after);
        // The open transaction of an instance that has gone hides all later results.
        if self.history(judge::progress) != Progress::CaughtUp
            && self.application(|it| it.has_ended_since(began_ms))
            && self.expire_transactions().await
        {
            waited = Duration::ZERO;
        }
        let steps = self.history(judge::steps);
        self.watch_progress(|history, quiet| {
            let quiet = if judge::steps(history) == steps { quiet + waited } else { quiet };
            match judge::progress(history) {
                Progress::CaughtUp => true,
                Progress::Missing { is_overtaken: true } => quiet >= wait,
                Progress::Missing { is_overtaken: false } => quiet >= wait.max(stuck_after),
                Progress::Behind => quiet >= stuck_after,
            }
        })
        .await;
    }

    /// A command of the user's, with the cluster's addresses.
    pub fn shell(&self, text: &str) -> ShellCommand {
        let (mut command, addresses) = (ShellCommand::new("/bin/sh"), Addresses::of(self.cluster));
        command.args(["-c", &addresses.fill(text)]);
        addresses.export(&mut command);
        command
    }
}

/// Executes a command. It also runs to its end if the caller stops waiting.
pub async fn execute(cluster: &Cluster, command: Command) -> Result<Report, chaos::Error> {
    let chaos = cluster.nodes.chaos();
    let outcome = tokio::spawn(async move { chaos.execute(command).await }).await;
    outcome.map_err(|error| ErrorKind::Failed.because(error.to_string()))?
}
