//! Commits the offsets of the source's groups here. An offset is clamped to the part of the log
//! that has been copied, and gets the epoch of the record before it. It is rewound only when
//! `offset_changes.rs` allows that. A group with members here is left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::locate_offsets_response::LocatedOffset;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::{
    AlterShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use protocol::offset_origin::OffsetOrigin;
use raft::MetadataImage;
use tokio::time::Instant;

use super::locate::{START, locate_offsets};
use super::origins::Origins;
use super::rounds::Release;
use super::{CALL_TIMEOUT, SyncContext, expect, expiry, share_groups};
use crate::coordinators::{ShardId, ShardKind, locate};
use crate::host::leader_client;
use crate::mirrors::error::Error;

/// How long a coordinator may take to load its state, and how often it is polled.
const LOADING_TIMEOUT: Duration = Duration::from_secs(5);
const LOADING_PAUSE: Duration = Duration::from_millis(100);

/// Commits in progress at a time. They leave room for other requests on a link.
const COMMITS_MAX: usize = net::LINK_REQUESTS_MAX / 2;

/// An offset that a group committed at the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SourceOffset {
    pub offset: i64,
    pub metadata: String,
}

/// Offsets by group.
pub(super) type GroupOffsets = BTreeMap<String, BTreeMap<TopicIdPartition, SourceOffset>>;

/// The offsets that groups have committed here.
pub(super) type LocalOffsets = BTreeMap<String, BTreeMap<TopicIdPartition, i64>>;

/// A group whose offsets on this cluster are to be read.
#[derive(Clone, Copy)]
pub(super) struct GroupQuery<'a> {
    pub(super) name: &'a str,
    /// Whether to read the start offsets of a share group, and not committed offsets.
    pub(super) is_share: bool,
}

impl GroupQuery<'_> {
    pub(super) fn of(group: &ListedGroup) -> GroupQuery<'_> {
        let is_share = group.group_type.eq_ignore_ascii_case("share");
        GroupQuery { name: &group.group_id, is_share }
    }
}

/// The offsets here, and where they come from.
#[derive(Default)]
pub(super) struct StoredOffsets {
    pub(super) offsets: LocalOffsets,
    pub(super) origins: Origins,
}

/// The result of the commits.
#[derive(Default)]
pub(super) struct Committed {
    /// An error for each group or node that refused.
    pub(super) errors: Vec<Error>,
    /// Groups with members here: only they may commit.
    in_use: BTreeSet<String>,
    /// The same groups, by the topics in which their offsets were refused.
    pub(super) refused: BTreeMap<TopicId, BTreeSet<String>>,
    /// Groups that stay ahead of the source's, by topic.
    pub(super) ahead: BTreeMap<TopicId, BTreeSet<String>>,
    /// Groups that are at the log start while their offsets wait for records, by topic.
    pub(super) at_log_start: BTreeMap<TopicId, BTreeSet<String>>,
    /// Partitions in which an offset is still to be copied.
    pub(super) incomplete: BTreeSet<TopicIdPartition>,
}

impl Committed {
    fn note_in_use(&mut self, group: &str, request: &OffsetCommitRequest) {
        self.in_use.insert(group.to_owned());
        for topic in &request.topics {
            self.refused.entry(TopicId(topic.topic_id)).or_default().insert(group.to_owned());
        }
    }
}

/// Commits what has changed. The groups in `shares` are share groups. With a `release`, groups
/// move forward only as far as that allows.
pub(super) async fn commit(
    context: &SyncContext,
    groups: &GroupOffsets,
    shares: &BTreeSet<String>,
    release: Option<&Release>,
) -> Committed {
    let mut committed = Committed::default();
    if groups.is_empty() {
        return committed;
    }
    let names: Vec<_> =
        groups.keys().map(|name| GroupQuery { name, is_share: shares.contains(name) }).collect();
    let StoredOffsets { offsets: mut known, origins } =
        load_stored(context, &names, &mut committed.errors).await;
    Box::pin(expiry::reset_returned(context, groups, &origins)).await;
    let image = context.host.image();
    let is_awaited = |group: &str, id| origins.awaits_backfilled_offset(&image, group, id);
    for (group, offsets) in &mut known {
        offsets.retain(|id, _| !is_awaited(group, *id));
    }
    let mut due = due_offsets(context, groups, &known, &origins);
    if let Some(release) = release {
        committed.at_log_start = hold_back(&mut due, &known, release, is_awaited);
    }
    let mut wanted: BTreeMap<TopicIdPartition, Vec<i64>> = BTreeMap::new();
    for (id, found) in due.values().flatten() {
        wanted.entry(*id).or_default().push(found.offset);
    }
    let located = locate_offsets(context, wanted).await;
    committed.errors.extend(located.errors);
    let mut ready = due.clone();
    for (group, offsets) in &mut ready {
        // Consumers begin as soon as an awaited offset is stored, so it must be the final one.
        offsets.retain(|id, found| {
            let is_released = release.is_none_or(|release| release.offset(group, *id).is_some());
            let at_destination = located.offsets.get(&(*id, found.offset));
            at_destination.is_some_and(|at_destination| {
                !is_awaited(group, *id) || (is_released && at_destination.offset >= found.offset)
            })
        });
    }
    let commits = ready
        .iter()
        .filter_map(|(group, offsets)| {
            let request = commit_request(group, offsets, &known[group], &located.offsets);
            (!request.topics.is_empty()).then_some((group, request))
        })
        .collect();
    let failed = send_all(context, commits, shares, &mut committed).await;
    let failed: BTreeSet<String> = failed.into_iter().cloned().collect();
    ready.retain(|group, _| !failed.contains(group));
    note_results(context, groups, &known, (&due, &ready), &mut committed);
    committed
}

/// Remembers which of the source's offsets are dealt with: those that were not `due`, and those
/// that were `sent` without an error.
fn note_results(
    context: &SyncContext,
    groups: &GroupOffsets,
    known: &LocalOffsets,
    (due, sent): (&GroupOffsets, &GroupOffsets),
    committed: &mut Committed,
) {
    let mut changes = context.shared.syncs.offset_changes.lock();
    let now = context.host.clock.now();
    for (group, offsets) in groups {
        let is_in_use = committed.in_use.contains(group);
        for (id, found) in offsets {
            let is_sent = sent.get(group).is_some_and(|sent| sent.contains_key(id));
            if due.get(group).is_some_and(|due| is_sent || !due.contains_key(id)) {
                let is_refused = is_in_use && due[group].contains_key(id);
                match known[group]
                    .get(id)
                    .filter(|at_destination| is_refused && **at_destination > found.offset)
                {
                    Some(at_destination) => {
                        changes.defer(*id, group, found.offset, *at_destination)
                    }
                    None => changes.end_deferral(*id, group),
                }
                changes.note(*id, group, found.offset, now);
                let is_ahead = known[group]
                    .get(id)
                    .is_some_and(|at_destination| *at_destination > found.offset);
                if is_ahead && !due[group].contains_key(id) {
                    committed.ahead.entry(id.topic_id).or_default().insert(group.clone());
                }
            } else {
                committed.incomplete.insert(*id);
            }
        }
    }
}

/// Sends each group's commit, and returns the groups that got an error.
pub(super) async fn send_all<'a>(
    context: &SyncContext,
    mut commits: Vec<(&'a String, OffsetCommitRequest)>,
    shares: &BTreeSet<String>,
    committed: &mut Committed,
) -> BTreeSet<&'a String> {
    // Commits that reach a shard together are replicated together.
    let image = context.host.image();
    commits.sort_by_cached_key(|(group, _)| locate::group_partition(&image, group));
    let mut failed = BTreeSet::new();
    for part in commits.chunks(COMMITS_MAX) {
        let sent =
            part.iter().map(|(group, request)| send(context, group, shares, request.clone()));
        for ((group, request), sent) in part.iter().zip(join_all(sent).await) {
            match sent {
                Ok(true) => {}
                Ok(false) => committed.note_in_use(group, request),
                Err(error) => {
                    committed.errors.push(error);
                    failed.insert(*group);
                }
            }
        }
    }
    failed
}

/// The source's offsets that replace those here, for each group whose offsets here are known.
fn due_offsets(
    context: &SyncContext,
    groups: &GroupOffsets,
    known: &LocalOffsets,
    origins: &Origins,
) -> GroupOffsets {
    let image = context.host.image();
    let changes = context.shared.syncs.offset_changes.lock();
    let due = groups.iter().filter_map(|(group, offsets)| {
        let known = known.get(group)?;
        let mut offsets = offsets.clone();
        offsets.retain(|id, found| match known.get(id) {
            Some(at_destination) if found.offset < *at_destination => {
                let has_moved =
                    origins.has_moved(group, *id) && image.forwards_writes(id.topic_id);
                let may_rewind = match has_moved {
                    true => changes.has_changed(*id, group, found.offset),
                    false => changes.may_rewind(*id, group, found.offset),
                };
                may_rewind || changes.is_deferred(*id, group, *at_destination)
            }
            at_destination => at_destination != Some(&found.offset),
        });
        Some((group.clone(), offsets))
    });
    due.collect()
}

/// Limits the offsets that move a group forward to those of the released round. A group without
/// any offset gets the log start, since `auto.offset.reset=latest` would skip all records. Returns
/// the groups that have nothing better than that.
fn hold_back(
    due: &mut GroupOffsets,
    known: &LocalOffsets,
    release: &Release,
    is_awaited: impl Fn(&str, TopicIdPartition) -> bool,
) -> BTreeMap<TopicId, BTreeSet<String>> {
    let mut at_log_start: BTreeMap<TopicId, BTreeSet<String>> = BTreeMap::new();
    for (group, offsets) in due {
        offsets.retain(|id, found| {
            let at_destination = known[group].get(id).copied();
            if at_destination.is_some_and(|at_destination| found.offset < at_destination) {
                return true;
            }
            if let Some(released) = release.offset(group, *id) {
                found.clone_from(released);
                return at_destination.is_none_or(|at_destination| at_destination < found.offset);
            }
            // Its consumers are waiting, and would begin with any offset that is stored.
            if is_awaited(group, *id) {
                return true;
            }
            let start = release.log_starts.get(id).map_or(START, |start| start.0);
            if at_destination.is_none_or(|at_destination| at_destination <= start)
                && start < found.offset
            {
                at_log_start.entry(id.topic_id).or_default().insert(group.clone());
            }
            *found = SourceOffset { offset: START, metadata: String::new() };
            at_destination.is_none()
        });
    }
    at_log_start
}

/// Like [`load_stored`], without the origins.
pub(super) async fn load_offsets(
    context: &SyncContext,
    groups: &[GroupQuery<'_>],
    errors: &mut Vec<Error>,
) -> LocalOffsets {
    load_stored(context, groups, errors).await.offsets
}

/// Like [`known_offsets`], but waits for coordinators that are loading.
pub(super) async fn load_stored(
    context: &SyncContext,
    groups: &[GroupQuery<'_>],
    errors: &mut Vec<Error>,
) -> StoredOffsets {
    let host = &context.host;
    if let Err(refusal) = locate::ensure_topic(host, ShardKind::Group, CALL_TIMEOUT).await {
        errors.push(refusal.into());
        return StoredOffsets::default();
    }
    let until = Instant::now() + LOADING_TIMEOUT;
    loop {
        let mut refused = Refused::default();
        let known = known_offsets(context, groups.to_vec(), &mut refused).await;
        if !refused.is_loading || Instant::now() >= until {
            errors.append(&mut refused.errors);
            return known;
        }
        tokio::time::sleep(LOADING_PAUSE).await;
    }
}

fn coordinator(image: &MetadataImage, group: &str) -> Option<NodeId> {
    let partition = locate::group_partition(image, group)?;
    locate::leader(image, ShardId { kind: ShardKind::Group, partition })
}

/// Why groups are left out.
#[derive(Default)]
struct Refused {
    errors: Vec<Error>,
    /// Whether a coordinator will be available soon: the first group creates its topic.
    is_loading: bool,
}

/// Like [`known_offsets`], without the reasons why groups are left out. Their types are
/// not known, so both are tried.
pub(super) async fn stored(context: &SyncContext, groups: &BTreeSet<String>) -> LocalOffsets {
    let groups = groups
        .iter()
        .flat_map(|name| [false, true].map(|is_share| GroupQuery { name, is_share }))
        .collect();
    known_offsets(context, groups, &mut Refused::default()).await.offsets
}

/// What the groups have committed here. A group whose coordinator does not respond is left out.
async fn known_offsets(
    context: &SyncContext,
    groups: Vec<GroupQuery<'_>>,
    refused: &mut Refused,
) -> StoredOffsets {
    let errors = &mut refused.errors;
    let mut coordinators: BTreeMap<(NodeId, bool), Vec<String>> = BTreeMap::new();
    for GroupQuery { name: group, is_share } in groups {
        match coordinator(&context.host.image(), group) {
            Some(node) => coordinators.entry((node, is_share)).or_default().push(group.to_owned()),
            None => errors.push(Problem::NoLocalCoordinator { group: group.to_owned() }.into()),
        }
    }
    let mut known = StoredOffsets::default();
    for ((node, is_share), names) in coordinators {
        let request = if is_share {
            let all = share_groups::all_of(&names);
            DescribeShareGroupOffsetsRequest { include_origins: true, ..all }.into()
        } else {
            OffsetFetchRequest { include_origins: true, ..OffsetFetchRequest::for_groups(&names) }
                .into()
        };
        let leads = |image: &MetadataImage| {
            names.iter().any(|group| coordinator(image, group) == Some(node))
        };
        let response =
            leader_client::call(&context.host, node, request, CALL_TIMEOUT, leads).await;
        let groups = match is_share {
            true => expect(response).map(|response| share_groups::as_commits(response, &|_| true)),
            false => expect(response).map(|response: OffsetFetchResponse| response.groups),
        };
        let groups = match groups {
            Ok(groups) => groups,
            Err(error) => {
                errors.push(error);
                continue;
            }
        };
        for group in groups {
            if group.error_code != 0 {
                let code = ErrorCode::from_code(group.error_code);
                refused.is_loading |= code.is_retriable();
                errors.push(refusal(&group.group_id, code));
                continue;
            }
            let origins = known.origins.of_group(&group.group_id);
            let offsets = known.offsets.entry(group.group_id).or_default();
            for topic in &group.topics {
                for found in &topic.partitions {
                    let partition = PartitionIndex(found.partition_index);
                    let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
                    offsets.insert(id, found.committed_offset);
                    origins.insert(id, OffsetOrigin::decode(&found.origin));
                }
            }
        }
    }
    known
}

fn commit_request(
    group: &str,
    offsets: &BTreeMap<TopicIdPartition, SourceOffset>,
    known: &BTreeMap<TopicIdPartition, i64>,
    located: &BTreeMap<(TopicIdPartition, i64), LocatedOffset>,
) -> OffsetCommitRequest {
    let mut topics: BTreeMap<TopicId, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (id, found) in offsets {
        let Some(at_destination) = located.get(&(*id, found.offset)) else { continue };
        // A lagging copy is no reason to rewind.
        if known
            .get(id)
            .is_some_and(|known| (at_destination.offset..=found.offset).contains(known))
        {
            continue;
        }
        topics.entry(id.topic_id).or_default().push(OffsetCommitRequestPartition {
            partition_index: id.partition.0,
            committed_offset: at_destination.offset,
            committed_leader_epoch: at_destination.leader_epoch,
            committed_metadata: Some(found.metadata.clone()),
        });
    }
    let topics = topics.into_iter().map(|(topic_id, partitions)| OffsetCommitRequestTopic {
        topic_id: topic_id.0,
        partitions,
        ..OffsetCommitRequestTopic::default()
    });
    OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

/// Returns false if the group has members here.
async fn send(
    context: &SyncContext,
    group: &str,
    shares: &BTreeSet<String>,
    request: OffsetCommitRequest,
) -> Result<bool, Error> {
    let Some(node) = coordinator(&context.host.image(), group) else {
        return Err(Problem::NoLocalCoordinator { group: group.to_owned() }.into());
    };
    let leads = |image: &MetadataImage| coordinator(image, group) == Some(node);
    let request = match shares.contains(group) {
        true => share_groups::as_change(&context.host.image(), request).into(),
        false => request.into(),
    };
    let response = leader_client::call(&context.host, node, request, CALL_TIMEOUT, leads).await;
    let codes: Vec<i16> = if shares.contains(group) {
        let response: AlterShareGroupOffsetsResponse = expect(response)?;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).chain([response.error_code]).collect()
    } else {
        let response: OffsetCommitResponse = expect(response)?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).collect()
    };
    match codes.into_iter().find(|code| *code != 0).map(ErrorCode::from_code) {
        None => Ok(true),
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => Ok(false),
        Some(code) => Err(refusal(group, code)),
    }
}

/// Why a group's offsets cannot be stored here, with the remedy if that will not pass by itself.
fn refusal(group: &str, code: ErrorCode) -> Error {
    let group = group.to_owned();
    Error::from(match code {
        ErrorCode::UnsupportedVersion => Problem::ShareGroupsDisabled { group },
        ErrorCode::GroupIdNotFound => Problem::GroupIdTaken { group },
        code => Problem::GroupRefused { group, code },
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn offsets_are_clamped_to_the_copied_range() {
        let id = |index| TopicIdPartition {
            topic_id: TopicId(Uuid::from_u128(1)),
            partition: PartitionIndex(index),
        };
        let found = |offset| SourceOffset { offset, metadata: "m".to_owned() };
        let offsets = BTreeMap::from([(id(0), found(9)), (id(1), found(9)), (id(2), found(9))]);
        let known = BTreeMap::from([(id(0), 4), (id(1), 7)]);
        let at_destination = |offset| LocatedOffset { offset, leader_epoch: 2 };
        // Partition 1 has only been copied up to what is committed, and 2 has no leader.
        let located =
            BTreeMap::from([((id(0), 9), at_destination(8)), ((id(1), 9), at_destination(7))]);
        let request = commit_request("g", &offsets, &known, &located);
        let partitions = &request.topics[0].partitions;
        assert_eq!((request.topics.len(), partitions.len()), (1, 1));
        let committed = &partitions[0];
        assert_eq!((committed.committed_offset, committed.committed_leader_epoch), (8, 2));
    }
}
