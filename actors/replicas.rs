//! Supervises this node's partitions, and the fetchers that keep its followers up to date. Turns
//! image deltas into running actors and assignments; copies and serves nothing itself.

pub(crate) mod fetch_session;
pub(crate) mod internal_topics;
pub(crate) mod isr_changes;
mod replica_fetcher;

mod absences;
mod deleted_keys;
mod follower_throttle;
mod leader_log;
mod recopy;
mod repair;
mod standby;
mod strays;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chaos_api::ActorKind;
use protocol::ids::{NodeId, TopicId, TopicIdPartition};
use ractor::{ActorCell, ActorRef};
use raft::{MetadataDelta, MetadataImage, ReplicaFault, ResourceKind};
use storage::LogId;

use self::standby::ReplicasStandby;
use crate::host::Host;
use crate::host::fetcher_number::FetcherNumber;
use crate::limits::sizes;
use crate::partition::isr_change::IsrChanges;
use crate::partition::mirror::services::MirrorServices;
use crate::partition::standby::services::StandbyServices;
use crate::partition::waiters::Waiters;
use crate::partition::{Partition, PartitionArgs, PartitionHandle, PartitionShared};
use crate::replicas::isr_changes::SharedQueue;
use crate::replicas::replica_fetcher::{ReplicaFetcher, ReplicaFetcherArgs, ReplicaFetcherHandle};
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use crate::supervision::children::{ChildMsg, Children, EndedChild};
use crate::supervision::part::Part;
use crate::supervision::registry::ActorRegistry;
use crate::supervision::supervisor::{ActorResult, Supervisor, SupervisorActor};
use crate::supervision::{OFFLINE_PAUSE, RestartPolicy, SupervisorAction};

/// A child of [`Replicas`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReplicasChild {
    /// A replica.
    Partition(TopicIdPartition),
    /// A fetcher.
    Fetcher(FetcherKey),
}

/// Identifies a fetcher, which copies a part of what one broker leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FetcherKey {
    leader: NodeId,
    number: FetcherNumber,
}

fn policy_of(child: &ReplicasChild) -> RestartPolicy {
    match child {
        ReplicasChild::Partition(_) => RestartPolicy::ThenOffline,
        ReplicasChild::Fetcher(_) => RestartPolicy::Always,
    }
}

/// Messages to the supervisor.
#[derive(Debug)]
pub(crate) enum ReplicasMsg {
    /// The image changed; the host already has the new one.
    ImageChanged(Arc<MetadataDelta>),
    /// The start of a partition or fetcher has finished, or its restart is due.
    Child(ChildMsg<ReplicasChild>),
    /// An attempt to repair a damaged replica has ended, and may have truncated its log.
    RepairEnded(TopicIdPartition),
    /// A replica has no more keys to compare.
    KeyRepairEnded(TopicIdPartition),
    /// The disk has become full, or has space again.
    DiskSpaceChanged,
}

/// The supervisor's start arguments.
#[derive(Debug, Clone)]
pub(crate) struct ReplicasArgs {
    pub host: Arc<Host>,
    /// The running partitions, for the rest of the node.
    pub partitions: ActorRegistry<TopicIdPartition, PartitionHandle>,
    /// The waiters of each partition, which survive restarts of this actor.
    pub waiters: ActorRegistry<TopicIdPartition, Arc<Waiters>>,
    /// The queue for ISR changes.
    pub isr_changes: IsrChanges,
    /// The receiving end of that queue, which survives restarts of this actor.
    pub isr_queue: SharedQueue,
    /// The services that partitions of mirror topics need from the rest of the node.
    pub mirror_services: Arc<dyn MirrorServices>,
    /// Those that only a standby's partitions need.
    pub standby_services: Arc<dyn StandbyServices>,
}

/// The actor; everything mutable is in [`ReplicasState`].
pub(crate) type Replicas = SupervisorActor<ReplicasState>;

/// The state of one incarnation of the supervisor.
#[derive(Debug)]
pub(crate) struct ReplicasState {
    host: Arc<Host>,
    partitions: ActorRegistry<TopicIdPartition, PartitionHandle>,
    waiters: ActorRegistry<TopicIdPartition, Arc<Waiters>>,
    isr_changes: IsrChanges,
    mirror_services: Arc<dyn MirrorServices>,
    standby_services: Arc<dyn StandbyServices>,
    children: Children<ReplicasChild>,
    shared: BTreeMap<TopicIdPartition, Arc<PartitionShared>>,
    /// How many fetchers share the partitions of one leader. Each starts with its first partition.
    fetcher_count: u8,
    fetchers: BTreeMap<FetcherKey, ReplicaFetcherHandle>,
    /// Which fetcher copies for each running follower.
    assigned: BTreeMap<TopicIdPartition, FetcherKey>,
    /// Partitions that ended too often, until a later start succeeds.
    offline: BTreeSet<TopicIdPartition>,
    /// Damaged replicas that are checking their leader.
    repairs: BTreeMap<TopicIdPartition, AbortOnDrop>,
    /// Replicas that may have keys which their mirror's source has deleted.
    key_repairs: BTreeMap<TopicIdPartition, AbortOnDrop>,
    /// Leaders in mirrors that wait for an absent replica.
    absences: BTreeMap<TopicIdPartition, AbortOnDrop>,
    /// Whether the image has this broker's current registration. An older image may name leaders
    /// and followers of long ago, so nothing is started from it.
    caught_up: bool,
    myself: ActorRef<ReplicasMsg>,
    tasks: Tasks<ReplicasMsg>,
    /// Runs once caught up: an older image may lack replicas that were added since.
    _replica_warning: Option<AbortOnDrop>,
    standby: ReplicasStandby,
}

impl Supervisor for ReplicasState {
    type Msg = ReplicasMsg;
    type Args = ReplicasArgs;
    type Child = ReplicasChild;

    async fn start(
        myself: ActorRef<ReplicasMsg>,
        tasks: Tasks<ReplicasMsg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let ReplicasArgs {
            host,
            partitions,
            waiters,
            isr_changes,
            isr_queue,
            mirror_services,
            standby_services,
        } = args;
        tasks.spawn_background(isr_changes::run(
            Arc::clone(&host),
            partitions.running(),
            isr_queue,
        ));
        host.subscribe(Part::Replicas, &myself, ReplicasMsg::ImageChanged);

        let children = host.children(Part::Replicas.name(), &tasks, ReplicasMsg::Child, policy_of);
        let threads = host.runtimes.data.metrics().num_workers();
        let fetcher_count = sizes::replica_fetchers(host.config.num_replica_fetchers, threads);
        let mut state = ReplicasState {
            host,
            partitions,
            waiters,
            isr_changes,
            mirror_services,
            standby_services,
            children,
            shared: BTreeMap::new(),
            fetcher_count,
            fetchers: BTreeMap::new(),
            assigned: BTreeMap::new(),
            offline: BTreeSet::new(),
            repairs: BTreeMap::new(),
            key_repairs: BTreeMap::new(),
            absences: BTreeMap::new(),
            caught_up: false,
            myself,
            tasks,
            _replica_warning: None,
            standby: ReplicasStandby::default(),
        };

        state.start_if_caught_up();
        Ok(state)
    }

    async fn handle(&mut self, message: ReplicasMsg) -> ActorResult {
        match message {
            ReplicasMsg::ImageChanged(delta) => self.on_image_changed(&delta),
            ReplicasMsg::Child(message) => self.on_child_message(message).await?,
            ReplicasMsg::RepairEnded(id) => self.on_repair_ended(id),
            ReplicasMsg::KeyRepairEnded(id) => {
                self.key_repairs.remove(&id);
                let image = self.host.image();
                deleted_keys::start_if_due(self, &image, id);
            }
            // Each partition then reports its fault again.
            ReplicasMsg::DiskSpaceChanged => {
                for partition in &self.partitions.all() {
                    partition.image_changed();
                }
            }
        }
        Ok(())
    }

    fn children(&mut self) -> &mut Children<ReplicasChild> {
        &mut self.children
    }

    async fn restart(&mut self, child: ReplicasChild) -> ActorResult {
        match child {
            ReplicasChild::Partition(id) => self.spawn_partition(&self.host.image(), id),
            ReplicasChild::Fetcher(key) => self.spawn_fetcher(key),
        }
        Ok(())
    }

    fn on_child_running(&mut self, child: ReplicasChild, cell: ActorCell) {
        match child {
            ReplicasChild::Partition(id) => self.on_partition_running(id, cell),
            ReplicasChild::Fetcher(key) => self.on_fetcher_running(key, cell),
        }
    }

    fn on_child_ended(&mut self, ended: &EndedChild<ReplicasChild>) -> ActorResult {
        match ended.key {
            ReplicasChild::Partition(id) => {
                self.partitions.remove(&id);
                self.key_repairs.remove(&id);
                if let Some(shared) = self.shared.get(&id) {
                    shared.fence();
                }
                let image = self.host.image();
                self.assign(&image, id);
                if ended.verdict == SupervisorAction::GiveUp && self.offline.insert(id) {
                    tracing::error!(
                        partition = %id, pause = ?OFFLINE_PAUSE,
                        "ended too often: it is offline, and restarted after a pause"
                    );
                }
                self.report_if_offline(&image, id);
            }
            ReplicasChild::Fetcher(key) => {
                self.fetchers.remove(&key);
            }
        }
        Ok(())
    }
}

/// What happens to the log of a replica that leaves this node.
#[derive(Debug, Clone, Copy)]
enum LogDisposal {
    Delete,
    /// Keeps the log for a while as a stray.
    SetAside,
}

impl ReplicasState {
    /// Starts everything, once, as soon as the image has this broker's current registration.
    fn start_if_caught_up(&mut self) {
        let epoch = self.host.broker_epoch();
        let image = self.host.image();
        let registered = image.cluster.broker(self.host.node_id());
        if self.caught_up || registered.is_none_or(|broker| broker.epoch != epoch) {
            return;
        }

        let warning = internal_topics::warn_while_lacking(Arc::clone(&self.host));
        self._replica_warning = Some(AbortOnDrop::new(self.tasks.spawn_background(warning)));
        self.watch_disk_space();

        self.review_found_logs(&image);
        self.start_everything();

        let node = self.host.node_id();
        let count = self.shared.len();
        tracing::info!(%node, count, "starting the replicas");
        standby::on_caught_up(self);
    }

    /// Disposes of the logs found at startup that belong to no replica, unless this node's
    /// metadata is known to be outdated. The logs of a failback have rules of their own.
    fn review_found_logs(&self, image: &MetadataImage) {
        let Ok(log_dir) = self.host.log_dir() else { return };
        if self.host.consensus().is_some_and(|own| own.is_outdated()) {
            return;
        }

        standby::delete_dropped_staging_logs(self);

        let me = self.host.node_id();
        let is_staging = raft::standby::staging::is_staging_name;
        for name in log_dir.missing().iter().filter(|name| !is_staging(&name.topic)) {
            strays::review_missing(&self.host, &log_dir, image, name);
        }
        for log in log_dir.found().iter().filter(|log| !standby::is_left_to_swap(image, log, me)) {
            strays::review_found(&self.host, &log_dir, image, log);
        }
    }

    fn watch_disk_space(&self) {
        let Ok(log_dir) = self.host.log_dir() else { return };
        let myself = self.myself.clone();
        log_dir.space().set_listener(move || {
            if myself.cast(ReplicasMsg::DiskSpaceChanged).is_err() {
                tracing::trace!("the supervisor of the replicas is gone");
            }
        });
    }

    /// On a (re)start: starts everything that the image assigns to this node.
    fn start_everything(&mut self) {
        let image = self.host.image();
        for dead in self.partitions.all() {
            let id = dead.shared().id();
            let shared = dead.shared();
            shared.fence();
            self.partitions.remove(&id);
            // The topic was deleted while this actor was down.
            if !shared.is_current(&image)
                && !standby::is_left_to_swap(&image, &shared.log_id(), self.host.node_id())
                && let Ok(log_dir) = self.host.log_dir()
            {
                delete_log(&log_dir, shared.log_id());
            }
        }

        for (id, _) in self.waiters.entries() {
            let partition = image.logs().partition(id);
            if partition.is_some_and(|partition| partition.is_replica(self.host.node_id())) {
                continue;
            }
            self.waiters.remove(&id);
            self.isr_changes.forget(id);
            // The partition moved to other brokers while this actor was down.
            if let Some(topic) = partition.and(image.topics.by_id(id.topic_id))
                && let Ok(log_dir) = self.host.log_dir()
            {
                let TopicIdPartition { topic_id, partition } = id;
                let incarnation = Some(topic.log_incarnation);
                let topic = topic.name.clone();
                let log = LogId { topic, topic_id, partition, incarnation };
                strays::set_aside(&log_dir, log, self.host.clock.wall_time());
            }
        }

        for (id, _) in image.logs().partitions() {
            self.reconcile(&image, id, LogDisposal::SetAside);
        }
        self.caught_up = true;
    }

    fn on_image_changed(&mut self, delta: &MetadataDelta) {
        if !self.caught_up {
            return self.start_if_caught_up();
        }
        let image = self.host.image();
        let disposal =
            if delta.from_snapshot { LogDisposal::SetAside } else { LogDisposal::Delete };
        for id in &delta.removed_partitions {
            // The image may be newer than the delta, and what runs here may already be the
            // successor.
            if self.shared.get(id).is_none_or(|shared| !shared.is_current(&image)) {
                self.remove(&image, *id, disposal);
            }
        }
        for id in &delta.partitions {
            self.reconcile(&image, *id, disposal);
        }
        standby::after_reconciling(self);
        for broker in &delta.brokers {
            self.on_broker_changed(&image, *broker);
        }
        // A change of a topic's settings affects all its partitions.
        for resource in &delta.configs {
            match resource.kind {
                ResourceKind::Topic => {
                    if let Some(topic_id) = image.topics.id_of(&resource.name) {
                        self.notify_topic(&image, delta, topic_id);
                    }
                }
                // Topics inherit what they have not set themselves.
                ResourceKind::Broker => {
                    for partition in &self.partitions.all() {
                        partition.image_changed();
                    }
                }
                // It says whether their retention applies.
                ResourceKind::Mirror => {
                    for topic in image.mirror_topics(&resource.name) {
                        self.notify_topic(&image, delta, topic.id);
                    }
                }
                ResourceKind::Group | ResourceKind::ClientMetrics => {}
            }
        }
    }

    /// A broker that may join ISRs again may already have everything of idle partitions, which its
    /// fetches do not mention: make their leaders check.
    fn on_broker_changed(&mut self, image: &MetadataImage, broker: NodeId) {
        let me = self.host.node_id();
        if broker == me || !image.cluster.is_active(broker) {
            return;
        }
        for (id, handle) in self.partitions.entries() {
            let partition = image.logs().partition(id);
            let waits = partition.is_some_and(|partition| {
                partition.leader == Some(me)
                    && partition.is_replica(broker)
                    && !partition.is_in_sync(broker)
            });
            if waits {
                handle.image_changed();
            }
        }
    }

    /// Notifies a topic's partitions, except those in `delta`, which have just been notified.
    fn notify_topic(&mut self, image: &MetadataImage, delta: &MetadataDelta, topic_id: TopicId) {
        let Some(topic) = image.logs().by_id(topic_id) else {
            return;
        };
        if let Some(staging) = image.logs().replacement_of(topic_id) {
            self.notify_topic(image, delta, staging.id);
        }
        for partition in topic.partitions.keys() {
            let id = TopicIdPartition { topic_id, partition: *partition };
            if !delta.partitions.contains(&id)
                && let Some(handle) = self.partitions.get(&id)
            {
                handle.image_changed();
            }
        }
    }

    /// Brings one partition of this node in line with the image. If it has moved to other brokers,
    /// `disposal` says what happens to its log.
    fn reconcile(&mut self, image: &MetadataImage, id: TopicIdPartition, disposal: LogDisposal) {
        let me = self.host.node_id();
        let Some(partition) = image.logs().partition(id) else {
            return;
        };
        if !partition.is_replica(me) {
            return self.remove(image, id, disposal);
        }

        standby::prepare_related_replicas(self, image, id);
        if let Some(handle) = self.partitions.get(&id) {
            handle.image_changed();
        } else if !self.shared.contains_key(&id)
            && let Some(topic) = image.logs().by_id(id.topic_id)
        {
            let name = topic.name.clone();
            let incarnation = topic.log_incarnation;
            let waiters = self.waiters.get(&id).unwrap_or_default();
            self.waiters.insert(id, Arc::clone(&waiters));
            let mut shared =
                PartitionShared::new(name, id.topic_id, id.partition, incarnation, waiters);
            if !self.caught_up {
                standby::on_restart(&self.host, &mut shared);
            }
            self.shared.insert(id, Arc::new(shared));
            self.spawn_partition(image, id);
        }

        self.assign(image, id);
        self.repair_if_due(image, id);
        deleted_keys::start_if_due(self, image, id);
        absences::watch_if_due(self, image, id);
        self.report_if_offline(image, id);
    }

    /// Reports to the controller that another replica must lead. The partition withdraws that
    /// when it runs again.
    fn report_if_offline(&self, image: &MetadataImage, id: TopicIdPartition) {
        if self.offline.contains(&id) {
            self.host.replica_reports.set(image, id, Some(ReplicaFault::Offline), None);
        }
    }

    /// Assigns a running follower to its fetcher, or removes it there.
    fn assign(&mut self, image: &MetadataImage, id: TopicIdPartition) {
        let me = self.host.node_id();
        let wanted = image.logs().partition(id).and_then(|partition| {
            let leader = partition.leader.filter(|leader| *leader != me)?;
            if !self.partitions.get(&id)?.shared().is_current(image) {
                return None;
            }
            let number = FetcherNumber::of_partition(id, self.fetcher_count);
            let key = FetcherKey { leader, number };
            partition.is_replica(me).then_some((key, partition.leader_epoch))
        });

        let before = self.assigned.get(&id).copied();
        if let Some(old) = before
            && wanted.map(|(key, _)| key) != Some(old)
        {
            self.assigned.remove(&id);
            if let Some(fetcher) = self.fetchers.get(&old) {
                fetcher.unassign(id);
            }
        }

        let Some((key, leader_epoch)) = wanted else {
            return;
        };
        let Some(shared) = self.shared.get(&id) else {
            return;
        };
        self.assigned.insert(id, key);
        let child = ReplicasChild::Fetcher(key);
        match self.fetchers.get(&key) {
            Some(fetcher) => fetcher.assign(id, leader_epoch, Arc::clone(shared)),
            None if !self.children.contains(&child) => self.spawn_fetcher(key),
            // The fetcher is starting, and will get everything assigned to it then.
            None => {}
        }
    }

    /// Ends a replica. `disposal` says what happens to its log.
    fn remove(&mut self, image: &MetadataImage, id: TopicIdPartition, disposal: LogDisposal) {
        if let Some(key) = self.assigned.remove(&id)
            && let Some(fetcher) = self.fetchers.get(&key)
        {
            fetcher.unassign(id);
        }

        self.children.stop_and_forget(&ReplicasChild::Partition(id));
        self.offline.remove(&id);
        self.repairs.remove(&id);
        self.key_repairs.remove(&id);
        self.absences.remove(&id);
        self.partitions.remove(&id);
        let Some(shared) = self.shared.remove(&id) else {
            return;
        };

        shared.fence();
        self.waiters.remove(&id);
        self.isr_changes.forget(id);
        self.host.replica_reports.forget(id);
        self.standby.on_replica_removed();

        if standby::is_left_to_swap(image, &shared.log_id(), self.host.node_id()) {
            return;
        }
        // If a takeover has failed, the log still has the incarnation from before the swap.
        let log =
            LogId { incarnation: shared.view().map(|_| shared.incarnation), ..shared.log_id() };
        let Ok(log_dir) = self.host.log_dir() else { return };

        match disposal {
            LogDisposal::SetAside => strays::set_aside(&log_dir, log, self.host.clock.wall_time()),
            // Nobody has asked to delete records: the topic still exists.
            LogDisposal::Delete if image.logs().by_id(id.topic_id).is_some() => {
                let reply = log_deletion(&log);
                log_dir.delete_moved(log, self.host.clock.wall_time(), reply);
            }
            LogDisposal::Delete => delete_log(&log_dir, log),
        }
    }

    fn spawn_partition(&mut self, image: &MetadataImage, id: TopicIdPartition) {
        // An outdated replica is removed by a delta that is on its way.
        let Some(shared) = self.shared.get(&id).filter(|shared| shared.is_current(image)) else {
            return;
        };
        let shared = Arc::clone(shared);

        // Request the lease now, not when the actor starts: if the topic is deleted meanwhile, the
        // log writer creates the log first and then deletes it, so nothing blocks a new topic of
        // the same name.
        let lease = shared.request_lease(&self.host, image);
        let args = PartitionArgs {
            host: Arc::clone(&self.host),
            isr_changes: self.isr_changes.clone(),
            mirror_services: Arc::clone(&self.mirror_services),
            standby_services: Arc::clone(&self.standby_services),
            shared: Arc::clone(&shared),
            lease,
        };

        // In the background: the lease is granted when the log writer gets to it, and many
        // partitions start together.
        let child = ReplicasChild::Partition(id);
        self.children.spawn(child, &shared.actor_name(), Partition::default(), args);
    }

    fn spawn_fetcher(&mut self, key: FetcherKey) {
        let host = Arc::clone(&self.host);
        let partitions = self.partitions.running();
        let FetcherKey { leader, number } = key;
        let args = ReplicaFetcherArgs { host, partitions, leader, number };
        let child = ReplicasChild::Fetcher(key);
        let name = match number.index {
            0 => ActorKind::ReplicaFetcher.named(leader),
            index => ActorKind::ReplicaFetcher.named(format_args!("{leader}-{index}")),
        };
        self.children.spawn(child, &name, ReplicaFetcher::default(), args);
    }

    fn on_partition_running(&mut self, id: TopicIdPartition, cell: ActorCell) {
        let Some(shared) = self.shared.get(&id) else { return };
        let handle = PartitionHandle::new(cell.into(), Arc::clone(shared));
        self.partitions.insert(id, handle.clone());
        // The image may have changed while it was starting.
        handle.image_changed();
        let image = self.host.image();
        let was_offline = self.offline.remove(&id);
        self.assign(&image, id);
        self.repair_if_due(&image, id);
        deleted_keys::start_if_due(self, &image, id);
        if was_offline {
            tracing::info!(partition = %id, "the partition is online again");
        }
    }

    fn on_fetcher_running(&mut self, key: FetcherKey, cell: ActorCell) {
        let fetcher = ReplicaFetcherHandle::new(cell.into());
        let image = self.host.image();
        for (id, _) in self.assigned.iter().filter(|(_, to)| **to == key) {
            if let (Some(shared), Some(partition)) =
                (self.shared.get(id), image.logs().partition(*id))
                && shared.is_current(&image)
            {
                fetcher.assign(*id, partition.leader_epoch, Arc::clone(shared));
            }
        }
        self.fetchers.insert(key, fetcher);
    }
}

fn delete_log(log_dir: &storage::LogDir, log: LogId) {
    let reply = log_deletion(&log);
    log_dir.delete(log, reply);
}

/// The callback that logs the outcome of a deletion.
fn log_deletion(log: &LogId) -> storage::LogReply<()> {
    let name = log.to_string();
    Box::new(move |result| match result {
        Ok(()) => tracing::info!(log = name, "deleted"),
        // The node is ending, and deletes the log at its next start.
        Err(error @ storage::Error::DirectoryClosed { .. }) => {
            tracing::debug!(log = name, %error, "the log was not deleted");
        }
        Err(error) => tracing::error!(log = name, %error, "the log was not deleted"),
    })
}

#[cfg(test)]
mod tests;
