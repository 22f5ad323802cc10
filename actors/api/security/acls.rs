//! DescribeAcls, CreateAcls and DeleteAcls. A change is in force on the node that responds, and on
//! the others as soon as they have replayed it.

use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::items::ItemRefusal;
use protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use raft::acl::Acl;

use crate::api::admin;
use crate::request::context::RequestContext;

/// Handles a DescribeAcls request.
pub fn describe(context: &RequestContext, request: DescribeAclsRequest) -> Response {
    let host = &context.broker.host;
    if host.config.authorizer.is_none() {
        return disabled(context, request);
    }
    host.image().describe_acls(request).into()
}

/// Handles a CreateAcls request.
pub async fn create(context: &RequestContext, request: CreateAclsRequest) -> Response {
    let host = &context.broker.host;
    if host.config.authorizer.is_none() {
        return disabled(context, request);
    }
    let response = admin::forward(context, request.clone()).await;
    let results = request.creations.iter().zip(&response.results);
    let created: Vec<Acl> = results
        .filter(|(_, result)| result.error_code == 0)
        .filter_map(|(creation, _)| Acl::try_from(creation).ok())
        .collect();
    admin::wait_until_seen(host, |image| created.iter().all(|acl| image.acls.contains(acl))).await;
    response.into()
}

/// Handles a DeleteAcls request.
pub async fn delete(context: &RequestContext, request: DeleteAclsRequest) -> Response {
    let host = &context.broker.host;
    if host.config.authorizer.is_none() {
        return disabled(context, request);
    }
    let response = admin::forward(context, request).await;
    let matches = response.filter_results.iter().flat_map(|result| &result.matching_acls);
    let gone: Vec<Acl> = matches.filter_map(|acl| Acl::try_from(acl).ok()).collect();
    admin::wait_until_seen(host, |image| {
        !gone.iter().any(|acl| image.acls.contains(acl) || image.keeps_denial(acl))
    })
    .await;
    response.into()
}

/// SECURITY_DISABLED, which tools take to mean that the cluster has no ACLs.
fn disabled(context: &RequestContext, request: impl Into<Request>) -> Response {
    let code = ErrorCode::SecurityDisabled.code();
    let message = "This cluster has no authorizer.";
    request.into().refused(ItemRefusal { code, message, version: context.version, by_item: false })
}
