//! The round without faults. It learns how many results each sample has, and when the application
//! commits.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use client::admin::topics;
use humantime::format_duration;
use tools::progress::with_spinner;

use super::start::{self, failure, keeps_exiting};
use super::{exits, trials, verification};
use crate::history::event::Event;
use crate::history::{History, now_ms};
use crate::judge::first_round;
use crate::plan::TestPlan;
use crate::stage::{RECOVERY_TIMEOUT, Stage};

/// How long the results of the first records must stay unchanged.
const QUIET_AFTER_WARM_UP: Duration = Duration::from_millis(500);

const USUAL_START: Duration = Duration::from_secs(15);

/// The fewest records from which the results are learned, in all and for each sample.
const RECORDS_MIN: usize = 24;
const RECORDS_PER_SAMPLE: usize = 3;

/// How often a round is tried whose results a rebalance or a restart has disturbed.
const ATTEMPTS: usize = 3;

/// Returns how long the application has needed to start.
pub async fn run(stage: &Stage<'_>) -> Result<Duration> {
    let (mut start, mut began_ms) = warm_up(stage).await?;
    if provide_topics(stage).await? {
        stage.kill(&[]).await?;
        stage.undo_all().await?;
        stage.begin_round();
        (start, began_ms) = warm_up(stage).await?;
    }
    with_spinner("waiting for its results and commits", work_undisturbed(stage, began_ms)).await?;
    let members = stage.members.get().0.div_ceil(stage.plan.instances.into());
    stage.record(Event::Members(members));
    conclude(stage, Event::Learned)?;
    for dependency in &stage.subject.dependencies {
        dependency.gate.keep_kinds();
    }
    let obstacle = stage.subject.recorder.judge().outcome().baseline.obstacle.clone();
    match obstacle {
        Some(obstacle) if stage.history(History::has_ids) => bail!(obstacle),
        Some(obstacle) => return Err(failure(stage, &obstacle)),
        None => verification::run(stage).await?,
    }
    if let Some(lines) = stage.history(|history| history.round.verify_failure.clone()) {
        bail!("--verify fails even without faults\n{}", lines.join("\n"));
    }
    let uncalled = stage.subject.dependencies.iter().find(|dependency| dependency.is_uncalled());
    if let Some(name) =
        uncalled.filter(|_| stage.plan.checks_only_setup).map(|uncalled| &uncalled.planned.name)
    {
        bail!(
            "the application has not called {name} while it handled records. If it should have, \
             check that it uses the address {{{name}}}, which --env can pass, and that the \
             samples lead to a call. Otherwise leave {name} out of the options"
        );
    }
    stage.record(Event::Ready);
    Ok(start)
}

/// Records the event with which the round is judged. A bug ends the run, because it would show in
/// every scenario.
fn conclude(stage: &Stage<'_>, ending: Event) -> Result<()> {
    let violation = stage.history(first_round::violation);
    if let Some(violation) = &violation {
        let record = violation.finding.records[0];
        let id = stage.subject.ids.of(record);
        let began_ms = stage.history(|history| history.round.began_ms);
        let lines = stage.application(|application| application.logs.about(&id, began_ms));
        stage.record(Event::Printed { record, lines });
    }
    stage.record(ending);
    if violation.is_some() {
        stage.record(Event::ScenarioEnded);
        bail!("the application fails even without faults");
    }
    Ok(())
}

/// The first records only warm the application up. They also end just after a commit, so that the
/// next ones show how long the interval between commits is.
/// Returns how long its start has taken, and when that was over.
async fn warm_up(stage: &Stage<'_>) -> Result<(Duration, f64)> {
    let began = Instant::now();
    with_spinner("waiting for the application", await_readiness(stage)).await?;
    let start = began.elapsed();
    let ready_ms = now_ms();
    let samples = stage.subject.samples.len();
    let count = samples * RECORDS_PER_SAMPLE.max(6 / samples);
    let work = process(stage, count, History::is_round_committed, QUIET_AFTER_WARM_UP);
    with_spinner("waiting for its first results", work).await.map(|()| (start, ready_ms))
}

/// Says what the test is waiting for, if the start takes unusually long.
async fn await_readiness(stage: &Stage<'_>) -> Result<()> {
    let stuck_after = stage.plan.stuck_after;
    let mut readiness = Box::pin(start::await_readiness(stage));
    if let Ok(outcome) = tokio::time::timeout(USUAL_START, &mut readiness).await {
        return outcome;
    }
    if stuck_after > USUAL_START {
        stage.record(Event::Waiting(format!(
            "The application is not ready for input yet. The test waits up to {} more, as \
             --stuck-after allows.",
            format_duration(stuck_after - USUAL_START)
        )));
    }
    readiness.await
}

/// Creates the topics that it waits for, such as one between two services.
/// Returns whether the application has to
/// be restarted, because most consumers look for a missing topic only every five minutes.
async fn provide_topics(stage: &Stage<'_>) -> Result<bool> {
    let admin = stage.admin.with_timeout(RECOVERY_TIMEOUT);
    let unread = stage.history(start::unread_topics);
    let existing = Box::pin(admin.all_topics()).await?;
    let mut needs_restart = !unread.is_empty() && !stage.history(has_all_sinks);
    for name in unread.iter().filter(|name| topics::find(&existing, name).is_none()) {
        // The application may be creating it too.
        needs_restart |=
            Box::pin(admin.create_topic(topics::new_topic(name, -1, -1, &[]))).await.is_ok();
    }
    Ok(needs_restart)
}

fn has_all_sinks(history: &History) -> bool {
    history.results.iter().all(|results| !results.by_record.is_empty())
}

async fn work_undisturbed(stage: &Stage<'_>, began_ms: f64) -> Result<()> {
    let samples = stage.subject.samples.len();
    let count = samples * RECORDS_PER_SAMPLE.max(RECORDS_MIN.div_ceil(samples));
    let is_committed = History::is_round_committed;
    let has_commit =
        |history: &History| history.round_inputs().any(|record| history.is_committed(record));
    // From now on, it is expected to commit only as much as it has shown.
    let has_committed: fn(&History) -> bool =
        match (stage.history(is_committed), stage.history(has_commit)) {
            (true, _) => is_committed,
            (false, true) => has_commit,
            (false, false) => |_| true,
        };
    for _ in 0..ATTEMPTS {
        let round_ms = now_ms();
        stage.record(Event::Excused(stage.history(|history| (0..history.inputs.len()).collect())));
        stage.begin_round();
        for dependency in &stage.subject.dependencies {
            dependency.gate.forget_kinds();
        }
        let quiet =
            if stage.plan.sinks.is_empty() { QUIET_AFTER_WARM_UP } else { stage.plan.wait };
        process(stage, count, has_committed, quiet).await?;
        if keeps_exiting(stage, began_ms) {
            let sentence = stage.history(|history| exits::on_input(history, stage.plan, began_ms));
            // The trials would push the lines that matter out of the quotation.
            let error = failure(stage, &sentence);
            Box::pin(trials::run(stage)).await?;
            conclude(stage, Event::Abandoned)?;
            return Err(error);
        }
        if stage.history(|history| history.round.refused.is_some()) {
            return Err(failure(stage, "even without faults, it has stopped accepting requests"));
        }
        if stage.history(|history| history.is_calm_since(round_ms)) {
            return Ok(());
        }
        if stage.history(first_round::violation).is_some() {
            break;
        }
    }
    conclude(stage, Event::Abandoned)?;
    let clean = stage.history(|history| exits::clean_exits(history, began_ms));
    let other = "even without faults, the application keeps restarting or rebalancing";
    Err(failure(stage, clean.as_deref().unwrap_or(other)))
}

/// Writes records, and waits for their commits, and until their results have been unchanged for
/// `quiet_min`. Even results that look complete can be followed by more.
async fn process(
    stage: &Stage<'_>,
    count: usize,
    has_committed: fn(&History) -> bool,
    quiet_min: Duration,
) -> Result<()> {
    let plan = stage.plan;
    let began_ms = now_ms();
    stage.write_valid(count).await?;
    await_commit(stage, has_committed, began_ms).await;
    // The user's commands can have consumers too.
    if plan.shell_commands().next().is_some() {
        stage.record(Event::CommandsBegan);
    }
    stage.refresh().await?;
    let is_over = |history: &History, quiet| {
        let learned = history.results.iter().map(|results| history.counts_by_sample(results));
        let learned: Result<Vec<_>, _> = learned.collect();
        // The run would end here, so late results get as much time as after a fault.
        let is_hopeless = learned.is_err() && plan.verify.is_none();
        let needed = match (is_hopeless, plan.checks_only_setup) {
            (true, false) => quiet_min.saturating_mul(3),
            (false, true) => QUIET_AFTER_WARM_UP,
            (true, true) | (false, false) => quiet_min,
        };
        quiet >= needed || keeps_exiting(stage, began_ms)
    };
    stage.watch_progress(is_over).await;
    stage.refresh().await
}

/// Only time tells an application that never commits from one with long pauses between commits.
async fn await_commit(stage: &Stage<'_>, has_committed: fn(&History) -> bool, began_ms: f64) {
    let TestPlan { wait, stuck_after, .. } = *stage.plan;
    let is_decided = |history: &History| has_committed(history) || keeps_exiting(stage, began_ms);
    let timeout = wait.min(stuck_after);
    stage.watch_progress(|history, quiet| is_decided(history) || quiet >= timeout).await;
    let left = stuck_after - timeout;
    if left.is_zero() || stage.history(is_decided) {
        return;
    }
    let steps = stage.history(History::steps);
    let seen =
        if steps == 0 { "shown no result and no commit" } else { "not committed all its input" };
    stage.record(Event::Waiting(format!(
        "The application has {seen}. The test waits up to {} more, as --stuck-after allows.",
        format_duration(left)
    )));
    stage
        .watch_progress(|history, quiet| {
            let limit = if history.steps() == steps { left } else { stuck_after };
            is_decided(history) || quiet >= limit
        })
        .await;
}
