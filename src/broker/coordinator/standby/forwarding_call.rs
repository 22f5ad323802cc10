//! The calls that the coordinator of a forwarded transaction makes to the source and to the
//! leaders of the transaction's partitions. Every step can be repeated.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, TopicPartition};

use crate::producer::Producer;

/// Where a transaction begins in each partition.
pub type FirstOffsets = BTreeMap<TopicPartition, Offset>;

/// A step for one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardingCall {
    pub mirror: String,
    pub transactional_id: String,
    pub step: ForwardingStep,
}

/// A step that the actor carries out. A producer has the epoch of the transaction's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardingStep {
    /// Send InitProducerId to the source, for a limited time.
    Init { timeout_ms: i32, current: Option<Producer> },
    /// Query the partitions for the producer's open transaction, for a limited time.
    Locate(Producer, Vec<TopicPartition>),
    /// Request the commit at the source until it answers or the mirror is stopping. Then wait for
    /// the final state in every partition.
    Ask(Producer, FirstOffsets),
    /// Request the abort at the source until it answers or the mirror is stopping.
    Abort(Producer),
    /// Have partitions whose copying has ended write the COMMIT marker.
    WriteCommits(Producer, FirstOffsets),
}

/// The result of each [`ForwardingStep`]. Partitions that were deleted are left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardingResult {
    /// The source's identity, or the code for the client.
    Initialized(Result<Producer, ErrorCode>),
    /// `None` if a leader did not respond. A partition without the transaction has `Offset::NONE`.
    Located(Option<FirstOffsets>),
    Asked(SourceAnswer, BTreeMap<TopicPartition, PartState>),
    Aborted(SourceAnswer),
    CommitsWritten,
}

/// The source's answer to EndTxn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceAnswer {
    /// The producer continues with this identity.
    Accepted(Producer),
    /// This does not reveal the outcome, because an earlier attempt may have succeeded.
    Refused,
    /// The mirror's stop came first.
    Abandoned,
}

impl SourceAnswer {
    /// Whether this answer to a commit, or a copied marker, shows that the source has committed.
    #[must_use]
    pub fn proves_commit(self, parts: &BTreeMap<TopicPartition, PartState>) -> bool {
        matches!(self, SourceAnswer::Accepted(_))
            || parts.values().any(|state| *state == PartState::Committed)
    }
}

/// The final state of a transaction in one partition, with its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum PartState {
    Committed = 1,
    /// By a marker, or because the copy has lost records.
    Aborted = 2,
    /// Copying has ended without the source's marker.
    Open = 3,
    /// The transaction has ended, but its marker or its topic has been removed.
    Removed = 4,
}

impl PartState {
    /// The state with this number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<PartState> {
        let all = [Self::Committed, Self::Aborted, Self::Open, Self::Removed];
        all.into_iter().find(|state| *state as i8 == code)
    }
}
