//! Has the controller record when compacted partitions were last fetched. During an outage, that
//! shows whether the source may be removing tombstones that were never copied.

use std::sync::Arc;

use mirror::fetching::State;
use protocol::ids::{TimestampMs, TopicIdPartition};
use raft::{MirrorEventKind, MirrorHistory};

use super::MirrorFetcherState;
use crate::mirrors::history;
use crate::partition::mirror::holes::source_may_compact;
use crate::runtime::tasks::AbortOnDrop;

/// How often the fetched partitions are checked, and reported at most.
const CHECK_INTERVAL_MS: i64 = 1_000;

/// How often a fetch is recorded within `delete.retention.ms`. An interruption is overestimated by
/// one such interval at most.
const REPORTS_PER_RETENTION: i64 = 20;

/// A fetcher's reports to the controller.
#[derive(Debug, Default)]
pub(super) struct ContactReports {
    /// When the next check is due, on the monotonic clock; `None` for at once.
    due_at: Option<TimestampMs>,
    task: Option<AbortOnDrop>,
}

impl ContactReports {
    /// A partition is fetched again after a comparison: the next response ends an interruption.
    pub(super) fn check_soon(&mut self) {
        self.due_at = None;
    }
}

/// Whether a fetch at the wall time `now` is the first since the start, or the last recorded one
/// is too old.
fn is_report_due(history: &MirrorHistory, now: TimestampMs, retention_ms: i64) -> bool {
    let interval = (retention_ms / REPORTS_PER_RETENTION).max(CHECK_INTERVAL_MS);
    history.fetched_at <= history.stopped_at || now.0 - history.fetched_at.0 >= interval
}

impl MirrorFetcherState {
    /// Lets a partition date the holes that it may copy later.
    fn note_fetch(&self, id: TopicIdPartition, now: TimestampMs) {
        let Some(partition) = self.running.get(&id) else { return };
        let Some(log_end) = partition.shared().view().map(|view| view.log_end()) else { return };

        // The image is read last, because it shows a suspicion before the log has its holes.
        let image = self.host.image();
        if image.logs().partition(id).is_some_and(|found| !found.history.may_lack_tombstones) {
            partition.shared().holes.on_fetched(log_end, now);
        }
    }

    /// After a response, reports the fetches that the histories lack.
    pub(super) fn report_contacts(&mut self) {
        let now = self.host.clock.now();
        if self.contacts.due_at.is_some_and(|due_at| now < due_at) {
            return;
        }
        self.contacts.due_at = Some(TimestampMs(now.0 + CHECK_INTERVAL_MS));

        let image = self.host.image();
        let settings = self.host.settings();
        let wall_time = self.host.clock.wall_time();
        let mut events = Vec::new();
        for (id, assigned) in &self.partitions {
            let Some(fetched) = self.engine.partition(*id) else { continue };
            let is_fetched =
                self.session.is_fetching(*id) || matches!(fetched.state(), State::ReadingAhead(_));
            let config = settings.topic(&assigned.partition.topic);
            if is_fetched
                && fetched.has_succeeded()
                && source_may_compact(config)
                && let Some(partition) = image.logs().partition(*id)
            {
                self.note_fetch(*id, wall_time);
                if is_report_due(&partition.history, wall_time, config.delete_retention_ms) {
                    events.push(MirrorEventKind::Fetch.event(*id, wall_time));
                }
            }
        }

        if !events.is_empty() && self.contacts.task.as_ref().is_none_or(AbortOnDrop::is_finished) {
            let report = history::report(Arc::clone(&self.host), events);
            self.contacts.task = Some(AbortOnDrop::new(self.tasks.spawn_background(report)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_is_reported_at_once_after_a_start_and_then_at_intervals() {
        let is_due = |stopped_at, now| {
            let fetched_at = TimestampMs(0);
            let stopped_at = TimestampMs(stopped_at);
            let history = MirrorHistory { fetched_at, stopped_at, ..MirrorHistory::default() };
            is_report_due(&history, TimestampMs(now), 200_000)
        };
        assert_eq!([is_due(-1, 9_999), is_due(-1, 10_000), is_due(1, 2)], [false, true, true]);
    }
}
