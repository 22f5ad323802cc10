//! Finds the records of a compacted copy whose keys another log has deleted, although their
//! tombstones never arrived. It says what to read and what to remove, and does neither.
//!
//! 1. **Read** the other log up to its highest end, and the copy up to the same offset.
//! 2. **Judge** each key by [`crate::key_fate`] (`deleted_keys/differences.rs`).
//! 3. **Explain** the differences by the copy's holes, because a source that has lost a record
//!    lacks it too (`deleted_keys/explanation.rs`).
//! 4. **Remove** the records, oldest first. So a removal that is interrupted never uncovers an
//!    older value.
//!
//! The marker of a transaction expires like a tombstone. If an abort was missed, the producer's
//! next commit has made the aborted records visible here. They are found in the same way.

mod differences;
mod explanation;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{Offset, TimestampMs};

use self::differences::{Differences, Surplus};
pub use self::explanation::MissedOffsets;
use self::explanation::{Explanation, MissedRecord};
use crate::external_sort::{SortSpace, Sorted};
use crate::key_fate::{KeyRecord, LogRead, Outcome, Uncommitted};
use crate::key_table::{GroupedKeys, KeyHash, KeyTable, LogSide};

/// The keys that one step judges.
const KEYS_PER_STEP: usize = 50_000;

/// The records that are removed at a time. Each removal rewrites whole segments.
const REMOVALS_MAX: usize = 1 << 21;

/// The log that a copy is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reference {
    /// The mirror's source, which may have lost records.
    Source,
    /// The source of a copy that has failed because of a loss there. No hole explains what it
    /// lacks, but only the records behind the last one that both logs have can be lost.
    DoubtedSource,
    /// The partition's leader, which has been repaired.
    Leader,
}

/// What a comparison needs next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ComparisonStep {
    /// Pass the copy's batches from this offset on to [`KeyComparison::on_own`].
    ReadOwn(Offset),
    /// Pass the other log's batches from this offset on to [`KeyComparison::on_other`].
    ReadOther(Offset),
    /// Wait until the copy has all that the other log has now, and call
    /// [`KeyComparison::on_caught_up`]. The other log must still have the same leader.
    CatchUp,
    /// Ask for the next step. The comparison may be given up in between.
    Continue,
    /// Catch up in the same way, and then remove the records at these ascending offsets.
    Remove(Vec<Offset>),
    /// Neither compaction nor a deletion explains what the source has at this offset.
    Lost(Offset),
    /// Nothing more differs.
    Done,
}

/// Why a comparison has not come to its end.
#[derive(Debug, thiserror::Error)]
pub enum ComparisonError {
    #[error("the records at offset {offset} cannot be read: {reason}")]
    Unreadable { offset: Offset, reason: String },
    #[error("an open transaction has the key of the record at offset {0}")]
    Pending(Offset),
    #[error("the keys cannot be sorted in a temporary file: {0}")]
    Sort(#[from] io::Error),
}

fn unreadable(offset: Offset, reason: impl std::fmt::Display) -> ComparisonError {
    ComparisonError::Unreadable { offset, reason: reason.to_string() }
}

/// A record of the copy, or a marker.
#[derive(Debug, Clone, Copy)]
struct OwnRecord {
    record: KeyRecord,
    timestamp: TimestampMs,
    is_control: bool,
}

enum Phase {
    /// Both logs are read side by side, as far as the copy has the offsets.
    Read,
    /// The copy has caught up with the read of the other log.
    ReadRest,
    Judge(Box<GroupedKeys>, Box<Differences>),
    Explain(Sorted<Surplus>, Box<Explanation>),
    Remove(Sorted<Surplus>),
}

/// One comparison of a copy with another log.
pub struct KeyComparison {
    reference: Reference,
    missed: MissedOffsets,
    space: SortSpace,
    phase: Phase,
    /// The offsets that the copy is known to have, and when it had caught up with them.
    own: Range<Offset>,
    caught_up_at: TimestampMs,
    /// Where the current phase reads the copy next.
    own_next: Offset,
    other: LogRead,
    other_transactions: Uncommitted,
    /// The keys of the other log's last chunk. Markers and records without a key have none.
    other_chunk: BTreeMap<Offset, Option<KeyHash>>,
    table: KeyTable,
    /// The offset after the last record that was found in both logs.
    shared_end: Offset,
    lost: Option<Offset>,
    pending: Option<Offset>,
    /// What the previous read has found of [`Differences::doubtful`].
    doubtful: i64,
}

impl KeyComparison {
    /// Compares a copy that starts at `own_start` with a log that has the offsets `other`. The
    /// copy has caught up with those.
    #[must_use]
    pub fn new(
        reference: Reference,
        own_start: Offset,
        other: Range<Offset>,
        missed: MissedOffsets,
        space: SortSpace,
    ) -> KeyComparison {
        let start = own_start.max(other.start);
        KeyComparison {
            reference,
            missed,
            table: KeyTable::new(space.clone()),
            space,
            phase: Phase::Read,
            own: own_start..other.end,
            caught_up_at: TimestampMs::default(),
            own_next: own_start,
            other: LogRead { offsets: start..start, highest_end: other.end, gaps: Vec::new() },
            other_transactions: Uncommitted::default(),
            other_chunk: BTreeMap::new(),
            shared_end: own_start,
            lost: None,
            pending: None,
            doubtful: 0,
        }
    }

    /// Goes on until the comparison needs something.
    ///
    /// # Errors
    /// The temporary file has failed, or all that is left depends on an open transaction.
    pub fn next_step(&mut self) -> Result<ComparisonStep, ComparisonError> {
        if let Some(offset) = self.lost.filter(|_| self.reference != Reference::Leader) {
            return Ok(ComparisonStep::Lost(offset));
        }
        let has_unread = !self.own_unread().is_empty();

        match &mut self.phase {
            Phase::Read | Phase::ReadRest | Phase::Explain(..) if has_unread => {
                return Ok(ComparisonStep::ReadOwn(self.own_next));
            }
            Phase::Read if self.other.is_complete() => return Ok(ComparisonStep::CatchUp),
            Phase::Read => return Ok(ComparisonStep::ReadOther(self.other.offsets.end)),
            Phase::ReadRest => {
                let keys = self.table.take_keys(std::mem::take(&mut self.other_transactions))?;
                let differences = Differences::new(self.reference, self.space.divided_by(2));
                self.phase = Phase::Judge(Box::new(keys), Box::new(differences));
            }
            Phase::Judge(..) => self.judge()?,
            Phase::Explain(surplus, explanation) => {
                self.lost = explanation.lost_record(self.other.offsets.end);
                surplus.rewind()?;
                if let Phase::Explain(surplus, _) = std::mem::replace(&mut self.phase, Phase::Read)
                {
                    self.phase = Phase::Remove(surplus);
                }
            }
            Phase::Remove(surplus) => return next_removal(surplus, self.pending),
        }
        Ok(ComparisonStep::Continue)
    }

    /// Answers [`ComparisonStep::ReadOwn`] with committed batches; none if there are no more.
    ///
    /// # Errors
    /// A batch is damaged, or the temporary file has failed.
    pub fn on_own(
        &mut self,
        batches: Bytes,
        outcome_of: impl Fn(&BatchHeader) -> Outcome,
    ) -> Result<(), ComparisonError> {
        let wanted = self.own_unread();
        self.own_next = wanted.end;

        for batch in batch::split(batches) {
            let batch = batch.map_err(|error| unreadable(wanted.start, error))?;
            let header = &batch.header;
            if header.base_offset >= wanted.end {
                self.own_next = wanted.end;
                break;
            }
            for_each_record(&batch, &wanted, outcome_of(header), |record, key| {
                let is_control = header.is_control();
                self.add_own(
                    OwnRecord { record, timestamp: header.max_timestamp, is_control },
                    key,
                )
            })?;
            self.own_next = header.next_offset().min(wanted.end);
        }
        Ok(())
    }

    /// Answers [`ComparisonStep::ReadOther`] with batches of any outcome, and the high watermark
    /// of the same response. The last batch may be incomplete.
    ///
    /// # Errors
    /// A batch is damaged, or there is none. An empty response does not prove a gap.
    pub fn on_other(&mut self, batches: Bytes, end: Offset) -> Result<(), ComparisonError> {
        let wanted = self.other.offsets.end..end;
        self.other.highest_end = self.other.highest_end.max(end);
        self.other_chunk.clear();

        let batches = batch::split(batches).map_while(Result::ok);
        for batch in batches.take_while(|batch| batch.header.base_offset < end) {
            batch.verify_crc().map_err(|error| unreadable(batch.header.base_offset, error))?;
            self.note_transaction_or_gap(&batch);
            for_each_record(&batch, &wanted, Outcome::Committed, |record, key| {
                let key = key.map(|key| self.table.hash(key));
                self.other_chunk.insert(record.offset, key);
                key.map_or(Ok(()), |key| self.table.add(LogSide::Deciding, key, record))
            })?;
            self.other.offsets.end =
                self.other.offsets.end.max(batch.header.next_offset().min(end));
        }

        if self.other.offsets.end == wanted.start {
            return Err(unreadable(wanted.start, "the response had none"));
        }
        Ok(())
    }

    /// Answers [`ComparisonStep::CatchUp`] with the other log's offsets, and the wall time.
    ///
    /// # Errors
    /// The other log has become shorter.
    pub fn on_caught_up(
        &mut self,
        other: Range<Offset>,
        now: TimestampMs,
    ) -> Result<(), ComparisonError> {
        if other.end < self.other.highest_end {
            return Err(unreadable(other.end, "the log no longer has them"));
        }

        self.own.end = other.end;
        self.other.offsets.start = self.other.offsets.start.max(other.start);
        self.caught_up_at = now;
        self.phase = Phase::ReadRest;
        Ok(())
    }

    fn own_unread(&self) -> Range<Offset> {
        self.own_next..self.own.end.min(self.other.offsets.end)
    }

    fn add_own(&mut self, own: OwnRecord, key: Option<&[u8]>) -> io::Result<()> {
        let offset = own.record.offset;
        if let Phase::Explain(surplus, explanation) = &mut self.phase {
            // Compaction may have removed some of these records meanwhile.
            while surplus.next_if(|next| next.offset < offset)?.is_some() {}
            let found = surplus.next_if(|next| next.offset == offset)?;
            explanation.add(own, found.map_or(MissedRecord::Nothing, |found| found.missed));
            return Ok(());
        }

        let key = key.map(|key| self.table.hash(key));
        let theirs = self.other_chunk.get(&offset);
        if theirs == Some(&key) {
            self.shared_end = self.shared_end.max(offset.next());
        }
        let Some(key) = key else { return Ok(()) };
        let is_replaced = theirs.is_some_and(|theirs| *theirs != Some(key));
        if is_replaced && own.record.outcome != Outcome::Aborted {
            self.lost.get_or_insert(offset);
        }
        self.table.add(LogSide::Holding, key, own.record)
    }

    fn note_transaction_or_gap(&mut self, batch: &RecordBatch) {
        let header = &batch.header;
        let Uncommitted { open, aborted } = &mut self.other_transactions;
        if !header.is_control() {
            if header.is_transactional() {
                open.entry(header.producer_id).or_insert(header.base_offset);
            }
            return;
        }

        let control = ControlRecord::of_batch(batch).ok().flatten();
        if let Some(ControlRecord::MirrorGap { from }) = control {
            self.other.gaps.push(from..header.next_offset());
        } else if let Some(ControlRecord::EndTransaction { end, .. }) = control
            && let Some(first) = open.remove(&header.producer_id)
            && end == TransactionEnd::Abort
        {
            aborted.insert((header.producer_id, first), header.base_offset);
        }
    }

    /// Judges some keys, and begins the next phase after the last.
    fn judge(&mut self) -> io::Result<()> {
        let Phase::Judge(keys, differences) = &mut self.phase else { return Ok(()) };
        for _ in 0..KEYS_PER_STEP {
            let Some(theirs) = keys.next_key()? else { return self.end_judging() };
            differences.add_key(&self.other, theirs, keys)?;
        }
        Ok(())
    }

    fn end_judging(&mut self) -> io::Result<()> {
        let Phase::Judge(_, mut found) = std::mem::replace(&mut self.phase, Phase::Read) else {
            return Ok(());
        };
        let previous = std::mem::replace(&mut self.doubtful, found.doubtful);
        if found.doubtful != 0 && found.doubtful != previous {
            // The second read no longer sees the records whose ends the first one has missed.
            let start = self.other.offsets.start;
            self.other =
                LogRead { offsets: start..start, highest_end: self.own.end, gaps: vec![] };
            self.own_next = self.own.start;
            return Ok(());
        }

        self.lost = found.lost;
        self.pending = found.pending;
        let surplus = found.surplus.take_sorted()?;
        let (from, missed) = match (surplus.peek().map(|first| first.offset), self.reference) {
            (Some(first), Reference::Source) => (first, self.missed),
            (Some(first), Reference::DoubtedSource) => {
                (first.max(self.shared_end), MissedOffsets::NONE)
            }
            (None, _) | (_, Reference::Leader) => {
                self.phase = Phase::Remove(surplus);
                return Ok(());
            }
        };
        self.own_next = from;
        self.phase =
            Phase::Explain(surplus, Box::new(Explanation::new(missed, self.caught_up_at)));
        Ok(())
    }
}

fn next_removal(
    surplus: &mut Sorted<Surplus>,
    pending: Option<Offset>,
) -> Result<ComparisonStep, ComparisonError> {
    let mut offsets = Vec::new();
    while let Some(next) = surplus.next_if(|_| offsets.len() < REMOVALS_MAX)? {
        offsets.push(next.offset);
    }

    match pending {
        _ if !offsets.is_empty() => Ok(ComparisonStep::Remove(offsets)),
        Some(offset) => Err(ComparisonError::Pending(offset)),
        None => Ok(ComparisonStep::Done),
    }
}

/// Visits the records of a batch that are among `offsets`, with their keys. Markers have none.
fn for_each_record(
    batch: &RecordBatch,
    offsets: &Range<Offset>,
    outcome: Outcome,
    mut visit: impl FnMut(KeyRecord, Option<&[u8]>) -> io::Result<()>,
) -> Result<(), ComparisonError> {
    let header = &batch.header;
    let producer = header.is_transactional().then_some(header.producer_id);

    for record in batch.records().map_err(|error| unreadable(header.base_offset, error))? {
        let record = record.map_err(|error| unreadable(header.base_offset, error))?;
        if offsets.contains(&record.offset) {
            let is_tombstone = record.value.is_none();
            let found = KeyRecord { offset: record.offset, is_tombstone, producer, outcome };
            visit(found, record.key.as_deref().filter(|_| !header.is_control()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
