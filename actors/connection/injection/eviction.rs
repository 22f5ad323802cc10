//! Makes an injected "you are out" true: removes the request's member, or fences its producer.

use std::sync::Arc;
use std::time::Duration;

use coordinator::groups::Disruption;
use coordinator::{GroupCommand, GroupResponse};
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::inspect::{Inspect, Value};
use protocol::messages::InitProducerIdRequest;
use raft::acl::{Operation, ResourceType};

use crate::api;
use crate::coordinators::{ShardId, ShardKind, locate};
use crate::host::faults::consequences::Consequence;
use crate::host::peers::Plane;
use crate::request::context::RequestContext;
use crate::runtime::clock::wire_millis;

/// The connection's later requests wait meanwhile.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Causes the consequence for the sender of a request. Returns false if that was not possible:
/// its coordinator is elsewhere or unavailable, or the sender lacks the permission for the
/// request. Without that check, a client could use a rule to evict others.
pub(super) async fn cause(
    context: &RequestContext,
    request: &Request,
    consequence: Consequence,
) -> bool {
    match consequence {
        Consequence::MemberRemoved => {
            let mut members = Vec::new();
            find_members(request, "", &mut members);
            for (group_id, member_id) in members {
                if !context.access().allows(Operation::Read, ResourceType::Group, &group_id)
                    || !remove_member(context, group_id, member_id).await
                {
                    return false;
                }
            }
            true
        }
        Consequence::ProducerFenced => match request.scope().transaction {
            None | Some("") => true,
            Some(id) => {
                context.access().allows(Operation::Write, ResourceType::TransactionalId, id)
                    && tokio::time::timeout(TIMEOUT, fence(context, id)).await.unwrap_or(false)
            }
        },
        Consequence::Executed => unreachable!("executing a request evicts nobody"),
    }
}

/// Adds the group id and the member id of each sender that a request names. A SyncGroup also lists
/// the other members, with their assignments.
fn find_members<'a>(part: &'a dyn Inspect, mut group: &'a str, found: &mut Vec<(String, String)>) {
    match part.inspect() {
        Value::List(length, entry) => {
            for index in 0..length {
                find_members(entry(index), group, found);
            }
        }
        Value::Struct(fields) => {
            for (name, field) in fields {
                match (name, field.inspect()) {
                    ("group_id", Value::Text(id)) => group = id,
                    ("member_id", Value::Text(id)) if !id.is_empty() => {
                        found.push((group.to_owned(), id.to_owned()));
                    }
                    ("groups" | "members", _) => find_members(field, group, found),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

async fn remove_member(context: &RequestContext, group_id: String, member_id: String) -> bool {
    let Ok(shard) = locate::group_shard(&context.broker.shards, &group_id) else { return false };
    let command = GroupCommand::Disrupt(group_id, Disruption::Expire(Some(member_id)));
    matches!(shard.call(command, TIMEOUT).await, Ok(GroupResponse::Disrupted(_)))
}

/// Initializes the id as a second producer would. A write's node need not be its coordinator.
async fn fence(context: &RequestContext, transactional_id: &str) -> bool {
    let host = &context.broker.host;
    let request = Request::from(InitProducerIdRequest {
        transactional_id: Some(transactional_id.to_owned()),
        transaction_timeout_ms: wire_millis(host.config.transactions.max_timeout),
        ..InitProducerIdRequest::default()
    });
    loop {
        let image = host.image();
        let Some(partition) = locate::transaction_partition(&image, transactional_id) else {
            return false;
        };
        let response =
            match locate::leader(&image, ShardId { kind: ShardKind::Transaction, partition }) {
                Some(node) if node == host.node_id() => {
                    let version = *request.api_key().versions().end();
                    let own = RequestContext::of_peer(Arc::clone(&context.broker), node, version);
                    Box::pin(api::respond(own, request.clone())).await
                }
                Some(node) => {
                    host.peers.link(node, Plane::Data).call(request.clone(), TIMEOUT).await.ok()
                }
                None => None,
            };
        match response.as_ref().map(Response::error_code).map(ErrorCode::from_code) {
            Some(ErrorCode::None) => return true,
            Some(code) if !code.is_retriable() => return false,
            Some(_) | None => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
