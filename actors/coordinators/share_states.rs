//! Calls the share coordinator of a share partition, on this node or another.

use coordinator::record_form::repeats_too_much;
use coordinator::shares::{
    NO_STATE, Operation, ShareKey, ShareMachine, ShareResult, ShareState, ShareStateCommand,
};
use coordinator::state_batches;
use futures_util::future::join_all;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::messages::read_share_group_state_request::EpochStart;
use protocol::offset_origin::OffsetOrigin;
use raft::MetadataImage;
use tokio::time::Instant;

use super::{ShardId, ShardKind, Shards, locate};
use crate::host::leader_client;
use crate::runtime::retries::Retries;

const RETRIES: Retries = Retries::doubling_ms(5, 200);

/// How many operations of one request run at a time.
const CONCURRENT_MAX: usize = 128;

/// Runs an operation, with retries for `share.coordinator.write.timeout.ms`. The first
/// initialization creates the internal topic; until then there is no state.
///
/// # Errors
/// The coordinator's refusal, or COORDINATOR_NOT_AVAILABLE: then it may still take effect.
pub async fn call(shards: &Shards, key: &ShareKey, operation: Operation) -> ShareResult {
    let host = &shards.host;
    let timeout = host.config.groups.share.write_timeout;
    let (end, mut retries) = (Instant::now() + timeout, RETRIES);
    if matches!(operation, Operation::Initialize { .. } | Operation::Copy { .. }) {
        let created = Box::pin(locate::ensure_topic(host, ShardKind::Share, timeout)).await;
        created.or(Err(ErrorCode::CoordinatorNotAvailable))?;
    }
    let lacks_topic = || locate::partition_count(&host.image(), ShardKind::Share).is_none();
    if matches!(operation, Operation::Summarize | Operation::Delete) && lacks_topic() {
        return Ok(ShareState::none());
    }
    loop {
        let result = match coordinator_of(&host.image(), key) {
            None => None,
            Some(node) if node == host.node_id() => {
                Some(call_here(shards, key.clone(), operation.clone()).await)
            }
            Some(node) => {
                let leads = |image: &MetadataImage| coordinator_of(image, key) == Some(node);
                let sent =
                    leader_client::call(host, node, request(key, &operation), timeout, leads);
                sent.await.ok().and_then(result)
            }
        };
        match result {
            None
            | Some(Err(
                ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::RequestTimedOut,
            )) => {}
            // The coordinator's image is behind.
            Some(Err(ErrorCode::UnknownTopicOrPartition))
                if host.image().topics.partition(key.id()).is_some() => {}
            Some(result) => return result,
        }
        if !retries.wait_before(end).await {
            return Err(if lacks_topic() { NO_STATE } else { ErrorCode::CoordinatorNotAvailable });
        }
    }
}

/// Like [`call`] for each operation. The results are in the same order.
pub async fn call_all(
    shards: &Shards,
    operations: Vec<(ShareKey, Operation)>,
) -> Vec<ShareResult> {
    if operations.first().is_some_and(|(key, _)| repeats_too_much(&key.group, operations.len())) {
        return vec![Err(ErrorCode::InvalidGroupId); operations.len()];
    }
    let mut results = Vec::new();
    for some in operations.chunks(CONCURRENT_MAX) {
        results.extend(join_all(some.iter().map(|(key, it)| call(shards, key, it.clone()))).await);
    }
    results
}

/// Runs an operation once, on a coordinator of this node.
pub(crate) async fn call_here(
    shards: &Shards,
    key: ShareKey,
    operation: Operation,
) -> ShareResult {
    let image = shards.host.image();
    let count =
        locate::partition_count(&image, ShardKind::Share).ok_or(ErrorCode::NotCoordinator)?;
    let shard = locate::shard::<ShareMachine>(shards, key.coordinator(count));
    let shard = shard.map_err(|refusal| crate::Error::from(refusal).code())?;
    if operation != Operation::Delete && image.topics.partition(key.id()).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    let timeout = shards.host.config.groups.share.write_timeout;
    shard
        .call(ShareStateCommand::One(key, operation), timeout)
        .await
        .map_err(|error| error.code())?
}

fn coordinator_of(image: &MetadataImage, key: &ShareKey) -> Option<NodeId> {
    let partition = key.coordinator(locate::partition_count(image, ShardKind::Share)?);
    locate::leader(image, ShardId { kind: ShardKind::Share, partition })
}

fn request(key: &ShareKey, operation: &Operation) -> Request {
    macro_rules! request {
        ($message:ident { $($field:ident: $value:expr),* }) => {{
            let mut request = protocol::messages::$message {
                group_id: key.group.to_string(),
                topics: vec![Default::default()],
            };
            let topic = &mut request.topics[0];
            (topic.topic_id, topic.partitions) = (key.topic_id, vec![Default::default()]);
            topic.partitions[0].partition = key.partition;
            $(topic.partitions[0].$field = $value;)*
            request.into()
        }};
    }
    let start = |&(epoch, start_offset): &(i32, i64)| EpochStart { epoch, start_offset };
    match operation {
        Operation::Initialize { state_epoch, start_offset }
        | Operation::Copy { state_epoch, start_offset } => {
            request!(InitializeShareGroupStateRequest {
                state_epoch: *state_epoch,
                start_offset: *start_offset,
                is_copy: matches!(operation, Operation::Copy { .. })
            })
        }
        Operation::Read { leader_epoch, epoch_starts } => request!(ReadShareGroupStateRequest {
            leader_epoch: *leader_epoch,
            epoch_starts: epoch_starts.iter().map(start).collect()
        }),
        Operation::Write(change) => request!(WriteShareGroupStateRequest {
            state_epoch: change.state_epoch,
            leader_epoch: change.leader_epoch,
            start_offset: change.start_offset,
            delivery_complete_count: change.complete_count,
            state_batches: state_batches!(change.batches => write_share_group_state_request)
        }),
        Operation::Summarize => request!(ReadShareGroupStateSummaryRequest { leader_epoch: -1 }),
        Operation::Delete => request!(DeleteShareGroupStateRequest {}),
    }
}

/// The state has only what the response's API reports.
fn result(response: Response) -> Option<ShareResult> {
    let mut state = ShareState::default();
    let code = match response {
        Response::InitializeShareGroupState(it) => {
            it.results.first()?.partitions.first()?.error_code
        }
        Response::WriteShareGroupState(it) => it.results.first()?.partitions.first()?.error_code,
        Response::DeleteShareGroupState(it) => it.results.first()?.partitions.first()?.error_code,
        Response::ReadShareGroupState(it) => {
            let it = it.results.first()?.partitions.first()?;
            (state.state_epoch, state.start_offset) = (it.state_epoch, it.start_offset);
            state.batches = state_batches!(it.state_batches => share_snapshot_value);
            it.error_code
        }
        Response::ReadShareGroupStateSummary(it) => {
            let it = it.results.first()?.partitions.first()?;
            (state.state_epoch, state.start_offset) = (it.state_epoch, it.start_offset);
            (state.leader_epoch, state.complete_count) =
                (it.leader_epoch, it.delivery_complete_count);
            state.origin = OffsetOrigin::decode(&it.origin);
            it.error_code
        }
        _ => return None,
    };
    Some(if code == 0 { Ok(state) } else { Err(ErrorCode::from_code(code)) })
}
