//! The complete set of effects that a mirror partition's state machine can request.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use crate::problem::Problem;
use crate::removal::StartPlan;
use crate::states::MirroringState;
use crate::stored::StoredState;

/// One action for the actor, to be carried out in the given order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorEffect {
    /// Read the stored row from the coordinator. Response: `StoreEvent::Read` or `ReadFailed`.
    ReadState,
    /// Store this row at the coordinator. Response: `StoreEvent::Written`, `Fenced` or
    /// `WriteFailed`.
    WriteState(StoredState),
    /// A transition is durable: log one line and show the new state.
    Announce {
        /// The previous state.
        from: MirroringState,
        /// The new state.
        to: MirroringState,
        /// The reason, if there is one.
        reason: Option<Problem>,
    },
    /// Read the log's bounds, newest epoch and open transactions. Response: `LogEvent::Facts`.
    ReadLog,
    /// Query the source for its leader epoch, its last mirror epoch for us, and whether it mirrors
    /// this partition from us. Response: `SourceEvent::Facts` or `Failed`.
    QuerySource,
    /// Compare our log with the source's. Response: `SourceEvent::Compared` or `Failed`.
    CompareLogs {
        /// The newest epoch that they can have in common.
        epoch: LeaderEpoch,
        /// The source's epoch in which records from this log were last written there, or `NONE`.
        /// The comparison also finds out how many of them the source still has.
        backfilled_epoch: LeaderEpoch,
    },
    /// Count the records that a start would remove. Response: `LogEvent::Removal`.
    CountRemoval(StartPlan),
    /// Raise the leader epoch and truncate the log; below its start, it begins again there.
    /// Response: `LogEvent::Truncated`.
    Truncate {
        /// The first offset to remove.
        to: Offset,
    },
    /// Empty the log and restart it at another offset. Response: `LogEvent::Truncated`.
    Reset {
        /// The new log start and end.
        start: Offset,
    },
    /// Copy the log again from the start. Consumer groups keep their offsets, because the same
    /// records come back. Response: `LogEvent::Truncated`.
    CopyAgain,
    /// The source deleted offsets before they were copied: log a warning.
    ReportGap {
        /// The first missing offset.
        from: Offset,
        /// The offset after the last missing one.
        to: Offset,
    },
    /// Wait until no follower in the ISR, or about to join it, holds more than the leader.
    /// Response: `LogEvent::FollowersAligned`.
    AwaitFollowers {
        /// The leader's log end.
        end: Offset,
    },
    /// Request a leader epoch above `min` from the controller. It arrives as `LeaderEpochRaised`.
    BumpLeaderEpoch {
        /// The MinLeaderEpoch of BumpLeaderEpochs.
        min: LeaderEpoch,
    },
    /// Fetch from the source, starting at our log end. If already fetching, start over.
    StartFetching {
        /// Our leader epoch: no batch may have a higher one.
        leader_epoch: LeaderEpoch,
    },
    /// Stop fetching. Response: `StopEvent::FetchingStopped`.
    StopFetching,
    /// Check whether the source responds; all partitions of a mirror share one probe. Response:
    /// `SourceEvent::Reached` or `Failed`.
    ProbeSource,
    /// Wait until the high watermark reaches the log end, and no in-sync follower has more.
    /// Response: `StopEvent::HighWatermarkReached`.
    AwaitHighWatermark,
    /// Have the controller remove missing followers from the ISR. No response.
    ShrinkIsr,
    /// Append an ABORT marker for every open transaction, and wait until the whole log is
    /// committed. Works below min ISR too. Response: `StopEvent::AbortsAppended`.
    AppendAborts,
    /// Find the newest MIRROR_PID_RESET at or above an offset, and wait until the whole log is
    /// committed. Response: `StopEvent::ResetSearched`.
    FindReset {
        /// The first offset after the mirrored records.
        from: Offset,
    },
    /// Append MIRROR_PID_RESET, with an empty source id if it is unknown, and wait until it is
    /// committed. Works below min ISR too. With `mirror.pid.reset=on-write`, leave it to the first
    /// write. Response: `StopEvent::ResetAppended`.
    AppendReset,
    /// Record in the controller's log that the partition is STOPPED. It comes back as
    /// `ControllerChanged`.
    RecordStop {
        /// Our leader epoch.
        leader_epoch: LeaderEpoch,
        /// The stop's last mirror epoch.
        last_mirror_epoch: LeaderEpoch,
        /// The stop's last mirrored offset.
        last_mirrored_offset: Offset,
    },
    /// Record our own leader epoch in the log: clients may write from now on.
    StartLeaderEpoch,
    /// Set the timer, replacing the previous one.
    SetTimer {
        /// When it fires.
        at: TimestampMs,
    },
    /// Cancel the timer.
    CancelTimer,
}
