//! The row that `__mirror_state` holds for one mirror partition, and its wire format.

use protocol::ids::{LeaderEpoch, MirrorIncarnation, Offset, ProducerId};
use protocol::messages::read_mirror_states_response::ReadMirrorStatePartitionResult;
use protocol::messages::write_mirror_states_request::WriteMirrorStatePartition;

use crate::problem::Problem;
use crate::states::MirroringState;

/// The attempt number of a failure that is not retried automatically.
pub const NOT_RETRIED: i16 = -1;

/// The attempt number while the topic is missing at the source. If the topic reappears, it was
/// never deleted, and the partition resumes.
pub const TOPIC_MISSING: i16 = -2;

/// The last mirrored offset if mirroring stopped before the log was ever compared with a source:
/// no record is known to be a copy. Shown as [`Offset::NONE`].
pub const NEVER_COMPARED: Offset = Offset(-2);

/// The durable row of one mirror partition, written by its leader and read by the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredState {
    pub state: MirroringState,
    /// The previous state. In a FAILED row it is the state to return to, and a stop copies it.
    /// STOPPING with the previous state STOPPING means that the last mirror epoch and offset are
    /// final.
    pub previous: MirroringState,
    /// Consecutive failures; [`NOT_RETRIED`] or [`TOPIC_MISSING`] if there are no more retries.
    pub attempt: i16,
    /// Explains the state: the failure, what STOPPING waits for, or a reported gap.
    pub reason: Option<Problem>,
    /// The leader epoch of the writer; it fences older leaders.
    pub leader_epoch: LeaderEpoch,
    /// The row's number, increasing per partition; 0 before the first row.
    pub transition: i64,
    /// The epoch of the last record when mirroring last stopped, even if that record is deleted;
    /// `NONE` if there never was one.
    pub last_mirror_epoch: LeaderEpoch,
    /// The last offset copied when mirroring last stopped; `NONE` without one, or
    /// [`NEVER_COMPARED`].
    pub last_mirrored_offset: Offset,
    /// Total number of offsets truncated to agree with the source, except backfilled ones.
    pub records_truncated: i64,
    /// Producers whose open transactions the last stop aborted, ascending.
    pub aborted_producers: Vec<ProducerId>,
    /// The topic's incarnation. The machine only copies it; the sender of the row sets it.
    pub incarnation: MirrorIncarnation,
    /// Where the log was last truncated to agree with the source; `NONE` if it never was.
    pub truncation_offset: Offset,
    /// Whether the source's log has diverged from the copy, and the two have not been reconciled
    /// yet.
    pub has_diverged: bool,
}

impl StoredState {
    /// The row of a partition for which nothing is stored.
    #[must_use]
    pub const fn unknown() -> StoredState {
        StoredState {
            state: MirroringState::Unknown,
            previous: MirroringState::Unknown,
            attempt: 0,
            reason: None,
            leader_epoch: LeaderEpoch::NONE,
            transition: 0,
            last_mirror_epoch: LeaderEpoch::NONE,
            last_mirrored_offset: Offset::NONE,
            records_truncated: 0,
            aborted_producers: Vec::new(),
            incarnation: MirrorIncarnation::NONE,
            truncation_offset: Offset::NONE,
            has_diverged: false,
        }
    }

    /// The next row: this one in another state, without a reason.
    pub(crate) fn moved_to(&self, state: MirroringState) -> StoredState {
        StoredState { state, previous: self.state, reason: None, ..self.clone() }
    }

    /// Records a truncation of the log to `end`.
    pub(crate) fn note_truncation(&mut self, end: Offset, records: i64) {
        if records > 0 {
            self.records_truncated += records;
            self.truncation_offset = end;
        }
    }

    /// Whether the row says that the stop's last mirror epoch and offset are final.
    #[must_use]
    pub fn stop_point_is_final(&self) -> bool {
        self.state == MirroringState::Stopping && self.previous == MirroringState::Stopping
    }

    /// Whether the partition has failed because its log must be copied again. Any other
    /// divergence fails in PREPARING.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.state == MirroringState::Failed
            && self.previous == MirroringState::Mirroring
            && self.has_diverged
    }

    /// Whether the stop began before the log was compared with the source's.
    pub(crate) fn stops_uncompared(&self) -> bool {
        self.state == MirroringState::Stopping
            && matches!(self.previous, MirroringState::Unknown | MirroringState::Preparing)
            && !self.has_diverged
    }

    /// The row as sent in WriteMirrorStates.
    #[must_use]
    pub fn to_write(&self, partition: i32) -> WriteMirrorStatePartition {
        WriteMirrorStatePartition {
            partition_index: partition,
            last_mirror_epoch: self.last_mirror_epoch.0,
            state: self.state.as_i8(),
            previous_state: self.previous.as_i8(),
            attempt: self.attempt,
            reason: self.reason.as_ref().map(Problem::encode),
            leader_epoch: self.leader_epoch.0,
            transition: self.transition,
            last_mirrored_offset: self.last_mirrored_offset.0,
            records_truncated: self.records_truncated,
            aborted_producers: self.aborted_producers.iter().map(|id| id.0).collect(),
            incarnation: self.incarnation.0,
            truncation_offset: self.truncation_offset.0,
            has_diverged: self.has_diverged,
        }
    }

    /// The row from a ReadMirrorStates response. An undefined state byte becomes UNKNOWN; the
    /// other fields are kept.
    #[must_use]
    pub fn from_read(row: &ReadMirrorStatePartitionResult) -> StoredState {
        StoredState {
            state: MirroringState::from_i8(row.state).unwrap_or(MirroringState::Unknown),
            previous: MirroringState::from_i8(row.previous_state)
                .unwrap_or(MirroringState::Unknown),
            attempt: row.attempt,
            reason: row.reason.as_ref().map(Problem::decode),
            leader_epoch: LeaderEpoch(row.leader_epoch),
            transition: row.transition,
            last_mirror_epoch: LeaderEpoch(row.last_mirror_epoch),
            last_mirrored_offset: Offset(row.last_mirrored_offset),
            records_truncated: row.records_truncated,
            aborted_producers: row.aborted_producers.iter().copied().map(ProducerId).collect(),
            incarnation: MirrorIncarnation(row.incarnation),
            truncation_offset: Offset(row.truncation_offset),
            has_diverged: row.has_diverged,
        }
    }
}
