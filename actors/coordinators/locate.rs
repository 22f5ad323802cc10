//! Finds a key's coordinator: the internal topic's partition, its leader, and this node's shard of
//! it. It creates a missing topic, but calls no coordinator.

use std::sync::Arc;
use std::time::Duration;

use coordinator::{GroupMachine, partition_for};
use mirror::keys::{coordinator_of, coordinator_of_partition};
use mirror::stored::StoredState;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, TopicIdPartition};
use protocol::messages::CreateTopicsRequest;
use protocol::messages::create_topics_request::CreatableTopic;
use raft::{MetadataImage, PartitionImage};

use super::handle::{CoordinatorShardHandle, ShardHandle};
use super::shard_machine::ShardMachine;
use super::{ShardId, ShardKind};
use crate::error::ActorRefusal;
use crate::host::Host;
use crate::host::controller_client::{self, ForwardingInfo};
use crate::runtime::batcher::Batcher;
use crate::supervision::registry::RunningActors;

/// This node's coordinators, and what is needed to reach those of other nodes.
#[derive(Debug, Clone)]
pub struct Shards {
    pub host: Arc<Host>,
    /// The coordinators that run here.
    pub running: RunningActors<ShardId, ShardHandle>,
    /// Reads of mirror states on their way to coordinators.
    pub(super) state_reads: StateBatcher<(), StoredState>,
    /// Writes of mirror states on their way to coordinators.
    pub(super) state_writes: StateBatcher<StoredState, ()>,
}

/// Batches rows `T` by mirror and coordinator.
pub(super) type StateBatcher<T, R> = Batcher<(String, NodeId), T, Result<R, ErrorCode>>;

impl Shards {
    /// The coordinators of the node `host`.
    pub(crate) fn new(host: Arc<Host>, running: RunningActors<ShardId, ShardHandle>) -> Shards {
        Shards { host, running, state_reads: Batcher::default(), state_writes: Batcher::default() }
    }
}

/// The partition of `__consumer_offsets` that coordinates a group; `None` before the topic exists.
pub fn group_partition(image: &MetadataImage, group_id: &str) -> Option<PartitionIndex> {
    let count = partition_count(image, ShardKind::Group)?;
    Some(partition_for(group_id, count))
}

/// The partition of `__transaction_state` that coordinates a transactional id; `None` before the
/// topic exists.
pub(crate) fn transaction_partition(
    image: &MetadataImage,
    transactional_id: &str,
) -> Option<PartitionIndex> {
    let count = partition_count(image, ShardKind::Transaction)?;
    Some(partition_for(transactional_id, count))
}

/// The partition of `__mirror_state` that keeps the state of a mirror partition; `None` before the
/// topic exists.
pub fn mirror_partition(
    image: &MetadataImage,
    mirror: &str,
    id: TopicIdPartition,
) -> Option<PartitionIndex> {
    let count = partition_count(image, ShardKind::MirrorState)?;
    Some(coordinator_of_partition(mirror, id.topic_id, id.partition, count))
}

/// The broker that coordinates a mirror as a whole. Only it sends the source requests that concern
/// no single partition.
pub(crate) fn mirror_coordinator(image: &MetadataImage, mirror: &str) -> Option<NodeId> {
    let count = partition_count(image, ShardKind::MirrorState)?;
    let partition = coordinator_of(mirror, count);
    leader(image, ShardId { kind: ShardKind::MirrorState, partition })
}

/// The partition count of the kind's topic; `None` before it exists.
pub(crate) fn partition_count(image: &MetadataImage, kind: ShardKind) -> Option<i32> {
    image.topics.by_name(kind.topic()).map(|topic| topic.partition_count())
}

/// Which broker coordinates a shard's keys, if its partition has a leader.
pub fn leader(image: &MetadataImage, id: ShardId) -> Option<NodeId> {
    partition(image, id).and_then(|partition| partition.leader)
}

pub(crate) fn partition(image: &MetadataImage, id: ShardId) -> Option<&Arc<PartitionImage>> {
    image.topics.by_name(id.kind.topic())?.partitions.get(&id.partition)
}

/// This node's coordinator of a group.
///
/// # Errors
/// As [`shard`].
pub(crate) fn group_shard(
    shards: &Shards,
    group_id: &str,
) -> Result<CoordinatorShardHandle<GroupMachine>, ActorRefusal> {
    let partition = group_partition(&shards.host.image(), group_id);
    shard(shards, partition.ok_or(ActorRefusal::NotCoordinator)?)
}

/// This node's coordinators of one kind: one for each partition of their topic that it leads.
///
/// # Errors
/// [`ActorRefusal::CoordinatorLoading`] while one of them is starting.
pub(crate) fn all_shards<M: ShardMachine>(
    shards: &Shards,
) -> Result<Vec<CoordinatorShardHandle<M>>, ActorRefusal> {
    let image = shards.host.image();
    let topic = image.topics.by_name(M::KIND.topic());
    let partitions = topic.into_iter().flat_map(|topic| topic.partitions.keys());
    let found = partitions.map(|partition| shard(shards, *partition));
    found.filter(|found| !matches!(found, Err(ActorRefusal::NotCoordinator))).collect()
}

/// This node's coordinator for one partition of an internal topic.
///
/// # Errors
/// [`ActorRefusal::NotCoordinator`] if the partition has another leader, or none;
/// [`ActorRefusal::CoordinatorLoading`] while the shard is starting.
pub(crate) fn shard<M: ShardMachine>(
    shards: &Shards,
    partition: PartitionIndex,
) -> Result<CoordinatorShardHandle<M>, ActorRefusal> {
    let id = ShardId { kind: M::KIND, partition };
    if let Some(shard) = shards.running.get(&id).and_then(ShardHandle::of) {
        return Ok(shard);
    }
    if leader(&shards.host.image(), id) == Some(shards.host.node_id()) {
        Err(ActorRefusal::CoordinatorLoading)
    } else {
        Err(ActorRefusal::NotCoordinator)
    }
}

/// Creates the kind's topic if it is missing, and waits up to `timeout` until all its partitions
/// have leaders.
///
/// # Errors
/// `ActorRefusal::CoordinatorSilent` if that takes longer.
pub async fn ensure_topic(
    host: &Arc<Host>,
    kind: ShardKind,
    timeout: Duration,
) -> Result<(), ActorRefusal> {
    let has_all_leaders = |image: &MetadataImage| {
        image.topics.by_name(kind.topic()).is_some_and(|topic| {
            topic.partitions.values().all(|partition| partition.leader.is_some())
        })
    };
    if partition_count(&host.image(), kind).is_some() {
        return Ok(());
    }
    let make = async {
        create_topic(host, kind).await;
        host.wait_for_image(timeout, has_all_leaders).await
    };
    match tokio::time::timeout(timeout, make).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(ActorRefusal::CoordinatorSilent(timeout)),
    }
}

/// The request for a topic that a broker creates on demand. As in Kafka, sizes set on the broker
/// take precedence over the controller's, whose file may not have them.
pub(crate) fn automatic_topic(config: &config::BrokerConfig, name: &str) -> CreatableTopic {
    let if_set = |setting, value| if config.is_set(setting) { value } else { -1 };
    let groups = &config.groups;
    let transactions = &config.transactions;
    let (num_partitions, replicas) = match name {
        raft::CONSUMER_OFFSETS => (
            if_set("offsets.topic.num.partitions", groups.offsets_topic_num_partitions),
            if_set("offsets.topic.replication.factor", groups.offsets_topic_replication_factor),
        ),
        raft::TRANSACTION_STATE => (
            if_set("transaction.state.log.num.partitions", transactions.topic_num_partitions),
            if_set(
                "transaction.state.log.replication.factor",
                transactions.topic_replication_factor,
            ),
        ),
        raft::SHARE_GROUP_STATE => (
            if_set(
                "share.coordinator.state.topic.num.partitions",
                groups.share.topic_num_partitions,
            ),
            if_set(
                "share.coordinator.state.topic.replication.factor",
                groups.share.topic_replication_factor,
            ),
        ),
        // It must be the same as when the controller creates it along with the first mirror.
        raft::MIRROR_STATE => (-1, -1),
        _ => (
            if_set("num.partitions", config.num_partitions),
            if_set("default.replication.factor", config.default_replication_factor),
        ),
    };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        ..CreatableTopic::default()
    }
}

async fn create_topic(host: &Arc<Host>, kind: ShardKind) {
    let topic = automatic_topic(&host.config, kind.topic());
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let result = controller_client::forward(
        host,
        ForwardingInfo::default(),
        &Request::CreateTopics(request),
    )
    .await;
    let (code, why) = match result {
        Ok(Response::CreateTopics(response)) => match response.topics.into_iter().next() {
            Some(topic) => (ErrorCode::from_code(topic.error_code), topic.error_message),
            None => (ErrorCode::UnknownServerError, None),
        },
        Ok(_) => (ErrorCode::UnknownServerError, None),
        Err(error) => (error.code(), Some(error.to_string())),
    };
    if code != ErrorCode::None && code != ErrorCode::TopicAlreadyExists {
        let why = why.unwrap_or_else(|| code.message().to_owned());
        host.log_limits.internal_topics.admit(host.clock.now(), |suppressed| {
            let topic = kind.topic();
            let setting = match topic {
                raft::TRANSACTION_STATE => "transaction.state.log.replication.factor",
                raft::SHARE_GROUP_STATE => "share.coordinator.state.topic.replication.factor",
                _ => "offsets.topic.replication.factor",
            };
            let advice = (code == ErrorCode::InvalidReplicationFactor)
                .then(|| format!("start more brokers, or lower '{setting}'"));
            tracing::warn!(topic, why, advice, suppressed, "the internal topic was not created");
        });
    }
}
