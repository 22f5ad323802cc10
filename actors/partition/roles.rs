//! Makes a replica leader, follower or idle, as the image says. It accepts no write and copies
//! nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::WriteAccess;
use protocol::control::end_transaction_marker;
use protocol::ids::{LeaderEpoch, NodeId, ProducerEpoch, TopicIdPartition};
use raft::{LogEnd, MetadataImage, MirrorRole, PartitionImage, ReplicaFault};
use storage::{Serving, ServingRole};

use super::leader::LeaderState;
use super::min_isr::MinIsr;
use super::mirror::MirrorInput;
use super::{Acks, PartitionMsg, PartitionState, Role, standby};
use crate::error::{ActorRefusal, Error};

/// The pause after the controller has failed to raise an outdated leader epoch.
const BUMP_RETRY: Duration = Duration::from_secs(10);

impl PartitionState {
    /// Compares this replica with the image, and takes the role that the image assigns to it.
    pub(super) fn on_image_changed(&mut self) {
        let image = self.host.image();
        let id = self.shared.id();
        // After a swap, the registration describes another log. This actor is about to end.
        let registration = image.topics.partition(id).filter(|_| self.shared.is_current(&image));
        let Some(registration) = registration else {
            self.become_idle();
            return;
        };
        self.configure_log(&image);
        standby::swap::dispose_of_old_log(self, &image, registration);
        self.clear_reported_loss(registration);
        self.report_fault();
        let me = self.host.node_id();
        if registration.leader.is_none()
            && let Some(loss) = self.lease.view.loss()
        {
            tracing::error!(
                partition = %self.lease.id, reason = %loss.reason,
                "not leading: the log lost records, and no other replica has taken over. If none \
                 returns, stop the node and restore the file from a backup, or give up only the \
                 damaged batches with 'heliograph repair-partition'"
            );
        }
        if registration.leader == Some(me) {
            if self.leading_epoch().is_none() && self.is_being_truncated() {
                // This function runs again when the truncation has ended.
                return;
            }
            // The controller elects a replica whose loss it knows only if a mirror copies the
            // records again, or if an operator has given them up.
            let may_lead = self.lease.view.loss().is_none()
                || self.leading_epoch().is_some()
                || registration.fault_of(me) == Some(ReplicaFault::Incomplete);
            let is_mirroring =
                image.mirror_of(id.topic_id, id.partition).is_some_and(|role| role.is_read_only());
            let is_new_mirror_leader = may_lead && is_mirroring && self.leading_epoch().is_none();
            if is_new_mirror_leader && self.awaits_salvage(registration.leader_epoch) {
                // This function runs again when the salvage has ended.
                self.become_idle();
            } else if may_lead {
                self.lead(&image, id, registration, me);
            } else {
                // No follower may copy this incomplete log. Its fault report makes the controller
                // elect another leader.
                self.become_idle();
            }
        } else if registration.replicas.contains(&me) {
            self.follow(registration.leader_epoch);
        } else {
            self.become_idle();
        }
    }

    fn lead(
        &mut self,
        image: &Arc<MetadataImage>,
        id: TopicIdPartition,
        registration: &PartitionImage,
        me: NodeId,
    ) {
        let now = self.host.clock.now();
        let isr: BTreeSet<NodeId> = registration.isr.iter().copied().collect();
        let replicas = registration.replicas.iter().copied();
        let mirror_role = image
            .mirror_of(id.topic_id, id.partition)
            .unwrap_or(MirrorRole::Ordinary { last_stop: None });
        let min_isr = MinIsr::of(&self.host, image, id);
        let mut is_handover = false;
        match &mut self.role {
            Role::Leader(leader) if leader.epoch() == registration.leader_epoch => {
                if registration.partition_epoch > leader.partition_epoch() {
                    if !leader.replicas.isr().is_subset(&isr) {
                        // A follower outside the ISR has to leave its replication stream.
                        self.shared.waiters.wake_all();
                    }
                    leader.on_registration(replicas, isr, registration.partition_epoch, now);
                }
                leader.repeat_adopted_request();
                leader.min_isr = min_isr;
            }
            Role::Leader(leader) if leader.epoch() < registration.leader_epoch => {
                // A bump: the same leader in a new epoch. Pending writes keep waiting.
                leader.on_epoch_bumped(registration.leader_epoch);
                leader.on_registration(replicas, isr, registration.partition_epoch, now);
                leader.forget_followers_outside_isr(now);
                leader.min_isr = min_isr;
                self.enter_epoch(registration.leader_epoch, mirror_role.is_read_only());
            }
            Role::Leader(_) | Role::Follower { .. } | Role::Idle => {
                self.step_down();
                let epoch = registration.leader_epoch;
                self.log_leadership(epoch);
                let partition_epoch = registration.partition_epoch;
                let mut leader =
                    LeaderState::new(me, replicas, isr, epoch, partition_epoch, min_isr, now);
                if self.is_successor {
                    leader.note_refusal(now);
                }
                if let Some(isr) = self.isr_changes.requested_by_leader(id, partition_epoch) {
                    leader.adopt_request(isr);
                }
                self.role = Role::Leader(Box::new(leader));
                is_handover = self.is_successor || epoch > LeaderEpoch(0);
                self.enter_epoch(epoch, mirror_role.is_read_only());
            }
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.last_stop =
                registration.stop.last().filter(|_| !mirror_role.is_read_only()).cloned();
            leader.members_may_truncate =
                registration.isr.iter().any(|id| registration.truncation_cause(*id).is_some());
        }
        let incarnation = image.mirror_incarnation(id.topic_id);
        standby::on_lead(self, image, is_handover);
        self.on_mirror_lead(&mirror_role, incarnation, registration.leader_epoch);
        self.on_mirror(MirrorInput::DamageChanged);
        self.check_leadership(&mirror_role);
        if !mirror_role.is_read_only() {
            self.accept_loss();
        }
        self.maybe_advance_high_watermark();
        self.complete_deletions();
        self.maybe_expand_isr(None);
    }

    /// Only a replica that has copied from another leader logs at INFO. The start of a node would
    /// otherwise write a line for each of its partitions.
    fn log_leadership(&self, epoch: LeaderEpoch) {
        let partition = self.shared.id();
        let topic = &self.shared.topic;
        let log_end = self.lease.view.log_end();
        if self.last_committed.is_some() {
            tracing::info!(%partition, %topic, %epoch, %log_end, "leading");
        } else {
            tracing::debug!(%partition, %topic, %epoch, %log_end, "leading");
        }
    }

    /// Asserts what must hold once a leader has applied an image, before it handles a write.
    fn check_leadership(&self, mirror_role: &MirrorRole) {
        let id = self.shared.id();
        assert!(!self.is_being_truncated(), "{id}: a replica leads only after its truncation");
        let is_writable = self
            .mirror
            .as_ref()
            .is_none_or(|runner| runner.write_access() == WriteAccess::Allowed);
        assert!(
            !(is_writable && mirror_role.is_read_only()),
            "{id}: a mirror partition accepts writes only once the controller has its stop"
        );
    }

    /// A writable leader has nowhere to recover lost records from. It leads after an unclean
    /// election, or after the stop of a mirror that was still copying them: accept the loss, and
    /// continue.
    ///
    /// The marker of a transaction that is still open may be among the lost records. That
    /// transaction is aborted, because its producer's next commit would otherwise include it. The
    /// marker has a higher epoch, so that a producer cannot go on with the aborted transaction.
    fn accept_loss(&mut self) {
        let view = Arc::clone(&self.lease.view);
        let Some(loss) = view.loss() else { return };
        let markers = view.abort_markers(self.host.clock.wall_time());
        tracing::warn!(
            partition = %self.lease.id, log_end = %view.log_end(), ended_at = %loss.log_end,
            aborted_transactions = markers.len(),
            "leading without the records that the log has lost"
        );
        for mut marker in markers {
            marker.producer_epoch = ProducerEpoch(marker.producer_epoch.0.saturating_add(1));
            // The log appends the marker before any client's write, so nothing has to wait for it.
            drop(self.append_control(end_transaction_marker(&marker), Acks::Leader));
        }
        view.clear_loss();
        self.report_fault();
    }

    /// This replica's fault, if it has one.
    fn fault(&self) -> Option<ReplicaFault> {
        let incomplete = self.lease.view.loss().map(|_| ReplicaFault::Incomplete);
        incomplete
            .or(self.is_damaged().then_some(ReplicaFault::Damaged))
            .or(self.has_full_disk().then_some(ReplicaFault::DiskFull))
    }

    /// Reports this replica's condition to the controller, unless the image shows it already.
    pub(super) fn report_fault(&self) {
        let (epoch, offset) = self.lease.view.newest_epoch_end();
        let log_end = (!self.is_being_truncated()).then_some(LogEnd { epoch, offset });
        let image = self.host.image();
        if self.shared.is_current(&image) {
            self.host.replica_reports.set(&image, self.shared.id(), self.fault(), log_end);
        }
    }

    fn follow(&mut self, leader_epoch: LeaderEpoch) {
        if matches!(self.role, Role::Follower { leader_epoch: epoch } if epoch == leader_epoch) {
            return;
        }
        self.step_down();
        self.role = Role::Follower { leader_epoch };
        self.serve(ServingRole::Follower, leader_epoch);
        tracing::debug!(partition = %self.shared.id(), ?leader_epoch, "following");
    }

    fn become_idle(&mut self) {
        self.step_down();
        self.role = Role::Idle;
        self.serve(ServingRole::Offline, LeaderEpoch::NONE);
    }

    /// Ends a leadership: fails pending writes, so that clients look for the new leader.
    fn step_down(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.pending.fail_all(&ActorRefusal::NotLeader.into());
            leader.deletions.fail_all(&ActorRefusal::NotLeader.into());
        }
        standby::on_step_down(self);
        self.on_mirror_lost();
    }

    /// Serves in a new epoch and records it in the log. Until a mirror partition is STOPPED, only
    /// batches add to its epoch cache.
    fn enter_epoch(&mut self, epoch: LeaderEpoch, is_read_only: bool) {
        if is_read_only {
            self.on_epoch_started(epoch, Ok(()));
        } else {
            self.start_epoch(epoch);
            self.bump_outdated_epoch(epoch);
        }
        self.serve(ServingRole::Leader, epoch);
    }

    /// Controllers that were restored from older copies assign leader epochs below the log's last
    /// epoch. The log accepts no write in those, so the epoch has to be raised.
    fn bump_outdated_epoch(&self, epoch: LeaderEpoch) {
        let id = self.shared.id();
        let last_epoch = self.lease.view.last_epoch();
        if last_epoch <= epoch {
            return;
        }
        tracing::warn!(
            partition = %id, topic = %self.shared.topic, %epoch, %last_epoch,
            "the metadata is older than the log: raising the leader epoch"
        );
        let bumped = self.mirror_services.bump_leader_epoch(id, last_epoch);
        let myself = self.myself.clone();
        self.tasks.spawn_background(async move {
            if let Err(error) = bumped.await {
                // The restarted actor tries again. Wait here, because it is restarted without a
                // backoff.
                tokio::time::sleep(BUMP_RETRY).await;
                myself.stop(Some(format!("the leader epoch was not raised: {error}")));
            }
        });
    }

    fn serve(&self, role: ServingRole, leader_epoch: LeaderEpoch) {
        self.lease.view.set_serving(self.lease.incarnation, Serving { role, leader_epoch });
        self.shared.waiters.wake_all();
    }

    /// Adds this leader's epoch to the log's epoch cache, before any append of this epoch.
    pub(super) fn start_epoch(&mut self, leader_epoch: LeaderEpoch) {
        let myself = self.myself.clone();
        let on_started = move |result: Result<_, storage::Error>| {
            let result = result.map(|_| ()).map_err(Error::from);
            super::send(&myself, PartitionMsg::EpochStarted { leader_epoch, result });
        };
        match self.host.log_dir() {
            Ok(log_dir) => {
                log_dir.start_leader_epoch(&self.lease, leader_epoch, Box::new(on_started));
            }
            Err(error) => self.on_epoch_started(leader_epoch, Err(error)),
        }
    }
}
