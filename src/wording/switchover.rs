//! What `heliograph standby switchover` and the console say about a planned move.

use std::time::Duration;

use humantime::format_duration;
use mirror::problem::Clusters;
use operations::stop::activity::Activity;

use crate::line::Line;

/// What the operator must do once the switchover has begun. It has no full stop, so that each
/// caller can add how to cancel.
pub const STOP_APPLICATIONS: &str = "Stop the applications that use Kafka now";
/// The exception for a standby that forwards writes.
pub const FORWARDING: &str = "Applications that use the standby can keep running: \
    it forwards their writes to Kafka until it takes over.";
/// Where things stand after a switchover that was cancelled, or gave up.
pub const ABANDONED: &str = "Kafka is still in charge, so your applications can run there.";
/// Why a switchover is refused during a failback.
pub const FINISH_FAILBACK: &str = "Finish the failback first.";

/// What a switchover will do.
pub fn plan(timeout: Duration) -> String {
    format!(
        "The switchover waits up to {} for you to stop the applications that use Kafka. The \
         standby takes over once it has copied everything from Kafka.",
        format_duration(timeout)
    )
}

/// A heading, and a line for each thing that delays the switchover.
pub fn waiting_for(active: &[Activity]) -> Vec<Line> {
    let items = active.iter().map(crate::drain::activity);
    let items = items.map(|activity| Line::Item(activity.text(Clusters::STANDBY)));
    [Line::Plain("Waiting for:".to_owned())].into_iter().chain(items).collect()
}
