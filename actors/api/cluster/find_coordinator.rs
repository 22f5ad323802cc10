//! FindCoordinator, versions 0 to 7: key types 0 (group), 1 (transaction), 2 (share partition,
//! from version 6) and 3 (mirror, from 7). `coordinators::locate` maps keys to coordinators.
//!
//! The first lookup creates the internal topic. Unknown key types get INVALID_REQUEST with a
//! message, which no client retries. They would retry COORDINATOR_NOT_AVAILABLE forever.

use std::time::Duration;

use mirror::keys::{coordinator_of, parse_partition_key};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, PartitionIndex, TopicIdPartition};
use protocol::items::{GROUP_KEY_TYPE, TRANSACTION_KEY_TYPE};
use protocol::messages::find_coordinator_response::Coordinator;
use protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use raft::{MetadataImage, MirrorName};

use super::await_topics::{SERVED_WAIT, wait_until_served};
use crate::coordinators::{ShardId, ShardKind, locate};
use crate::error::Error;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;

/// First version with several keys.
const MANY_KEYS_VERSION: i16 = 4;

/// First version with share partitions.
const SHARE_VERSION: i16 = 6;

/// First version with mirrors.
const MIRROR_VERSION: i16 = 7;

/// Timeout for creating a missing internal topic.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(1);

const SHARE_KEY_TYPE: i8 = 2;
const MIRROR_KEY_TYPE: i8 = 3;

fn invalid(message: impl Into<String>) -> Error {
    Error::with_message(ErrorCode::InvalidRequest, message)
}

/// Handles a FindCoordinator request.
pub async fn find_coordinator(
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let many = context.version >= MANY_KEYS_VERSION;
    let keys = if many { request.coordinator_keys } else { vec![request.key] };
    if keys.is_empty() {
        // No permission has been checked, so no internal topic may be created.
        return FindCoordinatorResponse::default();
    }
    let kind = kind_of(request.key_type, context.version);
    let available = match &kind {
        Ok(kind) => locate::ensure_topic(&context.broker.host, *kind, TOPIC_TIMEOUT).await,
        Err(_) => Ok(()),
    };
    if let (Ok(kind), Ok(())) = (&kind, &available)
        && let Some(awaited) = context.broker.coordinators_awaited.get(kind)
    {
        awaited.get_or_init(|| await_new_coordinators(&context.broker, *kind)).await;
    }
    let image = context.broker.host.image();
    let mut coordinators: Vec<Coordinator> = keys
        .iter()
        .map(|key| {
            let found = match (&kind, &available) {
                (Err(error), _) => Err(error.clone()),
                (Ok(_), Err(refusal)) => Err(refusal.clone().into()),
                (Ok(kind), Ok(())) => find(context, &image, *kind, key),
            };
            found.unwrap_or_else(|error| refused(key, &error))
        })
        .collect();
    if many {
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }
    let coordinator = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: coordinator.error_code,
        error_message: coordinator.error_message,
        node_id: coordinator.node_id,
        host: coordinator.host,
        port: coordinator.port,
        ..FindCoordinatorResponse::default()
    }
}

/// Waits until the coordinators of a new internal topic have loaded, so that the first request
/// to one succeeds. Every node does so once: another may have created the topic just now.
async fn await_new_coordinators(broker: &Broker, kind: ShardKind) {
    let name = kind.topic();
    let is_new = broker.host.image().topics.by_name(name).is_some_and(|topic| {
        topic.partitions.values().all(|partition| partition.leader_epoch == LeaderEpoch(0))
    });
    if is_new {
        wait_until_served(&broker.host, &[name], SERVED_WAIT).await;
    }
}

fn kind_of(key_type: i8, version: i16) -> Result<ShardKind, Error> {
    match key_type {
        GROUP_KEY_TYPE => Ok(ShardKind::Group),
        MIRROR_KEY_TYPE if version >= MIRROR_VERSION => Ok(ShardKind::MirrorState),
        MIRROR_KEY_TYPE => Err(invalid(format!(
            "mirror coordinators need version {MIRROR_VERSION} or later, not {version}"
        ))),
        TRANSACTION_KEY_TYPE => Ok(ShardKind::Transaction),
        SHARE_KEY_TYPE if version >= SHARE_VERSION => Ok(ShardKind::Share),
        SHARE_KEY_TYPE => Err(invalid("share coordinators need version 6 or later")),
        other => Err(invalid(format!("coordinator type {other} is unknown"))),
    }
}

fn find(
    context: &RequestContext,
    image: &MetadataImage,
    kind: ShardKind,
    key: &str,
) -> Result<Coordinator, Error> {
    let unavailable = || Error::from_code(ErrorCode::CoordinatorNotAvailable);
    let partition = match kind {
        ShardKind::Group => locate::group_partition(image, key),
        ShardKind::Transaction => locate::transaction_partition(image, key),
        ShardKind::MirrorState => mirror_partition(image, key)?,
        ShardKind::Share => {
            parse_partition_key(key).ok_or_else(|| invalid("write group:topicId:partition"))?;
            locate::partition_count(image, kind)
                .map(|count| coordinator::partition_for(key, count))
        }
    };
    let partition = partition.ok_or_else(unavailable)?;
    let node = locate::leader(image, ShardId { kind, partition }).ok_or_else(unavailable)?;
    let broker = image.cluster.broker(node).filter(|broker| !broker.fenced);
    let listener = broker.and_then(|broker| broker.listener(&context.listener_name));
    let listener = listener.ok_or_else(unavailable)?;
    Ok(Coordinator {
        key: key.to_owned(),
        node_id: node.0,
        host: listener.host.clone(),
        port: i32::from(listener.port),
        error_message: Some(String::new()),
        ..Coordinator::default()
    })
}

/// A mirror key is a mirror's name, for the owner of its periodic sync, or names one partition.
fn mirror_partition(image: &MetadataImage, key: &str) -> Result<Option<PartitionIndex>, Error> {
    if let Some((mirror, topic_id, partition)) = parse_partition_key(key) {
        MirrorName::validate(mirror).map_err(invalid)?;
        let id = TopicIdPartition { topic_id, partition };
        return Ok(locate::mirror_partition(image, mirror, id));
    }
    MirrorName::validate(key)
        .map_err(|why| invalid(format!("neither a mirror nor mirror:topicId:partition: {why}")))?;
    let count = locate::partition_count(image, ShardKind::MirrorState);
    Ok(count.map(|count| coordinator_of(key, count)))
}

fn refused(key: &str, error: &Error) -> Coordinator {
    Coordinator {
        key: key.to_owned(),
        node_id: -1,
        port: -1,
        error_code: error.code().code(),
        error_message: Some(error.to_string()),
        ..Coordinator::default()
    }
}
