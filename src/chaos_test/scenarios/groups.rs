//! The scenarios in which the application loses its partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos::{Command, Effect};

use super::{Miss, catch_in_batch, commit_apis, group, hit_commit, request_timeout};
use crate::application::Application;
use crate::explanation::EXITS_MAX;
use crate::history::{Number, now_ms};
use crate::stage::Stage;

/// Longer than the default interval of heartbeats, with which a member learns that it is out.
const REACTION_TIMEOUT: Duration = Duration::from_secs(5);

fn require_members(stage: &Stage<'_>) -> Result<String, Miss> {
    let has_members = stage.observation.members_per_instance.get() > 0;
    let no_members = Miss::NoMoment("it assigns its partitions itself");
    group(stage).and_then(|group| has_members.then_some(group).ok_or(no_members))
}

pub async fn rebalance(stage: &Stage<'_>) -> Result<()> {
    let group = require_members(stage)?;
    let (holds, began_ms) = (catch_in_batch(stage).await?, now_ms());
    let has_begun = || stage.observation.rebalanced_ms.get() >= began_ms;
    let release = async {
        if stage.until(REACTION_TIMEOUT, has_begun).await {
            stage.note_fault("A rebalance began to take the application's partitions away.");
        }
        stage.release(&holds).await
    };
    // If the application does not come back, it is found to be stuck.
    let rebalance = stage.execute(Command::Rebalance { group, timeout_ms: None });
    tokio::join!(rebalance, release).1?;
    ensure!(has_begun(), Miss::NoMoment("its group cannot be made to rebalance"));
    Ok(())
}

pub async fn fail_commit(stage: &Stage<'_>) -> Result<()> {
    require_members(stage)?;
    let (_, api) = commit_apis(stage)?;
    let rules = hit_commit(stage, api, Effect::Error("UNKNOWN_MEMBER_ID".to_owned())).await?;
    stage.note_hit(&rules, "A commit failed, because its consumer was removed from the group.")
}

/// As after a long pause for garbage collection, the old instance does not know that it is out.
pub async fn freeze(stage: &Stage<'_>) -> Result<()> {
    require_members(stage)?;
    let holds = catch_in_batch(stage).await?;
    stage.application(Application::freeze);
    stage.note_fault("Instance 1 was frozen, and another was started.");
    stage.expire_members().await;
    stage.release(&holds).await?;
    stage.application(Application::add_instance);
    let outcome = Box::pin(replace_and_wake(stage)).await;
    stage.application(Application::remove_instance);
    stage.has_dead_members.set(true);
    outcome
}

async fn replace_and_wake(stage: &Stage<'_>) -> Result<()> {
    stage.refresh().await?;
    let (began_ms, timeout) = (now_ms(), stage.subject.options.stuck_after);
    let first = stage.history(|history| history.inputs.len());
    // Other instances get on in their own partitions in any case.
    let has_taken_over = || {
        stage.history(|history| {
            let partition = |number: Number| &history.inputs[number].at;
            let passed = history.valid_from(first).filter(|number| history.is_passed(*number));
            BTreeSet::from_iter(passed.map(partition))
                == history.current().map(partition).collect()
        })
    };
    let is_alone = stage.subject.options.instances == 1;
    let keeps_exiting =
        || is_alone && stage.application(|it| it.exits_since(began_ms)) >= EXITS_MAX;
    let is_decided = || has_taken_over() || keeps_exiting();
    // The frozen instance's transaction can block its successor until it times out.
    if !stage.until(request_timeout(stage).min(timeout) / 2, is_decided).await {
        stage.expire_transactions().await;
        stage.until(timeout, is_decided).await;
    }
    let reason = "a second instance does not run: give each its own port and files by {instance}";
    ensure!(has_taken_over(), Miss::NoMoment(reason));
    let woken_ms = now_ms();
    stage.application(Application::resume);
    stage.note_fault("Instance 1 woke up.");
    let has_reacted = || {
        stage.observation.rebalanced_ms.get() >= woken_ms
            || stage.application(|it| it.exits_since(woken_ms)) > 0
    };
    stage.until(REACTION_TIMEOUT, has_reacted).await;
    stage.note_fault("Its replacement was killed.");
    Ok(())
}
