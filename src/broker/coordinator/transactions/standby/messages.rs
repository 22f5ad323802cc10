//! The transaction coordinator's commands, responses and timers for forwarded transactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::TopicPartition;

/// A request about forwarded transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStandbyCommand {
    /// Like `AbortMirrored`, and also abort the open forwarded transactions that include one of
    /// these stopping partitions. Report what is unfinished.
    CheckForwarded(Arc<BTreeSet<TopicPartition>>),
}

/// A response about forwarded transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStandbyResponse {
    /// To Change: the partitions are in a transaction that this mirror forwards.
    Forwarded {
        /// The mirror's name.
        mirror: String,
    },
    /// To Change and Verify: the id is forwarded, which the caller's protocol does not allow.
    OldProtocol,
    /// To CheckForwarded.
    Unfinished {
        /// Whether any forwarded transaction is unfinished.
        has_any: bool,
        /// The stopping partitions that have to wait for one.
        blocked: BTreeSet<TopicPartition>,
    },
}

/// The forwarded transaction of this id is to be decided again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DecisionTimer(pub(super) String);
