//! Tests of fetches that a leader redirects, or answers with too much.

use std::time::Duration;

use protocol::api::{ApiKey, Request};
use protocol::ids::PartitionIndex;
use protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use protocol::messages::{FetchRequest, FetchResponse};
use tokio::io::{AsyncWriteExt, DuplexStream};

use super::Peer;
use crate::connection::redirects::is_redirected;
use crate::{Connection, ConnectionOptions, Error};

const TIMEOUT: Duration = Duration::from_secs(30);
const FRAME_BYTES_MAX: usize = 100_000;

/// A connection to a peer that supports Fetch from version `oldest` to 12.
async fn connected(oldest: i16) -> (Connection, Peer<DuplexStream>) {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let mut peer = Peer::new(far);
    let mut options = ConnectionOptions::default();
    options.responses.frame_bytes_max = FRAME_BYTES_MAX;

    let served = [(ApiKey::ApiVersions, 0, 4), (ApiKey::Fetch, oldest, 12)];
    let open = Connection::open(near, "peer:1", &options);
    let (connection, ()) = tokio::join!(open, peer.shake_hands(&served));
    (connection.unwrap(), peer)
}

fn response(bytes: usize, preferred_read_replica: i32) -> FetchResponse {
    let data = PartitionData {
        partition_index: 3,
        preferred_read_replica,
        records: Some(vec![7; bytes].into()),
        ..PartitionData::default()
    };
    let topic = "t".to_owned();
    let topic = FetchableTopicResponse { topic, partitions: vec![data], ..Default::default() };
    FetchResponse { responses: vec![topic], ..FetchResponse::default() }
}

/// Sends a fetch to a peer that redirects whenever the version allows it.
async fn fetch_from_selector(oldest: i16, request: FetchRequest) -> Result<FetchResponse, Error> {
    let (connection, mut peer) = connected(oldest).await;
    let serve = async {
        while let Some((header, _)) = peer.read().await {
            let reply = if header.api_version >= 11 { response(0, 2) } else { response(5, -1) };
            peer.respond(&header, reply).await;
        }
    };
    let call = async move { connection.call(&request.into(), TIMEOUT).await };

    let (result, ()) = tokio::join!(call, serve);
    result.map(|response| FetchResponse::try_from(response).unwrap())
}

#[tokio::test]
async fn redirected_fetch_is_repeated_in_a_version_that_the_leader_serves() {
    let fetched = fetch_from_selector(4, FetchRequest::default()).await.unwrap();
    assert_eq!(fetched.responses[0].partitions[0].records.as_deref(), Some(&[7; 5][..]));
}

#[tokio::test]
async fn redirect_is_left_to_a_caller_with_a_rack_or_a_session() {
    let with_rack = FetchRequest { rack_id: "a".to_owned(), ..FetchRequest::default() };
    let with_session = FetchRequest { session_epoch: 0, ..FetchRequest::default() };
    for request in [with_rack, with_session] {
        assert!(is_redirected(&fetch_from_selector(4, request).await.unwrap()));
    }
}

#[tokio::test]
async fn redirect_is_an_error_if_the_peer_has_no_older_version() {
    let error = fetch_from_selector(11, FetchRequest::default()).await.unwrap_err();
    assert!(error.to_string().contains("replica.selector.class"), "{error}");
}

#[tokio::test]
async fn oversized_response_names_its_partition_and_spares_the_next_request() {
    let (connection, mut peer) = connected(4).await;
    let request = Request::from(FetchRequest::default());
    let serve = async {
        let (first, _) = peer.read().await.unwrap();
        let (second, _) = peer.read().await.unwrap();
        peer.respond(&first, response(300_000, -1)).await;
        peer.respond(&second, response(5, -1)).await;
    };

    let call = || connection.call(&request, TIMEOUT);
    let (large, small, ()) = tokio::join!(call(), call(), serve);

    let Err(Error::FetchTooLarge { bytes_max: FRAME_BYTES_MAX, cause: Some(cause), .. }) = large
    else {
        panic!("another result");
    };
    assert_eq!((&*cause.topic, cause.partition, cause.bytes), ("t", PartitionIndex(3), 300_000));
    assert!(small.is_ok() && !connection.is_closed(), "{small:?}");
}

#[tokio::test]
async fn peer_that_closes_inside_an_oversized_response_fails_the_request() {
    let (connection, mut peer) = connected(4).await;
    let request = Request::from(FetchRequest::default());
    let serve = async move {
        peer.read().await.unwrap();
        peer.stream.write_i32(i32::MAX).await.unwrap();
        peer.stream.write_all(&[0; 100]).await.unwrap();
    };

    let (result, ()) = tokio::join!(connection.call(&request, TIMEOUT), serve);
    assert!(matches!(result, Err(Error::Disconnected { .. })), "{result:?}");
}
