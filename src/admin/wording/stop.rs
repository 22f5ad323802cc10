//! Describes the result of a stop, or of its preview.

use mirror::problem::{Clusters, escape};
use operations::note::Mode;
use operations::notice::Notice;
use operations::stop::Stopped;

use crate::check;
use crate::importance::Verbosity;
use crate::line::printed;
use crate::notes;
use crate::report;
use crate::resume;

/// The report's table, and the details to show below it.
pub fn summary(stopped: &Stopped, clusters: Clusters) -> (Vec<[String; 5]>, String) {
    let Some(report) = &stopped.report else { return (Vec::new(), String::new()) };
    let details = [report::details(report), resume::groups(report, Verbosity::Verbose)].concat();
    let lines = printed(&details, clusters).into_iter().map(|line| line + "\n");
    (report::table(report), lines.collect())
}

/// The first lines after a stop: what is writable, what it lacks, and what to do now.
pub fn opening(stopped: &Stopped, verbosity: Verbosity) -> Vec<String> {
    let Some(report) = stopped.report.as_ref().filter(|report| !report.losses.is_empty()) else {
        return Vec::new();
    };
    let advice = if !stopped.outcome.failures.is_empty() {
        "Read the errors below before you move applications to the destination."
    } else if report.may_reuse_offsets() || !stopped.obstacles.is_empty() {
        "Act on the notes below, and then move your applications to the destination."
    } else {
        "You can move your applications to the destination."
    };
    let more = match verbosity {
        Verbosity::Normal => " For the whole report, repeat the stop with --wait --verbose.",
        Verbosity::Verbose => "",
    };
    vec![report::overview(report, Clusters::MIRROR), format!("{advice}{more}")]
}

/// Describes what a stop would do, for a preview.
pub fn forecast(stopped: &Stopped, verbosity: Verbosity) -> String {
    let Some(report) = &stopped.report else { return String::new() };
    let earlier = stopped.earlier.iter().map(|name| format!("Topic {name} is stopped already."));
    let details = [report::details(report), resume::groups(report, verbosity)].concat();
    let details = printed(&details, Clusters::MIRROR);
    let lines = earlier.chain(report::forecast(report)).chain(details);
    lines.map(|line| escape(&line).into_owned() + "\n").collect()
}

/// The notes of the stop, followed by the warnings of its report and of a preview's check.
pub fn notes(stopped: &Stopped, mode: Mode) -> Vec<Notice> {
    let mut all = notes::notices(&stopped.outcome.notes, mode);
    if let Some(report) = &stopped.report {
        // In a preview, the forecast names the losses.
        if mode == Mode::Real {
            all.extend(report::loss_warnings(report));
        }
        all.extend(report::warnings(report));
    }
    if stopped.has_running_topics {
        all.extend(stopped.readiness.iter().flat_map(check::preview_notes));
    }
    if let Some(error) = &stopped.check_error {
        all.push(Notice::CheckFailed { message: error.to_string() });
    }
    all
}
