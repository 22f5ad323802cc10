//! The common part of consumer groups, share groups and streams groups. Kafka calls them modern,
//! as opposed to classic: members only send heartbeats, and the coordinator assigns the work.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. An assignor then
//! computes the *target assignment* for that epoch, and each member moves towards its target with
//! its own heartbeats: first it gives up partitions, then it reaches the epoch, and it gets each
//! new partition once nobody else holds it.
//!
//! A group changes in memory at once, and tracks which records that makes stale. Its responses
//! wait until the log has caught up.

pub(super) mod journal;
mod kinds;
pub(super) mod member;
pub(super) mod records;
pub(super) mod sessions;
pub(super) mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::Message;

use super::{Context, GroupTiming, Groups};
use crate::events::MemberAssignment;
use crate::machine::UnreadableRecord;
pub use kinds::GroupKind;
use member::{MemberProgress, ModernMember};
use records::{EncodedValue, GroupRecordKey};

/// The behaviour that differs between the kinds of group. A value holds the state that only its
/// kind has.
pub(super) trait Protocol: Debug + Default {
    const KIND: GroupKind;
    /// The metadata that a member has reported, in its stored form.
    type Profile: Message + Debug + Default + PartialEq;
    /// The unit of assignment: a partition or a task.
    type Item: Clone + Debug + Default + Ord;

    fn groups(all: &mut Groups) -> &mut BTreeMap<String, ModernGroup<Self>>;

    /// Whether at most one member may hold this item at a time.
    fn is_exclusive(item: &Self::Item) -> bool;

    fn client_id(profile: &Self::Profile) -> &str;

    /// The name of the item's topic or subtopology, and its index there.
    fn name_of(cx: &Context<'_>, item: &Self::Item) -> (String, i32);

    fn instance_id(_profile: &Self::Profile) -> Option<&String> {
        None
    }

    /// How long a member may take to revoke partitions, in the kinds of group that revoke them.
    fn rebalance_timeout_ms(_profile: &Self::Profile) -> i32 {
        0
    }

    /// Set if the member speaks the classic protocol.
    fn classic_session_timeout_ms(_profile: &Self::Profile) -> Option<i32> {
        None
    }

    /// The state of a group with members, if it does not follow from the epochs.
    fn state_override(&self) -> Option<ModernState> {
        None
    }

    /// Called after a member was removed and the group epoch was raised.
    fn on_member_removed(group: &mut ModernGroup<Self>);

    /// The records that only this kind has.
    fn keys(&self) -> Vec<GroupRecordKey> {
        vec![GroupRecordKey::Topics]
    }

    /// The current value of a record whose layout depends on the kind.
    fn encode(group: &ModernGroup<Self>, key: &GroupRecordKey) -> Option<Bytes>;

    /// The reverse of [`Protocol::encode`].
    fn replay(
        group: &mut ModernGroup<Self>,
        key: GroupRecordKey,
        value: EncodedValue<'_>,
    ) -> Result<(), UnreadableRecord>;

    /// Replays a tombstone. Only records that can be deleted while their member or group remains
    /// need this.
    fn replay_tombstone(&mut self, _key: &GroupRecordKey) {}
}

pub(super) type MemberOf<P> = ModernMember<<P as Protocol>::Profile, <P as Protocol>::Item>;

/// The state of a modern group, as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModernState {
    Empty,
    /// Only a streams group has this state.
    NotReady,
    Assigning,
    Reconciling,
    Stable,
}

impl ModernState {
    /// Kafka's name of the state.
    pub(super) fn name(self) -> &'static str {
        match self {
            ModernState::Empty => "Empty",
            ModernState::NotReady => "NotReady",
            ModernState::Assigning => "Assigning",
            ModernState::Reconciling => "Reconciling",
            ModernState::Stable => "Stable",
        }
    }
}

/// Why a request is refused, with a message for the APIs that carry one.
#[derive(Debug)]
pub(super) struct GroupRefusal(pub ErrorCode, pub String);

/// The step that a member must take within its rebalance timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    Revoke,
    Join,
    Sync,
}

#[derive(Debug)]
pub(super) struct ModernGroup<P: Protocol> {
    pub(super) id: String,
    pub(super) epoch: i32,
    /// A hash of the subscribed topics that exist, as of `epoch`.
    pub(super) metadata_hash: i64,
    /// The metadata version at which the hash was last checked. `None` forces the next check, for
    /// example after a subscription has changed.
    pub(super) hashed_version: Option<i64>,
    /// The epoch that the members' targets were computed for.
    pub(super) assignment_epoch: i32,
    /// When the members' targets were computed; 0 if never.
    pub(super) assigned_at: TimestampMs,
    pub(super) protocol: P,
    pub(super) duties: BTreeMap<String, Duty>,
    /// The records that are out of date, until the journal takes them.
    pub(super) changed: BTreeSet<GroupRecordKey>,
    members: BTreeMap<String, MemberOf<P>>,
    /// Member ids by instance id.
    static_members: BTreeMap<String, String>,
    /// How many members hold each partition.
    holders: BTreeMap<P::Item, usize>,
    /// Whether the next assignment waits until no member holds a partition. Only a test's fault
    /// sets it. It is not stored, so a new coordinator assigns at once.
    is_revoking_all: bool,
}

impl<P: Protocol> ModernGroup<P> {
    /// As in Kafka, epoch 1 has the empty assignment: 0 is the epoch of a member that joins.
    pub(super) fn new(id: &str) -> Self {
        ModernGroup {
            id: id.to_owned(),
            epoch: 1,
            metadata_hash: 0,
            hashed_version: None,
            assignment_epoch: 1,
            assigned_at: TimestampMs(0),
            protocol: P::default(),
            duties: BTreeMap::new(),
            changed: BTreeSet::from([GroupRecordKey::Epoch, GroupRecordKey::AssignmentEpoch]),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            holders: BTreeMap::new(),
            is_revoking_all: false,
        }
    }

    pub(super) fn members(&self) -> &BTreeMap<String, MemberOf<P>> {
        &self.members
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn is_held(&self, partition: &P::Item) -> bool {
        self.holders.contains_key(partition)
    }

    pub(super) fn static_member(&self, instance_id: Option<&str>) -> Option<&String> {
        self.static_members.get(instance_id?)
    }

    pub(super) fn is_stable(&self) -> bool {
        self.epoch == self.assignment_epoch
            && self.members.values().all(|member| member.progress.has_reached(self.epoch))
    }

    pub(super) fn state(&self) -> ModernState {
        if self.is_empty() {
            ModernState::Empty
        } else if let Some(state) = self.protocol.state_override() {
            state
        } else if self.epoch != self.assignment_epoch {
            ModernState::Assigning
        } else if self.is_stable() {
            ModernState::Stable
        } else {
            ModernState::Reconciling
        }
    }

    /// The member with this id, which is added if it is new.
    fn entry(&mut self, id: &str) -> &mut MemberOf<P> {
        if !self.members.contains_key(id) {
            self.changed.extend(GroupRecordKey::of_member(id));
        }
        self.members.entry(id.to_owned()).or_default()
    }

    pub(super) fn set_profile(&mut self, id: &str, profile: P::Profile) {
        let instance_id = P::instance_id(&profile).cloned();
        let old = std::mem::replace(&mut self.entry(id).profile, profile);
        if old != self.members[id].profile {
            self.changed.insert(GroupRecordKey::Profile(id.to_owned()));
        }
        self.release_instance_id(id, &old);
        if let Some(instance_id) = instance_id {
            self.static_members.insert(instance_id, id.to_owned());
        }
    }

    fn release_instance_id(&mut self, id: &str, profile: &P::Profile) {
        if let Some(instance_id) = P::instance_id(profile)
            && self.static_members.get(instance_id).is_some_and(|known| known == id)
        {
            self.static_members.remove(instance_id);
        }
    }

    pub(super) fn set_target(&mut self, id: &str, target: BTreeSet<P::Item>) {
        let member = self.entry(id);
        if member.target != target {
            member.target = target;
            self.changed.insert(GroupRecordKey::Target(id.to_owned()));
        }
    }

    pub(super) fn set_progress(&mut self, id: &str, progress: MemberProgress<P::Item>) {
        if self.entry(id).progress == progress {
            return;
        }
        for partition in progress.held() {
            *self.holders.entry(partition.clone()).or_default() += 1;
        }
        let old = std::mem::replace(&mut self.entry(id).progress, progress);
        self.release(&old);
        self.changed.insert(GroupRecordKey::Progress(id.to_owned()));
    }

    fn release(&mut self, progress: &MemberProgress<P::Item>) {
        for partition in progress.held() {
            if let Some(count) = self.holders.remove(partition).filter(|count| *count > 1) {
                self.holders.insert(partition.clone(), count - 1);
            }
        }
    }

    pub(super) fn take_member(&mut self, id: &str) -> Option<MemberOf<P>> {
        let member = self.members.remove(id)?;
        self.release(&member.progress);
        self.release_instance_id(id, &member.profile);
        self.changed.extend(GroupRecordKey::of_member(id));
        Some(member)
    }

    pub(super) fn raise_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.changed.insert(GroupRecordKey::Epoch);
    }

    pub(super) fn timing(&self, cx: &Context<'_>) -> GroupTiming {
        cx.metadata.timing(P::KIND, &self.id)
    }

    /// Whether the topics may have changed since the last call.
    pub(super) fn must_check_topics(&mut self, cx: &Context<'_>) -> bool {
        let version = cx.metadata.version();
        self.hashed_version.replace(version) != Some(version)
    }

    /// Returns whether the hash of the topics has changed.
    pub(super) fn set_hash(&mut self, hash: i64) -> bool {
        std::mem::replace(&mut self.metadata_hash, hash) != hash
    }

    /// Whether the target assignment is outdated and the assignment interval has passed. The
    /// interval lets changes in quick succession share one assignment (KIP-1263).
    pub(super) fn is_assignment_due(&self, cx: &Context<'_>) -> bool {
        self.epoch != self.assignment_epoch
            && (!self.is_revoking_all || self.holders.is_empty())
            && (self.assigned_at.0 == 0
                || !cx.is_within(self.assigned_at, self.timing(cx).assignment_interval_ms))
    }

    /// Notes that the members' targets are those of the current epoch.
    pub(super) fn on_assigned(&mut self, assigned_at: TimestampMs) {
        self.assignment_epoch = self.epoch;
        self.assigned_at = assigned_at;
        self.is_revoking_all = false;
        self.changed.extend([GroupRecordKey::Epoch, GroupRecordKey::AssignmentEpoch]);
    }

    /// Gives all members an empty target, which is outdated at once.
    fn assign_nothing(&mut self) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.set_target(&id, BTreeSet::new());
        }
        self.raise_epoch();
        self.on_assigned(TimestampMs(0));
        self.raise_epoch();
        self.is_revoking_all = true;
    }

    /// Raises the epoch, because the target assignment no longer fits.
    pub(super) fn on_outdated(&mut self, cx: &mut Context<'_>) {
        cx.report_cause(&self.id, || "its subscriptions or their topics have changed".to_owned());
        self.raise_epoch();
    }

    /// Reports that a member's `action` is the cause of a rebalance.
    pub(super) fn report_member(&self, cx: &mut Context<'_>, id: &str, action: &str) {
        if let Some(member) = self.members.get(id) {
            cx.report_cause(&self.id, || format!("{} {action}", P::client_id(&member.profile)));
        }
    }

    /// Reports the result of a rebalance, if the group is stable or empty.
    fn report_if_settled(&self, cx: &mut Context<'_>) {
        if !cx.is_observed(&self.id) || !(self.is_empty() || self.is_stable()) {
            return;
        }
        let members = self
            .members
            .values()
            .map(|member| {
                let assigned = member.progress.assigned.keys();
                let mut items: Vec<_> = assigned.map(|item| P::name_of(cx, item)).collect();
                items.sort();
                MemberAssignment { client_id: P::client_id(&member.profile).to_owned(), items }
            })
            .collect();
        cx.report_result(&self.id, self.epoch, members);
    }
}
