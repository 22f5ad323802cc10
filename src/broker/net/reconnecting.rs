//! A connection that opens on demand and reconnects with backoff, but never sends a request twice.
//! All callers share one attempt at a time, which continues after they give up, because a distant
//! peer may take longer than they wait.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, FutureExt};
use parking_lot::Mutex;
use protocol::api::{Request, Response};
use protocol::backoff::Backoff;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::connection::{Connection, ConnectionOptions};
use crate::error::Error;
use crate::jitter::Jitter;
use crate::running_time::{self, Instant, sleep_until, timeout_at};
use crate::sasl::pace::is_over_rate;
use crate::span::rounded;
use crate::stream::Connector;
use crate::task;
use crate::tcp_link::AddressBook;
use crate::tls::{authentication_fault, is_peer_unverified};

/// The pause after a failed authentication. More attempts would not help, and could lock the
/// account.
const AUTHENTICATION_BACKOFF: Backoff = Backoff::new(5_000, 5_000);

/// The pause after a login that has only exceeded the peer's rate.
const LOGIN_RATE_BACKOFF: Backoff = Backoff::new(300, 1_000);

/// A link that cannot authenticate warns after this many failures in a row, and then rarely.
const WARNING_AFTER: u32 = 8;
const WARNING_EVERY: u32 = 64;

/// How often an attempt checks whether the peer has moved.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A connection to one address, opened when needed. Dropping it ends an attempt under way.
pub struct Reconnecting {
    shared: Arc<Shared>,
}

/// The state that connection attempts share with the callers.
struct Shared {
    connector: Arc<dyn Connector>,
    address: AddressBook,
    options: ConnectionOptions,
    backoff: Backoff,
    state: Mutex<State>,
}

struct State {
    current: Option<Connection>,
    attempt: Option<Attempt>,
    /// The number of the last attempt. A cancelled one may still end.
    attempts: u64,
    jitter: Jitter,
    failures: u32,
    not_before: Instant,
    opened_at: Option<Instant>,
    failure: ConnectFailure,
}

/// An attempt under way.
struct Attempt {
    address: Option<String>,
    outcome: Outcome,
    task: AbortHandle,
    /// The last login that the peer has refused because of its rate.
    refusal: Option<ConnectFailure>,
}

/// The outcome of an attempt. Not a watch channel: that wakes its waiters in random order, so no
/// simulation would repeat.
type Outcome = future::Shared<oneshot::Receiver<Result<(), ConnectFailure>>>;

/// A caller's next step.
enum ConnectStep {
    Use(Connection),
    Pause(Instant),
    Await(Outcome),
}

/// Why the last attempt failed.
#[derive(Clone)]
enum ConnectFailure {
    Unreachable(String),
    NotAuthenticated { reason: String, is_peer_unverified: bool },
}

impl Reconnecting {
    /// Each attempt connects to the current result of `address`. `seed` randomizes the pauses.
    pub fn new(
        connector: Arc<dyn Connector>,
        address: AddressBook,
        options: ConnectionOptions,
        backoff: Backoff,
        seed: u64,
    ) -> Reconnecting {
        let state = Mutex::new(State {
            current: None,
            attempt: None,
            attempts: 0,
            jitter: Jitter::new(seed),
            failures: 0,
            not_before: Instant::now(),
            opened_at: None,
            failure: ConnectFailure::Unreachable("no attempt has been made".to_owned()),
        });
        let shared = Shared { connector, address, options, backoff, state };
        Reconnecting { shared: Arc::new(shared) }
    }

    /// Sends a request and waits for its response, opening the connection if necessary, all within
    /// `timeout`.
    pub async fn call(&self, request: &Request, timeout: Duration) -> Result<Response, Error> {
        let until = Instant::now() + timeout;
        let connection = self.connection(timeout).await?;
        let left = until.saturating_duration_since(Instant::now());
        connection.call(request, left).await
    }

    /// The open connection, or a new one. Waits for the pause to end if that is within `timeout`,
    /// and fails immediately otherwise.
    pub async fn connection(&self, timeout: Duration) -> Result<Connection, Error> {
        let until = Instant::now() + timeout;
        loop {
            let next = self.shared.next_step(until);
            let outcome = match next.map_err(|failure| self.shared.error(failure))? {
                ConnectStep::Use(connection) => return Ok(connection),
                ConnectStep::Pause(not_before) => {
                    sleep_until(not_before).await;
                    continue;
                }
                ConnectStep::Await(outcome) => outcome,
            };
            match timeout_at(until, outcome).await.map(Result::ok) {
                Ok(Some(Err(failure))) => return Err(self.shared.error(failure)),
                // It is open, or the attempt was cancelled and another one may succeed.
                Ok(Some(Ok(())) | None) => {}
                Err(_) => {
                    // A peer that has refused a login must not pass for one that is down.
                    let failure = self.shared.pending_refusal().unwrap_or_else(|| {
                        unreachable(format!("no connection within {}", rounded(&timeout)))
                    });
                    return Err(self.shared.error(failure));
                }
            }
        }
    }

    /// The connection, if it is open.
    pub fn open_connection(&self) -> Option<Connection> {
        self.shared.state.lock().open_connection()
    }

    /// Closes the open connection, or ends the attempt to open one; the next call opens another.
    pub fn disconnect(&self) {
        let mut state = self.shared.state.lock();
        state.cancel_attempt();
        let current = state.current.take();
        drop(state);
        if let Some(connection) = current {
            connection.close();
        }
    }
}

impl Drop for Reconnecting {
    fn drop(&mut self) {
        self.shared.state.lock().cancel_attempt();
    }
}

impl Shared {
    /// The next step of a caller that waits until `until`. Begins an attempt if one is due.
    fn next_step(self: &Arc<Self>, until: Instant) -> Result<ConnectStep, ConnectFailure> {
        let address = (self.address)();
        let mut state = self.state.lock();
        if state.current.take_if(|open| open.has_expired()).is_some() {
            state.opened_at = None;
        }
        if let Some(open) = state.open_connection() {
            // A client keeps a connection that works, as Kafka's clients do.
            let has_moved = address.as_ref().is_some_and(|address| address != open.peer());
            if !has_moved || self.options.link_to.is_none() {
                return Ok(ConnectStep::Use(open));
            }
            open.close_because("the peer has moved");
            state.opened_at = None;
        }
        // An attempt removes itself before it ends, unless its task is dropped, as happens when a
        // runtime shuts down. Awaiting it again would spin without yielding, and block that.
        if state.attempt.take_if(|attempt| attempt.outcome.peek().is_some()).is_some() {
            return Err(unreachable("the attempt to connect was interrupted"));
        }
        match &state.attempt {
            Some(attempt) if attempt.address == address => {
                return Ok(ConnectStep::Await(attempt.outcome.clone()));
            }
            // The peer has moved.
            Some(_) => state.cancel_attempt(),
            None => {}
        }
        // A peer that accepts and immediately hangs up counts as unreachable.
        if let Some(opened_at) = state.opened_at.take() {
            if opened_at.elapsed() < Duration::from_millis(self.backoff.max_ms.unsigned_abs()) {
                state.failed(self.backoff, unreachable("the peer hung up immediately"));
            } else {
                state.failures = 0;
            }
        }
        let now = Instant::now();
        let waits_until = match state.failure {
            ConnectFailure::Unreachable(_) => until,
            ConnectFailure::NotAuthenticated { .. } => now,
        };
        if state.not_before > waits_until {
            return Err(state.failure.clone());
        }
        if state.not_before > now {
            return Ok(ConnectStep::Pause(state.not_before));
        }
        let (sender, outcome) = oneshot::channel();
        let outcome = outcome.shared();
        state.attempts += 1;
        let attempt = Arc::clone(self).attempt(state.attempts, address.clone(), sender);
        let task = task::spawn(attempt).abort_handle();
        state.attempt = Some(Attempt { address, outcome: outcome.clone(), task, refusal: None });
        Ok(ConnectStep::Await(outcome))
    }

    async fn attempt(
        self: Arc<Self>,
        number: u64,
        address: Option<String>,
        outcome: oneshot::Sender<Result<(), ConnectFailure>>,
    ) {
        let moved = async {
            while (self.address)() == address {
                sleep(ADDRESS_CHECK_INTERVAL).await;
            }
        };
        let opened = tokio::select! {
            biased;
            opened = self.open_within_rate(number, address.clone()) => Some(opened),
            () = moved => None,
        };
        let mut state = self.state.lock();
        if state.attempts != number || state.attempt.take().is_none() {
            return;
        }
        // Without an outcome, the callers begin another attempt.
        let Some(opened) = opened else { return };
        let ended = match opened {
            Ok(connection) => {
                state.opened_at = Some(Instant::now());
                state.current = Some(connection);
                Ok(())
            }
            // A node that has just started may not know our user yet, so a link retries soon.
            Err(ConnectFailure::NotAuthenticated { reason, .. })
                if self.options.link_to.is_some() =>
            {
                let reason = format!("authentication failed: {reason}");
                if state.failures % WARNING_EVERY == WARNING_AFTER {
                    tracing::warn!(peer = address, "cannot connect to another node: {reason}");
                }
                state.failed(self.backoff, unreachable(&reason));
                Err(unreachable(reason))
            }
            Err(failure) => {
                state.failed(self.backoff, failure.clone());
                Err(failure)
            }
        };
        drop(state);
        // All callers may have given up.
        drop(outcome.send(ended));
    }

    /// Opens a connection for attempt `number`. While the peer refuses the login only because of
    /// its rate, this tries again, for as long as a connection may take.
    async fn open_within_rate(
        &self,
        number: u64,
        address: Option<String>,
    ) -> Result<Connection, ConnectFailure> {
        let until = Instant::now() + self.options.connect_timeout;
        let mut refusals = 0;
        loop {
            let failure = match self.open(address.clone()).await {
                Err(failure) if failure.is_over_rate() && Instant::now() < until => failure,
                opened => return opened,
            };
            refusals += 1;
            let seed = {
                let mut state = self.state.lock();
                let is_current = state.attempts == number;
                if let Some(attempt) = state.attempt.as_mut().filter(|_| is_current) {
                    attempt.refusal = Some(failure);
                }
                state.jitter.next_u64()
            };
            sleep(LOGIN_RATE_BACKOFF.delay(refusals, seed)).await;
        }
    }

    fn pending_refusal(&self) -> Option<ConnectFailure> {
        self.state.lock().attempt.as_ref()?.refusal.clone()
    }

    async fn open(&self, address: Option<String>) -> Result<Connection, ConnectFailure> {
        let address = address.ok_or_else(|| unreachable("its address is not known"))?;
        let connecting = self.connector.connect(&address);
        let stream = match running_time::timeout(self.options.connect_timeout, connecting).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(ConnectFailure::of_stream(&error, error.to_string())),
            Err(_) => {
                let after = rounded(&self.options.connect_timeout);
                return Err(unreachable(format!("no connection within {after}")));
            }
        };

        match Connection::open(stream, address, &self.options).await {
            Ok(connection) => Ok(connection),
            Err(Error::NotAuthenticated { reason, is_peer_unverified, .. }) => {
                Err(ConnectFailure::NotAuthenticated { reason, is_peer_unverified })
            }
            Err(Error::Unreachable { reason, .. }) => Err(unreachable(reason)),
            // With TLS 1.3, a server refuses a client's certificate after the handshake.
            Err(Error::Io(error)) => {
                Err(ConnectFailure::of_stream(&error, format!("the connection failed: {error}")))
            }
            Err(error) => Err(unreachable(error.clause())),
        }
    }

    fn error(&self, failure: ConnectFailure) -> Error {
        let peer = (self.address)().unwrap_or_else(|| "The peer".to_owned());
        match failure {
            ConnectFailure::Unreachable(reason) => Error::Unreachable { peer, reason },
            ConnectFailure::NotAuthenticated { reason, is_peer_unverified } => {
                Error::NotAuthenticated { peer, reason, is_peer_unverified }
            }
        }
    }
}

fn unreachable(reason: impl Into<String>) -> ConnectFailure {
    ConnectFailure::Unreachable(reason.into())
}

impl ConnectFailure {
    fn of_stream(error: &io::Error, otherwise: String) -> ConnectFailure {
        let is_peer_unverified = is_peer_unverified(error);
        let fault = authentication_fault(error)
            .map(|reason| ConnectFailure::NotAuthenticated { reason, is_peer_unverified });
        fault.unwrap_or(ConnectFailure::Unreachable(otherwise))
    }

    fn is_over_rate(&self) -> bool {
        matches!(self, ConnectFailure::NotAuthenticated { reason, .. } if is_over_rate(reason))
    }
}

impl State {
    fn open_connection(&self) -> Option<Connection> {
        self.current.as_ref().filter(|connection| !connection.is_closed()).cloned()
    }

    fn cancel_attempt(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            attempt.task.abort();
        }
    }

    fn failed(&mut self, backoff: Backoff, failure: ConnectFailure) {
        let backoff = match &failure {
            ConnectFailure::Unreachable(_) => backoff,
            ConnectFailure::NotAuthenticated { .. } => AUTHENTICATION_BACKOFF,
        };
        self.failures = self.failures.saturating_add(1);
        self.not_before = Instant::now() + backoff.delay(self.failures, self.jitter.next_u64());
        self.failure = failure;
    }
}

impl fmt::Debug for Reconnecting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reconnecting")
            .field("address", &(self.shared.address)())
            .field("open", &self.open_connection().is_some())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::stream::TcpConnector;

    #[tokio::test]
    async fn caller_gets_an_error_if_the_runtime_drops_the_attempt() {
        let lookups = AtomicUsize::new(0);
        let address = Arc::new(move || {
            assert!(lookups.fetch_add(1, Ordering::Relaxed) < 100, "the caller is spinning");
            None
        });
        let options = ConnectionOptions::default();
        let backoff = Backoff::new(1, 1);
        let link = Reconnecting::new(TcpConnector::shared(), address, options, backoff, 0);
        let timeout = Duration::from_secs(60);
        assert!(link.connection(timeout).now_or_never().is_none());
        link.shared.state.lock().attempt.as_ref().unwrap().task.abort();

        let error = async || link.connection(timeout).await.err().unwrap().to_string();
        assert!(error().await.contains("interrupted"));
        assert!(error().await.contains("address is not known"), "the next call tries again");
    }
}
