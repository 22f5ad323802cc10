//! The steps of a forwarded transaction or commit at which a story can hold it.

use protocol::api::{Request, Response};
use protocol::batch::{self, BatchHeader};
use protocol::messages::FetchResponse;

use crate::harness::faults::holds::Message;

/// A message between the standby and the source, unless its name begins with `Client`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Window {
    InitRequest,
    InitResponse,
    WriteRequest,
    WriteResponse,
    /// Partition 1 of each topic lags from its next batch on.
    LaggingPartition,
    OffsetsRequest,
    OffsetsResponse,
    CommitRequest,
    AbortRequest,
    EndResponse,
    /// No marker is copied.
    BeforeMarkers,
    /// Markers are copied to partition 0 of each topic, but not to partition 1.
    BetweenMarkers,
    /// The periodic sync or a coordinator has read a group's offsets.
    SyncResponse,
    /// A commit outside a transaction.
    PlainCommitRequest,
    PlainCommitResponse,
    ClientWriteRequest,
    ClientOffsetsRequest,
    ClientCommitRequest,
    ClientEndResponse,
}

use Window::*;

impl Window {
    pub const OF_CLIENTS: [Window; 4] =
        [ClientWriteRequest, ClientOffsetsRequest, ClientCommitRequest, ClientEndResponse];

    /// Those in which the outcome of a commit is in doubt.
    pub const OF_COMMITS: [Window; 4] =
        [CommitRequest, BetweenMarkers, BeforeMarkers, EndResponse];

    const OTHERS: [Window; 9] = [
        InitRequest,
        InitResponse,
        WriteRequest,
        WriteResponse,
        LaggingPartition,
        OffsetsRequest,
        OffsetsResponse,
        AbortRequest,
        SyncResponse,
    ];

    /// All that a transactional application passes.
    pub fn all() -> Vec<Window> {
        [&Window::OF_CLIENTS[..], &Window::OF_COMMITS, &Window::OTHERS].concat()
    }

    pub fn matches(self, message: Message<'_>) -> bool {
        match message {
            Message::Request(request) => match (self, request) {
                (InitRequest, Request::InitProducerId(_))
                | (PlainCommitRequest, Request::OffsetCommit(_))
                | (WriteRequest | ClientWriteRequest, Request::Produce(_))
                | (OffsetsRequest | ClientOffsetsRequest, Request::TxnOffsetCommit(_)) => true,
                (CommitRequest | ClientCommitRequest, Request::EndTxn(end)) => end.committed,
                (AbortRequest, Request::EndTxn(end)) => !end.committed,
                _ => false,
            },
            Message::Response(response) => match (self, response) {
                (InitResponse, Response::InitProducerId(_))
                | (PlainCommitResponse, Response::OffsetCommit(_))
                | (WriteResponse, Response::Produce(_))
                | (OffsetsResponse, Response::TxnOffsetCommit(_))
                | (EndResponse | ClientEndResponse, Response::EndTxn(_))
                | (SyncResponse, Response::OffsetFetch(_)) => true,
                (LaggingPartition, Response::Fetch(fetch)) => headers(fetch, &[1]).count() > 0,
                (BetweenMarkers, Response::Fetch(fetch)) => has_marker(fetch, &[1]),
                (BeforeMarkers, Response::Fetch(fetch)) => has_marker(fetch, &[0, 1]),
                _ => false,
            },
        }
    }
}

fn has_marker(response: &FetchResponse, indexes: &[i32]) -> bool {
    headers(response, indexes).any(|header| header.is_control())
}

fn headers(response: &FetchResponse, indexes: &[i32]) -> impl Iterator<Item = BatchHeader> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let chosen = partitions.filter(|data| indexes.contains(&data.partition_index));
    let batches = chosen.flat_map(|data| batch::split(data.records.clone().unwrap_or_default()));
    batches.map(|batch| batch.unwrap().header)
}
