//! Hides the end of a forwarding partition's log after a power cut, until the mirror has copied
//! the lost records again.
//!
//! The source still has those records, and consumers may have read them. A consumer that saw the
//! shorter log would reset its position, and so skip or repeat records. Kafka Streams would
//! restore an old state from its changelog, and combine it with the source's current offsets.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use mirror::DesiredState;
use protocol::ids::Offset;
use raft::MetadataImage;
use storage::ReadView;
use tokio::time::Instant;

use super::MirrorRunner;
use crate::partition::PartitionShared;

/// How long after a restart a whole log waits for the source's end. It may still lack what an
/// earlier power cut took, but that is too rare to block consumers while the source is down.
const WHOLE_LOG_TIMEOUT: Duration = Duration::from_secs(5);

const UNKNOWN: i64 = i64::MAX;

/// The records that a log may once have had. A new log has had none.
#[derive(Debug, Default)]
pub(crate) struct LostTail {
    /// No such record can be copied again from this offset on.
    end: AtomicI64,
    /// If the end is still unknown at this time, nothing counts as lost.
    deadline: Option<Instant>,
}

impl LostTail {
    /// `is_whole` says whether the log has everything that it had before the restart.
    pub(crate) fn after_restart(is_whole: bool) -> LostTail {
        let deadline = is_whole.then(|| Instant::now() + WHOLE_LOG_TIMEOUT);
        LostTail { end: AtomicI64::new(UNKNOWN), deadline }
    }

    fn end(&self) -> Offset {
        match self.end.load(Ordering::Relaxed) {
            UNKNOWN if self.deadline.is_some_and(|at| at <= Instant::now()) => Offset::ZERO,
            end => Offset(end),
        }
    }

    pub(super) fn limit_to(&self, end: Offset) {
        self.end.fetch_min(end.min(self.end()).0, Ordering::Relaxed);
    }
}

impl PartitionShared {
    /// Whether consumers must wait before they learn where this log ends.
    pub(crate) fn awaits_lost_tail(&self, image: &MetadataImage, log: &ReadView) -> bool {
        log.high_watermark() < self.lost_tail.end() && image.forwards_writes(self.topic_id)
    }
}

impl MirrorRunner {
    /// Ends the wait if only an operator can make the partition copy again. The tools with which
    /// the operator does that need the log's end.
    pub(super) fn give_up_lost_tail(&self) {
        if self.desired != DesiredState::Active || self.failure.is_some() {
            self.shared.lost_tail.limit_to(Offset::ZERO);
        }
    }
}
