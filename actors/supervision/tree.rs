//! A node's live supervision tree: the latest incarnation of each actor, by name. Supervisors
//! write it. Reading it sends no message, so it works on paused actors and frozen nodes.

mod incarnation;
pub(crate) mod supervised;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chaos_api::{Event, EventKind};
use parking_lot::Mutex;
use protocol::ids::NodeId;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::journal::{self, Frequency, Journal};
pub use incarnation::Incarnation;

/// How long the children of a supervisor that has ended stay listed, as down. Its successor
/// replaces those that are still needed, and they keep their restart counts.
const ORPHAN_GRACE: Duration = Duration::from_secs(5);

/// The actors of one run of a node. A name is a path without `node/ID/`: `partition/orders-0`.
#[derive(Debug)]
pub struct ActorTree {
    /// `None` in the tree of a cluster's services, whose names are their paths.
    node: Option<NodeId>,
    started: Instant,
    actors: Mutex<BTreeMap<Arc<str>, Arc<Incarnation>>>,
    backoffs_ended: Arc<Notify>,
    resets: AtomicU64,
    journal: Option<Arc<Journal>>,
}

/// The place in a tree where one supervisor lists its children.
#[derive(Debug)]
pub struct Branch {
    tree: Arc<ActorTree>,
    supervisor: Option<Arc<str>>,
}

/// The path of the actor with this name, as used in commands and logs.
pub fn path(node: impl Into<Option<NodeId>>, name: &str) -> String {
    node.into().map_or_else(|| name.to_owned(), |node| format!("node/{node}/{name}"))
}

impl ActorTree {
    /// The empty tree of a node that starts now.
    pub(crate) fn new(
        node: impl Into<Option<NodeId>>,
        journal: Option<Arc<Journal>>,
    ) -> ActorTree {
        ActorTree {
            node: node.into(),
            started: Instant::now(),
            actors: Mutex::default(),
            backoffs_ended: Arc::default(),
            resets: AtomicU64::new(0),
            journal,
        }
    }

    /// The time since the node started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The branch of the node's own actor.
    pub(crate) fn root(self: &Arc<Self>) -> Branch {
        Branch { tree: Arc::clone(self), supervisor: None }
    }

    /// The branch of the supervisor with this name.
    pub(crate) fn branch(self: &Arc<Self>, supervisor: &str) -> Branch {
        self.remove_orphans();
        Branch { tree: Arc::clone(self), supervisor: Some(supervisor.into()) }
    }

    /// All actors, each followed by its descendants; siblings are sorted by name.
    pub fn actors(&self) -> Vec<Arc<Incarnation>> {
        self.remove_orphans();
        let mut children: BTreeMap<Option<Arc<str>>, Vec<Arc<Incarnation>>> = BTreeMap::new();
        for actor in self.actors.lock().values().rev() {
            children.entry(actor.supervisor.clone()).or_default().push(Arc::clone(actor));
        }
        let mut pending = children.remove(&None).unwrap_or_default();
        let mut listed = Vec::new();
        while let Some(actor) = pending.pop() {
            pending.extend(children.remove(&Some(Arc::clone(&actor.name))).unwrap_or_default());
            listed.push(actor);
        }
        listed
    }

    /// Resumes every paused actor.
    pub(crate) fn resume_all(&self) {
        for actor in &self.actors() {
            actor.resume();
        }
    }

    /// Ends the backoff of every actor that waits for its restart, because the cause of the
    /// failures is gone. Earlier failures no longer count towards backoffs and restart limits.
    pub(crate) fn end_backoffs(&self) {
        self.resets.fetch_add(1, Ordering::Relaxed);
        self.backoffs_ended.notify_waiters();
    }

    fn remove_orphans(&self) {
        let mut actors = self.actors.lock();
        actors.retain(|_, actor| actor.orphaned_for().is_none_or(|age| age < ORPHAN_GRACE));
    }
}

impl Branch {
    /// The path of one of its actors.
    pub fn path_of(&self, actor: &Incarnation) -> String {
        path(self.tree.node, &actor.name)
    }

    /// Records in the journal that an actor has ended, and will be restarted.
    pub fn report_restart(&self, actor: &Incarnation, why: &str) {
        if let Some(journal) = &self.tree.journal {
            let text = format!("{}: {why}", self.path_of(actor));
            let event = Event::new(journal::now_ms(), EventKind::Restart, text);
            let node = self.tree.node.map(|node| node.0);
            journal.add_event(Event { node, ..event }, Frequency::Frequent);
        }
    }

    /// Waits for `pause`, or until [`ActorTree::end_backoffs`].
    pub fn backoff(&self, pause: Duration) -> impl Future<Output = ()> + use<> {
        let ended = Arc::clone(&self.tree.backoffs_ended).notified_owned();
        async move { tokio::time::timeout(pause, ended).await.unwrap_or_default() }
    }

    /// The number of calls of [`ActorTree::end_backoffs`] so far.
    pub fn resets(&self) -> u64 {
        self.tree.resets.load(Ordering::Relaxed)
    }

    /// Lists an actor that is about to start, in place of its predecessor.
    pub fn add(&self, name: &str) -> Arc<Incarnation> {
        let mut actors = self.tree.actors.lock();
        let earlier_starts = actors.get(name).map_or(0, |predecessor| predecessor.starts());
        let actor = Arc::new(Incarnation::new(name, self.supervisor.clone(), earlier_starts));
        actors.insert(Arc::clone(&actor.name), Arc::clone(&actor));
        actor
    }

    /// Removes an actor that will not be restarted. It is resumed if it was paused, since nobody
    /// could resume it later.
    pub fn remove(&self, actor: &Arc<Incarnation>) {
        actor.resume();
        let mut actors = self.tree.actors.lock();
        if actors.get(&actor.name).is_some_and(|listed| Arc::ptr_eq(listed, actor)) {
            actors.remove(&actor.name);
        }
    }
}

#[cfg(test)]
mod tests;
