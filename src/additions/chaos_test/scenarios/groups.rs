//! The scenarios in which the application loses its partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use chaos_api::{Command, Effect};
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;

use super::{Miss, catch_in_batch, commit_apis, group, hit_commit, prove, request_timeout};
use crate::application::Application;
use crate::history::event::FaultKind;
use crate::history::requests::{error_name, is_api};
use crate::history::{History, now_ms};
use crate::ids::Number;
use crate::progress::EXITS_MAX;
use crate::stage::Stage;

/// Longer than the default interval of heartbeats, with which a member learns that it is out.
const REACTION_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn rebalance(stage: &Stage<'_>) -> Result<()> {
    let group = group(stage)?;
    let holds = catch_in_batch(stage).await?;
    let began_ms = now_ms();
    let has_begun = || stage.history(|history| history.rebalanced_ms) >= began_ms;
    let release = async {
        if stage.until(REACTION_TIMEOUT, has_begun).await {
            stage.note_fault(
                FaultKind::Group,
                "A rebalance began to take the application's partitions away.",
            );
        }
        stage.release(&holds).await
    };
    // If the application does not come back, it is found to be stuck.
    let timeout_ms = stage.plan.stuck_after.as_millis().try_into().ok();
    let (rebalanced, released) =
        tokio::join!(stage.execute(Command::Rebalance { group, timeout_ms }), release);
    released?;
    ensure!(rebalanced.is_ok(), Miss::NoMoment("its partitions could not be taken away"));
    Ok(())
}

pub async fn fail_commit(stage: &Stage<'_>) -> Result<()> {
    let (_, api) = commit_apis(stage)?;
    let rules =
        hit_commit(stage, api, Effect::Error(error_name(ErrorCode::UnknownMemberId).to_owned()))
            .await?;
    let sentence = "A commit failed, because its consumer was removed from the group.";
    prove(stage, &rules, |commit| commit.error.is_some(), FaultKind::Group, sentence.to_owned())
        .await
}

/// As after a long pause for garbage collection, the old instance does not know that it is out.
pub async fn freeze(stage: &Stage<'_>) -> Result<()> {
    let holds = catch_in_batch(stage).await?;
    // Some installations of Docker cannot pause containers.
    if let Err(error) = stage.application(Application::freeze) {
        stage.warn(format!("The application could not be frozen: {error:#}"));
        bail!(Miss::NoMoment("it could not be frozen"));
    }
    let frozen_ms = now_ms();
    stage.note_fault(FaultKind::Process, "Instance 1 was frozen, and another was started.");
    stage.expire_members().await;
    let spare = stage.application(|application| application.spare_instance());
    stage.application(|application| application.add_instance(spare));
    // A held commit must meet the successor. An empty group would merely ask it to join again.
    let is_decided = |history: &History| {
        let has_successor =
            history.requests_since(frozen_ms).any(|request| is_api(request, ApiKey::OffsetFetch));
        holds.is_empty() || has_successor || history.exits_since(frozen_ms) > 0
    };
    stage.until_history(stage.plan.stuck_after, is_decided).await;
    stage.release(&holds).await?;
    let outcome = Box::pin(replace_and_wake(stage)).await;
    stage.application(|application| application.remove_instance(spare))?;
    stage.has_dead_members.set(true);
    let (orphaned, has_reacted) = outcome?;
    for id in orphaned {
        stage.abort_orphaned(Some(id)).await;
    }
    let had_work = stage.history(|history| history.has_redelivery_across(frozen_ms));
    ensure!(had_work, Miss::WrongMoment("its replacement got none of its records again"));
    ensure!(has_reacted, Miss::NoMoment("the frozen instance has done nothing after it woke up"));
    Ok(())
}

/// The partitions of the round's input in which the application has got past no record from a
/// number on.
pub fn idle_partitions(history: &History, first: Number) -> BTreeSet<TopicPartition> {
    let partition = |number: Number| &history.inputs[number].topic_partition;
    let passed = history.valid_from(first).filter(|number| {
        // A commit of the input says nothing about a later service of a chain.
        history.is_passed(*number)
            && (history.plan.services.len() <= 1 || history.lacking_sink(*number).is_none())
    });
    let busy: BTreeSet<_> = passed.map(partition).collect();
    history.round_inputs().map(partition).filter(|own| !busy.contains(own)).cloned().collect()
}

/// The transactional ids that the application has used.
fn transactional_ids(history: &History) -> BTreeSet<String> {
    history.requests.iter().filter_map(|request| request.transactional_id.clone()).collect()
}

/// Returns the transactional ids that only the replacement can have used, and whether the frozen
/// instance was seen to find out that it had been replaced.
async fn replace_and_wake(stage: &Stage<'_>) -> Result<(BTreeSet<String>, bool)> {
    let known_ids = stage.history(transactional_ids);
    stage.refresh().await?;
    let began_ms = now_ms();
    let timeout = stage.plan.stuck_after;
    let first = stage.history(|history| history.inputs.len());
    // Other instances get on in their own partitions in any case.
    let has_taken_over = || stage.history(|history| idle_partitions(history, first).is_empty());
    let is_alone = stage.plan.instances == 1 && stage.plan.services.len() <= 1;
    let keeps_exiting =
        || is_alone && stage.history(|history| history.exits_since(began_ms)) >= EXITS_MAX;
    // The frozen instance's transaction can block its successor until it times out.
    let blocking = stage.open_transactions().await?;
    let timeout = if blocking.is_empty() { timeout } else { timeout.saturating_mul(2) };
    if !stage.until(timeout, || has_taken_over() || keeps_exiting()).await {
        let reason = "its open transaction blocks a second instance: raise --stuck-after";
        ensure!(blocking.is_disjoint(&stage.open_transactions().await?), Miss::NoMoment(reason));
    }
    let reason = "a second instance does not run: give each its own port and files by {instance}";
    ensure!(has_taken_over(), Miss::NoMoment(reason));
    let new_ids = &stage.history(transactional_ids) - &known_ids;
    let woken_ms = now_ms();
    stage.application(Application::resume)?;
    stage.note_fault(FaultKind::Process, "Instance 1 woke up.");
    let has_reacted = || {
        stage.history(|history| history.rebalanced_ms) >= woken_ms
            || stage.history(|history| history.exits_since(woken_ms)) > 0
    };
    let is_refused = |history: &History| {
        history.requests_since(woken_ms).any(|request| request.error.is_some())
    };
    let has_reacted = stage.until(REACTION_TIMEOUT, has_reacted).await
        || stage
            .until(request_timeout(stage), || has_reacted() || stage.history(is_refused))
            .await;
    stage.note_fault(FaultKind::Process, "Its replacement was killed.");
    // Another instance can have taken any of those ids over.
    let is_shared = stage.history(|history| {
        let mut starts = history
            .requests_since(woken_ms)
            .filter(|request| is_api(request, ApiKey::InitProducerId));
        starts.any(|request| {
            request.transactional_id.as_ref().is_some_and(|id| new_ids.contains(id))
        })
    });
    Ok((if is_alone && !is_shared { new_ids } else { BTreeSet::new() }, has_reacted))
}
