//! What operators are told about a mirror's bootstrap port: where it leads, and which clients a
//! stop or a start leaves behind.

use std::collections::BTreeSet;
use std::time::Duration;

use mirror::bootstrap::BootstrapTarget;

use super::admin::{Description, MirrorAdmin};
use super::problems::some_of;
use super::request::TopicRequest;
use super::rows::BootstrapPort;
use crate::Result;

/// Time limit for a description that is needed only for a note.
const NOTE_PATIENCE: Duration = Duration::from_secs(2);

const LIVE_SOURCE: &str = "Warning: the source is alive. It keeps the clients that are connected \
    to it, and takes their writes, which are not copied. Restart those clients, or shut it down.";

/// A mirror's port with its addresses, if it has one.
pub async fn port(admin: &MirrorAdmin, mirror: &str) -> Result<Option<BootstrapPort>> {
    Ok(admin.describe_with_ports(Some(mirror)).await?.ports.remove(mirror))
}

/// A line for each port.
pub fn lines(description: &Description) -> Vec<String> {
    let line = |(mirror, port): (&String, &BootstrapPort)| {
        let state = match port.leads_to {
            BootstrapTarget::Source => "leads to the source",
            BootstrapTarget::Here => "leads to this cluster",
            BootstrapTarget::Nowhere => "refuses connections during a drain",
        };
        let servers = if port.servers.is_empty() { "open on no broker" } else { &port.servers };
        format!("Mirror {mirror}: the bootstrap port {state}: {servers}")
    };
    description.ports.iter().map(line).collect()
}

/// Notes for a stop, or for its preview. `description` has only the topics of the stop.
pub(super) async fn stop_notes(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    description: &Description,
    is_preview: bool,
    is_source_alive: bool,
) -> Vec<String> {
    let Some(port) = description.ports.get(request.mirror) else { return Vec::new() };
    let direction = match (port.leads_to == BootstrapTarget::Here, request.redirect_clients) {
        (true, _) => "The bootstrap port leads clients to this cluster.",
        (false, true) if is_preview => "The bootstrap port would lead clients to this cluster.",
        (false, redirects) => return vec![unturned("the source", "--stop", redirects)],
    };
    let mut notes = vec![direction.to_owned()];
    notes.extend(is_source_alive.then(|| LIVE_SOURCE.to_owned()));
    let all = describe_briefly(admin, request.mirror).await.rows;
    let running = all.iter().filter(|row| !row.has_left_source()).map(|row| &*row.topic);
    let stopped = BTreeSet::from_iter(description.rows.iter().map(|row| &*row.topic));
    let left = Vec::from_iter(&BTreeSet::from_iter(running) - &stopped);
    notes.extend((!left.is_empty()).then(|| {
        format!("Warning: redirected clients cannot write to running topics: {}", some_of(&left))
    }));
    notes
}

/// A note for a start, unless the port has led to the source all along.
pub async fn start_note(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Option<String> {
    let port = describe_briefly(admin, request.mirror).await.ports.remove(request.mirror)?;
    if port.leads_to == BootstrapTarget::Here {
        return Some(unturned("this cluster", "--start", request.redirect_clients));
    }
    request.redirect_clients.then(|| "The bootstrap port leads clients to the source.".to_owned())
}

fn unturned(target: &str, action: &str, was_requested: bool) -> String {
    let remedy = match was_requested {
        true => "It turns only if the command succeeds for every topic.".to_owned(),
        false => format!("To move them, run {action} with --redirect-clients."),
    };
    format!("The bootstrap port still leads clients to {target}. {remedy}")
}

async fn describe_briefly(admin: &MirrorAdmin, mirror: &str) -> Description {
    let described =
        tokio::time::timeout(NOTE_PATIENCE, Box::pin(admin.describe_all(Some(mirror))));
    described.await.ok().and_then(Result::ok).unwrap_or_default()
}
