//! Lists the actors of this process, and breaks those that a pattern matches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chaos_api::{ActorInfo, Error, ErrorKind, NodeRef};
use protocol::ids::NodeId;
use storage::ServingRole;
use tokio::time::{Instant, sleep};
use wildmatch::WildMatch;

use super::resolve;
use crate::process::cluster::ClusterHandle;
use crate::request::broker::Broker;
use crate::supervision::part::Part;
use crate::supervision::tree::{Incarnation, path};

/// How long to wait for actors that are restarting, so that commands in quick succession all hit.
/// Twice the longest backoff.
const RESTART_WAIT: Duration = Duration::from_secs(2);

/// How long to wait for actors to end. Those of a frozen node end when it thaws.
const END_WAIT: Duration = Duration::from_secs(1);

const POLL_MIN: Duration = Duration::from_millis(1);

/// Longer than any path: a topic's name has at most 249 bytes.
const PATTERN_BYTES_MAX: usize = 1024;

/// Actors with their paths, in the order of the tree.
type Actors = Vec<(String, Arc<Incarnation>)>;

/// Kills the matching actors, and returns their paths once they have ended.
pub async fn kill(cluster: &ClusterHandle, pattern: &str) -> Result<Vec<String>, Error> {
    Ok(end(&running(cluster, pattern).await?, Incarnation::kill).await)
}

/// Makes the matching actors panic, and returns their paths once they have ended.
pub async fn panic(cluster: &ClusterHandle, pattern: &str) -> Result<Vec<String>, Error> {
    Ok(end(&running(cluster, pattern).await?, Incarnation::panic).await)
}

/// Pauses the matching actors, and returns their paths.
pub async fn pause(cluster: &ClusterHandle, pattern: &str) -> Result<Vec<String>, Error> {
    Ok(apply(&running(cluster, pattern).await?, Incarnation::pause))
}

/// Resumes the matching actors that are paused, and returns their paths.
pub async fn resume(cluster: &ClusterHandle, pattern: &str) -> Result<Vec<String>, Error> {
    let parsed = Pattern::parse(cluster, pattern).await?;
    let paused = select(cluster, |node, actor| actor.is_paused() && parsed.matches(node, actor));
    if paused.is_empty() {
        return Err(ErrorKind::NoMatch.because(format!("no paused actor matches '{pattern}'")));
    }
    Ok(apply(&paused, Incarnation::resume))
}

/// One line for each paused actor.
pub fn faults(cluster: &ClusterHandle) -> Vec<String> {
    let paused = select(cluster, |_, actor| actor.is_paused());
    paused.iter().map(|(path, _)| format!("{path}: paused")).collect()
}

/// Ends every pause, and returns the [`faults`] that were removed.
pub fn undo(cluster: &ClusterHandle) -> Vec<String> {
    let undone = faults(cluster);
    for broker in cluster.brokers().values() {
        broker.host.tree.resume_all();
    }
    cluster.services().resume_all();
    undone
}

/// Each node, followed by its actors unless it is down, and then the services.
pub fn tree(cluster: &ClusterHandle) -> Vec<ActorInfo> {
    let millis = |uptime: Duration| u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
    let mut listed = Vec::new();
    for (id, member) in cluster.members() {
        let root = format!("node/{id}");
        let broker = member.broker();
        let role = match (member.config.roles.broker, member.config.roles.controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        };
        let frozen = broker.as_ref().is_some_and(|broker| broker.host.runtimes.is_frozen());
        listed.push(ActorInfo {
            path: root.clone(),
            parent: None,
            role: Some(role.to_owned()),
            uptime_ms: broker.as_ref().map(|broker| millis(broker.host.tree.uptime())),
            restarts: member.starts.saturating_sub(1),
            paused: false,
            frozen,
        });
        let Some(broker) = broker else { continue };
        let roles = roles(&broker);
        listed.extend(broker.host.tree.actors().iter().map(|actor| {
            let parent = actor.supervisor.as_ref().map(|name| path(id, name));
            let role = roles.get(&*actor.name).filter(|_| actor.is_running());
            ActorInfo {
                path: path(id, &actor.name),
                parent: parent.or_else(|| Some(root.clone())),
                role: role.map(|role| (*role).to_owned()),
                uptime_ms: actor.uptime().map(millis),
                restarts: actor.restarts(),
                paused: actor.is_paused(),
                frozen,
            }
        }));
    }
    listed.extend(cluster.services().actors().iter().map(|actor| ActorInfo {
        path: actor.name.to_string(),
        parent: None,
        role: None,
        uptime_ms: actor.uptime().map(millis),
        restarts: actor.restarts(),
        paused: actor.is_paused(),
        frozen: false,
    }));
    listed
}

/// Roles by actor name, as the node itself sees them: one that is cut off may be out of date.
fn roles(broker: &Broker) -> BTreeMap<String, &'static str> {
    let host = &broker.host;
    let in_quorum = if !host.config.roles.controller {
        "observer"
    } else if host.quorum_leader() == Some(host.node_id()) {
        "leader"
    } else {
        "follower"
    };
    let is_fenced = host.image().cluster.broker(host.node_id()).is_none_or(|own| own.fenced);
    let mut roles = BTreeMap::from([
        (Part::Controller.name().to_owned(), in_quorum),
        (Part::Lifecycle.name().to_owned(), if is_fenced { "fenced" } else { "unfenced" }),
    ]);
    for partition in broker.partitions.all() {
        let role = match partition.shared().view().map(|view| view.serving().role) {
            Some(ServingRole::Leader) => "leader",
            Some(ServingRole::Follower) => "follower",
            Some(ServingRole::Offline) | None => "offline",
        };
        roles.insert(partition.shared().actor_name(), role);
    }
    roles
}

/// `node/NODE/NAME`, with wildcards that stay within their segment, or a service's name.
struct Pattern {
    /// `None` stands for the services.
    nodes: Vec<Option<NodeId>>,
    segments: Vec<WildMatch>,
}

impl Pattern {
    async fn parse(cluster: &ClusterHandle, text: &str) -> Result<Pattern, Error> {
        let invalid = |why: String| Err(ErrorKind::Invalid.because(why));
        if text.len() > PATTERN_BYTES_MAX {
            return invalid(format!("a pattern has at most {PATTERN_BYTES_MAX} bytes"));
        }
        if cluster.services().actors().iter().any(|service| *service.name == *text) {
            return Ok(Pattern { nodes: vec![None], segments: vec![WildMatch::new(text)] });
        }
        let path = chaos_api::actor_path(text);
        let Some(below_root) = path.strip_prefix("node/") else {
            return invalid(format!(
                "'{text}' is not the path of an actor: paths look like \
                 node/2/partition/orders-0, node/*/controller or leader:orders-0"
            ));
        };
        let Some((node, name)) = below_root.split_once('/') else {
            return invalid(format!(
                "'{text}' is a whole node: use crash, freeze or thaw, or name its actors, as in \
                 '{text}/*'"
            ));
        };
        let nodes: Vec<NodeId> = if node.contains('*') {
            let ids = cluster.node_ids().into_iter();
            let wanted = WildMatch::new(node);
            ids.filter(|id| wanted.matches(&id.to_string())).collect()
        } else {
            resolve::in_process(cluster, &node.parse::<NodeRef>()?).await?
        };
        let nodes = nodes.into_iter().map(Some).collect();
        Ok(Pattern { nodes, segments: name.split('/').map(WildMatch::new).collect() })
    }

    fn matches(&self, node: Option<NodeId>, actor: &Incarnation) -> bool {
        let segments = actor.name.split('/');
        self.nodes.contains(&node)
            && segments.clone().count() == self.segments.len()
            && segments.zip(&self.segments).all(|(segment, wanted)| wanted.matches(segment))
    }
}

/// The running actors that match; at least one.
async fn running(cluster: &ClusterHandle, pattern: &str) -> Result<Actors, Error> {
    let parsed = Pattern::parse(cluster, pattern).await?;
    let mut found = Actors::new();
    poll(RESTART_WAIT, || {
        found = select(cluster, |node, actor| parsed.matches(node, actor));
        found.iter().all(|(_, actor)| actor.is_running())
    })
    .await;
    if found.is_empty() {
        let hint = match parsed.nodes[..] {
            [Some(id)] if !cluster.brokers().contains_key(&id) => format!("node {id} is down"),
            _ => "the tree lists those that exist now".to_owned(),
        };
        return Err(ErrorKind::NoMatch.because(format!("no actor matches '{pattern}': {hint}")));
    }
    found.retain(|(_, actor)| actor.is_running());
    if found.is_empty() {
        let why = format!("every actor that matches '{pattern}' is down");
        return Err(ErrorKind::Failed.because(why));
    }
    Ok(found)
}

fn select(
    cluster: &ClusterHandle,
    wanted: impl Fn(Option<NodeId>, &Incarnation) -> bool,
) -> Actors {
    let mut found = Vec::new();
    let brokers = cluster.brokers();
    let trees = brokers.iter().map(|(id, broker)| (Some(*id), &broker.host.tree));
    for (node, tree) in trees.chain([(None, cluster.services())]) {
        let actors = tree.actors().into_iter().filter(|actor| wanted(node, actor));
        found.extend(actors.map(|actor| (path(node, &actor.name), actor)));
    }
    found
}

fn apply(actors: &Actors, action: fn(&Incarnation)) -> Vec<String> {
    for (_, actor) in actors {
        action(actor);
    }
    actors.iter().map(|(path, _)| path.clone()).collect()
}

async fn end(actors: &Actors, action: fn(&Incarnation)) -> Vec<String> {
    let paths = apply(actors, action);
    poll(END_WAIT, || actors.iter().all(|(_, actor)| !actor.is_running())).await;
    paths
}

/// Checks at growing intervals until `done`, or until `limit` has passed.
async fn poll(limit: Duration, mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() && started.elapsed() < limit {
        sleep(POLL_MIN.max(started.elapsed() / 8)).await;
    }
}
