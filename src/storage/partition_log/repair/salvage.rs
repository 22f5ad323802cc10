//! Plans to append again what a log has set aside behind its damage.
//!
//! The recovery that ended the log has also removed what the log knew about the later transactions.
//! So unlike a rewrite, this cannot replace a lost marker, and refuses to give it up.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::batch::RecordBatch;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::{RepairPlan, Work, directory_of, markers};
use crate::error::Error;
use crate::partition_log::producer_state::replay_batch;
use crate::producers::ProducerStates;
use crate::read_view::ReadView;
use crate::set_aside::pending_files;
use crate::survey::{Damage, DamagedFile, Expectation, Part, Survey};

/// Bytes to append at a time, so that other logs do not wait long.
const PIECE_BYTES: u64 = 4 << 20;

/// What remains to be appended.
pub(super) struct Salvage {
    pub(super) pieces: VecDeque<Piece>,
    /// Where the log must end before the first piece.
    pub(super) from: Offset,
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
    leader_epoch: LeaderEpoch,
    now: TimestampMs,
) -> Result<RepairPlan, Error> {
    let disk = &view.files().disk;
    let mut planner = Planner {
        view,
        copies,
        plan: RepairPlan::empty(view),
        pieces: VecDeque::new(),
        producers: view.with_producers(Clone::clone),
        last_epoch: view.last_epoch(),
        damage: None,
    };
    let from = planner.plan.log_end;
    let lost_end = view.loss().map_or(from, |loss| loss.log_end);
    let mut files = pending_files(disk, directory_of(&view.segments()[0]))?;
    // Of two files with the same offsets, the older one is left from an earlier repair.
    files.sort_by_cached_key(|file| (file.base, Reverse(disk.modified(&file.path).ok())));
    let likely_ends: Vec<Offset> = files.iter().map(|file| file.base).chain([lost_end]).collect();
    for file in &files {
        let continues_log = file.base >= planner.plan.log_end;
        let expectation = Expectation::SetAside {
            likely_ends: likely_ends.clone(),
            epoch_min: if continues_log { planner.last_epoch } else { LeaderEpoch::NONE },
            epoch_max: leader_epoch,
        };
        let content = DamagedFile::open_whole(disk, &file.path)?;
        planner.add_file(&file.path, file.base, Survey::new(content, file.base, expectation))?;
    }
    // The log knows only a lower bound of where it ended.
    let likely_end = planner.damage.as_ref().map_or(lost_end, |damage| damage.offsets.end);
    planner.skip_to(lost_end.max(likely_end));
    let salvage = Salvage { pieces: planner.pieces, from, leader_epoch, now };
    Ok(RepairPlan { work: Work::Salvage(salvage), ..planner.plan })
}

/// The state of the log after the pieces so far.
struct Planner<'a> {
    view: &'a ReadView,
    copies: &'a [RecordBatch],
    plan: RepairPlan,
    pieces: VecDeque<Piece>,
    producers: ProducerStates,
    last_epoch: LeaderEpoch,
    /// The damage at the log's end, until the next intact batch shows how far it reaches.
    damage: Option<Damage>,
}

impl Planner<'_> {
    /// Adds the batches of a file that continue the log.
    fn add_file(&mut self, path: &Path, base: Offset, mut survey: Survey) -> Result<(), Error> {
        if base > self.plan.log_end {
            self.skip_to(base);
        }
        while let Some(part) = survey.next()? {
            match part {
                Part::Damaged(damage) if damage.offsets.start == self.plan.log_end => {
                    self.damage.get_or_insert(damage);
                }
                Part::Intact(position, batch) if self.is_continued_by(&batch) => {
                    if self.damage.is_some() {
                        self.skip_to(batch.header.base_offset);
                    }
                    self.add_stored(path, position, &batch);
                }
                Part::Damaged(_) | Part::Intact(..) => {}
            }
        }
        Ok(())
    }

    fn is_continued_by(&self, batch: &RecordBatch) -> bool {
        let epoch = batch.header.leader_epoch;
        batch.header.base_offset >= self.plan.log_end
            && (epoch >= self.last_epoch || epoch == LeaderEpoch::NONE)
    }

    /// Restores or gives up the offsets from the log's end up to `end`, for which no file has an
    /// intact batch.
    fn skip_to(&mut self, end: Offset) {
        let offsets = self.plan.log_end..end;
        let found = self.damage.take();
        if offsets.is_empty() {
            return;
        }
        let damage = match found {
            Some(found) => {
                let leader_epoch = found.leader_epoch.max(self.last_epoch);
                Damage { offsets, leader_epoch, ..found }
            }
            None => Damage::missing(offsets, self.last_epoch),
        };
        let replacement = self.plan.replace(self.view, damage, self.copies);
        if replacement.is_lost {
            self.refuse_if_marker_is_lost(&replacement.damage);
        }
        for batch in replacement.batches {
            self.note(&batch);
            self.pieces.push_back(Piece::InMemory(batch.bytes));
        }
        if self.plan.log_end < end
            && let Some(restored) = self.plan.restored.last_mut()
        {
            // The restored batches end earlier, and nothing is left of the offsets behind them.
            restored.end = self.plan.log_end;
            self.skip_to(end);
        }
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
        self.note(batch);
        let end = position + batch.bytes.len() as u64;
        match self.pieces.back_mut() {
            Some(Piece::InFile(last_path, positions))
                if last_path == path
                    && positions.end == position
                    && end - positions.start <= PIECE_BYTES =>
            {
                positions.end = end;
            }
            Some(_) | None => self.pieces.push_back(Piece::InFile(path.to_owned(), position..end)),
        }
    }

    fn note(&mut self, batch: &RecordBatch) {
        replay_batch(&mut self.producers, &batch.header, batch.bytes.clone());
        self.plan.log_end = batch.header.next_offset();
        self.last_epoch = self.last_epoch.max(batch.header.leader_epoch);
    }
}
