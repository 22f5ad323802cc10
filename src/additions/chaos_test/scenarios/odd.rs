//! The second part of `bad-record`: records that are well formed, but have one odd field.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use anyhow::Result;
use client::wait::Wait;

use super::{await_commit, starts};
use crate::history::event::{Event, FaultKind};
use crate::history::odd::STEP_RECORDS_MAX;
use crate::history::{History, now_ms};
use crate::inputs::odd::{self, Variation};
use crate::inputs::requests::InputCaller;
use crate::inputs::topic::{InputWriter, JoinSide};
use crate::progress::EXITS_MAX;
use crate::stage::{Stage, TestSubject};

/// For so long, the odd records come one at a time, so that a failure names a single field. After
/// that, a step has a few, so that a slow application gets through more of them.
const SINGLE_STEPS_TIME: Duration = Duration::from_secs(8);

/// Between the attempts to find out whether the application takes valid records again.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// No step begins after this time. An application may retry each odd record for a while.
const TIME_MAX: Duration = Duration::from_secs(45);

const WITH_VERIFY: &str = "bad-record has left out the records with an odd field, such as a \
                           negative amount, because they could break --verify.";
const NOT_JSON: &str = "bad-record has tried no odd fields, such as a negative amount, in the \
                        samples that are not JSON.";

pub async fn try_odd_records(stage: &Stage<'_>) -> Result<()> {
    let variations = variations(stage);
    if variations.is_empty() || stage.history(|history| history.round.is_cut_short) {
        return Ok(());
    }
    let mut left = &variations[..];
    let mut is_working = await_followers(stage).await && await_recovery(stage).await?;
    let began = Instant::now();
    let mut size = 1;
    while is_working && !left.is_empty() && began.elapsed() < TIME_MAX {
        if began.elapsed() > SINGLE_STEPS_TIME {
            size = stage.history(largest_step);
        }
        let (step, rest) = left.split_at(size.min(left.len()));
        match InputCaller::of(stage) {
            Some(caller) => Box::pin(caller.send_odd(step)).await?,
            None => InputWriter::new(stage).await?.write_odd(step).await?,
        }
        left = rest;
        is_working = await_followers(stage).await && await_recovery(stage).await?;
    }
    if !left.is_empty() {
        stage.record(Event::OddRecordsLeft(left.len()));
    }
    if stage.plan.has_same_ids && left.len() < variations.len() {
        // A join that has rejected an odd record may hold its commits back for the other sides.
        // They come first again, so that the join ends up complete even if it has accepted it.
        let mut writer = InputWriter::new(stage).await?;
        writer.repeat_odd_records(JoinSide::Others).await?;
        if is_working {
            await_followers(stage).await;
        }
        writer.repeat_odd_records(JoinSide::Own).await?;
    }
    // Requests cannot wait for a start, and a join would need its other sides again.
    let can_wait = stage.plan.requests.is_none() && !stage.plan.has_same_ids;
    let is_quick = began.elapsed() <= SINGLE_STEPS_TIME;
    let count = if is_quick { variations.len() } else { stage.history(largest_step) };
    if is_working && restart(stage).await? && can_wait {
        Box::pin(try_at_start(stage, &variations[..count.min(variations.len())])).await?;
    }
    Ok(())
}

/// Lets the application recover from its [`restart`], and then find odd records at a start.
async fn try_at_start(stage: &Stage<'_>, variations: &[Variation]) -> Result<()> {
    starts::start(stage).await?;
    stage.write_probes().await?;
    let is_working = await_followers(stage).await && await_recovery(stage).await?;
    if is_working && starts::kill_if_idle(stage).await? {
        InputWriter::new(stage).await?.write_odd(variations).await?;
        starts::start_with_input(stage).await?;
    }
    Ok(())
}

/// An odd value that the application has stored may stop it only at its next start. Without this
/// restart, a later scenario would be blamed for that. Returns whether it has killed it.
async fn restart(stage: &Stage<'_>) -> Result<bool> {
    // A restart would hide that the handler of another sample or partition has died.
    stage.write_probes().await?;
    if !await_followers(stage).await {
        return Ok(false);
    }
    if stage.history(|history| history.habits.commits_everything) {
        await_commit(stage, stage.history(|history| history.round.first)).await;
    }
    // Otherwise it would get all odd records at once, and their retries could look like a hang.
    if !stage.history(History::is_round_committed) {
        return Ok(false);
    }
    stage.note_fault(FaultKind::Remark, "The application was restarted after those records.");
    stage.kill(&[]).await.map(|()| true)
}

/// Each odd record may take `--stuck-after`, and a batch must end within `max.poll.interval.ms`.
fn largest_step(history: &History) -> usize {
    let interval = history.habits.poll_interval.unwrap_or(Duration::MAX);
    let fits = |size: &u32| history.plan.stuck_after.saturating_mul(*size) <= interval;
    (1..=STEP_RECORDS_MAX).rfind(fits).unwrap_or(1) as usize
}

/// Bad records can open a circuit breaker, which then turns valid records into dead letters. This
/// writes further ones for up to `--stuck-after`, and returns whether they get results again.
pub async fn await_recovery(stage: &Stage<'_>) -> Result<bool> {
    let wait = Wait::new(stage.plan.stuck_after, RECOVERY_INTERVAL);
    while stage.history(History::rejects_valid_records) {
        if !wait.pause().await {
            return Ok(false);
        }
        stage.write_probes().await?;
        if !await_followers(stage).await {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The odd records to try. It warns of those that it has to leave out.
fn variations(stage: &Stage<'_>) -> Vec<Variation> {
    let TestSubject { samples, ids, plan, .. } = stage.subject;
    let mut preferred: Vec<_> = (0..samples.len()).collect();
    stage.history(|history| {
        preferred.sort_by_key(|sample| Reverse(history.expected_total(*sample)));
    });
    let variations = odd::choose(samples, &preferred, ids);
    if plan.verify.is_some() && !variations.is_empty() {
        stage.warn(WITH_VERIFY);
        return Vec::new();
    }
    if samples.iter().any(|sample| odd::is_opaque(sample, ids)) {
        stage.warn(NOT_JSON);
    }
    variations
}

/// Waits for the results of the round's valid records, and returns whether they have all come.
async fn await_followers(stage: &Stage<'_>) -> bool {
    let began_ms = now_ms();
    stage
        .watch_progress(|history, quiet| {
            history.is_caught_up()
                || history.round.refused.is_some()
                || history.exits_since(began_ms) > EXITS_MAX
                || quiet >= stage.plan.wait
        })
        .await;
    stage.history(|history| history.is_caught_up() && history.round.refused.is_none())
}
