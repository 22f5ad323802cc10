//! Handles what goes wrong with a whole request, with one partition of a response, or with an
//! append. The reason appears in the log and in the descriptions of the partitions.

use std::time::Duration;

use mirror::empty_fetch::{Cause, is_busy};
use mirror::problem::Problem;
use mirror::{FetchEvent, MirrorEvent, SourceError, SourceEvent};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition};
use protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use storage::epochs::EpochStart;

use super::appends::Receipt;
use super::history_check::HistoryCheck;
use super::{FetcherReport, MirrorFetcherMsg, MirrorFetcherState, Retry, gap, oversized};
use crate::error::{ActorRefusal, Error};
use crate::mirrors::source::scan::SourceLeader;
use crate::mirrors::source::{self, CallError};

/// Timeout for looking up a log's start.
const LOG_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between the fetches of a partition that has no disk space.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(4);

/// How many appends in a row may miss the log end before that is reported.
const FAILURES_MAX: u32 = 5;

/// Whether a response has an error for a partition, says that its log has diverged, or says
/// nothing about it.
pub(super) fn has_failed(data: &PartitionData) -> bool {
    data.error_code != 0 || data.diverging_epoch.epoch >= 0 || is_busy(data)
}

/// The failures of a whole request.
impl MirrorFetcherState {
    pub(super) fn on_link_failed(&mut self, why: &str) -> Retry {
        self.report_unreachable(why, self.partitions.keys().copied());
        self.restart_session();
        self.link.was_interrupted = true;
        self.report_link_failed(why, self.link.sent_at);

        Retry::AfterPause
    }

    /// The broker refuses all requests: the partitions' state machines decide when to try again.
    pub(super) fn on_refused(&mut self, error: &SourceError) -> Retry {
        self.restart_session();

        let ids: Vec<TopicIdPartition> = self.partitions.keys().copied().collect();
        // The broker is reachable: an earlier connection error would hide this refusal.
        self.shared.offsets.clear_obstacles(ids.iter().copied());
        for id in ids {
            self.end(id, SourceEvent::Failed(error.clone()));
        }

        Retry::AtOnce
    }

    pub(super) fn on_session_refused(&mut self, code: ErrorCode) -> Retry {
        tracing::debug!(mirror = %self.shared.name, fetcher = ?self.id, ?code, "new session");
        let fetched = self.partitions.keys().copied().filter(|id| self.session.has_sent(*id));
        self.report_fetch_error(&Problem::FetchRefused { code }, fetched);

        self.restart_session();
        self.link.was_interrupted = true;
        self.link.lost_request = None;

        Retry::AfterPause
    }

    /// Reports once that the broker did not respond to a request sent at `since`.
    fn report_link_failed(&mut self, why: &str, since: TimestampMs) {
        tracing::debug!(mirror = %self.shared.name, fetcher = ?self.id, why, "no response");
        if !self.link.failing {
            self.link.failing = true;
            self.report(FetcherReport::LinkFailed(self.id, since));
        }
    }

    /// Reports a request without a response.
    fn report_unreachable(&self, why: &str, partitions: impl Iterator<Item = TopicIdPartition>) {
        if !self.link.failing {
            let mirror = &self.shared.name;
            let broker = self.id.broker;
            tracing::warn!(%mirror, broker, why, "a broker of the source does not answer");
        }
        let message = source::unreachable_leader(why);
        self.shared.offsets.set_obstacle(partitions, Problem::LeaderUnreachable { message });
    }

    /// Reports an error after which these partitions are fetched again.
    fn report_fetch_error(
        &self,
        problem: &Problem,
        partitions: impl Iterator<Item = TopicIdPartition>,
    ) {
        if self.shared.offsets.record_fetch_error(partitions, problem, self.host.clock.now()) {
            let mirror = &self.shared.name;
            let broker = self.id.broker;
            tracing::warn!(%mirror, broker, %problem, "fetches from the source keep failing");
        }
    }

    /// Reports the first response after failures.
    pub(super) fn report_responded(&self) {
        let mirror = &self.shared.name;
        let broker = self.id.broker;
        tracing::info!(%mirror, broker, "the broker of the source answers again");
        self.shared.offsets.clear_obstacles(self.partitions.keys().copied());
        self.report(FetcherReport::Responded(self.id));
    }
}

/// The failures of one partition. The others continue.
impl MirrorFetcherState {
    /// Handles the data of a partition that [`has_failed`].
    pub(super) fn on_partition_failed(&mut self, id: TopicIdPartition, data: &PartitionData) {
        let leader = Some(data.current_leader.leader_id).filter(|leader| *leader >= 0);
        let leader = leader.map(|broker| SourceLeader {
            broker: Some(broker),
            epoch: LeaderEpoch(data.current_leader.leader_epoch),
        });

        match ErrorCode::from_code(data.error_code) {
            ErrorCode::None if data.diverging_epoch.epoch >= 0 => {
                self.on_diverged(id, &data.diverging_epoch);
            }
            ErrorCode::None => {
                self.retry_after_error(id, &Problem::other(Cause::Busy));
                self.shared.offsets.doubt_end(id, self.host.clock.now());
            }
            ErrorCode::OffsetOutOfRange => self.find_log_start(id),
            code @ (ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::InconsistentTopicId) => {
                self.report_fetch_error(&Problem::FetchRefused { code }, [id].into_iter());
                self.follow(id, leader);
            }
            ErrorCode::TopicAuthorizationFailed => self.fail_unauthorized(id),
            ErrorCode::CorruptMessage => self.fail_with_code(id, ErrorCode::CorruptMessage),
            // Kafka also reports faults that pass as unknown, such as a failed remote read.
            code if code.is_retriable() || code == ErrorCode::UnknownServerError => {
                self.retry_after_error(id, &Problem::FetchRefused { code });
            }
            code => self.fail_with_code(id, code),
        }
    }

    fn on_diverged(&mut self, id: TopicIdPartition, diverging: &EpochEndOffset) {
        let epoch = LeaderEpoch(diverging.epoch);
        let end_offset = Offset(diverging.end_offset);
        let requested = self.session.position(id).map(|position| position.last_fetched_epoch);
        if end_offset < Offset::ZERO || requested.is_some_and(|requested| epoch > requested) {
            let reason = format!("the source answered epoch {epoch} up to {end_offset}");
            return self.end(id, SourceEvent::Failed(SourceError::Other { reason }));
        }

        self.end(id, FetchEvent::Diverged);
    }

    /// Stops fetching a partition and sends it an event; its state machine starts fetching again.
    pub(super) fn end(&mut self, id: TopicIdPartition, event: impl Into<MirrorEvent>) {
        self.park(id);
        if let Some(assigned) = self.partitions.get(&id) {
            self.running.notify(id, assigned.leader_epoch, event);
        }
    }

    fn fail_with_code(&mut self, id: TopicIdPartition, code: ErrorCode) {
        let reason = format!("Fetch at the source: {} ({})", code.message(), code.code());
        self.end(id, SourceEvent::Failed(SourceError::Other { reason }));
    }

    fn fail_unauthorized(&mut self, id: TopicIdPartition) {
        let Some(assigned) = self.partitions.get(&id) else {
            return;
        };
        let permission = format!("READ on topic {}", assigned.partition.topic);
        self.end(id, SourceEvent::Failed(SourceError::NotAuthorized { permission }));
    }

    /// Tries again after a pause. Meanwhile the mirror checks who leads the partition, because a
    /// broker with a failed disk keeps its error after another has taken over.
    fn retry_after_error(&mut self, id: TopicIdPartition, problem: &Problem) {
        self.report_fetch_error(problem, [id].into_iter());
        self.report(FetcherReport::FetchFailed);
        self.hold_back(id);
    }

    /// Leaves a partition out of the fetches for `mirror.fetch.backoff.ms`.
    fn hold_back(&mut self, id: TopicIdPartition) {
        self.hold_back_for(id, self.config.fetch.backoff);
    }

    pub(super) fn hold_back_for(&mut self, id: TopicIdPartition, pause: Duration) {
        self.session.hold(id);
        // Otherwise each response without the partition would confirm its last known end.
        self.shared.offsets.release(id, &self.link.last_response);
        self.sizing.clear_behind(id);
        self.retry_after(id, pause);
    }

    /// Continues with the leader that the broker named, here or elsewhere.
    pub(super) fn follow(&mut self, id: TopicIdPartition, leader: Option<SourceLeader>) {
        let Some(assigned) = self.partitions.get_mut(&id) else {
            return;
        };

        let leader_epoch = assigned.leader_epoch;
        if let Some(SourceLeader { broker, epoch }) = leader
            && broker == Some(self.id.broker)
            && epoch > assigned.source_epoch
        {
            assigned.source_epoch = epoch;
            assigned.history = HistoryCheck::Due;
            self.running.notify(id, leader_epoch, FetchEvent::EpochSeen { epoch });
            return self.restart_partition(id);
        }

        // A broker that names itself in the epoch it refused is outdated.
        let elsewhere = leader.filter(|leader| leader.broker != Some(self.id.broker));
        self.park(id);
        let report = FetcherReport::Moved { partition: id, leader_epoch, leader: elsewhere };
        self.report(report);
    }

    /// `receipt` is that of the response whose batches were not appended.
    pub(super) fn on_append_failed(
        &mut self,
        id: TopicIdPartition,
        error: &Error,
        receipt: &Receipt,
    ) {
        if error.is_disk_full() {
            return self.wait_for_space(id, receipt.high_watermark);
        }

        tracing::debug!(mirror = %self.shared.name, partition = %id, %error, "append failed");
        let failures = self.partitions.get(&id).map_or(0, |assigned| assigned.retries.failures());
        match Remedy::of(error, receipt.fetched_from, failures) {
            Remedy::Wait => self.park(id),
            Remedy::TryAgain => self.try_again(id),
            Remedy::End(event) => self.end(id, event),
        }
    }

    /// Keeps fetching slowly while disks are full: the responses say how much is missing, and
    /// which records the source has deleted.
    fn wait_for_space(&mut self, id: TopicIdPartition, source_end: Offset) {
        if let Some(view) = self.running.get(&id).and_then(|handle| handle.shared().view()) {
            let offsets = &self.shared.offsets;
            offsets.release(id, &self.link.last_response);
            offsets.record_queried_end(id, source_end, view.log_end(), self.host.clock.now());
        }
        self.shared.offsets.clear_fetch_failure(id);
        self.sizing.clear_behind(id);
        self.fetch_again_after(id, DISK_FULL_PAUSE);
    }

    /// Retries from the log's current end, after a pause that grows.
    fn try_again(&mut self, id: TopicIdPartition) {
        let Some(assigned) = self.partitions.get_mut(&id) else {
            return;
        };
        let pause = assigned.retries.next_pause();
        self.fetch_again_after(id, pause);
    }

    fn fetch_again_after(&mut self, id: TopicIdPartition, pause: Duration) {
        let Some(assigned) = self.partitions.get_mut(&id) else {
            return;
        };
        // Requests in flight have a position that the log did not reach.
        assigned.valid_from = self.number + 1;
        self.session.hold(id);
        self.retry_after(id, pause);
    }

    /// Our log end is outside the source's log: looks up where that begins.
    fn find_log_start(&mut self, id: TopicIdPartition) {
        let Some(assigned) = self.partitions.get_mut(&id) else {
            return;
        };
        assigned.valid_from = self.number + 1;
        assigned.gap = None;
        let partition = assigned.partition.clone();
        let valid_from = assigned.valid_from;
        self.session.hold(id);
        let client = self.client.clone();
        let broker = self.id.broker;

        self.tasks.spawn(async move {
            let start = source::log_start(client, partition, broker, LOG_START_TIMEOUT).await;
            MirrorFetcherMsg::LogStartFound { partition: id, valid_from, start }
        });
    }

    pub(super) fn on_log_start_found(
        &mut self,
        id: TopicIdPartition,
        valid_from: u64,
        start: Result<EpochStart, CallError>,
    ) {
        if self.partitions.get(&id).is_none_or(|assigned| assigned.valid_from != valid_from) {
            return;
        }

        let view = self.running.get(&id).and_then(|partition| partition.shared().view());
        match (start, view) {
            (Ok(source), Some(view))
                if source.start > view.log_end() && gap::keeps_records(self, id, &view) =>
            {
                gap::skip_to(self, id, source, &view);
            }
            (Ok(EpochStart { start: source_start, .. }), Some(view)) => {
                self.end(id, FetchEvent::OutOfRange { source_start, log_end: view.log_end() });
            }
            (Err(failure), _) => self.on_query_failed(id, failure),
            (Ok(_), None) => self.hold_back(id),
        }
    }

    /// The leader did not respond to a query about a partition.
    pub(super) fn on_query_failed(&mut self, id: TopicIdPartition, failure: CallError) {
        match failure {
            CallError::Source(error @ SourceError::NotLeader) => {
                self.report_fetch_error(&error.problem(), [id].into_iter());
                self.follow(id, None);
            }
            CallError::Source(error @ SourceError::Temporary { .. }) => {
                self.retry_after_error(id, &error.problem());
            }
            CallError::Source(SourceError::OversizedBatch(problem)) => {
                oversized::on_comparison_too_large(self, id, *problem);
            }
            CallError::Source(error) => self.end(id, SourceEvent::Failed(error)),
            CallError::Link(why) => {
                // There may be no other fetch from that broker to reveal the failure.
                self.report_unreachable(&why, [id].into_iter());
                self.report_link_failed(&why, self.host.clock.now());
                self.hold_back(id);
            }
        }
    }
}

/// The reaction to a failed append.
#[derive(Debug, PartialEq, Eq)]
enum Remedy {
    /// The partition is not MIRRORING, or its log is being truncated: its state machine starts
    /// fetching again when it is time.
    Wait,
    /// Fetch again from the log's end, after a pause.
    TryAgain,
    /// The partition's state machine decides.
    End(MirrorEvent),
}

impl Remedy {
    /// `failures` is how many appends failed in a row before this one.
    fn of(error: &Error, fetched_from: Offset, failures: u32) -> Remedy {
        match error {
            Error::Refused(ActorRefusal::NotMirroring { .. } | ActorRefusal::LogUnderRepair) => {
                Remedy::Wait
            }
            Error::Refused(_)
            | Error::Kafka { .. }
            | Error::NoReply { .. }
            | Error::ControllerSilent
            | Error::Unreachable { .. } => Remedy::TryAgain,
            Error::Log(fault) => match &**fault {
                storage::Error::EpochAboveLeader { epoch, .. } => {
                    Remedy::End(FetchEvent::EpochTooHigh { epoch: *epoch }.into())
                }
                storage::Error::UnsupportedMagic { .. } => {
                    Remedy::End(SourceEvent::Failed(SourceError::OldFormat).into())
                }
                // The first batch lies over the end of the copy. A comparison finds out whether
                // the source has lost records there.
                storage::Error::NotContiguous { log_end, .. } if *log_end == fetched_from => {
                    Remedy::End(FetchEvent::Diverged.into())
                }
                // A log that was truncated or has a new owner may end elsewhere.
                fault
                    if failures < FAILURES_MAX
                        && (fault.error_code() == ErrorCode::NotLeaderOrFollower
                            || matches!(fault, storage::Error::NotContiguous { .. })) =>
                {
                    Remedy::TryAgain
                }
                fault => {
                    let reason = fault.to_string();
                    Remedy::End(SourceEvent::Failed(SourceError::Other { reason }).into())
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_partition_that_left_mirroring_is_not_fetched_until_it_is_back() {
        let left = ActorRefusal::NotMirroring { state: "STOPPING" };
        assert_eq!(Remedy::of(&left.into(), Offset::ZERO, 0), Remedy::Wait);
        let deposed = ActorRefusal::NotLeader;
        assert_eq!(Remedy::of(&deposed.into(), Offset::ZERO, 0), Remedy::TryAgain);
    }

    #[test]
    fn repeated_append_failures_are_reported_at_the_limit() {
        let base_offset = Offset(7);
        let log_end = Offset(9);
        let error = Error::Log(Arc::new(storage::Error::NotContiguous { base_offset, log_end }));
        assert_eq!(Remedy::of(&error, Offset(5), FAILURES_MAX - 1), Remedy::TryAgain);
        assert!(matches!(Remedy::of(&error, Offset(5), FAILURES_MAX), Remedy::End(_)));
    }
}
