//! Predicts which groups would be rewound if mirroring started, either because a log is truncated
//! or because the first offset sync overwrites the group's offsets. Only offsets that clients have
//! committed on this cluster are considered, since a copied offset just follows the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicId, TopicIdPartition};
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use raft::MetadataImage;

use super::groups::{self, GroupOffsets, ReadPurpose};
use super::origins::Origins;
use super::stored::{GROUPS_PER_READ, GroupQuery, LocalReader, StoredOffsets};
use crate::host::leader_client;
use crate::mirrors::context::{CALL_TIMEOUT, MirrorContext};
use crate::mirrors::error::{Error, expect};
use crate::mirrors::guard;
use crate::mirrors::source::{CallError, SOURCE_TIMEOUT, loops};

/// The existing topics that a mirror's start would affect, and where it would truncate them.
#[derive(Default)]
pub(crate) struct PlannedStart {
    pub(crate) topics: BTreeSet<TopicId>,
    /// The offset at which each partition would be truncated.
    pub(crate) truncations: BTreeMap<TopicIdPartition, i64>,
}

/// What a start does to a group's offsets in one topic.
#[derive(Clone, Copy, Default)]
pub(crate) struct Rewind {
    /// How far it goes back, summed over all partitions.
    pub(crate) distance: i64,
    /// Whether the source's offsets make it repeat records that remain, or make a group that
    /// belongs to this cluster skip some.
    pub(crate) loses_progress: bool,
}

/// For each topic, the groups whose offsets a start changes.
pub(crate) type Rewinds = BTreeMap<TopicId, BTreeMap<String, Rewind>>;

/// What the source has of the topics that start.
struct AtSource {
    offsets: Arc<GroupOffsets>,
    /// The topics that it has mirrored from here, so that its groups have gone on from ours.
    continued: BTreeSet<TopicId>,
}

/// Predicts the rewinds by comparing this cluster's offsets with the source's. Changes nothing.
pub(crate) async fn predict(
    context: &MirrorContext,
    start: &PlannedStart,
) -> Result<Rewinds, Error> {
    let image = context.host.image();
    let listed = local_groups(context, &image).await?;
    let mut rewinds = Rewinds::new();
    if listed.is_empty() {
        return Ok(rewinds);
    }

    let queries: Vec<_> = listed.iter().map(GroupQuery::of).collect();
    let mut errors = Vec::new();
    let reader = LocalReader::open(context, &mut errors).await;
    let mut source = None;
    for queries in queries.chunks(GROUPS_PER_READ) {
        let mut stored = reader.read(queries, &mut errors).await;
        // Leave out the details: they may name groups that the caller is not allowed to see.
        if !errors.is_empty() {
            return Err(Problem::LocalOffsetsIncomplete.into());
        }
        keep_own_commits(&mut stored, context.mirror(), &image, start);
        if stored.offsets.values().all(BTreeMap::is_empty) {
            continue;
        }

        let source = match &source {
            Some(source) => source,
            None => &*source.insert(Box::pin(read_source(context, &image, start)).await?),
        };
        add_rewinds(&mut rewinds, context.mirror(), &image, start, &stored, source);
    }
    Ok(rewinds)
}

/// Keeps the offsets that clients have committed here, and that the start can change.
fn keep_own_commits(
    stored: &mut StoredOffsets,
    mirror: &str,
    image: &MetadataImage,
    start: &PlannedStart,
) {
    for (group, offsets) in &mut stored.offsets {
        let stays_here = stays_here(mirror, image, start, &stored.origins, group);
        offsets.retain(|id, _| {
            start.topics.contains(&id.topic_id)
                && (!stays_here || start.truncations.contains_key(id))
                && stored.origins.get(group, *id).is_some_and(|origin| !origin.is_copy())
        });
    }
}

fn add_rewinds(
    rewinds: &mut Rewinds,
    mirror: &str,
    image: &MetadataImage,
    start: &PlannedStart,
    stored: &StoredOffsets,
    source: &AtSource,
) {
    let patterns = image.group_patterns(mirror);
    for (group, offsets) in &stored.offsets {
        let is_own = image.owns_group(mirror, group, stored.origins.of(group));
        let is_selected = patterns.as_ref().is_some_and(|patterns| patterns.matches(group));
        let stays_here =
            (is_own && !is_selected) || stays_here(mirror, image, start, &stored.origins, group);
        for (&id, &current) in offsets {
            if image.topics.by_id(id.topic_id).is_none() {
                continue;
            }

            let keeps_progress = guard::keeps_progress(image, mirror, stored, group, id);
            let truncated = start.truncations.get(&id).map_or(current, |end| current.min(*end));
            let at_source = source.offsets.get(group).and_then(|offsets| offsets.get(&id));
            let predicted = match at_source.filter(|_| !stays_here) {
                None => truncated,
                // The sync keeps any progress that the group made locally during mirroring.
                Some(at_source) if keeps_progress => truncated.max(at_source.offset),
                // Otherwise the first sync overwrites the local offset.
                Some(at_source) => at_source.offset,
            };

            let skips =
                is_own && predicted > truncated && !source.continued.contains(&id.topic_id);
            let loses_progress = predicted < truncated || skips;
            if predicted < current || loses_progress {
                let by_group = rewinds.entry(id.topic_id).or_default();
                let rewind = by_group.entry(group.clone()).or_default();
                let distance = current.saturating_sub(predicted).max(0);
                rewind.distance = rewind.distance.saturating_add(distance);
                rewind.loses_progress |= loses_progress;
            }
        }
    }
}

/// Whether a group still belongs to this cluster after the start, which suspends its claims in the
/// stopped topics.
fn stays_here(
    mirror: &str,
    image: &MetadataImage,
    start: &PlannedStart,
    origins: &Origins,
    group: &str,
) -> bool {
    let mut origins = origins.of(group);
    origins.retain(|(id, _)| {
        !start.topics.contains(&id.topic_id)
            || image.topics.by_id(id.topic_id).is_some_and(|topic| topic.is_running())
    });
    image.owns_group(mirror, group, origins)
}

/// All groups of this cluster.
pub(super) async fn local_groups(
    context: &MirrorContext,
    image: &MetadataImage,
) -> Result<Vec<ListedGroup>, Error> {
    let Some(topic) = image.topics.by_name(raft::CONSUMER_OFFSETS) else {
        return Ok(Vec::new());
    };
    let coordinators: Option<BTreeSet<NodeId>> =
        topic.partitions.values().map(|partition| partition.leader).collect();
    let mut listed = Vec::new();
    for node in coordinators.ok_or(Problem::LocalCoordinatorsOffline)? {
        listed.extend(list_groups(context, node).await?);
    }
    Ok(listed)
}

async fn list_groups(context: &MirrorContext, node: NodeId) -> Result<Vec<ListedGroup>, Error> {
    let is_coordinator = |image: &MetadataImage| {
        let topic = image.topics.by_name(raft::CONSUMER_OFFSETS);
        topic.is_some_and(|topic| topic.led_by(node).next().is_some())
    };
    let request = ListGroupsRequest::default().into();
    let response = leader_client::call(&context.host, node, request, CALL_TIMEOUT, is_coordinator);
    let response: ListGroupsResponse = expect(response.await)?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response.groups),
        code => Err(Problem::LocalGroupsNotListed { node: node.0, code }.into()),
    }
}

/// A group that the source hides from the mirror is left out, because it is not copied either.
async fn read_source(
    context: &MirrorContext,
    image: &MetadataImage,
    start: &PlannedStart,
) -> Result<AtSource, Error> {
    let MirrorContext { host, client, .. } = context;
    let mut config = image.mirror_config(context.mirror())?;
    // An exclusion would only put off the loss, unless the group's move is recorded.
    if image.has_mirror_ownership_formats()
        && host.copied_groups.is_guarded(image, context.mirror())
    {
        config.groups_exclude.clear();
    }

    client.refresh(SOURCE_TIMEOUT).await.map_err(CallError::from)?;
    let topics = start.topics.iter().filter_map(|id| image.topics.by_id(*id));
    let topics: BTreeMap<&str, TopicId> = topics.map(|topic| (&*topic.name, topic.id)).collect();
    let offsets =
        match groups::read(context, image, &config, &topics, ReadPurpose::Comparison).await {
            Ok(source) if source.errors.len() > source.denied.len() => {
                return Err(Problem::SourceOffsetsIncomplete.into());
            }
            Ok(source) => source.offsets,
            Err(Error::Problem(Problem::GroupsHidden)) => Arc::default(),
            Err(error) => return Err(error),
        };

    let copies = loops::copies_from_here(host, client).await.unwrap_or_default();
    let continued = copies.iter().filter_map(|copy| topics.get(copy.topic_name.as_str()).copied());
    Ok(AtSource { offsets, continued: continued.collect() })
}
