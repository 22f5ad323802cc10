//! OffsetCommit (versions 2 to 10) and OffsetFetch (1 to 10). Translates topic names and ids and
//! finds the coordinators; their state machine decides who may commit.
//!
//! From version 10 on both name topics by id. Missing topics and partitions get UNKNOWN_TOPIC_ID
//! or UNKNOWN_TOPIC_OR_PARTITION here, and the rest of the request proceeds without them.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::groups::FetchedOffsets;
use coordinator::groups::offset_fetch::{groups_of, refused, response_of};
use coordinator::{GroupCommand, GroupResponse};
use futures_util::future::ready;
use mirror::offset_ownership::Ruling;
use protocol::commit_metadata::may_count_offsets;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use protocol::offset_origin::OffsetOrigin;
use protocol::queries::LATEST;
use raft::acl::{Operation, ResourceType};
use raft::{MetadataImage, StopState};
use uuid::Uuid;

use super::ownership::{self, commits};
use super::{CALL_TIMEOUT, Query, call_coordinator};
use crate::api::records::list_offsets::EARLIEST;
use crate::api::{batching, merging};
use crate::host::leader_offsets;
use crate::request::context::RequestContext;

/// First version of both that names topics by id.
const TOPIC_IDS_VERSION: i16 = 10;

/// Handles an OffsetCommit request.
pub async fn commit(
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let api_version = context.version;
    let by_id = context.version >= TOPIC_IDS_VERSION;
    let topics = commit_existing(context, by_id, false, request, |request| {
        ready(Ok(if context.is_from_mirror() {
            GroupCommand::CopyOffsets(request)
        } else {
            GroupCommand::CommitOffsets { request, api_version }
        }))
    })
    .await;
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// A member that was sent to another cluster keeps its coordinator here until it is disconnected.
fn disconnect_if_displaced(context: &RequestContext, request: &OffsetCommitRequest) {
    let topics = request.topics.iter().map(|topic| TopicId(topic.topic_id));
    if !request.member_id.is_empty()
        && let Some(demoted) = context.demoted_topic_request(topics)
    {
        demoted.close_old_connection();
    }
}

/// Takes the offsets that a mirror's source owns out of a request. Returns a code for each of its
/// partitions, which is 0 for those that remain.
async fn remove_owned(
    context: &RequestContext,
    request: &mut OffsetCommitRequest,
    is_transactional: bool,
) -> Vec<i16> {
    let mut partitions = Vec::new();
    for topic in &request.topics {
        let topic_id = TopicId(topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(partition.partition_index),
        }));
    }

    let checked = commits::check(context, request, is_transactional, partitions.clone()).await;
    let objections = match checked {
        Ok(objections) if objections.is_empty() => return vec![0; partitions.len()],
        Ok(objections) => objections,
        Err(code) => {
            request.topics.clear();
            return vec![code.code(); partitions.len()];
        }
    };

    for topic in &mut request.topics {
        let topic_id = TopicId(topic.topic_id);
        topic.partitions.retain(|partition| {
            let partition = PartitionIndex(partition.partition_index);
            !objections.contains_key(&TopicIdPartition { topic_id, partition })
        });
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());

    let ruling_in = |id: &TopicIdPartition| objections.get(id).copied().unwrap_or(Ruling::Accept);
    partitions.iter().map(|id| ruling_in(id).code().code()).collect()
}

/// Gives the partitions that have no error yet their codes, which are in the same order.
fn fill_in_codes(topics: &mut [OffsetCommitResponseTopic], codes: Vec<i16>) {
    let mut codes = codes.into_iter();
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.error_code == 0) {
        partition.error_code = codes.next().unwrap_or(ErrorCode::UnknownServerError.code());
    }
}

/// Commits the offsets of partitions that exist, with the command that `command` makes of them.
pub(super) async fn commit_existing<F: Future<Output = Result<GroupCommand, ErrorCode>>>(
    context: &RequestContext,
    by_id: bool,
    is_transactional: bool,
    mut request: OffsetCommitRequest,
    command: impl FnOnce(OffsetCommitRequest) -> F,
) -> Vec<OffsetCommitResponseTopic> {
    let image = context.broker.host.image();
    let mut topic_results = Vec::with_capacity(request.topics.len());
    let mut known = Vec::with_capacity(request.topics.len());
    for topic in std::mem::take(&mut request.topics) {
        let (result, existing) = check_topic(&image, by_id, topic);
        topic_results.push(result);
        known.extend(existing);
    }
    request.topics = known;

    let is_in_mirror = |topic: &OffsetCommitRequestTopic| {
        image.topics.by_id(TopicId(topic.topic_id)).is_some_and(|topic| topic.mirror.is_some())
    };
    if request.topics.iter().any(is_in_mirror) {
        disconnect_if_displaced(context, &request);
        let codes = Box::pin(remove_owned(context, &mut request, is_transactional)).await;
        fill_in_codes(&mut topic_results, codes);
    }

    if !request.topics.is_empty() {
        let codes = coordinate(context, request, command).await;
        fill_in_codes(&mut topic_results, codes);
    }
    topic_results
}

/// Has the group's coordinator store offsets. Returns a code for each partition.
async fn coordinate<F: Future<Output = Result<GroupCommand, ErrorCode>>>(
    context: &RequestContext,
    request: OffsetCommitRequest,
    command: impl FnOnce(OffsetCommitRequest) -> F,
) -> Vec<i16> {
    let group_id = request.group_id.clone();
    let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let timeout = context.broker.host.config.groups.offsets_commit_timeout;
    let command = match command(request).await {
        Ok(command) => command,
        Err(code) => return vec![code.code(); count],
    };
    match call_coordinator(context, &group_id, command, timeout).await {
        Ok(GroupResponse::CommitOffsets(response)) => {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).collect()
        }
        Ok(_) => vec![ErrorCode::UnknownServerError.code(); count],
        Err(code) => vec![code.code(); count],
    }
}

/// Splits a topic into its response, with errors for what does not exist, and the rest for the
/// coordinator, with both name and id filled in.
fn check_topic(
    image: &MetadataImage,
    by_id: bool,
    mut topic: OffsetCommitRequestTopic,
) -> (OffsetCommitResponseTopic, Option<OffsetCommitRequestTopic>) {
    let found = if by_id {
        image.topics.by_id(TopicId(topic.topic_id))
    } else {
        image.topics.by_name(&topic.name)
    };
    let code = match found {
        None if by_id => ErrorCode::UnknownTopicId,
        Some(_) | None => ErrorCode::UnknownTopicOrPartition,
    };
    let exists = |index: i32| {
        found.is_some_and(|found| found.partitions.contains_key(&PartitionIndex(index)))
    };

    let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: if exists(partition.partition_index) { 0 } else { code.code() },
    });
    let result = OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    };

    topic.partitions.retain(|partition| exists(partition.partition_index));
    if let Some(found) = found {
        topic.name = found.name.to_string();
        topic.topic_id = found.id.0;
    }
    (result, Some(topic).filter(|topic| !topic.partitions.is_empty()))
}

/// Handles an OffsetFetch request.
pub async fn fetch(context: &RequestContext, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let requires_stable = request.require_stable;
    let includes_origins = request.include_origins;
    let host = &context.broker.host;
    let image = host.image();
    let groups = merging::groups(groups_of(request, context.version));
    let mut fetches: Vec<_> = groups.map(|group| Fetch::new(context, &image, group)).collect();

    for fetch in &fetches {
        let group = &fetch.group.group_id;
        if fetch.result.is_none() && image.refused_members.has_group(group) {
            Box::pin(commits::note_read(context, group)).await;
        }
    }

    if fetches.len() > 1 {
        fetch_together(context, &mut fetches, requires_stable).await;
    }
    let remaining = fetches.iter_mut().filter(|fetch| fetch.result.is_none());
    batching::call_all(remaining.map(|fetch| fetch.send_alone(context, requires_stable))).await;

    // A mirror's sync and a failback, which request origins, need the offsets as stored.
    if !includes_origins {
        let mirrored = fetches.iter_mut().filter(|fetch| fetch.involves_mirror());
        batching::call_all(mirrored.map(|fetch| fetch.fit_to_logs(context, &image))).await;
    }
    let groups = fetches.into_iter().map(|fetch| fetch.into_response(context, &image));
    let mut groups: Vec<_> = groups.collect();

    let now = host.clock.wall_time();
    let topics = groups.iter_mut().flat_map(|group| &mut group.topics);
    for offset in topics.flat_map(|topic| &mut topic.partitions) {
        if !includes_origins {
            offset.origin.clear();
            offset.local_version = 0;
            offset.commit_time_ms = 0;
        } else if offset.commit_time_ms > 0 {
            offset.commit_age_ms = (now.0 - offset.commit_time_ms).max(0);
        }
    }

    let image = host.image();
    let refused_groups = groups
        .iter()
        .filter(|group| includes_origins && group.error_code == 0)
        .filter(|group| host.copied_groups.was_refused(&image, &group.group_id, host.clock.now()))
        .map(|group| group.group_id.clone())
        .collect();
    OffsetFetchResponse { refused_groups, ..response_of(groups, context.version) }
}

/// One group's part of an OffsetFetch.
struct Fetch {
    /// The request for the coordinator.
    group: OffsetFetchRequestGroup,
    /// The requested topics that the coordinator does not get, with their errors.
    failed: Vec<OffsetFetchResponseTopics>,
    /// `None` until the coordinator has responded, or the group is refused.
    result: Option<Result<FetchedOffsets, ErrorCode>>,
}

impl Fetch {
    /// Checks the permissions, and gives each topic both its name and its id.
    fn new(
        context: &RequestContext,
        image: &MetadataImage,
        mut group: OffsetFetchRequestGroup,
    ) -> Fetch {
        let mut failed = Vec::new();
        let access = context.access();
        let checked = access.check(Operation::Describe, ResourceType::Group, &group.group_id);
        if let Err(denial) = checked {
            return Fetch { group, failed, result: Some(Err(denial.code())) };
        }
        let Some(topics) = &mut group.topics else { return Fetch { group, failed, result: None } };

        if context.version >= TOPIC_IDS_VERSION {
            topics.retain_mut(|topic| match image.topics.name_of(TopicId(topic.topic_id)) {
                Some(name) => {
                    topic.name = name.to_string();
                    true
                }
                None => {
                    failed.push(failed_topic(topic, ErrorCode::UnknownTopicId));
                    false
                }
            });
        } else {
            for topic in &mut *topics {
                topic.topic_id = image.topics.id_of(&topic.name).map_or(Uuid::nil(), |id| id.0);
            }
        }
        topics.retain(|topic| {
            let checked = access.check(Operation::Describe, ResourceType::Topic, &topic.name);
            checked.map_err(|denial| failed.push(failed_topic(topic, denial.code()))).is_ok()
        });

        let ids: Vec<_> = topics.iter().map(|topic| TopicId(topic.topic_id)).collect();
        ownership::note_resumption(context, &group.group_id, &ids);
        Fetch { group, failed, result: None }
    }

    async fn send_alone(&mut self, context: &RequestContext, requires_stable: bool) {
        let command = if requires_stable {
            GroupCommand::FetchStableOffsets(self.group.clone())
        } else {
            GroupCommand::FetchOffsets(self.group.clone())
        };
        let response =
            call_coordinator(context, &self.group.group_id, command, CALL_TIMEOUT).await;

        self.result = Some(response.and_then(|response| match response {
            GroupResponse::FetchOffsets(fetched) => Ok(fetched),
            _ => Err(ErrorCode::UnknownServerError),
        }));
    }

    /// Whether any of the offsets has an origin, or lies in a partition that has been mirrored.
    fn involves_mirror(&self) -> bool {
        let Some(Ok(fetched)) = &self.result else { return false };
        let mut offsets = fetched.offsets.topics.iter().flat_map(|topic| &topic.partitions);
        !fetched.mirrored.is_empty() || offsets.any(|offset| !offset.origin.is_empty())
    }

    /// Adapts the offsets to what the logs here contain. `image` must be older than the offsets.
    async fn fit_to_logs(&mut self, context: &RequestContext, image: &MetadataImage) {
        let Some(Ok(FetchedOffsets { offsets, mirrored })) = &mut self.result else { return };
        hide_metadata_beyond_logs(context, image, offsets).await;

        // A consumer names its partitions, and must wait for their leaders. Tools need not.
        let is_complete = raise_to_log_starts(context, offsets, mirrored).await;
        if !is_complete && self.group.topics.is_some() {
            self.result = Some(Err(ErrorCode::CoordinatorLoadInProgress));
        }
    }

    fn into_response(
        self,
        context: &RequestContext,
        image: &MetadataImage,
    ) -> OffsetFetchResponseGroup {
        let mut response = match self.result.unwrap_or(Err(ErrorCode::UnknownServerError)) {
            Ok(fetched) => fetched.offsets,
            Err(code) => return refused(&self.group, code, context.version),
        };

        if self.group.topics.is_none() {
            let access = context.access();
            keep_existing(image, &mut response.topics);
            response.topics.retain(|topic| {
                access.allows(Operation::Describe, ResourceType::Topic, &topic.name)
            });
        }
        if response.error_code == 0 {
            response.topics.extend(self.failed);
        }
        response
    }
}

/// Sends the groups of each coordinator together. Those that may have to wait for a mirror's
/// source remain without a result.
async fn fetch_together(context: &RequestContext, fetches: &mut [Fetch], requires_stable: bool) {
    let mut open: Vec<_> = fetches.iter_mut().filter(|fetch| fetch.result.is_none()).collect();
    let command = |positions: &[usize]| {
        let groups = positions.iter().map(|at| open[*at].group.clone()).collect();
        GroupCommand::FetchMany { groups, requires_stable }
    };
    let query = Query {
        group_ids: open.iter().map(|fetch| fetch.group.group_id.as_str()).collect(),
        command: &command,
        results: |response| match response {
            GroupResponse::FetchMany(groups) => Some(groups),
            _ => None,
        },
    };
    let results = query.send(context).await;

    for (fetch, result) in open.iter_mut().zip(results) {
        fetch.result = result.transpose();
    }
}

/// Hides copied metadata until the log here has all records that it may describe. A consumer or
/// another mirror could store it again, where no stop would know that it has to remove it.
///
/// `image` must be older than `offsets`, so that any stop in it has been applied to them.
async fn hide_metadata_beyond_logs(
    context: &RequestContext,
    image: &MetadataImage,
    offsets: &mut OffsetFetchResponseGroup,
) {
    let mut copies = BTreeMap::new();
    for topic in &mut offsets.topics {
        for committed in &mut topic.partitions {
            let metadata_end = OffsetOrigin::decode(&committed.origin).metadata_end;
            if metadata_end < 0 || !committed.metadata.as_deref().is_some_and(may_count_offsets) {
                continue;
            }
            let partition = PartitionIndex(committed.partition_index);
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
            let stop = image.topics.partition(id).map(|partition| &partition.stop);
            if !matches!(stop, Some(StopState::Stopped(_))) {
                copies.entry(id).or_insert_with(Vec::new).push((metadata_end, committed));
            }
        }
    }
    if copies.is_empty() {
        return;
    }
    let ids = copies.keys().copied().collect();
    let log_ends = leader_offsets::query(&context.broker.host, image, &ids, LATEST).await;
    for (id, commits) in copies {
        for (metadata_end, committed) in commits {
            if log_ends.get(&id).is_none_or(|log_end| *log_end < metadata_end) {
                committed.metadata = Some(String::new());
            }
        }
    }
}

/// Raises the offsets in `mirrored` partitions to the starts of their logs. The source may have
/// deleted what a group read there after its offset was last copied. That offset is then out of
/// range, and a consumer that resets to the latest one would skip all its unread records.
///
/// For an offline partition, the log start at its stop counts, so that after a failover it does
/// not hold up a consumer's other partitions. Returns false if a log's start is unknown.
async fn raise_to_log_starts(
    context: &RequestContext,
    offsets: &mut OffsetFetchResponseGroup,
    mirrored: &BTreeSet<TopicIdPartition>,
) -> bool {
    if mirrored.is_empty() {
        return true;
    }
    let host = &context.broker.host;
    let image = context.broker.host.image();
    let mut starts = leader_offsets::query(host, &image, mirrored, EARLIEST).await;
    for &id in mirrored {
        let offline = image.topics.partition(id).filter(|partition| partition.leader.is_none());
        if let Some(StopState::Stopped(stop)) = offline.map(|partition| &partition.stop) {
            starts.insert(id, stop.log_start.0);
        }
    }
    for topic in &mut offsets.topics {
        for committed in &mut topic.partitions {
            let partition = PartitionIndex(committed.partition_index);
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
            if let Some(start) =
                starts.get(&id).filter(|start| **start > committed.committed_offset)
            {
                committed.committed_offset = *start;
                committed.committed_leader_epoch = LeaderEpoch::NONE.0;
                // The metadata may count records from the offset that was committed.
                committed.metadata = Some(String::new());
            }
        }
    }
    starts.len() == mirrored.len()
}

/// Drops offsets of deleted topics, even if the name is in use again.
fn keep_existing(image: &MetadataImage, topics: &mut Vec<OffsetFetchResponseTopics>) {
    topics.retain(|topic| image.topics.id_of(&topic.name) == Some(TopicId(topic.topic_id)));
    topics.dedup_by(|next, kept| {
        let is_same = next.topic_id == kept.topic_id;
        if is_same {
            kept.partitions.append(&mut next.partitions);
        }
        is_same
    });
}

fn failed_topic(topic: &OffsetFetchRequestTopics, code: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|index| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code: code.code(),
        ..OffsetFetchResponsePartitions::default()
    });
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
