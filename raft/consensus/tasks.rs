//! Starts the tasks of a member, both its own and openraft's. A panic in any of them stops the
//! member, which would otherwise go on without its heartbeats, its snapshots or its state machine.
//!
//! openraft starts tasks through a function without arguments of ours, so each task inherits its
//! member from the task that starts it.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::transport::BoxFuture;

/// Stops a member for the given reason.
type Stop = Arc<dyn Fn(String) + Send + Sync>;

tokio::task_local! {
    static STOP: Stop;
}

/// Runs `work`. A panic in a task that it starts, directly or not, calls `stop`.
pub(super) async fn stop_on_panic<T>(stop: Stop, work: BoxFuture<'static, T>) -> T {
    STOP.scope(stop, work).await
}

/// Starts a task of the current member.
#[track_caller]
pub(super) fn spawn<T: Send + 'static>(task: BoxFuture<'static, T>) -> JoinHandle<T> {
    let Ok(stop) = STOP.try_with(Arc::clone) else {
        // The task is part of a call into openraft, whose caller gets an error if it panics.
        return net::task::spawn(task);
    };

    let task = STOP.scope(Arc::clone(&stop), task);
    net::task::spawn_watched(&Handle::current(), task, move |why| stop(why.to_owned()))
}
