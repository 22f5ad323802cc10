//! Checks a consumer's commit, and acts on a final refusal. That is stored, because the consumer
//! may be a trial. A member that can commit nowhere also loses its partitions.

use std::collections::BTreeSet;

use coordinator::groups::{DescribeApi, GroupDescription, GroupKind, topics_of_subscription};
use mirror::offset_ownership::Ruling;
use protocol::error_code::ErrorCode;
use protocol::ids::{TopicId, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;

use super::{
    Objections, Requester, are_all_copies, consumer_of, is_running, partitions_of, remove_member,
    stored,
};
use crate::api::groups::request_descriptions;
use crate::coordinators::locate::group_partition;
use crate::host::copied_groups::ConsumerId;
use crate::request::context::RequestContext;

/// The most topics of one refused commit that are stored. All consumers share the room for them.
const STORED_TOPICS_MAX: usize = 32;

/// For how long the refused consumers take to arrive at a new coordinator. Later, a
/// new connection is a restart: a consumer that seeks by itself gives no other sign of one.
const ARRIVAL_MS: i64 = 30_000;

/// Like [`super::check`], for a commit in these partitions.
pub(in crate::api::groups) async fn check(
    context: &RequestContext,
    request: &OffsetCommitRequest,
    is_transactional: bool,
    partitions: Vec<TopicIdPartition>,
) -> Result<Objections, ErrorCode> {
    let group = request.group_id.as_str();
    let Some(consumer) = consumer_of(context, request, is_transactional) else {
        return Box::pin(super::check(context, group, Requester::Outsider, partitions)).await;
    };

    recall(context, group, &consumer);
    let requester = Requester::Consumer(&consumer);
    let checked = Box::pin(super::check(context, group, requester, partitions)).await;
    Box::pin(lift_forgotten(context, group, Some(&consumer))).await;
    let objections = checked?;

    let image = context.broker.host.image();
    let refused: BTreeSet<TopicId> = objections
        .iter()
        .filter(|(id, ruling)| **ruling == Ruling::Refuse && is_running(&image, id.topic_id))
        .map(|(id, _)| id.topic_id)
        .collect();
    let Some(&topic) = refused.first() else { return Ok(objections) };

    if let ConsumerId::Member(member) = &consumer
        && Box::pin(commits_nowhere(context, group, member)).await
        && Box::pin(stored::let_wait(context, group, topic)).await
    {
        Box::pin(remove_member(context, group, member)).await?;
        return Err(ErrorCode::UnknownMemberId);
    }
    Box::pin(store_refusal(context, group, &consumer, refused)).await;
    Ok(objections)
}

/// Notes that a client reads a group's offsets. On a connection without refusals, it is a consumer
/// that begins there, and must not inherit those of an earlier one with its address and id.
pub(in crate::api::groups) async fn note_read(context: &RequestContext, group: &str) {
    let host = &context.broker.host;
    let Some(connection) = &context.connection else { return };
    let consumer = connection.consumer_number.get().copied().map(ConsumerId::Connection);
    if let Some(consumer) = &consumer {
        // The entry keeps `recall` away if the controller does not respond.
        host.copied_groups.record_refusal(group, consumer, BTreeSet::new(), host.clock.now());
    }
    lift_forgotten(context, group, consumer.as_ref()).await;
}

/// Takes over the stored refusals of a consumer that this coordinator does not know.
fn recall(context: &RequestContext, group: &str, consumer: &ConsumerId) {
    let host = &context.broker.host;
    let image = host.image();
    if !image.refused_members.has_group(group) || host.copied_groups.knows(group, consumer) {
        return;
    }

    let prefix = stored::commit_prefix(context, Some(consumer));
    let mut entries = image.refused_members.with_prefix(group, &prefix);
    entries.retain(|entry| stored::applies(host, entry));
    let now = host.clock.now();
    if matches!(consumer, ConsumerId::Connection(_)) {
        // Without its mirror, an entry could never be lifted.
        entries.retain(|entry| image.mirror_exists(&entry.mirror));
        let shard = group_partition(&image, group);
        let since = shard.and_then(|shard| host.copied_groups.coordinates_since(shard));
        if since.is_some_and(|since| now.0 - since.0 > ARRIVAL_MS) {
            return;
        }
    }
    if !entries.is_empty() {
        let topics = entries.iter().map(|entry| entry.topic_id).collect();
        host.copied_groups.record_refusal(group, consumer, topics, now);
    }
}

/// Erases the stored refusals that no longer count on this coordinator.
async fn lift_forgotten(context: &RequestContext, group: &str, consumer: Option<&ConsumerId>) {
    let host = &context.broker.host;
    let image = host.image();
    if !image.refused_members.has_group(group) {
        return;
    }

    let prefix = stored::commit_prefix(context, consumer);
    let mut entries = image.refused_members.with_prefix(group, &prefix);
    if let Some(consumer) = consumer {
        let refused = host.copied_groups.refused_topics(group, consumer);
        entries.retain(|entry| !refused.contains(&entry.topic_id));
    }
    stored::lift(host, entries).await;
}

async fn store_refusal(
    context: &RequestContext,
    group: &str,
    consumer: &ConsumerId,
    topics: BTreeSet<TopicId>,
) {
    // A client that was here before the start is no trial. It may follow the topics to the source
    // and back, without ever reading its offsets again.
    let demoted = context.demoted_topic_request(topics.iter().copied());
    let is_displaced = demoted.is_some_and(|demoted| demoted.is_on_old_connection());
    if is_displaced && matches!(consumer, ConsumerId::Connection(_)) {
        return;
    }

    let host = &context.broker.host;
    let prefix = stored::commit_prefix(context, Some(consumer));
    let topics = topics.into_iter().take(STORED_TOPICS_MAX);
    let entries: Vec<_> = topics.map(|topic| (format!("{prefix}{}", topic.0), topic)).collect();
    stored::add(host, group, entries).await;
}

/// Whether the source owns all that a member subscribes to, so that it could not join now.
async fn commits_nowhere(context: &RequestContext, group: &str, member: &str) -> bool {
    let Some(topics) = Box::pin(subscription(context, group, member)).await else { return false };
    let image = context.broker.host.image();
    let partitions = partitions_of(&image, topics.iter().map(String::as_str));
    if partitions.is_empty() || !are_all_copies(&image, &partitions) {
        return false;
    }

    let consumer = ConsumerId::Member(member.to_owned());
    let requester = Requester::Consumer(&consumer);
    let checked = Box::pin(super::check(context, group, requester, partitions.clone())).await;
    checked.is_ok_and(|objections| partitions.iter().all(|id| objections.contains_key(id)))
}

/// The topics of a member of a consumer group or a stable classic group. A pattern stands for all
/// topics that the group reads.
async fn subscription(context: &RequestContext, group: &str, member: &str) -> Option<Vec<String>> {
    let classic = DescribeApi::Classic { api_version: 0 };
    if let GroupDescription::Classic(described) = describe(context, classic, group).await?
        && let Some(found) = described.members.iter().find(|found| found.member_id == member)
    {
        return Some(topics_of_subscription(&described.protocol_type, &found.member_metadata));
    }

    let modern = DescribeApi::Modern(GroupKind::Consumer);
    let GroupDescription::Consumer(described) = describe(context, modern, group).await? else {
        return None;
    };
    let found = described.members.iter().find(|found| found.member_id == member)?;
    let mut topics: BTreeSet<&String> = found.subscribed_topic_names.iter().collect();
    if found.subscribed_topic_regex.as_ref().is_some_and(|regex| !regex.is_empty()) {
        let targets =
            described.members.iter().flat_map(|other| &other.target_assignment.topic_partitions);
        topics.extend(targets.map(|topic| &topic.topic_name));
    }
    Some(topics.into_iter().cloned().collect())
}

async fn describe(
    context: &RequestContext,
    api: DescribeApi,
    group: &str,
) -> Option<GroupDescription> {
    // The connection's next request must not begin before the commit itself has been delivered.
    let context = RequestContext { delivered: None, ..context.clone() };
    Box::pin(request_descriptions(&context, api, &[group.to_owned()])).await.pop()?.ok()
}
