//! The scenarios in which one request of the application goes wrong.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_api::{Effect, RequestEntry, Rule};
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;

use super::{Miss, await_delivery, commit_apis, hit_commit, hit_output, prove};
use crate::history::event::{Event, FaultKind, InputKind};
use crate::history::requests::{REFUSAL, error_name};
use crate::history::{History, now_ms};
use crate::inputs::Pace;
use crate::inputs::topic::{InputWriter, Order};
use crate::stage::Stage;

/// How long after a later record's result the dead letter of an earlier one may come.
const DEAD_LETTER_DELAY: Duration = Duration::from_secs(2);

pub async fn fail(stage: &Stage<'_>, topics: &[String], code: ErrorCode) -> Result<()> {
    let error = error_name(code).to_owned();
    let rules = hit_output(stage, topics, Effect::Error(error.clone())).await?;
    prove_refusal(stage, &rules, format!("Kafka refused a write to {} ({error}).", topics[0]))
        .await
}

async fn prove_refusal(stage: &Stage<'_>, rules: &[String], sentence: String) -> Result<()> {
    let is_refused = |write: &RequestEntry| write.error.is_some() || write.acks == Some(0);
    prove(stage, rules, is_refused, FaultKind::Write, sentence).await
}

/// A bad record and a failure that lasts usually take different ways to the dead letters.
pub async fn fail_dead_letter(stage: &Stage<'_>) -> Result<()> {
    let has_hit = stage.plan.requests.is_none() && Box::pin(with_bad_record(stage)).await?;
    let has_hit = stage.feeding(Pace::Steady, with_failures(stage)).await? || has_hit;
    ensure!(has_hit, Miss::NoMoment("it has written no dead letter"));
    Ok(())
}

async fn refuse_dead_letter(stage: &Stage<'_>) -> Result<Vec<String>> {
    let rule = Rule::new(ApiKey::Produce.name(), Effect::Error(error_name(REFUSAL).to_owned()));
    stage.inject_into(&stage.plan.dead_letters, rule).await
}

/// Returns whether the rules have hit in time.
async fn await_refusal(stage: &Stage<'_>, rules: &[String], timeout: Duration) -> Result<bool> {
    let is_hit = stage.await_hit(rules, timeout).await;
    if is_hit {
        let sentence =
            format!("Kafka refused the write of a dead letter ({}).", error_name(REFUSAL));
        prove_refusal(stage, rules, sentence).await?;
    }
    Ok(is_hit)
}

/// A first bad record shows whether such records become dead letters that have their ids.
async fn with_bad_record(stage: &Stage<'_>) -> Result<bool> {
    let mut writer = InputWriter::new(stage).await?;
    let follower = writer.valid_in_topic(&stage.plan.inputs[0].topic);
    let orders = [
        Order { kind: InputKind::Unparsable, topic_partition: follower.topic_partition.clone() },
        follower,
    ];
    let mut write = async || {
        let record = stage.history(|history| history.inputs.len());
        writer.write(&orders).await.map(|()| record)
    };
    let first = write().await?;
    let has_reacted = |history: &History| {
        history.is_passed(first + 1) || history.exits_since(history.round.began_ms) > 0
    };
    stage.until_history(stage.plan.wait, has_reacted).await;
    if !stage
        .until_history(DEAD_LETTER_DELAY, |history| history.dead_letters.contains(&first))
        .await
    {
        return Ok(false);
    }
    let rules = refuse_dead_letter(stage).await?;
    let second = write().await?;
    let is_hit = await_refusal(stage, &rules, stage.plan.wait).await?;
    stage.undo_all().await?;
    if is_hit {
        stage.record(Event::DeadLetterDue(second));
        let is_decided = |history: &History| {
            history.dead_letters.contains(&second) || history.is_committed(second)
        };
        stage.until_history(stage.plan.stuck_after, is_decided).await;
        stage
            .until_history(stage.plan.wait, |history| history.dead_letters.contains(&second))
            .await;
    }
    Ok(is_hit)
}

/// Breaks all the places for results, until the application gives up on a record.
async fn with_failures(stage: &Stage<'_>) -> Result<bool> {
    let outcome = async {
        await_delivery(stage, now_ms()).await?;
        let rules = refuse_dead_letter(stage).await?;
        for dependency in &stage.subject.dependencies {
            dependency.take_down(&stage.subject.recorder, |text| stage.shell(text)).await?;
        }
        let outputs = stage.plan.output_topics();
        let refusal =
            Rule::new(ApiKey::Produce.name(), Effect::Error(error_name(REFUSAL).to_owned()));
        if !stage.inject_into(&outputs, Rule { share: Some(1.0), ..refusal }).await?.is_empty() {
            stage.note_fault(FaultKind::Write, "Kafka began to refuse all writes of results.");
        }
        await_refusal(stage, &rules, stage.plan.outage).await
    };
    let outcome = Box::pin(outcome).await;
    stage.undo_all().await?;
    outcome
}

/// Hits a write if the application has any, and the end of a transaction or else a commit.
pub async fn lose_acknowledgement(stage: &Stage<'_>, topics: &[String]) -> Result<()> {
    if let Some(topic) = topics.first() {
        let rules = hit_output(stage, topics, Effect::LoseResponse).await?;
        let sentence = format!("The acknowledgement of a write to {topic} was lost.");
        prove(stage, &rules, is_stored_without_response, FaultKind::Write, sentence).await?;
    }
    let has_transactions = stage.history(|history| history.habits.transactional_id.is_some());
    if has_transactions || topics.is_empty() {
        let api = if has_transactions { ApiKey::EndTxn } else { commit_apis(stage)?.0 };
        let rules = hit_commit(stage, api, Effect::LoseResponse).await?;
        let sentence = "The acknowledgement of a commit was lost.".to_owned();
        prove(
            stage,
            &rules,
            |commit| !commit.responded && commit.error.is_none(),
            FaultKind::Group,
            sentence,
        )
        .await?;
    }
    Ok(())
}

fn is_stored_without_response(write: &RequestEntry) -> bool {
    !write.responded && write.partitions.iter().any(|entry| entry.stored)
}
