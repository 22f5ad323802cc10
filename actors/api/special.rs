//! Hooks for the few APIs that the generic code for authorization and fault injection cannot
//! handle alone. That code works on the *items* of a request, such as its topics and partitions.
//!
//! The API table in `actors/api.rs` names two kinds of hook:
//!
//! - An `implies` hook expands a request for "all topics" into a list of their names.
//! - An `on_fault` hook runs after a chaos rule has divided a request into a [`Split`]. It either
//!   starts the request itself, or returns `None` to have the split served as usual.

use std::collections::BTreeMap;

use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::items::ItemRefusal;
use protocol::messages::describe_topic_partitions_request::TopicRequest;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{
    DescribeTopicPartitionsRequest, FetchRequest, FetchResponse, MetadataRequest, ProduceRequest,
};
use raft::acl::{Operation, ResourceType};

use super::records::fetch;
use crate::request::context::RequestContext;
use crate::request::started::{ClientReply, StartedRequest};

/// First version of Fetch with sessions.
const SESSIONS_FROM: i16 = 7;

/// The codes that clients expect at the top of a Fetch response, and not in its partitions.
const SESSION_CODES: [ErrorCode; 3] = [
    ErrorCode::FetchSessionIdNotFound,
    ErrorCode::InvalidFetchSessionEpoch,
    ErrorCode::FetchSessionTopicIdError,
];

/// A request, divided into the parts that get injected errors and the part that is served.
pub(crate) struct Split {
    /// The parts that are not served, each with the error that it gets.
    pub(crate) refused: Vec<(Request, ItemRefusal<'static>)>,
    /// The part that is served; `None` if every item gets an error.
    pub(crate) rest: Option<Request>,
}

/// The topics that the client has permission to describe.
fn visible_topics(context: &RequestContext) -> Vec<String> {
    let image = context.broker.host.image();
    let access = context.access();
    let names = image.topics.names().map(ToString::to_string);
    names.filter(|name| access.allows(Operation::Describe, ResourceType::Topic, name)).collect()
}

/// Expands a Metadata request for all topics. Its list is null, or in version 0 empty.
pub(super) fn all_metadata(context: &RequestContext, request: &mut MetadataRequest) {
    request.topics.take_if(|topics| context.version == 0 && topics.is_empty());
    request.topics.get_or_insert_with(|| {
        visible_topics(context)
            .into_iter()
            .map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() })
            .collect()
    });
}

/// Expands a DescribeTopicPartitions request with an empty list, which means all topics.
pub(super) fn all_topics(context: &RequestContext, request: &mut DescribeTopicPartitionsRequest) {
    if request.topics.is_empty() {
        let names = visible_topics(context).into_iter();
        request.topics.extend(names.map(|name| TopicRequest { name }));
    }
}

/// Closes the connection if all partitions of a Produce with acks=0 get errors. Such a producer
/// reads no response, so a real error closes its connection too.
pub(super) fn close_without_acks(
    _: &RequestContext,
    whole: ProduceRequest,
    split: &mut Split,
) -> Option<StartedRequest> {
    (whole.acks == 0 && split.rest.is_none())
        .then(|| StartedRequest::Closing(Box::pin(async { ClientReply::Close })))
}

/// Serves a Metadata request even if every topic gets an error, because the client still needs
/// the list of brokers.
pub(super) fn list_brokers(
    _: &RequestContext,
    whole: MetadataRequest,
    split: &mut Split,
) -> Option<StartedRequest> {
    split.rest.get_or_insert_with(|| MetadataRequest { topics: Some(Vec::new()), ..whole }.into());
    None
}

/// Serves a Fetch undivided, because its session has to see all of its partitions. The handler
/// puts the injected errors into the response. A session's error fails the whole request.
pub(super) fn fetch_whole(
    context: &RequestContext,
    whole: FetchRequest,
    split: &mut Split,
) -> Option<StartedRequest> {
    let mut codes = BTreeMap::new();
    for (part, refusal) in split.refused.drain(..) {
        let code = ErrorCode::from_code(refusal.code);
        if context.version >= SESSIONS_FROM && SESSION_CODES.contains(&code) {
            let response = FetchResponse { error_code: refusal.code, ..FetchResponse::default() };
            return Some(StartedRequest::Done(response.into()));
        }
        if let Request::Fetch(part) = part {
            codes.extend(fetch::named_partitions(context, part).map(|named| (named, code)));
        }
    }
    let context = context.clone();
    Some(StartedRequest::later(async move {
        ClientReply::Response(Response::Fetch(fetch::fetch_except(context, whole, &codes).await))
    }))
}
