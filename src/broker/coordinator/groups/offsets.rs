//! OffsetCommit and TxnOffsetCommit. An offset takes effect only once its record is committed, or
//! in a transaction, its marker. The caller has checked the topics, and passes each with its name
//! and id.

use std::collections::BTreeSet;

use protocol::commit_metadata::may_count_offsets;
use protocol::control::{EndTransactionMarker, TransactionEnd};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, ProducerId, TimestampMs, TopicIdPartition};
use protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use protocol::offset_origin::{MISSING_FOR_GOOD, OffsetOrigin};
use protocol::transaction::TransactionGuard;

use super::commands::Committer;
use super::mirrored::{is_from_owner, next_origin, partition_id, truncation_of_commit};
use super::offset_store::{CommittedOffset, OffsetPlace, OffsetStore, name_of};
use super::removal::{Removal, RemovalReply};
use super::{Context, GroupMachine, GroupResponse, Groups, OffsetName, Pending, records};
use crate::machine::{
    CoordinatorEffect, Effects, RequestId, TransactionalAppend, TransactionalProducer, client_code,
};
use crate::record_form::{KEY_STRING_BYTES_MAX, repeats_too_much};

/// The sender of a commit.
#[derive(Clone, Copy)]
pub(super) enum CommitSender {
    Client,
    Transaction(TransactionalProducer),
    Mirror,
}

impl CommitSender {
    fn producer(self) -> Option<TransactionalProducer> {
        match self {
            CommitSender::Transaction(producer) => Some(producer),
            CommitSender::Client | CommitSender::Mirror => None,
        }
    }
}

/// A commit that is being appended.
#[derive(Debug)]
pub(super) struct PendingCommit {
    response: OffsetCommitResponse,
    pub offsets: Vec<(OffsetPlace, CommittedOffset)>,
    /// The producer in whose transaction it is.
    pub producer_id: Option<ProducerId>,
}

impl PendingCommit {
    /// The partitions that it has offsets for.
    pub(super) fn places(&self) -> impl Iterator<Item = &OffsetPlace> {
        self.offsets.iter().map(|(place, _)| place)
    }

    /// The offsets it stores in this group.
    pub(super) fn offsets<'a>(
        &'a self,
        group_id: &'a str,
    ) -> impl Iterator<Item = (OffsetName, &'a CommittedOffset)> + 'a {
        self.offsets.iter().map(move |(place, committed)| (name_of(group_id, place), committed))
    }

    /// Takes out the offsets for which `error_of` has a code, and responds to them with it.
    pub(super) fn refuse(&mut self, error_of: impl Fn(TopicIdPartition) -> Option<ErrorCode>) {
        self.offsets
            .retain(|(place, commit)| error_of(partition_id(commit.topic_id, place.1)).is_none());
        for topic in &mut self.response.topics {
            for result in topic.partitions.iter_mut().filter(|partition| partition.error_code == 0)
            {
                let error = error_of(partition_id(topic.topic_id, result.partition_index));
                result.error_code = error.map_or(0, ErrorCode::code);
            }
        }
    }

    /// The response once the append has ended with this code; offsets refused earlier keep theirs.
    pub(super) fn into_response(self, code: ErrorCode) -> OffsetCommitResponse {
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
        sender: CommitSender,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let group_id = request.group_id.clone();
        let commit = check(groups, &mut cx, request, api_version, sender);
        store(&mut cx, &group_id, to, commit, sender.producer());
        cx.out
    }

    pub(super) fn on_end_transaction(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        marker: EndTransactionMarker,
        guard: TransactionGuard,
    ) -> Effects<Self> {
        let (_, mut cx) = self.split(now);
        let EndTransactionMarker { producer_id, end, .. } = marker;
        let token = cx.begin_append(Pending::Marker { to, producer_id, end });
        let append = TransactionalAppend::Marker(marker, guard);
        vec![CoordinatorEffect::AppendTransactional { append, token }]
    }
}

/// Checks the sender and the offsets. A commit that is refused has only a response.
pub(super) fn check(
    groups: &Groups,
    cx: &mut Context<'_>,
    request: OffsetCommitRequest,
    api_version: i16,
    sender: CommitSender,
) -> PendingCommit {
    let group_id = &request.group_id;
    let committer = Committer {
        group_id,
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id_or_member_epoch,
        api_version,
        is_transactional: sender.producer().is_some(),
    };
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.topic_id, partition.partition_index))
    });
    let is_copy = matches!(sender, CommitSender::Mirror);

    let checked = match groups.check_commit(cx, &committer, partitions) {
        // The members commit at the source or not at all, so a copy cannot undo their progress.
        Err(ErrorCode::UnknownMemberId) if is_copy && is_from_owner(cx, &request) => Ok(()),
        checked => checked,
    };

    if let Err(code) = checked.and_then(|()| check_size(&request)) {
        let mut commit = PendingCommit {
            response: accept_all(&request),
            offsets: Vec::new(),
            producer_id: None,
        };
        commit.refuse(|_| Some(code));
        commit
    } else if is_copy && request.missing_ms >= 0 {
        with_missing_time(cx, &request)
    } else if is_copy {
        take_copies(cx, request)
    } else {
        take(cx, request, sender)
    }
}

/// Like [`take`], but refuses outdated copies, and those for a group that belongs to this cluster.
/// The mirror's own check is not enough, because a stop, a move and a client's commit can overtake
/// its request.
fn take_copies(cx: &Context<'_>, request: OffsetCommitRequest) -> PendingCommit {
    let group_id = &request.group_id;
    let mut partitions = Vec::new();
    let mut outdated = BTreeSet::new();
    for topic in &request.topics {
        for copy in &topic.partitions {
            let id = partition_id(topic.topic_id, copy.partition_index);
            partitions.push(id);
            if cx.mirrored.refuses_copy(group_id, id, copy.truncation) {
                outdated.insert(id);
            }
        }
    }
    outdated.extend(cx.mirrored.kept_offsets(group_id, &partitions, &local_origins(cx, group_id)));

    let mut commit = take(cx, request, CommitSender::Mirror);
    commit.refuse(|id| outdated.contains(&id).then_some(ErrorCode::UnstableOffsetCommit));
    commit
}

/// The origins of what clients have committed for a group, or are just appending.
fn local_origins(cx: &Context<'_>, group: &str) -> Vec<(TopicIdPartition, OffsetOrigin)> {
    let mut origins = Vec::new();
    let mut add = |partition: i32, committed: &CommittedOffset| {
        if !committed.origin.is_copy() {
            let current = committed.after_truncations(group, partition, cx.mirrored);
            origins.push((partition_id(committed.topic_id, partition), current.origin));
        }
    };

    for (place, committed) in cx.offsets.of(group) {
        add(place.1, committed);
    }
    for pending in cx.pending.values() {
        if let Pending::Offsets { group_id, commit, .. } = pending
            && group_id == group
        {
            for (place, committed) in &commit.offsets {
                add(place.1, committed);
            }
        }
    }
    origins
}

/// Appends a commit's offsets, or responds at once if it has none.
pub(super) fn store(
    cx: &mut Context<'_>,
    group_id: &str,
    to: RequestId,
    commit: PendingCommit,
    producer: Option<TransactionalProducer>,
) {
    if commit.offsets.is_empty() {
        return cx.reply(to, GroupResponse::CommitOffsets(commit.response));
    }
    if commit.offsets.iter().all(|(_, offset)| offset.origin.missing_ms == MISSING_FOR_GOOD) {
        let offsets = commit.places().map(|place| name_of(group_id, place)).collect();
        let removal = Removal { offsets, ..Removal::default() };
        return cx.remove(removal, RemovalReply::Copies(to, commit));
    }
    let records = commit
        .offsets
        .iter()
        .map(|((topic, partition), offset)| records::offset(group_id, topic, *partition, offset))
        .collect();
    let token = cx.begin_append(Pending::Offsets { group_id: group_id.to_owned(), to, commit });
    cx.out.push(match producer {
        None => CoordinatorEffect::Append { records, token },
        Some(producer) => {
            let append = TransactionalAppend::Records(producer, records);
            CoordinatorEffect::AppendTransactional { append, token }
        }
    });
}

fn partition_count(request: &OffsetCommitRequest) -> usize {
    request.topics.iter().map(|topic| topic.partitions.len()).sum()
}

fn check_size(request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
    let is_too_large = repeats_too_much(&request.group_id, partition_count(request));
    if is_too_large { Err(ErrorCode::InvalidCommitOffsetSize) } else { Ok(()) }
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

/// Selects the offsets to store. Metadata that is too long is refused for its partition only. A
/// copy is skipped without an error if it would undo a transaction's offset, pending or committed.
fn take(cx: &Context<'_>, request: OffsetCommitRequest, sender: CommitSender) -> PendingCommit {
    let mut response = accept_all(&request);
    let stored = cx.offsets.finder(&request.group_id);
    let mut offsets = Vec::with_capacity(partition_count(&request));
    let is_outsider = matches!(sender, CommitSender::Client) && request.member_id.is_empty();
    let held = match sender {
        CommitSender::Mirror => places_in_transactions(cx, &request.group_id),
        CommitSender::Client | CommitSender::Transaction(_) => BTreeSet::new(),
    };

    for (topic, result) in request.topics.into_iter().zip(&mut response.topics) {
        for (partition, result) in topic.partitions.into_iter().zip(&mut result.partitions) {
            let metadata = partition.committed_metadata.unwrap_or_default();
            if metadata.len() > cx.config.offset_metadata_bytes_max {
                result.error_code = ErrorCode::OffsetMetadataTooLarge.code();
            } else if topic.name.len() > KEY_STRING_BYTES_MAX {
                result.error_code = ErrorCode::UnknownTopicOrPartition.code();
            } else {
                let id = partition_id(topic.topic_id, partition.partition_index);
                let place = (topic.name.clone(), partition.partition_index);
                if held.contains(&place) {
                    continue;
                }

                let as_stored = stored(&place).filter(|stored| stored.belongs_to(topic.topic_id));
                let previous = as_stored.map(|stored| {
                    stored.after_truncations(&request.group_id, place.1, cx.mirrored)
                });
                let previous = previous.as_ref();
                let offset = partition.committed_offset;
                let origin = next_origin(cx, sender, &request.group_id, id, offset, previous);
                let Some(mut origin) = origin else { continue };
                origin.has_new_metadata = !origin.is_copy()
                    && offset == origin.copied_offset
                    && has_new_metadata(&metadata, previous);

                let truncation = if matches!(sender, CommitSender::Mirror) {
                    origin.may_be_raised = partition.is_raised;
                    origin.metadata_end = partition.metadata_end;
                    cx.mirrored.last_truncation(id)
                } else {
                    let epoch = LeaderEpoch(partition.committed_leader_epoch);
                    let repeated = as_stored.filter(|old| {
                        is_outsider && (old.offset, old.leader_epoch) == (offset, epoch.0)
                    });
                    truncation_of_commit(cx, id, epoch, repeated)
                };

                let committed = CommittedOffset {
                    offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata,
                    commit_timestamp: cx.now.0,
                    truncation,
                    topic_id: topic.topic_id,
                    origin,
                };
                offsets.push((place, committed));
            }
        }
    }

    PendingCommit { response, offsets, producer_id: sender.producer().map(|producer| producer.id) }
}

/// Whether a client's metadata may list records that it has finished since the mirror's last copy.
fn has_new_metadata(metadata: &str, previous: Option<&CommittedOffset>) -> bool {
    previous.is_some_and(|stored| stored.origin.has_new_metadata || stored.metadata != metadata)
        && may_count_offsets(metadata)
}

/// The partitions for which a transaction has an offset of this group, or is appending one.
pub(super) fn places_in_transactions(cx: &Context<'_>, group: &str) -> BTreeSet<OffsetPlace> {
    let mut places: BTreeSet<_> =
        cx.offsets.transactional.of(group).map(|(place, _)| place).collect();
    for pending in cx.pending.values() {
        if let Pending::Offsets { group_id, commit, .. } = pending
            && commit.producer_id.is_some()
            && group_id == group
        {
            places.extend(commit.places().cloned());
        }
    }
    places
}

/// Stores copied offsets again, with the time for which their source has lacked them. Skips those
/// that were replaced or removed after the mirror read them, or are about to be. A drain can also
/// remove an offset from before the mirror's start, until its partition is stopped.
fn with_missing_time(cx: &Context<'_>, request: &OffsetCommitRequest) -> PendingCommit {
    let group_id = &request.group_id;
    let stored = cx.offsets.finder(group_id);
    let pending = cx.pending_places(group_id);
    let mut offsets = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let place = (topic.name.clone(), partition.partition_index);
            let current = stored(&place)
                .map(|found| found.after_truncations(group_id, place.1, cx.mirrored));
            let id = partition_id(topic.topic_id, partition.partition_index);
            let is_drained = request.missing_ms == MISSING_FOR_GOOD && cx.mirrored.is_mirrored(id);
            if let Some(copy) = current
                && (copy.origin.is_copy() || (is_drained && !copy.origin.has_run_here()))
                && copy.origin.copied_offset == partition.committed_offset
                && !pending.contains(&place)
                && !cx.is_being_removed(&name_of(group_id, &place))
            {
                let origin = OffsetOrigin { missing_ms: request.missing_ms, ..copy.origin };
                offsets.push((place, CommittedOffset { origin, ..copy }));
            }
        }
    }
    PendingCommit { response: accept_all(request), offsets, producer_id: None }
}

pub(super) fn on_appended(
    cx: &mut Context<'_>,
    group_id: &str,
    to: RequestId,
    mut commit: PendingCommit,
    result: Result<(), ErrorCode>,
) {
    let code = result.err().map_or(ErrorCode::None, commit_code);
    if code == ErrorCode::None {
        // The log has the offsets, even if the group was removed meanwhile.
        for (place, offset) in std::mem::take(&mut commit.offsets) {
            match commit.producer_id {
                None => cx.offsets.insert(group_id, place, offset),
                Some(id) => cx.offsets.transactional.insert(id, name_of(group_id, &place), offset),
            }
        }
    }
    cx.reply(to, GroupResponse::CommitOffsets(commit.into_response(code)));
}

pub(super) fn on_marker_appended(
    groups: &mut Groups,
    cx: &mut Context<'_>,
    to: RequestId,
    producer_id: ProducerId,
    end: TransactionEnd,
    result: Result<(), ErrorCode>,
) {
    if result.is_ok() {
        apply_marker(groups, cx.offsets, producer_id, end);
    }
    cx.reply(to, GroupResponse::EndTransaction(result.err().unwrap_or(ErrorCode::None)));
}

pub(super) fn apply_marker(
    groups: &mut Groups,
    offsets: &mut OffsetStore,
    producer_id: ProducerId,
    end: TransactionEnd,
) {
    if end == TransactionEnd::Abort {
        let names = offsets.transactional.names_of(producer_id);
        groups.aborted.extend(names.map(|(group_id, ..)| group_id.clone()));
    }
    offsets.end_transaction(producer_id, end);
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
