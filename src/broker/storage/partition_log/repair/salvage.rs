//! Plans to append again what a log has set aside behind its damage.
//!
//! The recovery that ended the log has also removed what the log knew about the later
//! transactions. So unlike a rewrite, this cannot replace a lost marker, and refuses to give it
//! up.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::batch::{BatchHeader, RecordBatch, TRANSACTIONAL_BIT};
use protocol::ids::{LeaderEpoch, Offset, ProducerId, TimestampMs};

use super::{RepairPlan, Replacement, Work, directory_of, markers};
use crate::damage_scan::{
    Damage, DamageScan, DamagedFile, Expectation, FilePart, countable_offsets,
};
use crate::disk::ReadMode;
use crate::error::Error;
use crate::partition_log::producer_state::replay_batch;
use crate::producers::ProducerStates;
use crate::read_view::ReadView;
use crate::set_aside::{PendingFile, pending_files};

/// Bytes to append at a time, so that other logs do not wait long.
const PIECE_BYTES: u64 = 4 << 20;

/// The policy for damaged batches that cannot be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unrestorable {
    /// They are given up.
    GiveUp,
    /// They are given up, except after the last intact batch, where a mirror resumes copying.
    GiveUpExceptAtEnd,
    /// They return to the log as damage, for a mirror to fetch them again. The plan ends before
    /// damage at the end, and before damage that may have hit a transaction's marker.
    Keep,
}

/// The salvaged data that remains to be appended.
pub(super) struct Salvage {
    pub(super) pieces: VecDeque<Piece>,
    /// Where the log must end before the first piece.
    pub(super) from: Offset,
    /// The first offsets of the batches that return as damage.
    pub(super) kept_damaged: Vec<Offset>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) now: TimestampMs,
}

/// Consecutive batches.
pub(super) enum Piece {
    InFile(PathBuf, Range<u64>),
    InMemory(Bytes),
}

/// See [`RepairPlan::for_loss`].
pub(super) fn plan(
    view: &ReadView,
    copies: &[RecordBatch],
    unrestorable: Unrestorable,
    leader_epoch: LeaderEpoch,
    now: TimestampMs,
) -> Result<RepairPlan, Error> {
    let from = view.log_end();
    let lost_end = view.loss().map_or(from, |loss| loss.log_end);
    let files = files_behind(view)?;
    let mut planner = Planner {
        view,
        copies,
        unrestorable,
        plan: RepairPlan::empty(view),
        salvage: Salvage {
            pieces: VecDeque::new(),
            from,
            kept_damaged: Vec::new(),
            leader_epoch,
            now,
        },
        producers: view.with_producers(ProducerStates::clone),
        transactional_producers: match unrestorable {
            Unrestorable::Keep => transactional_producers(view, &files)?,
            Unrestorable::GiveUp | Unrestorable::GiveUpExceptAtEnd => BTreeSet::new(),
        },
        may_keep_damage: true,
        last_batch: last_batch(view),
        last_timestamp: now,
        damage: None,
        first_kept: None,
    };
    let likely_ends: Vec<Offset> = files.iter().map(|file| file.base).chain([lost_end]).collect();
    for file in &files {
        let continues_log = file.base >= planner.plan.log_end;
        let expectation = Expectation::SetAside {
            likely_ends: likely_ends.clone(),
            epoch_min: if continues_log { planner.plan.last_epoch } else { LeaderEpoch::NONE },
            epoch_max: leader_epoch,
        };
        let content = DamagedFile::open_whole(&view.files().disk, &file.path)?;
        planner.add_file(file, DamageScan::new(content, file.base, expectation))?;
    }
    if unrestorable == Unrestorable::GiveUp {
        planner.give_up_end(lost_end);
    }
    Ok(planner.finish())
}

/// The files that can continue a log, in their order. Of several that begin at the same offset, or
/// within the log, the newest comes first. An older one reaches further if a crash has interrupted
/// an earlier repair.
fn files_behind(view: &ReadView) -> Result<Vec<PendingFile>, Error> {
    let disk = &view.files().disk;
    let mut files = pending_files(disk, directory_of(&view.segments()[0]))?;
    files.sort_by_cached_key(|file| {
        let first_new_offset = file.base.max(view.log_end());
        (first_new_offset, Reverse(disk.modified(&file.path).ok()), Reverse(file.base))
    });
    Ok(files)
}

fn last_batch(view: &ReadView) -> Option<BatchHeader> {
    let last_offset = Offset(view.log_end().0 - 1);
    let read = view.read_batch(last_offset, ReadMode::MayBlock).ok()?;
    BatchHeader::parse(&read.bytes).ok()
}

/// The producers that have an open transaction in the log, or an intact transactional batch in one
/// of the files.
fn transactional_producers(
    view: &ReadView,
    files: &[PendingFile],
) -> Result<BTreeSet<ProducerId>, Error> {
    let open = view.open_transactions();
    let mut producers: BTreeSet<ProducerId> = open.iter().map(|open| open.producer_id).collect();
    for file in files {
        let expectation = Expectation::SetAside {
            likely_ends: Vec::new(),
            epoch_min: LeaderEpoch::NONE,
            epoch_max: LeaderEpoch(i32::MAX),
        };
        let content = DamagedFile::open_whole(&view.files().disk, &file.path)?;
        let mut scan = DamageScan::new(content, file.base, expectation);
        while let Some(part) = scan.next()? {
            if let FilePart::Intact(_, batch) = part
                && batch.header.is_transactional()
            {
                producers.insert(batch.header.producer_id);
            }
        }
    }
    Ok(producers)
}

/// The state of the log after the pieces so far.
struct Planner<'a> {
    view: &'a ReadView,
    copies: &'a [RecordBatch],
    unrestorable: Unrestorable,
    plan: RepairPlan,
    salvage: Salvage,
    producers: ProducerStates,
    /// Known only if damage is kept.
    transactional_producers: BTreeSet<ProducerId>,
    /// False if the log would record the outcomes of transactions without a damaged marker, and if
    /// nothing is left by which to recognise a damaged batch.
    may_keep_damage: bool,
    last_batch: Option<BatchHeader>,
    last_timestamp: TimestampMs,
    /// The damage at the log's end, until the next intact batch shows how far it reaches.
    damage: Option<Damage>,
    /// The number of pieces before the first damage that is kept, and where the log ends there.
    first_kept: Option<(usize, Offset)>,
}

impl Planner<'_> {
    /// Adds the batches of a file that continue the log.
    fn add_file(&mut self, file: &PendingFile, mut scan: DamageScan) -> Result<(), Error> {
        let mut follows_missing_offsets = file.base > self.plan.log_end;
        while let Some(part) = scan.next()? {
            match part {
                FilePart::Damaged(damage) if damage.offsets.end > self.plan.log_end => {
                    self.damage = Some(match self.damage.take() {
                        // It continues the damage that has ended the previous file.
                        Some(earlier) if earlier.offsets.start < damage.offsets.start => {
                            Damage::missing(damage.offsets, damage.leader_epoch)
                        }
                        Some(earlier) if earlier.bytes.len() >= damage.bytes.len() => earlier,
                        Some(_) | None => damage,
                    });
                }
                FilePart::Intact(_, batch) if self.has_other_history(&batch.header) => break,
                FilePart::Intact(position, batch) if self.has_damaged_epoch(&batch.header) => {
                    self.damage = Some(Damage::of_batch(position, batch));
                }
                FilePart::Intact(position, batch) if self.is_continued_by(&batch) => {
                    if self.damage.is_some() || follows_missing_offsets {
                        self.skip_to(batch.header.base_offset, batch.header.leader_epoch);
                    }
                    follows_missing_offsets = false;
                    self.add_stored(&file.path, position, &batch);
                }
                FilePart::Damaged(_) | FilePart::Intact(..) => {}
            }
        }
        Ok(())
    }

    /// The leader epoch that the log had recorded for the batch at `offset`, if that is known.
    fn recorded_epoch(&self, offset: Offset) -> Option<LeaderEpoch> {
        let is_first = offset == self.salvage.from && offset == self.plan.log_end;
        self.view.loss()?.epoch_of_damage.filter(|_| is_first)
    }

    /// No checksum covers a batch's leader epoch, so a batch with a damaged one can seem intact.
    fn has_damaged_epoch(&self, header: &BatchHeader) -> bool {
        let recorded = self.recorded_epoch(header.base_offset);
        header.leader_epoch != LeaderEpoch::NONE
            && recorded.is_some_and(|recorded| recorded != header.leader_epoch)
    }

    /// Chooses the leader epoch of what replaces `damage`. A scan sees only one file, so it cannot
    /// know the `following_epoch` of a batch that begins the next one.
    fn epoch_of(&self, damage: &Damage, following_epoch: LeaderEpoch) -> LeaderEpoch {
        let is_one_batch = countable_offsets(&damage.bytes).is_some();
        let recorded = self.recorded_epoch(damage.offsets.start).filter(|_| is_one_batch);
        let mut epoch = recorded.unwrap_or(damage.leader_epoch);
        if following_epoch != LeaderEpoch::NONE {
            epoch = epoch.min(following_epoch);
        }
        epoch.max(self.plan.last_epoch)
    }

    /// Whether a file's batch differs from the one that ends the log, at the same offsets.
    fn has_other_history(&self, header: &BatchHeader) -> bool {
        self.last_batch.is_some_and(|last| {
            let overlaps =
                (header.base_offset..header.next_offset()).contains(&last.last_offset());
            overlaps && last.record_count > 0 && last.crc != header.crc
        })
    }

    fn is_continued_by(&self, batch: &RecordBatch) -> bool {
        let header = &batch.header;
        let log_end = self.plan.log_end;
        // An empty log may start inside a batch.
        let is_next = header.base_offset >= log_end
            || (log_end == self.view.log_start() && header.next_offset() > log_end);
        let epoch = header.leader_epoch;
        is_next && (epoch >= self.plan.last_epoch || epoch == LeaderEpoch::NONE)
    }

    /// Deals with what follows the last intact batch. The log has reached at least `lost_end`.
    fn give_up_end(&mut self, lost_end: Offset) {
        let damage = self.damage.as_ref();
        let likely_end = damage.map_or(lost_end, |damage| damage.offsets.end);
        let is_counted = damage.is_some_and(|damage| countable_offsets(&damage.bytes).is_some());
        let end = lost_end.max(likely_end);
        self.plan.is_end_estimated = end > self.plan.log_end && !(is_counted && end == likely_end);
        self.skip_to(end, LeaderEpoch::NONE);
    }

    /// Deals with the offsets from the log's end up to `end`, for which no file has an intact
    /// batch. `following_epoch` is that of the intact batch at `end`, if there is one.
    fn skip_to(&mut self, end: Offset, following_epoch: LeaderEpoch) {
        let offsets = self.plan.log_end..end;
        let found = self.damage.take();
        if offsets.is_empty() {
            return;
        }
        let damage = match found {
            Some(found) => {
                let leader_epoch = self.epoch_of(&found, following_epoch);
                Damage { offsets, leader_epoch, ..found }
            }
            None => Damage::missing(offsets, self.plan.last_epoch),
        };
        let mut replacement = self.plan.replace(self.view, damage, self.copies);
        if replacement.is_lost && self.unrestorable == Unrestorable::Keep {
            self.keep_damaged(&mut replacement);
        } else if replacement.is_lost {
            self.refuse_if_marker_is_lost(&replacement.damage);
        }
        for batch in replacement.batches {
            self.note_batch(&batch);
            self.salvage.pieces.push_back(Piece::InMemory(batch.bytes));
        }
        if self.plan.log_end < end
            && let Some(restored) = self.plan.restored.last_mut()
        {
            // The restored batches end earlier, and nothing is left of the offsets behind them.
            restored.end = self.plan.log_end;
            self.skip_to(end, following_epoch);
        }
    }

    /// Puts the damaged bytes back as one batch. Its header is made plausible, so that the log can
    /// hold it, but keeps the checksum, so that no reader gets it.
    fn keep_damaged(&mut self, replacement: &mut Replacement) {
        self.may_keep_damage &= self.transactional_producers.is_empty()
            || !markers::may_have_marker(&replacement.damage);
        let Damage { offsets, leader_epoch, bytes, .. } = &replacement.damage;
        self.first_kept.get_or_insert((self.salvage.pieces.len(), offsets.start));
        let records = i32::try_from(offsets.end.since(offsets.start)).ok();
        let Some((damaged, records)) = RecordBatch::parse_ignoring_prefix(bytes).zip(records)
        else {
            self.may_keep_damage = false;
            return;
        };
        // The batch may begin a transaction. Only intact batches can confirm its producer.
        let is_transactional = damaged.header.is_transactional()
            && self.transactional_producers.contains(&damaged.header.producer_id);
        let producer_id =
            if is_transactional { damaged.header.producer_id } else { ProducerId::NONE };
        let header = BatchHeader {
            base_offset: offsets.start,
            leader_epoch: *leader_epoch,
            attributes: if is_transactional { TRANSACTIONAL_BIT } else { 0 },
            last_offset_delta: records - 1,
            base_timestamp: self.last_timestamp,
            max_timestamp: self.last_timestamp,
            producer_id,
            record_count: records,
            ..damaged.header
        };
        let bytes = [&header.to_bytes(), &damaged.payload()[..]].concat().into();
        replacement.batches = vec![RecordBatch { header, bytes }];
        self.salvage.kept_damaged.push(offsets.start);
    }

    fn finish(mut self) -> RepairPlan {
        if let Some((pieces, log_end)) = self.first_kept {
            self.plan.lost.clear();
            if !self.may_keep_damage {
                self.salvage.pieces.truncate(pieces);
                self.salvage.kept_damaged.clear();
                self.plan.restored.retain(|restored| restored.end <= log_end);
                self.plan.log_end = log_end;
            }
        }
        RepairPlan { work: Work::Salvage(self.salvage), ..self.plan }
    }

    fn refuse_if_marker_is_lost(&mut self, damage: &Damage) {
        if markers::may_have_marker(damage)
            && let Some(open) = self.producers.open_transactions().next()
        {
            let offset = damage.offsets.start;
            let refusal = Error::OutcomeUnknown { offset, producer_id: open.producer_id };
            self.plan.refusal.get_or_insert(refusal);
        }
    }

    fn add_stored(&mut self, path: &Path, position: u64, batch: &RecordBatch) {
        self.note_batch(batch);
        let end = position + batch.bytes.len() as u64;
        match self.salvage.pieces.back_mut() {
            Some(Piece::InFile(last_path, positions))
                if last_path == path
                    && positions.end == position
                    && end - positions.start <= PIECE_BYTES =>
            {
                positions.end = end;
            }
            Some(_) | None => {
                self.salvage.pieces.push_back(Piece::InFile(path.to_owned(), position..end))
            }
        }
    }

    fn note_batch(&mut self, batch: &RecordBatch) {
        replay_batch(&mut self.producers, &batch.header, batch.bytes.clone());
        self.plan.log_end = batch.header.next_offset();
        self.plan.last_epoch = self.plan.last_epoch.max(batch.header.leader_epoch);
        self.last_timestamp = batch.header.max_timestamp;
        self.last_batch = Some(batch.header);
    }
}
