//! A group member, and how it is reconciled with its target assignment. In a streams group, tasks
//! take the place of the partitions that the comments in this file mention.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

/// A topic id and a partition index.
pub(in crate::groups) type MemberPartition = (Uuid, i32);

pub(in crate::groups) type PartitionSet = BTreeSet<MemberPartition>;

/// Partitions, each with the member epoch in which it was assigned (KIP-1251).
pub(in crate::groups) type Held<T = MemberPartition> = BTreeMap<T, i32>;

/// The epoch with which a member joins.
pub(in crate::groups) const JOIN_EPOCH: i32 = 0;

/// The epoch with which a member leaves.
pub(in crate::groups) const LEAVE_EPOCH: i32 = -1;

/// The rebalance timeout in a request that does not change it.
pub(in crate::groups) const SAME_TIMEOUT: i32 = -1;

/// The epoch of a static member that has left and is expected back.
pub(in crate::groups) const AWAY_EPOCH: i32 = -2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::groups) enum MemberState {
    /// The member has its whole target assignment for its epoch.
    #[default]
    Stable,
    /// The member stays in its epoch until it has revoked some partitions.
    Unrevoked,
    /// The member waits for partitions that other members still hold.
    Unreleased,
}

/// A member's progress towards its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::groups) struct MemberProgress<T = MemberPartition> {
    pub epoch: i32,
    /// The epoch that the member still has if it missed the last response.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Held<T>,
    /// Partitions that the member must revoke, until it confirms that it has.
    pub revoking: Held<T>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::groups) struct ModernMember<Profile, T> {
    pub profile: Profile,
    pub target: BTreeSet<T>,
    pub progress: MemberProgress<T>,
}

impl MemberState {
    /// The number that stands for this state in records.
    pub(in crate::groups) fn code(self) -> i8 {
        match self {
            MemberState::Stable => 0,
            MemberState::Unrevoked => 1,
            MemberState::Unreleased => 2,
        }
    }

    /// An unknown code becomes `Unreleased`, so that the member is reconciled again.
    pub(in crate::groups) fn from_code(code: i8) -> MemberState {
        match code {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            _ => MemberState::Unreleased,
        }
    }
}

/// Sorts topic names and removes duplicates.
pub(in crate::groups) fn sorted(mut topics: Vec<String>) -> Vec<String> {
    topics.sort_unstable();
    topics.dedup();
    topics
}

/// Groups sorted partitions by topic, as messages and records list them.
pub(in crate::groups) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a MemberPartition>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for &(topic_id, index) in partitions {
        match topics.last_mut() {
            Some((last_topic_id, indexes)) if *last_topic_id == topic_id => indexes.push(index),
            Some(_) | None => topics.push((topic_id, vec![index])),
        }
    }
    topics.into_iter()
}

/// The reverse of [`by_topic`], for one topic.
pub(in crate::groups) fn of_topic(
    topic_id: Uuid,
    indexes: &[i32],
) -> impl Iterator<Item = MemberPartition> {
    indexes.iter().map(move |index| (topic_id, *index))
}

impl<T: Clone + Ord> MemberProgress<T> {
    /// The partitions that no other member may get yet.
    pub(in crate::groups) fn held(&self) -> impl Iterator<Item = &T> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The member epoch in which a partition was assigned, if the member holds it.
    pub(in crate::groups) fn assignment_epoch(&self, partition: &T) -> Option<i32> {
        self.assigned.get(partition).or_else(|| self.revoking.get(partition)).copied()
    }

    pub(in crate::groups) fn has_reached(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// The progress that a static member passes on to its successor. The successor keeps the
    /// partitions, but counts its epochs from the beginning.
    pub(in crate::groups) fn inherited(&self, epoch: i32) -> Self {
        MemberProgress {
            epoch,
            previous_epoch: 0,
            state: MemberState::Unreleased,
            assigned: self.assigned.keys().map(|partition| (partition.clone(), 0)).collect(),
            revoking: Held::new(),
        }
    }

    /// Computes the next step towards `target`, which is the assignment of `target_epoch`. `owned`
    /// holds the partitions that the member reports; without a report, the member is assumed to
    /// still own all of its partitions. Returns `None` while a revocation is outstanding.
    pub(in crate::groups) fn advance(
        &self,
        target_epoch: i32,
        target: &BTreeSet<T>,
        owned: Option<&BTreeSet<T>>,
        is_held: impl Fn(&T) -> bool,
    ) -> Option<Self> {
        let owns_any = |held: &Held<T>| {
            held.keys().any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
        };
        if owns_any(&self.revoking) {
            return None;
        }
        let (mut assigned, revoking): (Held<T>, Held<T>) = self
            .assigned
            .clone()
            .into_iter()
            .partition(|(partition, _)| target.contains(partition));
        if owns_any(&revoking) {
            return Some(MemberProgress {
                state: MemberState::Unrevoked,
                assigned,
                revoking,
                ..*self
            });
        }
        let mut state = MemberState::Stable;
        for partition in target {
            if is_held(partition) && self.assignment_epoch(partition).is_none() {
                state = MemberState::Unreleased;
            } else {
                assigned.entry(partition.clone()).or_insert(target_epoch);
            }
        }
        let previous_epoch =
            if self.epoch == target_epoch { self.previous_epoch } else { self.epoch };
        let revoking = Held::new();
        Some(MemberProgress { epoch: target_epoch, previous_epoch, state, assigned, revoking })
    }
}
