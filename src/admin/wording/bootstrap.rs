//! Says where a mirror's bootstrap port leads.

use mirror::bootstrap::BootstrapTarget;
use operations::description::{BootstrapPort, Description};

/// A line for each port.
pub fn lines(description: &Description) -> Vec<String> {
    description.ports().map(|(mirror, port)| line(mirror, port)).collect()
}

fn line(mirror: &str, port: &BootstrapPort) -> String {
    let state = match port.leads_to {
        BootstrapTarget::Source => "leads to the source",
        BootstrapTarget::Destination => "leads to the destination",
        BootstrapTarget::Nowhere => "refuses connections during a drain",
    };
    let servers = if port.servers.is_empty() { "open on no broker" } else { &port.servers };
    format!("Mirror {mirror}: the bootstrap port ({servers}) {state}")
}
