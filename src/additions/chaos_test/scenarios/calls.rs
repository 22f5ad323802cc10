//! The scenarios in which a dependency fails.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use chaos_api::Command;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Miss, await_work, group, kills, request_timeout};
use crate::application::Application;
use crate::dependencies::Dependency;
use crate::dependencies::gate::{Fate, GateSide, Trap};
use crate::history::event::FaultKind;
use crate::history::{History, now_ms};
use crate::stage::Stage;

/// How much longer than the work usually takes a call without an id is held, to see whether the
/// work waits for it.
const TRIAL_MARGIN: Duration = Duration::from_secs(1);

/// How long a scenario waits for a call that need not come.
const OPTIONAL_CALL: Duration = Duration::from_millis(1500);

/// How long a dependency is down before a second fault comes on top.
const HEAD_START: Duration = Duration::from_secs(1);

const UNDISTURBED: Miss = Miss::WrongMoment("the fault has not held up its work: raise --outage");

/// Holds one call, and returns whether any has come.
async fn catch(
    stage: &Stage<'_>,
    Dependency { gate, .. }: &Dependency,
    trap: Trap,
    timeout: Duration,
) -> bool {
    gate.set_trap(trap);
    let is_caught = stage.until(timeout, || gate.is_holding()).await;
    if !is_caught {
        gate.reopen(Fate::Pass);
    }
    is_caught
}

/// Holds a call with an id if one comes soon, and returns whether it has. A reader of a database's
/// changes makes hardly any calls, but still depends on it.
async fn catch_id(stage: &Stage<'_>, dependency: &Dependency) -> bool {
    let Some(kind) = dependency.gate.kinds().into_iter().find(|kind| kind.is_work) else {
        return false;
    };
    let timeout = OPTIONAL_CALL + stage.history(History::usual_latency);
    catch(stage, dependency, Trap { side: GateSide::Request, kind }, timeout).await
}

/// Whether the application must make the call that a scenario waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallExpectation {
    /// The first kind of call, which it makes for each record.
    Due,
    /// Any other kind, which may be a health check, or come only now and then.
    Optional,
}

/// Holds one call. The scenario has missed unless that call is part of the work.
async fn catch_work(
    stage: &Stage<'_>,
    dependency: &Dependency,
    trap: Trap,
    expectation: CallExpectation,
) -> Result<()> {
    let is_due = expectation == CallExpectation::Due;
    let latency = stage.history(History::usual_latency);
    let is_work = trap.kind.is_work;
    let timeout = if is_due { request_timeout(stage) } else { OPTIONAL_CALL };
    if !catch(stage, dependency, trap, timeout + latency).await {
        let reason = "it has not made the call that the test was waiting for";
        ensure!(is_due && is_work, Miss::NoMoment(reason));
        // Some drivers switch to a binary form, so the next attempt must not wait for an id.
        dependency.gate.forget_ids();
        bail!(Miss::WrongMoment(reason));
    }
    if !is_work {
        let held_ms = now_ms();
        let is_held_up = stage.until(latency + TRIAL_MARGIN, || has_held_up(stage, held_ms)).await;
        ensure!(is_held_up, Miss::WrongMoment("its work has not waited for the call"));
    }
    Ok(())
}

fn has_held_up(stage: &Stage<'_>, began_ms: f64) -> bool {
    stage.history(|history| history.is_held_up(began_ms, now_ms()))
}

/// Gives one call of each kind this fate, and lets the application recover between them.
pub async fn fail(
    stage: &Stage<'_>,
    dependency: &Dependency,
    side: GateSide,
    fate: Fate,
) -> Result<()> {
    let mut has_failed = false;
    for (index, kind) in dependency.gate.kinds().into_iter().enumerate() {
        if std::mem::take(&mut has_failed) && !await_work(stage).await {
            break;
        }
        let route = kind.route.clone().filter(|_| kind.is_work);
        let expectation =
            if index == 0 { CallExpectation::Due } else { CallExpectation::Optional };
        let caught = catch_work(stage, dependency, Trap { side, kind }, expectation).await;
        has_failed = caught.is_ok();
        dependency.gate.reopen(if has_failed { fate } else { Fate::Pass });
        if index == 0 {
            caught?;
        } else if let Some(route) = route.filter(|_| !has_failed) {
            stage.warn(format!("A fault has missed the call {route}, which came too rarely."));
        }
    }
    Ok(())
}

/// Takes the dependency down in the middle of a call, for `--outage`. Meanwhile `overlap` runs,
/// which gets the time at which the dependency will be back.
async fn while_down(
    stage: &Stage<'_>,
    dependency: &Dependency,
    overlap: impl AsyncFnOnce(Instant) -> Result<()>,
) -> Result<()> {
    let has_id = catch_id(stage, dependency).await;
    dependency.take_down(&stage.subject.recorder, |text| stage.shell(text)).await?;
    let began_ms = now_ms();
    let end = Instant::now() + stage.plan.outage;
    let outage = async {
        sleep_until(end).await;
        let has_hit = has_id || has_held_up(stage, began_ms);
        dependency.restore(&stage.subject.recorder).await.map(|()| has_hit)
    };
    let overlap = async {
        sleep(HEAD_START.min(stage.plan.outage / 2)).await;
        overlap(end).await
    };
    let (has_hit, overlapped) = tokio::join!(outage, Box::pin(overlap));
    ensure!(has_hit?, UNDISTURBED);
    overlapped
}

pub async fn go_down(stage: &Stage<'_>, dependency: &Dependency) -> Result<()> {
    while_down(stage, dependency, async |_| Ok(())).await
}

pub async fn go_down_and_rebalance(stage: &Stage<'_>, dependency: &Dependency) -> Result<()> {
    let group = group(stage)?;
    let rebalance = async |end: Instant| {
        let began_ms = now_ms();
        let note = async {
            let has_begun = |history: &History| history.rebalanced_ms >= began_ms;
            let has_begun = stage.until_history(end - Instant::now(), has_begun).await;
            ensure!(has_begun, Miss::WrongMoment("its partitions could not be taken away"));
            stage.note_fault(FaultKind::Group, "A rebalance began to take its partitions away.");
            Ok(())
        };
        // It fails if the application exits instead, which takes the partitions away too.
        let timeout_ms = (stage.plan.outage + stage.plan.wait).as_millis().try_into().ok();
        tokio::join!(stage.execute(Command::Rebalance { group, timeout_ms }), note).1
    };
    while_down(stage, dependency, rebalance).await
}

pub async fn go_down_and_stop(stage: &Stage<'_>, dependency: &Dependency) -> Result<()> {
    let stop = async |end: Instant| {
        // One that exits after a failed call must be running again.
        let is_running = || stage.application(|application| application.live()) > 0;
        let is_running = stage.until(end - Instant::now(), is_running).await;
        ensure!(is_running, Miss::WrongMoment("it was not running"));
        stage.note_fault(FaultKind::Process, "The application was asked to stop.");
        stage.application(Application::ask_to_stop)?;
        Ok(())
    };
    let outcome = while_down(stage, dependency, stop).await;
    if stage.application(|application| application.is_stopping()) {
        kills::await_stop(stage).await?;
    }
    outcome
}

pub async fn hang(stage: &Stage<'_>, dependency: &Dependency) -> Result<()> {
    let has_id = catch_id(stage, dependency).await;
    let name = &dependency.planned.name;
    let began_ms = now_ms();
    dependency.hang();
    stage.note_fault(FaultKind::Dependency, format!("{name} stopped responding."));
    sleep(stage.plan.outage).await;
    ensure!(has_id || has_held_up(stage, began_ms), UNDISTURBED);
    Ok(())
}

/// A correct application does not get past a record while its call is held.
pub async fn kill_before_call(stage: &Stage<'_>, dependency: &Dependency) -> Result<()> {
    let kind = dependency.gate.kinds().into_iter().next().unwrap_or_default();
    catch_work(stage, dependency, Trap { side: GateSide::Request, kind }, CallExpectation::Due)
        .await?;
    dependency.gate.hold_all();
    let sentence = format!("The test began to hold the calls to {}.", dependency.planned.name);
    stage.note_fault(FaultKind::Dependency, sentence);
    kills::await_early_commit(stage).await;
    stage.application(Application::kill)?;
    let sentence = "The application was killed, and those calls never arrived.";
    stage.note_fault(FaultKind::Process, sentence);
    dependency.gate.reopen(Fate::Reset);
    stage.kill(&[]).await
}
