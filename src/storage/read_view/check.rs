//! Checks the offsets and leader epochs of batches. Damage is an error that names the file;
//! readers never lose records silently.
//!
//! A batch's checksum does not cover its base offset. A damaged one creates a gap or overlaps a
//! neighbour. But gaps can be valid: compaction leaves them, and mirrors and followers copy them.
//! So the first gap that a reader finds in a segment triggers a check of all its offsets, and of
//! its gaps against its summary.

use std::ops::Range;
use std::sync::Arc;

use protocol::batch::BatchHeader;
use protocol::ids::Offset;

use super::ReadView;
use crate::disk::ReadMode;
use crate::epochs::LEADER_EPOCH_FILE;
use crate::error::Error;
use crate::scan::Scan;
use crate::segment::Segment;
use crate::summary::Order;

impl ReadView {
    /// Checks a batch's leader epoch against the log's epochs. A follower that copied a damaged
    /// one would refuse the batches after it.
    pub(super) fn check_epoch(
        &self,
        segment: &Segment,
        header: &BatchHeader,
    ) -> Result<(), Error> {
        if self.with_epochs(|epochs| epochs.contradicts(header)) {
            let (offset, epoch) = (header.base_offset, header.leader_epoch);
            return Err(segment.damaged(format!(
                "leader epoch {epoch} at offset {offset} contradicts {LEADER_EPOCH_FILE}"
            )));
        }
        Ok(())
    }

    /// Checks the segments between `offset` and the batch found for it after a gap.
    pub(super) fn check_gap(
        &self,
        segments: &[Arc<Segment>],
        offset: Offset,
        found_in: &Segment,
        mode: ReadMode,
    ) -> Result<(), Error> {
        let first = segments.partition_point(|segment| segment.base <= offset).saturating_sub(1);
        let mut between = segments[first..].iter().take_while(|one| one.base <= found_in.base);
        between.try_for_each(|segment| self.check_order(segments, segment, mode))
    }

    /// Where the batches end that readers can find. The log's end follows a moment later.
    #[must_use]
    pub fn written_end(&self) -> Offset {
        self.producers.lock().end().max(self.log_end())
    }

    /// Checks once that the offsets of a segment's batches are in order and end before the next
    /// segment.
    pub(super) fn check_order(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        mode: ReadMode,
    ) -> Result<(), Error> {
        let old = &segment.old;
        if old.is_in_order() {
            return Ok(());
        }
        if mode == ReadMode::CachedOnly && self.files.disk.may_block() {
            // Too much work for a thread that must not block.
            return Err(Error::WouldBlock);
        }
        let next = segments.iter().find(|other| other.base > segment.base);
        // In this order: the log may grow.
        let bytes = segment.bytes();
        let end = next.map_or_else(|| self.written_end(), |next| next.base);
        let mut scan = Scan::headers(segment, &self.files, 0, bytes, ReadMode::MayBlock);
        let mut order = Order::new(segment, end);
        while let Some(found) = scan.next_whole()? {
            order.check(&found.header, segment)?;
        }
        old.note_in_order();
        Ok(())
    }

    /// Checks batches from before the log was opened, when a reader first gets them. They are at
    /// `positions` and end before `next_offset`, where the next batch should begin.
    pub(super) fn check_old(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        positions: Range<u64>,
        next_offset: Offset,
        mode: ReadMode,
    ) -> Result<(), Error> {
        if !segment.old.contains(positions.start) {
            return Ok(());
        }
        let checked = segment.old.checked();
        if checked.start <= positions.start && positions.end <= checked.end {
            return Ok(());
        }
        // A batch that has moved within a real gap may meet the next one.
        let has_gaps = segment.summary().is_some_and(|summary| summary.extent.may_have_gaps());
        let next = self.next_base(segments, segment, positions.end, mode)?;
        if has_gaps || next.is_some_and(|next| next != next_offset) {
            self.check_order(segments, segment, mode)?;
        }
        segment.old.note_checked(positions);
        Ok(())
    }

    /// The base offset of the batch at `position`, or of the next segment if this one ends there;
    /// `None` if there is neither.
    fn next_base(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        position: u64,
        mode: ReadMode,
    ) -> Result<Option<Offset>, Error> {
        let end = segment.bytes();
        if position < end {
            let next = Scan::headers(segment, &self.files, position, end, mode).peek()?;
            return Ok(next.map(|found| found.header.base_offset));
        }
        Ok(segments.iter().map(|other| other.base).find(|base| *base > segment.base))
    }
}
