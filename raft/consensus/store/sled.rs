//! A store on disk: sled for the log and the small values, plain files for the snapshots. Blocks,
//! so it runs on its own thread.
//!
//! ```text
//! <dir>/raft/                              sled: tree "entries" (key: index, 8 bytes, and number
//!                                          of the piece, 4 bytes, big endian), default tree (key:
//!                                          name of the value)
//! <dir>/member                             exists once there was a member: sled opens some
//!                                          damaged files as empty ones, and a member must not
//!                                          start from scratch
//! <dir>/snapshots/<index>-<term>.snapshot  one envelope each
//! <dir>/snapshots/*.tmp                    left by a crash, see `leftovers`
//! ```
//!
//! sled's own flush is a sync_file_range, which protects against a process crash but not a power
//! failure: a flush here adds an fdatasync of sled's file. sled never syncs the separate files
//! ("blobs") it puts large pages into, so entries are split into small pieces. A snapshot file is
//! written under a temporary name, synced, renamed, and its directory synced, before sled learns
//! its name.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;

use super::super::error::panic_message;
use super::{Error, MetadataStore, StoreKey, StoreWrite};

mod leftovers;

/// sled's page cache. Entries are read from memory first, so a small one is enough.
const CACHE_BYTES: u64 = 1 << 20;

/// How often a closed store checks whether sled has released its lock.
const UNLOCK_ATTEMPTS: u32 = 2_000;

const UNLOCK_RETRY_PAUSE: Duration = Duration::from_millis(1);

const MARKER: &str = "member";

/// Bytes of an entry under one key. sled writes up to about 20 neighbouring keys as one page, and
/// a page above 128 KiB, a quarter of a segment, as a blob.
const PIECE_BYTES: usize = 4 << 10;

/// Bytes of an entry's key.
const KEY_BYTES: usize = 12;

/// The worst failure that flushed writes survive.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Durability {
    ProcessCrash,
    PowerFailure,
}

/// The owner of a metadata directory on disk.
pub(crate) struct SledStore {
    dir: PathBuf,
    db: ::sled::Db,
    entries: ::sled::Tree,
    /// sled's file, to be synced; `None` if writes need not survive a power failure.
    file: Option<File>,
    /// Whether `<dir>/member` exists.
    marked: bool,
}

impl SledStore {
    /// Opens or creates the store in `dir`.
    ///
    /// # Errors
    /// [`Error::InUse`], [`Error::Corrupt`], [`Error::DiskFull`] or [`Error::Io`]; sled's panics
    /// on damaged files become [`Error::Corrupt`] too.
    pub(crate) fn open(dir: &Path, durability: Durability) -> Result<SledStore, Error> {
        for name in ["snapshots", "raft"] {
            storage::disk::Disk::os()
                .create_dir(&dir.join(name))
                .map_err(|error| Error::from_io(dir, "making the directory", &error))?;
        }
        leftovers::remove(dir)?;

        // After a failure, the next attempt must not find the lock of this one.
        SledStore::open_sled(dir, durability).inspect_err(|_| SledStore::wait_until_unlocked(dir))
    }

    fn open_sled(dir: &Path, durability: Durability) -> Result<SledStore, Error> {
        let config = ::sled::Config::new()
            .path(dir.join("raft"))
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None);
        let (db, entries) = guarded(dir, || {
            let db = config.open()?;
            let entries = db.open_tree("entries")?;
            Ok((db, entries))
        })?;
        let file = match durability {
            Durability::ProcessCrash => None,
            Durability::PowerFailure => Some(
                File::open(dir.join("raft").join("db"))
                    .map_err(|e| Error::from_io(dir, "opening sled's file", &e))?,
            ),
        };
        let marked = dir.join(MARKER).exists();
        let mut store = SledStore { dir: dir.to_owned(), db, entries, file, marked };
        if marked && store.get(StoreKey::Identity)?.is_none() {
            return Err(Error::Corrupt {
                dir: dir.to_owned(),
                reason: String::from("sled finds no data, but there was a member here"),
            });
        }
        store.ensure_marker()?;
        Ok(store)
    }

    /// Waits for the lock of a store that was dropped: sled's own threads may hold it a little
    /// longer. Gives up after a while, since a new owner may have taken it.
    pub(crate) fn wait_until_unlocked(dir: &Path) {
        let Ok(file) = File::open(dir.join("raft").join("db")) else { return };
        for _ in 0..UNLOCK_ATTEMPTS {
            match file.try_lock() {
                Err(TryLockError::WouldBlock) => std::thread::sleep(UNLOCK_RETRY_PAUSE),
                Ok(()) | Err(TryLockError::Error(_)) => break,
            }
        }
    }

    /// Creates the marker once the store has an identity.
    fn ensure_marker(&mut self) -> Result<(), Error> {
        if self.marked || self.get(StoreKey::Identity)?.is_none() {
            return Ok(());
        }
        self.create_marker()
            .map_err(|error| Error::from_io(&self.dir, "marking the directory", &error))?;
        self.marked = true;
        Ok(())
    }

    fn survives_power_failure(&self) -> bool {
        self.file.is_some()
    }

    fn create_marker(&self) -> io::Result<()> {
        File::create(self.dir.join(MARKER))?;
        if self.survives_power_failure() {
            File::open(self.dir.join("raft"))?.sync_all()?;
            File::open(&self.dir)?.sync_all()?;
        }
        Ok(())
    }

    fn write_snapshot_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.snapshots().join(format!("{name}.tmp"));
        let path = self.snapshots().join(name);
        let mut file = File::create(&temporary)?;
        let sync =
            |file: &File| if self.survives_power_failure() { file.sync_all() } else { Ok(()) };
        if let Err(error) = file.write_all(bytes).and_then(|()| sync(&file)) {
            // It may have taken the last free space, without which the store is not opened again.
            drop(fs::remove_file(&temporary));
            return Err(error);
        }
        drop(file);

        fs::rename(&temporary, &path)?;
        if self.survives_power_failure() {
            File::open(self.snapshots())?.sync_all()?;
        }
        Ok(())
    }

    fn snapshots(&self) -> PathBuf {
        self.dir.join("snapshots")
    }

    fn guarded<T>(&self, act: impl FnOnce() -> ::sled::Result<T>) -> Result<T, Error> {
        guarded(&self.dir, act)
    }

    fn index_of(&self, key: &[u8]) -> Result<u64, Error> {
        let index = key.first_chunk::<8>().filter(|_| key.len() == KEY_BYTES);
        index.map(|bytes| u64::from_be_bytes(*bytes)).ok_or_else(|| Error::Corrupt {
            dir: self.dir.clone(),
            reason: format!("an entry's key has {} bytes, expected {KEY_BYTES}", key.len()),
        })
    }
}

/// The key of an entry's piece; with piece 0, also where a range of entries starts or ends.
fn entry_key(index: u64, piece: u32) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&piece.to_be_bytes());
    key
}

impl MetadataStore for SledStore {
    fn get(&self, key: StoreKey) -> Result<Option<Vec<u8>>, Error> {
        let value = self.guarded(|| self.db.get(key.name()))?;
        Ok(value.map(|bytes| bytes.to_vec()))
    }

    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let mut entries: Vec<(u64, Vec<u8>)> = Vec::new();
        let mut bytes = 0_usize;
        let range = entry_key(from, 0)..entry_key(to.max(from), 0);
        let mut pieces = self.guarded(|| Ok(self.entries.range(range)))?;
        while let Some((key, piece)) = self.guarded(|| pieces.next().transpose())? {
            let index = self.index_of(&key)?;
            bytes = bytes.saturating_add(piece.len());
            match entries.last_mut() {
                Some((last, entry)) if *last == index => entry.extend_from_slice(&piece),
                Some(_) if bytes > bytes_max => break,
                None | Some(_) => entries.push((index, piece.to_vec())),
            }
        }
        Ok(entries)
    }

    /// Writes the small values first, then all entries in one atomic batch: after a purge, sled's
    /// log has the new start of the Raft log before the entries are removed.
    fn write(&mut self, writes: Vec<StoreWrite>) -> Result<(), Error> {
        self.guarded(|| {
            let mut batch = ::sled::Batch::default();
            for write in writes {
                match write {
                    StoreWrite::Put(key, value) => {
                        self.db.insert(key.name(), value)?;
                    }
                    StoreWrite::Entry(index, entry) => {
                        for (number, piece) in (0_u32..).zip(entry.chunks(PIECE_BYTES)) {
                            batch.insert(&entry_key(index, number), piece);
                        }
                    }
                    StoreWrite::RemoveEntries(from, to) => {
                        let range = entry_key(from, 0)..entry_key(to.max(from), 0);
                        for key in self.entries.range(range).keys() {
                            batch.remove(key?);
                        }
                    }
                }
            }
            self.entries.apply_batch(batch)
        })
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.guarded(|| self.db.flush())?;
        if let Some(file) = &self.file {
            file.sync_data().map_err(|error| Error::from_io(&self.dir, "a flush", &error))?;
        }
        self.ensure_marker()
    }

    fn write_snapshot(&mut self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        self.write_snapshot_file(name, bytes)
            .map_err(|error| Error::from_io(&self.dir, "writing a snapshot", &error))
    }

    fn read_snapshot(&self, name: &str) -> Result<Bytes, Error> {
        match fs::read(self.snapshots().join(name)) {
            Ok(bytes) => Ok(Bytes::from(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::Corrupt {
                dir: self.dir.clone(),
                reason: format!("the snapshot {name} is missing"),
            }),
            Err(error) => Err(Error::from_io(&self.dir, "reading a snapshot", &error)),
        }
    }

    fn keep_only_snapshot(&mut self, name: &str) -> Result<(), Error> {
        remove_matching(&self.snapshots(), |other| other != name)
            .map_err(|error| Error::from_io(&self.dir, "removing an old snapshot", &error))
    }
}

fn remove_matching(dir: &Path, matches: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&matches) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Runs a call into sled. Its panics count as damage, because damaged files cause them.
fn guarded<T>(dir: &Path, act: impl FnOnce() -> ::sled::Result<T>) -> Result<T, Error> {
    match catch_unwind(AssertUnwindSafe(act)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(sled_error(dir, error)),
        Err(panic) => {
            let reason = panic_message(panic.as_ref()).to_owned();
            Err(Error::Corrupt { dir: dir.to_owned(), reason })
        }
    }
}

fn sled_error(dir: &Path, error: ::sled::Error) -> Error {
    let dir = dir.to_owned();
    match error {
        // Only the message shows that the lock is held.
        ::sled::Error::Io(error) if error.to_string().contains("could not acquire lock") => {
            Error::InUse { dir }
        }
        ::sled::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            Error::Corrupt { dir, reason: error.to_string() }
        }
        ::sled::Error::Io(error) => Error::from_io(&dir, "reading or writing", &error),
        ::sled::Error::CollectionNotFound(_)
        | ::sled::Error::Unsupported(_)
        | ::sled::Error::ReportableBug(_)
        | ::sled::Error::Corruption { .. } => Error::Corrupt { dir, reason: error.to_string() },
    }
}

#[cfg(test)]
mod tests;
