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
    /// Stores a broker's report about a mirror.
    ///
    /// # Errors
    /// No such mirror (137).
    pub fn decide_record_mirror_status(
        &self,
        request: &RecordMirrorStatusRequest,
    ) -> Result<Decision<RecordMirrorStatusResponse>, Error> {
        let mirror = self.existing_mirror(&request.mirror)?;
        let records = match Report::of(request) {
            Report::LastKnown => last_known_records(self, &mirror, request),
            Report::SourceTopicIds => {
                self.first_source_id_records(&mirror, &request.source_topic_ids)
            }
            Report::TopicMoves => super::moves::move_records(self, &mirror, request),
            Report::LeftBehind => super::left_behind::records(self, &mirror, request),
            Report::Refusals => refusal_records(self, &mirror, request),
            Report::Losses => self.loss_records(&mirror, &request.losses),
            Report::Comparison => {
                let comparison = Some(request.comparison.to_vec());
                let status = MirrorStatus { mirror, timeline: None, comparison };
                vec![MetadataRecord::MirrorStatus(status)]
            }
            Report::Timeline => {
                let timeline = Some(timeline_of(request));
                let status = MirrorStatus { mirror, timeline, comparison: None };
                vec![MetadataRecord::MirrorStatus(status)]
            }
        };
        Ok(Decision::new(records, RecordMirrorStatusResponse::default()))
    }
}

/// What a request reports. Each has only one kind, and the fields of the others are empty.
enum Report {
    LastKnown,
    SourceTopicIds,
    TopicMoves,
    LeftBehind,
    Refusals,
    Losses,
    Comparison,
    Timeline,
}

impl Report {
    fn of(request: &RecordMirrorStatusRequest) -> Report {
        if !request.source_ends.is_empty() || !request.offset_copies.is_empty() {
            Report::LastKnown
        } else if !request.source_topic_ids.is_empty() {
            Report::SourceTopicIds
        } else if !request.policy_changes.is_empty() || !request.returned_topics.is_empty() {
            Report::TopicMoves
        } else if !request.left_groups.is_empty() || !request.group_clashes.is_empty() {
            Report::LeftBehind
        } else if !request.refused_members.is_empty() {
            Report::Refusals
        } else if !request.losses.is_empty() {
            Report::Losses
        } else if !request.comparison.is_empty() {
            Report::Comparison
        } else {
            Report::Timeline
        }
    }
}

fn timeline_of(request: &RecordMirrorStatusRequest) -> Timeline {
    let known = |time_ms: i64| (time_ms >= 0).then_some(time_ms);
    Timeline {
        protected_ms: known(request.protected_ms),
        lapsed_ms: known(request.lapsed_ms),
        source_written_ms: known(request.source_written_ms),
    }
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
