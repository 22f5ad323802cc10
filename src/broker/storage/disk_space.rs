//! Decides which appends a nearly full disk still accepts. The last megabytes are a reserve, so
//! that a full disk refuses new records and nothing else. No append may use the very last ones:
//! the node's metadata may be on the same disk, and a node that cannot write that must stop.
//!
//! Other programs do not respect the reserve. So a disk that is filling gets a ballast file, which
//! is removed when almost nothing else is left.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::disk::Disk;
use crate::error::Error;

const MIB: u64 = 1 << 20;

/// Maximum bytes appended between two measurements of the free space.
const UNMEASURED_BYTES_MAX: u64 = 4 * MIB;

const BALLAST_FILE: &str = ".ballast";
const BALLAST_BYTES: u64 = 32 * MIB;

/// The ballast file is created while the free space is in this range. With less, the file would
/// take a large part of what is left for records.
const BALLAST_CREATED_WITHIN: std::ops::Range<u64> = 192 * MIB..1_024 * MIB;

/// The ballast file is removed below this much free space, before internal topics are affected.
const BALLAST_REMOVED_BELOW: u64 = 24 * MIB;

/// How far into the reserve an append may go. A disk that fills refuses them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WritePriority {
    /// The second copy that a failback makes. It must never be what fills a disk.
    Staging,
    /// Records from a client or a mirror's source. A disk that refuses them is called full.
    NewRecords,
    /// Records that a leader has accepted already. A follower needs them to stay in sync.
    ReplicatedRecords,
    /// Offsets of groups, and the states of transactions and share groups.
    InternalTopics,
    /// Transaction markers, and whatever else a failover has to write.
    Control,
}

impl WritePriority {
    const ALL: [Self; 5] = [
        Self::Staging,
        Self::NewRecords,
        Self::ReplicatedRecords,
        Self::InternalTopics,
        Self::Control,
    ];

    /// Such appends are refused once fewer bytes are free.
    #[must_use]
    pub const fn refused_below(self) -> u64 {
        match self {
            Self::Staging => 96 * MIB,
            Self::NewRecords => 64 * MIB,
            Self::ReplicatedRecords => 40 * MIB,
            Self::InternalTopics => 16 * MIB,
            Self::Control => 8 * MIB,
        }
    }

    /// They are accepted again once this many are free. Without the margin, every small file that
    /// is removed would move leaderships.
    const fn resumed_from(self) -> u64 {
        self.refused_below() + self.refused_below() / 4
    }
}

/// Whether a disk with this much free space counts as full, if nothing else is known about it.
#[must_use]
pub fn is_full_at(free_bytes: u64) -> bool {
    free_bytes < WritePriority::NewRecords.refused_below()
}

/// The free space of a log directory's disk.
pub struct DiskSpace {
    disk: Disk,
    directory: PathBuf,
    /// Locked during a measurement, which may block.
    measurement: Mutex<Measurement>,
    /// Bytes that are admitted but not written yet, so that no measurement shows them.
    claimed_bytes: Arc<AtomicU64>,
    /// By priority.
    is_refused: [AtomicBool; WritePriority::ALL.len()],
    listener: Mutex<Option<Box<dyn Fn() + Send>>>,
}

#[derive(Default)]
struct Measurement {
    /// The bytes that were free and not claimed.
    available_bytes: u64,
    /// The bytes admitted since then.
    admitted_bytes: u64,
}

impl Measurement {
    fn remaining_bytes(&self) -> u64 {
        self.available_bytes.saturating_sub(self.admitted_bytes)
    }
}

/// The space of an admitted append. It is dropped once the append is written or has failed.
pub(crate) struct SpaceClaim {
    bytes: u64,
    total: Arc<AtomicU64>,
}

impl Drop for SpaceClaim {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl DiskSpace {
    pub(crate) fn new(disk: Disk, directory: &Path) -> Self {
        Self {
            disk,
            directory: directory.to_owned(),
            measurement: Mutex::default(),
            claimed_bytes: Arc::default(),
            is_refused: Default::default(),
            listener: Mutex::default(),
        }
    }

    /// Whether such appends are refused, as of the last measurement. Never blocks.
    pub fn refuses(&self, priority: WritePriority) -> bool {
        self.is_refused[priority as usize].load(Ordering::Acquire)
    }

    /// Whether new records are refused.
    pub fn is_full(&self) -> bool {
        self.refuses(WritePriority::NewRecords)
    }

    /// Replaces the function that is called whenever a result of [`Self::refuses`] has changed.
    pub fn set_listener(&self, listener: impl Fn() + Send + 'static) {
        *self.listener.lock() = Some(Box::new(listener));
    }

    /// Admits an append of `bytes`. The append that crosses its priority's limit is still
    /// admitted, so that a disk is full either for all batches or for none.
    ///
    /// # Errors
    /// [`Error::DiskFull`].
    pub(crate) fn claim(&self, priority: WritePriority, bytes: u64) -> Result<SpaceClaim, Error> {
        let mut last = self.measurement.lock();
        if last.admitted_bytes.saturating_add(bytes) > UNMEASURED_BYTES_MAX
            || last.remaining_bytes() < priority.refused_below()
        {
            self.update(&mut last);
        }
        let left = last.remaining_bytes().saturating_sub(bytes);
        if self.refuses(priority) || left < WritePriority::Control.refused_below() {
            return Err(Error::DiskFull);
        }
        last.admitted_bytes += bytes;
        self.claimed_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(SpaceClaim { bytes, total: Arc::clone(&self.claimed_bytes) })
    }

    /// Measures the free space, which deletions and other programs change too.
    pub(crate) fn measure(&self) {
        self.update(&mut self.measurement.lock());
    }

    /// Creates the ballast file if the last measurement calls for one.
    pub(crate) fn keep_ballast(&self) {
        if !BALLAST_CREATED_WITHIN.contains(&self.measurement.lock().available_bytes) {
            return;
        }
        let path = self.directory.join(BALLAST_FILE);
        if self.disk.size(&path).ok() != Some(BALLAST_BYTES)
            && let Err(error) = self.disk.allocate(&path, BALLAST_BYTES)
        {
            tracing::debug!(path = %path.display(), %error, "could not allocate the ballast file");
        }
    }

    fn update(&self, last: &mut Measurement) {
        let mut free_bytes = self.free_bytes();
        if free_bytes < BALLAST_REMOVED_BELOW {
            self.remove_ballast();
            free_bytes = self.free_bytes();
        }
        let claimed_bytes = self.claimed_bytes.load(Ordering::Relaxed);
        let available_bytes = free_bytes.saturating_sub(claimed_bytes);
        *last = Measurement { available_bytes, admitted_bytes: 0 };
        let mut has_changed = false;
        for priority in WritePriority::ALL {
            let was_refused = self.refuses(priority);
            let needed =
                if was_refused { priority.resumed_from() } else { priority.refused_below() };
            let is_refused = available_bytes < needed;
            if is_refused != was_refused {
                self.is_refused[priority as usize].store(is_refused, Ordering::Release);
                self.log_change(priority, free_bytes);
                has_changed = true;
            }
        }
        if has_changed && let Some(listener) = &*self.listener.lock() {
            listener();
        }
    }

    fn free_bytes(&self) -> u64 {
        // If the free space is unknown, a write to a full disk fails anyway.
        self.disk.free_bytes(&self.directory).unwrap_or(u64::MAX)
    }

    fn remove_ballast(&self) {
        let file = self.directory.join(BALLAST_FILE);
        let path = file.display();
        match self.disk.remove(&file) {
            Ok(()) => tracing::warn!(%path, "removed the ballast file to free its space"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::debug!(%path, %error, "could not remove the ballast file"),
        }
    }

    fn log_change(&self, priority: WritePriority, free_bytes: u64) {
        let path = self.directory.display();
        let writes = match priority {
            // This matters only during a failback, which reports it.
            WritePriority::Staging => return,
            WritePriority::NewRecords => "new records",
            WritePriority::ReplicatedRecords => "records from other replicas",
            WritePriority::InternalTopics => "offset commits and transactions",
            WritePriority::Control => "transaction markers and failovers",
        };
        if self.refuses(priority) {
            tracing::error!(
                %path, free_bytes,
                "the disk is full, so {writes} are refused until {} MiB are free: enlarge the \
                 disk, or delete topics or records",
                priority.resumed_from() / MIB
            );
        } else {
            tracing::info!(%path, free_bytes, "the disk has space for {writes} again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WritePriority::{Control, InternalTopics, NewRecords, ReplicatedRecords, Staging};
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn priorities_are_refused_in_order_and_resume_only_with_a_margin() {
        let disk = MemoryDisk::new();
        let space = DiskSpace::new(Disk::Memory(disk.clone()), Path::new("/logs"));
        let lowest_admitted = |free_mib: u64| {
            disk.set_free_bytes(free_mib * MIB);
            space.measure();
            WritePriority::ALL.into_iter().find(|priority| space.claim(*priority, 100).is_ok())
        };
        assert_eq!(lowest_admitted(97), Some(Staging));
        assert_eq!(lowest_admitted(95), Some(NewRecords));
        assert_eq!(lowest_admitted(65), Some(NewRecords));
        assert_eq!(lowest_admitted(63), Some(ReplicatedRecords));
        assert_eq!(lowest_admitted(39), Some(InternalTopics));
        assert_eq!(lowest_admitted(15), Some(Control));
        assert_eq!(lowest_admitted(7), None);
        assert_eq!(lowest_admitted(79), Some(ReplicatedRecords));
        assert_eq!(lowest_admitted(80), Some(NewRecords));
    }

    #[test]
    fn queued_appends_count_as_used_space() {
        let disk = MemoryDisk::new();
        disk.set_free_bytes(100 * MIB);
        let space = DiskSpace::new(Disk::Memory(disk), Path::new("/logs"));
        assert!(space.claim(NewRecords, 95 * MIB).is_err(), "it would use up the reserve");
        let queued: Vec<_> = (0..100).map_while(|_| space.claim(NewRecords, MIB).ok()).collect();
        assert_eq!(queued.len(), 37);
        drop(queued);
        space.measure();
        assert!(!space.is_full());
    }
}
