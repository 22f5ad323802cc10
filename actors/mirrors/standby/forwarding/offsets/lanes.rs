//! The connections for the offsets of groups. Kafka handles one request of a connection at a time,
//! so each call has a connection to itself. It takes the first free one, so that those of a burst
//! fall out of use and are closed. The source may limit their number, and writes need some too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use net::{Client, Connection, Reconnecting};
use parking_lot::Mutex;
use protocol::api::{Request, Response};
use protocol::messages::MetadataResponse;
use raft::ResourceKind;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::host::Host;
use crate::limits::descriptors::NodeDescriptors;
use crate::mirrors::source::scan::metadata_request;

/// The most connections from this node to one broker of the source.
const LANES: u16 = 512;
const FIRST_LANE: u16 = 0x7000;

/// How many connections to one broker are opened at a time. Kafka's listen queue holds 50.
const OPENING_MAX: usize = 32;

/// A firewall may silently drop a connection that is unused for much longer.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// For how long a broker that has refused a connection gets fewer, and how many it gets at least.
const REDUCED_FOR: Duration = Duration::from_secs(10);
const REDUCED_LANES_MIN: usize = 4;

/// A mirror's lanes on this node, by broker.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct Lanes(Mutex<BTreeMap<i32, Arc<Pool>>>);

/// The lanes to one broker.
#[derive(Debug, Default)]
struct Pool {
    state: Mutex<PoolState>,
    /// Held by the call that has waited longest for a lane.
    turn: tokio::sync::Mutex<()>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct PoolState {
    free: BTreeMap<u16, FreeLane>,
    taken: BTreeSet<u16>,
    /// The taken lanes that have no connection yet.
    opening: BTreeSet<u16>,
    /// This broker's part of the lanes that the node's file descriptors suffice for.
    share: usize,
    /// A lower limit after the broker has refused a connection, and when it ends.
    reduced: Option<(usize, Instant)>,
}

#[derive(Debug)]
struct FreeLane {
    /// The cluster at the other end of its connection, if that is known.
    cluster_id: Option<String>,
    since: Instant,
}

/// The use of one connection.
pub(super) struct Lane {
    pool: Arc<Pool>,
    number: u16,
    link: Arc<Reconnecting>,
    cluster_id: Option<String>,
    awaits_response: bool,
}

/// The lanes that the node's file descriptors leave to each mirror that forwards.
pub(super) fn of_one_mirror(host: &Host) -> usize {
    let image = host.image();
    let forwarding = image.mirrors.iter().filter(|(name, _)| {
        config::standby::forwards_writes(image.configs.settings(ResourceKind::Mirror, name))
    });
    NodeDescriptors::of(host.memory).offset_lanes() / forwarding.count().max(1)
}

impl Lanes {
    /// Waits until a lane is free, or another may be opened. All brokers together get
    /// `lanes_max`, but each gets at least one.
    pub(super) async fn take(&self, client: &Client, broker: i32, lanes_max: usize) -> Lane {
        let pool = Arc::clone(self.0.lock().entry(broker).or_default());
        self.divide(client, lanes_max);

        let is_open = |number| client.reconnecting(broker, number).open_connection().is_some();
        let _turn = pool.turn.lock().await;
        loop {
            let taken = pool.state.lock().take(is_open);
            if let Some((number, cluster_id)) = taken {
                let pool = Arc::clone(&pool);
                let link = client.reconnecting(broker, number);
                return Lane { pool, number, link, cluster_id, awaits_response: false };
            }
            pool.changed.notified().await;
        }
    }

    /// Gives the brokers equal shares, and closes the free connections beyond them.
    fn divide(&self, client: &Client, lanes_max: usize) {
        let pools = self.0.lock();
        for (broker, pool) in pools.iter() {
            let mut state = pool.state.lock();
            state.share = (lanes_max / pools.len()).max(1);
            while state.free.len() + state.taken.len() > state.share
                && let Some((number, _)) = state.free.pop_last()
            {
                client.reconnecting(*broker, number).disconnect();
            }
        }
    }

    /// Closes the connections that no call has needed lately, and forgets brokers without any.
    pub(in crate::mirrors) fn close_unused(&self, client: &Client) {
        self.0.lock().retain(|broker, pool| {
            let mut state = pool.state.lock();
            state.free.retain(|number, lane| {
                let is_needed = lane.since.elapsed() < UNUSED_MAX;
                if !is_needed {
                    client.reconnecting(*broker, *number).disconnect();
                }
                is_needed
            });
            !state.free.is_empty() || Arc::strong_count(pool) > 1
        });
    }
}

impl PoolState {
    /// The number and the cluster id of a lane. An open connection is always preferred, because
    /// the broker may accept no new ones.
    fn take(&mut self, is_open: impl Fn(u16) -> bool) -> Option<(u16, Option<String>)> {
        while let Some((number, lane)) = self.free.pop_first() {
            if is_open(number) {
                self.taken.insert(number);
                return Some((number, lane.cluster_id));
            }
        }
        if self.opening.len() >= OPENING_MAX || self.is_at_limit(self.taken.len()) {
            return None;
        }
        let number = (FIRST_LANE..FIRST_LANE + LANES).find(|lane| !self.taken.contains(lane))?;
        self.taken.insert(number);
        self.opening.insert(number);
        Some((number, None))
    }

    fn open_count(&self) -> usize {
        self.free.len() + self.taken.len() - self.opening.len()
    }

    fn is_at_limit(&self, count: usize) -> bool {
        let is_reduced = |(limit, until)| count >= limit && Instant::now() < until;
        count >= self.share || self.reduced.is_some_and(is_reduced)
    }

    /// The broker may be at its limit of connections, so half of the lanes are given up.
    fn on_refused(&mut self) {
        let open = self.open_count();
        let now = Instant::now();
        self.reduced.take_if(|(_, until)| *until <= now);
        // Without any open connection, it is more likely down.
        if open > 0 {
            self.reduced.get_or_insert(((open / 2).max(REDUCED_LANES_MIN), now + REDUCED_FOR));
        }
    }
}

impl Lane {
    /// The open connection. A new one is first asked which cluster it leads to.
    pub(super) async fn connect(&mut self, timeout: Duration) -> Option<Connection> {
        let open = self.link.open_connection().filter(|_| self.cluster_id.is_some());
        if open.is_none() {
            self.cluster_id = None;
        }
        let connection = self.link.connection(timeout).await;
        let connection = connection.inspect_err(|_| self.pool.state.lock().on_refused()).ok()?;
        if open.is_none() {
            self.pool.state.lock().opening.remove(&self.number);
            self.pool.changed.notify_one();
            let request = metadata_request(Some(&[])).into();
            let response = self.call(&connection, &request, timeout).await.ok()?;
            self.cluster_id = MetadataResponse::try_from(response).ok()?.cluster_id;
        }
        Some(connection)
    }

    pub(super) fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    pub(super) async fn call(
        &mut self,
        connection: &Connection,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, net::Error> {
        self.awaits_response = true;
        let response = connection.call(request, timeout).await?;
        self.awaits_response = false;
        Ok(response)
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        state.taken.remove(&self.number);
        let was_open = !state.opening.remove(&self.number);
        // The next call must not wait behind a request that may never be answered.
        if self.awaits_response || state.is_at_limit(state.open_count()) {
            self.link.disconnect();
        } else if was_open {
            let lane = FreeLane { cluster_id: self.cluster_id.take(), since: Instant::now() };
            state.free.insert(self.number, lane);
        }
        self.pool.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_lane_is_opened_beyond_the_share_of_descriptors() {
        let mut state = PoolState { share: 3, ..PoolState::default() };
        assert_eq!(std::iter::from_fn(|| state.take(|_| true)).count(), 3);
    }
}
