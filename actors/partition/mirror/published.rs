//! The report of a leader whose mirror is in the state that an operator has requested. Apart from
//! its offsets, it changes only with the state machine or the image. So the leader publishes it,
//! and a description of thousands of partitions wakes none of their actors.
//!
//! The leader withdraws the report before it carries out the effects of a transition. Until the
//! leader has heard of a command, the image tells a reader that the report is outdated.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use mirror::MirroringState;
use parking_lot::Mutex;
use protocol::ids::LeaderEpoch;
use raft::{MetadataImage, MirrorDesired, MirrorRole, Site};

use super::MirrorReport;
use crate::partition::PartitionShared;

/// A report that its leader has published.
#[derive(Debug)]
pub(crate) struct Publication {
    /// Its offsets, and whatever else changes with the time, are those of when it was published.
    pub report: MirrorReport,
    pub(super) leader_epoch: LeaderEpoch,
    /// Whether the leader forwards writes.
    pub(super) is_forwarding: bool,
}

/// The last publication. The runner owns it, so it ends with the leadership and with the actor.
#[derive(Debug, Default)]
pub(crate) struct PublishedReport(Mutex<Weak<Publication>>);

impl PublishedReport {
    /// Publishes a report until the result is dropped.
    pub(super) fn publish(&self, publication: Publication) -> Arc<Publication> {
        let publication = Arc::new(publication);
        *self.0.lock() = Arc::downgrade(&publication);
        publication
    }
}

/// The state in which a partition with this role stays until the next command or failure.
fn lasting_state(role: &MirrorRole) -> Option<MirroringState> {
    match role {
        MirrorRole::Mirroring { desired, .. } => match desired {
            MirrorDesired::Active => Some(MirroringState::Mirroring),
            MirrorDesired::Paused => Some(MirroringState::Paused),
            MirrorDesired::Stopped => None,
        },
        MirrorRole::Stopped { .. } => Some(MirroringState::Stopped),
        MirrorRole::Ordinary { .. } => None,
    }
}

impl PartitionShared {
    #[cfg(test)]
    pub(in crate::partition) fn has_publication(&self) -> bool {
        self.published.0.lock().strong_count() > 0
    }

    /// The leader's publication, if it agrees with the role and the leader epoch in an image.
    pub(crate) fn publication(
        &self,
        role: &MirrorRole,
        leader_epoch: LeaderEpoch,
    ) -> Option<Arc<Publication>> {
        let publication = self.published.0.lock().upgrade()?;
        let is_current = publication.leader_epoch == leader_epoch
            && lasting_state(role) == Some(publication.report.state);
        is_current.then_some(publication)
    }

    /// The published report if it agrees with `image`, with the log's present offsets. `None`
    /// while writes are forwarded or deletions are delayed: only the actor has their status.
    pub(crate) fn published_report(&self, image: &MetadataImage) -> Option<MirrorReport> {
        let topic = image.logs().by_id(self.topic_id)?;
        let partition = topic.partitions.get(&self.partition)?;
        let role = topic.mirror_role(partition);
        let publication = self.publication(&role, partition.leader_epoch)?;

        let forwards = publication.is_forwarding || topic.policy.writes == Site::Source;
        // A stopped partition deletes nothing for its source, and may have kept the flag.
        let delays_deletion = role.is_read_only() && self.delays_deletion.load(Ordering::Relaxed);
        if forwards || delays_deletion {
            return None;
        }

        let view = self.view()?;
        Some(MirrorReport {
            high_watermark: view.high_watermark(),
            last_stable_offset: view.last_stable_offset(),
            log_end: view.log_end(),
            delayed_deletion: Default::default(),
            ..publication.report.clone()
        })
    }
}
