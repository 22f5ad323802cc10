//! DescribeProducers (version 0, KIP-664): the producers that this node's replicas know, with
//! their open transactions. Followers serve it too.

use std::collections::{BTreeMap, BTreeSet};

use mirror::names::name_fault;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, PartitionIndex, TopicIdPartition};
use protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

use crate::api::records::serving_replica::{AllowedReplicas, serving_replica};
use crate::request::broker::Broker;

/// Handles a DescribeProducers request. A partition that it repeats is described once.
pub fn describe_producers(
    broker: &Broker,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut requested: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics {
        requested.entry(topic.name).or_default().extend(topic.partition_indexes);
    }
    let topics = requested.into_iter().map(|(name, partitions)| {
        let checked = if name_fault(&name).is_some() {
            Err(ErrorCode::InvalidTopicException)
        } else {
            Ok(())
        };
        let partitions = partitions.into_iter().map(|partition_index| {
            let mut response = PartitionResponse { partition_index, ..Default::default() };
            match checked.and_then(|()| producers(broker, &name, PartitionIndex(partition_index)))
            {
                Ok(producers) => response.active_producers = producers,
                Err(code) => response.error_code = code.code(),
            }
            response
        });
        let partitions = partitions.collect();
        TopicResponse { name, partitions }
    });
    DescribeProducersResponse { topics: topics.collect(), ..Default::default() }
}

fn producers(
    broker: &Broker,
    topic: &str,
    partition: PartitionIndex,
) -> Result<Vec<ProducerState>, ErrorCode> {
    let image = broker.host.image();
    let topic_id = image.topics.id_of(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let id = TopicIdPartition { topic_id, partition };
    let running = broker.partitions.get(&id);
    let replica = serving_replica(running, &image, id, LeaderEpoch::NONE, AllowedReplicas::Any)?;
    let producers = replica.view.producers().into_iter().map(|(id, entry)| ProducerState {
        producer_id: id.0,
        producer_epoch: entry.epoch.0.into(),
        last_sequence: entry.last_sequence().0,
        last_timestamp: entry.last_timestamp.0,
        coordinator_epoch: entry.coordinator_epoch,
        current_txn_start_offset: entry.transaction_start.map_or(-1, |start| start.0),
    });
    Ok(producers.collect())
}
