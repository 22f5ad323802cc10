//! Says where a mirror's bootstrap port leads.

use mirror::bootstrap::BootstrapTarget;
use operations::description::{BootstrapPort, Description};

/// A line for each port.
pub fn lines(description: &Description) -> Vec<String> {
    let line = |(mirror, port): (&String, &BootstrapPort)| {
        let state = match port.leads_to {
            BootstrapTarget::Source => "leads to the source",
            BootstrapTarget::Destination => "leads to the destination",
            BootstrapTarget::Nowhere => "refuses connections during a drain",
        };
        let servers = if port.servers.is_empty() { "open on no broker" } else { &port.servers };
        format!("Mirror {mirror}: the bootstrap port ({servers}) {state}")
    };
    description.ports().map(line).collect()
}
