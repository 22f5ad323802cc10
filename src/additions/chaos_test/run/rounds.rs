//! Runs one scenario: causes it, waits for the application, and gathers the evidence.

use std::time::Duration;

use anyhow::{Context, Result};
use tools::progress::with_spinner;

use super::{other_services, recovery, settling, verification};
use crate::application::Application;
use crate::history::event::Event;
use crate::history::{History, retries};
use crate::progress::RoundProgress;
use crate::report::spinner_label;
use crate::scenarios::Choice;
use crate::sinks;
use crate::stage::Stage;

/// How long a topic outside the plan is searched for ids.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The application can react to a fault before the test has recorded that.
const REACTION_MS: f64 = 200.0;

const POSTPONED: &str = "After a long outage, some records were still in a topic for retries. To \
                         see whether they get their results, raise --wait and --outage.";

/// `left` is about how long the whole test will still take.
pub async fn run(stage: &Stage<'_>, choice: Choice<'_>, left: Duration) -> Result<()> {
    let round = async {
        if begin(stage, choice).await? {
            if let Some(miss) = Box::pin(choice.cause(stage)).await? {
                stage.record(Event::Missed(miss.to_string()));
            }
            Box::pin(conclude(stage)).await?;
            if stage.application(Application::restore_instances)? {
                stage.needs_restart.set(true);
            }
        }
        anyhow::Ok(())
    };
    let label = spinner_label(stage.subject.recorder.judge().outcome(), choice.planned, left);
    let outcome = with_spinner(&label, round).await;
    outcome.with_context(|| format!("in the scenario {}", choice.planned.name))?;
    stage.record(Event::ScenarioEnded);
    Ok(())
}

/// Returns whether the scenario can run.
pub async fn begin(stage: &Stage<'_>, choice: Choice<'_>) -> Result<bool> {
    let obstacle = choice.unmet_need(stage);
    if obstacle.is_none() && stage.needs_restart.take() {
        Box::pin(recovery::restart(stage)).await?;
    }
    stage.record(Event::ScenarioBegan(choice.planned.name.clone()));
    let blocked =
        stage.history(|history| history.is_blocked).then_some("it still fails after a restart");
    match obstacle.or(blocked) {
        Some(reason) => stage.record(Event::Missed(reason.to_owned())),
        None => stage.begin_round(),
    }
    Ok(obstacle.or(blocked).is_none())
}

/// Checks that the application works again, and has the round judged.
pub async fn conclude(stage: &Stage<'_>) -> Result<()> {
    let is_cut_short = stage.history(|history| history.round.is_cut_short);
    if !is_cut_short {
        // Some clients rejoin as new members after a fault, and would wait for their old ones.
        stage.has_dead_members.set(true);
        Box::pin(settling::after_fault(stage)).await?;
    }
    let is_hidden = stage.history(|history| history.round.open_transaction.is_some());
    if !is_hidden && !is_cut_short && stage.history(History::progress) != RoundProgress::Behind {
        verification::run(stage).await?;
    }
    let bugs = || stage.subject.recorder.judge().bugs();
    if !bugs().is_empty() {
        other_services::check_servers(stage.subject).await?;
        search_other_topics(stage).await;
        excuse_postponed(stage);
    }
    let bugs = bugs();
    for record in bugs.iter().filter_map(|finding| finding.records.first().copied()) {
        // The errors before a suspect are about bad records that it has survived.
        let (subject, fault_ms) = stage.history(|history| match history.suspects().first() {
            Some(odd) => (odd.number, history.inputs[odd.number].offered_ms),
            None => (
                record,
                history
                    .restart_after_odd_records_ms()
                    .unwrap_or(history.first_fault_ms() - REACTION_MS),
            ),
        });
        let id = stage.subject.ids.of(subject);
        let lines = stage.application(|application| application.logs.about(&id, fault_ms));
        stage.record(Event::Printed { record, lines });
    }
    let is_rejecting = stage.history(|history| {
        !history.round.odd_records.is_empty() && history.rejects_valid_records()
    });
    stage.needs_restart.set(is_hidden || is_rejecting || !bugs.is_empty());
    stage.record(Event::RoundEnded);
    Ok(())
}

/// The user has not asked for so long an outage, so `--wait` need not allow for its late retries.
fn excuse_postponed(stage: &Stage<'_>) {
    let records = stage.history(retries::postponed);
    if !records.is_empty() {
        stage.record(Event::Excused(records));
        stage.record(Event::BlindSpot(POSTPONED.to_owned()));
    }
}

/// A record may have gone through a topic for retries, or have ended in one for dead letters.
pub async fn search_other_topics(stage: &Stage<'_>) {
    for topic in stage.history(|history| history.habits.written_topics.clone()) {
        let mut found = Vec::new();
        let add = |record, place| found.push((record, place));
        // What cannot be read is merely no evidence.
        sinks::topic::read_all(stage, &topic, SEARCH_TIMEOUT, add).await.ok();
        let (records, places) = found.into_iter().unzip();
        stage.record(Event::Sighted { topic, records, places });
    }
}
