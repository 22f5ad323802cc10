//! What a mirror's coordinator remembers of the groups that belong to this cluster. `owners.rs`
//! finds them.

use std::collections::{BTreeMap, BTreeSet};

use mirror::problem::{List, Problem};
use protocol::ids::{TopicId, TopicIdPartition};
use raft::MetadataImage;

/// The groups that the source has offsets of, although they belong to this cluster.
#[derive(Clone, Debug, Default)]
pub(in crate::mirrors) struct OwnGroups {
    /// Those that have left the source.
    pub(super) moved: BTreeSet<String>,
    /// Those whose name is in use on both clusters: the number of their last move, and the topics
    /// in which they have run at the source.
    pub(super) clashing: BTreeMap<String, (i32, BTreeSet<TopicId>)>,
    /// What the groups that a command has moved have left at the source.
    pub(super) left_behind: BTreeMap<String, LeftBehind>,
}

/// A group's offsets at the source, as this broker first read them after the group's move.
#[derive(Clone, Debug, Default)]
pub(super) struct LeftBehind {
    pub(super) move_number: i32,
    pub(super) offsets: BTreeMap<TopicIdPartition, i64>,
    /// The partitions in which it had no offset here then, until it has got the source's. No other
    /// offset of the group is copied.
    pub(super) gaps: BTreeSet<TopicIdPartition>,
}

impl OwnGroups {
    /// What the mirror's description says about its groups. It shows a move at once.
    pub(in crate::mirrors) fn problems(
        &self,
        image: &MetadataImage,
        mirror: &str,
    ) -> Vec<Problem> {
        let mut moved: BTreeSet<String> = image.moved_groups(mirror).into_iter().collect();
        moved.extend(self.moved.iter().cloned());
        let moved = List::abbreviated(moved).non_empty();

        let is_copied = |id: TopicId| image.topics.by_id(id).is_some_and(|one| one.is_running());
        let clash = self.clash(image, mirror, is_copied);
        clash.into_iter().chain(moved.map(|groups| Problem::GroupsMoved { groups })).collect()
    }

    /// Names the groups that clash in some topics.
    pub(super) fn clash(
        &self,
        image: &MetadataImage,
        mirror: &str,
        is_selected: impl Fn(TopicId) -> bool,
    ) -> Option<Problem> {
        let clashing = self.clashing.iter().filter(|(group, (move_number, topics))| {
            image.group_move(mirror, group).number == *move_number
                && topics.iter().any(|id| is_selected(*id))
        });
        let groups = List::abbreviated(clashing.map(|(group, _)| group.clone())).non_empty()?;
        Some(Problem::GroupsClash { groups })
    }
}
