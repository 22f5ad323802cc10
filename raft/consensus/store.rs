//! The storage interface of a member: small values, log entries and snapshot files, in memory or
//! on disk. Handles bytes only; `log_storage` and `snapshot` know what they mean.

use bytes::Bytes;

use super::error::Error;

pub mod memory;

pub(crate) mod handle;
pub(crate) mod sled;

/// The small values of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoreKey {
    /// The Raft id the store belongs to.
    Identity,
    /// The last vote.
    Vote,
    /// The log id of the last entry known to be committed.
    Committed,
    /// The log id of the last purged entry: the log starts after it.
    Purged,
    /// Which snapshot file is the current one.
    Snapshot,
}

impl StoreKey {
    /// The name on disk.
    pub(crate) fn name(self) -> &'static str {
        match self {
            StoreKey::Identity => "identity",
            StoreKey::Vote => "vote",
            StoreKey::Committed => "committed",
            StoreKey::Purged => "purged",
            StoreKey::Snapshot => "snapshot",
        }
    }
}

/// One change of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreWrite {
    /// Sets a small value.
    Put(StoreKey, Vec<u8>),
    /// Adds the entry at an index, or replaces it.
    Entry(u64, Vec<u8>),
    /// Removes the entries from the first index up to, but not including, the second.
    RemoveEntries(u64, u64),
}

/// A member's persistent storage. It has one owner; every call may block.
///
/// The changes of one `write` are visible when it returns and durable after the next `flush`.
/// Unflushed changes are lost from the end: a later one never survives an earlier one.
pub(crate) trait MetadataStore: Send {
    /// A small value.
    fn get(&self, key: StoreKey) -> Result<Option<Vec<u8>>, Error>;

    /// The entries in `from..to` by index, as many as exist and fit `bytes_max`, but always the
    /// first.
    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>, Error>;

    /// Applies the changes in order.
    fn write(&mut self, writes: Vec<StoreWrite>) -> Result<(), Error>;

    /// Makes every change so far durable.
    fn flush(&mut self) -> Result<(), Error>;

    /// Creates or replaces a snapshot file; durable on return.
    fn write_snapshot(&mut self, name: &str, bytes: &Bytes) -> Result<(), Error>;

    /// The whole of a snapshot file.
    fn read_snapshot(&self, name: &str) -> Result<Bytes, Error>;

    /// Removes every snapshot file but `name`.
    fn keep_only_snapshot(&mut self, name: &str) -> Result<(), Error>;
}
