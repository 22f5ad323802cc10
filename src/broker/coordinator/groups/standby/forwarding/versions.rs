//! Keeps a mirror's sync from undoing a change that was forwarded after the sync read the source.
//!
//! Versions come from a counter of the coordinator's node. The sync takes one before it reads the
//! source, and sends it with each copy. The coordinator takes one whenever a change has ended.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerId, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;

use crate::groups::mirrored::partition_id;
use crate::groups::offsets::{self, Commit, Sender};
use crate::groups::{GroupMachine, GroupResponse};
use crate::machine::{Effect, Effects, RequestId};
use crate::standby::offset_call::OffsetStep;

/// A change is remembered for at least this long.
const RETENTION_MS: i64 = 600_000;

/// The version of an offset that is being changed, which is later than that of any copy.
const CHANGING: i64 = i64::MAX;

/// The version of a copy that was read before any commit could be forwarded.
const BEFORE_FORWARDING: i64 = 0;

#[derive(Debug, Default)]
pub(in crate::groups) struct Versions {
    /// The last change of each group's partitions. `None` stands for the deletion of the group.
    changes: BTreeMap<String, BTreeMap<Option<TopicIdPartition>, i64>>,
    /// The changes in progress, with the same keys.
    changing: BTreeMap<String, BTreeSet<Option<TopicIdPartition>>>,
    /// Changes up to this version are not known.
    known_since: i64,
    /// The wall time and the version at which old changes were last forgotten.
    last_sweep: (i64, i64),
}

impl Versions {
    /// For a coordinator that has just loaded, and knows nothing of its predecessor's changes.
    pub(in crate::groups) fn since(version: i64) -> Versions {
        Versions { known_since: version, ..Versions::default() }
    }

    /// The version of an offset's last change; 0 if there was none recently.
    pub(in crate::groups) fn of(&self, group_id: &str, id: TopicIdPartition) -> i64 {
        let changing = self.changing.get(group_id);
        if changing.is_some_and(|keys| keys.contains(&Some(id)) || keys.contains(&None)) {
            return CHANGING;
        }
        let changes = self.changes.get(group_id);
        changes.and_then(|it| it.get(&Some(id)).max(it.get(&None))).copied().unwrap_or(0)
    }

    pub(super) fn begin_changes(&mut self, group_id: &str, step: &OffsetStep) {
        let keys = match step {
            OffsetStep::Commit(_) | OffsetStep::Delete(_) => {
                step.partitions().into_iter().map(Some).collect()
            }
            OffsetStep::DeleteGroup => BTreeSet::from([None]),
            OffsetStep::Read { .. } | OffsetStep::Repair(_) => return,
        };
        self.changing.insert(group_id.to_owned(), keys);
    }

    pub(super) fn end_changes(&mut self, group_id: &str, version: i64) {
        if let Some((group_id, keys)) = self.changing.remove_entry(group_id) {
            let changes = self.changes.entry(group_id).or_default();
            changes.extend(keys.into_iter().map(|key| (key, version)));
        }
    }

    /// Forgets a change that the source has not made. Otherwise a member whose commits are refused
    /// would keep the group's real offsets from being copied.
    pub(super) fn cancel_changes(&mut self, group_id: &str) {
        self.changing.remove(group_id);
    }

    /// Forgets the changes from before the previous sweep.
    pub(in crate::groups) fn sweep(&mut self, now: TimestampMs, version: i64) {
        if (0..RETENTION_MS).contains(&now.0.saturating_sub(self.last_sweep.0)) {
            return;
        }
        let (_, limit) = std::mem::replace(&mut self.last_sweep, (now.0, version));
        self.changes.retain(|_, changes| {
            let forgotten = changes.values().copied().filter(|it| *it < limit);
            self.known_since = forgotten.fold(self.known_since, i64::max);
            changes.retain(|_, version| *version >= limit);
            !changes.is_empty()
        });
    }
}

impl GroupMachine {
    /// Stores a mirror's copies, without those that a change or a truncation has overtaken.
    pub(in crate::groups) fn on_copy(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: OffsetCommitRequest,
    ) -> Effects<Self> {
        let (group_id, mut outdated) = (request.group_id.clone(), BTreeSet::new());
        let versions = &self.forwarding.versions;
        let comparable = versions.known_since..self.mirrored.next_version();
        let late_commits = self.forwarding.groups.get(&group_id).map(|it| &it.late_commits);
        let owned = request.topics.iter().filter(|topic| {
            request.missing_ms < 0 && self.mirrored.source_owns(&group_id, TopicId(topic.topic_id))
        });
        for (topic, copy) in owned.flat_map(|it| it.partitions.iter().map(move |copy| (it, copy)))
        {
            let id = partition_id(topic.topic_id, copy.partition_index);
            let place = (topic.name.clone(), copy.partition_index);
            let is_comparable = match copy.local_version {
                BEFORE_FORWARDING => self
                    .current_offset(&group_id, id, &place)
                    .is_none_or(|it| !it.origin.is_forwarded),
                version => comparable.contains(&version),
            };
            if !is_comparable {
                let response = GroupResponse::NotForwarded(ErrorCode::UnstableOffsetCommit);
                return vec![Effect::Reply { to, response }];
            }
            let is_revoked = late_commits
                .is_some_and(|it| it.revoked(id).any(|at| at == copy.committed_offset));
            if is_revoked || versions.of(&group_id, id) > copy.local_version {
                outdated.insert(place);
            }
        }
        let (groups, mut cx) = self.split(now);
        let mut commit = offsets::check(groups, &mut cx, request, i16::MAX, Sender::Mirror);
        commit.offsets.retain(|(place, _)| !outdated.contains(place));
        let mut out = cx.out;
        out.extend(self.store_copies(now, to, &group_id, commit));
        out
    }

    /// Leaves out the offsets in lost records, even if the source does not own them at present.
    fn store_copies(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        group_id: &str,
        mut commit: Commit,
    ) -> Effects<Self> {
        commit.offsets.retain(|(place, copy)| {
            let lost = self.lost_offsets(group_id, partition_id(copy.topic_id, place.1), place);
            lost.is_none_or(|lost| !lost.contains(&copy.offset))
        });
        let mut removes_floor = false;
        for (place, copy) in &commit.offsets {
            let id = partition_id(copy.topic_id, place.1);
            let Some(old) = self.current_offset(group_id, id, place) else { continue };
            removes_floor |= copy.origin.transaction_offset < old.origin.transaction_offset;
        }
        let (_, mut cx) = self.split(now);
        offsets::store(&mut cx, group_id, to, commit, None);
        let out = cx.out;
        // If a power cut brought the floor back, it would undo a later reset.
        if removes_floor {
            self.sync_appends(&out);
        }
        out
    }

    /// Notes that a transaction's offsets are about to take effect.
    pub(in crate::groups) fn note_committed_transaction(&mut self, producer_id: ProducerId) {
        for (group_id, topic, index) in self.offsets.transactional.names_of(producer_id) {
            if let Some((topic_id, _)) = self.metadata.topic(topic)
                && self.mirrored.source_owns(group_id, TopicId(topic_id))
            {
                let changes =
                    self.forwarding.versions.changes.entry(group_id.clone()).or_default();
                changes.insert(Some(partition_id(topic_id, *index)), self.mirrored.next_version());
            }
        }
    }
}
