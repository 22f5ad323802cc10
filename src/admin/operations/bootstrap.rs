//! Finds out where a mirror's bootstrap port leads, and which clients a stop or a start leaves
//! behind.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Result;
use mirror::bootstrap::BootstrapTarget;

use super::admin::MirrorAdmin;
use super::description::{BootstrapPort, Description};
use super::note::Mode;
use super::request::TopicRequest;
use crate::notice::Notice;

/// Time limit for a description that is needed only for a note. It outlasts the time that a
/// broker waits for a silent one.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// A mirror's port with its addresses, if it has one.
pub async fn port(admin: &MirrorAdmin, mirror: &str) -> Result<Option<BootstrapPort>> {
    Ok(admin.describe_with_ports(Some(mirror)).await?.port(mirror).cloned())
}

/// Notes for a stop, or for its preview. `description` has only the topics of the stop.
pub(super) async fn stop_notes(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    description: &Description,
    mode: Mode,
    is_source_alive: bool,
) -> Vec<Notice> {
    let Some(port) = description.port(request.mirror) else { return Vec::new() };
    let direction = if port.leads_to == BootstrapTarget::Destination {
        Notice::PortLeadsToDestination { preview: false }
    } else if request.redirect_clients && mode == Mode::Preview {
        Notice::PortLeadsToDestination { preview: true }
    } else {
        return vec![Notice::PortStillLeadsToSource { requested: request.redirect_clients }];
    };
    let mut notes = vec![direction];
    if is_source_alive {
        notes.push(Notice::SourceKeepsClients);
    }
    let whole_mirror = describe_or_default(admin, request.mirror).await;
    notes.extend(port_warnings(&whole_mirror));
    if whole_mirror.port(request.mirror).is_none() {
        notes.push(Notice::PortUnchecked);
    }
    let running = whole_mirror.rows.iter().filter(|row| row.is_running()).map(|row| &*row.topic);
    let stopped: BTreeSet<_> = description.rows.iter().map(|row| &*row.topic).collect();
    let other_topics: Vec<_> =
        (&running.collect::<BTreeSet<_>>() - &stopped).into_iter().collect();
    if !other_topics.is_empty() {
        let topics = other_topics.into_iter().map(str::to_owned).collect();
        notes.push(Notice::RedirectedToReadOnly { topics });
    }
    notes
}

/// Notes for a start of the topics `started`, or for its preview. There are none if the port has
/// led to the source all along.
pub async fn start_notes(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    started: &[&str],
    mode: Mode,
) -> Vec<Notice> {
    let whole_mirror = describe_or_default(admin, request.mirror).await;
    let Some(port) = whole_mirror.port(request.mirror) else {
        if request.redirect_clients {
            return vec![Notice::PortUnchecked, Notice::ClientsNeedRestart];
        }
        return Vec::new();
    };
    let direction = if request.redirect_clients && mode == Mode::Preview {
        Notice::PortLeadsToSource { preview: true }
    } else if port.leads_to == BootstrapTarget::Destination {
        return vec![Notice::PortStillLeadsToDestination { requested: request.redirect_clients }];
    } else if request.redirect_clients {
        Notice::PortLeadsToSource { preview: false }
    } else {
        return Vec::new();
    };
    let mut notes = vec![direction, Notice::ClientsNeedRestart];
    notes.extend(port_warnings(&whole_mirror));
    let stopped =
        whole_mirror.rows.iter().filter(|row| row.has_left_source()).map(|row| &*row.topic);
    let started: BTreeSet<_> = started.iter().copied().collect();
    let other_topics: Vec<_> =
        (&stopped.collect::<BTreeSet<_>>() - &started).into_iter().collect();
    if !other_topics.is_empty() {
        let topics = other_topics.into_iter().map(str::to_owned).collect();
        notes.push(Notice::WritableInBothClusters { topics });
    }
    notes
}

fn port_warnings(description: &Description) -> impl Iterator<Item = Notice> {
    let problems = description.ports().flat_map(|(_, port)| &port.problems);
    problems.cloned().map(|cause| Notice::PortProblem { cause: cause.into() })
}

async fn describe_or_default(admin: &MirrorAdmin, mirror: &str) -> Description {
    let described =
        tokio::time::timeout(NOTE_TIMEOUT, Box::pin(admin.describe_with_ports(Some(mirror))));
    described.await.ok().and_then(Result::ok).unwrap_or_default()
}
