//! Queries the leaders of mirrored partitions for where the source's offsets are in their logs.
//! Decides which topics consist only of copies, so that the source's partitions and settings may
//! be applied to them.

pub(super) mod ends;
pub(super) mod epochs;
pub(super) mod halted;
pub(super) mod histories;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::api::Request;
use protocol::ids::{NodeId, Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::locate_offsets_request::{LocatePartition, LocateTopic};
use protocol::messages::locate_offsets_response::{LocatedOffset, LocatedPartition};
use protocol::messages::{LocateOffsetsRequest, LocateOffsetsResponse};
use raft::{MetadataImage, TopicImage};
use tokio::time::{Instant, timeout};

use self::histories::ReportedFetch;
use super::context::{CALL_TIMEOUT, MirrorContext};
use super::error::{Error, expect};
use crate::host::leader_client;

/// Locating this offset yields the log start offset.
pub(super) const START: i64 = 0;

/// An offset that is located at a log's high watermark.
pub(super) const END: i64 = i64::MAX;

/// A partition that is a copy of the source's.
#[derive(Clone, Copy)]
pub(super) struct CopyState {
    pub(super) is_mirroring: bool,
    pub(super) last_stable: Offset,
    /// `None` if its leader does not report fetches, as during an upgrade.
    fetch: Option<ReportedFetch>,
}

impl CopyState {
    fn of(found: &LocatedPartition, queried_at: Instant) -> CopyState {
        CopyState {
            is_mirroring: found.is_mirroring,
            last_stable: Offset(found.last_stable_offset),
            fetch: ReportedFetch::of(found, queried_at),
        }
    }
}

/// The responses of the partitions' leaders.
#[derive(Default)]
pub(super) struct Located {
    /// Where their logs have the source's offsets.
    pub(super) offsets: BTreeMap<(TopicIdPartition, i64), LocatedOffset>,
    /// The partitions that are copies of the source's.
    pub(super) copies: BTreeMap<TopicIdPartition, CopyState>,
    /// Where the logs begin that have failed or are paused, and are not known to be copies.
    pub(super) halted_starts: BTreeMap<TopicIdPartition, Offset>,
    /// Where the logs end that do not fetch or have yet to, if [`END`] was located in them.
    pub(super) halted_ends: BTreeMap<TopicIdPartition, LocatedOffset>,
    /// Why nodes did not respond.
    pub(super) errors: Vec<Error>,
    /// The topics that have records which the source has lost.
    pub(super) with_lost_records: BTreeSet<TopicId>,
    /// Whether a log has diverged from the source's, and is still being compared with it.
    pub(super) may_have_lost_records: bool,
}

/// The active topics that hold only records of the source.
pub(super) struct CopiedTopics {
    /// The topics whose partitions are all copies.
    pub(super) all: BTreeSet<TopicId>,
    /// The topics in `all` whose partitions are all MIRRORING.
    pub(super) mirroring: BTreeSet<TopicId>,
}

/// The active topics all of whose partitions are copies. Others may have records of their own,
/// which settings from the source could delete.
pub(super) async fn copied_topics(context: &MirrorContext) -> CopiedTopics {
    let image = context.host.image();
    let topics: BTreeMap<TopicId, Vec<TopicIdPartition>> = image
        .active_topics(context.mirror())
        .map(|topic| (topic.id, partition_ids(topic)))
        .collect();
    let offsets_by_partition = topics.values().flatten().map(|id| (*id, Vec::new())).collect();
    let copies = locate_offsets(context, offsets_by_partition).await.copies;
    let mut copied = CopiedTopics { all: BTreeSet::new(), mirroring: BTreeSet::new() };
    for (topic_id, ids) in topics {
        if ids.iter().all(|id| copies.contains_key(id)) {
            copied.all.insert(topic_id);
        }
        if ids.iter().all(|id| copies.get(id).is_some_and(|copy| copy.is_mirroring)) {
            copied.mirroring.insert(topic_id);
        }
    }
    copied
}

fn partition_ids(topic: &Arc<TopicImage>) -> Vec<TopicIdPartition> {
    topic.partitions_by_id().map(|(id, _)| id).collect()
}

/// Queries the partitions' leaders for where these offsets are in their logs.
pub(super) async fn locate_offsets(
    context: &MirrorContext,
    offsets_by_partition: BTreeMap<TopicIdPartition, Vec<i64>>,
) -> Located {
    locate_offsets_within(context, offsets_by_partition, None).await
}

/// Like [`locate_offsets`], but leaves out each leader that takes longer than `wait`.
pub(super) async fn locate_offsets_within(
    context: &MirrorContext,
    offsets_by_partition: BTreeMap<TopicIdPartition, Vec<i64>>,
    wait: Option<Duration>,
) -> Located {
    let mut requested = Vec::new();
    for (id, mut offsets) in offsets_by_partition {
        offsets.sort_unstable();
        offsets.dedup();
        let partition =
            LocatePartition { partition: id.partition.0, offsets, ..Default::default() };
        requested.push((id.topic_id, partition));
    }
    call_leaders(context, requested, wait).await
}

async fn call_leaders(
    context: &MirrorContext,
    requested: Vec<(TopicId, LocatePartition)>,
    wait: Option<Duration>,
) -> Located {
    let image = context.host.image();
    let mut leaders: BTreeMap<NodeId, BTreeMap<TopicId, Vec<LocatePartition>>> = BTreeMap::new();
    for (topic_id, partition) in requested {
        let id = TopicIdPartition { topic_id, partition: PartitionIndex(partition.partition) };
        if let Some(leader) = image.logs().partition(id).and_then(|partition| partition.leader) {
            leaders.entry(leader).or_default().entry(topic_id).or_default().push(partition);
        }
    }

    let queried_at = Instant::now();
    let calls = leaders.into_iter().map(|(leader, topics)| {
        let topics = topics
            .into_iter()
            .map(|(topic_id, partitions)| LocateTopic { topic_id: topic_id.0, partitions });
        let request = LocateOffsetsRequest { topics: topics.collect() };
        async move {
            let requested = request.clone();
            let leads = |image: &MetadataImage| {
                let ids = requested.topics.iter().map(|topic| TopicId(topic.topic_id));
                let mut topics = ids.filter_map(|id| image.logs().by_id(id));
                topics.any(|topic| topic.led_by(leader).next().is_some())
            };
            let host = &context.host;
            let request = Request::from(request);
            let call = Box::pin(leader_client::call(host, leader, request, CALL_TIMEOUT, leads));
            let response = match wait {
                Some(wait) => timeout(wait, call).await.ok()?,
                None => call.await,
            };
            Some(expect(response).map(|response: LocateOffsetsResponse| (requested, response)))
        }
    });

    let mut located = Located::default();
    for result in join_all(calls).await.into_iter().flatten() {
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
                let index = PartitionIndex(partition.partition);
                let id = TopicIdPartition { topic_id, partition: index };
                located.with_lost_records.extend(found.has_lost_records.then_some(topic_id));
                located.may_have_lost_records |= found.may_have_lost_records;
                if found.error_code == 0 {
                    located.copies.insert(id, CopyState::of(&found, queried_at));
                } else if found.log_start_offset >= 0 {
                    located.halted_starts.insert(id, Offset(found.log_start_offset));
                }
                let is_fetching = found.is_mirroring && found.confirmation_age_ms != i64::MAX;
                for (offset, position) in partition.offsets.into_iter().zip(found.offsets) {
                    if offset == END && !is_fetching {
                        located.halted_ends.insert(id, position.clone());
                    }
                    if found.error_code == 0 {
                        located.offsets.insert((id, offset), position);
                    }
                }
            }
        }
    }

    located
}
