//! Finds the bugs that need no fault. The usual numbers of results are not known yet, so a finding
//! needs other evidence that it is not what the application is meant to do.

mod duplicates;
mod exits;

use super::foreign;
use super::outcome::{ScenarioResult, Violation};
use crate::history::History;
use crate::plan::PlannedScenario;

pub use duplicates::hints;
pub use exits::is_handled;

/// The name under which the reports show this round among the scenarios.
pub const NAME: &str = "no-faults";

/// An application that keeps exiting also repeats results, so its exits explain more.
pub fn violation(history: &History) -> Option<Violation> {
    let violation = exits::stuck_at_sample(history).or_else(|| duplicates::find(history));
    violation.filter(|violation| foreign::doubt(history, &violation.finding).is_none())
}

/// The round as a failed scenario. `None` if it has shown no bug.
pub(super) fn failure(history: &History) -> Option<ScenarioResult> {
    let violation = violation(history)?;
    // Every run begins with this round.
    let shortest = history.plan.scenarios.first().map(|scenario| scenario.repeat.clone());
    let repeat = shortest.unwrap_or_else(|| "the same command".to_owned());
    let scenario = PlannedScenario { name: NAME.to_owned(), repeat, ..PlannedScenario::default() };
    let mut result = ScenarioResult::new(&scenario, history.inputs.first()?.offered_ms);
    result.records = history.inputs.len();
    result.failures.push(violation);
    Some(result)
}
