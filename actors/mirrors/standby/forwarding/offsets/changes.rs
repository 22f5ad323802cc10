//! Sends OffsetCommit, OffsetDelete and DeleteGroups to the source, and translates its errors.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::standby::offset_call::{OffsetFailure, OffsetReport, OffsetResult, Positions};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicIdPartition;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse,
};
use uuid::Uuid;

use super::SourceGroup;
use crate::limits::log_limit::Shortened;

impl SourceGroup<'_> {
    /// The source gets no member, because the group is here, and no leader epochs.
    pub(super) async fn commit(&self, positions: &Positions) -> OffsetResult {
        let forwardable = Box::pin(self.forwardable(positions)).await?;
        let request = self.commit_request(&forwardable);
        let host = &self.context.host;
        host.standby.forwarded_ids.groups.add(self.group_id);
        let response = self.call(|_| request.clone().into(), first_error).await;
        let response = response.map_err(|failure| self.hide_denial(failure))?;
        host.standby.offset_owners.unserved.remove(self.group_id);
        let mut report = self.unanswered(positions.keys());
        for topic in &response.topics {
            for result in &topic.partitions {
                let id = self.local_id(&topic.name, topic.topic_id, result.partition_index);
                update_refusal(
                    &mut report,
                    id,
                    self.commit_code(ErrorCode::from_code(result.error_code))?,
                );
            }
        }
        host.standby.offset_owners.conflicting.remove(self.group_id);
        host.standby.offset_owners.denied.remove(self.group_id);
        Ok(report)
    }

    fn commit_request(&self, positions: &Positions) -> OffsetCommitRequest {
        let topics = self.by_topic(positions.iter().map(|(id, position)| {
            let partition = OffsetCommitRequestPartition {
                partition_index: id.partition.0,
                committed_offset: position.offset,
                committed_metadata: Some(position.metadata.clone()),
                ..Default::default()
            };
            (id.topic_id, partition)
        }));
        let topics = topics.into_iter().map(|(name, topic_id, partitions)| {
            OffsetCommitRequestTopic { name, topic_id, partitions }
        });
        let group_id = self.group_id.to_owned();
        OffsetCommitRequest { group_id, topics: topics.collect(), ..Default::default() }
    }

    /// The client's code for the source's. An error about membership would make the client rejoin
    /// its group here, which cannot help.
    fn commit_code(&self, code: ErrorCode) -> Result<ErrorCode, OffsetFailure> {
        match code {
            ErrorCode::None
            | ErrorCode::OffsetMetadataTooLarge
            | ErrorCode::InvalidCommitOffsetSize
            | ErrorCode::InvalidGroupId
            | ErrorCode::GroupIdNotFound => Ok(code),
            ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::StaleMemberEpoch
            | ErrorCode::RebalanceInProgress => {
                self.context.host.standby.offset_owners.conflicting.add(self.group_id);
                self.warn("the source refuses a group's commits, because it has members there");
                Err(OffsetFailure::Refused(OffsetFailure::RETRY))
            }
            ErrorCode::GroupAuthorizationFailed => {
                self.warn("to forward a group's commits, the mirror's user needs READ on it");
                Err(self.hide_denial(OffsetFailure::Refused(code)))
            }
            _ => Ok(OffsetFailure::RETRY),
        }
    }

    pub(super) async fn delete_offsets(&self, ids: &BTreeSet<TopicIdPartition>) -> OffsetResult {
        let topics = self.by_topic(ids.iter().map(|id| {
            (id.topic_id, OffsetDeleteRequestPartition { partition_index: id.partition.0 })
        }));
        let topics = topics.into_iter();
        let topics =
            topics.map(|(name, _, partitions)| OffsetDeleteRequestTopic { name, partitions });
        let request =
            OffsetDeleteRequest { group_id: self.group_id.to_owned(), topics: topics.collect() };
        let code = |response: &OffsetDeleteResponse| Some(response.error_code);
        let response = self.call(|_| request.clone().into(), code).await?;
        self.check_deletion(response.error_code)?;
        let mut report = self.unanswered(ids.iter());
        for topic in &response.topics {
            for result in &topic.partitions {
                let code = match ErrorCode::from_code(result.error_code) {
                    // The source has deleted the topic, and the offsets with it.
                    ErrorCode::UnknownTopicOrPartition => ErrorCode::None,
                    code => code,
                };
                update_refusal(
                    &mut report,
                    self.local_id(&topic.name, Uuid::nil(), result.partition_index),
                    code,
                );
            }
        }
        Ok(report)
    }

    pub(super) async fn delete_group(&self) -> OffsetResult {
        let request = DeleteGroupsRequest { groups_names: vec![self.group_id.to_owned()] };
        let code = |response: &DeleteGroupsResponse| Some(response.results.first()?.error_code);
        let response = self.call(|_| request.clone().into(), code).await?;
        self.check_deletion(code(&response).ok_or(OffsetFailure::Unanswered)?)?;
        Ok(OffsetReport::default())
    }

    /// An operator waits for a deletion, and gets the source's own error.
    fn check_deletion(&self, code: i16) -> Result<(), OffsetFailure> {
        let code = ErrorCode::from_code(code);
        if code == ErrorCode::GroupAuthorizationFailed {
            self.warn("to delete a group or its offsets, the mirror's user needs DELETE on it");
        }
        if code == ErrorCode::None { Ok(()) } else { Err(OffsetFailure::Refused(code)) }
    }

    /// A partition counts as refused until the response says otherwise.
    fn unanswered<'i>(&self, ids: impl Iterator<Item = &'i TopicIdPartition>) -> OffsetReport {
        let own = ids.filter(|id| self.topics.contains(&id.topic_id));
        let refused = own.map(|id| (*id, OffsetFailure::RETRY)).collect();
        OffsetReport { refused, found: BTreeMap::new() }
    }

    /// These responses have no place for a message, so the log explains the client's error.
    fn warn(&self, message: &'static str) {
        let host = &self.context.host;
        let mirror = self.context.mirror();
        let limit = &host.standby.log_limit;
        limit.admit((self.group_id, message), host.clock.now(), || {
            tracing::warn!(mirror, group = ?Shortened(self.group_id), "{message}");
        });
    }
}

fn update_refusal(report: &mut OffsetReport, id: Option<TopicIdPartition>, code: ErrorCode) {
    if let Some(id) = id
        && report.refused.remove(&id).is_some()
        && code != ErrorCode::None
    {
        report.refused.insert(id, code);
    }
}

fn first_error(response: &OffsetCommitResponse) -> Option<i16> {
    let results = response.topics.iter().flat_map(|topic| &topic.partitions);
    results.map(|result| result.error_code).find(|code| *code != 0)
}
