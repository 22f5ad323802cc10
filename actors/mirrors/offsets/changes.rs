//! Decides when an offset that may rightly be above the source's moves backwards: at the first
//! copy after a start, and when the source's commit changes, in its offset or its metadata. Such
//! offsets are those of share groups, and those that were raised to the log start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::ids::{TimestampMs, TopicId, TopicIdPartition};

use super::groups::SourceOffset;

/// How long an offset is remembered that the source no longer shows. Groups are missing while
/// their coordinator is down, and their return is not a change.
const MEMORY_MS: i64 = 60 * 60 * 1_000;

/// The source's offsets as of their last copy by this broker.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct OffsetChanges {
    partitions: BTreeMap<TopicIdPartition, PartitionOffsets>,
}

#[derive(Debug)]
struct PartitionOffsets {
    /// When the partition was last stopped, before its current start.
    stopped_at: TimestampMs,
    /// Whether a group that is not listed may move backwards. Not if this broker has only taken
    /// over from another one, which may have copied the same offset long ago.
    rewinds_new_groups: bool,
    /// The partitions share the name of a group.
    groups: BTreeMap<Arc<str>, LastCommit>,
    /// Whether the current copy is the first one since the start.
    is_first: bool,
    /// The groups that could not be rewound because they had members, with their offsets here at
    /// that time.
    deferred: BTreeMap<String, i64>,
    /// The groups whose offsets were copied, and which the source has stopped reporting.
    vanished: BTreeSet<String>,
}

/// A group's commit at the source. There is one for each copied offset, so it is kept small.
#[derive(Debug)]
struct LastCommit {
    offset: i64,
    metadata: Box<str>,
    seen_at: TimestampMs,
}

impl LastCommit {
    fn differs_from(&self, commit: &SourceOffset) -> bool {
        self.offset != commit.offset || *self.metadata != *commit.metadata
    }
}

impl OffsetChanges {
    /// Includes a partition in a copy, which may be the first one since its start.
    pub(in crate::mirrors) fn begin(
        &mut self,
        id: TopicIdPartition,
        stopped_at: TimestampMs,
        is_first: bool,
    ) {
        if self.partitions.get(&id).is_none_or(|known| known.stopped_at != stopped_at) {
            let new = PartitionOffsets {
                stopped_at,
                rewinds_new_groups: is_first,
                groups: BTreeMap::new(),
                is_first,
                deferred: BTreeMap::new(),
                vanished: BTreeSet::new(),
            };
            self.partitions.insert(id, new);
        }
    }

    /// Whether this commit of the source may replace a higher offset here.
    pub(in crate::mirrors) fn may_rewind(
        &self,
        id: TopicIdPartition,
        group: &str,
        commit: &SourceOffset,
    ) -> bool {
        self.partitions.get(&id).is_some_and(|known| {
            known
                .groups
                .get(group)
                .map_or(known.rewinds_new_groups, |last| last.differs_from(commit))
        })
    }

    /// Whether the current copy is the partition's first one since its start.
    pub(in crate::mirrors) fn is_first(&self, id: TopicIdPartition) -> bool {
        self.partitions.get(&id).is_some_and(|known| known.is_first)
    }

    /// When this broker last saw a commit of the group at the source, since the start.
    pub(in crate::mirrors) fn seen_at(
        &self,
        id: TopicIdPartition,
        group: &str,
    ) -> Option<TimestampMs> {
        Some(self.partitions.get(&id)?.groups.get(group)?.seen_at)
    }

    /// Whether this broker has seen another commit of the group at the source since the start.
    pub(in crate::mirrors) fn has_changed(
        &self,
        id: TopicIdPartition,
        group: &str,
        commit: &SourceOffset,
    ) -> bool {
        let last = self.partitions.get(&id).and_then(|known| known.groups.get(group));
        last.is_some_and(|last| last.differs_from(commit))
    }

    /// Postpones a rewind from `at_destination` to the source's `offset`, which was refused
    /// because the group has members here. Call it before [`Self::record`]. After a start, or a
    /// reset at the source, the rewind stays due unless the members keep consuming: their sessions
    /// may simply not have expired yet.
    pub(in crate::mirrors) fn defer(
        &mut self,
        id: TopicIdPartition,
        group: &str,
        offset: i64,
        at_destination: i64,
    ) {
        if let Some(known) = self.partitions.get_mut(&id)
            && (known.is_first || known.groups.get(group).is_some_and(|last| offset < last.offset))
        {
            known.deferred.entry(group.to_owned()).or_insert(at_destination);
        }
    }

    /// Whether a rewind of some group is still due.
    pub(in crate::mirrors) fn has_deferrals(&self, id: TopicIdPartition) -> bool {
        self.partitions.get(&id).is_some_and(|known| !known.deferred.is_empty())
    }

    /// Whether a deferred rewind applies to a group that is at the offset `at_destination`.
    pub(in crate::mirrors) fn is_deferred(
        &self,
        id: TopicIdPartition,
        group: &str,
        at_destination: i64,
    ) -> bool {
        let deferred_offset = self.partitions.get(&id).and_then(|known| known.deferred.get(group));
        deferred_offset.is_some_and(|deferred_offset| at_destination <= *deferred_offset)
    }

    /// Cancels a deferred rewind, because the group's offset was copied or needs no copy.
    pub(in crate::mirrors) fn end_deferral(&mut self, id: TopicIdPartition, group: &str) {
        if let Some(known) = self.partitions.get_mut(&id) {
            known.deferred.remove(group);
        }
    }

    /// Remembers a commit of the source that was copied, or deliberately skipped.
    pub(in crate::mirrors) fn record(
        &mut self,
        id: TopicIdPartition,
        group: &Arc<str>,
        commit: &SourceOffset,
        seen_at: TimestampMs,
    ) {
        if let Some(known) = self.partitions.get_mut(&id) {
            let metadata = commit.metadata.as_str().into();
            let last = LastCommit { offset: commit.offset, metadata, seen_at };
            known.groups.insert(Arc::clone(group), last);
        }
    }

    /// Forgets a group whose offsets are no longer copied.
    pub(in crate::mirrors) fn forget_group(&mut self, id: TopicIdPartition, group: &str) {
        if let Some(known) = self.partitions.get_mut(&id) {
            known.groups.remove(group);
            known.deferred.remove(group);
        }
    }

    /// Ends a copy that has recorded all offsets of these partitions. An offset that appears later
    /// is therefore new at the source.
    pub(in crate::mirrors) fn complete(
        &mut self,
        ids: &BTreeSet<TopicIdPartition>,
        now: TimestampMs,
    ) {
        for (_, known) in self.partitions.iter_mut().filter(|(id, _)| ids.contains(id)) {
            known.rewinds_new_groups = true;
            known.is_first = false;
            known.groups.retain(|_, last| now.0 - last.seen_at.0 < MEMORY_MS);
            known.deferred.retain(|group, _| known.groups.contains_key(group.as_str()));
        }
    }

    /// The groups that were copied earlier, and that a complete read of the source lacks.
    pub(in crate::mirrors) fn vanished(
        &self,
        id: TopicIdPartition,
        is_at_source: impl Fn(&str) -> bool,
    ) -> BTreeSet<String> {
        let Some(known) = self.partitions.get(&id) else { return BTreeSet::new() };
        let copied = known.groups.keys().map(|group| &**group);
        let groups = copied.chain(known.vanished.iter().map(String::as_str));
        groups.filter(|group| !is_at_source(group)).map(str::to_owned).collect()
    }

    /// Remembers these groups, also after their offsets at the source are forgotten.
    pub(in crate::mirrors) fn set_vanished(
        &mut self,
        id: TopicIdPartition,
        groups: BTreeSet<String>,
    ) {
        if let Some(known) = self.partitions.get_mut(&id) {
            known.vanished = groups;
        }
    }

    /// Forgets the vanished groups whose offsets have now expired or been deleted here too.
    pub(in crate::mirrors) fn forget_vanished(
        &mut self,
        id: TopicIdPartition,
        removed: &BTreeSet<String>,
    ) {
        if let Some(known) = self.partitions.get_mut(&id) {
            for group in removed.intersection(&known.vanished) {
                known.groups.remove(group.as_str());
            }
        }
    }

    pub(in crate::mirrors) fn retain_topics(&mut self, is_member: impl Fn(TopicId) -> bool) {
        self.partitions.retain(|id, _| is_member(id.topic_id));
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::PartitionIndex;

    use super::*;

    const ID: TopicIdPartition =
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

    fn at(offset: i64) -> SourceOffset {
        SourceOffset::new(offset, String::new())
    }

    #[test]
    fn a_start_or_a_reset_defers_a_rewind_until_the_group_advances() {
        let mut changes = OffsetChanges::default();
        changes.begin(ID, TimestampMs(1), true);
        changes.defer(ID, "drill", 5, 10);
        for group in ["drill", "moved", "reset"] {
            changes.record(ID, &group.into(), &at(5), TimestampMs(2));
        }
        changes.complete(&BTreeSet::from([ID]), TimestampMs(2));
        changes.defer(ID, "moved", 6, 10);
        changes.defer(ID, "reset", 4, 10);
        assert!(changes.is_deferred(ID, "drill", 10) && changes.is_deferred(ID, "reset", 10));
        assert!(!changes.is_deferred(ID, "drill", 11) && !changes.is_deferred(ID, "moved", 10));
        assert!(changes.has_deferrals(ID));
        changes.complete(&BTreeSet::from([ID]), TimestampMs(2 + MEMORY_MS));
        assert!(!changes.has_deferrals(ID), "the source no longer has these groups");
    }

    #[test]
    fn vanished_group_is_remembered_for_longer_than_its_offset() {
        let mut changes = OffsetChanges::default();
        changes.begin(ID, TimestampMs::NONE, false);
        changes.record(ID, &"g".into(), &at(5), TimestampMs(1));
        changes.set_vanished(ID, changes.vanished(ID, |_| false));
        changes.complete(&BTreeSet::from([ID]), TimestampMs(1 + MEMORY_MS));
        assert_eq!(changes.vanished(ID, |_| false).into_iter().collect::<Vec<_>>(), ["g"]);
        assert!(changes.vanished(ID, |_| true).is_empty());
    }

    #[test]
    fn offsets_rewind_after_a_start_or_a_change_but_not_after_a_takeover() {
        let mut changes = OffsetChanges::default();
        let now = TimestampMs(1);
        changes.begin(ID, TimestampMs::NONE, false);
        assert!(!changes.may_rewind(ID, "g", &at(5)));
        changes.record(ID, &"g".into(), &at(5), now);
        changes.complete(&BTreeSet::from([ID]), now);
        assert!(!changes.may_rewind(ID, "g", &at(5)));
        assert!(changes.may_rewind(ID, "g", &SourceOffset::new(5, "more".to_owned())));
        assert!(changes.may_rewind(ID, "g", &at(6)) && changes.may_rewind(ID, "new", &at(5)));

        changes.begin(ID, now, true);
        assert!(changes.may_rewind(ID, "g", &at(5)));
        changes.record(ID, &"g".into(), &at(5), now);
        // The first copy is repeated because another group failed.
        changes.begin(ID, now, true);
        assert!(!changes.may_rewind(ID, "g", &at(5)) && changes.may_rewind(ID, "failed", &at(5)));
    }
}
