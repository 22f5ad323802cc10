//! Stores what a mirror's source has of the groups that belong to this cluster.

use mirror::offset_ownership::left_behind::{LeftBehind, LeftOffset};
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::RecordMirrorStatusRequest;

use crate::metadata::image::MetadataImage;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, MirrorLeftBehind};

/// The records for those of a broker's reports that are new, and that no move has overtaken. A
/// request names each group once.
pub(super) fn records(
    image: &MetadataImage,
    mirror: &MirrorName,
    request: &RecordMirrorStatusRequest,
) -> Vec<MetadataRecord> {
    if !image.has_mirror_ownership_formats() {
        return Vec::new();
    }

    let offsets = request.left_groups.iter().filter_map(|reported| {
        record(image, mirror, &reported.group, reported.move_number, |left| {
            for found in &reported.offsets {
                let partition = PartitionIndex(found.partition);
                let id = TopicIdPartition { topic_id: TopicId(found.topic_id), partition };
                let found = LeftOffset {
                    offset: found.offset,
                    ownership_number: found.ownership_number,
                    is_gap: found.is_gap,
                };
                let next = LeftOffset::after(left.offsets.get(&id).copied(), found);
                left.offsets.insert(id, next);
            }
        })
    });
    let clashes = request.group_clashes.iter().filter_map(|reported| {
        record(image, mirror, &reported.group, reported.move_number, |left| {
            left.clashing = reported.topic_ids.iter().copied().map(TopicId).collect();
        })
    });
    offsets.chain(clashes).collect()
}

fn record(
    image: &MetadataImage,
    mirror: &MirrorName,
    group: &str,
    move_number: i32,
    change: impl FnOnce(&mut LeftBehind),
) -> Option<MetadataRecord> {
    if image.group_move(mirror, group).number != move_number {
        return None;
    }

    let known = image.left_behind(mirror, group).cloned().unwrap_or_default();
    let mut left = known.clone();
    change(&mut left);
    left.offsets.retain(|id, _| image.topics.by_id(id.topic_id).is_some());
    (left != known).then(|| {
        let group = group.to_owned();
        MetadataRecord::MirrorLeftBehind(MirrorLeftBehind { mirror: mirror.clone(), group, left })
    })
}
