//! Decides whether a node serves clients from the moment at which its Raft member stops until the
//! next member has caught up.
//!
//! While the quorum has a leader, the node's partitions move away without its knowledge, so it
//! refuses clients. Without a leader nothing moves and no other broker can take over, so it serves
//! them, unless there has been a leader for long enough to fence it.

use std::time::Duration;

use config::BrokerConfig;
use parking_lot::Mutex;
use tokio::time::Instant;

/// What a node knows of the changes that it misses.
#[derive(Debug)]
pub(crate) struct MetadataLag {
    /// The least time that a leader needs to fence a broker whose heartbeats have ended.
    grace: Duration,
    /// `None` while the node follows the metadata.
    state: Mutex<Option<Lagging>>,
}

#[derive(Debug)]
struct Lagging {
    /// Until then, no leader can have fenced this node.
    unfenced_until: Instant,
    /// Whether the last probes ruled out a leader.
    is_leaderless: bool,
}

impl MetadataLag {
    pub(super) fn new(config: &BrokerConfig) -> MetadataLag {
        let session = config.timing.broker_session;
        let grace = session.saturating_sub(config.timing.broker_heartbeat).max(session / 2);
        MetadataLag { grace, state: Mutex::default() }
    }

    /// Records that the member has stopped. A lag that has not ended yet continues.
    pub(crate) fn begin(&self) {
        let unfenced_until = Instant::now() + self.grace;
        self.state.lock().get_or_insert(Lagging { unfenced_until, is_leaderless: false });
    }

    /// Records that the node has caught up.
    pub(crate) fn end(&self) {
        *self.state.lock() = None;
    }

    /// Whether a member has stopped, and no later one has caught up.
    pub(crate) fn is_lagging(&self) -> bool {
        self.state.lock().is_some()
    }

    /// Whether it is known that the node has not been fenced, and that the metadata stands still.
    pub(super) fn is_harmless(&self) -> bool {
        let state = self.state.lock();
        state.as_ref().is_some_and(|lag| lag.is_leaderless && Instant::now() < lag.unfenced_until)
    }

    /// Records the result of one round of probes.
    pub(crate) fn on_probes(&self, is_leaderless: bool) {
        let mut state = self.state.lock();
        let Some(lag) = state.as_mut() else { return };
        lag.is_leaderless = is_leaderless;

        // A later leader starts all sessions anew, but the loss of one undoes no fencing.
        let now = Instant::now();
        if is_leaderless && now < lag.unfenced_until {
            lag.unfenced_until = now + self.grace;
        }
    }
}
