//! The types that openraft is used with. Nothing outside `consensus` names them.

use std::fmt;
use std::sync::Arc;

use openraft::impls::leader_id_std;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use super::member::QuorumMember;
use super::raft_id::RaftId;
use super::runtime::OrderedRuntime;
use crate::MetadataRecord;

/// The payload of one Raft entry: the records of one decision, applied together or not at all.
/// Shared, because the log, the replication and the state machine each hold it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct MetadataBatch {
    /// The records, in the order they are replayed.
    pub records: Arc<Vec<MetadataRecord>>,
}

impl MetadataBatch {
    /// A batch of `records`.
    #[must_use]
    pub fn new(records: Vec<MetadataRecord>) -> MetadataBatch {
        MetadataBatch { records: Arc::new(records) }
    }
}

impl fmt::Debug for MetadataBatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} records", self.records.len())
    }
}

impl fmt::Display for MetadataBatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} records", self.records.len())
    }
}

openraft::declare_raft_types!(
    /// One leader per term; tasks on the caller's tokio runtime; randomness from a seed that every
    /// spawned task inherits, so that simulations are reproducible.
    pub TypeConfig:
        D = MetadataBatch,
        R = (),
        NodeId = RaftId,
        Node = QuorumMember,
        LeaderId = leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = DeterministicRng<OrderedRuntime>,
);

/// The runtime with seeded random numbers.
pub(crate) type Runtime = DeterministicRng<OrderedRuntime>;
pub(crate) type QuorumEntry = alias::EntryOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type CommittedLeader = alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A whole snapshot in memory: it is no larger than the image, which is in memory too.
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, bytes::Bytes>;
