//! Identifies one of the fetchers that a follower runs for a leader, and spreads the partitions
//! over them.

use protocol::ids::TopicIdPartition;
use protocol::messages::FetchRequest;

/// 2^64 divided by the golden ratio. Its multiples are spread evenly over the range of `u64`.
const GOLDEN_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// One of the fetchers that a follower runs for a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetcherNumber {
    /// From 0.
    pub index: u8,
    /// How many fetchers the follower divides the leader's partitions among; at least 1.
    pub count: u8,
}

impl FetcherNumber {
    /// The fetcher that copies a partition, if there are `count`.
    ///
    /// The remainder of the partition's index would not do: brokers lead partitions in turn, so
    /// with as many fetchers as brokers, one fetcher could get all partitions of a leader.
    pub(crate) fn of_partition(id: TopicIdPartition, count: u8) -> FetcherNumber {
        let (high, low) = id.topic_id.0.as_u64_pair();
        let key = (high ^ low).wrapping_add(u64::from(id.partition.0.unsigned_abs()));
        let scaled = (u128::from(key.wrapping_mul(GOLDEN_STEP)) * u128::from(count)) >> u64::BITS;
        FetcherNumber { index: u8::try_from(scaled).expect("it is below the count"), count }
    }

    /// The fetcher that has sent a request.
    pub(crate) fn of_request(request: &FetchRequest) -> FetcherNumber {
        FetcherNumber {
            index: u8::try_from(request.fetcher_index).unwrap_or(0),
            count: u8::try_from(request.fetcher_count).unwrap_or(1).max(1),
        }
    }

    /// Marks a request as one of this fetcher.
    pub(crate) fn mark(self, request: FetchRequest) -> FetchRequest {
        let fetcher_index = self.index.into();
        let fetcher_count = self.count.into();
        FetchRequest { fetcher_index, fetcher_count, ..request }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::TopicId;
    use uuid::Uuid;

    use super::*;
    use crate::test_nodes::at;

    #[test]
    fn partitions_of_one_leader_are_spread_over_all_fetchers() {
        let topic_id = TopicId(Uuid::from_u128(7));
        for brokers in 1..=6 {
            for count in 1..=8_u8 {
                let mut loads = vec![0; usize::from(count)];
                for turn in 0..20 * i32::from(count) {
                    let number = FetcherNumber::of_partition(at(topic_id, turn * brokers), count);
                    loads[usize::from(number.index)] += 1;
                }
                let is_even = loads.iter().all(|load| (15..=25).contains(load));
                assert!(is_even, "{brokers} brokers: {loads:?}");
            }
        }
    }

    #[test]
    fn request_names_its_fetcher_and_is_by_default_from_the_only_one() {
        let only = FetcherNumber { index: 0, count: 1 };
        let third = FetcherNumber { index: 2, count: 4 };
        assert_eq!(FetcherNumber::of_request(&FetchRequest::default()), only);
        assert_eq!(FetcherNumber::of_request(&third.mark(FetchRequest::default())), third);
        let invalid = FetchRequest { fetcher_index: -1, fetcher_count: 0, ..Default::default() };
        assert_eq!(FetcherNumber::of_request(&invalid), only);
    }
}
