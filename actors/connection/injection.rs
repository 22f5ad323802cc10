//! Applies injected faults to connections, to the requests of clients, and to markers.
//!
//! Rules are tried oldest first. An error takes the matching items out of a request and leaves the
//! rest to later rules, then to the handler. Any other effect hits all that is left.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use chaos::Rule;
use net::route::RouteSlot;
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response};
use protocol::ids::TopicId;
use protocol::items::{Item, ItemRefusal};
use raft::MetadataImage;
use tokio::time::{Instant, sleep};

use super::Error;
use super::observation::Observation;
use crate::api;
use crate::api::special::Split;
use crate::host::faults::Party;
use crate::host::faults::rules::Action;
use crate::host::peers::node_of_client_id;
use crate::request::context::RequestContext;
use crate::request::started::{Reply, StartedRequest};

const MESSAGE: &str = "A chaos rule injected this error.";

/// The APIs that rules can hit.
pub fn client_apis() -> impl Iterator<Item = ApiKey> {
    let all = ApiKey::ALL.iter().copied();
    all.filter(|api| !api::callers(*api).are_nodes())
}

/// Identifies the caller from a connection's first frame, and sets the route. The listener alone
/// is not enough, because nodes and clients may share one.
///
/// # Errors
/// The frame has no header, or the route is cut with a reset.
pub(super) async fn identify(
    context: &mut RequestContext,
    first_frame: Bytes,
    slot: &Arc<RouteSlot>,
) -> Result<(), Error> {
    let mut reader = Reader::new(first_frame).with_entries_max(super::cost::entries_max(context));
    let header = RequestHeader::decode(&mut reader).map_err(Error::Header)?;
    if context.is_broker() {
        context.claimed_node = header.client_id.as_deref().and_then(node_of_client_id);
    }
    let (faults, node) = (context.broker.host.peers.injected(), context.broker.host.node_id());
    let route = match context.claimed_node {
        Some(peer) => faults.socket_route(node, peer),
        None => faults.route(Party::Node(node), Party::Clients),
    };
    slot.set(route.clone());
    // This frame was read before the route was known.
    route.inbound.arrival(Instant::now()).await.map_err(|error| net::Error::Io(error).into())
}

/// Like [`api::begin`], with the effects of the rules that hit the request. A delay is spent
/// here, so that the connection's later requests cannot overtake this one.
pub(super) async fn begin(context: RequestContext, request: Request) -> StartedRequest {
    let is_of_node = context.peer.or(context.claimed_node).is_some();
    let observation = if is_of_node { None } else { Observation::begin(&context, &request) };
    let started = begin_with_rules(context, request, is_of_node).await;
    if let Some(observation) = observation { observation.wrap(started) } else { started }
}

async fn begin_with_rules(
    context: RequestContext,
    request: Request,
    is_of_node: bool,
) -> StartedRequest {
    // Coordinators send nearly all markers, so a rule for those would otherwise never hit.
    let is_exposed = !is_of_node || request.api_key() == ApiKey::WriteTxnMarkers;
    if !is_exposed || !context.broker.host.peers.injected().rules.are_armed() {
        return api::begin(context, request).await;
    }
    let started = Box::pin(apply_rules(context, request));
    if is_of_node {
        // A delay must not hold up the other requests of a link.
        return StartedRequest::later(async move { started.await.finish().await });
    }
    started.await
}

async fn apply_rules(context: RequestContext, request: Request) -> StartedRequest {
    let host = Arc::clone(&context.broker.host);
    let (rules, image) = (&host.peers.injected().rules, host.image());
    let client_id = context.client_id.as_deref().unwrap_or_default();
    let candidates = rules.candidates(request.api_key(), host.node_id(), client_id);
    if candidates.is_empty() {
        return api::begin(context, request).await;
    }
    let (version, rest) = (context.version, Some(api::spelled_out(&context, request.clone())));
    let mut split = Split { refused: Vec::new(), rest };
    for rule in candidates {
        let Some(rest) = &split.rest else { break };
        let spec = &rule.spec;
        let matches = |item: Item<'_>| is_hit(item, spec, &image);
        let part = rest.select(version, &matches);
        let by_item = spec.topic.is_some() || spec.partition.is_some();
        // A response without items may have no place for an error.
        let needs_part =
            by_item || spec.group.is_some() || matches!(rule.action, Action::Error(_));
        if (needs_part && part.is_none()) || !rules.try_hit(&rule, &host.entropy) {
            continue;
        }
        match rule.action {
            Action::Error(code) => {
                split.rest = rest.select(version, &|item| !matches(item));
                let refusal = ItemRefusal { code, message: MESSAGE, version, by_item };
                split.refused.extend(part.map(|part| (part, refusal)));
            }
            Action::Delay(delay) => {
                rule.removed.run_until_cancelled(sleep(delay)).await;
                break;
            }
            Action::Close => return StartedRequest::Closing(Box::pin(async { Reply::Close })),
            Action::LoseResponse => {
                let started = begin_split(context, request, split).await;
                return StartedRequest::Closing(Box::pin(started.finish()));
            }
        }
    }
    begin_split(context, request, split).await
}

fn is_hit(item: Item<'_>, rule: &Rule, image: &MetadataImage) -> bool {
    let by_id = image.topics.name_of(TopicId(item.topic_id)).map(|name| name.as_str());
    rule.topic.as_deref().is_none_or(|topic| by_id.or(item.topic) == Some(topic))
        && rule.partition.is_none_or(|partition| item.partition == Some(partition))
        && rule.group.as_deref().is_none_or(|group| item.group == Some(group))
}

async fn begin_split(context: RequestContext, whole: Request, mut split: Split) -> StartedRequest {
    if split.refused.is_empty() {
        return api::begin(context, whole).await;
    }
    if let Some(started) = api::on_fault(&context, whole, &mut split) {
        return started;
    }
    let version = context.version;
    let refusals: Vec<Response> =
        split.refused.into_iter().map(|(part, refusal)| part.refused(refusal)).collect();
    let Some(rest) = split.rest else {
        return StartedRequest::Done(
            refusals.into_iter().reduce(Response::merge).expect("one is refused"),
        );
    };
    let served = api::begin(context, rest).await;
    StartedRequest::later(async move {
        match served.finish().await {
            Reply::Response(served) => {
                let served = as_received(&served, version).unwrap_or(served);
                Reply::Response(refusals.into_iter().fold(served, Response::merge))
            }
            Reply::Nothing | Reply::Close => Reply::Close,
        }
    })
}

/// A response without the fields that its version lacks.
fn as_received(response: &Response, version: i16) -> Result<Response, protocol::Error> {
    let mut bytes = BytesMut::new();
    response.encode(version, &mut bytes)?;
    Response::decode(response.api_key(), version, &mut Reader::new(bytes))
}

#[cfg(test)]
mod tests;
