//! The data directory of a cluster: the user's own, which is kept, or a temporary one, which is
//! always removed. Refuses a directory that does not fit the requested nodes; never changes their
//! files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::text::plural;
use storage::disk::Disk;

use crate::temporary::{self, TemporaryDir};

/// Where the data is. Dropping a temporary directory removes it.
#[derive(Debug)]
pub enum DataDirectory {
    /// Named by the user.
    Kept(PathBuf),
    /// Created for this run.
    Temporary(TemporaryDir),
}

impl DataDirectory {
    /// Opens the directory `named`, creating it if needed, or a temporary one for `command`. In
    /// the background, removes the temporary directories of killed runs.
    ///
    /// # Errors
    /// One sentence, when the directory cannot be created.
    pub fn open(named: Option<&Path>, command: &str) -> Result<DataDirectory> {
        let parent = std::env::temp_dir();
        let directory = match named {
            Some(path) => {
                let context = || {
                    let path = path.display();
                    format!("cannot create directory {path}: choose another with --dir")
                };
                Disk::os().create_dir(path).with_context(context)?;
                temporary::adopt(path).with_context(context)?;
                DataDirectory::Kept(path.to_owned())
            }
            None => DataDirectory::Temporary(TemporaryDir::create(&parent, command).context(
                "cannot create a temporary directory: set TMPDIR to a writable directory",
            )?),
        };
        std::thread::spawn(move || temporary::remove_abandoned(&parent));
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        match self {
            DataDirectory::Kept(path) => path,
            DataDirectory::Temporary(made) => made.path(),
        }
    }

    /// The directory to remove when the process exits without dropping this.
    pub fn temporary(&self) -> Option<PathBuf> {
        match self {
            DataDirectory::Kept(_) => None,
            DataDirectory::Temporary(made) => Some(made.path().to_owned()),
        }
    }

    /// The number of nodes that an earlier run had, counting from id `first`; `None` in a new
    /// directory.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn nodes(&self, first: usize) -> Result<Option<usize>> {
        let last = node_ids(self.path())?.pop_last();
        Ok(last.and_then(|last| last.checked_sub(first)?.checked_add(1)))
    }

    /// Refuses a directory made by a different set of nodes, because the cluster would wait
    /// forever for the missing voters, and one that has lost a node's data. Node ids count up from
    /// `first`.
    ///
    /// # Errors
    /// One sentence with what to do.
    pub fn check_nodes(&self, first: usize, nodes: usize) -> Result<()> {
        let path = self.path();
        let ids = node_ids(path)?;
        if let Some(lowest) = ids.first().filter(|lowest| **lowest < first) {
            bail!(
                "directory {} holds node-{lowest}, below --first-node-id {first}: start it with \
                 --first-node-id {lowest}, or choose another --dir",
                path.display()
            );
        }
        let held = ids.last().map_or(0, |last| last + 1 - first);
        if let Some(missing) = (first..first + held).find(|id| !ids.contains(id)) {
            let found: Vec<String> = ids.iter().map(|id| format!("node-{id}")).collect();
            let path = path.display();
            let found = found.join(", ");
            bail!(
                "directory {path} holds {found}, but not node-{missing}: restore \
                 node-{missing}'s directory, or choose an empty directory with --dir{}",
                // The directory does not say which node was the first.
                match ids.first() {
                    Some(lowest) if missing == first => format!(
                        " (or, if its first node was node-{lowest}, add --first-node-id {lowest})"
                    ),
                    _ => String::new(),
                }
            );
        }
        let node = |id: usize| path.join(format!("node-{id}"));
        let has_metadata = |id: usize| node(id).join("metadata").exists();
        if !(first..first + voter_count(held)).any(has_metadata)
            && ids.iter().any(|id| has_logs(&node(*id)))
        {
            let path = path.display();
            bail!(
                "directory {path} holds partition logs but no metadata, and a new cluster would \
                 not serve them: restore node-{first}/metadata, or choose another --dir"
            );
        }
        // Only voters store metadata, and two voters mean that there were three.
        if held == 2 && has_metadata(first + 1) {
            let path = path.display();
            let last = first + 2;
            bail!(
                "directory {path} lacks node-{last}: restore its directory, or choose another \
                 --dir"
            );
        }
        if held > 0 && (nodes < held || voter_count(nodes) != voter_count(held)) {
            let path = path.display();
            let missing_directory = if nodes > held {
                let last = first + nodes - 1;
                format!(" (or restore node-{last}'s directory if it is missing)")
            } else {
                String::new()
            };
            bail!(
                "directory {path} holds a cluster of {}, not {nodes}: start it with --nodes \
                 {held}{missing_directory}, or choose another --dir",
                plural(held, "node")
            );
        }
        Ok(())
    }
}

/// How many of the nodes of a development cluster are voters.
fn voter_count(nodes: usize) -> usize {
    if nodes < 3 { 1 } else { 3 }
}

fn has_logs(node: &Path) -> bool {
    storage::log_dir::holds_logs(&Disk::os(), &node.join("data")).unwrap_or(false)
}

/// The ids of the nodes that have a directory in `path`.
fn node_ids(path: &Path) -> Result<BTreeSet<usize>> {
    let context = || format!("cannot read directory {}", path.display());
    let mut ids = BTreeSet::new();
    for entry in std::fs::read_dir(path).with_context(context)? {
        let entry = entry.with_context(context)?;
        let name = entry.file_name();
        let id = name.to_str().and_then(|name| name.strip_prefix("node-"));
        if let Some(id) = id.and_then(|id| id.parse().ok())
            && entry.path().is_dir()
        {
            ids.insert(id);
        }
    }
    Ok(ids)
}

/// Attempts to remove a directory that writers still create files in, and the pause between them.
const REMOVALS_MAX: usize = 20;
const REMOVAL_PAUSE: Duration = Duration::from_millis(5);

/// Removes a temporary directory just before the process exits. Nodes may still be creating files
/// in it, hence more than one attempt.
pub fn remove_at_once(path: &Path) {
    for _ in 0..REMOVALS_MAX {
        if std::fs::remove_dir_all(path).is_ok() || !path.exists() {
            return;
        }
        std::thread::sleep(REMOVAL_PAUSE);
    }
    // The system cleans up whatever is left.
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directory_is_deleted_and_a_named_one_is_kept() {
        let temporary = DataDirectory::open(None, "test").unwrap();
        let path = temporary.path().to_owned();
        assert!(path.is_dir());
        let named = path.join("kept");
        drop(DataDirectory::open(Some(&named), "test").unwrap());
        assert!(named.is_dir());
        drop(temporary);
        assert!(!path.exists());
    }

    #[test]
    fn directory_of_three_nodes_requires_at_least_three() {
        let directory = DataDirectory::open(None, "test").unwrap();
        directory.check_nodes(1, 1).unwrap();
        for id in 1..=3 {
            std::fs::create_dir(directory.path().join(format!("node-{id}"))).unwrap();
        }
        directory.check_nodes(1, 3).unwrap();
        directory.check_nodes(1, 5).unwrap();
        let refused = directory.check_nodes(1, 1).unwrap_err().to_string();
        assert!(refused.contains("--nodes 3"), "{refused}");
    }

    #[test]
    fn logs_without_metadata_do_not_form_a_new_cluster() {
        let directory = DataDirectory::open(None, "test").unwrap();
        for id in 1..=3 {
            std::fs::create_dir_all(directory.path().join(format!("node-{id}/data/t-0"))).unwrap();
        }
        let refused = directory.check_nodes(1, 3).unwrap_err().to_string();
        assert!(refused.contains("restore node-1/metadata"), "{refused}");
        std::fs::create_dir(directory.path().join("node-2/metadata")).unwrap();
        directory.check_nodes(1, 3).unwrap();
    }

    #[test]
    fn missing_node_directory_is_reported() {
        let directory = DataDirectory::open(None, "test").unwrap();
        for id in [1, 3] {
            std::fs::create_dir(directory.path().join(format!("node-{id}"))).unwrap();
        }
        let refused = directory.check_nodes(1, 3).unwrap_err().to_string();
        assert!(refused.contains("holds node-1, node-3, but not node-2"), "{refused}");
        assert!(refused.contains("restore node-2's directory"), "{refused}");
        assert!(!refused.contains("--nodes"), "{refused}");
    }

    #[test]
    fn first_node_id_may_be_zero_but_cannot_change_later() {
        let directory = DataDirectory::open(None, "test").unwrap();
        for id in 0..3 {
            std::fs::create_dir(directory.path().join(format!("node-{id}"))).unwrap();
        }
        directory.check_nodes(0, 3).unwrap();
        let refused = directory.check_nodes(1, 3).unwrap_err().to_string();
        assert!(refused.contains("start it with --first-node-id 0"), "{refused}");
        std::fs::remove_dir(directory.path().join("node-0")).unwrap();
        let refused = directory.check_nodes(0, 3).unwrap_err().to_string();
        assert!(
            refused.contains("not node-0") && refused.contains("--first-node-id 1"),
            "{refused}"
        );
    }
}
