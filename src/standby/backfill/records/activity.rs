//! What keeps the drain of a backfill from ending.

use std::time::Duration;

use protocol::ids::TopicPartition;

use crate::backfill::groups::BlockedGroups;

/// A sign that clients are still at work.
#[derive(Debug)]
pub enum Activity {
    /// There was a new record or commit within the quiet period.
    RecentWrites { quiet_period: Duration },
    /// These partitions have records that are not backfilled yet, or open transactions.
    UnsettledPartitions(Vec<TopicPartition>),
    /// Groups cannot be moved yet.
    Groups(BlockedGroups),
}
