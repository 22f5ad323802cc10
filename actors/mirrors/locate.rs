//! Has the leaders of mirrored partitions locate the source's offsets in their logs. Decides which
//! topics consist only of copies, so that the source's partitions and settings may be applied to
//! them. Also queries where the source's logs end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use mirror::standby::watermarks::{Watermark, Watermarks};
use protocol::api::Request;
use protocol::ids::{NodeId, Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::locate_offsets_request::{LocatePartition, LocateTopic};
use protocol::messages::locate_offsets_response::LocatedOffset;
use protocol::messages::{LocateOffsetsRequest, LocateOffsetsResponse};
use raft::{MetadataImage, TopicImage};

use super::context::{CALL_TIMEOUT, MirrorContext};
use super::error::{Error, expect};
use super::source;
use super::source::scan::MetadataScan;
use crate::host::leader_client;
use crate::partition::mirror::services::SourcePartition;

/// Offsets that are located at a log's start, and at its high watermark.
pub(super) const START: i64 = 0;
pub(super) const END: i64 = i64::MAX;

/// A partition that is a copy of the source's.
#[derive(Clone, Copy)]
pub(super) struct CopyState {
    pub(super) is_mirroring: bool,
    pub(super) last_stable: Offset,
}

/// The responses of the partitions' leaders.
#[derive(Default)]
pub(super) struct Located {
    /// Where their logs have the source's offsets.
    pub(super) offsets: BTreeMap<(TopicIdPartition, i64), LocatedOffset>,
    /// The partitions that are copies of the source's.
    pub(super) copies: BTreeMap<TopicIdPartition, CopyState>,
    /// Why nodes did not respond.
    pub(super) errors: Vec<Error>,
    /// The topics that have records which the source has lost.
    pub(super) with_lost_records: BTreeSet<TopicId>,
    /// Whether a log has diverged from the source's, and is still being compared with it.
    pub(super) may_have_lost_records: bool,
}

impl Located {
    /// Whether all partitions of a topic are MIRRORING.
    pub(super) fn is_mirroring(&self, topic: &Arc<TopicImage>) -> bool {
        ids(topic).iter().all(|id| self.copies.get(id).is_some_and(|copy| copy.is_mirroring))
    }

    /// The high watermark of a copy, in the result of [`log_bounds`].
    pub(super) fn end(&self, id: TopicIdPartition) -> Option<Offset> {
        self.offsets.get(&(id, END)).map(|end| Offset(end.offset))
    }
}

/// Active topics, by what is true of all their partitions.
pub(super) struct CopiedTopics {
    /// They are copies.
    pub(super) all: BTreeSet<TopicId>,
    /// They are also MIRRORING.
    pub(super) mirroring: BTreeSet<TopicId>,
}

/// The active topics all of whose partitions are copies. Others may have records of their own,
/// which settings from the source could delete.
pub(super) async fn copied_topics(context: &MirrorContext) -> CopiedTopics {
    let image = context.host.image();
    let topics: BTreeMap<TopicId, Vec<TopicIdPartition>> =
        image.active_topics(context.mirror()).map(|topic| (topic.id, ids(topic))).collect();
    let wanted = topics.values().flatten().map(|id| (*id, Vec::new())).collect();
    let copies = locate_offsets(context, wanted).await.copies;
    let having = |holds: fn(Option<&CopyState>) -> bool| {
        let found = topics.iter().filter(|(_, ids)| ids.iter().all(|id| holds(copies.get(id))));
        found.map(|(topic, _)| *topic).collect()
    };
    CopiedTopics {
        all: having(|copy| copy.is_some()),
        mirroring: having(|copy| copy.is_some_and(|copy| copy.is_mirroring)),
    }
}

/// Whether the logs of these partitions have been compared with the source's, and are copies.
pub(super) async fn are_copies(context: &MirrorContext, ids: &[TopicIdPartition]) -> bool {
    let wanted = ids.iter().map(|id| (*id, Vec::new())).collect();
    let copies = locate_offsets(context, wanted).await.copies;
    ids.iter().all(|id| copies.contains_key(id))
}

/// Locates [`START`] and [`END`] in all partitions of the active topics.
pub(super) async fn log_bounds(context: &MirrorContext) -> Located {
    let image = context.host.image();
    let wanted = image.active_topics(context.mirror()).flat_map(ids);
    let wanted = wanted.map(|id| (id, vec![START, END])).collect();
    locate_offsets(context, wanted).await
}

/// Lets partitions of `mirror.offset.topics` be copied up to these ends. Best effort: every round
/// raises the limits again.
pub(super) async fn raise_copy_limits(context: &MirrorContext, ends: &Watermarks) {
    let image = context.host.image();
    let mut requested = Vec::new();
    for ((topic, partition), end) in &ends.0 {
        if let (Some(topic_id), Watermark::At(end)) = (image.topics.id_of(topic), end) {
            let limit =
                LocatePartition { partition: partition.0, offsets: Vec::new(), copy_limit: end.0 };
            requested.push((topic_id, limit));
        }
    }
    call_leaders(context, requested).await;
}

/// Queries the source's high watermarks for all partitions of these mirror topics.
pub(super) async fn query_ends(
    context: &MirrorContext,
    scan: &MetadataScan,
    topics: &[&TopicImage],
) -> Watermarks {
    let listing = scan.listing();
    let mut watermarks = Watermarks::default();
    let mut partitions = Vec::new();
    for topic in topics {
        let (count, watermark) = match listing.topics.get(&topic.name) {
            Some(listed) => (listed.partitions, Watermark::Unknown),
            None => (topic.partition_count(), Watermark::Unlisted),
        };
        for partition in (0..count).map(PartitionIndex) {
            watermarks.0.insert((topic.name.clone(), partition), watermark);
            partitions.push(SourcePartition::new(topic.name.clone(), topic.id, partition));
        }
    }
    // The ends stay unknown if the leader does not respond, which holds the round back.
    let ends =
        source::log_ends_at_leaders(&context.client, scan, &partitions, source::SOURCE_TIMEOUT)
            .await;
    for partition in partitions {
        if let Some(end) = ends.get(&partition.id()).filter(|end| **end >= Offset::ZERO) {
            watermarks.0.insert((partition.topic, partition.partition), Watermark::At(*end));
        }
    }
    watermarks
}

fn ids(topic: &Arc<TopicImage>) -> Vec<TopicIdPartition> {
    topic.partitions_by_id().map(|(id, _)| id).collect()
}

/// Has the partitions' leaders locate the offsets in their logs.
pub(super) async fn locate_offsets(
    context: &MirrorContext,
    wanted: BTreeMap<TopicIdPartition, Vec<i64>>,
) -> Located {
    let mut requested = Vec::new();
    for (id, mut offsets) in wanted {
        offsets.sort_unstable();
        offsets.dedup();
        let partition =
            LocatePartition { partition: id.partition.0, offsets, ..Default::default() };
        requested.push((id.topic_id, partition));
    }
    call_leaders(context, requested).await
}

async fn call_leaders(
    context: &MirrorContext,
    requested: Vec<(TopicId, LocatePartition)>,
) -> Located {
    let image = context.host.image();
    let mut leaders: BTreeMap<NodeId, BTreeMap<TopicId, Vec<LocatePartition>>> = BTreeMap::new();
    for (topic_id, partition) in requested {
        let id = TopicIdPartition { topic_id, partition: PartitionIndex(partition.partition) };
        if let Some(leader) = image.topics.partition(id).and_then(|partition| partition.leader) {
            leaders.entry(leader).or_default().entry(topic_id).or_default().push(partition);
        }
    }
    let calls = leaders.into_iter().map(|(leader, topics)| {
        let topics = topics
            .into_iter()
            .map(|(topic_id, partitions)| LocateTopic { topic_id: topic_id.0, partitions });
        let request = LocateOffsetsRequest { topics: topics.collect() };
        async move {
            let requested = request.clone();
            let leads = |image: &MetadataImage| {
                let ids = requested.topics.iter().map(|topic| TopicId(topic.topic_id));
                let mut topics = ids.filter_map(|id| image.topics.by_id(id));
                topics.any(|topic| topic.led_by(leader).next().is_some())
            };
            let (host, request) = (&context.host, Request::from(request));
            let response = leader_client::call(host, leader, request, CALL_TIMEOUT, leads).await;
            expect(response).map(|response: LocateOffsetsResponse| (requested, response))
        }
    });
    let mut located = Located::default();
    for result in join_all(calls).await {
        let (requested, response) = match result {
            Ok(exchange) => exchange,
            Err(error) => {
                located.errors.push(error);
                continue;
            }
        };
        for (topic, found) in requested.topics.into_iter().zip(response.topics) {
            let topic_id = TopicId(topic.topic_id);
            for (partition, found) in topic.partitions.into_iter().zip(found.partitions) {
                let at = PartitionIndex(partition.partition);
                let id = TopicIdPartition { topic_id, partition: at };
                located.with_lost_records.extend(found.has_lost_records.then_some(topic_id));
                located.may_have_lost_records |= found.may_have_lost_records;
                if found.error_code == 0 {
                    let (is_mirroring, last_stable) =
                        (found.is_mirroring, Offset(found.last_stable_offset));
                    located.copies.insert(id, CopyState { is_mirroring, last_stable });
                }
                let offsets = partition.offsets.into_iter().zip(found.offsets);
                located.offsets.extend(offsets.map(|(offset, found)| ((id, offset), found)));
            }
        }
    }
    located
}
