//! Takes a checkpoint back to what the source still has after a loss. No I/O.

use mirror::standby::staging::RecordDigest;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};

use super::{Checkpoint, Shift};
use crate::backfill::offsets::{SourceOffset, StandbyOffset};

/// Identifies the source's log below `end` by its last record. A log loses only its end, so if it
/// still has that record, it has lost no earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    pub end: SourceOffset,
    /// `None` if retention or compaction has removed the record.
    hash: Option<i64>,
}

impl Fingerprint {
    /// `batch` is the source's batch that contains the offset `end - 1`, unless it was deleted.
    pub fn new(end: SourceOffset, batch: Option<&RecordBatch>) -> Fingerprint {
        let last = batch.and_then(|batch| RecordDigest::last_below(batch, end.into()));
        Fingerprint {
            end,
            hash: last.filter(|last| last.offset.next() == end.into()).map(|last| last.hash),
        }
    }

    pub fn last_record(self) -> Option<RecordDigest> {
        self.hash.map(|hash| RecordDigest { offset: (self.end - 1).into(), hash })
    }

    /// Whether the two are known to have different records before the same end.
    pub fn contradicts(self, other: Fingerprint) -> bool {
        debug_assert_eq!(self.end, other.end);
        self.hash.zip(other.hash).is_some_and(|(ours, theirs)| ours != theirs)
    }
}

/// The first backfilled records, which the source has not lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntactRecords {
    pub count: i64,
    /// The offset after the last of them at the source.
    pub source_end: SourceOffset,
}

impl Checkpoint {
    /// Begins at the divergence `start`, with a source that has no backfilled record.
    pub fn restart(&mut self, start: StandbyOffset, source: Fingerprint) {
        let mut known_offsets = std::mem::take(&mut self.known_offsets);
        if !self.is_new() {
            known_offsets.note_loss(start.same_at_source(), self.source_end);
        }
        let new = Checkpoint::new(start, source.end);
        *self = Checkpoint {
            run: self.run,
            final_settings: std::mem::take(&mut self.final_settings),
            is_staging_stale: self.is_staging_stale,
            left_out_producers: std::mem::take(&mut self.left_out_producers),
            repeating_groups: std::mem::take(&mut self.repeating_groups),
            known_offsets,
            last_seen: source,
            ..new
        };
    }

    /// Forgets the records behind the `intact` ones. The first of those is at `next` on the
    /// standby.
    pub fn rewind_records(&mut self, intact: IntactRecords, next: StandbyOffset) {
        debug_assert!(intact.count <= self.records && next <= self.next, "a rewind skips nothing");
        self.records = intact.count;
        self.stranded_records = self.stranded_records.min(intact.count);
        self.after_last = intact.source_end;
        self.next = next.max(self.restored_from.unwrap_or_default());
        self.after_last_on_standby = next.max(self.start);
        self.announced.clear();
        if intact.count <= self.equal_records {
            self.equal_records = intact.count;
            self.equal_end = self.equal_end.min(self.after_last_on_standby);
            // Any other reason for a shift is detected again if it still applies.
            self.shift.take_if(|shift| !matches!(shift, Shift::Requested | Shift::Stranded));
        }
    }

    /// Forgets what the source had behind its last backfilled record and the baseline.
    pub fn rewind_source_end(&mut self) {
        let intact_end =
            self.after_last.max(self.baseline.map_or(SourceOffset::ZERO, |baseline| baseline.end));
        self.known_offsets.note_loss(intact_end, self.source_end);
        self.source_end = intact_end;
        self.exported_end = self.exported_end.min(intact_end);
        self.verified = None;
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::{Sequence, TimestampMs};

    use super::super::{ProducerIds, Unconfirmed};
    use super::*;
    use crate::backfill::offsets::{source, standby};

    /// The logs diverge at offset 10. Each pair is a record's offset on the standby and at the
    /// source.
    fn backfilled(records: &[(i64, i64)]) -> Checkpoint {
        let mut checkpoint = Checkpoint::new(standby(10), source(10));
        checkpoint.producer_ids = Some(ProducerIds { records: 7, fillers: 6 });
        if let Some(&(first @ ..10, _)) = records.first() {
            checkpoint.begin_with_stranded(standby(first));
        }
        for &(offset, source_offset) in records {
            checkpoint.announce([offset].map(standby));
            checkpoint.advance(1, source(source_offset), source(source_offset + 1));
        }
        checkpoint
    }

    #[test]
    fn rewound_checkpoint_equals_the_one_before_the_lost_records() {
        let shifting = [(11, 11), (12, 12), (14, 20), (15, 21)];
        let stranded = [(4, 10), (7, 11), (12, 12), (13, 13)];
        for (records, count) in
            [shifting, stranded].iter().flat_map(|records| [1, 2, 3].map(|n| (records, n)))
        {
            let mut checkpoint = backfilled(records);
            let earlier = backfilled(&records[..count]);
            checkpoint.announce([30].map(standby));
            let intact = IntactRecords { count: earlier.records, source_end: earlier.after_last };
            checkpoint.rewind_records(intact, earlier.next);
            checkpoint.rewind_source_end();
            assert_eq!(std::mem::take(&mut checkpoint.known_offsets).losses(), 1);
            assert_eq!(checkpoint, earlier);
        }
    }

    #[test]
    fn exported_records_are_scanned_again_only_if_the_baseline_is_lost() {
        for (baseline, end) in [(Some(Fingerprint::new(source(15), None)), 15), (None, 12)] {
            let mut checkpoint = Checkpoint {
                baseline,
                exported_end: source(15),
                source_end: source(18),
                ..backfilled(&[(11, 11)])
            };
            checkpoint.rewind_source_end();
            assert_eq!(
                (checkpoint.source_end, checkpoint.exported_end),
                (source(end), source(end))
            );
        }
    }

    #[test]
    fn restart_numbers_the_records_anew_under_another_producer_id() {
        let mut checkpoint = backfilled(&[(11, 11)]);
        checkpoint.restart(standby(5), Fingerprint::new(source(7), None));
        assert!(checkpoint.is_new());
        assert_eq!((checkpoint.next.get(), checkpoint.known_offsets.losses()), (5, 1));
        assert_eq!(checkpoint.sequence(Unconfirmed::NONE), Sequence(0));
    }

    #[test]
    fn other_record_contradicts_a_fingerprint_but_a_removed_one_does_not() {
        let [one, other] = [b"a", b"b"].map(|value| {
            let batch = BatchBuilder::new().record(TimestampMs(0), None, Some(&value[..]));
            Fingerprint::new(source(1), Some(&batch.build_batch()))
        });
        let found =
            [one, other, Fingerprint::new(source(1), None)].map(|now| one.contradicts(now));
        assert_eq!(found, [false, true, false]);
    }
}
