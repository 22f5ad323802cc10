//! Gives coordinators what they need to know of topics, groups, mirror partitions and features,
//! from the node's current image.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator::MirroredPartitions;
use coordinator::groups::{ClusterMetadata, GroupKind, GroupTiming, StreamsSettings};
use coordinator::transactions::TransactionMetadata;
use protocol::ids::{LeaderEpoch, TimestampMs, TopicId, TopicIdPartition, TopicPartition};
use protocol::offset_change::OffsetChange;
use protocol::offset_origin::OffsetOrigin;
use raft::{MetadataImage, MirrorName, ResourceKind};
use uuid::Uuid;

use crate::host::Host;
use crate::runtime::clock::wire_millis;

#[derive(Debug)]
pub(super) struct CurrentImage(pub(super) Arc<Host>);

pub(super) fn mirror_of(image: &MetadataImage, topic_id: TopicId) -> Option<&MirrorName> {
    Some(&image.topics.by_id(topic_id)?.mirror.as_ref()?.mirror)
}

impl MirroredPartitions for CurrentImage {
    fn last_truncation(&self, id: TopicIdPartition) -> i32 {
        self.0.image().topics.partition(id).map_or(0, |found| found.history.last_truncation())
    }

    fn change_after(
        &self,
        id: TopicIdPartition,
        number: i32,
        group_id: &str,
        offset: i64,
    ) -> Option<OffsetChange> {
        self.0.image().topics.partition(id)?.history.change_after(number, group_id, offset)
    }

    fn truncation_of_epoch(
        &self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Option<i32> {
        self.0.image().truncation_of_epoch(id, epoch, now)
    }

    fn leader_epoch(&self, id: TopicIdPartition) -> Option<LeaderEpoch> {
        self.0.image().topics.partition(id).map(|found| found.leader_epoch)
    }

    fn is_mirrored(&self, id: TopicIdPartition) -> bool {
        let image = self.0.image();
        // Most topics are in no mirror, and that is quicker to find out than a partition's role.
        let topic = image.logs().by_id(id.topic_id).filter(|topic| topic.mirror.is_some());
        let Some(topic) = topic else { return false };

        let partition = topic.partitions.get(&id.partition);
        partition.is_some_and(|partition| topic.mirror_role(partition).is_read_only())
    }

    fn ownership_number(&self, group_id: &str, id: TopicIdPartition) -> i32 {
        self.0.image().ownership_number(group_id, id)
    }

    fn owns_group(
        &self,
        group_id: &str,
        topic_id: TopicId,
        origins: &[(TopicIdPartition, OffsetOrigin)],
    ) -> bool {
        let image = self.0.image();
        mirror_of(&image, topic_id)
            .is_some_and(|mirror| image.owns_group(mirror, group_id, origins.iter().copied()))
    }

    fn kept_offsets(
        &self,
        group_id: &str,
        partitions: &[TopicIdPartition],
        origins: &[(TopicIdPartition, OffsetOrigin)],
    ) -> BTreeSet<TopicIdPartition> {
        if origins.is_empty() {
            return BTreeSet::new();
        }
        self.0.image().kept_offsets(group_id, partitions, origins)
    }

    fn move_number(&self, group_id: &str, topic_id: TopicId) -> i32 {
        let image = self.0.image();
        mirror_of(&image, topic_id).map_or(0, |mirror| image.group_move(mirror, group_id).number)
    }

    fn is_left_out(&self, group_id: &str, topic_id: TopicId) -> bool {
        let image = self.0.image();
        mirror_of(&image, topic_id)
            .is_some_and(|mirror| self.0.copied_groups.is_left_out(&image, mirror, group_id))
    }

    fn is_provisional(&self, group_id: &str, topic_id: TopicId) -> bool {
        let image = self.0.image();
        let copied_groups = &self.0.copied_groups;
        image.has_mirror_ownership_formats()
            && mirror_of(&image, topic_id).is_some_and(|mirror| {
                copied_groups.is_selected_by(&image, mirror, group_id)
                    && !copied_groups.may_claim(&image, group_id, mirror, self.0.clock.now())
            })
    }

    fn is_closed(&self, topic_id: TopicId) -> bool {
        !self.0.image().policy(topic_id).is_readable
    }

    fn is_guarded(&self, group_id: &str, topic_id: TopicId) -> bool {
        let image = self.0.image();
        let has_moved = mirror_of(&image, topic_id)
            .is_some_and(|mirror| image.group_move(mirror, group_id).is_to_destination);
        image.topics.by_id(topic_id).is_some_and(|topic| topic.is_running())
            && (has_moved || self.0.copied_groups.mirror_of(&image, group_id, topic_id).is_some())
    }

    fn last_mirrored(&self, id: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        if self.is_mirrored(id) {
            return now;
        }
        self.stopped_at(id)
    }

    fn stopped_at(&self, id: TopicIdPartition) -> TimestampMs {
        let image = self.0.image();
        image.topics.partition(id).map_or(TimestampMs::NONE, |found| found.history.stopped_at)
    }
}

impl TransactionMetadata for CurrentImage {
    fn transaction_version(&self) -> i16 {
        self.0.image().transaction_version()
    }

    fn is_read_only(&self, id: &TopicPartition) -> bool {
        let image = self.0.image();
        let role = image
            .topics
            .id_of(&id.topic)
            .and_then(|topic_id| image.mirror_of(topic_id, id.partition));
        role.is_some_and(|role| role.is_read_only())
    }

    fn truncations(&self, id: &TopicPartition) -> i32 {
        let image = self.0.image();
        let topic = image.topics.by_name(&id.topic);
        let partition = topic.and_then(|topic| topic.partitions.get(&id.partition));
        partition.map_or(0, |found| found.history.last_truncation())
    }
}

impl ClusterMetadata for CurrentImage {
    fn version(&self) -> i64 {
        self.0.image_version().cast_signed()
    }

    fn names_version(&self) -> i64 {
        self.0.names_version().cast_signed()
    }

    fn topic(&self, name: &str) -> Option<(Uuid, i32)> {
        self.0.image().topics.by_name(name).map(|topic| (topic.id.0, topic.partition_count()))
    }

    fn topic_name(&self, id: Uuid) -> Option<String> {
        self.0.image().topics.name_of(TopicId(id)).map(ToString::to_string)
    }

    fn timing(&self, kind: GroupKind, group_id: &str) -> GroupTiming {
        let config = &self.0.config.groups;
        let image = self.0.image();
        let own = image.configs.settings(ResourceKind::Group, group_id);
        let timing = match kind {
            GroupKind::Consumer => config.consumer.timing_of(own),
            GroupKind::Share => config.share.settings_of(own).timing,
            GroupKind::Streams => config.streams.settings_of(own).timing,
        };
        GroupTiming {
            session_timeout_ms: wire_millis(timing.session_timeout),
            heartbeat_interval_ms: wire_millis(timing.heartbeat_interval),
            assignment_interval_ms: wire_millis(timing.assignment_interval),
        }
    }

    fn streams_settings(&self, group_id: &str) -> StreamsSettings {
        let image = self.0.image();
        let own = image.configs.settings(ResourceKind::Group, group_id);
        let settings = self.0.config.groups.streams.settings_of(own);
        StreamsSettings {
            standby_replicas: settings.num_standby_replicas,
            initial_rebalance_delay_ms: wire_millis(settings.initial_rebalance_delay),
            task_offset_interval_ms: wire_millis(settings.task_offset_interval),
            acceptable_recovery_lag: settings.acceptable_recovery_lag,
            rack_aware_tags: settings.rack_aware_assignment_tags,
        }
    }
}
