//! Detects sealed segments that were truncated or removed while the log was closed, by their index
//! files. The log then ends at the break: another replica has the rest, or an operator restores
//! the file. Reads batches only if an index points beyond the end of its segment.

use std::path::Path;
use std::sync::Arc;

use protocol::ids::{Offset, TimestampMs};

use super::open::remove;
use crate::compaction::swap::SWAP;
use crate::disk::ReadMode;
use crate::error::{Error, FileOperation};
use crate::offset_index;
use crate::open_files::Files;
use crate::scan::Scan;
use crate::segment::{Segment, SegmentFile, read_file};
use crate::set_aside;
use crate::summary::Summary;

/// Ends the log at its first broken segment, and renames the later ones to keep them. `orphan` is
/// the first segment of which only the indexes are left. Returns whether the log was broken.
pub(super) fn end_at_first(
    files: &Files,
    dir: &Arc<Path>,
    bases: &mut Vec<Offset>,
    orphan: Option<Offset>,
) -> Result<bool, Error> {
    let mut broken = orphan.filter(|orphan| bases.last().is_some_and(|last| orphan < last));
    for pair in bases.windows(2) {
        if broken.is_some_and(|broken| broken <= pair[0]) {
            break;
        }
        if is_short(files, dir, pair[0], pair[1])? {
            broken = Some(pair[0]);
        }
    }
    let Some(broken) = broken else { return Ok(false) };
    let path = SegmentFile::Log.path(dir, broken);
    tracing::error!(
        path = %path.display(),
        "the segment lost records: the log ends there, and later segments are kept as \
         '.damaged' files"
    );
    let kept = bases.partition_point(|base| *base <= broken);
    for base in bases.drain(kept..).rev() {
        set_segment_aside(files, dir, base)?;
    }
    Ok(true)
}

/// Ends the log before the segment at `damaged`, which recovery cannot get past. That one and the
/// later ones are kept under other names. Returns whether there was any.
pub(super) fn end_before(files: &Files, dir: &Path, damaged: Offset) -> Result<bool, Error> {
    let entries =
        files.disk.list(dir).map_err(|error| Error::io(FileOperation::List, dir, &error))?;
    let parts = entries.iter().filter_map(|entry| SegmentFile::parse(&entry.name));
    let later = parts.filter(|(base, file)| *file == SegmentFile::Log && *base >= damaged);
    let mut bases: Vec<Offset> = later.map(|(base, _)| base).collect();
    bases.sort_unstable();
    for base in bases.iter().rev() {
        set_segment_aside(files, dir, *base)?;
    }
    // Last: without it, the gap that an interrupted compaction has left would go unnoticed.
    let swap = entries.iter().find(|entry| entry.name.ends_with(SWAP));
    if let Some(swap) = swap {
        set_aside::rename(files, &dir.join(&swap.name))?;
    }
    Ok(swap.is_some() || !bases.is_empty())
}

fn set_segment_aside(files: &Files, dir: &Path, base: Offset) -> Result<(), Error> {
    set_aside::rename(files, &SegmentFile::Log.path(dir, base))?;
    // Otherwise the next start would report a missing segment here.
    for file in SegmentFile::ALL {
        remove(files, &file.path(dir, base))?;
    }
    Ok(())
}

/// Whether a sealed segment lost records at its end, below `next`, where the next one begins.
fn is_short(files: &Files, dir: &Arc<Path>, base: Offset, next: Offset) -> Result<bool, Error> {
    let path = SegmentFile::Log.path(dir, base);
    let bytes =
        files.disk.size(&path).map_err(|error| Error::io(FileOperation::Stat, &path, &error))?;
    if indexed_position(files, dir, base)?.is_none_or(|position| position < bytes) {
        return Ok(false);
    }
    // The index may be the damaged file.
    let summary = read_file(files, &SegmentFile::Summary.path(dir, base))?;
    if summary.as_deref().and_then(Summary::parse).is_some_and(|known| known.extent.bytes == bytes)
    {
        return Ok(false);
    }
    let segment = Segment::new(dir, base, bytes, TimestampMs::NONE, None);
    let mut scan = Scan::headers(&segment, files, 0, bytes, ReadMode::MayBlock);
    let mut end = base;
    loop {
        match scan.next() {
            Ok(Some(found)) => end = found.header.next_offset(),
            Ok(None) => return Ok(end < next),
            Err(Error::CorruptBatch { .. }) => return Ok(true),
            Err(error) => return Err(error),
        }
    }
}

/// The last batch position that the segment's indexes contain, if any.
fn indexed_position(files: &Files, dir: &Path, base: Offset) -> Result<Option<u64>, Error> {
    let size = |file: SegmentFile| files.disk.size(&file.path(dir, base)).unwrap_or(0);
    let entry = offset_index::ENTRY_BYTES as u64;
    let Some(position) = size(SegmentFile::OffsetIndex).checked_sub(entry) else {
        // Any entry in the time index means that there is a first batch.
        return Ok((size(SegmentFile::TimeIndex) > 0).then_some(0));
    };
    let path = SegmentFile::OffsetIndex.path(dir, base);
    let mut last = [0; offset_index::ENTRY_BYTES];
    let read = files
        .disk
        .open(&path)
        .and_then(|file| file.read_at(position, &mut last, ReadMode::MayBlock));
    read.map_err(|error| Error::io(FileOperation::Read, &path, &error))?;
    let position = last.last_chunk::<4>().copied().unwrap_or_default();
    Ok(Some(u64::from(u32::from_be_bytes(position))))
}
