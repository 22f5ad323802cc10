//! The behaviour of every supervisor in a node: it passes the starts and ends of its children
//! through its [`Children`], restarts them when they are due, and fails if one of them ends too
//! often.

use std::fmt::Debug;
use std::marker::PhantomData;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, Message, SupervisionEvent};

use super::children::{ChildChange, ChildMsg, Children, EndedChild};
use crate::runtime::tasks::{TaskScope, Tasks};

/// An error ends the actor, and its own supervisor decides what follows.
pub type ActorResult<T = ()> = Result<T, ActorProcessingErr>;

/// The state of an actor that has children. [`SupervisorActor`] runs it.
pub trait Supervisor: Sized + Send + 'static {
    /// Has a variant with a [`ChildMsg`], which goes to [`Supervisor::on_child_message`].
    type Msg: Message;
    type Args: Send + 'static;
    /// Identifies a child across its restarts.
    type Child: Ord + Clone + Debug + Send + 'static;

    fn start(
        myself: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> impl Future<Output = ActorResult<Self>> + Send;

    fn handle(&mut self, message: Self::Msg) -> impl Future<Output = ActorResult> + Send;

    fn children(&mut self) -> &mut Children<Self::Child>;

    /// Starts a child again, with up-to-date arguments.
    fn restart(&mut self, child: Self::Child) -> impl Future<Output = ActorResult> + Send;

    /// A child has started, for the first time or again.
    fn on_child_running(&mut self, _child: Self::Child, _cell: ActorCell) {}

    /// A child has ended or failed to start. Restart limits are enforced after this.
    fn on_child_ended(&mut self, _ended: &EndedChild<Self::Child>) -> ActorResult {
        Ok(())
    }

    /// Runs on a requested stop, not on a kill or a failure.
    fn on_stop(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs before an error ends the actor: ractor gives a failed actor no chance to clean up.
    fn on_failure(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Handles the result of a child's start, or the end of the pause before its restart.
    fn on_child_message(
        &mut self,
        message: ChildMsg<Self::Child>,
    ) -> impl Future<Output = ActorResult> + Send {
        async move {
            match self.children().on_message(message) {
                Some(ChildChange::Due(child)) => self.restart(child).await,
                change => self.on_start_or_end(change),
            }
        }
    }

    /// Calls the hook for a child that has started or ended.
    fn on_start_or_end(&mut self, change: Option<ChildChange<Self::Child>>) -> ActorResult {
        match change {
            Some(ChildChange::Running(child, cell)) => self.on_child_running(child, cell),
            Some(ChildChange::Ended(ended)) => {
                self.on_child_ended(&ended)?;
                if !self.children().is_stopped() {
                    ended.escalate()?;
                }
            }
            // A restart becomes due only by a `ChildMsg`.
            Some(ChildChange::Due(_)) | None => {}
        }
        Ok(())
    }
}

/// The actor whose state is the supervisor `S`.
pub struct SupervisorActor<S>(PhantomData<fn() -> S>);

impl<S> Default for SupervisorActor<S> {
    fn default() -> Self {
        SupervisorActor(PhantomData)
    }
}

impl<S: Supervisor> Actor for SupervisorActor<S> {
    type Msg = S::Msg;
    type State = (S, TaskScope);
    type Arguments = S::Args;

    async fn pre_start(
        &self,
        myself: ActorRef<S::Msg>,
        args: S::Args,
    ) -> ActorResult<Self::State> {
        let (tasks, scope) = Tasks::new(&myself);
        Ok((S::start(myself, tasks, args).await?, scope))
    }

    async fn handle(
        &self,
        _: ActorRef<S::Msg>,
        message: S::Msg,
        (state, _): &mut Self::State,
    ) -> ActorResult {
        let result = state.handle(message).await;
        clean_up_if_failed(state, result).await
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<S::Msg>,
        event: SupervisionEvent,
        (state, _): &mut Self::State,
    ) -> ActorResult {
        let change = state.children().on_event(&event);
        let result = state.on_start_or_end(change);
        clean_up_if_failed(state, result).await
    }

    async fn post_stop(
        &self,
        _: ActorRef<S::Msg>,
        (state, scope): &mut Self::State,
    ) -> ActorResult {
        if scope.has_failed() {
            state.on_failure().await;
        } else {
            state.on_stop().await;
        }
        scope.close()
    }
}

async fn clean_up_if_failed<S: Supervisor>(state: &mut S, result: ActorResult) -> ActorResult {
    if result.is_err() {
        state.on_failure().await;
    }
    result
}
