//! The lock file of a log directory. It also says in which boot of the machine the directory was
//! last used, and whether a sync has failed since.

use std::path::Path;

use crate::disk::{Disk, DiskLock};
use crate::error::{Error, FileOperation};

/// The file that is locked while the directory is in use.
const LOCK_FILE: &str = ".lock";

/// Follows the boot id until the node has registered, and after a clean stop.
const UNREGISTERED: &[u8] = b"unregistered\n";

/// The end of the file once a sync has failed.
const SYNC_FAILED: &[u8] = b"sync failed\n";

/// When a directory was last used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastUse {
    /// Before the machine's current boot, or unknown: unsynced data may be missing.
    OtherBoot,
    /// Since the machine's boot, by a node that never registered: the controller does not know yet
    /// that an earlier power cut may have taken records. Or by one that stopped cleanly.
    Unregistered,
    /// Since the machine's boot.
    SameBoot,
}

/// The entry to record in the lock file after the boot id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Registration {
    /// The next start in this boot reads [`LastUse::SameBoot`].
    Registered,
    /// The next start in this boot reads [`LastUse::Unregistered`].
    Unregistered,
}

/// Locks a directory.
///
/// # Errors
/// [`Error::Locked`] if it is in use.
pub(crate) fn take_lock(disk: &Disk, dir: &Path) -> Result<DiskLock, Error> {
    let file = dir.join(LOCK_FILE);
    let lock =
        disk.try_lock(&file).map_err(|error| Error::io(FileOperation::Lock, &file, &error))?;
    lock.ok_or_else(|| Error::Locked { path: dir.to_owned() })
}

/// Reads when the directory was last used, and whether a sync has failed since.
pub(crate) fn read(disk: &Disk, dir: &Path) -> Result<(LastUse, bool), Error> {
    let path = dir.join(LOCK_FILE);
    let recorded =
        disk.read(&path).map_err(|error| Error::io(FileOperation::Read, &path, &error))?;
    let before_failure = recorded.strip_suffix(SYNC_FAILED);
    let rest = disk.boot_id().and_then(|boot| {
        before_failure.unwrap_or(&recorded).strip_prefix(boot.as_slice()).map(<[u8]>::to_vec)
    });
    let last_use = match rest.as_deref() {
        Some([]) => LastUse::SameBoot,
        Some(UNREGISTERED) => LastUse::Unregistered,
        Some(_) | None => LastUse::OtherBoot,
    };
    Ok((last_use, before_failure.is_some()))
}

/// Records that the directory is used in the machine's current boot.
pub(crate) fn record(
    disk: &Disk,
    dir: &Path,
    registration: Registration,
    sync_failed: bool,
) -> Result<(), Error> {
    let mut text = disk.boot_id().unwrap_or_default();
    if registration == Registration::Unregistered {
        text.extend_from_slice(UNREGISTERED);
    }
    if sync_failed {
        text.extend_from_slice(SYNC_FAILED);
    }
    let path = dir.join(LOCK_FILE);
    let written = disk.create(&path).and_then(|file| {
        file.set_len(0)?;
        file.write_at(0, &text)
    });
    written.map_err(|error| Error::io(FileOperation::Write, &path, &error))
}

/// Records that a sync has failed. A start in the same boot still reads what is lost on the disk.
pub(crate) fn record_failed_sync(disk: &Disk, dir: &Path) {
    let path = dir.join(LOCK_FILE);
    let recorded = disk.read(&path).and_then(|text| {
        if text.ends_with(SYNC_FAILED) {
            return Ok(());
        }
        disk.create(&path)?.write_at(u64::try_from(text.len()).unwrap_or(0), SYNC_FAILED)
    });
    if let Err(error) = recorded {
        tracing::error!(
            path = %path.display(), %error,
            "a failed sync cannot be recorded: restart this node only together with its machine"
        );
    }
}
