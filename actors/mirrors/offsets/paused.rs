//! The part that paused topics take in a copy of offsets. One that has all of its source's records
//! holds nothing back, and its own groups get their offsets too. One that lacks records still
//! follows a reset of a group, unless the source may have lost data.

use std::collections::{BTreeMap, BTreeSet};

use mirror::patterns::PatternSet;
use mirror::watermarks::{Watermark, Watermarks};
use protocol::ids::TopicIdPartition;
use raft::{MetadataImage, TopicImage};

use super::round_state::ComparedPauses;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::locate::halted::are_continued;
use crate::mirrors::locate::{END, locate_offsets};
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::source::scan::MetadataScan;

/// The paused topics whose groups get offsets.
pub(super) fn topics_with_offsets<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
) -> Vec<&'a TopicImage> {
    if image.is_mirror_held(mirror) {
        return Vec::new();
    }

    let topics = image.mirror_topics(mirror).filter(|topic| {
        is_paused(topic, mirror)
            && topic.policy.may_follow_source
            && !image.is_gone_at_source(topic.id)
    });
    topics.map(AsRef::as_ref).collect()
}

/// The paused partitions in which a group gets only the log start, and only if it has no offset.
/// Nothing but a round shows that a log is still that of the source. It does not examine offset
/// topics, and a mirror whose offsets do not wait has no rounds.
pub(super) fn unexamined(image: &MetadataImage, mirror: &str) -> BTreeSet<TopicIdPartition> {
    let mut topics = topics_with_offsets(image, mirror);
    if !topics.is_empty()
        && let Ok(config) = image.mirror_config(mirror)
        && config.offsets_wait_for_records
    {
        // The controller has validated the patterns.
        let offset_topics = PatternSet::new(&config.offset_topics).unwrap_or_default();
        topics.retain(|topic| offset_topics.matches(&topic.name));
    }
    partitions(mirror, &topics)
}

/// Whether one of the mirror's topics is paused.
pub(super) fn is_paused(topic: &TopicImage, mirror: &str) -> bool {
    topic.is_running() && !topic.is_active_in(mirror)
}

/// The partitions of those `topics` that are paused.
pub(super) fn partitions(mirror: &str, topics: &[&TopicImage]) -> BTreeSet<TopicIdPartition> {
    let paused = topics.iter().filter(|topic| is_paused(topic, mirror));
    paused.flat_map(|topic| topic.partitions_by_id().map(|(id, _)| id)).collect()
}

/// Compares the `paused` partitions with the source.
pub(super) async fn compare(
    context: &MirrorContext,
    scan: &MetadataScan,
    paused: BTreeSet<TopicIdPartition>,
    watermarks: &Watermarks,
) -> ComparedPauses {
    if paused.is_empty() {
        return ComparedPauses::default();
    }
    let located =
        locate_offsets(context, paused.iter().map(|id| (*id, vec![END])).collect()).await;
    let image = context.host.image();

    let mut complete = BTreeSet::new();
    let candidates = paused.iter().filter_map(|id| {
        let name = image.topics.name_of(id.topic_id)?.clone();
        let watermark = watermarks.0.get(&(name, id.partition))?;
        let Watermark::At(watermark) = *watermark else { return None };
        if watermark == located.copies.get(id)?.last_stable {
            complete.insert(*id);
        }
        let end = located.offsets.get(&(*id, END))?.clone();
        (end.offset <= watermark.0).then_some((*id, end))
    });
    let ends: BTreeMap<_, _> = candidates.collect();

    let continued = are_continued(context, scan, &ends, SOURCE_TIMEOUT).await;
    let intact: BTreeSet<_> = continued
        .into_iter()
        .filter_map(|(id, is_continued)| is_continued.then_some(id))
        .collect();
    ComparedPauses { complete: &complete & &intact, intact }
}
