//! CheckMirrorSource. The mirror's coordinator runs the check, because only that broker copies
//! offsets and remembers the source's topics.

use std::time::Duration;

use mirror::patterns::PatternSet;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::SourceStatus;
use protocol::messages::{CheckMirrorSourceRequest, CheckMirrorSourceResponse};
use raft::MetadataImage;
use raft::acl::{Operation, ResourceType};
use tokio::time::Instant;

use crate::coordinators::locate::mirror_coordinator;
use crate::host::leader_client;
use crate::mirrors::error::Error;
use crate::mirrors::source_check::SourceChecker;
use crate::mirrors::sync_status::{CopyPurpose, UncopiedOffsets};
use crate::request::context::RequestContext;

/// Upper limit for the timeout in a request.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Time for the coordinator's response to arrive after the check has timed out there.
const FORWARDING_SLACK: Duration = Duration::from_millis(100);

/// Handles a CheckMirrorSource request.
pub async fn check(
    context: &RequestContext,
    request: CheckMirrorSourceRequest,
) -> CheckMirrorSourceResponse {
    let failed = |error| SourceStatus { errors: vec![error], ..SourceStatus::default() };
    let source = Box::pin(try_check(context, request)).await.unwrap_or_else(failed);
    CheckMirrorSourceResponse { source, ..CheckMirrorSourceResponse::default() }
}

async fn try_check(
    context: &RequestContext,
    request: CheckMirrorSourceRequest,
) -> Result<SourceStatus, String> {
    let is_forwarded = context.peer.is_some() || context.is_from_node();
    if !is_forwarded && !context.administers_mirrors() {
        return Err("mirrors are not administered over this listener".to_owned());
    }
    let host = &context.broker.host;
    let name = &request.mirror_name;
    let check = &request.source_check;
    // As part of a stop it commits offsets, and shows what else the mirror's login sees.
    let only_describes = (check.only_below_min_isr || check.except_mirrored_back)
        && check.patterns.is_empty()
        && !(check.copy_offsets || check.include_groups);
    let operation = if only_describes { Operation::Describe } else { Operation::Alter };
    let checked = context.access().check(operation, ResourceType::ClusterMirror, name);
    checked.map_err(|denial| denial.to_string())?;
    let timeout = Duration::from_millis(check.timeout_ms.unsigned_abs().into()).min(TIMEOUT_MAX);
    let until = Instant::now() + timeout;
    let coordinator = mirror_coordinator(&host.image(), name);
    if let Some(node) = coordinator.filter(|node| *node != host.node_id() && !request.is_relayed) {
        let forwarded = CheckMirrorSourceRequest { is_relayed: true, ..request.clone() };
        let leads = |image: &MetadataImage| mirror_coordinator(image, name) == coordinator;
        let deadline = timeout + FORWARDING_SLACK;
        let response = leader_client::call(host, node, forwarded.into(), deadline, leads).await;
        let response =
            CheckMirrorSourceResponse::try_from(response.map_err(|error| error.to_string())?);
        return Ok(response.map_err(|error| error.to_string())?.source);
    }
    let not_running = || format!("the mirror is not running on broker {}", host.node_id());
    let mirror = context.broker.mirrors.get(name.as_str()).ok_or_else(not_running)?;
    let uncopied = match (check.copy_offsets, coordinator == Some(host.node_id())) {
        (false, _) => Ok(UncopiedOffsets::default()),
        (true, true) => mirror.copy_offsets(copy_purpose(check)?, timeout).await,
        (true, false) => Err(Error::NoCoordinator),
    };
    let uncopied =
        uncopied.map_err(|error| format!("not all offsets of groups were copied: {error}"))?;
    let client = mirror.source_client(timeout).await.ok_or_else(not_running)?;
    Ok(SourceChecker { host, shared: mirror.shared(), client, until, uncopied }.run(check).await)
}

fn copy_purpose(check: &SourceCheck) -> Result<CopyPurpose, String> {
    if !check.is_drain {
        return Ok(CopyPurpose::Start);
    }
    let patterns = PatternSet::new(&check.patterns).map_err(|error| error.to_string())?;
    Ok(CopyPurpose::Drain { names: check.topics.iter().cloned().collect(), patterns })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::ids::NodeId;

    use super::*;
    use crate::request::listener_purpose::ListenerPurpose;
    use crate::test_nodes::TestNodes;

    #[tokio::test]
    async fn source_check_on_a_shared_listener_without_mirror_admin_is_limited_to_nodes() {
        let nodes = TestNodes::start(1, "mirror.admin.listeners=CONTROLLER").await;
        let (node, host) = (Arc::clone(nodes.node(1)), [127, 0, 0, 1].into());
        let client =
            RequestContext::of_client(node, ListenerPurpose::InterBroker, "L".into(), host);
        let broker = RequestContext { claimed_node: Some(NodeId(2)), ..client.clone() };
        for (context, error) in [(client, "not administered"), (broker, "is not running")] {
            let status = check(&context, CheckMirrorSourceRequest::default()).await.source;
            assert!(status.errors[0].contains(error), "{:?}", status.errors);
        }
    }
}
