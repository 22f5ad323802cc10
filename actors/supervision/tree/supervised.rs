//! The wrapper around every supervised actor, which carries out pauses and injected panics.
//! Without those it costs two atomic loads per message.
//!
//! A paused actor keeps emptying its mailbox into a queue of the wrapper. So it still reacts to a
//! stop, and the queue can have a limit, which ractor's mailboxes do not.

use std::collections::VecDeque;
use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

use super::incarnation::{Incarnation, kill_descendants};

/// A paused actor is resumed once this many messages are held. Permits limit the work of clients,
/// but timers and notifications would pile up for ever.
pub(super) const HELD_MAX: usize = 50_000;

/// Behaves as `A`, and takes the same messages.
#[derive(Debug)]
pub struct Supervised<A>(pub A);

/// A message or event that is held while the actor is paused.
enum SupervisedMsg<M> {
    Message(M),
    Event(SupervisionEvent),
}

/// The actor's entry in the tree, and its own arguments.
pub type SupervisedArgs<A> = (Arc<Incarnation>, <A as Actor>::Arguments);

/// The state of one incarnation.
pub struct SupervisedState<A: Actor> {
    incarnation: Arc<Incarnation>,
    held: VecDeque<SupervisedMsg<A::Msg>>,
    inner: A::State,
}

impl<A: Actor> Actor for Supervised<A> {
    type Msg = A::Msg;
    type State = SupervisedState<A>;
    type Arguments = SupervisedArgs<A>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (incarnation, args): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let inner = self.0.pre_start(myself, args).await?;
        Ok(SupervisedState { incarnation, held: VecDeque::new(), inner })
    }

    async fn post_start(
        &self,
        myself: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        self.0.post_start(myself, &mut state.inner).await
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let incarnation = &state.incarnation;
        if state.held.is_empty() && !incarnation.is_paused() && !incarnation.must_panic() {
            return self.0.handle(myself, message, &mut state.inner).await;
        }
        state.held.push_back(SupervisedMsg::Message(message));
        Box::pin(self.handle_held(myself, state)).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        mut event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorTerminated(_, last_state, _) = &mut event {
            // A dead child's tasks run, and its callers wait, until its state is dropped.
            *last_state = None;
        }
        if !matches!(event, SupervisionEvent::ActorStarted(_)) {
            state.held.push_back(SupervisedMsg::Event(event));
        }
        Box::pin(self.handle_held(myself, state)).await
    }

    async fn post_stop(
        &self,
        myself: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let stopped = self.0.post_stop(myself.clone(), &mut state.inner).await;
        if stopped.is_err() {
            kill_descendants(&myself.get_cell());
        }
        stopped
    }
}

impl<A: Actor> Supervised<A> {
    /// Works through the queue until it is empty or the actor is paused.
    async fn handle_held(
        &self,
        myself: ActorRef<A::Msg>,
        state: &mut SupervisedState<A>,
    ) -> Result<(), ActorProcessingErr> {
        let SupervisedState { incarnation, held, inner } = state;
        if held.len() >= HELD_MAX {
            tracing::warn!(actor = %incarnation.name, "resumed: {HELD_MAX} messages are waiting");
            incarnation.resume();
        }
        loop {
            if incarnation.must_panic() {
                kill_descendants(&myself.get_cell());
                // Unwinds like `panic!`, but skips the hook that prints a backtrace.
                std::panic::resume_unwind(Box::new("a panic was injected"));
            }
            if incarnation.is_paused() {
                return Ok(());
            }
            match held.pop_front() {
                Some(SupervisedMsg::Message(message)) => {
                    self.0.handle(myself.clone(), message, inner).await?;
                }
                Some(SupervisedMsg::Event(event)) => {
                    self.0.handle_supervisor_evt(myself.clone(), event, inner).await?;
                }
                None => {
                    held.shrink_to_fit();
                    return Ok(());
                }
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}
