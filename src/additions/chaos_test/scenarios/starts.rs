//! Lets unusual input wait for a start. What an application does with the records that it finds
//! then, such as a first load, is often other code than its steady state.

use anyhow::Result;

use super::await_commit;
use crate::history::event::{Event, FaultKind};
use crate::history::{History, now_ms};
use crate::progress::RoundProgress;
use crate::stage::Stage;

const UNCOMMITTED: &str = "The application leaves records uncommitted when it is idle, so the \
                           test has not restarted it with unusual input waiting.";

/// Waits for the round's results as long as they usually take, and returns whether they have come.
pub async fn await_results(stage: &Stage<'_>) -> Result<bool> {
    stage.refresh().await?;
    let timeout = 2 * stage.history(History::usual_latency);
    stage.watch_progress(|history, quiet| history.is_caught_up() || quiet >= timeout).await;
    Ok(stage.history(|history| history.is_caught_up() && history.round.refused.is_none()))
}

/// Kills the application, unless that would hit work whose loss or repetition the input would be
/// blamed for. Returns whether it has.
pub async fn kill_if_idle(stage: &Stage<'_>) -> Result<bool> {
    if !await_results(stage).await? {
        return Ok(false);
    }
    if stage.history(|history| history.habits.commits_everything) {
        await_commit(stage, stage.history(|history| history.round.first)).await;
    }
    if stage.history(|history| history.advances_offsets() && !history.is_round_committed()) {
        stage.warn(UNCOMMITTED);
        return Ok(false);
    }
    stage.note_fault(FaultKind::Remark, "The application was killed while it was idle.");
    stage.kill(&[]).await?;
    Ok(true)
}

/// Returns once the application has connected, because a start may take longer than `--wait`.
pub async fn start(stage: &Stage<'_>) -> Result<()> {
    let started_ms = now_ms();
    stage.undo_all().await?;
    let has_connected = |history: &History| {
        history.requests_since(started_ms).any(|request| request.time_ms > started_ms)
    };
    stage.until_history(stage.plan.stuck_after, has_connected).await;
    Ok(())
}

/// Starts the application, and waits until it has got past the input that was waiting. If it hangs
/// instead, the round is judged at once, because a further record could end its first load.
pub async fn start_with_input(stage: &Stage<'_>) -> Result<()> {
    let started_ms = now_ms();
    stage.note_fault(FaultKind::Remark, "The application was started, with that input waiting.");
    start(stage).await?;
    let is_decided = |history: &History| {
        history.progress() != RoundProgress::Behind || history.exits_since(started_ms) > 0
    };
    let is_delivered = |history: &History| history.has_delivery_since(started_ms);
    stage
        .until_history(stage.plan.stuck_after, |history| {
            is_decided(history) || is_delivered(history) || history.has_fetched_everything()
        })
        .await;
    // Without ids, only a commit would show its progress, and that may need further input.
    if !stage.history(|history| history.has_ids() && is_delivered(history)) {
        return Ok(());
    }
    stage
        .watch_progress(|history, quiet| is_decided(history) || quiet >= history.stuck_timeout())
        .await;
    if !stage.history(is_decided) && stage.open_transactions().await?.is_empty() {
        stage.record(Event::CutShort);
    }
    Ok(())
}
