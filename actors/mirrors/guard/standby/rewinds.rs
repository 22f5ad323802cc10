//! The standby's exceptions to when a copied offset may move a group back: after a failback, and
//! while the mirror forwards commits.

use std::collections::BTreeSet;

use protocol::ids::TopicIdPartition;
use protocol::offset_origin::OffsetOrigin;
use raft::{MetadataImage, Site};

use crate::mirrors::offsets::changes::OffsetChanges;
use crate::mirrors::offsets::groups::SourceOffset;
use crate::mirrors::offsets::origins::Origins;

/// The inputs of the exceptions during one copy of offsets.
pub struct RewindRules<'a> {
    image: &'a MetadataImage,
    origins: &'a Origins,
    /// The share groups, whose progress is never forwarded.
    shares: &'a BTreeSet<String>,
    /// Whether results of the outage were truncated. Groups must go back to produce them again.
    has_lost_results: bool,
}

impl<'a> RewindRules<'a> {
    pub fn new(
        image: &'a MetadataImage,
        mirror: &str,
        origins: &'a Origins,
        shares: &'a BTreeSet<String>,
    ) -> RewindRules<'a> {
        RewindRules { image, origins, shares, has_lost_results: image.has_truncated_swap(mirror) }
    }

    /// Whether the source's commit `found` replaces the higher offset `at_destination`. Returns
    /// `None` if no exception applies.
    pub fn may_rewind(
        &self,
        changes: &OffsetChanges,
        group: &str,
        id: TopicIdPartition,
        found: &SourceOffset,
        at_destination: i64,
    ) -> Option<bool> {
        let origin = self.origins.get(group, id).unwrap_or_default();
        if self.is_swapped(id, origin)
            && found.offset < origin.copied_offset
            && origin.copied_offset <= at_destination
        {
            if self.has_lost_results {
                // The source's offset may have been noted long before that truncation.
                return Some(true);
            }
            if origin.may_be_raised {
                // A failback leaves out the excluded groups. If one is included later, the source
                // still has the offset that it has left behind there, which is no reset.
                return Some(changes.is_first(id) || changes.has_changed(id, group, found));
            }
        }

        if self.image.policy(id.topic_id).writes == Site::Here {
            return None;
        }
        if origin.has_local_progress {
            let has_changed = changes.has_changed(id, group, found);
            return Some(has_changed || changes.is_deferred(id, group, at_destination));
        }

        let follows_source = !self.shares.contains(group)
            && !origin.may_be_raised
            && found.offset >= origin.transaction_offset;
        follows_source.then_some(true)
    }

    /// Whether the last failback has given a group its offset, or that was copied soon afterwards.
    fn is_swapped(&self, id: TopicIdPartition, origin: OffsetOrigin) -> bool {
        let partition = self.image.topics.partition(id);
        origin.is_swapped && partition.is_some_and(|partition| partition.history.is_swapped)
    }
}

/// Whether a start leaves a group where it is, because the mirror forwards writes and the group
/// has made progress here.
pub fn keeps_progress(
    image: &MetadataImage,
    mirror: &str,
    origins: &Origins,
    group: &str,
    id: TopicIdPartition,
) -> bool {
    origins.has_local_progress(group, id) && image.mirror_policy(mirror).writes == Site::Source
}
