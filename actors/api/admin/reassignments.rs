//! The requests of `kafka-reassign-partitions`. The controller moves partitions between brokers;
//! within a broker nothing moves, because it has one log directory.

use std::path::Path;

use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use raft::{MetadataImage, PartitionImage};

use super::{forward, wait_until_seen};
use crate::request::context::RequestContext;

/// Handles an AlterPartitionReassignments request.
pub async fn alter(
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let response: AlterPartitionReassignmentsResponse = forward(context, request.clone()).await;
    // The results are in the order of the request.
    let is_applied = |image: &MetadataImage| {
        request.topics.iter().zip(&response.responses).all(|(requested, results)| {
            let Some(topic) = image.topics.by_name(&requested.name) else { return true };
            let pairs = requested.partitions.iter().zip(&results.partitions);
            pairs.filter(|(_, result)| result.error_code == 0).all(|(requested, _)| {
                let partition = topic.partitions.get(&PartitionIndex(requested.partition_index));
                partition.is_some_and(|partition| shows(partition, requested.replicas.as_deref()))
            })
        })
    };
    wait_until_seen(&context.broker.host, is_applied).await;
    response
}

/// Whether a partition has this target, or no reassignment after a cancellation.
fn shows(partition: &PartitionImage, target: Option<&[i32]>) -> bool {
    match target {
        Some(target) => partition.target_replicas().iter().map(|id| &id.0).eq(target),
        None => partition.reassignment.is_none(),
    }
}

/// Handles an AlterReplicaLogDirs request, which the tool sends for a plan that names directories,
/// as the plan for a rollback does. It retries while a new replica has not started yet.
pub fn alter_log_dirs(
    context: &RequestContext,
    request: &AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let broker = &context.broker;
    let image = context.broker.host.image();
    let own = broker.host.log_dir().ok().and_then(|dir| std::path::absolute(dir.path()).ok());
    let code_of = |is_own: bool, topic: &str, partition| {
        let id =
            image.topics.id_of(topic).map(|topic_id| TopicIdPartition { topic_id, partition });
        match (&own, id.filter(|id| image.topics.partition(*id).is_some())) {
            (None, _) => ErrorCode::KafkaStorageError,
            (Some(_), _) if !is_own => ErrorCode::LogDirNotFound,
            (_, None) => ErrorCode::UnknownTopicOrPartition,
            (_, Some(id)) if broker.partitions.get(&id).is_none() => {
                ErrorCode::ReplicaNotAvailable
            }
            (_, Some(_)) => ErrorCode::None,
        }
    };
    let mut response = AlterReplicaLogDirsResponse::default();
    for dir in &request.dirs {
        let is_own = own.as_deref() == Some(Path::new(&dir.path));
        for topic in &dir.topics {
            response.results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: topic
                    .partitions
                    .iter()
                    .map(|index: &i32| AlterReplicaLogDirPartitionResult {
                        partition_index: *index,
                        error_code: code_of(is_own, &topic.name, PartitionIndex(*index)).code(),
                    })
                    .collect(),
            });
        }
    }
    response
}
