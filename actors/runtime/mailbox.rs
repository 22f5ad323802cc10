//! Messages to actors: requests that carry a reply port, and their replies.

use std::time::Duration;

use ractor::rpc::CallResult;
use ractor::{ActorRef, Message, RpcReplyPort};

/// Why a request got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoReply {
    /// The actor is gone, or it ended before it replied.
    Gone,
    /// There was no reply before the timeout; the request may still take effect.
    Late,
}

/// Sends a request to an actor and waits for the reply, at most until `timeout`.
///
/// # Errors
/// There was no reply.
pub async fn call<M: Message, T: Send + 'static>(
    actor: &ActorRef<M>,
    timeout: Option<Duration>,
    message: impl FnOnce(RpcReplyPort<T>) -> M,
) -> Result<T, NoReply> {
    match actor.call(message, timeout).await {
        Ok(CallResult::Success(reply)) => Ok(reply),
        Ok(CallResult::Timeout) => Err(NoReply::Late),
        Ok(CallResult::SenderError) | Err(_) => Err(NoReply::Gone),
    }
}

/// Sends a reply. It is no error if the caller has stopped waiting.
pub fn respond<T: Send + 'static>(reply: RpcReplyPort<T>, value: T) {
    if reply.send(value).is_err() {
        tracing::trace!("the caller no longer waits for its reply");
    }
}
