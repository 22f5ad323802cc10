//! The results as JUnit XML, which CI systems show as tests.

use super::{details, escaped, limits, notes};
use crate::judge::exits::{self, OwnExit};
use crate::judge::outcome::{ScenarioOutcome, ScenarioResult, ScenarioStatus};

/// One test case for each scenario, and one with an error if the run could not check everything.
pub(super) fn suite(outcome: &ScenarioOutcome) -> String {
    let failures = outcome.count(ScenarioStatus::Failed);
    let skipped =
        outcome.count(ScenarioStatus::NotExercised) + outcome.count(ScenarioStatus::NotChecked);
    let error = |gap| case("verdict", 0.0, &format!("<error message=\"{}\"/>", escaped(gap)));
    let errors = usize::from(outcome.gap.is_some());
    let tests = outcome.scenarios.len() + errors;
    let cases = outcome.scenarios.iter().map(|result| scenario(result, &outcome.exits));
    let cases = cases.chain(outcome.gap.as_deref().map(error));
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"heliograph chaos test\" \
         tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\">\n\
         {}  {}\n</testsuite>\n",
        cases.collect::<String>(),
        output(&[exits::overview(&outcome.exits), notes(outcome), limits(outcome)].concat()),
    )
}

fn scenario(result: &ScenarioResult, exits: &[OwnExit]) -> String {
    let (status, summary) = result.summary();
    let mut lines: Vec<_> =
        result.failures.iter().flat_map(|failure| details(result, failure)).collect();
    let content = match status {
        ScenarioStatus::Passed | ScenarioStatus::Accepted => String::new(),
        ScenarioStatus::NotExercised | ScenarioStatus::NotChecked => {
            format!("<skipped message=\"{}\"/>", escaped(&summary))
        }
        ScenarioStatus::Failed => {
            lines.push(format!("Repeat: {}", result.scenario.repeat));
            let text = escaped(&std::mem::take(&mut lines).join("\n"));
            format!("<failure message=\"{}\">{text}</failure>", escaped(&summary))
        }
    };
    let is_own = |exit: &&OwnExit| (result.began_ms..=result.ended_ms).contains(&exit.time_ms);
    lines.extend(exits.iter().filter(is_own).flat_map(OwnExit::describe));
    lines.extend(result.warnings.iter().map(|warning| format!("Warning: {warning}")));
    case(&escaped(&result.scenario.name), result.seconds(), &(content + &output(&lines)))
}

fn output(lines: &[String]) -> String {
    match lines {
        [] => String::new(),
        _ => format!("<system-out>{}</system-out>", escaped(&lines.join("\n"))),
    }
}

fn case(name: &str, seconds: f64, content: &str) -> String {
    format!(
        "  <testcase classname=\"chaos\" name=\"{name}\" time=\"{seconds}\">{content}</testcase>\n"
    )
}
