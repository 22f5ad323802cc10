//! An in-memory store that can simulate a crash, with the loss of unflushed writes. Never starts a
//! thread and never waits, so that simulations are reproducible.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Error, MetadataStore, StoreKey, StoreWrite};

/// A metadata directory in memory. Clones share the directory: keep one to open it again.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    directory: Arc<Mutex<Directory>>,
}

#[derive(Debug, Default)]
struct Directory {
    live: Contents,
    durable: Contents,
    /// Grows with each opening and each crash; calls of earlier owners fail.
    opening: u64,
    open: bool,
    /// The number of flushes before the one that fails and closes the store.
    failing_flush: Option<u64>,
    flushes: u64,
    ignore_flushes: bool,
    is_full: bool,
}

#[derive(Clone, Debug, Default)]
struct Contents {
    values: BTreeMap<StoreKey, Vec<u8>>,
    entries: BTreeMap<u64, Vec<u8>>,
    snapshots: BTreeMap<String, Bytes>,
}

impl MemoryStore {
    /// An empty directory.
    #[must_use]
    pub fn new() -> MemoryStore {
        MemoryStore::default()
    }

    /// Loses everything, like a disk that was replaced. No member may have the store open.
    pub fn wipe(&self) {
        let mut directory = self.directory.lock();
        directory.live = Contents::default();
        directory.durable = Contents::default();
    }

    /// A backup: a new directory with what is durable in this one now.
    #[must_use]
    pub fn backup(&self) -> MemoryStore {
        let durable = self.directory.lock().durable.clone();
        let directory = Directory { live: durable.clone(), durable, ..Directory::default() };
        MemoryStore { directory: Arc::new(Mutex::new(directory)) }
    }

    /// Goes back to a backup. No member may have the store open.
    pub fn restore(&self, backup: &MemoryStore) {
        let contents = backup.directory.lock().durable.clone();
        let mut directory = self.directory.lock();
        directory.live = contents.clone();
        directory.durable = contents;
    }

    /// Drops unflushed writes, and makes every later call of the current owner fail.
    pub fn crash(&self) {
        let mut directory = self.directory.lock();
        directory.live = directory.durable.clone();
        directory.opening += 1;
        directory.open = false;
    }

    /// Makes a later flush fail: 0 is the next one, 1 the one after it.
    pub fn fail_flush_after(&self, flushes: u64) {
        self.directory.lock().failing_flush = Some(flushes);
    }

    /// With `true`, every flush reports success but makes nothing durable.
    pub fn ignore_flushes(&self, ignore: bool) {
        self.directory.lock().ignore_flushes = ignore;
    }

    /// With `true`, the disk is full: flushes and snapshots fail, and unflushed writes are lost.
    pub fn set_full(&self, is_full: bool) {
        self.directory.lock().is_full = is_full;
    }

    pub(crate) fn is_full(&self) -> bool {
        self.directory.lock().is_full
    }

    /// The number of flushes since the store was created.
    #[must_use]
    pub fn flushes(&self) -> u64 {
        self.directory.lock().flushes
    }

    pub(crate) fn open(&self) -> Result<OpenMemoryStore, Error> {
        let mut directory = self.directory.lock();
        if directory.open {
            return Err(Error::InUse { dir: PathBuf::from("memory") });
        }
        directory.opening += 1;
        directory.open = true;
        let opening = directory.opening;
        Ok(OpenMemoryStore { directory: Arc::clone(&self.directory), opening })
    }
}

/// The owner of a [`MemoryStore`].
pub(crate) struct OpenMemoryStore {
    directory: Arc<Mutex<Directory>>,
    opening: u64,
}

impl OpenMemoryStore {
    fn with<T>(&self, act: impl FnOnce(&mut Directory) -> T) -> Result<T, Error> {
        let mut directory = self.directory.lock();
        if directory.opening == self.opening {
            Ok(act(&mut directory))
        } else {
            Err(Error::Closed { reason: String::from("the node crashed") })
        }
    }
}

impl Directory {
    fn check_space(&mut self, action: &'static str) -> Result<(), Error> {
        if !self.is_full {
            return Ok(());
        }
        self.live = self.durable.clone();
        Err(Error::DiskFull { dir: PathBuf::from("memory"), action })
    }
}

impl Drop for OpenMemoryStore {
    fn drop(&mut self) {
        let mut directory = self.directory.lock();
        if directory.opening == self.opening {
            directory.open = false;
        }
    }
}

impl MetadataStore for OpenMemoryStore {
    fn get(&self, key: StoreKey) -> Result<Option<Vec<u8>>, Error> {
        self.with(|directory| directory.live.values.get(&key).cloned())
    }

    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        self.with(|directory| {
            let mut bytes = 0_usize;
            let fits = |(index, entry): &(&u64, &Vec<u8>)| {
                bytes = bytes.saturating_add(entry.len());
                **index == from || bytes <= bytes_max
            };
            let range = directory.live.entries.range(from..to.max(from));
            range.take_while(fits).map(|(index, entry)| (*index, entry.clone())).collect()
        })
    }

    fn write(&mut self, writes: Vec<StoreWrite>) -> Result<(), Error> {
        self.with(|directory| {
            for write in writes {
                directory.live.apply(write);
            }
        })
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.with(|directory| {
            directory.check_space("a flush")?;
            directory.flushes += 1;
            match directory.failing_flush {
                Some(0) => {
                    directory.failing_flush = None;
                    Err(Error::Io {
                        dir: PathBuf::from("memory"),
                        action: "a flush",
                        reason: String::from("it was told to fail"),
                    })
                }
                later => {
                    directory.failing_flush = later.map(|flushes| flushes - 1);
                    if !directory.ignore_flushes {
                        directory.durable = directory.live.clone();
                    }
                    Ok(())
                }
            }
        })?
    }

    fn write_snapshot(&mut self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        self.with(|directory| {
            directory.check_space("writing a snapshot")?;
            directory.live.snapshots.insert(name.to_owned(), bytes.clone());
            directory.durable.snapshots.insert(name.to_owned(), bytes.clone());
            Ok(())
        })?
    }

    fn read_snapshot(&self, name: &str) -> Result<Bytes, Error> {
        self.with(|directory| directory.live.snapshots.get(name).cloned())?.ok_or_else(|| {
            let reason = format!("the snapshot {name} is missing");
            Error::Corrupt { dir: PathBuf::from("memory"), reason }
        })
    }

    fn keep_only_snapshot(&mut self, name: &str) -> Result<(), Error> {
        self.with(|directory| {
            directory.live.snapshots.retain(|kept, _| kept == name);
            directory.durable.snapshots.retain(|kept, _| kept == name);
        })
    }
}

impl Contents {
    fn apply(&mut self, write: StoreWrite) {
        match write {
            StoreWrite::Put(key, value) => {
                self.values.insert(key, value);
            }
            StoreWrite::Entry(index, entry) => {
                self.entries.insert(index, entry);
            }
            StoreWrite::RemoveEntries(from, to) => {
                self.entries.retain(|index, _| *index < from || *index >= to);
            }
        }
    }
}
