//! Starts the tasks of a member, both its own and openraft's. A panic in any of them stops the
//! member, which would otherwise go on without its heartbeats, its snapshots or its state machine.
//!
//! openraft starts tasks through a function without arguments of ours, so each task inherits its
//! member from the task that starts it.

use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt;
use openraft::rt::AsyncRuntime;
use openraft_rt_tokio::TokioRuntime;
use tokio::task::JoinHandle;

use super::error::panic_message;
use super::leadership::LeadershipCell;
use super::transport::BoxFuture;

tokio::task_local! {
    static OWNER: LeadershipCell;
}

/// Runs `work`. The tasks that it starts, and those that they start, report to `owner`.
pub(super) async fn owned_by<T>(owner: LeadershipCell, work: BoxFuture<'static, T>) -> T {
    OWNER.scope(owner, work).await
}

/// Starts a task of the current member.
pub(super) fn spawn<T: Send + 'static>(task: BoxFuture<'static, T>) -> JoinHandle<T> {
    let Ok(owner) = OWNER.try_with(LeadershipCell::clone) else {
        // The task is part of a call into openraft, whose caller gets an error if it panics.
        return TokioRuntime::spawn(task);
    };

    TokioRuntime::spawn(OWNER.scope(owner.clone(), async move {
        AssertUnwindSafe(task).catch_unwind().await.unwrap_or_else(|panic| {
            owner.stop(format!("one of its tasks panicked: {}", panic_message(panic.as_ref())));
            resume_unwind(panic)
        })
    }))
}
