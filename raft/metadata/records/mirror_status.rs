//! Metadata records that store a mirror's internal state, and what is known about its source.

use mirror::standby::protection::Timeline;
use protocol::ids::TopicId;
use serde::{Deserialize, Serialize};

use crate::metadata::mirror_name::MirrorName;

/// Updates a mirror's status. A field that is `None` leaves the stored value unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    pub mirror: MirrorName,
    pub timeline: Option<Timeline>,
    /// A [`mirror::standby::verdict::comparison::Comparison`] as JSON, so that checks can be
    /// added without a new record. The controller does not read it.
    pub comparison: Option<Vec<u8>>,
}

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

/// What the source has lost of a mirror topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicLoss {
    pub topic_id: TopicId,
    /// The result of [`mirror::standby::loss::TopicLoss::encode`].
    pub loss: i8,
}
