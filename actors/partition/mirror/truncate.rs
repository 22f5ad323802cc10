//! Truncates a leader's log so that no consumer skips the records that replace the old ones.
//!
//! The controller records the truncation, which allows the followers to do the same. It then
//! raises the leader epoch, which makes consumers validate their positions (KIP-320). In the new
//! epoch the state machine repeats its effect, and the log is truncated. Consumers are not served
//! meanwhile: they would validate against the old log. If this node dies in between, the next
//! leader repeats all steps. A compacted log may have to be replaced instead (`recopy.rs`).

use std::sync::Arc;

use mirror::problem::Problem;
use mirror::{LogEvent, MirrorEvent, PartitionMirror};
use protocol::ids::{LeaderEpoch, Offset};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use raft::MirrorEventKind;

use super::{LogChange, MirrorRunner};
use crate::partition::standby;
use crate::runtime::tasks::AbortOnDrop;

/// A truncation from its announcement until the log has changed.
#[derive(Debug)]
pub(super) struct PendingTruncation {
    /// The leader epoch to exceed.
    pub(super) epoch: LeaderEpoch,
    /// The number of the last recorded truncation before this one.
    previous: i32,
    _requests: AbortOnDrop,
    _blocks_consumers: Arc<()>,
}

impl MirrorRunner {
    /// Takes the next step of a truncation. If a stop was requested meanwhile, truncates nothing
    /// and returns the result at once.
    pub(super) fn truncate(
        &mut self,
        machine: &PartitionMirror,
        to: Offset,
    ) -> Option<MirrorEvent> {
        if !self.prepare_truncation(machine, Some(to), LeaderEpoch::NONE) {
            return None;
        }

        let view = &self.lease.view;
        if machine.is_stop_requested() {
            let log_end = view.log_end();
            return Some(
                LogEvent::Truncated { log_end, records_truncated: 0, starts_over: false }.into(),
            );
        }

        self.change_log(
            machine,
            if to < view.log_start() { LogChange::Reset(to) } else { LogChange::Truncate(to) },
        );
        None
    }

    /// Empties an outdated replacement. The same records come back, so groups keep their offsets.
    pub(super) fn copy_again(&mut self, machine: &PartitionMirror) {
        if self.prepare_truncation(machine, None, LeaderEpoch::NONE) {
            tracing::warn!(
                topic = %self.shared.topic, partition = %self.shared.partition,
                mirror = %self.mirror, log_end = %self.lease.view.log_end(),
                "the source has replaced records that its compaction had read: copying the log \
                 again"
            );
            self.change_log(machine, LogChange::Reset(Offset::ZERO));
        }
    }

    /// Whether the controller has recorded `to`, if any, and has raised the epoch, also above
    /// `batch_epoch`. If not, requests it.
    pub(super) fn prepare_truncation(
        &mut self,
        machine: &PartitionMirror,
        to: Option<Offset>,
        batch_epoch: LeaderEpoch,
    ) -> bool {
        let image = self.host.image();
        let id = self.shared.id();
        let last = image.logs().partition(id).map_or(0, |found| found.history.last_truncation());
        if let Some(pending) = &self.truncation
            && self.leader_epoch > pending.epoch
            && (to.is_none() || last > pending.previous)
        {
            self.shared.mirror_totals.epoch_bumps.add(1);
            return true;
        }

        let view = &self.lease.view;
        let blocks_consumers = self.shared.begin_truncation();
        let now = self.host.clock.wall_time();
        let mut event = match to {
            Some(to) => PartitionEvent {
                offset: to.0,
                leader_epoch: view.epoch_at(Offset(to.0 - 1)).unwrap_or(LeaderEpoch::NONE).0,
                first_discarded_epoch: view.epoch_at(to).map_or(0, |epoch| epoch.0),
                last_discarded_epoch: view.newest_epoch_end().0.0,
                ..MirrorEventKind::Truncation.event(id, now)
            },
            None => MirrorEventKind::CopyAgain.event(id, now),
        };

        let verified_end = image.logs().partition(id).map(|found| found.history.verified_end);
        let epoch = machine.truncation_epoch().unwrap_or(self.leader_epoch).max(batch_epoch);
        let services = Arc::clone(&self.services);
        let report = self.reporter();
        let view = Arc::clone(view);
        let requests = self.tasks.spawn_background(async move {
            if let Some((to, verified_end)) = to.zip(verified_end)
                && standby::swap::is_lossless(view, to, verified_end).await
            {
                event.kind = MirrorEventKind::LosslessTruncation as i8;
            }
            let recorded = services.record_truncation(id, event);
            for request in [recorded, services.bump_leader_epoch(id, epoch)] {
                if let Err(error) = request.await {
                    return report(MirrorEvent::StepFailed { reason: Problem::other(error) });
                }
            }
        });

        self.truncation = Some(PendingTruncation {
            epoch,
            previous: last,
            _requests: AbortOnDrop::new(requests),
            _blocks_consumers: blocks_consumers,
        });
        false
    }
}
