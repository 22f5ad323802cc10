//! How the rest of the node reaches a partition: a handle to its actor, and shared state that
//! survives the actor's restarts. Callers see timeouts and typed errors, never the mailbox.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use chaos_api::ActorKind;
use futures_util::FutureExt;
use mirror::MirrorEvent;
use parking_lot::RwLock;
use protocol::batch::BatchHeader;
use protocol::ids::{
    LeaderEpoch, MirrorIncarnation, NodeId, Offset, PartitionEpoch, PartitionIndex, TopicId,
    TopicIdPartition, TopicName,
};
use ractor::{ActorCell, ActorRef, RpcReplyPort};
use raft::{MetadataImage, MirrorRole, TopicImage};
use replica::{FollowerEvent, IsrOutcome, LeaderEvent};
use storage::epochs::EpochStart;
use storage::{Lease, LogConfig, LogId, ReadView, WholeSuccessor};
use tokio::sync::oneshot;

use super::callers::ActorHandles;
use super::follower_ranges::FollowerRanges;
use super::isr_change::IsrUnchanged;
use super::mirror::MirrorInput;
use super::mirror::confirmation::Confirmation;
use super::mirror::copy_limit::CopyLimit;
use super::mirror::holes::{self, Holes};
use super::mirror::older_records::OlderRecords;
use super::mirror::published::PublishedReport;
use super::mirror::totals::MirrorTotals;
use super::standby::message::PartitionStandbyMsg;
use super::standby::shared::PartitionStandbyShared;
use super::waiters::Waiters;
use super::{
    AppendRequest, AppendResult, CleanupPolicyCheck, Deletion, Divergence, FollowerPosition,
    PartitionMsg, PositionCallback, PositionReport, ReplicaAppend, SourceBounds, standby,
};
use crate::error::Error;
use crate::host::Host;
use crate::runtime::mailbox;
use crate::supervision::registry::RunningActors;

const WHAT: &str = "the partition";

/// The partitions that run on a node.
pub type RunningPartitions = RunningActors<TopicIdPartition, PartitionHandle>;

impl RunningPartitions {
    /// Passes an event of one leader epoch to a partition's mirror state machine, if it runs here.
    pub fn notify(&self, id: TopicIdPartition, epoch: LeaderEpoch, event: impl Into<MirrorEvent>) {
        if let Some(partition) = self.get(&id) {
            partition.mirror(MirrorInput::Event { leader_epoch: epoch, event: event.into() });
        }
    }
}

/// The leader whose log a follower has found that it can continue, after a mirror's truncation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Alignment {
    pub(crate) leader: NodeId,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The number of that truncation.
    pub(crate) truncation: i32,
}

/// The state that a partition's actor shares with fetches, and that survives a restart.
#[derive(Debug)]
pub struct PartitionShared {
    pub topic: TopicName,
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The incarnation of the topic that its log belongs to.
    pub incarnation: MirrorIncarnation,
    /// Fetches and coordinators that wait for its offsets to change. They survive a restart of the
    /// supervisor too: a fetch may still subscribe through the handle of a dead actor.
    pub waiters: Arc<Waiters>,
    /// Mirroring metrics of this replica.
    pub mirror_totals: MirrorTotals,
    /// Whether the mirror is delaying deletions that the source has made. The leader then needs
    /// every log start that the source reports, even one that has moved back.
    pub delays_deletion: AtomicBool,
    /// The records at the log's start that the mirror's source never had.
    pub(crate) older_records: OlderRecords,
    /// How far it may be copied, if it belongs to `mirror.offset.topics`.
    pub(crate) copy_limit: CopyLimit,
    /// When the mirror's source was last known to continue its log.
    pub(crate) confirmation: Confirmation,
    /// The holes that it has copied from a compacted source.
    pub(crate) holes: Arc<Holes>,
    /// Locked while a follower copies its compacted log again.
    pub(crate) alignment: tokio::sync::Mutex<Option<Alignment>>,
    pub(super) published: PublishedReport,
    pub(crate) standby: PartitionStandbyShared,
    /// The offsets that the followers hold, while this replica leads.
    pub follower_ranges: FollowerRanges,
    view: RwLock<Option<Arc<ReadView>>>,
    truncating: Arc<()>,
}

impl PartitionShared {
    /// A partition that no actor serves yet.
    pub(crate) fn new(
        topic: TopicName,
        topic_id: TopicId,
        partition: PartitionIndex,
        incarnation: MirrorIncarnation,
        waiters: Arc<Waiters>,
    ) -> PartitionShared {
        PartitionShared {
            topic,
            topic_id,
            partition,
            incarnation,
            waiters,
            mirror_totals: MirrorTotals::default(),
            delays_deletion: AtomicBool::new(false),
            older_records: OlderRecords::default(),
            copy_limit: CopyLimit::default(),
            confirmation: Confirmation::default(),
            holes: Arc::default(),
            alignment: tokio::sync::Mutex::default(),
            published: PublishedReport::default(),
            standby: PartitionStandbyShared::default(),
            follower_ranges: FollowerRanges::default(),
            view: RwLock::default(),
            truncating: Arc::default(),
        }
    }

    /// Id of the partition.
    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.topic_id, partition: self.partition }
    }

    /// The name of its actor in the supervision tree.
    pub(crate) fn actor_name(&self) -> String {
        ActorKind::Partition.named(format_args!("{}-{}", self.topic, self.partition))
    }

    /// Whether the leader is about to truncate the log, and serves no consumers until it has.
    pub(crate) fn is_truncating(&self) -> bool {
        Arc::strong_count(&self.truncating) > 1
    }

    /// Marks a truncation as pending until the result is dropped.
    pub(super) fn begin_truncation(&self) -> Arc<()> {
        Arc::clone(&self.truncating)
    }

    /// The partition's log in the log directory.
    pub(crate) fn log_id(&self) -> LogId {
        LogId {
            topic: self.topic.clone(),
            topic_id: self.topic_id,
            partition: self.partition,
            incarnation: Some(self.incarnation),
        }
    }

    /// Whether its log is that of the topic in `image`. The topic may have been swapped, or
    /// deleted. Clients can choose ids, so its id may even be that of a topic with another name by
    /// now, and thus with other ACLs.
    pub(crate) fn is_current(&self, image: &MetadataImage) -> bool {
        image.logs().by_id(self.topic_id).is_some_and(|topic| self.belongs_to(topic))
    }

    /// Like [`PartitionShared::is_current`], given the topic that has its id in an image.
    pub(crate) fn belongs_to(&self, topic: &TopicImage) -> bool {
        topic.log_incarnation == self.incarnation && topic.name == self.topic
    }

    /// The log start that the leader of a mirror partition applies, given that of its source.
    pub(crate) fn start_to_follow(&self, host: &Host, source_start: Offset) -> Offset {
        let Some(view) = self.view() else { return Offset::ZERO };
        let limit = self.older_records.deletable_end(host, self.id(), &view);
        limit.map_or(source_start, |limit| limit.min(source_start))
    }

    /// The read view of the log; `None` until the first actor has taken its lease.
    pub fn view(&self) -> Option<Arc<ReadView>> {
        self.view.read().clone()
    }

    /// Makes the log durable up to `end`, or up to its own end if that is lower.
    pub(crate) async fn sync_log(&self, host: &Host, end: Offset) -> Result<Offset, Error> {
        let (sender, receiver) = oneshot::channel();
        host.log_dir()?.sync(
            self.log_id(),
            end,
            Box::new(move |synced| drop(sender.send(synced))),
        );

        Ok(receiver.await.map_err(|_| Error::NoReply { what: "the log" })??)
    }

    /// The settings for its log. Until a mirror topic is STOPPED, only the log start of its source
    /// decides what is deleted, unless its mirror has `mirror.local.retention`. From then
    /// on, compaction keeps the tombstones that a failback has to carry to the source.
    pub(crate) fn log_config(&self, host: &Host, image: &MetadataImage) -> LogConfig {
        let config = host.settings().log_config(&self.topic);
        let mut config = standby::logs::adjust_config(host, image, self.id(), config);
        let role = image.mirror_of(self.topic_id, self.partition);

        if let Some(compaction) = &mut config.compaction
            && let Some(MirrorRole::Stopped { stop, .. }) = &role
            && image.keeps_tombstones(self.topic_id)
        {
            compaction.tombstones_kept_from = Some(stop.last_mirrored_offset.next());
        }

        if let Some(compaction) = &mut config.compaction
            && let Some(partition) = image.logs().partition(self.id())
        {
            let me = host.node_id();
            let is_suspected = role.as_ref().is_some_and(MirrorRole::is_read_only)
                && (partition.history.may_lack_tombstones || partition.key_repair.awaits(me));
            // A record whose abort was missed must not displace the value before it.
            if is_suspected || partition.is_behind_key_repair(me) {
                compaction.lag_min_ms = i64::MAX;
            }
            compaction.keeps_expired = holes::holds_back_expiry(image, self.id());
        }

        if role.is_some_and(|role| role.is_read_only()) && image.suspends_retention(self.topic_id)
        {
            return LogConfig { retention: None, ..config };
        }
        config
    }

    /// Requests a new lease on the log: commands of older incarnations are dropped from then on.
    /// The request is queued in the log directory when this returns, so a deletion queued later
    /// finds the log that was created for it.
    ///
    /// # Errors
    /// The log directory is not open.
    pub fn request_lease(
        &self,
        host: &Host,
        image: &MetadataImage,
    ) -> Result<PendingLease, Error> {
        let log_dir = host.log_dir()?;
        let config = self.log_config(host, image);
        let (sender, receiver) = oneshot::channel();
        log_dir.lease_related(
            self.log_id(),
            config.clone(),
            standby::logs::lineage(image, self.id()),
            Box::new(move |lease| drop(sender.send(lease))),
        );
        Ok(PendingLease { config, receiver })
    }

    /// Makes the view of a new lease the one that fetches read, unless another has taken the lease
    /// since. `on_changed` is called when the log has closed itself after a failed write, and when
    /// its damage has changed.
    pub(crate) fn publish_view(
        &self,
        lease: &Lease,
        on_changed: impl Fn() + Send + Sync + 'static,
    ) {
        let view = Arc::clone(&lease.view);
        let waiters = Arc::clone(&self.waiters);
        let weak = Arc::downgrade(&view);
        let listener = Arc::new(move || {
            let Some(view) = weak.upgrade() else { return };
            waiters.on_moved(&view);
            if view.take_damage_change() || view.is_closed() {
                on_changed();
            }
        });
        if !view.set_listener(lease.incarnation, Arc::clone(&listener) as storage::LogListener) {
            return;
        }
        // It may have closed itself before the listener was set.
        listener();
        *self.view.write() = Some(view);
        self.waiters.wake_all();
    }

    /// Fences the view of a dead actor: its fetches fail with NOT_LEADER_OR_FOLLOWER until a
    /// successor holds the lease.
    pub(crate) fn fence(&self) {
        if let Some(view) = self.view() {
            view.fence(view.incarnation());
        }
        self.waiters.wake_all();
    }
}

/// How long this replica may take to delete records.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

/// A requested lease that the log directory's writer has yet to grant.
#[derive(Debug)]
pub struct PendingLease {
    config: LogConfig,
    receiver: oneshot::Receiver<Result<Lease, storage::Error>>,
}

impl PendingLease {
    /// Waits for the lease. Returns it with the settings that the log was given.
    ///
    /// # Errors
    /// The log was not opened.
    pub async fn receive(self) -> Result<(Lease, LogConfig), Error> {
        let lease =
            self.receiver.await.map_err(|_| Error::NoReply { what: "the log directory" })?;
        Ok((lease?, self.config))
    }
}

/// A cheap handle to a running partition.
#[derive(Debug, Clone)]
pub struct PartitionHandle {
    actor: ActorRef<PartitionMsg>,
    shared: Arc<PartitionShared>,
}

impl PartitionHandle {
    /// A handle to `actor`.
    pub(crate) fn new(
        actor: ActorRef<PartitionMsg>,
        shared: Arc<PartitionShared>,
    ) -> PartitionHandle {
        PartitionHandle { actor, shared }
    }

    /// The shared part.
    pub fn shared(&self) -> &Arc<PartitionShared> {
        &self.shared
    }

    /// The actor, for its supervisor and for fault injection.
    pub fn cell(&self) -> ActorCell {
        self.actor.get_cell()
    }

    /// Sends a write now, in the order of calls, and returns its result later. After an
    /// [`Error::NoReply`] the write may still take effect.
    pub fn append(
        &self,
        append: AppendRequest,
    ) -> impl Future<Output = Result<AppendResult, Error>> + Send + use<> {
        let (sender, receiver) = oneshot::channel();
        let sent = self.actor.cast(PartitionMsg::Append(append, RpcReplyPort::from(sender)));
        async move {
            if sent.is_err() {
                return Err(Error::NoReply { what: WHAT });
            }
            receiver.await.unwrap_or(Err(Error::NoReply { what: WHAT }))
        }
    }

    /// Announces a client's first batch of a transaction in this partition, before it is verified
    /// with the coordinator. Like the append, this has no timeout.
    ///
    /// # Errors
    /// The partition would refuse the batch.
    pub(crate) async fn begin_verification(&self, batch: BatchHeader) -> Result<(), Error> {
        self.call_without_timeout(|reply| {
            PartitionMsg::Leader(LeaderEvent::VerificationBegins(batch, reply))
        })
        .await
    }

    /// Appends batches of the source cluster, which were fetched for the leader of `leader_epoch`
    /// from its log end `fetched_from` on.
    ///
    /// # Errors
    /// The partition refused, or did not reply within `timeout`.
    pub async fn mirror_append(
        &self,
        leader_epoch: LeaderEpoch,
        fetched_from: Offset,
        batches: Bytes,
        source: SourceBounds,
        timeout: Duration,
    ) -> Result<FollowerPosition, Error> {
        self.call(timeout, |reply| PartitionMsg::MirrorAppend {
            leader_epoch,
            fetched_from,
            batches,
            source,
            reply,
        })
        .await
    }

    /// Deletes the records below `to`, −1 for all committed ones. Returns the lowest log start of
    /// all live replicas, once that is at least `to`.
    ///
    /// # Errors
    /// The partition refused, or the followers took longer than `timeout`.
    pub async fn delete_records(&self, to: Offset, timeout: Duration) -> Result<Offset, Error> {
        self.delete(to, timeout, CleanupPolicyCheck::Enforce).await
    }

    /// Like [`PartitionHandle::delete_records`], also in a topic that is only compacted.
    pub(crate) async fn clear_records(
        &self,
        to: Offset,
        timeout: Duration,
    ) -> Result<Offset, Error> {
        self.delete(to, timeout, CleanupPolicyCheck::Skip).await
    }

    async fn delete(
        &self,
        to: Offset,
        timeout: Duration,
        cleanup_policy: CleanupPolicyCheck,
    ) -> Result<Offset, Error> {
        self.call(timeout + DELETION_TIMEOUT, |reply| {
            PartitionMsg::DeleteRecords(Deletion { to, timeout, cleanup_policy, reply })
        })
        .await
    }

    /// Where the partition's log ends, once the changes that were queued before are done.
    ///
    /// # Errors
    /// As [`PartitionHandle::replica_append`].
    pub async fn position(&self, timeout: Duration) -> Result<FollowerPosition, Error> {
        self.call(timeout, PartitionMsg::Position).await
    }

    /// Sends batches of the leader to this follower now, and returns the result later.
    ///
    /// # Errors
    /// The partition refused (a newer leader epoch, a closed log), or did not reply in time.
    pub(crate) fn replica_append(
        &self,
        append: ReplicaAppend,
        timeout: Duration,
    ) -> impl Future<Output = Result<FollowerPosition, Error>> + Send + use<> {
        let (sender, receiver) = oneshot::channel();
        self.send_replica_append(append, RpcReplyPort::from(sender).into());
        tokio::time::timeout(timeout, receiver).map(|reply| match reply {
            Ok(Ok(position)) => position,
            Ok(Err(_)) | Err(_) => Err(Error::NoReply { what: WHAT }),
        })
    }

    /// Like [`PartitionHandle::replica_append`], for a caller that does not wait.
    pub(crate) fn send_replica_append(&self, append: ReplicaAppend, reply: PositionCallback) {
        self.send(PartitionMsg::Follower(FollowerEvent::Fetched(append.into(), reply)));
    }

    /// Truncates this follower's log where it diverges from the leader's.
    ///
    /// # Errors
    /// As [`PartitionHandle::replica_append`].
    pub(crate) async fn diverged(
        &self,
        divergence: Divergence,
        timeout: Duration,
    ) -> Result<FollowerPosition, Error> {
        self.call_follower(timeout, |fetcher| FollowerEvent::Diverged(divergence, fetcher)).await
    }

    /// Starts this follower's log over at the leader's log start.
    ///
    /// # Errors
    /// As [`PartitionHandle::replica_append`].
    pub(crate) async fn out_of_range(
        &self,
        leader_epoch: LeaderEpoch,
        leader_log_start: EpochStart,
        timeout: Duration,
    ) -> Result<FollowerPosition, Error> {
        self.call_follower(timeout, |fetcher| FollowerEvent::OutOfRange {
            leader_epoch,
            leader_log_start: leader_log_start.start,
            last_epoch: leader_log_start.epoch,
            fetcher,
        })
        .await
    }

    /// Drops the damaged part of this follower's log, if all of that is at or above `from`.
    ///
    /// # Errors
    /// As [`PartitionHandle::replica_append`].
    pub(crate) async fn drop_damaged(
        &self,
        leader_epoch: LeaderEpoch,
        from: Offset,
        timeout: Duration,
    ) -> Result<FollowerPosition, Error> {
        let event = |fetcher| FollowerEvent::DamageReplaceable { leader_epoch, from, fetcher };
        self.call_follower(timeout, event).await
    }

    /// Replaces this follower's log with a copy of its leader's, which has committed the records
    /// below `to`. Without a copy, the log is emptied and begins again there.
    ///
    /// # Errors
    /// The replica no longer follows in that epoch, or its disk has failed.
    pub(crate) async fn replace_log(
        &self,
        leader_epoch: LeaderEpoch,
        successor: Option<WholeSuccessor>,
        to: Offset,
    ) -> Result<FollowerPosition, Error> {
        let message = |reply| PartitionMsg::Replace { leader_epoch, successor, to, reply };
        self.call_without_timeout(message).await
    }

    /// Carries out a plan to repair this replica's log. This has no timeout, because it copies
    /// whole segments.
    ///
    /// # Errors
    /// [`storage::LogDir::repair`] failed, or the actor has ended.
    pub(crate) async fn repair(&self, plan: storage::RepairPlan) -> Result<(), Error> {
        self.call_without_timeout(|reply| PartitionMsg::Repair(Box::new(plan), reply)).await
    }

    /// Reports a follower's progress to the leader. Returns false if the actor is gone; report it
    /// again to its successor.
    pub(crate) fn report_position(&self, report: PositionReport) -> bool {
        self.actor.cast(PartitionMsg::Leader(LeaderEvent::PositionReported(report))).is_ok()
    }

    /// Notifies the partition of a change in the image that affects it.
    pub(crate) fn image_changed(&self) {
        self.send(PartitionMsg::ImageChanged);
    }

    /// Reports the result of a requested ISR change to the leader.
    pub(crate) fn isr_change_ended(
        &self,
        number: u64,
        partition_epoch: PartitionEpoch,
        result: Result<(), IsrUnchanged>,
    ) {
        if let Err(why) = &result {
            tracing::debug!(partition = %self.shared.id(), %why, "the ISR is unchanged");
        }

        let outcome = match result {
            Ok(()) => IsrOutcome::Accepted,
            Err(IsrUnchanged::Refused(_)) => IsrOutcome::Refused,
            Err(IsrUnchanged::Outdated(_) | IsrUnchanged::Lost(_)) => IsrOutcome::Unknown,
        };
        let ended = LeaderEvent::IsrChangeEnded { number, partition_epoch, outcome };
        self.send(PartitionMsg::Leader(ended));
    }

    /// Passes input to the mirror state machine.
    pub fn mirror(&self, input: MirrorInput) {
        self.send(PartitionMsg::Mirror(input));
    }

    /// Sends a message that only a standby needs.
    pub(crate) fn standby(&self, message: PartitionStandbyMsg) {
        self.send(PartitionMsg::Standby(message));
    }

    fn send(&self, message: PartitionMsg) {
        if self.actor.cast(message).is_err() {
            tracing::trace!(partition = %self.shared.id(), "the partition's actor is gone");
        }
    }

    async fn call_follower(
        &self,
        timeout: Duration,
        event: impl FnOnce(PositionCallback) -> FollowerEvent<ActorHandles>,
    ) -> Result<FollowerPosition, Error> {
        self.call(timeout, |reply| PartitionMsg::Follower(event(reply.into()))).await
    }

    async fn call_without_timeout<T: Send + 'static>(
        &self,
        message: impl FnOnce(RpcReplyPort<Result<T, Error>>) -> PartitionMsg,
    ) -> Result<T, Error> {
        let result = mailbox::call(&self.actor, None, message).await;
        result.unwrap_or(Err(Error::NoReply { what: WHAT }))
    }

    async fn call<T: Send + 'static>(
        &self,
        timeout: Duration,
        message: impl FnOnce(RpcReplyPort<Result<T, Error>>) -> PartitionMsg,
    ) -> Result<T, Error> {
        let result = mailbox::call(&self.actor, Some(timeout), message).await;
        result.unwrap_or(Err(Error::NoReply { what: WHAT }))
    }
}
