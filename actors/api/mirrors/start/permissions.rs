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
use crate::mirrors::sync::denials;
use crate::request::context::RequestContext;

/// Topics that exist here can start while the source is down. They then get the denials that the
/// mirror has last seen.
pub(super) async fn protect(
    context: &RequestContext,
    request: &StartMirroringRequest,
    purpose: Purpose,
) -> Result<(), StartError> {
    let host = &context.broker.host;
    let image = host.image();
    let mirror = &request.mirror_name;
    let local: Vec<_> =
        request.topics.iter().map(|topic| image.topics.by_name(&topic.topic_name)).collect();
    let is_repetition =
        local.iter().all(|topic| topic.is_some_and(|topic| topic.is_active_in(mirror)));
    if is_repetition || !image.mirror_exists(mirror) || !denials::concerns(host, mirror) {
        return Ok(());
    }

    let has_new = local.iter().any(Option::is_none);
    let limit = if has_new { SOURCE_TIMEOUT } else { OPTIONAL_TIMEOUT };
    let outcome = timeout(limit, Box::pin(query_source(context, mirror, purpose, limit))).await;
    let Err(error) = outcome.unwrap_or_else(|_| Err(Problem::SourceTimedOut.into())) else {
        return Ok(());
    };

    let problem = error.problem();
    if matches!(problem, Problem::StartNeedsAuthorizer | Problem::StartNeedsDenials { .. }) {
        Err(StartError::new(ErrorCode::PolicyViolation, problem.to_string()))
    } else if has_new {
        let message = format!("the source's ACLs could not be checked, so try again: {problem}");
        Err(StartError::new(ErrorCode::BrokerNotAvailable, message))
    } else {
        Ok(())
    }
}

async fn query_source(
    context: &RequestContext,
    mirror: &str,
    purpose: Purpose,
    limit: Duration,
) -> Result<(), Error> {
    let handle = handle(context, mirror).await.map_err(|_| Problem::Restarting)?;
    let client = handle.source_client(limit).await.ok_or(Problem::Restarting)?;
    let host = Arc::clone(&context.broker.host);
    let context = MirrorContext { host, shared: Arc::clone(handle.shared()), client };

    match purpose {
        Purpose::Start => denials::prepare_start(&context).await,
        Purpose::Preview => denials::check_start(&context).await.map(drop),
    }
}
