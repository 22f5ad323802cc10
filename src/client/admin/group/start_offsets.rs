//! Reads and writes the start offsets of a share group.

use protocol::ids::TopicPartition;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as Partition,
    AlterShareGroupOffsetsRequestTopic as Topic,
};
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};

use super::Group;
use super::commits::{Commit, Commits};
use crate::admin::offsets::by_topic;
use crate::{Result, only};

impl Group {
    pub(super) async fn start_offsets(&self) -> Result<Commits> {
        let all = requested::DescribeShareGroupOffsetsRequestGroup {
            group_id: self.id.clone(),
            topics: None,
        };
        let request =
            DescribeShareGroupOffsetsRequest { groups: vec![all], include_origins: false };
        let response: DescribeShareGroupOffsetsResponse = self.call(request).await?;
        let (group, mut starts) = (only(&self.id, response.groups)?, Commits::new());
        self.check(group.error_code, group.error_message.as_deref())?;
        for topic in &group.topics {
            for it in &topic.partitions {
                self.check(it.error_code, it.error_message.as_deref())?;
                if it.start_offset >= 0 {
                    let id = TopicPartition::new(topic.topic_name.as_str(), it.partition_index);
                    starts.insert(id, Commit { offset: it.start_offset, leader_epoch: -1 });
                }
            }
        }
        Ok(starts)
    }

    pub(super) async fn set_start_offsets(&self, starts: &Commits) -> Result<()> {
        let partitions = starts.iter().map(|(id, start)| {
            (id, Partition { partition_index: id.partition.0, start_offset: start.offset })
        });
        let topics =
            by_topic(partitions).map(|(topic_name, partitions)| Topic { topic_name, partitions });
        let request =
            AlterShareGroupOffsetsRequest { group_id: self.id.clone(), topics: topics.collect() };
        let response: AlterShareGroupOffsetsResponse = self.call(request).await?;
        self.check(response.error_code, response.error_message.as_deref())?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|it| self.check(it.error_code, it.error_message.as_deref()))
    }
}
