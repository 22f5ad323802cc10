//! Puts a compacted segment in the place of the segments it was made from, so that a crash at any
//! step leaves one complete set of them. Never decides what is compacted.
//!
//! The new segment is written to `<base>-<end>.<n>.cleaned`, which a restart ignores. The swap
//! begins when that file is renamed to `<base>-<end>.swap`.
//!
//! 1. Readers get the new segment.
//! 2. The old files from `base` up to `end` are renamed to `.deleted`, those of `base` first.
//! 3. The new file gets the name `<base>.log`, and its indexes are written.
//!
//! As long as the old `<base>.log` is there, a restart keeps the old segments. Without it, the
//! restart completes the swap, if the new segment is undamaged.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::ids::Offset;

use super::Interruption;
use crate::active_segment::ActiveSegment;
use crate::disk::DirectoryEntry;
use crate::error::{Error, FileOperation};
use crate::open_files::Files;
use crate::read_view::ReadView;
use crate::scan::Scan;
use crate::segment::{Segment, SegmentFile, create_empty_transaction_index};
use crate::summary::BatchOrder;

/// The end of the name once the swap has begun.
pub(crate) const SWAP: &str = ".swap";

/// The number of the next new segment. An interrupted compaction of the same log may still write.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The replacement of the segments from `base` up to `end`.
pub(crate) struct Swap<'a> {
    number: u64,
    dir: &'a Arc<Path>,
    base: Offset,
    end: Offset,
}

impl<'a> Swap<'a> {
    pub(crate) fn new(dir: &'a Arc<Path>, base: Offset, end: Offset) -> Swap<'a> {
        Swap { number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), dir, base, end }
    }

    fn new_path(&self) -> PathBuf {
        self.dir.join(format!("{:020}-{:020}.{}.cleaned", self.base.0, self.end.0, self.number))
    }

    fn swap_path(&self) -> PathBuf {
        self.dir.join(format!("{:020}-{:020}{SWAP}", self.base.0, self.end.0))
    }

    /// Creates the file of the new segment.
    pub(super) fn create(&self, files: &Files) -> Result<Arc<Segment>, Error> {
        let new = self.new_path();
        let created = files.disk.create(&new).and_then(|file| file.set_len(0));
        created.map_err(|error| Error::io(FileOperation::Create, &new, &error))?;
        Ok(Segment::replacement(self.dir, self.base, 0, vec![new, self.swap_path()]))
    }

    /// Removes the new segment, which will not be used.
    pub(super) fn discard(&self, files: &Files) {
        let new = self.new_path();
        if let Err(error) = files.disk.remove(&new)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %new.display(), %error, "cannot remove an unused segment yet");
        }
    }

    /// Replaces the segments. Their files are renamed and added to `removed`.
    pub(super) fn run(
        &self,
        files: &Files,
        view: &ReadView,
        old: &[Arc<Segment>],
        mut new: ActiveSegment,
        removed: &mut Vec<PathBuf>,
    ) -> Result<(), Interruption> {
        if let Err(error) = rename(files, &self.new_path(), &self.swap_path()) {
            self.discard(files);
            return Err(error.into());
        }
        let begun = sync_dir(files, self.dir);
        begun.map_err(Interruption::Incomplete)?;

        view.exchange_segments(old, &new.segment);
        for segment in old {
            segment.set_replaced();
        }
        // A mark can outlast its damage, if a truncation has removed the batch. It ends with its
        // segment, and the controller keeps the replica out of the ISR until it learns that.
        if old.iter().any(|segment| segment.is_damaged.load(Ordering::Acquire)) {
            view.notify_damage_change();
        }

        let mut finish = || {
            let old: Vec<_> = old.iter().map(|segment| segment.base).collect();
            self.finish(files, &old, removed)?;
            new.segment.set_in_place();
            new.create_indexes(files, self.dir)
        };
        finish().map_err(Interruption::Incomplete)?;
        new.segment.seal();
        Ok(())
    }

    /// Checks the new segment before the old ones are given up.
    fn check(&self, files: &Files) -> Result<(), Error> {
        let path = self.swap_path();
        let bytes = files
            .disk
            .size(&path)
            .map_err(|error| Error::io(FileOperation::Stat, &path, &error))?;
        let segment = Segment::replacement(self.dir, self.base, bytes, vec![path.clone()]);
        let mut order = BatchOrder::new(&segment, self.end);
        let mut scan = Scan::whole(&segment, files, 0, bytes);
        let mut read = || {
            while let Some(found) = scan.next()? {
                order.check(&found.header, &segment)?;
                scan.checked(&found)?;
            }
            Ok(order.next_offset() > self.base)
        };
        match read() {
            Ok(true) => Ok(()),
            Ok(false) | Err(Error::CorruptBatch { .. }) => Err(Error::CorruptBatch {
                reason: format!(
                    "{} is damaged, and the segments it replaces are gone",
                    path.display()
                ),
                segment: Some(self.base),
            }),
            Err(error) => Err(error),
        }
    }

    /// Completes a swap that has begun. `old` are the segments between `base` and `end`.
    fn finish(
        &self,
        files: &Files,
        old: &[Offset],
        removed: &mut Vec<PathBuf>,
    ) -> Result<(), Error> {
        for base in old {
            removed.extend(mark_deleted(files, self.dir, *base)?);
        }
        // Otherwise an old segment could come back beside the new one.
        sync_dir(files, self.dir)?;
        create_empty_transaction_index(files, self.dir, self.base)?;
        rename(files, &self.swap_path(), &SegmentFile::Log.path(self.dir, self.base))?;
        sync_dir(files, self.dir)
    }
}

/// Completes or undoes the swaps that a crash has interrupted, in a directory with the entries
/// `names`. Returns whether there were any.
///
/// # Errors
/// [`Error::CorruptBatch`] if the old segments are gone and the new one is damaged.
pub(crate) fn end_all(
    files: &Files,
    dir: &Arc<Path>,
    names: &[DirectoryEntry],
) -> Result<bool, Error> {
    let swaps: Vec<_> = names.iter().filter_map(|entry| parse(&entry.name)).collect();
    for &(base, end) in &swaps {
        let parts: Vec<_> =
            names.iter().filter_map(|entry| SegmentFile::parse(&entry.name)).collect();
        let swap = Swap::new(dir, base, end);
        if parts.contains(&(base, SegmentFile::Log)) {
            let path = swap.swap_path();
            files
                .disk
                .remove(&path)
                .map_err(|error| Error::io(FileOperation::Remove, &path, &error))?;
            tracing::info!(dir = %dir.display(), %base, %end, "undid an interrupted compaction");
            continue;
        }
        swap.check(files)?;
        let old: BTreeSet<_> =
            parts.iter().map(|(old, _)| *old).filter(|old| base <= *old && *old < end).collect();
        let old: Vec<_> = old.into_iter().collect();
        let mut removed = Vec::new();
        swap.finish(files, &old, &mut removed)?;
        tracing::info!(dir = %dir.display(), %base, %end, "completed an interrupted compaction");
    }
    Ok(!swaps.is_empty())
}

/// The offsets in the name of a swap.
fn parse(name: &str) -> Option<(Offset, Offset)> {
    let (base, end) = name.strip_suffix(SWAP)?.split_once('-')?;
    Some((Offset(base.parse().ok()?), Offset(end.parse().ok()?)))
}

/// Renames a segment's files, so that a restart ignores them. Returns their new names.
pub(crate) fn mark_deleted(
    files: &Files,
    dir: &Path,
    base: Offset,
) -> Result<Vec<PathBuf>, Error> {
    let mut renamed = Vec::new();
    for file in SegmentFile::ALL {
        if file == SegmentFile::ProducerSnapshot {
            continue;
        }
        let path = file.path(dir, base);
        let mut deleted = path.as_os_str().to_owned();
        deleted.push(".deleted");
        let deleted = PathBuf::from(deleted);
        match files.disk.rename(&path, &deleted) {
            Ok(()) => renamed.push(deleted),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(Error::io(FileOperation::Rename, &path, &error)),
        }
    }
    Ok(renamed)
}

pub(crate) fn rename(files: &Files, from: &Path, to: &Path) -> Result<(), Error> {
    files.disk.rename(from, to).map_err(|error| Error::io(FileOperation::Rename, from, &error))
}

pub(crate) fn sync_dir(files: &Files, dir: &Path) -> Result<(), Error> {
    files.disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))
}
