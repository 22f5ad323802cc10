//! Says where a mirror's bootstrap port leads, and which clients a stop or a start leaves behind.

use client::mirrors::admin::Description;
use client::mirrors::bootstrap::PortNote;
use client::mirrors::rows::BootstrapPort;
use mirror::bootstrap::BootstrapTarget;

use crate::text::some_of;

const LIVE_SOURCE: &str = "Warning: the source is alive. Clients that are connected to the source \
                           stay there, and their writes are not copied to this cluster. Restart \
                           those clients, or shut the source down.";

const UNCHECKED: &str = "Warning: it is not known to which cluster the mirror's bootstrap port \
    leads clients. Run --describe.";

const WITHOUT_FAILBACK: &str = "Restart the clients that have used this cluster, because the \
    source does not know their sequence numbers and leader epochs. No restart is needed if the \
    source has mirrored the topics back from this cluster.";

/// A line for each port.
pub fn lines(description: &Description) -> Vec<String> {
    let line = |(mirror, port): (&String, &BootstrapPort)| {
        let state = match port.leads_to {
            BootstrapTarget::Source => "leads to the source",
            BootstrapTarget::Here => "leads to this cluster",
            BootstrapTarget::Nowhere => "refuses connections during a drain",
        };
        let servers = if port.servers.is_empty() { "open on no broker" } else { &port.servers };
        format!("Mirror {mirror}: the bootstrap port ({servers}) {state}")
    };
    description.ports.iter().map(line).collect()
}

/// The sentence for one note on the port.
pub fn note(note: &PortNote) -> String {
    match note {
        PortNote::LeadsHere => "The mirror's bootstrap port leads clients to this cluster.".into(),
        PortNote::WouldLeadHere => "The mirror's bootstrap port would lead clients to \
            this cluster."
            .into(),
        PortNote::LeadsToSource => {
            "The mirror's bootstrap port leads clients to the source.".into()
        }
        PortNote::WouldLeadToSource => {
            "The mirror's bootstrap port would lead clients to the source.".into()
        }
        PortNote::StillLeadsToSource { redirect_requested } => {
            not_redirected("the source", "--stop", *redirect_requested)
        }
        PortNote::StillLeadsHere { redirect_requested } => {
            not_redirected("this cluster", "--start", *redirect_requested)
        }
        PortNote::SourceKeepsClients => LIVE_SOURCE.into(),
        PortNote::ClientsNeedRestart => WITHOUT_FAILBACK.into(),
        PortNote::Unchecked => UNCHECKED.into(),
        PortNote::Unusable(problem) => {
            format!("Warning: the bootstrap port is unusable on {problem}")
        }
        PortNote::ReadOnlyTopics(topics) => format!(
            "Warning: redirected clients cannot write to topics that are still mirrored: {}",
            some_of(topics)
        ),
        PortNote::WritableInBothClusters(topics) => format!(
            "Warning: clients can write to these topics in both clusters: {}",
            some_of(topics)
        ),
    }
}

fn not_redirected(target: &str, action: &str, was_requested: bool) -> String {
    let remedy = match was_requested {
        true => "Clients are redirected only if the command succeeds for every topic.".to_owned(),
        false => {
            format!("To lead them to the other cluster, run {action} with --redirect-clients.")
        }
    };
    format!("The bootstrap port still leads clients to {target}. {remedy}")
}
