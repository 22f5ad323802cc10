//! Our own layouts for the values of openraft that are stored or sent, so that an update of that
//! crate cannot change a byte. Fields are encoded in the order in which they are declared here.
//! Changing a layout takes a new version of its envelope and a new level of `heliograph.version`.

mod calls;

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::member::QuorumMember;
use super::raft_id::RaftId;
use super::type_config::{
    CommittedLeader, LogId, MetadataBatch, QuorumEntry, SnapshotMeta, StoredMembership, Vote,
};
use crate::metadata::numbered::numbered;

type Membership = openraft::Membership<RaftId, QuorumMember>;

/// A value that converts to and from a layout of ours.
pub(crate) trait Freeze: Sized {
    type Layout: Serialize + DeserializeOwned;

    fn freeze(&self) -> Self::Layout;

    /// Fails if the layout holds a value that openraft does not allow.
    fn thaw<E: Error>(layout: Self::Layout) -> Result<Self, E>;
}

/// Serializes a value in its layout. Fields of structs can use `#[serde(with = "frozen")]`.
pub(crate) struct Frozen<T>(pub(crate) T);

impl<T: Freeze> Serialize for Frozen<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(&self.0, serializer)
    }
}

impl<'de, T: Freeze> Deserialize<'de> for Frozen<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        deserialize(input).map(Frozen)
    }
}

pub(crate) fn serialize<T: Freeze, S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
    value.freeze().serialize(out)
}

pub(crate) fn deserialize<'de, T: Freeze, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    T::thaw(T::Layout::deserialize(input)?)
}

impl<T: Freeze> Freeze for Option<T> {
    type Layout = Option<T::Layout>;

    fn freeze(&self) -> Self::Layout {
        self.as_ref().map(T::freeze)
    }

    fn thaw<E: Error>(layout: Self::Layout) -> Result<Self, E> {
        layout.map(T::thaw).transpose()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdLayout {
    term: u64,
    index: u64,
}

impl Freeze for LogId {
    type Layout = LogIdLayout;

    fn freeze(&self) -> LogIdLayout {
        LogIdLayout { term: self.leader_id.term, index: self.index }
    }

    fn thaw<E: Error>(layout: LogIdLayout) -> Result<Self, E> {
        Ok(LogId::new(CommittedLeader::new(layout.term), layout.index))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteLayout {
    term: u64,
    voted_for: RaftId,
    /// Whether a quorum has granted the vote.
    committed: bool,
}

impl Freeze for Vote {
    type Layout = VoteLayout;

    fn freeze(&self) -> VoteLayout {
        let Vote { leader_id, committed } = *self;
        VoteLayout { term: leader_id.term, voted_for: leader_id.voted_for, committed }
    }

    fn thaw<E: Error>(layout: VoteLayout) -> Result<Self, E> {
        Ok(Vote { committed: layout.committed, ..Vote::new(layout.term, layout.voted_for) })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipLayout {
    /// One set, or two while the voters change. None before the quorum is formed.
    voters: Vec<BTreeSet<RaftId>>,
    nodes: BTreeMap<RaftId, QuorumMember>,
}

impl Freeze for Membership {
    type Layout = MembershipLayout;

    fn freeze(&self) -> MembershipLayout {
        let nodes = self.nodes().map(|(member, node)| (*member, node.clone())).collect();
        MembershipLayout { voters: self.get_joint_config().clone(), nodes }
    }

    fn thaw<E: Error>(layout: MembershipLayout) -> Result<Self, E> {
        Membership::new(layout.voters, layout.nodes).map_err(E::custom)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct EntryLayout {
    log_id: LogIdLayout,
    payload: Payload,
}

enum Payload {
    Blank,
    Records(MetadataBatch),
    Membership(MembershipLayout),
}

numbered!(Payload {
    0 => Blank,
    1 => Records(batch),
    2 => Membership(membership),
});

impl Freeze for QuorumEntry {
    type Layout = EntryLayout;

    fn freeze(&self) -> EntryLayout {
        let payload = match &self.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(batch) => Payload::Records(batch.clone()),
            EntryPayload::Membership(membership) => Payload::Membership(membership.freeze()),
        };
        EntryLayout { log_id: self.log_id.freeze(), payload }
    }

    fn thaw<E: Error>(layout: EntryLayout) -> Result<Self, E> {
        let payload = match layout.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Records(batch) => EntryPayload::Normal(batch),
            Payload::Membership(members) => EntryPayload::Membership(Membership::thaw(members)?),
        };
        Ok(QuorumEntry { log_id: LogId::thaw(layout.log_id)?, payload })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMetaLayout {
    last_log_id: Option<LogIdLayout>,
    membership_log_id: Option<LogIdLayout>,
    membership: MembershipLayout,
}

impl Freeze for SnapshotMeta {
    type Layout = SnapshotMetaLayout;

    fn freeze(&self) -> SnapshotMetaLayout {
        SnapshotMetaLayout {
            last_log_id: self.last_log_id.freeze(),
            membership_log_id: self.last_membership.log_id().freeze(),
            membership: self.last_membership.membership().freeze(),
        }
    }

    fn thaw<E: Error>(layout: SnapshotMetaLayout) -> Result<Self, E> {
        let last_membership = StoredMembership::new(
            Option::thaw(layout.membership_log_id)?,
            Membership::thaw(layout.membership)?,
        );
        Ok(SnapshotMeta { last_log_id: Option::thaw(layout.last_log_id)?, last_membership })
    }
}
