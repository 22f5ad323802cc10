//! Remembers connections and reports in the user's configuration directory: one directory for each
//! standby, below `heliograph/standbys`. It stores paths and addresses, and no secrets.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::endpoint::Endpoint;
use super::machine::Machine;

const CONNECTION_FILE: &str = "connection.json";

/// The two clusters of a standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    pub from: Endpoint,
    pub on: Endpoint,
}

/// What one machine remembers.
#[derive(Clone)]
pub struct Memory {
    root: Option<PathBuf>,
}

impl Memory {
    pub fn of(machine: &dyn Machine) -> Memory {
        Memory {
            root: machine.configuration_directory().map(|base| base.join("heliograph/standbys")),
        }
    }

    /// The path of a standby's file; `None` without a home directory. A name may come from a
    /// cluster, so one that could lead to another directory has no path either.
    pub fn path(&self, name: &str, file: &str) -> Option<PathBuf> {
        Some(
            self.root
                .as_ref()
                .filter(|_| mirror::patterns::is_literal(name))?
                .join(name)
                .join(file),
        )
    }

    /// The names of all remembered standbys, sorted.
    pub fn names(&self) -> Vec<String> {
        let entries =
            self.root.as_ref().and_then(|root| std::fs::read_dir(root).ok()).into_iter().flatten();
        let known = entries.flatten().filter(|entry| entry.path().join(CONNECTION_FILE).exists());
        let mut names: Vec<_> =
            known.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// The connection of a standby, if it is remembered. An error names the `option` with which
    /// the operator can do without it.
    pub fn recall(&self, name: &str, option: &str) -> Result<Option<Remembered>> {
        let Some(path) = self.path(name, CONNECTION_FILE) else { return Ok(None) };
        let context = || format!("cannot read {}; delete it, or give {option}", path.display());
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(
                serde_json::from_slice(&bytes.with_context(context)?).with_context(context)?,
            )),
        }
    }

    /// Stores the connection of a standby.
    pub fn remember(&self, name: &str, connection: &Remembered) -> Result<()> {
        self.save(name, CONNECTION_FILE, &serde_json::to_string_pretty(connection)?).map(drop)
    }

    /// Deletes the connection of a standby. Its reports stay.
    pub fn forget(&self, name: &str) -> Result<()> {
        let Some(path) = self.path(name, CONNECTION_FILE) else { return Ok(()) };
        std::fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))
    }

    /// Replaces a file of a standby in one step, and returns its path.
    pub fn save(&self, name: &str, file: &str, text: &str) -> Result<PathBuf> {
        let path =
            self.path(name, file).context("there is no home directory; set XDG_CONFIG_HOME")?;
        let partial = path.with_extension("partial");
        let written = std::fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| std::fs::write(&partial, text))
            .and_then(|()| std::fs::rename(&partial, &path));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }
}
