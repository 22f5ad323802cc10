//! The data that accompanies the batches of a transactional write, so that the log can keep a late
//! write out of the producer's next transaction (KIP-890). Plain data; the log checks it.

use crate::ids::Offset;

/// The check that the log makes on a producer's batch or marker, besides its epoch and sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionGuard {
    /// Nothing: there is no transaction, or it is not verified.
    #[default]
    None,
    /// The older protocol: the partition was found to be part of the transaction after the log had
    /// reached this point. A marker of the producer since then has ended that transaction.
    Verified {
        /// Where the log ended.
        log_end: Offset,
        /// How often it had been truncated or reopened.
        truncations: u64,
    },
    /// `transaction.version` 2: the transaction has an epoch of its own. Its sequences begin at 0,
    /// and its marker has a higher epoch (KIP-1228).
    OwnEpoch,
}
