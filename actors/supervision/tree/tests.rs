//! Tests of the tree and of the wrapper, with an actor that passes its messages on to the test.

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::supervised::{HELD_MAX, Supervised};
use super::*;

struct Echo;

impl Actor for Echo {
    type Msg = usize;
    type State = UnboundedSender<usize>;
    type Arguments = UnboundedSender<usize>;

    async fn pre_start(
        &self,
        _myself: ActorRef<usize>,
        sender: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(sender)
    }

    async fn handle(
        &self,
        _myself: ActorRef<usize>,
        number: usize,
        sender: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Ok(sender.send(number)?)
    }
}

async fn echo(branch: &Branch) -> (Arc<Incarnation>, ActorRef<usize>, UnboundedReceiver<usize>) {
    let (sender, received) = mpsc::unbounded_channel();
    let incarnation = branch.add("echo");
    let args = (Arc::clone(&incarnation), sender);
    let (actor, _join) = Actor::spawn(None, Supervised(Echo), args).await.unwrap();
    incarnation.on_started(actor.get_cell());
    (incarnation, actor, received)
}

/// What the actor has handled once all tasks are idle: only then does the paused clock advance.
async fn handled(received: &mut UnboundedReceiver<usize>) -> Vec<usize> {
    tokio::time::sleep(Duration::from_millis(1)).await;
    std::iter::from_fn(|| received.try_recv().ok()).collect()
}

fn root() -> Branch {
    Arc::new(ActorTree::new(NodeId(1), None)).root()
}

#[tokio::test(start_paused = true)]
async fn resume_delivers_held_messages_in_order() {
    let (incarnation, actor, mut received) = echo(&root()).await;
    incarnation.pause();
    (0..3).for_each(|number| actor.cast(number).unwrap());
    assert!(handled(&mut received).await.is_empty());
    incarnation.resume();
    assert_eq!(handled(&mut received).await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn pause_ends_at_the_limit_and_loses_no_message() {
    let (incarnation, actor, mut received) = echo(&root()).await;
    incarnation.pause();
    (1..HELD_MAX).for_each(|number| actor.cast(number).unwrap());
    assert!(handled(&mut received).await.is_empty());
    actor.cast(HELD_MAX).unwrap();
    for number in 1..=HELD_MAX {
        let next = tokio::time::timeout(Duration::from_secs(1), received.recv());
        assert_eq!(next.await, Ok(Some(number)));
    }
    assert!(!incarnation.is_paused());
}

#[tokio::test(start_paused = true)]
async fn paused_actor_ends_on_kill_panic_and_stop() {
    let branch = root();
    for (restarts, ending) in (0..).zip(["kill", "panic", "stop"]) {
        let (incarnation, actor, mut received) = echo(&branch).await;
        assert_eq!(incarnation.restarts(), restarts);
        incarnation.pause();
        actor.cast(1).unwrap();
        assert!(handled(&mut received).await.is_empty());
        match ending {
            "kill" => incarnation.kill(),
            "panic" => incarnation.panic(),
            _ => actor.stop(None),
        }
        assert!(handled(&mut received).await.is_empty(), "{ending}");
        assert!(received.is_closed() && !incarnation.is_paused(), "{ending}");
        assert_eq!(incarnation.uptime(), None, "{ending}");
    }
}

#[tokio::test(start_paused = true)]
async fn children_follow_their_supervisor_and_orphans_expire() {
    let tree = Arc::new(ActorTree::new(NodeId(1), None));
    let names = || tree.actors().iter().map(|actor| actor.name.to_string()).collect::<Vec<_>>();
    tree.root().add("b");
    let removed = tree.root().add("c");
    tree.branch("b").add("d");
    tree.branch("b").add("a").on_orphaned();
    assert_eq!(names(), ["b", "a", "d", "c"]);
    tree.root().remove(&removed);
    tokio::time::sleep(ORPHAN_GRACE).await;
    assert_eq!(names(), ["b", "d"]);
}
