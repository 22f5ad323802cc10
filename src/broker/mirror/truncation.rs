//! Decides where a start truncates the log. Never reads a log or contacts a source.
//!
//! The rule: the most recent stop between the two clusters limits what their logs have in common
//! ([`limit`]). A comparison of the logs can lower that limit, and records that neither of the two
//! shows to be common count as local ([`point`]).

use protocol::ids::{LeaderEpoch, Offset, ProducerId};

use crate::machine::{ControllerRecord, SourceFacts};

/// What the rules need to know about the partition's own log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFacts {
    /// The first offset kept.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// The epoch of the last record, even if it is deleted; `NONE` if there never was one.
    pub newest_epoch: LeaderEpoch,
    /// Producers with an open transaction, in ascending order.
    pub open_transactions: Vec<ProducerId>,
}

impl LogFacts {
    /// Whether the log holds no record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// How many offsets the log spans.
    #[must_use]
    pub fn span(&self) -> i64 {
        self.end.0 - self.start.0
    }
}

/// Where a cluster's copy of a partition ended. Stops are ordered by their leader epochs, also
/// across clusters: a copy raises its epoch above its source's before it changes its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stop {
    /// That cluster's leader epoch at the time.
    pub leader_epoch: LeaderEpoch,
    /// The offset after the last mirrored record.
    pub end: Offset,
}

/// What is known about the records that our log shares with the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommonPrefix {
    /// The source is known to have deleted the records below.
    pub source_start: Offset,
    /// Where the source ends the leader epoch of the last record that was backfilled to it.
    pub source_end: Offset,
    /// No record from this offset on is shared.
    pub end: Offset,
    /// Whether all records below it are known to be.
    pub is_proven: bool,
}

impl CommonPrefix {
    /// A prefix of a source whose bounds are not known.
    #[must_use]
    pub fn up_to(end: Offset, is_proven: bool) -> CommonPrefix {
        CommonPrefix { source_start: Offset::ZERO, source_end: Offset::ZERO, end, is_proven }
    }
}

/// What the most recent stop says about the common prefix, and the newest leader epoch that it
/// can contain; with `NONE`, there is nothing to compare.
///
/// Returns `None` if the log has records but its topic was never mirrored, in either direction.
#[must_use]
pub fn limit(
    log: &LogFacts,
    record: &ControllerRecord,
    source: &SourceFacts,
) -> Option<(CommonPrefix, LeaderEpoch)> {
    let (end, is_proven, epoch) = match source.last_stop {
        _ if log.end == Offset::ZERO => (Offset::ZERO, true, LeaderEpoch::NONE),
        Some(stop) if stop.leader_epoch > record.stop_leader_epoch => {
            (stop.end, true, source.last_mirror_epoch)
        }
        // Other implementations of KIP-1279 report only the epoch.
        None if source.last_mirror_epoch > record.last_mirror_epoch => {
            (log.end, false, source.last_mirror_epoch)
        }
        _ if record.has_stop() => {
            let end = Offset(record.last_mirrored_offset.0 + 1);
            (end, record.is_same_source, record.last_mirror_epoch)
        }
        // The partition was added here after the stop, and at the source by a backfill.
        _ if record.standby.backfilled.is_some() => (Offset::ZERO, true, LeaderEpoch::NONE),
        _ if record.mirrored_before || log.is_empty() => (log.end, false, log.newest_epoch),
        // The partition was added after the source's last sync, so none of it was copied.
        _ if source.has_copied_topic && source.is_same_topic => {
            (Offset::ZERO, true, LeaderEpoch::NONE)
        }
        _ => return None,
    };
    Some((CommonPrefix::up_to(end.min(log.end), is_proven), epoch))
}

/// Like [`limit`], for a copy whose source has diverged: earlier stops say nothing about that.
/// A source that was restored may not know the copy's newest epoch.
#[must_use]
pub fn limit_of_copy(log: &LogFacts, source: &SourceFacts) -> (CommonPrefix, LeaderEpoch) {
    let epoch = match source.leader_epoch {
        LeaderEpoch::NONE => log.newest_epoch,
        known => log.newest_epoch.min(known),
    };
    (CommonPrefix::up_to(log.end, false), epoch)
}

/// The first offset to discard. It may lie below the log start: the log then begins again there.
#[must_use]
pub fn point(limit: CommonPrefix, compared: CommonPrefix) -> Offset {
    if !limit.is_proven && !compared.is_proven {
        return Offset::ZERO;
    }
    let end = limit.end.min(compared.end);
    // The source has lost records, and has deleted all that could show where the loss began. So it
    // may never end a transaction that is open at `end`. Ending the log below the source's start
    // makes the copy continue after a gap, which aborts such transactions.
    let is_unverifiable = end < limit.end && end == compared.source_start && end > Offset::ZERO;
    if is_unverifiable { Offset(end.0 - 1) } else { end }
}
