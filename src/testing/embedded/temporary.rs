//! Temporary directories that do not pile up when their processes are killed.
//!
//! The owner holds an exclusive lock on a file in its directory, which the kernel releases however
//! the process ends. The file is named after the directory, so a copy under another name does not
//! count as temporary. Others probe with shared locks, and so never look like an owner.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

const PREFIX: &str = "heliograph-";

/// A private directory that is removed on drop, or else by a later [`remove_abandoned`].
#[derive(Debug)]
pub struct TemporaryDir {
    directory: TempDir,
    _lock: File,
}

/// Whether the process that created a directory still runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryOwner {
    Running,
    Gone,
}

impl TemporaryDir {
    /// Creates `heliograph-PURPOSE-RANDOM` in `parent`.
    ///
    /// # Errors
    /// The directory or its lock file cannot be created.
    pub fn create(parent: &Path, purpose: &str) -> io::Result<TemporaryDir> {
        let directory = tempfile::Builder::new()
            .prefix(&format!("{PREFIX}{purpose}-"))
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        // Locked before it gets its name, or another process could find it free in between.
        let lock = tempfile::NamedTempFile::new_in(directory.path())?;
        lock.as_file().lock()?;
        let lock = lock.persist(lock_path(directory.path()))?;
        Ok(TemporaryDir { directory, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        // After a failure, the drop of the field tries again.
        let _ = remove(self.path());
    }
}

/// This user's temporary directories in `parent` whose owner is in the given state.
///
/// # Errors
/// `parent` cannot be read.
pub fn list(parent: &Path, state: DirectoryOwner) -> io::Result<Vec<PathBuf>> {
    let user = rustix::process::geteuid().as_raw();
    let paths = fs::read_dir(parent)?.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| has_prefix(path) && owner(path, user) == Some(state)).collect())
}

/// Removes the directories that killed processes of this user have left in `parent`.
pub fn remove_abandoned(parent: &Path) {
    for path in list(parent, DirectoryOwner::Gone).unwrap_or_default() {
        if let Err(error) = remove(&path) {
            // Most likely another process is removing it, too.
            tracing::debug!(%error, path = %path.display(), "an abandoned directory stays");
        }
    }
}

/// Exempts an abandoned directory from removal, because the user has named it, or a directory in
/// it, as one to keep.
///
/// # Errors
/// `path` does not exist, or the lock file cannot be removed.
pub fn adopt(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    let user = rustix::process::geteuid().as_raw();
    path.ancestors()
        .filter(|path| has_prefix(path) && owner(path, user) == Some(DirectoryOwner::Gone))
        .try_for_each(|path| fs::remove_file(lock_path(path)))
}

fn has_prefix(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
}

/// The lock file is removed last, so that the next start continues an interrupted removal.
///
/// Each node's directory gets a thread: some file systems wait for the device at every block that
/// they free, which is most of the time that a test cluster takes to stop.
fn remove(path: &Path) -> io::Result<()> {
    std::thread::scope(|scope| {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                // What this fails to remove is tried again below, and reported then.
                std::thread::Builder::new()
                    .spawn_scoped(scope, move || fs::remove_dir_all(entry.path()))?;
            }
        }
        io::Result::Ok(())
    })?;
    fs::remove_dir_all(path)
}

/// `None` unless `path` is a temporary directory that nobody but `user` can have written to.
/// Symbolic links are not followed.
fn owner(path: &Path, user: u32) -> Option<DirectoryOwner> {
    let found = fs::symlink_metadata(path).ok()?;
    let lock = lock_path(path);
    let is_private = found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0;
    if !is_private || !fs::symlink_metadata(&lock).ok()?.is_file() {
        return None;
    }
    match File::open(lock).ok()?.try_lock_shared() {
        Ok(()) => Some(DirectoryOwner::Gone),
        Err(TryLockError::WouldBlock) => Some(DirectoryOwner::Running),
        Err(TryLockError::Error(_)) => None,
    }
}

fn lock_path(directory: &Path) -> PathBuf {
    directory.join(directory.file_name().unwrap_or_default()).with_added_extension("lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn abandoned(parent: &Path) -> PathBuf {
        let made = std::mem::ManuallyDrop::new(TemporaryDir::create(parent, "dev").unwrap());
        let TemporaryDir { directory, _lock: lock } = &*made;
        fs::create_dir_all(directory.path().join("node-1/data")).unwrap();
        lock.unlock().unwrap();
        directory.path().to_owned()
    }

    #[test]
    fn only_abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let parent = parent.path();
        let running = TemporaryDir::create(parent, "dev").unwrap();
        let [killed, adopted, shared, original] = [parent; 4].map(abandoned);
        adopt(&adopted).unwrap();
        fs::set_permissions(&shared, Permissions::from_mode(0o777)).unwrap();
        let renamed = parent.join("heliograph-backup");
        fs::rename(original, &renamed).unwrap();
        let linked = abandoned(running.path());
        std::os::unix::fs::symlink(&linked, parent.join(linked.file_name().unwrap())).unwrap();

        remove_abandoned(parent);
        assert!(!killed.exists());
        for kept in [adopted, shared, renamed, linked] {
            assert!(kept.join("node-1/data").exists(), "{}", kept.display());
        }
        assert_eq!(list(parent, DirectoryOwner::Running).unwrap(), [running.path()]);
    }

    #[test]
    fn adoption_covers_enclosing_directories_and_spares_foreign_lock_files() {
        let parent = tempfile::tempdir().unwrap();
        let kept = abandoned(parent.path()).join("node-1");
        fs::write(lock_path(&kept), "the user's").unwrap();
        adopt(&kept).unwrap();
        remove_abandoned(parent.path());
        assert!(lock_path(&kept).exists());
    }

    #[test]
    fn directories_of_other_users_are_ignored() {
        let parent = tempfile::tempdir().unwrap();
        let path = abandoned(parent.path());
        let user = rustix::process::geteuid().as_raw();
        assert_eq!(owner(&path, user), Some(DirectoryOwner::Gone));
        assert_eq!(owner(&path, user + 1), None);
    }

    #[test]
    fn a_concurrent_probe_is_not_mistaken_for_the_owner() {
        let parent = tempfile::tempdir().unwrap();
        let path = abandoned(parent.path());
        let probe = File::open(lock_path(&path)).unwrap();
        probe.lock_shared().unwrap();
        assert_eq!(list(parent.path(), DirectoryOwner::Gone).unwrap(), [path]);
    }
}
