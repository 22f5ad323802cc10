//! Carries out the effects of the mirror state machine. Those that involve other parts run as
//! tasks and return their result later; those that the partition can resolve itself return it at
//! once.

use std::sync::Arc;
use std::time::Duration;

use mirror::problem::Problem;
use mirror::{
    LeadershipEvent, LogEvent, MirrorEffect, MirrorEvent, MirroringState, PartitionMirror,
};
use protocol::ids::Offset;
use raft::ResourceKind;
use replica::MirroringEvent;
use storage::{Follows, Truncated};

use super::{LogChange, MirrorInput, MirrorRunner, own_log, recopy};
use crate::partition::{PartitionMsg, PartitionState, send};
use crate::runtime::crash_point::crash_point_of;

/// Carries out one effect. If the result is known at once, returns it.
pub(in crate::partition) fn execute(
    partition: &mut PartitionState,
    effect: MirrorEffect,
) -> Option<MirroringEvent> {
    let machine = partition.replica.mirror();
    let runner = partition.mirror.as_mut()?;
    tracing::trace!(partition = %runner.shared.id(), ?effect, "mirror effect");
    match effect {
        MirrorEffect::ReadState => runner.read_state(),
        MirrorEffect::WriteState(row) => runner.write_state(machine, row),
        MirrorEffect::Announce { from, to, reason } => runner.announce(from, to, reason),
        MirrorEffect::ReadLog => {
            runner.read_log();
            // Every comparison begins here, including that of a new leader.
            let consent = MirroringEvent::Happened(LeadershipEvent::DiscardAllowed.into());
            return runner.follows_truncation().then_some(consent);
        }
        MirrorEffect::QuerySource => runner.query_source(),
        MirrorEffect::CompareLogs { epoch, backfilled_epoch } => {
            runner.compare_logs(machine, epoch, backfilled_epoch);
        }
        MirrorEffect::CountRemoval(plan) => runner.count_removal(plan),
        MirrorEffect::Truncate { to } if recopy::is_needed(runner, Some(to)) => {
            return recopy::advance(runner, machine, Some(to));
        }
        MirrorEffect::CopyAgain if recopy::is_needed(runner, None) => {
            return recopy::advance(runner, machine, None);
        }
        MirrorEffect::Truncate { to } => {
            return runner.truncate(machine, to).map(MirroringEvent::Happened);
        }
        MirrorEffect::Reset { start } => runner.change_log(machine, LogChange::Reset(start)),
        MirrorEffect::CopyAgain => runner.copy_again(machine),
        MirrorEffect::ReportGap { from, to } => runner.report_gap(from, to),
        MirrorEffect::BumpLeaderEpoch { min } => runner.bump_leader_epoch(machine.state(), min),
        MirrorEffect::StartFetching { leader_epoch } => runner.start_fetching(leader_epoch),
        MirrorEffect::StopFetching => runner.stop_fetching(),
        MirrorEffect::ProbeSource => runner.probe_source(),
        MirrorEffect::FindReset { from } => return runner.find_reset(from),
        MirrorEffect::RecordStop { leader_epoch, last_mirror_epoch, last_mirrored_offset } => {
            runner.record_stop(leader_epoch, last_mirror_epoch, last_mirrored_offset);
        }
        MirrorEffect::SetTimer { at } => runner.timer.set(at),
        MirrorEffect::CancelTimer => runner.timer.cancel(),

        // The engine does the work of these.
        MirrorEffect::AwaitFollowers { .. }
        | MirrorEffect::ShrinkIsr
        | MirrorEffect::AppendAborts
        | MirrorEffect::AppendReset => {}
        MirrorEffect::AwaitHighWatermark => {
            crash_point_of("mirror-stop-await-high-watermark", &runner.shared.topic);
        }
        MirrorEffect::StartLeaderEpoch => runner.recording = None,
    }
    None
}

impl MirrorRunner {
    /// Whether the mirror's settings stand in for the operator's consent to discard records.
    pub(super) fn follows_truncation(&self) -> bool {
        let image = self.host.image();
        config::follows_truncation(image.configs.settings(ResourceKind::Mirror, &self.mirror))
            && image.policy(self.shared.topic_id).may_follow_source
    }

    /// Reads the log's bounds and transactions once earlier commands have run: an append that was
    /// admitted before the topic became read-only must not be missed.
    fn read_log(&self) {
        let report = self.reporter();
        let view = Arc::clone(&self.lease.view);
        let on_settled = move |result: Result<(), storage::Error>| match result {
            Ok(()) => report(MirrorEvent::from(LogEvent::Facts(own_log::facts(&view)))),
            Err(error) => report(MirrorEvent::StepFailed { reason: Problem::other(error) }),
        };
        match self.host.log_dir() {
            Ok(log_dir) => log_dir.settle(&self.lease, Box::new(on_settled)),
            Err(error) => self.fail_step(Problem::other(error)),
        }
    }

    /// Logs a transition. The new state is durable, but nothing has been done for it yet.
    fn announce(&self, from: MirroringState, to: MirroringState, reason: Option<Problem>) {
        crash_point_of(to.name(), &self.shared.topic);
        let from = from.name();
        let to = to.name();
        let reason = reason.as_ref().map(Problem::to_string).unwrap_or_default();
        tracing::info!(
            topic = %self.shared.topic, partition = %self.shared.partition,
            mirror = %self.mirror, leader_epoch = %self.leader_epoch, reason, "{from} → {to}"
        );
    }

    /// Truncates the log, and counts the records that this removes.
    pub(super) fn change_log(&self, machine: &PartitionMirror, change: LogChange) {
        assert!(
            matches!(machine.state(), MirroringState::Preparing | MirroringState::Mirroring),
            "a mirror empties or truncates a log only while it prepares or copies it"
        );
        assert!(
            machine.truncation_epoch().is_none()
                || self
                    .truncation
                    .as_ref()
                    .is_some_and(|truncation| self.leader_epoch > truncation.epoch),
            "a mirror's leader truncates only in a new leader epoch"
        );

        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return self.fail_step(Problem::other(error)),
        };

        let lease = &self.lease;
        let on_truncated = self.truncation_reporter(change.offset());
        match change {
            // Compaction may have gone on since the check, or have relied on a transaction.
            LogChange::Truncate(to) if recopy::is_possible(self) => {
                let partition = self.partition.clone();
                let refused = MirrorInput::Recopy { generation: self.generation, successor: None };
                let on_result = move |result: Result<Truncated, storage::Error>| {
                    if matches!(result, Err(storage::Error::Contended { .. })) {
                        send(&partition, PartitionMsg::Mirror(refused));
                    } else {
                        on_truncated(result);
                    }
                };
                log_dir.truncate(lease, to, Follows::SourceOrSuccessor, Box::new(on_result));
            }
            LogChange::Truncate(to) => {
                log_dir.truncate(lease, to, Follows::Source, Box::new(on_truncated));
            }
            LogChange::Reset(start) => {
                log_dir.reset(lease, start, Follows::Source, Box::new(on_truncated));
            }
        }
    }

    /// The function that the log calls once it has removed its records from `to` on.
    pub(super) fn truncation_reporter(
        &self,
        to: Offset,
    ) -> impl FnOnce(Result<Truncated, storage::Error>) + Send + 'static + use<> {
        let id = self.shared.id();
        let topic = self.shared.topic.clone();
        let mirror = self.mirror.clone();
        let report = self.reporter::<MirrorEvent>();
        let shared = Arc::clone(&self.shared);

        move |result: Result<Truncated, storage::Error>| match result {
            Ok(truncated) => {
                let records = truncated.records_truncated;
                shared.mirror_totals.add_truncation(records);
                if records > 0 {
                    tracing::warn!(
                        partition = %id, %topic, %mirror, %to, records,
                        "truncated records to match the source"
                    );
                }
                report(MirrorEvent::from(LogEvent::Truncated {
                    log_end: truncated.log_end,
                    records_truncated: i64::try_from(records).unwrap_or(i64::MAX),
                    starts_over: truncated.starts_over,
                }));
            }
            Err(error) => report(MirrorEvent::StepFailed { reason: Problem::other(error) }),
        }
    }

    fn report_gap(&self, from: Offset, to: Offset) {
        tracing::warn!(
            topic = %self.shared.topic, partition = %self.shared.partition,
            mirror = %self.mirror, %from, %to, offsets = to.0 - from.0,
            "a gap: the source deleted these offsets before they were copied"
        );
    }

    /// Starts the timeout that the effects have set, unless a later one has cancelled it.
    pub(super) fn start_timer(&mut self) {
        if self.timer.needs_start() {
            let generation = self.generation;
            self.timer.start(self.host.clock.now(), |wait, number| {
                let input = MirrorInput::Timeout { generation, number };
                self.tasks.send_after(wait, PartitionMsg::Mirror(input))
            });
        }
    }

    /// Sends this leadership an event at a later time.
    pub(in crate::partition) fn send_after_ms(&self, wait_ms: i64, event: MirroringEvent) {
        let wait = Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0));
        let input = MirrorInput::Outcome { generation: self.generation, event };
        self.tasks.send_after(wait, PartitionMsg::Mirror(input));
    }

    pub(super) fn fail_step(&self, reason: Problem) {
        self.reporter()(MirrorEvent::StepFailed { reason });
    }

    /// The function that a task calls with the result of an effect.
    pub(super) fn reporter<E: Into<MirrorEvent>>(&self) -> impl Fn(E) + Send + 'static + use<E> {
        let send = self.sender();
        move |event: E| send(MirroringEvent::Happened(event.into()))
    }

    /// Like [`MirrorRunner::reporter`], for a result that holds only once the whole log is
    /// committed.
    pub(super) fn reporter_once_committed(&self) -> impl Fn(MirrorEvent) + Send + 'static + use<> {
        let send = self.sender();
        move |event| send(MirroringEvent::OnceCommitted(event))
    }

    /// The function that a task calls to send this leadership an event.
    pub(super) fn sender(&self) -> impl Fn(MirroringEvent) + Send + 'static + use<> {
        let partition = self.partition.clone();
        let generation = self.generation;
        move |event| {
            send(&partition, PartitionMsg::Mirror(MirrorInput::Outcome { generation, event }));
        }
    }
}
