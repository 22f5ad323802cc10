//! Says which cluster owns a group's offsets in a mirror's topics, and what follows from that: who
//! may commit, and what the mirror may copy.
//!
//! | The owner is | if |
//! |---|---|
//! | the destination | the partition is stopped, or the group was moved, or it has a claim |
//! | the source | it has the group, or the destination has copies of its offsets |
//! | nobody yet | otherwise; the group may run on the destination |
//!
//! A *claim* is a commit on the destination while the mirror's patterns left the group out, or
//! after the source had said that it lacks the group. It is recorded in the origin of that offset,
//! so it ends when the offset does. Any other commit during mirroring is *provisional*, and the
//! source's offsets replace it. A command can return a group to the source, and so does the start
//! of a stopped topic, if the source has the group then. All this needs level 3 of
//! `heliograph.version`; below it, every commit is provisional.

pub mod left_behind;

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::offset_origin::OffsetOrigin;

/// What the source says about a group that the mirror's patterns select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceGroup {
    /// It has offsets in topics that are still being copied.
    Present,
    /// It has none there.
    Absent,
    /// The source responds, but does not show the group to the mirror's user.
    Hidden,
    /// The source or the group's coordinator there does not respond.
    Silent,
}

/// How far a partition's failover has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyStage {
    /// No stop was requested. A paused or failed partition is still a copy.
    Copying(SourceGroup),
    /// Like `Copying`, but clients are expected to move now, as they are during a drain.
    Moving(SourceGroup),
    /// A stop was requested, and has not finished.
    Stopping,
}

/// The response to a change of an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    Accept,
    /// A failover may be under way, after which the same change is accepted.
    Retry,
    Refuse,
}

impl Ruling {
    /// The code for the client. All clients treat these two as errors of the commit alone: they
    /// neither rejoin their group nor look for another coordinator, which would never end. In a
    /// transaction, other final codes would be fatal for the producer.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Ruling::Accept => ErrorCode::None,
            Ruling::Retry => ErrorCode::CoordinatorLoadInProgress,
            Ruling::Refuse => ErrorCode::GroupAuthorizationFailed,
        }
    }
}

/// The last command that has moved a group to either cluster. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupMove {
    /// Counts the group's moves.
    pub number: i32,
    pub is_to_destination: bool,
}

impl GroupMove {
    /// The move that follows this one.
    #[must_use]
    pub fn next(self, is_to_destination: bool) -> GroupMove {
        GroupMove { number: self.number.saturating_add(1), is_to_destination }
    }

    /// The number under which the mirror reads an offset, given that of the partition's last
    /// truncation or stop. Each of those raises it, and so does each move.
    #[must_use]
    pub fn ownership_number(self, last_truncation: i32) -> i32 {
        last_truncation.saturating_add(self.number)
    }
}

/// How far the mirror has got with a partition's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetPhase {
    Stopped,
    /// Since the partition's last start, no copy of its offsets has been complete.
    Starting,
    Copied,
}

/// A group's offset on the destination, in a partition of the mirror.
#[derive(Clone, Copy, Debug)]
pub struct StoredOffset {
    pub origin: OffsetOrigin,
    /// When the partition was last stopped.
    pub stopped_at: TimestampMs,
    pub phase: OffsetPhase,
}

impl StoredOffset {
    /// Whether a client has committed it here since the mirror's last start.
    #[must_use]
    pub fn is_local(self) -> bool {
        let StoredOffset { origin, stopped_at, .. } = self;
        origin.has_local_progress && !origin.is_copy() && origin.stopped_at == stopped_at
    }

    /// Whether it makes the group the destination's.
    #[must_use]
    pub fn is_claim(self, last_move: GroupMove) -> bool {
        self.was_claim(last_move) && !self.is_suspended_claim(last_move)
    }

    /// Whether it was a claim before the partition started again. If the source has the group, the
    /// first copy must replace it. Otherwise it counts again afterwards.
    #[must_use]
    pub fn is_suspended_claim(self, last_move: GroupMove) -> bool {
        self.was_claim(last_move) && self.phase == OffsetPhase::Starting && !self.is_local()
    }

    fn was_claim(self, last_move: GroupMove) -> bool {
        let origin = self.origin;
        origin.has_local_progress
            && !origin.is_copy()
            && !origin.is_provisional
            && origin.move_number == last_move.number
    }
}

/// Whether a group belongs to the destination in all of a mirror's topics. `stored` has its
/// offsets in them.
#[must_use]
pub fn belongs_to_destination(last_move: GroupMove, stored: &[StoredOffset]) -> bool {
    last_move.is_to_destination || stored.iter().any(|offset| offset.is_claim(last_move))
}

/// Whether the source's `offset` for a group with a claim shows that a namesake has run there too.
/// An offset that is still as the mirror last copied it was merely left behind. `origin` is that
/// of the offset here.
#[must_use]
pub fn is_clash(origin: Option<OffsetOrigin>, offset: i64, is_share: bool) -> bool {
    !origin.is_some_and(|origin| {
        let may_be_higher = origin.may_be_raised || is_share;
        offset == origin.copied_offset || (may_be_higher && offset < origin.copied_offset)
    })
}

/// Whether a group with offsets of these origins has begun on the destination, so that the
/// source's group of that name is another one.
#[must_use]
pub fn began_on_destination(origins: &[OffsetOrigin]) -> bool {
    !origins.is_empty() && origins.iter().all(|origin| origin.copied_offset < 0)
}

/// Whether a copy must not replace the `current` offset of a group in one partition. A group that
/// a command has moved takes over each position with its first commit there, so that it still gets
/// those which it had left at the source. `is_own` is the result of [`belongs_to_destination`].
#[must_use]
pub fn keeps_offset(last_move: GroupMove, is_own: bool, current: Option<OffsetOrigin>) -> bool {
    if last_move.is_to_destination {
        current.is_some_and(|origin| !origin.is_copy())
    } else {
        is_own
    }
}

/// A ruling on a change of a group's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub ruling: Ruling,
    /// Whether the commit is a claim, and not provisional.
    pub is_claim: bool,
    /// Whether the source has said that it has the group.
    pub is_shown: bool,
}

/// Rules on a client's commit, reset or deletion for a group that the mirror's patterns select.
/// `stored` has the group's offsets in the mirror's partitions.
///
/// Unless the group belongs to the destination, the source's word counts if there is one, so the
/// rule holds before the first copy and during a pause. Otherwise the offsets here tell a copied
/// group from one that the source lacks, and so does the `last` ruling, for a group that has not
/// been copied yet.
#[must_use]
pub fn rule(
    stage: CopyStage,
    last_move: GroupMove,
    stored: &[StoredOffset],
    last: Option<Ruling>,
) -> Judgement {
    let (source, is_moving) = match stage {
        CopyStage::Copying(source) => (source, false),
        CopyStage::Moving(source) => (source, true),
        CopyStage::Stopping => (SourceGroup::Silent, true),
    };
    let is_shown = source == SourceGroup::Present;
    if source == SourceGroup::Absent || belongs_to_destination(last_move, stored) {
        return Judgement { ruling: Ruling::Accept, is_claim: true, is_shown };
    }

    let mut running = stored.iter().filter(|offset| offset.phase != OffsetPhase::Stopped);
    let was_returned = last_move.number > 0;
    let has_copies = was_returned || running.clone().any(|offset| offset.origin.is_copy());
    let runs_here =
        running.any(|offset| offset.is_local() && offset.origin.move_number == last_move.number);
    let is_copied = (has_copies && !runs_here) || last.is_some_and(|last| last != Ruling::Accept);

    let ruling = if !is_shown && !is_copied {
        Ruling::Accept
    } else if is_moving || source == SourceGroup::Silent {
        Ruling::Retry
    } else {
        Ruling::Refuse
    };
    Judgement { ruling, is_claim: false, is_shown }
}

/// What the destination knows of a consumer that wants to join a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applicant {
    New,
    /// It is a member already, or was told to wait a moment ago. It is no trial that has just
    /// begun, so it must not fail.
    Patient,
    /// It was refused beside a healthy source. It may be a trial that somebody has forgotten.
    Refused,
}

/// Rules on a join, given the ruling on a commit in each partition that the consumer subscribes
/// to. Only a consumer that could commit nowhere is kept out, and one that was refused before. It
/// could commit once the source has lost its group or its topic, which is just when the real group
/// needs its offsets here.
#[must_use]
pub fn rule_on_join(applicant: Applicant, commits: &[Ruling]) -> Ruling {
    let may_commit = commits.is_empty() || commits.contains(&Ruling::Accept);
    match applicant {
        Applicant::Refused => Ruling::Refuse,
        Applicant::New | Applicant::Patient if may_commit => Ruling::Accept,
        Applicant::New if !commits.contains(&Ruling::Retry) => Ruling::Refuse,
        Applicant::New | Applicant::Patient => Ruling::Retry,
    }
}

#[cfg(test)]
mod tests;
