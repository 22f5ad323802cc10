//! Checks the offsets of batches from before the log was opened when readers first reach them.
//! Damage is an error that names the file; readers never lose records silently.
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

    /// Checks once that the offsets of a segment's old batches are in order and end before the
    /// next segment.
    fn check_order(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        mode: ReadMode,
    ) -> Result<(), Error> {
        let old = &segment.old;
        if old.end() == 0 || old.is_in_order() {
            return Ok(());
        }
        if mode == ReadMode::CachedOnly && self.files.disk.may_block() {
            // Too much work for a thread that must not block.
            return Err(Error::WouldBlock);
        }
        let next = segments.iter().find(|other| other.base > segment.base);
        let end = next.map_or_else(|| self.log_end(), |next| next.base);
        let bytes = old.end().min(segment.bytes());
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

    /// Checks the offsets of old batches, which begin at `position`, before a reader gets them.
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
        let mut expected = None;
        for batch in protocol::batch::split(batches.clone()) {
            let batch = batch.map_err(|error| segment.damaged(error))?;
            if expected.is_some_and(|expected| expected != batch.header.base_offset) {
                self.check_order(segments, segment, mode)?;
            }
            expected = Some(batch.header.next_offset());
        }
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
