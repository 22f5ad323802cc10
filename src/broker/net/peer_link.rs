//! The trait for calls between the nodes of one cluster: a request, a timeout, a response. It
//! prescribes no transport, because nodes in one process need none.

use std::time::Duration;

use protocol::api::{ApiKey, Request, Response};

use crate::error::Error;
use crate::span::rounded;
use crate::stream::BoxedStream;

pub use futures_util::future::BoxFuture;

/// A link to one peer.
pub trait PeerLink: Send + Sync {
    /// Sends a request and waits at most `timeout` for its response.
    fn call(
        &self,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response, LinkError>>;

    /// Opens a connection for the messages of [`protocol::replication_stream`]. The caller limits
    /// the time.
    fn open_stream(&self) -> BoxFuture<'_, Result<BoxedStream, LinkError>>;
}

/// Why a peer did not respond.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The peer cannot be reached; the request did not take effect.
    #[error("The peer cannot be reached: {reason}.")]
    Unreachable { reason: String },
    /// No response in time; the request may have taken effect.
    #[error("The peer did not answer within {}.", rounded(.after))]
    TimedOut { after: Duration },
    /// The link was lost before the response arrived; the request may have taken effect.
    #[error("The link to the peer was lost: {reason}.")]
    Lost { reason: String },
    /// The peer does not support this request.
    #[error("The peer does not support {key:?}.")]
    Unsupported { key: ApiKey },
    /// The request or the response is not a valid message.
    #[error("A message is not valid: {reason}.")]
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
}

impl From<Error> for LinkError {
    fn from(error: Error) -> LinkError {
        match &error {
            Error::Unreachable { .. }
            | Error::NotAuthenticated { .. }
            | Error::UnknownBroker { .. }
            | Error::PortInUse { .. }
            | Error::Bind { .. } => LinkError::Unreachable { reason: error.clause() },
            Error::TimedOut { after, .. } => LinkError::TimedOut { after: *after },
            Error::Disconnected { .. }
            | Error::Io(_)
            | Error::Frame(_)
            | Error::ClosedInsideFrame { .. }
            | Error::Stalled { .. }
            | Error::Overdue { .. }
            | Error::OutOfOrder { .. } => LinkError::Lost { reason: error.clause() },
            Error::Unsupported { key, .. } => LinkError::Unsupported { key: *key },
            Error::Protocol { .. }
            | Error::ValueTooLong { .. }
            | Error::FetchTooLarge { .. }
            | Error::Redirected { .. } => LinkError::Invalid { reason: error.clause() },
        }
    }
}
