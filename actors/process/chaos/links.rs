//! Cuts, slows down and heals links. A direction between two nodes belongs to the process of its
//! sender, so each process changes and reports only its own.

use std::collections::BTreeSet;
use std::time::Duration;

use chaos_api::{Endpoint, Error, ErrorKind};
use net::route::{Cut, LinkCondition};

use super::resolve;
use crate::host::faults::Party;
use crate::process::cluster::ClusterHandle;

/// A command's action on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkAction {
    Cut { reset: bool, dial: bool },
    Slow(Duration),
    Heal,
}

/// Applies `action`, and returns the directions that it hit. A heal hits only faulty ones.
pub async fn apply(
    cluster: &ClusterHandle,
    action: LinkAction,
    [from, to]: [Endpoint; 2],
    one_way: bool,
) -> Result<Vec<String>, Error> {
    if one_way && action == (LinkAction::Cut { reset: true, dial: false }) {
        return Err(
            ErrorKind::Invalid.because("a reset closes connections, so it cannot be one-way")
        );
    }
    let mut directions = directions(cluster, &from, &to).await?;
    let dial = matches!(action, LinkAction::Cut { dial: true, .. });
    if !one_way && !dial {
        directions.extend(directions.clone().into_iter().map(|(from, to)| (to, from)));
    }
    let hosted = cluster.node_ids();
    directions.retain(|direction| match direction {
        (Party::Node(owner), _) | (Party::Clients, Party::Node(owner)) => hosted.contains(owner),
        _ => true,
    });
    if directions.is_empty() {
        return Err(ErrorKind::NoMatch.because(format!(
            "the link from {from} to {to} belongs to another process: send the command to its \
             HTTP port"
        )));
    }
    let calls = directions.iter().filter_map(|direction| match direction {
        (Party::Node(from), to @ Party::Node(_)) => Some((Party::Dialer(*from), to.clone())),
        _ => None,
    });
    let calls: BTreeSet<_> = calls.collect();
    if dial && calls.is_empty() {
        return Err(ErrorKind::Invalid.because("only a link between nodes can be cut with dial"));
    }
    if dial {
        directions = calls;
    } else if action == LinkAction::Heal {
        directions.extend(calls);
    }
    let injected = &cluster.neighbours().injected;
    if action == LinkAction::Heal {
        directions.retain(|(from, to)| injected.direction(from.clone(), to.clone()).is_faulty());
        if directions.is_empty() {
            let mut why = format!("nothing to heal from {from} to {to}");
            let faults = injected.describe();
            if !faults.is_empty() {
                why += &format!("; still in effect: {}", faults.join(", "));
            }
            return Err(ErrorKind::NoMatch.because(why));
        }
    }
    let mut hit = Vec::new();
    for (from, to) in directions {
        hit.push(from.link_to(&to));
        injected.direction(from, to).change(|condition| match action {
            LinkAction::Cut { reset: true, .. } => condition.cut = Some(Cut::Reset),
            LinkAction::Cut { reset: false, .. } => condition.cut = Some(Cut::Silent),
            LinkAction::Slow(delay) => condition.delay = delay,
            LinkAction::Heal => *condition = LinkCondition::default(),
        });
    }
    Ok(hit)
}

/// The senders and receivers that two endpoints stand for, in the whole cluster.
async fn directions(
    cluster: &ClusterHandle,
    from: &Endpoint,
    to: &Endpoint,
) -> Result<BTreeSet<(Party, Party)>, Error> {
    use Endpoint::{Clients, Mirror, Node, Source};
    match (from, to) {
        (Node(_), Node(_) | Clients) | (Clients, Node(_)) => {}
        (Mirror(_), Source) | (Source, Mirror(_)) => {}
        _ => return Err(no_link(from, to)),
    }
    let senders = parties(cluster, from).await?;
    let receivers = parties(cluster, to).await?;
    let mut directions = BTreeSet::new();
    for sender in senders {
        let others = receivers.iter().filter(|receiver| **receiver != sender);
        directions.extend(others.map(|receiver| (sender.clone(), receiver.clone())));
    }
    if directions.is_empty() { Err(no_link(from, to)) } else { Ok(directions) }
}

fn no_link(from: &Endpoint, to: &Endpoint) -> Error {
    ErrorKind::Invalid.because(format!(
        "there is no link between {from} and {to}: name two different nodes, a node and \
         clients, or mirror:NAME and source"
    ))
}

async fn parties(cluster: &ClusterHandle, endpoint: &Endpoint) -> Result<Vec<Party>, Error> {
    match endpoint {
        Endpoint::Node(node) => {
            Ok(resolve::in_cluster(cluster, node).await?.into_iter().map(Party::Node).collect())
        }
        Endpoint::Clients => Ok(vec![Party::Clients]),
        Endpoint::Source => Ok(vec![Party::Source]),
        Endpoint::Mirror(name) => {
            let mirror = Party::Mirror(name.clone());
            let image = resolve::newest_image(cluster).unwrap_or_default();
            // The link of a mirror that was deleted meanwhile can still be healed.
            let route = cluster.neighbours().injected.route(mirror.clone(), Party::Source);
            if image.mirror_exists(name) || route.outbound.is_faulty() || route.inbound.is_faulty()
            {
                return Ok(vec![mirror]);
            }
            Err(ErrorKind::NoMatch.because(format!("no running node knows a mirror '{name}'")))
        }
    }
}
