//! What a backfill knows about a group that reads the backfilled topics. No I/O.

pub(super) mod conflicts;
mod counts;
pub(super) mod lost_offsets;
pub(crate) mod moves;
pub(crate) mod pending;
pub(crate) mod positions;
pub(super) mod retries;
pub(crate) mod search;
pub(crate) mod source_offsets;
pub(super) mod translate;

use std::collections::{BTreeMap, BTreeSet};

use client::admin::group::SHARE_TYPE;
use client::admin::group::commits::{CommitMetadata, Commits};
use protocol::commit_metadata::CommitMove;
use protocol::ids::TopicPartition;

use super::rules::placement::GroupPlacement;
use crate::backfill::offsets::{SourceOffset, SourceOffsets, StandbyOffset};
use crate::codes::FailbackDetail;

/// A group that reads backfilled partitions on the standby.
#[derive(Clone, Debug, Default)]
pub struct BackfillGroup {
    pub id: String,
    pub group_type: String,
    /// Its offsets on the standby, in the backfilled partitions.
    pub commits: Commits,
    pub(crate) metadata: CommitMetadata,
    /// The part of `metadata` that is still valid at its placements.
    pub(crate) placed_metadata: CommitMetadata,
    pub obstacle: Option<Obstacle>,
    /// Whether it has members at the source, which need not leave because they read other topics.
    pub(crate) reads_other_topics_at_source: bool,
    /// The offsets that it had at the source when the run chose between the two clusters.
    pub(crate) compared_with: Commits,
    /// The partitions in which it keeps the offset that it has at the source.
    pub left_alone: BTreeSet<TopicPartition>,
    /// Whether an offset that it keeps lies between stranded records and their backfilled copies,
    /// so that it reads those records twice.
    pub(crate) stays_before_second_copies: bool,
    /// The offsets that the mirror has copied from the source, where the source now has a lower
    /// one or none. It has lost a commit, unless somebody has rewound the group.
    pub forgotten: SourceOffsets,
    /// Whether it has got further on the standby than the source knows.
    pub is_ahead_of_source: bool,
    /// The offsets that this run has committed for it at the source.
    pub moved: Commits,
    /// Whether it may read records again.
    pub is_inexact: bool,
    /// Its offsets at the source that this run has replaced with lower ones.
    pub replaced: Commits,
    /// Its offsets beyond the end of the source's log, which this run lowered before the copy.
    pub(crate) lowered_from: Commits,
    /// Where it resumes at the source. A dry run does not know the offsets of shifted records.
    pub placements: BTreeMap<TopicPartition, GroupPlacement>,
}

/// Why a group's offsets cannot be moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The mirror's group patterns leave it out.
    Excluded,
    /// It is a share group, and the source serves none.
    Unsupported,
    MembersOnStandby,
    /// It runs at the source, and has not worked on the standby.
    StaysAtSource,
    MembersAtSource,
}

impl BackfillGroup {
    /// Its offset on the standby in this partition, if it has one.
    pub(crate) fn offset_in(&self, id: &TopicPartition) -> Option<StandbyOffset> {
        self.commits.get(id).map(|commit| StandbyOffset::new(commit.offset))
    }

    /// Decides which metadata is committed with its placement in a partition.
    fn place_metadata(&mut self, id: &TopicPartition, moved: CommitMove) {
        let metadata = self.metadata.get(id).map_or("", |text| moved.kept_metadata(text));
        self.placed_metadata.insert(id.clone(), metadata.to_owned());
    }

    /// Whether its move sets its offset in this partition.
    fn moves_in(&self, id: &TopicPartition) -> bool {
        self.commits.contains_key(id) && !self.left_alone.contains(id)
    }

    /// Whether it will never be moved, so that a drain does not wait for it.
    pub fn is_left_out(&self) -> bool {
        matches!(
            self.obstacle,
            Some(Obstacle::Excluded | Obstacle::Unsupported | Obstacle::StaysAtSource)
        )
    }

    /// Whether it will read records again that only the standby had committed.
    pub fn repeats_stranded(&self) -> bool {
        self.stays_before_second_copies
            || self.placements.values().any(|placement| placement.repeats_stranded)
    }

    /// Whether it reads records again, because it must resume at the source's copy of a retried
    /// write. A dry run reports whether it might.
    pub fn repeats_around_retries(&self) -> bool {
        self.placements.values().any(|placement| placement.repeats_around_retries)
    }

    /// Whether its offset on the standby replaces one that the source has forgotten.
    pub fn replaces_forgotten_offset(&self) -> bool {
        self.forgotten.keys().any(|id| !self.left_alone.contains(id))
    }

    /// Whether the source has lost this run's commit. If that commit has rewound the group, the
    /// source is back at the higher offset, from which the group would skip backfilled records.
    fn is_move_lost(&self, id: &TopicPartition, at_source: &Commits) -> bool {
        let offset = |commits| source_offset_in(commits, id);
        let theirs = offset(at_source);
        let moved = offset(&self.moved);
        let earlier = [offset(&self.replaced), offset(&self.lowered_from)];
        theirs < moved || (theirs > moved && earlier.contains(&theirs))
    }

    /// Whether its offsets on the standby have nothing to do with any at the source.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::Excluded | Obstacle::Unsupported))
    }

    pub(crate) fn is_share_group(&self) -> bool {
        self.group_type == SHARE_TYPE
    }
}

/// The groups that cannot be moved, with one entry for each obstacle that any of them has.
pub fn blocked_groups(groups: &[BackfillGroup]) -> Vec<FailbackDetail> {
    let mut by_obstacle: BTreeMap<Obstacle, Vec<String>> = BTreeMap::new();
    for group in groups {
        if let Some(obstacle) = group.obstacle {
            by_obstacle.entry(obstacle).or_default().push(group.id.clone());
        }
    }
    let details = by_obstacle.into_iter().map(|(obstacle, groups)| match obstacle {
        Obstacle::Excluded => FailbackDetail::ExcludedGroups { groups },
        Obstacle::Unsupported => FailbackDetail::UnsupportedGroups { groups },
        Obstacle::MembersOnStandby => FailbackDetail::GroupsActiveOnStandby { groups },
        Obstacle::StaysAtSource => FailbackDetail::GroupsStayingAtSource { groups },
        Obstacle::MembersAtSource => FailbackDetail::GroupsActiveAtSource { groups },
    });
    details.collect()
}

/// The offset in one partition, among the commits that a group has at the source.
fn source_offset_in(commits: &Commits, id: &TopicPartition) -> Option<SourceOffset> {
    commits.get(id).map(|commit| SourceOffset::new(commit.offset))
}

/// The commits of the groups that are not left out. A change in them is the only sign of a
/// consumer that joins no group, such as Flink's.
pub fn commits_to_move(groups: &[BackfillGroup]) -> Vec<(Commits, CommitMetadata)> {
    let included = groups.iter().filter(|group| !group.is_left_out());
    included.map(|group| (group.commits.clone(), group.metadata.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::admin::group::commits::GroupCommit;

    #[test]
    fn move_is_lost_if_the_source_is_behind_it_or_back_at_an_earlier_offset() {
        let id = TopicPartition::new("t", 0);
        let at = |offset| Commits::from([(id.clone(), GroupCommit { offset, leader_epoch: -1 })]);
        let group = BackfillGroup {
            moved: at(2),
            replaced: at(6),
            lowered_from: at(9),
            ..BackfillGroup::default()
        };
        let is_lost = |offset| group.is_move_lost(&id, &at(offset));
        assert_eq!([1, 2, 3, 6, 9].map(is_lost), [true, false, false, true, true]);
        let returned =
            BackfillGroup { moved: at(9), lowered_from: at(9), ..BackfillGroup::default() };
        assert!(!returned.is_move_lost(&id, &at(9)));
        assert!(group.is_move_lost(&id, &Commits::new()));
        assert!(!BackfillGroup::default().is_move_lost(&id, &Commits::new()));
    }
}
