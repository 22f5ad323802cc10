//! The standby's exceptions to when a copied offset may move a group back: after a failback, and
//! while the mirror forwards commits.

use std::collections::BTreeSet;

use protocol::ids::{TimestampMs, TopicIdPartition};
use raft::{MetadataImage, Site};

use crate::mirrors::context::MirrorContext;
use crate::mirrors::offsets::changes::OffsetChanges;
use crate::mirrors::offsets::groups::SourceOffset;
use crate::mirrors::offsets::origins::Origins;
use crate::runtime::clock::millis;

/// The failback's last look at the source is about this much earlier than its swap.
const SEAL_MS: i64 = 500;

/// The inputs of the exceptions during one copy of offsets.
pub struct RewindRules<'a> {
    image: &'a MetadataImage,
    origins: &'a Origins,
    /// The share groups, whose progress is never forwarded.
    shares: &'a BTreeSet<String>,
    /// Whether results of the outage were truncated. Groups must go back to produce them again.
    has_lost_results: bool,
    /// The age of the oldest connection to the source, which has not crashed in that time.
    connected_ms: i64,
    now: TimestampMs,
    wall_time: TimestampMs,
}

impl<'a> RewindRules<'a> {
    pub fn new(
        context: &MirrorContext,
        image: &'a MetadataImage,
        origins: &'a Origins,
        shares: &'a BTreeSet<String>,
    ) -> RewindRules<'a> {
        let MirrorContext { host, client, .. } = context;
        let brokers = client.view().brokers.into_keys();
        let connections = brokers.filter_map(|id| client.reconnecting(id, 0).open_connection());
        let oldest = connections.map(|connection| connection.opened_at()).min();
        RewindRules {
            image,
            origins,
            shares,
            has_lost_results: image.has_truncated_swap(context.mirror()),
            connected_ms: oldest.map_or(0, |opened_at| millis(opened_at.elapsed())),
            now: host.clock.now(),
            wall_time: host.clock.wall_time(),
        }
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
        let floor = self.swapped_offset(group, id);
        if floor.is_some_and(|floor| found.offset < floor && floor <= at_destination) {
            if self.has_lost_results {
                // The source's offset may have been noted long before that truncation.
                return Some(true);
            }
            if !self.is_reset(changes, group, id, found) {
                return Some(changes.is_deferred(id, group, at_destination));
            }
        }

        if self.image.policy(id.topic_id).writes == Site::Here {
            return None;
        }
        let origin = self.origins.get(group, id).unwrap_or_default();
        if origin.has_local_progress {
            let has_changed = changes.has_changed(id, group, found);
            return Some(has_changed || changes.is_deferred(id, group, at_destination));
        }

        let follows_source = !self.shares.contains(group)
            && !origin.may_be_raised
            && found.offset >= origin.transaction_offset;
        follows_source.then_some(true)
    }

    /// The offset that the last failback has given the group, or that was copied soon afterwards.
    fn swapped_offset(&self, group: &str, id: TopicIdPartition) -> Option<i64> {
        let origin = self.origins.get(group, id).filter(|origin| origin.is_swapped)?;
        self.image.topics.partition(id)?.history.is_swapped.then_some(origin.copied_offset)
    }

    /// Whether somebody has committed `found`, which is below the group's swapped offset. It may
    /// instead be from before the failback: those commits are the first that a crash of the source
    /// loses, and the group would repeat all its work of the outage. A crash ends all connections.
    fn is_reset(
        &self,
        changes: &OffsetChanges,
        group: &str,
        id: TopicIdPartition,
        found: &SourceOffset,
    ) -> bool {
        let Some(partition) = self.image.topics.partition(id) else { return false };
        let history = &partition.history;
        if let Some(seen_at) = changes.seen_at(id, group) {
            let unseen_ms = self.now.0 - seen_at.0;
            let was_flushed =
                history.recent_swap(TimestampMs(self.wall_time.0 - unseen_ms)).is_none();
            return changes.has_changed(id, group, found)
                && (was_flushed || self.connected_ms > unseen_ms);
        }

        // A failback leaves out the excluded groups. If one is included later, the source still
        // has the offset that it has left behind there.
        let is_own_progress = self.origins.get(group, id).is_some_and(|one| one.may_be_raised);
        if is_own_progress && !changes.is_first(id) {
            return false;
        }

        // This broker has taken over from one that had time to see the source's commits flushed.
        if !changes.is_first(id) && history.recent_swap(self.wall_time).is_none() {
            return true;
        }

        let swap = history.truncations.iter().rfind(|truncation| truncation.swap.is_some());
        swap.is_some_and(|swap| self.connected_ms > self.wall_time.0 - swap.time.0 + SEAL_MS)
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
