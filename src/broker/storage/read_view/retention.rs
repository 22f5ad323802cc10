//! Says what retention deletes, and whether a truncation empties the log: for the writer, and for
//! those who must know beforehand. Never changes the log.

use protocol::ids::{Offset, TimestampMs};

use super::ReadView;
use crate::config::RetentionConfig;
use crate::disk::ReadMode;
use crate::segment::Segment;

impl ReadView {
    /// Where the log would start if `retention` applied at `now` and the log ended at `end`. May
    /// block.
    #[must_use]
    pub fn start_after_retention(
        &self,
        retention: RetentionConfig,
        now: TimestampMs,
        end: Offset,
    ) -> Offset {
        let newest = |segment: &Segment, segment_end| {
            let below = (segment_end > end)
                .then(|| self.largest_below(segment, end, ReadMode::MayBlock).ok());
            below.flatten().unwrap_or_else(|| segment.max_timestamp())
        };
        let log_end = self.log_end();
        self.retained_from(retention, now, (log_end, log_end), newest).min(end)
    }

    /// The first offset that is still within the retention, or in a segment that is not wholly
    /// committed. `newest` gives the largest timestamp of a segment, given where that ends.
    pub(crate) fn retained_from(
        &self,
        retention: RetentionConfig,
        now: TimestampMs,
        (committed, log_end): (Offset, Offset),
        newest: impl Fn(&Segment, Offset) -> TimestampMs,
    ) -> Offset {
        let segments = self.segments();
        let bytes: u64 = segments.iter().map(|segment| segment.bytes()).sum();
        let limit = u64::try_from(retention.bytes).unwrap_or(u64::MAX);
        let mut excess = bytes.saturating_sub(limit);
        let mut from = self.log_start();
        for (at, segment) in segments.iter().enumerate() {
            let next = segments.get(at + 1);
            let end = next.map_or(log_end, |next| next.base);
            let is_large = excess > 0 && segment.bytes() <= excess;
            let age_ms = || self.age_ms(segment, newest(segment, end), now);
            let is_old = || retention.ms >= 0 && age_ms() > retention.ms;
            let is_empty = segment.bytes() == 0 && next.is_none();
            if is_empty || end > committed || !(is_large || is_old()) {
                break;
            }
            excess = excess.saturating_sub(segment.bytes());
            from = from.max(end);
        }
        from
    }

    /// The age of a segment's newest record. Without timestamps, that of the last write counts.
    fn age_ms(&self, segment: &Segment, newest: TimestampMs, now: TimestampMs) -> i64 {
        let newest = if newest >= TimestampMs(0) {
            Some(newest)
        } else {
            self.files.disk.modified(segment.path()).ok()
        };
        newest.map_or(0, |newest| now.0.saturating_sub(newest.0))
    }

    /// No record was appended to this replica after this wall time. `None` if the disk does not
    /// know. May block.
    #[must_use]
    pub fn last_write(&self) -> Option<TimestampMs> {
        let segments = self.segments();
        let newest = segments.iter().rfind(|segment| segment.bytes() > 0).or(segments.last())?;
        self.files.disk.modified(newest.path()).ok()
    }

    /// Whether compaction has relied on the outcome of a transaction that begins at `first`. A
    /// truncation that removes its marker empties the log, because it may end differently then.
    #[must_use]
    pub fn has_compacted_transaction(&self, first: Offset) -> bool {
        self.compaction.read().iter().any(|reach| reach.relies_on_transaction(first))
    }

    /// Whether a mirror's truncation to `to` would empty the log, because compaction may have read
    /// what it removes.
    #[must_use]
    pub fn starts_over_at(&self, to: Offset) -> bool {
        let end = self.log_end();
        to < end && self.compaction.read().iter().any(|reach| reach.forbids_truncation(to, end))
    }
}
