//! Bounds the connections of unauthenticated clients: those in their TLS handshake or first SASL
//! login, and those that a bootstrap port relays. So clients without credentials cannot use up the
//! file descriptors that the logs need.
//!
//! A full port closes the oldest such connection of the address that has the most. A flood thus
//! displaces its own connections, and others still get in.
//!
//! On a listener without logins, anonymous clients stay unauthenticated. Their connections are
//! bounded only by `max.connections`, and are closed in the same way at that limit, silent ones
//! first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use net::Room;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::limits::log_limit::LogLimit;
use crate::runtime::clock::Clock;

/// Shows how much a connection is used.
pub(crate) trait Usage: Debug + Send + Sync {
    /// How many bytes its client has sent.
    fn bytes_received(&self) -> u64;
}

/// The connections of a node or an HTTP port that have not authenticated.
#[derive(Debug)]
pub struct PendingLogins {
    /// For each listener.
    limit: usize,
    pools: Mutex<BTreeMap<PoolName, Pool>>,
    arrivals: AtomicU64,
    evictions: LogLimit,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PoolName {
    listener: Arc<str>,
    /// Whether its connections are served without a login, so that the limit does not apply.
    is_anonymous: bool,
}

/// Connections of one listener.
#[derive(Debug, Default)]
struct Pool {
    /// By address and order of arrival.
    connections: BTreeMap<IpAddr, BTreeMap<u64, UnauthenticatedClient>>,
    count: usize,
}

/// Dropping it evicts its connection.
#[derive(Debug)]
struct UnauthenticatedClient {
    _keep: oneshot::Sender<()>,
    /// Only for an anonymous connection.
    usage: Option<Arc<dyn Usage>>,
}

/// Removes a connection when it is dropped.
struct Registration<'a> {
    logins: &'a PendingLogins,
    pool: PoolName,
    address: IpAddr,
    number: u64,
}

impl PendingLogins {
    pub(crate) fn new(limit: usize) -> PendingLogins {
        PendingLogins {
            limit,
            pools: Mutex::default(),
            arrivals: AtomicU64::new(0),
            evictions: LogLimit::default(),
        }
    }

    /// Counts a connection as pending until this future is dropped. Completes if it has to close.
    pub async fn until_evicted(&self, listener: &Arc<str>, address: IpAddr, clock: &Clock) {
        self.register(listener, address, None, clock).await;
    }

    /// Waits for the eviction of a connection that is served without a login.
    pub(crate) async fn until_anonymous_evicted(
        &self,
        listener: &Arc<str>,
        address: IpAddr,
        usage: Arc<dyn Usage>,
        clock: &Clock,
    ) {
        self.register(listener, address, Some(usage), clock).await;
    }

    async fn register(
        &self,
        listener: &Arc<str>,
        address: IpAddr,
        usage: Option<Arc<dyn Usage>>,
        clock: &Clock,
    ) {
        let (keep, evicted) = oneshot::channel();
        let address = address.to_canonical();
        let pool = PoolName { listener: Arc::clone(listener), is_anonymous: usage.is_some() };
        let limit = if pool.is_anonymous { usize::MAX } else { self.limit };
        let number = self.arrivals.fetch_add(1, Ordering::Relaxed);
        let client = UnauthenticatedClient { _keep: keep, usage };
        self.pools.lock().entry(pool.clone()).or_default().add(address, number, client, limit);
        let _registration = Registration { logins: self, pool, address, number };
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

    /// Closes a connection of the address that has the most on the `selected` listeners, provided
    /// that it keeps at least as many as the `newcomer` gets. So an address with a single one
    /// keeps it, and two busy addresses do not displace each other in turn.
    pub(crate) fn make_room(&self, newcomer: IpAddr, selected: impl Fn(&str) -> bool) -> Room {
        let mut all = self.pools.lock();
        let pools = all.iter_mut().filter(|(name, _)| selected(&name.listener));
        let mut pools: Vec<&mut Pool> = pools.map(|(_, pool)| pool).collect();
        let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for (address, own) in pools.iter().flat_map(|pool| &pool.connections) {
            *counts.entry(*address).or_default() += own.len();
        }
        let of_newcomer = counts.get(&newcomer.to_canonical()).copied().unwrap_or(0);
        let largest = counts.into_iter().max_by_key(|(_, count)| *count);
        let Some((address, most)) = largest.filter(|(_, count)| *count > 1) else {
            return Room::Unavailable;
        };
        if most <= of_newcomer + 1 {
            return Room::OnlyForOthers;
        }
        let clients = pools.iter().filter_map(|pool| pool.connections.get(&address)).flatten();
        let least_used = clients.min_by_key(|(number, client)| {
            (client.usage.as_ref().map_or(0, |usage| usage.bytes_received()), **number)
        });
        if let Some(number) = least_used.map(|(number, _)| *number) {
            for pool in &mut pools {
                pool.remove(address, number);
            }
        }
        Room::Made
    }
}

impl Pool {
    fn add(&mut self, address: IpAddr, number: u64, client: UnauthenticatedClient, limit: usize) {
        self.count += 1;
        self.connections.entry(address).or_default().insert(number, client);
        if self.count > limit
            && let Some((address, number)) = self.victim()
        {
            self.remove(address, number);
        }
    }

    /// The oldest connection of the address that has the most.
    fn victim(&self) -> Option<(IpAddr, u64)> {
        let addresses = self.connections.iter();
        let (address, own) =
            addresses.max_by_key(|(_, own)| (own.len(), Reverse(own.keys().next().copied())))?;
        Some((*address, *own.keys().next()?))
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
        if let Some(pool) = self.logins.pools.lock().get_mut(&self.pool) {
            pool.remove(self.address, self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn flood_displaces_only_its_own_oldest_connections() {
        let logins = PendingLogins::new(3);
        let listener = Arc::from("L");
        let clock = Clock::System;
        let mut pending = [1, 2, 2, 2].map(|host| {
            Box::pin(logins.until_evicted(&listener, [10, 0, 0, host].into(), &clock))
        });
        let mut evicted = || pending.each_mut().map(|login| login.now_or_never().is_some());
        assert_eq!(evicted(), [false; 4]);
        assert_eq!(evicted(), [false, true, false, false]);
    }
}
