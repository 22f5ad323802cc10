//! Divides a source broker's partitions among fetchers, so that no fetch session is very large.
//!
//! Kafka keeps its last 1,000 delayed fetches in memory, each with about 180 bytes for every
//! partition of its session (`fetch.purgatory.purge.interval.requests`). One idle session of 5,000
//! partitions therefore fills Kafka's default heap of 1 GB. Five sessions of 1,000 need a fifth of
//! that, because the number of fetches that Kafka keeps is the same.

use std::collections::BTreeMap;

use protocol::ids::TopicIdPartition;

const PARTITIONS_PER_FETCHER: usize = 1_000;

/// The most fetchers for one source broker. Once all are full, they grow evenly.
pub(super) const FETCHERS_MAX: u8 = 64;

/// A source broker, and the index of one of its fetchers.
type Slot = (i32, u8);

/// A partition keeps its fetcher for as long as the same source broker leads it, because a new
/// fetcher would have to compare the logs again.
#[derive(Debug, Default)]
pub(super) struct Slots {
    taken: BTreeMap<TopicIdPartition, Slot>,
    counts: BTreeMap<Slot, usize>,
}

impl Slots {
    /// Returns the index of the partition's fetcher. A new partition gets the first one with room.
    pub(super) fn take(&mut self, id: TopicIdPartition, broker: i32) -> u8 {
        match self.taken.get(&id) {
            Some(&(same, index)) if same == broker => return index,
            Some(old) => *self.counts.entry(*old).or_default() -= 1,
            None => {}
        }
        let count = |index: &u8| self.counts.get(&(broker, *index)).copied().unwrap_or(0);
        let with_room = (0..FETCHERS_MAX).find(|index| count(index) < PARTITIONS_PER_FETCHER);
        let index = with_room.or_else(|| (0..FETCHERS_MAX).min_by_key(count)).unwrap_or(0);
        self.taken.insert(id, (broker, index));
        *self.counts.entry((broker, index)).or_default() += 1;
        index
    }

    /// Frees the slots of all other partitions.
    pub(super) fn retain(&mut self, is_kept: impl Fn(TopicIdPartition) -> bool) {
        for (_, slot) in self.taken.extract_if(.., |id, _| !is_kept(*id)) {
            *self.counts.entry(slot).or_default() -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{PartitionIndex, TopicId};

    use super::*;

    fn id(partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(partition) }
    }

    fn filled(partitions: i32) -> Slots {
        let mut slots = Slots::default();
        for partition in 0..partitions {
            slots.take(id(partition), 7);
        }
        slots
    }

    #[test]
    fn fetchers_are_filled_in_turn_and_then_grow_evenly() {
        assert_eq!(filled(2_500).counts.into_values().collect::<Vec<_>>(), [1_000, 1_000, 500]);
        assert_eq!(filled(64_128).counts.into_values().collect::<Vec<_>>(), [1_002; 64]);
    }

    #[test]
    fn partitions_stay_where_they_are_and_new_ones_fill_the_gaps() {
        let mut slots = filled(1_001);
        assert_eq!(slots.take(id(0), 8), 0);
        slots.retain(|kept| kept != id(1));
        assert_eq!(slots.take(id(1_000), 7), 1);
        assert_eq!([2_000, 2_001, 2_002].map(|new| slots.take(id(new), 7)), [0, 0, 1]);
    }
}
