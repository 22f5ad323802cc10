//! Stores what brokers have observed of a mirror, so that it is still known when the source is
//! gone and the brokers have restarted.

use mirror::protection::Timeline;
use protocol::ids::{NodeId, Offset, PartitionIndex, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::{RecordMirrorStatusRequest, RecordMirrorStatusResponse};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{
    MetadataRecord, MirrorOffsetsCopied, MirrorRefusedMember, MirrorSourceEnd, MirrorStatus,
    SourceEnd,
};

impl MetadataImage {
    /// Stores a mirror's timeline, its comparison, or the source's topic ids, ends or losses.
    ///
    /// # Errors
    /// No such mirror (137).
    pub fn decide_record_mirror_status(
        &self,
        request: &RecordMirrorStatusRequest,
    ) -> Result<Decision<RecordMirrorStatusResponse>, Error> {
        let mirror = self.existing_mirror(&request.mirror)?;
        if !request.source_ends.is_empty() || !request.offset_copies.is_empty() {
            let records = last_known_records(self, &mirror, request);
            return Ok(Decision::new(records, RecordMirrorStatusResponse::default()));
        }
        if !request.source_topic_ids.is_empty() {
            let records = self.first_source_id_records(&mirror, &request.source_topic_ids);
            return Ok(Decision::new(records, RecordMirrorStatusResponse::default()));
        }
        let records = status_records(self, mirror, request);
        Ok(Decision::new(records, RecordMirrorStatusResponse::default()))
    }
}

/// The records for a report that has no topic ids of the source.
fn status_records(
    image: &MetadataImage,
    mirror: MirrorName,
    request: &RecordMirrorStatusRequest,
) -> Vec<MetadataRecord> {
    if !request.policy_changes.is_empty() || !request.returned_topics.is_empty() {
        return super::moves::move_records(image, &mirror, request);
    }
    if !request.left_groups.is_empty() || !request.group_clashes.is_empty() {
        return super::left_behind::records(image, &mirror, request);
    }
    if !request.refused_members.is_empty() {
        return refusal_records(image, &mirror, request);
    }
    if !request.losses.is_empty() {
        return image.loss_records(&mirror, &request.losses);
    }
    let known = |time_ms: i64| (time_ms >= 0).then_some(time_ms);
    let status = if request.comparison.is_empty() {
        let timeline = Timeline {
            protected_ms: known(request.protected_ms),
            lapsed_ms: known(request.lapsed_ms),
            source_written_ms: known(request.source_written_ms),
        };
        MirrorStatus { mirror, timeline: Some(timeline), comparison: None }
    } else {
        MirrorStatus { mirror, timeline: None, comparison: Some(request.comparison.to_vec()) }
    };
    vec![MetadataRecord::MirrorStatus(status)]
}

/// The records for the refusals that have begun or ended.
fn refusal_records(
    image: &MetadataImage,
    mirror: &MirrorName,
    request: &RecordMirrorStatusRequest,
) -> Vec<MetadataRecord> {
    if !image.has_mirror_ownership_formats() {
        return Vec::new();
    }

    let members = request.refused_members.iter().map(|member| MirrorRefusedMember {
        mirror: mirror.clone(),
        group: member.group.clone(),
        member_id: member.member_id.clone(),
        move_number: member.move_number,
        topic_id: TopicId(member.topic_id),
        is_lifted: member.is_lifted,
    });
    members
        .filter(|new| {
            let stored = image.refused_members.get(&new.group, &new.member_id);
            stored.map_or(!new.is_lifted, |stored| stored != new)
        })
        .map(MetadataRecord::MirrorRefusedMember)
        .collect()
}

/// The records for what a broker last knew of the source. A report that a start has overtaken is
/// about an earlier copy, and one from a deposed leader may be older than what is stored.
fn last_known_records(
    image: &MetadataImage,
    mirror: &str,
    request: &RecordMirrorStatusRequest,
) -> Vec<MetadataRecord> {
    if !image.has_mirror_protection_formats() {
        return Vec::new();
    }
    let is_current = |topic_id: TopicId, is_stopped: bool| {
        image.logs().by_id(topic_id).is_some_and(|topic| {
            topic.mirror.as_ref().is_some_and(|member| *member.mirror == *mirror)
                && topic.is_running() != is_stopped
        })
    };
    let known =
        |time_ms: i64| Some(TimestampMs(time_ms)).filter(|time| *time != TimestampMs::NONE);

    let ends = request.source_ends.iter().filter_map(|change| {
        let topic_id = TopicId(change.topic_id);
        let partition = TopicIdPartition { topic_id, partition: PartitionIndex(change.partition) };
        let is_leader =
            image.logs().partition(partition)?.leader == Some(NodeId(request.broker_id));
        let end = known(change.time_ms).map(|time| SourceEnd {
            offset: Offset(change.offset),
            time,
            copy_incomplete: change.copy_incomplete,
        });
        (is_leader && is_current(topic_id, change.is_stopped))
            .then_some(MetadataRecord::MirrorSourceEnd(MirrorSourceEnd { partition, end }))
    });

    let copies = request.offset_copies.iter().filter_map(|change| {
        let topic_id = TopicId(change.topic_id);
        let record = MirrorOffsetsCopied { topic_id, time: known(change.time_ms) };
        is_current(topic_id, change.is_stopped)
            .then_some(MetadataRecord::MirrorOffsetsCopied(record))
    });
    ends.chain(copies).collect()
}
