//! Effects that involve other parts. Each is a task with at most one result; [`super::services`]
//! decides who handles it, and how long that may take.

use std::sync::Arc;

use mirror::problem::Problem;
use mirror::removal::StartPlan;
use mirror::{
    DesiredState, LogEvent, MirrorEvent, MirroringState, PartitionMirror, SourceEvent, StopEvent,
    StoreEvent, StoredState,
};
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use protocol::messages::record_mirror_stops_request::StoppedPartition;
use raft::{MetadataImage, MirrorDesired, MirrorRole};
use tokio::time::Instant;

use super::doubted_keys::DoubtedKeys;
use super::holes::source_may_compact;
use super::services::StoreError;
use super::source_repair::SourceRepair;
use super::{MirrorRunner, own_log, recopy, removal};
use crate::partition::PartitionHandle;
use crate::runtime::crash_point::crash_point_of;
use crate::runtime::tasks::AbortOnDrop;

impl MirrorRunner {
    /// Begins a repair if the log has known damage and is still a copy, and ends it otherwise.
    pub(super) fn repair_from_source(&mut self) {
        let view = &self.lease.view;
        if self.desired == DesiredState::Stopped || view.repair_start().is_none() {
            self.source_repair = None;
            return;
        }
        let repair = SourceRepair {
            partition: PartitionHandle::new(self.partition.clone(), Arc::clone(&self.shared)),
            view: Arc::clone(view),
            services: Arc::clone(&self.services),
            mirror: self.mirror.clone(),
            source: self.source.clone(),
        };
        self.source_repair
            .get_or_insert_with(|| AbortOnDrop::new(self.tasks.spawn_background(repair.run())));
    }

    pub(super) fn read_state(&self) {
        let report = self.reporter();
        let read = self.services.read_state(&self.mirror, self.shared.id());
        let host = Arc::clone(&self.host);
        let id = self.shared.id();
        let view = Arc::clone(&self.lease.view);
        self.tasks.spawn_background(async move {
            let correct = |row| {
                let image = host.image();
                recopy::with_replaced_log(&image, id, &view, distrust_stale_stop(&image, id, row))
            };
            let row = read.await.map(|row| row.map(correct));
            report(row.map_or(StoreEvent::ReadFailed, StoreEvent::Read));
        });
    }

    pub(super) fn write_state(&self, machine: &PartitionMirror, mut row: StoredState) {
        if row.state == MirroringState::Stopping {
            crash_point_of("mirror-stop-write-stopping", &self.shared.topic);
        }
        if row.state == MirroringState::Stopped {
            crash_point_of("mirror-stop-write-stopped", &self.shared.topic);
            // Forwarded transactions may have been committed since the copy ended.
            row.aborted_producers.retain(|id| {
                self.lease.view.last_transaction(*id).is_none_or(|last| !last.is_committed)
            });
        }
        let report = self.reporter();
        let transition = row.transition;
        let suspicion = self.forgets_loss(machine, &row).then(|| {
            let host = Arc::clone(&self.host);
            let holes = Arc::clone(&self.shared.holes);
            let id = self.shared.id();
            let uncopied = self.lease.view.log_end()..Offset(i64::MAX);
            Box::pin(async move { holes.suspect(&host, id, Some(uncopied)).await })
        });
        let row = StoredState { incarnation: self.incarnation, ..row };
        let written = self.services.write_state(&self.mirror, self.shared.id(), row);
        self.tasks.spawn_background(async move {
            if let Some(recorded) = suspicion
                && recorded.await.is_err()
            {
                return report(StoreEvent::WriteFailed { transition });
            }
            report(match written.await {
                Ok(()) => StoreEvent::Written { transition },
                Err(StoreError::Fenced) => StoreEvent::Fenced { transition },
                Err(StoreError::Unavailable) => StoreEvent::WriteFailed { transition },
            });
        });
    }

    /// Whether `next` starts a compacted copy that was stopped after a loss at its source.
    /// Compaction may hide that loss by now, so the repair has to compare the keys.
    fn forgets_loss(&self, machine: &PartitionMirror, next: &StoredState) -> bool {
        let has_loss =
            |row: &StoredState| row.state == MirroringState::Stopped && row.has_diverged;
        next.state == MirroringState::Preparing
            && machine.row().is_some_and(has_loss)
            && source_may_compact(self.host.settings().topic(&self.source.topic))
    }

    pub(super) fn query_source(&self) {
        let report = self.reporter();
        let facts = self.services.source_facts(&self.mirror, self.source.clone());
        self.tasks.spawn_background(async move {
            report(facts.await.map_or_else(SourceEvent::Failed, SourceEvent::Facts));
        });
    }

    pub(super) fn compare_logs(
        &mut self,
        machine: &PartitionMirror,
        epoch: LeaderEpoch,
        backfilled_epoch: LeaderEpoch,
    ) {
        // A new leader epoch repeats the effect, which must not read the source's batches again.
        if self.comparison.is_some() {
            return;
        }

        let report = self.reporter();
        let partition = self.source.clone();
        let log = Arc::clone(&self.lease.view);
        let end =
            self.services.compare_logs(&self.mirror, partition, epoch, backfilled_epoch, log);
        let keys = machine.doubts_source().then(|| DoubtedKeys {
            host: Arc::clone(&self.host),
            services: Arc::clone(&self.services),
            holes: Arc::clone(&self.shared.holes),
            view: Arc::clone(&self.lease.view),
            mirror: self.mirror.clone(),
            source: self.source.clone(),
            has_consent: machine.may_discard(),
        });

        self.comparison = Some(AbortOnDrop::new(self.tasks.spawn_background(async move {
            let compared = match (end.await, keys) {
                (Ok(prefix), Some(keys)) => Box::pin(keys.check(prefix)).await,
                (compared, _) => compared,
            };
            report(compared.map_or_else(SourceEvent::Failed, SourceEvent::Compared));
        })));
    }

    pub(super) fn probe_source(&self) {
        let report = self.reporter();
        let reached = self.services.probe_source(&self.mirror);
        self.tasks.spawn_background(async move {
            report(reached.await.map_or_else(SourceEvent::Failed, |()| SourceEvent::Reached));
        });
    }

    pub(super) fn count_removal(&self, plan: StartPlan) {
        let host = Arc::clone(&self.host);
        let view = Arc::clone(&self.lease.view);
        let report = self.reporter();
        self.tasks.spawn_background(async move {
            let until = Instant::now() + own_log::COUNT_TIME;
            report(match removal::of_start(&host, view, plan, until).await {
                Ok(removal) => MirrorEvent::from(LogEvent::Removal(Box::new(removal))),
                Err(reason) => MirrorEvent::StepFailed { reason },
            });
        });
    }

    pub(super) fn start_fetching(&mut self, leader_epoch: LeaderEpoch) {
        // The source may have lost records while nothing was fetched.
        self.shared.confirmation.clear();
        let partition = self.source.clone();
        let started = self.services.start_fetching(&self.mirror, partition, leader_epoch);
        self.fetching = Some(AbortOnDrop::new(self.tasks.spawn_background(started)));
    }

    pub(super) fn stop_fetching(&mut self) {
        crash_point_of("mirror-stop-fetchers", &self.shared.topic);
        self.fetching = None;
        let report = self.reporter();
        let stopped = self.services.stop_fetching(&self.mirror, self.source.clone());
        let host = Arc::clone(&self.host);
        let lease = self.lease.clone();
        self.tasks.spawn_background(async move {
            match stopped.await {
                // A fetcher that died or timed out may have left an append in the log writer's
                // queue.
                Ok(()) => {
                    let report_stopped =
                        move || report(MirrorEvent::from(StopEvent::FetchingStopped));
                    match host.log_dir() {
                        Ok(log_dir) => log_dir.settle(&lease, Box::new(move |_| report_stopped())),
                        Err(_) => report_stopped(),
                    }
                }
                Err(error) => report(MirrorEvent::StepFailed { reason: Problem::other(error) }),
            }
        });
    }

    pub(super) fn bump_leader_epoch(&self, state: MirroringState, min: LeaderEpoch) {
        if state == MirroringState::Stopping {
            crash_point_of("mirror-stop-bump", &self.shared.topic);
        }
        let report = self.reporter();
        let shared = Arc::clone(&self.shared);
        let bumped = self.services.bump_leader_epoch(self.shared.id(), min);
        self.tasks.spawn_background(async move {
            match bumped.await {
                Ok(()) => shared.mirror_totals.epoch_bumps.add(1),
                Err(error) => report(MirrorEvent::StepFailed { reason: Problem::other(error) }),
            }
        });
    }

    /// Has the controller record the stop, which allows clients to write.
    pub(super) fn record_stop(
        &mut self,
        leader_epoch: LeaderEpoch,
        last_mirror_epoch: LeaderEpoch,
        last_mirrored_offset: Offset,
    ) {
        let is_recording = |(epoch, task): &(LeaderEpoch, AbortOnDrop)| {
            *epoch == leader_epoch && !task.is_finished()
        };
        if self.recording.as_ref().is_some_and(is_recording) {
            return;
        }
        crash_point_of("mirror-stop-record", &self.shared.topic);
        let report = self.reporter();
        let stop = StoppedPartition {
            partition: self.shared.partition.0,
            leader_epoch: leader_epoch.0,
            last_mirror_epoch: last_mirror_epoch.0,
            last_mirrored_offset: last_mirrored_offset.0,
            source_end: -1,
            log_start: self.lease.view.log_start().0,
            log_end: self.lease.view.log_end().0,
        };
        let recorded = self.services.record_stop(&self.mirror, self.shared.id(), stop);
        let recording = self.tasks.spawn_background(async move {
            if let Err(error) = recorded.await {
                report(MirrorEvent::StepFailed { reason: Problem::other(error) });
            }
        });
        self.recording = Some((leader_epoch, AbortOnDrop::new(recording)));
    }
}

/// After the election of a survivor, a STOPPED row may be that of an earlier failover, or the log
/// may lack the stop's markers. A failover then repeats its steps instead of relying on the row.
fn distrust_stale_stop(
    image: &MetadataImage,
    id: TopicIdPartition,
    row: StoredState,
) -> StoredState {
    let is_stopping = matches!(
        image.mirror_of(id.topic_id, id.partition),
        Some(MirrorRole::Mirroring { desired: MirrorDesired::Stopped, .. })
    );
    if is_stopping && row.state == MirroringState::Stopped && image.may_state_differ_from_log(id) {
        return StoredState { state: MirroringState::Stopping, ..row };
    }
    row
}
