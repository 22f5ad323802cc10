//! The state that the expiry of copied offsets keeps in memory. `expiry.rs` has the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::ids::TopicIdPartition;
use tokio::time::Instant;

/// A sync that is later than its interval by more than this was held up, and the source may have
/// been unreachable meanwhile.
const SYNC_DELAY_MAX: Duration = Duration::from_secs(5);

/// The partitions in which the source has no offset, by group.
pub(super) type MissingOffsets = BTreeMap<String, BTreeSet<TopicIdPartition>>;

/// The state that the mirror's coordinator keeps from one check to the next.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct Expiry {
    /// The time of the last sync, if that reached the source.
    pub(super) reached_at: Option<Instant>,
    /// For how long the source has been reachable since the last check.
    pub(super) reachable_for: Duration,
    pub(super) has_checked: bool,
    /// The missing offsets that the last check found.
    pub(super) missing: MissingOffsets,
}

impl Expiry {
    pub(in crate::mirrors) fn record_unreachable(&mut self) {
        self.reached_at = None;
    }

    pub(super) fn record_reachable(&mut self, now: Instant, sync_interval: Duration) {
        if let Some(last) = self.reached_at.replace(now) {
            self.reachable_for += (now - last).min(sync_interval + SYNC_DELAY_MAX);
        }
    }
}
