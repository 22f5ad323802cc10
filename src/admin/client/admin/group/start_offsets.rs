//! Reads and writes the start offsets of a share group.

use protocol::ids::TopicPartition;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as Partition,
    AlterShareGroupOffsetsRequestTopic as Topic,
};
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::describe_share_group_offsets_response as described;
use protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};

use super::GroupClient;
use super::commits::{Commits, GroupCommit};
use crate::admin::offsets::{OffsetMap, by_topic};
use crate::{Result, only};

/// How much a description of start offsets includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Offsets,
    /// The offsets, and whether a mirror copied each. Only Heliograph reports that.
    WithOrigins,
}

impl GroupClient {
    pub(super) async fn start_offsets(&self) -> Result<Commits> {
        let mut starts = Commits::new();
        for (id, partition) in self.describe_start_offsets(Detail::Offsets).await? {
            if partition.start_offset >= 0 {
                starts
                    .insert(id, GroupCommit { offset: partition.start_offset, leader_epoch: -1 });
            }
        }
        Ok(starts)
    }

    /// How many offsets the share group has not finished, where its broker reports that.
    pub async fn share_lags(&self) -> Result<OffsetMap> {
        let described = self.admin.retry(|| self.describe_start_offsets(Detail::Offsets)).await?;
        let lags = described.into_iter().map(|(id, partition)| (id, partition.lag));
        Ok(lags.filter(|(_, lag)| *lag >= 0).collect())
    }

    /// Describes all partitions of the share group. An error of any partition fails the call.
    pub(super) async fn describe_start_offsets(
        &self,
        detail: Detail,
    ) -> Result<Vec<(TopicPartition, described::DescribeShareGroupOffsetsResponsePartition)>> {
        let group = requested::DescribeShareGroupOffsetsRequestGroup {
            group_id: self.id.clone(),
            topics: None,
        };
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![group],
            include_origins: detail == Detail::WithOrigins,
        };
        let response = self.call(request).await?;
        let group = only(&self.id, response.groups)?;
        self.check(group.error_code, group.error_message.as_deref())?;
        let mut partitions = Vec::new();
        for topic in group.topics {
            for partition in topic.partitions {
                self.check(partition.error_code, partition.error_message.as_deref())?;
                let id = TopicPartition::new(&topic.topic_name, partition.partition_index);
                partitions.push((id, partition));
            }
        }
        Ok(partitions)
    }

    pub(super) async fn set_start_offsets(&self, starts: &Commits) -> Result<()> {
        let partitions = starts.iter().map(|(id, start)| {
            (
                id,
                Partition {
                    partition_index: id.partition.0,
                    start_offset: start.offset,
                    is_raised: false,
                    truncation: -1,
                },
            )
        });
        let topics =
            by_topic(partitions).map(|(topic_name, partitions)| Topic { topic_name, partitions });
        let request =
            AlterShareGroupOffsetsRequest { group_id: self.id.clone(), topics: topics.collect() };
        let response = self.call(request).await?;
        self.check(response.error_code, response.error_message.as_deref())?;
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            self.check(partition.error_code, partition.error_message.as_deref())?;
        }
        Ok(())
    }
}
