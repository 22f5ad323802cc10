//! Checks an append against the state of its producers by Kafka's rules, without changing that
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use protocol::batch::{BatchHeader, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use protocol::transaction::TransactionGuard;
use smallvec::SmallVec;

use super::error::Error;
use super::{CompletedTransaction, OpenTransaction, ProducerEntry, ProducerStates};
use crate::origin::Origin;

/// The changes of an append. Returned by [`ProducerUpdate::finish`], applied by
/// [`ProducerStates::commit`].
#[derive(Clone, Debug, Default)]
pub struct Changes {
    pub(super) entries: BTreeMap<ProducerId, Box<ProducerEntry>>,
    pub(super) started: SmallVec<OpenTransaction, 1>,
    pub(super) completed: SmallVec<CompletedTransaction, 1>,
    pub(super) markers: SmallVec<(ProducerId, Offset, TransactionEnd), 1>,
    pub(super) gaps: Vec<Range<Offset>>,
    pub(super) reset: bool,
}

/// The rules that apply to an origin.
#[derive(Clone, Copy, Debug)]
struct Checks {
    sequences: bool,
    epochs: bool,
}

impl Checks {
    fn check_epoch(self, header: &BatchHeader, entry: &ProducerEntry) -> Result<(), Error> {
        let BatchHeader { producer_id, producer_epoch: epoch, .. } = *header;
        if self.epochs && epoch < entry.epoch {
            return Err(Error::InvalidProducerEpoch { producer_id, epoch, current: entry.epoch });
        }
        Ok(())
    }

    fn of(origin: Origin) -> Checks {
        match origin {
            Origin::Client => Checks { sequences: true, epochs: true },
            Origin::Coordinator => Checks { sequences: false, epochs: true },
            Origin::Replica | Origin::Mirror => Checks { sequences: false, epochs: false },
        }
    }
}

/// The check of an append, batch by batch. Dropping it changes nothing.
#[derive(Debug)]
pub struct ProducerUpdate<'a> {
    states: &'a ProducerStates,
    checks: Checks,
    guard: TransactionGuard,
    changes: Changes,
}

impl<'a> ProducerUpdate<'a> {
    pub(super) fn new(states: &'a ProducerStates, origin: Origin) -> ProducerUpdate<'a> {
        let checks = Checks::of(origin);
        let guard = TransactionGuard::None;
        ProducerUpdate { states, checks, guard, changes: Changes::default() }
    }

    /// Makes this update also check the conditions of `guard`.
    #[must_use]
    pub fn guarded(self, guard: TransactionGuard) -> ProducerUpdate<'a> {
        ProducerUpdate { guard, ..self }
    }

    /// Checks the next batch, which will be at `base_offset`. The caller must look for duplicates
    /// first, with [`ProducerStates::duplicate`].
    ///
    /// # Errors
    /// The rule that the batch violates. The update must then be dropped.
    pub fn add(&mut self, batch: &RecordBatch, base_offset: Offset) -> Result<(), Error> {
        let header = &batch.header;
        if header.is_control() {
            // Compaction may have emptied the batch; then there is no transaction to end.
            return match ControlRecord::of_batch(batch)? {
                Some(record) => self.add_control(header, &record, base_offset),
                None => Ok(()),
            };
        }
        self.add_data(header, base_offset)
    }

    /// The changes of the append.
    #[must_use]
    pub fn finish(self) -> Changes {
        self.changes
    }

    /// As [`Self::add`], for a batch that is no control batch.
    pub(super) fn add_data(
        &mut self,
        header: &BatchHeader,
        base_offset: Offset,
    ) -> Result<(), Error> {
        if !header.has_producer_id() {
            return Ok(());
        }

        let ProducerUpdate { states, checks, guard, .. } = *self;
        let producer_id = header.producer_id;
        let entry = self.entry(producer_id);
        let epoch_check = checks.check_epoch(header, entry);
        if let TransactionGuard::Verified { log_end, .. } = guard
            && let Some(&marker_offset) = states.last_markers.get(&producer_id)
            && marker_offset >= log_end
        {
            return epoch_check.and(Err(Error::TransactionEnded { producer_id, marker_offset }));
        }
        // The coordinator has just confirmed this epoch, so a higher one is an earlier producer's.
        let is_verified = matches!(guard, TransactionGuard::Verified { .. });
        if !is_verified || entry.transaction_start.is_some() {
            epoch_check?;
        }
        // An unknown producer may have expired in the middle of its epoch, unless that is new.
        let is_known = entry.epoch != ProducerEpoch::NONE;
        if checks.sequences && (is_known || guard == TransactionGuard::OwnEpoch) {
            check_sequence(header, entry)?;
        }

        entry.add(header, base_offset);
        match entry.transaction_start {
            Some(first_offset) if !header.is_transactional() && checks.epochs => {
                return Err(Error::TransactionOpen { producer_id, first_offset });
            }
            None if header.is_transactional() => {
                entry.transaction_start = Some(base_offset);
                self.changes.started.push(OpenTransaction {
                    producer_id,
                    producer_epoch: header.producer_epoch,
                    first_offset: base_offset,
                });
            }
            Some(_) | None => {}
        }
        Ok(())
    }

    fn add_control(
        &mut self,
        header: &BatchHeader,
        record: &ControlRecord,
        base_offset: Offset,
    ) -> Result<(), Error> {
        match record {
            ControlRecord::EndTransaction { end, coordinator_epoch } => {
                if !header.has_producer_id() {
                    return Ok(());
                }
                self.end_transaction(header, *end, *coordinator_epoch, base_offset)
            }
            ControlRecord::MirrorPidReset { .. } => {
                self.changes.entries.clear();
                self.changes.reset = true;
                Ok(())
            }
            ControlRecord::MirrorGap { from } => {
                self.abort_open_transactions(base_offset);
                self.changes.gaps.push(base_offset.min(*from)..base_offset.next());
                Ok(())
            }
            ControlRecord::Other { .. } => Ok(()),
        }
    }

    /// Aborts all open transactions. Their producers' writes after `last_offset` begin new ones.
    fn abort_open_transactions(&mut self, last_offset: Offset) {
        let completed: BTreeSet<Offset> =
            self.changes.completed.iter().map(|completed| completed.first_offset).collect();
        let started = self.states.open.values().chain(&self.changes.started);
        let open: Vec<OpenTransaction> =
            started.filter(|open| !completed.contains(&open.first_offset)).copied().collect();
        for OpenTransaction { producer_id, first_offset, .. } in open {
            self.entry(producer_id).transaction_start = None;
            let end = TransactionEnd::Abort;
            self.changes.markers.push((producer_id, last_offset, end));
            let aborted = CompletedTransaction { producer_id, first_offset, last_offset, end };
            self.changes.completed.push(aborted);
        }
    }

    fn end_transaction(
        &mut self,
        header: &BatchHeader,
        end: TransactionEnd,
        coordinator_epoch: i32,
        marker_offset: Offset,
    ) -> Result<(), Error> {
        let ProducerUpdate { checks, guard, .. } = *self;
        let producer_id = header.producer_id;
        let entry = self.entry(producer_id);
        checks.check_epoch(header, entry)?;
        // Without an open transaction, this only repeats the last marker. The highest epoch cannot
        // be raised.
        if guard == TransactionGuard::OwnEpoch
            && header.producer_epoch == entry.epoch
            && entry.transaction_start.is_some()
            && entry.epoch != ProducerEpoch(i16::MAX)
        {
            return Err(Error::LateMarker { producer_id, epoch: entry.epoch });
        }
        // A transaction with its own epoch has one outcome, whichever coordinator reports it. An
        // id that was issued again may belong to another coordinator, with a lower epoch.
        let is_first_marker =
            guard == TransactionGuard::OwnEpoch && header.producer_epoch > entry.epoch;
        if checks.epochs && !is_first_marker && coordinator_epoch < entry.coordinator_epoch {
            return Err(Error::CoordinatorFenced {
                producer_id,
                epoch: coordinator_epoch,
                current: entry.coordinator_epoch,
            });
        }

        entry.set_epoch(header.producer_epoch);
        entry.coordinator_epoch = coordinator_epoch;
        entry.set_last_timestamp(header);
        let transaction_start = entry.transaction_start.take();

        self.changes.markers.push((producer_id, marker_offset, end));
        if let Some(first_offset) = transaction_start {
            let last_offset = marker_offset;
            self.changes.completed.push(CompletedTransaction {
                producer_id,
                first_offset,
                last_offset,
                end,
            });
        }
        Ok(())
    }

    /// The state of a producer after the batches so far. It is copied once for each update.
    fn entry(&mut self, producer_id: ProducerId) -> &mut ProducerEntry {
        let states = self.states;
        let Changes { entries, started, completed, reset, .. } = &mut self.changes;
        entries.entry(producer_id).or_insert_with(|| {
            if let Some(entry) = states.entries.get(&producer_id).filter(|_| !*reset) {
                return entry.clone();
            }

            // A reset may have removed the entry of a producer whose transaction is still open.
            let orphaned = states.open.values().chain(&*started).find(|open| {
                open.producer_id == producer_id
                    && completed.iter().all(|ended| ended.first_offset != open.first_offset)
            });
            Box::new(ProducerEntry::unknown(orphaned.map(|open| open.first_offset)))
        })
    }
}

fn check_sequence(header: &BatchHeader, entry: &ProducerEntry) -> Result<(), Error> {
    let last_sequence =
        if entry.epoch == header.producer_epoch { entry.last_sequence() } else { Sequence::NONE };
    if header.base_sequence == last_sequence.plus(1) {
        return Ok(());
    }
    Err(Error::OutOfOrderSequence {
        producer_id: header.producer_id,
        epoch: header.producer_epoch,
        sequence: header.base_sequence,
        last_sequence,
    })
}
