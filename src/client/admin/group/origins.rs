//! Reads whether a group's offsets were committed by clients or copied by a mirror. Only
//! Heliograph brokers report this; Kafka does not.

use std::collections::BTreeMap;

use protocol::ids::{TopicId, TopicPartition};
use protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use protocol::offset_origin::OffsetOrigin;

use super::Group;
use crate::{Result, only};

/// The origins of a group's offsets, by partition.
pub type Origins = BTreeMap<TopicPartition, OffsetOrigin>;

impl Group {
    /// Reads the origins of the group's committed offsets, or of a share group's start offsets.
    pub async fn origins(&self) -> Result<Origins> {
        if self.is_share {
            return self.admin.retry(|| self.origins_of_start_offsets()).await;
        }
        self.admin.retry(|| self.origins_of_commits()).await
    }

    async fn origins_of_commits(&self) -> Result<Origins> {
        let request = OffsetFetchRequest {
            include_origins: true,
            ..OffsetFetchRequest::for_groups(&[&self.id])
        };
        let response: OffsetFetchResponse = self.call(request).await?;
        let group = only(&self.id, response.groups)?;
        self.check(group.error_code, None)?;
        let ids = Vec::from_iter(group.topics.iter().map(|topic| TopicId(topic.topic_id)));
        let topics = self.admin.topics_by_id(&ids).await?;
        let names = BTreeMap::from_iter(topics.into_iter().map(|topic| (topic.id, topic.name)));
        let mut origins = Origins::new();
        for topic in &group.topics {
            let Some(name) = names.get(&TopicId(topic.topic_id)) else { continue };
            for partition in &topic.partitions {
                let id = TopicPartition::new(name.as_str(), partition.partition_index);
                origins.insert(id, OffsetOrigin::decode(&partition.origin));
            }
        }
        Ok(origins)
    }

    async fn origins_of_start_offsets(&self) -> Result<Origins> {
        let mut origins = Origins::new();
        for (id, partition) in self.describe_start_offsets(true).await? {
            origins.insert(id, OffsetOrigin::decode(&partition.origin));
        }
        Ok(origins)
    }
}
