//! Tests of what a task and its actor do to each other.

use std::time::Duration;

use ractor::{Actor, ActorRef, SupervisionEvent};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::{ActorResult, Worker, WorkerActor};
use crate::runtime::runtimes::run_blocking;
use crate::runtime::tasks::Tasks;
use crate::supervision::Ending;
use crate::supervision::children::ending_of;

/// Passes its messages on to the test.
struct Echo(mpsc::UnboundedSender<u8>);

impl Worker for Echo {
    type Msg = u8;
    type Args = (oneshot::Sender<Tasks<u8>>, mpsc::UnboundedSender<u8>);

    async fn start(_: ActorRef<u8>, tasks: Tasks<u8>, args: Self::Args) -> ActorResult<Self> {
        let (started, messages) = args;
        started.send(tasks).unwrap();
        Ok(Echo(messages))
    }

    async fn handle(&mut self, message: u8) -> ActorResult {
        Ok(self.0.send(message)?)
    }
}

/// Reports how its child has ended.
struct Parent(mpsc::UnboundedSender<Ending>);

impl Actor for Parent {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> ActorResult {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> ActorResult {
        if let Some((_, ending)) = ending_of(&event) {
            self.0.send(ending)?;
        }
        Ok(())
    }
}

struct Observed {
    tasks: Tasks<u8>,
    messages: mpsc::UnboundedReceiver<u8>,
    endings: mpsc::UnboundedReceiver<Ending>,
}

async fn start() -> Observed {
    let (on_ending, endings) = mpsc::unbounded_channel();
    let (parent, _) = Actor::spawn(None, Parent(on_ending), ()).await.unwrap();
    let (started, tasks) = oneshot::channel();
    let (on_message, messages) = mpsc::unbounded_channel();
    let actor = WorkerActor::<Echo>::default();
    Actor::spawn_linked(None, actor, (started, on_message), parent.get_cell()).await.unwrap();
    Observed { tasks: tasks.await.unwrap(), messages, endings }
}

#[tokio::test(start_paused = true)]
async fn results_and_timers_arrive_as_messages() {
    let Observed { tasks, mut messages, .. } = start().await;
    tasks.send_after(Duration::from_secs(1), 2);
    tasks.spawn(async { None });
    tasks.spawn(async { 1 });

    assert_eq!(messages.recv().await, Some(1));
    assert_eq!(messages.recv().await, Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn panic_in_a_task_or_its_blocking_work_fails_the_actor() {
    for is_blocking in [false, true] {
        let Observed { tasks, mut endings, .. } = start().await;
        tasks.spawn_background(async move {
            assert!(is_blocking, "a bug");
            drop(run_blocking(|| panic!("a bug")).await);
        });

        let ending = endings.recv().await.unwrap();
        assert!(matches!(&ending, Ending::Failed(why) if why.ends_with("panicked: a bug")));
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_end_when_their_actor_is_stopped_or_killed() {
    for is_killed in [false, true] {
        let Observed { tasks, mut endings, .. } = start().await;
        let (sender, finished) = oneshot::channel();
        tasks.spawn_background(async move {
            sleep(Duration::from_secs(1)).await;
            sender.send(()).unwrap();
        });
        if is_killed {
            tasks.actor().kill()
        } else {
            tasks.actor().stop(None)
        }

        assert!(!matches!(endings.recv().await.unwrap(), Ending::Failed(_)));
        assert!(finished.await.is_err());
    }
}
