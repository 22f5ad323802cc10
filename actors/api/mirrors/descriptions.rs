//! DescribeMirrors and DescribeMirrorDetails: which mirrors a caller may see, and which of their
//! fields each response includes. `describe.rs` collects the rows.

use std::time::Duration;

use mirror::problem::Problem;
use protocol::error_code::MirrorErrorCode;
use protocol::messages::describe_mirror_details_response as detailed;
use protocol::messages::describe_mirrors_response::DescribedMirror;
use protocol::messages::{
    DescribeMirrorDetailsRequest, DescribeMirrorDetailsResponse, DescribeMirrorsRequest,
    DescribeMirrorsResponse,
};
use raft::acl::{Operation, ResourceType};
use raft::{MetadataImage, MirrorDesired};

use super::bootstrap_ports::PortDetail;
use super::visible_names::is_allowed;
use super::{bootstrap_ports, describe};
use crate::api::merging;
use crate::request::context::RequestContext;

/// Upper limit for the time that a description waits for stops.
const AWAIT_STOPS_MAX: Duration = Duration::from_secs(5);

/// The mirrors of a request, divided by the caller's permission to describe them.
struct RequestedMirrors {
    allowed: Vec<String>,
    denied: Vec<String>,
}

impl RequestedMirrors {
    /// A request without names stands for all mirrors that the caller may describe.
    fn new(context: &RequestContext, names: Vec<String>) -> RequestedMirrors {
        let access = context.access();
        let kind = ResourceType::ClusterMirror;
        if names.is_empty() {
            let image = context.broker.host.image();
            let all = image.mirror_names().map(|name| name.to_string());
            let allowed = all.filter(|name| access.allows(Operation::Describe, kind, name));
            return RequestedMirrors { allowed: allowed.collect(), denied: Vec::new() };
        }
        let (allowed, denied) = merging::names(names)
            .into_iter()
            .partition(|name| access.check(Operation::Describe, kind, name).is_ok());
        RequestedMirrors { allowed, denied }
    }
}

/// Handles a DescribeMirrors request. Its sender queries every broker, and gets each partition
/// from exactly one.
pub async fn describe_mirrors(
    context: &RequestContext,
    request: DescribeMirrorsRequest,
) -> DescribeMirrorsResponse {
    let RequestedMirrors { allowed, denied } =
        RequestedMirrors::new(context, request.mirror_names.unwrap_or_default());
    let mut mirrors = describe::summary::own_partitions(&context.broker, allowed).await;

    if request.include_authorized_operations {
        let access = context.access();
        for mirror in &mut mirrors {
            mirror.authorized_operations =
                access.authorized_operations(ResourceType::ClusterMirror, &mirror.mirror_name);
        }
    }

    let error_code = MirrorErrorCode::MirrorAuthorizationFailed.code();
    let denial = |mirror_name| DescribedMirror { error_code, mirror_name, ..Default::default() };
    mirrors.extend(denied.into_iter().map(denial));
    DescribeMirrorsResponse { mirrors, ..DescribeMirrorsResponse::default() }
}

/// Handles a DescribeMirrorDetails request.
pub async fn details(
    context: &RequestContext,
    request: DescribeMirrorDetailsRequest,
) -> DescribeMirrorDetailsResponse {
    let RequestedMirrors { allowed, denied } =
        RequestedMirrors::new(context, request.mirror_names);
    let request = DescribeMirrorDetailsRequest { mirror_names: allowed, ..request };
    let mut response = if request.led_here {
        describe::describe(&context.broker, request).await
    } else {
        describe_cluster(context, request).await
    };
    // If the request is from another broker, that broker hides the names from its own caller.
    if !context.is_from_node() {
        for mirror in &mut response.mirrors {
            hide_names(context, mirror);
        }
    }
    response.mirrors.extend(denied.into_iter().map(denial));
    response
}

/// Hides the groups, transactional ids and other topics that the caller may not see.
fn hide_names(context: &RequestContext, mirror: &mut detailed::DescribedMirror) {
    let access = context.access();
    mirror
        .refused_ids
        .retain(|id| access.allows(Operation::Describe, ResourceType::TransactionalId, id));
    for topics in [&mut mirror.reserved_topics, &mut mirror.deleted_copies] {
        topics.retain(|name| access.allows(Operation::Describe, ResourceType::Topic, name));
    }
    let of_topics = mirror.topics.iter_mut().flat_map(|topic| &mut topic.problems);
    let of_syncs = mirror.syncs.iter_mut().filter_map(|sync| sync.last_error.as_mut());
    for encoded in mirror.problems.iter_mut().chain(of_topics).chain(of_syncs) {
        let mut problem = Problem::decode(&*encoded);
        problem.hide_names(&|needed| is_allowed(&access, &mirror.mirror_name, needed));
        *encoded = problem.encode();
    }
}

/// Describes all partitions, and adds each mirror's state and its bootstrap port.
async fn describe_cluster(
    context: &RequestContext,
    request: DescribeMirrorDetailsRequest,
) -> DescribeMirrorDetailsResponse {
    let host = &context.broker.host;
    if let Ok(wait_ms) = u64::try_from(request.await_stops_ms)
        && wait_ms > 0
        && let [mirror] = &request.mirror_names[..]
    {
        let wait = Duration::from_millis(wait_ms).min(AWAIT_STOPS_MAX);
        host.wait_for_image(wait, |image| !is_stopping(image, mirror)).await;
    }
    let DescribeMirrorDetailsRequest { only_protection, include_bootstrap_ports, .. } = request;
    let mut response = describe::describe(&context.broker, request).await;
    for mirror in response.mirrors.iter_mut().filter(|mirror| mirror.error_code == 0) {
        super::readiness::add_protection(context, mirror);
        let name = &mirror.mirror_name;
        if context.access().allows(Operation::DescribeConfigs, ResourceType::ClusterMirror, name) {
            mirror.stopped_patterns = host.image().restartable_patterns(name);
        }
        if only_protection {
            mirror.topics.clear();
        } else {
            mirror.deleted_copies = host.image().names_of_deleted_copies(name);
            add_selections(context, mirror);
        }
    }
    let detail =
        if include_bootstrap_ports { PortDetail::TargetAndAddresses } else { PortDetail::Target };
    bootstrap_ports::add_to_descriptions(host, &mut response.mirrors, detail).await;
    response
}

/// Rules and patterns can name users, so only a caller who may list those gets the details.
fn add_selections(context: &RequestContext, mirror: &mut detailed::DescribedMirror) {
    let image = context.broker.host.image();
    let shown = |selection: Vec<String>, needed: Operation, wildcard: &str| {
        if selection.is_empty() || context.access().allows_on_cluster(needed) {
            selection
        } else {
            vec![wildcard.to_owned()]
        }
    };
    let name = &mirror.mirror_name;
    mirror.acl_rules = Some(shown(image.acl_rules(name), Operation::Describe, "*"));
    mirror.quota_patterns = shown(image.quota_patterns(name), Operation::DescribeConfigs, ".*");
}

fn is_stopping(image: &MetadataImage, mirror: &str) -> bool {
    image.mirror_topics(mirror).any(|topic| {
        let desired = topic.mirror.as_ref().map(|membership| membership.desired);
        desired == Some(MirrorDesired::Stopped) && topic.is_read_only()
    })
}

fn denial(mirror_name: String) -> detailed::DescribedMirror {
    let error_code = MirrorErrorCode::MirrorAuthorizationFailed.code();
    detailed::DescribedMirror { error_code, mirror_name, ..Default::default() }
}
