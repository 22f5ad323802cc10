//! Decides what compaction keeps of each batch, in the order of the log. Reads and writes no file.
//!
//! | batch | stays |
//! |---|---|
//! | record with a key | while no newer record has the key |
//! | tombstone | the same, and at most `delete.retention.ms` after its first compaction |
//! | record without a key | never: a compacted topic accepts none |
//! | record of an aborted transaction | never |
//! | transaction marker | while the log has a batch of its transaction, then as a tombstone |
//! | other control batch | always |
//!
//! A batch without records stays, empty, if a retry of its producer could still arrive.

use std::collections::{BTreeMap, BTreeSet};

use protocol::batch::{BatchHeader, RecordBatch};
use protocol::control::ControlRecord;
use protocol::ids::{Offset, ProducerId, TimestampMs};

use super::keys::LatestOffsets;
use crate::aborted::AbortedTransaction;
use crate::error::Error;
use crate::producers::ProducerEntry;

/// The rules for one compaction.
pub(super) struct CompactionRules<'a> {
    latest: &'a LatestOffsets,
    aborted: &'a AbortedRecords,
    /// The last offsets of the batches that producers may send again.
    remembered: BTreeSet<(ProducerId, Offset)>,
    /// Producers of which only a marker is left.
    marked: BTreeSet<ProducerId>,
    /// Producers with a batch of the current transaction, up to its marker.
    open: BTreeSet<ProducerId>,
    now: TimestampMs,
    /// `delete.retention.ms`.
    pub(super) delete_retention_ms: i64,
    /// Tombstones from this offset on do not expire, and neither do those of transactions.
    pub(super) tombstones_kept_from: Option<Offset>,
    /// Whether tombstones and markers stay although their time has passed.
    pub(super) keeps_expired: bool,
    /// The size of the keys of the tombstones that `tombstones_kept_from` has kept so far.
    pub(super) kept_tombstone_bytes: usize,
}

/// Which records belong to aborted transactions.
pub(super) struct AbortedRecords {
    /// First and last offset of each transaction, in the order of the log.
    transactions: BTreeMap<ProducerId, Vec<(Offset, Offset)>>,
}

impl AbortedRecords {
    pub(super) fn new(aborted: &[AbortedTransaction]) -> AbortedRecords {
        let mut transactions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for transaction in aborted {
            let range = (transaction.first_offset, transaction.last_offset);
            transactions.entry(transaction.producer_id).or_default().push(range);
        }
        AbortedRecords { transactions }
    }

    /// Whether the batch belongs to one.
    pub(super) fn has(&self, header: &BatchHeader) -> bool {
        let Some(ranges) = self.transactions.get(&header.producer_id) else { return false };
        let next = ranges.partition_point(|(_, last)| *last < header.base_offset);
        header.is_transactional()
            && ranges.get(next).is_some_and(|(first, _)| *first <= header.base_offset)
    }
}

impl<'a> CompactionRules<'a> {
    pub(super) fn new(
        latest: &'a LatestOffsets,
        aborted: &'a AbortedRecords,
        producers: &[(ProducerId, ProducerEntry)],
        now: TimestampMs,
    ) -> CompactionRules<'a> {
        let remembered = producers.iter().flat_map(|(producer, entry)| {
            entry.batches.iter().map(|batch| (*producer, batch.last_offset))
        });
        let marked = producers.iter().filter(|(_, entry)| entry.batches.is_empty());
        CompactionRules {
            latest,
            aborted,
            remembered: remembered.collect(),
            marked: marked.map(|(producer, _)| *producer).collect(),
            open: BTreeSet::new(),
            now,
            delete_retention_ms: i64::MAX,
            tombstones_kept_from: None,
            keeps_expired: false,
            kept_tombstone_bytes: 0,
        }
    }

    /// Filters the next batch; `None` if nothing of it stays.
    ///
    /// # Errors
    /// [`Error::CorruptBatch`] if its records cannot be read.
    pub(super) fn apply(&mut self, batch: &RecordBatch) -> Result<Option<RecordBatch>, Error> {
        let header = &batch.header;
        if header.is_control() {
            return self.apply_to_control(batch);
        }
        if header.is_transactional() {
            self.open.insert(header.producer_id);
        }
        // These go even where no key was read: the new segment has an empty transaction index.
        let is_aborted = self.aborted.has(header);
        if !is_aborted && header.base_offset >= self.latest.end() {
            return Ok(Some(batch.clone()));
        }
        // An earlier transaction may have been committed beyond that offset, and only here.
        let expires = self
            .tombstones_kept_from
            .is_none_or(|from| header.last_offset() < from && !header.is_transactional());
        let keeps_tombstones =
            !expires || header.delete_horizon().is_none_or(|horizon| self.keeps_until(horizon));
        let mut tombstone_bytes = 0;
        let kept = batch.filtered(|record| {
            if is_aborted || record.offset >= self.latest.end() {
                return !is_aborted;
            }
            let Some(key) = record.key.as_deref() else { return false };
            let is_newest = self.latest.get(key).is_none_or(|newest| newest <= record.offset);
            if is_newest && record.value.is_none() && !expires {
                tombstone_bytes += key.len();
            }
            is_newest && (record.value.is_some() || keeps_tombstones)
        });
        self.kept_tombstone_bytes += tombstone_bytes;
        let kept = kept.map_err(Error::from_batch_error)?;
        if kept.is_empty() {
            let may_come_again =
                self.remembered.contains(&(header.producer_id, header.last_offset()));
            return Ok(may_come_again.then(|| batch.emptied()));
        }
        let horizon = (expires && header.delete_horizon().is_none() && kept.has_tombstone())
            .then(|| self.delete_horizon());
        kept.build(horizon).map(Some).map_err(Error::from_batch_error)
    }

    fn apply_to_control(&mut self, batch: &RecordBatch) -> Result<Option<RecordBatch>, Error> {
        let header = &batch.header;
        let record = ControlRecord::of_batch(batch).map_err(Error::corrupt_batch)?;
        match record {
            None => return Ok(None),
            Some(
                ControlRecord::MirrorPidReset { .. }
                | ControlRecord::MirrorGap { .. }
                | ControlRecord::Other { .. },
            ) => {
                return Ok(Some(batch.clone()));
            }
            Some(ControlRecord::EndTransaction { .. }) => {}
        }
        let ends_something = self.open.remove(&header.producer_id);
        if ends_something || self.marked.contains(&header.producer_id) {
            return Ok(Some(batch.clone()));
        }
        match header.delete_horizon() {
            Some(horizon) => Ok(self.keeps_until(horizon).then(|| batch.clone())),
            None => {
                let marker = batch.filtered(|_| true).map_err(Error::from_batch_error)?;
                marker
                    .build(Some(self.delete_horizon()))
                    .map(Some)
                    .map_err(Error::from_batch_error)
            }
        }
    }

    fn keeps_until(&self, horizon: TimestampMs) -> bool {
        horizon > self.now || self.keeps_expired
    }

    fn delete_horizon(&self) -> TimestampMs {
        TimestampMs(self.now.0.saturating_add(self.delete_retention_ms))
    }
}
