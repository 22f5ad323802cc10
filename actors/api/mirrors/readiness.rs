//! Answers whether a mirror could fail over. `facts` collects what this broker knows, and
//! [`mirror::verdict::decide`] decides.

mod facts;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use mirror::problem::Problem;
use mirror::verdict::comparison::Comparison;
use mirror::verdict::finding::Finding;
use mirror::verdict::remedy::Argument;
use mirror::verdict::{self, Readiness};
use protocol::messages::describe_mirror_details_response::DescribedMirror;
use protocol::messages::{
    CheckMirrorRequest, CheckMirrorResponse, DescribeMirrorDetailsRequest,
    RecordMirrorStatusRequest,
};
use raft::acl::{Operation, ResourceType};
use tokio::time::{Instant, timeout_at};

use crate::api::mirrors::admin_listener;
use crate::api::mirrors::describe::describe;
use crate::api::mirrors::reserved_topics;
use crate::api::mirrors::source_check::TIMEOUT_MAX;
use crate::api::mirrors::visible_names::is_allowed;
use crate::mirrors::check::comparison::{self, security};
use crate::mirrors::check::settings_cache::Freshness;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::history;
use crate::mirrors::source;
use crate::request::access::CallerAccess;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;

/// Handles a CheckMirror request.
pub async fn check(context: &RequestContext, request: CheckMirrorRequest) -> CheckMirrorResponse {
    let mirror = &request.mirror_name;
    let query = DescribeMirrorDetailsRequest {
        mirror_names: vec![mirror.clone()],
        only_protection: true,
        ..Default::default()
    };
    let reserved = async {
        if freshness(context).is_none() {
            return Vec::new();
        }
        Box::pin(reserved_topics::of_all_brokers(&context.broker, mirror)).await
    };
    let (mut response, reserved) = join(describe(&context.broker, query), reserved).await;
    let mut described = response.mirrors.pop().expect("each requested mirror has an entry");
    described.reserved_topics = reserved;
    if described.error_code != 0 {
        return CheckMirrorResponse { error_code: described.error_code, ..Default::default() };
    }
    let timeout = Duration::from_millis(request.timeout_ms.try_into().unwrap_or(0));
    let fresh = match freshness(context).filter(|_| !timeout.is_zero()) {
        Some(freshness) => {
            Some(Box::pin(compare(context, mirror, freshness, timeout.min(TIMEOUT_MAX))).await)
        }
        None => None,
    };

    let mut readiness = readiness(&context.broker, &described, fresh);
    let access = context.access();
    let image = context.broker.host.image();
    readiness.hide_names(&|permission| is_allowed(&access, mirror, permission));
    for finding in &mut readiness.findings {
        finding.remedy_argument = remedy_argument(&access, &image, mirror, finding);
    }
    readiness.into_wire()
}

/// Adds the verdict to a mirror's description, without the names that the caller may not see.
pub fn add_protection(context: &RequestContext, mirror: &mut DescribedMirror) {
    let access = context.access();
    let mut found = readiness(&context.broker, mirror, None);
    found.hide_names(&|needed| is_allowed(&access, &mirror.mirror_name, needed));
    mirror.protection = Some(found.protection.into_wire());
}

/// The result of a check. Without a `fresh` comparison, it uses the stored one.
pub fn readiness(
    broker: &Broker,
    described: &DescribedMirror,
    fresh: Option<Result<Comparison, Problem>>,
) -> Readiness {
    verdict::decide(&facts::collect(broker, &broker.host.image(), described, fresh))
}

/// How current a comparison for this caller is. Returns `None` if its listener may not cause
/// requests to the source, so that it gets the result of the periodic check.
fn freshness(context: &RequestContext) -> Option<Freshness> {
    // Only the periodic checks come from a broker.
    if context.peer.is_some() || context.is_from_node() {
        return Some(Freshness::Recent);
    }
    admin_listener::check(context).is_ok().then_some(Freshness::Current)
}

/// Compares the clusters, and has the controller keep the result.
async fn compare(
    context: &RequestContext,
    mirror: &str,
    freshness: Freshness,
    timeout: Duration,
) -> Result<Comparison, Problem> {
    let host = &context.broker.host;
    let until = Instant::now() + timeout;
    let not_running = Problem::NotRunningOn { broker: host.node_id().0 };
    let handle = context.broker.mirrors.get(mirror).ok_or(not_running)?;
    let permit = timeout_at(until, handle.shared().check.comparisons.acquire()).await;
    let _permit = permit.map_err(|_| Problem::ComparisonBusy)?;
    // The check has its own connections, so that a stuck request cannot hold up the mirror.
    let config = host.image().mirror_config(mirror).map_err(Problem::other)?;
    let client = source::client(host, &config, mirror);
    let sync =
        MirrorContext { host: Arc::clone(host), shared: Arc::clone(handle.shared()), client };
    let fresh = comparison::run(&sync, freshness, until).await;
    sync.client.disconnect();
    let fresh = fresh.map_err(|error| error.problem())?;

    // A caller who allows too little time must not make the mirror NOT READY for everybody.
    let is_cut_short = freshness == Freshness::Current && Instant::now() >= until;
    let stored = comparison::stored(&host.image(), mirror);
    if stored.is_none_or(|stored| !is_cut_short && fresh.replaces(&stored)) {
        let mirror = mirror.to_owned();
        let comparison = serde_json::to_vec(&fresh).expect("all keys are strings").into();
        let status = RecordMirrorStatusRequest { mirror, comparison, ..Default::default() };
        history::record_status(host, status).await;
    }
    Ok(fresh)
}

/// The value from the mirror's settings that a finding's remedy needs, if the caller may see it.
fn remedy_argument(
    access: &CallerAccess<'_>,
    image: &raft::MetadataImage,
    mirror: &str,
    finding: &Finding,
) -> Option<String> {
    match finding.remedy?.argument()? {
        Argument::Principal => security::source_principal(image, mirror)
            .filter(|_| access.allows_on_cluster(Operation::Describe)),
        argument @ (Argument::ExcludedTopics | Argument::ExcludedGroups) => {
            let config = image.mirror_config(mirror).ok()?;
            let excluded = if argument == Argument::ExcludedTopics {
                config.topics_exclude.join(",")
            } else {
                config.groups_exclude.join(",")
            };
            let kind = ResourceType::ClusterMirror;
            access.allows(Operation::DescribeConfigs, kind, mirror).then_some(excluded)
        }
    }
}
