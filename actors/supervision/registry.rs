//! The running actors of one kind on this node: a map from a key, such as a partition, to the
//! actor's handle. Only their supervisor writes to it. The registry starts and stops no actor.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::RwLock;

/// Read access to the running actors of one kind, for their callers.
#[derive(Debug)]
pub struct RunningActors<K, H> {
    handles: Arc<RwLock<BTreeMap<K, H>>>,
}

impl<K, H> Clone for RunningActors<K, H> {
    fn clone(&self) -> Self {
        RunningActors { handles: Arc::clone(&self.handles) }
    }
}

impl<K: Ord + Clone, H: Clone> RunningActors<K, H> {
    /// The actor that serves `key`, if it runs.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<H>
    where
        K: Borrow<Q>,
    {
        self.handles.read().get(key).cloned()
    }

    /// Every running actor.
    pub fn all(&self) -> Vec<H> {
        self.handles.read().values().cloned().collect()
    }

    /// Every running actor, with its key.
    pub fn entries(&self) -> Vec<(K, H)> {
        self.handles.read().iter().map(|(key, handle)| (key.clone(), handle.clone())).collect()
    }
}

/// Write access to [`RunningActors`], for their supervisor.
#[derive(Debug)]
pub struct ActorRegistry<K, H> {
    running: RunningActors<K, H>,
}

impl<K: Ord, H> Default for ActorRegistry<K, H> {
    fn default() -> Self {
        ActorRegistry { running: RunningActors { handles: Arc::default() } }
    }
}

impl<K, H> Clone for ActorRegistry<K, H> {
    fn clone(&self) -> Self {
        ActorRegistry { running: self.running.clone() }
    }
}

impl<K, H> Deref for ActorRegistry<K, H> {
    type Target = RunningActors<K, H>;

    fn deref(&self) -> &RunningActors<K, H> {
        &self.running
    }
}

impl<K: Ord, H> ActorRegistry<K, H> {
    /// Read access, for everyone else.
    pub fn running(&self) -> RunningActors<K, H> {
        self.running.clone()
    }

    /// Adds an actor that has started.
    pub fn insert(&self, key: K, handle: H) {
        self.running.handles.write().insert(key, handle);
    }

    /// Removes an actor that has ended.
    pub fn remove<Q: Ord + ?Sized>(&self, key: &Q)
    where
        K: Borrow<Q>,
    {
        self.running.handles.write().remove(key);
    }
}
