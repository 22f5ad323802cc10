//! Causes the scenarios. Each waits for its moment, causes its fault, and proves its effect.

mod absences;
mod brokers;
mod calls;
mod deployment;
mod gaps;
mod groups;
mod input;
pub mod kills;
mod needs;
pub mod odd;
mod quirks;
mod recreation;
mod starts;
mod table;
mod writes;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_api::{Effect, RequestEntry, Rule};
use futures_util::future::LocalBoxFuture;
use protocol::api::ApiKey;

use crate::dependencies::Dependency;
use crate::history::event::{Event, FaultKind};
use crate::history::{History, now_ms};
use crate::ids::Number;
use crate::inputs::Pace;
use crate::plan::{PlannedScenario, TestPlan};
use crate::stage::{Stage, Standstill};
use needs::Need;
pub use table::{ALL, AVOIDABLE};

/// How often a scenario tries again after a fault that has come at the wrong moment.
const ATTEMPTS: usize = 3;

/// How long a request that a rule has hit may take to end.
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);

const BLIND_KILLS: &str = "The test cannot hold back the application's writes, so it can miss a \
                           commit that comes too early. To be sure, put the database behind \
                           --dependency.";

/// One way in which Kafka or a dependency surprises an application.
pub struct Scenario {
    pub name: &'static str,
    pub help: &'static str,
    pub kind: ScenarioKind,
    needs: &'static [Need],
    aim: Aim,
    fault: ScenarioFault,
}

/// Causes a fault once, and fails with a [`Miss`] unless that has had its effect.
enum ScenarioFault {
    /// With [`Aim::EachOutput`], it gets the topic whose writes it is to hit, if there is any.
    /// With [`Aim::Commits`], it gets the group whose commit it is to hit, if there are several.
    Own(for<'a> fn(&'a Stage<'a>, &'a [String]) -> LocalBoxFuture<'a, Result<()>>),
    /// The plan has such a scenario once for each dependency.
    Dependency(for<'a> fn(&'a Stage<'a>, &'a Dependency) -> LocalBoxFuture<'a, Result<()>>),
}

/// The indexes of the dependency and of the service that a scenario hits.
#[derive(Debug, Clone, Copy)]
pub struct ScenarioTarget {
    pub dependency: Option<usize>,
    pub service: Option<usize>,
}

/// A row of the table, as a plan has chosen it.
#[derive(Clone, Copy)]
pub struct Choice<'a> {
    pub row: &'static Scenario,
    pub planned: &'a PlannedScenario,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScenarioKind {
    /// A run does not pass if all its kills have missed.
    Kill,
    /// It ends or suspends the application in another way.
    Interruption,
    Transient,
    /// It cannot be undone, so a random mix leaves it out.
    Lasting,
    /// No other scenario could be judged after it, so it even follows the random mix.
    Last,
    /// It needs a standby, and runs only with `--failover`.
    Failover,
}

/// What input a fault hits, and how often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aim {
    /// A steady stream, once.
    Stream,
    /// Once for each topic of its results: an application can be careful with one, and careless
    /// with the next.
    EachOutput,
    /// Only writes to Kafka can be seen. An application with other results is kept busy instead,
    /// and hit this often.
    Busy { blind_times: usize },
    /// Like `Busy`, but for each group of a chain of services in turn, because a service whose
    /// commit is held passes no records on. After that, the application is watched for a commit
    /// that comes too early.
    Commits { blind_times: usize },
    /// The fault writes its own.
    OwnInput,
}

/// Why a scenario was not exercised. It is an error only for the scenario itself.
#[derive(Debug, thiserror::Error)]
pub enum Miss {
    /// The application does not give it a moment to hit.
    #[error("{0}")]
    NoMoment(&'static str),
    /// The fault has come too early or too late, which may not happen again.
    #[error("{0}")]
    WrongMoment(&'static str),
}

pub fn planned(plan: &TestPlan) -> impl Iterator<Item = Choice<'_>> {
    plan.scenarios.iter().filter_map(|planned| {
        Some(Choice { row: ALL.iter().find(|row| row.name == planned.row_name())?, planned })
    })
}

/// The one among them that needs a standby.
pub fn failover(plan: &TestPlan) -> Option<Choice<'_>> {
    planned(plan).find(|choice| choice.row.kind == ScenarioKind::Failover)
}

impl Scenario {
    /// One target for each time that it is planned. If the plan has no place for it, the error
    /// names the option that is missing.
    pub fn targets(&self, plan: &TestPlan) -> Result<Vec<ScenarioTarget>, &'static str> {
        let mut targets = match self.fault {
            ScenarioFault::Own(_) => vec![None],
            ScenarioFault::Dependency(_) => {
                (0..plan.dependencies.len()).map(Some).collect::<Vec<_>>()
            }
        };
        let mut option = "--dependency or --stub";
        targets.retain(|target| {
            let missing = self.needs.iter().find_map(|need| need.missing_option(plan, *target));
            missing.inspect(|missing| option = missing).is_none()
        });
        let services = if matches!(self.kind, ScenarioKind::Kill | ScenarioKind::Interruption)
            && plan.services.len() > 1
        {
            (0..plan.services.len()).map(Some).collect::<Vec<_>>()
        } else {
            vec![None]
        };
        if targets.is_empty() {
            Err(option)
        } else {
            Ok(targets
                .into_iter()
                .flat_map(|dependency| {
                    services
                        .iter()
                        .map(move |service| ScenarioTarget { dependency, service: *service })
                })
                .collect())
        }
    }
}

impl Choice<'_> {
    /// Why it cannot be exercised with this application.
    pub fn unmet_need(&self, stage: &Stage<'_>) -> Option<&'static str> {
        let is_uncalled = self.dependency(stage).is_some_and(Dependency::is_uncalled);
        if is_uncalled {
            return Some("its dependency was not called for any record");
        }
        stage.history(|history| {
            self.row.needs.iter().find_map(|need| need.lack(stage.subject, history))
        })
    }

    fn dependency<'a>(&self, stage: &Stage<'a>) -> Option<&'a Dependency> {
        Some(&stage.subject.dependencies[self.planned.dependency?])
    }

    /// Runs the scenario and undoes its faults. Returns the reason if it was not exercised.
    pub async fn cause(&self, stage: &Stage<'_>) -> Result<Option<Miss>> {
        stage.application(|application| application.target = self.planned.service);
        let miss = Box::pin(self.aim(stage)).await;
        stage.application(|application| application.target = None);
        miss
    }

    async fn aim(&self, stage: &Stage<'_>) -> Result<Option<Miss>> {
        match self.row.aim {
            Aim::OwnInput => self.hit(stage, &[]).await,
            Aim::EachOutput => {
                let topics = stage.history(History::written_topics);
                stage.feeding(Pace::Steady, self.hit_each(stage, &topics, 1)).await
            }
            Aim::Stream => stage.feeding(Pace::Steady, self.hit(stage, &[])).await,
            Aim::Busy { blind_times } => self.hit_busy(stage, &[], blind_times).await,
            Aim::Commits { blind_times } => {
                let groups = stage.history(groups_of_chain);
                let miss = self.hit_busy(stage, &groups, blind_times).await?;
                // In a chain, the miss may concern only one of the groups.
                if miss.is_none() || !groups.is_empty() {
                    Box::pin(gaps::watch_and_kill(stage)).await?;
                }
                Ok(miss)
            }
        }
    }

    async fn hit_busy(
        &self,
        stage: &Stage<'_>,
        groups: &[String],
        blind_times: usize,
    ) -> Result<Option<Miss>> {
        if !stage.plan.has_hidden_writes() {
            return stage.feeding(Pace::Steady, self.hit_each(stage, groups, 1)).await;
        }
        // Each time costs a restart, and a relay lets another scenario aim instead.
        let relays = || stage.subject.dependencies.iter().filter(|own| own.has_relayed());
        let can_aim = relays().any(|relay| relay.gate.kinds().iter().any(|kind| kind.is_work));
        let blind_times = if can_aim { 1 } else { blind_times };
        if blind_times > 1 && relays().next().is_none() {
            stage.record(Event::BlindSpot(BLIND_KILLS.to_owned()));
        }
        stage.feeding(Pace::Saturating, self.hit_each(stage, groups, blind_times)).await
    }

    /// Causes its fault once, and leaves that in place.
    pub async fn strike(&self, stage: &Stage<'_>, targets: &[String]) -> Result<()> {
        match self.row.fault {
            ScenarioFault::Own(fault) => fault(stage, targets).await,
            ScenarioFault::Dependency(fault) => {
                fault(stage, self.dependency(stage).expect("it is planned with one")).await
            }
        }
    }

    /// Hits each topic or group in turn, or the application as a whole if there is none. It has
    /// missed if it has missed any of them.
    async fn hit_each(
        &self,
        stage: &Stage<'_>,
        targets: &[String],
        times: usize,
    ) -> Result<Option<Miss>> {
        let mut targets = targets.chunks(1);
        let mut miss = self.hit_often(stage, targets.next().unwrap_or_default(), times).await?;
        for target in targets {
            // Otherwise it could hit a write that a restart merely repeats.
            await_work(stage).await;
            await_commit(stage, stage.history(|history| history.round.first)).await;
            miss = miss.or(self.hit_often(stage, target, times).await?);
        }
        Ok(miss)
    }

    /// It has missed only if it has missed every time.
    async fn hit_often(
        &self,
        stage: &Stage<'_>,
        targets: &[String],
        times: usize,
    ) -> Result<Option<Miss>> {
        let mut miss = self.hit(stage, targets).await?;
        for _ in 1..times {
            miss = miss.and(self.hit(stage, targets).await?);
        }
        Ok(miss)
    }

    async fn hit(&self, stage: &Stage<'_>, targets: &[String]) -> Result<Option<Miss>> {
        let mut miss = None;
        for _ in 0..ATTEMPTS {
            let attempt = async {
                if self.row.aim != Aim::OwnInput {
                    await_delivery(stage, now_ms()).await?;
                }
                self.strike(stage, targets).await
            };
            miss = attempt.await.err().map(anyhow::Error::downcast).transpose()?;
            stage.undo_all().await?;
            let Some(Miss::WrongMoment(reason)) = miss else { break };
            stage.note_fault(
                FaultKind::Remark,
                format!("It turned out that this had missed its moment: {reason}."),
            );
        }
        Ok(miss)
    }
}

/// The groups of a chain of services, or none if there is only one. The request that ends a
/// transaction names no group, so groups that commit in transactions cannot be told apart.
fn groups_of_chain(history: &History) -> Vec<String> {
    let groups = history.committing_groups();
    if groups.len() < 2 || history.habits.commits_in_transactions {
        return Vec::new();
    }
    groups.into_iter().collect()
}

/// Waits until the input from a record up to now is committed. Until then, a restart would repair
/// what is missing.
async fn await_commit(stage: &Stage<'_>, first: Number) {
    let end = stage.history(|history| history.inputs.len());
    let is_committed = |history: &History| {
        history.valid_from(first).all(|number| number >= end || history.is_committed(number))
    };
    if stage.history(History::advances_offsets) {
        stage.until(request_timeout(stage), || stage.history(is_committed)).await;
    }
}

/// Waits until the application has finished a record that is written from now on.
async fn await_work(stage: &Stage<'_>) -> bool {
    let first = stage.history(|history| history.inputs.len());
    let is_finished = |history: &History, number| {
        history.is_passed(number) && history.lacking_sink(number).is_none()
    };
    let has_worked =
        |history: &History| history.valid_from(first).any(|number| is_finished(history, number));
    let began = Instant::now();
    stage
        .watch_progress(|history, quiet| {
            let is_late = began.elapsed() >= stage.plan.stuck_after;
            if is_late {
                stage.standstill.set(Some(Standstill { steps: history.steps(), duration: quiet }));
            }
            is_late || has_worked(history)
        })
        .await;
    stage.history(has_worked)
}

/// Waits for a request on which one of some rules has had its effect. Stories get the sentence
/// with the time of that request, because the application may have reacted before we have noticed.
async fn prove(
    stage: &Stage<'_>,
    rules: &[String],
    has_effect: fn(&RequestEntry) -> bool,
    kind: FaultKind,
    sentence: String,
) -> Result<()> {
    let proof_ms = |history: &History| {
        let requests = history.requests_since(history.round.began_ms);
        let mut hit = requests
            .filter(|request| request.rule.as_ref().is_some_and(|rule| rules.contains(rule)));
        hit.find(|request| has_effect(request)).map(|request| request.time_ms)
    };
    stage.until_history(PROOF_TIMEOUT, |history| proof_ms(history).is_some()).await;
    let time_ms = stage.history(proof_ms).ok_or(Miss::WrongMoment("the fault had no effect"))?;
    stage.subject.recorder.record_at(time_ms, Event::Fault { kind, sentence });
    Ok(())
}

/// How long a scenario waits for a request that the application sends regularly.
fn request_timeout(stage: &Stage<'_>) -> Duration {
    Duration::from_secs(20) + 2 * stage.history(History::commit_delay).unwrap_or_default()
}

/// The API whose request makes a commit count, and that of the one that carries the offsets.
fn commit_apis(stage: &Stage<'_>) -> Result<(ApiKey, ApiKey), Miss> {
    if let Some(reason) = stage.history(|history| Need::Commits.lack(stage.subject, history)) {
        return Err(Miss::NoMoment(reason));
    }
    Ok(if stage.history(|history| history.habits.commits_in_transactions) {
        (ApiKey::EndTxn, ApiKey::TxnOffsetCommit)
    } else {
        (ApiKey::OffsetCommit, ApiKey::OffsetCommit)
    })
}

async fn await_delivery(stage: &Stage<'_>, since_ms: f64) -> Result<()> {
    let is_delivered = stage
        .until_history(stage.plan.stuck_after, |history| history.has_delivery_since(since_ms))
        .await;
    ensure!(is_delivered, Miss::NoMoment("it has received no input"));
    Ok(())
}

/// Holds the application's commits, and waits until it has records that it has not committed.
/// Returns the holds.
pub async fn catch_in_batch(stage: &Stage<'_>) -> Result<Vec<String>> {
    let holds = match commit_apis(stage) {
        Ok((_, api)) => stage.inject(api, Effect::Hold).await?,
        Err(_) => Vec::new(),
    };
    tokio::select! {
        true = stage.await_hit(&holds, request_timeout(stage)) => {}
        delivered = await_delivery(stage, now_ms()) => delivered?,
    }
    let is_in_batch = stage.until_history(PROOF_TIMEOUT, History::is_in_batch).await;
    ensure!(is_in_batch, Miss::WrongMoment("it had committed all that it had received"));
    Ok(holds)
}

/// Applies an effect to the writes of results, and waits until it has hit. Returns its rules.
async fn hit_output(stage: &Stage<'_>, topics: &[String], effect: Effect) -> Result<Vec<String>> {
    hit_writes(stage, topics, Rule::new(ApiKey::Produce.name(), effect)).await
}

async fn hit_writes(stage: &Stage<'_>, topics: &[String], rule: Rule) -> Result<Vec<String>> {
    let rules = stage.inject_into(topics, rule).await?;
    let is_hit = stage.await_hit(&rules, request_timeout(stage)).await;
    ensure!(is_hit, Miss::NoMoment("it has written nothing to an --output topic"));
    Ok(rules)
}

/// Applies an effect to an API of commits, and waits until it has hit. Returns its rule.
async fn hit_commit(stage: &Stage<'_>, api: ApiKey, effect: Effect) -> Result<Vec<String>> {
    let rules = stage.inject(api, effect).await?;
    await_commit_hit(stage, &rules).await?;
    Ok(rules)
}

async fn await_commit_hit(stage: &Stage<'_>, rules: &[String]) -> Result<()> {
    let is_hit = stage.await_hit(rules, request_timeout(stage)).await;
    ensure!(is_hit, Miss::NoMoment("it has sent no commit"));
    Ok(())
}

/// The group that reads the input.
pub fn group(stage: &Stage<'_>) -> Result<String, Miss> {
    let group = stage.history(|history| {
        history.habits.input_group.clone().or_else(|| history.habits.groups.first().cloned())
    });
    group.ok_or(Miss::NoMoment("it uses no consumer group"))
}
