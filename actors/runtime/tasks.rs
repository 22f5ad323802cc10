//! The one way in which an actor starts a task. The task's result arrives as a message, its panic
//! fails the actor, and it ends with the actor.
//!
//! Work that belongs to a connection or a request, and to no actor, uses [`net::task`].

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use net::BoxFuture;
use ractor::{ActorCell, ActorProcessingErr, ActorRef, Message};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// A task that can end before its actor: it is aborted when this is dropped.
pub type AbortOnDrop = AbortOnDropHandle<()>;

/// Starts the tasks of one actor, whose messages are `M`, on that actor's runtime.
pub struct Tasks<M> {
    owner: Arc<Owner>,
    message: PhantomData<fn(M)>,
}

/// Ends an actor's tasks when it is dropped. The actor keeps it beside its state, and returns
/// [`TaskScope::close`] from `post_stop`.
#[derive(Debug)]
pub struct TaskScope {
    owner: Arc<Owner>,
}

#[derive(Debug)]
struct Owner {
    actor: ActorCell,
    runtime: Handle,
    ended: CancellationToken,
    /// The first panic of a task.
    panic: OnceLock<String>,
}

impl<M: Message> Tasks<M> {
    /// The tasks of an actor that is starting on the current runtime.
    pub fn new(actor: &ActorRef<M>) -> (Tasks<M>, TaskScope) {
        let owner = Arc::new(Owner {
            actor: actor.get_cell(),
            runtime: Handle::current(),
            ended: CancellationToken::new(),
            panic: OnceLock::new(),
        });
        (Tasks { owner: Arc::clone(&owner), message: PhantomData }, TaskScope { owner })
    }

    /// The actor that owns the tasks.
    pub fn actor(&self) -> &ActorCell {
        &self.owner.actor
    }

    /// Runs `work`, and sends the actor its result: a message, or an `Option` of one.
    #[track_caller]
    pub fn spawn<R: Into<Option<M>>>(
        &self,
        work: impl Future<Output = R> + Send + 'static,
    ) -> JoinHandle<()> {
        let tasks = self.clone();
        // Boxed first, or the task would hold the future twice: as a capture, and as it runs.
        let work = Box::pin(work);
        self.spawn_background(async move {
            let result = work.await.into();
            if let Some(message) = result {
                tasks.send(message);
            }
        })
    }

    /// Runs `work`, which has no single result for the actor: it is a loop, or answers a caller.
    #[track_caller]
    pub fn spawn_background(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.owner.spawn(Box::pin(work))
    }

    /// Sends the actor a message after `delay`.
    #[track_caller]
    pub fn send_after(&self, delay: Duration, message: M) -> JoinHandle<()> {
        let tasks = self.clone();
        self.spawn_background(async move {
            sleep(delay).await;
            tasks.send(message);
        })
    }

    /// Sends the actor a message every `period`.
    #[track_caller]
    pub fn send_interval(&self, period: Duration, message: fn() -> M) -> JoinHandle<()> {
        let tasks = self.clone();
        self.spawn_background(async move {
            loop {
                sleep(period).await;
                tasks.send(message());
            }
        })
    }

    /// Sends the actor a message from one of its tasks.
    pub fn send(&self, message: M) {
        if self.owner.actor.send_message(message).is_err() {
            tracing::trace!("the actor ended before its task");
        }
    }
}

impl Owner {
    #[track_caller]
    fn spawn(self: &Arc<Self>, work: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let ended = self.ended.clone();
        let owned = async move {
            tokio::select! {
                biased;
                () = ended.cancelled() => {}
                () = work => {}
            }
        };
        let owner = Arc::clone(self);
        net::task::spawn_watched(&self.runtime, owned, move |why| owner.fail(why))
    }

    /// ractor cannot fail an actor from outside. So this stops it, ahead of its queued messages,
    /// and the error of [`TaskScope::close`] turns the stop into a failure.
    fn fail(&self, why: &str) {
        let why = self.panic.get_or_init(|| why.to_owned());
        self.actor.stop(Some(why.clone()));
    }
}

impl TaskScope {
    /// Whether a task has panicked, so that the actor is failing and not just stopping.
    pub fn has_failed(&self) -> bool {
        self.owner.panic.get().is_some()
    }

    /// Ends the tasks.
    ///
    /// # Errors
    /// One of them has panicked.
    pub fn close(&self) -> Result<(), ActorProcessingErr> {
        self.owner.ended.cancel();
        self.owner.panic.get().map_or(Ok(()), |why| Err(why.clone().into()))
    }
}

impl Drop for TaskScope {
    fn drop(&mut self) {
        self.owner.ended.cancel();
    }
}

impl<M> Clone for Tasks<M> {
    fn clone(&self) -> Self {
        Tasks { owner: Arc::clone(&self.owner), message: PhantomData }
    }
}

impl<M> fmt::Debug for Tasks<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tasks").field(&self.owner.actor.get_id()).finish()
    }
}
