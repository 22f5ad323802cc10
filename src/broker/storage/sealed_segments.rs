//! Syncs sealed segments on a background thread, so that no append waits for a gigabyte to reach
//! the disk, and active segments when their `flush.ms` is over. Never changes a log.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::ids::Offset;

use crate::error::Error;
use crate::log_sync::{sync_names, sync_segment};
use crate::open_files::Files;
use crate::segment::Segment;

/// A sealed segment that must become durable, or what the active one holds so far.
///
/// If the writer needs it synced while the background thread is doing that, it waits for the
/// result instead of syncing too: the system reports a failed write to only one of them.
pub(crate) struct SealedSegment {
    segment: Arc<Segment>,
    outcome: Mutex<Option<Result<(), Error>>>,
}

impl SealedSegment {
    pub(crate) fn new(segment: Arc<Segment>) -> Arc<Self> {
        Arc::new(Self { segment, outcome: Mutex::default() })
    }

    /// The segment's first offset.
    pub(crate) fn base(&self) -> Offset {
        self.segment.base
    }

    /// Syncs the segment once; later calls return the first result.
    pub(crate) fn sync(&self, files: &Files) -> Result<(), Error> {
        self.outcome.lock().get_or_insert_with(|| sync_segment(files, &self.segment)).clone()
    }
}

/// A sync of one log's segments.
pub(crate) struct SyncJob {
    pub(crate) slot: usize,
    /// Identifies the opened log: its slot may have a new owner when the job is done.
    pub(crate) open_id: Arc<()>,
    /// The log's truncation count when the job was created. If it has changed, a success is
    /// ignored.
    pub(crate) truncations: u64,
    pub(crate) dir: Arc<Path>,
    pub(crate) segments: Vec<Arc<SealedSegment>>,
    /// Base of the active segment.
    pub(crate) up_to: Offset,
    /// The log's end, if the active segment is included.
    pub(crate) active_end: Option<Offset>,
}

/// The outcome of a [`SyncJob`].
pub(crate) struct SyncOutcome {
    pub(crate) slot: usize,
    pub(crate) open_id: Arc<()>,
    pub(crate) truncations: u64,
    pub(crate) up_to: Offset,
    pub(crate) active_end: Option<Offset>,
    pub(crate) result: Result<(), Error>,
}

impl SyncJob {
    /// Syncs the segments and their directory entries.
    pub(crate) fn run(self, files: &Files) -> SyncOutcome {
        let result = self
            .segments
            .iter()
            .try_for_each(|segment| segment.sync(files))
            .and_then(|()| sync_names(files, &self.dir, self.up_to));
        let Self { slot, open_id, truncations, up_to, active_end, .. } = self;
        SyncOutcome { slot, open_id, truncations, up_to, active_end, result }
    }
}
