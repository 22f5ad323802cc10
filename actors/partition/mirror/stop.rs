//! The steps of a failover that write to the log: ABORT markers, the search for an earlier reset,
//! and MIRROR_PID_RESET. Each waits until the whole ISR has it, which may be the leader alone:
//! `min.insync.replicas` does not apply until the partition is STOPPED.

use std::sync::Arc;
use std::time::Duration;

use mirror::{MirrorEvent, StopEvent};
use protocol::control::{ControlRecord, end_transaction_marker, mirror_pid_reset};
use protocol::ids::{LeaderEpoch, Offset};
use protocol::transaction::TransactionGuard;
use ractor::RpcReplyPort;
use raft::ResourceKind;
use storage::{Origin, ReadView};

use super::{MirrorRunner, own_log};
use crate::error::Error;
use crate::limits::admission::AppendPermit;
use crate::partition::{Acks, AppendRequest, AppendResult, PartitionState};
use crate::runtime::crash_point::crash_point_of;
use crate::runtime::runtimes::run_blocking;

/// How long the ISR may take to replicate a control batch; after that the machine tries again.
const COMMIT_DEADLINE: Duration = Duration::from_secs(30);

impl MirrorRunner {
    /// Appends an ABORT marker for every transaction that is open at the end of the mirrored
    /// records.
    pub(super) fn append_aborts(&mut self, partition: &mut PartitionState) {
        crash_point_of("mirror-stop-aborts", &self.shared.topic);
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
            .map(|marker| append_control(partition, end_transaction_marker(marker)))
            .collect();
        crash_point_of("mirror-stop-aborts-appended", &self.shared.topic);
        let (report, done) = (self.reporter(), self.reporter_once_committed());
        self.host.runtimes.spawn_data(async move {
            for append in appends {
                if let Err(error) = committed(append).await {
                    return report(MirrorEvent::StepFailed { reason: error.to_string() });
                }
            }
            done(StopEvent::AbortsAppended.into());
        });
    }

    /// Searches for the newest reset from `from` on, without blocking the actor.
    pub(super) fn find_reset(&self, from: Offset) {
        crash_point_of("mirror-stop-find-reset", &self.shared.topic);
        let view = Arc::clone(&self.lease.view);
        let (report, done) = (self.reporter(), self.reporter_once_committed());
        // Only a resumed stop has anything to read.
        if from >= view.log_end() {
            return done(StopEvent::ResetSearched { epoch: LeaderEpoch::NONE }.into());
        }
        self.host.runtimes.spawn_data(async move {
            let searched = run_blocking(move || newest_reset(&view, from)).await;
            match searched {
                Ok(Ok(epoch)) => done(StopEvent::ResetSearched { epoch }.into()),
                Ok(Err(error)) => report(MirrorEvent::StepFailed { reason: error.to_string() }),
                Err(error) => report(MirrorEvent::StepFailed { reason: error.to_string() }),
            }
        });
    }

    pub(super) fn append_reset(&mut self, partition: &mut PartitionState) {
        crash_point_of("mirror-stop-reset", &self.shared.topic);
        let image = self.host.image();
        if config::defers_pid_reset(image.configs.settings(ResourceKind::Mirror, &self.mirror)) {
            return self.reporter_once_committed()(StopEvent::ResetAppended.into());
        }
        let source = image.mirrors.source_cluster_id(&self.mirror).unwrap_or_default();
        let batch = mirror_pid_reset(source, self.host.clock.wall_time());
        let append = append_control(partition, batch);
        crash_point_of("mirror-stop-reset-appended", &self.shared.topic);
        let (report, done) = (self.reporter(), self.reporter_once_committed());
        self.host.runtimes.spawn_data(async move {
            match committed(append).await {
                Ok(()) => done(StopEvent::ResetAppended.into()),
                Err(error) => report(MirrorEvent::StepFailed { reason: error.to_string() }),
            }
        });
    }
}

type PendingAppend = tokio::sync::oneshot::Receiver<Result<AppendResult, Error>>;

fn append_control(partition: &mut PartitionState, batches: bytes::Bytes) -> PendingAppend {
    let (sender, pending) = tokio::sync::oneshot::channel();
    let append = AppendRequest {
        batches,
        original: None,
        origin: Origin::Coordinator,
        acks: Acks::All,
        expected_epoch: None,
        guard: TransactionGuard::None,
        permit: AppendPermit::internal(),
        taken: None,
    };
    partition.on_append(append, RpcReplyPort::from(sender));
    pending
}

async fn committed(pending: PendingAppend) -> Result<(), Error> {
    let no_reply = || Error::NoReply { what: "the in-sync replicas" };
    let reply = tokio::time::timeout(COMMIT_DEADLINE, pending).await.map_err(|_| no_reply())?;
    reply.map_err(|_| no_reply())?.map(|_| ())
}

fn newest_reset(view: &ReadView, from: Offset) -> Result<LeaderEpoch, storage::Error> {
    let mut newest = LeaderEpoch::NONE;
    own_log::each_batch(view, from, |found| {
        let record = found.header.is_control().then(|| ControlRecord::of_batch(found));
        if let Some(Ok(Some(ControlRecord::MirrorPidReset { .. }))) = record {
            newest = found.header.leader_epoch;
        }
    })?;
    Ok(newest)
}
