//! All that the engine can ask of its fetcher. A result returns with the effect's ticket.

use std::time::Duration;

use bytes::Bytes;
use protocol::ids::{LeaderEpoch, Offset};

use super::Ticket;
use super::events::SourceLeader;
use crate::machine::MirrorEvent;

/// One thing to do for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Look at the log here, to which no append is running.
    ReadLog(Ticket),
    /// Find out whether the source's log continues ours.
    Compare(Ticket),
    /// Look up where the source's log begins.
    FindStart(Ticket),
    /// Hand batches to the partition.
    Append(Ticket, Append),
    /// Report the end of a pause.
    SetTimer(Ticket, Duration),
    /// Report the end of a pause once the partition's copy limit is no longer this offset.
    WatchLimit(Ticket, Offset),
    /// Tell the partition's state machine.
    Notify(MirrorEvent),
    /// Tell the mirror that this broker does not lead, and who does if that is known.
    ReportMoved(Option<SourceLeader>),
    /// Publish the lag after a response whose batches are in the log.
    ReportProgress {
        high_watermark: Offset,
        /// The highest epoch among the batches; `NONE` if there were none.
        epoch: LeaderEpoch,
        /// Where the append has ended, if there was one.
        log_end: Option<Offset>,
        /// Whether it is the first such response since the assignment.
        is_first: bool,
    },
    /// Publish the lag after a response whose batches could not be appended for now.
    ReportBacklog { high_watermark: Offset },
    /// Open a new fetch session, because a session reports each change only once.
    RenewSession,
}

/// One partition's data from a response, to be appended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append {
    /// The log end that the batches continue.
    pub fetched_from: Offset,
    /// Whole batches. There are none if only the log start moves.
    pub batches: Bytes,
    /// The log start to follow.
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// Where the batches end, if they have holes.
    pub holes_end: Option<Offset>,
    /// Whether the source is a copy that may have missed tombstones itself.
    pub is_source_suspected: bool,
}
