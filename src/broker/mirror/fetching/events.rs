//! All that can happen to a partition in a fetcher. Facts are plain values, so the events alone
//! replay a run.

use std::time::Duration;

use protocol::ids::{LeaderEpoch, Offset};

use super::Ticket;
use super::effects::Append;
use crate::machine::{FetchEvent, MirrorEvent, SourceError};

/// One event of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Fetch it from its log end on, whatever it was doing.
    Assigned {
        /// The leader epoch here.
        leader_epoch: LeaderEpoch,
        /// The leader epoch at the source; `NONE` if that is not known.
        source_epoch: LeaderEpoch,
        /// Whether this leader is already known to continue the log.
        is_compared: bool,
    },
    /// Stop fetching it.
    Released,
    /// The broker refuses all requests, for example because of the login.
    Refused(SourceError),
    /// The broker responds again after a lost connection or session, during which its log may have
    /// been replaced.
    Interrupted {
        /// When a connection has last failed.
        failed_at: Ticket,
        /// The broker is known to have all that it had sent before this.
        proven_before: Option<Ticket>,
    },
    /// A reader of its own takes over from the session.
    ReaderStarted,
    /// A request, a query or a timer is over.
    Finished(Ticket, Outcome),
    /// An append is over, and the log has this end.
    Appended(Ticket, Result<Offset, AppendFault>),
}

/// The result of a request, a query or a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Answers `ReadLog`.
    LogRead(LocalLog),
    /// Answers `Compare`.
    Compared(Continuation),
    /// Answers `FindStart`.
    StartFound {
        source_start: Offset,
        /// The source's leader epoch at that offset.
        epoch: LeaderEpoch,
        log: LocalLog,
        /// Whether the log has records, and must not be emptied.
        keeps_records: bool,
    },
    /// Answers `SetTimer` and `WatchLimit`.
    PauseOver,
    /// A fetch has succeeded.
    Fetched(Delivery),
    /// The position is outside the source's log.
    OutOfRange,
    /// The broker does not lead in the epoch of the request, and may have named the leader.
    Moved(Option<SourceLeader>),
    /// Nothing was learned; ask again after this pause.
    Unknown(Duration),
    /// Copying cannot go on, and the partition's state machine decides.
    Failed(MirrorEvent),
    /// The partition's own reader has ended.
    ReaderEnded,
}

/// The facts about a log here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalLog {
    pub end: Offset,
    /// `NONE` in an empty log.
    pub last_epoch: LeaderEpoch,
    /// Whether it has records, or depends on some that the source's compaction has read.
    pub has_history: bool,
    /// Where the operator has let the copy begin.
    pub copy_start: Offset,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuation {
    /// The source's log continues ours. Its leader may have forgotten our last epoch; otherwise
    /// that field is `NONE`.
    Possible { forgotten_epoch: LeaderEpoch },
    /// Our log cannot be continued, for this reason.
    Impossible(FetchEvent),
}

/// A partition's leader on the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceLeader {
    /// The broker; `None` while there is none.
    pub broker: Option<i32>,
    /// The leader epoch; `NONE` if the source does not report it.
    pub epoch: LeaderEpoch,
}

/// One partition's share of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// `None` if the log would not change.
    pub append: Option<Append>,
    /// Where the next fetch begins, and the epoch of the batch before it; `None` without batches.
    pub next: Option<(Offset, LeaderEpoch)>,
    /// The partition's copy limit, if batches above it were left out.
    pub exceeded_limit: Option<Offset>,
    pub receipt: Receipt,
}

/// What a response says about a partition. It counts only once the batches are in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The log end that the batches continue.
    pub fetched_from: Offset,
    pub high_watermark: Offset,
    /// The highest epoch among the batches; `NONE` if there are none.
    pub epoch: LeaderEpoch,
    /// Why the rest of the response cannot be appended, if so.
    pub halt: Option<MirrorEvent>,
}

/// Why an append has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendFault {
    /// The partition is not MIRRORING, or its log is being truncated. It will be assigned again.
    NotMirroring,
    DiskFull,
    /// The partition did not answer, or could not take the batches at that moment.
    Busy,
    /// The log has a new owner, or the batches did not begin at its end, which is `log_end`.
    Misplaced {
        log_end: Option<Offset>,
        reason: String,
    },
    /// The log will never take these batches.
    Rejected(MirrorEvent),
}
