//! OffsetCommit, versions 2 to 10. An offset takes effect only once its
//! record is committed. The caller has checked the topics, and passes each with its name and id.

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use super::mirrored::partition_id;
use super::offset_access::Committer;
use super::offset_store::CommittedOffset;
use super::{Context, GroupMachine, GroupResponse, OffsetName, Pending, records};
use crate::machine::{Effects, RequestId, client_code};
use crate::record_form::KEY_STRING_BYTES_MAX;

/// A commit that is being appended.
#[derive(Debug)]
pub(super) struct Commit {
    response: OffsetCommitResponse,
    offsets: Vec<((String, i32), CommittedOffset)>,
}

impl Commit {
    /// The offsets it stores in this group.
    pub(super) fn offsets<'a>(
        &'a self,
        group_id: &'a str,
    ) -> impl Iterator<Item = (OffsetName, &'a CommittedOffset)> + 'a {
        self.offsets.iter().map(move |((topic, partition), committed)| {
            ((group_id.to_owned(), topic.clone(), *partition), committed)
        })
    }

    /// The response once the append has ended with this code; offsets refused earlier keep theirs.
    pub(super) fn answer(self, code: ErrorCode) -> OffsetCommitResponse {
        let mut response = self.response;
        for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if partition.error_code == 0 {
                partition.error_code = code.code();
            }
        }
        response
    }
}

impl GroupMachine {
    pub(super) fn on_commit(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: OffsetCommitRequest,
        api_version: i16,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let committer = Committer {
            group_id: &request.group_id,
            member_id: &request.member_id,
            instance_id: request.group_instance_id.as_deref(),
            generation: request.generation_id_or_member_epoch,
            api_version,
            is_transactional: false,
        };
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| (topic.topic_id, partition.partition_index))
        });
        if let Err(code) = groups.check_commit(&mut cx, &committer, partitions) {
            let commit = Commit { response: accept_all(&request), offsets: Vec::new() };
            cx.reply(to, GroupResponse::CommitOffsets(commit.answer(code)));
            return cx.out;
        }
        let group_id = request.group_id.clone();
        let commit = take(&cx, request);
        if commit.offsets.is_empty() {
            cx.reply(to, GroupResponse::CommitOffsets(commit.response));
        } else {
            let records = commit
                .offsets
                .iter()
                .map(|((topic, partition), committed)| {
                    records::offset(&group_id, topic, *partition, committed)
                })
                .collect();
            let pending = Pending::Offsets { group_id: group_id.clone(), to, commit };
            cx.append(records, pending);
        }
        cx.out
    }
}

fn accept_all(request: &OffsetCommitRequest) -> OffsetCommitResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|partition| OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: 0,
                })
                .collect(),
        })
        .collect();
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// Selects the offsets to store. Metadata that is too long is refused for its partition only.
fn take(cx: &Context<'_>, request: OffsetCommitRequest) -> Commit {
    let mut response = accept_all(&request);
    let mut offsets = Vec::new();
    for (topic, answered) in request.topics.into_iter().zip(&mut response.topics) {
        for (partition, answered) in topic.partitions.into_iter().zip(&mut answered.partitions) {
            let metadata = partition.committed_metadata.unwrap_or_default();
            if metadata.len() > cx.config.offset_metadata_bytes_max {
                answered.error_code = ErrorCode::OffsetMetadataTooLarge.code();
            } else if topic.name.len() > KEY_STRING_BYTES_MAX {
                answered.error_code = ErrorCode::UnknownTopicOrPartition.code();
            } else {
                let id = partition_id(topic.topic_id, partition.partition_index);
                let committed = CommittedOffset {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata,
                    commit_timestamp: cx.now.0,
                    truncation: cx.mirrored.last_truncation(id),
                    topic_id: topic.topic_id,
                };
                offsets.push(((topic.name.clone(), partition.partition_index), committed));
            }
        }
    }
    Commit { response, offsets }
}

pub(super) fn on_appended(
    cx: &mut Context<'_>,
    group_id: &str,
    to: RequestId,
    commit: Commit,
    result: Result<(), ErrorCode>,
) {
    let code = result.err().map_or(ErrorCode::None, commit_code);
    if code == ErrorCode::None {
        // The log has the offsets, even if the group was removed meanwhile.
        for (place, committed) in &commit.offsets {
            cx.offsets.insert(group_id, place.clone(), committed.clone());
        }
    }
    cx.reply(to, GroupResponse::CommitOffsets(commit.answer(code)));
}

/// As [`client_code`], but if the batch is too large, the commit is to blame.
fn commit_code(code: ErrorCode) -> ErrorCode {
    if matches!(
        code,
        ErrorCode::RecordListTooLarge | ErrorCode::MessageTooLarge | ErrorCode::InvalidFetchSize
    ) {
        ErrorCode::InvalidCommitOffsetSize
    } else {
        client_code(code)
    }
}
