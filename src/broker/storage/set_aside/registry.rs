//! Counts the files that were set aside, and remembers which logs have any.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

pub(super) const DAMAGED: &str = ".damaged";
pub(super) const TORN: &str = ".torn";
pub(super) const REPLACED: &str = ".replaced";
pub(super) const DELAYED: &str = ".delayed.log";

/// The files that were set aside in one log directory.
#[derive(Default)]
pub(crate) struct SetAsideFiles {
    count: AtomicU64,
    /// The directories that have any, so that the others need not be listed.
    pub(super) directories: Mutex<BTreeSet<PathBuf>>,
}

impl SetAsideFiles {
    /// How many were set aside because of damage since the directory was opened.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Records a file that was just set aside because of damage.
    pub(crate) fn add(&self, path: &Path) {
        tracing::warn!(path = %path.display(), "a segment was set aside because of damage");
        self.count.fetch_add(1, Ordering::Relaxed);
        self.watch(path);
    }

    /// Has a file that was just set aside reviewed later.
    pub(crate) fn watch(&self, path: &Path) {
        self.directories.lock().extend(path.parent().map(Path::to_owned));
    }

    /// Records a file of a log that is being opened, if it was set aside earlier.
    pub(crate) fn on_listed(&self, directory: &Path, name: &str) {
        if [DAMAGED, TORN, REPLACED, DELAYED].iter().any(|suffix| name.contains(suffix)) {
            self.directories.lock().insert(directory.to_owned());
        }
    }
}
