//! Has the controller store what the source has of the groups that belong to this cluster.
//! `mirror::offset_ownership::left_behind` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mirror::offset_ownership::left_behind::LeftOffset;
use protocol::ids::TopicIdPartition;
use protocol::messages::RecordMirrorStatusRequest;
use protocol::messages::record_mirror_status_request::{GroupClash, LeftGroup, LeftGroupOffset};
use raft::{MetadataImage, MirrorName};

use super::own_groups::OwnGroups;
use crate::host::Host;
use crate::mirrors::history;

/// How long this node's metadata may take to show what the controller has stored.
const SEEN_TIMEOUT: Duration = Duration::from_secs(1);

/// Clashes per request. The next copy of offsets reports the rest.
const CLASHES_MAX: usize = 1_000;

/// What is to be stored about some offsets of a moved group.
pub(super) struct LeftOffsets {
    pub(super) group: String,
    pub(super) move_number: i32,
    pub(super) offsets: BTreeMap<TopicIdPartition, LeftOffset>,
}

impl LeftOffsets {
    /// Whether storing it would change anything.
    fn is_new(&self, image: &MetadataImage, mirror: &str) -> bool {
        image.group_move(mirror, &self.group).number == self.move_number
            && self.offsets.iter().any(|(id, found)| {
                let known = stored(image, mirror, &self.group, *id);
                known != Some(LeftOffset::after(known, *found))
            })
    }

    fn to_wire(&self) -> LeftGroup {
        let offsets = self.offsets.iter().map(|(id, found)| LeftGroupOffset {
            topic_id: id.topic_id.0,
            partition: id.partition.0,
            offset: found.offset,
            ownership_number: found.ownership_number,
            is_gap: found.is_gap,
        });
        LeftGroup {
            group: self.group.clone(),
            move_number: self.move_number,
            offsets: offsets.collect(),
        }
    }
}

/// What the controller has stored about a moved group's offset.
pub(super) fn stored(
    image: &MetadataImage,
    mirror: &str,
    group: &str,
    id: TopicIdPartition,
) -> Option<LeftOffset> {
    image.left_behind(mirror, group)?.offsets.get(&id).copied()
}

/// Reports what is new. Returns whether this node's metadata has all of it now.
pub(super) async fn record_offsets(
    host: &Arc<Host>,
    mirror: &str,
    groups: &[LeftOffsets],
) -> bool {
    let image = host.image();
    let new: Vec<_> = groups.iter().filter(|group| group.is_new(&image, mirror)).collect();
    if new.is_empty() {
        return true;
    }

    let left_groups = new.iter().map(|group| group.to_wire()).collect();
    let status =
        RecordMirrorStatusRequest { mirror: mirror.to_owned(), left_groups, ..Default::default() };
    history::record_status(host, status).await;
    let is_stored = |image: &MetadataImage| !new.iter().any(|group| group.is_new(image, mirror));
    host.wait_for_image(SEEN_TIMEOUT, is_stored).await
}

/// Keeps the mirrors from copying a moved group's offsets in these partitions, which are about to
/// be deleted. Returns whether that is recorded.
pub(crate) async fn record_deletion(
    host: &Arc<Host>,
    group: &str,
    partitions: Vec<TopicIdPartition>,
) -> bool {
    let image = host.image();
    let mut by_mirror: BTreeMap<MirrorName, Vec<TopicIdPartition>> = BTreeMap::new();
    for id in partitions {
        let member = image.topics.by_id(id.topic_id).and_then(|topic| topic.mirror.as_ref());
        if let Some(member) = member
            && image.group_move(&member.mirror, group).is_to_destination
        {
            by_mirror.entry(member.mirror.clone()).or_default().push(id);
        }
    }

    for (mirror, partitions) in by_mirror {
        let deleted = [LeftOffsets {
            group: group.to_owned(),
            move_number: image.group_move(&mirror, group).number,
            offsets: partitions.into_iter().map(|id| (id, LeftOffset::DELETED)).collect(),
        }];
        if !record_offsets(host, &mirror, &deleted).await {
            return false;
        }
    }
    true
}

/// Replaces the stored clashes with those that a complete copy of offsets has found. The next
/// coordinator of the mirror may not be able to ask the source.
pub(super) async fn record_clashes(host: &Arc<Host>, mirror: &str, found: &OwnGroups) {
    let group_clashes = changed_clashes(&host.image(), mirror, found);
    if group_clashes.is_empty() {
        return;
    }

    let status = RecordMirrorStatusRequest {
        mirror: mirror.to_owned(),
        group_clashes,
        ..Default::default()
    };
    history::record_status(host, status).await;
    let is_stored = |image: &MetadataImage| changed_clashes(image, mirror, found).is_empty();
    host.wait_for_image(SEEN_TIMEOUT, is_stored).await;
}

fn changed_clashes(image: &MetadataImage, mirror: &str, found: &OwnGroups) -> Vec<GroupClash> {
    let stored = image.group_clashes(mirror);
    let found = found.current_clashes(image, mirror);
    let groups: BTreeSet<&String> = stored.keys().chain(found.keys()).collect();
    let changed = groups.into_iter().filter(|group| stored.get(*group) != found.get(*group));
    let clashes = changed.take(CLASHES_MAX).map(|group| GroupClash {
        group: group.clone(),
        move_number: image.group_move(mirror, group).number,
        topic_ids: found.get(group).into_iter().flatten().map(|id| id.0).collect(),
    });
    clashes.collect()
}
