//! Tests OffsetFetch for offsets that a mirror has not yet replaced after a backfill.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition};
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::offset_origin::OffsetOrigin;

use super::shard::{Shard, topic_id};
use crate::groups::mirrored::MirroredPartitions;
use crate::groups::{GroupCommand, GroupResponse};

/// A mirror that has yet to replace the offsets in partition 0 of every topic.
#[derive(Debug)]
struct MirrorWithPendingOffsets;

impl MirroredPartitions for MirrorWithPendingOffsets {
    fn last_truncation(&self, _: TopicIdPartition) -> i32 {
        0
    }

    fn truncation_after(&self, _: TopicIdPartition, _: i32) -> Option<(Offset, LeaderEpoch)> {
        None
    }

    fn is_mirrored(&self, _: TopicIdPartition) -> bool {
        false
    }

    fn last_mirrored(&self, _: TopicIdPartition, _: TimestampMs) -> TimestampMs {
        TimestampMs::NONE
    }

    fn owes_backfilled_offset(&self, id: TopicIdPartition, _: &str, _: OffsetOrigin) -> bool {
        id.partition.0 == 0
    }
}

#[test]
fn offset_fetch_waits_only_if_it_names_a_partition_with_a_pending_offset() {
    let mut shard = Shard::new(&[("t", 2)]);
    for partition in [0, 1] {
        assert_eq!(shard.commit("", -1, partition).code(), 0);
    }
    shard.machine.mirrored = Box::new(MirrorWithPendingOffsets);
    let mut waits = |partitions: Option<Vec<i32>>| {
        let topics = partitions.map(|partition_indexes| {
            vec![OffsetFetchRequestTopics {
                name: "t".to_owned(),
                topic_id: topic_id("t"),
                partition_indexes,
            }]
        });
        let request =
            OffsetFetchRequestGroup { group_id: "g".to_owned(), topics, ..Default::default() };
        matches!(shard.send(GroupCommand::FetchStableOffsets(request)), GroupResponse::TooEarly)
    };
    assert!(waits(Some(vec![1, 0])));
    assert!(!waits(Some(vec![1])));
    assert!(!waits(None));
}
