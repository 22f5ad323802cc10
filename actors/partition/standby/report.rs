//! The standby's part of a leader's report about its mirror partition.

use mirror::standby::backfill::BackfillPhase;
use protocol::messages::describe_mirror_details_response::ForwardingStatus;

/// The standby's part of a [`crate::partition::mirror::MirrorReport`].
#[derive(Debug, Clone)]
pub struct PartitionStandbyReport {
    /// How far a stopped partition has been backfilled.
    pub backfill_phase: Option<BackfillPhase>,
    pub forwarding: ForwardingStatus,
}
