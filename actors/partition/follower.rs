//! Carries out a follower's effects on its log. The engine has decided on them
//! (`src/broker/replica/follower.rs`), and the writer's thread only reports their results.

use std::sync::Arc;

use protocol::ids::{LeaderEpoch, Offset};
use protocol::transaction::TransactionGuard;
use replica::{Completion, CopiedTo, Fetched, FollowerEvent, LogCut};
use storage::{Follows, LogReply, Origin, ReadView, Truncated};

use super::callers::{ActorHandles, PositionCallback};
use super::{FollowerPosition, PartitionMsg, PartitionState, ReplicaAppend, send};
use crate::error::Error;

impl FollowerPosition {
    /// The position of the log behind `view`.
    pub(crate) fn of(view: &ReadView) -> FollowerPosition {
        FollowerPosition { log_end: view.log_end(), last_epoch: view.last_epoch() }
    }
}

impl From<ReplicaAppend> for Fetched<ActorHandles> {
    fn from(append: ReplicaAppend) -> Self {
        let from = append.fetched_from;
        let at_start = append.newer_epochs.first().filter(|first| first.start == append.log_start);
        Fetched {
            leader_epoch: append.leader_epoch,
            from,
            high_watermark: append.high_watermark,
            log_start: append.log_start,
            start_epoch: at_start.map_or(LeaderEpoch::NONE, |first| first.epoch),
            has_batches: !append.batches.is_empty(),
            has_later_epoch: append.newer_epochs.iter().any(|epoch| epoch.start > from),
            records: append,
        }
    }
}

impl PartitionState {
    pub(super) fn on_position(&self, fetcher: PositionCallback) {
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return fetcher.respond(&self.lease.view, Err(error)),
        };

        let view = Arc::clone(&self.lease.view);
        let on_settled = move |result: Result<(), storage::Error>| {
            fetcher.respond(&view, result.map_err(Error::from));
        };
        log_dir.settle(&self.lease, Box::new(on_settled));
    }

    pub(super) fn copy(
        &self,
        append: ReplicaAppend,
        fetcher: PositionCallback,
        completion: Completion,
    ) {
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return fetcher.respond(&self.lease.view, Err(error)),
        };

        let view = Arc::clone(&self.lease.view);
        let on_copied: LogReply<storage::Appended> = match completion {
            Completion::ByWriter => Box::new(move |result| {
                fetcher.respond(&view, result.map(drop).map_err(Error::from));
            }),
            Completion::ByEngine(plan) => {
                let myself = self.myself.clone();
                Box::new(move |result| {
                    let end =
                        CopiedTo { log_end: view.log_end(), truncations: view.truncations() };
                    let result = result.map(|_| end).map_err(Error::from);
                    let copied = FollowerEvent::Copied { plan, result, fetcher };
                    send(&myself, PartitionMsg::Follower(copied));
                })
            }
        };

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
        log_dir.append(&self.lease, command, on_copied);
    }

    pub(super) fn raise_log_start(&self, to: Offset, fetcher: Option<PositionCallback>) {
        let view = Arc::clone(&self.lease.view);
        let respond = move |result| {
            if let Some(fetcher) = fetcher {
                fetcher.respond(&view, result);
            }
        };
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return respond(Err(error)),
        };

        let id = self.shared.id();
        let on_raised = move |result: Result<Offset, storage::Error>| {
            if let Err(error) = result {
                tracing::debug!(partition = %id, %to, %error, "the log start was not raised yet");
            }
            respond(Ok(()));
        };
        let until =
            super::mirror::log_start::kept_until(&self.host, id, self.lease.view.log_start());
        log_dir.set_log_start_keeping(&self.lease, to, until, Box::new(on_raised));
    }

    pub(super) fn truncate(&mut self, cut: LogCut, fetcher: PositionCallback) {
        let myself = self.myself.clone();
        let report = move |result| {
            send(&myself, PartitionMsg::Follower(FollowerEvent::Truncated(result, fetcher)));
        };
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return report(Err(error)),
        };

        let lease = &self.lease;
        let done: LogReply<Truncated> =
            Box::new(move |result| report(result.map(drop).map_err(Error::from)));
        match cut {
            LogCut::Drop(to) => {
                log_dir.truncate(lease, to, Follows::Leader, self.log_truncation(to, done));
            }
            LogCut::SetAside(to) => {
                let done = self.log_setting_aside(to, done);
                log_dir.truncate(lease, to, Follows::IncompleteLeader, done);
            }
            LogCut::DropDamaged(from) => log_dir.drop_damaged(lease, from, done),
            LogCut::Replace(committed) => {
                let successor = self.log.successor.take().expect("it has come with the event");
                log_dir.replace(lease, successor, committed, done);
            }
            LogCut::CopyAgain(start) => {
                self.log_starting_over(start, "records were replaced that compaction had read");
                log_dir.reset(lease, start, Follows::Leader, done);
            }
            LogCut::StartOver { start, last_epoch } => {
                self.log_starting_over(start, "this log ends outside the leader's");
                log_dir.reset(lease, start, Follows::Leader, done);
                if last_epoch != LeaderEpoch::NONE {
                    // If this fails, the log closes and reports it.
                    log_dir.start_leader_epoch(lease, last_epoch, Box::new(drop));
                }
            }
        }
    }

    fn log_starting_over(&self, leader_log_start: Offset, why: &'static str) {
        tracing::info!(
            partition = %self.shared.id(), topic = %self.shared.topic,
            log_end = %self.lease.view.log_end(), %leader_log_start, why, "starting over"
        );
    }

    /// Wraps `done`, so that it first logs how many records were dropped.
    fn log_truncation(&self, to: Offset, done: LogReply<Truncated>) -> LogReply<Truncated> {
        let partition = self.shared.id();
        let topic = self.shared.topic.clone();
        Box::new(move |result| {
            if let Ok(Truncated { records_truncated: records, .. }) = result {
                tracing::info!(%partition, %topic, %to, records, "truncated to match the leader");
            }
            done(result);
        })
    }

    /// Wraps `done`, so that it first logs and counts the records that were set aside.
    fn log_setting_aside(&self, to: Offset, done: LogReply<Truncated>) -> LogReply<Truncated> {
        let partition = self.shared.id();
        let topic = self.shared.topic.clone();
        let set_aside = Arc::clone(&self.host.set_aside);
        let now = self.host.clock.now();
        Box::new(move |result| {
            match result.as_ref().map(|truncated| truncated.records_truncated) {
                Ok(records) => {
                    set_aside.records.add(records);
                    tracing::warn!(
                        %partition, %topic, %to, records,
                        "the leader lacks committed records, or those behind damage: set aside in \
                         *.truncated.log"
                    );
                }
                Err(error) => set_aside.failures.admit(now, |_| {
                    tracing::warn!(
                        %partition, %topic, %error,
                        "the replica stays out of sync until it can set committed records aside"
                    );
                }),
            }
            done(result);
        })
    }
}
