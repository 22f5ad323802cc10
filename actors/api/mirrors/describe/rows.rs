//! Builds a partition's row of DescribeMirrorDetails from its role, its state and its lag.

use std::collections::BTreeMap;

use mirror::describe::{Lag, LagTracker};
use mirror::loss::TopicLoss;
use mirror::problem::Problem;
use mirror::{MirroringState, NEVER_COMPARED, StoredState};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicIdPartition};
use protocol::messages::describe_mirror_details_response::{
    DelayedDeletion, DescribedMirrorPartition, ForwardingStatus, SourceOutage,
};
use raft::{MetadataImage, MirrorDesired, MirrorRole, MirrorStop};

/// Rows by mirror, topic name and partition.
pub type DescribedRows = BTreeMap<(String, String, PartitionIndex), DescribedMirrorPartition>;

/// Adds to each row whether the source has lost its topic.
pub fn with_losses(image: &MetadataImage, mut rows: DescribedRows) -> DescribedRows {
    for ((_, topic, _), row) in &mut rows {
        let loss = image.topics.id_of(topic).and_then(|id| image.mirrors.loss(id));
        row.source_loss = TopicLoss::encode(loss);
    }
    rows
}

/// Builds a partition's row from its stored state and from what its leader has reported.
pub(super) fn stored_row(
    id: TopicIdPartition,
    role: &MirrorRole,
    stored: Option<&Result<StoredState, ErrorCode>>,
    reported: Option<&DescribedMirrorPartition>,
) -> DescribedMirrorPartition {
    let lag = reported.map_or_else(LagTracker::unknown, |row| Lag {
        source_offset: row.source_offset,
        destination_offset: row.destination_offset,
        lag: row.lag,
        lag_ms: row.lag_ms,
        source_offset_age_ms: row.source_offset_age_ms,
        copy_incomplete: row.copy_incomplete,
        // A leader that does not know its state yet fetches nothing.
        fetching_ended: true,
    });
    let rest = reported.map(without_activity).unwrap_or_default();

    let known = stored.and_then(|stored| stored.as_ref().ok());
    let state = known.map_or(MirroringState::Unknown, |known| known.state);
    let mut row = row_of(id.partition, role, state, known, lag, rest);
    if let Some(Err(code)) = stored
        && row.state == MirroringState::Unknown.name()
    {
        row.reason = Some(Problem::StateUnreadable { code: *code }.encode());
    }
    row
}

/// A leader's row without the fields that describe copying or forwarding in progress, for a
/// partition that is stopped or still loading.
fn without_activity(reported: &DescribedMirrorPartition) -> DescribedMirrorPartition {
    DescribedMirrorPartition {
        is_offset_topic: false,
        round_trip_ms: -1,
        write_gap_ms: -1,
        delayed_deletion: DelayedDeletion::default(),
        forwarding: ForwardingStatus::default(),
        outage: SourceOutage::default(),
        ..reported.clone()
    }
}

/// The part of a partition's row that KIP-1279 defines.
pub(super) struct Progress {
    pub state: MirroringState,
    pub lag: Lag,
    pub last_mirror_epoch: LeaderEpoch,
}

impl Progress {
    /// The controller's record of a stop overrides the coordinator's state: a partition is STOPPED
    /// as soon as it accepts writes, whatever `__mirror_state` says.
    pub(super) fn new(
        role: &MirrorRole,
        state: MirroringState,
        stored: Option<&StoredState>,
        lag: Lag,
    ) -> Progress {
        let state = match role {
            MirrorRole::Stopped { .. } => MirroringState::Stopped,
            MirrorRole::Mirroring { desired: MirrorDesired::Stopped, .. }
                if state == MirroringState::Stopped =>
            {
                MirroringState::Stopping
            }
            MirrorRole::Mirroring { .. } | MirrorRole::Ordinary { .. } => state,
        };
        let lag = match role {
            MirrorRole::Stopped { stop, .. } if lag.source_offset < 0 => lag_at_stop(lag, stop),
            MirrorRole::Stopped { .. }
            | MirrorRole::Mirroring { .. }
            | MirrorRole::Ordinary { .. } => lag,
        };

        let stored_epoch = stored.map(|row| row.last_mirror_epoch).filter(|epoch| epoch.0 >= 0);
        let stop_epoch = last_stop(role).map_or(LeaderEpoch::NONE, |stop| stop.last_mirror_epoch);
        Progress { state, lag, last_mirror_epoch: stored_epoch.unwrap_or(stop_epoch) }
    }
}

fn last_stop(role: &MirrorRole) -> Option<&MirrorStop> {
    match role {
        MirrorRole::Ordinary { last_stop } | MirrorRole::Mirroring { last_stop, .. } => {
            last_stop.as_deref()
        }
        MirrorRole::Stopped { stop, .. } => Some(stop),
    }
}

/// Builds one partition's row. `rest` has the fields that only the partition's leader knows.
pub(super) fn row_of(
    index: PartitionIndex,
    role: &MirrorRole,
    state: MirroringState,
    stored: Option<&StoredState>,
    lag: Lag,
    rest: DescribedMirrorPartition,
) -> DescribedMirrorPartition {
    let Progress { state, lag, last_mirror_epoch } = Progress::new(role, state, stored, lag);
    let last_stop = last_stop(role);
    let stored_offset = stored.map(|row| row.last_mirrored_offset.0).filter(|last| *last >= 0);
    let stop_offset = last_stop.map_or(-1, |stop| stop.last_mirrored_offset.0.max(-1));

    DescribedMirrorPartition {
        partition_index: index.0,
        source_offset: lag.source_offset,
        destination_offset: lag.destination_offset,
        lag: lag.lag,
        state: state.name().to_owned(),
        last_mirror_epoch: last_mirror_epoch.0,
        // Stored states have several negative values for "not retried"; clients see only -1.
        attempt: stored.map_or(0, |row| row.attempt.max(-1)),
        reason: stored.and_then(|row| row.reason.as_ref().map(Problem::encode)),
        last_mirrored_offset: stored_offset.unwrap_or(stop_offset),
        records_truncated: stored.map_or(0, |row| row.records_truncated),
        aborted_producers: stored
            .map(|row| row.aborted_producers.iter().map(|id| id.0).collect())
            .unwrap_or_default(),
        lag_ms: lag.lag_ms,
        source_offset_age_ms: lag.source_offset_age_ms,
        stop_leader_epoch: last_stop
            .filter(|stop| stop.was_mirrored())
            .map_or(-1, |stop| stop.leader_epoch.0),
        failover: last_stop.map(|stop| stop.failover.describe()).unwrap_or_default(),
        is_stop_complete: last_stop.is_some_and(|stop| stop.is_complete),
        truncation_offset: stored.map_or(-1, |row| row.truncation_offset.0),
        copy_incomplete: lag.copy_incomplete,
        ..rest
    }
}

/// Fills in the lag from the controller's record of the stop, because a leader that has restarted
/// since the stop no longer knows the lag. Returns `lag` unchanged if the record lacks it too.
fn lag_at_stop(lag: Lag, stop: &MirrorStop) -> Lag {
    if stop.source_end == Offset::NONE || stop.last_mirrored_offset == NEVER_COMPARED {
        return lag;
    }
    let missing = stop.source_end.since(stop.missing_from()).max(0);
    let lag_ms = if missing == 0 { 0 } else { -1 };
    Lag { source_offset: stop.source_end.0, lag: missing, lag_ms, ..lag }
}
