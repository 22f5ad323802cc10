//! Causes the scenarios. Each waits for its moment, causes its fault, and proves that it has hit.

mod brokers;
pub mod failover;
mod groups;
pub mod input;
mod kills;
mod writes;

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos::Effect;

use crate::history::{History, now_ms};
use crate::scenario::Scenario;
use crate::stage::{Pace, Stage};

/// How often a scenario tries again after a fault that has come at the wrong moment.
const ATTEMPTS: usize = 3;

/// How often an application is killed at a commit if nothing shows whether it is in the middle of
/// storing results.
const BLIND_KILLS: usize = 3;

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

/// Causes a scenario and undoes its faults. Returns the reason if it has not hit.
pub async fn cause(stage: &Stage<'_>, scenario: Scenario) -> Result<Option<Miss>> {
    let options = stage.subject.options;
    if scenario.is_about_input() {
        return aim(stage, scenario, &[]).await;
    }
    // Only writes to Kafka can be held back. Otherwise a kill needs an application that is busy.
    let is_blind = matches!(scenario, Scenario::KillAtCommit | Scenario::Stop)
        && (options.results.is_some() || options.output.is_empty());
    let all = async {
        if scenario == Scenario::KillAtCommit && is_blind {
            let mut miss = aim(stage, scenario, &[]).await?;
            for _ in 1..BLIND_KILLS {
                miss = aim(stage, scenario, &[]).await?.filter(|_| miss.is_some());
            }
            return Ok(miss);
        }
        // An application can be careful with one topic, and careless with the next.
        let is_by_topic = matches!(
            scenario,
            Scenario::KillBeforeOutput | Scenario::WriteFails | Scenario::LostAck
        );
        let (first, others) =
            options.output.split_at(if is_by_topic { options.output.len().min(1) } else { 0 });
        let mut miss = aim(stage, scenario, first).await?;
        for topic in others.chunks(1).filter(|_| is_by_topic) {
            await_commit(stage).await;
            miss = miss.or(aim(stage, scenario, topic).await?);
        }
        Ok(miss)
    };
    stage.feeding(if is_blind { Pace::Saturating } else { Pace::Steady }, all).await
}

/// Waits until the input so far is committed. Until then, a restart would repair what is missing.
async fn await_commit(stage: &Stage<'_>) {
    let end = stage.history(|history| history.inputs.len());
    let is_committed =
        |history: &History| history.current().all(|it| it >= end || history.is_committed(it));
    if commit_delay(stage).is_some() {
        stage.until(request_timeout(stage), || stage.history(is_committed)).await;
    }
}

async fn aim(stage: &Stage<'_>, scenario: Scenario, topics: &[String]) -> Result<Option<Miss>> {
    let mut miss = None;
    for _ in 0..ATTEMPTS {
        let outcome = Box::pin(attempt(stage, scenario, topics)).await;
        miss = outcome.err().map(anyhow::Error::downcast).transpose()?;
        stage.undo_all().await?;
        let Some(Miss::WrongMoment(reason)) = miss else { break };
        stage.note_fault(format!("It turned out that this had missed its moment: {reason}."));
    }
    Ok(miss)
}

/// `topics` has the output whose writes are hit, for the scenarios that take them one by one.
async fn attempt(stage: &Stage<'_>, scenario: Scenario, topics: &[String]) -> Result<()> {
    if !scenario.is_about_input() {
        await_delivery(stage, now_ms()).await?;
    }
    match scenario {
        Scenario::KillAtCommit => Box::pin(kills::at_commit(stage)).await,
        Scenario::KillBeforeOutput => Box::pin(kills::before_output(stage, topics)).await,
        Scenario::KillBeforeCommit => Box::pin(kills::before_commit(stage)).await,
        Scenario::Stop => Box::pin(kills::stop(stage)).await,
        Scenario::Rebalance => Box::pin(groups::rebalance(stage)).await,
        Scenario::Freeze => Box::pin(groups::freeze(stage)).await,
        Scenario::CommitFails => Box::pin(groups::fail_commit(stage)).await,
        Scenario::WriteFails => Box::pin(writes::fail(stage, topics)).await,
        Scenario::LostAck => Box::pin(writes::lose_acknowledgement(stage, topics)).await,
        Scenario::LeaderCrash => Box::pin(brokers::crash_leader(stage)).await,
        Scenario::CoordinatorCrash => Box::pin(brokers::crash_coordinator(stage)).await,
        Scenario::TransactionCrash => {
            Box::pin(brokers::crash_transaction_coordinator(stage)).await
        }
        Scenario::Outage => Box::pin(brokers::outage(stage)).await,
        Scenario::AbortedInput => Box::pin(input::abort_transaction(stage)).await,
        Scenario::Tombstone => Box::pin(input::tombstone(stage)).await,
        Scenario::BadRecord => Box::pin(input::bad_record(stage)).await,
        Scenario::NewPartition => Box::pin(input::add_partition(stage)).await,
        Scenario::Failover => unreachable!("a failover needs two stages"),
    }
}

/// How long the application usually takes to commit.
fn commit_delay(stage: &Stage<'_>) -> Option<Duration> {
    let delay_ms = stage.history(|history| history.habits.commit_delay_ms)?;
    Duration::try_from_secs_f64(delay_ms / 1000.0).ok()
}

/// How long a scenario waits for a request that the application sends regularly.
fn request_timeout(stage: &Stage<'_>) -> Duration {
    Duration::from_secs(20) + 2 * commit_delay(stage).unwrap_or_default()
}

/// The API whose request makes a commit count, and that of the one that carries the offsets.
fn commit_apis(stage: &Stage<'_>) -> Result<(&'static str, &'static str), Miss> {
    commit_delay(stage).ok_or(Miss::NoMoment("it commits no offsets"))?;
    Ok(match stage.history(|history| history.habits.commits_in_transactions) {
        true => ("EndTxn", "TxnOffsetCommit"),
        false => ("OffsetCommit", "OffsetCommit"),
    })
}

async fn await_delivery(stage: &Stage<'_>, since_ms: f64) -> Result<()> {
    let has_delivery = || stage.history(|history| history.has_delivery_since(since_ms));
    let is_delivered = stage.until(stage.subject.options.stuck_after, has_delivery).await;
    ensure!(is_delivered, Miss::NoMoment("it has received no input"));
    Ok(())
}

/// Holds the application's commits, and waits until it has records that it has not committed.
/// Returns the holds.
async fn catch_in_batch(stage: &Stage<'_>) -> Result<Vec<String>> {
    let holds = match commit_apis(stage) {
        Ok((_, api)) => stage.inject(api, Effect::Hold).await?,
        Err(_) => Vec::new(),
    };
    tokio::select! {
        true = stage.await_hit(&holds, request_timeout(stage)) => {}
        delivered = await_delivery(stage, now_ms()) => delivered?,
    }
    Ok(holds)
}

/// Applies an effect to the writes of results, and waits until it has hit. Returns its rules.
async fn hit_output(stage: &Stage<'_>, topics: &[String], effect: Effect) -> Result<Vec<String>> {
    ensure!(!topics.is_empty(), Miss::NoMoment("it has no --output topic"));
    let rules = stage.inject_into(topics, effect).await?;
    let is_hit = stage.await_hit(&rules, request_timeout(stage)).await;
    ensure!(is_hit, Miss::NoMoment("it has written nothing to an --output topic"));
    Ok(rules)
}

/// Applies an effect to an API of commits, and waits until it has hit. Returns its rule.
async fn hit_commit(stage: &Stage<'_>, api: &str, effect: Effect) -> Result<Vec<String>> {
    let rules = stage.inject(api, effect).await?;
    let is_hit = stage.await_hit(&rules, request_timeout(stage)).await;
    ensure!(is_hit, Miss::NoMoment("it has sent no commit"));
    Ok(rules)
}

/// The group that reads the input.
fn group(stage: &Stage<'_>) -> Result<String, Miss> {
    let group = stage.history(|history| {
        history.habits.input_group.clone().or_else(|| history.habits.groups.first().cloned())
    });
    group.ok_or(Miss::NoMoment("it uses no consumer group"))
}
