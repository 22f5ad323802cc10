//! Deletes the records that a mirror's source has deleted, and reports those that still wait. The
//! engine decides when (`src/broker/replica/leader/source_start.rs`).
//!
//! The deletions that a drain applies early may be the accident which the delay has kept away. So
//! the leader keeps those records in files until the delay is over, and so does each follower
//! whose image already has the stop.

use protocol::ids::{Offset, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::describe_mirror_details_response::DelayedDeletion;
use raft::{MetadataImage, MirrorDesired, MirrorName, ResourceKind, StopState};
use replica::{Leader, MirroringEvent};

use super::MirrorRunner;
use crate::host::Host;
use crate::partition::PartitionState;

/// The mirror of a topic that a drain has stopped, or is stopping.
pub(super) fn drained_mirror(image: &MetadataImage, topic_id: TopicId) -> Option<&MirrorName> {
    let member = image.topics.by_id(topic_id)?.mirror.as_ref()?;
    (member.is_drained && member.desired == MirrorDesired::Stopped).then_some(&member.mirror)
}

/// Until when a replica whose log begins at `log_start` keeps the records that it deletes now.
pub(in crate::partition) fn kept_until(
    host: &Host,
    id: TopicIdPartition,
    log_start: Offset,
) -> Option<TimestampMs> {
    let image = host.image();
    let mirror = drained_mirror(&image, id.topic_id)?;
    let delay_ms = config::deletion_delay_ms(image.configs.settings(ResourceKind::Mirror, mirror));
    let now = host.clock.wall_time();
    let drained_at = match &image.topics.partition(id)?.stop {
        // What is deleted after the drain has nothing to do with the source.
        StopState::Stopped(stop) if log_start >= stop.log_start => return None,
        StopState::Stopped(stop) => stop.failover.time.min(now),
        StopState::Never | StopState::Restarted(_) => now,
    };
    Some(TimestampMs(drained_at.0.saturating_add(delay_ms))).filter(|until| *until > now)
}

impl MirrorRunner {
    /// Raises the log start to `to`, which is not above `source_start`.
    pub(in crate::partition) fn follow_source_start(&self, to: Offset, source_start: Offset) {
        let Ok(log_dir) = self.host.log_dir() else { return };

        let send = self.sender();
        let id = self.shared.id();
        let topic = self.shared.topic.clone();
        let on_raised = move |result: Result<Offset, storage::Error>| match result {
            Ok(start) => tracing::debug!(partition = %id, %topic, %start, "the log start rose"),
            // The log was truncated meanwhile.
            Err(storage::Error::OffsetOutOfRange { end, .. }) => {
                send(MirroringEvent::SourceStartRefused { source_start, high_watermark: end });
            }
            Err(error) => {
                tracing::warn!(
                    partition = %id, %topic, source_log_start = %source_start, %error,
                    "the log start was not raised to the source's"
                );
            }
        };
        let until = kept_until(&self.host, id, self.lease.view.log_start());
        log_dir.set_log_start_keeping(&self.lease, to, until, Box::new(on_raised));
    }

    /// The records that the deletion delay keeps, for the mirror's description.
    pub(super) fn delayed_deletion(&self, partition: &PartitionState) -> DelayedDeletion {
        let delayed = partition.replica.leader().and_then(Leader::delayed_starts);
        let Some((delayed, start)) = delayed.and_then(|moves| Some((moves, moves.newest()?)))
        else {
            return DelayedDeletion::default();
        };

        let view = &self.lease.view;
        let from = view.log_start();
        let to = start.min(view.log_end());
        let gaps = view.gaps().into_iter();
        let missing: i64 =
            gaps.map(|gap| (gap.end.min(to).0 - gap.start.max(from).0).max(0)).sum();
        let records = to.0 - from.0 - missing;

        let due = delayed.due_times(view.log_end(), self.deletion_delay_ms());
        let Some((first, last)) = due.filter(|_| records > 0) else {
            return DelayedDeletion::default();
        };

        let to_wall_time = self.host.clock.wall_time().0 - self.host.clock.now().0;
        DelayedDeletion {
            records,
            first_due_ms: first.0.saturating_add(to_wall_time),
            last_due_ms: last.0.saturating_add(to_wall_time),
        }
    }

    pub(super) fn deletion_delay_ms(&self) -> i64 {
        let image = self.host.image();
        config::deletion_delay_ms(image.configs.settings(ResourceKind::Mirror, &self.mirror))
    }
}
