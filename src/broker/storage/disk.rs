//! The file operations a log needs, on a real disk or on an in-memory one that can lose unsynced
//! data. It never keeps a file open by itself and never retries.
//!
//! After a crash, callers may rely on these and nothing else:
//!
//! - bytes written before a [`DiskFile::sync_data`] of their file;
//! - files created, renamed or removed before a [`Disk::sync_dir`] of their directory;
//! - both of these before a [`DiskLock::sync_file_system`].

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use protocol::ids::TimestampMs;

pub use self::faults::{FaultSwitch, InjectedFault};
pub use self::memory::{MemoryDisk, MemoryFile, Remains};
pub use self::os::{OsDisk, OsFile};

mod faults;
mod memory;
mod os;
mod recent_writes;

/// Whether a sync empties the whole cache of the device, as on macOS. That takes tens of
/// milliseconds, and the syncs of all nodes on the machine wait for each other.
pub const SYNCS_ARE_SLOW: bool = cfg!(target_os = "macos");

/// Whether a read may wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadMode {
    /// Read from the page cache, or fail with [`io::ErrorKind::WouldBlock`] immediately.
    CachedOnly,
    /// Wait for the disk if necessary.
    MayBlock,
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryEntry {
    /// The name without its path.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// A lock on a directory, held until it is dropped.
#[derive(Debug)]
pub struct DiskLock(LockKind);

#[derive(Debug)]
enum LockKind {
    Os(os::OsLock),
    Memory(memory::MemoryLock),
}

impl DiskLock {
    /// Whether [`Self::sync_file_system`] is as reliable here as a sync of each file.
    pub fn can_sync_file_system(&self) -> bool {
        match &self.0 {
            LockKind::Os(lock) => lock.can_sync_file_system(),
            LockKind::Memory(_) => true,
        }
    }

    /// Whether [`Self::sync_file_system`] is known to cover `path`, which may be a mount point or
    /// a link to another disk.
    pub fn shares_file_system(&self, path: &Path) -> bool {
        match &self.0 {
            LockKind::Os(lock) => lock.shares_file_system(path),
            LockKind::Memory(_) => true,
        }
    }

    /// Makes everything on the directory's file system durable. Fails if any write to it has
    /// failed since the lock was taken.
    pub fn sync_file_system(&self) -> io::Result<()> {
        match &self.0 {
            LockKind::Os(lock) => lock.sync_file_system(),
            LockKind::Memory(lock) => lock.sync_file_system(),
        }
    }
}

/// The file system that holds log directories. Clones share it.
#[derive(Clone, Debug)]
pub enum Disk {
    /// The machine's file system.
    Os(OsDisk),
    /// An in-memory file system, for simulations.
    Memory(MemoryDisk),
}

impl Disk {
    /// The machine's file system.
    #[must_use]
    pub fn os() -> Disk {
        Disk::Os(OsDisk::new())
    }

    /// The machine's file system, for data that is deleted when the process ends and so need not
    /// survive a power failure. Only [`DiskFile::sync_records`] syncs.
    #[must_use]
    pub fn temporary() -> Disk {
        Disk::Os(OsDisk::new().without_syncs())
    }

    /// An empty in-memory file system.
    #[must_use]
    pub fn memory() -> Disk {
        Disk::Memory(MemoryDisk::new())
    }

    /// Wraps the file system so that it has the fault that `switch` sets. A [`MemoryDisk`] stays
    /// as it is: it has faults of its own.
    #[must_use]
    pub fn with_faults(self, switch: Arc<FaultSwitch>) -> Disk {
        match self {
            Disk::Os(disk) => Disk::Os(disk.with_faults(switch)),
            Disk::Memory(_) => self,
        }
    }

    /// Ends the delays of [`InjectedFault::Slow`] for this value and its clones, so that their
    /// user can stop promptly.
    pub fn skip_delays(&self) {
        if let Disk::Os(disk) = self {
            disk.skip_delays();
        }
    }

    /// Opens a file that exists, for reading and writing.
    pub fn open(&self, path: &Path) -> io::Result<DiskFile> {
        match self {
            Disk::Os(disk) => disk.open(path).map(DiskFile::Os),
            Disk::Memory(disk) => disk.open(path).map(DiskFile::Memory),
        }
    }

    /// Opens a file for reading and writing, creating it if it is missing. Keeps its content.
    pub fn create(&self, path: &Path) -> io::Result<DiskFile> {
        match self {
            Disk::Os(disk) => disk.create(path).map(DiskFile::Os),
            Disk::Memory(disk) => disk.create(path).map(DiskFile::Memory),
        }
    }

    /// Creates a file that occupies `bytes` without writing them, if the file system can do that.
    pub(crate) fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.allocate(path, bytes),
            Disk::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Reads a whole file; for small ones.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self {
            Disk::Os(disk) => disk.read(path),
            Disk::Memory(disk) => disk.read(path),
        }
    }

    /// Size of the file at `path` in bytes.
    pub fn size(&self, path: &Path) -> io::Result<u64> {
        match self {
            Disk::Os(disk) => disk.size(path),
            Disk::Memory(disk) => disk.size(path),
        }
    }

    /// When the file at `path` was last written. An in-memory disk does not know.
    pub fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        match self {
            Disk::Os(disk) => disk.modified(path),
            Disk::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Whether `path` is an existing file or directory.
    pub fn exists(&self, path: &Path) -> io::Result<bool> {
        match self {
            Disk::Os(disk) => disk.exists(path),
            Disk::Memory(disk) => disk.exists(path),
        }
    }

    /// Whether opening a file may wait for a device.
    pub fn may_block(&self) -> bool {
        match self {
            Disk::Os(_) => true,
            Disk::Memory(_) => false,
        }
    }

    /// The entries of a directory, sorted by name.
    pub fn list(&self, dir: &Path) -> io::Result<Vec<DirectoryEntry>> {
        match self {
            Disk::Os(disk) => disk.list(dir),
            Disk::Memory(disk) => disk.list(dir),
        }
    }

    /// Free bytes on the file system of `path`, which must exist.
    pub fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        match self {
            Disk::Os(disk) => disk.free_bytes(path),
            Disk::Memory(disk) => Ok(disk.free_bytes()),
        }
    }

    /// Size in bytes of the file system of `path`, which must exist. An in-memory disk has no
    /// limit.
    pub fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        match self {
            Disk::Os(disk) => disk.total_bytes(path),
            Disk::Memory(_) => Ok(u64::MAX),
        }
    }

    /// Creates a directory and any missing parents, for their owner only: data directories hold
    /// the passwords of sources. Existing ones keep their permissions.
    pub fn create_dir(&self, dir: &Path) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.create_dir(dir),
            Disk::Memory(disk) => disk.create_dir(dir),
        }
    }

    /// Renames a file or directory, replacing any file at `to`.
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.rename(from, to),
            Disk::Memory(disk) => disk.rename(from, to),
        }
    }

    /// Gives a file a second name.
    pub fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.link(from, to),
            Disk::Memory(disk) => disk.link(from, to),
        }
    }

    /// Removes a file. Open handles to it keep working.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.remove(path),
            Disk::Memory(disk) => disk.remove(path),
        }
    }

    /// Removes a directory and everything in it.
    pub fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.remove_dir(dir),
            Disk::Memory(disk) => disk.remove_dir(dir),
        }
    }

    /// Makes the entries of a directory durable.
    pub fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match self {
            Disk::Os(disk) => disk.sync_dir(dir),
            Disk::Memory(disk) => disk.sync_dir(dir),
        }
    }

    /// Identifies the machine's current boot, if the system has an id for it. Within one boot,
    /// data written by a killed process survives, synced or not.
    pub fn boot_id(&self) -> Option<Vec<u8>> {
        match self {
            Disk::Os(disk) => disk.boot_id(),
            Disk::Memory(disk) => Some(disk.boot_id()),
        }
    }

    /// Locks the file at `path`, creating it if necessary; `None` if it is already locked.
    pub fn try_lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        let lock = match self {
            Disk::Os(disk) => disk.try_lock(path)?.map(LockKind::Os),
            Disk::Memory(disk) => disk.try_lock(path)?.map(LockKind::Memory),
        };
        Ok(lock.map(DiskLock))
    }

    /// Replaces the content of the file at `path`: after a crash it is the old or the new content,
    /// complete. Writes to a file with `.tmp` added to its name first.
    pub fn write_atomically(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".tmp");
        let temporary = Path::new(&temporary);
        let file = self.create(temporary)?;
        let written = file.set_len(0).and_then(|()| file.write_at(0, bytes));
        // On a full disk, the part that was written has taken the last free space.
        written.and_then(|()| file.sync_data()).inspect_err(|_| drop(self.remove(temporary)))?;
        self.rename(temporary, path)?;
        match path.parent() {
            Some(dir) => self.sync_dir(dir),
            None => Ok(()),
        }
    }
}

/// An open file. Clones share the handle, which closes when the last one is dropped.
#[derive(Clone, Debug)]
pub enum DiskFile {
    /// A file of the machine's file system.
    Os(OsFile),
    /// An in-memory file.
    Memory(MemoryFile),
}

impl DiskFile {
    /// Reads from `position` into `buffer`. Returns the number of bytes read, which may be fewer
    /// than the file has; 0 at the end.
    pub fn read_at(&self, position: u64, buffer: &mut [u8], mode: ReadMode) -> io::Result<usize> {
        match self {
            DiskFile::Os(file) => file.read_at(position, buffer, mode),
            DiskFile::Memory(file) => file.read_at(position, buffer),
        }
    }

    /// Writes all of `parts` in order, starting at `position`. A failure may leave some of the
    /// data written.
    pub fn write_vectored_at(&self, position: u64, parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        match self {
            DiskFile::Os(file) => file.write_vectored_at(position, parts),
            DiskFile::Memory(file) => file.write_vectored_at(position, parts),
        }
    }

    /// Writes all of `bytes` at `position`.
    pub fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_vectored_at(position, &mut [IoSlice::new(bytes)])
    }

    /// Makes the bytes durable.
    pub fn sync_data(&self) -> io::Result<()> {
        match self {
            DiskFile::Os(file) => file.sync_data(),
            DiskFile::Memory(file) => file.sync_data(),
        }
    }

    /// Like [`DiskFile::sync_data`], but also on a [temporary](Disk::temporary) disk, so that
    /// `flush.messages` has its real cost there.
    pub fn sync_records(&self) -> io::Result<()> {
        match self {
            DiskFile::Os(file) => file.sync_records(),
            DiskFile::Memory(file) => file.sync_data(),
        }
    }

    /// Truncates the file to `len` bytes, or extends it with zeros.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        match self {
            DiskFile::Os(file) => file.set_len(len),
            DiskFile::Memory(file) => file.set_len(len),
        }
    }

    /// How many names the file has.
    pub fn links(&self) -> io::Result<u64> {
        match self {
            DiskFile::Os(file) => file.links(),
            DiskFile::Memory(file) => file.links(),
        }
    }

    /// Size of the file in bytes.
    pub fn size(&self) -> io::Result<u64> {
        match self {
            DiskFile::Os(file) => file.size(),
            DiskFile::Memory(file) => file.size(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn read_all(file: &DiskFile) -> Vec<u8> {
        let mut bytes = vec![0; usize::try_from(file.size().unwrap()).unwrap()];
        let read = file.read_at(0, &mut bytes, ReadMode::MayBlock).unwrap();
        assert_eq!(read, bytes.len());
        bytes
    }

    /// Runs a check on both disks, which must behave alike.
    fn on_both(check: impl Fn(&Disk, PathBuf)) {
        let directory = tempfile::tempdir().unwrap();
        check(&Disk::os(), directory.path().join("d"));
        check(&Disk::memory(), PathBuf::from("/logs/d"));
    }

    #[test]
    fn files_hold_what_is_written_where_it_is_written() {
        on_both(|disk, dir| {
            disk.create_dir(&dir).unwrap();
            let path = dir.join("a");
            assert_eq!(disk.open(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
            let file = disk.create(&path).unwrap();
            let mut parts = [IoSlice::new(b"one "), IoSlice::new(b""), IoSlice::new(b"two")];
            file.write_vectored_at(2, &mut parts).unwrap();
            assert_eq!(read_all(&file), b"\0\0one two");
            file.write_at(0, b"> ").unwrap();
            file.set_len(5).unwrap();
            assert_eq!(disk.read(&path).unwrap(), b"> one");
            assert_eq!((disk.size(&path).unwrap(), file.size().unwrap()), (5, 5));
            assert_eq!(file.read_at(5, &mut [0; 4], ReadMode::MayBlock).unwrap(), 0);
            assert_eq!(file.read_at(90, &mut [0; 4], ReadMode::MayBlock).unwrap(), 0);
            file.sync_data().unwrap();
            let again = disk.create(&path).unwrap();
            assert_eq!(read_all(&again), b"> one");
        });
    }

    #[test]
    fn fresh_bytes_are_read_from_the_cache() {
        on_both(|disk, dir| {
            disk.create_dir(&dir).unwrap();
            let file = disk.create(&dir.join("a")).unwrap();
            file.write_at(0, b"cached").unwrap();
            let mut buffer = [0; 6];
            assert_eq!(file.read_at(0, &mut buffer, ReadMode::CachedOnly).unwrap(), 6);
            assert_eq!(&buffer, b"cached");
        });
    }

    #[test]
    fn many_parts_are_one_write() {
        on_both(|disk, dir| {
            disk.create_dir(&dir).unwrap();
            let file = disk.create(&dir.join("a")).unwrap();
            let bytes: Vec<u8> = (0..3_000u32).map(|at| u8::try_from(at % 251).unwrap()).collect();
            let mut parts: Vec<_> = bytes.chunks(1).map(IoSlice::new).collect();
            file.write_vectored_at(0, &mut parts).unwrap();
            assert_eq!(read_all(&file), bytes);
        });
    }

    #[test]
    fn names_are_listed_sorted_and_can_be_changed() {
        on_both(|disk, dir| {
            disk.create_dir(&dir.join("t-0")).unwrap();
            disk.create(&dir.join("b")).unwrap();
            disk.create(&dir.join("a")).unwrap();
            disk.create(&dir.join("t-0").join("inner")).unwrap();
            let names = |dir: &Path| -> Vec<String> {
                disk.list(dir).unwrap().into_iter().map(|entry| entry.name).collect()
            };
            assert_eq!(names(&dir), ["a", "b", "t-0"]);
            assert!(disk.list(&dir).unwrap()[2].is_dir);
            disk.rename(&dir.join("a"), &dir.join("b")).unwrap();
            disk.rename(&dir.join("t-0"), &dir.join("t-1")).unwrap();
            assert_eq!(names(&dir), ["b", "t-1"]);
            assert_eq!(names(&dir.join("t-1")), ["inner"]);
            disk.remove(&dir.join("b")).unwrap();
            assert!(!disk.exists(&dir.join("b")).unwrap());
            disk.remove_dir(&dir.join("t-1")).unwrap();
            disk.sync_dir(&dir).unwrap();
            assert!(names(&dir).is_empty());
            assert!(disk.list(&dir.join("t-1")).is_err());
        });
    }

    #[test]
    fn a_name_of_more_than_255_bytes_is_refused() {
        on_both(|disk, dir| {
            disk.create_dir(&dir.join("a".repeat(255))).unwrap();
            let refused = disk.rename(&dir.join("a".repeat(255)), &dir.join("a".repeat(256)));
            assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::InvalidFilename);
        });
    }

    #[test]
    fn a_removed_file_stays_readable_through_its_handle() {
        on_both(|disk, dir| {
            disk.create_dir(&dir).unwrap();
            let file = disk.create(&dir.join("a")).unwrap();
            file.write_at(0, b"still here").unwrap();
            disk.remove(&dir.join("a")).unwrap();
            assert_eq!(read_all(&file), b"still here");
        });
    }

    #[test]
    fn injected_faults_hit_open_files_until_they_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let switch = Arc::<FaultSwitch>::default();
        let disk = Disk::os().with_faults(Arc::clone(&switch));
        let file = disk.create(&directory.path().join("a")).unwrap();
        file.write_at(0, b"old").unwrap();
        switch.set(Some(InjectedFault::Full));
        assert!(crate::disk_space::is_full_at(disk.free_bytes(directory.path()).unwrap()));
        assert_eq!(read_all(&file), b"old");
        switch.set(Some(InjectedFault::Failing));
        assert!(file.read_at(0, &mut [0], ReadMode::MayBlock).is_err());
        assert!(file.write_at(0, b"new").is_err() && file.sync_data().is_err());
        switch.set(None);
        file.write_at(0, b"new").unwrap();
    }

    #[test]
    fn a_lock_has_one_holder() {
        on_both(|disk, dir| {
            disk.create_dir(&dir).unwrap();
            let lock = disk.try_lock(&dir.join(".lock")).unwrap();
            assert!(lock.is_some());
            assert!(disk.try_lock(&dir.join(".lock")).unwrap().is_none());
            drop(lock);
            assert!(disk.try_lock(&dir.join(".lock")).unwrap().is_some());
        });
    }

    #[test]
    fn an_atomic_write_replaces_the_file() {
        on_both(|disk, dir| {
            disk.create_dir(&dir).unwrap();
            let path = dir.join("checkpoint");
            disk.write_atomically(&path, b"a longer first text").unwrap();
            disk.write_atomically(&path, b"second").unwrap();
            assert_eq!(disk.read(&path).unwrap(), b"second");
            assert!(!disk.exists(&dir.join("checkpoint.tmp")).unwrap());
        });
    }
}
