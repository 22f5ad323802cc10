//! What a mirror's coordinator remembers of the groups that belong to this cluster. `owners.rs`
//! finds them, and `left_behind.rs` stores what must outlast it.

use std::collections::{BTreeMap, BTreeSet};

use mirror::problem::{List, Problem};
use protocol::ids::TopicId;
use raft::MetadataImage;

/// The groups that the source has offsets of, although they belong to this cluster.
#[derive(Clone, Debug, Default)]
pub(in crate::mirrors) struct OwnGroups {
    /// Those that have left the source.
    pub(super) moved: BTreeSet<String>,
    /// Those whose name is in use on both clusters: the number of their last move, and the topics
    /// in which they have run at the source.
    pub(super) clashing: BTreeMap<String, (i32, BTreeSet<TopicId>)>,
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
        // A new coordinator has only the stored clashes until it has read the source.
        let mut clashes = image.group_clashes(mirror);
        clashes.extend(self.current_clashes(image, mirror));
        let clash = name_clashes(clashes, is_copied);
        clash.into_iter().chain(moved.map(|groups| Problem::GroupsMoved { groups })).collect()
    }

    /// Names the groups that clash in some topics.
    pub(super) fn clash(
        &self,
        image: &MetadataImage,
        mirror: &str,
        is_selected: impl Fn(TopicId) -> bool,
    ) -> Option<Problem> {
        name_clashes(self.current_clashes(image, mirror), is_selected)
    }

    /// The topics of the clashes that no move has settled since, by group.
    pub(super) fn current_clashes(
        &self,
        image: &MetadataImage,
        mirror: &str,
    ) -> BTreeMap<String, BTreeSet<TopicId>> {
        let current = self.clashing.iter().filter(|(group, (move_number, _))| {
            image.group_move(mirror, group).number == *move_number
        });
        current.map(|(group, (_, topics))| (group.clone(), topics.clone())).collect()
    }
}

fn name_clashes(
    mut clashes: BTreeMap<String, BTreeSet<TopicId>>,
    is_selected: impl Fn(TopicId) -> bool,
) -> Option<Problem> {
    clashes.retain(|_, topics| topics.iter().any(|id| is_selected(*id)));
    let groups = List::abbreviated(clashes.into_keys()).non_empty()?;
    Some(Problem::GroupsClash { groups })
}
