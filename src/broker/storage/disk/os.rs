//! Unbuffered system calls on the machine's file system.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Instant, UNIX_EPOCH};

use parking_lot::Mutex;
use protocol::ids::TimestampMs;

use super::faults::{FaultSwitch, Injector};
use super::recent_writes::RecentWrites;
use super::{DirectoryEntry, ReadMode};

/// Maximum number of buffers per system call on Linux and macOS.
const IO_VECTORS_MAX: usize = 1_024;

/// Room for the small files that a start reads from every log.
const SMALL_FILE_BYTES: usize = 1_024;

/// Linux's numbers for types of file systems.
const EXT4: u32 = 0xef53;
const XFS: u32 = 0x5846_5342;
const TMPFS: u32 = 0x0102_1994;
const RAMFS: u32 = 0x8584_58f6;

/// The machine's file system.
#[derive(Clone, Debug)]
pub struct OsDisk {
    cache: Arc<PageCache>,
    faults: Arc<Injector>,
    syncs: bool,
}

/// The findings that the files of a disk share about reads that must not block.
#[derive(Debug)]
struct PageCache {
    /// The file system is in memory, so no read waits.
    holds_everything: AtomicBool,
    /// The system cannot say whether a read would wait, so files remember their recent writes.
    is_opaque: AtomicBool,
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
        let is_opaque = AtomicBool::new(!cfg!(target_os = "linux"));
        let cache = Arc::new(PageCache { holds_everything: AtomicBool::new(false), is_opaque });
        OsDisk { cache, faults: Arc::default(), syncs: true }
    }

    pub(super) fn without_syncs(self) -> OsDisk {
        OsDisk { syncs: false, ..self }
    }

    pub(super) fn with_faults(self, switch: Arc<FaultSwitch>) -> OsDisk {
        OsDisk { faults: Arc::new(Injector::new(switch)), ..self }
    }

    pub(super) fn skip_delays(&self) {
        self.faults.skip_delays();
    }

    /// Linux and macOS create a new id at each boot.
    pub(super) fn boot_id(&self) -> Option<Vec<u8>> {
        static OF_MACOS: LazyLock<Option<Vec<u8>>> =
            LazyLock::new(|| printed_id("/usr/sbin/sysctl", &["-n", "kern.bootsessionuuid"]));
        if cfg!(target_os = "macos") {
            return OF_MACOS.clone();
        }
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

    pub(super) fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let created = self.create(path)?;
        Ok(rustix::fs::fallocate(&*created.file, rustix::fs::FallocateFlags::empty(), 0, bytes)?)
    }

    fn handle(&self, options: &OpenOptions, path: &Path) -> io::Result<OsFile> {
        let file = Arc::new(options.open(path)?);
        let OsDisk { cache, faults, syncs } = self.clone();
        Ok(OsFile { file, recent_writes: Arc::default(), cache, faults, syncs })
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.faults.before_read()?;
        let mut bytes = Vec::with_capacity(SMALL_FILE_BYTES);
        // A bare `File` would first query its size and position, with a system call each.
        File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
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
        Ok(self.faults.limit_free_bytes(system.f_bavail.saturating_mul(system.f_frsize)))
    }

    pub(super) fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    pub(super) fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    pub(super) fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    pub(super) fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.before_update()?;
        if self.syncs { File::open(dir)?.sync_all() } else { Ok(()) }
    }

    pub(super) fn try_lock(&self, path: &Path) -> io::Result<Option<OsLock>> {
        let file = self.create(path)?;
        match file.file.try_lock() {
            Ok(()) => Ok(Some(OsLock { file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// A program's output, unless it fails or prints nothing: an empty id would match every boot.
fn printed_id(program: &str, arguments: &[&str]) -> Option<Vec<u8>> {
    let output = Command::new(program).args(arguments).output().ok()?;
    (output.status.success() && !output.stdout.trim_ascii().is_empty()).then_some(output.stdout)
}

/// A locked file. The system unlocks it when it is closed or the process ends.
#[derive(Debug)]
pub(super) struct OsLock {
    file: OsFile,
}

impl OsLock {
    /// Other file systems, such as those of FUSE, may report success without syncing anything.
    pub(super) fn can_sync_file_system(&self) -> bool {
        self.file.syncs
            && self.file.is_on(&[EXT4, XFS])
            && fs::read_to_string("/proc/sys/kernel/osrelease")
                .is_ok_and(|release| reports_syncfs_errors(&release))
    }

    pub(super) fn shares_file_system(&self, path: &Path) -> bool {
        let both = self.file.file.metadata().ok().zip(fs::metadata(path).ok());
        both.is_some_and(|(lock, other)| lock.dev() == other.dev())
    }

    pub(super) fn sync_file_system(&self) -> io::Result<()> {
        self.file.faults.before_update()?;
        sync_file_system(&self.file.file)?;
        // Without a journal, ext4 writes some blocks after it has flushed the device's cache.
        self.file.file.sync_all()
    }
}

#[cfg(target_os = "linux")]
fn sync_file_system(file: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(file)?)
}

#[cfg(not(target_os = "linux"))]
fn sync_file_system(_file: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Linux reports failed writes of files to `syncfs` since 5.8, and of the journal since 5.17.
fn reports_syncfs_errors(release: &str) -> bool {
    release.split('.').map_while(|number| number.parse::<u32>().ok()).ge([5, 17])
}

/// An open file of the machine's file system.
#[derive(Clone, Debug)]
pub struct OsFile {
    file: Arc<File>,
    recent_writes: Arc<Mutex<RecentWrites>>,
    cache: Arc<PageCache>,
    faults: Arc<Injector>,
    syncs: bool,
}

impl OsFile {
    pub(super) fn read_at(
        &self,
        position: u64,
        buffer: &mut [u8],
        mode: ReadMode,
    ) -> io::Result<usize> {
        self.faults.before_read()?;
        if mode == ReadMode::MayBlock || self.cache.holds_everything.load(Ordering::Relaxed) {
            return self.file.read_at(buffer, position);
        }
        if self.cache.is_opaque.load(Ordering::Relaxed) {
            return self.read_recent(position, buffer);
        }
        match self.read_cached(position, buffer) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                if !self.is_on(&[TMPFS, RAMFS]) {
                    self.cache.is_opaque.store(true, Ordering::Relaxed);
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                self.cache.holds_everything.store(true, Ordering::Relaxed);
                self.file.read_at(buffer, position)
            }
            result => result,
        }
    }

    fn read_recent(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let recent = self.recent_writes.lock().bytes_from(position, Instant::now());
        if recent == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let bytes = buffer.len().min(usize::try_from(recent).unwrap_or(usize::MAX));
        self.file.read_at(&mut buffer[..bytes], position)
    }

    #[cfg(target_os = "linux")]
    fn is_on(&self, file_systems: &[u32]) -> bool {
        rustix::fs::fstatfs(&*self.file).is_ok_and(|system| {
            u32::try_from(system.f_type).is_ok_and(|magic| file_systems.contains(&magic))
        })
    }

    #[cfg(not(target_os = "linux"))]
    fn is_on(&self, _file_systems: &[u32]) -> bool {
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
        self.faults.before_update()?;
        let mut parts = parts;
        let start = position;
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
        if self.cache.is_opaque.load(Ordering::Relaxed) {
            self.recent_writes.lock().record(start..position, Instant::now());
        }
        Ok(())
    }

    pub(super) fn sync_data(&self) -> io::Result<()> {
        if self.syncs { self.sync_records() } else { self.faults.before_update() }
    }

    pub(super) fn sync_records(&self) -> io::Result<()> {
        self.faults.before_update()?;
        self.file.sync_data()
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        self.faults.before_update()?;
        // After a truncation to nothing, even of a new file, ext4 writes it out when it is closed.
        if self.size()? == len { Ok(()) } else { self.file.set_len(len) }
    }

    pub(super) fn links(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.nlink())
    }

    pub(super) fn size(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_writes_are_read_at_once_where_the_cache_is_opaque() {
        let disk = OsDisk::new();
        let directory = tempfile::tempdir().unwrap();
        disk.cache.is_opaque.store(true, Ordering::Relaxed);
        let path = directory.path().join("file");
        fs::write(&path, "old").unwrap();
        let file = disk.open(&path).unwrap();
        let mut buffer = [0; 8];
        file.write_vectored_at(3, &mut [IoSlice::new(b"new")]).unwrap();
        assert_eq!(file.read_at(3, &mut buffer, ReadMode::CachedOnly).unwrap(), 3);
        assert_eq!(&buffer[..3], b"new");
        let old = file.read_at(0, &mut buffer, ReadMode::CachedOnly);
        assert_eq!(old.unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn syncfs_does_not_cover_another_mount() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lock");
        fs::write(&path, "").unwrap();
        let lock = OsLock { file: OsDisk::new().open(&path).unwrap() };
        assert!(lock.shares_file_system(directory.path()));
        assert!(!lock.shares_file_system(Path::new("/dev")));
    }

    #[test]
    fn syncfs_is_trusted_from_linux_5_17_on() {
        assert!(["5.17.0", "6.1.0-18-amd64\n", "10.0.1"].into_iter().all(reports_syncfs_errors));
        assert!(!["5.8.18", "4.19.0-6", "5", "unknown"].into_iter().any(reports_syncfs_errors));
    }

    #[test]
    fn boot_id_is_taken_only_from_a_program_that_prints_one() {
        let printed = |script| printed_id("/bin/sh", &["-c", script]);
        assert_eq!(printed("echo 5A-17"), Some(b"5A-17\n".to_vec()));
        assert_eq!([printed("echo"), printed("echo unknown; exit 1")], [None, None]);
        assert_eq!(printed_id("/no/such/program", &[]), None);
    }
}
