//! The agreed metadata as one immutable value: cheap to clone, and changed only by `replay` (the
//! `decide_*` functions are in other files). Every map is ordered, so two replays of one log give
//! equal images.

mod cluster;
mod configs;
mod full_disks;
mod invariants;
mod last_known;
mod logs;
mod min_isr;
mod mirrors;
mod policy;
mod refused_members;
mod replicas;
mod responses;
mod snapshot;
mod topics;

pub use cluster::ClusterImage;
pub(crate) use configs::UNCLEAN_ELECTION;
pub use configs::{ConfigResource, ConfigsImage, ExplicitSettings};
pub use last_known::LastKnownImage;
pub use logs::Logs;
pub use min_isr::default_min_isr_record;
pub(crate) use min_isr::{ELR_VERSION, MIN_ISR};
pub use mirrors::{MirrorImage, MirrorsImage};
pub(crate) use policy::Owned;
pub use policy::{MirrorPolicy, Replaced, Site, TopicPolicy};
pub use refused_members::RefusedMembers;
pub use responses::ResponsesImage;
pub use topics::{MirrorRole, MirrorTopic, PartitionImage, StopState, TopicImage, TopicsImage};

#[cfg(test)]
mod tests;

use std::sync::Arc;

use imbl::OrdMap;
use protocol::ids::ProducerId;
use serde::{Deserialize, Serialize};

use self::policy::{MirrorPolicies, PolicyScope};
use crate::metadata::acl::{AclsImage, DenialsImage};
use crate::metadata::delta::MetadataDelta;
use crate::metadata::error::ReplayError;
use crate::metadata::quotas::QuotasImage;
use crate::metadata::records::MetadataRecord;
use crate::metadata::scram::ScramImage;

/// The metadata of the cluster after some record of the controller log.
///
/// Serializes as the records that build it, so a snapshot is read like a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Vec<MetadataRecord>", try_from = "Vec<MetadataRecord>")]
pub struct MetadataImage {
    /// The cluster's id and its brokers.
    pub cluster: ClusterImage,
    /// The topics and partitions that clients see. [`Self::logs`] has all that are replicated.
    pub topics: TopicsImage,
    /// Explicit configuration of topics, brokers, groups and mirrors.
    pub configs: ConfigsImage,
    /// The ACLs. Images share this pointer for as long as they do not change.
    pub acls: Arc<AclsImage>,
    /// What the sources of mirrors deny.
    pub(crate) denials: DenialsImage,
    /// Client quotas.
    pub quotas: QuotasImage,
    /// Data on mirrors beyond their configuration.
    pub mirrors: MirrorsImage,
    mirror_policies: MirrorPolicies,
    /// What mirrors last knew of sources that they no longer keep up with.
    pub last_known: LastKnownImage,
    /// The consumers that mirrors have kept out of their groups.
    pub refused_members: RefusedMembers,
    /// The users' SCRAM credentials.
    pub scram: ScramImage,
    /// Finalized feature levels by name; level 0 is left out.
    pub features: OrdMap<Arc<str>, i16>,
    /// The first producer id that is not allocated yet.
    pub next_producer_id: ProducerIdCursor,
    /// The latest responses to requests that brokers forwarded.
    pub responses: ResponsesImage,
    /// The `unclean.leader.election.enable` that the active controller was started with. Only its
    /// working image has it: it affects decisions, but never a replay.
    pub(crate) allows_unclean_by_default: bool,
}

/// The first producer id that is not allocated yet; 0 before the first block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdCursor(pub ProducerId);

impl Default for ProducerIdCursor {
    fn default() -> Self {
        Self(ProducerId(0))
    }
}

impl MetadataImage {
    /// Applies one record. The only way an image ever changes.
    ///
    /// # Errors
    /// The record refers to something that does not exist. A decided record never does, so the
    /// caller stops its node: every replica fails at the same record.
    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        let scope = PolicyScope::of(self, record);
        self.apply(record)?;
        self.update_policies(scope);
        Ok(())
    }

    fn apply(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::ClusterCreated(r) => self.replay_cluster_created(r),
            MetadataRecord::FeatureLevel(r) => self.replay_feature_level(r),
            MetadataRecord::RegisterBroker(r) => self.replay_register_broker(r),
            MetadataRecord::BrokerChanged(r) => self.replay_broker_changed(r)?,
            MetadataRecord::UnregisterBroker(r) => self.replay_unregister_broker(r)?,
            MetadataRecord::Topic(r) => self.replay_topic(r)?,
            MetadataRecord::RemoveTopic(r) => {
                self.replay_remove_topic(r)?;
                self.mirrors.forget_source_topic_id(r.topic_id);
                self.last_known.forget(r.topic_id);
                self.mirrors.forget_loss(r.topic_id);
            }
            MetadataRecord::Partition(r) => self.replay_partition(r)?,
            MetadataRecord::PartitionChange(r) => self.replay_partition_change(r)?,
            MetadataRecord::ClearElr => self.replay_clear_elr()?,
            MetadataRecord::Config(r) => self.replay_config(r),
            MetadataRecord::Acl(r) => Arc::make_mut(&mut self.acls).insert(r),
            MetadataRecord::RemoveAcl(r) => Arc::make_mut(&mut self.acls).remove(r),
            MetadataRecord::MirrorAcl(r) => Arc::make_mut(&mut self.acls).replay_mirror_acl(r),
            MetadataRecord::TopicAwaitsAcls(r) => self.replay_topic_awaits_acls(r),
            MetadataRecord::MirrorDenial(r) => self.denials.replay_mirror_denial(r),
            MetadataRecord::KeptDenials(r) => self.denials.replay_kept(r),
            MetadataRecord::ClientQuota(r) => self.quotas.replay(r),
            MetadataRecord::MirrorQuota(r) => self.quotas.replay_copy(r),
            MetadataRecord::MirrorTopicLoss(r) => self.mirrors.replay_loss(r),
            MetadataRecord::MirrorPolicyChange(r) => self.last_known.replay_policy_change(r),
            MetadataRecord::MirrorTopicReturned(r) => self.replay_topic_returned(r.topic_id)?,
            MetadataRecord::MirrorSourceEnd(r) => self.last_known.replay_end(r),
            MetadataRecord::MirrorOffsetsCopied(r) => self.last_known.replay_offset_copy(r),
            MetadataRecord::MirrorHold(r) => self.replay_mirror_hold(r),
            MetadataRecord::MirrorGroupMove(r) => self.replay_group_move(r),
            MetadataRecord::MirrorLeftBehind(r) => self.replay_left_behind(r),
            MetadataRecord::MirrorRefusedMember(r) => self.refused_members.replay(r),
            MetadataRecord::MirrorStoppedPatterns(r) => self.replay_stopped_patterns(r),
            MetadataRecord::MirrorStatus(r) => self.replay_mirror_status(r),
            MetadataRecord::Scram(r) => self.scram.replay(r),
            MetadataRecord::ProducerIds(r) => self.replay_producer_ids(r),
            MetadataRecord::MirrorClientsRedirected(r) => self.replay_clients_redirected(r),
            MetadataRecord::MirrorSourceClusterId(r) => self.replay_source_cluster_id(r),
            MetadataRecord::MirrorSourceTopicId(r) => self.mirrors.replay_source_topic_id(r),
            MetadataRecord::MirrorTopicState(r) => self.replay_mirror_topic_state(r)?,
            MetadataRecord::MirrorTopicRemoved(r) => {
                self.replay_mirror_topic_removed(r)?;
                self.last_known.forget(r.topic_id);
                self.mirrors.forget_loss(r.topic_id);
            }
            MetadataRecord::MirrorPartitionStopped(r) => self.replay_partition_stopped(r)?,
            MetadataRecord::MirrorPartitionStarted(r) => {
                self.replay_partition_started(r)?;
                self.last_known.forget(r.topic_id);
            }
            MetadataRecord::MirrorPartitionRestore(r) => self.replay_partition_restore(r)?,
            MetadataRecord::MirrorKeyRepair(r) => self.replay_key_repair(r)?,
            MetadataRecord::MirrorPartitionHistory(r) => self.replay_partition_history(r)?,
            MetadataRecord::MirrorTopicListing(r) => self.replay_topic_listing(r),
            MetadataRecord::RequestCompleted(r) => self.replay_request_completed(r),
            MetadataRecord::DeletedMirrorTopics(r) => self.mirrors.note_deleted(*r),
            MetadataRecord::Staging(r) => self.replay_staging(r)?,
            MetadataRecord::Swap(r) => {
                self.replay_swap(r)?;
                self.mirrors.forget_loss(r.topic_id);
            }
        }

        Ok(())
    }

    /// Applies the records of one Raft entry and returns what they changed.
    ///
    /// # Errors
    /// As [`Self::replay`]; the image then holds the records before the faulty one.
    pub fn replay_batch(
        &mut self,
        records: &[MetadataRecord],
    ) -> Result<MetadataDelta, ReplayError> {
        let mut delta = MetadataDelta::default();
        for record in records {
            delta.add_record(self, record);
            self.replay(record)?;
        }
        Ok(delta)
    }
}
