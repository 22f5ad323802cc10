//! One cluster with the application on it: the commands and the waits that scenarios are made of.

mod freshness;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command as ShellCommand;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_api::{Command, Effect, ErrorKind, PartitionEntry, Report, RequestEntry, Rule};
use client::admin::{Admin, transactions};
use client::settings::ClientSettings;
use client::wait::Wait;
use embedded::cluster::Cluster;
use futures_util::future::select_ok;
use net::task;
use protocol::api::ApiKey;
use protocol::ids::TimestampMs;

use crate::application::Application;
use crate::compose::OtherServices;
use crate::dependencies::Dependency;
use crate::history::event::{Event, FaultKind};
use crate::history::requests::is_api;
use crate::history::{History, now_ms};
use crate::ids::Ids;
use crate::inputs::samples::InputSample;
use crate::launcher::Addresses;
use crate::plan::{Requests, TestPlan};
use crate::recorder::Recorder;
use freshness::Freshness;

/// Tells our own requests from the application's. The cluster's commands use it too.
pub const CLIENT_ID: &str = "heliograph-test";

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long the application must be silent after its first kill.
const SILENCE: Duration = Duration::from_secs(1);

/// How long a cluster without faults may fail our own requests.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// What outlives a cluster. All of it is used by one task, and never borrowed across an await.
pub struct TestSubject {
    pub plan: TestPlan,
    pub samples: Vec<InputSample>,
    /// The output topics for whose values the file declares a schema.
    pub encoded_output: Vec<String>,
    pub ids: Ids,
    pub dependencies: Vec<Dependency>,
    /// With these variables, `docker compose` in the user's commands means the test's project.
    pub compose_environment: Vec<(String, String)>,
    pub other_services: Rc<OtherServices>,
    /// For the files of the run.
    pub directory: PathBuf,
    pub application: RefCell<Application>,
    pub recorder: Rc<Recorder>,
}

/// The application on one cluster.
pub struct Stage<'a> {
    pub subject: &'a TestSubject,
    pub plan: &'a TestPlan,
    pub cluster: &'a Cluster,
    pub admin: Admin,
    pub freshness: Freshness,
    /// The members of all the application's groups, and whether each group is stable.
    pub members: Cell<(usize, bool)>,
    /// The application's groups may have members whose process has ended.
    pub has_dead_members: Cell<bool>,
    /// The last round may have left the application broken.
    pub needs_restart: Cell<bool>,
    /// What a scenario has already waited in vain, which counts towards `--stuck-after`.
    pub standstill: Cell<Option<Standstill>>,
    /// How long the application has needed for its first start.
    pub start_time: Cell<Duration>,
    /// The timestamp of the input's last usual record.
    pub last_timestamp: Cell<TimestampMs>,
    /// A kill has been seen to end the application's requests.
    has_proven_kill: Cell<bool>,
}

/// For so long, the application has stayed at this number of [steps](History::steps).
#[derive(Debug, Clone, Copy)]
pub struct Standstill {
    pub steps: usize,
    pub duration: Duration,
}

/// The test's own client.
pub fn admin(cluster: &Cluster) -> Admin {
    let security = cluster.security.of_own_client();
    let settings = ClientSettings { client_id: CLIENT_ID.to_owned(), security };
    Admin::new(settings.client(cluster.bootstrap()), CALL_TIMEOUT)
}

impl TestSubject {
    /// Executes a command. It also runs to its end if the caller stops waiting.
    pub async fn execute(
        &self,
        cluster: &Cluster,
        command: Command,
    ) -> Result<Report, chaos_api::Error> {
        self.recorder.record(Event::Commanded(Box::new(command.clone())));
        let chaos = cluster.nodes.chaos();
        let outcome = task::spawn(async move { chaos.execute(command).await }).await;
        outcome.map_err(|error| ErrorKind::Failed.because(error.to_string()))?
    }
}

impl<'a> Stage<'a> {
    pub fn new(subject: &'a TestSubject, cluster: &'a Cluster) -> Stage<'a> {
        let addresses = Addresses::of(cluster, &subject.dependencies, |dependency| {
            Some(dependency.address?.to_string())
        });
        subject.application.borrow_mut().launcher.addresses = addresses;
        Stage {
            subject,
            plan: &subject.plan,
            cluster,
            admin: admin(cluster),
            freshness: Freshness::default(),
            members: Cell::default(),
            has_dead_members: Cell::new(false),
            needs_restart: Cell::new(false),
            standstill: Cell::new(None),
            start_time: Cell::default(),
            last_timestamp: Cell::new(TimestampMs::NONE),
            has_proven_kill: Cell::new(false),
        }
    }

    /// Looks at the history.
    pub fn history<T>(&self, look: impl FnOnce(&History) -> T) -> T {
        look(self.subject.recorder.judge().history())
    }

    pub fn record(&self, event: Event) {
        self.subject.recorder.record(event);
    }

    pub fn begin_round(&self) {
        self.application(|application| application.logs.begin_round());
        self.standstill.set(None);
        self.record(Event::RoundBegan);
    }

    pub fn application<T>(&self, act: impl FnOnce(&mut Application) -> T) -> T {
        act(&mut self.subject.application.borrow_mut())
    }

    /// Records a fault that has just happened, as a sentence for the stories of records.
    pub fn note_fault(&self, kind: FaultKind, sentence: impl Into<String>) {
        let mut sentence = sentence.into();
        if let Some(target) = self.application(|application| application.target) {
            let name = self.plan.instance_name(target + 1);
            sentence = sentence.replace("The application", &name).replace("Instance 1", &name);
        }
        self.record(Event::Fault { kind, sentence });
    }

    pub fn warn(&self, sentence: impl Into<String>) {
        self.record(Event::Warning(sentence.into()));
    }

    /// Waits for a condition, and returns whether it has come true in time.
    pub async fn until(&self, timeout: Duration, mut is_true: impl FnMut() -> bool) -> bool {
        let wait = Wait::new(timeout, POLL_INTERVAL);
        wait.until(|| std::future::ready(is_true()), |is_true| *is_true).await
    }

    /// Waits for a condition of the history.
    pub async fn until_history(
        &self,
        timeout: Duration,
        is_true: impl Fn(&History) -> bool,
    ) -> bool {
        self.until(timeout, || self.history(&is_true)).await
    }

    pub async fn execute(&self, command: Command) -> Result<Report, chaos_api::Error> {
        self.subject.execute(self.cluster, command).await
    }

    /// Adds a rule for an API of the commits of each group, and returns their names.
    pub async fn inject(&self, api: ApiKey, effect: Effect) -> Result<Vec<String>> {
        let groups = self.history(|history| history.committing_groups());
        let groups: Vec<_> =
            groups.into_iter().filter(|_| api != ApiKey::EndTxn).map(Some).collect();
        let mut names = Vec::new();
        for group in if groups.is_empty() { vec![None] } else { groups } {
            let rule = Rule { group, ..Rule::new(api.name(), effect.clone()) };
            names.extend(self.execute(Command::Inject(rule)).await?.hit);
        }
        Ok(names)
    }

    /// Adds a rule once for each of some topics, and returns their names.
    pub async fn inject_into(&self, topics: &[String], rule: Rule) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for topic in topics {
            let rule = Rule { topic: Some(topic.clone()), ..rule.clone() };
            names.extend(self.execute(Command::Inject(rule)).await?.hit);
        }
        Ok(names)
    }

    /// Waits until one of some rules has hit a request, and returns whether that has happened.
    pub async fn await_hit(&self, rules: &[String], timeout: Duration) -> bool {
        let timeout_ms = Some(timeout.as_millis().try_into().unwrap_or(u32::MAX));
        let hits = rules.iter().map(|rule| {
            let command = Command::AwaitRule { rule: rule.clone(), hits: None, timeout_ms };
            Box::pin(self.execute(command))
        });
        !rules.is_empty() && select_ok(hits).await.is_ok()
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
        for dependency in &self.subject.dependencies {
            dependency.restore(&self.subject.recorder).await?;
        }
        self.application(Application::resume)?;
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

    /// The open transactions, each with its id and the time at which it began.
    pub async fn open_transactions(&self) -> Result<BTreeSet<(String, i64)>> {
        let admin = self.admin.with_timeout(RECOVERY_TIMEOUT);
        let open = transactions::in_state(&admin, "Ongoing", transactions::IfUnchecked::Fail);
        let open = Box::pin(open).await?.into_iter();
        Ok(open.map(|state| (state.transactional_id, state.transaction_start_time_ms)).collect())
    }

    /// Aborts one open transaction or all, as their timeouts would. Their instances must have
    /// ended. Even then it is safe only if their input comes again, because they have its offsets:
    /// an application with checkpoints of its own commits its transaction after a restart.
    pub async fn abort_orphaned(&self, transactional_id: Option<String>) {
        if self.history(|history| history.habits.commits_in_transactions) {
            let aborted = self.execute(Command::ExpireTransactions { transactional_id }).await;
            if aborted.is_ok_and(|report| !report.hit.is_empty()) {
                self.note_fault(
                    FaultKind::Process,
                    "The test aborted the transaction of an instance that had ended.",
                );
            }
        }
    }

    /// Spares the next instances the timeouts of those that have ended.
    pub async fn clean_up_after_exit(&self) {
        self.expire_members().await;
        if self.application(|application| application.has_ended()) {
            self.abort_orphaned(None).await;
        }
    }

    /// Kills the application, or its targeted service. It stays down until the faults are undone.
    pub async fn kill(&self, holds: &[String]) -> Result<()> {
        self.application(Application::kill)?;
        self.drop_held(holds).await;
        self.clean_up_after_exit().await;
        self.refresh().await?;
        // Docker reaches every process of a container.
        if self.has_proven_kill.replace(true) || self.plan.has_containers() {
            return Ok(());
        }
        // The requests that it had sent before have been read by then.
        tokio::time::sleep(SILENCE / 3).await;
        let since_ms = now_ms();
        let is_alive = |request: &RequestEntry| {
            let is_input = |entry: &PartitionEntry| self.plan.is_input(&entry.topic);
            let works = request.group.is_some() || is_api(request, ApiKey::Produce);
            request.time_ms > since_ms
                && (works
                    || (is_api(request, ApiKey::Fetch) && request.partitions.iter().any(is_input)))
        };
        let is_served = matches!(self.plan.requests, Some(Requests::Post { .. }));
        let has_survived = |history: &History| {
            history.requests_since(since_ms).any(is_alive)
                || (is_served && history.has_delivery_since(since_ms))
        };
        ensure!(
            !self.until_history(SILENCE, has_survived).await,
            "the application still sends requests or responses after it was killed: start it \
             directly, and not through a daemon. For a container, use --compose"
        );
        Ok(())
    }

    /// Waits until the history has everything that had happened before this call.
    pub async fn refresh(&self) -> Result<()> {
        let asked_ms = self.freshness.ask();
        let is_fresh = self.until(RECOVERY_TIMEOUT, || self.freshness.is_as_new_as(asked_ms));
        ensure!(is_fresh.await, "the results cannot be read: {}", self.freshness.last_error());
        Ok(())
    }

    /// Waits until `is_done`, which gets the time since the application has last made progress.
    pub async fn watch_progress(&self, mut is_done: impl FnMut(&History, Duration) -> bool) {
        let mut steps = 0;
        let mut since = Instant::now();
        loop {
            let now = self.history(History::steps);
            if now > steps {
                steps = now;
                since = Instant::now();
            }
            if self.history(|history| is_done(history, since.elapsed())) {
                return;
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    }

    /// A command of the user's, with the cluster's addresses. It bypasses the relays.
    pub fn shell(&self, text: &str) -> ShellCommand {
        let addresses = Addresses::of(self.cluster, &self.subject.dependencies, |dependency| {
            dependency.planned.kind.address().map(str::to_owned)
        });
        let mut command = ShellCommand::new("/bin/sh");
        command.args(["-c", &addresses.fill(text)]);
        command.envs(addresses.variables()).envs(self.subject.compose_environment.clone());
        command
    }
}
