//! Mirror metadata other than configuration: source cluster ids, and the topics that discovery
//! treats by name. A mirror exists as long as its configuration has a key, so this map says
//! nothing about existence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use mirror::loss::TopicLoss;
use mirror::offset_ownership::left_behind::LeftBehind;
use mirror::offset_ownership::{
    GroupMove, OffsetPhase, StoredOffset, belongs_to_destination, keeps_offset,
};
use mirror::protection::Timeline;
use protocol::ids::{LeaderEpoch, MirrorIncarnation, TopicId, TopicIdPartition, TopicName};
use protocol::offset_origin::OffsetOrigin;

use super::{MetadataImage, Site, TopicImage};
use crate::metadata::error::Error;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{
    DeletedMirrorTopics, Listing, MetadataRecord, MirrorClientsRedirected, MirrorGroupMove,
    MirrorHold, MirrorLeftBehind, MirrorSourceClusterId, MirrorSourceTopicId, MirrorStatus,
    MirrorStoppedPatterns, MirrorTopicListing, MirrorTopicLoss, ResourceKind,
};

/// The mirrors with data beyond their configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorsImage {
    mirrors: OrdMap<MirrorName, Arc<MirrorImage>>,
    deleted_topics: DeletedMirrorTopics,
    /// Maps a topic's local id to its id on the source, where the two differ. They outlast a stop
    /// and the mirror.
    source_topic_ids: OrdMap<TopicId, TopicId>,
    /// The loss of each topic at its source. An entry outlasts a stop, but not a swap.
    losses: OrdMap<TopicId, TopicLoss>,
}

/// A mirror's data beyond its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorImage {
    /// The source's cluster id, once it is known.
    pub source_cluster_id: Option<Arc<str>>,
    /// Topics that discovery treats by name, before any pattern.
    pub listings: OrdMap<TopicName, Listing>,
    /// The patterns that stops have removed from `mirror.topics.include`.
    pub stopped_patterns: Vec<String>,
    /// Whether its bootstrap port leads to this cluster instead of the source.
    pub port_leads_to_destination: bool,
    /// See [`MetadataImage::is_mirror_held`].
    pub has_hold: bool,
    /// The last move of each group that a command has ever moved.
    pub group_moves: OrdMap<String, GroupMove>,
    /// What the source has of the groups that belong to this cluster.
    pub left_behind: OrdMap<String, Arc<LeftBehind>>,
    /// When it was protected.
    pub timeline: Timeline,
    /// Its last comparison with the source, as JSON.
    pub comparison: Option<Arc<[u8]>>,
}

impl MirrorImage {
    /// The moves come first, because each clears some of what its group has left behind.
    pub(super) fn group_records(
        &self,
        mirror: &MirrorName,
    ) -> impl Iterator<Item = MetadataRecord> {
        let moves = self.group_moves.iter().map(move |(group, last)| {
            MetadataRecord::MirrorGroupMove(MirrorGroupMove {
                mirror: mirror.clone(),
                group: group.clone(),
                number: last.number,
                is_to_destination: last.is_to_destination,
            })
        });
        moves.chain(self.left_behind.iter().map(move |(group, left)| {
            MetadataRecord::MirrorLeftBehind(MirrorLeftBehind {
                mirror: mirror.clone(),
                group: group.clone(),
                left: LeftBehind::clone(left),
            })
        }))
    }

    /// An empty entry is removed, because it says nothing.
    fn set_left_behind(&mut self, group: &str, left: LeftBehind) {
        if left == LeftBehind::default() {
            self.left_behind.remove(group);
        } else {
            self.left_behind.insert(group.to_owned(), Arc::new(left));
        }
    }
}

impl MirrorsImage {
    /// A mirror's data beyond its configuration, if there is any.
    pub fn get(&self, mirror: &str) -> Option<&Arc<MirrorImage>> {
        self.mirrors.get(mirror)
    }

    /// The source's cluster id, once it is known.
    pub fn source_cluster_id(&self, mirror: &str) -> Option<&str> {
        self.get(mirror).and_then(|image| image.source_cluster_id.as_deref())
    }

    /// Whether a stop has redirected a mirror's clients to this cluster.
    pub fn port_leads_to_destination(&self, mirror: &str) -> bool {
        self.get(mirror).is_some_and(|image| image.port_leads_to_destination)
    }

    /// The patterns that stops have removed from a mirror, and that a failback restores.
    pub fn stopped_patterns(&self, mirror: &str) -> &[String] {
        self.get(mirror).map_or(&[], |image| &image.stopped_patterns)
    }

    /// When a mirror was protected.
    pub fn timeline(&self, mirror: &str) -> Timeline {
        self.get(mirror).map(|image| image.timeline).unwrap_or_default()
    }

    /// How a mirror's discovery treats a topic's name, if not by its patterns.
    pub fn listing(&self, mirror: &str, topic: &str) -> Option<Listing> {
        self.get(mirror)?.listings.get(topic).copied()
    }

    /// Every mirror with an entry, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&MirrorName, &Arc<MirrorImage>)> {
        self.mirrors.iter()
    }

    /// The whole map, to compare two images.
    pub(crate) fn map(&self) -> &OrdMap<MirrorName, Arc<MirrorImage>> {
        &self.mirrors
    }

    /// The state that outlives deleted mirror topics.
    pub fn deleted_topics(&self) -> DeletedMirrorTopics {
        self.deleted_topics
    }

    /// The incarnation of the next topic that joins a mirror.
    pub(crate) fn next_incarnation(&self) -> MirrorIncarnation {
        MirrorIncarnation(self.deleted_topics.last_incarnation.0 + 1)
    }

    /// The first leader epoch of a new mirror topic, above those of all deleted ones. A node that
    /// was offline may still have the log of an earlier incarnation, and no epoch may occur in
    /// both.
    pub(crate) fn first_leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.deleted_topics.last_leader_epoch.0.saturating_add(1))
    }

    /// The id that a topic has at its source; zero if the source has reported none so far.
    pub fn source_topic_id(&self, topic_id: TopicId) -> TopicId {
        self.source_topic_ids.get(&topic_id).copied().unwrap_or(topic_id)
    }

    /// The topics whose id is not their source's.
    pub(crate) fn source_topic_ids(&self) -> impl Iterator<Item = MirrorSourceTopicId> {
        let ids = self.source_topic_ids.iter();
        ids.map(|(&topic_id, &source_id)| MirrorSourceTopicId { topic_id, source_id })
    }

    pub(super) fn replay_source_topic_id(&mut self, record: &MirrorSourceTopicId) {
        if record.source_id == record.topic_id {
            self.forget_source_topic_id(record.topic_id);
        } else {
            self.source_topic_ids.insert(record.topic_id, record.source_id);
        }
    }

    pub(super) fn forget_source_topic_id(&mut self, topic_id: TopicId) {
        self.source_topic_ids.remove(&topic_id);
    }

    /// A topic's loss at the source.
    pub fn loss(&self, topic_id: TopicId) -> Option<TopicLoss> {
        self.losses.get(&topic_id).copied()
    }

    pub(super) fn loss_records(&self) -> impl Iterator<Item = MirrorTopicLoss> {
        self.losses.iter().map(|(&topic_id, &loss)| MirrorTopicLoss {
            topic_id,
            loss: TopicLoss::encode(Some(loss)),
        })
    }

    pub(super) fn replay_loss(&mut self, record: &MirrorTopicLoss) {
        self.forget_loss(record.topic_id);
        self.losses.extend(TopicLoss::decode(record.loss).map(|loss| (record.topic_id, loss)));
    }

    pub(super) fn forget_loss(&mut self, topic_id: TopicId) {
        self.losses.remove(&topic_id);
    }

    pub(super) fn note_incarnation(&mut self, incarnation: MirrorIncarnation) {
        let last = &mut self.deleted_topics.last_incarnation;
        *last = incarnation.max(*last);
    }

    pub(super) fn note_deleted(&mut self, deleted: DeletedMirrorTopics) {
        self.note_incarnation(deleted.last_incarnation);
        let last = &mut self.deleted_topics.last_leader_epoch;
        *last = deleted.last_leader_epoch.max(*last);
    }

    /// Changes a mirror's entry. An empty one is removed, because a snapshot has no record for it.
    fn update(&mut self, mirror: &MirrorName, change: impl FnOnce(&mut MirrorImage)) {
        let image = Arc::make_mut(self.mirrors.entry(mirror.clone()).or_default());
        change(image);
        if *image == MirrorImage::default() {
            self.forget(mirror);
        }
    }

    pub(super) fn forget(&mut self, mirror: &str) {
        self.mirrors.remove(mirror);
    }
}

impl MetadataImage {
    /// Whether a mirror exists.
    pub fn mirror_exists(&self, mirror: &str) -> bool {
        self.configs.mirror(mirror).is_some()
    }

    /// Every mirror's name, sorted.
    pub fn mirror_names(&self) -> impl Iterator<Item = MirrorName> + '_ {
        self.configs
            .iter()
            .filter(|(resource, _)| resource.kind == ResourceKind::Mirror)
            .map(|(resource, _)| MirrorName::from(&*resource.name))
    }

    /// Every topic of a mirror, whatever its desired state, sorted by name.
    pub fn mirror_topics<'a>(
        &'a self,
        mirror: &'a str,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> + 'a {
        self.topics.iter_by_name().filter(move |topic| {
            topic.mirror.as_ref().is_some_and(|member| *member.mirror == *mirror)
        })
    }

    /// The topics a mirror should copy: those neither paused nor stopped, sorted by name.
    pub fn active_topics<'a>(
        &'a self,
        mirror: &'a str,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> + 'a {
        self.topics.iter_by_name().filter(move |topic| topic.is_active_in(mirror))
    }

    /// The number of topics a mirror should copy.
    pub fn active_topic_count(&self, mirror: &str) -> i32 {
        i32::try_from(self.active_topics(mirror).count())
            .expect("a cluster has fewer than 2^31 topics")
    }

    /// The last command that has moved a group.
    pub fn group_move(&self, mirror: &str, group: &str) -> GroupMove {
        let last = self.mirrors.get(mirror).and_then(|image| image.group_moves.get(group));
        last.copied().unwrap_or_default()
    }

    /// The groups that commands have moved to the destination, sorted.
    pub fn moved_groups(&self, mirror: &str) -> Vec<String> {
        let image = self.mirrors.get(mirror);
        let moves = image.into_iter().flat_map(|image| image.group_moves.iter());
        moves.filter(|(_, last)| last.is_to_destination).map(|(group, _)| group.clone()).collect()
    }

    /// What the source has of a group that belongs to this cluster.
    pub fn left_behind(&self, mirror: &str, group: &str) -> Option<&LeftBehind> {
        self.mirrors.get(mirror)?.left_behind.get(group).map(|left| &**left)
    }

    /// The groups whose name is known to be in use on both clusters, and in which topics.
    pub fn group_clashes(&self, mirror: &str) -> BTreeMap<String, BTreeSet<TopicId>> {
        let all = self.mirrors.get(mirror).into_iter().flat_map(|image| image.left_behind.iter());
        all.filter(|(_, left)| !left.clashing.is_empty())
            .map(|(group, left)| (group.clone(), left.clashing.clone()))
            .collect()
    }

    /// The number under which a mirror reads a group's offset in a partition.
    pub fn ownership_number(&self, group: &str, id: TopicIdPartition) -> i32 {
        let partition = self.topics.partition(id);
        let truncation = partition.map_or(0, |partition| partition.history.last_truncation());
        let member = self.topics.by_id(id.topic_id).and_then(|topic| topic.mirror.as_ref());
        let last_move = member.map(|member| self.group_move(&member.mirror, group));
        last_move.unwrap_or_default().ownership_number(truncation)
    }

    /// An offset with the state of its partition; `None` if that is not in the mirror.
    pub fn stored_offset(
        &self,
        mirror: &str,
        id: TopicIdPartition,
        origin: OffsetOrigin,
    ) -> Option<StoredOffset> {
        let topic = self.topics.by_id(id.topic_id)?;
        topic.mirror.as_ref().filter(|member| *member.mirror == *mirror)?;
        let partition = topic.partitions.get(&id.partition)?;

        let phase = if !topic.mirror_role(partition).is_read_only() {
            OffsetPhase::Stopped
        } else if partition.history.has_copied_offsets {
            OffsetPhase::Copied
        } else {
            OffsetPhase::Starting
        };
        // Without the level, nothing has marked the commits that the source never answered for.
        let is_provisional = origin.is_provisional || !self.has_mirror_ownership_formats();
        let origin = OffsetOrigin { is_provisional, ..origin };
        Some(StoredOffset { origin, stopped_at: partition.history.stopped_at, phase })
    }

    /// Whether a group with these offsets belongs to the destination in all of a mirror's topics.
    pub fn owns_group(
        &self,
        mirror: &str,
        group: &str,
        origins: impl IntoIterator<Item = (TopicIdPartition, OffsetOrigin)>,
    ) -> bool {
        belongs_to_destination(self.group_move(mirror, group), &self.own_commits(mirror, origins))
    }

    /// Those of the `partitions` in which a copy must not replace a group's offset. `origins` are
    /// those of the group's offsets, with the later one last if a partition has two.
    pub fn kept_offsets(
        &self,
        group: &str,
        partitions: &[TopicIdPartition],
        origins: &[(TopicIdPartition, OffsetOrigin)],
    ) -> BTreeSet<TopicIdPartition> {
        let current: BTreeMap<TopicIdPartition, OffsetOrigin> = origins.iter().copied().collect();
        let mut owners: BTreeMap<&MirrorName, bool> = BTreeMap::new();
        let mut kept = BTreeSet::new();
        for id in partitions {
            let member = self.topics.by_id(id.topic_id).and_then(|topic| topic.mirror.as_ref());
            let Some(mirror) = member.map(|member| &member.mirror) else { continue };
            let is_own = *owners
                .entry(mirror)
                .or_insert_with(|| self.owns_group(mirror, group, origins.iter().copied()));
            if keeps_offset(self.group_move(mirror, group), is_own, current.get(id).copied()) {
                kept.insert(*id);
            }
        }
        kept
    }

    /// The offsets that may be claims.
    fn own_commits(
        &self,
        mirror: &str,
        origins: impl IntoIterator<Item = (TopicIdPartition, OffsetOrigin)>,
    ) -> Vec<StoredOffset> {
        if self.forwards_groups(mirror) {
            return Vec::new();
        }
        let local = origins.into_iter().filter(|(_, origin)| origin.has_local_progress);
        local.filter_map(|(id, origin)| self.stored_offset(mirror, id, origin)).collect()
    }

    /// Checks that a mirror may begin to forward commits, which would undo its groups' moves.
    pub(crate) fn check_no_moved_groups(&self, mirror: &str) -> Result<(), Error> {
        let Some(group) = self.moved_groups(mirror).into_iter().next() else { return Ok(()) };
        let reason = format!(
            "Group '{group}' has moved to the destination of mirror '{mirror}', and forwarding \
             would give it the source's offsets. First return each such group with kafka-mirrors \
             --start --groups."
        );
        Err(Error::InvalidConfig { reason })
    }

    /// While a mirror forwards writes, both clusters share each group's offsets at the source, so
    /// claims do not count.
    pub(crate) fn forwards_groups(&self, mirror: &str) -> bool {
        self.mirror_policy(mirror).writes == Site::Source
    }

    pub(super) fn replay_source_cluster_id(&mut self, record: &MirrorSourceClusterId) {
        let mirror = self.mirrors.mirrors.entry(record.mirror.clone()).or_default();
        Arc::make_mut(mirror).source_cluster_id = Some(Arc::from(record.cluster_id.as_str()));
    }

    pub(super) fn replay_clients_redirected(&mut self, record: &MirrorClientsRedirected) {
        self.mirrors.update(&record.mirror, |mirror| {
            mirror.port_leads_to_destination = record.leads_to_destination
        });
    }

    pub(super) fn replay_mirror_hold(&mut self, record: &MirrorHold) {
        self.mirrors.update(&record.mirror, |mirror| mirror.has_hold = record.is_held);
    }

    pub(super) fn replay_group_move(&mut self, record: &MirrorGroupMove) {
        let last =
            GroupMove { number: record.number, is_to_destination: record.is_to_destination };
        self.mirrors.update(&record.mirror, |mirror| {
            mirror.group_moves.insert(record.group.clone(), last);

            // A move settles a clash, and deleted offsets stay deleted until the group returns.
            let left = mirror.left_behind.get(&record.group).filter(|_| last.is_to_destination);
            let offsets = left.map(|left| left.offsets.clone()).unwrap_or_default();
            mirror.set_left_behind(&record.group, LeftBehind { offsets, ..LeftBehind::default() });
        });
    }

    pub(super) fn replay_left_behind(&mut self, record: &MirrorLeftBehind) {
        self.mirrors.update(&record.mirror, |mirror| {
            mirror.set_left_behind(&record.group, record.left.clone());
        });
    }

    pub(super) fn replay_stopped_patterns(&mut self, record: &MirrorStoppedPatterns) {
        self.mirrors
            .update(&record.mirror, |mirror| mirror.stopped_patterns.clone_from(&record.patterns));
    }

    pub(super) fn replay_mirror_status(&mut self, record: &MirrorStatus) {
        self.mirrors.update(&record.mirror, |mirror| {
            mirror.timeline = record.timeline.unwrap_or(mirror.timeline);
            if let Some(comparison) = &record.comparison {
                mirror.comparison = Some(Arc::from(comparison.as_slice()));
            }
        });
    }

    pub(super) fn replay_topic_listing(&mut self, record: &MirrorTopicListing) {
        let mirror = self.mirrors.mirrors.entry(record.mirror.clone()).or_default();
        let listings = &mut Arc::make_mut(mirror).listings;
        match record.listing {
            Some(listing) => listings.insert(record.topic.clone(), listing),
            None => listings.remove(&record.topic),
        };
    }
}
