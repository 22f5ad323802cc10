//! Keeps a broker from undoing the move of a consumer that another broker has sent back.
//!
//! A Java consumer that is sent back closes all its connections. It then reconnects to its old
//! leaders, before it has the source's metadata, and keeps those connections for the source's
//! brokers with the same node ids. An old leader may have seen nothing of this but the close.
//!
//! So a consumer that closes an old connection counts as moving for [`MOVE_MS`]. During that time
//! its Metadata requests send it back. After it, the connections that it opened are closed.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use protocol::api::{Request, SOFTWARE_NAME};
use protocol::ids::TimestampMs;

use super::{CLIENTS_MAX, ClientConnection, ClientKey, GRACE_MS, MOVE_MS};

/// The consumers that have closed an old connection to this broker.
#[derive(Debug, Default)]
pub struct MovingConsumers {
    /// When each consumer's latest move ends.
    moves: Mutex<BTreeMap<ClientKey, TimestampMs>>,
}

/// What the requests on a connection have shown about its client.
#[derive(Debug, Default)]
pub(super) struct ConnectionUse {
    /// The client, once it has fetched.
    consumer: Option<ClientKey>,
    /// Whether it is a producer, or one of our own mirrors and tools.
    is_exempt: bool,
    /// Whether it is known that the connection was not opened during a move.
    is_settled: bool,
}

impl MovingConsumers {
    /// Notes a request, and returns whether its connection is left over from a move that has
    /// ended. The broker must then close the connection without a response.
    pub fn is_left_over(
        &self,
        connection: &ClientConnection,
        client: ClientKey,
        request: &Request,
        now: TimestampMs,
    ) -> bool {
        let mut usage = connection.usage.lock();
        match request {
            Request::ApiVersions(request) if request.client_software_name == SOFTWARE_NAME => {
                usage.is_exempt = true;
            }
            Request::Produce(_) => usage.is_exempt = true,
            Request::Fetch(_) if !usage.is_exempt => usage.consumer = Some(client),
            _ => {}
        }
        if usage.is_exempt || usage.is_settled {
            return false;
        }
        // Not decided at the first request, which can overtake the close of the old connection.
        let ends_at = self.moves.lock().get(&client).copied();
        let ends_at = ends_at.filter(|ends_at| connection.opened_at < *ends_at);
        usage.is_settled = ends_at.is_none() && now.0 - connection.opened_at.0 >= MOVE_MS;
        ends_at.is_some_and(|ends_at| ends_at <= now)
    }

    /// Notes that a connection was closed. `demoted_at` is the latest demotion of any topic.
    pub fn on_close(
        &self,
        connection: &ClientConnection,
        demoted_at: TimestampMs,
        now: TimestampMs,
    ) {
        let consumer = connection.usage.lock().consumer;
        let Some(consumer) = consumer.filter(|_| connection.opened_at < demoted_at) else {
            return;
        };
        let mut moves = self.moves.lock();
        if moves.len() >= CLIENTS_MAX {
            moves.retain(|_, ends_at| now.0 - ends_at.0 < GRACE_MS);
        }
        if moves.len() < CLIENTS_MAX {
            moves.insert(consumer, TimestampMs(now.0 + MOVE_MS));
        }
    }

    pub(super) fn is_moving(&self, client: ClientKey, now: TimestampMs) -> bool {
        self.moves.lock().get(&client).is_some_and(|ends_at| now < *ends_at)
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::{ApiVersionsRequest, FetchRequest, MetadataRequest, ProduceRequest};

    use super::*;

    const DEMOTED_AT: TimestampMs = TimestampMs(10);
    const CLOSED_AT: TimestampMs = TimestampMs(20);
    const ENDS_AT: TimestampMs = TimestampMs(20 + MOVE_MS);

    fn client(id: &str) -> ClientKey {
        ClientKey::new([127, 0, 0, 1].into(), id)
    }

    fn fetch() -> Request {
        FetchRequest::default().into()
    }

    /// Client "a" opens a connection, sends the requests, and closes it after the demotion.
    fn use_and_close(consumers: &MovingConsumers, opened_at: TimestampMs, requests: &[Request]) {
        let connection = ClientConnection::new(opened_at);
        for request in requests {
            assert!(!consumers.is_left_over(&connection, client("a"), request, opened_at));
        }
        consumers.on_close(&connection, DEMOTED_AT, CLOSED_AT);
    }

    #[test]
    fn only_a_consumer_that_closes_an_old_connection_is_moving() {
        let is_moving = |opened_at, requests: &[Request]| {
            let consumers = MovingConsumers::default();
            use_and_close(&consumers, TimestampMs(opened_at), requests);
            assert!(!consumers.is_moving(client("a"), ENDS_AT));
            consumers.is_moving(client("a"), CLOSED_AT)
        };
        let client_software_name = SOFTWARE_NAME.to_owned();
        let own = ApiVersionsRequest { client_software_name, ..ApiVersionsRequest::default() };
        assert!(is_moving(1, &[fetch()]));
        assert!(!is_moving(11, &[fetch()]));
        assert!(!is_moving(1, &[MetadataRequest::default().into()]));
        assert!(!is_moving(1, &[own.into(), fetch()]));
    }

    #[test]
    fn connection_opened_during_a_move_is_left_over_when_the_move_ends() {
        let consumers = MovingConsumers::default();
        let overtaking = ClientConnection::new(TimestampMs(19));
        assert!(!consumers.is_left_over(&overtaking, client("a"), &fetch(), TimestampMs(19)));
        use_and_close(&consumers, TimestampMs(1), &[fetch()]);
        assert!(!consumers.is_left_over(&overtaking, client("a"), &fetch(), CLOSED_AT));
        assert!(consumers.is_left_over(&overtaking, client("a"), &fetch(), ENDS_AT));

        let is_left_over = |opened_at, id, request: Request| {
            let connection = ClientConnection::new(opened_at);
            consumers.is_left_over(&connection, client(id), &request, ENDS_AT)
        };
        assert!(is_left_over(CLOSED_AT, "a", MetadataRequest::default().into()));
        assert!(!is_left_over(CLOSED_AT, "a", ProduceRequest::default().into()));
        assert!(!is_left_over(CLOSED_AT, "b", fetch()));
        assert!(!is_left_over(ENDS_AT, "a", fetch()), "a consumer may come back and stay");
    }
}
