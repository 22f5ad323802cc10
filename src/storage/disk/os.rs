//! The machine's file system. Owns the system calls; never buffers.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use protocol::ids::TimestampMs;

use super::faults::{FaultSwitch, Injector};
use super::{DirectoryEntry, ReadMode};

/// Maximum number of buffers per system call on Linux.
const IO_VECTORS_MAX: usize = 1_024;

/// The machine's file system.
#[derive(Clone, Debug)]
pub struct OsDisk {
    /// Whether to try reads that fail instead of waiting for the disk. Shared by all files.
    try_cached: Arc<AtomicBool>,
    faults: Arc<Injector>,
}

impl Default for OsDisk {
    fn default() -> OsDisk {
        OsDisk::new()
    }
}

impl OsDisk {
    /// The machine's file system.
    #[must_use]
    pub fn new() -> OsDisk {
        OsDisk { try_cached: Arc::new(AtomicBool::new(true)), faults: Arc::default() }
    }

    pub(super) fn with_faults(self, switch: Arc<FaultSwitch>) -> OsDisk {
        OsDisk { faults: Arc::new(Injector::new(switch)), ..self }
    }

    pub(super) fn skip_delays(&self) {
        self.faults.skip_delays();
    }

    /// Linux creates a new id at each boot; other systems have no such file.
    pub(super) fn boot_id(&self) -> Option<Vec<u8>> {
        fs::read("/proc/sys/kernel/random/boot_id").ok().filter(|id| !id.is_empty())
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<OsFile> {
        self.handle(OpenOptions::new().read(true).write(true), path)
    }

    pub(super) fn create(&self, path: &Path) -> io::Result<OsFile> {
        // A directory that the operator has created may be open to everyone.
        let mut options = OpenOptions::new();
        self.handle(options.read(true).write(true).create(true).truncate(false).mode(0o600), path)
    }

    fn handle(&self, options: &OpenOptions, path: &Path) -> io::Result<OsFile> {
        let file = Arc::new(options.open(path)?);
        let OsDisk { try_cached, faults } = self.clone();
        Ok(OsFile { file, try_cached, faults })
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.faults.before_read()?;
        fs::read(path)
    }

    pub(super) fn size(&self, path: &Path) -> io::Result<u64> {
        fs::metadata(path).map(|metadata| metadata.len())
    }

    pub(super) fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        let modified = fs::metadata(path)?.modified()?;
        let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(TimestampMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)))
    }

    pub(super) fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            // Logs have only UTF-8 names.
            let Ok(name) = entry.file_name().into_string() else { continue };
            entries.push(DirectoryEntry { name, is_dir: entry.file_type()?.is_dir() });
        }
        entries.sort();
        Ok(entries)
    }

    pub(super) fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        let system = rustix::fs::statvfs(path)?;
        Ok(system.f_blocks.saturating_mul(system.f_frsize))
    }

    pub(super) fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let system = rustix::fs::statvfs(path)?;
        Ok(if self.faults.is_full() { 0 } else { system.f_bavail.saturating_mul(system.f_frsize) })
    }

    pub(super) fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    pub(super) fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    pub(super) fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.before_update()?;
        File::open(dir)?.sync_all()
    }

    pub(super) fn try_lock(&self, path: &Path) -> io::Result<Option<OsLock>> {
        let file = self.create(path)?;
        match file.file.try_lock() {
            Ok(()) => Ok(Some(OsLock { _file: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// A locked file. The system unlocks it when it is closed or the process ends.
#[derive(Debug)]
pub(super) struct OsLock {
    _file: OsFile,
}

/// An open file of the machine's file system.
#[derive(Clone, Debug)]
pub struct OsFile {
    file: Arc<File>,
    /// Cleared when an in-memory file system does not support such reads: its files are always
    /// cached.
    try_cached: Arc<AtomicBool>,
    faults: Arc<Injector>,
}

impl OsFile {
    pub(super) fn read_at(
        &self,
        position: u64,
        buffer: &mut [u8],
        mode: ReadMode,
    ) -> io::Result<usize> {
        self.faults.before_read()?;
        let cached_only = mode == ReadMode::CachedOnly && self.try_cached.load(Ordering::Relaxed);
        if !cached_only {
            return self.file.read_at(buffer, position);
        }
        match self.read_cached(position, buffer) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                if !self.is_in_memory() {
                    // The read might wait for a disk, and there is no way to tell.
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                self.try_cached.store(false, Ordering::Relaxed);
                self.file.read_at(buffer, position)
            }
            answer => answer,
        }
    }

    #[cfg(target_os = "linux")]
    fn is_in_memory(&self) -> bool {
        const TMPFS: u32 = 0x0102_1994;
        const RAMFS: u32 = 0x8584_58f6;
        rustix::fs::fstatfs(&*self.file).is_ok_and(|system| {
            u32::try_from(system.f_type).is_ok_and(|magic| [TMPFS, RAMFS].contains(&magic))
        })
    }

    #[cfg(not(target_os = "linux"))]
    fn is_in_memory(&self) -> bool {
        false
    }

    #[cfg(target_os = "linux")]
    fn read_cached(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffers = [io::IoSliceMut::new(buffer)];
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        Ok(rustix::io::preadv2(&*self.file, &mut buffers, position, flags)?)
    }

    #[cfg(not(target_os = "linux"))]
    fn read_cached(&self, _position: u64, _buffer: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn write_vectored_at(
        &self,
        position: u64,
        parts: &mut [IoSlice<'_>],
    ) -> io::Result<()> {
        self.faults.before_write()?;
        let mut parts = parts;
        let mut position = position;
        // Skip empty parts at the front, because a write of 0 bytes would count as a full disk.
        IoSlice::advance_slices(&mut parts, 0);
        while !parts.is_empty() {
            let some = &parts[..parts.len().min(IO_VECTORS_MAX)];
            let written = match rustix::io::pwritev(&*self.file, some, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(rustix::io::Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };
            position += u64::try_from(written).expect("a buffer is shorter than 2^64");
            IoSlice::advance_slices(&mut parts, written);
        }
        Ok(())
    }

    pub(super) fn sync_data(&self) -> io::Result<()> {
        self.faults.before_update()?;
        self.file.sync_data()
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        self.faults.before_update()?;
        self.file.set_len(len)
    }

    pub(super) fn size(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.len())
    }
}
