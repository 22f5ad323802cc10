//! Checks where the epoch of our last batch ends in the source leader's log, which sources before
//! Fetch version 12 do not do themselves. The result is translated into a Fetch response, so that
//! the fetcher treats old and new sources alike.

use protocol::error_code::ErrorCode;
use protocol::ids::TopicIdPartition;
use protocol::messages::fetch_response::{
    EpochEndOffset as DivergingEpoch, FetchableTopicResponse, PartitionData,
};
use protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use protocol::messages::offset_for_leader_epoch_response::EpochEndOffset;
use protocol::messages::{
    FetchResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};

use crate::replicas::fetch_session::FetchPosition;

/// The replica id of a client.
const CONSUMER_REPLICA_ID: i32 = -1;

/// A partition whose position has not been compared with the source's log yet.
#[derive(Debug, Clone)]
pub(super) struct EpochCheck {
    pub(super) id: TopicIdPartition,
    pub(super) position: FetchPosition,
}

/// Requests the end offset of each position's last epoch. It names the leader epoch, as the fetch
/// does: if the leader changes in between, the fetch is refused.
pub(super) fn request(checks: &[EpochCheck]) -> OffsetForLeaderEpochRequest {
    let topics = checks.chunk_by(|left, right| left.id.topic_id == right.id.topic_id);
    let topics = topics.map(|checks| OffsetForLeaderTopic {
        topic: checks[0].position.topic.to_string(),
        partitions: checks
            .iter()
            .map(|check| OffsetForLeaderPartition {
                partition: check.id.partition.0,
                current_leader_epoch: check.position.leader_epoch.0,
                leader_epoch: check.position.last_fetched_epoch.0,
            })
            .collect(),
    });
    OffsetForLeaderEpochRequest { replica_id: CONSUMER_REPLICA_ID, topics: topics.collect() }
}

/// The response that a version 12 source would give to a fetch of these positions, if it would
/// refuse one of them; `None` if all may be fetched.
pub(super) fn refusals(
    checks: &[EpochCheck],
    response: &OffsetForLeaderEpochResponse,
) -> Option<FetchResponse> {
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for check in checks {
        let topic = response.topics.iter().filter(|topic| *topic.topic == *check.position.topic);
        let found = topic
            .flat_map(|topic| &topic.partitions)
            .find(|found| found.partition == check.id.partition.0);
        let Some(data) = found.and_then(|found| refusal(check, found)) else { continue };
        responses.push(FetchableTopicResponse {
            topic: check.position.topic.to_string(),
            partitions: vec![data],
            ..FetchableTopicResponse::default()
        });
    }
    (!responses.is_empty()).then(|| FetchResponse { responses, ..FetchResponse::default() })
}

fn refusal(check: &EpochCheck, found: &EpochEndOffset) -> Option<PartitionData> {
    let requested = check.position.last_fetched_epoch.0;
    let data = PartitionData {
        partition_index: check.id.partition.0,
        error_code: found.error_code,
        ..PartitionData::default()
    };
    if found.error_code != 0 {
        return Some(data);
    }
    if found.leader_epoch < 0 || found.end_offset < 0 {
        // The source's epochs are all newer, or all older, than the requested one.
        return Some(PartitionData { error_code: ErrorCode::OffsetOutOfRange.code(), ..data });
    }
    let agrees = found.leader_epoch == requested && found.end_offset >= check.position.offset.0;
    (!agrees).then(|| PartitionData {
        diverging_epoch: DivergingEpoch {
            epoch: found.leader_epoch,
            end_offset: found.end_offset,
        },
        ..data
    })
}

#[cfg(test)]
mod tests {
    use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName};
    use protocol::messages::offset_for_leader_epoch_response::OffsetForLeaderTopicResult;
    use uuid::Uuid;

    use super::*;

    /// Our log ends at 20, in epoch 5.
    fn check(partition: i32) -> EpochCheck {
        let topic_id = TopicId(Uuid::from_u128(1));
        EpochCheck {
            id: TopicIdPartition { topic_id, partition: PartitionIndex(partition) },
            position: FetchPosition {
                topic: TopicName::from("t"),
                leader_epoch: LeaderEpoch(8),
                offset: Offset(20),
                last_fetched_epoch: LeaderEpoch(5),
                log_start: Offset::NONE,
                compare_from: Offset::NONE,
                mirror_leader_epoch: LeaderEpoch::NONE,
            },
        }
    }

    fn refusals_for(ends: &[(i16, i32, i64)]) -> Option<FetchResponse> {
        let checks: Vec<EpochCheck> = (0..).zip(ends).map(|(index, _)| check(index)).collect();
        let partitions =
            (0..).zip(ends).map(|(partition, (error_code, leader_epoch, end))| EpochEndOffset {
                error_code: *error_code,
                partition,
                leader_epoch: *leader_epoch,
                end_offset: *end,
            });
        let topic =
            OffsetForLeaderTopicResult { topic: "t".to_owned(), partitions: partitions.collect() };
        let response = OffsetForLeaderEpochResponse {
            topics: vec![topic],
            ..OffsetForLeaderEpochResponse::default()
        };
        refusals(&checks, &response)
    }

    #[test]
    fn request_carries_the_current_and_the_last_epoch() {
        let request = request(&[check(0), check(2)]);
        assert_eq!((request.replica_id, request.topics.len()), (-1, 1));
        let partition = &request.topics[0].partitions[1];
        assert_eq!(
            (partition.partition, partition.current_leader_epoch, partition.leader_epoch),
            (2, 8, 5)
        );
    }

    #[test]
    fn source_log_that_extends_ours_is_fetched() {
        assert_eq!(refusals_for(&[(0, 5, 20), (0, 5, 33)]), None);
    }

    #[test]
    fn diverged_source_log_is_not_fetched() {
        let cases = [
            // After an unclean election: shorter in our epoch, or without it.
            ((0, 5, 12), (0, 5, 12)),
            ((0, 3, 25), (0, 3, 25)),
            ((0, -1, -1), (1, -1, -1)),
            // The leader moved.
            ((74, -1, -1), (74, -1, -1)),
        ];
        for (end, expected) in cases {
            let response = refusals_for(&[(0, 5, 20), end]).unwrap();
            assert_eq!(response.responses.len(), 1, "{end:?}");
            let data = &response.responses[0].partitions[0];
            let diverging = &data.diverging_epoch;
            assert_eq!(data.partition_index, 1);
            let found = (data.error_code, diverging.epoch, diverging.end_offset);
            assert_eq!(found, expected, "{end:?}");
        }
    }
}
