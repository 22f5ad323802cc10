//! The requests that one rule holds, and how its hold ends.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A held request outlives its connection, so their number needs a limit of its own.
const REQUESTS_MAX: usize = 10_000;

/// How a hold has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldEnd {
    /// The held requests continue.
    Released,
    /// The connections of its requests are closed.
    Dropped,
    /// Nobody has ended it in time, and its requests continue.
    Expired,
}

/// Why a hold has not taken a request.
#[derive(Debug, Clone, Copy)]
pub enum NotHeld {
    Ended(HoldEnd),
    Full,
}

/// A request that is being held.
#[derive(Debug)]
pub struct HeldRequest {
    /// Such as `Produce from shop`.
    pub description: String,
    /// Cancelled when its client has closed or lost the connection.
    pub disconnected: CancellationToken,
    /// Cancelled when its node has ended.
    pub node_stopped: CancellationToken,
    /// Cancelled when nothing more will happen to it.
    pub finished: CancellationToken,
}

/// The state of a rule that holds requests.
#[derive(Debug)]
pub struct Hold {
    /// Counts from the first request.
    pub timeout: Duration,
    state: Mutex<State>,
    ended: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    expires_at: Option<Instant>,
    end: Option<HoldEnd>,
    requests: Vec<HeldRequest>,
}

impl State {
    fn end(&self) -> Option<HoldEnd> {
        let is_expired = self.expires_at.is_some_and(|expiry| expiry <= Instant::now());
        self.end.or(is_expired.then_some(HoldEnd::Expired))
    }
}

impl Hold {
    pub fn new(timeout: Duration) -> Hold {
        Hold { timeout, state: Mutex::default(), ended: CancellationToken::new() }
    }

    pub fn has_ended(&self) -> bool {
        self.state.lock().end().is_some()
    }

    pub fn has_expired(&self) -> bool {
        self.state.lock().end() == Some(HoldEnd::Expired)
    }

    pub fn has_requests(&self) -> bool {
        let state = self.state.lock();
        state.end().is_none() && !state.requests.is_empty()
    }

    /// Adds a request, and returns when the hold expires.
    ///
    /// # Errors
    /// The hold has ended or is full.
    pub fn add(&self, request: HeldRequest) -> Result<Instant, NotHeld> {
        let mut state = self.state.lock();
        if let Some(end) = state.end() {
            return Err(NotHeld::Ended(end));
        }
        if state.requests.len() == REQUESTS_MAX {
            return Err(NotHeld::Full);
        }
        state.requests.push(request);
        Ok(*state.expires_at.get_or_insert_with(|| Instant::now() + self.timeout))
    }

    /// Waits until the hold ends. Also returns whether this caller is the first to see it expire.
    pub async fn wait(&self, expires_at: Instant) -> (HoldEnd, bool) {
        drop(tokio::time::timeout_at(expires_at, self.ended.cancelled()).await);
        let mut state = self.state.lock();
        let has_expired_now = state.end.is_none();
        (*state.end.get_or_insert(HoldEnd::Expired), has_expired_now)
    }

    /// Ends the hold, and returns its requests, each with whether its client had gone.
    ///
    /// # Errors
    /// How it has ended before.
    pub fn end(&self, end: HoldEnd) -> Result<Vec<(HeldRequest, bool)>, HoldEnd> {
        let mut state = self.state.lock();
        if let Some(earlier) = state.end() {
            return Err(earlier);
        }
        state.end = Some(end);
        // Before the requests continue, because that may close their connections.
        let noted = state.requests.drain(..).map(|request| {
            let has_gone = request.disconnected.is_cancelled();
            (request, has_gone)
        });
        let requests = noted.collect();
        self.ended.cancel();
        Ok(requests)
    }
}
