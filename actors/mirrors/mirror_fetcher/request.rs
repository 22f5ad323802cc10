//! Sends one Fetch request to a source broker, with workarounds for older sources. The caller
//! interprets the response.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use futures_util::future::{join_all, try_join3};
use net::{Client, Connection};
use protocol::api::{ApiKey, Request};
use protocol::fetch_head::LargeRecords;
use protocol::ids::TopicId;
use protocol::messages::{FetchRequest, FetchResponse};
use tokio::time::Instant;

use super::lost_request::LostRequest;
use super::parallel::parts::{self, PartFetch};
use super::redirects;
use crate::mirrors::source::CallError;

/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;

/// First version that has the last fetched epoch.
const LAST_FETCHED_EPOCH_FROM: i16 = 12;

/// A Fetch request to a source broker.
#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) client: Client,
    pub(super) broker: i32,
    pub(super) lane: u16,
    pub(super) client_id: String,
    pub(super) request: FetchRequest,
    /// The parts that other connections fetch meanwhile.
    pub(super) parts: Vec<PartFetch>,
    /// After a broken connection, the request whose session is looked for first.
    pub(super) lost: Option<LostRequest>,
    /// Whether the broker is taken for the process that has sent the last response.
    pub(super) trusts_broker: bool,
    pub(super) is_long_poll: bool,
    /// Whether to use a version in which the broker cannot name a follower, if it has one.
    pub(super) is_leader_only: bool,
    /// How long the source may be silent.
    pub(super) timeout: Duration,
    /// The request's wait at the source, if a longer silence would hold up forwarded writes.
    pub(super) watched_wait: Option<Duration>,
    /// Whether to measure the round trip too.
    pub(super) probe: bool,
}

/// A Fetch response, and how to read it.
#[derive(Debug, Default)]
pub struct SourceResponse {
    pub body: FetchResponse,
    /// Whether it names topics by id.
    pub by_id: bool,
    /// The time from the request to the response's last byte.
    pub took: Duration,
    pub round_trip: Option<Duration>,
    /// Whether `took` may include a long wait for records.
    pub is_long_poll: bool,
    /// Whether several connections have carried it.
    pub is_split: bool,
    /// The bytes of records on all of those connections.
    pub transferred_bytes: usize,
    /// Whether the broker still had the session of the lost request.
    pub has_session_survived: bool,
    /// The ids of its topics, if the broker has ids but was asked by name.
    pub topic_ids: Option<BTreeMap<String, TopicId>>,
    /// Why nothing in it may be used, if so.
    pub discard: Option<Discard>,
}

/// Why a whole response is discarded, although the broker works.
#[derive(Debug)]
pub enum Discard {
    /// It names a follower instead of sending the records of some partition.
    Redirected,
    /// These records make it larger than `limit`.
    TooLarge { records: Box<LargeRecords>, limit: usize },
}

impl Fetch {
    /// Whether a broker that was restarted, perhaps with an older log, would answer it as if
    /// nothing had happened. Only an old session or an old connection would show that.
    pub(super) fn would_hide_restart(&self) -> bool {
        self.trusts_broker
            && self.request.session_epoch <= 0
            && self.client.reconnecting(self.broker, self.lane).open_connection().is_none()
    }

    /// Sends the request and waits for the response.
    pub(super) async fn run(self) -> Result<SourceResponse, CallError> {
        let link = self.client.reconnecting(self.broker, self.lane);
        let connection = link.connection(self.timeout).await?;
        if self.is_leader_only
            && let Ok(leader_only) = connection.leader_only()
        {
            let has_topic_ids = connection.version(ApiKey::Fetch) >= Some(TOPIC_IDS_FROM);
            return Box::pin(self.send_leader_only(&leader_only, has_topic_ids)).await;
        }

        let mut response = self.send(&connection).await?;
        if net::is_redirected(&response.body) {
            // Without such a version, the partitions fail with the reason.
            connection.leader_only()?;
            response.discard = Some(Discard::Redirected);
        }
        Ok(response)
    }

    async fn send_leader_only(
        mut self,
        connection: &Connection,
        has_topic_ids: bool,
    ) -> Result<SourceResponse, CallError> {
        for part in &mut self.parts {
            part.connection = part.connection.leader_only()?;
        }
        let timeout = self.timeout;
        let mut response = self.send(connection).await?;

        if has_topic_ids {
            let ids = redirects::topic_ids(connection, &response.body, timeout).await;
            response.topic_ids = Some(ids.map_err(link_error)?);
        }
        Ok(response)
    }

    async fn send(self, connection: &Connection) -> Result<SourceResponse, CallError> {
        let Fetch { client, broker, client_id, mut request, timeout, probe, .. } = self;
        let version = connection.version(ApiKey::Fetch).ok_or_else(|| {
            CallError::Link(format!("broker {broker} supports none of our Fetch versions"))
        })?;
        if version < LAST_FETCHED_EPOCH_FROM {
            let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            for partition in partitions {
                partition.last_fetched_epoch = -1;
            }
        }
        let by_id = version >= TOPIC_IDS_FROM;
        // Without ids, a running broker can have recreated a topic with the same leader epochs.
        let has_session_survived = match self.lost.filter(|_| by_id) {
            Some(lost) => lost
                .has_session_survived(connection, &client_id, timeout)
                .await
                .map_err(link_error)?,
            None => false,
        };
        let request = Request::from(request);
        let began = Instant::now();
        // The probe goes just ahead of the fetch, so neither waits for the other.
        let probe =
            async { Ok(if probe { connection.round_trip(timeout).await.ok() } else { None }) };
        let fetch = async {
            let call = connection.call_bulk_as(&client_id, &request, timeout);
            let Some(wait) = self.watched_wait else { return call.await };
            tokio::select! {
                biased;
                result = call => result,
                never = client.watch_long_poll(connection, wait) => match never {},
            }
        };
        let positions = parts::positions(&self.parts, by_id);
        let fetched = join_all(self.parts.into_iter().map(|part| part.run(&client_id, by_id)));
        let (round_trip, response, fetched) =
            match try_join3(probe, fetch, async { Ok(fetched.await) }).await {
                Ok(results) => results,
                Err(error) => return without_response(error),
            };
        let mut body = FetchResponse::try_from(response).map_err(link_error)?;
        let part_bytes: usize = fetched.iter().map(|part| part.bytes).sum();
        let transferred_bytes = parts::record_bytes(&body) + part_bytes;
        parts::merge(&mut body, &positions, fetched);
        Ok(SourceResponse {
            body,
            by_id,
            took: began.elapsed(),
            round_trip,
            is_long_poll: self.is_long_poll,
            is_split: !positions.is_empty(),
            transferred_bytes,
            has_session_survived,
            ..SourceResponse::default()
        })
    }
}

/// A response that one partition has made too large is no fault of the link.
fn without_response(error: net::Error) -> Result<SourceResponse, CallError> {
    let net::Error::FetchTooLarge { bytes, bytes_max, cause: Some(records), .. } = error else {
        return Err(link_error(error));
    };
    let discard = Some(Discard::TooLarge { records, limit: bytes_max });
    Ok(SourceResponse { transferred_bytes: bytes, discard, ..SourceResponse::default() })
}

fn link_error(error: impl Display) -> CallError {
    CallError::Link(error.to_string())
}
