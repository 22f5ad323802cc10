//! Records how far a member's store has progressed, in a file outside the store's own directory.
//! This reveals that the store lost its last entries: sled silently drops everything after a
//! damaged entry, and an older copy of the directory looks complete. Never decides what to do
//! about it.
//!
//! The file is written after the store's flush and before the write is acknowledged, so after a
//! crash it may be behind the store, but never ahead. Before a truncation it is lowered.
//!
//! ```text
//! offset  width  content
//!      0   4096  a slot: length of the envelope (4 bytes, big endian), the envelope, zeros
//!   4096   4096  the other slot
//! ```
//!
//! Writes alternate between the slots, so that a torn write leaves the previous one intact. Of the
//! readable slots, the one with the higher number counts.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use storage::disk::{Disk, DiskFile, ReadMode};

use super::error::Error;
use super::frozen;
use super::type_config::{LogId, Vote};
use crate::envelope::{self, EnvelopeKind};

/// The slots never share a sector or a page.
const SLOT_BYTES: usize = 4_096;
const FILE_BYTES: usize = 2 * SLOT_BYTES;
const LENGTH_BYTES: usize = 4;

/// The layout of a slot's payload.
const VERSION: u16 = 1;

/// Where a member records its store's progress: beside the data, not beside the store.
#[derive(Clone, Debug)]
pub struct ProgressPath {
    /// The disk that holds the data.
    pub disk: Disk,
    pub path: PathBuf,
}

/// How far a store has progressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoreProgress {
    /// The last durable entry.
    #[serde(with = "frozen")]
    pub(crate) last: Option<LogId>,
    /// The last durable vote.
    #[serde(with = "frozen")]
    pub(crate) vote: Option<Vote>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Slot {
    /// Grows with every write.
    number: u64,
    progress: StoreProgress,
}

/// The open file. Its methods block.
pub(crate) struct ProgressFile {
    file: DiskFile,
    path: PathBuf,
    newest: Slot,
}

impl ProgressFile {
    /// Opens the file, or creates it with its full size, so that later writes need no new blocks.
    ///
    /// # Errors
    /// [`Error::Io`]. An unreadable file counts as new, on the assumption that the store itself is
    /// not damaged.
    pub(crate) fn open(location: &ProgressPath) -> Result<ProgressFile, Error> {
        let ProgressPath { disk, path } = location;
        let (file, bytes) =
            open_and_read(disk, path).map_err(|error| io_error(path, "opening", &error))?;
        let newest = bytes.chunks(SLOT_BYTES).filter_map(read_slot).max_by_key(|slot| slot.number);
        if newest.is_none() && bytes.iter().any(|byte| *byte != 0) {
            tracing::warn!(
                path = %path.display(),
                "the file was damaged and is replaced: this start cannot tell whether the \
                 metadata store is complete"
            );
        }
        Ok(ProgressFile { file, path: path.clone(), newest: newest.unwrap_or_default() })
    }

    /// The progress recorded last.
    pub(crate) fn latest(&self) -> StoreProgress {
        self.newest.progress
    }

    /// Records `progress` durably. A failed write is retried once: the other slot is intact, and a
    /// single failure must not stop a member.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn write(&mut self, progress: StoreProgress) -> Result<(), Error> {
        if progress == self.newest.progress {
            return Ok(());
        }
        let slot = Slot { number: self.newest.number + 1, progress };
        let envelope =
            envelope::encode(EnvelopeKind::Progress, VERSION, &slot, SLOT_BYTES - LENGTH_BYTES)?;
        let length = u32::try_from(envelope.len()).expect("a slot holds it");
        let bytes = [&length.to_be_bytes()[..], &envelope].concat();
        let position = if slot.number.is_multiple_of(2) { 0 } else { SLOT_BYTES as u64 };
        let write = || self.file.write_at(position, &bytes).and_then(|()| self.file.sync_data());
        write().or_else(|_| write()).map_err(|error| io_error(&self.path, "writing", &error))?;
        self.newest = slot;
        Ok(())
    }

    /// Lowers the recorded entry to `last` if it is above, durably. Call it before a truncation.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn lower(&mut self, last: Option<LogId>) -> Result<(), Error> {
        if self.latest().last <= last {
            return Ok(());
        }
        self.write(StoreProgress { last, ..self.latest() })
    }
}

/// Returns the file, padded to its full size, and what it held before.
fn open_and_read(disk: &Disk, path: &Path) -> io::Result<(DiskFile, Vec<u8>)> {
    let file = disk.create(path)?;
    let bytes = read_all(&file)?;
    if bytes.len() < FILE_BYTES {
        let missing = vec![0; FILE_BYTES - bytes.len()];
        file.write_at(u64::try_from(bytes.len()).unwrap_or(u64::MAX), &missing)?;
        file.sync_data()?;
        disk.sync_dir(path.parent().unwrap_or(Path::new(".")))?;
    }
    Ok((file, bytes))
}

fn read_all(file: &DiskFile) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; FILE_BYTES];
    let mut filled = 0;
    while filled < FILE_BYTES {
        let position = u64::try_from(filled).unwrap_or(u64::MAX);
        match file.read_at(position, &mut bytes[filled..], ReadMode::MayBlock)? {
            0 => break,
            count => filled += count,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

fn read_slot(bytes: &[u8]) -> Option<Slot> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    envelope::decode(EnvelopeKind::Progress, VERSION, rest.get(..length)?, SLOT_BYTES).ok()
}

fn io_error(path: &Path, action: &'static str, error: &io::Error) -> Error {
    let named = io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    Error::from_io(path.parent().unwrap_or(Path::new(".")), action, &named)
}

#[cfg(test)]
mod tests;
