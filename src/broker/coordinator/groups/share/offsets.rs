//! The group coordinator's part in AlterShareGroupOffsets and DeleteShareGroupOffsets. The offsets
//! themselves are stored by the share coordinators.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::{AlterShareGroupOffsetsRequest, InitializeShareGroupStateRequest};
use uuid::Uuid;

use super::ShareGroup;
use super::state::PartitionStart;
use crate::groups::mirrored::partition_id;
use crate::groups::modern::GroupRefusal;
use crate::groups::{Context, GroupResponse};

impl ShareGroup {
    /// Begins to reset the start offsets of an empty group. Ignores partitions that do not exist.
    pub(super) fn alter_offsets(
        &mut self,
        cx: &Context<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> Result<GroupResponse, GroupRefusal> {
        self.check_empty()?;
        Ok(self.begin_reset(cx, request))
    }

    /// Like [`Self::alter_offsets`], but members that cannot acquire records are no obstacle.
    pub(super) fn copy_offsets(
        &mut self,
        cx: &Context<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> Result<GroupResponse, GroupRefusal> {
        check_current(cx, &request)?;
        let mut topics =
            request.topics.iter().filter_map(|topic| cx.metadata.topic(&topic.topic_name));
        if !topics.all(|(id, _)| cx.mirrored.is_guarded(&request.group_id, TopicId(id))) {
            self.check_empty()?;
        }
        Ok(self.begin_reset(cx, request))
    }

    fn begin_reset(
        &mut self,
        cx: &Context<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> GroupResponse {
        self.raise_epoch();
        let mut topics = Vec::new();
        for topic in request.topics {
            let Some((id, partition_count)) = cx.metadata.topic(&topic.topic_name) else {
                continue;
            };
            let starts: Vec<_> = topic
                .partitions
                .iter()
                .map(|requested| PartitionStart {
                    partition: requested.partition_index,
                    offset: requested.start_offset,
                })
                .filter(|start| (0..partition_count).contains(&start.partition))
                .collect();
            // A member that joins meanwhile must not get records from the old offsets.
            if let Some(known) = self.protocol.topics.get_mut(&id) {
                for start in &starts {
                    known.initialized.remove(&start.partition);
                }
            }
            if !starts.is_empty() {
                topics.push(self.begin_initialization(cx, id, topic.topic_name, &starts));
            }
        }
        let group_id = request.group_id;
        GroupResponse::ResetShareState(InitializeShareGroupStateRequest { group_id, topics })
    }

    /// Begins to delete the state of an empty group in these topics.
    pub(super) fn delete_offsets(
        &mut self,
        cx: &Context<'_>,
        topics: &BTreeSet<Uuid>,
    ) -> Result<GroupResponse, GroupRefusal> {
        self.check_empty()?;
        let request = self.begin_deletion(cx, |id| topics.contains(&id));
        Ok(GroupResponse::DeleteShareState(request.unwrap_or_default()))
    }

    /// The partitions that may have a start offset.
    pub(super) fn partitions(&self) -> GroupResponse {
        let topics = self.protocol.topics.values().filter(|topic| !topic.is_deleting);
        let request_topics =
            topics.map(|topic| requested::DescribeShareGroupOffsetsRequestTopic {
                topic_name: topic.name.clone(),
                partitions: topic.initialized.union(&topic.initializing).copied().collect(),
            });
        GroupResponse::SharePartitions(request_topics.collect::<Vec<_>>())
    }

    fn check_empty(&self) -> Result<(), GroupRefusal> {
        if self.is_empty() {
            return Ok(());
        }
        Err(GroupRefusal(
            ErrorCode::NonEmptyGroup,
            "The group has members: stop them first.".to_owned(),
        ))
    }
}

/// Refuses an outdated copy before it raises the group's epoch, with which it would replace a
/// later reset at a share coordinator that does not know of the stop yet.
fn check_current(
    cx: &Context<'_>,
    copies: &AlterShareGroupOffsetsRequest,
) -> Result<(), GroupRefusal> {
    for topic in &copies.topics {
        let Some((topic_id, _)) = cx.metadata.topic(&topic.topic_name) else { continue };
        for copy in &topic.partitions {
            let id = partition_id(topic_id, copy.partition_index);
            if cx.mirrored.refuses_copy(&copies.group_id, id, copy.truncation) {
                let message = "The topic has changed since the offsets were read.".to_owned();
                return Err(GroupRefusal(ErrorCode::UnstableOffsetCommit, message));
            }
        }
    }
    Ok(())
}
