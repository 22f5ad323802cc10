//! Estimates how long the remaining scenarios will take.

use std::time::Duration;

use crate::judge::outcome::Status;
use crate::scenarios::{self, Choice, ScenarioKind};
use crate::stage::Stage;

/// What a scenario is taken to need, besides any restart, until one has run.
const FIRST_GUESS: Duration = Duration::from_secs(5);

/// Restarts take most of the time, so the scenarios with and without them are averaged apart.
/// `start` is how long the application has needed for its first one.
pub fn time_for(stage: &Stage<'_>, choices: &[Choice<'_>], start: Duration) -> Duration {
    let judge = stage.subject.recorder.judge();
    let restarts = |choice: &Choice<'_>| choice.row.kind != ScenarioKind::Transient;
    let usual = |has_restart: bool| {
        let alike = judge.outcome().scenarios.iter().filter(|result| {
            let mut all = scenarios::planned(stage.plan);
            result.summary().0 == Status::Passed
                && all.any(|choice| {
                    choice.planned.name == result.scenario.name && restarts(&choice) == has_restart
                })
        });
        let guess = FIRST_GUESS + if has_restart { start } else { Duration::ZERO };
        let seconds: Vec<_> =
            alike.map(|result| result.seconds()).chain([guess.as_secs_f64()]).collect();
        Duration::try_from_secs_f64(seconds.iter().sum::<f64>() / seconds.len() as f64)
            .unwrap_or(guess)
    };
    let due = choices.iter().filter(|choice| choice.unmet_need(stage).is_none());
    due.map(|choice| usual(restarts(choice))).sum()
}
