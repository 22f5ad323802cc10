//! Applies the source's denials before topics start, or refuses a start whose copies would be more
//! open than their source.

use std::sync::Arc;
use std::time::Duration;

use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::messages::StartMirroringRequest;
use tokio::time::timeout;

use super::{OPTIONAL_TIMEOUT, Purpose, SOURCE_TIMEOUT, StartError, handle};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::sync::denials::{self, StartedTopics};
use crate::request::context::RequestContext;

/// Only topics that are already in the mirror can start while the source is down. They then get
/// the denials that the mirror has last seen.
pub(super) async fn protect(
    context: &RequestContext,
    request: &StartMirroringRequest,
    purpose: Purpose,
) -> Result<(), StartError> {
    let host = &context.broker.host;
    let image = host.image();
    let mirror = &request.mirror_name;
    let local = request.topics.iter().map(|topic| image.topics.by_name(&topic.topic_name));
    let local: Vec<_> =
        local.filter(|topic| !topic.is_some_and(|topic| topic.is_active_in(mirror))).collect();
    if local.is_empty() || !image.mirror_exists(mirror) || !denials::concerns(host, mirror) {
        return Ok(());
    }

    let are_members = local.iter().all(|topic| {
        let member = topic.and_then(|topic| topic.mirror.as_ref());
        member.is_some_and(|member| member.mirror.as_str() == mirror)
    });
    let topics = if local.iter().all(Option::is_none) {
        StartedTopics::AllNew
    } else {
        StartedTopics::SomeExisting
    };
    let limit = if are_members { OPTIONAL_TIMEOUT } else { SOURCE_TIMEOUT };
    let query = Box::pin(query_source(context, mirror, topics, purpose, limit));
    let outcome = timeout(limit, query).await;

    match outcome.unwrap_or_else(|_| Err(Problem::SourceTimedOut.into())) {
        Err(error) if denials::is_refusal(&error) => {
            Err(StartError::new(ErrorCode::PolicyViolation, error.to_string()))
        }
        Err(error) if !are_members => {
            let message = format!("the source's ACLs could not be checked, so try again: {error}");
            Err(StartError::new(ErrorCode::BrokerNotAvailable, message))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn query_source(
    context: &RequestContext,
    mirror: &str,
    topics: StartedTopics,
    purpose: Purpose,
    limit: Duration,
) -> Result<(), Error> {
    let handle = handle(context, mirror).await.map_err(|_| Problem::Restarting)?;
    let client = handle.source_client(limit).await.ok_or(Problem::Restarting)?;
    let host = Arc::clone(&context.broker.host);
    let context = MirrorContext { host, shared: Arc::clone(handle.shared()), client };

    match purpose {
        Purpose::Start => denials::prepare_start(&context, topics).await,
        Purpose::Preview => denials::check_start(&context, topics).await.map(drop),
    }
}
