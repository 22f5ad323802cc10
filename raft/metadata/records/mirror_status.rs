//! Metadata records that store a mirror's internal state, and what is known about its source.

use mirror::deletion::PolicyChange;
use mirror::offset_ownership::left_behind::LeftBehind;
use mirror::protection::Timeline;
use protocol::ids::{Offset, TimestampMs, TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};

use crate::metadata::mirror_name::MirrorName;

/// Updates a mirror's status. A field that is `None` leaves the stored value unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    pub mirror: MirrorName,
    pub timeline: Option<Timeline>,
    /// A [`mirror::verdict::comparison::Comparison`] as JSON, so that checks can be
    /// added without a new record. The controller does not read it.
    pub comparison: Option<Vec<u8>>,
}

/// Records a mirror topic's loss at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicLoss {
    pub topic_id: TopicId,
    /// The result of [`mirror::loss::TopicLoss::encode`].
    pub loss: i8,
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

/// A command has moved a group to the destination, or back to the source. Needs level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorGroupMove {
    pub mirror: MirrorName,
    pub group: String,
    /// Counts the group's moves in this mirror.
    pub number: i32,
    pub is_to_destination: bool,
}

/// Replaces what is known of a group of the destination at the source. Needs level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorLeftBehind {
    pub mirror: MirrorName,
    pub group: String,
    pub left: LeftBehind,
}

/// A consumer's refusal, which lasts until its group moves again. Needs level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRefusedMember {
    pub mirror: MirrorName,
    pub group: String,
    /// Or a name that a broker has made up: `actors/api/groups/ownership/stored.rs` lists them.
    pub member_id: String,
    /// The number of the group's last move before it.
    pub move_number: i32,
    /// The first of the consumer's topics.
    pub topic_id: TopicId,
    /// Whether the consumer has joined since, which ends its refusal for good.
    pub is_lifted: bool,
}

/// The patterns that stops have removed from `mirror.topics.include`, and that no start has added
/// again. They let a failback from any machine restore the discovery of topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStoppedPatterns {
    pub mirror: MirrorName,
    /// Replaces the earlier list. Those of the latest stop come first.
    pub patterns: Vec<String>,
}

/// Where a partition ended at its source when that was last known. Needs level 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSourceEnd {
    pub partition: TopicIdPartition,
    /// `None` once the copy keeps up again.
    pub end: Option<SourceEnd>,
}

/// A partition's high watermark at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceEnd {
    pub offset: Offset,
    /// The wall time at which the source confirmed it.
    pub time: TimestampMs,
    /// The copy had never caught up with the source.
    pub copy_incomplete: bool,
}

/// When the groups' offsets in a topic were last copied, once the copies have ceased. Needs
/// level 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOffsetsCopied {
    pub topic_id: TopicId,
    /// A wall time or [`mirror::describe::NO_GROUPS`]; `None` once the copies go on.
    pub time: Option<TimestampMs>,
}

/// The source's change of `cleanup.policy` that leaves a copy without one. Needs level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPolicyChange {
    pub topic_id: TopicId,
    /// `None` once the copy has the source's policy again.
    pub change: Option<PolicyChange>,
}

/// The source of a stopped topic mirrors it, and has caught up. Needs level 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicReturned {
    pub topic_id: TopicId,
}
