//! The recorded history of a mirror partition's log.

use protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use super::SurvivorElection;
use crate::metadata::standby::records::LogSwap;

/// The new history of a mirror partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPartitionHistory {
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
    /// Replaces the earlier history.
    pub history: MirrorHistory,
}

/// A partition's history of mirroring, across leaders, stops and mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorHistory {
    /// The latest truncations, oldest first. A stop counts as one at the log end: the log may have
    /// lost records, or its copy may have begun again.
    pub truncations: Vec<Truncation>,
    /// The wall time of the last stop; `NONE` without one.
    pub stopped_at: TimestampMs,
    /// Whether the offsets of the source's groups were copied since the last stop. Not recorded
    /// for a partition that was never writable.
    pub has_copied_offsets: bool,
    /// A recent wall time at which the partition was fetched; only kept for compacted topics.
    pub fetched_at: TimestampMs,
    /// Whether the source may have removed tombstones and transaction markers before they were
    /// copied.
    pub may_lack_tombstones: bool,
    /// Where the copy begins, if it was started late; otherwise 0.
    pub copy_start: Offset,
    /// The last election of a replica that may have lacked copied records.
    pub survivor_election: Option<SurvivorElection>,
    /// Whether the log was swapped in from a staging topic after the last stop. If so, that stop
    /// does not describe this log.
    pub is_swapped: bool,
    /// How far the last swap found the log committed and synced; 0 without a swap. Clients were
    /// promised the records below, although they are copies. Later truncations lower it.
    pub verified_end: Offset,
    /// Whether mirroring has since removed records that the last swap had verified.
    pub has_truncated_swap: bool,
}

impl Default for MirrorHistory {
    fn default() -> Self {
        Self {
            truncations: Vec::new(),
            stopped_at: TimestampMs::NONE,
            has_copied_offsets: false,
            fetched_at: TimestampMs::NONE,
            may_lack_tombstones: false,
            copy_start: Offset::ZERO,
            survivor_election: None,
            is_swapped: false,
            verified_end: Offset::ZERO,
            has_truncated_swap: false,
        }
    }
}

/// A truncation of a mirror partition: from this point on, its offsets were reused for other
/// records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncation {
    /// Counts the partition's truncations from 1.
    pub number: i32,
    /// The log end afterwards.
    pub offset: Offset,
    /// The epoch of the record before it; `NONE` if unknown.
    pub leader_epoch: LeaderEpoch,
    /// The lowest leader epoch of the discarded records; `NONE` without any.
    pub first_discarded_epoch: LeaderEpoch,
    /// The highest leader epoch of the discarded records.
    pub last_discarded_epoch: LeaderEpoch,
    /// The wall time at which the leader announced it; `NONE` for a stop.
    pub time: TimestampMs,
    /// Set if a failback has swapped the log. `offset` is then where the two logs diverge.
    pub swap: Option<LogSwap>,
}

impl Truncation {
    /// Whether a leader has made it to follow its source. The others are those of stops and swaps.
    pub fn follows_source(&self) -> bool {
        self.swap.is_none() && self.time != TimestampMs::NONE
    }
}

/// The new state of a partition's repair of deleted keys. Written from level 2 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorKeyRepair {
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
    /// Replaces the earlier state.
    pub repair: KeyRepair,
}

/// The latest removal of keys whose tombstones a mirror partition has missed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRepair {
    /// Counts the partition's repairs from 1.
    pub number: i32,
    /// Whether any replica has yet to remove the keys.
    pub is_running: bool,
    /// The replicas that have removed them, while the repair runs.
    pub repaired: Vec<NodeId>,
    /// The holes below this offset were copied before the last comparison, and explain nothing.
    pub holes_from: Offset,
    /// A record that the source seems to have lost. Nothing is removed until the logs agree again.
    pub lost: Option<Offset>,
    /// How many records all repairs have found to remove.
    pub removed: i64,
    /// When the latest repair began.
    pub began_at: TimestampMs,
}
