//! The role of the leader: acknowledges writes, moves the high watermark, and keeps the ISR
//! up to date. It never writes to a file itself.

mod deletions;
mod isr_requests;
mod verifications;

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionEpoch, TimestampMs};
use raft::MirrorStop;

use super::isr::ReplicaSet;
use super::min_isr::MinIsr;
use super::mirror::MirrorInput;
use super::pending::PendingAcks;
use super::{Acks, AppendReply, AppendResult, PartitionState, PositionReport, Role};
use crate::error::{ActorRefusal, Error};
use crate::limits::admission::AppendPermit;
use crate::runtime::mailbox::respond;
use deletions::PendingDeletions;
use verifications::FirstBatches;

/// For this long after a refused write, a gap in a producer's sequence numbers is attributed to
/// that refusal.
const SEQUENCE_SETTLES_MS: i64 = 2_000;

/// The state of one leadership.
#[derive(Debug)]
pub struct LeaderState {
    epoch: LeaderEpoch,
    /// The epoch in which this leadership began. Raising the epoch does not interrupt it.
    since: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    /// The followers and the ISR.
    pub replicas: ReplicaSet,
    /// Writes that wait for the ISR.
    pub pending: PendingAcks,
    /// Deletions that wait for the followers.
    pub deletions: PendingDeletions,
    /// Batches that wait for their transactions' coordinators.
    first_batches: FirstBatches,
    /// The effective min.insync.replicas.
    pub min_isr: MinIsr,
    /// Whether the controller allows a member of the ISR to truncate committed records.
    pub members_may_truncate: bool,
    /// The stop that made the partition writable, even if its mirror has been deleted since.
    pub last_stop: Option<Arc<MirrorStop>>,
    /// Where this epoch begins in the log; followers below it may not join the ISR. `None` until
    /// the log has recorded the epoch.
    epoch_start: Option<Offset>,
    /// How often the log had been truncated when the followers' progress was last checked.
    truncations: u64,
    /// The number of the last request to change the ISR.
    isr_request: u64,
    /// Whether the pending ISR request was taken over from an earlier incarnation of the actor.
    is_request_adopted: bool,
    /// It is unknown whether the requested ISR took effect: the next tick requests it again.
    request_again: bool,
    /// The controller refused an ISR: its state may be newer than this node's, or older.
    isr_refused: bool,
    /// When a write that the client will resend was last refused: before this leadership, or
    /// because too few replicas were in sync. `None` if none can have been refused.
    refused_at: Option<TimestampMs>,
}

impl LeaderState {
    /// Takes over a predecessor's request for an ISR, which may still take effect: the high
    /// watermark waits for its members until the outcome is known. The next tick queries that.
    pub fn adopt_request(&mut self, isr: BTreeSet<NodeId>) {
        self.replicas.set_requested(isr);
        self.is_request_adopted = true;
        self.request_again = true;
    }

    /// Queries the outcome of an adopted request again: the response may have come before this
    /// actor was known.
    pub fn repeat_adopted_request(&mut self) {
        self.request_again |= self.is_request_adopted;
    }

    /// Records that these batches are about to be appended.
    pub(super) fn note_append(&mut self, batches: &[u8]) {
        self.first_batches.on_append(batches);
    }

    /// The start of a leadership.
    pub fn new(
        me: NodeId,
        replicas: impl IntoIterator<Item = NodeId>,
        isr: BTreeSet<NodeId>,
        epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        min_isr: MinIsr,
        now: TimestampMs,
    ) -> LeaderState {
        LeaderState {
            epoch,
            since: epoch,
            partition_epoch,
            replicas: ReplicaSet::new(me, replicas, isr, now),
            pending: PendingAcks::default(),
            deletions: PendingDeletions::default(),
            first_batches: FirstBatches::default(),
            min_isr,
            members_may_truncate: false,
            last_stop: None,
            epoch_start: None,
            truncations: 0,
            isr_request: 0,
            is_request_adopted: false,
            request_again: false,
            isr_refused: false,
            refused_at: (epoch > LeaderEpoch(0)).then_some(now),
        }
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The newest partition epoch that this leader has seen.
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    fn has_min_isr(&self) -> bool {
        self.replicas.isr().len() >= self.min_isr.replicas
    }

    /// Whether work that began in `epoch` belongs to this leadership. Between two leaderships the
    /// log may have been truncated and filled with other records.
    pub fn covers(&self, epoch: LeaderEpoch) -> bool {
        self.since <= epoch
    }

    /// Notes that a write was refused which the client will resend, here or by an earlier actor.
    pub fn note_refusal(&mut self, now: TimestampMs) {
        self.refused_at = Some(now);
    }

    /// The error that a client gets for a write that the log refused.
    ///
    /// Clients send several writes at a time. If the first was refused a moment ago, the next one
    /// seems to skip sequence numbers. librdkafka takes that for lost records: it begins a new
    /// producer epoch and resends everything, including what other partitions have stored. After
    /// NOT_LEADER_OR_FOLLOWER it resends both in order.
    fn error_for_client(&self, error: Error, now: TimestampMs) -> Error {
        let is_recent = self
            .refused_at
            .is_some_and(|refused_at| now.0.saturating_sub(refused_at.0) < SEQUENCE_SETTLES_MS);
        if is_recent && is_gap(&error) {
            return ActorRefusal::NotLeader.into();
        }
        error
    }

    /// Continues this leadership in a new epoch.
    pub fn on_epoch_bumped(&mut self, epoch: LeaderEpoch) {
        self.epoch = epoch;
        self.epoch_start = None;
    }

    /// Applies newer metadata of the partition, with the same leader.
    pub fn on_registration(
        &mut self,
        replicas: impl IntoIterator<Item = NodeId>,
        isr: BTreeSet<NodeId>,
        partition_epoch: PartitionEpoch,
        now: TimestampMs,
    ) {
        self.partition_epoch = partition_epoch;
        self.request_again = false;
        self.is_request_adopted = false;
        self.replicas.on_committed(replicas, isr, now);
    }

    /// Call this in a new epoch. A follower may have been removed and added again between two
    /// images, and has then deleted its log: what it had before must not get it into the ISR.
    pub fn forget_followers_outside_isr(&mut self, now: TimestampMs) {
        self.replicas.forget_outside_isr(now);
    }
}

/// Whether the log refused a batch that skips sequence numbers.
fn is_gap(error: &Error) -> bool {
    let Error::Log(error) = error else { return false };
    matches!(
        **error,
        storage::Error::Producer(storage::producers::Error::OutOfOrderSequence { .. })
    )
}

impl PartitionState {
    pub(super) fn note_refusal(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.note_refusal(self.host.clock.now());
        }
    }

    /// Checks that enough replicas are in sync for such a write.
    pub(super) fn check_acks(&self, acks: Acks) -> Result<(), Error> {
        let Role::Leader(leader) = &self.role else {
            return Err(ActorRefusal::NotLeader.into());
        };
        if acks != Acks::Leader && !leader.has_min_isr() {
            return Err(self.too_few_in_sync(leader.replicas.isr().len(), leader.min_isr.replicas));
        }
        Ok(())
    }

    pub(super) fn too_few_in_sync(&self, in_sync: usize, required: usize) -> Error {
        let partition = format!("{}-{}", self.shared.topic, self.shared.partition);
        ActorRefusal::TooFewInSync { partition, in_sync, required }.into()
    }

    /// The stop that made the partition writable, if nothing has been appended since.
    pub(super) fn stop_at_log_end(&self) -> Option<&MirrorStop> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.last_stop.as_deref().filter(|stop| stop.log_end == self.lease.view.log_end())
    }

    pub(super) fn on_appended(
        &mut self,
        leader_epoch: LeaderEpoch,
        acks: Acks,
        result: Result<AppendResult, Error>,
        permit: AppendPermit,
        reply: Option<AppendReply>,
    ) {
        let leader = match &mut self.role {
            Role::Leader(leader) if leader.covers(leader_epoch) => leader,
            Role::Leader(_) | Role::Follower { .. } | Role::Idle => {
                if let Some(reply) = reply {
                    respond(reply, Err(ActorRefusal::NotLeader.into()));
                }
                return;
            }
        };
        match (result, reply) {
            (Ok(result), Some(reply)) => leader.pending.push(acks, result, reply, permit),
            (Err(error), Some(reply)) => {
                respond(reply, Err(leader.error_for_client(error, self.host.clock.now())));
            }
            (_, None) => {}
        }
        self.maybe_advance_high_watermark();
    }

    pub(super) fn on_position_report(&mut self, report: &PositionReport) {
        let PositionReport { replica, broker_epoch, log_end, .. } = *report;
        let now = self.host.clock.now();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !leader.replicas.on_fetch(replica, broker_epoch, log_end, &report.session, now) {
            return;
        }
        if report.log_start != Offset::NONE {
            leader.replicas.on_log_start(replica, report.log_start);
        }
        self.maybe_advance_high_watermark();
        self.complete_deletions();
        self.shrink_isr_if_records_lost(replica, log_end);
        self.maybe_expand_isr(Some(replica));
        if self.mirror.is_some() {
            self.on_mirror(MirrorInput::ReplicationProgressed);
        }
    }

    /// Reads where this leader's log ends, and whether it was truncated. After a truncation,
    /// followers that were ahead of its new end hold records that are gone here. How much they
    /// share with the log is known again only after their next fetch.
    ///
    /// Called before each message: whatever is appended after a truncation comes with a later one.
    pub(super) fn refresh_log_end(&mut self) {
        let view = &self.lease.view;
        let truncations = view.truncations();
        let log_end = view.log_end();
        if let Role::Leader(leader) = &mut self.role {
            leader.replicas.on_leader_end(log_end);
            if leader.truncations != truncations {
                leader.truncations = truncations;
                leader.replicas.forget_ends_above(log_end);
            }
        }
    }

    /// Raises the high watermark to the lowest log end in the maximal ISR, and completes pending
    /// writes. It stands still while the committed ISR is smaller than the minimum (KIP-966).
    pub(super) fn maybe_advance_high_watermark(&mut self) {
        let view = &self.lease.view;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.replicas.on_leader_end(view.log_end());
        let has_min_isr = leader.has_min_isr();
        let limit = if has_min_isr { view.log_end() } else { leader.min_isr.applies_from };
        if let Some(end) = leader.replicas.committed_end().map(|end| end.min(limit))
            && end > view.high_watermark()
        {
            view.advance_high_watermark(self.lease.incarnation, end);
        }
        leader.pending.complete_up_to(view.high_watermark(), has_min_isr);
        if self.mirror.is_some() {
            self.on_mirror(MirrorInput::ReplicationProgressed);
        }
    }

    /// Whether every follower in the maximal ISR has reported a log end of at most `end`.
    pub(super) fn followers_end_at_or_below(&self, end: Offset) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.replicas.all_end_at_or_below(end),
            Role::Follower { .. } | Role::Idle => false,
        }
    }

    pub(super) fn on_epoch_started(
        &mut self,
        leader_epoch: LeaderEpoch,
        result: Result<(), Error>,
    ) {
        let log_end = self.lease.view.log_end();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.epoch != leader_epoch {
            return;
        }
        match result {
            // At or after the true start: a follower that has this much has everything from the
            // epoch before.
            Ok(()) => {
                leader.epoch_start = Some(log_end);
                self.maybe_expand_isr(None);
            }
            // The node is ending. It was elected only because another node of its process ended
            // first.
            Err(error) if self.host.stopped.is_cancelled() => {
                tracing::debug!(partition = %self.shared.id(), %error, "the epoch was not stored");
            }
            Err(error) => {
                tracing::error!(partition = %self.shared.id(), %error, "the epoch was not stored");
            }
        }
    }
}

impl From<storage::Appended> for AppendResult {
    fn from(appended: storage::Appended) -> AppendResult {
        AppendResult {
            first_offset: appended.first_offset,
            last_offset: appended.last_offset,
            log_append_time: appended.log_append_time.0,
            log_start: appended.log_start,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{ProducerEpoch, ProducerId, Sequence};

    use super::*;

    #[test]
    fn sequence_gap_after_a_refused_write_is_retriable() {
        let me = NodeId(1);
        let began = TimestampMs(10_000);
        let isr = BTreeSet::from([me]);
        let lead = |epoch| {
            let epoch = LeaderEpoch(epoch);
            LeaderState::new(me, [me], isr.clone(), epoch, PartitionEpoch(1), MinIsr::ONE, began)
        };
        let mut leader = lead(1);
        let gap = storage::Error::from(storage::producers::Error::OutOfOrderSequence {
            producer_id: ProducerId(7),
            epoch: ProducerEpoch(0),
            sequence: Sequence(5),
            last_sequence: Sequence(3),
        });
        let is_moved = |leader: &LeaderState, at: i64, error: &storage::Error| {
            let returned = leader.error_for_client(error.clone().into(), TimestampMs(at));
            matches!(returned, Error::Refused(ActorRefusal::NotLeader))
        };
        assert!(is_moved(&leader, 10_100, &gap));
        assert!(!is_moved(&leader, 12_000, &gap), "no earlier write explains it");
        assert!(!is_moved(&lead(0), 10_100, &gap), "there was no earlier leader");
        leader.note_refusal(TimestampMs(12_500));
        assert!(is_moved(&leader, 12_600, &gap));
        assert!(!is_moved(&leader, 12_600, &storage::Error::WouldBlock));
    }
}
