//! How the rest of the node uses a coordinator: a handle to its actor, with admission and
//! deadlines. Callers never see the mailbox.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator::{GroupCommand, GroupMachine, MirrorStateCommand, MirrorStateMachine};
use protocol::ids::LeaderEpoch;
use ractor::{ActorCell, ActorRef};
use tokio::sync::Semaphore;

use super::ShardKind;
use super::appends::InFlight;
use super::coordinator_shard::{CoordinatorShardMsg, ShardMachine};
use super::stale::Stale;
use crate::error::{Error, Refusal};
use crate::mailbox;

/// Maximum concurrent requests per shard, waiting joins and syncs included.
const SHARD_REQUESTS_MAX: usize = 16_384;

/// A cheap handle to a running shard.
pub struct CoordinatorShardHandle<M: ShardMachine> {
    actor: ActorRef<CoordinatorShardMsg<M>>,
    requests: Arc<Semaphore>,
    in_flight: InFlight,
}

/// A handle to a group coordinator.
pub type GroupShardHandle = CoordinatorShardHandle<GroupMachine>;

/// A handle to a coordinator of mirror states.
pub type MirrorStateShardHandle = CoordinatorShardHandle<MirrorStateMachine>;

impl<M: ShardMachine> Clone for CoordinatorShardHandle<M> {
    fn clone(&self) -> Self {
        CoordinatorShardHandle {
            actor: self.actor.clone(),
            requests: Arc::clone(&self.requests),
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
    pub fn new(
        actor: ActorRef<CoordinatorShardMsg<M>>,
        in_flight: InFlight,
    ) -> CoordinatorShardHandle<M> {
        let requests = Arc::new(Semaphore::new(SHARD_REQUESTS_MAX));
        CoordinatorShardHandle { actor, requests, in_flight }
    }

    /// Calls the coordinator. After a timeout the request may still take effect.
    ///
    /// # Errors
    /// [`Refusal::CoordinatorLoading`] while the log is being read, [`Refusal::NotCoordinator`] if
    /// the leadership ended before the response, [`Refusal::CoordinatorSilent`] if there was none
    /// within `deadline`.
    pub async fn call(
        &self,
        command: M::Command,
        deadline: Duration,
    ) -> Result<M::Response, Error> {
        let ask = async {
            let gone = || Error::from(Refusal::NotCoordinator);
            let permit = Arc::clone(&self.requests).acquire_owned().await.map_err(|_| gone())?;
            let message = |reply| CoordinatorShardMsg::Request { command, permit, reply };
            mailbox::ask(&self.actor, None, message).await.unwrap_or_else(|_gone| Err(gone()))
        };
        match tokio::time::timeout(deadline, ask).await {
            Ok(answer) => answer,
            Err(_elapsed) => Err(Refusal::CoordinatorSilent(deadline).into()),
        }
    }

    pub(super) fn leader_epoch_changed(&self, leader_epoch: LeaderEpoch, continued: bool) {
        self.tell(CoordinatorShardMsg::LeaderEpochChanged { leader_epoch, continued });
    }

    pub(super) fn remove_stale(&self, stale: &Arc<Stale>) {
        self.tell(CoordinatorShardMsg::RemoveStale(Arc::clone(stale)));
    }

    pub(super) fn resign(&self) {
        self.tell(CoordinatorShardMsg::Resign);
    }

    fn tell(&self, message: CoordinatorShardMsg<M>) {
        if self.actor.cast(message).is_err() {
            tracing::trace!(kind = ?M::KIND, "the coordinator is gone already");
        }
    }
}

/// A handle to a shard of any kind.
#[derive(Debug, Clone)]
pub enum ShardHandle {
    /// A group coordinator.
    Group(GroupShardHandle),
    /// A coordinator of mirror states.
    MirrorState(MirrorStateShardHandle),
}

impl ShardHandle {
    /// A handle to the actor `cell`, whose appends `in_flight` counts.
    pub fn new(kind: ShardKind, cell: ActorCell, in_flight: InFlight) -> ShardHandle {
        match kind {
            ShardKind::Group => {
                ShardHandle::Group(CoordinatorShardHandle::new(cell.into(), in_flight))
            }
            ShardKind::MirrorState => {
                ShardHandle::MirrorState(CoordinatorShardHandle::new(cell.into(), in_flight))
            }
        }
    }

    /// Whether it has loaded its log: it answers an empty query within `deadline`.
    pub async fn is_loaded(&self, deadline: Duration) -> bool {
        match self {
            ShardHandle::Group(handle) => {
                let query =
                    GroupCommand::DescribeGroup { group_id: String::new(), api_version: 0 };
                handle.call(query, deadline).await.is_ok()
            }
            ShardHandle::MirrorState(handle) => {
                let (request, topic_ids) = Default::default();
                handle
                    .call(MirrorStateCommand::Read { request, topic_ids }, deadline)
                    .await
                    .is_ok()
            }
        }
    }

    /// The group coordinator, if it is one.
    pub fn group(self) -> Option<GroupShardHandle> {
        match self {
            ShardHandle::Group(handle) => Some(handle),
            ShardHandle::MirrorState(_) => None,
        }
    }

    /// The coordinator of mirror states, if it is one.
    pub fn mirror_state(self) -> Option<MirrorStateShardHandle> {
        match self {
            ShardHandle::MirrorState(handle) => Some(handle),
            ShardHandle::Group(_) => None,
        }
    }

    /// The actor, for its supervisor and for fault injection.
    pub fn cell(&self) -> ActorCell {
        match self {
            ShardHandle::Group(handle) => handle.actor.get_cell(),
            ShardHandle::MirrorState(handle) => handle.actor.get_cell(),
        }
    }

    pub(super) fn in_flight(&self) -> InFlight {
        match self {
            ShardHandle::Group(handle) => handle.in_flight.clone(),
            ShardHandle::MirrorState(handle) => handle.in_flight.clone(),
        }
    }

    pub(super) fn leader_epoch_changed(&self, leader_epoch: LeaderEpoch, continued: bool) {
        match self {
            ShardHandle::Group(handle) => handle.leader_epoch_changed(leader_epoch, continued),
            ShardHandle::MirrorState(handle) => {
                handle.leader_epoch_changed(leader_epoch, continued);
            }
        }
    }

    pub(super) fn remove_stale(&self, stale: &Arc<Stale>) {
        match self {
            ShardHandle::Group(handle) => handle.remove_stale(stale),
            ShardHandle::MirrorState(handle) => handle.remove_stale(stale),
        }
    }

    pub(super) fn resign(&self) {
        match self {
            ShardHandle::Group(handle) => handle.resign(),
            ShardHandle::MirrorState(handle) => handle.resign(),
        }
    }
}
