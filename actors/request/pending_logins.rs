//! Bounds the connections of strangers: those in their TLS handshake or first SASL login, and
//! those that a bootstrap port relays. So clients without credentials cannot use up the file
//! descriptors that the logs need.
//!
//! A full port closes the oldest such connection of the address that has the most. A flood thus
//! displaces its own connections, and others still get in.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use storage::OpenFiles;
use tokio::sync::oneshot;

use crate::limits::log_limit::LogLimit;
use crate::runtime::clock::Clock;

/// Per listener, however many files the process may open: each connection also holds buffers.
const PENDING_MAX: usize = 4_096;

/// How many connections of a listener may be pending. Sockets get as many descriptors as logs do.
pub(crate) fn limit() -> usize {
    (OpenFiles::of_process().limit() / 8).clamp(1, PENDING_MAX)
}

/// The connections of a node or an HTTP port that have yet to authenticate.
#[derive(Debug)]
pub struct PendingLogins {
    /// For each listener.
    limit: usize,
    listeners: Mutex<BTreeMap<Arc<str>, Pending>>,
    evictions: LogLimit,
}

/// Those of one listener.
#[derive(Debug, Default)]
struct Pending {
    /// By address and order of arrival. Dropping a sender evicts its connection.
    connections: BTreeMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    count: usize,
    arrivals: u64,
}

/// The connection to close first.
struct Victim {
    address: IpAddr,
    number: u64,
    /// How many connections its address has.
    of_address: usize,
}

/// Removes a connection when it is dropped.
struct Registration<'a> {
    logins: &'a PendingLogins,
    listener: &'a str,
    address: IpAddr,
    number: u64,
}

impl PendingLogins {
    pub(crate) fn new(limit: usize) -> PendingLogins {
        PendingLogins { limit, listeners: Mutex::default(), evictions: LogLimit::default() }
    }

    /// Counts a connection as pending until this future is dropped. Completes if it has to close.
    pub async fn until_evicted(&self, listener: &Arc<str>, address: IpAddr, clock: &Clock) {
        let ((sender, evicted), address) = (oneshot::channel(), address.to_canonical());
        let number = self
            .listeners
            .lock()
            .entry(Arc::clone(listener))
            .or_default()
            .add(address, sender, self.limit);
        let _registration = Registration { logins: self, listener, address, number };
        // Nothing is ever sent.
        let _ = evicted.await;
        self.evictions.admit(clock.now(), |suppressed| {
            tracing::warn!(
                %address, %listener, suppressed,
                "closing a connection that has not authenticated here: the port is full, and this \
                 address has the most such connections"
            );
        });
    }

    /// Closes a connection of the address that has the most on one of the `selected` listeners. An
    /// address with a single one is no flood, and keeps it.
    pub(crate) fn evict_one(&self, selected: impl Fn(&str) -> bool) {
        let mut listeners = self.listeners.lock();
        let candidates = listeners.iter_mut().filter(|(name, _)| selected(name));
        let victims = candidates.filter_map(|(_, pending)| Some((pending.victim()?, pending)));
        if let Some((victim, pending)) = victims.max_by_key(|(victim, _)| victim.of_address)
            && victim.of_address > 1
        {
            pending.remove(victim.address, victim.number);
        }
    }
}

impl Pending {
    fn add(&mut self, address: IpAddr, sender: oneshot::Sender<()>, limit: usize) -> u64 {
        self.arrivals += 1;
        self.count += 1;
        self.connections.entry(address).or_default().insert(self.arrivals, sender);
        if self.count > limit
            && let Some(victim) = self.victim()
        {
            self.remove(victim.address, victim.number);
        }
        self.arrivals
    }

    /// The oldest connection of the address that has the most.
    fn victim(&self) -> Option<Victim> {
        let oldest = self.connections.iter().filter_map(|(address, own)| {
            Some(Victim { address: *address, number: *own.keys().next()?, of_address: own.len() })
        });
        oldest.max_by_key(|victim| (victim.of_address, Reverse(victim.number)))
    }

    fn remove(&mut self, address: IpAddr, number: u64) {
        let Some(own) = self.connections.get_mut(&address) else { return };
        self.count -= usize::from(own.remove(&number).is_some());
        if own.is_empty() {
            self.connections.remove(&address);
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.logins.listeners.lock().get_mut(self.listener) {
            pending.remove(self.address, self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn flood_displaces_only_its_own_oldest_connections() {
        let (logins, listener, clock) = (PendingLogins::new(3), Arc::from("L"), Clock::System);
        let mut pending = [1, 2, 2, 2].map(|host| {
            Box::pin(logins.until_evicted(&listener, [10, 0, 0, host].into(), &clock))
        });
        let mut evicted = || pending.each_mut().map(|it| it.now_or_never().is_some());
        assert_eq!(evicted(), [false; 4]);
        assert_eq!(evicted(), [false, true, false, false]);
    }
}
