//! The part of a partition's record that says which replicas may lead besides the ISR (KIP-966),
//! and which may not.

use protocol::ids::{DirectoryId, LeaderEpoch, NodeId, Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// Which replicas of a partition may lead. Empty while the partition is healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Eligibility {
    /// The eligible leader replicas. They left the ISR while it was below its minimum, so the high
    /// watermark has not moved since, and they have every committed record.
    pub elr: Vec<NodeId>,
    /// The last resort once the ISR and the ELR are empty, best first: the last leader, then the
    /// replicas that would be eligible if they were known to have lost nothing.
    pub last_known_elr: Vec<LastKnownReplica>,
    /// The replicas whose brokers came back with another disk, until they are in sync again.
    pub emptied: Vec<NodeId>,
    /// The faults that brokers report for their replicas.
    pub faults: Vec<(NodeId, ReplicaFault)>,
    /// The replicas that may still have committed records which the partition has given up,
    /// until a leader has seen their logs match its own. Any other replica that has committed
    /// records beyond its leader's reports that leader.
    pub may_truncate: Vec<(NodeId, TruncationCause)>,
    /// Where the replicas' logs end, as their brokers report while the partition has no leader.
    pub log_ends: Vec<(NodeId, LogEnd)>,
    /// The replicas that left the ISR while the partition was only a mirror's copy. They may lack
    /// copied records, but none that a client has written here.
    pub survivors: Vec<NodeId>,
    /// The replicas that have not been in sync since a survivor was elected, and may have more.
    pub passed_over: Vec<NodeId>,
    /// The replicas whose log ends the first election after a rebuild of the quorum waits for.
    pub awaited: Vec<NodeId>,
    /// The replicas that have not been in sync since a rebuild of the quorum. They set aside
    /// whatever they truncate, because it is no longer known what was committed.
    pub from_before_rebuild: Vec<NodeId>,
}

impl Eligibility {
    /// Where the log of the broker's replica ends, if it has reported that.
    pub fn log_end_of(&self, broker: NodeId) -> Option<LogEnd> {
        self.log_ends.iter().find(|(id, _)| *id == broker).map(|(_, end)| *end)
    }
}

/// The end of a replica's log. The greater of two is the more complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The leader epoch of the last record; `NONE` without one.
    pub epoch: LeaderEpoch,
    /// The offset after the last record.
    pub offset: Offset,
}

/// The election of a replica that may lack records which a mirror had already copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivorElection {
    /// The controller's wall time.
    pub time: TimestampMs,
    /// The offset from which records may be missing.
    pub log_end: Offset,
}

/// Why a partition has given up committed records. If both apply, the later variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TruncationCause {
    /// A mirror has truncated the log to match its source.
    Mirror,
    /// A replica that may lack them was elected.
    UncleanElection,
}

/// A replica that once had every committed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastKnownReplica {
    pub broker: NodeId,
    /// The log directory that had the records.
    pub directory_id: DirectoryId,
}

/// A fault of a replica whose broker is running. The numbers are those in a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaFault {
    /// It does not run, but has lost nothing: it leaves the ISR, and may stay eligible.
    Offline = 1,
    /// Its log lost records: it leaves the ISR and the ELR.
    Incomplete = 2,
    /// Its log has an unreadable batch: it leaves the ISR once a healthy member can lead.
    Damaged = 3,
    /// Its log is intact, but cannot grow: see `image/full_disks.rs`.
    DiskFull = 4,
}

impl ReplicaFault {
    /// The number of a fault in a heartbeat; 0 for none.
    pub fn code(fault: Option<Self>) -> i8 {
        fault.map_or(0, |fault| fault as i8)
    }

    /// The fault with this number. An unknown one keeps the replica from leading.
    pub(crate) fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => None,
            2 => Some(Self::Incomplete),
            3 => Some(Self::Damaged),
            4 => Some(Self::DiskFull),
            _ => Some(Self::Offline),
        }
    }
}
