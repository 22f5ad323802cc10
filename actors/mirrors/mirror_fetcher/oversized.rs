//! Takes a partition out of the fetches while a batch that it has to copy or compare is too large
//! for this node, so that the others continue.

use std::time::Duration;

use mirror::fetching::{Event, Outcome};
use mirror::problem::Problem;
use protocol::fetch_head::LargeRecords;
use protocol::ids::{Offset, TopicIdPartition};

use super::{MirrorFetcherState, Retry};
use crate::mirrors::source;
use crate::runtime::retries::Retries;

/// Another attempt succeeds only if the source has deleted the batch. Otherwise the source sends
/// all of it again, while the fetcher's other partitions wait. So attempts become rare.
const RETRIES: Retries = Retries::doubling_ms(5_000, 600_000);

/// A partition's attempts to fetch the batch at one offset.
#[derive(Debug, Default)]
pub(super) struct OversizedRetries(Option<(Offset, Retries)>);

impl OversizedRetries {
    fn next_pause(&mut self, offset: Offset) -> Duration {
        self.0.take_if(|(known, _)| *known != offset);
        self.0.get_or_insert((offset, RETRIES)).1.next_pause()
    }
}

/// A response was discarded, because these records made it larger than `limit`.
pub(super) fn on_too_large(
    fetcher: &mut MirrorFetcherState,
    records: &LargeRecords,
    limit: usize,
) -> Retry {
    // The broker's session counts everything in that response as delivered.
    fetcher.restart_session();
    let Some((id, offset)) = requested_position(fetcher, records) else {
        return Retry::AfterPause;
    };

    let outcome = hold_back(fetcher, id, offset, source::oversized_batch(records.bytes, limit));
    fetcher.step(id, Event::Finished(fetcher.ticket, outcome));
    Retry::AtOnce
}

/// The logs cannot be compared, as when the last batch was copied under a higher limit. Copying on
/// without that check could continue a log that the source has replaced.
pub(super) fn on_comparison_too_large(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    problem: Problem,
) -> Outcome {
    let log_end = fetcher.view(id).map_or(Offset::ZERO, |view| view.log_end());
    hold_back(fetcher, id, log_end, problem)
}

fn hold_back(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    offset: Offset,
    problem: Problem,
) -> Outcome {
    let mut pause = Duration::ZERO;
    if let Some(assigned) = fetcher.partitions.get_mut(&id) {
        tracing::warn!(
            mirror = %fetcher.shared.name, topic = %assigned.partition.topic,
            partition = %id.partition, %offset, %problem, "a batch cannot be copied"
        );
        pause = assigned.oversized.next_pause(offset);
    }
    fetcher.shared.offsets.record_blocked_offset(id, offset, problem);
    Outcome::Unknown(pause)
}

/// The partition of these records and their offset, unless its position has changed since the
/// request.
fn requested_position(
    fetcher: &MirrorFetcherState,
    records: &LargeRecords,
) -> Option<(TopicIdPartition, Offset)> {
    let (id, _) = fetcher.partitions.iter().find(|(id, assigned)| {
        let source = &assigned.partition;
        let is_same_topic = if records.topic.is_empty() {
            source.source_id == records.topic_id
        } else {
            source.topic.as_str() == records.topic
        };
        is_same_topic
            && id.partition == records.partition
            && fetcher.engine.awaits(**id, fetcher.ticket)
    })?;
    Some((*id, fetcher.session.position(*id)?.offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_for_the_same_batch_and_starts_over_for_another() {
        let mut retries = OversizedRetries::default();
        let seconds = [3, 3, 3, 8].map(|offset| retries.next_pause(Offset(offset)).as_secs());
        assert_eq!(seconds, [5, 10, 20, 5]);
    }
}
