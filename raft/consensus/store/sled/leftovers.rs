//! Removes the files that a crash or a full disk left half written, before sled reads them. None
//! of them holds anything that was acknowledged.
//!
//! | File | How it is written | What becomes of half of it |
//! |---|---|---|
//! | `raft/snap.*.generating` | at each start, then renamed | removed: sled would read it |
//! | `raft/conf` | at the first start, in place | removed: sled writes it again |
//! | `raft/db` | appended to, with checksums | sled cuts off the torn end |
//! | `raft/blobs/*` | before `db` refers to it | sled removes it |
//! | `snapshots/*.tmp` | for each snapshot, then renamed | removed |
//!
//! sled's `snap.*` is only an index of `db`, and the previous one is kept until the rename.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use crc_fast::CrcAlgorithm;

use super::{Error, remove_matching};

/// Cleans the metadata directory `dir`.
///
/// # Errors
/// [`Error::InUse`] if the store is open, and the errors of the disk.
pub(super) fn remove(dir: &Path) -> Result<(), Error> {
    let failed = |error: io::Error| Error::from_io(dir, "removing unfinished files", &error);

    // This is sled's own lock. Its holder may be writing these files right now.
    let path = dir.join("raft").join("db");
    let db = File::options().write(true).create(true).truncate(false).open(path);
    let db = db.map_err(|error| Error::from_io(dir, "opening sled's file", &error))?;
    match db.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(Error::InUse { dir: dir.to_owned() }),
        Err(TryLockError::Error(error)) => return Err(failed(error)),
    }

    // Closing the file would not release the lock while a forked process shares it.
    remove_unfinished(dir).and(db.unlock()).map_err(failed)
}

fn remove_unfinished(dir: &Path) -> io::Result<()> {
    remove_matching(&dir.join("snapshots"), |name| name.ends_with(".tmp"))?;
    remove_matching(&dir.join("raft"), |name| name.ends_with(".generating"))?;

    let settings = dir.join("raft").join("conf");
    match fs::read(&settings) {
        Ok(bytes) if ends_with_its_checksum(&bytes) => Ok(()),
        Ok(_) => fs::remove_file(settings),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn ends_with_its_checksum(bytes: &[u8]) -> bool {
    bytes.split_last_chunk().is_some_and(|(text, checksum)| {
        let expected = u64::from(u32::from_le_bytes(*checksum));
        crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, text) == expected
    })
}
