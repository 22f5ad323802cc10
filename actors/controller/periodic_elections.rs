//! Decides when the active controller looks for partitions that should get another leader.

use std::time::Duration;

use raft::{ELECTIONS_MAX, MetadataRecord};
use tokio::time::Instant;

/// The schedule of one kind of election.
#[derive(Debug)]
pub(super) struct PeriodicElections {
    interval: Duration,
    checked_at: Instant,
    /// Whether the last check found nothing, and the metadata has not changed since.
    is_settled: bool,
}

impl PeriodicElections {
    pub(super) fn new(interval: Duration) -> PeriodicElections {
        PeriodicElections { interval, checked_at: Instant::now(), is_settled: false }
    }

    pub(super) fn on_metadata_changed(&mut self) {
        self.is_settled = false;
    }

    /// If a check is due, calls `decide` with the maximum number of elections, and returns them.
    /// The check stays due if they reach the limit.
    pub(super) fn due(
        &mut self,
        decide: impl FnOnce(usize) -> Vec<MetadataRecord>,
    ) -> Vec<MetadataRecord> {
        if self.is_settled || self.checked_at.elapsed() < self.interval {
            return Vec::new();
        }
        let records = decide(ELECTIONS_MAX);
        if records.len() < ELECTIONS_MAX {
            self.checked_at = Instant::now();
        }
        self.is_settled = records.is_empty();
        records
    }
}
