//! Remembers when topics that clients could write to became mirror topics, as this node saw it.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use protocol::ids::{TimestampMs, TopicId};
use raft::{MetadataDelta, MetadataImage, MirrorDesired};

/// The times of those starts on the monotonic clock, until the topics are stopped or deleted.
#[derive(Debug, Default)]
pub struct Demotions(RwLock<BTreeMap<TopicId, TimestampMs>>);

impl Demotions {
    /// When a start made the topic read-only.
    pub fn time_of(&self, topic: TopicId) -> Option<TimestampMs> {
        self.0.read().get(&topic).copied()
    }

    pub(super) fn update(
        &self,
        before: &MetadataImage,
        after: &MetadataImage,
        delta: &MetadataDelta,
        now: TimestampMs,
    ) {
        for id in delta.topics.iter().chain(delta.removed_topics.keys()) {
            if is_mirrored(after, *id) != Some(true) {
                self.0.write().remove(id);
            } else if is_mirrored(before, *id) == Some(false) {
                self.0.write().insert(*id, now);
            }
        }
    }
}

/// Whether a topic is in a mirror and no stop was requested; `None` if it does not exist.
pub fn is_mirrored(image: &MetadataImage, topic: TopicId) -> Option<bool> {
    let membership = image.topics.by_id(topic)?.mirror.as_ref();
    Some(membership.is_some_and(|it| it.desired != MirrorDesired::Stopped))
}
