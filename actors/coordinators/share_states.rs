//! Calls the share coordinator of a share partition, on this node or another.

use coordinator::record_form::repeats_too_much;
use coordinator::shares::{
    NO_STATE, ShareKey, ShareMachine, ShareOperation, ShareResult, ShareState, ShareStateCommand,
};
use coordinator::state_batches;
use futures_util::future::join_all;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::offset_origin::OffsetOrigin;
use raft::MetadataImage;
use tokio::time::Instant;

use super::current_image::mirror_of;
use super::{ShardId, ShardKind, Shards, locate};
use crate::host::{Host, leader_client};
use crate::runtime::retries::Retries;

const RETRIES: Retries = Retries::doubling_ms(5, 200);

/// How many operations of one request run at a time.
const CONCURRENT_MAX: usize = 128;

/// Runs an operation, with retries for `share.coordinator.write.timeout.ms`. The first
/// initialization creates the internal topic; until then there is no state.
///
/// # Errors
/// The coordinator's refusal, or COORDINATOR_NOT_AVAILABLE after the timeout. In the latter case
/// the operation may still take effect.
pub async fn call(shards: &Shards, key: &ShareKey, operation: ShareOperation) -> ShareResult {
    let host = &shards.host;
    let timeout = host.config.groups.share.write_timeout;
    let deadline = Instant::now() + timeout;
    let mut retries = RETRIES;
    if matches!(operation, ShareOperation::Initialize { .. } | ShareOperation::Copy { .. }) {
        let created = Box::pin(locate::ensure_topic(host, ShardKind::Share, timeout)).await;
        created.or(Err(ErrorCode::CoordinatorNotAvailable))?;
    }
    let lacks_topic = || locate::partition_count(&host.image(), ShardKind::Share).is_none();
    if matches!(operation, ShareOperation::Summarize | ShareOperation::Delete) && lacks_topic() {
        return Ok(ShareState::none());
    }
    loop {
        // The result is `None` if there is no coordinator, or if it has sent no usable response.
        let result = match coordinator_of(&host.image(), key) {
            None => None,
            Some(node) if node == host.node_id() => {
                Some(call_here(shards, key.clone(), operation.clone()).await)
            }
            Some(node) => {
                let is_still_coordinator =
                    |image: &MetadataImage| coordinator_of(image, key) == Some(node);
                let request = to_request(key, &operation, claimed_move(host, key).unwrap_or(-1));
                let response =
                    leader_client::call(host, node, request, timeout, is_still_coordinator);
                response.await.ok().and_then(from_response)
            }
        };
        if let Some(result) = result
            && !result.as_ref().is_err_and(|code| is_retriable(shards, key, *code))
        {
            return result;
        }
        if !retries.wait_before(deadline).await {
            return Err(if lacks_topic() { NO_STATE } else { ErrorCode::CoordinatorNotAvailable });
        }
    }
}

fn is_retriable(shards: &Shards, key: &ShareKey, code: ErrorCode) -> bool {
    if code == ErrorCode::UnknownTopicOrPartition {
        // If this node knows the partition, the coordinator's metadata is behind.
        return shards.host.image().logs().partition(key.id()).is_some();
    }
    matches!(
        code,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::RequestTimedOut
    )
}

/// Runs each operation with [`call`], and returns the results in the order of the operations.
pub async fn call_all(
    shards: &Shards,
    operations: Vec<(ShareKey, ShareOperation)>,
) -> Vec<ShareResult> {
    if operations.first().is_some_and(|(key, _)| repeats_too_much(&key.group, operations.len())) {
        return vec![Err(ErrorCode::InvalidGroupId); operations.len()];
    }
    let mut results = Vec::new();
    for chunk in operations.chunks(CONCURRENT_MAX) {
        let calls = chunk.iter().map(|(key, operation)| call(shards, key, operation.clone()));
        results.extend(join_all(calls).await);
    }
    results
}

/// Runs an operation once, on a coordinator of this node.
pub(crate) async fn call_here(
    shards: &Shards,
    key: ShareKey,
    operation: ShareOperation,
) -> ShareResult {
    let image = shards.host.image();
    let count =
        locate::partition_count(&image, ShardKind::Share).ok_or(ErrorCode::NotCoordinator)?;
    let shard = locate::shard::<ShareMachine>(shards, key.coordinator(count));
    let shard = shard.map_err(|refusal| crate::Error::from(refusal).code())?;
    if operation != ShareOperation::Delete && image.logs().partition(key.id()).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    let timeout = shards.host.config.groups.share.write_timeout;
    let command = ShareStateCommand::One(key, operation);
    shard.call(command, timeout).await.map_err(|error| error.code())?
}

fn coordinator_of(image: &MetadataImage, key: &ShareKey) -> Option<NodeId> {
    let partition = key.coordinator(locate::partition_count(image, ShardKind::Share)?);
    locate::leader(image, ShardId { kind: ShardKind::Share, partition })
}

/// The node that serves a share group asks a mirror's source about it, but the share coordinator
/// stores the claim. So the answer goes with each change of the state.
fn claimed_move(host: &Host, key: &ShareKey) -> Option<i32> {
    let image = host.image();
    let mirror = mirror_of(&image, key.id().topic_id)?;
    host.copied_groups.own_claim(&image, &key.group, mirror, host.clock.now())
}

/// Lets this node's coordinators store the claim that has come with a change, if there is one.
pub(crate) fn accept_claim(shards: &Shards, key: &ShareKey, claimed_move: i32) {
    let host = &shards.host;
    let image = host.image();
    if claimed_move >= 0
        && let Some(mirror) = mirror_of(&image, key.id().topic_id)
    {
        host.copied_groups.record_relayed_claim(
            &key.group,
            mirror,
            claimed_move,
            host.clock.now(),
        );
    }
}

/// The request that runs an operation on another node.
fn to_request(key: &ShareKey, operation: &ShareOperation, claimed_move: i32) -> Request {
    // Builds a request with one topic and one partition, and sets these fields of the partition.
    macro_rules! request {
        ($message:ident { $($field:ident: $value:expr),* }) => {{
            let mut request = protocol::messages::$message {
                group_id: key.group.to_string(),
                topics: vec![Default::default()],
            };
            let topic = &mut request.topics[0];
            topic.topic_id = key.topic_id;
            topic.partitions.push(Default::default());
            topic.partitions[0].partition = key.partition;
            $(topic.partitions[0].$field = $value;)*
            request.into()
        }};
    }
    match operation {
        ShareOperation::Initialize { state_epoch, start_offset } => {
            request!(InitializeShareGroupStateRequest {
                state_epoch: *state_epoch,
                start_offset: *start_offset,
                claimed_move: claimed_move
            })
        }
        ShareOperation::Copy { state_epoch, start_offset, is_raised, truncation } => {
            request!(InitializeShareGroupStateRequest {
                state_epoch: *state_epoch,
                start_offset: *start_offset,
                is_copy: true,
                is_raised: *is_raised,
                truncation: *truncation
            })
        }
        ShareOperation::Read { leader_epoch, epoch_starts } => {
            request!(ReadShareGroupStateRequest {
                leader_epoch: *leader_epoch,
                epoch_starts: epoch_starts.clone()
            })
        }
        ShareOperation::Write(change) => request!(WriteShareGroupStateRequest {
            state_epoch: change.state_epoch,
            leader_epoch: change.leader_epoch,
            start_offset: change.start_offset,
            delivery_complete_count: change.complete_count,
            claimed_move: claimed_move,
            state_batches: state_batches!(change.batches => write_share_group_state_request)
        }),
        ShareOperation::Summarize => {
            request!(ReadShareGroupStateSummaryRequest { leader_epoch: -1 })
        }
        ShareOperation::Delete => request!(DeleteShareGroupStateRequest {}),
    }
}

/// Reads the result for the only partition in a response; `None` if there is none. The fields of
/// the state that the API does not report keep their defaults.
fn from_response(response: Response) -> Option<ShareResult> {
    let mut state = ShareState::default();
    let code = match response {
        Response::InitializeShareGroupState(response) => {
            response.results.first()?.partitions.first()?.error_code
        }
        Response::WriteShareGroupState(response) => {
            response.results.first()?.partitions.first()?.error_code
        }
        Response::DeleteShareGroupState(response) => {
            response.results.first()?.partitions.first()?.error_code
        }
        Response::ReadShareGroupState(response) => {
            let partition = response.results.first()?.partitions.first()?;
            state.state_epoch = partition.state_epoch;
            state.start_offset = partition.start_offset;
            state.batches = state_batches!(partition.state_batches => share_snapshot_value);
            partition.error_code
        }
        Response::ReadShareGroupStateSummary(response) => {
            let partition = response.results.first()?.partitions.first()?;
            state.state_epoch = partition.state_epoch;
            state.start_offset = partition.start_offset;
            state.leader_epoch = partition.leader_epoch;
            state.complete_count = partition.delivery_complete_count;
            state.origin = OffsetOrigin::decode(&partition.origin);
            partition.error_code
        }
        _ => return None,
    };
    Some(if code == 0 { Ok(state) } else { Err(ErrorCode::from_code(code)) })
}
