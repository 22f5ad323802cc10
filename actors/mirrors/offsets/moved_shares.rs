//! Finds out whether a share group that has moved still runs at the source. Its start offsets
//! there change without any member too: they follow the log start, and they fall when the mirror
//! forgets a floor (see `share_groups.rs`).

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{Offset, TopicIdPartition};
use raft::MetadataImage;

use super::groups::GroupOffsets;
use super::left_behind;
use super::metadata::source_starts;
use super::stored::Committed;
use crate::mirrors::context::MirrorContext;

/// The source's log starts where a moved share group has risen, read after its start offsets.
pub(super) struct MovedShares(BTreeMap<TopicIdPartition, Offset>);

impl MovedShares {
    /// A partition whose log start is not known leaves the copy of offsets incomplete.
    pub(super) async fn read(
        context: &MirrorContext,
        groups: &GroupOffsets,
        shares: &BTreeSet<String>,
        committed: &mut Committed,
    ) -> MovedShares {
        let image = context.host.image();
        let mut risen = BTreeSet::new();
        for (group, offsets) in groups.iter().filter(|(group, _)| shares.contains(*group)) {
            for (id, commit) in offsets {
                if has_risen(&image, context.mirror(), group, *id, commit.offset) {
                    risen.insert(*id);
                }
            }
        }
        if risen.is_empty() {
            return MovedShares(BTreeMap::new());
        }

        let starts = Box::pin(source_starts(context, &risen)).await.unwrap_or_else(|error| {
            committed.errors.push(error);
            BTreeMap::new()
        });
        committed.incomplete.extend(risen.into_iter().filter(|id| !starts.contains_key(id)));
        MovedShares(starts)
    }

    /// Whether a start offset that has changed shows that the group has run. A known clash stays
    /// when retention passes it.
    pub(super) fn has_run(
        &self,
        image: &MetadataImage,
        mirror: &str,
        group: &str,
        id: TopicIdPartition,
        offset: i64,
    ) -> bool {
        let left = image.left_behind(mirror, group);
        left.is_some_and(|left| left.clashing.contains(&id.topic_id))
            || (has_risen(image, mirror, group, id, offset)
                && self.0.get(&id).is_some_and(|start| start.0 < offset))
    }
}

fn has_risen(
    image: &MetadataImage,
    mirror: &str,
    group: &str,
    id: TopicIdPartition,
    offset: i64,
) -> bool {
    image.group_move(mirror, group).is_to_destination
        && left_behind::stored(image, mirror, group, id).is_some_and(|first| first.offset < offset)
}
