//! Decides during a recovery whether a log's files agree with each other. Never changes a file.
//!
//! A batch's checksum covers neither its base offset, its length nor its leader epoch, so other
//! files have to confirm the offset and the epoch. A new epoch is written to the epochs file
//! before the epoch's first batch. A gap in the offsets is written to the segment's summary before
//! the batch that follows the gap. Both files are synced with the batch.
//!
//! A batch that contradicts these files is therefore damaged, or was not yet durable when the
//! power was cut. Either way, the log ends before that batch.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use protocol::batch::{self, BatchHeader, RecordBatch, crc32c};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::{NO_END, Walk};
use crate::aborted::AbortedTransactions;
use crate::active_segment::ActiveSegment;
use crate::damage_scan::DamagedFile;
use crate::disk::ReadMode;
use crate::epochs::LEADER_EPOCH_FILE;
use crate::error::Error;
use crate::open_files::Files;
use crate::partition_log::listing::SegmentListing;
use crate::scan::{FoundBatch, Scan};
use crate::segment::{Indexes, Segment, SegmentFile, read_file};
use crate::summary::{self, Summary};

/// The summaries that exist, by segment; `None` for one that is unusable.
pub(super) type Summaries = BTreeMap<Offset, Option<Summary>>;

pub(super) fn read_summaries(
    files: &Files,
    dir: &Path,
    listing: &SegmentListing,
) -> Result<Summaries, Error> {
    let mut summaries = Summaries::new();
    for &base in &listing.bases {
        if listing.may_have(base, SegmentFile::Summary)
            && let Some(bytes) = read_file(files, &SegmentFile::Summary.path(dir, base))?
        {
            summaries.insert(base, Summary::parse(&bytes));
        }
    }
    Ok(summaries)
}

/// The recorded gaps of a segment that is being checked.
#[derive(Debug, Clone, Copy)]
pub(super) enum RecordedGaps {
    /// Any gap may be real.
    Unknown,
    /// No gap was recorded.
    None,
    /// The summary records the gaps between the batches that it describes. There is no gap after
    /// those batches.
    In(Summary),
}

impl Walk<'_> {
    /// Whether the first batch of a segment is newer than the file with the epochs.
    pub(super) fn starts_in_unknown_epoch(&self, base: Offset) -> Result<bool, Error> {
        let first = self.first_header(base)?;
        Ok(first.is_some_and(|first| first.leader_epoch > self.epochs.latest()))
    }

    /// Whether the file with the epochs is missing, or older than the last batch.
    pub(super) fn lacks_last_epoch(&self) -> bool {
        self.next_offset > self.log_start && self.last_epoch > self.epochs.latest()
    }

    /// Whether the last stop explains the bad batch at `position`, in a segment that ends at
    /// `end`.
    pub(super) fn is_interrupted_write(
        &self,
        segment: &Segment,
        position: u64,
        end: Offset,
    ) -> Result<bool, Error> {
        let mut file = DamagedFile::open(&self.files.disk, segment.path(), segment.bytes())?;
        if self.may_lack_end {
            // A power cut can leave holes in what was not durable, also before intact batches.
            let was_durable = self.known_end > Some(self.next_offset);
            return Ok(!was_durable && !file.has_overlong_length(position)?);
        }
        if end != NO_END {
            // Only the write to the last segment can have been interrupted.
            return Ok(false);
        }
        file.is_torn_at(position, self.next_offset)
    }

    pub(super) fn summary(&self, base: Offset) -> Option<Summary> {
        self.summaries.get(&base).copied().flatten()
    }

    /// The first segment that must be checked, because its transaction index is unusable or its
    /// summary does not describe its files.
    pub(super) fn first_suspect(
        &self,
        bases: &[Offset],
        aborted: &[Option<AbortedTransactions>],
    ) -> Result<Option<Offset>, Error> {
        for (&base, aborted) in bases.iter().zip(aborted) {
            let Some(aborted) = aborted else { return Ok(Some(base)) };
            let Some(summary_file) = self.summaries.get(&base) else { continue };
            let Some(Summary { extent, indexes: Some(checksums) }) = summary_file else {
                return Ok(Some(base));
            };
            if checksums.aborted != crc32c(&aborted.to_bytes())
                || extent.bytes != self.size_of(base)?
            {
                return Ok(Some(base));
            }
        }
        Ok(None)
    }

    /// The recorded gaps of a segment.
    pub(super) fn recorded_gaps(&self, segment: &Segment) -> Result<RecordedGaps, Error> {
        Ok(match self.summaries.get(&segment.base) {
            None => RecordedGaps::None,
            Some(Some(summary)) if self.belongs_to(summary, segment)? => {
                RecordedGaps::In(*summary)
            }
            // If a batch after a gap had been synced, the summary would record that gap.
            Some(Some(summary)) if self.may_lack_end && !summary.extent.may_have_gaps() => {
                RecordedGaps::None
            }
            Some(Some(_) | None) => RecordedGaps::Unknown,
        })
    }

    /// Whether the segment has the last batch that the summary describes. If not, a write or a
    /// truncation was interrupted, or either the segment or the summary is an outdated copy.
    fn belongs_to(&self, summary: &Summary, segment: &Segment) -> Result<bool, Error> {
        let Some(last) = summary.extent.last_batch else { return Ok(true) };
        let mut bytes = [0; batch::HEADER_BYTES];
        let filled = segment.read_at(self.files, last.position, &mut bytes, ReadMode::MayBlock)?;
        Ok(summary.extent.bytes <= segment.bytes()
            && BatchHeader::parse(&bytes[..filled]).is_ok_and(|header| header.crc == last.crc))
    }

    /// Checks a sealed segment whose batches are all intact. Returns the damage if the segment had
    /// a different end when it was sealed. The next segment begins at `end`.
    pub(super) fn missing_end(
        &self,
        checked: &ActiveSegment,
        end: Offset,
    ) -> Result<Option<Error>, Error> {
        let segment = &checked.segment;
        let found = checked.extent();
        if end == NO_END || segment.summary().is_some() {
            return Ok(None);
        }
        let summary = self.summary(segment.base);
        let indexes = Indexes::load(self.files, self.dir, segment.base, u64::MAX, summary)?;
        Ok(match summary {
            // If the indexes match the summary but the segment ends elsewhere, then the segment is
            // the outdated file.
            Some(Summary { extent, indexes: checksums }) => {
                let indexes_confirm_summary = checksums.is_some() && indexes.is_some();
                let is_damaged = indexes_confirm_summary && !extent.ends_like(&found);
                is_damaged.then(|| summary::contradiction(segment))
            }
            // If the sealed segment had been synced, it would have a summary and indexes.
            None => {
                let may_be_unsynced = self.may_lack_end && self.known_end < Some(end);
                let ends_with_gap = found.next_offset < end;
                let is_damaged = may_be_unsynced && indexes.is_none() && ends_with_gap;
                is_damaged
                    .then(|| segment.damaged(format!("nothing confirms the gap before {end}")))
            }
        })
    }

    /// Compares the good batches of a segment with its summary. Returns whether the summary must
    /// be replaced.
    ///
    /// # Errors
    /// [`Error::CorruptBatch`] if the summary records these batches at other offsets. The summary
    /// does not show which batch has a wrong offset, so none of them can be kept.
    pub(super) fn check_summary(
        &self,
        checked: &ActiveSegment,
        gaps: RecordedGaps,
        all_batches_are_intact: bool,
    ) -> Result<bool, Error> {
        let segment = &checked.segment;
        if !self.summaries.contains_key(&segment.base) || segment.summary().is_some() {
            return Ok(false);
        }
        if matches!(gaps, RecordedGaps::In(recorded) if recorded.extent.bytes <= checked.bytes()) {
            return Err(summary::contradiction(segment));
        }
        if all_batches_are_intact {
            tracing::warn!(
                path = %SegmentFile::Summary.path(self.dir, segment.base).display(),
                "rebuilding a summary that does not describe its segment; the batches are intact"
            );
        }
        Ok(true)
    }

    /// Reads the next batch, and checks its offsets, its checksum and its leader epoch.
    pub(super) fn next_good(
        &mut self,
        scan: &mut Scan<'_>,
        end: Offset,
        gaps: RecordedGaps,
    ) -> Result<Option<(FoundBatch, Bytes)>, Error> {
        let Some(found) = scan.next()? else { return Ok(None) };
        self.check_follows(&found.header)?;
        if found.header.next_offset() > end || self.is_misplaced(scan, &found, end, gaps)? {
            let base_offset = found.header.base_offset;
            let expected = self.next_offset;
            return Err(Error::corrupt_batch(format!(
                "offset {base_offset} is damaged: expected {expected}"
            )));
        }
        let epoch = found.header.leader_epoch;
        let latest = self.last_epoch;
        if epoch != LeaderEpoch::NONE && epoch < latest {
            // A truncation removed this segment, but a power cut brought it back.
            return Err(Error::corrupt_batch(format!(
                "leader epoch {epoch} follows epoch {latest}"
            )));
        }
        let bytes = scan.bytes_of(&found)?;
        let batch = RecordBatch { header: found.header, bytes: bytes.clone() };
        batch.verify_crc().map_err(Error::from_batch_error)?;
        if let Err(error) = self.check_epoch(&found.header) {
            if !self.is_newer_than_epochs(scan, &found, end, gaps)? {
                return Err(error);
            }
            self.recorded_epochs = None;
        }
        Ok(Some((found, bytes)))
    }

    /// Checks that a batch begins at or above the end of the one before it.
    pub(super) fn check_follows(&self, header: &BatchHeader) -> Result<(), Error> {
        header.check_offsets().map_err(Error::from_batch_error)?;
        let base_offset = header.base_offset;
        let log_end = self.next_offset;
        if base_offset < log_end {
            return Err(Error::corrupt_batch(format!(
                "offset {base_offset} is below the expected offset {log_end}"
            )));
        }
        Ok(())
    }

    /// Checks a batch's leader epoch against the epochs file.
    pub(super) fn check_epoch(&self, header: &BatchHeader) -> Result<(), Error> {
        let is_deleted = header.next_offset() <= self.log_start;
        if !is_deleted
            && let Some(epochs) = &self.recorded_epochs
            && epochs.contradicts(header)
        {
            let offset = header.base_offset;
            let epoch = header.leader_epoch;
            return Err(Error::corrupt_batch(format!(
                "leader epoch {epoch} at offset {offset} contradicts {LEADER_EPOCH_FILE}"
            )));
        }
        Ok(())
    }

    /// Whether the epochs file is outdated. That is so if this batch has a newer epoch than the
    /// file's last entry, and the next batch confirms that by having at least the same epoch. For
    /// the last batch of a segment, the summary can confirm it too.
    fn is_newer_than_epochs(
        &self,
        scan: &mut Scan<'_>,
        found: &FoundBatch,
        end: Offset,
        gaps: RecordedGaps,
    ) -> Result<bool, Error> {
        let header = &found.header;
        let is_in_summary = matches!(gaps, RecordedGaps::In(Summary { extent, .. })
            if extent.bytes == found.end() && extent.last_epoch == header.leader_epoch);
        let newest = self.recorded_epochs.as_ref().and_then(|epochs| epochs.entries().last());
        let is_newer = newest.is_some_and(|newest| {
            newest.epoch < header.leader_epoch && newest.start <= header.base_offset
        });
        let next = match scan.peek()? {
            None if end != NO_END => self.first_header(end)?,
            next => next.map(|next| next.header),
        };
        let is_in_next = next.is_some_and(|next| next.leader_epoch >= header.leader_epoch);
        Ok(is_newer && (is_in_next || is_in_summary))
    }

    /// Whether the log ends with an empty segment, and the epochs file is older than the last
    /// batch before that. Otherwise only the last segment's batches are compared with the file.
    pub(super) fn lacks_last_sealed_epoch(&self, bases: &[Offset]) -> Result<bool, Error> {
        for pair in bases.windows(2).rev() {
            let base = pair[0];
            let next = pair[1];
            if next <= self.log_start || self.first_header(next)?.is_some() {
                break;
            }
            let bytes = self.size_of(base)?;
            let segment = Segment::new(self.dir, base, bytes, TimestampMs::NONE, None);
            let recorded = self.summary(base).and_then(|summary| summary.extent.last_batch);
            let from = recorded.map_or(0, |last| last.position);
            let mut scan = Scan::headers(&segment, self.files, from, bytes, ReadMode::MayBlock);
            let mut last_epoch = LeaderEpoch::NONE;
            while let Some(found) = scan.next_whole()? {
                last_epoch = found.header.leader_epoch;
            }
            segment.close_unwritten(self.files);
            if last_epoch > self.epochs.latest() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The header of a segment's first batch, if it has a readable one.
    pub(super) fn first_header(&self, base: Offset) -> Result<Option<BatchHeader>, Error> {
        let segment = Segment::new(self.dir, base, self.size_of(base)?, TimestampMs::NONE, None);
        let mut header = [0; batch::HEADER_BYTES];
        let filled = segment.read_at(self.files, 0, &mut header, ReadMode::MayBlock)?;
        segment.close_unwritten(self.files);
        Ok(BatchHeader::parse(&header[..filled]).ok())
    }

    /// Whether a gap before a batch comes from a damaged base offset.
    fn is_misplaced(
        &self,
        scan: &mut Scan<'_>,
        found: &FoundBatch,
        end: Offset,
        gaps: RecordedGaps,
    ) -> Result<bool, Error> {
        let next_offset = found.header.next_offset();
        // Check the summary before looking at the next batch: after a power cut, stale bytes may
        // follow the last synced batch.
        let is_recorded_end = matches!(gaps, RecordedGaps::In(Summary { extent, .. })
            if extent.bytes == found.end() && extent.next_offset == next_offset);
        if found.header.base_offset == self.next_offset || is_recorded_end {
            return Ok(false);
        }
        let next = scan.peek()?;
        if next.as_ref().is_some_and(|next| next.header.base_offset < next_offset) {
            return Ok(true);
        }
        Ok(match gaps {
            RecordedGaps::Unknown => false,
            RecordedGaps::In(Summary { extent, .. }) if found.end() <= extent.bytes => {
                !extent.may_have_gaps()
            }
            // The gap is not recorded. If another batch follows in order, the gap is real, and the
            // summary is missing or outdated.
            RecordedGaps::None | RecordedGaps::In(_) => {
                next.is_none() && end == NO_END && self.known_end != Some(next_offset)
            }
        })
    }
}
