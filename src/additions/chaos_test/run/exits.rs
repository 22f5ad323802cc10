//! Says what helps if the application keeps exiting even without faults.

use std::process::ExitStatus;

use crate::history::History;
use crate::history::event::InstanceChange;
use crate::plan::TestPlan;

/// What to say if it has reached Kafka, and all its exits since a time were successful.
pub fn clean_exits(history: &History, since_ms: f64) -> Option<String> {
    let success = ExitStatus::default().to_string();
    let clean = history
        .changes_since(since_ms)
        .filter(
            |(.., change)| matches!(change, InstanceChange::Exited(status) if *status == success),
        )
        .count();
    if clean == 0 || clean < history.exits_since(since_ms) || history.requests.is_empty() {
        return None;
    }
    let seen = if history.inputs.is_empty() {
        ", although it has had no input yet"
    } else if has_all_results(history) {
        ", although all its input has results"
    } else {
        ""
    };
    Some(format!(
        "the application keeps exiting with status 0{seen}. The test needs one that keeps \
         running. If it ends when it is idle, let it wait for records instead, for example \
         without consumer_timeout_ms"
    ))
}

/// What to say if it keeps exiting while it gets input.
pub fn on_input(history: &History, plan: &TestPlan, since_ms: f64) -> String {
    let sentence = clean_exits(history, since_ms)
        .unwrap_or_else(|| "the application keeps exiting on its input".to_owned());
    if plan.has_samples() || has_all_results(history) {
        return format!("{sentence}. Its log may say why it exits");
    }
    format!(
        "{sentence}. If it cannot read these records, give it samples with {}. In those, {{id}} \
         is a number and {{uuid}} a UUID",
        plan.samples_option()
    )
}

fn has_all_results(history: &History) -> bool {
    let mut records = 0..history.inputs.len();
    records.all(|record| history.results.iter().any(|results| results.count(record) > 0))
}
