//! The leader's requests to change the ISR, and the tick that repeats them. The rules are in
//! `isr.rs`.

use std::collections::BTreeSet;

use protocol::ids::{BrokerEpoch, NodeId, Offset, PartitionEpoch};

use super::LeaderState;
use crate::partition::full_disk::has_stopped_copying;
use crate::partition::isr_change::{IsrChange, IsrUnchanged};
use crate::partition::{PartitionState, Role};
use crate::runtime::clock::millis;

impl PartitionState {
    /// Removes a follower from the ISR if its log ends below the high watermark. A member had
    /// everything up to there, so it has lost records, and must not be elected before it has them
    /// again.
    pub(super) fn shrink_isr_if_records_lost(&mut self, follower: NodeId, log_end: Offset) {
        let high_watermark = self.lease.view.high_watermark();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let replicas = &leader.replicas;
        if log_end >= high_watermark
            || replicas.requested().is_some()
            || !replicas.isr().contains(&follower)
        {
            return;
        }
        let isr = replicas.isr().iter().copied().filter(|member| *member != follower).collect();
        tracing::warn!(
            partition = %self.shared.id(), topic = %self.shared.topic, %follower, %log_end,
            %high_watermark, "a follower lost committed records: removing it from the ISR"
        );
        self.request_isr(isr);
    }

    /// Requests an ISR that includes the followers that have caught up, if they still fetch this
    /// partition. `fetched` is the follower that has just fetched, if any.
    pub(in crate::partition) fn maybe_expand_isr(&mut self, fetched: Option<NodeId>) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let now = self.host.clock.now();
        let lag_max_ms = millis(self.host.config.timing.replica_lag_time_max);
        let joining: Vec<NodeId> = self
            .caught_up_followers(leader)
            .filter(|id| fetched == Some(*id) || leader.replicas.is_fetching(*id, now, lag_max_ms))
            .collect();
        if !joining.is_empty() {
            let isr = leader.replicas.isr().iter().copied().chain(joining).collect();
            self.request_isr(isr);
        }
    }

    /// The followers outside the ISR that have everything its members must have.
    fn caught_up_followers<'a>(
        &'a self,
        leader: &'a LeaderState,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let view = &self.lease.view;
        let high_watermark = view.high_watermark();
        // A restarted mirror has truncated its log below the start of the epoch, and its source
        // may never have that much again. A follower with the whole log has everything from the
        // epoch before.
        let epoch_start = leader.epoch_start.map(|start| start.min(view.log_end()));
        let log_start = view.log_start();
        // Joining would end a follower's permission to truncate before it has needed it.
        let epoch_start = epoch_start.filter(|_| !self.shared.is_truncating());
        leader
            .replicas
            .outside_isr()
            .filter(move |follower| {
                epoch_start.is_some_and(|start| {
                    self.may_join(leader, *follower, log_start, high_watermark, start)
                })
            })
            .filter(|follower| self.is_fit_for_isr(leader, *follower))
    }

    /// Whether a follower outside the ISR has copied enough to join it.
    fn may_join(
        &self,
        leader: &LeaderState,
        follower: NodeId,
        log_start: Offset,
        high_watermark: Offset,
        epoch_start: Offset,
    ) -> bool {
        let view = &self.lease.view;
        // Below min.insync.replicas the high watermark stands still, while writes with acks=1 go
        // on. A follower that joined at the high watermark would drop them all when it is handed
        // the leadership.
        let has_min_isr = leader.replicas.isr().len() >= leader.min_isr.replicas;
        // No follower can copy past a damaged batch. One that is stuck there may join if it
        // has all committed records, so that it can take over.
        let is_at_damage =
            leader.replicas.log_end(follower).is_some_and(|end| view.is_unreadable_at(end));
        let needed =
            if is_at_damage && self.is_in_elr(follower) { high_watermark } else { epoch_start };
        leader.replicas.may_join(follower, log_start, high_watermark, needed)
            && (has_min_isr || is_at_damage || leader.replicas.is_near_end(follower))
    }

    /// Whether the controller knows that a follower outside the ISR has all committed records.
    fn is_in_elr(&self, follower: NodeId) -> bool {
        let image = self.host.image();
        let partition = image.topics.partition(self.shared.id());
        partition.is_some_and(|partition| partition.eligibility.elr.contains(&follower))
    }

    /// Whether a follower reports no fault, and its broker is active and still the one whose log
    /// end is known: after a restart, it may have lost what it had.
    fn is_fit_for_isr(&self, leader: &LeaderState, follower: NodeId) -> bool {
        let image = self.host.image();
        image
            .topics
            .partition(self.shared.id())
            .is_some_and(|partition| partition.may_join_isr(follower))
            && image.cluster.broker(follower).is_some_and(|broker| {
                broker.is_active() && broker.epoch == leader.replicas.broker_epoch(follower)
            })
    }

    /// Whether this leader has work that depends on time.
    pub(in crate::partition) fn leader_needs_tick(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        !leader.pending.is_empty()
            || !leader.deletions.is_empty()
            || leader.request_again
            || leader.isr_refused
            || leader.members_may_truncate
            || leader.replicas.is_any_behind()
            || self.lease.view.loss().is_some()
            // The next fetch of a quiet session does not mention a partition that has not changed.
            || self.caught_up_followers(leader).any(|id| leader.replicas.is_in_session(id))
    }

    pub(in crate::partition) fn on_tick(&mut self) {
        let now = self.host.clock.now();
        let lag_max_ms = millis(self.host.config.timing.replica_lag_time_max);
        self.refresh_log_end();
        // A follower that the deletions waited for may be gone.
        self.complete_deletions();
        let log_end = self.lease.view.log_end();
        if self.leading_epoch().is_some()
            && self.lease.view.loss().is_some_and(|loss| loss.log_end <= log_end)
        {
            // The lost records were copied again from the mirror's source.
            self.lease.view.clear_loss();
            self.report_fault();
        }
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.pending.drop_abandoned();
        leader.deletions.fail_overdue();
        if std::mem::take(&mut leader.request_again)
            && let Some(requested) = leader.replicas.requested().cloned()
        {
            return if leader.is_request_adopted {
                self.confirm_isr()
            } else {
                self.request_isr(requested)
            };
        }
        let mut lagging = leader.replicas.lagging(now, lag_max_ms);
        let image = self.host.image();
        let id = self.shared.id();
        let behind = leader.replicas.members_behind();
        lagging.extend(behind.filter(|member| has_stopped_copying(&image, id, *member)));
        if lagging.is_empty() {
            leader.isr_refused = false;
            self.maybe_expand_isr(None);
            return self.maybe_end_truncation();
        }
        let isr: BTreeSet<NodeId> = leader.replicas.isr().difference(&lagging).copied().collect();
        tracing::info!(
            partition = %self.shared.id(), topic = %self.shared.topic, ?lagging,
            "asking the controller to shrink the ISR"
        );
        self.request_isr(isr);
    }

    /// Requests the same ISR again once all members' logs match this one after a truncation. That
    /// ends their permission to truncate committed records.
    fn maybe_end_truncation(&mut self) {
        if let Role::Leader(leader) = &self.role
            && leader.members_may_truncate
            && leader.replicas.requested().is_none()
            && leader.replicas.committed_end().is_some()
            && !self.shared.is_truncating()
        {
            self.request_isr(leader.replicas.isr().clone());
        }
    }

    /// Requests the committed ISR again. The controller decides on the predecessor's request
    /// first, so success means that the earlier request changed nothing.
    fn confirm_isr(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        // The partition epoch guards against members that registered again since.
        let isr = leader.replicas.isr().iter().map(|member| (*member, BrokerEpoch::NONE));
        leader.isr_request = self.isr_changes.request(IsrChange {
            partition: self.shared.id(),
            leader_epoch: leader.epoch,
            partition_epoch: leader.partition_epoch,
            isr: isr.collect(),
        });
    }

    pub(super) fn request_isr(&mut self, isr: BTreeSet<NodeId>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let me = self.host.node_id();
        debug_assert!(isr.contains(&me), "a leader stays in its ISR");
        debug_assert!(
            leader.replicas.requested().is_none_or(|requested| *requested == isr),
            "the members of a requested ISR count until its outcome is known"
        );
        let my_epoch = self.host.broker_epoch();
        let with_epochs = isr
            .iter()
            .map(|id| (*id, if *id == me { my_epoch } else { leader.replicas.broker_epoch(*id) }))
            .collect();
        leader.replicas.set_requested(isr);
        leader.isr_request = self.isr_changes.request_as_leader(IsrChange {
            partition: self.shared.id(),
            leader_epoch: leader.epoch,
            partition_epoch: leader.partition_epoch,
            isr: with_epochs,
        });
    }

    pub(in crate::partition) fn on_isr_change_ended(
        &mut self,
        number: u64,
        partition_epoch: PartitionEpoch,
        result: Result<(), IsrUnchanged>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.isr_request != number || leader.partition_epoch != partition_epoch {
            // The result is for an earlier request, perhaps one of an actor that died.
            return;
        }
        let why = match result {
            Ok(()) if std::mem::take(&mut leader.is_request_adopted) => {
                leader.replicas.clear_requested();
                self.isr_changes.forget(self.shared.id());
                self.maybe_advance_high_watermark();
                return self.maybe_expand_isr(None);
            }
            // It takes effect when it arrives with the image, with its partition epoch.
            Ok(()) => return,
            Err(why) => why,
        };
        tracing::debug!(partition = %self.shared.id(), %why, "the ISR is unchanged");
        match why {
            IsrUnchanged::Refused(_) => {
                leader.replicas.clear_requested();
                leader.is_request_adopted = false;
                self.isr_changes.forget(self.shared.id());
                leader.isr_refused = true;
                // The high watermark now waits for fewer replicas.
                self.maybe_advance_high_watermark();
            }
            // A new leader might be elected from the requested ISR, so the high watermark keeps
            // waiting for its members until the image shows the outcome. The next tick requests it
            // again.
            IsrUnchanged::Outdated(_) | IsrUnchanged::Lost(_) => leader.request_again = true,
        }
    }
}
