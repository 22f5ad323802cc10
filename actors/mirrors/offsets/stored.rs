//! Reads and writes the offsets that this cluster's coordinators store for mirrored groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::{
    AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use protocol::offset_origin::OffsetOrigin;
use raft::MetadataImage;
use tokio::time::Instant;

use super::groups::SourceOffset;
use super::origins::Origins;
use super::own_groups::OwnGroups;
use super::share_groups;
use crate::coordinators::{ShardId, ShardKind, locate};
use crate::host::leader_client;
use crate::mirrors::context::{CALL_TIMEOUT, MirrorContext};
use crate::mirrors::error::{Error, expect};
use crate::mirrors::guard::ChangePermit;

/// How long a coordinator may take to load its state, and how often it is polled.
const LOADING_TIMEOUT: Duration = Duration::from_secs(5);
const LOADING_PAUSE: Duration = Duration::from_millis(100);

/// Commits in progress at a time. They leave room for other requests on a link.
const COMMITS_MAX: usize = net::LINK_REQUESTS_MAX / 2;

/// Groups of unknown size whose offsets are read at a time. [`StoredOffsets`] takes too much
/// memory to be read for all groups at once.
pub(super) const GROUPS_PER_READ: usize = 50;

/// The offsets that groups have committed here.
pub(in crate::mirrors) type LocalOffsets = BTreeMap<String, BTreeMap<TopicIdPartition, i64>>;

/// A group whose offsets on this cluster are to be read.
#[derive(Clone, Copy)]
pub(in crate::mirrors) struct GroupQuery<'a> {
    pub(in crate::mirrors) name: &'a str,
    /// Whether to read the start offsets of a share group, and not committed offsets.
    pub(in crate::mirrors) is_share: bool,
}

impl GroupQuery<'_> {
    pub(super) fn of(group: &ListedGroup) -> GroupQuery<'_> {
        let is_share = group.group_type.eq_ignore_ascii_case("share");
        GroupQuery { name: &group.group_id, is_share }
    }
}

/// The offsets here, and where they come from.
#[derive(Default)]
pub(in crate::mirrors) struct StoredOffsets {
    pub(in crate::mirrors) offsets: LocalOffsets,
    /// The metadata of the commits that have any.
    pub(super) metadata: BTreeMap<String, BTreeMap<TopicIdPartition, String>>,
    pub(in crate::mirrors) origins: Origins,
    /// The versions of the last changes that were forwarded to the source.
    pub(in crate::mirrors) versions: BTreeMap<String, BTreeMap<TopicIdPartition, i64>>,
    /// The groups whose clients have recently tried to change offsets that the source owns.
    pub(super) refused_groups: BTreeSet<String>,
    /// Whether the source owns the offsets, so that a client's commit never stands for a copy.
    pub(in crate::mirrors) is_guarded: bool,
    /// The metadata from when the offsets were read.
    pub(super) image: Arc<MetadataImage>,
}

impl StoredOffsets {
    fn add(&mut self, group: OffsetFetchResponseGroup) {
        let origins = self.origins.0.entry(group.group_id.clone()).or_default();
        let versions = self.versions.entry(group.group_id.clone()).or_default();
        let metadata = self.metadata.entry(group.group_id.clone()).or_default();
        let offsets = self.offsets.entry(group.group_id).or_default();
        for topic in &group.topics {
            for found in &topic.partitions {
                let partition = PartitionIndex(found.partition_index);
                let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
                offsets.insert(id, found.committed_offset);
                if let Some(text) = found.metadata.as_ref().filter(|text| !text.is_empty()) {
                    metadata.insert(id, text.clone());
                }
                versions.insert(id, found.local_version);
                origins.insert(id, OffsetOrigin::decode(&found.origin));
            }
        }
    }

    /// Whether the group's commit here has this offset and this metadata.
    pub(in crate::mirrors) fn has(
        &self,
        group: &str,
        id: TopicIdPartition,
        commit: &SourceOffset,
    ) -> bool {
        let offset = self.offsets.get(group).and_then(|offsets| offsets.get(&id));
        let metadata = self.metadata.get(group).and_then(|metadata| metadata.get(&id));
        offset == Some(&commit.offset)
            && metadata.map_or("", String::as_str) == commit.metadata
            && !self.must_be_replaced(group, id)
    }

    /// Whether writing this commit would change anything.
    pub(in crate::mirrors) fn needs(
        &self,
        group: &str,
        id: TopicIdPartition,
        commit: &SourceOffset,
    ) -> bool {
        !self.has(group, id, commit) || self.awaits_confirmation(group, id, commit)
    }

    /// Whether a swapped offset still counts as progress that the source may lack, although the
    /// source has reached it. Copying it once more ends that, so that later resets are followed.
    pub(in crate::mirrors) fn awaits_confirmation(
        &self,
        group: &str,
        id: TopicIdPartition,
        commit: &SourceOffset,
    ) -> bool {
        self.origins.get(group, id).is_some_and(|origin| {
            // A coordinator skips a copy that only repeats a transaction's offset.
            origin.is_swapped
                && origin.may_be_raised
                && origin.is_copy()
                && origin.transaction_offset < commit.offset
        })
    }

    /// Whether a client has committed an offset that the source owns. That was before the mirror
    /// started or the group was returned, or while the source was silent.
    pub(in crate::mirrors) fn must_be_replaced(&self, group: &str, id: TopicIdPartition) -> bool {
        self.is_guarded && self.origins.get(group, id).is_some_and(|origin| !origin.is_copy())
    }

    /// If a client has committed such an offset since the mirror's last start, the offset to go
    /// back to. A commit from when the topic was writable is real progress, and is not taken back.
    pub(super) fn before_local_commit(&self, group: &str, id: TopicIdPartition) -> Option<i64> {
        let origin = self.origins.get(group, id)?;
        let mirror = &self.image.topics.by_id(id.topic_id)?.mirror.as_ref()?.mirror;
        let has_moved = self.image.group_move(mirror, group).is_to_destination;
        let is_local = self.is_guarded
            && !has_moved
            && self.image.stored_offset(mirror, id, origin)?.is_local();
        is_local.then(|| origin.copied_offset.max(crate::mirrors::locate::START))
    }
}

/// The result of the commits.
#[derive(Default)]
pub(super) struct Committed {
    /// An error for each group or node that refused.
    pub(super) errors: Vec<Error>,
    /// Groups with members here: only they may commit.
    pub(super) in_use: BTreeSet<String>,
    /// The groups of `in_use`, by the topics in which their offsets were refused.
    pub(super) refused: BTreeMap<TopicId, BTreeSet<String>>,
    /// Groups whose clients here were refused, by the topics that they read at the source.
    pub(super) on_trial: BTreeMap<TopicId, BTreeSet<String>>,
    /// Groups that stay ahead of the source's, by topic.
    pub(super) ahead: BTreeMap<TopicId, BTreeSet<String>>,
    /// Groups that are at the log start while their offsets wait for records, by topic.
    pub(super) at_log_start: BTreeMap<TopicId, BTreeSet<String>>,
    /// The source's groups that were left out, because they belong to this cluster.
    pub(super) own_groups: OwnGroups,
    /// Partitions in which an offset is still to be copied.
    pub(super) incomplete: BTreeSet<TopicIdPartition>,
}

impl Committed {
    fn add_group_in_use(&mut self, group: &str, request: &OffsetCommitRequest) {
        self.in_use.insert(group.to_owned());
        for topic in &request.topics {
            self.refused.entry(TopicId(topic.topic_id)).or_default().insert(group.to_owned());
        }
    }
}

/// Sends each group's commit, and returns the groups that got an error.
pub(super) async fn send_all<'a>(
    context: &MirrorContext,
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
                Ok(CopyOutcome::Stored) => {}
                Ok(CopyOutcome::Outdated) => {
                    failed.insert(*group);
                }
                Ok(CopyOutcome::GroupInUse) => committed.add_group_in_use(group, request),
                Err(error) => {
                    committed.errors.push(error);
                    failed.insert(*group);
                }
            }
        }
    }
    failed
}

/// Reads offsets in one or more steps. These share the time for which they wait for coordinators
/// that are loading.
pub(super) struct LocalReader<'a> {
    context: &'a MirrorContext,
    /// `None` if the offsets topic could not be created, so that nothing can be read.
    until: Option<Instant>,
}

impl<'a> LocalReader<'a> {
    /// Creates the offsets topic if it is missing.
    pub(super) async fn open(context: &'a MirrorContext, errors: &mut Vec<Error>) -> Self {
        let created = locate::ensure_topic(&context.host, ShardKind::Group, CALL_TIMEOUT).await;
        if let Err(refusal) = created {
            errors.push(refusal.into());
            return LocalReader { context, until: None };
        }
        LocalReader { context, until: Some(Instant::now() + LOADING_TIMEOUT) }
    }

    /// Like [`read_stored`], but waits for coordinators that are loading.
    pub(super) async fn read(
        &self,
        groups: &[GroupQuery<'_>],
        errors: &mut Vec<Error>,
    ) -> StoredOffsets {
        let Some(until) = self.until else { return StoredOffsets::default() };
        loop {
            let mut refused = Refused::default();
            let known = read_stored(self.context, groups.to_vec(), &mut refused).await;
            if !refused.is_loading || Instant::now() >= until {
                errors.append(&mut refused.errors);
                return known;
            }
            tokio::time::sleep(LOADING_PAUSE).await;
        }
    }
}

pub(in crate::mirrors) fn coordinator(image: &MetadataImage, group: &str) -> Option<NodeId> {
    let partition = locate::group_partition(image, group)?;
    locate::leader(image, ShardId { kind: ShardKind::Group, partition })
}

/// Why groups are left out.
#[derive(Default)]
struct Refused {
    errors: Vec<Error>,
    /// Whether a coordinator is still loading, as it is while the offsets topic is new.
    is_loading: bool,
}

/// Like [`read_stored`], without the reasons why groups are left out. The groups' types are not
/// known, so each is queried both as a consumer group and as a share group.
pub(super) async fn current_offsets(
    context: &MirrorContext,
    groups: &BTreeSet<String>,
) -> LocalOffsets {
    let groups: Vec<_> = groups.iter().collect();
    let mut offsets = LocalOffsets::new();
    for names in groups.chunks(GROUPS_PER_READ) {
        let queries = names
            .iter()
            .flat_map(|name| [false, true].map(|is_share| GroupQuery { name, is_share }))
            .collect();
        offsets.extend(read_stored(context, queries, &mut Refused::default()).await.offsets);
    }
    offsets
}

/// Reads the offsets that the groups have committed here. A group whose coordinator does not
/// respond is left out.
async fn read_stored(
    context: &MirrorContext,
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
    let image = context.host.image();
    let is_guarded = context.host.copied_groups.is_guarded(&image, context.mirror());
    let mut known = StoredOffsets { is_guarded, image, ..StoredOffsets::default() };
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
        let groups = if is_share {
            expect(response).map(|response| share_groups::as_commits(response, &|_| true))
        } else {
            expect(response).map(|response: OffsetFetchResponse| {
                known.refused_groups.extend(response.refused_groups);
                response.groups
            })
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
            known.add(group);
        }
    }
    known
}

enum CopyOutcome {
    Stored,
    GroupInUse,
    /// The group's coordinator, its owner or a partition's history has changed since the source
    /// was read, or that coordinator's metadata lags.
    Outdated,
}

async fn send(
    context: &MirrorContext,
    group: &str,
    shares: &BTreeSet<String>,
    request: OffsetCommitRequest,
) -> Result<CopyOutcome, Error> {
    let Some(node) = coordinator(&context.host.image(), group) else {
        return Err(Problem::NoLocalCoordinator { group: group.to_owned() }.into());
    };
    let leads = |image: &MetadataImage| coordinator(image, group) == Some(node);
    let request = if shares.contains(group) {
        share_groups::as_change(&context.host.image(), request).into()
    } else {
        request.into()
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
        None => Ok(CopyOutcome::Stored),
        Some(ErrorCode::UnstableOffsetCommit) => Ok(CopyOutcome::Outdated),
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => Ok(CopyOutcome::GroupInUse),
        Some(code) => Err(refusal(group, code)),
    }
}

/// Deletes the start offsets of a share group in these topics.
pub(super) async fn delete_start_offsets(
    context: &MirrorContext,
    _permit: &ChangePermit,
    group: &str,
    topics: &BTreeSet<TopicId>,
) -> Result<(), Error> {
    let image = context.host.image();
    let Some(node) = coordinator(&image, group) else {
        return Err(Problem::NoLocalCoordinator { group: group.to_owned() }.into());
    };
    // A topic that has been stopped meanwhile belongs to its clients here.
    let running = topics.iter().filter_map(|id| image.topics.by_id(*id));
    let topics = running
        .filter(|topic| topic.is_running())
        .map(|topic| DeleteShareGroupOffsetsRequestTopic { topic_name: topic.name.to_string() })
        .collect();
    let request = DeleteShareGroupOffsetsRequest { group_id: group.to_owned(), topics };

    let leads = |image: &MetadataImage| coordinator(image, group) == Some(node);
    let response = leader_client::call(&context.host, node, request.into(), CALL_TIMEOUT, leads);
    // The only error of a topic is that the group has no offsets in it.
    let response: DeleteShareGroupOffsetsResponse = expect(response.await)?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(()),
        code => Err(refusal(group, code)),
    }
}

/// Why a group's offsets cannot be stored here, with the remedy if that will not pass by itself.
fn refusal(group: &str, code: ErrorCode) -> Error {
    let group = group.to_owned();
    Error::from(match code {
        ErrorCode::UnsupportedVersion => Problem::ShareGroupsDisabled { group },
        ErrorCode::GroupIdNotFound => Problem::GroupIdTaken { group },
        ErrorCode::OffsetMetadataTooLarge => Problem::CommitMetadataTooLarge { group },
        code => Problem::GroupRefused { group, code },
    })
}
