//! The steps of a failover that write to the log: ABORT markers, the search for an earlier reset,
//! and MIRROR_PID_RESET. Each waits until the whole ISR has it, which may be the leader alone:
//! `min.insync.replicas` does not apply until the partition is STOPPED.
//!
//! Before the aborts, the coordinators of forwarded transactions have their commits written.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordinator::transactions::Producer;
use mirror::problem::Problem;
use mirror::{MirrorEvent, StopEvent, WriteAccess};
use protocol::control::{
    ControlRecord, EndTransactionMarker, TransactionEnd, end_transaction_marker, mirror_pid_reset,
};
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, TopicPartition};
use raft::ResourceKind;
use storage::ReadView;
use tokio::time::Instant;

use super::{MirrorRunner, Outcome, own_log};
use crate::error::Error;
use crate::partition::append::PendingAppend;
use crate::partition::{Acks, PartitionState};
use crate::runtime::crash_point::{crash_point_of, is_skipped};
use crate::runtime::retries::Retries;
use crate::runtime::runtimes::run_blocking;

/// How long the ISR may take to replicate a control batch; after that the machine tries again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long one attempt waits for the transaction coordinators.
const COORDINATORS_TIMEOUT: Duration = Duration::from_secs(1);

impl MirrorRunner {
    /// Lets the coordinators that wait for a marker know once none will be copied any more.
    pub(super) fn publish_copy_end(&self) {
        let has_ended = self.machine.is_ending_transactions();
        if !self.shared.has_copy_ended.swap(has_ended, Ordering::AcqRel) && has_ended {
            self.shared.waiters.wake_all();
        }
    }

    /// Publishes the report of a stopped partition, or withdraws it. The status of forwarding
    /// changes with the time, so a partition that has one publishes nothing.
    pub(super) fn publish_report(&mut self, partition: &PartitionState) {
        let is_constant =
            self.write_access() == WriteAccess::Allowed && partition.forwarding.is_none();
        self.published =
            is_constant.then(|| self.shared.stop_report.publish(self.report(partition)));
    }

    /// Aborts the open transactions, once no coordinator can commit one of them any more.
    pub(super) fn end_transactions(&mut self, partition: &mut PartitionState) {
        let image = self.host.image();
        // A transaction may have begun before `mirror.transactional.ids` was removed.
        let may_have_some = image.topics.by_name(raft::TRANSACTION_STATE).is_some()
            && !self.lease.view.open_transactions().is_empty();
        if !image.has_transactional_ids(&self.mirror) && !may_have_some {
            return self.append_aborts(partition);
        }
        let at = TopicPartition::new(self.shared.topic.clone(), self.shared.partition.0);
        let (services, send) = (Arc::clone(&self.services), self.sender());
        let leader_epoch = self.leader_epoch;
        self.host.runtimes.spawn_data(async move {
            let mut retries = Retries::doubling_ms(5, 100);
            let end = Instant::now() + COORDINATORS_TIMEOUT;
            let awaited = loop {
                let awaited = services.awaited_coordinator(at.clone()).await;
                if awaited.is_none() || !retries.wait_before(end).await {
                    break awaited;
                }
            };
            send(Outcome::CoordinatorsChecked { leader_epoch, awaited });
        });
    }

    pub(super) fn on_coordinators_checked(
        &mut self,
        partition: &mut PartitionState,
        awaited: Option<PartitionIndex>,
    ) {
        match awaited {
            _ if !self.machine.is_ending_transactions() => {}
            None => self.append_aborts(partition),
            Some(index) => {
                self.fail_step(Problem::AwaitingTransactionCoordinator { partition: index.0 })
            }
        }
    }

    /// Appends the COMMIT marker of a forwarded transaction that is still open. It has the last
    /// coordinator epoch of the source, which would fence ours.
    pub(super) fn append_commit(&self, partition: &mut PartitionState, producer: Producer) {
        let mut open = self.lease.view.abort_markers(self.host.clock.wall_time()).into_iter();
        let own =
            open.find(|it| (it.producer_id, it.producer_epoch) == (producer.id, producer.epoch));
        if let Some(abort) = own.filter(|_| self.machine.is_ending_transactions()) {
            let producer_epoch = ProducerEpoch(producer.epoch.0.saturating_add(1));
            let end = TransactionEnd::Commit;
            let commit = EndTransactionMarker { end, producer_epoch, ..abort };
            // The coordinator repeats its request until it finds the marker in the log.
            drop(partition.append_control(end_transaction_marker(&commit), Acks::All));
        }
    }

    /// Appends an ABORT marker for every transaction that is open at the end of the mirrored
    /// records.
    fn append_aborts(&mut self, partition: &mut PartitionState) {
        assert!(
            self.machine.is_ending_transactions(),
            "only a stop aborts the source's transactions, and only after the copy has ended"
        );
        crash_point_of("mirror-stop-aborts", &self.shared.topic);
        if is_skipped("mirror-stop-skips-aborts", &self.shared.topic) {
            return self.once_committed(StopEvent::AbortsAppended);
        }
        let markers = self.lease.view.abort_markers(self.host.clock.wall_time());
        if !markers.is_empty() {
            let producers: Vec<i64> = markers.iter().map(|m| m.producer_id.0).collect();
            tracing::warn!(
                topic = %self.shared.topic, partition = %self.shared.partition, ?producers,
                "aborting transactions that were open when mirroring ended"
            );
        }
        let appends: Vec<_> = markers
            .iter()
            .map(|marker| partition.append_control(end_transaction_marker(marker), Acks::All))
            .collect();
        crash_point_of("mirror-stop-aborts-appended", &self.shared.topic);
        self.report_after(appends, StopEvent::AbortsAppended);
    }

    /// Reports `event` once the appends are committed, or else the first failure.
    fn report_after(&mut self, appends: Vec<PendingAppend>, event: StopEvent) {
        // Most partitions have no open transaction, and need no task.
        if appends.is_empty() {
            return self.once_committed(event);
        }
        let (report, done) = (self.reporter(), self.reporter_once_committed());
        self.host.runtimes.spawn_data(async move {
            for append in appends {
                if let Err(error) = committed(append).await {
                    return report(MirrorEvent::StepFailed { reason: Problem::other(error) });
                }
            }
            done(event.into());
        });
    }

    /// Searches for the newest reset from `from` on, without blocking the actor.
    pub(super) fn find_reset(&mut self, from: Offset) {
        crash_point_of("mirror-stop-find-reset", &self.shared.topic);
        // Only a resumed stop has anything to read.
        if from >= self.lease.view.log_end() {
            return self.once_committed(StopEvent::ResetSearched { epoch: LeaderEpoch::NONE });
        }
        let view = Arc::clone(&self.lease.view);
        let (report, done) = (self.reporter(), self.reporter_once_committed());
        self.host.runtimes.spawn_data(async move {
            let searched = run_blocking(move || newest_reset(&view, from)).await;
            match searched.map_err(Problem::other).and_then(|it| it.map_err(Problem::other)) {
                Ok(epoch) => done(StopEvent::ResetSearched { epoch }.into()),
                Err(reason) => report(MirrorEvent::StepFailed { reason }),
            }
        });
    }

    pub(super) fn append_reset(&mut self, partition: &mut PartitionState) {
        crash_point_of("mirror-stop-reset", &self.shared.topic);
        let image = self.host.image();
        if config::defers_pid_reset(image.configs.settings(ResourceKind::Mirror, &self.mirror)) {
            return self.once_committed(StopEvent::ResetAppended);
        }
        let source = image.mirrors.source_cluster_id(&self.mirror).unwrap_or_default();
        let batch = mirror_pid_reset(source, self.host.clock.wall_time());
        let append = partition.append_control(batch, Acks::All);
        crash_point_of("mirror-stop-reset-appended", &self.shared.topic);
        self.report_after(vec![append], StopEvent::ResetAppended);
    }
}

async fn committed(pending: PendingAppend) -> Result<(), Error> {
    let no_reply = || Error::NoReply { what: "the in-sync replicas" };
    let reply = tokio::time::timeout(COMMIT_TIMEOUT, pending).await.map_err(|_| no_reply())?;
    reply.map_err(|_| no_reply())?.map(|_| ())
}

fn newest_reset(view: &ReadView, from: Offset) -> Result<LeaderEpoch, storage::Error> {
    let mut newest = LeaderEpoch::NONE;
    own_log::find_batch(view, from, |found| {
        let record = found.header.is_control().then(|| ControlRecord::of_batch(found));
        if let Some(Ok(Some(ControlRecord::MirrorPidReset { .. }))) = record {
            newest = found.header.leader_epoch;
        }
        // A later batch may be a newer reset.
        None::<()>
    })?;
    Ok(newest)
}
