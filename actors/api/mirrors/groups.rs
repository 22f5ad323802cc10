//! MoveMirrorGroups. The controller records a move. The broker that gets the request makes a
//! comparison itself, so that a tool can wait for a group's offsets, or ask before they are lost.

use std::time::Duration;

use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::messages::move_mirror_groups_response::GroupComparison;
use protocol::messages::{MoveMirrorGroupsRequest, MoveMirrorGroupsResponse};
use tokio::time::timeout;

use crate::api::admin;
use crate::api::authorization::Divided;
use crate::api::authorization::mirror_permissions::{
    all_or_nothing, check_group_move, may_move_group,
};
use crate::mirrors::group_lookup::compare_groups;
use crate::request::access::CallerAccess;
use crate::request::context::RequestContext;

/// Time limit for reading the offsets on both clusters.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the permissions on the groups of a request.
pub(crate) fn check_permissions(
    access: &CallerAccess<'_>,
    request: MoveMirrorGroupsRequest,
) -> Divided {
    let checked = check_group_move(access, &request.group_ids);
    all_or_nothing(request.into(), checked)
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
        groups.retain(|group| may_move_group(&context.access(), group));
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
