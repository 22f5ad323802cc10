//! Keeps clients from changing the offsets that a mirror's source owns. Every such request passes
//! through here. This file collects the facts, and `mirror::offset_ownership` decides.

pub(super) mod commits;
pub(super) mod joins;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::groups::{FetchedOffsets, ShareCommand};
use coordinator::shares::{ShareKey, ShareOperation};
use coordinator::{GroupCommand, GroupResponse};
use mirror::offset_ownership::{
    CopyStage, Judgement, Ruling, SourceGroup, StoredOffset, belongs_to_destination, rule,
};
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::{LeaveGroupRequest, OffsetCommitRequest};
use protocol::offset_origin::OffsetOrigin;
use raft::{MetadataImage, MirrorDesired, MirrorName, MirrorRole};

use super::{CALL_TIMEOUT, GroupError, call_coordinator};
use crate::coordinators::share_states;
use crate::host::copied_groups::ConsumerId;
use crate::mirrors::group_lookup::find_group;
use crate::mirrors::offsets::left_behind::record_deletion;
use crate::request::context::RequestContext;

/// For how long a ruling is used again, so that a busy client does not burden the source.
const RULING_MS: i64 = 1_000;

/// How long a group with provisional commits waits for the source, whose silence changes nothing.
const LOCAL_GROUP_TIMEOUT: Duration = Duration::from_millis(300);

/// The first version of LeaveGroup that takes a list of members.
const LEAVE_MEMBERS_VERSION: i16 = 3;

/// The explanation of a refusal, for the responses that can carry one.
const REFUSAL_MESSAGE: &str = "A mirror copies this group's offsets, and its \
    source owns them until the topic is stopped. Change them on the source, use another group.id \
    for a trial, or move the group with kafka-mirrors --stop --groups.";

const RETRY_MESSAGE: &str = "A mirror copies this group's offsets, and its source does not \
    respond, or a drain or a stop is running. Try again after the stop.";

/// Who wants to change a group's offsets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum Requester<'a> {
    /// A consumer that commits its position.
    Consumer(&'a ConsumerId),
    /// A tool, or a transaction that names no member.
    Outsider,
    /// A member of a share group. Even a fetch changes the group's state, because a record that
    /// was delivered too often is skipped.
    ShareMember,
    /// A tool that changes a share group.
    ShareOutsider,
}

impl Requester<'_> {
    fn is_share(self) -> bool {
        matches!(self, Requester::ShareMember | Requester::ShareOutsider)
    }
}

/// The partitions in which a change is not accepted.
pub(in crate::api) type Objections = BTreeMap<TopicIdPartition, Ruling>;

/// The origins of a group's offsets on this cluster.
type Origins = BTreeMap<TopicIdPartition, OffsetOrigin>;

/// The partitions of a request in one mirror, by how far their failover has come.
#[derive(Default)]
struct MirrorPartitions {
    copying: Vec<TopicIdPartition>,
    stopping: Vec<TopicIdPartition>,
    stopped: Vec<TopicIdPartition>,
}

/// One request to change a group's offsets.
struct Change<'a> {
    context: &'a RequestContext,
    image: Arc<MetadataImage>,
    group: &'a str,
    requester: Requester<'a>,
}

/// Checks a change of a group's offsets in these partitions. A mirror's own changes pass.
///
/// # Errors
/// The group's offsets here cannot be read, for example because its coordinator is elsewhere. Or
/// the requester is a member that has to join its group again.
pub(in crate::api) async fn check(
    context: &RequestContext,
    group: &str,
    requester: Requester<'_>,
    partitions: Vec<TopicIdPartition>,
) -> Result<Objections, ErrorCode> {
    let copied_groups = &context.broker.host.copied_groups;
    let mut objections = Objections::new();
    if context.is_from_mirror() {
        copied_groups.forget_rulings(group);
        return Ok(objections);
    }

    let change = Change { context, image: context.broker.host.image(), group, requester };
    for (mirror, partitions) in change.by_mirror(partitions) {
        objections.extend(Box::pin(change.check_copying(&mirror, &partitions.copying)).await?);
        objections.extend(Box::pin(change.check_stopping(&mirror, &partitions.stopping)).await?);
        objections.extend(Box::pin(change.check_stopped(&partitions.stopped)).await?);
    }
    objections.retain(|_, ruling| *ruling != Ruling::Accept);
    Ok(objections)
}

/// Like [`check`], for a request that fails as a whole.
pub(super) async fn check_all(
    context: &RequestContext,
    group: &str,
    requester: Requester<'_>,
    partitions: Vec<TopicIdPartition>,
) -> Result<(), GroupError> {
    let objections = Box::pin(check(context, group, requester, partitions)).await?;
    if objections.values().any(|ruling| *ruling == Ruling::Refuse) {
        Err(GroupError::new(Ruling::Refuse.code(), REFUSAL_MESSAGE))
    } else if objections.is_empty() {
        Ok(())
    } else {
        Err(GroupError::new(Ruling::Retry.code(), RETRY_MESSAGE))
    }
}

/// Checks and prepares the deletion of a group of any type, which changes all offsets that it has
/// here.
pub(super) async fn check_deletion(
    context: &RequestContext,
    group: &str,
) -> Result<(), GroupError> {
    let image = context.broker.host.image();
    let has_moved =
        image.mirror_names().any(|mirror| image.group_move(&mirror, group).is_to_destination);
    if !has_moved && !context.broker.host.copied_groups.is_selected(&image, group) {
        return Ok(());
    }

    let command = GroupCommand::Share(group.to_owned(), ShareCommand::ListPartitions);
    let response = call_coordinator(context, group, command, CALL_TIMEOUT).await?;
    let (requester, partitions) = if let GroupResponse::SharePartitions(topics) = response {
        let partitions = partitions_of(&image, topics.iter().map(|topic| &*topic.topic_name));
        (Requester::ShareOutsider, partitions)
    } else {
        let origins = committed_origins(context, group).await?;
        (Requester::Outsider, origins.into_keys().collect::<Vec<_>>())
    };

    check_all(context, group, requester, partitions.clone()).await?;
    prepare_deletion(context, group, partitions).await.map_err(GroupError::from)
}

/// Makes sure that no mirror copies the offsets of a moved group again that are about to be
/// deleted.
///
/// # Errors
/// The controller has not recorded that, so the request must be repeated.
pub(super) async fn prepare_deletion(
    context: &RequestContext,
    group: &str,
    partitions: Vec<TopicIdPartition>,
) -> Result<(), ErrorCode> {
    let is_recorded = Box::pin(record_deletion(&context.broker.host, group, partitions)).await;
    if is_recorded { Ok(()) } else { Err(Ruling::Retry.code()) }
}

/// The consumer that has sent a commit, if it is one. A commit without a member id may also be a
/// tool's, but only a consumer has read its offsets first, or knows its records' leader epochs.
fn consumer_of(
    context: &RequestContext,
    request: &OffsetCommitRequest,
    is_transactional: bool,
) -> Option<ConsumerId> {
    if !request.member_id.is_empty() {
        return Some(ConsumerId::Member(request.member_id.clone()));
    }
    // A refusal aborts a transaction, and its application then goes back by itself.
    if is_transactional {
        return None;
    }

    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|partition| partition.committed_leader_epoch >= 0) {
        return register_consumer(context);
    }
    context.connection.as_ref()?.consumer_number.get().copied().map(ConsumerId::Connection)
}

/// Notes that a client reads a group's offsets in partitions that it names, as a consumer does to
/// resume there. After the stop, that makes up for its refusals.
pub(super) fn note_resumption(context: &RequestContext, group: &str, topics: &[TopicId]) {
    let Some(consumer) = register_consumer(context) else { return };
    let host = &context.broker.host;
    let image = host.image();
    let has_resumed = |topic: TopicId| topics.contains(&topic) && !is_running(&image, topic);
    host.copied_groups.forget_refusals(group, &consumer, has_resumed);
}

fn register_consumer(context: &RequestContext) -> Option<ConsumerId> {
    let next_number = || context.broker.host.copied_groups.next_connection_number();
    let number = context.connection.as_ref()?.consumer_number.get_or_init(next_number);
    Some(ConsumerId::Connection(*number))
}

/// Whether a topic is a copy whose stop has not been requested.
fn is_running(image: &MetadataImage, topic: TopicId) -> bool {
    image.topics.by_id(topic).is_some_and(|topic| topic.is_running())
}

fn are_all_copies(image: &MetadataImage, partitions: &[TopicIdPartition]) -> bool {
    partitions.iter().all(|id| {
        image.mirror_of(id.topic_id, id.partition).is_some_and(|role| role.is_read_only())
    })
}

/// All partitions of those topics that exist.
pub(super) fn partitions_of<'a>(
    image: &MetadataImage,
    names: impl Iterator<Item = &'a str>,
) -> Vec<TopicIdPartition> {
    let topics = names.filter_map(|name| image.topics.by_name(name));
    topics.flat_map(|topic| topic.partitions_by_id().map(|(id, _)| id)).collect()
}

impl Change<'_> {
    /// Leaves out the partitions in which no mirror copies the group's offsets.
    fn by_mirror(
        &self,
        partitions: Vec<TopicIdPartition>,
    ) -> BTreeMap<MirrorName, MirrorPartitions> {
        let copied_groups = &self.context.broker.host.copied_groups;
        let mut mirrors: BTreeMap<TopicId, Option<MirrorName>> = BTreeMap::new();
        let mut by_mirror: BTreeMap<MirrorName, MirrorPartitions> = BTreeMap::new();
        for id in partitions {
            let mirror = mirrors
                .entry(id.topic_id)
                .or_insert_with(|| copied_groups.mirror_of(&self.image, self.group, id.topic_id));
            let Some(mirror) = mirror else { continue };

            let sorted = by_mirror.entry(mirror.clone()).or_default();
            match self.image.mirror_of(id.topic_id, id.partition) {
                Some(MirrorRole::Mirroring { desired: MirrorDesired::Stopped, .. }) => {
                    sorted.stopping.push(id);
                }
                Some(MirrorRole::Mirroring { .. }) => sorted.copying.push(id),
                Some(MirrorRole::Stopped { .. }) => sorted.stopped.push(id),
                Some(MirrorRole::Ordinary { .. }) | None => {}
            }
        }
        by_mirror
    }

    async fn check_copying(
        &self,
        mirror: &MirrorName,
        partitions: &[TopicIdPartition],
    ) -> Result<Objections, ErrorCode> {
        if partitions.is_empty() {
            return Ok(Objections::new());
        }

        let topics: BTreeSet<TopicId> = partitions.iter().map(|id| id.topic_id).collect();
        if let Some(ruling) = self.recent_ruling(mirror, &topics) {
            return Ok(for_each(partitions, ruling));
        }

        let stored = self.stored_offsets(mirror, partitions).await?;
        let last_move = self.image.group_move(mirror, self.group);
        let is_local = self.last_ruling(mirror) == Some(Ruling::Accept)
            && stored.iter().any(|offset| offset.is_local());
        let presence = if belongs_to_destination(last_move, &stored) {
            SourceGroup::Silent
        } else {
            Box::pin(self.ask_source(mirror, is_local)).await
        };

        // The stop may have begun meanwhile. The next attempt then finds out how far it is.
        let image = self.context.broker.host.image();
        let stage = if !topics.iter().all(|topic| is_running(&image, *topic)) {
            CopyStage::Stopping
        } else if self.is_moving(mirror, &topics) {
            CopyStage::Moving(presence)
        } else {
            CopyStage::Copying(presence)
        };
        let judgement = rule(stage, last_move, &stored, self.last_ruling(mirror));
        self.record(mirror, topics, judgement);
        let ruling = judgement.ruling;
        if ruling == Ruling::Refuse {
            let host = &self.context.broker.host;
            let now = host.clock.now();
            host.copied_groups.record_refused_group(&image, self.group, partitions[0], now);
        }
        Ok(for_each(partitions, ruling))
    }

    async fn ask_source(&self, mirror: &MirrorName, is_local: bool) -> SourceGroup {
        let broker = &self.context.broker;
        let Some(handle) = broker.mirrors.get(mirror) else { return SourceGroup::Silent };

        let lookup = find_group(&broker.host, &handle, self.group, self.requester.is_share());
        if is_local {
            tokio::time::timeout(LOCAL_GROUP_TIMEOUT, lookup).await.unwrap_or(SourceGroup::Silent)
        } else {
            lookup.await
        }
    }

    /// Whether the requester must survive until its group or its topics have moved: either is
    /// being drained, or the topics have just become mirror topics under a member.
    fn is_moving(&self, mirror: &MirrorName, topics: &BTreeSet<TopicId>) -> bool {
        let is_displaced = matches!(self.requester, Requester::Consumer(ConsumerId::Member(_)))
            && self
                .context
                .demoted_topic_request(topics.iter().copied())
                .is_some_and(|demoted| demoted.is_in_grace_period());
        let drains = &self.context.broker.host.drains;
        is_displaced
            || drains.is_draining_group(mirror, self.group)
            || topics.iter().any(|topic| drains.is_draining(*topic))
    }

    fn last_ruling(&self, mirror: &MirrorName) -> Option<Ruling> {
        let copied_groups = &self.context.broker.host.copied_groups;
        let (_, judgement) = copied_groups.last_ruling(&self.image, self.group, mirror)?;
        Some(judgement.ruling)
    }

    /// The source may have failed since a refusal, so that is only repeated to a consumer which
    /// has had one already.
    fn recent_ruling(&self, mirror: &MirrorName, topics: &BTreeSet<TopicId>) -> Option<Ruling> {
        let host = &self.context.broker.host;
        let (time, Judgement { ruling, .. }) =
            host.copied_groups.last_ruling(&self.image, self.group, mirror)?;
        let is_repeated = match (ruling, self.requester) {
            (Ruling::Refuse, _) if self.is_moving(mirror, topics) => false,
            (Ruling::Refuse, Requester::Consumer(consumer)) => {
                topics.is_subset(&host.copied_groups.refused_topics(self.group, consumer))
            }
            (Ruling::Accept, _) | (Ruling::Retry | Ruling::Refuse, Requester::ShareMember) => true,
            (Ruling::Retry | Ruling::Refuse, _) => false,
        };
        (is_repeated && host.clock.now().0 - time.0 < RULING_MS).then_some(ruling)
    }

    fn record(&self, mirror: &MirrorName, topics: BTreeSet<TopicId>, judgement: Judgement) {
        let host = &self.context.broker.host;
        let now = host.clock.now();
        host.copied_groups.record_ruling(&self.image, self.group, mirror, judgement, now);

        let Requester::Consumer(consumer) = self.requester else { return };
        if judgement.ruling == Ruling::Refuse {
            host.copied_groups.record_refusal(self.group, consumer, topics, now);
        } else if judgement.is_claim {
            host.copied_groups.forget_refusals(self.group, consumer, |id| topics.contains(&id));
        }
    }

    async fn check_stopping(
        &self,
        mirror: &MirrorName,
        partitions: &[TopicIdPartition],
    ) -> Result<Objections, ErrorCode> {
        if partitions.is_empty() {
            return Ok(Objections::new());
        }

        let stored = self.stored_offsets(mirror, partitions).await?;
        let last_move = self.image.group_move(mirror, self.group);
        let judgement = rule(CopyStage::Stopping, last_move, &stored, self.last_ruling(mirror));
        Ok(for_each(partitions, judgement.ruling))
    }

    /// A consumer that got a final refusal may be a trial, whose position is beyond records that
    /// the real group has not read. It must resume from the stored offsets before it commits. A
    /// member is made to, by its removal from the group. Nothing can make another consumer do so.
    async fn check_stopped(
        &self,
        partitions: &[TopicIdPartition],
    ) -> Result<Objections, ErrorCode> {
        let Requester::Consumer(consumer) = self.requester else { return Ok(Objections::new()) };
        if partitions.is_empty() {
            return Ok(Objections::new());
        }

        let copied_groups = &self.context.broker.host.copied_groups;
        let is_stopped = |topic: TopicId| !is_running(&self.image, topic);
        if !copied_groups.refused_topics(self.group, consumer).into_iter().any(is_stopped) {
            return Ok(Objections::new());
        }

        let ConsumerId::Member(member) = consumer else {
            return Ok(for_each(partitions, Ruling::Refuse));
        };
        remove_member(self.context, self.group, member).await?;
        copied_groups.forget_refusals(self.group, consumer, is_stopped);
        Err(ErrorCode::UnknownMemberId)
    }

    /// The group's offsets in the mirror's partitions. Those of a share group are spread over
    /// coordinators, so only the topics of the request are read.
    async fn stored_offsets(
        &self,
        mirror: &MirrorName,
        partitions: &[TopicIdPartition],
    ) -> Result<Vec<StoredOffset>, ErrorCode> {
        let origins = if self.requester.is_share() {
            self.share_origins(partitions).await?
        } else {
            committed_origins(self.context, self.group).await?
        };

        let stored = origins
            .into_iter()
            .filter_map(|(id, origin)| self.image.stored_offset(mirror, id, origin));
        Ok(stored.collect())
    }

    async fn share_origins(&self, partitions: &[TopicIdPartition]) -> Result<Origins, ErrorCode> {
        let topic_ids: BTreeSet<TopicId> = partitions.iter().map(|id| id.topic_id).collect();
        let ids: Vec<TopicIdPartition> = topic_ids
            .into_iter()
            .filter_map(|id| self.image.topics.by_id(id))
            .flat_map(|topic| topic.partitions_by_id().map(|(id, _)| id))
            .collect();
        let group: Arc<str> = Arc::from(self.group);
        let mut calls = Vec::new();
        for id in &ids {
            let group = Arc::clone(&group);
            let key = ShareKey { group, topic_id: id.topic_id.0, partition: id.partition.0 };
            calls.push((key, ShareOperation::Summarize));
        }

        let states = share_states::call_all(&self.context.broker.shards, calls).await;
        ids.into_iter().zip(states).map(|(id, state)| Ok((id, state?.origin))).collect()
    }
}

/// Makes a member join again. An error code alone would not do: in the consumer protocol, a member
/// gives up its positions only when its heartbeat fails.
async fn remove_member(
    context: &RequestContext,
    group: &str,
    member: &str,
) -> Result<(), ErrorCode> {
    let member = MemberIdentity { member_id: member.to_owned(), ..MemberIdentity::default() };
    let request = LeaveGroupRequest {
        group_id: group.to_owned(),
        members: vec![member],
        ..LeaveGroupRequest::default()
    };

    // The connection's next commit must not begin before the member is gone.
    let context = RequestContext { delivered: None, ..context.clone() };
    let command = GroupCommand::LeaveGroup { request, api_version: LEAVE_MEMBERS_VERSION };
    call_coordinator(&context, group, command, CALL_TIMEOUT).await?;
    Ok(())
}

fn for_each(partitions: &[TopicIdPartition], ruling: Ruling) -> Objections {
    partitions.iter().map(|id| (*id, ruling)).collect()
}

/// Reads the origins of all committed offsets from the group's coordinator on this node.
async fn committed_origins(context: &RequestContext, group: &str) -> Result<Origins, ErrorCode> {
    // The connection's next request must not begin before the change itself has been delivered.
    let context = RequestContext { delivered: None, ..context.clone() };
    let command = GroupCommand::FetchOffsets(OffsetFetchRequestGroup::all_offsets(group));
    let response = call_coordinator(&context, group, command, CALL_TIMEOUT).await?;
    let GroupResponse::FetchOffsets(FetchedOffsets { offsets, .. }) = response else {
        return Err(ErrorCode::UnknownServerError);
    };

    let mut origins = Origins::new();
    for topic in &offsets.topics {
        for committed in &topic.partitions {
            let partition = PartitionIndex(committed.partition_index);
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
            origins.insert(id, OffsetOrigin::decode(&committed.origin));
        }
    }
    Ok(origins)
}
