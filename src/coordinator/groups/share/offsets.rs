//! The group coordinator's part in AlterShareGroupOffsets and DeleteShareGroupOffsets. The offsets
//! themselves are stored by the share coordinators.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::{AlterShareGroupOffsetsRequest, InitializeShareGroupStateRequest};
use uuid::Uuid;

use super::ShareGroup;
use crate::groups::modern::Refusal;
use crate::groups::{Context, GroupResponse};

impl ShareGroup {
    /// Ignores partitions that do not exist.
    pub(super) fn alter_offsets(
        &mut self,
        cx: &Context<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> Result<GroupResponse, Refusal> {
        self.check_empty()?;
        self.raise_epoch();
        let mut topics = Vec::new();
        for topic in request.topics {
            let Some((id, size)) = cx.metadata.topic(&topic.topic_name) else { continue };
            let starts = topic.partitions.iter().map(|it| (it.partition_index, it.start_offset));
            let starts = Vec::from_iter(starts.filter(|(index, _)| (0..size).contains(index)));
            // A member that joins meanwhile must not get records from the old offsets.
            if let Some(known) = self.protocol.topics.get_mut(&id) {
                for (index, _) in &starts {
                    known.initialized.remove(index);
                }
            }
            if !starts.is_empty() {
                topics.push(self.begin_initialization(cx, id, topic.topic_name, &starts));
            }
        }
        let group_id = request.group_id;
        Ok(GroupResponse::ResetShareState(InitializeShareGroupStateRequest { group_id, topics }))
    }

    pub(super) fn delete_offsets(
        &mut self,
        cx: &Context<'_>,
        topics: &BTreeSet<Uuid>,
    ) -> Result<GroupResponse, Refusal> {
        self.check_empty()?;
        let request = self.begin_deletion(cx, |id| topics.contains(&id));
        Ok(GroupResponse::DeleteShareState(request.unwrap_or_default()))
    }

    /// The partitions that may have a start offset.
    pub(super) fn partitions(&self) -> GroupResponse {
        let topics = self.protocol.topics.values().filter(|it| !it.is_deleting);
        GroupResponse::SharePartitions(Vec::from_iter(topics.map(|it| {
            requested::DescribeShareGroupOffsetsRequestTopic {
                topic_name: it.name.clone(),
                partitions: it.initialized.union(&it.initializing).copied().collect(),
            }
        })))
    }

    fn check_empty(&self) -> Result<(), Refusal> {
        if self.is_empty() {
            return Ok(());
        }
        Err(Refusal(
            ErrorCode::NonEmptyGroup,
            "The group has members: stop them first.".to_owned(),
        ))
    }
}
