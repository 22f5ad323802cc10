//! The holes that a source's compaction has left in copied batches. Any of them may have been a
//! tombstone, so the controller hears of them before they are appended, and no crash can lose that
//! suspicion. `replicas/deleted_keys.rs` resolves it.
//!
//! The length of an outage would be no safe test: the source's `delete.retention.ms` can change
//! unseen, and a mirror that only lags misses tombstones too.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use config::TopicConfig;
use mirror::problem::Problem;
use parking_lot::Mutex;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use protocol::messages::{RecordMirrorEventsRequest, RecordMirrorEventsResponse};
use raft::{MetadataImage, MirrorEventKind, MirrorRole, PartitionImage};

use crate::error::{ActorRefusal, Error};
use crate::host::{Host, controller_client};

/// Timeout for the controller's response, and again for the image that shows it.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the source may compact the topic of a copy with these settings. The copy has no policy
/// while a change between `delete` and `compact` waits.
pub(crate) fn source_may_compact(config: &TopicConfig) -> bool {
    config.cleanup_policy.compact || !config.cleanup_policy.delete
}

/// Whether a replica of a mirrored or stopped partition is away, and would rejoin without
/// comparing its keys. A log that clients cannot find by its name is never compared.
pub(crate) fn has_unrecorded_absence(image: &MetadataImage, id: TopicIdPartition) -> bool {
    let Some(partition) = image.logs().partition(id) else { return false };
    let topic = || image.topics.by_name(&image.logs().by_id(id.topic_id)?.name);

    partition.has_unrecorded_absence()
        && topic().is_some_and(|topic| {
            !matches!(topic.mirror_role(partition), MirrorRole::Ordinary { .. })
        })
}

/// Whether no tombstone or marker may expire (`replicas/absences.rs`). Before level 2, nothing
/// could end that.
pub(crate) fn holds_back_expiry(image: &MetadataImage, id: TopicIdPartition) -> bool {
    image.has_mirror_protection_formats() && has_unrecorded_absence(image, id)
}

/// What a replica remembers of the holes that it has copied as the leader.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    /// Held while the controller is told, so that no hole slips in while a suspicion is cleared.
    suspicion: tokio::sync::Mutex<Suspicion>,
    first_copy: Mutex<Option<FirstCopy>>,
    source_ends: Mutex<SourceEnds>,
    obstacle: Mutex<Option<Problem>>,
}

/// Where the source's log has ended, and when. Later holes are younger than that, whatever the
/// timestamps of the records say.
#[derive(Debug, Default)]
struct SourceEnds {
    latest: Option<Offset>,
    /// A response may be old when it is read, but not older than the check before it.
    checked_at: Option<TimestampMs>,
    /// The end that the copy has to reach next.
    awaited: Option<(Offset, TimestampMs)>,
    reached: Option<(Offset, TimestampMs)>,
}

#[derive(Debug, Default)]
struct Suspicion {
    /// How many responses have had holes.
    responses: u64,
    /// False once this replica has tried to clear it: the image may not show the result yet.
    is_recorded: bool,
}

/// A copy into an empty log, while all holes are older than it.
#[derive(Debug, Clone, Copy)]
struct FirstCopy {
    began: TimestampMs,
    source_end: Offset,
    /// The source's leader epoch, once a response is appended.
    source_epoch: Option<LeaderEpoch>,
}

impl Holes {
    /// Notes the first response for an empty log. Its holes are harmless, because the log has no
    /// key that they could delete.
    pub(crate) fn begin_first_copy(&self, now: TimestampMs, source_end: Offset) {
        *self.first_copy.lock() = Some(FirstCopy { began: now, source_end, source_epoch: None });
    }

    /// Notes who has sent a response. An election interrupts the first copy: the new leader may
    /// have compacted long ago what the old one still had.
    pub(crate) fn on_source_epoch(&self, epoch: LeaderEpoch) {
        self.first_copy.lock().take_if(|copy| *copy.source_epoch.get_or_insert(epoch) != epoch);
    }

    /// When the first copy began, if it has brought all holes and was not interrupted.
    pub(crate) fn first_copy_began(&self) -> Option<TimestampMs> {
        self.first_copy.lock().map(|copy| copy.began)
    }

    /// Notes the high watermark in a response of the source.
    pub(crate) fn on_source_end(&self, end: Offset) {
        self.source_ends.lock().latest = Some(end);
    }

    /// Notes a response while the partition is fetched, and no suspicion is recorded.
    pub(crate) fn on_fetched(&self, log_end: Offset, now: TimestampMs) {
        let mut ends = self.source_ends.lock();
        let checked_at = ends.checked_at.replace(now);

        if ends.awaited.is_none_or(|(end, _)| end <= log_end) {
            ends.reached = ends.awaited;
            ends.awaited = ends.latest.zip(checked_at);
        }
    }

    /// An end of the source from before the suspicion, and a time at which it had no more.
    pub(crate) fn seen_end(&self) -> Option<(Offset, TimestampMs)> {
        let ends = self.source_ends.lock();
        ends.reached.or(ends.awaited)
    }

    /// Forgets what holds only while this replica leads and copies.
    pub(crate) fn on_copying_ended(&self) {
        *self.first_copy.lock() = None;
        self.set_obstacle(None);
    }

    /// Records the suspicion before a response is appended. Its holes lie among `offsets`, if
    /// those are known.
    ///
    /// # Errors
    /// The controller has not confirmed it.
    pub(crate) async fn suspect(
        &self,
        host: &Arc<Host>,
        id: TopicIdPartition,
        offsets: Option<Range<Offset>>,
    ) -> Result<(), Error> {
        let mut suspicion = self.suspicion.lock().await;
        suspicion.responses += 1;
        let end = offsets.as_ref().map(|offsets| offsets.end);
        self.first_copy.lock().take_if(|copy| end.is_none_or(|end| end > copy.source_end));

        if offsets.is_none() {
            // The new offsets of a source that is a copy itself may have been written long ago.
            *self.source_ends.lock() = SourceEnds::default();
        }

        let from = offsets.map_or(Offset::ZERO, |offsets| offsets.start);
        let is_suspected = |partition: &PartitionImage| {
            partition.history.may_lack_tombstones && partition.key_repair.holes_from <= from
        };
        let is_shown =
            host.image().logs().partition(id).is_some_and(|partition| is_suspected(partition));
        if !(suspicion.is_recorded && is_shown) {
            let event = MirrorEventKind::Holes.event(id, host.clock.wall_time());
            record(host, id, PartitionEvent { offset: from.0, ..event }, is_suspected).await?;
            suspicion.is_recorded = true;
        }
        Ok(())
    }

    /// How many responses have had holes.
    pub(crate) async fn responses(&self) -> u64 {
        self.suspicion.lock().await.responses
    }

    /// Clears the suspicion, unless more than `responses` have had holes by now.
    ///
    /// # Errors
    /// The controller has not confirmed it.
    pub(crate) async fn clear(
        &self,
        host: &Arc<Host>,
        id: TopicIdPartition,
        responses: u64,
    ) -> Result<(), Error> {
        let mut suspicion = self.suspicion.lock().await;
        if suspicion.responses != responses {
            return Ok(());
        }

        suspicion.is_recorded = false;
        let event = MirrorEventKind::Compared.event(id, host.clock.wall_time());
        record(host, id, event, |partition| !partition.history.may_lack_tombstones).await
    }

    /// Why the suspicion cannot be resolved.
    pub(crate) fn obstacle(&self) -> Option<Problem> {
        self.obstacle.lock().clone()
    }

    pub(crate) fn set_obstacle(&self, obstacle: Option<Problem>) {
        *self.obstacle.lock() = obstacle;
    }
}

/// Sends an event to the controller, and waits until this node's image shows it.
///
/// # Errors
/// The controller has not responded, or this replica has lost the role that the event needs.
pub(crate) async fn record(
    host: &Arc<Host>,
    id: TopicIdPartition,
    event: PartitionEvent,
    is_shown: impl Fn(&PartitionImage) -> bool,
) -> Result<(), Error> {
    let request = RecordMirrorEventsRequest { broker_id: host.node_id().0, events: vec![event] };
    let response = Box::pin(controller_client::call(host, request.into(), RECORD_TIMEOUT)).await?;
    let response =
        RecordMirrorEventsResponse::try_from(response).map_err(|_| Error::ControllerSilent)?;
    if response.results.iter().any(|result| result.error_code != 0) {
        return Err(ActorRefusal::NotLeader.into());
    }

    let has_event = |image: &MetadataImage| {
        image.logs().partition(id).is_some_and(|partition| is_shown(partition))
    };
    if host.wait_for_image(RECORD_TIMEOUT, has_event).await {
        Ok(())
    } else {
        Err(Error::ControllerSilent)
    }
}
