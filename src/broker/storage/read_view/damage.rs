//! Remembers which segments are damaged, whoever found out: a reader, a compaction or a
//! truncation. Never repairs anything; the holder of the lease decides that.
//!
//! The marks are kept in memory. After a restart, the next read finds the damage again.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

use protocol::ids::Offset;

use super::ReadView;
use crate::error::{Error, FileOperation};
use crate::segment::SegmentFile;

impl ReadView {
    /// Marks the segment that `error` blames, if any: a batch is corrupt, or its file cannot be
    /// read.
    pub(crate) fn note_damage(&self, error: &Error) {
        if let Error::CorruptBatch { segment: Some(base), .. } = error {
            self.mark_damaged(*base, error);
        } else if let Error::Io { operation, path, kind, os_code, .. } = error
            && is_file_to_blame(*operation, *kind, *os_code)
            && path.extension().is_some_and(|extension| extension == "log")
        {
            self.mark_file(path, error);
        }
    }

    /// Marks the segment that a file belongs to.
    pub(super) fn mark_file(&self, path: &Path, error: &Error) {
        if let Some((base, _)) =
            path.file_name().and_then(|name| SegmentFile::parse(name.to_str()?))
        {
            self.mark_damaged(base, error);
        }
    }

    /// Logs and notifies only the first time, since readers keep retrying.
    fn mark_damaged(&self, base: Offset, error: &Error) {
        let segments = self.segments();
        let Some(segment) = segments.iter().find(|segment| segment.base == base) else { return };
        if segment.is_damaged.swap(true, Ordering::AcqRel) {
            return;
        }
        tracing::error!(
            log = %self.id, %error,
            "a segment is damaged. It is repaired from another replica, or from a mirror's \
             source. If neither has an intact copy, see 'heliograph repair-partition --help'"
        );
        self.was_damaged.store(true, Ordering::Release);
        self.notify_damage_change();
    }

    /// Notifies the listener that damage has appeared, or may be gone.
    pub(crate) fn notify_damage_change(&self) {
        self.has_damage_changed.store(true, Ordering::Release);
        self.notify();
    }

    /// Whether damage has appeared since the last call, or may be gone. For the listener.
    #[must_use]
    pub fn take_damage_change(&self) -> bool {
        self.has_damage_changed.load(Ordering::Relaxed)
            && self.has_damage_changed.swap(false, Ordering::AcqRel)
    }

    /// Whether damage keeps a replica from copying anything at `offset`. Only the last offset at
    /// which one has tried that is known.
    #[must_use]
    pub fn is_unreadable_at(&self, offset: Offset) -> bool {
        self.unreadable_at.load(Ordering::Relaxed) == offset.0 && self.repair_start().is_some()
    }

    /// The first offsets of the segments in which damage is known.
    #[must_use]
    pub fn damaged_segments(&self) -> Vec<Offset> {
        let segments = self.segments();
        let damaged = segments.iter().filter(|segment| segment.is_damaged.load(Ordering::Acquire));
        damaged.map(|segment| segment.base).collect()
    }

    /// The offset from which the log has to be copied again; `None` if no damage is known.
    ///
    /// That is where the first damaged segment begins, but in a compacted log its start: the
    /// leader may have dropped tombstones for records that the earlier segments still have.
    #[must_use]
    pub fn repair_start(&self) -> Option<Offset> {
        if !self.was_damaged.load(Ordering::Acquire) {
            return None;
        }
        let segments = self.segments();
        let first = segments.iter().find(|segment| segment.is_damaged.load(Ordering::Acquire))?;
        let is_compacted = !self.compaction.read().is_empty();
        Some(if is_compacted { self.log_start() } else { first.base.max(self.log_start()) })
    }
}

/// Whether a failure lies with the file, and not with a process that lacks descriptors or memory.
fn is_file_to_blame(operation: FileOperation, kind: ErrorKind, os_code: Option<i32>) -> bool {
    // The standard library has no kind that distinguishes EIO from EMFILE.
    let is_eio = os_code == Some(rustix::io::Errno::IO.raw_os_error());
    if operation == FileOperation::Read {
        return kind != ErrorKind::OutOfMemory;
    }
    operation == FileOperation::Open && (kind == ErrorKind::IsADirectory || is_eio)
}
