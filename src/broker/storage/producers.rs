//! The state of the producers that write to a log: their last sequences, to detect retries, and
//! their open transactions, to know how far `read_committed` consumers may read. It never reads or
//! writes the log.
//!
//! An append takes two steps: [`ProducerStates::begin`] and [`ProducerUpdate::add`] check each
//! batch without changing anything; [`ProducerStates::commit`] applies the changes once the
//! batches are written. Recovery and replicas use the same steps with [`Origin::Replica`], which
//! accepts everything that a leader accepted.
//!
//! Rules for a client's batch with a producer id, as in Kafka 4.4:
//!
//! - same epoch, first and last sequence as one of the last five batches: a duplicate;
//! - an unknown producer: any sequence (its state may have expired);
//! - an older epoch: INVALID_PRODUCER_EPOCH;
//! - a newer epoch: the sequence must be 0;
//! - the same epoch: the sequence must follow the last one (0 follows 2³¹ − 1);
//! - an open transaction: the batch must belong to it;
//! - verified with its coordinator: no marker of the producer may have arrived since;
//! - `transaction.version` 2: even an unknown producer must begin with sequence 0.
//!
//! Unlike in Kafka, a verified batch may begin a transaction in an older epoch. A mirror's source
//! issues the ids of forwarded producers, and issues them again after it has lost its data.
//!
//! A marker ends the producer's transaction and may raise its epoch. MIRROR_PID_RESET retires
//! every producer: the rules treat it as unknown, but it may follow the failover and repeat what
//! it last sent to the source. Open transactions remain until their markers arrive.
//!
//! MIRROR_GAP aborts every open transaction, because its marker may be among the missing records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use protocol::batch::{BatchHeader, RecordBatch};
use protocol::control::{EndTransactionMarker, TransactionEnd};
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use smallvec::SmallVec;

use crate::aborted::AbortedTransaction;
use crate::origin::Origin;

pub use self::entry::{ProducerEntry, REMEMBERED_BATCHES, SequencedBatch};
pub use self::error::Error;
pub use self::snapshot::{ProducerSnapshots, SnapshotError};
pub use self::update::{Changes, ProducerUpdate};

mod entry;
pub(crate) mod error;
mod snapshot;
mod update;

/// A transaction without a marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer_id: ProducerId,
    /// The producer's epoch when the transaction began.
    pub producer_epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first_offset: Offset,
}

/// A transaction whose marker was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTransaction {
    pub producer_id: ProducerId,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub last_offset: Offset,
    /// How it ended.
    pub end: TransactionEnd,
}

/// A producer's latest transaction in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastTransaction {
    /// The epoch of its marker, or else of its batches.
    pub producer_epoch: ProducerEpoch,
    /// Whether it has no marker yet.
    pub is_open: bool,
    /// False if it is open or aborted.
    pub is_committed: bool,
    /// The timestamp of its marker, if it has one.
    pub time: TimestampMs,
}

/// A log's record of the sequences of a batch's producer, also from before a reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceState {
    /// Whether the producer has written since the last reset, so that its sequences are checked.
    pub is_known: bool,
    /// The sequence that continues the log in the batch's epoch.
    pub next: Option<Sequence>,
    /// The remembered batch with the same sequences.
    pub duplicate: Option<SequencedBatch>,
}

/// The producers of a log, up to [`Self::end`].
///
/// Invariant: every entry with a transaction start has an open transaction there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerStates {
    /// Boxed, because a map allocates room for eleven at once and most logs have one producer.
    entries: BTreeMap<ProducerId, Box<ProducerEntry>>,
    /// The entries that a reset has removed, until they expire.
    retired: BTreeMap<ProducerId, Box<ProducerEntry>>,
    /// The producers, retired or not, whose last marker is an ABORT.
    aborted_last: BTreeSet<ProducerId>,
    /// Transactions without a marker, by first offset.
    open: BTreeMap<Offset, OpenTransaction>,
    /// Transactions with a marker at or above the high watermark, by first offset.
    unreplicated: BTreeMap<Offset, CompletedTransaction>,
    /// The offset of each producer's last marker. Snapshots do not have them.
    last_markers: BTreeMap<ProducerId, Offset>,
    /// See [`Self::gaps`].
    gaps: Vec<Range<Offset>>,
    end: Offset,
    /// The broker's time at the last check for idle producers.
    checked_at: TimestampMs,
}

impl ProducerStates {
    /// No producers, in a log that is replayed from `start` on.
    #[must_use]
    pub fn new(start: Offset) -> ProducerStates {
        ProducerStates {
            entries: BTreeMap::new(),
            retired: BTreeMap::new(),
            aborted_last: BTreeSet::new(),
            open: BTreeMap::new(),
            unreplicated: BTreeMap::new(),
            last_markers: BTreeMap::new(),
            gaps: Vec::new(),
            end: start,
            checked_at: TimestampMs(0),
        }
    }

    /// The offset up to which the log's batches are included.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The state of one producer.
    #[must_use]
    pub fn get(&self, producer_id: ProducerId) -> Option<&ProducerEntry> {
        self.entries.get(&producer_id).map(Box::as_ref)
    }

    /// The offsets that a mirror's source deleted before they were copied, in order. The last
    /// offset of each range has the MIRROR_GAP record.
    #[must_use]
    pub fn gaps(&self) -> &[Range<Offset>] {
        &self.gaps
    }

    /// The first gap that ends above `offset`.
    #[must_use]
    pub fn next_gap(&self, offset: Offset) -> Option<Range<Offset>> {
        self.gaps.get(self.gaps.partition_point(|gap| gap.end <= offset)).cloned()
    }

    /// Whether any transaction may have ended.
    #[must_use]
    pub fn has_markers(&self) -> bool {
        !self.gaps.is_empty() || self.entries.values().any(|entry| entry.coordinator_epoch >= 0)
    }

    /// All producers by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (ProducerId, &ProducerEntry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry.as_ref()))
    }

    /// The transactions without a marker, by first offset.
    pub fn open_transactions(&self) -> impl ExactSizeIterator<Item = &OpenTransaction> {
        self.open.values()
    }

    /// The earlier append, if this client's batch is a retry.
    #[must_use]
    pub fn duplicate(&self, header: &BatchHeader) -> Option<SequencedBatch> {
        if !header.has_producer_id() || header.is_control() {
            return None;
        }
        self.entries.get(&header.producer_id)?.duplicate(header)
    }

    /// A batch from before a reset that has the producer, epoch and sequences of this one. Its
    /// producer may be another cluster's with the same id.
    #[must_use]
    pub fn retired_duplicate(&self, header: &BatchHeader) -> Option<SequencedBatch> {
        self.retired.get(&header.producer_id)?.duplicate(header)
    }

    /// Where a client's batch stands among those of its producer.
    #[must_use]
    pub fn sequence_state(&self, header: &BatchHeader) -> SequenceState {
        let current = self.entries.get(&header.producer_id);
        let latest = current.or_else(|| self.retired.get(&header.producer_id));
        let latest = latest.filter(|entry| entry.epoch == header.producer_epoch);
        SequenceState {
            is_known: current.is_some(),
            next: latest.map(|entry| entry.last_sequence().plus(1)),
            duplicate: self.duplicate(header).or_else(|| self.retired_duplicate(header)),
        }
    }

    /// The latest transaction of a producer, also of a retired one.
    #[must_use]
    pub fn last_transaction(&self, producer_id: ProducerId) -> Option<LastTransaction> {
        let entry = self.entries.get(&producer_id).or_else(|| self.retired.get(&producer_id))?;
        let is_open = entry.transaction_start.is_some();
        (is_open || entry.coordinator_epoch >= 0).then(|| LastTransaction {
            producer_epoch: entry.epoch,
            is_open,
            is_committed: !is_open && !self.aborted_last.contains(&producer_id),
            time: entry.last_timestamp,
        })
    }

    /// Starts checking an append.
    #[must_use]
    pub fn begin(&self, origin: Origin) -> ProducerUpdate<'_> {
        ProducerUpdate::new(self, origin)
    }

    /// Applies the changes of an append that is written up to `end`. Returns the aborted
    /// transactions for the segment's index.
    pub fn commit(&mut self, changes: Changes, end: Offset) -> SmallVec<AbortedTransaction, 1> {
        if changes.reset {
            self.retired.append(&mut self.entries);
            // An open transaction would keep its entry from expiring.
            self.retired.retain(|_, entry| entry.transaction_start.is_none());
        }
        self.entries.extend(changes.entries);
        for (producer_id, offset, end) in changes.markers {
            self.last_markers.insert(producer_id, offset);
            match end {
                TransactionEnd::Abort => self.aborted_last.insert(producer_id),
                TransactionEnd::Commit => self.aborted_last.remove(&producer_id),
            };
        }
        for gap in changes.gaps {
            let lowest = self.gaps.last().map_or(Offset::ZERO, |previous| previous.end);
            self.gaps.push(gap.start.max(lowest)..gap.end);
        }
        self.open.extend(changes.started.into_iter().map(|open| (open.first_offset, open)));
        let mut aborted = SmallVec::new();
        for completed in changes.completed {
            if completed.end == TransactionEnd::Abort {
                aborted.push(AbortedTransaction {
                    producer_id: completed.producer_id,
                    first_offset: completed.first_offset,
                    last_offset: completed.last_offset,
                    last_stable_offset: self.stable_offset_after(&completed),
                });
            }
            self.open.remove(&completed.first_offset);
            self.unreplicated.insert(completed.first_offset, completed);
        }
        self.end = end;
        self.check_invariants();
        aborted
    }

    /// As [`Self::replay`] for each batch of `run`, which has no control batch.
    ///
    /// # Errors
    /// None with the present rules: a replica accepts all data.
    pub fn replay_data(&mut self, run: &[BatchHeader]) -> Result<(), Error> {
        let mut update = self.begin(Origin::Replica);
        run.iter().try_for_each(|header| update.add_data(header, header.base_offset))?;
        let changes = update.finish();

        self.commit(changes, run.last().map_or(self.end, BatchHeader::next_offset));
        Ok(())
    }

    /// Applies a batch that a leader has accepted. Returns the transactions that it aborted, for
    /// the segment's index.
    ///
    /// # Errors
    /// [`Error::Control`] if a control batch cannot be read.
    pub fn replay(
        &mut self,
        batch: &RecordBatch,
    ) -> Result<SmallVec<AbortedTransaction, 1>, Error> {
        let mut update = self.begin(Origin::Replica);
        update.add(batch, batch.header.base_offset)?;
        let changes = update.finish();
        Ok(self.commit(changes, batch.header.next_offset()))
    }

    /// The first offset of an undecided transaction: one without a marker, or whose marker is not
    /// on every replica yet.
    #[must_use]
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let open = self.open.keys().next();
        let unreplicated = self.unreplicated.keys().next();
        open.into_iter().chain(unreplicated).min().copied()
    }

    /// How far `read_committed` consumers may read in a log with these bounds.
    #[must_use]
    pub fn last_stable_offset(&self, log_start: Offset, high_watermark: Offset) -> Offset {
        match self.first_unstable_offset() {
            Some(unstable) => unstable.max(log_start).min(high_watermark),
            None => high_watermark,
        }
    }

    /// Advances the high watermark: transactions with a marker below it are final.
    pub fn advance_high_watermark(&mut self, high_watermark: Offset) {
        self.unreplicated.retain(|_, completed| completed.last_offset >= high_watermark);
    }

    /// Advances the log's start and removes transactions that ended below it. Producers stay, as
    /// in Kafka, so that their sequences continue.
    pub fn advance_log_start(&mut self, log_start: Offset) {
        self.unreplicated.retain(|_, completed| completed.last_offset >= log_start);
        self.gaps.retain(|gap| gap.end > log_start);
        self.end = self.end.max(log_start);
    }

    /// Removes producers that wrote nothing for `expiration_ms` and have no open transaction.
    /// Returns how many.
    pub fn expire(&mut self, now: TimestampMs, expiration_ms: i64) -> usize {
        let before = self.entries.len();
        self.checked_at = now;
        for entries in [&mut self.entries, &mut self.retired] {
            for entry in entries.values_mut().filter(|entry| entry.is_recent) {
                entry.is_recent = false;
                entry.last_timestamp = entry.last_timestamp.max(now);
            }
            entries.retain(|_, entry| !is_expired(entry, now, expiration_ms));
        }
        self.aborted_last
            .retain(|id| self.entries.contains_key(id) || self.retired.contains_key(id));
        self.last_markers.retain(|producer_id, _| self.entries.contains_key(producer_id));
        before - self.entries.len()
    }

    /// The markers that abort every open transaction when mirroring ends, by first offset.
    #[must_use]
    pub fn abort_markers(&self, now: TimestampMs) -> Vec<EndTransactionMarker> {
        self.open
            .values()
            .map(|open| {
                let entry = self.entries.get(&open.producer_id);
                // A mirror's source can send any epoch, but not every one is accepted from us.
                let epoch = open.producer_epoch.max(ProducerEpoch::NONE);
                EndTransactionMarker {
                    end: TransactionEnd::Abort,
                    producer_id: open.producer_id,
                    producer_epoch: entry.map_or(epoch, |entry| entry.epoch),
                    coordinator_epoch: entry.map_or(0, |entry| entry.coordinator_epoch.max(0)),
                    timestamp: now,
                }
            })
            .collect()
    }

    /// Panics in debug builds if the type's invariant is violated.
    pub fn check_invariants(&self) {
        debug_assert!(
            self.entries.iter().all(|(id, entry)| entry.transaction_start.is_none_or(|start| {
                self.open.get(&start).is_some_and(|open| open.producer_id == *id)
            })),
            "an entry's transaction is not open: {self:?}"
        );
        debug_assert!(
            self.entries.values().all(|entry| entry.batches.len() <= REMEMBERED_BATCHES),
            "too many batches: {self:?}"
        );
    }

    /// The last stable offset once `completed` has its marker: the start of the next open
    /// transaction of another producer, or the offset after the marker.
    fn stable_offset_after(&self, completed: &CompletedTransaction) -> Offset {
        self.open
            .values()
            .find(|open| open.producer_id != completed.producer_id)
            .map_or(completed.last_offset.next(), |open| open.first_offset)
    }
}

fn is_expired(entry: &ProducerEntry, now: TimestampMs, expiration_ms: i64) -> bool {
    entry.transaction_start.is_none()
        && now.0.saturating_sub(entry.last_timestamp.0) >= expiration_ms
}

#[cfg(test)]
mod tests;
