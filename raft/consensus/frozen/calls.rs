//! The layouts of Raft's requests and responses.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::de::Error;
use serde::{Deserialize, Serialize};

use super::{EntryLayout, Freeze, LogIdLayout, VoteLayout};
use crate::consensus::raft_id::RaftId;
use crate::consensus::type_config::{LogId, QuorumEntry, TypeConfig, Vote};
use crate::metadata::numbered::numbered;

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequestLayout {
    vote: VoteLayout,
    last_log_id: Option<LogIdLayout>,
    /// The vote of the leader that has asked the candidate to take over, if one has.
    transfer_from: Option<VoteLayout>,
}

impl Freeze for VoteRequest<TypeConfig> {
    type Layout = VoteRequestLayout;

    fn freeze(&self) -> VoteRequestLayout {
        VoteRequestLayout {
            vote: self.vote.freeze(),
            last_log_id: self.last_log_id.freeze(),
            transfer_from: self.leadership_transfer_from.freeze(),
        }
    }

    fn thaw<E: Error>(layout: VoteRequestLayout) -> Result<Self, E> {
        Ok(VoteRequest {
            vote: Vote::thaw(layout.vote)?,
            last_log_id: Option::thaw(layout.last_log_id)?,
            leadership_transfer_from: Option::thaw(layout.transfer_from)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponseLayout {
    vote: VoteLayout,
    granted: bool,
    last_log_id: Option<LogIdLayout>,
}

impl Freeze for VoteResponse<TypeConfig> {
    type Layout = VoteResponseLayout;

    fn freeze(&self) -> VoteResponseLayout {
        VoteResponseLayout {
            vote: self.vote.freeze(),
            granted: self.vote_granted,
            last_log_id: self.last_log_id.freeze(),
        }
    }

    fn thaw<E: Error>(layout: VoteResponseLayout) -> Result<Self, E> {
        Ok(VoteResponse {
            vote: Vote::thaw(layout.vote)?,
            vote_granted: layout.granted,
            last_log_id: Option::thaw(layout.last_log_id)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequestLayout {
    vote: VoteLayout,
    prev_log_id: Option<LogIdLayout>,
    entries: Vec<EntryLayout>,
    leader_commit: Option<LogIdLayout>,
}

impl Freeze for AppendEntriesRequest<TypeConfig> {
    type Layout = AppendRequestLayout;

    fn freeze(&self) -> AppendRequestLayout {
        AppendRequestLayout {
            vote: self.vote.freeze(),
            prev_log_id: self.prev_log_id.freeze(),
            entries: self.entries.iter().map(QuorumEntry::freeze).collect(),
            leader_commit: self.leader_commit.freeze(),
        }
    }

    fn thaw<E: Error>(layout: AppendRequestLayout) -> Result<Self, E> {
        Ok(AppendEntriesRequest {
            vote: Vote::thaw(layout.vote)?,
            prev_log_id: Option::thaw(layout.prev_log_id)?,
            entries: layout
                .entries
                .into_iter()
                .map(QuorumEntry::thaw)
                .collect::<Result<_, E>>()?,
            leader_commit: Option::thaw(layout.leader_commit)?,
        })
    }
}

pub(crate) enum AppendOutcome {
    /// The log matches the leader's up to this entry.
    Accepted(Option<LogIdLayout>),
    /// The log lacks this entry, which precedes those of the request. openraft's hint about the
    /// log is not sent: the leader finds the last common entry by a binary search.
    Conflict(LogIdLayout),
    HigherVote(VoteLayout),
}

numbered!(AppendOutcome {
    0 => Accepted(last),
    1 => Conflict(previous),
    2 => HigherVote(vote),
});

impl Freeze for AppendResult<TypeConfig> {
    type Layout = AppendOutcome;

    fn freeze(&self) -> AppendOutcome {
        match self {
            Ok(last) => AppendOutcome::Accepted(last.freeze()),
            Err(AppendError::Conflict { log_id, hint: _ }) => {
                AppendOutcome::Conflict(log_id.freeze())
            }
            Err(AppendError::HigherVote(vote)) => AppendOutcome::HigherVote(vote.freeze()),
        }
    }

    fn thaw<E: Error>(layout: AppendOutcome) -> Result<Self, E> {
        Ok(match layout {
            AppendOutcome::Accepted(last) => Ok(Option::thaw(last)?),
            AppendOutcome::Conflict(previous) => {
                Err(AppendError::Conflict { log_id: LogId::thaw(previous)?, hint: None })
            }
            AppendOutcome::HigherVote(vote) => Err(AppendError::HigherVote(Vote::thaw(vote)?)),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequestLayout {
    from: VoteLayout,
    to: RaftId,
    last_log_id: Option<LogIdLayout>,
}

impl Freeze for TransferLeaderRequest<TypeConfig> {
    type Layout = TransferRequestLayout;

    fn freeze(&self) -> TransferRequestLayout {
        TransferRequestLayout {
            from: self.from_leader().freeze(),
            to: *self.to_node_id(),
            last_log_id: self.last_log_id().map(Freeze::freeze),
        }
    }

    fn thaw<E: Error>(layout: TransferRequestLayout) -> Result<Self, E> {
        Ok(Self::new(Vote::thaw(layout.from)?, layout.to, Option::thaw(layout.last_log_id)?))
    }
}

pub(crate) enum TransferOutcome {
    Accepted,
    VoteChanged(VoteLayout, VoteLayout),
    LogNotFlushed(Option<LogIdLayout>, Option<LogIdLayout>),
}

numbered!(TransferOutcome {
    0 => Accepted,
    1 => VoteChanged(expected, actual),
    2 => LogNotFlushed(expected, actual),
});

impl Freeze for TransferLeaderResponse<TypeConfig> {
    type Layout = TransferOutcome;

    fn freeze(&self) -> TransferOutcome {
        match self {
            Ok(()) => TransferOutcome::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferOutcome::VoteChanged(expected.freeze(), actual.freeze())
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferOutcome::LogNotFlushed(expected.freeze(), actual.freeze())
            }
        }
    }

    fn thaw<E: Error>(layout: TransferOutcome) -> Result<Self, E> {
        Ok(match layout {
            TransferOutcome::Accepted => Ok(()),
            TransferOutcome::VoteChanged(expected, actual) => {
                let expected = Vote::thaw(expected)?;
                let actual = Vote::thaw(actual)?;
                Err(TransferLeaderError::VoteChanged { expected, actual })
            }
            TransferOutcome::LogNotFlushed(expected, actual) => {
                let expected = Option::thaw(expected)?;
                let actual = Option::thaw(actual)?;
                Err(TransferLeaderError::LogNotFlushed { expected, actual })
            }
        })
    }
}
