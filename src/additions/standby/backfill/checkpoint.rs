//! How far one partition has been backfilled, and the rules that advance it. No I/O.
//!
//! A run continues with the checkpoint's producer id, and a record's sequence is the number of
//! records backfilled before it. So the source itself refuses or deduplicates a late request of an
//! earlier run. The id changes only if the source has none of the batches written with it.
//! The offsets of the next records are announced in the stored checkpoint before they are sent.
//! The sequences in the source's log then say which of them have arrived, whatever compaction has
//! removed on the standby meanwhile.

pub(super) mod known_offsets;
pub(super) mod mapping;
pub(super) mod restoration;
pub(super) mod rewind;
pub(super) mod store;

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use client::topic::LogMark;
use protocol::batch::BatchHeader;
use protocol::ids::{ProducerId, Sequence, TimestampMs};
use serde::{Deserialize, Serialize};

use self::known_offsets::KnownOffsets;
use self::restoration::{SettingChanges, SourceIdentity};
use self::rewind::Fingerprint;
use crate::backfill::offsets::{SourceOffset, StandbyOffset, untyped};

/// The number of fillers that [`Fillers::Limited`] allows in any case.
const FILLERS_FREE: i64 = 10_000;
/// The number of further fillers that it allows for each backfilled record.
const FILLERS_PER_RECORD: i64 = 4;
/// The producer ids of backfills lie between this and its double. Kafka counts from 0, and
/// Heliograph begins above them.
pub const PRODUCER_IDS_START: i64 = 1 << 39;
/// Sequences wrap around at this number.
pub const SEQUENCES: i64 = 1 << 31;

/// Why records get other offsets at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Shift {
    /// The source has records or markers of its own at those offsets, or it has refused a write
    /// and accepted a later one.
    Occupied,
    /// The login at the source may not write the markers that serve as fillers.
    NoPermission,
    /// Compaction or retention has left gaps that are too large to fill.
    LargeGaps,
    /// The operator has chosen to write no fillers.
    Requested,
    /// Records that the source has aborted, but the standby has committed, are written again.
    Stranded,
}

/// Whether offsets without a visible record get an abort marker at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fillers {
    Always,
    /// For a log whose gaps may be far larger than its content.
    Limited,
    Never(Shift),
}

/// A point up to which the backfill was seen in the source's log. If the source loses its tail and
/// writes again, it does so in a later leader epoch, so `source_epoch` then ends earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// The offset on the standby.
    pub end: StandbyOffset,
    pub source_end: SourceOffset,
    /// -1 if the source has none of the backfilled records.
    pub source_epoch: i32,
}

/// The producer ids with which a partition is written at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIds {
    /// The id for records. Earlier records may have any id above `fillers`, up to this one.
    pub records: i64,
    pub fillers: i64,
}

impl ProducerIds {
    /// Derives unique producer ids from one that the source has `issued`. The issued id is not
    /// unique itself, because a source that is restored from a snapshot issues it again.
    pub fn derive(issued: ProducerId, now: TimestampMs) -> ProducerIds {
        let mut hasher = DefaultHasher::new();
        (issued.0, now.0).hash(&mut hasher);
        let random = hasher.finish().cast_signed().rem_euclid(PRODUCER_IDS_START / 2);
        let fillers = PRODUCER_IDS_START + random;
        ProducerIds { records: fillers + 1, fillers }
    }
}

/// The offsets of the standby that a stored checkpoint counts as backfilled; `None` if it is
/// invalid.
pub fn backfilled_offsets(stored: &str) -> Option<Range<i64>> {
    let checkpoint: Checkpoint = serde_json::from_str(stored).ok()?;
    Some(untyped(checkpoint.start..checkpoint.next.max(checkpoint.start)))
}

/// Writes that were sent to the source, but are not included in the checkpoint yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unconfirmed {
    pub records: i64,
    pub fillers: i64,
}

impl Unconfirmed {
    pub const NONE: Unconfirmed = Unconfirmed { records: 0, fillers: 0 };
}

/// Records that both clusters have stored, because their producer retried a write. They are
/// consecutive in both logs. They are stored as an array, because a checkpoint has a size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[i64; 3]", into = "[i64; 3]")]
pub struct Retried {
    /// The offset of the first one on the standby.
    pub offset: StandbyOffset,
    pub source_offset: SourceOffset,
    pub count: i64,
}

impl From<[i64; 3]> for Retried {
    fn from([offset, source_offset, count]: [i64; 3]) -> Retried {
        Retried {
            offset: StandbyOffset::new(offset),
            source_offset: SourceOffset::new(source_offset),
            count,
        }
    }
}

impl From<Retried> for [i64; 3] {
    fn from(range: Retried) -> [i64; 3] {
        [range.offset.get(), range.source_offset.get(), range.count]
    }
}

/// The progress of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The id of the run that has stored this checkpoint.
    pub run: i64,
    /// The values that replace the relaxed settings of a lost topic. Only partition 0 has them.
    #[serde(default, skip_serializing_if = "SettingChanges::is_empty")]
    pub final_settings: SettingChanges,
    /// `None` until the checkpoint is first stored.
    pub producer_ids: Option<ProducerIds>,
    /// The source's topic for which the checkpoint was stored. It is invalid for any other topic.
    pub source: Option<SourceIdentity>,
    /// The offset at which the two logs diverge.
    pub start: StandbyOffset,
    /// If the whole log is restored, the offset at which it began on the standby. `start` is 0
    /// then.
    pub restored_from: Option<StandbyOffset>,
    /// The offset up to which padding has yet to be written and deleted, before any record.
    pub pending_padding: Option<SourceOffset>,
    /// The last stable offset and the end offset of a frozen copy with open transactions. A
    /// restore skips the records of those transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unstable_tail: Option<(StandbyOffset, StandbyOffset)>,
    /// Whether the staging log may have copied padding, or records that are written again.
    pub is_staging_stale: bool,
    /// The first offset on the standby that has not been backfilled. Below `start`, only stranded
    /// records count.
    pub next: StandbyOffset,
    /// The offset of the first stranded record, if there are any.
    pub first_stranded: Option<StandbyOffset>,
    /// How many of the backfilled records were stranded.
    pub stranded_records: i64,
    /// The producers whose completed transactions were saved to a file, and are not backfilled.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub left_out_producers: BTreeSet<i64>,
    /// The groups for which such a transaction has committed an offset in this partition.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub repeating_groups: BTreeSet<String>,
    /// The records that are not backfilled because the source has them, by their offsets on the
    /// standby.
    pub retried: Vec<Retried>,
    /// How far the standby's log was read. It shows whether the standby has lost records since.
    pub read: Option<LogMark>,
    /// At least this many offsets were deleted on the standby before they could be backfilled.
    pub expired: i64,
    /// The number of records backfilled.
    pub records: i64,
    /// The offset after the last backfilled record on the standby, but at least `start`.
    pub after_last_on_standby: StandbyOffset,
    /// The source's end before the first run wrote anything.
    pub origin: SourceOffset,
    /// A wall time at which the source's log did not extend beyond `origin` yet.
    pub began_ms: i64,
    /// The offset after the last backfilled record at the source; `origin` before the first.
    pub after_last: SourceOffset,
    /// Whatever the source has below this offset was backfilled or exported, or is invisible.
    pub source_end: SourceOffset,
    /// The backfilled records below this offset have the same offsets on both sides.
    pub equal_end: StandbyOffset,
    /// The number of those records.
    pub equal_records: i64,
    pub shift: Option<Shift>,
    /// The source's end when records of its own were last exported; 0 if it never had any.
    pub exported_end: SourceOffset,
    pub verified: Option<Verified>,
    /// The source's log when it was last compared or verified.
    pub last_seen: Fingerprint,
    /// The source's log when the backfill began, or when records of its own were last exported.
    pub baseline: Option<Fingerprint>,
    pub known_offsets: KnownOffsets,
    /// The offsets of the records that may be in flight, as half-open ranges. These are pairs
    /// because the JSON of a `Range` is much longer, and a stored checkpoint has a size limit.
    pub announced: VecDeque<(StandbyOffset, StandbyOffset)>,
    /// Whether fillers for the end of the log may be in flight.
    pub is_filling_end: bool,
}

impl Checkpoint {
    /// The first checkpoint of logs that diverge at `start`. The source's log ends at `origin`.
    pub fn new(start: StandbyOffset, origin: SourceOffset) -> Checkpoint {
        Checkpoint {
            start,
            next: start,
            after_last_on_standby: start,
            origin,
            after_last: origin,
            source_end: start.same_at_source(),
            equal_end: start,
            ..Self::default()
        }
    }

    /// Whether it has not been stored since the two logs were compared.
    pub fn is_new(&self) -> bool {
        self.producer_ids.is_none()
    }

    /// Continues with a producer id for which the source remembers no sequence.
    pub fn renew_producer_id(&mut self) {
        if let Some(ids) = &mut self.producer_ids {
            ids.records += 1;
        }
    }

    /// The offsets at which the source has the retried records.
    pub fn retried_at_source(&self) -> Vec<Range<i64>> {
        self.retried
            .iter()
            .map(|range| untyped(range.source_offset..range.source_offset + range.count))
            .collect()
    }

    /// Makes a new checkpoint begin with the stranded record at this offset.
    pub fn begin_with_stranded(&mut self, offset: StandbyOffset) {
        self.first_stranded = Some(offset);
        self.next = offset;
        self.shift = Some(Shift::Stranded);
    }

    /// Begins with the first stranded record that remains after a transaction is left out.
    pub fn change_first_stranded(&mut self, first_stranded: Option<StandbyOffset>) {
        debug_assert!(!self.has_begun_writing(), "sequences would change their records");
        self.first_stranded = first_stranded;
        self.next = first_stranded.unwrap_or(self.next.max(self.start));
        self.shift.take_if(|shift| *shift == Shift::Stranded && first_stranded.is_none());
    }

    /// Whether the source has a backfilled record, or may still get one from an earlier run.
    pub fn has_begun_writing(&self) -> bool {
        self.records > 0 || !self.announced.is_empty()
    }

    /// The number of backfilled records that lie below `equal_end` on the standby.
    pub fn records_below_equal_end(&self) -> i64 {
        self.equal_records + self.stranded_records
    }

    /// The lowest offset at the source that a record with a shifted offset can have.
    pub fn first_shifted(&self) -> SourceOffset {
        self.equal_end.same_at_source().max(self.origin)
    }

    /// Whether this run or an earlier one has exported records that only the source has.
    pub fn has_exported(&self) -> bool {
        self.exported_end > SourceOffset::ZERO
    }

    /// Whether a request of the run that stored it may still arrive at the source.
    pub fn may_be_writing(&self) -> bool {
        !self.announced.is_empty() || self.is_filling_end
    }

    /// Whether every position means the same on both clusters. That includes the log's end, where
    /// an application waits for its next record.
    pub fn has_equal_offsets(&self) -> bool {
        self.shift.is_none()
            && self.next.same_at_source() == self.source_end
            && self
                .retried
                .iter()
                .all(|range| range.offset.same_at_source() == range.source_offset)
    }

    /// The sequence of the record that follows the unconfirmed ones.
    pub fn sequence(&self, unconfirmed: Unconfirmed) -> Sequence {
        let records = self.records + unconfirmed.records;
        Sequence(i32::try_from(records % SEQUENCES).expect("the remainder has 31 bits"))
    }

    /// Announces the offsets of the next records. The checkpoint must be stored before they are
    /// sent. Higher offsets that were announced earlier stay there, because their records may
    /// still be in flight.
    pub fn announce(&mut self, offsets: impl IntoIterator<Item = StandbyOffset>) {
        let earlier = std::mem::take(&mut self.announced);
        for offset in offsets {
            match self.announced.back_mut() {
                Some((_, end)) if *end == offset => *end += 1,
                _ => self.announced.push_back((offset, offset + 1)),
            }
        }
        let covered = self.announced.back().map_or(self.next, |(_, end)| *end);
        let later = earlier.into_iter().filter(|(_, end)| *end > covered);
        self.announced.extend(later.map(|(start, end)| (start.max(covered), end)));
    }

    /// The number of fillers that give a record its `offset` at the source. If fillers cannot do
    /// that, the result is 0, and offsets shift from here on.
    pub fn fillers_before(&mut self, offset: StandbyOffset, fillers: Fillers) -> i64 {
        let count = self.fillers_between(Unconfirmed::NONE, offset, fillers);
        self.shift = self.shift.or(count.err());
        count.unwrap_or(0)
    }

    /// The number of fillers between the unconfirmed writes and the record at `offset`, or the
    /// reason why offsets begin to shift with that record.
    pub fn fillers_between(
        &self,
        unconfirmed: Unconfirmed,
        offset: StandbyOffset,
        fillers: Fillers,
    ) -> Result<i64, Shift> {
        let records = self.records + unconfirmed.records;
        let gap =
            offset.same_at_source() - self.source_end - unconfirmed.records - unconfirmed.fillers;
        let fillers_total = offset.same_at_source() - self.origin - records;
        let fillers_max = FILLERS_FREE + FILLERS_PER_RECORD * records;
        match fillers {
            _ if self.shift.is_some() || gap == 0 => Ok(0),
            _ if gap < 0 => Err(Shift::Occupied),
            Fillers::Limited if fillers_total > fillers_max => Err(Shift::LargeGaps),
            Fillers::Always | Fillers::Limited => Ok(gap),
            Fillers::Never(shift) => Err(shift),
        }
    }

    /// Whether a batch at the source has a producer id of the backfilled records.
    pub fn is_backfilled(&self, batch: &BatchHeader) -> bool {
        self.producer_ids
            .is_some_and(|ids| (ids.fillers + 1..=ids.records).contains(&batch.producer_id.0))
    }

    /// Advances past a batch at the source if it was announced, and returns whether it was.
    pub fn confirm(&mut self, batch: &BatchHeader) -> bool {
        // This includes the records of earlier batches that the source has already cleaned up.
        let count = records_between(self.records, batch.last_sequence()) + 1;
        let announced: i64 = self.announced.iter().map(|&(start, end)| end - start).sum();
        let is_announced = self.is_backfilled(batch) && count <= announced;
        if is_announced {
            self.advance(count, batch.base_offset.into(), batch.next_offset().into());
        }
        is_announced
    }

    /// Notes that `count` announced records have arrived, the last ones in a batch from `base` to
    /// below `end`.
    pub fn advance(&mut self, count: i64, base: SourceOffset, end: SourceOffset) {
        let contiguous_from = self.take_announced(count);
        self.records += count;
        self.after_last = end;
        self.source_end = end;
        self.after_last_on_standby = self.next.max(self.start);
        // The batch has the same offsets on the standby if it has the same end, and spans no gap.
        if self.shift.is_none()
            && self.next.same_at_source() == end
            && contiguous_from.same_at_source() <= base
        {
            self.equal_end = self.next;
            self.equal_records = self.records;
        } else {
            self.shift.get_or_insert(Shift::Occupied);
        }
    }

    /// Moves `next` past `count` announced records. Returns the offset after their last gap.
    fn take_announced(&mut self, count: i64) -> StandbyOffset {
        let mut remaining = count;
        let mut contiguous_from = self.next;
        while remaining > 0
            && let Some((start, end)) = self.announced.pop_front()
        {
            if start != self.next {
                contiguous_from = start;
            }
            self.next = end.min(start + remaining);
            remaining -= self.next - start;
            self.stranded_records += (self.next.min(self.start) - start).max(0);
            if self.next < end {
                self.announced.push_front((self.next, end));
            }
        }
        contiguous_from
    }

    /// Where a group with this committed offset resumes at the source; `None` if that has to be
    /// looked up in the logs.
    pub fn translate(&self, offset: StandbyOffset) -> Option<SourceOffset> {
        if offset < self.start {
            Some(offset.same_at_source())
        } else if offset < self.equal_end {
            Some(offset.same_at_source().max(self.origin))
        } else if offset >= self.after_last_on_standby || self.records == self.equal_records {
            // Between the tail and the source's end there are only markers.
            Some(offset.same_at_source().min(self.source_end).max(self.tail()))
        } else {
            None
        }
    }

    /// The offset from which the source's log has to be read. The response to a marker has no
    /// offset, so another writer may have taken the place of a filler that was written last.
    pub fn first_unconfirmed(&self) -> SourceOffset {
        if self.source_end > self.tail() { self.source_end - 1 } else { self.source_end }
    }

    /// The offset after the last record at the source, whether that was backfilled or exported.
    pub fn tail(&self) -> SourceOffset {
        self.after_last.max(self.exported_end)
    }
}

/// How many records lie between the one with number `record` and the next with this sequence.
pub fn records_between(record: i64, sequence: Sequence) -> i64 {
    (i64::from(sequence.0) - record).rem_euclid(SEQUENCES)
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::{Offset, ProducerEpoch, ProducerId, TimestampMs};

    use super::*;
    use crate::backfill::offsets::{source, standby};

    fn announced(origin: i64, offsets: &[i64]) -> Checkpoint {
        let mut checkpoint = Checkpoint::new(standby(10), source(origin));
        checkpoint.producer_ids = Some(ProducerIds { records: 7, fillers: 6 });
        checkpoint.source_end = source(origin);
        checkpoint.announce(offsets.iter().copied().map(standby));
        checkpoint
    }

    fn batch(offset: i64, sequence: i32, count: i32) -> BatchHeader {
        let batch = BatchBuilder::new().base_offset(Offset(offset)).last_offset_delta(count - 1);
        let batch = batch.producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
        batch.record(TimestampMs(0), None, None).build_batch().header
    }

    #[test]
    fn sequences_at_the_source_say_which_announced_records_arrived() {
        let mut checkpoint = announced(10, &[11, 12, 15, 16, 20]);
        // The source has compacted the first batch away.
        assert!(checkpoint.confirm(&batch(15, 2, 2)));
        assert_eq!((checkpoint.next.get(), checkpoint.records, checkpoint.shift), (17, 4, None));
        assert!(!checkpoint.confirm(&batch(17, 2, 2)), "a duplicate");
        assert!(!checkpoint.confirm(&batch(20, 4, 2)), "more than was announced");
        let foreign = BatchHeader { producer_id: ProducerId(9), ..batch(20, 4, 1) };
        assert!(!checkpoint.confirm(&foreign));
        assert_eq!(checkpoint.announced, [(standby(20), standby(21))]);
    }

    #[test]
    fn late_batch_of_a_longer_earlier_announcement_is_recognized() {
        let mut checkpoint = announced(10, &[10, 11, 12, 13]);
        checkpoint.announce([10, 11].map(standby));
        assert!(checkpoint.confirm(&batch(10, 0, 4)));
        assert_eq!((checkpoint.next.get(), checkpoint.shift), (14, None));
    }

    #[test]
    fn batch_that_only_ends_at_the_same_offset_is_shifted() {
        let mut checkpoint = announced(13, &[11, 14]);
        assert!(checkpoint.confirm(&batch(13, 0, 2)));
        assert_eq!(
            (checkpoint.shift, checkpoint.translate(standby(12))),
            (Some(Shift::Occupied), None)
        );
    }

    #[test]
    fn stranded_records_share_the_sequences_of_the_others() {
        let mut checkpoint = announced(11, &[]);
        checkpoint.begin_with_stranded(standby(4));
        checkpoint.announce([4, 5, 9, 10, 12].map(standby));
        assert!(checkpoint.confirm(&batch(11, 0, 1)));
        assert_eq!((checkpoint.next.get(), checkpoint.stranded_records), (5, 1));
        assert_eq!(
            [5, 10].map(|offset| checkpoint.translate(standby(offset))),
            [5, 12].map(source).map(Some)
        );
        assert!(checkpoint.confirm(&batch(12, 1, 4)));
        assert_eq!(
            (checkpoint.next.get(), checkpoint.stranded_records, checkpoint.records),
            (13, 3, 5)
        );
    }

    #[test]
    fn source_that_issues_a_producer_id_again_does_not_repeat_ours() {
        let [first, second] = [1, 2].map(|ms| ProducerIds::derive(ProducerId(7), TimestampMs(ms)));
        assert_ne!(first, second);
        let mut checkpoint = Checkpoint { producer_ids: Some(first), ..Checkpoint::default() };
        checkpoint.renew_producer_id();
        let is_backfilled = |id| {
            checkpoint
                .is_backfilled(&BatchHeader { producer_id: ProducerId(id), ..batch(0, 0, 1) })
        };
        let ids = [7, first.fillers, first.records, first.records + 1];
        assert_eq!(ids.map(is_backfilled), [false, false, true, true]);
    }

    #[test]
    fn sequences_wrap_around() {
        let mut checkpoint = Checkpoint { records: SEQUENCES - 1, ..announced(10, &[10, 11, 12]) };
        assert!(checkpoint.confirm(&batch(10, i32::MAX, 3)));
        assert_eq!(
            (checkpoint.next.get(), checkpoint.sequence(Unconfirmed::NONE)),
            (13, Sequence(2))
        );
    }

    #[test]
    fn offsets_shift_only_where_fillers_are_needed_and_impossible() {
        let no_permission = Fillers::Never(Shift::NoPermission);
        let cases = [
            (12, no_permission, 0, None),
            (13, no_permission, 0, Some(Shift::NoPermission)),
            (11, Fillers::Always, 0, Some(Shift::Occupied)),
            (50_012, Fillers::Always, 50_000, None),
            (512, Fillers::Limited, 500, None),
            (50_012, Fillers::Limited, 0, Some(Shift::LargeGaps)),
        ];
        for (offset, fillers, count, shift) in cases {
            let mut checkpoint = announced(12, &[]);
            let found = checkpoint.fillers_before(standby(offset), fillers);
            assert_eq!((found, checkpoint.shift), (count, shift), "{offset}");
        }
    }

    #[test]
    fn groups_skip_the_sources_own_records_and_never_pass_its_end() {
        let mut checkpoint = announced(11, &[11, 12]);
        assert!(checkpoint.confirm(&batch(11, 0, 2)));
        checkpoint.next = standby(14);
        let translated = [4, 10, 12, 13, 14].map(|offset| checkpoint.translate(standby(offset)));
        assert_eq!(translated, [4, 11, 12, 13, 13].map(source).map(Some));
    }

    #[test]
    fn offsets_are_equal_only_once_the_last_marker_has_its_filler() {
        let mut checkpoint = announced(10, &[10, 11]);
        assert!(checkpoint.confirm(&batch(10, 0, 2)));
        checkpoint.next = standby(13);
        assert!(!checkpoint.has_equal_offsets());
        let fillers = checkpoint.fillers_before(standby(13), Fillers::Always);
        checkpoint.source_end += fillers;
        assert!(checkpoint.has_equal_offsets());
        assert_eq!(
            [12, 13, 99].map(|offset| checkpoint.translate(standby(offset))),
            [12, 13, 13].map(source).map(Some)
        );
    }
}
