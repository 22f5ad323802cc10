//! Reports that a broker of the source is unreachable or answers with errors, and why: in the log,
//! and in the descriptions of the partitions that it leads. Decides no retry.

use mirror::problem::Problem;
use protocol::ids::TopicIdPartition;

use super::{FetcherReport, MirrorFetcherState};
use crate::mirrors::source;

impl MirrorFetcherState {
    /// Reports a request without a response.
    pub(super) fn report_unreachable(
        &self,
        why: &str,
        partitions: impl Iterator<Item = TopicIdPartition>,
    ) {
        if !self.link.failing {
            let mirror = &self.shared.name;
            let broker = self.id.broker;
            tracing::warn!(%mirror, broker, why, "a broker of the source does not answer");
        }
        let message = source::unreachable_leader(why);
        self.shared.offsets.set_obstacle(partitions, Problem::LeaderUnreachable { message });
    }

    /// Reports an error after which these partitions are fetched again.
    pub(super) fn report_fetch_error(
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
