//! `--stop` in its four modes: how long each waits, and what it shows.

use std::time::Duration;

use anyhow::Result;
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::request::TopicRequest;
use operations::stop;
use operations::stop::drain::DrainProgress;
use wording::notes::Mode;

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
    is_json: bool,
) -> Result<Printout> {
    let timeout = if mode == StopMode::Briefly { WAIT_TIMEOUT } else { Duration::MAX };
    let options = waiting::with_progress("stopped", timeout);
    let stopped = match mode {
        StopMode::DryRun => Box::pin(stop::preview(admin, request)).await?,
        StopMode::Briefly | StopMode::UntilStopped => stop::run(admin, request, options).await?,
        StopMode::Drain { quiet_period, timeout } => {
            let draining = waiting::interruptible(timeout.unwrap_or(Duration::MAX), show_drain);
            stop::after_drain(admin, request, quiet_period, draining, options).await?
        }
    };
    // It has an object for each partition, so it is built only if it is printed.
    let report = stopped.report.as_ref().filter(|_| is_json);
    let mut json = report.map(|report| report.json()).unwrap_or_default();
    if let Some(readiness) = &stopped.readiness {
        json["check"] = serde_json::to_value(readiness)?;
    }
    let note_mode = if mode == StopMode::DryRun { Mode::Preview } else { Mode::Real };
    let mut notes = Messages::of(wording::stop::notes(&stopped, note_mode));
    let below = match mode {
        StopMode::UntilStopped | StopMode::Drain { .. } if !is_json => {
            let (lines, details) = wording::stop::summary(&stopped, Clusters::MIRROR);
            table(lines, &[0], terminal_width()) + &fit(&details, terminal_width())
        }
        StopMode::DryRun if !is_json => fit(&wording::stop::forecast(&stopped), terminal_width()),
        // Without a report in the output, the details go among the notes.
        StopMode::Briefly | StopMode::UntilStopped | StopMode::Drain { .. } | StopMode::DryRun => {
            notes.add(stopped.report.iter().flat_map(wording::report::details));
            String::new()
        }
    };
    let printout = Printout::new(request.mirror, stopped.outcome);
    Ok(Printout { json, notes, output: format!("{}{below}", printout.output), ..printout })
}

fn show_drain(progress: DrainProgress) {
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
