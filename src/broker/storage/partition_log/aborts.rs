//! Maintains a log's aborted transactions, per segment, in memory and in `.txnindex` files. Never
//! decides that a transaction is aborted.
//!
//! Unlike in Kafka, a segment without aborts has an empty file once it is sealed, and a clean
//! stop saves whether the active segment has any. Otherwise a missing file means that the aborts
//! are unknown. A file is removed rather than emptied: an empty one never had content that a power
//! cut could bring back, and needs no sync.

use std::path::Path;

use protocol::ids::Offset;

use super::PartitionLog;
use super::listing::SegmentListing;
use super::open::remove;
use crate::aborted::{AbortedTransactions, ENTRY_BYTES};
use crate::active_segment::set_len;
use crate::error::{Error, FileOperation};
use crate::open_files::Files;
use crate::segment::{SegmentFile, read_file};

impl PartitionLog {
    /// Writes the transactions that staged markers aborted, and publishes them to readers. Must
    /// run before the log's end moves.
    pub(super) fn write_aborts(&mut self) -> Result<(), Error> {
        if self.staged_aborts.is_empty() {
            return Ok(());
        }
        self.aborts_durable = false;
        let segment = &self.active.segment;
        let path = SegmentFile::TransactionIndex.path(&self.dir, segment.base);
        let file = self
            .files
            .disk
            .create(&path)
            .map_err(|error| Error::io(FileOperation::Open, &path, &error))?;
        let (position, bytes) = segment.change_aborted(|aborted| {
            let position = aborted.entries().len() * ENTRY_BYTES;
            let bytes: Vec<u8> =
                self.staged_aborts.drain(..).flat_map(|abort| aborted.append(abort)).collect();
            (position, bytes)
        });
        let position = u64::try_from(position).expect("a length fits");
        file.write_at(position, &bytes)
            .map_err(|error| Error::io(FileOperation::Write, &path, &error))
    }

    /// Removes transactions whose marker was truncated.
    pub(super) fn truncate_aborts(&mut self, log_end: Offset) -> Result<(), Error> {
        let segment = &self.active.segment;
        let (before, kept) = segment.change_aborted(|aborted| {
            (aborted.entries().len() * ENTRY_BYTES, aborted.truncate(log_end))
        });
        if before == kept {
            return Ok(());
        }
        self.aborts_durable = false;
        let path = SegmentFile::TransactionIndex.path(&self.dir, segment.base);
        if kept == 0 {
            self.names_durable = false;
            return remove(&self.files, &path);
        }
        let file = self
            .files
            .disk
            .create(&path)
            .map_err(|error| Error::io(FileOperation::Open, &path, &error))?;
        set_len(&file, u64::try_from(kept).expect("a length fits"), &path)
    }
}

/// Reads a segment's aborted transactions; `None` if the file is missing or unusable.
pub(super) fn read_aborted(
    files: &Files,
    dir: &Path,
    listing: &SegmentListing,
    base: Offset,
    segment_end: Offset,
) -> Result<Option<AbortedTransactions>, Error> {
    let path = SegmentFile::TransactionIndex.path(dir, base);
    let is_listed = listing.may_have(base, SegmentFile::TransactionIndex);
    let bytes = if is_listed { read_file(files, &path)? } else { None };
    let Some(bytes) = bytes else {
        let saved = listing.saved.as_ref().filter(|_| listing.bases.last() == Some(&base));
        let has_none = saved.is_some_and(|saved| !saved.has_aborts)
            || files.disk.size(&SegmentFile::Log.path(dir, base)).is_ok_and(|n| n == 0);
        return Ok(has_none.then(AbortedTransactions::new));
    };
    match AbortedTransactions::parse(&bytes, segment_end) {
        Ok(aborted) => Ok(Some(aborted)),
        Err(reason) => {
            tracing::warn!(path = %path.display(), reason, "the transaction index is unusable");
            Ok(None)
        }
    }
}

/// Replaces a segment's transaction index with a rebuilt one. It appears complete and durable,
/// because the next start trusts it if the segment is below the recovery point.
pub(super) fn replace_aborted(
    files: &Files,
    dir: &Path,
    base: Offset,
    aborted: &AbortedTransactions,
) -> Result<(), Error> {
    let path = SegmentFile::TransactionIndex.path(dir, base);
    if aborted.entries().is_empty() {
        return remove(files, &path);
    }
    let written = files.disk.write_atomically(&path, &aborted.to_bytes());
    written.map_err(|error| Error::io(FileOperation::Write, &path, &error))
}
