//! DescribeAcls, CreateAcls and DeleteAcls. There is no authorizer, so all are refused with
//! SECURITY_DISABLED, which tools take to mean that the cluster has no ACLs.

use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;

use super::refusals;
use crate::error::Error;

/// Refuses one of the three requests, and every item in it.
pub fn refuse(request: impl Into<Request>) -> Response {
    let why = "This cluster has no authorizer.".to_owned();
    refusals::refused(&request.into(), &Error::answer_with(ErrorCode::SecurityDisabled, why))
}
