//! Checks the offsets and leader epochs of batches. Damage is an error that names the file;
//! readers never lose records silently.
//!
//! A batch's checksum does not cover its base offset. A damaged one creates a gap or overlaps a
//! neighbour. But gaps can be valid: compaction leaves them, and mirrors and followers copy them.
//! So every read begins at a place whose offset is known, and compares each batch with the one
//! before it. A batch that follows a gap is also compared with the next one.
//!
//! That misses only a batch that has moved within a valid gap. To find those, the first gap that a
//! reader meets in a segment triggers a check of all its gaps against its summary.

use std::ops::Range;
use std::sync::Arc;

use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset};

use super::ReadView;
use crate::disk::ReadMode;
use crate::epochs::LEADER_EPOCH_FILE;
use crate::error::Error;
use crate::scan::{FoundBatch, Scan};
use crate::segment::Segment;
use crate::summary::BatchOrder;

/// A position in a segment, and what is known about its batch without reading it.
#[derive(Clone, Copy)]
pub(super) enum KnownPlace {
    /// The earlier batches end at `offset`.
    After { position: u64, offset: Offset },
    /// The index has the batch's last offset.
    Indexed { position: u64, last_offset: Offset },
}

/// Where the search for an offset in one segment has ended.
pub(crate) struct SearchEnd {
    /// The last batch that ends below the offset.
    pub(crate) before: Option<FoundBatch>,
    /// The first batch that ends at or above the offset, with the bytes from its start on that
    /// were read with its header.
    pub(crate) found: Option<(FoundBatch, Vec<u8>)>,
}

/// A leader epoch that the log's epochs allow for every batch that ends within `offsets`.
pub(super) struct CheckedEpoch {
    epoch: LeaderEpoch,
    offsets: Range<Offset>,
}

impl CheckedEpoch {
    pub(super) fn covers(&self, header: &BatchHeader) -> bool {
        header.leader_epoch == self.epoch && self.offsets.contains(&header.last_offset())
    }
}

impl ReadView {
    /// The last place in `segment` that the index knows for offsets up to `offset`.
    pub(super) fn indexed_place(
        &self,
        segment: &Segment,
        offset: Offset,
        mode: ReadMode,
    ) -> Result<KnownPlace, Error> {
        segment.with_indexes(&self.files, mode, |indexes| match indexes.offsets.lookup(offset) {
            Some(entry) => KnownPlace::Indexed {
                position: entry.position.into(),
                last_offset: Offset(segment.base.0.saturating_add(entry.relative.into())),
            },
            None => KnownPlace::After { position: 0, offset: segment.base },
        })
    }

    /// Searches `segment` for `offset`. Starts early enough to check the preceding batch too.
    pub(crate) fn search(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        offset: Offset,
        mode: ReadMode,
    ) -> Result<SearchEnd, Error> {
        let place = self.indexed_place(segment, Offset(offset.0.saturating_sub(1)), mode)?;
        self.search_from(segments, segment, place, offset, mode)
    }

    /// Searches `segment` for `offset`, and checks the offsets of all batches on the way.
    pub(super) fn search_from(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        mut place: KnownPlace,
        offset: Offset,
        mode: ReadMode,
    ) -> Result<SearchEnd, Error> {
        let (KnownPlace::After { position, .. } | KnownPlace::Indexed { position, .. }) = place;
        let mut scan = Scan::headers(segment, &self.files, position, segment.bytes(), mode);
        let mut before: Option<FoundBatch> = None;
        let found = loop {
            let Some(batch) = scan.next()? else { break None };
            let follows_gap = place.check(segment, &batch.header)?;
            if batch.header.last_offset() >= offset {
                if follows_gap {
                    self.check_end(segments, segment, &batch, mode)?;
                }
                break Some((batch.clone(), scan.into_read_ahead(&batch)));
            }
            place =
                KnownPlace::After { position: batch.end(), offset: batch.header.next_offset() };
            before = Some(batch);
        };
        let is_in_gap = found.as_ref().is_none_or(|(batch, _)| batch.header.base_offset > offset);
        if let Some(before) = before.as_ref().filter(|_| is_in_gap) {
            // A damaged length can skip whole batches, and fails only the checksum.
            Scan::headers(segment, &self.files, before.position, before.end(), mode)
                .checked(before)?;
        }
        Ok(SearchEnd { before, found })
    }

    /// Checks that a batch ends before the next one begins, or within the log if it is the last.
    pub(super) fn check_end(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        batch: &FoundBatch,
        mode: ReadMode,
    ) -> Result<(), Error> {
        let next = self.next_base(segments, segment, batch.end(), mode)?;
        let end = batch.header.next_offset();
        let limit = next.unwrap_or_else(|| self.written_end());
        if end > limit {
            let position = batch.position;
            return Err(segment.damaged(format!(
                "the batch at position {position} ends at offset {end}, but must end by {limit}"
            )));
        }
        Ok(())
    }

    /// Checks the offsets of a batch that was not found by its offset.
    pub(super) fn check_place(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        batch: &FoundBatch,
        mode: ReadMode,
    ) -> Result<(), Error> {
        let position = batch.position;
        let offset = batch.header.base_offset;
        match self.search(segments, segment, offset, mode)?.found {
            Some((found, _)) if found.position == position => Ok(()),
            // A truncation has removed the batch, but has not raised the counter yet.
            None if segment.bytes() <= position => Ok(()),
            Some(_) | None => Err(segment.damaged(format!(
                "the batch at position {position} has the offset {offset}, which belongs elsewhere"
            ))),
        }
    }

    /// Checks a batch's leader epoch against the log's epochs. A follower that copied a damaged
    /// one would refuse the batches after it.
    pub(super) fn check_epoch(
        &self,
        segment: &Segment,
        header: &BatchHeader,
    ) -> Result<CheckedEpoch, Error> {
        let epoch = header.leader_epoch;
        let last = header.last_offset();
        let (contradicts, next_start) =
            self.with_epochs(|epochs| (epochs.contradicts(header), epochs.next_start(last)));
        if contradicts {
            let offset = header.base_offset;
            return Err(segment.damaged(format!(
                "leader epoch {epoch} at offset {offset} contradicts {LEADER_EPOCH_FILE}"
            )));
        }

        Ok(CheckedEpoch { epoch, offsets: last..next_start.unwrap_or(Offset(i64::MAX)) })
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
        let between = segments[first..].iter().take_while(|segment| segment.base <= found_in.base);
        for segment in between {
            self.check_order(segments, segment, mode)?;
        }
        Ok(())
    }

    /// The end offset of the batches that readers can already find. It can briefly be ahead of the
    /// log's end.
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
        // Read the size first, so that an append cannot put a scanned batch beyond the end offset.
        let bytes = segment.bytes();
        let end = next.map_or_else(|| self.written_end(), |next| next.base);
        let mut scan = Scan::headers(segment, &self.files, 0, bytes, ReadMode::MayBlock);
        let mut order = BatchOrder::new(segment, end);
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

impl KnownPlace {
    /// Checks the batch at this place. Returns whether it follows a gap.
    fn check(self, segment: &Segment, header: &BatchHeader) -> Result<bool, Error> {
        let base = header.base_offset;
        match self {
            KnownPlace::After { offset, .. } if base >= offset => Ok(base > offset),
            KnownPlace::After { position, offset } => Err(segment.damaged(format!(
                "the batch at position {position} begins at offset {base}, below the expected \
                 {offset}"
            ))),
            KnownPlace::Indexed { last_offset, .. } if header.last_offset() == last_offset => {
                Ok(false)
            }
            KnownPlace::Indexed { position, .. } => {
                Err(segment.damaged(format!("the batch at position {position} is not as indexed")))
            }
        }
    }
}
