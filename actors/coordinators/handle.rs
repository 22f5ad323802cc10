//! How the rest of the node uses a coordinator: a handle to its actor, with admission and
//! timeouts. Callers never see the mailbox.

use std::any::Any;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use net::{BoxFuture, Budget, BudgetOwner};
use protocol::ids::LeaderEpoch;
use ractor::{ActorCell, ActorRef};

use super::coordinator_shard::CoordinatorShardMsg;
use super::sender::CommandSender;
use super::shard_machine::ShardMachine;
use super::stale::Stale;
use crate::error::{ActorRefusal, Error};
use crate::limits::in_flight::InFlight;
use crate::limits::sizes::SHARD_REQUESTS_MAX;
use crate::runtime::mailbox;

/// A cheap handle to a running shard.
pub struct CoordinatorShardHandle<M: ShardMachine> {
    actor: ActorRef<CoordinatorShardMsg<M>>,
    requests: Budget,
    in_flight: InFlight,
}

impl<M: ShardMachine> Clone for CoordinatorShardHandle<M> {
    fn clone(&self) -> Self {
        CoordinatorShardHandle {
            actor: self.actor.clone(),
            requests: self.requests.clone(),
            in_flight: self.in_flight.clone(),
        }
    }
}

impl<M: ShardMachine> fmt::Debug for CoordinatorShardHandle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CoordinatorShardHandle").field(&self.actor.get_id()).finish()
    }
}

impl<M: ShardMachine> CoordinatorShardHandle<M> {
    /// A handle to `actor`, whose appends `in_flight` counts.
    pub(crate) fn new(
        actor: ActorRef<CoordinatorShardMsg<M>>,
        in_flight: InFlight,
    ) -> CoordinatorShardHandle<M> {
        let requests = Budget::new(SHARD_REQUESTS_MAX);
        CoordinatorShardHandle { actor, requests, in_flight }
    }

    /// Calls the coordinator. After a timeout the request may still take effect.
    ///
    /// # Errors
    /// [`ActorRefusal::CoordinatorLoading`] while the log is being read,
    /// [`ActorRefusal::NotCoordinator`] if the leadership ended before the response,
    /// [`ActorRefusal::CoordinatorSilent`] if there was none within `timeout`.
    pub async fn call(
        &self,
        command: M::Command,
        timeout: Duration,
    ) -> Result<M::Response, Error> {
        self.call_for(None, command, timeout).await
    }

    /// Like [`CoordinatorShardHandle::call`], and charges the coordinator's time to `sender`.
    pub(crate) async fn call_for(
        &self,
        sender: Option<CommandSender>,
        command: M::Command,
        timeout: Duration,
    ) -> Result<M::Response, Error> {
        let sender = sender.map(|sender| sender.with_effort(M::effort(&command)));
        let calling = async {
            let owner =
                sender.as_ref().map_or(BudgetOwner::Process, |sender| sender.owner().clone());
            let mut permit = self.requests.account(owner).grant();
            permit.grow(1).await;
            let message = |reply| CoordinatorShardMsg::Request { command, sender, permit, reply };
            mailbox::call(&self.actor, None, message)
                .await
                .unwrap_or_else(|_gone| Err(Error::from(ActorRefusal::NotCoordinator)))
        };
        match tokio::time::timeout(timeout, calling).await {
            Ok(result) => result,
            Err(_elapsed) => Err(ActorRefusal::CoordinatorSilent(timeout).into()),
        }
    }

    /// The leader epoch that the shard knows of. Later calls see all that earlier leaders wrote.
    pub(crate) async fn leader_epoch(&self, timeout: Duration) -> Option<LeaderEpoch> {
        let message = |reply| CoordinatorShardMsg::LeaderEpoch { reply };
        mailbox::call(&self.actor, Some(timeout), message).await.ok()
    }

    fn send(&self, message: CoordinatorShardMsg<M>) {
        if self.actor.cast(message).is_err() {
            tracing::trace!(kind = ?M::KIND, "the coordinator is gone already");
        }
    }
}

/// The operations that shards of every kind support.
pub trait AnyShard: Any + fmt::Debug + Send + Sync {
    /// Whether it has loaded its log, and confirms that within `timeout`.
    fn is_loaded(&self, timeout: Duration) -> BoxFuture<'_, bool>;

    #[cfg(test)]
    fn cell(&self) -> ActorCell;

    /// Counts its appends in progress.
    fn in_flight(&self) -> InFlight;

    /// Notifies the shard that this node leads in a new epoch; `continued` if no other node has
    /// led in between.
    fn leader_epoch_changed(&self, leader_epoch: LeaderEpoch, continued: bool);

    /// Lets the shard remove data that is no longer used.
    fn remove_stale(&self, stale: &Arc<Stale>);

    /// Makes the shard complete its pending requests, and stop.
    fn resign(&self);
}

impl<M: ShardMachine> AnyShard for CoordinatorShardHandle<M> {
    fn is_loaded(&self, timeout: Duration) -> BoxFuture<'_, bool> {
        let message = |reply| CoordinatorShardMsg::IsLoaded { reply };
        Box::pin(async move {
            mailbox::call(&self.actor, Some(timeout), message).await.unwrap_or(false)
        })
    }

    #[cfg(test)]
    fn cell(&self) -> ActorCell {
        self.actor.get_cell()
    }

    fn in_flight(&self) -> InFlight {
        self.in_flight.clone()
    }

    fn leader_epoch_changed(&self, leader_epoch: LeaderEpoch, continued: bool) {
        self.send(CoordinatorShardMsg::LeaderEpochChanged { leader_epoch, continued });
    }

    fn remove_stale(&self, stale: &Arc<Stale>) {
        self.send(CoordinatorShardMsg::RemoveStale(Arc::clone(stale)));
    }

    fn resign(&self) {
        self.send(CoordinatorShardMsg::Resign);
    }
}

/// A handle to a shard of any kind.
#[derive(Debug, Clone)]
pub struct ShardHandle(Arc<dyn AnyShard>);

impl ShardHandle {
    /// A handle to the actor `cell`, which runs an `M` and whose appends `in_flight` counts.
    pub(crate) fn new<M: ShardMachine>(cell: ActorCell, in_flight: InFlight) -> ShardHandle {
        ShardHandle(Arc::new(CoordinatorShardHandle::<M>::new(cell.into(), in_flight)))
    }

    /// The handle that takes commands, if the shard runs an `M`.
    pub fn of<M: ShardMachine>(self) -> Option<CoordinatorShardHandle<M>> {
        let shard: &dyn Any = &*self.0;
        shard.downcast_ref().cloned()
    }
}

impl Deref for ShardHandle {
    type Target = dyn AnyShard;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}
