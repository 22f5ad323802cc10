//! The role of the follower: appends what the leader sent, and truncates the log where it diverges
//! from the leader's. It fetches nothing itself: the replica fetcher does.
//!
//! A leader may lack committed records without knowing it, for example after its disk was restored
//! from a snapshot. So a follower truncates below its own high watermark only if the controller
//! has recorded why, or if that leader has committed other records in their place. Otherwise it
//! keeps its log and reports the leader, which the controller then replaces. The same goes for a
//! leader whose batches do not fit the log, since no checksum covers their offsets on its disk.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::batch;
use protocol::ids::{LeaderEpoch, Offset};
use protocol::transaction::TransactionGuard;
use ractor::RpcReplyPort;
use raft::{PartitionImage, ReplicaFault, TruncationCause};
use storage::epochs::EpochStart;
use storage::{Follows, LogDir, LogReply, Origin, ReadView, Truncated};
use tokio::time::Instant;

use super::set_aside_backoff::SetAsideBackoff;
use super::{
    Divergence, FollowerPosition, PartitionMsg, PartitionState, ReplicaAppend, Role, send,
};
use crate::error::{ActorRefusal, Error};
use crate::host::replica_reports::LEADER_REPORT_TIMEOUT;
use crate::runtime::mailbox;

/// Receives a follower's position after a change of its log, usually on the writer's thread.
pub(crate) struct PositionCallback(Box<dyn FnOnce(Result<FollowerPosition, Error>) + Send>);

impl PositionCallback {
    /// `receive` must be quick. It is dropped without a call if the actor or the writer ends.
    pub(crate) fn new(
        receive: impl FnOnce(Result<FollowerPosition, Error>) + Send + 'static,
    ) -> PositionCallback {
        PositionCallback(Box::new(receive))
    }
}

impl From<RpcReplyPort<Result<FollowerPosition, Error>>> for PositionCallback {
    fn from(port: RpcReplyPort<Result<FollowerPosition, Error>>) -> PositionCallback {
        PositionCallback::new(move |position| mailbox::respond(port, position))
    }
}

impl fmt::Debug for PositionCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PositionCallback")
    }
}

fn respond(reply: PositionCallback, position: Result<FollowerPosition, Error>) {
    (reply.0)(position);
}

/// A reply that two log commands share. The first sends it if it fails, otherwise the second.
type SharedReply = Arc<Mutex<Option<PositionCallback>>>;

fn respond_once(reply: &SharedReply, position: Result<FollowerPosition, Error>) {
    if let Some(reply) = reply.lock().take() {
        respond(reply, position);
    }
}

impl FollowerPosition {
    /// The position of the log behind `view`.
    pub(crate) fn of(view: &ReadView) -> FollowerPosition {
        FollowerPosition { log_end: view.log_end(), last_epoch: view.last_epoch() }
    }
}

impl ReplicaAppend {
    /// Whether the batches' offsets increase from `fetched_from` on, and each has the leader epoch
    /// that the leader has recorded for it. The follower's log ends in `last_epoch`.
    fn fits_after(&self, last_epoch: Option<LeaderEpoch>) -> bool {
        let mut next = self.fetched_from;
        batch::headers(&self.batches).all(|header| {
            let previous_end = std::mem::replace(&mut next, header.next_offset());
            let begun = self.newer_epochs.partition_point(|newer| newer.start < next);
            let epoch = self.newer_epochs[..begun].last().map(|newer| newer.epoch).or(last_epoch);
            // A batch from an old source may have no epoch.
            header.base_offset >= previous_end
                && (header.leader_epoch == LeaderEpoch::NONE
                    || epoch.is_none_or(|epoch| epoch == header.leader_epoch))
        })
    }
}

impl PartitionState {
    /// Checks that this replica still follows in the epoch of the fetch.
    fn check_following(&self, fetched_under: LeaderEpoch) -> Result<(), Error> {
        match &self.role {
            Role::Follower { leader_epoch } if *leader_epoch == fetched_under => Ok(()),
            Role::Follower { .. } | Role::Leader(_) | Role::Idle => {
                Err(ActorRefusal::NotFollower(fetched_under).into())
            }
        }
    }

    /// Checks that an append is from the current leader, and that its batches fit. If they do not,
    /// reports the leader, provided that this replica can take over without a loss.
    fn check_append(&mut self, append: &ReplicaAppend) -> Result<(), Error> {
        self.check_following(append.leader_epoch)?;
        let view = &self.lease.view;
        let log_end = append.fetched_from;
        // The log itself refuses an append for another end, and may begin inside its first batch.
        if view.log_end() != log_end
            || view.log_start() == log_end
            || self.is_being_truncated()
            || append.fits_after(view.epoch_at(Offset(log_end.0 - 1)))
        {
            return Ok(());
        }
        let image = self.host.image();
        let id = self.shared.id();
        let me = self.host.node_id();
        let partition = image.topics.partition(id);
        let partition = partition.ok_or(ActorRefusal::NotFollower(append.leader_epoch))?;
        let takes_over = partition.is_in_sync(me)
            && partition.may_replace_leader(me)
            && append.high_watermark <= log_end;
        if takes_over {
            self.host.replica_reports.set_incomplete_leader(id, Some(append.leader_epoch));
            self.reported_leader = Some((append.leader_epoch, Instant::now()));
        }
        self.host.log_limits.replicated_batches.admit(self.host.clock.now(), |_| {
            tracing::error!(
                partition = %id, topic = %self.shared.topic, leader = %partition.leader_id(),
                %log_end, takes_over,
                "the leader's batches do not fit this log, which keeps its records. If this \
                 repeats, restart the leader and check its disk"
            );
        });
        Err(ActorRefusal::MisfittingBatches(log_end).into())
    }

    pub(super) fn on_position(&self, reply: PositionCallback) {
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return respond(reply, Err(error)),
        };
        let view = Arc::clone(&self.lease.view);
        let on_settled = move |result: Result<(), storage::Error>| {
            respond(reply, result.map(|()| FollowerPosition::of(&view)).map_err(Error::from));
        };
        log_dir.settle(&self.lease, Box::new(on_settled));
    }

    pub(super) fn on_replica_append(&mut self, append: ReplicaAppend, reply: PositionCallback) {
        let log_dir = match self.check_append(&append).and_then(|()| self.host.log_dir()) {
            Ok(log_dir) => log_dir,
            Err(error) => return respond(reply, Err(error)),
        };
        let view = Arc::clone(&self.lease.view);
        if append.fetched_from == view.log_end()
            && view.is_outdated_by(&append.newer_epochs, &append.compacted)
        {
            let why = "records were replaced that compaction had read";
            return self.start_over(&log_dir, append.log_start, why, reply);
        }
        let incarnation = self.lease.incarnation;
        let leader_high_watermark = append.high_watermark;
        self.last_committed =
            Some((append.leader_epoch, view.truncations(), append.high_watermark));
        // An empty response may also mean that there was no room for this partition. An epoch that
        // begins above the fetch offset shows that the leader has more.
        let is_at_the_end = append.batches.is_empty()
            && append.newer_epochs.iter().all(|epoch| epoch.start <= append.fetched_from);
        // A repair may truncate the log during a fetch, which must not clear the loss.
        let is_current = !self.is_being_truncated() && append.fetched_from == view.log_end();
        let log_start_rises = append.log_start > view.log_start();
        let myself = self.myself.clone();
        let finish = move |view: &ReadView| {
            let end = view.log_end();
            view.advance_high_watermark(incarnation, leader_high_watermark.min(end));
            if let Some(loss) = view.loss().filter(|_| is_current && end >= leader_high_watermark)
            {
                // A new leader's high watermark may lag behind what was acknowledged before.
                if is_at_the_end || loss.log_end <= end {
                    view.clear_loss();
                }
                send(&myself, PartitionMsg::ImageChanged);
            }
            FollowerPosition::of(view)
        };
        // The leader waits for a higher log start, so report the position once the log has it.
        let reply = Arc::new(Mutex::new(Some(reply)));
        let space = self.check_space_to_follow(&append);
        // A follower without space still follows the log start, which is what frees space.
        if append.batches.is_empty() || space.is_err() {
            let position = finish(&view);
            if let Err(error) = space {
                respond_once(&reply, Err(error));
            }
            return if log_start_rises {
                self.raise_log_start(&log_dir, append.log_start, reply)
            } else {
                respond_once(&reply, Ok(position))
            };
        }
        let command = storage::LogAppend {
            batches: append.batches,
            leader_epoch: append.leader_epoch,
            origin: Origin::Replica,
            log_end: Some(append.fetched_from),
            now: self.host.clock.wall_time(),
            compacted: append.compacted,
            crc_verified: false,
            reset: None,
            guard: TransactionGuard::None,
        };
        let appended = Arc::clone(&reply);
        log_dir.append(
            &self.lease,
            command,
            Box::new(move |result| match result {
                Ok(_) if log_start_rises => drop(finish(&view)),
                result => {
                    respond_once(&appended, result.map(|_| finish(&view)).map_err(Error::from))
                }
            }),
        );
        if log_start_rises {
            self.raise_log_start(&log_dir, append.log_start, reply);
        }
    }

    /// Clears a loss that the controller knows about, once the log has what its leader committed.
    /// The replica is outside the ISR by then, and the leader decides whether it has enough to
    /// join. The other records that it had may never come back.
    pub(super) fn clear_reported_loss(&self, registration: &PartitionImage) {
        let view = &self.lease.view;
        let has_committed = |(epoch, truncations, committed): (LeaderEpoch, u64, Offset)| {
            epoch == registration.leader_epoch
                && truncations == view.truncations()
                && committed <= view.log_end()
        };
        if registration.fault_of(self.host.node_id()) == Some(ReplicaFault::Incomplete)
            && self.last_committed.is_some_and(has_committed)
            && !self.is_being_truncated()
        {
            view.clear_loss();
        }
    }

    /// Raises the log start to the leader's, once the batches of the same fetch are in the log and
    /// have moved the high watermark. If the leader's log start is still above the high watermark,
    /// there is no need to retry: the leader repeats its log start when it sends a high watermark
    /// that allows it.
    fn raise_log_start(&self, log_dir: &LogDir, to: Offset, reply: SharedReply) {
        let id = self.shared.id();
        let view = Arc::clone(&self.lease.view);
        let on_raised = move |result: Result<Offset, storage::Error>| {
            if let Err(error) = result {
                tracing::debug!(partition = %id, %to, %error, "the log start was not raised yet");
            }
            respond_once(&reply, Ok(FollowerPosition::of(&view)));
        };
        log_dir.set_log_start(&self.lease, to, Box::new(on_raised));
    }

    pub(super) fn on_diverged(&mut self, divergence: Divergence, reply: PositionCallback) {
        let common = divergence.common;
        let to = divergence_point(&self.lease.view, common.epoch, common.end_offset);
        let allowed = self
            .check_following(divergence.leader_epoch)
            .and_then(|()| self.check_truncation(to, divergence));
        let image = self.host.image();
        let me = self.host.node_id();
        let partition = image.topics.partition(self.shared.id());
        let is_from_before_rebuild = partition
            .is_some_and(|partition| partition.eligibility.from_before_rebuild.contains(&me));
        // No other replica could copy the records after a damaged batch from this one.
        let may_be_last_copy =
            to < self.lease.view.log_end() && (is_from_before_rebuild || self.is_damaged());
        match allowed {
            Ok(follows) if may_be_last_copy || follows == Follows::IncompleteLeader => {
                match self.check_set_aside_backoff(to) {
                    Ok(()) => self.truncate(to, Follows::IncompleteLeader, reply),
                    Err(error) => respond(reply, Err(error)),
                }
            }
            Ok(follows) => self.truncate(to, follows, reply),
            Err(error) => respond(reply, Err(error)),
        }
    }

    /// Starts a backoff for setting aside the records from `from` on, or fails if the previous
    /// backoff has not ended.
    fn check_set_aside_backoff(&mut self, from: Offset) -> Result<(), Error> {
        let view = &self.lease.view;
        let last = self.set_aside_backoff.as_deref();
        let next =
            SetAsideBackoff::after(last, from..view.log_end(), view.truncations(), Instant::now());
        let next = next.map_err(|pause| {
            self.host.set_aside.failures.admit(self.host.clock.now(), |_| {
                tracing::error!(
                    partition = %self.shared.id(), topic = %self.shared.topic, %from, ?pause,
                    "the replica has to set the same offsets aside again, and stays out of sync \
                     for a pause. Check the disks of this node and of the leader"
                );
            });
            ActorRefusal::SetAsideTooOften(pause)
        })?;
        self.set_aside_backoff = Some(Box::new(next));
        Ok(())
    }

    /// Decides how the log is truncated to `to`. Reports the leader and fails if it must not be.
    fn check_truncation(&mut self, to: Offset, divergence: Divergence) -> Result<Follows, Error> {
        let high_watermark = self.lease.view.high_watermark();
        if to >= high_watermark {
            return Ok(Follows::Leader);
        }
        let Divergence { leader_epoch, common, committed } = divergence;
        let image = self.host.image();
        let id = self.shared.id();
        let me = self.host.node_id();
        let partition =
            image.topics.partition(id).filter(|partition| partition.leader_epoch == leader_epoch);
        let partition = partition.ok_or(ActorRefusal::NotFollower(leader_epoch))?;
        if partition.truncation_cause(me) == Some(TruncationCause::Mirror) {
            return Ok(Follows::Leader);
        }
        let takes_over =
            partition.may_replace_leader(me) && committed <= to.min(common.end_offset);
        let reports = &self.host.replica_reports;
        let now = Instant::now();
        reports.set_incomplete_leader(id, takes_over.then_some(leader_epoch));
        let reported = self.reported_leader.filter(|(epoch, _)| *epoch == leader_epoch);
        if takes_over {
            self.reported_leader = Some((leader_epoch, now));
            if reported.is_none() {
                tracing::warn!(
                    partition = %id, topic = %self.shared.topic, leader = %partition.leader_id(),
                    from = %to, %high_watermark,
                    "the leader lacks committed records: asking the controller for another"
                );
            }
        }
        // A report in flight may still get this replica elected because it has these records.
        if takes_over
            || reported
                .is_some_and(|(_, reported_at)| now < reported_at + 2 * LEADER_REPORT_TIMEOUT)
        {
            return Err(ActorRefusal::IncompleteLeader(to).into());
        }
        Ok(Follows::IncompleteLeader)
    }

    pub(super) fn on_out_of_range(
        &mut self,
        leader_epoch: LeaderEpoch,
        EpochStart { epoch, start: leader_log_start }: EpochStart,
        reply: PositionCallback,
    ) {
        if let Err(error) = self.check_following(leader_epoch) {
            return respond(reply, Err(error));
        }
        let log_start = self.lease.view.log_start();
        let log_end = self.lease.view.log_end();
        if !may_start_over(log_start, log_end, leader_log_start) {
            // Records within the leader's log are compared with it by epoch, and truncated where
            // the two diverge. This response never drops them.
            let refusal = ActorRefusal::OutsideOfLeadersLog { log_end, leader_log_start };
            return respond(reply, Err(refusal.into()));
        }
        match self.host.log_dir() {
            Ok(log_dir) => {
                let why = "this log ends outside the leader's";
                self.start_over(&log_dir, leader_log_start, why, reply);
                if epoch != LeaderEpoch::NONE {
                    // A mirror needs the epoch of its last record at a failover, even if that
                    // record is deleted. If this fails, the log closes and reports it.
                    log_dir.start_leader_epoch(&self.lease, epoch, Box::new(drop));
                }
            }
            Err(error) => respond(reply, Err(error)),
        }
    }

    pub(super) fn on_drop_damaged(
        &mut self,
        epoch: LeaderEpoch,
        from: Offset,
        reply: PositionCallback,
    ) {
        let allowed =
            self.check_following(epoch).and_then(|()| self.check_set_aside_backoff(from));
        match allowed.and_then(|()| self.host.log_dir()) {
            Ok(log_dir) => log_dir.drop_damaged(&self.lease, from, self.after_truncation(reply)),
            Err(error) => respond(reply, Err(error)),
        }
    }

    /// Empties the log, to copy everything from the leader's log start on.
    fn start_over(
        &self,
        log_dir: &LogDir,
        leader_log_start: Offset,
        why: &'static str,
        reply: PositionCallback,
    ) {
        let log_end = self.lease.view.log_end();
        tracing::info!(
            partition = %self.shared.id(), topic = %self.shared.topic, %log_end,
            %leader_log_start, why, "starting over"
        );
        log_dir.reset(
            &self.lease,
            leader_log_start,
            Follows::Leader,
            self.after_truncation(reply),
        );
    }

    /// Truncates the log to `to`, and replies with its new position.
    fn truncate(&self, to: Offset, follows: Follows, reply: PositionCallback) {
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return respond(reply, Err(error)),
        };
        let id = self.shared.id();
        let topic = self.shared.topic.clone();
        let set_aside = Arc::clone(&self.host.set_aside);
        let now = self.host.clock.now();
        let done = self.after_truncation(reply);
        let on_truncated = move |result: Result<Truncated, storage::Error>| {
            let records = result.as_ref().map(|truncated| truncated.records_truncated);
            let sets_aside = follows == Follows::IncompleteLeader;
            match records {
                Ok(records) if !sets_aside => tracing::info!(
                    partition = %id, %topic, %to, records, "truncated to match the leader"
                ),
                Ok(records) => {
                    set_aside.records.add(records);
                    tracing::warn!(
                        partition = %id, %topic, %to, records,
                        "the leader lacks committed records, or those behind damage: set aside in \
                         *.truncated.log"
                    );
                }
                Err(error) if sets_aside => set_aside.failures.admit(now, |_| {
                    tracing::warn!(
                        partition = %id, %topic, %error,
                        "the replica stays out of sync until it can set committed records aside"
                    );
                }),
                Err(_) => {}
            }
            done(result);
        };
        log_dir.truncate(&self.lease, to, follows, Box::new(on_truncated));
    }

    /// Returns the callback that replies once this follower's log is truncated. Until then, the
    /// replica does not lead: the truncation may leave it without a record.
    fn after_truncation(&self, reply: PositionCallback) -> LogReply<Truncated> {
        assert!(self.leading_epoch().is_none(), "a leader never truncates to match a replica");
        let view = Arc::clone(&self.lease.view);
        let myself = self.myself.clone();
        let in_progress = Arc::clone(&self.running_truncations);
        Box::new(move |result| {
            let position = result.map(|_| FollowerPosition::of(&view));
            drop(in_progress);
            respond(reply, position.map_err(Error::from));
            send(&myself, PartitionMsg::ImageChanged);
        })
    }

    /// Whether this replica, as a follower, has begun to truncate its log.
    pub(super) fn is_being_truncated(&self) -> bool {
        Arc::strong_count(&self.running_truncations) > 1
    }
}

/// Whether a follower outside the leader's range may drop its log and begin at the leader's log
/// start: everything it has is below that, or it has no record.
fn may_start_over(log_start: Offset, log_end: Offset, leader_log_start: Offset) -> bool {
    log_end < leader_log_start || (log_start == log_end && log_end > leader_log_start)
}

/// Where to truncate a log (KIP-595). `epoch` is the other log's largest epoch that is not above
/// ours, and `end_offset` is where it ends there. If this log has that epoch too, the result is
/// the smaller of both ends. Otherwise it is the end of our largest epoch below it, so that the
/// next round compares further down.
pub fn divergence_point(view: &ReadView, epoch: LeaderEpoch, end_offset: Offset) -> Offset {
    let log_end = view.log_end();
    let log_start = view.log_start();
    let point = match view.end_offset_for_epoch(epoch) {
        Some((ours, end)) if ours == epoch => end.min(end_offset),
        Some((_smaller, end)) => end,
        None => end_offset,
    };
    point.min(log_end).max(log_start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_dropped_only_below_the_leaders_start_or_when_it_is_empty() {
        let may = |start: i64, end: i64, leader: i64| {
            may_start_over(Offset(start), Offset(end), Offset(leader))
        };
        assert!(may(0, 10, 11) && may(0, 0, 11));
        assert!(!may(0, 10, 10) && !may(0, 10, 0), "records that the leader may have");
        assert!(may(20, 20, 10), "an empty log that begins above the leader's end");
        assert!(!may(10, 10, 10), "it is there already");
    }
}
