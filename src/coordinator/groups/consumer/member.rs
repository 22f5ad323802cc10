//! A member of a consumer group, and how it moves towards its target assignment.

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::ConsumerGroupMemberMetadataValue;
use protocol::messages::consumer_group_member_metadata_value::ClassicMemberMetadata;
use uuid::Uuid;

/// A topic's id and a partition of it.
pub(super) type Partition = (Uuid, i32);

pub(super) type Partitions = BTreeSet<Partition>;

/// Partitions, each with the member epoch in which it was assigned (KIP-1251).
pub(super) type Held = BTreeMap<Partition, i32>;

/// What a member has reported about itself, as it is stored. Its topics are sorted and distinct.
pub(super) type Profile = ConsumerGroupMemberMetadataValue;

/// The epoch of a static member that has left and is expected back.
pub(super) const AWAY_EPOCH: i32 = -2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It has its whole target of its epoch.
    #[default]
    Stable,
    /// It stays in its epoch until it has given up some partitions.
    Unrevoked,
    /// It waits for partitions that others still hold.
    Unreleased,
}

/// A member's progress towards its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub epoch: i32,
    /// The epoch that the member still has if it missed the last response.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Held,
    /// Partitions that it has to revoke; it has not confirmed that yet.
    pub revoking: Held,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub profile: Profile,
    pub target: Partitions,
    pub progress: Progress,
}

impl Default for Member {
    fn default() -> Member {
        let profile = Profile {
            instance_id: None,
            rack_id: None,
            subscribed_topic_regex: Some(String::new()),
            server_assignor: None,
            classic_member_metadata: None,
            ..Profile::default()
        };
        Member { profile, target: Partitions::new(), progress: Progress::default() }
    }
}

pub(super) fn regex_of(profile: &Profile) -> Option<&str> {
    profile.subscribed_topic_regex.as_deref().filter(|regex| !regex.is_empty())
}

pub(super) fn sorted(mut topics: Vec<String>) -> Vec<String> {
    topics.sort_unstable();
    topics.dedup();
    topics
}

/// Groups sorted partitions by topic, as messages and records list them.
pub(super) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for &(topic_id, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == topic_id => indexes.push(index),
            Some(_) | None => topics.push((topic_id, vec![index])),
        }
    }
    topics.into_iter()
}

/// The reverse of [`by_topic`], for one topic.
pub(super) fn of_topic(topic_id: Uuid, indexes: &[i32]) -> impl Iterator<Item = Partition> {
    indexes.iter().map(move |index| (topic_id, *index))
}

impl Member {
    /// Set if the member speaks the classic protocol.
    pub(super) fn classic(&self) -> Option<&ClassicMemberMetadata> {
        self.profile.classic_member_metadata.as_ref()
    }
}

impl Progress {
    /// The partitions that nobody else may get.
    pub(super) fn held(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    pub(super) fn assignment_epoch(&self, partition: &Partition) -> Option<i32> {
        self.assigned.get(partition).or_else(|| self.revoking.get(partition)).copied()
    }

    pub(super) fn has_reached(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// What a static member leaves to its successor, which has its own epochs.
    pub(super) fn inherited(&self, epoch: i32) -> Progress {
        Progress {
            epoch,
            previous_epoch: 0,
            state: MemberState::Unreleased,
            assigned: self.assigned.keys().map(|partition| (*partition, 0)).collect(),
            revoking: Held::new(),
        }
    }

    /// The next step towards `target`, the assignment of `target_epoch`. `owned` has the
    /// partitions that the member reports, if it reports any. `None` while a revocation is
    /// outstanding.
    pub(super) fn advance(
        &self,
        (target_epoch, target): (i32, &Partitions),
        owned: Option<&Partitions>,
        is_held: impl Fn(&Partition) -> bool,
    ) -> Option<Progress> {
        let owns_any = |held: &Held| {
            held.keys().any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
        };
        if owns_any(&self.revoking) {
            return None;
        }
        let (mut assigned, revoking): (Held, Held) =
            self.assigned.iter().partition(|(partition, _)| target.contains(partition));
        if owns_any(&revoking) {
            return Some(Progress { state: MemberState::Unrevoked, assigned, revoking, ..*self });
        }
        let mut state = MemberState::Stable;
        for partition in target {
            if is_held(partition) && self.assignment_epoch(partition).is_none() {
                state = MemberState::Unreleased;
            } else {
                assigned.entry(*partition).or_insert(target_epoch);
            }
        }
        let previous_epoch =
            if self.epoch == target_epoch { self.previous_epoch } else { self.epoch };
        let revoking = Held::new();
        Some(Progress { epoch: target_epoch, previous_epoch, state, assigned, revoking })
    }
}
