//! How far compaction has read. Decides when the records that it read have been replaced, so that
//! the log may lack older ones of the same keys. Never reads a segment.

use protocol::ids::{LeaderEpoch, Offset};

use crate::epochs::EpochStart;

/// Stands for an unknown epoch: no other counts as newer.
const UNKNOWN: LeaderEpoch = LeaderEpoch(i32::MAX);

/// How far a compaction may have read that removed records from a log, or from the log that it was
/// copied from. The log has the latest record of each key only together with what was read, and a
/// copy may not have all of that yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionReach {
    /// Compaction may have read the records below.
    pub end: Offset,
    /// None of them has a newer leader epoch.
    pub epoch: LeaderEpoch,
    /// Whether it ran at the source of a mirror, whose records are copied again after a
    /// truncation here.
    pub at_source: bool,
}

impl CompactionReach {
    /// How far compaction may have read. The epoch is [`LeaderEpoch::NONE`] if it is unknown: then
    /// no epoch counts as newer.
    #[must_use]
    pub fn new(end: Offset, epoch: LeaderEpoch, at_source: bool) -> CompactionReach {
        let epoch = if epoch == LeaderEpoch::NONE { UNKNOWN } else { epoch };
        CompactionReach { end, epoch, at_source }
    }

    /// The reach of a compaction in this cluster.
    #[must_use]
    pub fn in_this_cluster(end: Offset, epoch: LeaderEpoch) -> CompactionReach {
        let at_source = false;
        CompactionReach::new(end, epoch, at_source)
    }

    /// The reach of a compaction at the source of a mirror.
    #[must_use]
    pub fn at_source(end: Offset, epoch: LeaderEpoch) -> CompactionReach {
        let at_source = true;
        CompactionReach::new(end, epoch, at_source)
    }

    /// Whether the epoch is known, so that newer ones can be distinguished from it.
    #[must_use]
    pub fn is_comparable(&self) -> bool {
        self.epoch != UNKNOWN
    }

    /// Whether the leader of a newer epoch has replaced a record that was read.
    pub(crate) fn is_replaced_by(&self, newer: &EpochStart) -> bool {
        newer.start < self.end && newer.epoch > self.epoch
    }

    /// Whether a truncation at `offset` may remove the only record of a key.
    ///
    /// What a mirror's source has read does not forbid it. The source still has what is truncated,
    /// or has replaced it, and the next fetch from there finds out which. Only if its epoch is
    /// unknown can that not be compared; what the source has from `committed` on is copied again.
    pub(crate) fn forbids_truncation(&self, offset: Offset, committed: Offset) -> bool {
        if self.at_source {
            !self.is_comparable() && self.end.min(committed) > offset
        } else {
            self.end > offset
        }
    }

    /// Whether this cluster's compaction has relied on the outcome of a transaction that begins at
    /// `first`. After a commit it removes older records, and after an abort the transaction's own.
    pub(crate) fn relies_on_transaction(&self, first: Offset) -> bool {
        !self.at_source && first < self.end
    }

    /// Adds this to what is known of a log that ends at `log_end` and has these epochs. Returns
    /// whether it is new.
    ///
    /// A copy can have several: after an election, the records that the earlier leader's
    /// compaction has read are still to be compared with the new leader's.
    pub(crate) fn add_to(
        self,
        known: &mut Vec<CompactionReach>,
        log_end: Offset,
        epochs: &[EpochStart],
    ) -> bool {
        let is_known = known.iter().any(|other| other.includes(&self, log_end, epochs));
        if is_known || self.end <= Offset::ZERO {
            return false;
        }
        known.retain(|other| !self.includes(other, log_end, epochs));
        known.push(self);
        true
    }

    /// Whether `other` adds nothing to this.
    ///
    /// What the log already has needs no comparison, so its epoch does not matter. But if this log
    /// itself has replaced records that were read, other copies must learn that it cannot supply
    /// what they lack.
    fn includes(&self, other: &CompactionReach, log_end: Offset, epochs: &[EpochStart]) -> bool {
        let is_replaced = || epochs.iter().any(|epoch| other.is_replaced_by(epoch));
        self.end >= other.end
            && (self.epoch <= other.epoch || (self.end <= log_end && !is_replaced()))
            && (!self.at_source || other.at_source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is known of a log whose epoch 2 begins at `second`.
    fn known(reaches: &[(i64, i32, bool)], log_end: i64, second: i64) -> Vec<(i64, i32, bool)> {
        let mut known = Vec::new();
        let epochs = [(1, 0), (2, second)]
            .map(|(epoch, start)| EpochStart { epoch: LeaderEpoch(epoch), start: Offset(start) });
        for (end, epoch, at_source) in reaches {
            let end = Offset(*end);
            let epoch = LeaderEpoch(*epoch);
            CompactionReach { end, epoch, at_source: *at_source }.add_to(
                &mut known,
                Offset(log_end),
                &epochs,
            );
        }
        known.iter().map(|reach| (reach.end.0, reach.epoch.0, reach.at_source)).collect()
    }

    #[test]
    fn only_what_says_more_is_kept() {
        let destination = false;
        let source = true;
        let cases: [(&[_], i64, &[_]); 6] = [
            // The same leader's compaction went on.
            (
                &[(10, 1, destination), (20, 1, destination), (15, 1, destination)],
                0,
                &[(20, 1, destination)],
            ),
            // Another leader's: the records of the first are still to be compared.
            (
                &[(10, 1, destination), (20, 2, destination)],
                5,
                &[(10, 1, destination), (20, 2, destination)],
            ),
            (&[(10, 1, destination), (8, 2, destination)], 5, &[(10, 1, destination)]),
            // The log has them all.
            (&[(10, 1, destination), (20, 2, destination)], 20, &[(20, 2, destination)]),
            // Only a truncation below what was read here always starts the log over.
            (
                &[(10, 1, destination), (20, 1, source)],
                20,
                &[(10, 1, destination), (20, 1, source)],
            ),
            (&[(10, 1, source), (20, 1, destination)], 20, &[(20, 1, destination)]),
        ];
        for (reaches, log_end, expected) in cases {
            assert_eq!(known(reaches, log_end, 10), expected, "{reaches:?}, log end {log_end}");
        }
    }

    /// Such a log has a gap that it cannot fill for others, however far it is compacted later.
    #[test]
    fn what_the_log_itself_has_replaced_is_remembered() {
        let reaches = [(10, 1, true), (20, 2, false), (30, 2, false)];
        assert_eq!(known(&reaches, 30, 7), [(10, 1, true), (30, 2, false)]);
        assert_eq!(known(&reaches, 30, 10), [(30, 2, false)], "an ordinary election");
    }
}
