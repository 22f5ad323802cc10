//! Supervises this node's coordinator shards: one for every partition of an internal topic that
//! this node leads. Starts and ends them as the image changes; handles no request itself.
//!
//! If this node still leads after the leader epoch rose by one, the shard continues: no other node
//! can have led in between. A larger step may hide another leader, so the shard reloads.

pub(crate) mod handle;
pub mod locate;
pub mod mirror_states;
pub(crate) mod pruning;
pub(crate) mod sender;
pub(crate) mod served_states;
pub mod share_states;

mod coordinator_shard;
pub(crate) mod shard_machine;

mod appends;
mod batches;
mod current_image;

mod load;
mod load_source;
mod markers;
mod stale;
pub(crate) mod standby;
mod timers;

use std::collections::BTreeMap;
use std::sync::Arc;

use chaos_api::ActorKind;
use coordinator::shares::ShareMachine;
use coordinator::{GroupMachine, MirrorStateMachine, TransactionMachine};
use protocol::ids::{LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicIdPartition};
use ractor::{ActorCell, ActorRef};
use raft::{MetadataDelta, MetadataImage};

use crate::host::Host;
use crate::limits::in_flight::InFlight;
use crate::partition::RunningPartitions;
use crate::runtime::tasks::Tasks;
use crate::supervision::RestartPolicy;
use crate::supervision::children::{ChildMsg, Children, EndedChild};
use crate::supervision::part::Part;
use crate::supervision::registry::ActorRegistry;
use crate::supervision::supervisor::{ActorResult, Supervisor, SupervisorActor};
use coordinator_shard::{CoordinatorShard, CoordinatorShardArgs};
pub(crate) use handle::ShardHandle;

use load_source::LoadSource;
pub(crate) use locate::Shards;
pub(crate) use shard_machine::Callees;
use stale::{Stale, StaleTopics};

/// Which machine a shard runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ShardKind {
    /// Groups, on `__consumer_offsets`.
    Group,
    /// States of mirror partitions, on `__mirror_state`.
    MirrorState,
    /// Transactions, on `__transaction_state`.
    Transaction,
    /// Share partitions, on `__share_group_state`.
    Share,
}

impl ShardKind {
    const ALL: [ShardKind; 4] =
        [ShardKind::Group, ShardKind::MirrorState, ShardKind::Transaction, ShardKind::Share];

    /// The topic it keeps its records in.
    pub const fn topic(self) -> &'static str {
        match self {
            ShardKind::Group => raft::CONSUMER_OFFSETS,
            ShardKind::MirrorState => raft::MIRROR_STATE,
            ShardKind::Transaction => raft::TRANSACTION_STATE,
            ShardKind::Share => raft::SHARE_GROUP_STATE,
        }
    }

    /// The kind that keeps its records in `topic`.
    pub(crate) fn of_topic(topic: &str) -> Option<ShardKind> {
        ShardKind::ALL.into_iter().find(|kind| kind.topic() == topic)
    }
}

/// A shard: its kind and the partition of its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId {
    /// Which machine.
    pub kind: ShardKind,
    /// Which partition of the kind's topic.
    pub partition: PartitionIndex,
}

impl ShardId {
    /// The name of its actor in the supervision tree.
    pub(crate) fn actor_name(self) -> String {
        let kind = match self.kind {
            ShardKind::Group => ActorKind::GroupCoordinator,
            ShardKind::MirrorState => ActorKind::MirrorCoordinator,
            ShardKind::Transaction => ActorKind::TransactionCoordinator,
            ShardKind::Share => ActorKind::ShareCoordinator,
        };
        kind.named(self.partition)
    }

    /// The path of its actor while this node leads it.
    pub fn actor_path(self, node: NodeId) -> String {
        crate::supervision::tree::path(node, &self.actor_name())
    }
}

/// Messages to the supervisor.
#[derive(Debug)]
pub(crate) enum CoordinatorsMsg {
    /// The image changed; the host already has the new one.
    ImageChanged(Arc<MetadataDelta>),
    /// A shard's start has finished, or its restart is due.
    Child(ChildMsg<ShardId>),
}

/// The supervisor's start arguments.
#[derive(Debug, Clone)]
pub(crate) struct CoordinatorsArgs {
    pub host: Arc<Host>,
    /// The partitions that run here.
    pub partitions: RunningPartitions,
    /// The running coordinators, for the rest of the node.
    pub shards: ActorRegistry<ShardId, ShardHandle>,
    pub callees: Callees,
}

/// The actor; everything mutable is in [`CoordinatorsState`].
pub(crate) type Coordinators = SupervisorActor<CoordinatorsState>;

/// A partition of an internal topic that this node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LedPartition {
    topic_id: TopicId,
    leader_epoch: LeaderEpoch,
}

/// The state of one incarnation of the supervisor.
#[derive(Debug)]
pub(crate) struct CoordinatorsState {
    host: Arc<Host>,
    partitions: RunningPartitions,
    shards: ActorRegistry<ShardId, ShardHandle>,
    children: Children<ShardId>,
    led: BTreeMap<ShardId, LedPartition>,
    /// Outlives the shards: a restarted shard waits for its predecessor's appends.
    in_flight: BTreeMap<ShardId, InFlight>,
    callees: Callees,
}

impl Supervisor for CoordinatorsState {
    type Msg = CoordinatorsMsg;
    type Args = CoordinatorsArgs;
    type Child = ShardId;

    async fn start(
        myself: ActorRef<CoordinatorsMsg>,
        tasks: Tasks<CoordinatorsMsg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let CoordinatorsArgs { host, partitions, shards, callees } = args;
        host.subscribe(Part::Coordinators, &myself, CoordinatorsMsg::ImageChanged);

        let name = Part::Coordinators.name();
        let children =
            host.children(name, &tasks, CoordinatorsMsg::Child, |_| RestartPolicy::ThenEscalate);
        let mut state = CoordinatorsState {
            callees,
            host,
            partitions,
            shards,
            children,
            led: BTreeMap::new(),
            in_flight: BTreeMap::new(),
        };

        state.start_everything().await?;
        Ok(state)
    }

    async fn handle(&mut self, message: CoordinatorsMsg) -> ActorResult {
        match message {
            CoordinatorsMsg::ImageChanged(delta) => self.on_image_changed(&delta).await,
            CoordinatorsMsg::Child(message) => self.on_child_message(message).await,
        }
    }

    fn children(&mut self) -> &mut Children<ShardId> {
        &mut self.children
    }

    async fn restart(&mut self, id: ShardId) -> ActorResult {
        self.spawn(id).await
    }

    fn on_child_running(&mut self, id: ShardId, cell: ActorCell) {
        let in_flight = self.in_flight.entry(id).or_default().clone();
        let handle = match id.kind {
            ShardKind::Group => ShardHandle::new::<GroupMachine>,
            ShardKind::MirrorState => ShardHandle::new::<MirrorStateMachine>,
            ShardKind::Transaction => ShardHandle::new::<TransactionMachine>,
            ShardKind::Share => ShardHandle::new::<ShareMachine>,
        };
        self.shards.insert(id, handle(cell, in_flight));
    }

    fn on_child_ended(&mut self, ended: &EndedChild<ShardId>) -> ActorResult {
        self.shards.remove(&ended.key);
        Ok(())
    }
}

impl CoordinatorsState {
    /// On a (re)start: starts a shard for every partition that this node leads.
    async fn start_everything(&mut self) -> ActorResult {
        for (id, dead) in self.shards.entries() {
            self.in_flight.insert(id, dead.in_flight());
            dead.resign();
            self.shards.remove(&id);
        }
        let image = self.host.image();
        for kind in ShardKind::ALL {
            let Some(topic) = image.topics.by_name(kind.topic()) else {
                continue;
            };
            for partition in topic.partitions.keys() {
                let partition_id = TopicIdPartition { topic_id: topic.id, partition: *partition };
                self.reconcile(&image, kind, partition_id).await?;
            }
        }
        Ok(())
    }

    async fn on_image_changed(&mut self, delta: &MetadataDelta) -> ActorResult {
        let image = self.host.image();
        for partition_id in &delta.removed_partitions {
            let shards = self.led.iter().filter(|(id, led)| {
                led.topic_id == partition_id.topic_id && id.partition == partition_id.partition
            });
            for id in shards.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.resign(id);
            }
        }
        for partition_id in &delta.partitions {
            let kind = image
                .topics
                .name_of(partition_id.topic_id)
                .and_then(|name| ShardKind::of_topic(name));
            if let Some(kind) = kind {
                self.reconcile(&image, kind, *partition_id).await?;
            }
        }
        self.remove_stale(delta);
        Ok(())
    }

    /// Brings the shard of one partition in line with the image.
    async fn reconcile(
        &mut self,
        image: &MetadataImage,
        kind: ShardKind,
        partition_id: TopicIdPartition,
    ) -> ActorResult {
        let me = self.host.node_id();
        let id = ShardId { kind, partition: partition_id.partition };
        let wanted = image.topics.partition(partition_id).filter(|found| found.leader == Some(me));
        let wanted = wanted.map(|found| LedPartition {
            topic_id: partition_id.topic_id,
            leader_epoch: found.leader_epoch,
        });
        let before = self.led.get(&id).copied();
        match (before, wanted) {
            (None, None) => Ok(()),
            (Some(before), Some(wanted)) if before == wanted => Ok(()),
            (Some(before), Some(wanted)) if before.topic_id == wanted.topic_id => {
                self.led.insert(id, wanted);
                let next = LeaderEpoch(before.leader_epoch.0.saturating_add(1));
                if let Some(shard) = self.shards.get(&id) {
                    shard.leader_epoch_changed(wanted.leader_epoch, wanted.leader_epoch == next);
                }
                Ok(())
            }
            (_, Some(wanted)) => {
                self.resign(id);
                self.led.insert(id, wanted);
                self.spawn(id).await
            }
            (Some(_), None) => {
                self.resign(id);
                Ok(())
            }
        }
    }

    /// Ends a shard that no longer leads. It replies to waiting callers first.
    fn resign(&mut self, id: ShardId) {
        self.led.remove(&id);
        drop(self.children.forget(&id));
        if let Some(shard) = self.shards.get(&id) {
            self.shards.remove(&id);
            shard.resign();
        }
    }

    async fn spawn(&mut self, id: ShardId) -> ActorResult {
        let Some(led) = self.led.get(&id) else {
            return Ok(());
        };
        let in_flight = self.in_flight.entry(id).or_default().clone();
        let partition = TopicIdPartition { topic_id: led.topic_id, partition: id.partition };
        let source = LoadSource {
            host: Arc::clone(&self.host),
            partitions: self.partitions.clone(),
            partition,
            leader_epoch: led.leader_epoch,
            in_flight,
        };
        let args = CoordinatorShardArgs { source, callees: self.callees.clone() };

        // Returns at once: the shard loads after its start.
        let change = match id.kind {
            ShardKind::Group => {
                let shard = CoordinatorShard::<GroupMachine>::default();
                self.children.spawn_and_wait(id, &id.actor_name(), shard, args).await
            }
            ShardKind::MirrorState => {
                let shard = CoordinatorShard::<MirrorStateMachine>::default();
                self.children.spawn_and_wait(id, &id.actor_name(), shard, args).await
            }
            ShardKind::Share => {
                let shard = CoordinatorShard::<ShareMachine>::default();
                self.children.spawn_and_wait(id, &id.actor_name(), shard, args).await
            }
            ShardKind::Transaction => {
                let shard = CoordinatorShard::<TransactionMachine>::default();
                self.children.spawn_and_wait(id, &id.actor_name(), shard, args).await
            }
        };
        self.on_start_or_end(change)
    }

    /// Makes this node's shards remove the data of deleted topics, and the states that topics had
    /// in other mirrors. The other nodes get the same delta and do the same. A shard that is about
    /// to start finds such data by itself.
    fn remove_stale(&self, delta: &MetadataDelta) {
        let topics = StaleTopics::of(delta, &self.host.image(), self.host.clock.wall_time());
        let affected: Vec<ShardId> =
            self.led.keys().copied().filter(|id| topics.affects(id.kind)).collect();
        let stale = Arc::new(Stale::Topics(topics));
        for shard in affected.iter().filter_map(|id| self.shards.get(id)) {
            shard.remove_stale(&stale);
        }
    }
}

#[cfg(test)]
mod tests;
