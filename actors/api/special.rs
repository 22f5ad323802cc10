//! What the few APIs whose schemas do not say everything about their items need besides. Their
//! rows name these functions under `implies` and `on_fault`.

use std::collections::BTreeMap;

use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::items::Refusal;
use protocol::messages::describe_topic_partitions_request::TopicRequest;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{
    DescribeTopicPartitionsRequest, FetchRequest, FetchResponse, MetadataRequest, ProduceRequest,
};
use raft::acl::{Operation, ResourceType};

use super::records::fetch;
use crate::request::context::RequestContext;
use crate::request::started::{Reply, StartedRequest};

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
    pub(crate) refused: Vec<(Request, Refusal<'static>)>,
    pub(crate) rest: Option<Request>,
}

fn visible_topics(context: &RequestContext) -> Vec<String> {
    let (image, access) = (context.broker.host.image(), context.access());
    let names = image.topics.names().map(ToString::to_string);
    names.filter(|name| access.allows(Operation::Describe, ResourceType::Topic, name)).collect()
}

/// A null list means all topics; in version 0, an empty one does.
pub(super) fn all_metadata(context: &RequestContext, request: &mut MetadataRequest) {
    request.topics.take_if(|topics| context.version == 0 && topics.is_empty());
    let named = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
    request.topics.get_or_insert_with(|| visible_topics(context).into_iter().map(named).collect());
}

/// An empty list means all topics.
pub(super) fn all_topics(context: &RequestContext, request: &mut DescribeTopicPartitionsRequest) {
    if request.topics.is_empty() {
        let names = visible_topics(context).into_iter();
        request.topics.extend(names.map(|name| TopicRequest { name }));
    }
}

/// As with a real error, a producer that expects no response loses its connection.
pub(super) fn close_without_acks(
    _: &RequestContext,
    whole: ProduceRequest,
    split: &mut Split,
) -> Option<StartedRequest> {
    (whole.acks == 0 && split.rest.is_none())
        .then(|| StartedRequest::Closing(Box::pin(async { Reply::Close })))
}

/// Clients need the brokers even if every topic has an error.
pub(super) fn list_brokers(
    _: &RequestContext,
    whole: MetadataRequest,
    split: &mut Split,
) -> Option<StartedRequest> {
    split.rest.get_or_insert_with(|| MetadataRequest { topics: Some(Vec::new()), ..whole }.into());
    None
}

/// A fetch is not split, because its session has to see all of it.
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
        Reply::Response(Response::Fetch(fetch::fetch_except(context, whole, &codes).await))
    }))
}
