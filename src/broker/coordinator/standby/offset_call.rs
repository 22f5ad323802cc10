//! The calls that a group coordinator makes to the source of a mirror that forwards writes. That
//! source owns the offsets of the mirror's groups, and the coordinator holds a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use protocol::error_code::ErrorCode;
use protocol::ids::TopicIdPartition;

/// An offset with the client's metadata. It has no leader epoch, since each cluster has its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPosition {
    /// Negative if the group has no offset.
    pub offset: i64,
    pub metadata: String,
}

/// The positions of one group.
pub type Positions = BTreeMap<TopicIdPartition, GroupPosition>;

/// This cluster's copies of the positions of one group.
pub type LocalPositions = BTreeMap<TopicIdPartition, LocalPosition>;

/// This cluster's copy of a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPosition {
    pub position: GroupPosition,
    /// See [`protocol::offset_origin::OffsetOrigin::metadata_end`].
    pub metadata_end: i64,
    /// A source with a lower offset than this has lost commits, or has never received them.
    pub floor: i64,
    /// The offsets of unanswered commits that a reset has replaced. They may still arrive.
    pub revoked: BTreeSet<i64>,
    /// The offsets that may have been forwarded for records which the source has lost since.
    pub lost: Option<RangeInclusive<i64>>,
}

impl LocalPosition {
    /// Whether the copy is right and the source is wrong. A commit with a leader epoch is that of
    /// a consumer at the source, and never an outdated one of ours.
    #[must_use]
    pub fn overrides(&self, source_offset: i64, source_leader_epoch: i32) -> bool {
        let is_lost = self.lost.as_ref().is_some_and(|lost| lost.contains(&source_offset));
        let is_outdated =
            source_leader_epoch < 0 && (is_lost || self.revoked.contains(&source_offset));
        self.position.offset >= 0 && (source_offset < self.floor.max(0) || is_outdated)
    }
}

/// A step for one group, which has at most one in progress. Each takes a limited time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCall {
    pub group_id: String,
    pub step: OffsetStep,
}

/// A step that the actor carries out at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetStep {
    /// Commit these positions, as a client that is no member of the group.
    Commit(Positions),
    /// Delete the group's offsets in these partitions.
    Delete(BTreeSet<TopicIdPartition>),
    /// Delete the group with all its offsets.
    DeleteGroup,
    /// Find the positions at which a consumer can continue now.
    Read { local: LocalPositions, requires_stable: bool },
    /// Commit the copies that override the source's stable offsets.
    Repair(LocalPositions),
}

impl OffsetStep {
    /// The partitions that the step names.
    #[must_use]
    pub fn partitions(&self) -> BTreeSet<TopicIdPartition> {
        match self {
            Self::Commit(positions) => positions.keys().copied().collect(),
            Self::Delete(partitions) => partitions.clone(),
            Self::DeleteGroup => BTreeSet::new(),
            Self::Read { local, .. } | Self::Repair(local) => local.keys().copied().collect(),
        }
    }
}

/// The result of an [`OffsetStep`].
pub type OffsetResult = Result<OffsetReport, OffsetFailure>;

/// The source's results for individual partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetReport {
    /// The partitions that it has not changed, with the code for the client.
    pub refused: BTreeMap<TopicIdPartition, ErrorCode>,
    /// The positions that count. A partition is left out while its position is uncertain.
    pub found: Positions,
}

/// Why a whole step has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetFailure {
    /// The source has refused it, and the client gets this code.
    Refused(ErrorCode),
    /// The source's coordinator could not be reached, and nothing has changed there.
    Unreachable,
    /// The request was sent, and may take effect at any time.
    Unanswered,
}

impl OffsetFailure {
    /// Every client retries after this code, and keeps its coordinator and its membership.
    pub const RETRY: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

    /// The code for the client.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Self::Refused(code) => code,
            Self::Unreachable | Self::Unanswered => Self::RETRY,
        }
    }
}
