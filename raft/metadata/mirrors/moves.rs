//! Stores what must still be known after a topic has moved: the cleanup policy that its source
//! wanted, and whether that source has mirrored the topic back.

use mirror::deletion::PolicyChange;
use protocol::ids::{TimestampMs, TopicId};
use protocol::messages::RecordMirrorStatusRequest;

use crate::metadata::image::{MetadataImage, TopicImage};
use crate::metadata::records::{MetadataRecord, MirrorPolicyChange, MirrorTopicReturned};

impl MetadataImage {
    /// Whether a mirror has topics, and has been asked to stop each of them.
    pub fn has_stopped_all(&self, mirror: &str) -> bool {
        let mut topics = self.protected_topics(mirror).peekable();
        topics.peek().is_some() && topics.all(|topic| !topic.is_running())
    }

    /// Whether a topic is stopped, and must keep its new tombstones for a failback.
    pub fn keeps_tombstones(&self, topic_id: TopicId) -> bool {
        let Some(topic) = self.logs().by_id(topic_id) else { return false };
        let member = topic.mirror.as_ref().filter(|member| !member.is_returned);
        let settings = member.and_then(|member| self.configs.mirror(&member.mirror));
        !topic.is_running() && settings.is_some_and(|settings| config::keeps_tombstones(settings))
    }

    /// The records for those of a broker's reports that no start or stop has overtaken.
    pub(super) fn move_records(
        &self,
        mirror: &str,
        request: &RecordMirrorStatusRequest,
    ) -> Vec<MetadataRecord> {
        if !self.has_mirror_ownership_formats() {
            return Vec::new();
        }
        let own_topic = |topic_id: TopicId| {
            self.topics.by_id(topic_id).filter(|topic| {
                topic.mirror.as_ref().is_some_and(|member| *member.mirror == *mirror)
            })
        };

        let policies = request.policy_changes.iter().filter_map(|reported| {
            let topic = own_topic(TopicId(reported.topic_id))?;
            let change = (!reported.wanted.is_empty()).then(|| PolicyChange {
                former: reported.former.clone(),
                wanted: reported.wanted.clone(),
            });
            let is_new = self.last_known.policy_change(topic.id) != change.as_ref();
            let record = MirrorPolicyChange { topic_id: topic.id, change };
            (is_new && topic.is_running()).then_some(MetadataRecord::MirrorPolicyChange(record))
        });

        let returned = request.returned_topics.iter().filter_map(|reported| {
            let topic = own_topic(TopicId(reported.topic_id))?;
            let is_current = self.keeps_tombstones(topic.id)
                && !topic.is_read_only()
                && topic.last_stop_time().0 == reported.stopped_at_ms;
            let record = MirrorTopicReturned { topic_id: topic.id };
            is_current.then_some(MetadataRecord::MirrorTopicReturned(record))
        });
        policies.chain(returned).collect()
    }
}

impl TopicImage {
    /// When the last of its partitions was stopped; `NONE` if none ever was.
    pub fn last_stop_time(&self) -> TimestampMs {
        let stops = self.partitions.values().map(|partition| partition.history.stopped_at);
        stops.max().unwrap_or(TimestampMs::NONE)
    }
}
