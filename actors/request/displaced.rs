//! Sends displaced clients back to their bootstrap servers (KIP-1102). A client is displaced if it
//! was connected when a mirror's start made its topic read-only: it now belongs to the source.
//!
//! Only a Metadata response can send a client back, so other responses make it request metadata.
//! They name no leader, and a refused write gets NOT_LEADER_OR_FOLLOWER once a second. A consumer
//! keeps the connection to its coordinator when it moves, so the broker closes that connection.
//!
//! An *old* connection is one that predates the mirror's start. Times are on the monotonic clock.

mod moving_consumers;

use std::collections::BTreeMap;
use std::mem;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use protocol::batch::crc32c;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;

use crate::runtime::clock::SharedMoment;
use moving_consumers::{ConnectionUse, MovingConsumers};

/// How long after the mirror's start a displaced producer gets retriable errors. This is the
/// default of `delivery.timeout.ms`.
const GRACE_MS: i64 = 120_000;

/// How often a producer that keeps retrying is made to refresh its metadata.
const REFRESH_MS: i64 = 1_000;

/// How long a client may take to reach the source. Any metadata from this cluster would undo its
/// move: librdkafka repeats its request, and a Java consumer reconnects to its old leaders.
const MOVE_MS: i64 = 5_000;

/// How many clients a broker remembers.
const CLIENTS_MAX: usize = 10_000;

/// The displaced clients of a broker. They are tracked across connections: a client may request
/// metadata on a second connection, or reconnect if its bootstrap servers still lead here.
#[derive(Debug, Default)]
pub struct DisplacedClients {
    clients: Mutex<BTreeMap<ClientKey, Client>>,
    pub moving_consumers: MovingConsumers,
}

/// A request for a topic that a mirror's start has made read-only.
#[derive(Debug, Clone, Copy)]
pub struct DemotedTopicRequest<'a> {
    pub connection: &'a ClientConnection,
    pub address: IpAddr,
    pub client_id: &'a str,
    /// When the topic became read-only.
    pub demoted_at: TimestampMs,
    pub now: TimestampMs,
}

/// What the requests of a connection share: its history, and what has been done to move its
/// client.
#[derive(Debug)]
pub struct ClientConnection {
    /// Unique within the process.
    pub(crate) number: u64,
    /// When one of its writes last succeeded in another cluster.
    pub(crate) last_remote_write: SharedMoment,
    opened_at: TimestampMs,
    /// When its client was first sent back after the mirror's latest start.
    sent_back_at: Mutex<Option<TimestampMs>>,
    must_close: AtomicBool,
    /// Each request may have another client id, but only the first is remembered.
    client: OnceLock<ClientKey>,
    refresh_due_at: Mutex<Option<TimestampMs>>,
    /// Shares [`Client::has_disconnected`], once the client is known to be displaced.
    has_disconnected: Mutex<Option<Arc<AtomicBool>>>,
    usage: Mutex<ConnectionUse>,
    /// Set once the client has acted as a consumer, which a tool does not.
    pub(crate) consumer_number: OnceLock<u64>,
}

/// Identifies a client across its connections, as far as a broker can.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKey {
    address: IpAddr,
    client_id_checksum: u32,
}

/// One client, or several that have the same key.
#[derive(Debug)]
struct Client {
    /// When its first old connection was opened.
    connected_at: TimestampMs,
    /// When it last used an old connection.
    last_seen_at: TimestampMs,
    /// Whether one of its old connections has been closed.
    has_disconnected: Arc<AtomicBool>,
    /// Whether a refused write has made it request metadata.
    is_refreshing: bool,
}

impl DisplacedClients {
    /// The code for a refused write; `None` unless its producer is in its grace period.
    pub fn retriable_code(&self, write: DemotedTopicRequest<'_>) -> Option<ErrorCode> {
        let is_displaced = self.track(write).is_some();
        if !is_displaced || write.ms_since_demotion() >= GRACE_MS {
            return None;
        }
        if !write.connection.take_due_refresh(write.now) {
            return Some(ErrorCode::NotEnoughReplicas);
        }
        if let Some(client) = self.clients.lock().get_mut(&write.client_key()) {
            client.is_refreshing = true;
        }
        Some(ErrorCode::NotLeaderOrFollower)
    }

    /// Whether the client is displaced, and has not had the time to move yet.
    pub fn must_leave(&self, request: DemotedTopicRequest<'_>) -> bool {
        let is_recent = |time: TimestampMs| request.now.0 - time.0 < MOVE_MS;
        let sent_back_at = *request.connection.sent_back_at.lock();
        let had_time =
            sent_back_at.is_some_and(|time| time >= request.demoted_at && !is_recent(time));
        let moving = &self.moving_consumers;
        (!had_time && self.track(request).is_some_and(is_recent))
            || moving.end_of_move(request.connection, request.client_key(), request.now).is_some()
    }

    /// Whether the response to a Metadata request sends the client back. It does if the client
    /// must leave, or if a refused write has caused the request.
    pub fn sends_back(&self, request: DemotedTopicRequest<'_>) -> bool {
        let must_leave = self.must_leave(request);
        let mut sent_back_at = request.connection.sent_back_at.lock();
        if must_leave && sent_back_at.is_none_or(|time| time < request.demoted_at) {
            *sent_back_at = Some(request.now);
        }
        let mut clients = self.clients.lock();
        let client = clients.get_mut(&request.client_key());
        let was_refreshing = client.is_some_and(|client| mem::take(&mut client.is_refreshing));
        must_leave || was_refreshing
    }

    /// Notes a request, and returns when its client last used an old connection. Returns `None` if
    /// the client is not displaced.
    fn track(&self, request: DemotedTopicRequest<'_>) -> Option<TimestampMs> {
        if request.is_on_old_connection() {
            self.remember(request);
            return Some(request.now);
        }
        let clients = self.clients.lock();
        let client = clients.get(&request.client_key())?;
        // While all old connections are open, a new one may be another client's with the same key.
        let has_reconnected = client.has_disconnected.load(Ordering::Relaxed);
        let was_connected =
            (client.connected_at..=client.last_seen_at).contains(&request.demoted_at);
        (has_reconnected && was_connected).then_some(client.last_seen_at)
    }

    /// Remembers the client of an old connection, if there is room.
    fn remember(&self, request: DemotedTopicRequest<'_>) {
        let DemotedTopicRequest { connection, now, .. } = request;
        let key = request.client_key();
        if *connection.client.get_or_init(|| key) != key {
            return;
        }
        let mut clients = self.clients.lock();
        let is_current = |client: &Client| now.0 - client.last_seen_at.0 < GRACE_MS;
        let mut client = clients.remove(&key).filter(is_current).unwrap_or_else(|| Client {
            connected_at: now,
            last_seen_at: now,
            has_disconnected: Arc::default(),
            is_refreshing: false,
        });
        client.connected_at = client.connected_at.min(connection.opened_at);
        client.last_seen_at = now;
        *connection.has_disconnected.lock() = Some(Arc::clone(&client.has_disconnected));
        if clients.len() >= CLIENTS_MAX {
            clients.retain(|_, other| is_current(other));
        }
        if clients.len() < CLIENTS_MAX {
            clients.insert(key, client);
        }
    }
}

impl DemotedTopicRequest<'_> {
    /// Closes a connection that predates the mirror's start, at its next request. Does nothing
    /// until the client has had the time to move, so that it finds its coordinator at the source.
    pub fn close_old_connection(&self) {
        if self.is_on_old_connection() && self.ms_since_demotion() >= MOVE_MS {
            self.connection.must_close.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the request predates the mirror's start by its connection, and its client may still
    /// be on its way to the source.
    pub fn is_in_grace_period(&self) -> bool {
        self.is_on_old_connection() && self.ms_since_demotion() < GRACE_MS
    }

    pub fn is_on_old_connection(&self) -> bool {
        self.connection.opened_at < self.demoted_at
    }

    fn ms_since_demotion(&self) -> i64 {
        self.now.0 - self.demoted_at.0
    }

    fn client_key(&self) -> ClientKey {
        ClientKey::new(self.address, self.client_id)
    }
}

impl ClientKey {
    pub fn new(address: IpAddr, client_id: &str) -> ClientKey {
        ClientKey { address, client_id_checksum: crc32c(client_id.as_bytes()) }
    }
}

impl ClientConnection {
    pub fn new(opened_at: TimestampMs) -> Arc<ClientConnection> {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

        Arc::new(ClientConnection {
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            last_remote_write: SharedMoment::default(),
            opened_at,
            sent_back_at: Mutex::default(),
            must_close: AtomicBool::new(false),
            client: OnceLock::new(),
            refresh_due_at: Mutex::default(),
            has_disconnected: Mutex::default(),
            usage: Mutex::default(),
            consumer_number: OnceLock::new(),
        })
    }

    /// See [`DemotedTopicRequest::close_old_connection`].
    pub fn must_close(&self) -> bool {
        self.must_close.load(Ordering::Relaxed)
    }

    /// Whether the client is due to refresh its metadata. If so, schedules the next refresh.
    fn take_due_refresh(&self, now: TimestampMs) -> bool {
        let next = TimestampMs(now.0 + REFRESH_MS);
        let mut due_at = self.refresh_due_at.lock();
        let is_due = *due_at.get_or_insert(next) <= now;
        if is_due {
            *due_at = Some(next);
        }
        is_due
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if let Some(has_disconnected) = self.has_disconnected.get_mut() {
            has_disconnected.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request<'a>(
        client_id: &'a str,
        connection: &'a ClientConnection,
        demoted_at: i64,
        now: i64,
    ) -> DemotedTopicRequest<'a> {
        DemotedTopicRequest {
            connection,
            address: [127, 0, 0, 1].into(),
            client_id,
            demoted_at: TimestampMs(demoted_at),
            now: TimestampMs(now),
        }
    }

    #[test]
    fn grace_passes_to_the_same_client_after_a_reconnect_and_ends_after_two_minutes() {
        let displaced = DisplacedClients::default();
        let has_grace = |write: DemotedTopicRequest<'_>| displaced.retriable_code(write).is_some();
        let old = ClientConnection::new(TimestampMs(1));
        let new = ClientConnection::new(TimestampMs(30));
        assert!(has_grace(request("a", &old, 10, 20)));
        assert!(!has_grace(request("a", &new, 10, 40)), "the first client is still connected");
        let namesake = ClientConnection::new(TimestampMs(2));
        assert!(has_grace(request("a", &namesake, 10, 21)));
        drop(old);
        assert!(has_grace(request("a", &new, 10, 40)));
        assert!(!has_grace(request("b", &new, 10, 40)));
        assert!(!has_grace(request("a", &new, 25, 40)), "it was gone before that start");
        assert!(!has_grace(request("a", &new, 10, 10 + GRACE_MS)));
    }

    #[test]
    fn connection_with_many_client_ids_takes_one_entry() {
        let displaced = DisplacedClients::default();
        let connection = ClientConnection::new(TimestampMs(1));
        for client_id in ["a", "b", "c"] {
            assert!(displaced.must_leave(request(client_id, &connection, 2, 2)));
        }
        assert_eq!(displaced.clients.lock().len(), 1);
    }
}
