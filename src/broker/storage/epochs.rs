//! The start offsets of a log's leader epochs, Kafka's lookups in them, and the format of
//! `leader-epoch-checkpoint`. The caller writes the file.
//!
//! An entry `epoch start` means that the leader of `epoch` appended the batches from `start` up to
//! the next entry's start, or to the log's end.
//!
//! A leader adds its entry before it writes. If it writes nothing, the last entry begins at the
//! log's end and has no batch. Lookups ignore it: another log may have other batches of that
//! epoch.

use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset};

use crate::checkpoint;

/// Name of the file in a partition's directory.
pub const LEADER_EPOCH_FILE: &str = "leader-epoch-checkpoint";

/// The file is padded to the size of a disk sector, which holds about 30 epochs.
pub(crate) const SECTOR_BYTES: usize = 512;

/// Where an epoch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EpochStart {
    pub epoch: LeaderEpoch,
    /// Its first offset.
    pub start: Offset,
}

/// The epochs of one log.
///
/// Invariant: epochs and starts strictly increase, and neither is negative.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    entries: Vec<EpochStart>,
}

impl Epochs {
    /// No epochs: an empty log.
    #[must_use]
    pub fn new() -> Epochs {
        Epochs::default()
    }

    /// Records that `epoch` begins at `start`, unless the newest entry already covers that.
    /// Removes entries that contradict it, as Kafka does. Returns whether anything changed, so
    /// that the file must be written.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        debug_assert!(epoch.0 >= 0 && start.0 >= 0, "epoch {epoch} at {start}");
        let known = self
            .entries
            .last()
            .is_some_and(|newest| newest.epoch == epoch && newest.start <= start);
        if known || epoch.0 < 0 || start.0 < 0 {
            return false;
        }
        while self.entries.last().is_some_and(|last| last.epoch > epoch || last.start >= start) {
            self.entries.pop();
        }
        if self.latest() != epoch {
            self.entries.push(EpochStart { epoch, start });
        }
        self.check_invariants();
        true
    }

    /// The newest epoch, even if it has no batch yet; [`LeaderEpoch::NONE`] if there is no entry.
    #[must_use]
    pub fn latest(&self) -> LeaderEpoch {
        newest(&self.entries)
    }

    /// The epoch of the last batch below `end`; [`LeaderEpoch::NONE`] if there is no batch.
    #[must_use]
    pub fn last_written(&self, end: Offset) -> LeaderEpoch {
        newest(self.written(end))
    }

    /// The entries that have a batch below `end`.
    fn written(&self, end: Offset) -> &[EpochStart] {
        let count = self.entries.partition_point(|entry| entry.start < end);
        &self.entries[..count]
    }

    /// Where `epoch` begins, even if it has no batch yet.
    #[must_use]
    pub fn start_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let found = self.entries.binary_search_by_key(&epoch, |entry| entry.epoch);
        found.ok().map(|index| self.entries[index].start)
    }

    /// The entries, oldest first.
    #[must_use]
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// The epoch of the batch at `offset`; `None` below the first entry.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.start <= offset);
        after.checked_sub(1).map(|index| self.entries[index].epoch)
    }

    /// Where the first epoch above `offset` begins, if there is one.
    #[must_use]
    pub fn next_start(&self, offset: Offset) -> Option<Offset> {
        self.entries.get(self.written(offset.next()).len()).map(|entry| entry.start)
    }

    /// Whether a batch of this log has another epoch than the one recorded for its offsets. A
    /// batch from an old source may have none.
    #[must_use]
    pub fn contradicts(&self, header: &BatchHeader) -> bool {
        let recorded = self.epoch_at(header.last_offset());
        header.leader_epoch != LeaderEpoch::NONE
            && recorded.is_some_and(|recorded| recorded != header.leader_epoch)
    }

    /// Kafka's result for OffsetForLeaderEpoch: the largest epoch not above `requested`, and
    /// where it ends. Below all epochs, `requested` itself and the first one's start; above the
    /// newest one, `None`. Only epochs with a batch count, unless the log has no batch at all:
    /// then the entries still say where the deleted ones ended.
    #[must_use]
    pub fn end_offset_for(
        &self,
        requested: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if requested == LeaderEpoch::NONE {
            return None;
        }
        let entries = self.lookup_entries(log_end);
        if requested == newest(entries) {
            return Some((requested, log_end));
        }
        let above = entries.partition_point(|entry| entry.epoch <= requested);
        let end = entries.get(above)?.start;
        let floor = above.checked_sub(1).map_or(requested, |index| entries[index].epoch);
        Some((floor, end))
    }

    /// The newest epoch that [`Epochs::end_offset_for`] can return.
    #[must_use]
    pub fn newest_lookup_epoch(&self, log_end: Offset) -> LeaderEpoch {
        newest(self.lookup_entries(log_end))
    }

    fn lookup_entries(&self, log_end: Offset) -> &[EpochStart] {
        let written = self.written(log_end);
        if written.is_empty() { &self.entries } else { written }
    }

    /// Removes epochs that begin at or after `end`, the log's new end. Returns whether anything
    /// changed.
    pub fn truncate_from_end(&mut self, end: Offset) -> bool {
        let kept = self.entries.partition_point(|entry| entry.start < end);
        let changed = kept < self.entries.len();
        self.entries.truncate(kept);
        changed
    }

    /// Removes epochs that end at or before `start`, the log's new start, and moves the start of
    /// the epoch there to `start`. Returns whether anything changed.
    pub fn truncate_from_start(&mut self, start: Offset) -> bool {
        let begun = self.entries.partition_point(|entry| entry.start <= start);
        let Some(current) = begun.checked_sub(1) else {
            return false;
        };
        if current == 0 && self.entries[0].start == start {
            return false;
        }
        self.entries.drain(..current);
        self.entries[0].start = start;
        self.check_invariants();
        true
    }

    /// Removes all epochs: the log is now empty.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// The text of the file.
    #[must_use]
    pub fn to_text(&self) -> String {
        checkpoint::to_padded_text(
            self.entries.iter().map(|EpochStart { epoch, start }| format!("{epoch} {start}")),
            SECTOR_BYTES,
        )
    }

    /// Parses the text of the file. The error says what is wrong with it.
    pub fn parse(text: &str) -> Result<Epochs, String> {
        let mut epochs = Epochs::new();
        for [epoch, start] in checkpoint::parse_text::<2>(text)? {
            let entry = EpochStart {
                epoch: LeaderEpoch(checkpoint::number(epoch)?),
                start: Offset(checkpoint::number(start)?),
            };
            if let Some(before) = epochs.entries.last()
                && (before.epoch >= entry.epoch || before.start >= entry.start)
            {
                return Err(format!(
                    "epoch {} at {} follows epoch {} at {}",
                    entry.epoch, entry.start, before.epoch, before.start
                ));
            }
            epochs.entries.push(entry);
        }
        Ok(epochs)
    }

    /// Panics in debug builds if the type's invariant is violated.
    pub fn check_invariants(&self) {
        debug_assert!(
            self.entries
                .iter()
                .zip(self.entries.iter().skip(1))
                .all(|(entry, next)| entry.epoch < next.epoch && entry.start < next.start),
            "epochs must rise: {:?}",
            self.entries
        );
    }
}

fn newest(entries: &[EpochStart]) -> LeaderEpoch {
    entries.last().map_or(LeaderEpoch::NONE, |entry| entry.epoch)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::new();
        for (epoch, start) in entries {
            assert!(epochs.assign(LeaderEpoch(*epoch), Offset(*start)));
        }
        epochs
    }

    fn pairs(epochs: &Epochs) -> Vec<(i32, i64)> {
        epochs.entries().iter().map(|entry| (entry.epoch.0, entry.start.0)).collect()
    }

    fn end(epochs: &Epochs, requested: i32, log_end: i64) -> Option<(i32, i64)> {
        let (epoch, end) = epochs.end_offset_for(LeaderEpoch(requested), Offset(log_end))?;
        Some((epoch.0, end.0))
    }

    #[test]
    fn lookups_match_kafka() {
        let epochs = epochs(&[(2, 10), (5, 20), (7, 30)]);
        assert_eq!(end(&epochs, 7, 44), Some((7, 44)), "the newest ends with the log");
        assert_eq!(end(&epochs, 5, 44), Some((5, 30)));
        assert_eq!(end(&epochs, 6, 44), Some((5, 30)), "the largest below one that is missing");
        assert_eq!(end(&epochs, 1, 44), Some((1, 10)), "below all: where the first begins");
        assert_eq!(end(&epochs, 8, 44), None, "above all");
        assert_eq!(end(&epochs, -1, 44), None);
        assert_eq!(end(&Epochs::new(), 0, 44), None);
        assert_eq!(end(&Epochs::new(), -1, 44), None);
    }

    #[test]
    fn an_epoch_without_a_batch_is_ignored() {
        let led = epochs(&[(2, 10), (5, 20), (7, 30)]);
        assert_eq!(led.last_written(Offset(30)), LeaderEpoch(5));
        assert_eq!(led.last_written(Offset(31)), LeaderEpoch(7));
        assert_eq!(end(&led, 5, 30), Some((5, 30)));
        assert_eq!(end(&led, 7, 30), None, "another log may have written in epoch 7");
        assert_eq!(led.start_of(LeaderEpoch(7)), Some(Offset(30)));
        assert_eq!(led.start_of(LeaderEpoch(6)), None);
        // All batches were deleted, but their epochs are still known.
        let emptied = epochs(&[(7, 30)]);
        assert_eq!(emptied.last_written(Offset(30)), LeaderEpoch::NONE);
        assert_eq!(end(&emptied, 5, 30), Some((5, 30)));
        assert_eq!(end(&emptied, 7, 30), Some((7, 30)));
    }

    #[test]
    fn an_epoch_begins_once() {
        let mut epochs = epochs(&[(2, 10)]);
        assert!(!epochs.assign(LeaderEpoch(2), Offset(15)));
        assert!(epochs.assign(LeaderEpoch(2), Offset(5)), "an earlier start replaces it");
        assert_eq!(pairs(&epochs), [(2, 5)]);
    }

    #[test]
    fn contradicting_entries_go() {
        let mut epochs = epochs(&[(2, 10), (5, 20), (7, 30)]);
        assert!(epochs.assign(LeaderEpoch(5), Offset(25)));
        assert_eq!(pairs(&epochs), [(2, 10), (5, 20)]);
        assert!(epochs.assign(LeaderEpoch(6), Offset(10)));
        assert_eq!(pairs(&epochs), [(6, 10)]);
    }

    #[test]
    fn truncation_keeps_what_the_log_still_holds() {
        let whole = epochs(&[(2, 10), (5, 20), (7, 30)]);
        let mut truncated = whole.clone();
        assert!(!truncated.truncate_from_end(Offset(31)));
        assert!(truncated.truncate_from_end(Offset(30)));
        assert_eq!(pairs(&truncated), [(2, 10), (5, 20)]);
        let mut truncated = whole.clone();
        assert!(!truncated.truncate_from_start(Offset(9)));
        assert!(!truncated.truncate_from_start(Offset(10)));
        assert!(truncated.truncate_from_start(Offset(25)));
        assert_eq!(pairs(&truncated), [(5, 25), (7, 30)]);
        assert!(truncated.truncate_from_start(Offset(30)));
        assert_eq!(pairs(&truncated), [(7, 30)]);
        assert_eq!(truncated.epoch_at(Offset(29)), None);
        assert_eq!(truncated.epoch_at(Offset(99)), Some(LeaderEpoch(7)));
    }

    #[test]
    fn the_file_has_kafkas_text() {
        let epochs = epochs(&[(0, 0), (3, 17)]);
        assert_eq!(epochs.to_text().trim_end(), "0\n2\n0 0\n3 17");
        assert_eq!(Epochs::parse(&epochs.to_text()), Ok(epochs));
        assert_eq!(Epochs::parse("0\n0\n"), Ok(Epochs::new()));
        for entries in [["0 0", "1 -1"], ["3 1", "2 5"], ["3 5", "4 5"]] {
            let text = checkpoint::to_text(entries.iter());
            assert!(Epochs::parse(&text).is_err(), "{text:?}");
        }
    }

    #[derive(Clone, Debug)]
    enum EpochAction {
        Append(i32),
        Lead(i32),
        TruncateEnd(i64),
        TruncateStart(i64),
    }

    fn step() -> impl Strategy<Value = EpochAction> {
        prop_oneof![
            4 => (0..3i32).prop_map(EpochAction::Append),
            1 => (0..2i32).prop_map(EpochAction::Lead),
            1 => (0..40i64).prop_map(EpochAction::TruncateEnd),
            1 => (0..40i64).prop_map(EpochAction::TruncateStart),
        ]
    }

    proptest! {
        #![proptest_config(crate::proptest_config())]

        /// The model is the epoch of every offset.
        #[test]
        fn epochs_are_those_of_the_batches(steps in proptest::collection::vec(step(), 0..40)) {
            let mut epochs = Epochs::new();
            let mut model: Vec<(i64, i32)> = Vec::new();
            let mut newest = 0;
            let mut log_start = 0i64;
            let mut log_end = 0i64;
            for step in steps {
                match step {
                    EpochAction::Append(bump) => {
                        newest += bump;
                        epochs.assign(LeaderEpoch(newest), Offset(log_end));
                        model.push((log_end, newest));
                        log_end += 1;
                    }
                    EpochAction::Lead(bump) => {
                        newest += bump;
                        epochs.assign(LeaderEpoch(newest), Offset(log_end));
                    }
                    EpochAction::TruncateEnd(end) => {
                        log_end = end.clamp(log_start, log_end);
                        epochs.truncate_from_end(Offset(log_end));
                        model.retain(|(offset, _)| *offset < log_end);
                    }
                    EpochAction::TruncateStart(start) => {
                        log_start = start.clamp(log_start, log_end);
                        epochs.truncate_from_start(Offset(log_start));
                        model.retain(|(offset, _)| *offset >= log_start);
                    }
                }
                epochs.check_invariants();
                let last = LeaderEpoch(model.last().map_or(-1, |(_, epoch)| *epoch));
                prop_assert_eq!(epochs.last_written(Offset(log_end)), last);
                prop_assert_eq!(Epochs::parse(&epochs.to_text()), Ok(epochs.clone()));
                for (offset, epoch) in &model {
                    prop_assert_eq!(epochs.epoch_at(Offset(*offset)), Some(LeaderEpoch(*epoch)));
                    let (found, end) = epochs
                        .end_offset_for(LeaderEpoch(*epoch), Offset(log_end))
                        .expect("an epoch in the log has an end");
                    prop_assert_eq!(found.0, *epoch);
                    let last = model.iter().filter(|(_, other)| other == epoch).map(|(at, _)| *at);
                    prop_assert_eq!(Some(end.0 - 1), last.max());
                }
            }
        }
    }
}
