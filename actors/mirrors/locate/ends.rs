//! Finds out where the logs end, here and at the source. A mirror compares them to hold back the
//! offsets of groups, and to notice that the source has lost records.

use std::sync::Arc;

use mirror::watermarks::{Watermark, Watermarks};
use protocol::ids::{Offset, PartitionIndex, TopicIdPartition};
use protocol::messages::locate_offsets_request::LocatePartition;
use raft::TopicImage;

use super::histories::SourceHistories;
use super::{END, Located, START, call_leaders, locate_offsets, partition_ids};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::source;
use crate::mirrors::source::scan::MetadataScan;
use crate::partition::mirror::services::SourcePartition;

impl Located {
    /// Whether all partitions of a topic are MIRRORING.
    pub(in crate::mirrors) fn is_mirroring(&self, topic: &Arc<TopicImage>) -> bool {
        partition_ids(topic)
            .iter()
            .all(|id| self.copies.get(id).is_some_and(|copy| copy.is_mirroring))
    }

    /// Whether a partition is MIRRORING, and has records that may not belong to these `histories`.
    /// [`END`] must have been located in it.
    pub(in crate::mirrors) fn is_unconfirmed(
        &self,
        id: TopicIdPartition,
        histories: &SourceHistories,
    ) -> bool {
        let copy = self.copies.get(&id).filter(|copy| copy.is_mirroring);
        let fetch = copy.and_then(|copy| copy.fetch);
        self.end(id) > Some(Offset::ZERO)
            && fetch.is_some_and(|fetch| !histories.is_confirmed_by(id, fetch))
    }

    /// The high watermark of a copy, in the result of [`log_bounds`].
    pub(in crate::mirrors) fn end(&self, id: TopicIdPartition) -> Option<Offset> {
        self.offsets.get(&(id, END)).map(|end| Offset(end.offset))
    }
}

/// Locates [`START`] and [`END`] in all partitions of the active topics.
pub(in crate::mirrors) async fn log_bounds(context: &MirrorContext) -> Located {
    let image = context.host.image();
    let wanted = image.active_topics(context.mirror()).flat_map(partition_ids);
    let wanted = wanted.map(|id| (id, vec![START, END])).collect();
    locate_offsets(context, wanted).await
}

/// Lets partitions of `mirror.offset.topics` be copied up to these ends. Best effort: every round
/// raises the limits again.
pub(in crate::mirrors) async fn raise_copy_limits(context: &MirrorContext, ends: &Watermarks) {
    let image = context.host.image();
    let mut requested = Vec::new();
    for ((topic, partition), end) in &ends.0 {
        if let (Some(topic_id), Watermark::At(end)) = (image.topics.id_of(topic), end) {
            let limit =
                LocatePartition { partition: partition.0, offsets: Vec::new(), copy_limit: end.0 };
            requested.push((topic_id, limit));
        }
    }
    call_leaders(context, requested, None).await;
}

/// Queries the source's high watermarks for all partitions of these mirror topics.
pub(in crate::mirrors) async fn query_ends(
    context: &MirrorContext,
    scan: &MetadataScan,
    topics: &[&TopicImage],
) -> Watermarks {
    let listing = scan.listing();
    let mut watermarks = Watermarks::default();
    let mut partitions = Vec::new();
    for topic in topics {
        let (count, watermark) = match listing.topics.get(&topic.name) {
            Some(listed) => (listed.partitions, Watermark::Unknown),
            None => (topic.partition_count(), Watermark::Unlisted),
        };
        for partition in (0..count).map(PartitionIndex) {
            watermarks.0.insert((topic.name.clone(), partition), watermark);
            partitions.push(SourcePartition::new(topic.name.clone(), topic.id, partition));
        }
    }
    // The ends stay unknown if the leader does not respond, which holds the round back.
    let ends =
        source::log_ends_at_leaders(&context.client, scan, &partitions, source::SOURCE_TIMEOUT)
            .await;
    for partition in partitions {
        if let Some(end) = ends.get(&partition.id()).filter(|end| **end >= Offset::ZERO) {
            watermarks.0.insert((partition.topic, partition.partition), Watermark::At(*end));
        }
    }
    watermarks
}
