//! Messages to actors: requests that carry a reply port, their replies, and timers.

use std::time::Duration;

use ractor::rpc::CallResult;
use ractor::{ActorCell, ActorRef, Message, RpcReplyPort};

use super::runtimes;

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

/// Sends a message after `delay`. Unlike ractor's timer, this one ends with the actor, so that
/// long timers do not pile up over restarts.
pub fn send_after<M: Message>(actor: &ActorRef<M>, delay: Duration, message: M) {
    let actor = actor.clone();
    runtimes::spawn(async move {
        let _sent = outlives(&actor, delay).await && actor.cast(message).is_ok();
    });
}

/// Sends a message every `period`, until the actor ends.
pub fn send_interval<M: Message>(actor: &ActorRef<M>, period: Duration, message: fn() -> M) {
    let actor = actor.clone();
    runtimes::spawn(async move {
        while outlives(&actor, period).await && actor.cast(message()).is_ok() {}
    });
}

/// Waits for `duration`. Returns false as soon as the actor has ended.
async fn outlives(actor: &ActorCell, duration: Duration) -> bool {
    actor.wait(Some(duration)).await.is_err()
}
