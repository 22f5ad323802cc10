//! MoveMirrorGroups. The controller records a move. The broker that gets the request makes a
//! comparison itself, so that a tool can wait for a group's offsets, or ask before they are lost.

use std::time::Duration;

use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::messages::move_mirror_groups_response::GroupComparison;
use protocol::messages::{MoveMirrorGroupsRequest, MoveMirrorGroupsResponse};
use raft::acl::{Operation, ResourceType};
use tokio::time::timeout;

use crate::api::admin;
use crate::api::authorization::Divided;
use crate::api::authorization::mirror_permissions::{CommandRefusal, all_or_nothing};
use crate::mirrors::group_lookup::compare_groups;
use crate::request::access::CallerAccess;
use crate::request::context::RequestContext;

/// Time limit for reading the offsets on both clusters.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);

/// A move decides which offsets a group gets, so the caller must be able to commit them.
pub(crate) fn check_permissions(
    access: &CallerAccess<'_>,
    request: MoveMirrorGroupsRequest,
) -> Divided {
    let denied = request.group_ids.iter().find(|group| !may_move(access, group));
    let checked = denied.map_or(Ok(()), |group| {
        access.check(Operation::Read, ResourceType::Group, group).map_err(|denial| {
            CommandRefusal { code: denial.code().code(), message: denial.to_string() }
        })
    });
    all_or_nothing(request.into(), checked)
}

fn may_move(access: &CallerAccess<'_>, group: &str) -> bool {
    access.allows(Operation::Read, ResourceType::Group, group)
        || access.allows_on_cluster(Operation::Alter)
}

/// A comparison is not audited, because a drain repeats it.
pub fn is_change(_: &RequestContext, request: &MoveMirrorGroupsRequest) -> bool {
    !request.only_compare
}

/// Handles a MoveMirrorGroups request.
pub async fn move_groups(
    context: &RequestContext,
    request: MoveMirrorGroupsRequest,
) -> MoveMirrorGroupsResponse {
    let host = &context.broker.host;
    let before = host.image();
    if request.only_compare {
        if !request.group_ids.is_empty()
            && let Err(error) = before.check_group_move(&request)
        {
            return refusal(error.code(), error.to_string());
        }
        return match Box::pin(compare(context, request)).await {
            Ok(comparisons) => MoveMirrorGroupsResponse { comparisons, ..Default::default() },
            Err(problem) => refusal(ErrorCode::UnknownServerError.code(), problem.to_string()),
        };
    }

    let response = admin::forward(context, request.clone()).await;
    if response.error_code == 0 {
        let mirror = &request.mirror_name;
        admin::wait_until_seen(host, |image| {
            request.group_ids.iter().all(|group| {
                image.group_move(mirror, group).number > before.group_move(mirror, group).number
            })
        })
        .await;
    }
    response
}

async fn compare(
    context: &RequestContext,
    request: MoveMirrorGroupsRequest,
) -> Result<Vec<GroupComparison>, Problem> {
    let host = &context.broker.host;
    let mirror = &request.mirror_name;
    let mut groups = request.group_ids;
    if groups.is_empty() {
        groups = host.image().moved_groups(mirror);
        groups.retain(|group| may_move(&context.access(), group));
    }
    if groups.is_empty() {
        return Ok(Vec::new());
    }

    let handle = context.broker.mirrors.get(mirror.as_str()).ok_or(Problem::Restarting)?;
    let comparison = Box::pin(compare_groups(host, &handle, &groups));
    let compared = timeout(COMPARISON_TIMEOUT, comparison).await;
    compared.map_err(|_| Problem::OffsetsTimedOut)?.map_err(|error| error.problem())
}

fn refusal(error_code: i16, message: String) -> MoveMirrorGroupsResponse {
    MoveMirrorGroupsResponse { error_code, error_message: Some(message), ..Default::default() }
}
