//! Reads and updates what the controller stores of a push-back.

use std::collections::BTreeMap;

use protocol::ids::TopicPartition;
use protocol::messages::stop_mirror_topics_request::{PushBackUpdate, StopMirrorTopic};
use protocol::messages::stop_mirror_topics_response::StoredPushBack;
use protocol::messages::{StopMirrorTopicsRequest, StopMirrorTopicsResponse};

use crate::Result;
use crate::admin::offsets::by_topic;
use crate::admin::{Admin, TIMEOUT};
use crate::error::check_mirror;
use crate::mirrors::admin::MirrorAdmin;

/// Partitions in one request.
pub const PARTITIONS_MAX: usize = 128;

impl MirrorAdmin {
    /// Stores each update whose version follows the stored one, and returns what is then stored
    /// for these partitions.
    pub async fn update_push_back(
        &self,
        mirror: &str,
        updates: &[(TopicPartition, PushBackUpdate)],
    ) -> Result<BTreeMap<TopicPartition, StoredPushBack>> {
        let (patient, mut stored) = (Admin::new(self.client().clone(), TIMEOUT), BTreeMap::new());
        for chunk in updates.chunks(PARTITIONS_MAX) {
            let updates = chunk.iter().map(|(id, update)| {
                (id, PushBackUpdate { partition_index: id.partition.0, ..update.clone() })
            });
            let topics = by_topic(updates).map(|(topic_name, push_back)| StopMirrorTopic {
                topic_name,
                push_back,
                ..StopMirrorTopic::default()
            });
            let request = StopMirrorTopicsRequest {
                mirror_name: mirror.to_owned(),
                topics: topics.collect(),
                is_push_back: true,
                ..StopMirrorTopicsRequest::default()
            };
            // The versions make it safe to repeat a request whose response was lost.
            let response: StopMirrorTopicsResponse =
                patient.retry(|| self.send(request.clone().into())).await?;
            for topic in response.topics {
                check_mirror(&topic.name, topic.error_code, topic.error_message.as_deref())?;
                let id =
                    |it: &StoredPushBack| TopicPartition::new(&topic.name, it.partition_index);
                stored.extend(topic.push_back.into_iter().map(|it| (id(&it), it)));
            }
        }
        Ok(stored)
    }
}
