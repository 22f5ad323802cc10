//! An actor without children. Like a supervisor, it is a trait that the actor's state implements.

use std::marker::PhantomData;

use ractor::{Actor, ActorRef, Message};

use super::supervisor::ActorResult;
use crate::runtime::tasks::{TaskScope, Tasks};

/// The state of an actor that has no children. [`WorkerActor`] runs it.
pub trait Worker: Sized + Send + 'static {
    type Msg: Message;
    type Args: Send + 'static;

    fn start(
        myself: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> impl Future<Output = ActorResult<Self>> + Send;

    fn handle(&mut self, message: Self::Msg) -> impl Future<Output = ActorResult> + Send;
}

/// The actor whose state is the worker `W`.
pub struct WorkerActor<W>(PhantomData<fn() -> W>);

impl<W> Default for WorkerActor<W> {
    fn default() -> Self {
        WorkerActor(PhantomData)
    }
}

impl<W: Worker> Actor for WorkerActor<W> {
    type Msg = W::Msg;
    type State = (W, TaskScope);
    type Arguments = W::Args;

    async fn pre_start(
        &self,
        myself: ActorRef<W::Msg>,
        args: W::Args,
    ) -> ActorResult<Self::State> {
        let (tasks, scope) = Tasks::new(&myself);
        Ok((W::start(myself, tasks, args).await?, scope))
    }

    async fn handle(
        &self,
        _: ActorRef<W::Msg>,
        message: W::Msg,
        (state, _): &mut Self::State,
    ) -> ActorResult {
        state.handle(message).await
    }

    async fn post_stop(&self, _: ActorRef<W::Msg>, (_, scope): &mut Self::State) -> ActorResult {
        scope.close()
    }
}

#[cfg(test)]
mod tests;
