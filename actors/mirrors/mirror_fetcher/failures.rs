//! Reads what has gone wrong with a whole request, with one partition of a response, or with a
//! query. The reason appears in the log and in the descriptions of the partitions.

use mirror::empty_fetch::{Cause, is_busy};
use mirror::fetching::{Event, Outcome, SourceLeader};
use mirror::problem::Problem;
use mirror::{FetchEvent, SourceError, SourceEvent};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition};
use protocol::messages::fetch_response::{EpochEndOffset, PartitionData};

use super::{FetcherReport, MirrorFetcherState, Retry, oversized};
use crate::mirrors::source::{self, CallError};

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
        self.link.failed_at = self.engine.next_ticket();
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
            self.step(id, Event::Refused(error.clone()));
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
    /// Reports the error of a partition that [`has_failed`], and returns what it means.
    pub(super) fn on_partition_failed(
        &self,
        id: TopicIdPartition,
        data: &PartitionData,
    ) -> Outcome {
        let leader = Some(data.current_leader.leader_id).filter(|leader| *leader >= 0);
        let leader = leader.map(|broker| SourceLeader {
            broker: Some(broker),
            epoch: LeaderEpoch(data.current_leader.leader_epoch),
        });

        match ErrorCode::from_code(data.error_code) {
            ErrorCode::None if data.diverging_epoch.epoch >= 0 => {
                self.on_diverged(id, &data.diverging_epoch)
            }
            ErrorCode::None => {
                let outcome = self.retry_after_error(id, &Problem::other(Cause::Busy));
                self.shared.offsets.doubt_end(id, self.host.clock.now());
                outcome
            }
            ErrorCode::OffsetOutOfRange => Outcome::OutOfRange,
            code @ (ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::InconsistentTopicId) => {
                self.report_fetch_error(&Problem::FetchRefused { code }, [id].into_iter());
                Outcome::Moved(leader)
            }
            ErrorCode::TopicAuthorizationFailed => self.unauthorized(id),
            ErrorCode::CorruptMessage => failed_with(ErrorCode::CorruptMessage),
            // Kafka also reports faults that pass as unknown, such as a failed remote read.
            code if code.is_retriable() || code == ErrorCode::UnknownServerError => {
                self.retry_after_error(id, &Problem::FetchRefused { code })
            }
            code => failed_with(code),
        }
    }

    fn on_diverged(&self, id: TopicIdPartition, diverging: &EpochEndOffset) -> Outcome {
        let epoch = LeaderEpoch(diverging.epoch);
        let end_offset = Offset(diverging.end_offset);
        let requested = self.session.position(id).map(|position| position.last_fetched_epoch);
        if end_offset < Offset::ZERO || requested.is_some_and(|requested| epoch > requested) {
            let reason = format!("the source answered epoch {epoch} up to {end_offset}");
            return failed(SourceError::Other { reason });
        }

        Outcome::Failed(FetchEvent::Diverged.into())
    }

    fn unauthorized(&self, id: TopicIdPartition) -> Outcome {
        let topic = self.partitions.get(&id).map(|assigned| assigned.partition.topic.as_str());
        let permission = format!("READ on topic {}", topic.unwrap_or_default());
        failed(SourceError::NotAuthorized { permission })
    }

    /// Tries again after a pause. Meanwhile the mirror checks who leads the partition, because a
    /// broker with a failed disk keeps its error after another has taken over.
    fn retry_after_error(&self, id: TopicIdPartition, problem: &Problem) -> Outcome {
        self.report_fetch_error(problem, [id].into_iter());
        self.report(FetcherReport::FetchFailed);
        Outcome::Unknown(self.config.fetch.backoff)
    }

    /// Publishes how much is missing, although the response could not be appended.
    pub(super) fn report_backlog(&self, id: TopicIdPartition, source_end: Offset) {
        if let Some(view) = self.view(id) {
            let now = self.host.clock.now();
            self.shared.offsets.record_queried_end(id, source_end, view.log_end(), now);
        }
        self.shared.offsets.clear_fetch_failure(id);
    }

    /// Reports that the leader has not answered a query, and returns what that means.
    pub(super) fn on_query_failed(&mut self, id: TopicIdPartition, failure: CallError) -> Outcome {
        match failure {
            CallError::Source(error @ SourceError::NotLeader) => {
                self.report_fetch_error(&error.problem(), [id].into_iter());
                Outcome::Moved(None)
            }
            CallError::Source(error @ SourceError::Temporary { .. }) => {
                self.retry_after_error(id, &error.problem())
            }
            CallError::Source(SourceError::OversizedBatch(problem)) => {
                oversized::on_comparison_too_large(self, id, *problem)
            }
            CallError::Source(error) => failed(error),
            CallError::Link(why) => {
                // There may be no other fetch from that broker to reveal the failure.
                self.report_unreachable(&why, [id].into_iter());
                self.report_link_failed(&why, self.host.clock.now());
                Outcome::Unknown(self.config.fetch.backoff)
            }
        }
    }
}

fn failed(error: SourceError) -> Outcome {
    Outcome::Failed(SourceEvent::Failed(error).into())
}

fn failed_with(code: ErrorCode) -> Outcome {
    let reason = format!("Fetch at the source: {} ({})", code.message(), code.code());
    failed(SourceError::Other { reason })
}
