//! Deletes records at a client's request, and reports that only once every live replica has done
//! so. Never deletes what is not committed.

use protocol::ids::{LeaderEpoch, Offset};
use tokio::time::Instant;

use super::super::{Deletion, PartitionMsg, PartitionState, Role};
use crate::error::{ActorRefusal, Error};
use crate::partition::{CleanupPolicyCheck, send};
use crate::runtime::mailbox::respond;

/// Deletions that wait for the followers. Callers that stop waiting close their end.
#[derive(Debug, Default)]
pub struct PendingDeletions {
    /// Each with its deadline.
    entries: Vec<(Deletion, Instant)>,
}

impl PendingDeletions {
    /// Whether no deletion is pending.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Completes the deletions up to the lowest log start.
    fn complete_up_to(&mut self, low_watermark: Offset) {
        let done = self.entries.extract_if(.., |(deletion, _)| deletion.to <= low_watermark);
        for (deletion, _) in done {
            respond(deletion.reply, Ok(low_watermark));
        }
        self.entries.retain(|(deletion, _)| !deletion.reply.is_closed());
    }

    /// Fails the deletions that some follower did not complete in time. The leader has deleted the
    /// records.
    pub fn fail_overdue(&mut self) {
        let now = Instant::now();
        for (deletion, _) in self.entries.extract_if(.., |(_, expires)| *expires <= now) {
            respond(deletion.reply, Err(ActorRefusal::NotDeletedEverywhere.into()));
        }
    }

    /// Fails every pending deletion: the leadership is lost.
    pub fn fail_all(&mut self, error: &Error) {
        for (deletion, _) in self.entries.drain(..) {
            respond(deletion.reply, Err(error.clone()));
        }
    }
}

impl PartitionState {
    pub(in crate::partition) fn on_delete_records(&mut self, deletion: Deletion) {
        let checked =
            self.check_deletion(&deletion).and_then(|epoch| Ok((epoch, self.host.log_dir()?)));
        let (leader_epoch, log_dir) = match checked {
            Ok(checked) => checked,
            Err(error) => return respond(deletion.reply, Err(error)),
        };
        let view = &self.lease.view;
        let to = if deletion.to == Offset::NONE { view.high_watermark() } else { deletion.to };
        if to < Offset::ZERO {
            let start = view.log_start();
            let end = view.high_watermark();
            let error = storage::Error::OffsetOutOfRange { offset: to, start, end };
            return respond(deletion.reply, Err(error.into()));
        }
        let myself = self.myself.clone();
        let deletion = Deletion { to, ..deletion };
        let on_deleted = move |result: Result<Offset, storage::Error>| {
            // A log start that is already higher satisfies the request.
            let result = result.map(|_| ()).map_err(Error::from);
            send(&myself, PartitionMsg::RecordsDeleted { leader_epoch, result, deletion });
        };
        log_dir.set_log_start(&self.lease, to, Box::new(on_deleted));
    }

    fn check_deletion(&self, deletion: &Deletion) -> Result<LeaderEpoch, Error> {
        let Role::Leader(leader) = &self.role else {
            return Err(ActorRefusal::NotLeader.into());
        };
        if let Some(mirror) = &self.mirror {
            mirror.check_writable()?;
        }
        let topic = &self.shared.topic;
        if deletion.cleanup_policy == CleanupPolicyCheck::Enforce
            && !self.host.settings().topic(topic).cleanup_policy.delete
        {
            return Err(ActorRefusal::NothingDeleted { topic: topic.to_string() }.into());
        }
        Ok(leader.epoch())
    }

    pub(in crate::partition) fn on_records_deleted(
        &mut self,
        leader_epoch: LeaderEpoch,
        result: Result<(), Error>,
        deletion: Deletion,
    ) {
        match (&mut self.role, result) {
            (Role::Leader(leader), Ok(())) if leader.covers(leader_epoch) => {
                let expires = Instant::now() + deletion.timeout;
                leader.deletions.entries.push((deletion, expires));
                self.complete_deletions();
                if let Role::Leader(leader) = &mut self.role {
                    leader.deletions.fail_overdue();
                }
            }
            (Role::Leader(_), Err(error)) => respond(deletion.reply, Err(error)),
            (Role::Leader(_) | Role::Follower { .. } | Role::Idle, _) => {
                respond(deletion.reply, Err(ActorRefusal::NotLeader.into()));
            }
        }
    }

    /// Completes the deletions that every live replica has made.
    pub(in crate::partition) fn complete_deletions(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.deletions.is_empty() {
            return;
        }
        let image = self.host.image();
        let start = self.lease.view.log_start();
        let is_live = |follower| image.cluster.is_active(follower);
        if let Some(low) = leader.replicas.low_watermark(start, is_live) {
            leader.deletions.complete_up_to(low);
        }
    }
}
