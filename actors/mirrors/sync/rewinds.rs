//! Predicts which groups a start sets back, by its truncations and by its first copy of offsets.
//! Only offsets that clients have committed here count: a copy just follows the source.

use std::collections::{BTreeMap, BTreeSet};

use mirror::push_back::PushPhase;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicId, TopicIdPartition};
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use raft::{MetadataImage, ResourceKind};

use super::offsets::{self, GroupOffsets, StoredOffsets};
use super::{CALL_DEADLINE, SOURCE_DEADLINE, SyncContext, expect, explain, groups, join_errors};
use crate::host::leader_client;
use crate::mirrors::source_check::OFFSETS_TOPIC;

/// What a start does to existing topics.
#[derive(Default)]
pub(crate) struct Start {
    pub(crate) topics: BTreeSet<TopicId>,
    /// The offsets at which it truncates partitions.
    pub(crate) truncations: BTreeMap<TopicIdPartition, i64>,
}

/// For each topic, the groups that go back, and by how many offsets in all partitions together.
pub(crate) type Rewinds = BTreeMap<TopicId, BTreeMap<String, i64>>;

/// Compares the offsets here with the source's. Changes nothing.
pub(crate) async fn predict(context: &SyncContext, start: &Start) -> Result<Rewinds, String> {
    let image = context.host.image();
    let StoredOffsets { mut offsets, origins } = local_offsets(context, &image).await?;
    for (group, offsets) in &mut offsets {
        offsets.retain(|id, _| {
            start.topics.contains(&id.topic_id)
                && origins.get(group, *id).is_some_and(|origin| !origin.is_copy())
        });
    }
    if offsets.values().all(BTreeMap::is_empty) {
        return Ok(Rewinds::new());
    }
    let source = source_offsets(context, &image, start).await?;
    let forwards =
        config::forwards_writes(image.configs.settings(ResourceKind::Mirror, context.mirror()));
    let mut rewinds = Rewinds::new();
    for (group, offsets) in &offsets {
        for (&id, &here) in offsets {
            let Some(topic) = image.topics.by_id(id.topic_id) else { continue };
            let is_active = topic.is_active_in(context.mirror());
            let pushed_from = first_pushed_offset(&image, id).filter(|_| !is_active);
            let truncated = start.truncations.get(&id).map_or(here, |end| here.min(*end));
            let after = match source.get(group).and_then(|offsets| offsets.get(&id)) {
                None => truncated,
                // The push-back has translated the offset, so it stands for the same record.
                Some(there) if pushed_from.is_some_and(|first| there.offset >= first) => here,
                Some(there) if pushed_from.is_some() => there.offset,
                Some(there) if is_active || (forwards && origins.has_moved(group, id)) => {
                    truncated.max(there.offset)
                }
                Some(there) => there.offset,
            };
            if after < here {
                let distance = rewinds.entry(id.topic_id).or_default().entry(group.clone());
                let distance = distance.or_default();
                *distance = distance.saturating_add(here.saturating_sub(after));
            }
        }
    }
    Ok(rewinds)
}

/// Where the copy ended, if a push-back has finished. Below that, both logs have the same offsets.
fn first_pushed_offset(image: &MetadataImage, id: TopicIdPartition) -> Option<i64> {
    let stop = image.topics.partition(id)?.stop.last()?;
    let phase = image.mirror_of(id.topic_id, id.partition)?.push_phase()?;
    (phase == PushPhase::Finished).then(|| stop.last_mirrored_offset.next().0)
}

/// The offsets of all groups of this cluster.
async fn local_offsets(
    context: &SyncContext,
    image: &MetadataImage,
) -> Result<StoredOffsets, String> {
    let Some(topic) = image.topics.by_name(OFFSETS_TOPIC) else {
        return Ok(StoredOffsets::default());
    };
    let coordinators: Option<BTreeSet<NodeId>> =
        topic.partitions.values().map(|partition| partition.leader).collect();
    let mut listed = Vec::new();
    for node in coordinators.ok_or("some groups have no coordinator on this cluster")? {
        listed.extend(list_groups(context, node).await?);
    }
    let is_share = |group: &ListedGroup| group.group_type.eq_ignore_ascii_case("share");
    let names = Vec::from_iter(listed.iter().map(|group| (&group.group_id, is_share(group))));
    let mut errors = Vec::new();
    let stored = offsets::load_stored(context, &names, &mut errors).await;
    // The errors may name groups, which not every caller may see.
    join_errors(errors).or(Err("this cluster did not report the offsets of all groups"))?;
    Ok(stored)
}

async fn list_groups(context: &SyncContext, node: NodeId) -> Result<Vec<ListedGroup>, String> {
    let coordinates = |image: &MetadataImage| {
        let topic = image.topics.by_name(OFFSETS_TOPIC);
        topic.is_some_and(|topic| topic.led_by(node).next().is_some())
    };
    let request = ListGroupsRequest::default().into();
    let response = leader_client::call(&context.host, node, request, CALL_DEADLINE, coordinates);
    let response: ListGroupsResponse = expect(response.await)?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response.groups),
        code => Err(format!("node {node} did not list its groups: {}", code.message())),
    }
}

async fn source_offsets(
    context: &SyncContext,
    image: &MetadataImage,
    start: &Start,
) -> Result<GroupOffsets, String> {
    let config = image.mirror_config(context.mirror()).map_err(|error| error.to_string())?;
    context.client.refresh(SOURCE_DEADLINE).await.map_err(|error| explain(error.into()))?;
    let topics = start.topics.iter().filter_map(|id| image.topics.by_id(*id));
    let topics: BTreeMap<&str, TopicId> = topics.map(|topic| (&*topic.name, topic.id)).collect();
    let source = groups::read(&context.client, &config, &topics, None).await?;
    join_errors(source.errors).or(Err("the source did not report the offsets of all groups"))?;
    Ok(source.offsets)
}
