//! The offsets that a leader's followers hold, as of their last fetches. Fetch requests write and
//! read them to send consumers to a follower, without a message to the partition's actor.

use std::ops::RangeInclusive;

use parking_lot::Mutex;
use protocol::ids::{LeaderEpoch, NodeId, Offset};

/// Empty unless consumers may fetch from followers (KIP-392).
#[derive(Debug, Default)]
pub struct FollowerRanges {
    ranges: Mutex<Vec<(NodeId, LeaderEpoch, RangeInclusive<Offset>)>>,
}

impl FollowerRanges {
    /// Records a follower's log start and log end. Reports from earlier epochs are dropped.
    pub fn record(&self, follower: NodeId, epoch: LeaderEpoch, offsets: RangeInclusive<Offset>) {
        let mut ranges = self.ranges.lock();
        ranges.retain(|(other, reported_in, _)| *other != follower && *reported_in >= epoch);
        ranges.push((follower, epoch, offsets));
    }

    /// The candidate with the longest log among those that have reported in `epoch`, and can serve
    /// a fetch at `offset`.
    pub(crate) fn most_caught_up(
        &self,
        epoch: LeaderEpoch,
        offset: Offset,
        is_candidate: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let ranges = self.ranges.lock();
        let candidates = ranges.iter().filter(|(follower, reported_in, offsets)| {
            *reported_in == epoch && offsets.contains(&offset) && is_candidate(*follower)
        });
        candidates
            .map(|(follower, _, offsets)| (*offsets.end(), *follower))
            .max()
            .map(|(_, id)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_log_with_the_offset_in_the_current_epoch_is_chosen() {
        let ranges = FollowerRanges::default();
        ranges.record(NodeId(2), LeaderEpoch(1), Offset(5)..=Offset(20));
        ranges.record(NodeId(3), LeaderEpoch(1), Offset(0)..=Offset(10));
        let choose = |epoch, offset, except| {
            let is_candidate = |id: NodeId| id.0 != except;
            ranges.most_caught_up(LeaderEpoch(epoch), Offset(offset), is_candidate).map(|id| id.0)
        };
        assert_eq!(choose(1, 7, 0), Some(2));
        assert_eq!(choose(1, 7, 2), Some(3));
        assert_eq!(choose(1, 4, 0), Some(3), "the other one has deleted the offset");
        assert_eq!(choose(1, 20, 0), Some(2));
        assert_eq!(choose(1, 21, 0), None);
        assert_eq!(choose(2, 7, 0), None);
        ranges.record(NodeId(2), LeaderEpoch(1), Offset(0)..=Offset(8));
        assert_eq!(choose(1, 7, 0), Some(3), "only the last report counts");
    }
}
