//! `/api/actors`: the supervision tree of this process in portions, its latest restarts, and the
//! faults in effect. It changes nothing, and so works while chaos is off.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use actors::process::chaos::Chaos;
use axum::Json;
use axum::extract::State;
use chaos_api::{ActorInfo, Command, Error, NodeRef, NodeState};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::query::{Filter, Paging, Parameters, checked_limit};
use crate::{Console, Reply, now_ms};

/// Actors of one kind that the outline shows below a supervisor.
const SIBLINGS_DEFAULT: usize = 20;
const SIBLINGS_MAX: usize = 1_000;
const RESTARTS_MAX: usize = 100;
const FAULTS_MAX: usize = 100;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Parent {
    /// Only the children of the actor with this path.
    parent: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct ActorList {
    /// Milliseconds since 1970.
    now_ms: i64,
    /// All actors that match, listed or not.
    total: usize,
    /// Each comes after its supervisor.
    actors: Vec<ListedActor>,
    /// The last restart of up to 100 actors and nodes of the whole tree, newest first.
    restarts: Vec<Restart>,
    /// Up to 100 faults in effect.
    undo: Vec<Undo>,
}

#[derive(Serialize, ToSchema)]
struct ListedActor {
    #[serde(flatten)]
    actor: ActorInfo,
    /// The number of its children, listed or not.
    children: usize,
}

#[derive(Serialize, ToSchema)]
struct Restart {
    path: String,
    at_ms: i64,
    /// Which restart of this actor it was.
    restarts: u64,
}

/// A fault, and what to post to `/api/chaos` to end it.
#[derive(Serialize, ToSchema)]
struct Undo {
    fault: String,
    command: Command,
}

/// Lists the actors of this process, their latest restarts, and the faults in effect.
///
/// With `parent` or `filter`, it is a page of the actors that match. Otherwise it is an outline of
/// the tree, with up to `limit` (20) actors of each kind below a supervisor: first those that are
/// down or paused, then those that were restarted.
#[utoipa::path(get, path = "/api/actors", operation_id = "actors", params(Parent, Filter, Paging),
    responses(
        (status = 200, description = "The actors", body = ActorList),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn list(
    console: State<Console>,
    Parameters(Parent { parent }): Parameters<Parent>,
    Parameters(filter): Parameters<Filter>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<ActorList> {
    let now_ms = now_ms();
    let tree = console.chaos.tree().await;
    let undo = faults(&console.chaos).await.into_iter().chain(pauses(&tree));
    let (total, listed) = if parent.is_none() && filter.is_empty() {
        (tree.len(), outline(&tree, checked_limit(paging.limit, SIBLINGS_DEFAULT, SIBLINGS_MAX)?))
    } else {
        let matches = filter.matcher();
        let below = tree.iter().filter(|actor| parent.is_none() || actor.parent == parent);
        paging.page(below.filter(|actor| matches(&actor.path)))?
    };
    let mut children: BTreeMap<&str, usize> = BTreeMap::new();
    for parent in tree.iter().filter_map(|actor| actor.parent.as_deref()) {
        *children.entry(parent).or_default() += 1;
    }
    let listed = listed.into_iter().map(|actor| ListedActor {
        children: children.get(actor.path.as_str()).copied().unwrap_or(0),
        actor: actor.clone(),
    });
    Ok(Json(ActorList {
        now_ms,
        total,
        actors: listed.collect(),
        restarts: restarts(&tree, now_ms),
        undo: undo.take(FAULTS_MAX).collect(),
    }))
}

/// The tree with at most `limit` actors of a kind below each supervisor, and all nodes.
fn outline(tree: &[ActorInfo], limit: usize) -> Vec<&ActorInfo> {
    let mut siblings: BTreeMap<(&str, Option<&str>), Vec<usize>> = BTreeMap::new();
    for (index, actor) in tree.iter().enumerate() {
        if let Some(parent) = &actor.parent {
            let kind = actor.path.split('/').nth(2);
            siblings.entry((parent, kind)).or_default().push(index);
        }
    }
    let mut chosen = BTreeSet::new();
    for mut indexes in siblings.into_values() {
        indexes.sort_by_key(|index| {
            let actor = &tree[*index];
            let is_working = actor.uptime_ms.is_some() && !actor.paused;
            let restarted_ago = actor.uptime_ms.filter(|_| actor.restarts > 0);
            let is_of_internal_topic = actor.path.contains("/__");
            (is_working, restarted_ago.is_none(), restarted_ago, is_of_internal_topic)
        });
        chosen.extend(indexes.into_iter().take(limit));
    }
    let mut paths = BTreeSet::new();
    let mut listed = Vec::new();
    for (index, actor) in tree.iter().enumerate() {
        if actor
            .parent
            .as_ref()
            .is_none_or(|parent| chosen.contains(&index) && paths.contains(parent))
        {
            paths.insert(&actor.path);
            listed.push(actor);
        }
    }
    listed
}

fn restarts(tree: &[ActorInfo], now_ms: i64) -> Vec<Restart> {
    let restarted = tree.iter().filter(|actor| actor.restarts > 0);
    let mut restarted: Vec<(i64, &ActorInfo)> = restarted
        .filter_map(|actor| Some((now_ms.saturating_sub_unsigned(actor.uptime_ms?), actor)))
        .collect();
    restarted.sort_by_key(|(at_ms, _)| Reverse(*at_ms));
    let latest = restarted.into_iter().take(RESTARTS_MAX);
    latest
        .map(|(at_ms, actor)| Restart {
            path: actor.path.clone(),
            at_ms,
            restarts: actor.restarts,
        })
        .collect()
}

/// The faults of nodes, links, disks and requests.
async fn faults(chaos: &Chaos) -> Vec<Undo> {
    let status = chaos.status().await;
    let of_nodes = status.nodes.into_iter().filter_map(|info| {
        let node = NodeRef::Id(info.id);
        let (state, command) = match info.state {
            NodeState::Running => return None,
            NodeState::Frozen => ("frozen", Command::Thaw { node }),
            NodeState::Down => ("down", Command::Start { node }),
        };
        Some(Undo { fault: format!("node {} is {state}", info.id), command })
    });
    let injected = chaos.cluster().neighbours().injected.active().into_iter();
    let injected = injected.map(|fault| Undo { fault: fault.description, command: fault.undo });
    let rules = status.rules.into_iter().filter_map(|info| info.rule.name);
    let rules = rules
        .map(|rule| Undo { fault: format!("rule {rule}"), command: Command::RemoveRule { rule } });
    of_nodes.chain(injected).chain(rules).collect()
}

fn pauses(tree: &[ActorInfo]) -> impl Iterator<Item = Undo> {
    tree.iter().filter(|actor| actor.paused).map(|actor| Undo {
        fault: format!("{}: paused", actor.path),
        command: Command::Resume { actors: actor.path.clone() },
    })
}
