//! Remembers why a partition is not copied although its leader responds. The partition may move
//! between fetchers meanwhile.

use std::sync::Arc;

use mirror::problem::Problem;
use protocol::ids::{Offset, TimestampMs, TopicIdPartition};

use super::SourceOffsets;

/// Errors are shown once they have recurred for this long. Each change of a leader causes a few.
const RECURRING_MS: i64 = 1_000;

/// Why the responses for a partition bring no records.
#[derive(Debug)]
pub(super) enum FetchFailure {
    /// All responses since that time had errors. `shown` is the last one, if they have recurred.
    Errors { since: TimestampMs, shown: Option<Arc<Problem>> },
    /// The batch at this offset is too large, or tiered storage does not return it.
    BlockedOffset { offset: Offset, problem: Arc<Problem> },
}

impl FetchFailure {
    /// Whether a response without an error ends it. A response leaves a large batch out, unless
    /// that is its first.
    pub(super) fn is_over(&self, high_watermark: Offset, log_end: Offset) -> bool {
        match self {
            FetchFailure::Errors { .. } => true,
            FetchFailure::BlockedOffset { offset, .. } => {
                log_end > *offset || high_watermark <= *offset
            }
        }
    }
}

impl SourceOffsets {
    /// Records an error that is retried. Returns true if that begins to show for some partition.
    pub(crate) fn record_fetch_error(
        &self,
        partitions: impl Iterator<Item = TopicIdPartition>,
        problem: &Problem,
        now: TimestampMs,
    ) -> bool {
        let problem = Arc::new(problem.clone());
        let mut is_new = false;
        let mut all = self.seen.lock();
        for partition in partitions {
            let failure = &mut all.entry(partition).or_default().fetch_failure;
            let Some(FetchFailure::Errors { since, shown }) = failure else {
                *failure = Some(FetchFailure::Errors { since: now, shown: None });
                continue;
            };
            if now.0 - since.0 >= RECURRING_MS {
                is_new |= shown.replace(Arc::clone(&problem)).is_none();
            }
        }
        is_new
    }

    /// Records that the batch at `offset` cannot be copied now.
    pub(crate) fn record_blocked_offset(
        &self,
        partition: TopicIdPartition,
        offset: Offset,
        problem: Problem,
    ) {
        let failure = FetchFailure::BlockedOffset { offset, problem: Arc::new(problem) };
        self.seen.lock().entry(partition).or_default().fetch_failure = Some(failure);
    }

    /// The source has sent records, although they could not be appended.
    pub(crate) fn clear_fetch_failure(&self, partition: TopicIdPartition) {
        self.seen.lock().entry(partition).and_modify(|seen| seen.fetch_failure = None);
    }

    /// Why the responses for a partition bring no records, if that is worth showing.
    pub(crate) fn fetch_failure(&self, partition: TopicIdPartition) -> Option<Problem> {
        match self.seen.lock().get(&partition)?.fetch_failure.as_ref()? {
            FetchFailure::Errors { shown, .. } => shown.as_deref().cloned(),
            FetchFailure::BlockedOffset { problem, .. } => Some(Problem::clone(problem)),
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{PartitionIndex, TopicId};

    use super::*;
    use crate::runtime::clock::SharedMoment;

    const AT: TopicIdPartition =
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

    fn observe(offsets: &SourceOffsets, high_watermark: i64, log_end: i64) {
        let session = SharedMoment::default();
        offsets.observe(AT, Offset(high_watermark), Offset(log_end), TimestampMs(0), &session);
    }

    #[test]
    fn error_is_shown_once_it_recurs_and_until_a_fetch_succeeds() {
        let offsets = SourceOffsets::default();
        let problem = Problem::other("refused");
        let fail = |now| {
            let is_new = offsets.record_fetch_error([AT].into_iter(), &problem, TimestampMs(now));
            (is_new, offsets.fetch_failure(AT).is_some())
        };
        let expected = [(false, false), (false, false), (true, true), (false, true)];
        assert_eq!([0, 999, 1_000, 2_000].map(fail), expected);

        observe(&offsets, 5, 5);
        assert_eq!(fail(9_000), (false, false));
    }

    #[test]
    fn oversized_batch_is_shown_until_the_copy_has_passed_it_or_the_source_has_lost_it() {
        for (high_watermark, log_end, is_shown) in [(9, 5, true), (9, 6, false), (5, 5, false)] {
            let offsets = SourceOffsets::default();
            offsets.record_blocked_offset(AT, Offset(5), Problem::other("too large"));
            observe(&offsets, high_watermark, log_end);
            assert_eq!(offsets.fetch_failure(AT).is_some(), is_shown);
        }
    }
}
