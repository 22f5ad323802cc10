//! Finds out where a mirror's bootstrap port leads, and which clients a stop or a start leaves
//! behind.

use std::collections::BTreeSet;
use std::time::Duration;

use mirror::bootstrap::BootstrapTarget;
use mirror::problem::Problem;

use super::admin::MirrorAdmin;
use super::description::{BootstrapPort, Description};
use super::request::TopicRequest;
use crate::Result;

/// Time limit for a description that is needed only for a note. It outlasts the time that a
/// broker waits for a silent one.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// What an operator should know about the port after a stop or a start, or after a preview.
#[derive(Debug)]
pub enum PortNote {
    LeadsToDestination,
    WouldLeadToDestination,
    LeadsToSource,
    WouldLeadToSource,
    /// A stop has not redirected the clients.
    StillLeadsToSource {
        redirect_requested: bool,
    },
    /// A start has not redirected the clients.
    StillLeadsToDestination {
        redirect_requested: bool,
    },
    /// The source is alive, so the clients that are connected to it stay there.
    SourceKeepsClients,
    /// The source may not know the sequences and leader epochs of the clients that return to it.
    ClientsNeedRestart,
    /// The port could not be described in time.
    Unchecked,
    /// A broker cannot serve the port; the server's message names the broker and the reason.
    Unusable(Problem),
    /// Clients are led here, but these topics are still mirrored.
    ReadOnlyTopics(Vec<String>),
    /// Clients are led to the source, but these topics are still stopped.
    WritableInBothClusters(Vec<String>),
}

/// A mirror's port with its addresses, if it has one.
pub async fn port(admin: &MirrorAdmin, mirror: &str) -> Result<Option<BootstrapPort>> {
    Ok(admin.describe_with_ports(Some(mirror)).await?.port(mirror).cloned())
}

/// Notes for a stop, or for its preview. `description` has only the topics of the stop.
pub(super) async fn stop_notes(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    description: &Description,
    is_preview: bool,
    is_source_alive: bool,
) -> Vec<PortNote> {
    let Some(port) = description.port(request.mirror) else { return Vec::new() };
    let direction = if port.leads_to == BootstrapTarget::Destination {
        PortNote::LeadsToDestination
    } else if request.redirect_clients && is_preview {
        PortNote::WouldLeadToDestination
    } else {
        return vec![PortNote::StillLeadsToSource {
            redirect_requested: request.redirect_clients,
        }];
    };
    let mut notes = vec![direction];
    notes.extend(is_source_alive.then_some(PortNote::SourceKeepsClients));
    let all = describe_briefly(admin, request.mirror).await;
    notes.extend(port_warnings(&all));
    notes.extend(all.port(request.mirror).is_none().then_some(PortNote::Unchecked));
    let running = all.rows.iter().filter(|row| !row.has_left_source()).map(|row| &*row.topic);
    let stopped = BTreeSet::from_iter(description.rows.iter().map(|row| &*row.topic));
    let left = Vec::from_iter(&BTreeSet::from_iter(running) - &stopped);
    if !left.is_empty() {
        notes.push(PortNote::ReadOnlyTopics(left.into_iter().map(str::to_owned).collect()));
    }
    notes
}

/// Notes for a start or its preview, unless the port has led to the source all along. `started`
/// has its topics.
pub async fn start_notes(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    started: &[&str],
    is_preview: bool,
) -> Vec<PortNote> {
    let all = describe_briefly(admin, request.mirror).await;
    let Some(port) = all.port(request.mirror) else {
        if request.redirect_clients {
            return vec![PortNote::Unchecked, PortNote::ClientsNeedRestart];
        }
        return Vec::new();
    };
    let direction = if request.redirect_clients && is_preview {
        PortNote::WouldLeadToSource
    } else if port.leads_to == BootstrapTarget::Destination {
        return vec![PortNote::StillLeadsToDestination {
            redirect_requested: request.redirect_clients,
        }];
    } else if request.redirect_clients {
        PortNote::LeadsToSource
    } else {
        return Vec::new();
    };
    let mut notes = vec![direction, PortNote::ClientsNeedRestart];
    notes.extend(port_warnings(&all));
    let stopped = all.rows.iter().filter(|row| row.has_left_source()).map(|row| &*row.topic);
    let started = BTreeSet::from_iter(started.iter().copied());
    let left = Vec::from_iter(&BTreeSet::from_iter(stopped) - &started);
    if !left.is_empty() {
        notes
            .push(PortNote::WritableInBothClusters(left.into_iter().map(str::to_owned).collect()));
    }
    notes
}

fn port_warnings(description: &Description) -> impl Iterator<Item = PortNote> {
    let problems = description.ports().flat_map(|(_, port)| &port.problems);
    problems.cloned().map(PortNote::Unusable)
}

async fn describe_briefly(admin: &MirrorAdmin, mirror: &str) -> Description {
    let described =
        tokio::time::timeout(NOTE_TIMEOUT, Box::pin(admin.describe_with_ports(Some(mirror))));
    described.await.ok().and_then(Result::ok).unwrap_or_default()
}
