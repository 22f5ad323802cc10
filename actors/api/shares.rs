//! ShareFetch and ShareAcknowledge, versions 1 and 2 (KIP-932): checks a request and its session.
//! A ShareAcknowledge is served as a ShareFetch that fetches nothing.

mod exchanges;
pub(super) mod states;

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::api::Request;
use protocol::error_code::ErrorCode;
use protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use raft::acl::{Operation, ResourceType};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::special::Split;
use crate::error::Error;
use crate::request::context::RequestContext;
use crate::request::share_sessions::{CLOSE, Member, OPEN, member_of};
use crate::request::started::{Reply, StartedRequest};

/// The length of a UUID as text.
const MEMBER_ID_BYTES_MAX: usize = 36;

/// The codes that clients expect at the top of a response, and not in its partitions.
const SESSION_CODES: [ErrorCode; 4] = [
    ErrorCode::ShareSessionNotFound,
    ErrorCode::InvalidShareSessionEpoch,
    ErrorCode::ShareSessionLimitReached,
    ErrorCode::GroupAuthorizationFailed,
];

/// Injected errors, by topic and partition.
type Injected = BTreeMap<(Uuid, i32), ErrorCode>;

/// Handles a ShareFetch request.
pub(super) async fn fetch(
    context: &RequestContext,
    request: ShareFetchRequest,
) -> ShareFetchResponse {
    serve(context, request, true, Injected::new()).await
}

/// Handles a ShareAcknowledge request.
pub(super) async fn acknowledge(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    acknowledged(serve(context, as_fetch(request), false, Injected::new()).await)
}

/// A request with injected errors is not split, because its session has to see all of it.
pub(super) fn serve_whole(
    context: &RequestContext,
    whole: impl Into<Request>,
    split: &mut Split,
) -> Option<StartedRequest> {
    let unified = |request| match request {
        Request::ShareFetch(it) => Some((it, true)),
        Request::ShareAcknowledge(it) => Some((as_fetch(it), false)),
        _ => None,
    };
    let mut injected = Injected::new();
    for (part, refusal) in split.refused.drain(..) {
        let code = ErrorCode::from_code(refusal.code);
        for FetchTopic { topic_id, partitions } in unified(part)?.0.topics {
            injected.extend(partitions.iter().map(|it| ((topic_id, it.partition_index), code)));
        }
    }
    let (context, (request, is_fetch)) = (context.clone(), unified(whole.into())?);
    Some(StartedRequest::later(async move {
        let response = serve(&context, request, is_fetch, injected).await;
        Reply::Response(if is_fetch { response.into() } else { acknowledged(response).into() })
    }))
}

/// Makes a request name all partitions of its session.
pub(super) fn add_session_partitions(context: &RequestContext, request: &mut ShareFetchRequest) {
    let known = context.broker.share_sessions.fetched(&member_of(request));
    request.topics.extend(known.iter().filter(|_| request.share_session_epoch > OPEN).map(
        |key| {
            let partition =
                FetchPartition { partition_index: key.partition, ..Default::default() };
            FetchTopic { topic_id: key.topic_id, partitions: vec![partition] }
        },
    ));
}

fn max_wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0))
}

async fn serve(
    context: &RequestContext,
    request: ShareFetchRequest,
    is_fetch: bool,
    injected: Injected,
) -> ShareFetchResponse {
    let (member, sessions) = (member_of(&request), &context.broker.share_sessions);
    let admitted = match injected.values().find(|code| SESSION_CODES.contains(code)) {
        Some(code) => Err(Error::from_code(*code)),
        None => admit(context, &member, &request, is_fetch)
            .map_err(|real| injected.values().next().map_or(real, |code| Error::from_code(*code))),
    };
    let ended = match admitted {
        Ok(ended) => ended,
        Err(error) => {
            if error.code() == ErrorCode::ShareSessionLimitReached {
                // Clients retry at once.
                tokio::time::sleep(max_wait(&request)).await;
            }
            let (error_code, error_message) = (error.code().code(), Some(error.to_string()));
            return ShareFetchResponse { error_code, error_message, ..Default::default() };
        }
    };
    let closes = request.share_session_epoch == CLOSE;
    let fetched = match is_fetch && !closes && !request.is_renew_ack {
        true => sessions.fetched(&member),
        false => Vec::new(),
    };
    let response =
        Box::pin(exchanges::run(context, &member, request, fetched, &injected, &ended)).await;
    if closes {
        sessions.close(&member, &ended);
    }
    response
}

/// Checks a request, and opens or continues its session.
fn admit(
    context: &RequestContext,
    member: &Member,
    request: &ShareFetchRequest,
    is_fetch: bool,
) -> Result<CancellationToken, Error> {
    let invalid = |why| Err(Error::with_message(ErrorCode::InvalidRequest, why));
    if context.broker.host.image().share_version() < 1 {
        let why = "Share groups are disabled: upgrade the feature share.version to 1.";
        return Err(Error::with_message(ErrorCode::UnsupportedVersion, why));
    }
    let allowed = context.access().check(Operation::Read, ResourceType::Group, &member.group);
    allowed.map_err(|denial| Error::with_message(denial.code(), denial.to_string()))?;
    if member.group.is_empty() || !(1..=MEMBER_ID_BYTES_MAX).contains(&member.id.len()) {
        return invalid("Give a group id, and a member id of 1 to 36 characters.");
    }
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if is_fetch && request.is_renew_ack && limits != [0; 4] {
        return invalid("A fetch that renews locks must set its wait and its limits to 0.");
    }
    if !(0..=1).contains(&request.share_acquire_mode) {
        return invalid("The acquire mode must be 0 (batch_optimized) or 1 (record_limit).");
    }
    let sessions = &context.broker.share_sessions;
    if request.share_session_epoch == OPEN {
        let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        if !is_fetch {
            return Err(Error::from_code(ErrorCode::InvalidShareSessionEpoch));
        } else if partitions.any(|it| !it.acknowledgement_batches.is_empty()) {
            return invalid("The request that opens a share session cannot acknowledge records.");
        }
        let disconnected = context.disconnected.clone().unwrap_or_default();
        sessions.open(member, context.session.owner(), disconnected).map_err(Error::from_code)?;
    }
    sessions.resume(member, request, is_fetch).map_err(Error::from_code)
}

fn as_fetch(request: ShareAcknowledgeRequest) -> ShareFetchRequest {
    let ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack, .. } =
        request;
    let topics = Vec::from_iter(request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            let batches =
                partition.acknowledgement_batches.into_iter().map(|it| AcknowledgementBatch {
                    first_offset: it.first_offset,
                    last_offset: it.last_offset,
                    acknowledge_types: it.acknowledge_types,
                });
            FetchPartition {
                partition_index: partition.partition_index,
                acknowledgement_batches: batches.collect(),
                ..Default::default()
            }
        });
        FetchTopic { topic_id: topic.topic_id, partitions: partitions.collect() }
    }));
    ShareFetchRequest {
        group_id,
        member_id,
        share_session_epoch,
        is_renew_ack,
        topics,
        ..Default::default()
    }
}

fn acknowledged(response: ShareFetchResponse) -> ShareAcknowledgeResponse {
    let topics = response.responses.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| PartitionData {
            partition_index: it.partition_index,
            error_code: it.acknowledge_error_code,
            error_message: it.acknowledge_error_message,
            current_leader: LeaderIdAndEpoch {
                leader_id: it.current_leader.leader_id,
                leader_epoch: it.current_leader.leader_epoch,
            },
        });
        ShareAcknowledgeTopicResponse {
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    let endpoints = response.node_endpoints.into_iter().map(|it| NodeEndpoint {
        node_id: it.node_id,
        host: it.host,
        port: it.port,
        rack: it.rack,
    });
    ShareAcknowledgeResponse {
        throttle_time_ms: response.throttle_time_ms,
        error_code: response.error_code,
        error_message: response.error_message,
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        responses: topics.collect(),
        node_endpoints: endpoints.collect(),
    }
}
