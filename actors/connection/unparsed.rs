//! Responses to the requests of KIP-1279 that cannot be decoded.
//!
//! The KIP's later drafts keep its keys and version 0, but add and drop fields. Their tools would
//! see only a closed connection, and retry until they time out.

use protocol::Error;
use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages;

const OTHER_REVISION: &str = "Heliograph implements revision 205 of KIP-1279, and this request \
                              does not have that layout. It may be from a later draft. Use the \
                              tools of revision 205, or `heliograph kafka-mirrors`.";

/// The response to a request that has this error, or `None` if its connection must be closed.
pub(super) fn refusal(api: ApiKey, error: &Error) -> Option<Response> {
    if matches!(error, Error::BudgetExceeded { .. } | Error::TooManyEntries { .. }) {
        // The request is too large, which says nothing about its layout.
        return None;
    }
    let message = if *error == Error::UnregisterController {
        // Kafka's request shares its key and the layout of its response with CreateMirror.
        "UnregisterController is not served."
    } else {
        OTHER_REVISION
    };
    let requests: [Request; 11] = [
        messages::CreateMirrorRequest::default().into(),
        messages::StartMirrorTopicsRequest::default().into(),
        messages::StopMirrorTopicsRequest::default().into(),
        messages::ListMirrorsRequest::default().into(),
        messages::DescribeMirrorsRequest::default().into(),
        messages::ReadMirrorStatesRequest::default().into(),
        messages::WriteMirrorStatesRequest::default().into(),
        messages::PauseMirrorTopicsRequest::default().into(),
        messages::ResumeMirrorTopicsRequest::default().into(),
        messages::DeleteMirrorRequest::default().into(),
        messages::BumpLeaderEpochsRequest::default().into(),
    ];
    let request = requests.iter().find(|request| request.api_key() == api)?;
    Some(request.refused_whole(ErrorCode::UnsupportedVersion.code(), message))
}
