//! Metadata records that store a mirror's internal state, and what is known about its source.

use protocol::ids::TopicId;
use serde::{Deserialize, Serialize};

use crate::metadata::mirror_name::MirrorName;

/// The source's id for a mirror topic. Without this record, both clusters use the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSourceTopicId {
    /// The topic's id on this cluster.
    pub topic_id: TopicId,
    /// Zero as long as the source has not reported an id.
    pub source_id: TopicId,
}

/// Places or removes the hold of a mirror; see [`crate::MetadataImage::is_mirror_held`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorHold {
    pub mirror: MirrorName,
    /// False removes the hold.
    pub is_held: bool,
}

/// The patterns that stops have removed from `mirror.topics.include`, and that no start has added
/// again. They let a failback from any machine restore the discovery of topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStoppedPatterns {
    pub mirror: MirrorName,
    /// Replaces the earlier list. Those of the latest stop come first.
    pub patterns: Vec<String>,
}
