//! Manages a mirror's fetchers and assigns partitions to them. Scans and the fetchers' reports
//! show which source broker leads each partition.

mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::fetching::SourceLeader;
use mirror::{FetchEvent, SourceError, SourceEvent};
use protocol::ids::{
    LeaderEpoch, PartitionIndex, TimestampMs, TopicId, TopicIdPartition, TopicName,
};
use ractor::{ActorCell, RpcReplyPort};
use tokio::sync::oneshot;

use self::slots::{FETCHERS_MAX, Slots};
use super::MirrorState;
use crate::mirrors::mirror_fetcher::{
    Assignment, FetcherId, FetcherReport, MirrorFetcher, MirrorFetcherArgs, MirrorFetcherHandle,
};
use crate::mirrors::source::scan::TopicFault;
use crate::mirrors::throttled::is_throttled;
use crate::partition::mirror::services::SourcePartition;
use crate::runtime::mailbox::respond;

/// How long a source broker may be down, while others respond, before its partitions are notified.
const BROKER_DOWN_AFTER_MS: i64 = 5_000;

/// How often to check whether another broker leads instead.
const BROKER_DOWN_PAUSE: Duration = Duration::from_secs(1);

/// Everything that this node fetches for one mirror.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    partitions: BTreeMap<TopicIdPartition, FetchedPartition>,
    pub(super) fetchers: BTreeMap<FetcherId, MirrorFetcherHandle>,
    /// Fetchers whose broker does not respond, and since when.
    down: BTreeMap<FetcherId, TimestampMs>,
    slots: Slots,
    /// The fetchers that each partition was ever handed to. Only they can be appending to it.
    recipients: BTreeMap<TopicId, BTreeMap<PartitionIndex, Vec<FetcherId>>>,
}

#[derive(Debug)]
struct FetchedPartition {
    partition: SourcePartition,
    /// The leader epoch here.
    leader_epoch: LeaderEpoch,
    /// The partition's fetcher and the source's leader epoch; `None` while its leader there is not
    /// known.
    placement: Option<(FetcherId, LeaderEpoch)>,
    /// Whether its last notification was that the source is unreachable.
    notified_unreachable: bool,
}

/// How a reassignment treats a partition whose leader at the source has not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfUnchanged {
    /// Fetching starts over at the log end.
    Restart,
    /// Fetching goes on undisturbed.
    Continue,
}

impl Fetching {
    /// The topics being fetched.
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicName> + '_ {
        self.partitions.values().map(|fetched| fetched.partition.topic.clone())
    }

    pub(super) fn contains(&self, id: TopicIdPartition) -> bool {
        self.partitions.contains_key(&id)
    }

    /// An outage of the source is over: all partitions are notified of the next one.
    pub(super) fn end_outage(&mut self) {
        for fetched in self.partitions.values_mut() {
            fetched.notified_unreachable = false;
        }
    }

    fn ids(&self) -> Vec<TopicIdPartition> {
        self.partitions.keys().copied().collect()
    }

    pub(super) fn fetcher_of(&self, id: TopicIdPartition) -> Option<FetcherId> {
        self.partitions.get(&id)?.placement.map(|(fetcher, _)| fetcher)
    }

    /// The source's broker from which a partition is fetched, and its topic's id there.
    pub(super) fn origin_of(&self, id: TopicIdPartition) -> Option<(i32, TopicId)> {
        Some((self.fetcher_of(id)?.broker, self.partitions.get(&id)?.partition.source_id))
    }

    fn add_recipient(&mut self, id: TopicIdPartition, fetcher: FetcherId) {
        let of_topic = self.recipients.entry(id.topic_id).or_default();
        let recipients = of_topic.entry(id.partition).or_default();
        if !recipients.contains(&fetcher) {
            recipients.push(fetcher);
        }
    }

    /// A fetcher without partitions sends nothing, so it never reports that its broker responds
    /// again.
    fn forget_unused_brokers(&mut self) {
        let used: BTreeSet<FetcherId> =
            self.partitions.keys().filter_map(|id| self.fetcher_of(*id)).collect();
        self.down.retain(|fetcher, _| used.contains(fetcher));
    }
}

impl MirrorState {
    pub(super) fn on_start_fetching(
        &mut self,
        partition: SourcePartition,
        leader_epoch: LeaderEpoch,
    ) {
        let id = partition.id();
        let is_replacement = id.topic_id != partition.topic_id;
        let before = self.fetching.partitions.remove(&id);
        // Nothing was fetched for a topic that gets a replacement, so the last scan is outdated.
        let needs_scan = before.is_none() && is_replacement;
        if before.is_none() {
            self.shared.offsets.begin(id, self.host.clock.now());
        }
        let placement = before.and_then(|fetched| fetched.placement);
        let fetched =
            FetchedPartition { partition, leader_epoch, placement, notified_unreachable: false };
        self.fetching.partitions.insert(id, fetched);

        if needs_scan {
            return self.request_scan();
        }
        if let Some(since) = self.shared.unreachable_since() {
            self.notify_unreachable(id, since);
        }

        let known = self.scans.latest.as_ref().is_some_and(|scan| {
            self.fetching
                .partitions
                .get(&id)
                .is_some_and(|fetched| scan.leader(&fetched.partition).is_ok())
        });
        if known {
            self.reassign(id, IfUnchanged::Restart);
        } else {
            self.unassign(id);
            self.request_scan();
        }
    }

    /// Stops fetching partitions that this node no longer leads. Usually their state machines do
    /// that, but deleted and reassigned partitions have none left.
    pub(super) fn release_partitions_not_led(&mut self) {
        let image = self.host.image();
        let me = self.host.node_id();
        let is_led = |id: TopicIdPartition| {
            let topic = image.logs().by_id(id.topic_id);
            let topic = topic.filter(|topic| {
                topic.mirror.as_ref().is_some_and(|member| member.mirror == self.shared.name)
            });
            let partition = topic.and_then(|topic| topic.partitions.get(&id.partition));
            partition.is_some_and(|partition| partition.leader == Some(me))
        };

        self.shared.offsets.retain(is_led);
        self.shared.last_fetchers.lock().retain(|id, _| is_led(*id));
        // A replacement uses the slots of the topic that it replaces, so the fetchers stay.
        let is_replaced = |id: TopicId| image.logs().replacement_of(id).is_some();
        self.fetching.slots.retain(|id| is_led(id) || is_replaced(id.topic_id));

        let ids = self.fetching.ids().into_iter();
        for id in ids.filter(|id| !is_led(*id)).collect::<Vec<_>>() {
            tracing::debug!(mirror = %self.shared.name, partition = %id, "led elsewhere or gone");
            let released = self.release(id);
            let shared = Arc::clone(&self.shared);
            self.tasks.spawn_background(async move {
                let _ = join_all(released).await;
                shared.offsets.retain(|known| known != id);
            });
        }
        self.fetching.recipients.retain(|id, _| image.logs().by_id(*id).is_some());
    }

    /// Releases a partition from every fetcher that had it: a previous one may still be
    /// appending.
    fn release(&mut self, id: TopicIdPartition) -> Vec<oneshot::Receiver<()>> {
        self.fetching.partitions.remove(&id);
        self.shared.last_fetchers.lock().remove(&id);
        self.shared.offsets.end(id);
        let Fetching { recipients, fetchers, .. } = &self.fetching;
        let recipients = recipients.get(&id.topic_id).and_then(|topic| topic.get(&id.partition));
        recipients
            .into_iter()
            .flatten()
            .filter_map(|fetcher_id| fetchers.get(fetcher_id)?.release(id))
            .collect()
    }

    pub(super) fn on_stop_fetching(&mut self, id: TopicIdPartition, reply: RpcReplyPort<()>) {
        if !self.is_end_reported_promptly(id) || self.shared.offsets.awaits_first_response(id) {
            self.shared.offsets.outdate(id, self.host.clock.now());
        }
        let released = self.release(id);
        if released.is_empty() {
            return respond(reply, ());
        }
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn_background(async move {
            // A dead fetcher appends nothing.
            let _ = join_all(released).await;
            // A fetcher may have recorded a response in the meantime.
            shared.offsets.end(id);
            respond(reply, ());
        });
    }

    /// Whether fetches report a partition's end offset at the source promptly. Throttled fetches
    /// do not.
    fn is_end_reported_promptly(&self, id: TopicIdPartition) -> bool {
        let fetched = self.fetching.partitions.get(&id);
        fetched.is_some_and(|fetched| {
            fetched.placement.is_none_or(|(fetcher_id, _)| !fetcher_id.throttled)
        })
    }

    /// Reassigns all partitions according to the last scan.
    pub(super) fn reassign_all(&mut self) {
        for id in self.fetching.ids() {
            let covered = match (self.fetching.partitions.get(&id), &self.scans.latest) {
                (Some(fetched), Some(scan)) => scan.covers(&fetched.partition.topic),
                _ => false,
            };
            if covered {
                self.reassign(id, IfUnchanged::Continue);
            } else {
                self.request_scan();
            }
        }
        self.report_down_brokers();
    }

    /// Assigns a partition to the fetcher of its leader at the source, according to the last scan.
    fn reassign(&mut self, id: TopicIdPartition, if_unchanged: IfUnchanged) {
        let Some(fetched) = self.fetching.partitions.get_mut(&id) else {
            return;
        };
        let Some(scan) = &self.scans.latest else {
            return;
        };
        let leader = match scan.leader(&fetched.partition) {
            Ok(leader) => leader,
            // A partition that has a fetcher stays with it.
            Err(TopicFault::Failed(error @ SourceError::Temporary { .. })) => {
                if fetched.placement.is_none() {
                    self.record_temporary_error(id, &error);
                }
                return self.request_scan_in(super::TEMPORARY_ERROR_PAUSE);
            }
            Err(TopicFault::Failed(error)) => return self.fail(id, error),
            Err(TopicFault::Missing) if self.scans.is_deleted(&fetched.partition.topic) => {
                return self.fail(id, SourceError::TopicDeleted);
            }
            Err(TopicFault::Missing) => return self.recheck_missing_topics(),
        };
        fetched.partition.source_id = scan.source_id(&fetched.partition);
        let restart = if_unchanged == IfUnchanged::Restart;
        match fetched.placement {
            // A fetcher has seen a newer leader than this scan.
            Some((fetcher_id, epoch)) if leader.epoch < epoch => {
                if restart {
                    self.assign(id, SourceLeader { broker: Some(fetcher_id.broker), epoch });
                }
            }
            Some((fetcher_id, epoch))
                if !restart
                    && leader.broker == Some(fetcher_id.broker)
                    && leader.epoch == epoch => {}
            Some(_) | None => self.assign(id, leader),
        }
    }

    /// The fetcher for a partition that this broker of the source leads.
    fn fetcher_for(&mut self, id: TopicIdPartition, broker: i32) -> Option<FetcherId> {
        let partition = &self.fetching.partitions.get(&id)?.partition;
        let throttled = is_throttled(&self.host, &self.shared.name, partition);
        let index = if self.host.config.has_fixed_mirror_fetchers() {
            fetcher_index(partition, self.host.config.mirror.num_replica_fetchers)
        } else {
            let live = TopicIdPartition { topic_id: partition.topic_id, ..id };
            self.fetching.slots.take(live, broker)
        };
        Some(FetcherId { broker, index, throttled })
    }

    /// Moves partitions to the right fetchers after the throttles have changed.
    pub(super) fn reassign_misplaced(&mut self) {
        let partitions = self.fetching.partitions.iter();
        let misplaced = partitions.filter_map(|(id, fetched)| {
            let (fetcher_id, epoch) = fetched.placement?;
            let throttled = is_throttled(&self.host, &self.shared.name, &fetched.partition);
            (fetcher_id.throttled != throttled)
                .then_some((*id, SourceLeader { broker: Some(fetcher_id.broker), epoch }))
        });
        for (id, leader) in misplaced.collect::<Vec<_>>() {
            self.assign(id, leader);
        }
    }

    fn assign(&mut self, id: TopicIdPartition, leader: SourceLeader) {
        let Some(broker) = leader.broker else {
            self.unassign(id);
            let pause = self.shared.fetch_config(&self.host).fetch.backoff.max(BROKER_DOWN_PAUSE);
            return self.request_scan_in(pause);
        };
        let fetcher = self.fetcher_for(id, broker);
        let Some((fetcher, fetched)) = fetcher.zip(self.fetching.partitions.get_mut(&id)) else {
            return;
        };
        if let Some((old, epoch)) = fetched.placement.replace((fetcher, leader.epoch)) {
            if leader.epoch > epoch && leader.epoch > LeaderEpoch::NONE {
                let seen = FetchEvent::EpochSeen { epoch: leader.epoch };
                self.partitions.notify(id, fetched.leader_epoch, seen);
            }
            if let Some(old) = self.fetching.fetchers.get(&old).filter(|_| old != fetcher) {
                drop(old.release(id));
            }
        }
        self.hand_over(id);
    }

    /// Hands a partition to its fetcher, which is started if needed.
    fn hand_over(&mut self, id: TopicIdPartition) {
        let Some(fetched) = self.fetching.partitions.get(&id) else {
            return;
        };
        let Some((fetcher_id, source_epoch)) = fetched.placement else {
            return;
        };

        let assignment = Assignment {
            partition: fetched.partition.clone(),
            leader_epoch: fetched.leader_epoch,
            source_epoch,
        };
        self.fetching.add_recipient(id, fetcher_id);
        self.shared.last_fetchers.lock().insert(id, fetcher_id);

        match self.fetching.fetchers.get(&fetcher_id) {
            Some(fetcher) => fetcher.assign(assignment),
            None if !self.children.contains(&fetcher_id) => self.spawn_fetcher(fetcher_id),
            // It is starting, and gets all its partitions then.
            None => {}
        }
    }

    /// Releases a partition from its fetcher until its leader is known.
    fn unassign(&mut self, id: TopicIdPartition) {
        if let Some(fetched) = self.fetching.partitions.get_mut(&id)
            && let Some((fetcher_id, _)) = fetched.placement.take()
            && let Some(fetcher) = self.fetching.fetchers.get(&fetcher_id)
        {
            drop(fetcher.release(id));
        }
    }

    /// Stops fetching a partition because of a source error that concerns it.
    fn fail(&mut self, id: TopicIdPartition, error: SourceError) {
        if let Some(FetchedPartition { partition, .. }) = self.fetching.partitions.get(&id) {
            tracing::warn!(
                mirror = %self.shared.name, topic = %partition.topic,
                partition = %partition.partition, ?error, "the source refused"
            );
        }
        self.end_fetching(id, error);
    }

    fn end_fetching(&mut self, id: TopicIdPartition, error: SourceError) {
        self.unassign(id);
        self.shared.offsets.end(id);
        if let Some(fetched) = self.fetching.partitions.remove(&id) {
            self.partitions.notify(id, fetched.leader_epoch, SourceEvent::Failed(error));
        }
    }

    /// Fails the partitions that no fetcher has, without a log line for each. The other partitions
    /// continue, because their fetchers may still have a connection.
    pub(super) fn fail_unassigned(&mut self, error: &SourceError) {
        let partitions = self.fetching.partitions.iter();
        let unassigned = partitions.filter(|(_, fetched)| fetched.placement.is_none());
        for id in unassigned.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end_fetching(id, error.clone());
        }
    }

    pub(super) fn fail_all(&mut self, error: &SourceError) {
        for id in self.fetching.ids() {
            self.fail(id, error.clone());
        }
    }

    /// Stops all fetchers, because the mirror reconnects.
    pub(super) fn drop_fetchers(&mut self) {
        self.children.stop_all();
        self.fetching.fetchers.clear();
        self.fetching.down.clear();
        for fetched in self.fetching.partitions.values_mut() {
            fetched.placement = None;
        }
    }

    pub(super) fn on_fetcher_reported(&mut self, report: FetcherReport) {
        match report {
            FetcherReport::Moved { partition, leader_epoch, leader } => {
                self.on_moved(partition, leader_epoch, leader);
            }
            // A reconnect has closed the connection of a dropped fetcher. Its successor would
            // never report that the broker responds again.
            FetcherReport::LinkFailed(fetcher, _)
                if !self.fetching.fetchers.contains_key(&fetcher) => {}
            FetcherReport::LinkFailed(fetcher, since) => {
                self.fetching.down.entry(fetcher).or_insert(since);
                self.request_scan();
            }
            FetcherReport::FetchFailed => self.request_scan_in(BROKER_DOWN_PAUSE),
            FetcherReport::Responded(fetcher) => {
                self.fetching.down.remove(&fetcher);
                self.on_fetch_responded();
                for id in self.fetching.ids() {
                    if self.fetching.fetcher_of(id) == Some(fetcher) {
                        self.notify_reached(id);
                    }
                }
            }
        }
    }

    fn on_moved(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        leader: Option<SourceLeader>,
    ) {
        let current = self.fetching.partitions.get(&id);
        if current.is_none_or(|fetched| fetched.leader_epoch != leader_epoch) {
            return;
        }
        let known = leader.filter(|leader| {
            leader.broker.is_some_and(|broker| self.client.view().brokers.contains_key(&broker))
        });
        if let Some(leader) = known {
            return self.assign(id, leader);
        }
        self.unassign(id);
        self.request_scan_in(super::MOVED_PAUSE);
    }

    /// Notifies the partitions of brokers that have been down for long, if other brokers still
    /// respond and name them as the leaders.
    fn report_down_brokers(&mut self) {
        self.fetching.forget_unused_brokers();
        let now = self.host.clock.now();
        for id in self.fetching.ids() {
            if let Some(fetcher_id) = self.fetching.fetcher_of(id)
                && let Some(since) = self.fetching.down.get(&fetcher_id).copied()
                && now.0 - since.0 >= BROKER_DOWN_AFTER_MS
            {
                self.notify_unreachable(id, since);
            }
        }
        if !self.fetching.down.is_empty() {
            self.request_scan_in(BROKER_DOWN_PAUSE);
        }
    }

    /// Marks the source as unreachable after a scan begun at `began`; returns since when.
    pub(super) fn mark_unreachable(&self, began: TimestampMs) -> TimestampMs {
        let known = self.shared.unreachable_since().unwrap_or_else(|| {
            self.fetching.down.values().copied().chain([began]).min().unwrap_or(began)
        });
        self.shared.set_unreachable_since(Some(known));
        known
    }

    pub(super) fn notify_all_unreachable(&mut self, since: TimestampMs) {
        for id in self.fetching.ids() {
            self.notify_unreachable(id, since);
        }
    }

    fn notify_unreachable(&mut self, id: TopicIdPartition, since: TimestampMs) {
        if let Some(fetched) = self.fetching.partitions.get_mut(&id)
            && !std::mem::replace(&mut fetched.notified_unreachable, true)
        {
            let event = SourceEvent::Failed(SourceError::Unreachable { since });
            self.partitions.notify(id, fetched.leader_epoch, event);
        }
    }

    fn notify_reached(&mut self, id: TopicIdPartition) {
        if let Some(fetched) = self.fetching.partitions.get_mut(&id)
            && std::mem::replace(&mut fetched.notified_unreachable, false)
        {
            self.partitions.notify(id, fetched.leader_epoch, SourceEvent::Reached);
        }
    }

    pub(super) fn spawn_fetcher(&mut self, id: FetcherId) {
        let args = MirrorFetcherArgs {
            host: Arc::clone(&self.host),
            running: self.partitions.clone(),
            node_bytes: Arc::clone(&self.node_bytes),
            rate: Arc::clone(&self.rate),
            shared: Arc::clone(&self.shared),
            mirror: self.myself.get_derived(),
            client: self.client.clone(),
            id,
        };
        let name = id.actor_name(&self.shared.name);
        self.children.spawn(id, &name, MirrorFetcher::default(), args);
    }

    pub(super) fn on_fetcher_running(&mut self, id: FetcherId, cell: ActorCell) {
        self.fetching.fetchers.insert(id, MirrorFetcherHandle::new(cell.into()));
        for partition in self.fetching.ids() {
            if self.fetching.fetcher_of(partition) == Some(id) {
                self.hand_over(partition);
            }
        }
    }
}

/// Which of a broker's fetchers gets a partition, if their number is fixed.
fn fetcher_index(partition: &SourcePartition, count: usize) -> u8 {
    let hash = partition
        .topic
        .bytes()
        .fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte)))
        .wrapping_mul(31)
        .wrapping_add(partition.partition.0.unsigned_abs());
    let count = u32::try_from(count).unwrap_or(1).clamp(1, FETCHERS_MAX.into());
    u8::try_from(hash % count).unwrap_or(0)
}

#[cfg(test)]
pub(super) mod tests;
