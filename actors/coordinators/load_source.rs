//! The partition that a shard loads its state from, and appends to.

use std::sync::Arc;

use protocol::ids::{LeaderEpoch, TopicIdPartition};

use crate::host::Host;
use crate::limits::in_flight::InFlight;
use crate::partition::RunningPartitions;

/// What to load, and from where.
#[derive(Debug, Clone)]
pub struct LoadSource {
    pub host: Arc<Host>,
    /// The partitions that run here.
    pub partitions: RunningPartitions,
    /// The partition of the internal topic.
    pub partition: TopicIdPartition,
    /// The leader epoch in which this node leads it.
    pub leader_epoch: LeaderEpoch,
    /// Appends of the shard's earlier incarnation that are in progress.
    pub in_flight: InFlight,
}
