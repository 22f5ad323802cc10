//! Sends one Fetch request to a source broker, with workarounds for older sources. The caller
//! interprets the response.

use std::time::Duration;

use futures_util::future::join;
use net::{Client, Connection};
use protocol::api::{ApiKey, Request};
use protocol::messages::{FetchRequest, FetchResponse, OffsetForLeaderEpochResponse};
use tokio::time::Instant;

use super::epoch_check::{self, EpochCheck};
use crate::mirrors::error::Error;
use crate::mirrors::source::CallError;

/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;

/// First version that checks the last fetched epoch.
const LAST_FETCHED_EPOCH_FROM: i16 = 12;

/// A Fetch request to a source broker.
#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) client: Client,
    pub(super) broker: i32,
    pub(super) lane: u16,
    pub(super) client_id: String,
    pub(super) request: FetchRequest,
    /// Partitions with a new position. With a source before version 12, a separate request checks
    /// that its log continues from there; later ones check that with each fetch.
    pub(super) unchecked: Vec<EpochCheck>,
    pub(super) timeout: Duration,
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
}

impl Fetch {
    /// Sends the request and waits for the response.
    pub(super) async fn run(self) -> Result<SourceResponse, CallError> {
        let Fetch { client, broker, lane, client_id, mut request, unchecked, timeout, probe } =
            self;
        let link = client.reconnecting(broker, lane);
        let connection = link.connection(timeout).await?;
        let version = connection.version(ApiKey::Fetch).ok_or_else(|| {
            CallError::Link(format!("broker {broker} supports none of our Fetch versions"))
        })?;
        if version < LAST_FETCHED_EPOCH_FROM {
            let compared = compare(&connection, &unchecked, timeout).await;
            if let Some(response) = compared.map_err(|error| CallError::Link(error.to_string()))? {
                return Ok(SourceResponse { body: response, ..SourceResponse::default() });
            }
            let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.last_fetched_epoch = -1);
        }
        let (request, began) = (Request::from(request), Instant::now());
        // The probe goes just ahead of the fetch, so neither waits for the other.
        let probe = async { if probe { connection.round_trip(timeout).await.ok() } else { None } };
        let fetch = connection.call_as(&client_id, &request, timeout);
        let (round_trip, result) = join(probe, fetch).await;
        let response = match result {
            Ok(response) => {
                FetchResponse::try_from(response).map_err(|e| CallError::Link(e.to_string()))?
            }
            Err(error) => {
                if matches!(error, net::Error::TimedOut { .. }) {
                    // It may never respond: the next request uses a new connection.
                    link.disconnect();
                }
                return Err(CallError::Link(error.to_string()));
            }
        };
        let by_id = version >= TOPIC_IDS_FROM;
        Ok(SourceResponse { body: response, by_id, took: began.elapsed(), round_trip })
    }
}

/// Compares new positions with the source's log. If one of them must not be fetched, the result
/// replaces the response of the fetch.
async fn compare(
    connection: &Connection,
    unchecked: &[EpochCheck],
    timeout: Duration,
) -> Result<Option<FetchResponse>, Error> {
    // Before version 2 (Kafka 2.1) the response is not reliable.
    if unchecked.is_empty() || connection.version(ApiKey::OffsetForLeaderEpoch).is_none() {
        return Ok(None);
    }
    let request = Request::from(epoch_check::request(unchecked));
    let response = connection.call(&request, timeout).await?;
    let response = OffsetForLeaderEpochResponse::try_from(response)?;
    Ok(epoch_check::refusals(unchecked, &response))
}
