//! CheckMirrorSource and CopyMirrorOffsets. The mirror's coordinator runs both, because only that
//! broker copies offsets and remembers the source's topics.

use std::sync::Arc;
use std::time::Duration;

use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use protocol::api::{Request, Response};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::ids::NodeId;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::SourceStatus;
use protocol::messages::{
    CheckMirrorSourceRequest, CheckMirrorSourceResponse, CopyMirrorOffsetsRequest,
    CopyMirrorOffsetsResponse,
};
use raft::MetadataImage;
use raft::acl::{Operation, ResourceType};
use tokio::time::{Instant, timeout_at};

use super::admin_listener::{self, WrongListener};
use crate::coordinators::locate::mirror_coordinator;
use crate::host::{Host, leader_client};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::deletions;
use crate::mirrors::source_check::SourceChecker;
use crate::mirrors::sync_status::{AppliedDeletions, OffsetSyncReason, UncopiedOffsets};
use crate::request::access::Denial;
use crate::request::context::RequestContext;

/// Upper limit for the timeout in a request.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Time for the coordinator's response to arrive after the check has timed out there.
const FORWARDING_SLACK: Duration = Duration::from_millis(100);

/// Why the source was not queried.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    WrongListener(#[from] WrongListener),
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error(transparent)]
    Pattern(#[from] mirror::patterns::Error),
    #[error(transparent)]
    Relay(#[from] crate::error::Error),
    #[error(transparent)]
    Protocol(#[from] protocol::Error),
    #[error(transparent)]
    Failed(#[from] Problem),
}

impl Error {
    fn problem(&self) -> Problem {
        match self {
            Error::Failed(problem) => problem.clone(),
            Error::WrongListener(_)
            | Error::Denied(_)
            | Error::Pattern(_)
            | Error::Relay(_)
            | Error::Protocol(_) => Problem::other(self),
        }
    }

    /// None of these codes is retriable: the caller decides whether to copy again.
    fn code(&self) -> i16 {
        match self {
            Error::WrongListener(_) | Error::Denied(_) => {
                MirrorErrorCode::MirrorAuthorizationFailed.code()
            }
            Error::Pattern(_) | Error::Relay(_) | Error::Protocol(_) | Error::Failed(_) => {
                ErrorCode::UnknownServerError.code()
            }
        }
    }
}

/// Handles a CheckMirrorSource request.
pub async fn check(
    context: &RequestContext,
    request: CheckMirrorSourceRequest,
) -> CheckMirrorSourceResponse {
    let mut response = Box::pin(try_check(context, request)).await.unwrap_or_else(|error| {
        let source =
            SourceStatus { errors: vec![error.problem().encode()], ..SourceStatus::default() };
        CheckMirrorSourceResponse { source, ..Default::default() }
    });
    hide_names(context, &mut response.source);
    response
}

/// Handles a CopyMirrorOffsets request.
pub async fn copy_offsets(
    context: &RequestContext,
    request: CopyMirrorOffsetsRequest,
) -> CopyMirrorOffsetsResponse {
    let copied = Box::pin(try_copy(context, request)).await;
    let mut response = copied.unwrap_or_else(|error| CopyMirrorOffsetsResponse {
        error_code: error.code(),
        error_message: Some(error.to_string()),
        problem: Some(error.problem().encode()),
        ..Default::default()
    });
    hide_names(context, &mut response.source);
    response
}

/// Leaves only the number of this cluster's ACLs and quotas, if the caller may not list them.
fn hide_names(context: &RequestContext, status: &mut SourceStatus) {
    for deletion in &mut status.deletions {
        for (names, operation) in [
            (&mut deletion.acls, Operation::Describe),
            (&mut deletion.quotas, Operation::DescribeConfigs),
        ] {
            if !names.is_empty() && !context.access().allows_on_cluster(operation) {
                *names = vec![format!("{} (hidden)", names.len())];
            }
        }
    }
}

async fn try_check(
    context: &RequestContext,
    request: CheckMirrorSourceRequest,
) -> Result<CheckMirrorSourceResponse, Error> {
    check_listener(context)?;
    let host = &context.broker.host;
    let name = &request.mirror_name;
    let check = &request.source_check;
    // The checks of a start or a stop need ALTER, because they reveal what else the mirror's user
    // can see at the source.
    let only_describes = (check.only_below_min_isr || check.except_mirrored_back)
        && check.patterns.is_empty()
        && !check.include_groups
        && !check.finds_deletions;
    let operation = if only_describes { Operation::Describe } else { Operation::Alter };
    context.access().check(operation, ResourceType::ClusterMirror, name)?;
    let deadline = Instant::now() + timeout(check);
    let coordinator = mirror_coordinator(&host.image(), name);
    if let Some(node) = coordinator.filter(|node| *node != host.node_id() && !request.is_relayed) {
        let relayed = CheckMirrorSourceRequest { is_relayed: true, ..request.clone() };
        let response = relay(host, node, name, relayed.into(), timeout(check)).await?;
        return Ok(CheckMirrorSourceResponse::try_from(response)?);
    }
    let source = query_source(context, name, check, deadline, UncopiedOffsets::default()).await?;
    Ok(CheckMirrorSourceResponse { source, ..Default::default() })
}

async fn try_copy(
    context: &RequestContext,
    request: CopyMirrorOffsetsRequest,
) -> Result<CopyMirrorOffsetsResponse, Error> {
    check_listener(context)?;
    let host = &context.broker.host;
    let name = &request.mirror_name;
    let check = &request.source_check;
    let deadline = Instant::now() + timeout(check);
    let coordinator = mirror_coordinator(&host.image(), name);
    if let Some(node) = coordinator.filter(|node| *node != host.node_id() && !request.is_relayed) {
        let relayed = CopyMirrorOffsetsRequest { is_relayed: true, ..request.clone() };
        let response = relay(host, node, name, relayed.into(), timeout(check)).await?;
        return Ok(CopyMirrorOffsetsResponse::try_from(response)?);
    }
    let not_running = || Problem::NotRunningOn { broker: host.node_id().0 };
    let mirror = context.broker.mirrors.get(name.as_str()).ok_or_else(not_running)?;
    if coordinator != Some(host.node_id()) {
        return Err(Problem::OffsetCopyLacksCoordinator.into());
    }
    let purpose = copy_purpose(&request)?;
    let copied = mirror.copy_offsets(purpose, timeout(check)).await;
    let uncopied =
        copied.map_err(|error| Problem::OffsetCopyFailed { cause: error.problem().into() })?;
    let source = query_source(context, name, check, deadline, uncopied).await?;
    Ok(CopyMirrorOffsetsResponse { source, ..Default::default() })
}

/// Applies `mirror.admin.listeners` to clients. The table of APIs cannot do that, because brokers
/// relay these requests over a listener that the setting need not name.
fn check_listener(context: &RequestContext) -> Result<(), Error> {
    let is_relayed = context.peer.is_some() || context.is_from_node();
    if is_relayed { Ok(()) } else { Ok(admin_listener::check(context)?) }
}

fn timeout(check: &SourceCheck) -> Duration {
    Duration::from_millis(check.timeout_ms.unsigned_abs().into()).min(TIMEOUT_MAX)
}

async fn relay(
    host: &Host,
    coordinator: NodeId,
    mirror: &str,
    request: Request,
    timeout: Duration,
) -> Result<Response, Error> {
    let leads = |image: &MetadataImage| mirror_coordinator(image, mirror) == Some(coordinator);
    Ok(leader_client::call(host, coordinator, request, timeout + FORWARDING_SLACK, leads).await?)
}

async fn query_source(
    context: &RequestContext,
    name: &str,
    check: &SourceCheck,
    deadline: Instant,
    uncopied: UncopiedOffsets,
) -> Result<SourceStatus, Error> {
    let host = &context.broker.host;
    let not_running = || Problem::NotRunningOn { broker: host.node_id().0 };
    let mirror = context.broker.mirrors.get(name).ok_or_else(not_running)?;
    let client = mirror.source_client(timeout(check)).await.ok_or_else(not_running)?;
    let checker = SourceChecker { host, shared: mirror.shared(), client, until: deadline };
    let mut status = checker.run(check, &uncopied).await;
    if check.finds_deletions && status.errors.is_empty() {
        let context = MirrorContext {
            host: Arc::clone(host),
            shared: Arc::clone(mirror.shared()),
            client: checker.client,
        };
        let finding = Box::pin(deletions::find(&context, check, &status.unmirrored_topics));
        let found = timeout_at(deadline, finding).await;
        match found {
            Ok(Ok(found)) => status.deletions = found,
            Ok(Err(error)) => status.errors.push(error.problem().encode()),
            Err(_) => status.errors.push(Problem::SourceTimedOut.encode()),
        }
    }
    if status.heard_ms < 0 && Instant::now() < deadline {
        let refusal = timeout_at(deadline, mirror.source_refuses_connections());
        status.refuses_connections = refusal.await.unwrap_or(false);
    }
    Ok(status)
}

fn copy_purpose(request: &CopyMirrorOffsetsRequest) -> Result<OffsetSyncReason, Error> {
    if !request.is_drain {
        return Ok(OffsetSyncReason::Start);
    }
    let check = &request.source_check;
    let patterns = PatternSet::new(&check.patterns)?;
    Ok(OffsetSyncReason::Drain {
        names: check.topics.iter().cloned().collect(),
        patterns,
        applied: AppliedDeletions {
            settings: check.applied_settings.iter().cloned().collect(),
            groups: check.applied_groups.iter().cloned().collect(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::listener_purpose::ListenerPurpose;
    use crate::test_nodes::TestNodes;

    #[tokio::test]
    async fn check_and_copy_on_a_shared_listener_without_mirror_admin_are_limited_to_nodes() {
        let nodes = TestNodes::start(1, "mirror.admin.listeners=CONTROLLER").await;
        let node = Arc::clone(nodes.node(1));
        let host = [127, 0, 0, 1].into();
        let client =
            RequestContext::of_client(node, ListenerPurpose::InterBroker, "L".into(), host);
        let broker = RequestContext { claimed_node: Some(NodeId(2)), ..client.clone() };
        for (context, error) in [(client, "not administered"), (broker, "is not running")] {
            let status = check(&context, CheckMirrorSourceRequest::default()).await.source;
            let text = Problem::decode(&status.errors[0]).to_string();
            assert!(text.contains(error), "{text}");
            let copy = copy_offsets(&context, CopyMirrorOffsetsRequest::default()).await;
            assert_ne!(copy.error_code, 0);
            assert_eq!(copy.problem.as_ref(), status.errors.first());
            assert_eq!(copy.error_message, Some(text));
        }
    }
}
