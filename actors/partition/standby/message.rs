//! The messages that a partition gets only on a standby.

use coordinator::transactions::Producer;
use mirror::standby::forwarding::events::{WriteId, WriteSender};
use mirror::standby::forwarding::outcome::ForwardOutcome;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex};

/// The payload of [`crate::partition::PartitionMsg::Standby`].
#[derive(Debug)]
pub(crate) enum PartitionStandbyMsg {
    /// The source has responded to a forwarded write, or failed to.
    Forwarded { id: WriteId, outcome: ForwardOutcome },
    /// The pause before a forwarded write is repeated is over.
    RepeatTimeout(WriteSender),
    /// The source's high watermark in a mirror fetcher's first response.
    SourceEnd(Offset),
    /// The coordinator has committed a forwarded transaction whose marker was not copied.
    CommitForwarded(Producer),
    /// A stop has checked the coordinators of forwarded transactions.
    CoordinatorsChecked {
        /// The number of the leadership.
        generation: u64,
        leader_epoch: LeaderEpoch,
        /// One that has not finished, as its partition of `__transaction_state`.
        awaited: Option<PartitionIndex>,
    },
}
