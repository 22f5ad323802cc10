//! The results as JUnit XML, which CI systems show as tests.

use super::{Report, RoundResult, Status, escaped};

/// One test case for each round, and one with an error if the run could not check everything.
pub(super) fn suite(report: &Report<'_>, gap: Option<&str>) -> String {
    let failures = report.count(Status::Failed);
    let skipped = report.count(Status::NotExercised) + report.count(Status::NotChecked);
    let gap =
        gap.map(|gap| case("verdict", 0.0, &format!("<error message=\"{}\"/>", escaped(gap))));
    let errors = usize::from(gap.is_some());
    let tests = report.rounds.len() + errors;
    let cases = String::from_iter(report.rounds.iter().map(round).chain(gap));
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"heliograph chaos test\" \
         tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\">\n\
         {cases}</testsuite>\n"
    )
}

fn round(round: &RoundResult) -> String {
    let message = escaped(&round.summary());
    let content = match round.status() {
        Status::Passed => String::new(),
        Status::NotExercised | Status::NotChecked => format!("<skipped message=\"{message}\"/>"),
        Status::Failed => {
            let mut lines = Vec::from_iter(round.failures.iter().flat_map(|it| round.details(it)));
            lines.push(format!("Repeat: {}", round.repeat()));
            format!("<failure message=\"{message}\">{}</failure>", escaped(&lines.join("\n")))
        }
    };
    case(&round.scenario.to_string(), round.seconds(), &content)
}

fn case(name: &str, seconds: f64, content: &str) -> String {
    format!(
        "  <testcase classname=\"chaos\" name=\"{name}\" time=\"{seconds}\">{content}</testcase>\n"
    )
}
