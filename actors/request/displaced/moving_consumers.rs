//! Keeps a broker from undoing the move of a consumer that another broker has sent back.
//!
//! A Java consumer that is sent back closes all its connections. It then reconnects to its old
//! leaders, before it has the source's metadata, and keeps those connections for the source's
//! brokers with the same node ids. An old leader may have seen nothing of this but the close.
//!
//! So a consumer of a demoted topic counts as moving for [`MOVE_MS`] after it has closed an old
//! connection. Metadata responses on the connections that it opens during that time send it back,
//! and the broker closes those connections afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;

use parking_lot::Mutex;
use protocol::api::{Request, SOFTWARE_NAME};
use protocol::ids::{TimestampMs, TopicId};
use protocol::items::GROUP_KEY_TYPE;

use super::{CLIENTS_MAX, ClientConnection, ClientKey, GRACE_MS, MOVE_MS};

/// How many fetched topics a connection remembers. One demoted topic among them is enough.
const TOPICS_MAX: usize = 64;

/// How much later than its new connection the broker may notice that a client has closed the old.
const OVERTAKE_MS: i64 = 1_000;

/// The consumers that have closed an old connection to this broker.
#[derive(Debug, Default)]
pub struct MovingConsumers {
    /// The period of each consumer's latest move.
    moves: Mutex<BTreeMap<ClientKey, Range<TimestampMs>>>,
}

/// How a client has used its connection so far.
#[derive(Debug, Default)]
pub(super) struct ConnectionUse {
    /// The client, once it has fetched.
    consumer: Option<ClientKey>,
    /// The topics that the client has fetched. Every client that can be sent back names topics by
    /// their ids.
    topics: BTreeSet<TopicId>,
    /// Whether it is a producer, or one of our own mirrors and tools.
    is_exempt: bool,
    /// Whether it is known that the connection was not opened during a move.
    is_settled: bool,
}

impl ConnectionUse {
    fn on_request(&mut self, client: ClientKey, request: &Request) {
        match request {
            Request::ApiVersions(request) if request.client_software_name == SOFTWARE_NAME => {
                self.is_exempt = true;
            }
            Request::Produce(_) | Request::InitProducerId(_) => self.is_exempt = true,
            Request::Fetch(request) if !self.is_exempt => {
                self.consumer = Some(client);
                let topics = request.topics.iter().map(|topic| TopicId(topic.topic_id));
                self.topics.extend(topics.take(TOPICS_MAX - self.topics.len()));
            }
            _ => {}
        }
    }
}

impl MovingConsumers {
    /// Notes a request, and returns whether the broker must close the connection without a
    /// response. It must if the connection was opened during a move that has ended, or if the
    /// moving consumer would find its group's coordinator in this cluster.
    pub fn must_close(
        &self,
        connection: &ClientConnection,
        client: ClientKey,
        request: &Request,
        now: TimestampMs,
    ) -> bool {
        connection.usage.lock().on_request(client, request);
        let seeks_coordinator =
            matches!(request, Request::FindCoordinator(find) if find.key_type == GROUP_KEY_TYPE);
        self.end_of_move(connection, client, now)
            .is_some_and(|end| end <= now || seeks_coordinator)
    }

    /// Notes that a connection was closed. `demoted_at` finds the latest demotion among topics.
    pub fn on_close(
        &self,
        connection: &ClientConnection,
        demoted_at: impl FnOnce(BTreeSet<TopicId>) -> Option<TimestampMs>,
        now: TimestampMs,
    ) {
        let ConnectionUse { consumer, topics, .. } = mem::take(&mut *connection.usage.lock());
        let Some(consumer) = consumer else { return };
        if demoted_at(topics).is_none_or(|time| time <= connection.opened_at) {
            return;
        }
        let mut moves = self.moves.lock();
        let running = moves.remove(&consumer).filter(|period| period.contains(&now));
        let start = running.map_or(TimestampMs(now.0 - OVERTAKE_MS), |period| period.start);
        if moves.len() >= CLIENTS_MAX {
            moves.retain(|_, period| now.0 - period.end.0 < GRACE_MS);
        }
        if moves.len() < CLIENTS_MAX {
            moves.insert(consumer, start..TimestampMs(now.0 + MOVE_MS));
        }
    }

    /// The end of the move during which the connection was opened, if there is one.
    pub(super) fn end_of_move(
        &self,
        connection: &ClientConnection,
        client: ClientKey,
        now: TimestampMs,
    ) -> Option<TimestampMs> {
        let mut usage = connection.usage.lock();
        if usage.is_exempt || usage.is_settled {
            return None;
        }
        let moves = self.moves.lock();
        let period = moves.get(&client).filter(|period| period.contains(&connection.opened_at));
        usage.is_settled = period.is_none() && now.0 - connection.opened_at.0 > OVERTAKE_MS;
        period.map(|period| period.end)
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::fetch_request::FetchTopic;
    use protocol::messages::{
        ApiVersionsRequest, FetchRequest, FindCoordinatorRequest, MetadataRequest, ProduceRequest,
    };

    use super::*;

    const DEMOTED_AT: TimestampMs = TimestampMs(10);
    const CLOSED_AT: TimestampMs = TimestampMs(20);
    const ENDS_AT: TimestampMs = TimestampMs(20 + MOVE_MS);

    fn client(id: &str) -> ClientKey {
        ClientKey::new([127, 0, 0, 1].into(), id)
    }

    fn fetch() -> Request {
        FetchRequest { topics: vec![FetchTopic::default()], ..FetchRequest::default() }.into()
    }

    /// Client "a" opens a connection, sends the requests, and closes it after the demotion.
    fn use_and_close(consumers: &MovingConsumers, opened_at: TimestampMs, requests: &[Request]) {
        let connection = ClientConnection::new(opened_at);
        for request in requests {
            assert!(!consumers.must_close(&connection, client("a"), request, opened_at));
        }
        consumers.on_close(&connection, |topics| topics.first().map(|_| DEMOTED_AT), CLOSED_AT);
    }

    #[test]
    fn only_a_consumer_that_closes_an_old_connection_is_moving() {
        let is_moving = |opened_at, requests: &[Request]| {
            let consumers = MovingConsumers::default();
            use_and_close(&consumers, TimestampMs(opened_at), requests);
            let new = ClientConnection::new(CLOSED_AT);
            consumers.end_of_move(&new, client("a"), CLOSED_AT) == Some(ENDS_AT)
        };
        let client_software_name = SOFTWARE_NAME.to_owned();
        let own = ApiVersionsRequest { client_software_name, ..ApiVersionsRequest::default() };
        assert!(is_moving(1, &[fetch()]));
        assert!(is_moving(1, &[fetch(), FetchRequest::default().into()]), "a fetch session");
        assert!(!is_moving(1, &[FetchRequest::default().into()]), "no demoted topic");
        assert!(!is_moving(11, &[fetch()]));
        assert!(!is_moving(1, &[MetadataRequest::default().into()]));
        assert!(!is_moving(1, &[own.into(), fetch()]));
    }

    #[test]
    fn connection_opened_during_a_move_is_closed_when_the_move_ends() {
        let consumers = MovingConsumers::default();
        let overtaking = ClientConnection::new(TimestampMs(19));
        assert!(!consumers.must_close(&overtaking, client("a"), &fetch(), TimestampMs(19)));
        use_and_close(&consumers, TimestampMs(1), &[fetch()]);
        assert!(!consumers.must_close(&overtaking, client("a"), &fetch(), CLOSED_AT));
        assert!(consumers.must_close(&overtaking, client("a"), &fetch(), ENDS_AT));
        let find = FindCoordinatorRequest::for_key(GROUP_KEY_TYPE, "group").into();
        assert!(consumers.must_close(&overtaking, client("a"), &find, CLOSED_AT));

        let must_close = |opened_at, id, request: Request| {
            let connection = ClientConnection::new(opened_at);
            consumers.must_close(&connection, client(id), &request, ENDS_AT)
        };
        assert!(must_close(CLOSED_AT, "a", MetadataRequest::default().into()));
        assert!(!must_close(CLOSED_AT, "a", ProduceRequest::default().into()));
        assert!(!must_close(CLOSED_AT, "b", fetch()));
        assert!(!must_close(TimestampMs(-OVERTAKE_MS), "a", fetch()), "it was only idle");
        assert!(!must_close(ENDS_AT, "a", fetch()), "a consumer may come back and stay");
    }
}
