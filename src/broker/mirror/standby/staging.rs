//! The conventions that the tool and the brokers share for a failback's staging topics, and the
//! rule for when a staging log may replace the live one.

use std::time::Duration;

use protocol::batch::{BatchHeader, RecordBatch};
use protocol::ids::{NodeId, Offset};
use protocol::messages::inspect_staging_logs_response::InspectedLog;
use protocol::messages::swap_mirror_topics_request::PartitionToSwap;
use protocol::record::Record;

/// The controller drops staging topics that no run has renewed for this long.
pub const STAGING_LEASE: Duration = Duration::from_secs(600);

/// It lifts their seal much sooner, because a seal keeps consumers waiting.
pub const SEAL_LEASE: Duration = Duration::from_secs(60);

/// The action of a StageMirrorTopics request, numbered as on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StagingAction {
    /// Only renews the lease.
    Renew = 0,
    /// Creates or takes over staging topics, and drops the mirror's others.
    Stage = 1,
    /// Keeps clients from reading the live topics, and from moving their groups.
    Seal = 2,
    /// Lifts the seal of any run.
    Unseal = 3,
    /// Drops the run's staging topics.
    Release = 4,
}

impl StagingAction {
    /// Returns `None` for an unknown number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Renew, Self::Stage, Self::Seal, Self::Unseal, Self::Release];
        all.into_iter().find(|action| *action as i8 == code)
    }
}

/// Why a staging log cannot replace the live one now, numbered as on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwapObstacle {
    /// It has no leader that responds.
    NoLeader = 1,
    /// Its leader is comparing it with the source's log, or truncating it.
    Unsettled = 2,
    /// It is not stable up to the required end.
    Behind = 3,
    /// Fewer replicas have it than the live topic's minimum.
    TooFewReplicas = 4,
    /// Its last record is not the one that the tool has seen at the source.
    OtherRecords = 5,
    /// It lacks old records that the operator has not agreed to lose.
    StartsTooLate = 6,
}

impl SwapObstacle {
    /// Returns `None` for an unknown number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        use SwapObstacle::{
            Behind, NoLeader, OtherRecords, StartsTooLate, TooFewReplicas, Unsettled,
        };
        let all = [NoLeader, Unsettled, Behind, TooFewReplicas, OtherRecords, StartsTooLate];
        all.into_iter().find(|obstacle| *obstacle as i8 == code)
    }
}

/// Identifies a record by its content, because a restored source uses offsets and leader epochs
/// again. Unlike a batch's checksum, it stays the same when compaction rewrites the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordDigest {
    pub offset: Offset,
    /// FNV-1a of the record, its leader epoch and its producer.
    pub hash: i64,
}

impl RecordDigest {
    /// The digest of the batch's last readable record below `end`. A marker counts as a record.
    #[must_use]
    pub fn last_below(batch: &RecordBatch, end: Offset) -> Option<RecordDigest> {
        let records = batch.records().ok()?.map_while(Result::ok);
        let last = records.take_while(|record| record.offset < end).last()?;
        Some(RecordDigest { offset: last.offset, hash: hash(&batch.header, &last) })
    }
}

fn hash(header: &BatchHeader, record: &Record) -> i64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    let mut add = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    add(&header.leader_epoch.0.to_be_bytes());
    add(&header.producer_id.0.to_be_bytes());
    add(&record.timestamp.0.to_be_bytes());
    let headers =
        record.headers.iter().flat_map(|header| [Some(&header.key[..]), header.value.as_deref()]);
    for field in [record.key.as_deref(), record.value.as_deref()].into_iter().chain(headers) {
        add(&field.map_or(u64::MAX, |bytes| bytes.len() as u64).to_be_bytes());
        add(field.unwrap_or_default());
    }
    hash.cast_signed()
}

/// The replicas that may lead after a swap. `logs` are those of the staging partition's healthy
/// in-sync replicas, in its current leader epoch.
///
/// # Errors
/// The leader is not among those replicas, or they are fewer than `replicas_min`.
pub fn verified_replicas(
    required: &PartitionToSwap,
    leader: Option<NodeId>,
    logs: &[(NodeId, &InspectedLog)],
    replicas_min: usize,
) -> Result<Vec<NodeId>, SwapObstacle> {
    let leaders = logs.iter().find(|(id, _)| Some(*id) == leader);
    let (_, leaders) = leaders.ok_or(SwapObstacle::NoLeader)?;
    if !leaders.is_settled {
        return Err(SwapObstacle::Unsettled);
    }
    // Followers learn the stable end only with their next fetch.
    if leaders.stable_end < required.end_offset {
        return Err(SwapObstacle::Behind);
    }
    check_log(required, leaders)?;
    let verified = logs.iter().filter(|(_, log)| check_log(required, log).is_ok());
    let verified: Vec<_> = verified.map(|(id, _)| *id).collect();
    if verified.len() < replicas_min {
        return Err(SwapObstacle::TooFewReplicas);
    }
    Ok(verified)
}

fn check_log(required: &PartitionToSwap, log: &InspectedLog) -> Result<(), SwapObstacle> {
    if log.synced_end < required.end_offset {
        Err(SwapObstacle::Behind)
    } else if log.start_offset > required.highest_start {
        Err(SwapObstacle::StartsTooLate)
    } else if log.has_other_records {
        Err(SwapObstacle::OtherRecords)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete() -> InspectedLog {
        InspectedLog { is_settled: true, stable_end: 20, synced_end: 20, ..Default::default() }
    }

    /// Broker 1 has a complete log, and broker 2 has this one.
    fn verify(log: &InspectedLog, leader: i32, min: usize) -> Result<Vec<NodeId>, SwapObstacle> {
        let required = PartitionToSwap { highest_start: 5, end_offset: 20, ..Default::default() };
        let logs = [(NodeId(1), &complete()), (NodeId(2), log)];
        verified_replicas(&required, Some(NodeId(leader)), &logs, min)
    }

    #[test]
    fn log_that_lacks_required_records_is_never_verified() {
        for (log, obstacle) in [
            (InspectedLog { synced_end: 19, ..complete() }, SwapObstacle::Behind),
            (InspectedLog { start_offset: 6, ..complete() }, SwapObstacle::StartsTooLate),
            (InspectedLog { has_other_records: true, ..complete() }, SwapObstacle::OtherRecords),
        ] {
            assert_eq!(verify(&log, 2, 1), Err(obstacle));
            assert_eq!(verify(&log, 1, 1), Ok(vec![NodeId(1)]));
            assert_eq!(verify(&log, 1, 2), Err(SwapObstacle::TooFewReplicas));
        }
    }

    #[test]
    fn only_the_leader_has_to_be_settled_and_stable() {
        for (log, obstacle) in [
            (InspectedLog { is_settled: false, ..complete() }, SwapObstacle::Unsettled),
            (InspectedLog { stable_end: 19, ..complete() }, SwapObstacle::Behind),
        ] {
            assert_eq!(verify(&log, 2, 1), Err(obstacle));
            assert_eq!(verify(&log, 1, 2), Ok(vec![NodeId(1), NodeId(2)]));
        }
        assert_eq!(verify(&complete(), 3, 1), Err(SwapObstacle::NoLeader));
    }
}
