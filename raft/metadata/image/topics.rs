//! Topics and partitions in the image, with the rules for a partition's epochs and its role in a
//! mirror. Until STOPPED, only the mirror coordinator knows a partition's actual mirror state.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::ids::{
    LeaderEpoch, MirrorIncarnation, NodeId, PartitionEpoch, PartitionIndex, TopicId,
    TopicIdPartition, TopicName,
};

use super::{Logs, MetadataImage, TopicPolicy};
use crate::metadata::error::{Error, ReplayError};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{
    DeletedMirrorTopics, Eligibility, KeyRepair, MirrorDesired, MirrorHistory, MirrorKeyRepair,
    MirrorPartitionHistory, MirrorPartitionStarted, MirrorPartitionStopped, MirrorStop,
    MirrorTopicRemoved, MirrorTopicState, PartitionChange, PartitionRecord, Reassignment,
    RemoveTopic, TopicRecord,
};
use crate::metadata::standby::records::{
    Backfill, MirrorPartitionRestore, Staging, StagingRecord, Swap, SwapRecord,
};

/// The topics that clients see, by id and by name. [`Logs`] also finds their hidden replacements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsImage {
    /// Includes the replacements.
    pub(super) by_id: OrdMap<TopicId, Arc<TopicImage>>,
    by_name: OrdMap<TopicName, TopicId>,
    /// Metric names with the topics that have them, to find collisions.
    by_metric_name: OrdSet<(TopicName, TopicName)>,
    pub(super) replacements_by_name: OrdMap<TopicName, TopicId>,
    /// By the id of the topic that each replaces.
    pub(super) replacements_by_topic: OrdMap<TopicId, TopicId>,
}

/// The name in a topic's metrics, where '.' becomes '_'. `None` if no other topic can share it.
fn metric_name(topic: &str) -> Option<TopicName> {
    topic.contains(['.', '_']).then(|| TopicName::from(topic.replace('.', "_")))
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    /// Its partitions, numbered from 0 without a gap.
    pub partitions: OrdMap<PartitionIndex, Arc<PartitionImage>>,
    /// The mirror the topic belongs to, stopped or not.
    pub mirror: Option<MirrorTopic>,
    /// Distinguishes the topic's logs from those of deleted topics with the same id: the
    /// incarnation under which a mirror created the topic. `NONE` for a topic created here, also
    /// once a mirror adopts it. A swap replaces it with the staging topic's.
    pub log_incarnation: MirrorIncarnation,
    /// Set if this is a staging topic.
    pub staging: Option<Arc<Staging>>,
    /// The last swap of its logs.
    pub swap: Option<Arc<Swap>>,
    /// How it is treated, as follows from the rest of the image.
    pub policy: TopicPolicy,
}

/// A topic's membership in a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorTopic {
    pub mirror: MirrorName,
    /// The state the operator requested.
    pub desired: MirrorDesired,
    /// Whether the topic existed before it joined the mirror, so that its log may hold local
    /// records.
    pub adopted: bool,
    /// Distinguishes the topic from deleted ones with the same id, and from its own time in a
    /// deleted mirror. Stays the same across stops and starts, even in other mirrors, but
    /// not across a swap.
    pub incarnation: MirrorIncarnation,
    /// Whether a partition fails rather than lose records that were written here.
    pub keeps_local_records: bool,
    /// Whether the topic was stopped at the end of a drain.
    pub is_drained: bool,
    /// Whether the topic was stopped by an automatic failover.
    pub is_automatic: bool,
    /// Whether the source has mirrored the topic back since its stop.
    pub is_returned: bool,
}

impl MirrorTopic {
    /// The desired state as text. A partition's actual state may lag behind it.
    pub fn state_name(&self) -> &'static str {
        match self.desired {
            MirrorDesired::Active => "ACTIVE",
            MirrorDesired::Paused => "PAUSED",
            MirrorDesired::Stopped => "STOPPING",
        }
    }
}

/// One partition.
///
/// Invariants: the ISR and the ELR are disjoint sets of replicas; a leader is in the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// The brokers with a replica, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The replicas in sync.
    pub isr: Vec<NodeId>,
    /// Which other replicas may lead.
    pub eligibility: Eligibility,
    /// The leader; `None` while no replica can lead.
    pub leader: Option<NodeId>,
    /// Grows with every change of leader, and when it is bumped.
    pub leader_epoch: LeaderEpoch,
    /// Grows with every change of the partition.
    pub partition_epoch: PartitionEpoch,
    /// The running reassignment.
    pub reassignment: Option<Box<Reassignment>>,
    /// How its last mirroring ended, and whether it has started again since.
    pub stop: StopState,
    /// Its truncations and other mirroring events.
    pub history: Arc<MirrorHistory>,
    /// Which replicas have removed the keys whose tombstones it has missed.
    pub key_repair: KeyRepair,
    /// Its backfill while it is frozen. A stop moves it into the [`MirrorStop`].
    pub restore: Option<Box<Backfill>>,
}

/// The state of a partition's failover, according to the controller log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StopState {
    /// Mirroring has never ended here.
    #[default]
    Never,
    /// STOPPED: it accepts writes.
    Stopped(Arc<MirrorStop>),
    /// Mirroring started again after this stop, which determines the truncation point.
    Restarted(Arc<MirrorStop>),
}

impl StopState {
    /// The last stop, even if mirroring has started again.
    pub fn last(&self) -> Option<&Arc<MirrorStop>> {
        match self {
            Self::Never => None,
            Self::Stopped(stop) | Self::Restarted(stop) => Some(stop),
        }
    }
}

/// A partition's role in mirroring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorRole {
    /// Not mirrored: it accepts writes.
    Ordinary {
        /// The last stop, under a former mirror: a later start needs it for the truncation point.
        last_stop: Option<Arc<MirrorStop>>,
    },
    /// A mirror partition that is not STOPPED: read-only.
    Mirroring {
        mirror: MirrorName,
        /// The state the operator requested.
        desired: MirrorDesired,
        /// Whether the partition existed before it joined the mirror, so that its log may hold
        /// local records.
        adopted: bool,
        /// Whether it fails rather than lose local records.
        keeps_local_records: bool,
        /// The last stop before this mirroring, under any mirror.
        last_stop: Option<Arc<MirrorStop>>,
    },
    /// A mirror partition that failed over: it accepts writes.
    Stopped {
        mirror: MirrorName,
        /// How it ended.
        stop: Arc<MirrorStop>,
    },
}

impl MirrorRole {
    /// Whether client writes are refused: true for a mirror partition until it is STOPPED.
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Mirroring { .. } => true,
            Self::Ordinary { .. } | Self::Stopped { .. } => false,
        }
    }
}

impl TopicsImage {
    /// A topic by id.
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id).filter(|topic| topic.policy.replaces.is_none())
    }

    /// A topic by name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name).and_then(|id| self.by_id.get(id))
    }

    /// The id of a topic.
    pub fn id_of(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).copied()
    }

    /// The name of a topic.
    pub fn name_of(&self, id: TopicId) -> Option<&TopicName> {
        self.by_id(id).map(|topic| &topic.name)
    }

    /// A partition.
    pub fn partition(&self, id: TopicIdPartition) -> Option<&Arc<PartitionImage>> {
        self.by_id(id.topic_id)?.partitions.get(&id.partition)
    }

    /// An existing topic whose metrics would collide with those of a topic called `name`.
    pub fn metric_collision(&self, name: &str) -> Option<&TopicName> {
        let metric = metric_name(name)?;
        let first = (metric.clone(), TopicName::from(""));
        let next = self.by_metric_name.range(first..).next();
        next.filter(|(other, _)| *other == metric).map(|(_, topic)| topic)
    }

    /// Every topic, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values().filter(|topic| topic.policy.replaces.is_none())
    }

    /// Every topic, by name.
    pub fn iter_by_name(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values().filter_map(|id| self.by_id.get(id))
    }

    /// Every topic's name, in order.
    pub fn names(&self) -> impl Iterator<Item = &TopicName> {
        self.by_name.keys()
    }

    /// The number of topics.
    pub fn len(&self) -> usize {
        self.by_id.len() - self.replacements_by_name.len()
    }

    /// Whether there is no topic.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Every partition, by topic id and index.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &Arc<PartitionImage>)> {
        self.iter().flat_map(|topic| topic.partitions_by_id())
    }

    fn forget_name(&mut self, name: &TopicName) {
        self.by_name.remove(name);
        if let Some(metric) = metric_name(name) {
            self.by_metric_name.remove(&(metric, name.clone()));
        }
    }

    pub(super) fn topic_mut(&mut self, id: TopicId) -> Result<&mut TopicImage, ReplayError> {
        let topic = self.by_id.get_mut(&id).ok_or(ReplayError::UnknownTopic { topic_id: id })?;
        Ok(Arc::make_mut(topic))
    }

    /// Replicas outside the ISR stop being survivors once they can miss acknowledged writes.
    pub(super) fn forget_survivors(&mut self, id: TopicId) {
        let Some(topic) = self.by_id(id).cloned() else { return };

        for (index, partition) in &topic.partitions {
            if !partition.eligibility.survivors.is_empty() {
                self.edit_partition(id, *index, |image| image.eligibility.survivors.clear())
                    .expect("the partition was just listed");
            }
        }
    }

    pub(super) fn edit_partition(
        &mut self,
        topic_id: TopicId,
        partition: PartitionIndex,
        change: impl FnOnce(&mut PartitionImage),
    ) -> Result<(), ReplayError> {
        let image = self.topic_mut(topic_id)?.partitions.get_mut(&partition);
        let image = image.ok_or(ReplayError::UnknownPartition { topic_id, partition })?;
        change(Arc::make_mut(image));
        Ok(())
    }
}

impl TopicImage {
    /// A partition that a request names, or the error for its response.
    pub(crate) fn partition(&self, index: PartitionIndex) -> Result<&Arc<PartitionImage>, Error> {
        self.partitions
            .get(&index)
            .ok_or_else(|| Error::UnknownPartition { topic: self.name.clone(), partition: index })
    }

    /// Its partitions with their ids.
    pub fn partitions_by_id(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<PartitionImage>)> {
        let partitions = self.partitions.iter();
        partitions
            .map(|(&partition, image)| (TopicIdPartition { topic_id: self.id, partition }, image))
    }

    /// The number of partitions.
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).expect("a topic has fewer than 2^31 partitions")
    }

    /// Whether this mirror should copy the topic: it is neither paused nor stopped there.
    pub fn is_active_in(&self, mirror: &str) -> bool {
        let member = self.mirror.as_ref();
        member.is_some_and(|member| {
            *member.mirror == *mirror && member.desired == MirrorDesired::Active
        })
    }

    /// Whether it is in a mirror, and no stop of it has been requested.
    pub fn is_running(&self) -> bool {
        self.mirror.as_ref().is_some_and(|member| member.desired != MirrorDesired::Stopped)
    }

    /// The number of target replicas of its first partition; 0 without partitions.
    pub fn replication_factor(&self) -> i16 {
        self.partitions.get(&PartitionIndex(0)).map_or(0, |partition| {
            i16::try_from(partition.target_replicas().len()).expect("replicas are fewer than 2^15")
        })
    }

    /// The role of one of the topic's partitions in mirroring.
    pub fn mirror_role(&self, partition: &PartitionImage) -> MirrorRole {
        let last_stop = partition.stop.last().filter(|_| !partition.history.is_swapped).cloned();
        let was_never_mirrored = last_stop.as_ref().is_some_and(|stop| !stop.was_mirrored());
        let last_stop = last_stop.filter(|stop| stop.was_mirrored() || stop.backfill.is_some());
        let Some(topic) = &self.mirror else { return MirrorRole::Ordinary { last_stop } };
        let mirror = topic.mirror.clone();
        match &partition.stop {
            StopState::Stopped(stop) => MirrorRole::Stopped { mirror, stop: Arc::clone(stop) },
            StopState::Never | StopState::Restarted(_) => MirrorRole::Mirroring {
                mirror,
                desired: topic.desired,
                adopted: topic.adopted || was_never_mirrored,
                keeps_local_records: topic.keeps_local_records,
                last_stop,
            },
        }
    }

    /// Whether the topic may hold records that no mirror copied, once one starts it. For a topic
    /// that was stopped, its last stop determines which records are local.
    pub fn adopted_after_start(&self) -> bool {
        self.mirror.as_ref().is_none_or(|member| member.adopted)
    }

    /// Whether clients could write to a mirror's topic here before it was last started.
    pub fn was_writable(&self) -> bool {
        self.adopted_after_start()
            || self.partitions.values().any(|partition| partition.stop.last().is_some())
    }

    /// The topic's partitions that a broker leads.
    pub fn led_by(
        &self,
        broker: NodeId,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<PartitionImage>)> {
        self.partitions_by_id().filter(move |(_, image)| image.leader == Some(broker))
    }

    /// The role that one of the topic's partitions will have once a mirror starts the topic.
    pub fn role_after_start(&self, mirror: &MirrorName, partition: &PartitionImage) -> MirrorRole {
        let adopted = self.adopted_after_start();
        let member = MirrorTopic {
            mirror: mirror.clone(),
            desired: MirrorDesired::Active,
            adopted,
            incarnation: MirrorIncarnation::NONE,
            keeps_local_records: true,
            is_drained: false,
            is_automatic: false,
            is_returned: false,
        };
        let stop = match &partition.stop {
            StopState::Stopped(stop) => StopState::Restarted(Arc::clone(stop)),
            StopState::Never | StopState::Restarted(_) => partition.stop.clone(),
        };
        let started = TopicImage { mirror: Some(member), ..self.clone() };
        started.mirror_role(&PartitionImage { stop, ..partition.clone() })
    }

    /// Whether a partition was ever in a mirror, even in one that is deleted.
    pub fn was_mirrored(&self) -> bool {
        self.mirror.is_some()
            || self.partitions.values().any(|image| image.stop != StopState::Never)
    }

    /// Whether the topic is in a mirror and one of its partitions is not STOPPED yet.
    pub fn is_read_only(&self) -> bool {
        self.mirror.is_some()
            && self.partitions.values().any(|image| !matches!(image.stop, StopState::Stopped(_)))
    }
}

impl PartitionImage {
    pub(crate) fn apply(&mut self, change: &PartitionChange) {
        if let Some(replicas) = &change.replicas {
            self.replicas.clone_from(replicas);
        }
        if let Some(isr) = &change.isr {
            self.isr.clone_from(isr);
        }
        if let Some(reassignment) = &change.reassignment {
            self.reassignment.clone_from(reassignment);
        }
        if let Some(eligibility) = &change.eligibility {
            self.eligibility.clone_from(eligibility);
        }
        if let Some(leader) = change.leader {
            self.leader = leader;
        }
        self.leader_epoch = change.leader_epoch_after(self.leader_epoch);
        self.partition_epoch = PartitionEpoch(self.partition_epoch.0.saturating_add(1));
    }
}

impl MetadataImage {
    /// All topics that have logs, also those that clients do not see.
    pub fn logs(&self) -> Logs<'_> {
        Logs(&self.topics)
    }

    /// The role in mirroring of a partition of [`Self::logs`]; `None` if it does not exist.
    pub fn mirror_of(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<MirrorRole> {
        let topic = self.logs().by_id(topic_id)?;
        topic.partitions.get(&partition).map(|image| topic.mirror_role(image))
    }

    /// A topic's incarnation in mirrors; `NONE` if it is in none.
    pub fn mirror_incarnation(&self, topic_id: TopicId) -> MirrorIncarnation {
        let membership = self.logs().by_id(topic_id).and_then(|topic| topic.mirror.as_ref());
        membership.map_or(MirrorIncarnation::NONE, |membership| membership.incarnation)
    }

    /// The last incarnation of a topic id that has ended: data about it or an earlier one is
    /// outdated.
    pub fn last_ended_incarnation(&self, topic_id: TopicId) -> MirrorIncarnation {
        match self.logs().by_id(topic_id) {
            Some(topic) if topic.mirror.is_some() || !topic.was_mirrored() => {
                MirrorIncarnation(self.mirror_incarnation(topic_id).0 - 1)
            }
            // The topic or its mirror was deleted.
            Some(_) | None => self.mirrors.deleted_topics().last_incarnation,
        }
    }

    pub(super) fn replay_topic(&mut self, record: &TopicRecord) -> Result<(), ReplayError> {
        if self.topics.by_id.contains_key(&record.topic_id) {
            return Err(ReplayError::TopicExists { topic_id: record.topic_id });
        }

        let topic = TopicImage {
            id: record.topic_id,
            name: record.name.clone(),
            partitions: OrdMap::new(),
            mirror: None,
            log_incarnation: MirrorIncarnation::NONE,
            staging: None,
            swap: None,
            policy: TopicPolicy::default(),
        };

        if let Some(metric) = metric_name(&record.name) {
            self.topics.by_metric_name.insert((metric, record.name.clone()));
        }
        self.topics.by_name.insert(record.name.clone(), record.topic_id);
        self.topics.by_id.insert(record.topic_id, Arc::new(topic));
        Ok(())
    }

    pub(super) fn replay_remove_topic(&mut self, record: &RemoveTopic) -> Result<(), ReplayError> {
        let topic = self
            .topics
            .by_id
            .remove(&record.topic_id)
            .ok_or(ReplayError::UnknownTopic { topic_id: record.topic_id })?;
        if let Some(replaced) = topic.policy.replaces {
            // Its id is never used again, so nothing has to be remembered.
            self.topics.replacements_by_name.remove(&topic.name);
            self.topics.replacements_by_topic.remove(&replaced.topic_id);
            return Ok(());
        }

        self.topics.forget_name(&topic.name);
        self.forget_topic_configs(&topic.name);
        self.denials.forget_topic(topic.id);
        if self.acls.is_awaited_by(&topic.name) {
            Arc::make_mut(&mut self.acls).set_awaiting(&topic.name, None);
        }
        if topic.was_mirrored() {
            let epochs = topic.partitions.values().map(|partition| partition.leader_epoch);
            let membership = topic.mirror.as_ref();
            self.mirrors.note_deleted(DeletedMirrorTopics {
                last_incarnation: membership
                    .map_or(topic.log_incarnation, |member| member.incarnation),
                last_leader_epoch: epochs.max().unwrap_or(LeaderEpoch::NONE),
            });
        }
        Ok(())
    }

    pub(super) fn replay_partition(
        &mut self,
        record: &PartitionRecord,
    ) -> Result<(), ReplayError> {
        let partition = PartitionImage {
            replicas: record.replicas.clone(),
            isr: record.isr.clone(),
            eligibility: record.eligibility.clone(),
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            reassignment: record.reassignment.clone(),
            stop: StopState::Never,
            history: Arc::default(),
            key_repair: KeyRepair::default(),
            restore: None,
        };
        let topic = self.topics.topic_mut(record.topic_id)?;
        topic.partitions.insert(record.partition, Arc::new(partition));
        Ok(())
    }

    pub(super) fn replay_partition_change(
        &mut self,
        record: &PartitionChange,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| image.apply(record))
    }

    pub(super) fn replay_mirror_topic_state(
        &mut self,
        record: &MirrorTopicState,
    ) -> Result<(), ReplayError> {
        let was_running = self.topics.topic_mut(record.topic_id)?.is_running();
        if was_running && record.desired == MirrorDesired::Stopped {
            self.keep_denials(record.topic_id);
        }

        let topic = self.topics.topic_mut(record.topic_id)?;
        topic.mirror = Some(MirrorTopic {
            mirror: record.mirror.clone(),
            desired: record.desired,
            adopted: record.adopted,
            incarnation: record.incarnation,
            keeps_local_records: record.keeps_local_records,
            is_drained: record.is_drained,
            is_automatic: record.is_automatic,
            is_returned: false,
        });
        topic.log_incarnation = record.log_incarnation;
        self.mirrors.note_incarnation(record.incarnation);
        Ok(())
    }

    pub(super) fn replay_topic_returned(&mut self, topic_id: TopicId) -> Result<(), ReplayError> {
        if let Some(member) = &mut self.topics.topic_mut(topic_id)?.mirror {
            member.is_returned = true;
        }
        Ok(())
    }

    pub(super) fn replay_mirror_topic_removed(
        &mut self,
        record: &MirrorTopicRemoved,
    ) -> Result<(), ReplayError> {
        let topic = self.topics.topic_mut(record.topic_id)?;
        topic.mirror = None;
        topic.log_incarnation = record.log_incarnation;
        self.mirrors.note_incarnation(record.log_incarnation);
        Ok(())
    }

    pub(super) fn replay_partition_stopped(
        &mut self,
        record: &MirrorPartitionStopped,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| {
            image.stop = StopState::Stopped(Arc::new(record.stop.clone()));
        })
    }

    pub(super) fn replay_partition_history(
        &mut self,
        record: &MirrorPartitionHistory,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| {
            image.history = Arc::new(record.history.clone());
        })
    }

    pub(super) fn replay_key_repair(
        &mut self,
        record: &MirrorKeyRepair,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| {
            image.key_repair.clone_from(&record.repair);
        })
    }

    pub(super) fn replay_partition_restore(
        &mut self,
        record: &MirrorPartitionRestore,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| {
            image.restore.clone_from(&record.restore);
        })
    }

    /// Takes a topic from the view of clients, and lists it as the replacement of another.
    pub(super) fn replay_staging(&mut self, record: &StagingRecord) -> Result<(), ReplayError> {
        let topic = self.topics.topic_mut(record.topic_id)?;
        topic.staging = Some(Arc::new(record.staging.clone()));

        let name = topic.name.clone();
        self.topics.forget_name(&name);
        self.topics.replacements_by_name.insert(name, record.topic_id);
        self.topics.replacements_by_topic.insert(record.staging.live_id, record.topic_id);
        Ok(())
    }

    pub(super) fn replay_swap(&mut self, record: &SwapRecord) -> Result<(), ReplayError> {
        self.topics.topic_mut(record.topic_id)?.swap = Some(Arc::new(record.swap.clone()));
        Ok(())
    }

    pub(super) fn replay_partition_started(
        &mut self,
        record: &MirrorPartitionStarted,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| {
            if let StopState::Stopped(stop) = &image.stop {
                image.stop = StopState::Restarted(Arc::clone(stop));
            }
        })
    }
}
