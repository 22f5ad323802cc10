//! Notices when a compacted partition was not fetched for longer than its `delete.retention.ms`.
//! By then the source may have removed tombstones and transaction markers that were never copied.
//!
//! The controller stores that finding. It also stores the time of a recent fetch, which the
//! partition's next fetcher needs. All times here are wall times unless noted.

use std::sync::Arc;

use protocol::batch::BatchHeader;
use protocol::ids::{Offset, TimestampMs, TopicIdPartition};
use raft::{MirrorEventKind, MirrorHistory};

use super::MirrorFetcherState;
use crate::mirrors::history;
use crate::runtime::tasks::AbortOnDrop;

/// How often the fetched partitions are checked, and reported at most.
const CHECK_INTERVAL_MS: i64 = 1_000;

/// How often a fetch is recorded within `delete.retention.ms`. The next fetcher overestimates an
/// interruption by one such interval at most.
const REPORTS_PER_RETENTION: i64 = 20;

/// A partition's contact with the source since it was assigned.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Contact {
    /// When it was last seen to be fetched, on the monotonic clock.
    checked_at: Option<TimestampMs>,
    /// Whether the partition may lack tombstones; `None` if this fetcher knows no more than the
    /// partition's history.
    is_late: Option<bool>,
}

/// A fetcher's reports to the controller.
#[derive(Debug, Default)]
pub(super) struct ContactReports {
    /// When the next check is due, on the monotonic clock; `None` for at once.
    due_at: Option<TimestampMs>,
    task: Option<AbortOnDrop>,
}

impl Contact {
    /// The event that the partition's history lacks, if any.
    fn event(
        self,
        history: &MirrorHistory,
        now: TimestampMs,
        retention_ms: i64,
    ) -> Option<MirrorEventKind> {
        let interval = (retention_ms / REPORTS_PER_RETENTION).max(CHECK_INTERVAL_MS);
        match self.is_late.filter(|is_late| *is_late != history.may_lack_tombstones) {
            Some(true) => Some(MirrorEventKind::LateFetch),
            Some(false) => Some(MirrorEventKind::FirstFetch),
            None => {
                let is_due = is_new_start(history) || now.0 - history.fetched_at.0 >= interval;
                is_due.then_some(MirrorEventKind::Fetch)
            }
        }
    }
}

/// Whether no fetch was recorded since the partition's start.
fn is_new_start(history: &MirrorHistory) -> bool {
    history.fetched_at <= history.stopped_at
}

/// Since when a log that ends at `log_end` has been missing the source's writes; `next` is the
/// first batch that it lacks.
///
/// Before a start, the source may have mirrored this cluster, which left no record of a fetch
/// here. But no missing write is older than the batch right after the log end.
fn out_of_touch_since(
    history: &MirrorHistory,
    next: Option<&BatchHeader>,
    log_end: Offset,
) -> Option<TimestampMs> {
    if !is_new_start(history) {
        return Some(history.fetched_at);
    }
    let next = next?;
    let written_at =
        if next.base_offset <= log_end { next.max_timestamp } else { TimestampMs::NONE };
    Some(written_at.max(history.fetched_at))
}

impl MirrorFetcherState {
    /// On a partition's first response since its assignment, checks whether fetching was
    /// interrupted for longer than `delete.retention.ms`.
    pub(super) fn check_first_fetch(
        &mut self,
        id: TopicIdPartition,
        records: &[u8],
        log_end: Offset,
        source_end: Offset,
    ) {
        let assigned = self.partitions.get_mut(&id);
        let Some(assigned) = assigned.filter(|assigned| assigned.contact.checked_at.is_none())
        else {
            return;
        };
        let next = BatchHeader::parse(records).ok();
        if next.is_none() && source_end > log_end {
            // Other partitions have filled the response.
            return;
        }
        let image = self.host.image();
        let settings = self.host.settings();
        let view = self.running.get(&id).and_then(|partition| partition.shared().view());
        let (Some(view), Some(partition)) = (view, image.topics.partition(id)) else { return };
        assigned.contact.checked_at = Some(self.host.clock.now());
        let config = settings.topic(&assigned.partition.topic);
        if !config.cleanup_policy.compact {
            return;
        }
        self.contacts.due_at = None;
        let now = self.host.clock.wall_time();
        let since = out_of_touch_since(&partition.history, next.as_ref(), log_end);
        if view.log_start() >= log_end {
            assigned.contact.is_late = Some(false);
        } else if since.is_some_and(|since| now.0 - since.0 > config.delete_retention_ms) {
            assigned.contact.is_late = Some(true);
        }
    }

    /// After a response, checks for interruptions and reports what the histories lack.
    pub(super) fn report_contacts(&mut self) {
        let now = self.host.clock.now();
        if self.contacts.due_at.is_some_and(|due_at| now < due_at) {
            return;
        }
        self.contacts.due_at = Some(TimestampMs(now.0 + CHECK_INTERVAL_MS));
        let image = self.host.image();
        let settings = self.host.settings();
        let wall_time = self.host.clock.wall_time();
        // Checks can be this far apart without any interruption.
        let wait_ms = self.config.fetch.wait_max_ms;
        let usual_gap_ms = 2 * CHECK_INTERVAL_MS + i64::from(wait_ms);
        let mut events = Vec::new();
        for (id, assigned) in &mut self.partitions {
            let contact = &mut assigned.contact;
            let is_fetched = self.session.is_fetching(*id) || self.standby.is_reading_ahead(*id);
            let Some(before) = contact.checked_at.filter(|_| is_fetched) else {
                continue;
            };
            contact.checked_at = Some(now);
            let config = settings.topic(&assigned.partition.topic);
            if config.cleanup_policy.compact
                && let Some(partition) = image.topics.partition(*id)
            {
                if now.0 - before.0 > config.delete_retention_ms.max(usual_gap_ms) {
                    contact.is_late = Some(true);
                }
                let kind =
                    contact.event(&partition.history, wall_time, config.delete_retention_ms);
                events.extend(kind.map(|kind| kind.event(*id, wall_time)));
            }
        }
        if !events.is_empty() && self.contacts.task.as_ref().is_none_or(AbortOnDrop::is_finished) {
            let report = history::report(Arc::clone(&self.host), events);
            self.contacts.task = Some(AbortOnDrop::new(self.tasks.spawn_background(report)));
        }
    }

    /// A partition is fetched again after a comparison: the next response ends an interruption.
    pub(super) fn check_contacts_soon(&mut self) {
        self.contacts.due_at = None;
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;

    use super::*;

    fn history(fetched_at: i64, stopped_at: i64) -> MirrorHistory {
        let fetched_at = TimestampMs(fetched_at);
        let stopped_at = TimestampMs(stopped_at);
        MirrorHistory { fetched_at, stopped_at, ..MirrorHistory::default() }
    }

    #[test]
    fn failback_counts_as_out_of_contact_from_its_first_missing_batch() {
        let batch = BatchBuilder::new().base_offset(Offset(10));
        let next = batch.record(TimestampMs(900), None, None).build_batch().header;
        let since = |history, next, end| out_of_touch_since(&history, next, Offset(end));
        assert_eq!(since(history(100, 200), Some(&next), 10), Some(TimestampMs(900)));
        assert_eq!(since(history(100, 200), None, 10), None);
        assert_eq!(since(history(100, 200), Some(&next), 8), Some(TimestampMs(100)), "compacted");
        assert_eq!(since(history(300, 200), Some(&next), 10), Some(TimestampMs(300)), "a pause");
    }

    #[test]
    fn fetch_events_are_rate_limited_but_late_fetches_are_reported_at_once() {
        let event = |is_late, now| {
            let contact = Contact { checked_at: None, is_late };
            contact.event(&history(0, -1), TimestampMs(now), 200_000)
        };
        assert_eq!(event(Some(false), 9_999), None);
        assert_eq!(event(None, 10_000), Some(MirrorEventKind::Fetch));
        assert_eq!(event(Some(true), 1), Some(MirrorEventKind::LateFetch));
    }
}
