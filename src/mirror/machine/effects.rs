//! The complete set of effects that a mirror partition's state machine can request.

use std::fmt;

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
    /// Empty the log, to copy it again from the start. Consumer groups keep their offsets, because
    /// the same records come back. Response: `LogEvent::Truncated`.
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
    /// Wait until the high watermark reaches the log end. Response:
    /// `StopEvent::HighWatermarkReached`.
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

impl fmt::Display for MirrorEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MirrorEffect::ReadState => f.write_str("read-state"),
            MirrorEffect::WriteState(row) => write_row(row, f),
            MirrorEffect::Announce { from, to, reason } => {
                write!(f, "announce {from} -> {to}")?;
                reason.as_ref().map_or(Ok(()), |reason| write!(f, ": {reason}"))
            }
            MirrorEffect::ReadLog => f.write_str("read-log"),
            MirrorEffect::QuerySource => f.write_str("query-source"),
            MirrorEffect::CompareLogs { epoch } => {
                write!(f, "compare-logs epoch={epoch}")
            }
            MirrorEffect::CountRemoval(plan) => {
                let StartPlan { to, local_from, source_start, discards, follows_deletions } = plan;
                write!(f, "count-removal to={to} source-start={source_start}")?;
                if local_from != to {
                    write!(f, " local-from={local_from}")?;
                }
                f.write_str(if *follows_deletions { " follows-deletions" } else { "" })?;
                f.write_str(if *discards { "" } else { " discards-nothing" })
            }
            MirrorEffect::Truncate { to } => write!(f, "truncate to={to}"),
            MirrorEffect::Reset { start } => write!(f, "reset start={start}"),
            MirrorEffect::CopyAgain => f.write_str("copy-again"),
            MirrorEffect::ReportGap { from, to } => write!(f, "report-gap from={from} to={to}"),
            MirrorEffect::AwaitFollowers { end } => write!(f, "await-followers end={end}"),
            MirrorEffect::BumpLeaderEpoch { min } => write!(f, "bump-leader-epoch min={min}"),
            MirrorEffect::StartFetching { leader_epoch } => {
                write!(f, "start-fetching leader-epoch={leader_epoch}")
            }
            MirrorEffect::StopFetching => f.write_str("stop-fetching"),
            MirrorEffect::ProbeSource => f.write_str("probe-source"),
            MirrorEffect::AwaitHighWatermark => f.write_str("await-high-watermark"),
            MirrorEffect::ShrinkIsr => f.write_str("shrink-isr"),
            MirrorEffect::AppendAborts => f.write_str("append-aborts"),
            MirrorEffect::FindReset { from } => write!(f, "find-reset from={from}"),
            MirrorEffect::AppendReset => f.write_str("append-reset"),
            MirrorEffect::RecordStop { leader_epoch, last_mirror_epoch, last_mirrored_offset } => {
                write!(
                    f,
                    "record-stop leader-epoch={leader_epoch} lme={last_mirror_epoch} \
                     last-offset={last_mirrored_offset}"
                )
            }
            MirrorEffect::StartLeaderEpoch => f.write_str("start-leader-epoch"),
            MirrorEffect::SetTimer { at } => write!(f, "set-timer at={at}"),
            MirrorEffect::CancelTimer => f.write_str("cancel-timer"),
        }
    }
}

fn write_row(row: &StoredState, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(
        f,
        "write-state #{} {} (was {}) leader-epoch={} lme={} last-offset={}",
        row.transition,
        row.state,
        row.previous,
        row.leader_epoch,
        row.last_mirror_epoch,
        row.last_mirrored_offset
    )?;
    if row.attempt != 0 {
        write!(f, " attempt={}", row.attempt)?;
    }
    if row.has_diverged {
        f.write_str(" diverged")?;
    }
    if row.records_truncated != 0 {
        write!(f, " truncated={} at={}", row.records_truncated, row.truncation_offset)?;
    }
    if !row.aborted_producers.is_empty() {
        let ids: Vec<String> = row.aborted_producers.iter().map(|id| id.0.to_string()).collect();
        write!(f, " aborted={}", ids.join(","))?;
    }
    row.reason.as_ref().map_or(Ok(()), |reason| write!(f, ": {reason}"))
}
