//! Determines where a partition's next fetch begins after an assignment or a failure. Otherwise
//! the position follows from the responses.

use std::time::Duration;

use mirror::FetchEvent;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};

use super::history_check::HistoryCheck;
use super::lost_request::LostRequest;
use super::{AssignedPartition, MirrorFetcherMsg, MirrorFetcherState, gap};
use crate::replicas::fetch_session::FetchPosition;

/// Pause before retrying a partition whose log is not open yet.
const PARTITION_BACKOFF: Duration = Duration::from_millis(100);

impl MirrorFetcherState {
    /// Lets a partition's next fetch begin at its log end. During an append the end is unknown;
    /// this is called again when it finishes.
    pub(super) fn reset_position(&mut self, id: TopicIdPartition) {
        if !self.partitions.contains_key(&id) {
            return;
        }
        self.session.release(id);
        self.sizing.clear_behind(id);
        self.backlogs.remove(id);
        if self.outstanding.contains_key(&id) {
            return self.session.remove(id);
        }
        let source_start = self.host.image().copy_start(id);
        match self.running.get(&id).and_then(|partition| partition.shared().view()) {
            // A late copy begins as if the source had nothing older.
            Some(view) if view.log_end() == Offset::ZERO && source_start > Offset::ZERO => {
                self.end(id, FetchEvent::OutOfRange { source_start, log_end: Offset::ZERO });
            }
            Some(view) if !self.may_continue(id, &view) => self.session.remove(id),
            Some(view) => {
                let Some(assigned) = self.partitions.get_mut(&id) else {
                    return;
                };
                // A leader would report an epoch that it has forgotten as a divergence.
                let last_fetched_epoch = match view.last_epoch() {
                    epoch if epoch == assigned.forgotten_epoch => LeaderEpoch::NONE,
                    epoch => epoch,
                };
                let position = FetchPosition {
                    topic: assigned.partition.topic.clone(),
                    leader_epoch: assigned.source_epoch,
                    offset: gap::fetch_offset(&mut assigned.gap, view.log_end()),
                    last_fetched_epoch,
                    // Only leaders of our own cluster need these.
                    log_start: Offset::NONE,
                    compare_from: Offset::NONE,
                    mirror_leader_epoch: LeaderEpoch::NONE,
                };
                self.session.set(id, position);
            }
            None => {
                self.session.remove(id);
                self.retry_after(id, PARTITION_BACKOFF);
            }
        }
    }

    /// Retries a partition after a delay.
    pub(super) fn retry_after(&mut self, id: TopicIdPartition, pause: Duration) {
        let Some(assigned) = self.partitions.get(&id) else {
            return;
        };
        let valid_from = assigned.valid_from;
        self.tasks.send_after(pause, MirrorFetcherMsg::PartitionTimeout(id, valid_from));
    }

    /// Stops fetching a partition until it is assigned again.
    pub(super) fn park(&mut self, id: TopicIdPartition) {
        self.sizing.clear_behind(id);
        self.session.remove(id);
        if let Some(assigned) = self.partitions.get_mut(&id) {
            assigned.parked = true;
        }
    }

    pub(super) fn on_partition_timeout(&mut self, id: TopicIdPartition, valid_from: u64) {
        if let Some(assigned) = self.partitions.get_mut(&id)
            && assigned.valid_from == valid_from
            && !assigned.parked
        {
            if !assigned.is_fenced() {
                // Another broker may have led meanwhile.
                assigned.history = HistoryCheck::Due;
            }
            self.restart_partition(id);
            self.wake();
        }
    }

    /// Starts over at the log end. Responses to earlier requests are ignored.
    pub(super) fn restart_partition(&mut self, id: TopicIdPartition) {
        if let Some(assigned) = self.partitions.get_mut(&id) {
            assigned.valid_from = self.number + 1;
        }
        self.reset_position(id);
    }

    /// Schedules another comparison of the logs, because the source's may have been replaced
    /// during the interruption. `lost` is the request that failed, if its session has survived.
    pub(super) fn compare_again(&mut self, lost: Option<LostRequest>) {
        self.check_contacts_soon();
        let is_proven = |assigned: &AssignedPartition| {
            assigned.is_fenced() && lost.is_some_and(|lost| lost.covers(assigned.changed_in))
        };
        let compared = self.partitions.iter_mut().filter(|(_, assigned)| {
            assigned.history == HistoryCheck::Done && !assigned.parked && !is_proven(assigned)
        });
        let compared = compared.map(|(id, assigned)| {
            assigned.history = HistoryCheck::Due;
            *id
        });
        for id in compared.collect::<Vec<_>>() {
            self.needs_new_session = true;
            self.restart_partition(id);
        }
    }
}
