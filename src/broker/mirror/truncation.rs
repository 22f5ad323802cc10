//! Decides where a start truncates the log. Never reads a log or contacts a source.
//!
//! The rule: the most recent stop between the two clusters limits what their logs have in common
//! ([`limit`]). A comparison of the logs can lower that limit, and records count as local unless
//! the stop or the comparison proves them common ([`point`]).

use protocol::ids::{LeaderEpoch, Offset, ProducerId};

use crate::machine::{ControllerRecord, SourceFacts};

/// The facts that the rules need about the partition's own log.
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

/// The facts about the records that our log shares with the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommonPrefix {
    /// Whether the source never had older records than `source_start`, because it began as a copy
    /// from there on.
    pub is_copy_start: bool,
    /// The source is known to lack the records below this offset.
    pub source_start: Offset,
    /// The source's end offset for the leader epoch of the last record that was backfilled to it.
    /// It is lower if the source may have compacted records below that end.
    pub source_end: Offset,
    /// No record from this offset on is shared.
    pub end: Offset,
    /// Whether all records below `end` are known to be shared.
    pub is_proven: bool,
    /// A record below `end` that the source has lost, as only its key shows.
    pub lost_key: Option<Offset>,
}

impl CommonPrefix {
    /// All records below `end` are shared. The source's bounds are not known.
    #[must_use]
    pub fn proven(end: Offset) -> CommonPrefix {
        CommonPrefix { is_proven: true, ..CommonPrefix::at_most(end) }
    }

    /// The records below `end` may be shared. The source's bounds are not known.
    #[must_use]
    pub fn at_most(end: Offset) -> CommonPrefix {
        CommonPrefix {
            is_copy_start: false,
            source_start: Offset::ZERO,
            source_end: Offset::ZERO,
            end,
            is_proven: false,
            lost_key: None,
        }
    }
}

/// What the most recent stop says about the common prefix, and the newest leader epoch that it
/// can contain; with `NONE`, there is nothing to compare. `has_stored_stop` says that the
/// partition's row has a stop, which a controller that was restored from a backup may lack.
///
/// Returns `None` if the log has records but its topic was never mirrored, in either direction.
#[must_use]
pub fn limit(
    log: &LogFacts,
    record: &ControllerRecord,
    has_stored_stop: bool,
    source: &SourceFacts,
) -> Option<(CommonPrefix, LeaderEpoch)> {
    let (prefix, epoch) = match source.last_stop {
        _ if log.end == Offset::ZERO => (CommonPrefix::proven(Offset::ZERO), LeaderEpoch::NONE),
        Some(stop) if stop.leader_epoch > record.stop_leader_epoch => {
            (CommonPrefix::proven(stop.end), source.last_mirror_epoch)
        }
        // Other implementations of KIP-1279 report only the epoch.
        None if source.last_mirror_epoch > record.last_mirror_epoch => {
            (CommonPrefix::at_most(log.end), source.last_mirror_epoch)
        }
        _ if record.has_stop() => {
            let end = Offset(record.last_mirrored_offset.0 + 1);
            let prefix = if record.is_same_source {
                CommonPrefix::proven(end)
            } else {
                CommonPrefix::at_most(end)
            };
            (prefix, record.last_mirror_epoch)
        }
        _ if log.is_empty() || (record.mirrored_before && has_stored_stop) => {
            (CommonPrefix::at_most(log.end), log.newest_epoch)
        }
        // A copy that was never stopped has lost its stored state. It has no local records, even
        // if the source has deleted all that could show that.
        _ if record.mirrored_before => (CommonPrefix::proven(log.end), log.newest_epoch),
        // The partition was added after the source's last sync, so none of it was copied.
        _ if source.has_copied_topic && source.is_same_topic => {
            (CommonPrefix::proven(Offset::ZERO), LeaderEpoch::NONE)
        }
        _ => return None,
    };

    Some((CommonPrefix { end: prefix.end.min(log.end), ..prefix }, epoch))
}

/// Like [`limit`], for a copy whose source has diverged: earlier stops say nothing about that.
/// A source that was restored may not know the copy's newest epoch.
#[must_use]
pub fn limit_of_copy(log: &LogFacts, source: &SourceFacts) -> (CommonPrefix, LeaderEpoch) {
    let epoch = match source.leader_epoch {
        LeaderEpoch::NONE => log.newest_epoch,
        known => log.newest_epoch.min(known),
    };
    (CommonPrefix::at_most(log.end), epoch)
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
    let has_deleted_all = end == compared.source_start && !compared.is_copy_start;
    let is_unverifiable = end < limit.end && has_deleted_all && end > Offset::ZERO;
    if is_unverifiable { Offset(end.0 - 1) } else { end }
}
