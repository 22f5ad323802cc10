//! The mirroring metrics of one partition on this node. Survives restarts of the partition's
//! actor, but not the end of the replica.

use std::time::Duration;

use parking_lot::Mutex;
use storage::Appended;

use crate::runtime::counter::Counter;

/// Counts what this node did while it led the partition.
#[derive(Debug, Default)]
pub struct MirrorTotals {
    /// Bytes copied from the source.
    pub bytes: Counter,
    /// Offsets copied from the source.
    pub records: Counter,
    /// How often records were removed because the source does not have them.
    pub truncations: Counter,
    /// The records removed by that.
    pub records_truncated: Counter,
    /// How often the leader epoch was raised above the source's.
    pub epoch_bumps: Counter,
    last_failover: Mutex<Option<Duration>>,
}

impl MirrorTotals {
    /// Counts batches that were appended.
    pub(crate) fn add_copied(&self, appended: &Appended, bytes: u64) {
        let offsets = appended.last_offset.0 - appended.first_offset.0 + 1;
        self.records.add(u64::try_from(offsets).unwrap_or(0));
        self.bytes.add(bytes);
    }

    /// Counts a truncation, unless it removed nothing.
    pub(crate) fn add_truncation(&self, records: u64) {
        if records > 0 {
            self.truncations.add(1);
            self.records_truncated.add(records);
        }
    }

    /// How long the last stop took, until clients could write; `None` before the first.
    pub(crate) fn last_failover(&self) -> Option<Duration> {
        *self.last_failover.lock()
    }

    pub(super) fn set_last_failover(&self, took: Duration) {
        *self.last_failover.lock() = Some(took);
    }
}
