//! How the rest of the node uses a mirror: a handle to its actor. Callers see timeouts and typed
//! errors, never the mailbox.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mirror::describe::Lag;
use mirror::problem::Problem;
use mirror::truncation::CommonPrefix;
use mirror::{SourceError, SourceFacts};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition, TopicName};
use ractor::{ActorRef, RpcReplyPort};
use raft::{MetadataImage, SourceEnd, StopState};
use storage::ReadView;

use super::error::Error as SyncError;
use super::mirror::{EpochQuery, MirrorMsg, ScanQuery, UnfetchedPartition};
use super::shared::MirrorShared;
use super::source::partition_log::SourcePartitionLog;
use super::source::scan::TopicListing;
use super::source::{CallError, TopicSettings, check_cluster};
use super::sync_status::{OffsetSyncReason, UncopiedOffsets};
use super::{check, unmirrored};
use crate::error::Error;
use crate::host::Host;
use crate::partition::mirror::services::SourcePartition;
use crate::partition::repair::{Copies, CopyCollector};
use crate::runtime::mailbox::{self, NoReply};

/// How long to wait for the source's end offsets; the mirror gives up a little earlier.
const ENDS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a refused write waits for a sign of life from the source.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a delay by the source's quota is still shown as a problem: another delay may follow.
const QUOTA_SHOWN_FOR_MS: i64 = 5_000;

/// A cheap handle to a running mirror.
#[derive(Debug, Clone)]
pub struct MirrorHandle {
    actor: ActorRef<MirrorMsg>,
    shared: Arc<MirrorShared>,
}

impl MirrorHandle {
    /// A handle to `actor`.
    pub(crate) fn new(actor: ActorRef<MirrorMsg>, shared: Arc<MirrorShared>) -> MirrorHandle {
        MirrorHandle { actor, shared }
    }

    /// The state that survives restarts of the actor.
    pub fn shared(&self) -> &Arc<MirrorShared> {
        &self.shared
    }

    /// Queries the source for a partition's leader epoch, its last mirror epoch for this cluster,
    /// and whether it mirrors the partition from us. Concurrent callers share their requests.
    ///
    /// # Errors
    /// The error of the source or of the link to it. While the actor restarts it is `NotLeader`,
    /// which callers retry without failing.
    pub(crate) async fn source_facts(
        &self,
        partition: SourcePartition,
        timeout: Duration,
    ) -> Result<SourceFacts, SourceError> {
        self.call(timeout, |reply| MirrorMsg::Query(ScanQuery::Facts { partition, reply })).await
    }

    /// Compares `log` with that of the partition's leader on the source, from `epoch` down.
    ///
    /// # Errors
    /// As [`MirrorHandle::source_facts`].
    pub(crate) async fn compare_logs(
        &self,
        partition: SourcePartition,
        epoch: LeaderEpoch,
        backfilled_epoch: LeaderEpoch,
        log: Arc<ReadView>,
        timeout: Duration,
    ) -> Result<CommonPrefix, SourceError> {
        self.call(timeout, |reply| {
            let query = EpochQuery { partition, epoch, backfilled_epoch, log, reply };
            MirrorMsg::Query(ScanQuery::EpochEnd(query))
        })
        .await
    }

    /// The partition's log at its current leader on the source.
    pub(super) async fn source_log(
        &self,
        partition: SourcePartition,
        timeout: Duration,
    ) -> Result<SourcePartitionLog, SourceError> {
        self.call(timeout, |reply| MirrorMsg::Query(ScanQuery::Log { partition, reply })).await
    }

    /// Fetches the source's batches at offsets that are damaged here, and the batch that follows
    /// each range. Leaves out those that the source no longer has.
    ///
    /// # Errors
    /// As [`MirrorHandle::source_facts`].
    pub(crate) async fn fetch_again(
        &self,
        partition: SourcePartition,
        damaged: &[Range<Offset>],
        timeout: Duration,
    ) -> Result<Copies, SourceError> {
        let source = self.source_log(partition, timeout).await?;
        let mut collector = CopyCollector::new(damaged);
        while let Some(offset) = collector.next_offset() {
            let records = source.read(offset).await.map_err(|failure| match failure {
                CallError::Source(error) => error,
                CallError::Link(reason) => SourceError::Other { reason },
            });
            collector.add(records?);
        }
        Ok(collector.into_copies())
    }

    /// Checks that the source responds and is still the same cluster. Concurrent callers share one
    /// probe.
    ///
    /// # Errors
    /// As [`MirrorHandle::source_facts`].
    pub(crate) async fn probe_source(&self, timeout: Duration) -> Result<(), SourceError> {
        self.call(timeout, |reply| MirrorMsg::Query(ScanQuery::Probe { reply })).await
    }

    /// Fetches the partition from its log end on, in this leader epoch; restarts if it is already
    /// being fetched. The partition is notified of what happens.
    pub(crate) fn start_fetching(&self, partition: SourcePartition, leader_epoch: LeaderEpoch) {
        if self.actor.cast(MirrorMsg::StartFetching { partition, leader_epoch }).is_err() {
            // After its restart, the mirror notifies every partition led here, which then calls
            // this again.
            tracing::debug!(mirror = %self.shared.name, "the mirror is restarting");
        }
    }

    /// Stops fetching a partition. Returns once no fetcher can append to it any longer, or at once
    /// if none fetches it.
    ///
    /// # Errors
    /// The fetcher did not release the partition within `timeout`.
    pub(crate) async fn stop_fetching(
        &self,
        partition: SourcePartition,
        timeout: Duration,
    ) -> Result<(), Error> {
        let partition = partition.id();
        let message = |reply| MirrorMsg::StopFetching { partition, reply };
        match mailbox::call(&self.actor, Some(timeout), message).await {
            // A mirror that died took its fetchers with it.
            Ok(()) | Err(NoReply::Gone) => Ok(()),
            Err(NoReply::Late) => Err(Error::NoReply { what: "the mirror fetcher" }),
        }
    }

    /// Lists topics of the source: the named ones, or all when `names` is `None`.
    ///
    /// # Errors
    /// As [`MirrorHandle::source_facts`].
    pub(crate) async fn list_topics(
        &self,
        names: Option<Vec<TopicName>>,
        timeout: Duration,
    ) -> Result<TopicListing, SourceError> {
        self.call(timeout, |reply| MirrorMsg::ListTopics { names, reply }).await
    }

    /// The settings of topics of the source.
    ///
    /// # Errors
    /// As [`MirrorHandle::source_facts`].
    pub(crate) async fn topic_configs(
        &self,
        topics: Vec<TopicName>,
        timeout: Duration,
    ) -> Result<TopicSettings, SourceError> {
        self.call(timeout, |reply| MirrorMsg::TopicConfigs { topics, reply }).await
    }

    /// Queries the source's end offsets, and returns once they are known or the request has timed
    /// out. Skips a source that is down.
    pub(crate) async fn refresh_ends(&self, partitions: Vec<UnfetchedPartition>) {
        let shared = &self.shared;
        if shared.unreachable_since().is_some() || !shared.offsets.may_query(shared.clock.now()) {
            return;
        }
        let message = |reply| MirrorMsg::RefreshEnds { partitions, reply };
        if mailbox::call(&self.actor, Some(ENDS_TIMEOUT), message).await.is_err() {
            tracing::debug!(mirror = %shared.name, "the source's ends are not known");
        }
    }

    /// Copies the offsets that the source's groups have now, for all active topics. Returns
    /// those that cannot be committed here yet.
    ///
    /// # Errors
    /// Why not all other offsets were copied. Only the mirror's coordinator copies any.
    pub async fn copy_offsets(
        &self,
        purpose: OffsetSyncReason,
        timeout: Duration,
    ) -> Result<UncopiedOffsets, SyncError> {
        let message = |reply| MirrorMsg::CopyOffsets { purpose, reply };
        match mailbox::call(&self.actor, Some(timeout), message).await {
            Ok(result) => result,
            Err(NoReply::Gone) => Err(Problem::Restarting.into()),
            Err(NoReply::Late) => Err(Problem::OffsetCopyTimedOut.into()),
        }
    }

    /// A client for requests to the source that an operator waits for; `None` if the actor does
    /// not respond within `timeout`.
    pub(crate) async fn source_client(&self, timeout: Duration) -> Option<net::Client> {
        let message = |reply| MirrorMsg::SourceClient { reply };
        mailbox::call(&self.actor, Some(timeout), message).await.ok()
    }

    /// The mirror's own client, whose connections stay open.
    pub(super) async fn own_client(&self, timeout: Duration) -> Option<net::Client> {
        let message = |reply| MirrorMsg::OwnClient { reply };
        mailbox::call(&self.actor, Some(timeout), message).await.ok()
    }

    /// Whether all of the source's brokers refuse connections right now. Only the mirror's own
    /// client knows those that are not in the bootstrap list.
    pub(crate) async fn source_refuses_connections(&self) -> bool {
        let Some(client) = self.own_client(RESPONSE_TIMEOUT).await else { return false };
        !client.view().brokers.is_empty() && client.is_refused_everywhere().await
    }

    /// Whether the source responds right now, if only to refuse the login. Fetches would notice
    /// a frozen source late, and a paused mirror sends none.
    pub(crate) async fn source_responds(&self, host: &Host) -> bool {
        let shared = &self.shared;
        if shared.unreachable_since().is_some() || !shared.offsets.may_query(shared.clock.now()) {
            self.probe_soon();
            return false;
        }
        if shared.refusal.load().is_some() {
            return true;
        }
        let Some(client) = self.source_client(RESPONSE_TIMEOUT).await else { return false };
        match client.refresh(RESPONSE_TIMEOUT).await.map_err(CallError::from) {
            // An operator may have pointed the source's name at another cluster.
            Ok(view) => check_cluster(host, &shared.name, view.cluster_id.as_deref()).is_ok(),
            Err(CallError::Source(_)) => true,
            Err(CallError::Link(_)) => {
                shared.offsets.record_timeout(shared.clock.now());
                self.send(MirrorMsg::ProbeSoon);
                false
            }
        }
    }

    /// If the source is unreachable, probes it again soon.
    pub(crate) fn probe_soon(&self) {
        if self.shared.unreachable_since().is_some() {
            self.send(MirrorMsg::ProbeSoon);
        }
    }

    /// Why a partition's leader cannot be found or reached, although the source responds.
    pub(crate) fn obstacle(&self, partition: TopicIdPartition) -> Option<Problem> {
        let is_down = self.shared.unreachable_since().is_some();
        self.shared.offsets.obstacle(partition).filter(|_| !is_down)
    }

    /// Why the responses of a partition's leader bring no records, unless the source is down.
    pub(crate) fn fetch_failure(&self, partition: TopicIdPartition) -> Option<Problem> {
        let is_down = self.shared.unreachable_since().is_some();
        self.shared.offsets.fetch_failure(partition).filter(|_| !is_down)
    }

    /// Problems of the mirror as a whole.
    pub fn problems(&self, image: &MetadataImage) -> Vec<Problem> {
        let mut problems = Vec::new();
        if let Some(since) = self.shared.unreachable_since() {
            let seconds = (self.shared.clock.now().0 - since.0).max(0) / 1_000;
            problems.push(Problem::SourceDown { seconds });
        } else {
            problems.extend(check::problems::silent_controllers(&self.shared));
        }
        if let Some(reason) = self.shared.refusal.load().as_ref() {
            let cause = Problem::NotAuthenticated { message: reason.to_string() }.into();
            problems.push(Problem::SourceUnusable { cause });
        }
        problems.extend(check::problems::failed_check(&self.shared));
        problems.extend(check::problems::of_applications(&self.shared, image));
        if let Some(inventory) = self.shared.inventory.load().as_ref() {
            problems.extend(unmirrored::problems(inventory, image, &self.shared.name));
        }
        problems
    }

    /// Whether the source's quota has delayed a fetch of this node recently.
    pub(crate) fn is_delayed_by_quota(&self) -> bool {
        let until = self.shared.quota_until.get();
        until != TimestampMs::NONE && until.0 + QUOTA_SHOWN_FOR_MS > self.shared.clock.now().0
    }

    /// The offsets and the lag of a partition whose copy ends at `log_end`. If this node has not
    /// seen the source's end itself, it takes the one that the cluster has stored.
    pub fn lag(&self, image: &MetadataImage, partition: TopicIdPartition, log_end: Offset) -> Lag {
        let clock = &self.shared.clock;
        let seen = self.shared.offsets.lag(partition, log_end, clock.now());
        if seen.source_offset >= 0 {
            return seen;
        }

        let Some(stored) = stored_end(image, partition, log_end) else { return seen };

        // A new leader that is about to fetch must not take the source for silent.
        let topic = image.logs().by_id(partition.topic_id);
        let awaits_fetch = self.shared.unreachable_since().is_none()
            && topic.is_some_and(|topic| topic.is_active_in(&self.shared.name));
        let age_ms = (clock.wall_time().0 - stored.time.0).max(0);
        Lag {
            source_offset: stored.offset.0,
            lag: stored.offset.since(log_end),
            source_offset_age_ms: if awaits_fetch { -1 } else { age_ms },
            copy_incomplete: stored.copy_incomplete,
            fetching_ended: true,
            ..seen
        }
    }

    /// The wall time at which the source last confirmed the end that [`MirrorHandle::lag`] has.
    pub(crate) fn source_heard_at(
        &self,
        image: &MetadataImage,
        partition: TopicIdPartition,
        source_offset: Offset,
    ) -> Option<TimestampMs> {
        let clock = &self.shared.clock;
        let contact = self.shared.offsets.last_contact(partition);
        let stored = image.last_known.end(partition).filter(|end| end.offset == source_offset);
        contact
            .map(|time| TimestampMs(clock.wall_time().0 - clock.now().0 + time.0))
            .or(stored.map(|end| end.time))
    }

    pub(super) fn send(&self, message: MirrorMsg) {
        if self.actor.cast(message).is_err() {
            tracing::debug!(mirror = %self.shared.name, "the mirror is gone");
        }
    }

    async fn call<T: Send + 'static>(
        &self,
        timeout: Duration,
        message: impl FnOnce(RpcReplyPort<Result<T, SourceError>>) -> MirrorMsg,
    ) -> Result<T, SourceError> {
        let called_at = self.shared.clock.now();
        match mailbox::call(&self.actor, Some(timeout), message).await {
            Ok(result) => result,
            Err(NoReply::Gone) => Err(SourceError::NotLeader),
            Err(NoReply::Late) => {
                let since = self.shared.unreachable_since().unwrap_or(called_at);
                Err(SourceError::Unreachable { since })
            }
        }
    }
}

/// The stored end of a partition at its source, unless the copy or its stop has seen a later one.
fn stored_end(image: &MetadataImage, id: TopicIdPartition, log_end: Offset) -> Option<SourceEnd> {
    let stored = image.last_known.end(id).filter(|end| end.offset >= log_end)?;
    let stop = &image.logs().partition(id)?.stop;
    let is_outdated = matches!(stop, StopState::Stopped(stop) if stop.source_end > stored.offset);
    (!is_outdated).then_some(stored)
}
