//! Stores what must still be known after a topic has moved: the cleanup policy that its source
//! wanted, and whether that source has mirrored the topic back.

use mirror::deletion::PolicyChange;
use protocol::ids::TopicId;
use protocol::messages::RecordMirrorStatusRequest;

use crate::metadata::image::MetadataImage;
use crate::metadata::records::{MetadataRecord, MirrorPolicyChange, MirrorTopicReturned};

/// The records for those of a broker's reports that no start or stop has overtaken.
pub(super) fn move_records(
    image: &MetadataImage,
    mirror: &str,
    request: &RecordMirrorStatusRequest,
) -> Vec<MetadataRecord> {
    if !image.has_mirror_ownership_formats() {
        return Vec::new();
    }
    let own_topic = |topic_id: TopicId| {
        image
            .topics
            .by_id(topic_id)
            .filter(|topic| topic.mirror.as_ref().is_some_and(|member| *member.mirror == *mirror))
    };

    let policies = request.policy_changes.iter().filter_map(|reported| {
        let topic = own_topic(TopicId(reported.topic_id))?;
        let change = (!reported.wanted.is_empty()).then(|| PolicyChange {
            former: reported.former.clone(),
            wanted: reported.wanted.clone(),
        });
        let is_new = image.last_known.policy_change(topic.id) != change.as_ref();
        let record = MirrorPolicyChange { topic_id: topic.id, change };
        (is_new && topic.is_running()).then_some(MetadataRecord::MirrorPolicyChange(record))
    });

    let returned = request.returned_topics.iter().filter_map(|reported| {
        let topic = own_topic(TopicId(reported.topic_id))?;
        let is_current = image.keeps_tombstones(topic.id)
            && !topic.is_read_only()
            && topic.last_stop_time().0 == reported.stopped_at_ms;
        let record = MirrorTopicReturned { topic_id: topic.id };
        is_current.then_some(MetadataRecord::MirrorTopicReturned(record))
    });
    policies.chain(returned).collect()
}
