//! Waits after a fault until more waiting would not change the verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use client::wait::Wait;

use super::rounds;
use crate::history::History;
use crate::history::event::Event;
use crate::inputs::Pace;
use crate::inputs::requests::InputCaller;
use crate::plan::TestPlan;
use crate::progress::RoundProgress;
use crate::scenarios::odd;
use crate::stage::Stage;

/// An application can count its attempts at a record before it gives up, but hardly this far.
pub(super) const EXITS_AT_ONE_RECORD_MAX: usize = 12;

/// A result that is missing for a known cause gets this fraction of `--wait`.
const SHORT_WAIT_DIVISOR: u32 = 5;

const TRANSACTIONS_INTERVAL: Duration = Duration::from_millis(250);

/// Gives the application new input, and then time for its results and for a commit.
pub async fn after_fault(stage: &Stage<'_>) -> Result<()> {
    stage.record(Event::FaultEnded);
    stage.write_probes().await?;
    if let Some(caller) = InputCaller::of(stage) {
        Box::pin(caller.resend_some()).await?;
    }
    if Box::pin(skip_repeated_wait(stage)).await? {
        return Ok(());
    }
    settle(stage).await?;
    if stage.history(|history| history.after_fault().any(|record| history.is_given_up(record))) {
        if stage.history(|history| history.round.odd_records.is_empty()) {
            tokio::time::sleep(stage.plan.wait).await;
            stage.write_probes().await?;
        } else {
            Box::pin(odd::await_recovery(stage)).await?;
        }
        settle(stage).await?;
    }
    await_late_results(stage).await?;
    if stage.history(|history| history.is_caught_up() && history.advances_offsets()) {
        await_commit(stage).await?;
        await_late_results(stage).await?;
    }
    Ok(())
}

/// Waits until the application has caught up, or has made no progress for too long.
pub async fn settle(stage: &Stage<'_>) -> Result<()> {
    // A single output of `--results` can be incomplete.
    for _ in 0..2 {
        await_results(stage).await?;
        let was_caught_up = stage.history(History::is_caught_up);
        stage.refresh().await?;
        if !was_caught_up || stage.history(History::is_caught_up) {
            break;
        }
    }
    Ok(())
}

async fn await_results(stage: &Stage<'_>) -> Result<()> {
    let TestPlan { wait, stuck_after, .. } = *stage.plan;
    let mut waited = wait.min(stuck_after);
    stage.watch_progress(|history, quiet| history.is_caught_up() || quiet >= waited).await;
    if let Some(standstill) = stage.standstill.take()
        && standstill.steps == stage.history(History::steps)
    {
        waited += standstill.duration;
    }
    if await_transactions(stage).await? {
        waited = Duration::ZERO;
    } else if let RoundProgress::Missing { is_overtaken } = stage.history(History::progress)
        // `--feed` also gets its promises while the application is still starting.
        && (is_overtaken || stage.plan.requests.is_none())
    {
        stage.record(Event::WaitEnded);
    }
    let steps = stage.history(History::steps);
    stage
        .watch_progress(|history, quiet| {
            let quiet = if history.steps() == steps { quiet + waited } else { quiet };
            is_over(history, quiet) || (quiet >= wait && needs_probes(history))
        })
        .await;
    let has_probes = stage.history(needs_probes);
    if has_probes {
        stage.write_probes().await?;
    }
    if has_probes || await_transactions(stage).await? {
        stage.watch_progress(is_over).await;
    }
    Ok(())
}

/// Whether there is nothing to wait for after so much time without progress.
fn is_over(history: &History, quiet: Duration) -> bool {
    let wait = history.plan.wait;
    let stuck_timeout = history.stuck_timeout();
    let keeps_crashing = || {
        // It may have exited at earlier odd records too, and then got past them.
        let grown = history.results.iter().map(|results| results.grown_ms);
        let since_ms = grown.filter(|_| !history.round.odd_records.is_empty());
        history.bad_records().next().is_some()
            && history.exits_since(since_ms.fold(history.round.began_ms, f64::max))
                >= EXITS_AT_ONE_RECORD_MAX
    };
    match history.progress() {
        RoundProgress::CaughtUp => true,
        _ if history.round.open_transaction.is_some() => true,
        RoundProgress::Missing { is_overtaken: true } => quiet >= wait,
        RoundProgress::Missing { is_overtaken: false } => quiet >= wait.max(stuck_timeout),
        RoundProgress::Behind => quiet >= stuck_timeout || (quiet >= wait && keeps_crashing()),
    }
}

/// An open transaction hides its own results and all later ones. Aborting it could destroy them,
/// so this waits for those that are open now. Returns whether there were any.
async fn await_transactions(stage: &Stage<'_>) -> Result<bool> {
    let is_decided =
        |history: &History| history.is_caught_up() || history.round.open_transaction.is_some();
    let mut open = if stage.history(is_decided) {
        BTreeSet::new()
    } else {
        stage.open_transactions().await?
    };
    let had_any = !open.is_empty();
    let wait = Wait::new(stage.plan.stuck_after, TRANSACTIONS_INTERVAL);
    while let Some((id, _)) = open.first().filter(|_| !stage.history(is_decided)) {
        if !wait.pause().await {
            stage.record(Event::TransactionStaysOpen(id.clone()));
        }
        open = &open & &stage.open_transactions().await?;
    }
    Ok(had_any)
}

async fn await_commit(stage: &Stage<'_>) -> Result<()> {
    // Further input would be left uncommitted, and the next scenario might have to wait for it.
    if stage.history(|history| history.habits.commits_everything) {
        stage.until_history(stage.plan.wait, History::is_round_committed).await;
    }
    if !stage.history(History::has_committed_after_fault) {
        let delay = stage.history(History::commit_delay).unwrap_or_default();
        let timeout = stage.plan.stuck_after.max(2 * delay);
        // Some applications commit only after a number of records.
        let commit =
            async { Ok(stage.until_history(timeout, History::has_committed_after_fault).await) };
        stage.write_probes().await?;
        if stage.feeding(Pace::Steady, commit).await? {
            // The last write can have been the first to its partition.
            stage.until_history(timeout, History::has_committed_after_fault).await;
        }
        settle(stage).await?;
    }
    stage.record(Event::CommitAwaited);
    // Results that it repeats precede its commit.
    stage.refresh().await
}

/// After the restart that follows a finding, a late result could not be told from a recovered one.
async fn await_late_results(stage: &Stage<'_>) -> Result<()> {
    if !matches!(stage.history(History::progress), RoundProgress::Missing { .. }) {
        return Ok(());
    }
    if stage.subject.recorder.judge().only_repeats_losses() && skip_if_repeated(stage).await? {
        return Ok(());
    }
    stage.record(Event::WaitEnded);
    let timeout = stage.plan.wait.saturating_mul(2);
    stage.watch_progress(|history, quiet| history.is_caught_up() || quiet >= timeout).await;
    stage.refresh().await
}

/// Once a loss has failed the run, this gives the missing results only a short time, and returns
/// true if they are missing for the same cause.
async fn skip_repeated_wait(stage: &Stage<'_>) -> Result<bool> {
    if !stage.subject.recorder.judge().can_repeat_loss() {
        return Ok(false);
    }
    let wait = stage.plan.wait;
    let short_wait = stage.history(History::usual_latency).max(wait / SHORT_WAIT_DIVISOR);
    stage
        .watch_progress(|history, quiet| {
            history.is_caught_up()
                || quiet >= wait
                || (quiet >= short_wait && history.works_despite_loss())
        })
        .await;
    skip_if_repeated(stage).await
}

/// Gathers all the evidence that a cause can depend on, and then lets the judge decide.
async fn skip_if_repeated(stage: &Stage<'_>) -> Result<bool> {
    if !stage.history(History::works_despite_loss) || !stage.open_transactions().await?.is_empty()
    {
        return Ok(false);
    }
    rounds::search_other_topics(stage).await;
    stage.refresh().await?;
    let is_repeated = stage.subject.recorder.judge().only_repeats_losses();
    if is_repeated {
        stage.record(Event::WaitSkipped);
    }
    Ok(is_repeated)
}

/// Without commits, only a later result shows that it has left some records behind.
fn needs_probes(history: &History) -> bool {
    !history.has_offsets()
        && history.progress() == RoundProgress::Behind
        && history.has_fetched_everything()
}
