//! Decides what happens to the calls that pass a relay or reach a stub. A scenario sets a trap,
//! which holds one call, and then chooses the fate of what is held.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::io;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::history::event::{CallFailure, DependencyCall};
use crate::history::now_ms;
use crate::ids::{Ids, Number};

/// How much of the bodies of HTTP requests is in memory at once.
const BODIES_BYTES_MAX: usize = 128 << 20;

/// A client can connect in a tight loop, so only one refusal is reported in this time.
const REFUSALS_INTERVAL_MS: f64 = 100.0;

/// So many rejected calls of one outage are all reported, and the others like refusals.
const REJECTIONS_REPORTED: usize = 1000;

/// How many calls after an id are told apart, and how many are tried if no call shows one.
const TURNS_MAX: usize = 7;
const BLIND_TURNS: usize = 5;

const KINDS_MAX: usize = 12;
const HELD_MAX: usize = 256;

pub struct Gate {
    pub ids: Ids,
    /// A permit for each byte of a request's body.
    pub body_budget: Semaphore,
    is_down: watch::Sender<bool>,
    state: Mutex<State>,
    notices: mpsc::Sender<(f64, Notice)>,
}

#[derive(Default)]
struct State {
    trap: Option<Trap>,
    /// How many traps have been set.
    traps: u64,
    /// The ids in the call that the last trap has caught.
    caught: BTreeSet<Number>,
    is_holding_all: bool,
    /// Every request with one of these ids is held.
    held_records: BTreeSet<Number>,
    /// The fate of every call for a record, and how many calls have had it.
    rejection: Option<(Fate, usize)>,
    held: Vec<oneshot::Sender<Fate>>,
    /// The kinds of calls that have been seen.
    kinds: BTreeSet<CallKind>,
    has_all_kinds: bool,
    refused_ms: f64,
    warnings: HashSet<&'static str>,
    /// For a stub: how many requests it has accepted, and the hashes of their keys.
    accepted: i64,
    keys: HashSet<u64>,
}

/// A request or a response that does not simply pass.
struct Interception {
    fate: oneshot::Receiver<Fate>,
    /// Whether the history learns of its failure.
    is_reported: bool,
}

/// Whether bytes from the application begin a call, or belong to the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallPart {
    Start,
    Continuation,
}

/// One of the kinds of call that the application makes for a record.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallKind {
    /// Over TCP: how many calls after the last one with an id it is. A commit has none. If no call
    /// shows an id, it counts from the moment at which the trap is set.
    pub turn: usize,
    /// Over TCP: how many earlier calls of its connection have had the same id.
    pub repeats: usize,
    /// For HTTP: the method and the path.
    pub route: Option<String>,
    /// It has an id, or follows one. Any other call could be a health check.
    pub is_work: bool,
}

/// Which call to hold.
#[derive(Debug, Clone)]
pub struct Trap {
    pub side: GateSide,
    pub kind: CallKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateSide {
    /// The call has not been executed.
    Request,
    Response,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Pass,
    /// What is held is dropped, and its connection is reset.
    Reset,
    /// An HTTP request gets this status, and is not executed.
    Status(u16),
}

/// What the history has to learn.
#[derive(Debug, PartialEq, Eq)]
pub enum Notice {
    Failed(DependencyCall),
    /// A stub has accepted a request, after so many others.
    Accepted {
        records: BTreeSet<Number>,
        position: i64,
    },
    /// The rest of a sentence that begins with "A call".
    Warning(&'static str),
    /// Like `Warning`, for a limit of the test's own. The application can no longer be judged.
    Overload(&'static str),
}

/// The current call of one connection.
#[derive(Debug, Default)]
pub struct CallExchange {
    /// For HTTP: the method and the path.
    route: Option<String>,
    pub records: BTreeSet<Number>,
    /// How many calls have begun since the last with an id.
    since_id: Option<usize>,
    /// The ids of that call, and how many calls before it have had one of them.
    last_ids: (BTreeSet<Number>, usize),
    /// The number of the current trap, and how many calls have begun since it was set.
    since_trap: (u64, usize),
}

impl CallExchange {
    /// Each HTTP request is an exchange of its own.
    pub fn of_route(route: String) -> CallExchange {
        CallExchange { route: Some(route), ..CallExchange::default() }
    }

    fn kind(&self) -> CallKind {
        let turn = self.since_id.filter(|turn| *turn <= TURNS_MAX);
        let repeats = if turn == Some(0) { self.last_ids.1.min(TURNS_MAX) } else { 0 };
        CallKind {
            turn: turn.unwrap_or(0),
            repeats,
            route: self.route.clone(),
            is_work: turn.is_some(),
        }
    }
}

impl State {
    fn end_faults(&mut self, fate: Fate) {
        self.trap = None;
        self.is_holding_all = false;
        self.held_records.clear();
        self.rejection = None;
        for caller in self.held.drain(..) {
            _ = caller.send(fate);
        }
    }

    /// Whether a call is for a record. If no HTTP request shows an id, any of them can be.
    fn is_for_record(&self, exchange: &CallExchange) -> bool {
        !exchange.records.is_empty()
            || (exchange.route.is_some() && !self.kinds.iter().any(|kind| kind.is_work))
    }

    /// Whether the trap catches this request or response, which uses the trap up.
    fn springs_trap(&mut self, exchange: &CallExchange, side: GateSide) -> bool {
        let (trap, calls) = exchange.since_trap;
        let is_current = trap == self.traps;
        let sprung = self.trap.take_if(|Trap { side: own, kind }| {
            let is_blind = !kind.is_work && kind.route.is_none();
            *own == side
                && is_current
                && if is_blind { calls >= kind.turn } else { *kind == exchange.kind() }
        });
        if sprung.is_some() {
            self.caught.clone_from(&exchange.records);
        }
        sprung.is_some()
    }

    /// Returns `None` for a request or a response that passes at once.
    fn intercept(&mut self, exchange: &CallExchange, side: GateSide) -> Option<Interception> {
        let is_request = side == GateSide::Request;
        if let Some((fate, count)) = self.rejection
            && is_request
            && self.is_for_record(exchange)
        {
            self.rejection = Some((fate, count + 1));
            let (sender, receiver) = oneshot::channel();
            _ = sender.send(fate);
            let is_reported = count < REJECTIONS_REPORTED || self.is_refusal_due();
            return Some(Interception { fate: receiver, is_reported });
        }
        let is_held = self.springs_trap(exchange, side)
            || self.is_holding_all
            || (is_request && !self.held_records.is_disjoint(&exchange.records));
        if !is_held {
            return None;
        }
        let (sender, fate) = oneshot::channel();
        self.held.retain(|caller| !caller.is_closed());
        if self.held.len() == HELD_MAX {
            // Its client has most likely given up, but its connection would count as open.
            drop(self.held.remove(0));
        }
        self.held.push(sender);
        Some(Interception { fate, is_reported: true })
    }

    /// Whether it is time to report another refusal. If so, the next interval begins.
    fn is_refusal_due(&mut self) -> bool {
        let is_due = now_ms() - self.refused_ms >= REFUSALS_INTERVAL_MS;
        if is_due {
            self.refused_ms = now_ms();
        }
        is_due
    }
}

impl Gate {
    pub fn new(ids: Ids, notices: mpsc::Sender<(f64, Notice)>) -> Gate {
        let body_budget = Semaphore::new(BODIES_BYTES_MAX);
        let is_down = watch::Sender::new(false);
        Gate { ids, body_budget, is_down, state: Mutex::default(), notices }
    }

    /// The kinds of call that a scenario should hit, beginning with one that has an id.
    pub fn kinds(&self) -> Vec<CallKind> {
        let mut kinds: Vec<_> = self.state.lock().kinds.iter().cloned().collect();
        if kinds.iter().any(|kind| kind.is_work) {
            kinds.retain(|kind| kind.is_work || kind.route.is_some());
        } else if kinds.first().is_some_and(|kind| kind.route.is_none()) {
            kinds =
                (0..BLIND_TURNS).map(|turn| CallKind { turn, ..CallKind::default() }).collect();
        }
        kinds.sort_by_key(|kind| !kind.is_work);
        kinds
    }

    /// Forgets the calls so far, such as those with which the application has started.
    pub fn forget_kinds(&self) {
        self.state.lock().kinds.clear();
    }

    /// Ignores the calls from now on, such as those that handle a fault.
    pub fn keep_kinds(&self) {
        self.state.lock().has_all_kinds = true;
    }

    /// Takes the calls over TCP for ones without ids.
    pub fn forget_ids(&self) {
        let kinds = &mut self.state.lock().kinds;
        if kinds.iter().all(|kind| kind.route.is_none()) {
            *kinds = [CallKind::default()].into();
        }
    }

    pub fn set_trap(&self, trap: Trap) {
        let mut state = self.state.lock();
        state.trap = Some(trap);
        state.traps += 1;
    }

    /// From now on, nothing passes in either direction.
    pub fn hold_all(&self) {
        self.state.lock().is_holding_all = true;
    }

    /// From now on, also holds the other requests for the records of the call that is caught, such
    /// as its retries. Returns those records, of which there are none if it has shown no id.
    pub fn hold_caught_records(&self) -> BTreeSet<Number> {
        let mut state = self.state.lock();
        state.held_records = state.caught.clone();
        state.caught.clone()
    }

    /// Gives this fate to what is held, and from now on to every call for a record. Connections
    /// can still be opened and checked.
    pub fn reject_work(&self, fate: Fate) {
        let mut state = self.state.lock();
        state.end_faults(fate);
        state.rejection = Some((fate, 0));
    }

    pub fn is_holding(&self) -> bool {
        self.state.lock().held.iter().any(|caller| !caller.is_closed())
    }

    /// Resets all connections, and those that follow.
    pub fn go_down(&self) {
        self.reopen(Fate::Reset);
        self.is_down.send_replace(true);
    }

    /// Ends all faults. What is held gets this fate.
    pub fn reopen(&self, fate: Fate) {
        self.state.lock().end_faults(fate);
        self.is_down.send_replace(false);
    }

    /// Serves a connection, unless or until the dependency is down.
    pub async fn while_up(&self, served: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let mut changes = self.is_down.subscribe();
        let down = async { drop(changes.wait_for(|is_down| *is_down).await) };
        if !*self.is_down.borrow() {
            tokio::select! {
                biased;
                outcome = served => return outcome,
                () = down => {}
            }
        }
        let is_due = self.state.lock().is_refusal_due();
        if is_due {
            let request = None;
            let records = Vec::new();
            let failure = CallFailure::Disconnected;
            self.notify(Notice::Failed(DependencyCall { request, records, failure })).await;
        }
        Err(io::ErrorKind::ConnectionReset.into())
    }

    /// Notes the ids in a part of a connection's call.
    pub fn note_call_part(
        &self,
        exchange: &mut CallExchange,
        part: CallPart,
        records: BTreeSet<Number>,
    ) {
        let is_new = part == CallPart::Start;
        let mut state = self.state.lock();
        let has_id = !records.is_empty();
        if has_id {
            let (earlier, repeats) = &exchange.last_ids;
            let repeats =
                if earlier.is_disjoint(&records) { 0 } else { repeats + usize::from(is_new) };
            exchange.last_ids = (records.clone(), repeats);
        }
        if is_new || has_id {
            exchange.records = records;
        }
        let step = usize::from(is_new);
        exchange.since_id =
            if has_id { Some(0) } else { exchange.since_id.map(|turn| turn + step) };
        let (trap, calls) = exchange.since_trap;
        exchange.since_trap = (state.traps, if trap == state.traps { calls + step } else { 0 });
        if !state.has_all_kinds && state.kinds.len() < KINDS_MAX {
            state.kinds.insert(exchange.kind());
        }
    }

    /// Waits while a request or a response is held, and returns its fate. The future does not
    /// borrow the exchange, which the connection's other direction may need meanwhile.
    pub fn pass(
        &self,
        exchange: &CallExchange,
        side: GateSide,
    ) -> impl Future<Output = Fate> + use<'_> {
        let mut state = self.state.lock();
        if !state.has_all_kinds && state.kinds.is_empty() {
            // A subscriber only receives.
            state.kinds.insert(CallKind::default());
        }
        let intercepted = state.intercept(exchange, side).map(|interception| {
            (interception, exchange.route.clone(), exchange.records.iter().copied().collect())
        });
        async move {
            let Some((interception, request, records)) = intercepted else { return Fate::Pass };
            let fate = interception.fate.await.unwrap_or(Fate::Reset);
            let failure = match (fate, side) {
                (Fate::Pass, _) => return fate,
                (Fate::Status(status), _) => CallFailure::Status(status),
                (Fate::Reset, GateSide::Request) => CallFailure::NotExecuted,
                (Fate::Reset, GateSide::Response) => CallFailure::ResponseLost,
            };
            if interception.is_reported {
                self.notify(Notice::Failed(DependencyCall { request, records, failure })).await;
            }
            fate
        }
    }

    /// Reports, only once, a trouble that no scenario has caused.
    pub async fn warn(&self, text: &'static str) {
        let is_new = self.state.lock().warnings.insert(text);
        if is_new {
            self.notify(Notice::Warning(text)).await;
        }
    }

    /// Warns if the real service fails an attempt to reach it.
    pub async fn reach<T>(&self, attempt: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let outcome = attempt.await;
        if outcome.is_err() {
            self.warn("failed, because the real service has not responded").await;
        }
        outcome
    }

    /// Executes a request to a stub. Requests with the same `key` count once.
    pub async fn accept(&self, records: &BTreeSet<Number>, key: Option<impl Hash>) {
        // With its place reserved, no reset can come between a request's key and its result.
        let Ok(place) = self.notices.reserve().await else { return };
        let state = &mut *self.state.lock();
        let key = key.map(|key| RandomState::hash_one(state.keys.hasher(), key));
        if !records.is_empty() && key.is_none_or(|key| state.keys.insert(key)) {
            let records = records.clone();
            let position = state.accepted;
            place.send((now_ms(), Notice::Accepted { records, position }));
            state.accepted += 1;
        }
    }

    pub async fn notify(&self, notice: Notice) {
        // It fails only once the run has ended.
        self.notices.send((now_ms(), notice)).await.ok();
    }
}
