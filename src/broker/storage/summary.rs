//! A segment's summary file protects the data that no batch CRC covers: the base offsets of the
//! batches, and the indexes. This module defines the file format but does no I/O.
//!
//! Gaps between offsets can be real: compaction leaves them, and mirrors and followers copy them.
//! Only the summary distinguishes such a gap from a damaged base offset. The summary is therefore
//! written before any batch that follows a gap, and synced with that batch. Otherwise it is
//! written together with the indexes.
//!
//! Compaction and truncation change a segment's batches but keep its file name. A summary
//! therefore identifies the last batch that it describes, and does not apply to a segment file
//! that lacks this batch.
//!
//! Kafka has no such file. `<base>.summary` is big-endian, and −1 stands for an unknown checksum:
//!
//! | width | field |
//! |---|---|
//! | 8 | bytes of batches that it describes, from the segment's start |
//! | 8 | the offset after these batches |
//! | 8 | the leader epoch of the last of these batches; −1 if there is none |
//! | 8 | checksum of their gaps; 0 if there are none |
//! | 8 each | the position and the CRC of the last of these batches; −1 if there is none |
//! | 8 | the last timestamp of the time index |
//! | 8 each | CRC-32C of the offset index, the time index and the transaction index |
//! | 4 | CRC-32C of everything before this field |

use std::path::Path;

use bytes::Buf;
use protocol::batch::{BatchHeader, crc32c};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use crate::error::Error;
use crate::scan::size_of_batch;
use crate::segment::{Segment, SegmentFile};

const FIELDS: usize = 10;
const UNKNOWN: i64 = -1;
const NO_GAPS: Option<u32> = Some(0);

/// The facts that the writer recorded about a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) extent: BatchExtent,
    /// `None` if the indexes were not written together with this summary.
    pub(crate) indexes: Option<IndexChecksums>,
}

/// Identifies the contents of a segment's index files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexChecksums {
    /// The last timestamp of the time index. It is stored here because retention relies on it, and
    /// the broker reads too little of the time index at startup to verify the index's checksum.
    pub(crate) max_timestamp: TimestampMs,
    pub(crate) offsets: u32,
    pub(crate) times: u32,
    pub(crate) aborted: u32,
}

/// The bytes and offsets that the first batches of a segment take up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchExtent {
    pub(crate) bytes: u64,
    /// The offset after the last batch.
    pub(crate) next_offset: Offset,
    /// If the last batch and the epochs file disagree, this shows which of them is right.
    pub(crate) last_epoch: LeaderEpoch,
    /// A checksum of where each gap begins and ends. `None` if computing it would take a scan of
    /// the segment, for example after a segment with gaps was truncated.
    gaps: Option<u32>,
    pub(crate) last_batch: Option<BatchIdentity>,
}

/// Identifies a batch of a segment without relying on its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchIdentity {
    pub(crate) position: u64,
    pub(crate) crc: u32,
}

impl BatchExtent {
    /// The extent of an empty segment that starts at `base`.
    pub(crate) fn empty(base: Offset) -> Self {
        Self {
            bytes: 0,
            next_offset: base,
            last_epoch: LeaderEpoch::NONE,
            gaps: NO_GAPS,
            last_batch: None,
        }
    }

    /// The extent of a segment's first `bytes`, which end with the batch `last`. If `whole` is
    /// given, it must cover at least these bytes.
    pub(crate) fn part_of(whole: Option<Self>, bytes: u64, last: &BatchHeader) -> Self {
        // The checksum of the gaps stays valid only if no bytes are removed, or there are no gaps.
        let with_same_gaps = whole.filter(|whole| whole.bytes == bytes || !whole.may_have_gaps());
        let gaps = with_same_gaps.and_then(|whole| whole.gaps);
        let last_batch = BatchIdentity { position: bytes - size_of_batch(last), crc: last.crc };
        Self {
            bytes,
            next_offset: last.next_offset(),
            last_epoch: last.leader_epoch,
            gaps,
            last_batch: Some(last_batch),
        }
    }

    /// Adds the next batch. Returns whether it follows a gap.
    pub(crate) fn add(&mut self, header: &BatchHeader) -> bool {
        let follows_gap = header.base_offset != self.next_offset;
        if follows_gap && let Some(earlier) = self.gaps {
            let fields = [i64::from(earlier), self.next_offset.0, header.base_offset.0];
            let checksum = crc32c(fields.map(i64::to_be_bytes).as_flattened());
            // The value 0 is reserved for a segment without gaps.
            self.gaps = Some(checksum.max(1));
        }
        self.last_batch = Some(BatchIdentity { position: self.bytes, crc: header.crc });
        self.bytes += size_of_batch(header);
        self.next_offset = header.next_offset();
        self.last_epoch = header.leader_epoch;
        follows_gap
    }

    pub(crate) fn may_have_gaps(&self) -> bool {
        self.gaps != NO_GAPS
    }

    /// Whether both extents end at the same offset, with a batch at the same position.
    pub(crate) fn ends_like(&self, other: &Self) -> bool {
        self.next_offset == other.next_offset
            && self.last_batch.map(|last| last.position)
                == other.last_batch.map(|last| last.position)
    }

    /// Whether both extents describe the same batches, perhaps at different offsets.
    fn has_batches_of(&self, other: &Self) -> bool {
        self.bytes == other.bytes && self.last_batch == other.last_batch
    }

    /// Whether both extents can describe the same batches at the same offsets.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let gaps = self.gaps.zip(other.gaps);
        self.has_batches_of(other)
            && self.next_offset == other.next_offset
            && gaps.is_none_or(|(own_gaps, other_gaps)| own_gaps == other_gaps)
    }
}

impl Summary {
    /// Encodes the summary. The file has a fixed size, so it can be overwritten in place.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let Self { extent, indexes } = self;
        let checksum = |value: Option<u32>| value.map_or(UNKNOWN, i64::from);
        let fields: [i64; FIELDS] = [
            extent.bytes.cast_signed(),
            extent.next_offset.0,
            extent.last_epoch.0.into(),
            checksum(extent.gaps),
            extent.last_batch.map_or(UNKNOWN, |last| last.position.cast_signed()),
            checksum(extent.last_batch.map(|last| last.crc)),
            indexes.map_or(TimestampMs::NONE, |indexes| indexes.max_timestamp).0,
            checksum(indexes.map(|indexes| indexes.offsets)),
            checksum(indexes.map(|indexes| indexes.times)),
            checksum(indexes.map(|indexes| indexes.aborted)),
        ];
        let mut bytes = fields.map(i64::to_be_bytes).concat();
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// Parses the file; `None` if it is torn or damaged.
    pub(crate) fn parse(file: &[u8]) -> Option<Self> {
        let (content, crc) = file.split_last_chunk()?;
        if crc32c(content) != u32::from_be_bytes(*crc) {
            return None;
        }
        if content.len() / size_of::<i64>() != FIELDS {
            return None;
        }
        let mut fields = content;
        let extent = BatchExtent {
            bytes: fields.get_u64(),
            next_offset: Offset(fields.get_i64()),
            last_epoch: LeaderEpoch(fields.get_i64().try_into().ok()?),
            gaps: read_checksum(&mut fields),
            last_batch: read_last_batch(&mut fields),
        };
        Some(Self { extent, indexes: read_index_checksums(&mut fields) })
    }
}

/// Returns `None` for [`UNKNOWN`].
fn read_checksum(fields: &mut &[u8]) -> Option<u32> {
    u32::try_from(fields.get_i64()).ok()
}

fn read_last_batch(fields: &mut &[u8]) -> Option<BatchIdentity> {
    Some(BatchIdentity { position: fields.get_u64(), crc: read_checksum(fields)? })
}

fn read_index_checksums(fields: &mut &[u8]) -> Option<IndexChecksums> {
    Some(IndexChecksums {
        max_timestamp: TimestampMs(fields.get_i64()),
        offsets: read_checksum(fields)?,
        times: read_checksum(fields)?,
        aborted: read_checksum(fields)?,
    })
}

/// Checks that a segment's batches follow each other up to its end, with the gaps that its summary
/// records.
pub(crate) struct BatchOrder {
    seen: BatchExtent,
    recorded: Option<BatchExtent>,
    end: Offset,
}

impl BatchOrder {
    /// Begins at the first batch of a segment whose batches must end at or below `end`.
    pub(crate) fn new(segment: &Segment, end: Offset) -> Self {
        let recorded = segment.summary().map(|summary| summary.extent);
        Self { seen: BatchExtent::empty(segment.base), recorded, end }
    }

    /// The offset after the last checked batch.
    pub(crate) fn next_offset(&self) -> Offset {
        self.seen.next_offset
    }

    /// Checks the next batch.
    ///
    /// # Errors
    /// [`Error::CorruptBatch`] if the base offset of this batch or of an earlier one is damaged.
    pub(crate) fn check(&mut self, header: &BatchHeader, segment: &Segment) -> Result<(), Error> {
        let from = header.base_offset;
        let to = header.next_offset();
        let end = self.end;
        let BatchExtent { bytes: position, next_offset: expected, .. } = self.seen;
        if from < expected || to > end {
            return Err(segment.damaged(format!(
                "the batch at position {position} has the offsets {from} to {to}, outside the \
                 expected {expected} to {end}"
            )));
        }
        self.seen.add(header);
        match self.recorded.filter(|recorded| recorded.has_batches_of(&self.seen)) {
            Some(recorded) if !recorded.agrees_with(&self.seen) => Err(contradiction(segment)),
            Some(_) | None => Ok(()),
        }
    }
}

/// The error for a segment whose batches do not match its summary.
pub(crate) fn contradiction(segment: &Segment) -> Error {
    let summary = SegmentFile::Summary.path(Path::new(""), segment.base);
    segment.damaged(format!("its batches differ from those that {} records", summary.display()))
}
