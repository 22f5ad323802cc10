//! The interface for sending Raft calls to other members. The caller provides addresses, sockets
//! and the framing under API key 1000.

use bytes::Bytes;
use protocol::ids::NodeId;

pub use futures_util::future::BoxFuture;

/// The peer did not respond: it is down, the link is cut, or its address is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("node {target} cannot be reached: {reason}")]
pub struct TransportError {
    /// The node the call was for.
    pub target: NodeId,
    /// Why it failed.
    pub reason: String,
}

/// Carries one call to another node's [`Consensus::on_rpc`](super::Consensus::on_rpc) and its
/// response back. Consensus sets the timeout and drops the future when it passes; calls to one
/// node may overtake each other.
pub trait Transport: Send + Sync + 'static {
    /// Sends `request` and returns the response's bytes.
    fn call(
        &self,
        target: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;
}
