//! `--stop` in its four modes: how long each waits, and what it shows.

use std::time::Duration;

use anyhow::Result;
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::request::TopicRequest;
use client::mirrors::stop;
use client::mirrors::stop::drain::DrainProgress;

use super::plan::StopMode;
use super::printout::Printout;
use super::wait;
use crate::layout::{fit, paragraph, table};
use crate::terminal_width;

/// How long to wait without `--wait`.
const PATIENCE: Duration = Duration::from_secs(30);

/// Stops the topics, or previews that.
pub(super) async fn run(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    mode: StopMode,
) -> Result<Printout> {
    let patience = if mode == StopMode::Briefly { PATIENCE } else { Duration::MAX };
    let options = wait::with_progress("stopped", patience);
    let mut stopped = match mode {
        StopMode::DryRun => Box::pin(stop::preview(admin, request)).await?,
        StopMode::Briefly | StopMode::UntilStopped => stop::run(admin, request, options).await?,
        StopMode::Drain { quiet_period, timeout } => {
            let draining = wait::interruptible(timeout.unwrap_or(Duration::MAX), show_drain);
            stop::after_drain(admin, request, quiet_period, draining, options).await?
        }
    };
    let mut json = stopped.report.as_ref().map(|report| report.json()).unwrap_or_default();
    if let Some(readiness) = &stopped.readiness {
        json["check"] = serde_json::to_value(readiness)?;
    }
    let below = match mode {
        StopMode::UntilStopped | StopMode::Drain { .. } => {
            let (lines, details) = stopped.summary();
            table(lines, &[0], terminal_width()) + &fit(&details, terminal_width())
        }
        StopMode::DryRun => fit(&stopped.forecast(), terminal_width()),
        StopMode::Briefly => {
            stopped.outcome.notes.extend(stopped.report.iter().flat_map(|it| it.details()));
            String::new()
        }
    };
    let printout = Printout::new(request.mirror, stopped.outcome);
    Ok(Printout { json, output: format!("{}{below}", printout.output), ..printout })
}

fn show_drain(progress: DrainProgress) {
    match progress {
        DrainProgress::Began => {
            eprintln!(
                "Draining. Stop the source's producers and consumers, or cancel with Ctrl-C."
            );
        }
        DrainProgress::Forwards => {
            eprintln!("The mirror forwards writes, so clients of this cluster can keep running.");
        }
        DrainProgress::WaitingFor(active) => {
            let lines =
                active.iter().map(|line| paragraph(&format!("- {line}"), terminal_width()));
            eprint!("Waiting for:\n{}", lines.collect::<String>());
        }
    }
}
