//! Runs one scenario: causes it, waits for the application, and gathers the evidence.

use std::time::Duration;

use anyhow::{Context, Result};
use embedded::cluster::Cluster;
use tools::progress::with_spinner;

use super::observation::observing;
use super::{recovery, settling, verification};
use crate::history::History;
use crate::history::event::Event;
use crate::progress::Progress;
use crate::scenarios::failover::{self, Crossing, Rehearsal};
use crate::scenarios::{Miss, Scenario};
use crate::sinks;
use crate::stage::Stage;

/// How long a topic outside the plan is searched for ids.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn run(stage: &Stage<'_>, scenario: &Scenario) -> Result<()> {
    let round = async {
        let obstacle = scenario.unmet_need(stage);
        if begin(stage, scenario.name, obstacle).await? {
            if let Some(miss) = Box::pin(scenario.cause(stage)).await? {
                stage.record(Event::Missed(miss.to_string()));
            }
            Box::pin(conclude(stage)).await?;
        }
        anyhow::Ok(())
    };
    let outcome = with_spinner(scenario.name, round).await;
    outcome.with_context(|| format!("in the scenario {}", scenario.name))?;
    stage.record(Event::ScenarioEnded);
    Ok(())
}

/// Returns whether the scenario can run.
async fn begin(stage: &Stage<'_>, name: &str, obstacle: Option<&str>) -> Result<bool> {
    if obstacle.is_none() && stage.needs_restart.take() {
        Box::pin(recovery::restart(stage)).await?;
    }
    stage.record(Event::ScenarioBegan(name.to_owned()));
    let blocked = stage
        .history(|history| history.is_blocked)
        .then_some("it cannot get past an earlier record");
    match obstacle.or(blocked) {
        Some(reason) => stage.record(Event::Missed(reason.to_owned())),
        None => stage.begin_round(),
    }
    Ok(obstacle.or(blocked).is_none())
}

/// Judges the application once on the standby, and once after it has gone back.
pub async fn rehearse_failover(stage: &Stage<'_>, standby: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let rehearsal = Rehearsal { subject: stage.subject, standby, directory: directory.path() };
    let work = async {
        let can_run = begin(stage, failover::NAME, None).await?;
        if can_run && let Err(error) = Box::pin(rehearsal.work_with_lag(stage)).await {
            stage.record(Event::Missed(error.downcast::<Miss>()?.to_string()));
            return Ok(false);
        }
        Ok(can_run)
    };
    if with_spinner("working with a standby", observing(stage, Box::pin(work))).await? {
        Box::pin(fail_over_and_back(stage, &rehearsal)).await?;
    }
    stage.record(Event::ScenarioEnded);
    Ok(())
}

async fn fail_over_and_back(stage: &Stage<'_>, rehearsal: &Rehearsal<'_>) -> Result<()> {
    with_spinner("failing over", rehearsal.fail_over(stage.cluster)).await?;
    let on_standby = Stage::new(stage.subject, rehearsal.standby);
    let mut crossing = Crossing::to(&on_standby).await?;
    let work = async {
        let sentence = "The application was started on the standby.";
        crossing.start_application(&on_standby, sentence).await?;
        Box::pin(conclude(&on_standby)).await?;
        stage.record(Event::LagCost(stage.history(|history| crossing.cost(history))));
        if on_standby.needs_restart.take() {
            Box::pin(recovery::restart(&on_standby)).await?;
        }
        rehearsal.stop_application(&on_standby).await
    };
    with_spinner("working on the standby", observing(&on_standby, work)).await?;
    with_spinner("failing back", rehearsal.fail_back(stage.cluster)).await?;
    let back = Stage::new(stage.subject, stage.cluster);
    let mut crossing = Crossing::to(&back).await?;
    crossing.ensure_complete()?;
    back.begin_round();
    let work = async {
        let sentence = "After a failback, the application was started on the first cluster.";
        crossing.start_application(&back, sentence).await?;
        Box::pin(conclude(&back)).await
    };
    with_spinner("working after the failback", observing(&back, work)).await
}

/// Checks that the application works again, and has the round judged.
async fn conclude(stage: &Stage<'_>) -> Result<()> {
    // Some clients rejoin as new members after a fault, and would wait for their old ones.
    stage.has_dead_members.set(true);
    Box::pin(settling::after_fault(stage)).await?;
    let is_hidden = stage.history(|history| history.round.open_transaction.is_some());
    if !is_hidden && stage.history(History::progress) != Progress::Behind {
        verification::run(stage).await?;
    }
    let bugs = || {
        let findings = stage.subject.recorder.judge().findings().into_iter();
        Vec::from_iter(findings.filter(|finding| finding.is_bug(stage.plan)))
    };
    if !bugs().is_empty() {
        search_other_topics(stage).await;
    }
    let bugs = bugs();
    for record in bugs.iter().filter_map(|finding| finding.records.first().copied()) {
        let id = stage.subject.ids.of(record);
        let lines = stage.application(|application| application.logs.about(&id));
        stage.record(Event::Printed { record, lines });
    }
    stage.needs_restart.set(is_hidden || !bugs.is_empty());
    stage.record(Event::RoundEnded);
    Ok(())
}

/// A record may have gone through a topic for retries, or have ended in one for dead letters.
async fn search_other_topics(stage: &Stage<'_>) {
    for topic in stage.history(|history| history.habits.written_topics.clone()) {
        let mut records = Vec::new();
        // What cannot be read is merely no evidence.
        let add = |record, _| records.push(record);
        sinks::topic::read_all(stage, &topic, SEARCH_TIMEOUT, add).await.ok();
        stage.record(Event::Sighted { topic, records });
    }
}
