//! What `heliograph standby switchover` and the console say about a planned move.
//! [`Clusters::fill`] completes the constants that name a cluster.

use std::time::Duration;

use humantime::format_duration;
use mirror::problem::Clusters;
use operations::stop::activity::Activity;
use wording::line::Line;

/// What the operator must do once the switchover has begun. It has no full stop, so that each
/// caller can add how to cancel.
pub const STOP_APPLICATIONS: &str = "Stop the applications that use {source} now";
/// The exception for a standby that forwards writes.
pub const FORWARDING: &str = "Applications that use {destination} can keep running: \
    it forwards their writes to {source} until it takes over.";
/// Where things stand after a switchover that was cancelled, or gave up.
pub const ABANDONED: &str = "{Source} is still in charge, so your applications can run there.";
/// Why a switchover is refused during a failback.
pub const FINISH_FAILBACK: &str = "Finish the failback first.";

/// Describes what a switchover will do.
pub fn plan(timeout: Duration, clusters: Clusters) -> String {
    let steps = clusters.fill(
        "stop the applications that use {source}. {Destination} takes over once it has copied \
         everything from {source}.",
    );
    format!("The switchover waits up to {} for you to {steps}", format_duration(timeout))
}

/// A heading, and a line for each thing that delays the switchover.
pub fn waiting_for(active: &[Activity], clusters: Clusters) -> Vec<Line> {
    let items = active.iter().map(wording::drain::activity);
    let items = items.map(|activity| Line::Item(activity.text(clusters)));
    [Line::Plain("Waiting for:".to_owned())].into_iter().chain(items).collect()
}
