//! Finds the records of a compacted copy whose keys another log has deleted, although their
//! tombstones never arrived. It says what to read and what to remove, and does neither.
//!
//! A record that the other log lacks is usually just superseded. It is a real difference only if
//! it is the newest committed record of its key here, even after the copy has caught up. The
//! comparison has three phases, which repeat for as many keys at a time as the memory allows:
//!
//! 1. **Search** both logs for keys whose newest record so far is missing from the other log.
//! 2. **Explain** them with the later records here. The keys that remain were deleted.
//! 3. **Select** those keys' records that the other log lacks, oldest first. So a removal that is
//!    interrupted never uncovers an older value.
//!
//! While the copy catches up, the other log may compact a record in favour of one beyond the end
//! that the copy is waiting for. So the second phase goes on until the copy has reached an end
//! without a hole since it was asked for. It then has the newest record of every key that was
//! live at that moment, however much has been written since.
//!
//! The marker of a transaction expires like a tombstone. If an abort was missed, the producer's
//! next commit has made the aborted records visible here. They are found in the same way.
//!
//! A source that has lost a record lacks it too. So a key counts as deleted only if its tombstone,
//! or the marker of its transaction, fits into a hole among the [`MissedOffsets`].

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use bytes::Bytes;
use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::control::ControlRecord;
use protocol::ids::{Offset, ProducerId, TimestampMs};

/// The log that a copy is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reference {
    /// The mirror's source, which may have lost records.
    Source,
    /// The partition's leader, which has been repaired.
    Leader,
}

/// How a batch's transaction has ended in the copy. A batch without one counts as committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Open,
    /// It is open here, but has ended in the other log, which no longer has its marker.
    Unmarked,
    Aborted,
}

/// Where the copy may have missed a tombstone or a marker. By default, that is in any hole.
#[derive(Debug, Clone, Copy, Default)]
pub struct MissedOffsets {
    /// The holes below this offset are known to hide no deletion.
    pub from: Offset,
    /// The source's `delete.retention.ms`. Nothing has expired in a hole that is younger. If it
    /// is negative, as Redpanda allows, nothing ever expires.
    pub retention_ms: i64,
    /// An end of the source's log, and a wall time at which it had nothing beyond that.
    pub seen_end: Option<(Offset, TimestampMs)>,
}

impl MissedOffsets {
    /// How many of them lie between a record and `end`, where the copy has nothing. A hole is no
    /// older than the record before it. A tenth of the time is left for clocks that differ.
    fn count(self, previous: OwnRecord, end: Offset, now: TimestampMs) -> i64 {
        let is_recent = |time: TimestampMs| {
            let age_ms = now.0.saturating_sub(time.0).saturating_abs();
            age_ms < self.retention_ms - self.retention_ms / 10
        };
        if self.retention_ms < 0 || is_recent(previous.timestamp) {
            return 0;
        }

        let seen = self.seen_end.filter(|(_, time)| is_recent(*time));
        let end = seen.map_or(end, |(seen_end, _)| end.min(seen_end));
        end.since(previous.offset.next().max(self.from)).max(0)
    }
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
    /// Catch up in the same way, and then remove the records at these ascending offsets.
    Remove(Vec<Offset>),
    /// Neither compaction nor a deletion explains what the source has at this offset.
    Lost(Offset),
    /// Nothing more differs.
    Done,
}

/// Why batches could not be compared.
#[derive(Debug, thiserror::Error)]
#[error("the records at offset {offset} cannot be read: {reason}")]
pub struct Unreadable {
    offset: Offset,
    reason: String,
}

impl Unreadable {
    fn at(offset: Offset, reason: impl std::fmt::Display) -> Unreadable {
        Unreadable { offset, reason: reason.to_string() }
    }
}

/// 128 bits with a random seed, so that nobody can choose keys that collide.
type KeyHash = [u64; 2];

/// A record of the copy. Markers and records without a key have no hash.
#[derive(Debug, Clone, Copy)]
struct OwnRecord {
    offset: Offset,
    key: Option<KeyHash>,
    timestamp: TimestampMs,
    is_tombstone: bool,
    is_control: bool,
    /// The producer, if the record is transactional.
    producer: Option<ProducerId>,
    outcome: Outcome,
}

/// The last chunk that was read from the other log.
#[derive(Debug, Default)]
struct OtherChunk {
    offsets: Range<Offset>,
    keys: BTreeMap<Offset, Option<KeyHash>>,
    /// The offsets that the other log never had, because it is a copy with a gap.
    gaps: Vec<Range<Offset>>,
}

/// The newest record of a key, which the other log lacks.
#[derive(Debug, Clone, Copy)]
struct Suspect {
    offset: Offset,
    /// Whether only a tombstone of its own explains it. One marker ends many records.
    needs_tombstone: bool,
    /// Whether the key's missing records are removed. A committed tombstone differs only if the
    /// other log still has an older record, which shows that its transaction was aborted there.
    differs: bool,
    /// How many missed offsets the second phase has counted up to this record.
    missed_before: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Search,
    CatchUp,
    Explain,
    Select,
    Done,
}

/// One comparison of a copy with another log.
#[derive(Debug)]
pub struct KeyComparison {
    reference: Reference,
    own_start: Offset,
    other_start: Offset,
    /// The offsets that the first phase has yet to read.
    unsearched: Range<Offset>,
    /// The last end of the other log that the copy has reached.
    copied_end: Offset,
    keys_max: usize,
    seeds: [RandomState; 2],
    phase: Phase,
    /// The offsets of the copy that the current phase has yet to read.
    unread: Range<Offset>,
    own: VecDeque<OwnRecord>,
    other: OtherChunk,
    suspects: BTreeMap<KeyHash, Suspect>,
    missed: MissedOffsets,
    explanation: Explanation,
    removals: Vec<Offset>,
}

/// What the second phase has read so far.
#[derive(Debug, Default)]
struct Explanation {
    /// When the copy had caught up.
    now: TimestampMs,
    /// The first offset without a record, among those that the last catch-up may have copied.
    first_hole: Offset,
    last: Option<OwnRecord>,
    /// The number of missed offsets up to that record.
    missed: i64,
    /// The suspects whose producer has had no marker since.
    unmarked: BTreeMap<ProducerId, Vec<KeyHash>>,
}

impl KeyComparison {
    /// Compares the offsets `own` of a copy with a log that starts at `other_start`. Beyond one
    /// chunk of each log, it holds about `keys_max` keys, and as many offsets.
    #[must_use]
    pub fn new(
        reference: Reference,
        own: Range<Offset>,
        other_start: Offset,
        missed: MissedOffsets,
        keys_max: usize,
    ) -> KeyComparison {
        let unsearched = own.start.max(other_start)..own.end;
        KeyComparison {
            reference,
            own_start: own.start,
            other_start,
            unread: unsearched.clone(),
            unsearched,
            copied_end: own.end,
            keys_max,
            seeds: [RandomState::new(), RandomState::new()],
            phase: Phase::Search,
            own: VecDeque::new(),
            other: OtherChunk::default(),
            suspects: BTreeMap::new(),
            missed,
            explanation: Explanation::default(),
            removals: Vec::new(),
        }
    }

    /// Goes on until the comparison needs something.
    pub fn next_step(&mut self) -> ComparisonStep {
        loop {
            while let Some(record) = self.own.front().copied() {
                if let Some(step) = self.compare(record) {
                    return step;
                }
                self.own.pop_front();
            }

            let is_full = self.suspects.len() >= self.keys_max;
            let has_more = !self.unread.is_empty();
            match self.phase {
                Phase::Search if has_more && !is_full => {
                    return ComparisonStep::ReadOwn(self.unread.start);
                }
                Phase::Search => self.end_search(),
                Phase::CatchUp => return ComparisonStep::CatchUp,
                Phase::Explain if has_more && !self.suspects.is_empty() => {
                    return ComparisonStep::ReadOwn(self.unread.start);
                }
                Phase::Explain if self.may_lack_newer_records() => self.phase = Phase::CatchUp,
                Phase::Explain => {
                    if let Some(offset) = self.end_explanation() {
                        return ComparisonStep::Lost(offset);
                    }
                }
                Phase::Select if has_more && self.removals.len() < self.keys_max => {
                    return ComparisonStep::ReadOwn(self.unread.start);
                }
                Phase::Select if !self.removals.is_empty() => {
                    return ComparisonStep::Remove(std::mem::take(&mut self.removals));
                }
                Phase::Select => self.resume_search(),
                Phase::Done => return ComparisonStep::Done,
            }
        }
    }

    /// Answers [`ComparisonStep::ReadOwn`] with committed batches; none if there are no more.
    ///
    /// # Errors
    /// A batch is damaged.
    pub fn on_own(
        &mut self,
        batches: Bytes,
        outcome_of: impl Fn(&BatchHeader) -> Outcome,
    ) -> Result<(), Unreadable> {
        let wanted = self.unread.clone();
        self.unread.start = wanted.end;

        for batch in batch::split(batches) {
            let batch = batch.map_err(|error| Unreadable::at(wanted.start, error))?;
            let outcome = outcome_of(&batch.header);
            let header = &batch.header;
            for_each_record(&self.seeds, &batch, |offset, key, is_tombstone| {
                if wanted.contains(&offset) {
                    self.own.push_back(OwnRecord {
                        offset,
                        key,
                        timestamp: header.max_timestamp,
                        is_tombstone,
                        is_control: header.is_control(),
                        producer: header.is_transactional().then_some(header.producer_id),
                        outcome,
                    });
                }
            })?;
            self.unread.start = batch.header.next_offset().min(wanted.end);
        }
        Ok(())
    }

    /// Answers [`ComparisonStep::ReadOther`] at `from`. The last batch may be incomplete.
    ///
    /// # Errors
    /// A batch is damaged, or there is none. An empty response does not prove a gap.
    pub fn on_other(&mut self, from: Offset, batches: Bytes) -> Result<(), Unreadable> {
        let mut chunk = OtherChunk { offsets: from..from, ..OtherChunk::default() };

        for batch in batch::split(batches).map_while(Result::ok) {
            let base = batch.header.base_offset;
            let next = batch.header.next_offset();
            batch.verify_crc().map_err(|error| Unreadable::at(base, error))?;
            if batch.header.is_control()
                && let Ok(Some(ControlRecord::MirrorGap { from })) =
                    ControlRecord::of_batch(&batch)
            {
                chunk.gaps.push(from..next);
            }
            for_each_record(&self.seeds, &batch, |offset, key, _| {
                chunk.keys.insert(offset, key);
            })?;
            chunk.offsets.end = chunk.offsets.end.max(next);
        }

        if chunk.offsets.is_empty() {
            return Err(Unreadable::at(from, "the response had none"));
        }
        self.other = chunk;
        Ok(())
    }

    /// Answers [`ComparisonStep::CatchUp`] with the copy's committed end, and the wall time.
    pub fn on_caught_up(&mut self, end: Offset, now: TimestampMs) {
        self.unread.end = end;
        self.explanation.now = now;
        self.explanation.first_hole = std::mem::replace(&mut self.copied_end, end);
        self.phase = Phase::Explain;
    }

    /// Passes a record to the current phase, unless the result is a step.
    fn compare(&mut self, record: OwnRecord) -> Option<ComparisonStep> {
        if self.phase == Phase::Explain {
            self.explain(record);
            return None;
        }

        let offset = record.offset;
        let key = record.key.filter(|_| record.outcome != Outcome::Aborted)?;
        if self.phase == Phase::Select && self.suspects.get(&key)?.offset < offset {
            return None;
        }
        if offset >= self.other_start && !self.other.offsets.contains(&offset) {
            return Some(ComparisonStep::ReadOther(offset));
        }

        let theirs = self.other.keys.get(&offset).copied();
        // A marker expires only after all records of its transaction are gone.
        let is_impossible =
            |hash: Option<KeyHash>| hash != Some(key) || record.outcome == Outcome::Unmarked;
        if self.reference == Reference::Source && theirs.is_some_and(is_impossible) {
            return Some(ComparisonStep::Lost(offset));
        }
        let is_missing =
            theirs.is_none() && !self.other.gaps.iter().any(|gap| gap.contains(&offset));
        if self.phase == Phase::Search {
            self.search(key, record, is_missing);
        } else {
            self.select(key, record, is_missing);
        }
        None
    }

    fn search(&mut self, key: KeyHash, record: OwnRecord, is_missing: bool) {
        let OwnRecord { offset, is_tombstone, producer, outcome, .. } = record;
        let is_committed = outcome == Outcome::Committed;

        if is_missing && (producer.is_some() || !is_tombstone) {
            let differs = !(is_tombstone && is_committed);
            let needs_tombstone = producer.is_none();
            let suspect = Suspect { offset, needs_tombstone, differs, missed_before: None };
            self.suspects.insert(key, suspect);
        } else if is_committed {
            self.suspects.remove(&key);
        }
    }

    fn end_search(&mut self) {
        self.unsearched.start = self.unread.start;
        self.explanation = Explanation::default();

        if let Some(first) = self.suspects.values().map(|suspect| suspect.offset).min() {
            self.unread.start = first;
            self.phase = Phase::CatchUp;
        } else {
            self.phase = Phase::Done;
        }
    }

    /// Whether a suspect's key may have been in a hole of the last catch-up, and again beyond it.
    fn may_lack_newer_records(&self) -> bool {
        !self.suspects.is_empty() && self.explanation.first_hole < self.copied_end
    }

    fn explain(&mut self, record: OwnRecord) {
        if record.offset == self.explanation.first_hole {
            self.explanation.first_hole = record.offset.next();
        }
        if let Some(previous) = self.explanation.last.replace(record) {
            self.explanation.missed +=
                self.missed.count(previous, record.offset, self.explanation.now);
        }
        if let Some(producer) = record.producer.filter(|_| record.is_control) {
            self.explain_marker(producer);
        }

        let Some(key) = record.key else { return };
        let Some(suspect) = self.suspects.get_mut(&key) else { return };
        if suspect.offset == record.offset && record.outcome != Outcome::Aborted {
            suspect.missed_before = Some(self.explanation.missed);
            if let Some(producer) = record.producer {
                self.explanation.unmarked.entry(producer).or_default().push(key);
            }
        } else if suspect.offset < record.offset && record.outcome == Outcome::Committed {
            self.suspects.remove(&key);
        } else if suspect.offset < record.offset && record.is_tombstone {
            // The commit of this tombstone may have been missed.
            suspect.needs_tombstone = false;
        }
    }

    /// If nothing was missed between a record and its producer's marker, that marker is its own.
    fn explain_marker(&mut self, producer: ProducerId) {
        for key in self.explanation.unmarked.remove(&producer).unwrap_or_default() {
            if let Some(suspect) = self.suspects.get_mut(&key)
                && suspect.missed_before == Some(self.explanation.missed)
            {
                suspect.needs_tombstone = true;
            }
        }
    }

    /// Returns the offset of a record that the source seems to have lost.
    fn end_explanation(&mut self) -> Option<Offset> {
        // The others were compacted or aborted meanwhile, or are tombstones that have expired.
        self.suspects.retain(|_, suspect| {
            suspect.missed_before.is_some() && (suspect.differs || !suspect.needs_tombstone)
        });

        let lost = self.lost_record().filter(|_| self.reference == Reference::Source);
        if lost.is_none() {
            let last = self.suspects.values().map(|suspect| suspect.offset).max();
            self.unread = self.own_start..last.map_or(self.own_start, Offset::next);
            self.phase = Phase::Select;
        }
        lost
    }

    /// Each deleted key had a tombstone, at a later missed offset of its own. Returns a record for
    /// which no such offset is left. The records of a transaction can share one for their marker.
    fn lost_record(&self) -> Option<Offset> {
        let at_end =
            self.missed.count(self.explanation.last?, self.unread.end, self.explanation.now);
        let missed = self.explanation.missed + at_end;
        let mut deleted: Vec<&Suspect> =
            self.suspects.values().filter(|suspect| suspect.differs).collect();
        deleted.sort_unstable_by_key(|suspect| std::cmp::Reverse(suspect.offset));

        let mut tombstones = 0_i64;
        for suspect in deleted {
            tombstones += i64::from(suspect.needs_tombstone);
            if missed - suspect.missed_before.unwrap_or(0) < tombstones.max(1) {
                return Some(suspect.offset);
            }
        }
        None
    }

    fn select(&mut self, key: KeyHash, record: OwnRecord, is_missing: bool) {
        let Some(suspect) = self.suspects.get_mut(&key) else { return };

        if !is_missing {
            suspect.differs |= record.outcome == Outcome::Committed;
        } else if suspect.differs {
            self.removals.push(record.offset);
        }
    }

    fn resume_search(&mut self) {
        self.suspects.clear();
        self.unread = self.unsearched.clone();
        self.phase = Phase::Search;
    }
}

/// Visits the offset and the key of each record, and says whether it is a tombstone.
fn for_each_record(
    seeds: &[RandomState; 2],
    batch: &RecordBatch,
    mut visit: impl FnMut(Offset, Option<KeyHash>, bool),
) -> Result<(), Unreadable> {
    let base = batch.header.base_offset;

    for record in batch.records().map_err(|error| Unreadable::at(base, error))? {
        let record = record.map_err(|error| Unreadable::at(base, error))?;
        let key = record.key.as_deref().filter(|_| !batch.header.is_control());
        let hash = key.map(|key| seeds.each_ref().map(|seed| seed.hash_one(key)));
        visit(record.offset, hash, record.value.is_none());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
