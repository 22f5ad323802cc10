//! Deletes the oldest segments of a log, by age and by size. Never deletes what is not committed.

use protocol::ids::TimestampMs;

use super::PartitionLog;

impl PartitionLog {
    /// Deletes the segments that are past their retention. Returns whether there were any.
    pub(crate) fn delete_expired(&mut self, now: TimestampMs) -> bool {
        let Some(retention) = self.config.retention.filter(|_| self.closed.is_none()) else {
            return false;
        };
        let ends = (self.view.high_watermark(), self.next_offset);
        let start = self.view.retained_from(retention, now, ends, |it, _| it.max_timestamp());
        if start <= self.view.log_start() {
            return false;
        }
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
