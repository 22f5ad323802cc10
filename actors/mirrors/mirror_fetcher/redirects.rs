//! Keeps copying from a leader that sends its readers to a follower (KIP-392), by fetching in a
//! version in which it cannot do that.
//!
//! That version checks neither the last fetched epoch nor the topic's id. The first is not
//! needed: see `history_check.rs`. For the second, the broker is asked for its topics' ids after
//! each response. An id never returns, so the records are from the topic with that id.

use std::collections::BTreeMap;
use std::time::Duration;

use net::Connection;
use protocol::api::Request;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::{FetchResponse, MetadataResponse};

use super::{MirrorFetcherState, Retry};
use crate::mirrors::error::Error;
use crate::mirrors::source::scan::metadata_request;

/// Starts over with requests that cannot be redirected.
pub(super) fn on_redirected(fetcher: &mut MirrorFetcherState) -> Retry {
    let mirror = &fetcher.shared.name;
    let broker = fetcher.id.broker;
    tracing::info!(%mirror, broker, "the source prefers a follower; using an older Fetch");
    fetcher.link.was_redirected = true;
    fetcher.restart_session();
    Retry::AtOnce
}

/// The present ids of the topics that a response names. A deleted topic has none, or zero.
pub(super) async fn topic_ids(
    connection: &Connection,
    response: &FetchResponse,
    timeout: Duration,
) -> Result<BTreeMap<String, TopicId>, Error> {
    let mut names: Vec<TopicName> =
        response.responses.iter().map(|topic| TopicName::from(topic.topic.as_str())).collect();
    names.sort();
    names.dedup();
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }

    let request = Request::from(metadata_request(Some(&names)));
    let metadata = MetadataResponse::try_from(connection.call(&request, timeout).await?)?;
    let topics = metadata.topics.into_iter();
    Ok(topics.filter_map(|topic| Some((topic.name?, TopicId(topic.topic_id)))).collect())
}
