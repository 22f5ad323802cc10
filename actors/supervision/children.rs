//! A supervisor's children: starts them, notices when they end, and restarts them after the pause
//! that [`crate::supervision`] decides. It lists them in the node's [`crate::supervision::tree`].
//!
//! [`crate::supervision::supervisor`] passes it every supervision event and every [`ChildMsg`].
//! Each may result in a [`ChildChange`], to which the supervisor reacts.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use net::BoxFuture;
use ractor::{
    Actor, ActorCell, ActorId, ActorProcessingErr, ActorStatus, Message, SpawnErr,
    SupervisionEvent,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::runtime::tasks::Tasks;
use crate::supervision::tree::supervised::Supervised;
use crate::supervision::tree::{Branch, Incarnation};
use crate::supervision::{
    self, Ending, OFFLINE_PAUSE, RestartHistory, RestartPolicy, SupervisorAction,
};

/// Pause before retrying a child whose start failed with [`NotReady`].
const NOT_READY_PAUSE: Duration = Duration::from_millis(50);

/// The result of a child's start, or the end of the backoff before its restart; sent to the
/// supervisor's own mailbox.
#[derive(Debug)]
pub struct ChildMsg<K> {
    key: K,
    /// Start generation; messages from earlier starts of the child are ignored.
    start: u64,
    event: ChildEvent,
}

#[derive(Debug)]
enum ChildEvent {
    Started(Result<ActorCell, SpawnErr>),
    PauseEnded,
}

/// A change in a child's state.
#[derive(Debug)]
pub enum ChildChange<K> {
    /// The child is running, for the first time or again.
    Running(K, ActorCell),
    /// The child ended or failed to start. If it is to be restarted, [`ChildChange::Due`] follows.
    Ended(EndedChild<K>),
    /// Time to restart the child, with up-to-date arguments.
    Due(K),
}

/// A child that ended.
#[derive(Debug)]
pub struct EndedChild<K> {
    pub key: K,
    pub ending: Ending,
    /// The decision of the supervision policy.
    pub verdict: SupervisorAction,
}

impl<K: Debug> EndedChild<K> {
    /// Returns an error if the supervisor has to fail with its child.
    ///
    /// # Errors
    /// The verdict is [`SupervisorAction::Escalate`].
    pub fn escalate(&self) -> Result<(), ActorProcessingErr> {
        match self.verdict {
            SupervisorAction::Escalate => {
                let child = &self.key;
                let why = self.ending.why();
                Err(format!("{child:?} ended too often, most recently because {why}").into())
            }
            SupervisorAction::Restart(_) | SupervisorAction::Stop | SupervisorAction::GiveUp => {
                Ok(())
            }
        }
    }
}

/// A child cannot start right now, though nothing is wrong with it. It is retried soon, and this
/// does not count as a failure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotReady(pub String);

/// Runs a future as a task of the supervisor, which then receives its result.
type SpawnTask<K> = Box<dyn Fn(BoxFuture<'static, ChildMsg<K>>) + Send + Sync>;

/// Spawns one incarnation of a child.
#[derive(Debug)]
pub struct Spawner {
    supervisor: ActorCell,
    incarnation: Arc<Incarnation>,
}

/// The children of one supervisor, by a key that survives their restarts.
pub struct Children<K> {
    supervisor: ActorCell,
    spawn_task: SpawnTask<K>,
    branch: Branch,
    policy_of: fn(&K) -> RestartPolicy,
    /// Once cancelled, nothing is restarted.
    stopped: CancellationToken,
    entries: BTreeMap<K, Entry>,
    keys: HashMap<ActorId, K>,
    starts: u64,
    began: Instant,
}

#[derive(Debug)]
struct Entry {
    cell: Option<ActorCell>,
    incarnation: Arc<Incarnation>,
    /// Number of the latest start.
    start: u64,
    /// The child failed too often and has not run since.
    offline: bool,
    history: RestartHistory,
    /// The value of [`Branch::resets`] when the child last ended.
    resets: u64,
}

impl<K: Debug> Debug for Children<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Children").field("entries", &self.entries).finish_non_exhaustive()
    }
}

impl<K> Drop for Children<K> {
    fn drop(&mut self) {
        for entry in self.entries.values() {
            entry.incarnation.on_orphaned();
        }
    }
}

impl<K: Ord + Clone + Debug + Send + 'static> Children<K> {
    /// No children yet. `wrap` turns a [`ChildMsg`] into a message of the supervisor.
    pub fn new<M: Message>(
        supervisor: &Tasks<M>,
        branch: Branch,
        stopped: CancellationToken,
        policy_of: fn(&K) -> RestartPolicy,
        wrap: fn(ChildMsg<K>) -> M,
    ) -> Children<K> {
        let tasks = supervisor.clone();
        Children {
            supervisor: supervisor.actor().clone(),
            spawn_task: Box::new(move |work| drop(tasks.spawn(work.map(wrap)))),
            branch,
            policy_of,
            stopped,
            entries: BTreeMap::new(),
            keys: HashMap::new(),
            starts: 0,
            began: Instant::now(),
        }
    }

    /// Starts an actor as the child `key`, in the background. `name` is its name in the tree.
    pub fn spawn<A: Actor>(&mut self, key: K, name: &str, actor: A, args: A::Arguments) {
        // A start's future is large. The box is allocated only when the task runs, so thousands of
        // queued starts do not each hold one.
        self.start(key, name, |spawner| async move { Box::pin(spawner.spawn(actor, args)).await });
    }

    /// Like [`Children::spawn`], but waits for the start: for children that start quickly or that
    /// the supervisor cannot do without.
    pub async fn spawn_and_wait<A: Actor>(
        &mut self,
        key: K,
        name: &str,
        actor: A,
        args: A::Arguments,
    ) -> Option<ChildChange<K>> {
        let (number, spawner) = self.begin(&key, name);
        let event = ChildEvent::Started(spawner.spawn(actor, args).await);
        self.on_message(ChildMsg { key, start: number, event })
    }

    /// Starts the child `key` in the background, by running the future that `start` returns.
    pub fn start<F: Future<Output = Result<ActorCell, SpawnErr>> + Send + 'static>(
        &mut self,
        key: K,
        name: &str,
        start: impl FnOnce(Spawner) -> F,
    ) {
        let (number, spawner) = self.begin(&key, name);
        let start = start(spawner);
        (self.spawn_task)(Box::pin(async move {
            ChildMsg { key, start: number, event: ChildEvent::Started(start.await) }
        }));
    }

    /// Starts a child that the supervisor cannot start without, and waits for it. A failure is not
    /// logged here, since the supervisor fails with it.
    ///
    /// # Errors
    /// Why the child did not start, as the child describes it.
    pub async fn start_required<F: Future<Output = Result<ActorCell, SpawnErr>>>(
        &mut self,
        key: K,
        name: &str,
        start: impl FnOnce(Spawner) -> F,
    ) -> Result<(), ActorProcessingErr> {
        let (_number, spawner) = self.begin(&key, name);
        let cell = start(spawner).await.map_err(|error| why_not_started(&error))?;
        // If it has ended already, its supervision event is still queued, with the real reason.
        self.on_running(key, cell);
        Ok(())
    }

    /// Like [`Children::start_required`], for an actor.
    ///
    /// # Errors
    /// Why the child did not start, as the child describes it.
    pub async fn spawn_required<A: Actor>(
        &mut self,
        key: K,
        name: &str,
        actor: A,
        args: A::Arguments,
    ) -> Result<(), ActorProcessingErr> {
        self.start_required(key, name, |spawner| spawner.spawn(actor, args)).await
    }

    fn begin(&mut self, key: &K, name: &str) -> (u64, Spawner) {
        let incarnation = self.branch.add(name);
        self.starts += 1;
        let start = self.starts;
        let entry = self.entries.entry(key.clone()).or_insert_with(|| Entry {
            cell: None,
            incarnation: Arc::clone(&incarnation),
            start,
            offline: false,
            history: RestartHistory::default(),
            resets: 0,
        });
        entry.start = start;
        entry.incarnation = Arc::clone(&incarnation);
        (start, Spawner { supervisor: self.supervisor.clone(), incarnation })
    }

    /// Handles the result of a start or the end of a pause. Ignores it if the child was forgotten
    /// or restarted meanwhile.
    pub fn on_message(&mut self, message: ChildMsg<K>) -> Option<ChildChange<K>> {
        let ChildMsg { key, start, event } = message;
        let current = self.entries.get_mut(&key).filter(|entry| entry.start == start);
        match (current, event) {
            (Some(_), ChildEvent::Started(Ok(cell))) if has_ended(&cell) => {
                // Its supervision event came first, and was ignored because the actor was not
                // known yet.
                self.on_ended(key, Ending::Failed("it ended right after its start".to_owned()))
            }
            (Some(_), ChildEvent::Started(Ok(cell))) => self.on_running(key, cell),
            (None, ChildEvent::Started(Ok(cell))) => {
                cell.stop(None);
                None
            }
            (Some(_), ChildEvent::Started(Err(error))) => match not_ready_reason(&error) {
                Some(why) => {
                    tracing::debug!(child = ?key, why, "the child cannot start yet");
                    self.pause(key.clone(), start, NOT_READY_PAUSE);
                    let ending = Ending::StartFailed(why);
                    let verdict = SupervisorAction::Restart(NOT_READY_PAUSE);
                    Some(ChildChange::Ended(EndedChild { key, ending, verdict }))
                }
                None => self.on_ended(key, Ending::StartFailed(why_not_started(&error))),
            },
            (Some(entry), ChildEvent::PauseEnded) if entry.cell.is_none() => {
                (!self.is_stopped()).then_some(ChildChange::Due(key))
            }
            (_, ChildEvent::Started(Err(_)) | ChildEvent::PauseEnded) => None,
        }
    }

    /// Handles a supervision event. Returns a change only if a current child ended: forgotten and
    /// replaced children are ignored.
    pub fn on_event(&mut self, event: &SupervisionEvent) -> Option<ChildChange<K>> {
        let (child, ending) = ending_of(event)?;
        let key = self.keys.remove(&child)?;
        self.on_ended(key, ending)
    }

    fn on_running(&mut self, key: K, cell: ActorCell) -> Option<ChildChange<K>> {
        let entry = self.entries.get_mut(&key)?;
        self.keys.insert(cell.get_id(), key.clone());
        entry.cell = Some(cell.clone());
        entry.incarnation.on_started(cell.clone());
        entry.offline = false;
        Some(ChildChange::Running(key, cell))
    }

    fn on_ended(&mut self, key: K, ending: Ending) -> Option<ChildChange<K>> {
        let now = self.began.elapsed();
        let entry = self.entries.get_mut(&key)?;
        entry.cell = None;
        let resets = self.branch.resets();
        if std::mem::replace(&mut entry.resets, resets) != resets {
            entry.history = RestartHistory::default();
            entry.offline = false;
        }
        let mut verdict =
            supervision::on_child_ended((self.policy_of)(&key), &ending, &mut entry.history, now);
        if entry.offline && matches!(verdict, SupervisorAction::Restart(_)) {
            verdict = SupervisorAction::GiveUp;
        }
        entry.offline = verdict == SupervisorAction::GiveUp;
        let child = self.branch.path_of(&entry.incarnation);
        log_ending(&child, &ending, &verdict, self.stopped.is_cancelled());
        if verdict != SupervisorAction::Stop && !self.stopped.is_cancelled() {
            self.branch.report_restart(&entry.incarnation, ending.why());
        }
        let start = entry.start;
        match verdict {
            SupervisorAction::Restart(pause) => self.pause(key.clone(), start, pause),
            SupervisorAction::GiveUp => self.pause(key.clone(), start, OFFLINE_PAUSE),
            SupervisorAction::Stop => drop(self.forget(&key)),
            SupervisorAction::Escalate => {}
        }
        Some(ChildChange::Ended(EndedChild { key, ending, verdict }))
    }

    fn pause(&self, key: K, start: u64, pause: Duration) {
        let backoff = self.branch.backoff(pause);
        (self.spawn_task)(Box::pin(async move {
            backoff.await;
            ChildMsg { key, start, event: ChildEvent::PauseEnded }
        }));
    }

    /// Stops a child and forgets it, even while it is starting. It causes no further changes.
    pub fn stop_and_forget(&mut self, key: &K) {
        if let Some(cell) = self.forget(key) {
            cell.stop(None);
        }
    }

    /// Stops and forgets all children.
    pub fn stop_all(&mut self) {
        let keys: Vec<K> = self.entries.keys().cloned().collect();
        for key in &keys {
            self.stop_and_forget(key);
        }
    }

    /// Forgets a child without stopping it. Returns it if it is running.
    pub fn forget(&mut self, key: &K) -> Option<ActorCell> {
        let entry = self.entries.remove(key)?;
        self.branch.remove(&entry.incarnation);
        let cell = entry.cell?;
        self.keys.remove(&cell.get_id());
        Some(cell)
    }

    /// Whether the child is running, starting or due to be restarted.
    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    /// Whether the node has ended, so that nothing is restarted any more.
    pub fn is_stopped(&self) -> bool {
        self.stopped.is_cancelled()
    }
}

impl Spawner {
    /// Starts the actor under its supervisor, on the current runtime.
    ///
    /// # Errors
    /// Its `pre_start` failed.
    pub async fn spawn<A: Actor>(
        self,
        actor: A,
        args: A::Arguments,
    ) -> Result<ActorCell, SpawnErr> {
        let actor = Supervised(actor);
        let args = (self.incarnation, args);
        let (actor, _join) = Actor::spawn_linked(None, actor, args, self.supervisor).await?;
        Ok(actor.get_cell())
    }
}

/// Which actor ended, and how; `None` for any other event.
pub fn ending_of(event: &SupervisionEvent) -> Option<(ActorId, Ending)> {
    match event {
        SupervisionEvent::ActorFailed(cell, error) => {
            Some((cell.get_id(), Ending::Failed(error.to_string())))
        }
        SupervisionEvent::ActorTerminated(cell, _last_state, Some(reason)) => {
            Some((cell.get_id(), Ending::Killed(reason.clone())))
        }
        SupervisionEvent::ActorTerminated(cell, _last_state, None) => {
            Some((cell.get_id(), Ending::Stopped))
        }
        SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => None,
    }
}

/// Whether an actor has ended, or is about to.
pub fn has_ended(cell: &ActorCell) -> bool {
    matches!(cell.get_status(), ActorStatus::Stopping | ActorStatus::Stopped)
}

fn not_ready_reason(error: &SpawnErr) -> Option<String> {
    let SpawnErr::StartupFailed(inner) = error else { return None };
    inner.downcast_ref::<NotReady>().map(|NotReady(why)| why.clone())
}

/// The innermost message of a failed start. ractor wraps it in text of its own that speaks of a
/// panic even where there was none.
pub fn why_not_started(error: &SpawnErr) -> String {
    match error {
        SpawnErr::StartupFailed(inner) => match inner.downcast_ref::<SpawnErr>() {
            Some(inner) => why_not_started(inner),
            None => inner.to_string(),
        },
        other => other.to_string(),
    }
}

fn log_ending(child: &str, ending: &Ending, verdict: &SupervisorAction, node_is_ending: bool) {
    match ending {
        Ending::Stopped => tracing::debug!(%child, "child stopped on request"),
        // While a node stops, actors fail because those they depend on have already ended.
        _ if node_is_ending => tracing::debug!(%child, ?ending, "child ended with its node"),
        Ending::Failed(why) | Ending::Killed(why) | Ending::StartFailed(why) => {
            tracing::warn!(%child, why, ?verdict, "child ended");
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::NodeId;
    use ractor::ActorRef;
    use tokio::sync::mpsc;

    use super::*;
    use crate::runtime::tasks::TaskScope;
    use crate::supervision::tree::ActorTree;

    #[test]
    fn nested_spawn_error_reports_the_innermost_message() {
        let inner = SpawnErr::StartupFailed("port 9092 is in use".into());
        let outer = SpawnErr::StartupFailed(Box::new(inner));
        assert_eq!(why_not_started(&outer), "port 9092 is in use");
    }

    const RESTARTED: Duration = Duration::from_secs(5);

    /// A supervisor controlled by a test, to which it reports every change.
    struct Parent;

    #[derive(Debug)]
    enum ParentMsg {
        Child(ChildMsg<&'static str>),
        Start(Start),
        /// Starts a required child that is stopped before its start returns.
        StartRequired,
        Forget,
    }

    /// How a test child starts.
    #[derive(Debug, Clone, Copy)]
    enum Start {
        Well,
        NotReady,
        Failing,
        /// It ends before its start is reported.
        EndingAtOnce,
    }

    struct ParentState {
        _scope: TaskScope,
        children: Children<&'static str>,
        changes: mpsc::UnboundedSender<ChildChange<&'static str>>,
    }

    struct Child;

    impl Actor for Child {
        type Msg = ();
        type State = ();
        type Arguments = Start;

        async fn pre_start(
            &self,
            _myself: ActorRef<()>,
            start: Start,
        ) -> Result<(), ActorProcessingErr> {
            match start {
                Start::NotReady => Err(NotReady("busy".to_owned()).into()),
                Start::Failing => Err("broken".into()),
                Start::Well | Start::EndingAtOnce => Ok(()),
            }
        }
    }

    impl Actor for Parent {
        type Msg = ParentMsg;
        type State = ParentState;
        type Arguments = mpsc::UnboundedSender<ChildChange<&'static str>>;

        async fn pre_start(
            &self,
            myself: ActorRef<ParentMsg>,
            changes: Self::Arguments,
        ) -> Result<ParentState, ActorProcessingErr> {
            let (tasks, _scope) = Tasks::new(&myself);
            let children = Children::new(
                &tasks,
                Arc::new(ActorTree::new(NodeId(1), None)).root(),
                CancellationToken::new(),
                |_| RestartPolicy::ThenOffline,
                ParentMsg::Child,
            );
            Ok(ParentState { children, changes, _scope })
        }

        async fn handle(
            &self,
            _myself: ActorRef<ParentMsg>,
            message: ParentMsg,
            state: &mut ParentState,
        ) -> Result<(), ActorProcessingErr> {
            let change = match message {
                ParentMsg::Child(message) => state.children.on_message(message),
                ParentMsg::Forget => {
                    state.children.stop_and_forget(&"child");
                    None
                }
                ParentMsg::Start(Start::EndingAtOnce) => {
                    let start = |spawner: Spawner| async move {
                        let started = spawner.spawn(Child, Start::EndingAtOnce).await?;
                        started.kill();
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        Ok(started)
                    };
                    state.children.start("child", "child", start);
                    None
                }
                ParentMsg::StartRequired => {
                    let start = |spawner: Spawner| async move {
                        let started = spawner.spawn(Child, Start::Well).await?;
                        started.stop_and_wait(Some("its reason".to_owned()), None).await.unwrap();
                        Ok(started)
                    };
                    state.children.start_required("child", "child", start).await?;
                    None
                }
                ParentMsg::Start(start) => {
                    state.children.spawn("child", "child", Child, start);
                    None
                }
            };
            change.into_iter().for_each(|change| drop(state.changes.send(change)));
            Ok(())
        }

        async fn handle_supervisor_evt(
            &self,
            _myself: ActorRef<ParentMsg>,
            event: SupervisionEvent,
            state: &mut ParentState,
        ) -> Result<(), ActorProcessingErr> {
            let change = state.children.on_event(&event);
            change.into_iter().for_each(|change| drop(state.changes.send(change)));
            Ok(())
        }
    }

    type Changes = mpsc::UnboundedReceiver<ChildChange<&'static str>>;

    async fn parent() -> (ActorRef<ParentMsg>, Changes) {
        let (sender, changes) = mpsc::unbounded_channel();
        (Actor::spawn(None, Parent, sender).await.unwrap().0, changes)
    }

    async fn next(changes: &mut Changes) -> ChildChange<&'static str> {
        tokio::time::timeout(RESTARTED, changes.recv()).await.expect("a change").unwrap()
    }

    #[tokio::test]
    async fn child_is_due_for_restart_however_early_it_exits() {
        let (parent, mut changes) = parent().await;
        for start in [Start::Failing, Start::NotReady, Start::EndingAtOnce] {
            parent.cast(ParentMsg::Start(start)).unwrap();
            let ended = next(&mut changes).await;
            assert!(matches!(ended, ChildChange::Ended(_)), "{start:?}: {ended:?}");
            let due = next(&mut changes).await;
            assert!(matches!(due, ChildChange::Due("child")), "{start:?}: {due:?}");
        }
        parent.cast(ParentMsg::Start(Start::Well)).unwrap();
        let ChildChange::Running(_, cell) = next(&mut changes).await else { panic!("it runs") };
        cell.kill();
        assert!(matches!(next(&mut changes).await, ChildChange::Ended(_)));
        assert!(matches!(next(&mut changes).await, ChildChange::Due("child")));
    }

    #[tokio::test]
    async fn a_required_child_that_ends_at_once_is_reported_with_its_reason() {
        let (parent, mut changes) = parent().await;
        parent.cast(ParentMsg::StartRequired).unwrap();
        let ChildChange::Ended(ended) = next(&mut changes).await else { panic!("it ended") };
        assert_eq!(ended.ending.why(), "its reason");
    }

    #[tokio::test]
    async fn child_removed_during_startup_is_not_reported() {
        let (parent, mut changes) = parent().await;
        parent.cast(ParentMsg::Start(Start::EndingAtOnce)).unwrap();
        parent.cast(ParentMsg::Forget).unwrap();
        parent.cast(ParentMsg::Start(Start::Well)).unwrap();
        let ChildChange::Running(_, cell) = next(&mut changes).await else {
            panic!("the second runs")
        };
        assert!(tokio::time::timeout(Duration::from_millis(200), changes.recv()).await.is_err());
        assert!(!has_ended(&cell));
    }
}
