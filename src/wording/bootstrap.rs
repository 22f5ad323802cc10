//! Says where a mirror's bootstrap port leads, and which clients a stop or a start leaves behind.

use client::mirrors::bootstrap::PortNote;
use client::mirrors::description::{BootstrapPort, Description};
use mirror::bootstrap::BootstrapTarget;

use crate::line::Line;
use crate::text::some_of;

const LIVE_SOURCE: &str = "the source is alive. Clients that are connected to the source \
                           stay there, and their writes are not copied to this cluster. Restart \
                           those clients, or shut the source down.";

const UNCHECKED: &str = "the mirror's bootstrap port could not be checked. Run \
    --describe to see to which cluster that port sends clients.";

const WITHOUT_FAILBACK: &str = "Restart the clients that have used this cluster (the mirror's \
    destination), unless the source has mirrored these topics from this cluster. The source does \
    not know those clients' sequence numbers and leader epochs.";

/// A line for each port.
pub fn lines(description: &Description) -> Vec<String> {
    let line = |(mirror, port): (&String, &BootstrapPort)| {
        let state = match port.leads_to {
            BootstrapTarget::Source => "leads to the source",
            BootstrapTarget::Destination => "leads to this cluster",
            BootstrapTarget::Nowhere => "refuses connections during a drain",
        };
        let servers = if port.servers.is_empty() { "open on no broker" } else { &port.servers };
        format!("Mirror {mirror}: the bootstrap port ({servers}) {state}")
    };
    description.ports().map(line).collect()
}

/// The sentence for one note on the port.
pub fn note(note: &PortNote) -> String {
    if is_warning(note) { Line::Warning(text(note)).to_string() } else { text(note) }
}

pub(crate) fn is_warning(note: &PortNote) -> bool {
    matches!(
        note,
        PortNote::SourceKeepsClients
            | PortNote::Unchecked
            | PortNote::Unusable(_)
            | PortNote::ReadOnlyTopics(_)
            | PortNote::WritableInBothClusters(_)
    )
}

pub(crate) fn text(note: &PortNote) -> String {
    match note {
        PortNote::LeadsToDestination => "Clients that connect to the mirror's bootstrap port are \
            sent to this cluster."
            .into(),
        PortNote::WouldLeadToDestination => "Without --dry-run, clients that connect to the \
            mirror's bootstrap port would be sent to this cluster."
            .into(),
        PortNote::LeadsToSource => {
            "Clients that connect to the mirror's bootstrap port are sent to the source.".into()
        }
        PortNote::WouldLeadToSource => {
            "Without --dry-run, clients that connect to the mirror's bootstrap port would be \
             sent to the source."
                .into()
        }
        PortNote::StillLeadsToSource { redirect_requested } => {
            not_redirected("the source", "--stop", *redirect_requested)
        }
        PortNote::StillLeadsToDestination { redirect_requested } => {
            not_redirected("this cluster", "--start", *redirect_requested)
        }
        PortNote::SourceKeepsClients => LIVE_SOURCE.into(),
        PortNote::ClientsNeedRestart => WITHOUT_FAILBACK.into(),
        PortNote::Unchecked => UNCHECKED.into(),
        PortNote::Unusable(problem) => {
            format!("the bootstrap port is unusable on {problem}")
        }
        PortNote::ReadOnlyTopics(topics) => format!(
            "redirected clients cannot write to topics that are still mirrored: {}",
            some_of(topics)
        ),
        PortNote::WritableInBothClusters(topics) => {
            format!("clients can write to these topics in both clusters: {}", some_of(topics))
        }
    }
}

fn not_redirected(target: &str, action: &str, was_requested: bool) -> String {
    let remedy = match was_requested {
        true => "Clients are redirected only if the command succeeds for every topic.".to_owned(),
        false => {
            format!("To redirect clients, run {action} with --redirect-clients.")
        }
    };
    format!(
        "Clients that connect to the mirror's bootstrap port are still sent to {target}. \
         {remedy}"
    )
}
