//! The wire format of Raft calls between members.

use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::frozen::{self, Frozen};
use super::options::{APPEND_BYTES_MAX, ENTRY_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use super::raft_id::RaftId;
use super::type_config::{SnapshotMeta, TypeConfig, Vote};
use crate::envelope::{self, EnvelopeKind};
use crate::metadata::numbered::numbered;

/// The layout of both enums.
const VERSION: u16 = 1;

/// Fits an append at its limit, or a single larger entry, with room for the rest of the call.
const CALL_BYTES_MAX: usize = ENTRY_BYTES_MAX + APPEND_BYTES_MAX + SNAPSHOT_CHUNK_BYTES;

/// A call, with the members it is from and for: a node whose directory was emptied is a new
/// member, and must not respond for the old one.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) from: RaftId,
    pub(crate) to: RaftId,
    pub(crate) call: RaftCall,
}

pub(crate) enum RaftCall {
    Vote(Frozen<VoteRequest<TypeConfig>>),
    PreVote(Frozen<VoteRequest<TypeConfig>>),
    Append(Frozen<AppendEntriesRequest<TypeConfig>>),
    Snapshot(SnapshotChunk),
    TransferLeader(Frozen<TransferLeaderRequest<TypeConfig>>),
}

numbered!(RaftCall {
    0 => Vote(request),
    1 => PreVote(request),
    2 => Append(request),
    3 => Snapshot(chunk),
    4 => TransferLeader(request),
});

/// A chunk of a snapshot file. The last one installs it.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    #[serde(with = "frozen")]
    pub(crate) vote: Vote,
    #[serde(with = "frozen")]
    pub(crate) meta: SnapshotMeta,
    /// Where the chunk starts in the file.
    pub(crate) offset: u64,
    /// The size of the whole file, in bytes.
    pub(crate) total: u64,
    pub(crate) data: Vec<u8>,
}

pub(crate) enum Response {
    Vote(Frozen<VoteResponse<TypeConfig>>),
    Append(Frozen<AppendResult<TypeConfig>>),
    /// The chunk was stored; the next one starts here.
    SnapshotReceived(u64),
    SnapshotInstalled(Frozen<Vote>),
    TransferLeader(Frozen<TransferLeaderResponse<TypeConfig>>),
    /// The call was not handled.
    Failed(String),
}

numbered!(Response {
    0 => Vote(response),
    1 => Append(response),
    2 => SnapshotReceived(next),
    3 => SnapshotInstalled(vote),
    4 => TransferLeader(response),
    5 => Failed(reason),
});

impl Request {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, envelope::Error> {
        envelope::encode(EnvelopeKind::Request, VERSION, self, CALL_BYTES_MAX)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Request, envelope::Error> {
        envelope::decode(EnvelopeKind::Request, VERSION, bytes, CALL_BYTES_MAX)
    }
}

impl Response {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, envelope::Error> {
        envelope::encode(EnvelopeKind::Response, VERSION, self, CALL_BYTES_MAX)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Response, envelope::Error> {
        envelope::decode(EnvelopeKind::Response, VERSION, bytes, CALL_BYTES_MAX)
    }

    /// The variant's name, for errors.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Response::Vote(_) => "Vote",
            Response::Append(_) => "Append",
            Response::SnapshotReceived(_) => "SnapshotReceived",
            Response::SnapshotInstalled(_) => "SnapshotInstalled",
            Response::TransferLeader(_) => "TransferLeader",
            Response::Failed(_) => "Failed",
        }
    }
}
