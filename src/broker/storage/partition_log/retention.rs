//! Deletes the oldest segments of a log, by age and by size. Never deletes what is not committed.

use protocol::ids::{Offset, TimestampMs};

use super::PartitionLog;

impl PartitionLog {
    /// Where the log would start without the segments past their retention, if there are any.
    pub(crate) fn expired_below(&self, now: TimestampMs) -> Option<Offset> {
        let retention = self.config.retention.filter(|_| self.closed.is_none())?;
        let ends = (self.view.high_watermark(), self.next_offset);
        let start =
            self.view.retained_from(retention, now, ends, |segment, _| segment.max_timestamp());
        (start > self.view.log_start()).then_some(start)
    }

    /// Deletes the segments that are past their retention. Returns whether there were any.
    pub(crate) fn delete_expired(&mut self, now: TimestampMs) -> bool {
        let Some(start) = self.expired_below(now) else { return false };
        // Compaction is putting new segments in place. The next check deletes these, too.
        let sealed = self.sealed.clone();
        let Some(_sealed) = sealed.try_lock() else { return false };
        match self.raise_log_start(start) {
            Ok(start) => {
                tracing::info!(log = %self.id, %start, "deleted segments past their retention");
                true
            }
            Err(error) => {
                tracing::warn!(
                    log = %self.id, %error,
                    "could not delete segments past their retention; the next check tries again"
                );
                false
            }
        }
    }
}
