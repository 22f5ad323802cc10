//! The record of how a mirror partition was stopped.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};
use protocol::messages::describe_mirror_details_response::FailoverPoint;
use serde::{Deserialize, Serialize};

use crate::metadata::mirror_name::MirrorName;
use crate::metadata::standby::records::Backfill;

/// How the mirroring of a partition ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStop {
    /// The mirror it belonged to.
    pub mirror: MirrorName,
    /// The id of the cluster that it was copied from, if known.
    pub source_cluster_id: Option<String>,
    /// The leader epoch of the leader that reported it; [`LeaderEpoch::NONE`] for a partition that
    /// was added to a stopped topic and counts as stopped without ever having been mirrored.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the last mirrored batch; [`LeaderEpoch::NONE`] if nothing was ever
    /// mirrored.
    pub last_mirror_epoch: LeaderEpoch,
    /// The offset of the last mirrored record; −1 for none, [`mirror::NEVER_COMPARED`] if the log
    /// was never compared.
    pub last_mirrored_offset: Offset,
    /// The source's last known log end offset at the stop; [`Offset::NONE`] if unknown.
    pub source_end: Offset,
    /// Where the log started; [`Offset::NONE`] for a partition that was never mirrored.
    pub log_start: Offset,
    /// Where the log ended after the stop's control records. Everything below was committed;
    /// [`Offset::NONE`] for a partition that was never mirrored.
    pub log_end: Offset,
    /// When clients could first write after the copy.
    pub failover: Failover,
    /// Whether the log is known to have had all of the source's records.
    pub is_complete: bool,
    /// The backfill to the source since this stop.
    pub backfill: Option<Box<Backfill>>,
}

impl MirrorStop {
    /// For a partition that was created here after the failover.
    pub fn never_mirrored(mirror: &MirrorName) -> MirrorStop {
        MirrorStop {
            mirror: mirror.clone(),
            source_cluster_id: None,
            leader_epoch: LeaderEpoch::NONE,
            last_mirror_epoch: LeaderEpoch::NONE,
            last_mirrored_offset: Offset::NONE,
            source_end: Offset::NONE,
            log_start: Offset::NONE,
            log_end: Offset::NONE,
            failover: Failover::NONE,
            is_complete: false,
            backfill: None,
        }
    }

    /// Whether the partition was really mirrored: it was not just added to a stopped topic, and
    /// its log was compared with the source's.
    pub fn was_mirrored(&self) -> bool {
        self.leader_epoch != LeaderEpoch::NONE
            && self.last_mirrored_offset != mirror::NEVER_COMPARED
    }

    /// The offset from which the source's records are known to have been missing at the stop. A
    /// stop that cancels a start keeps the records that clients wrote here, and a backfill or a
    /// failback may have taken those to the source.
    pub fn missing_from(&self) -> Offset {
        let has_local_records = (Offset::ZERO..self.log_end).contains(&self.failover.log_end);
        if has_local_records { self.log_end } else { self.last_mirrored_offset.next() }
    }
}

/// The moment at which a copy became writable. If clients have written since, and a start has
/// left their records in the log, the next stop keeps this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// The controller's wall time.
    pub time: TimestampMs,
    /// Where the log started.
    pub log_start: Offset,
    /// Where the log ended after the stop's control records.
    pub log_end: Offset,
}

impl Failover {
    /// For a partition that was added after the stop.
    pub const NONE: Failover =
        Failover { time: TimestampMs::NONE, log_start: Offset::NONE, log_end: Offset::NONE };

    /// As DescribeMirrorDetails reports it.
    pub fn describe(self) -> FailoverPoint {
        FailoverPoint {
            time_ms: self.time.0,
            log_start_offset: self.log_start.0,
            log_end_offset: self.log_end.0,
        }
    }
}
