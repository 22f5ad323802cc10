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

/// Time limit for a description that is needed only for a note. It outlasts the time that a
/// broker waits for a silent one.
const NOTE_PATIENCE: Duration = Duration::from_secs(5);

const LIVE_SOURCE: &str = "Warning: the source is alive. It keeps the clients that are connected \
    to it, and takes their writes, which are not copied. Restart those clients, or shut it down.";

const UNCHECKED: &str = "Warning: the bootstrap port could not be checked. Run --describe.";

const WITHOUT_FAILBACK: &str = "Restart the clients that have used this cluster, unless the \
    source has mirrored the topics back: it does not know their sequences and leader epochs.";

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
        format!("Mirror {mirror}: the bootstrap port ({servers}) {state}")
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
    let all = describe_briefly(admin, request.mirror).await;
    notes.extend(port_warnings(&all));
    notes.extend(all.ports.is_empty().then(|| UNCHECKED.to_owned()));
    let running = all.rows.iter().filter(|row| !row.has_left_source()).map(|row| &*row.topic);
    let stopped = BTreeSet::from_iter(description.rows.iter().map(|row| &*row.topic));
    let left = Vec::from_iter(&BTreeSet::from_iter(running) - &stopped);
    notes.extend((!left.is_empty()).then(|| {
        format!("Warning: redirected clients cannot write to running topics: {}", some_of(&left))
    }));
    notes
}

/// Notes for a start or its preview, unless the port has led to the source all along. `started`
/// has its topics.
pub async fn start_notes(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    started: &[&str],
    is_preview: bool,
) -> Vec<String> {
    let all = describe_briefly(admin, request.mirror).await;
    let Some(port) = all.ports.get(request.mirror) else {
        let notes = [UNCHECKED, WITHOUT_FAILBACK].into_iter().filter(|_| request.redirect_clients);
        return notes.map(str::to_owned).collect();
    };
    let direction = match (port.leads_to == BootstrapTarget::Here, request.redirect_clients) {
        (_, true) if is_preview => "The bootstrap port would lead clients to the source.",
        (true, redirects) => return vec![unturned("this cluster", "--start", redirects)],
        (false, true) => "The bootstrap port leads clients to the source.",
        (false, false) => return Vec::new(),
    };
    let mut notes = vec![direction.to_owned(), WITHOUT_FAILBACK.to_owned()];
    notes.extend(port_warnings(&all));
    let stopped = all.rows.iter().filter(|row| row.has_left_source()).map(|row| &*row.topic);
    let started = BTreeSet::from_iter(started.iter().copied());
    let left = Vec::from_iter(&BTreeSet::from_iter(stopped) - &started);
    notes.extend((!left.is_empty()).then(|| {
        format!("Warning: clients can write to these topics in both clusters: {}", some_of(&left))
    }));
    notes
}

fn port_warnings(description: &Description) -> impl Iterator<Item = String> {
    let problems = description.ports.values().flat_map(|port| &port.problems);
    problems.map(|problem| format!("Warning: the bootstrap port is unusable on {problem}"))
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
        tokio::time::timeout(NOTE_PATIENCE, Box::pin(admin.describe_with_ports(Some(mirror))));
    described.await.ok().and_then(Result::ok).unwrap_or_default()
}
