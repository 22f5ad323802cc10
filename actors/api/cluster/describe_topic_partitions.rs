//! DescribeTopicPartitions: topics and their partitions, sorted by name and paginated. A cursor
//! names the first partition of the next page, even if its topic has been deleted since.

use std::collections::BTreeSet;

use mirror::names::name_fault;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use raft::acl::{Operation, ResourceType};
use raft::{MetadataImage, TopicImage};

use super::listener_view::ListenerView;
use crate::request::context::RequestContext;

/// Handles a DescribeTopicPartitions request.
pub fn describe_topic_partitions(
    context: &RequestContext,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = context.broker.host.image();
    let access = context.access();
    let is_visible = |name: &str| {
        if request.topics.is_empty() {
            access.allows(Operation::Describe, ResourceType::Topic, name)
        } else {
            access.check(Operation::Describe, ResourceType::Topic, name).is_ok()
        }
    };
    let page_max = context.broker.host.config.network.described_partitions_max;
    let mut response = describe(&image, &context.listener_name, request, page_max, is_visible);
    for topic in &mut response.topics {
        if let Some(name) = &topic.name
            && topic.error_code != ErrorCode::TopicAuthorizationFailed.code()
        {
            topic.topic_authorized_operations =
                access.authorized_operations(ResourceType::Topic, name);
        }
    }
    response
}

fn describe(
    image: &MetadataImage,
    listener: &str,
    request: &DescribeTopicPartitionsRequest,
    page_max: usize,
    is_visible: impl Fn(&str) -> bool,
) -> DescribeTopicPartitionsResponse {
    let all = request.topics.is_empty();
    let from = request.cursor.as_ref().map(|cursor| cursor.topic_name.as_str());
    let names: BTreeSet<&str> = if all {
        image.topics.names().map(|name| name.as_str()).filter(|name| is_visible(name)).collect()
    } else {
        request.topics.iter().map(|topic| topic.name.as_str()).collect()
    };
    let is_stray = !all && from.is_some_and(|from| !names.contains(from));
    if is_stray || request.cursor.as_ref().is_some_and(|cursor| cursor.partition_index < 0) {
        return invalid_request(&names);
    }
    let view = ListenerView::new(image, listener);
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let mut left = limit.clamp(1, page_max);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names.into_iter().filter(|name| from.is_none_or(|from| *name >= from)) {
        if left == 0 {
            response.next_cursor = Some(cursor(name, 0));
            break;
        }
        if !all && !is_visible(name) {
            response.topics.push(failed(name, ErrorCode::TopicAuthorizationFailed));
            continue;
        }
        let Some(topic) = image.topics.by_name(name) else {
            response.topics.push(unknown(name));
            continue;
        };
        let first = match &request.cursor {
            Some(cursor) if cursor.topic_name == name => cursor.partition_index,
            Some(_) | None => 0,
        };
        let described = page(view, topic, first, left);
        left -= described.partitions.len();
        let next = first + i32::try_from(described.partitions.len()).unwrap_or(i32::MAX);
        response.topics.push(described);
        if next < topic.partition_count() {
            response.next_cursor = Some(cursor(name, next));
            break;
        }
    }
    response
}

fn page(
    view: ListenerView<'_>,
    topic: &TopicImage,
    first: i32,
    limit: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = topic.partitions.iter().filter(|(index, _)| index.0 >= first).take(limit);
    let partitions = partitions.map(|(index, partition)| {
        let described = view.partition(*index, partition);
        let eligibility = &partition.eligibility;
        // As in Kafka, clients see only the last leader, and only while there is no other.
        let last_leader =
            eligibility.last_known_elr.first().filter(|_| partition.leader.is_none());
        DescribeTopicPartitionsResponsePartition {
            error_code: described.error.code(),
            partition_index: described.index,
            leader_id: described.leader_id,
            leader_epoch: described.leader_epoch,
            replica_nodes: described.replicas,
            isr_nodes: described.isr,
            eligible_leader_replicas: Some(eligibility.elr.iter().map(|id| id.0).collect()),
            last_known_elr: Some(last_leader.map(|known| known.broker.0).into_iter().collect()),
            offline_replicas: described.offline,
        }
    });
    DescribeTopicPartitionsResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id.0,
        is_internal: raft::is_internal(&topic.name),
        partitions: partitions.collect(),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn unknown(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let code = match name_fault(name) {
        Some(_) => ErrorCode::InvalidTopicException,
        None => ErrorCode::UnknownTopicOrPartition,
    };
    failed(name, code)
}

fn failed(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name.to_owned()),
        is_internal: raft::is_internal(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn invalid_request(names: &BTreeSet<&str>) -> DescribeTopicPartitionsResponse {
    let topics = names.iter().map(|name| failed(name, ErrorCode::InvalidRequest));
    DescribeTopicPartitionsResponse {
        topics: topics.collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

fn cursor(topic: &str, partition_index: i32) -> Cursor {
    Cursor { topic_name: topic.to_owned(), partition_index }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{LeaderEpoch, NodeId, PartitionEpoch, PartitionIndex, TopicId, TopicName};
    use protocol::messages::describe_topic_partitions_request::{
        Cursor as RequestCursor, TopicRequest,
    };
    use raft::{MetadataRecord, PartitionRecord, TopicRecord};

    use super::*;

    fn image(topics: &[(&str, i32)]) -> MetadataImage {
        let mut image = MetadataImage::default();
        for (at, (name, partitions)) in (1u128..).zip(topics) {
            let topic_id = TopicId(uuid::Uuid::from_u128(at));
            let topic = TopicRecord { name: TopicName::from(*name), topic_id };
            image.replay(&MetadataRecord::Topic(topic)).unwrap();
            for partition in 0..*partitions {
                let record = PartitionRecord {
                    topic_id,
                    partition: PartitionIndex(partition),
                    replicas: vec![NodeId(1)],
                    isr: vec![NodeId(1)],
                    eligibility: raft::Eligibility::default(),
                    leader: Some(NodeId(1)),
                    leader_epoch: LeaderEpoch(0),
                    partition_epoch: PartitionEpoch(0),
                    reassignment: None,
                };
                image.replay(&MetadataRecord::Partition(record)).unwrap();
            }
        }
        image
    }

    /// Fetches all pages, each as a list of topics with their partition indexes.
    fn pages(image: &MetadataImage, names: &[&str], limit: i32) -> Vec<Vec<(String, Vec<i32>)>> {
        let mut pages = Vec::new();
        let mut cursor = None;
        loop {
            let request = DescribeTopicPartitionsRequest {
                topics: names
                    .iter()
                    .map(|name| TopicRequest { name: (*name).to_owned() })
                    .collect(),
                response_partition_limit: limit,
                cursor: cursor.take(),
            };
            let response = describe(image, "PLAINTEXT", &request, usize::MAX, |_| true);
            let described = response.topics.into_iter().map(|topic| {
                let indexes = topic.partitions.iter().map(|p| p.partition_index).collect();
                (topic.name.unwrap(), indexes)
            });
            pages.push(described.collect());
            match response.next_cursor {
                Some(next) => {
                    cursor = Some(RequestCursor {
                        topic_name: next.topic_name,
                        partition_index: next.partition_index,
                    });
                }
                None => return pages,
            }
        }
    }

    #[test]
    fn pages_hold_every_partition_once() {
        let image = image(&[("b", 3), ("a", 2), ("c", 1)]);
        let described = pages(&image, &[], 2);
        let of = |name: &str, indexes: &[i32]| (name.to_owned(), indexes.to_vec());
        assert_eq!(
            described,
            [vec![of("a", &[0, 1])], vec![of("b", &[0, 1])], vec![of("b", &[2]), of("c", &[0])]]
        );
    }

    #[test]
    fn unknown_topics_are_reported_when_they_are_named() {
        let image = image(&[("a", 1)]);
        let request = DescribeTopicPartitionsRequest {
            topics: vec![
                TopicRequest { name: "no".to_owned() },
                TopicRequest { name: "not a name".to_owned() },
            ],
            ..DescribeTopicPartitionsRequest::default()
        };
        let response = describe(&image, "PLAINTEXT", &request, usize::MAX, |_| true);
        let codes: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(codes, [3, 17]);
    }
}
