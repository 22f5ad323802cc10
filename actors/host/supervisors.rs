//! The services that a node gives each of its supervisors: a place in its tree, and the changes of
//! its image.

use std::fmt::Debug;
use std::sync::Arc;

use ractor::{ActorRef, Message};
use raft::MetadataDelta;

use super::Host;
use crate::runtime::tasks::Tasks;
use crate::supervision::RestartPolicy;
use crate::supervision::children::{ChildMsg, Children};
use crate::supervision::part::Part;

impl Host {
    /// The children, none yet, of the supervisor that is listed as `name` in the node's tree.
    pub(crate) fn children<K: Ord + Clone + Debug + Send + 'static, M: Message>(
        &self,
        name: &str,
        supervisor: &Tasks<M>,
        wrap: fn(ChildMsg<K>) -> M,
        policy_of: fn(&K) -> RestartPolicy,
    ) -> Children<K> {
        Children::new(supervisor, self.tree.branch(name), self.stopped.clone(), policy_of, wrap)
    }

    /// Sends `actor` every change of the image. A part subscribes before it first reads the image,
    /// so that it misses no change. A restarted part replaces its predecessor's subscription.
    pub(crate) fn subscribe<M: Message>(
        &self,
        part: Part,
        actor: &ActorRef<M>,
        wrap: fn(Arc<MetadataDelta>) -> M,
    ) {
        let actor = actor.clone();
        let on_change = move |delta: &Arc<MetadataDelta>| {
            if actor.cast(wrap(Arc::clone(delta))).is_err() {
                tracing::debug!("{} are restarting and will read the whole image", part.name());
            }
        };
        self.subscribers.write().insert(part, Arc::new(on_change));
    }
}
