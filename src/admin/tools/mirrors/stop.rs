//! `--stop` in its four modes: how long each waits, and what it shows.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use mirror::patterns::is_everything;
use mirror::problem::Problem;
use operations::admin::MirrorAdmin;
use operations::check::{Finding, Severity};
use operations::note::Mode;
use operations::notice::Notice;
use operations::outcome::OperationError;
use operations::request::TopicRequest;
use operations::stop::drain::DrainProgress;
use operations::stop::report::StopSummary;
use operations::stop::{self, Stopped};
use wording::check::{further_warnings, is_lasting_obstacle};
use wording::importance::Verbosity;

use super::arguments::Arguments;
use super::findings;
use super::plan::StopMode;
use super::printout::{Messages, Printout};
use crate::layout::{fit, paragraph, table};
use crate::terminal_width;
use crate::waiting;

/// How long to wait without `--wait`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Stops the topics, or previews that.
pub(super) async fn run(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    mode: StopMode,
    arguments: &Arguments,
) -> Result<Printout> {
    let is_json = arguments.json;
    let verbosity = arguments.verbosity();
    let timeout = if mode == StopMode::Briefly { WAIT_TIMEOUT } else { Duration::MAX };
    let options = waiting::with_verbosity("stopped", timeout, verbosity);
    let mut stopped = match mode {
        StopMode::DryRun => Box::pin(stop::preview(admin, request)).await?,
        StopMode::Briefly | StopMode::UntilStopped => stop::run(admin, request, options).await?,
        StopMode::Drain { quiet_period, timeout } => {
            let on_progress = move |progress| show_drain(progress, verbosity);
            let draining = waiting::interruptible(timeout.unwrap_or(Duration::MAX), on_progress);
            let request = &TopicRequest { deletions: arguments.deletions, ..*request };
            stop::after_drain(admin, request, quiet_period, draining, options).await?
        }
    };
    // The JSON report has an object for each partition, so it is built only if it is printed.
    let report = stopped.report.as_ref().filter(|_| is_json);
    let mut json = report.map(|report| report.json()).unwrap_or_default();
    if let Some(readiness) = &stopped.readiness {
        json["check"] = serde_json::to_value(readiness)?;
    }
    let note_mode = if mode == StopMode::DryRun { Mode::Preview } else { Mode::Real };
    let mut notes = Messages::of(wording::stop::notes(&stopped, note_mode));
    if has_nothing_to_stop(request, &stopped) {
        stopped.outcome.failures.clear();
        notes.add([Notice::SelectionEmpty { mirror: request.mirror.to_owned() }]);
    }
    if mode != StopMode::DryRun {
        Box::pin(add_warnings(admin, &mut stopped, mode, &mut notes)).await;
    }
    if is_json {
        notes.add(stopped.report.iter().flat_map(wording::report::details));
    } else if mode != StopMode::DryRun {
        notes.add(stopped.report.iter().flat_map(wording::report::details_after_overview));
    }
    if let Some(report) = stopped.report.as_ref().filter(|_| mode != StopMode::DryRun)
        && (verbosity == Verbosity::Verbose || report.may_reuse_offsets())
    {
        notes.add(wording::resume::groups(report, verbosity));
    }
    notes.put_details_last();
    // A stop of a pattern that has no topics has nothing else to print.
    if stopped.outcome.change.is_none() {
        notes.show_all();
    }

    // Without --wait, standard output has only what KIP-1279 defines.
    let opening = wording::stop::opening(&stopped, verbosity);
    if mode == StopMode::Briefly && stopped.report.as_ref().is_some_and(has_losses) {
        notes.begin_with(&opening);
    }

    // A dry run is verbose in all else, but a thousand groups would bury its forecast.
    let of_groups = if arguments.verbose { Verbosity::Verbose } else { Verbosity::Normal };
    let mut appendix = String::new();
    let below = match (mode, &stopped.report) {
        (StopMode::DryRun, _) => {
            fit(&wording::stop::forecast(&stopped, of_groups), terminal_width())
        }
        (StopMode::UntilStopped | StopMode::Drain { .. }, Some(report)) if !is_json => {
            // A repeated stop can no longer count what a running source had more.
            if verbosity == Verbosity::Verbose || report.source_has_more() {
                appendix = table(wording::report::table(report), &[0], terminal_width());
            }
            fit(&opening.join("\n"), terminal_width())
        }
        (StopMode::Briefly | StopMode::UntilStopped | StopMode::Drain { .. }, _) => String::new(),
    };
    let printout = Printout::new(request.mirror, stopped.outcome);
    let output = format!("{}{below}", printout.output);
    Ok(Printout { output, notes, appendix, json, ..printout })
}

/// Whether all topics were to be stopped, and the mirror has none. That is no failure, so that the
/// stop can be repeated. Any other pattern without topics is probably misspelt.
fn has_nothing_to_stop(request: &TopicRequest<'_>, stopped: &Stopped) -> bool {
    let patterns = &request.topics.patterns;
    matches!(stopped.outcome.failures.first(), Some(OperationError::NoTopics))
        && !request.redirect_clients
        && !patterns.is_empty()
        && patterns.iter().all(|pattern| is_everything(pattern))
}

fn has_losses(report: &StopSummary) -> bool {
    report.may_reuse_offsets() || report.losses.iter().any(|loss| loss.records().minimum() > 0)
}

/// Adds the warning that the source is alive, and the warnings that only the mirror's check has.
async fn add_warnings(
    admin: &MirrorAdmin,
    stopped: &mut Stopped,
    mode: StopMode,
    notes: &mut Messages,
) {
    let Some(report) = &stopped.report else { return };
    // A drain has seen the clients leave the source.
    let is_drained = matches!(mode, StopMode::Drain { .. });
    if report.source.status.heard_ms >= 0 && stopped.has_running_topics && !is_drained {
        notes.add([Notice::SourceLeftRunning]);
    }
    let rows = &report.description.rows;
    let mut findings = findings::read(admin, rows, notes).await;
    let is_obstacle = |finding: &mut Finding| {
        finding.severity == Severity::Blocker && is_lasting_obstacle(finding)
    };
    stopped.obstacles = findings.extract_if(.., is_obstacle).collect();
    let obstacles = stopped.obstacles.iter().cloned();
    notes.add_warnings(obstacles.map(|finding| Notice::CheckBlocker { finding: finding.into() }));

    // Leaving groups out is harmless while a mirror runs. After a stop, they have no offsets.
    let left_out = findings.iter().filter(|finding| finding.problem == Problem::GroupsLeftOut);
    notes.add_uncoded(left_out.map(|finding| format!("Warning: {finding}")));
    let further = further_warnings(&findings, rows, &[]).into_iter();
    notes.add(further.map(|finding| Notice::CheckWarning { finding: finding.clone().into() }));
}

pub(super) fn show_drain(progress: DrainProgress, verbosity: Verbosity) {
    if verbosity == Verbosity::Normal && !std::io::stderr().is_terminal() {
        return;
    }
    match progress {
        DrainProgress::Began => {
            eprintln!(
                "Draining: waiting for clients to leave the source. Stop its producers and \
                 consumers, or cancel with Ctrl-C."
            );
        }
        DrainProgress::Forwards => {
            eprintln!(
                "Clients of the destination can keep running: the mirror is set to forward their \
                 writes to the source."
            );
        }
        DrainProgress::WaitingFor(active) => {
            let lines = active
                .iter()
                .map(wording::drain::activity)
                .map(|line| paragraph(&format!("- {line}"), terminal_width()));
            eprint!("Waiting for:\n{}", lines.collect::<String>());
        }
    }
}
