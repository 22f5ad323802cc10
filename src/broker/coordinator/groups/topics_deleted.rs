//! Removes the offsets of deleted topics. A topic recreated under the same name has another id, so
//! the old offsets do not apply to it; a mirror topic can come back under the same id, and then
//! the time of the commit decides.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::TimestampMs;
use uuid::Uuid;

use super::offset_store::CommittedOffset;
use super::removal::{Removal, RemovalReply};
use super::{GroupMachine, OffsetName};
use crate::machine::{Effects, RequestId};

impl GroupMachine {
    /// The topics with offsets, even uncommitted ones: each name with the id it had at the commit.
    #[must_use]
    pub fn topics_with_offsets(&self) -> BTreeSet<(String, Uuid)> {
        let committed = self.offsets.iter().map(|(_, (topic, _), offset)| (topic, offset));
        let pending =
            self.offsets.transactional.iter().map(|(_, (topic, _), offset)| (topic, offset));
        let topics =
            committed.chain(pending).map(|(topic, offset)| (topic.clone(), offset.topic_id));
        topics
            .chain(self.groups.share.values().flat_map(|group| group.topics_with_state()))
            .collect()
    }

    pub(super) fn on_topics_deleted(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        topics: &BTreeSet<(String, Uuid)>,
        until: TimestampMs,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        groups.forget_share_state(&mut cx, topics, until);
        let deleted: BTreeSet<&str> = topics.iter().map(|(name, _)| name.as_str()).collect();
        let mut newest: BTreeMap<OffsetName, &CommittedOffset> = BTreeMap::new();
        for (group_id, (topic, partition), committed) in cx.offsets.iter() {
            if deleted.contains(topic.as_str()) {
                newest.insert((group_id.clone(), topic.clone(), *partition), committed);
            }
        }
        // Pending appends reach the log before the tombstones, so their offsets take precedence.
        newest.extend(cx.pending_offsets());
        newest.retain(|(_, topic, _), committed| {
            committed.commit_timestamp <= until.0
                && topics.contains(&(topic.clone(), committed.topic_id))
        });
        let removal = Removal { offsets: newest.into_keys().collect(), ..Removal::default() };
        cx.remove(removal, RemovalReply::TopicsDeleted(to));
        cx.out
    }
}
