//! Checks the offsets of batches. Damage is an error that names the file; readers never lose
//! records silently.
//!
//! A batch's checksum does not cover its base offset. A damaged one creates a gap or overlaps a
//! neighbour. But gaps can be valid: compaction leaves them, and mirrors and followers copy them.
//! So the first gap that a reader finds in a segment triggers a check of all its offsets.

use std::sync::Arc;

use bytes::Bytes;
use protocol::ids::Offset;

use super::ReadView;
use crate::disk::ReadMode;
use crate::error::Error;
use crate::scan::Scan;
use crate::segment::Segment;

impl ReadView {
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
    pub(super) fn written_end(&self) -> Offset {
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
        let mut expected = segment.base;
        while let Some(found) = scan.next_whole()? {
            let (from, to) = (found.header.base_offset, found.header.next_offset());
            if from < expected || to > end {
                let position = found.position;
                return Err(segment.damaged(format!(
                    "the batch at position {position} has the offsets {from} to {to}, outside the \
                     expected {expected} to {end}"
                )));
            }
            expected = to;
        }
        old.note_in_order();
        Ok(())
    }

    /// Checks that no gap follows batches from before the log was opened, which begin at
    /// `position`, before a reader first gets them.
    pub(super) fn check_old(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        position: u64,
        batches: &Bytes,
        mode: ReadMode,
    ) -> Result<(), Error> {
        let checked = segment.old.checked();
        let end = position + length(batches);
        if checked.start <= position && end <= checked.end {
            return Ok(());
        }
        let last = protocol::batch::split(batches.clone()).flatten().last();
        let expected = last.map(|batch| batch.header.next_offset());
        let next = self.next_base(segments, segment, end, mode)?;
        if next.is_some_and(|next| Some(next) != expected) {
            self.check_order(segments, segment, mode)?;
        }
        segment.old.note_checked(position..end);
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

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).expect("a length fits")
}
