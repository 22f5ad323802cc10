//! Tries the quirks of one family in a single round: one after the other while the application
//! runs, and then all together at a start.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{Miss, starts};
use crate::history::History;
use crate::history::event::{Event, FaultKind};
use crate::inputs::requests::InputCaller;
use crate::inputs::topic::InputWriter;
use crate::plan::FindingKind;
use crate::progress::RoundProgress;
use crate::quirks::{self, Change, Family, Quirk};
use crate::stage::{RECOVERY_TIMEOUT, Stage};

/// For so long, each quirk waits for the one before it, so that a standstill names a single one.
/// After that, a slow application gets the others together.
const SINGLE_STEPS_TIME: Duration = Duration::from_secs(4);

const NO_TIME: &str = "no request has a time that could be made older: give --samples a field \
                       such as created_at";

/// A quirk, with the input topics that can have it.
type QuirkInTopics = (&'static Quirk, Vec<String>);

pub async fn try_family(stage: &Stage<'_>, family: Family) -> Result<()> {
    if let Some(caller) = InputCaller::of(stage) {
        return Box::pin(try_in_requests(stage, &caller, family)).await;
    }
    let mut writer = InputWriter::new(stage).await?;
    let steps = possible_steps(stage, &writer, family).await?;
    ensure!(!steps.is_empty(), Miss::NoMoment("its topics do not accept such records"));

    // An application that resumes by time would go back to future records, and so reach old ones.
    let before_start =
        steps.partition_point(|(quirk, _)| !matches!(quirk.change, Change::Ahead(_)));
    if !write_in_turn(stage, &mut writer, &steps, before_start).await? {
        return Ok(());
    }
    if starts::kill_if_idle(stage).await? {
        for step in &steps {
            write(stage, &mut writer, step).await?;
        }
        if family == Family::Transactions {
            writer.write_aborted_samples().await?;
            stage.note_fault(FaultKind::Input, "The input ended with an aborted transaction.");
        }
        starts::start_with_input(stage).await?;
    }
    let later = &steps[before_start..];
    if !later.is_empty() {
        write_in_turn(stage, &mut writer, later, later.len()).await?;
    }
    Ok(())
}

/// Writes the first `count` steps, and returns whether the application has got past them.
async fn write_in_turn(
    stage: &Stage<'_>,
    writer: &mut InputWriter<'_>,
    steps: &[QuirkInTopics],
    count: usize,
) -> Result<bool> {
    let began = Instant::now();
    for index in 0..=count {
        let must_wait = index == count || began.elapsed() < SINGLE_STEPS_TIME;
        if must_wait && !await_round(stage).await {
            note_untried(stage, &steps[index..]);
            skip_accepted_standstill(stage);
            return Ok(false);
        }
        if let Some(step) = steps[..count].get(index) {
            write(stage, writer, step).await?;
            if let Change::Ahead(lead) = step.0.change {
                tokio::time::sleep(lead).await;
            }
        }
    }
    Ok(true)
}

async fn write(
    stage: &Stage<'_>,
    writer: &mut InputWriter<'_>,
    (quirk, topics): &QuirkInTopics,
) -> Result<()> {
    announce(stage, quirk);
    for topic in topics {
        Box::pin(writer.write_changed(quirk.change, topic)).await?;
    }
    Ok(())
}

fn announce(stage: &Stage<'_>, quirk: &Quirk) {
    stage.record(Event::Quirk(quirk.name.to_owned()));
    stage.note_fault(FaultKind::Input, format!("The input got records {}.", quirk.description));
}

/// A request cannot wait for a start, so the restart follows, and finds what they have stored.
async fn try_in_requests(
    stage: &Stage<'_>,
    caller: &InputCaller<'_>,
    family: Family,
) -> Result<()> {
    let own = quirks::ALL.iter().filter(|quirk| quirk.family == family);
    let steps: Vec<_> =
        own.filter_map(|quirk| Some((quirk, caller.sample_for(quirk.change)?))).collect();
    let reason =
        if family == Family::Timestamps { NO_TIME } else { "its requests could break --verify" };
    ensure!(!steps.is_empty(), Miss::NoMoment(reason));
    for (quirk, sample) in steps {
        starts::await_results(stage).await?;
        if stage.history(|history| history.round.refused.is_some()) {
            return Ok(());
        }
        announce(stage, quirk);
        Box::pin(caller.send_changed(quirk.change, sample)).await?;
    }
    starts::kill_if_idle(stage).await.map(drop)
}

/// Waiting for `--stuck-after` would only confirm what the user has accepted, unless a record
/// that the application has passed still needs time for its result.
fn skip_accepted_standstill(stage: &Stage<'_>) {
    let is_accepted = stage.subject.recorder.judge().accepts(FindingKind::Stuck);
    let may_be_late = |history: &History| history.missing().any(|own| history.is_passed(own));
    if is_accepted && !stage.history(may_be_late) {
        stage.record(Event::CutShort);
    }
}

async fn possible_steps(
    stage: &Stage<'_>,
    writer: &InputWriter<'_>,
    family: Family,
) -> Result<Vec<QuirkInTopics>> {
    let names: Vec<_> = stage.plan.input_topics().map(str::to_owned).collect();
    let admin = stage.admin.with_timeout(RECOVERY_TIMEOUT);
    let settings = Box::pin(admin.topic_settings(&names)).await?;

    let mut steps = Vec::new();
    for quirk in quirks::ALL.iter().filter(|quirk| quirk.family == family) {
        let fitting =
            settings.iter().filter(|(topic, own)| writer.can_write(quirk.change, topic, own));
        let topics: Vec<_> = fitting.map(|(topic, _)| topic.clone()).collect();
        if !topics.is_empty() {
            steps.push((quirk, topics));
        }
    }
    Ok(steps)
}

/// Returns whether the application has got past the round's input. A loss does not end the round.
async fn await_round(stage: &Stage<'_>) -> bool {
    let is_past = |history: &History| history.progress() != RoundProgress::Behind;
    let timeout = stage.plan.wait.max(2 * stage.history(History::usual_latency));
    stage.watch_progress(|history, quiet| is_past(history) || quiet >= timeout).await;
    stage.history(is_past)
}

fn note_untried(stage: &Stage<'_>, steps: &[QuirkInTopics]) {
    if steps.is_empty() {
        return;
    }
    let descriptions: Vec<_> = steps.iter().map(|(quirk, _)| quirk.description).collect();
    stage.record(Event::BlindSpot(format!(
        "The application had not got past its input after --wait, so the test has left out the \
         records {}.",
        descriptions.join("; those ")
    )));
}
