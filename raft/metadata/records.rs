//! The records of the controller log: one enum, with one documented struct per variant. `decide_*`
//! creates them and `MetadataImage::replay` applies them.
//!
//! **Changing a record.** A record is stored as its number (`records/numbers.rs`), followed by its
//! fields in the order of its struct. So a released struct never changes. Add a record with a new
//! number instead, add its bytes to the golden file, and write it only from a new level of
//! `heliograph.version` on.

mod eligibility;
mod mirror_history;
mod mirror_status;
mod mirror_stop;
mod numbers;

pub use eligibility::{
    Eligibility, LastKnownReplica, LogEnd, ReplicaFault, SurvivorElection, TruncationCause,
};
pub use mirror_history::{
    KeyRepair, MirrorHistory, MirrorKeyRepair, MirrorPartitionHistory, Truncation,
};
pub use mirror_status::{
    MirrorGroupMove, MirrorHold, MirrorLeftBehind, MirrorOffsetsCopied, MirrorPolicyChange,
    MirrorRefusedMember, MirrorSourceEnd, MirrorSourceTopicId, MirrorStatus,
    MirrorStoppedPatterns, MirrorTopicLoss, MirrorTopicReturned, SourceEnd,
};
pub use mirror_stop::{Failover, MirrorStop};

#[cfg(test)]
pub(crate) mod tests;

use std::fmt;

use config::{ScramCredential, ScramMechanism};
use protocol::ids::{
    BrokerEpoch, DirectoryId, LeaderEpoch, MirrorIncarnation, NodeId, PartitionEpoch,
    PartitionIndex, ProducerId, TopicId, TopicName,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::metadata::acl::{Acl, KeptDenials, MirrorAcl, MirrorDenial, TopicAwaitsAcls};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::quotas::{ClientQuota, MirrorQuota};
use crate::metadata::standby::records::{MirrorPartitionRestore, StagingRecord, SwapRecord};

/// One fact the cluster agreed on. A Raft entry carries a batch of these, applied as one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRecord {
    /// The cluster was created with this id. The first record of every log, and of a rebuild.
    ClusterCreated(ClusterCreated),
    /// The level of a finalized feature from now on.
    FeatureLevel(FeatureLevel),
    /// A new or returning broker registered; this replaces any earlier registration of its id.
    RegisterBroker(BrokerRegistration),
    /// A registered broker was fenced, unfenced or began to shut down.
    BrokerChanged(BrokerChanged),
    /// A broker left the cluster for good.
    UnregisterBroker(UnregisterBroker),
    /// A topic was created, without partitions yet.
    Topic(TopicRecord),
    /// A topic was deleted, with everything that belongs to it.
    RemoveTopic(RemoveTopic),
    /// A partition was created.
    Partition(PartitionRecord),
    /// Replicas, ISR, leader or epoch of a partition changed.
    PartitionChange(PartitionChange),
    /// A minimum ISR may have fallen: partitions that reach theirs have no eligible replicas.
    ClearElr,
    /// A configuration key of a resource was set or removed.
    Config(ConfigRecord),
    /// An ACL was created.
    Acl(Acl),
    /// An ACL was deleted.
    RemoveAcl(Acl),
    /// A mirror copied an ACL, or no longer owns it.
    MirrorAcl(MirrorAcl),
    /// A new mirror topic started or stopped waiting for its ACLs.
    TopicAwaitsAcls(TopicAwaitsAcls),
    /// A mirror's source denies reading, or no longer does.
    MirrorDenial(MirrorDenial),
    /// The denials that stopped topics keep from their source.
    KeptDenials(KeptDenials),
    /// A quota was set or removed.
    ClientQuota(ClientQuota),
    /// A user's SCRAM credential was set or deleted.
    Scram(ScramRecord),
    /// A block of producer ids was allocated to a broker.
    ProducerIds(ProducerIds),
    /// The cluster id that a mirror's source reported.
    MirrorSourceClusterId(MirrorSourceClusterId),
    /// The id that a mirror's source has for a topic.
    MirrorSourceTopicId(MirrorSourceTopicId),
    /// Which cluster a mirror's bootstrap port directs clients to.
    MirrorClientsRedirected(MirrorClientsRedirected),
    /// A mirror's status, as brokers have observed it.
    MirrorStatus(MirrorStatus),
    /// A rebuild of the quorum holds a mirror, or an operator has released it.
    MirrorHold(MirrorHold),
    /// A command has moved a group between a mirror's two clusters.
    MirrorGroupMove(MirrorGroupMove),
    /// What a mirror's source has of a group that belongs to the destination.
    MirrorLeftBehind(MirrorLeftBehind),
    /// A consumer was kept out of a group that belongs to a mirror's source.
    MirrorRefusedMember(MirrorRefusedMember),
    /// A topic's loss at the source.
    MirrorTopicLoss(MirrorTopicLoss),
    /// The change of a topic's cleanup policy that waits for the deletion delay.
    MirrorPolicyChange(MirrorPolicyChange),
    /// A stopped topic needs no failback any more.
    MirrorTopicReturned(MirrorTopicReturned),
    /// The patterns that stops have removed from a mirror.
    MirrorStoppedPatterns(MirrorStoppedPatterns),
    /// The last known end of a partition at its source.
    MirrorSourceEnd(MirrorSourceEnd),
    /// The time of the last copy of the groups' offsets in a topic.
    MirrorOffsetsCopied(MirrorOffsetsCopied),
    /// A quota that a mirror has copied.
    MirrorQuota(MirrorQuota),
    /// The desired state of a topic in a mirror.
    MirrorTopicState(MirrorTopicState),
    /// A topic no longer belongs to any mirror.
    MirrorTopicRemoved(MirrorTopicRemoved),
    /// A partition is STOPPED: it accepts writes once this is replayed.
    MirrorPartitionStopped(MirrorPartitionStopped),
    /// A stopped partition mirrors again: it refuses writes once this is replayed.
    MirrorPartitionStarted(MirrorPartitionStarted),
    /// How a mirror's discovery treats one topic name.
    MirrorTopicListing(MirrorTopicListing),
    /// The response to a forwarded request, which every retry gets too.
    RequestCompleted(RequestCompleted),
    /// The state that outlives deleted mirror topics. Only in snapshots: in a log it follows from
    /// the other records.
    DeletedMirrorTopics(DeletedMirrorTopics),
    /// The history of a mirror partition changed.
    MirrorPartitionHistory(MirrorPartitionHistory),
    /// The replicas of a mirror partition began or went on to remove deleted keys.
    MirrorKeyRepair(MirrorKeyRepair),
    /// A topic is the staging topic of another.
    Staging(StagingRecord),
    /// A topic has taken over the logs of its staging topic.
    Swap(SwapRecord),
    /// How far a frozen partition has been restored to its source.
    MirrorPartitionRestore(MirrorPartitionRestore),
}

/// The identity of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCreated {
    /// The id that clients see. An operator may have chosen it, and used it before.
    pub cluster_id: String,
    /// Random, so that it distinguishes clusters with the same `cluster_id`.
    pub instance_id: Uuid,
}

/// The credential of one user for one SCRAM mechanism.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramRecord {
    /// The name, without `User:`.
    pub user: String,
    /// A user may have a credential for each mechanism.
    pub mechanism: ScramMechanism,
    /// `None` deletes it.
    pub credential: Option<ScramCredential>,
}

/// The level of one finalized feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureLevel {
    /// Kafka's name of the feature, such as `metadata.version`.
    pub name: String,
    /// The level; 0 removes the feature.
    pub level: i16,
}

/// A broker's registration, and its status since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    /// The broker's node id.
    pub id: NodeId,
    /// The log directory the broker runs on; it identifies the broker.
    pub directory_id: DirectoryId,
    /// The process incarnation: a new one at each start.
    pub incarnation_id: Uuid,
    /// Identifies this registration: the log index it was made at, so it only grows.
    pub epoch: BrokerEpoch,
    /// The broker's addresses, in the order it gave.
    pub listeners: Vec<AdvertisedListener>,
    /// The rack, if the broker has one.
    pub rack: Option<String>,
    /// Its online log directories.
    pub log_dirs: Vec<DirectoryId>,
    /// The features it supports.
    pub features: Vec<SupportedFeature>,
    /// A fenced broker leads nothing and joins no ISR.
    pub fenced: bool,
    /// It requested a shutdown: its leaderships move away, it gets no new ones and joins no ISR.
    pub in_controlled_shutdown: bool,
}

impl BrokerRegistration {
    /// Whether the broker may lead and be in sync: neither fenced nor shutting down.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// The listener with this name. Ignores case, as Kafka does.
    pub fn listener(&self, name: &str) -> Option<&AdvertisedListener> {
        self.listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name))
    }
}

/// One address of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvertisedListener {
    /// The listener's name, such as `PLAINTEXT`.
    pub name: String,
    /// Host name or address as advertised.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Kafka's security protocol id: 0 PLAINTEXT, 1 SSL, 2 `SASL_PLAINTEXT`, 3 `SASL_SSL`.
    pub security_protocol: i16,
}

/// The levels of a feature that a broker supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportedFeature {
    /// Kafka's name of the feature.
    pub name: String,
    /// The lowest level.
    pub min_level: i16,
    /// The highest level.
    pub max_level: i16,
}

/// A change of a registered broker's status. `None` leaves a flag as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerChanged {
    pub id: NodeId,
    /// The registration this refers to.
    pub epoch: BrokerEpoch,
    /// Fenced or unfenced from now on.
    pub fenced: Option<bool>,
    /// Shutting down or not from now on.
    pub in_controlled_shutdown: Option<bool>,
}

/// A broker that is no longer part of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnregisterBroker {
    pub id: NodeId,
    /// Its last registration.
    pub epoch: BrokerEpoch,
}

/// A topic's name and id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRecord {
    /// The name, unique among the topics that exist.
    pub name: TopicName,
    /// The id, never reused after the topic is deleted, unless a mirror recreates the topic.
    pub topic_id: TopicId,
}

/// The deletion of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveTopic {
    pub topic_id: TopicId,
}

/// A partition as it is created, or as a snapshot holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRecord {
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
    /// The brokers that hold a replica, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The replicas in sync.
    pub isr: Vec<NodeId>,
    /// Which other replicas may lead.
    pub eligibility: Eligibility,
    /// The leader; `None` while no replica can lead.
    pub leader: Option<NodeId>,
    /// Grows with every change of leader.
    pub leader_epoch: LeaderEpoch,
    /// Grows with every change of the partition.
    pub partition_epoch: PartitionEpoch,
    /// The running reassignment.
    pub reassignment: Option<Box<Reassignment>>,
}

/// A running reassignment. Both lists are sorted and hold only replicas. A replica is in both if a
/// reassignment that has been replaced added it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The replicas that a cancellation removes.
    pub adding: Vec<NodeId>,
    /// The replicas that the completion removes.
    pub removing: Vec<NodeId>,
}

/// A change of a partition; `None` leaves a field as it is. The partition epoch grows by one.
///
/// The new leader epoch is the current one, plus one if `leader` is set, but at least
/// `min_leader_epoch + 1`. That is the `MinLeaderEpoch` of KIP-1279, in version 3 of Kafka's
/// PartitionChangeRecord; `mirrors/bump_leader_epochs.rs` applies it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
    /// The new replica list.
    pub replicas: Option<Vec<NodeId>>,
    /// The new ISR.
    pub isr: Option<Vec<NodeId>>,
    /// Which other replicas may lead from now on.
    pub eligibility: Option<Eligibility>,
    /// The new leader, or none; set also for the same leader under a new epoch.
    pub leader: Option<Option<NodeId>>,
    /// The new leader epoch must be above this.
    pub min_leader_epoch: Option<LeaderEpoch>,
    /// The new reassignment, or none.
    pub reassignment: Option<Option<Box<Reassignment>>>,
}

impl PartitionChange {
    /// A change without any field set yet.
    pub fn new(topic_id: TopicId, partition: PartitionIndex) -> Self {
        Self {
            topic_id,
            partition,
            replicas: None,
            isr: None,
            eligibility: None,
            leader: None,
            min_leader_epoch: None,
            reassignment: None,
        }
    }

    /// Whether the record would change nothing but the partition epoch.
    pub fn is_empty(&self) -> bool {
        self.replicas.is_none()
            && self.isr.is_none()
            && self.eligibility.is_none()
            && self.leader.is_none()
            && self.min_leader_epoch.is_none()
            && self.reassignment.is_none()
    }
}

/// Kafka's kinds of configuration resources that are stored here, with their wire numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResourceKind {
    /// 2: a topic, by name.
    Topic,
    /// 4: a broker by id, or every broker under the empty name.
    Broker,
    /// 16: a subscription to client metrics, by name.
    ClientMetrics,
    /// 32: a group, by id, whether or not it exists.
    Group,
    /// 64: a mirror, by name.
    Mirror,
}

impl ResourceKind {
    /// The number on the wire.
    pub fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::ClientMetrics => 16,
            Self::Group => 32,
            Self::Mirror => 64,
        }
    }

    /// The kind with this number; `None` if its configuration is not stored here.
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            2 => Some(Self::Topic),
            4 => Some(Self::Broker),
            16 => Some(Self::ClientMetrics),
            32 => Some(Self::Group),
            64 => Some(Self::Mirror),
            _ => None,
        }
    }
}

/// One configuration key of one resource.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigRecord {
    /// The type of the resource.
    pub resource: ResourceKind,
    /// The resource's name; empty for the default of all brokers.
    pub name: String,
    /// The configuration key.
    pub key: String,
    /// The value; `None` removes the key.
    pub value: Option<String>,
}

impl fmt::Debug for ConfigRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ConfigRecord { resource, name, key, value } = self;
        let value = value.as_ref().map(|value| config::loggable(key, value));
        f.debug_struct("ConfigRecord")
            .field("resource", resource)
            .field("name", name)
            .field("key", key)
            .field("value", &value)
            .finish()
    }
}

/// A block of producer ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIds {
    /// The broker that got the block.
    pub broker: NodeId,
    /// The registration it got the block under.
    pub broker_epoch: BrokerEpoch,
    /// The first id that is not allocated yet.
    pub next_producer_id: ProducerId,
}

/// An operator has redirected a mirror's bootstrap port, which initially points to the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorClientsRedirected {
    pub mirror: MirrorName,
    /// Whether the port directs clients to this cluster from now on.
    pub leads_to_destination: bool,
}

/// The cluster id of a mirror's source, learned once and then fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSourceClusterId {
    pub mirror: MirrorName,
    /// The source's cluster id.
    pub cluster_id: String,
}

/// The states that an operator can request for a mirror topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MirrorDesired {
    /// Copy from the source.
    Active,
    /// Copy nothing, but stay read-only.
    Paused,
    /// Fail over: stop copying and accept writes.
    Stopped,
}

/// The desired state of a topic in a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicState {
    pub topic_id: TopicId,
    pub mirror: MirrorName,
    /// The requested state.
    pub desired: MirrorDesired,
    /// Whether the topic existed before it joined the mirror, so that its log may hold local
    /// records.
    pub adopted: bool,
    /// Distinguishes this membership from earlier ones, also of deleted topics with the same id.
    pub incarnation: MirrorIncarnation,
    /// See [`crate::TopicImage::log_incarnation`].
    pub log_incarnation: MirrorIncarnation,
    /// Whether a partition fails rather than lose records that were written here.
    pub keeps_local_records: bool,
    /// Whether the topic was stopped at the end of a drain.
    pub is_drained: bool,
    /// Whether the topic was stopped by an automatic failover.
    pub is_automatic: bool,
}

/// The state that must outlive deleted mirror topics, because they may be recreated under the same
/// id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedMirrorTopics {
    /// The highest incarnation of any topic so far, deleted or not.
    pub last_incarnation: MirrorIncarnation,
    /// The highest leader epoch of any partition of a deleted topic; `NONE` if there was none.
    pub last_leader_epoch: LeaderEpoch,
}

impl Default for DeletedMirrorTopics {
    fn default() -> Self {
        Self { last_incarnation: MirrorIncarnation::NONE, last_leader_epoch: LeaderEpoch::NONE }
    }
}

/// The end of a topic's membership in a mirror; its partitions accept writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicRemoved {
    pub topic_id: TopicId,
    /// See [`crate::TopicImage::log_incarnation`].
    pub log_incarnation: MirrorIncarnation,
}

/// A partition whose failover is complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPartitionStopped {
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
    /// How it stopped. Kept after a later start, because it determines the truncation point.
    pub stop: MirrorStop,
}

/// A stopped partition that a mirror started again; its last stop is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPartitionStarted {
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
}

/// How discovery treats a topic name, before it applies any pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Listing {
    /// Started by its literal name: exclude patterns do not apply.
    Explicit,
    /// Deleted here or stopped by name: discovery ignores it.
    Excluded,
}

/// How a mirror treats one topic name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicListing {
    pub mirror: MirrorName,
    /// The topic's name on the source.
    pub topic: TopicName,
    /// The treatment; `None` leaves the name to the patterns again.
    pub listing: Option<Listing>,
}

/// The response to a forwarded request, in the same log entry as its changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCompleted {
    /// The id that the forwarding broker gave the request.
    pub request_id: Uuid,
    /// The response, encoded in the request's version.
    pub response: Vec<u8>,
}
