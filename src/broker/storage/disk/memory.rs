//! An in-memory file system that simulates crashes: every file has live and durable bytes, every
//! directory live and durable names. It fails only when a test injects a fault.
//!
//! Gives only the guarantees of a journalling file system: a name is durable once its directory is
//! synced, bytes once their file is. A crash reverts everything to its durable state; older
//! handles fail.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use file::MemoryFile;
use protocol::batch::crc32c;

use super::DirectoryEntry;

type Inode = u64;

/// See [`MemoryDisk::on_rename`].
type RenameHook = Box<dyn FnMut(&Path, bool) -> Option<u64> + Send>;

const ROOT: Inode = 0;

/// Longest name, as on common file systems.
const NAME_BYTES_MAX: usize = 255;

/// An in-memory file system. Clones share it.
#[derive(Clone)]
pub struct MemoryDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<Inode, Node>,
    next: Inode,
    /// Number of crashes. Handles from before the last one fail.
    crashes: u64,
    locked: BTreeSet<PathBuf>,
    writes: u64,
    syncs: u64,
    fail_write_at: Option<u64>,
    panic_write_at: Option<u64>,
    before_write: Option<Box<dyn FnOnce() + Send>>,
    fail_sync_at: Option<u64>,
    halt_at_sync: Option<u64>,
    /// The number of changes of any kind so far.
    changes: u64,
    halt_at_change: Option<u64>,
    on_rename: Option<RenameHook>,
    halted: bool,
    full: bool,
    /// The free space to report.
    free_bytes: u64,
    ignore_syncs: bool,
}

enum Node {
    File(FileBytes),
    Dir(DirNames),
}

/// A file. Below `dirty_from`, `live` and `durable` are equal up to `lost_from`.
#[derive(Default)]
struct FileBytes {
    live: Vec<u8>,
    durable: Vec<u8>,
    dirty_from: usize,
    /// The shortest length since the last sync: the bytes behind it are new.
    shortest: usize,
    /// The start of the bytes that a failed sync did not write. As on Linux, the next sync
    /// succeeds without them, unless they are written again.
    lost_from: Option<usize>,
    was_linked: bool,
}

/// What a crash leaves of a file's unsynced changes. Systems write them when they like, and often
/// the new length before the new bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remains {
    /// Nothing: the file is as it was synced.
    Synced,
    /// The file was truncated if it was, and of the bytes added since, the first `written` are
    /// there and the next `blank` are zeros. Changes to other bytes are lost.
    Tail {
        /// Bytes that are there.
        written: u64,
        /// Zeros after them, at most up to the last length.
        blank: u64,
    },
}

#[derive(Default)]
struct DirNames {
    live: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
}

impl Default for MemoryDisk {
    fn default() -> MemoryDisk {
        MemoryDisk::new()
    }
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        write!(formatter, "MemoryDisk({} nodes, {} crashes)", state.nodes.len(), state.crashes)
    }
}

impl MemoryDisk {
    /// An empty file system.
    #[must_use]
    pub fn new() -> MemoryDisk {
        let state = State {
            nodes: BTreeMap::from([(ROOT, Node::Dir(DirNames::default()))]),
            next: ROOT + 1,
            free_bytes: u64::MAX,
            ..State::default()
        };
        MemoryDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// Loses everything that is not durable, releases all locks and cancels pending faults.
    /// Existing handles fail from now on.
    pub fn crash(&self) {
        self.crash_leaving(|_, _| Remains::Synced);
    }

    /// Crashes, but leaves a part of each file's unsynced changes. `seed` determines which.
    pub fn crash_unevenly(&self, seed: u64) {
        self.crash_leaving(|inode, added| {
            let random = [seed, inode].map(u64::to_le_bytes).concat();
            let [kind, written, blank, _] = crc32c(&random).to_le_bytes();
            let part = |share: u8| added.saturating_mul(u64::from(share)) / u64::from(u8::MAX);
            match kind % 4 {
                0 => Remains::Synced,
                _ => Remains::Tail { written: part(written), blank: part(blank) },
            }
        });
    }

    /// Crashes, but leaves of each file's unsynced changes what `leave(inode, added bytes)` says.
    /// Names are lost as in [`Self::crash`].
    pub fn crash_leaving(&self, mut leave: impl FnMut(u64, u64) -> Remains) {
        let mut state = self.state.lock();
        for (inode, node) in &mut state.nodes {
            match node {
                Node::File(file) => file.crash(|added| leave(*inode, added)),
                Node::Dir(names) => names.live = names.durable.clone(),
            }
        }
        state.forget_unreachable();
        state.crashes += 1;
        state.locked.clear();
        state.fail_write_at = None;
        state.fail_sync_at = None;
        state.halt_at_sync = None;
        state.panic_write_at = None;
        state.halt_at_change = None;
        state.on_rename = None;
        state.halted = false;
    }

    /// Makes the `nth` write from now fail after half of its bytes; 1 is the next.
    pub fn fail_write(&self, nth: u64) {
        let mut state = self.state.lock();
        state.fail_write_at = Some(state.writes + nth);
    }

    /// Makes the `nth` write from now panic, like a bug in its caller; 1 is the next.
    pub fn panic_at_write(&self, nth: u64) {
        let mut state = self.state.lock();
        state.panic_write_at = Some(state.writes + nth);
    }

    /// Makes the next write call `hook` first. If that blocks, only this write hangs.
    pub fn before_next_write(&self, hook: impl FnOnce() + Send + 'static) {
        self.state.lock().before_write = Some(Box::new(hook));
    }

    /// While `true`, no file can grow.
    pub fn set_full(&self, full: bool) {
        self.state.lock().full = full;
    }

    /// Sets the result of [`Disk::free_bytes`](super::Disk::free_bytes). Files can still grow.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.state.lock().free_bytes = bytes;
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.state.lock().free_bytes
    }

    /// Makes the `nth` sync from now, of a file or a directory, fail; 1 is the next. What it
    /// should have written to a file is lost, although readers still see it.
    pub fn fail_sync(&self, nth: u64) {
        let mut state = self.state.lock();
        state.fail_sync_at = Some(state.syncs + nth);
    }

    /// Cancels pending write and sync faults.
    pub fn mend(&self) {
        let mut state = self.state.lock();
        state.fail_write_at = None;
        state.fail_sync_at = None;
    }

    /// Blocks all changes from the `nth` sync from now on, including that sync, until the next
    /// crash.
    pub fn halt_at_sync(&self, nth: u64) {
        let mut state = self.state.lock();
        state.halt_at_sync = Some(state.syncs + nth);
    }

    /// Blocks all changes from the `nth` one from now on: creations, writes, renames, removals and
    /// syncs. Ends with [`Self::resume`] or the next crash.
    pub fn halt_at_change(&self, nth: u64) {
        let mut state = self.state.lock();
        state.halt_at_change = Some(state.changes + nth);
    }

    /// Calls `hook` before each rename, with the old path and whether it is a directory's. If the
    /// hook returns `nth`, the disk halts as in [`Self::halt_at_change`]; 1 is the rename itself.
    /// Ends with [`Self::resume`] or the next crash. The hook must not use the disk.
    pub fn on_rename(&self, hook: impl FnMut(&Path, bool) -> Option<u64> + Send + 'static) {
        self.state.lock().on_rename = Some(Box::new(hook));
    }

    /// Makes everything durable, as the system does by itself after a while.
    pub fn sync_all(&self) {
        for node in self.state.lock().nodes.values_mut() {
            match node {
                Node::File(file) => file.sync(),
                Node::Dir(names) => names.durable = names.live.clone(),
            }
        }
    }

    /// Allows changes again. Returns whether they were blocked.
    pub fn resume(&self) -> bool {
        let mut state = self.state.lock();
        state.halt_at_change = None;
        state.on_rename = None;
        std::mem::take(&mut state.halted)
    }

    /// While `true`, every sync succeeds but makes nothing durable: a disk that lies.
    pub fn ignore_syncs(&self, ignore: bool) {
        self.state.lock().ignore_syncs = ignore;
    }

    /// The number of writes so far.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.state.lock().writes
    }

    /// The number of syncs so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// A crash counts as a reboot.
    pub(super) fn boot_id(&self) -> Vec<u8> {
        self.state.lock().crashes.to_string().into_bytes()
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<MemoryFile> {
        let state = self.state.lock();
        let inode = state.find(path)?;
        state.file(inode)?;
        Ok(self.handle(inode, state.crashes))
    }

    pub(super) fn create(&self, path: &Path) -> io::Result<MemoryFile> {
        let mut state = self.state.lock();
        if let Ok(inode) = state.find(path) {
            state.file(inode)?;
            return Ok(self.handle(inode, state.crashes));
        }
        state.check_running()?;
        let (parent, name) = state.parent(path)?;
        let inode = state.add(Node::File(FileBytes::default()));
        state.names(parent)?.live.insert(name, inode);
        Ok(self.handle(inode, state.crashes))
    }

    fn handle(&self, inode: Inode, crashes: u64) -> MemoryFile {
        MemoryFile { disk: self.clone(), inode, crashes }
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state.lock();
        state.file(state.find(path)?).map(|file| file.live.clone())
    }

    pub(super) fn size(&self, path: &Path) -> io::Result<u64> {
        let state = self.state.lock();
        state.file(state.find(path)?).map(|file| length(&file.live))
    }

    pub(super) fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.state.lock().find(path).is_ok())
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut state = self.state.lock();
        let inode = state.find(dir)?;
        let names = state.names(inode)?.live.clone();
        let entries = names.into_iter().map(|(name, inode)| DirectoryEntry {
            name,
            is_dir: matches!(state.nodes.get(&inode), Some(Node::Dir(_))),
        });
        Ok(entries.collect())
    }

    pub(super) fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_running()?;
        let mut inode = ROOT;
        for name in names(dir)? {
            inode = match state.names(inode)?.live.get(&name) {
                Some(child) => *child,
                None => {
                    let child = state.add(Node::Dir(DirNames::default()));
                    state.names(inode)?.live.insert(name, child);
                    child
                }
            };
        }
        state.names(inode).map(|_| ())
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let is_dir = state.find(from).is_ok_and(|inode| state.file(inode).is_err());
        if let Some(nth) = state.on_rename.as_mut().and_then(|hook| hook(from, is_dir)) {
            state.halt_at_change = Some(state.changes + nth);
        }
        state.check_running()?;
        let inode = state.find(from)?;
        let (from_parent, from_name) = state.parent(from)?;
        let (to_parent, to_name) = state.parent(to)?;
        if let Ok(replaced) = state.find(to) {
            state.file(replaced)?;
        }
        state.names(from_parent)?.live.remove(&from_name);
        state.names(to_parent)?.live.insert(to_name, inode);
        Ok(())
    }

    pub(super) fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_running()?;
        let inode = state.find(from)?;
        let (parent, name) = state.parent(to)?;
        state.file_mut(inode)?.was_linked = true;
        state.names(parent)?.live.insert(name, inode);
        Ok(())
    }

    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_running()?;
        let inode = state.find(path)?;
        state.file(inode)?;
        let (parent, name) = state.parent(path)?;
        state.names(parent)?.live.remove(&name);
        Ok(())
    }

    pub(super) fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_running()?;
        let inode = state.find(dir)?;
        state.names(inode)?;
        let (parent, name) = state.parent(dir)?;
        state.names(parent)?.live.remove(&name);
        Ok(())
    }

    pub(super) fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.find(dir)?;
        if state.begin_sync()? {
            let names = state.names(inode)?;
            names.durable = names.live.clone();
        }
        Ok(())
    }

    pub(super) fn try_lock(&self, path: &Path) -> io::Result<Option<MemoryLock>> {
        self.create(path)?;
        let mut state = self.state.lock();
        let crashes = state.crashes;
        let path = path.to_owned();
        let free = state.locked.insert(path.clone());
        Ok(free.then(|| MemoryLock { disk: self.clone(), path, crashes }))
    }
}

impl State {
    fn add(&mut self, node: Node) -> Inode {
        let inode = self.next;
        self.next += 1;
        self.nodes.insert(inode, node);
        inode
    }

    fn find(&self, path: &Path) -> io::Result<Inode> {
        let mut inode = ROOT;
        for name in names(path)? {
            inode = match self.nodes.get(&inode) {
                Some(Node::Dir(names)) => *names.live.get(&name).ok_or_else(|| missing(path))?,
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => return Err(missing(path)),
            };
        }
        Ok(inode)
    }

    fn parent(&self, path: &Path) -> io::Result<(Inode, String)> {
        let name = names(path)?.pop().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.find(path.parent().unwrap_or(Path::new("")))?, name))
    }

    fn names(&mut self, inode: Inode) -> io::Result<&mut DirNames> {
        match self.nodes.get_mut(&inode) {
            Some(Node::Dir(names)) => Ok(names),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn file(&self, inode: Inode) -> io::Result<&FileBytes> {
        match self.nodes.get(&inode) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn file_mut(&mut self, inode: Inode) -> io::Result<&mut FileBytes> {
        match self.nodes.get_mut(&inode) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Counts a change. Fails if the disk has halted.
    fn check_running(&mut self) -> io::Result<()> {
        self.changes += 1;
        self.halted |= self.halt_at_change == Some(self.changes);
        if self.halted { Err(io::Error::other("the disk has halted")) } else { Ok(()) }
    }

    /// Fails if the disk is full and the file would have to grow to `end`.
    fn check_space(&self, inode: Inode, end: usize) -> io::Result<()> {
        if self.full && end > self.file(inode)?.live.len() {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full on purpose"));
        }
        Ok(())
    }

    /// Counts a sync. Returns whether it takes effect.
    fn begin_sync(&mut self) -> io::Result<bool> {
        self.syncs += 1;
        if self.halt_at_sync == Some(self.syncs) {
            self.halted = true;
        }
        self.check_running()?;
        if self.fail_sync_at == Some(self.syncs) {
            self.fail_sync_at = None;
            return Err(io::Error::other("a sync failed on purpose"));
        }
        Ok(!self.ignore_syncs)
    }

    fn forget_unreachable(&mut self) {
        let mut reachable = BTreeSet::new();
        let mut pending = vec![ROOT];
        while let Some(inode) = pending.pop() {
            reachable.insert(inode);
            if let Some(Node::Dir(names)) = self.nodes.get(&inode) {
                pending.extend(names.live.values());
            }
        }
        self.nodes.retain(|inode, _| reachable.contains(inode));
    }
}

/// A locked path.
#[derive(Debug)]
pub(super) struct MemoryLock {
    disk: MemoryDisk,
    path: PathBuf,
    crashes: u64,
}

impl MemoryLock {
    pub(super) fn sync_file_system(&self) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        let fails = state.fail_sync_at == Some(state.syncs + 1);
        let begun = state.begin_sync();
        for node in state.nodes.values_mut() {
            match (node, &begun) {
                (Node::File(file), Ok(true)) => file.sync(),
                (Node::Dir(names), Ok(true)) => names.durable = names.live.clone(),
                (Node::File(file), Err(_)) if fails => file.fail_sync(),
                (_, Ok(false) | Err(_)) => {}
            }
        }
        begun.map(drop)
    }
}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        let mut state = self.disk.state.lock();
        if state.crashes == self.crashes {
            state.locked.remove(&self.path);
        }
    }
}

/// The names in a path, without the root and `.`.
fn names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::RootDir | Component::CurDir => {}
            Component::Normal(name) => {
                let name = name.to_str().filter(|name| name.len() <= NAME_BYTES_MAX);
                names.push(name.ok_or(io::ErrorKind::InvalidFilename)?.to_owned());
            }
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::ErrorKind::InvalidFilename.into());
            }
        }
    }
    Ok(names)
}

fn missing(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display()))
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).expect("bytes in memory are fewer than 2^64")
}

fn in_memory(position: u64) -> io::Result<usize> {
    usize::try_from(position).map_err(|_| io::ErrorKind::FileTooLarge.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use std::io::IoSlice;

    use super::*;

    fn written(file: &MemoryFile, position: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_vectored_at(position, &mut [IoSlice::new(bytes)])
    }

    #[test]
    fn a_crash_takes_back_what_was_not_synced() {
        let disk = MemoryDisk::new();
        let path = Path::new("/d/a");
        disk.create_dir(Path::new("/d")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let file = disk.create(path).unwrap();
        written(&file, 0, b"synced").unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        written(&file, 6, b" and not").unwrap();
        written(&file, 0, b"S").unwrap();
        disk.create(Path::new("/d/b")).unwrap();
        disk.crash();
        assert_eq!(disk.read(path).unwrap(), b"synced");
        assert!(!disk.exists(Path::new("/d/b")).unwrap());
        assert!(file.size().is_err(), "a handle from before the crash fails");
        assert_eq!(disk.open(path).unwrap().size().unwrap(), 6);
    }

    #[test]
    fn names_are_durable_with_their_directory_only() {
        let disk = MemoryDisk::new();
        disk.create_dir(Path::new("/d")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let file = disk.create(Path::new("/d/a.tmp")).unwrap();
        written(&file, 0, b"x").unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        disk.rename(Path::new("/d/a.tmp"), Path::new("/d/a")).unwrap();
        disk.crash();
        assert!(disk.exists(Path::new("/d/a.tmp")).unwrap());
        disk.rename(Path::new("/d/a.tmp"), Path::new("/d/a")).unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        disk.remove(Path::new("/d/a")).unwrap();
        disk.crash();
        assert_eq!(disk.read(Path::new("/d/a")).unwrap(), b"x");
    }

    #[test]
    fn a_crash_can_leave_a_part_of_what_was_not_synced() {
        let tail = |written, blank| Remains::Tail { written, blank };
        let cases: [(Remains, &[u8]); 5] = [
            (Remains::Synced, b"one two"),
            (tail(0, 0), b"one"),
            (tail(3, 0), b"one, t"),
            (tail(3, 2), b"one, t\0\0"),
            (tail(99, 99), b"one, three"),
        ];
        for (remains, expected) in cases {
            let disk = MemoryDisk::new();
            let file = disk.create(Path::new("/a")).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            written(&file, 0, b"one two").unwrap();
            file.sync_data().unwrap();
            file.set_len(3).unwrap();
            written(&file, 3, b", three").unwrap();
            disk.crash_leaving(|_, added| {
                assert_eq!(added, 7);
                remains
            });
            assert_eq!(disk.read(Path::new("/a")).unwrap(), expected, "{remains:?}");
            disk.crash_leaving(|_, _| panic!("everything is durable now"));
        }
    }

    #[test]
    fn ordered_faults_come_when_ordered() {
        let disk = MemoryDisk::new();
        let file = disk.create(Path::new("/a")).unwrap();
        disk.fail_write(2);
        written(&file, 0, b"one").unwrap();
        assert!(written(&file, 3, b"four").is_err());
        assert_eq!(disk.read(Path::new("/a")).unwrap(), b"onefo", "half of it was written");
        written(&file, 3, b"four").unwrap();
        disk.fail_sync(1);
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        disk.set_full(true);
        let grown = written(&file, 0, b"longer than before");
        assert_eq!(grown.unwrap_err().kind(), io::ErrorKind::StorageFull);
        written(&file, 0, b"two").unwrap();
        disk.set_full(false);
        written(&file, 0, b"longer than before").unwrap();
        disk.halt_at_sync(1);
        assert!(file.sync_data().is_err());
        assert!(written(&file, 0, b"x").is_err());
        assert!(disk.create(Path::new("/b")).is_err());
    }

    #[test]
    fn a_failed_sync_loses_what_is_not_written_again() {
        for again in [false, true] {
            let disk = MemoryDisk::new();
            let file = disk.create(Path::new("/a")).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            written(&file, 0, b"one").unwrap();
            file.sync_data().unwrap();
            written(&file, 3, b"two").unwrap();
            disk.fail_sync(1);
            assert!(file.sync_data().is_err());
            assert_eq!(disk.read(Path::new("/a")).unwrap(), b"onetwo");
            if again {
                written(&file, 3, b"two").unwrap();
            }
            file.sync_data().unwrap();
            disk.crash();
            let left: &[u8] = if again { b"onetwo" } else { b"one\0\0\0" };
            assert_eq!(disk.read(Path::new("/a")).unwrap(), left);
        }
    }

    #[test]
    fn a_lying_disk_makes_nothing_durable() {
        let disk = MemoryDisk::new();
        disk.ignore_syncs(true);
        disk.create(Path::new("/a")).unwrap().sync_data().unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        disk.crash();
        assert!(!disk.exists(Path::new("/a")).unwrap());
    }

    #[derive(Clone, Debug)]
    enum FileAction {
        Write(u64, Vec<u8>),
        SetLen(u64),
        Sync,
        Crash,
    }

    fn step() -> impl Strategy<Value = FileAction> {
        prop_oneof![
            4 => (0u64..40, proptest::collection::vec(any::<u8>(), 0..20))
                .prop_map(|(position, bytes)| FileAction::Write(position, bytes)),
            1 => (0u64..60).prop_map(FileAction::SetLen),
            2 => Just(FileAction::Sync),
            1 => Just(FileAction::Crash),
        ]
    }

    proptest! {
        #![proptest_config(crate::proptest_config())]

        #[test]
        fn a_crash_always_leaves_the_last_synced_bytes(
            steps in proptest::collection::vec(step(), 0..40),
        ) {
            let path = Path::new("/a");
            let disk = MemoryDisk::new();
            let mut file = disk.create(path).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            let mut live = Vec::new();
            let mut durable = Vec::new();
            for step in steps {
                match step {
                    FileAction::Write(position, bytes) => {
                        written(&file, position, &bytes).unwrap();
                        let position = usize::try_from(position).unwrap();
                        let end = position + bytes.len();
                        live.resize(live.len().max(end), 0);
                        live[position..end].copy_from_slice(&bytes);
                    }
                    FileAction::SetLen(len) => {
                        file.set_len(len).unwrap();
                        live.resize(usize::try_from(len).unwrap(), 0);
                    }
                    FileAction::Sync => {
                        file.sync_data().unwrap();
                        durable.clone_from(&live);
                    }
                    FileAction::Crash => {
                        disk.crash();
                        file = disk.open(path).unwrap();
                        live.clone_from(&durable);
                    }
                }
                prop_assert_eq!(&disk.read(path).unwrap(), &live);
            }
        }
    }
}
