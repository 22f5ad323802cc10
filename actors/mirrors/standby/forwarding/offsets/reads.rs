//! Reads a group's offsets at the source, for a consumer or to put back what the source lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::standby::offset_call::{
    GroupPosition, LocalPositions, OffsetFailure, OffsetReport, OffsetResult, Positions,
};
use mirror::watermarks::{Watermark, Watermarks};
use net::Connection;
use protocol::api::{ApiKey, Request};
use protocol::commit_metadata::may_count_offsets;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicIdPartition;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use protocol::queries::{EARLIEST, LATEST};
use raft::{MetadataImage, TopicImage};
use tokio::time::{Instant, sleep, timeout};

use super::local_logs::is_unreported_pause;
use super::{COMPARISON_WAIT, SourceGroup, TIMEOUT};
use crate::host::{Host, leader_offsets};
use crate::limits::log_limit::Shortened;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::guard;
use crate::mirrors::locate::ends::query_ends;
use crate::mirrors::locate::histories::SourceHistories;
use crate::mirrors::locate::{END, halted, locate_offsets};
use crate::mirrors::source::scan::MetadataScan;
use crate::mirrors::source::{self, check_cluster};
use crate::partition::mirror::services::SourcePartition;

/// How long a read waits for the logs here to reach its offsets. After that, its client retries.
const LOG_WAIT_MAX: Duration = Duration::from_millis(500);
pub(super) const LOG_WAIT_PAUSE: Duration = Duration::from_millis(50);
/// How long a read waits for the source's log ends, if only the metadata depends on them.
const METADATA_ENDS_TIMEOUT: Duration = Duration::from_secs(1);

/// The offsets of the partitions for which the source has answered without an error.
#[derive(Default)]
struct Compared {
    /// The source's positions that count.
    at_source: Positions,
    /// The copies that count in place of the source's positions.
    overriding: Positions,
}

impl SourceGroup<'_> {
    /// The positions at which a consumer can continue.
    pub(super) async fn read(
        &self,
        local: &LocalPositions,
        requires_stable: bool,
    ) -> OffsetResult {
        let Compared { at_source: mut found, overriding } =
            self.compare(local, requires_stable).await?;

        let is_rewound = |id: &&TopicIdPartition| found[*id].offset < local[*id].position.offset;
        let rewound: Vec<_> = found.keys().filter(is_rewound).copied().collect();
        // A lower offset is a reset, unless the source has been restored from a backup.
        if !rewound.is_empty() && Box::pin(guard::permit_change(&self.context)).await.is_err() {
            let has_lost_data = self.context.host.image().has_lost_data(self.context.mirror());
            for id in rewound {
                if has_lost_data {
                    found.insert(id, local[&id].position.clone());
                } else {
                    found.remove(&id);
                };
            }
        }

        Box::pin(self.remove_other_histories(&mut found, local)).await;
        found.extend(overriding);
        for id in Box::pin(self.await_logs(&found)).await {
            found.remove(&id);
        }
        Box::pin(self.remove_metadata_beyond_logs(&mut found, local)).await;
        Ok(OffsetReport { found, ..OffsetReport::default() })
    }

    /// Commits the copies that override the source's offsets, if it still has their records.
    pub(super) async fn repair(&self, local: &LocalPositions) -> OffsetResult {
        let requires_stable = true;
        let mut overriding = self.compare(local, requires_stable).await?.overriding;
        if !overriding.is_empty() {
            let ids = overriding.keys().copied().collect();
            let ends = Box::pin(source_ends(&self.context, self.image, &ids)).await;
            overriding.retain(|id, copy| ends.get(id).is_some_and(|end| copy.offset <= *end));
        }
        let mirror = self.context.mirror();
        if !overriding.is_empty() && !self.context.host.image().has_lost_data(mirror) {
            let refused = Box::pin(self.commit(&overriding)).await?.refused.len();
            tracing::info!(
                mirror, group = ?Shortened(self.group_id), partitions = overriding.len(), refused,
                "committed offsets again that were missing or outdated at the source"
            );
        }
        Ok(OffsetReport::default())
    }

    async fn compare(
        &self,
        local: &LocalPositions,
        requires_stable: bool,
    ) -> Result<Compared, OffsetFailure> {
        let request =
            |connection: &Connection| self.fetch_request(connection, local, requires_stable);
        let code = |response: &OffsetFetchResponse| {
            Some(response.groups.first().map_or(response.error_code, |group| group.error_code))
        };
        let mut response =
            self.call(request, code).await.map_err(|error| self.hide_denial(error))?;
        let group =
            response.groups.pop().unwrap_or_else(|| response.into_single_group(self.group_id));
        if group.error_code != 0 {
            let code = ErrorCode::from_code(group.error_code);
            return Err(self.hide_denial(OffsetFailure::Refused(code)));
        }
        let mut compared = Compared::default();
        for topic in group.topics {
            for result in
                topic.partitions.into_iter().filter(|partition| partition.error_code == 0)
            {
                let id = self.local_id(&topic.name, topic.topic_id, result.partition_index);
                let Some((id, copy)) = id.and_then(|id| local.get_key_value(&id)) else {
                    continue;
                };
                let offset = result.committed_offset.max(-1);
                if copy.overrides(offset, result.committed_leader_epoch) {
                    compared.overriding.insert(*id, copy.position.clone());
                } else {
                    let metadata = result.metadata.unwrap_or_default();
                    compared.at_source.insert(*id, GroupPosition { offset, metadata });
                }
            }
        }
        Ok(compared)
    }

    fn fetch_request(
        &self,
        connection: &Connection,
        local: &LocalPositions,
        requires_stable: bool,
    ) -> Request {
        let topics = self.by_topic(local.keys().map(|id| (id.topic_id, id.partition.0)));
        let topics = topics.into_iter().map(|(name, topic_id, partition_indexes)| {
            OffsetFetchRequestTopics { name, topic_id, partition_indexes }
        });
        let group = OffsetFetchRequestGroup {
            topics: Some(topics.collect()),
            ..OffsetFetchRequestGroup::all_offsets(self.group_id)
        };
        let version = connection.version(ApiKey::OffsetFetch);
        let request = if version >= Some(OffsetFetchRequest::MANY_GROUPS_VERSION) {
            OffsetFetchRequest { groups: vec![group], ..Default::default() }
        } else {
            OffsetFetchRequest::for_single_group(group)
        };
        let require_stable =
            requires_stable && version >= Some(OffsetFetchRequest::STABLE_VERSION);
        OffsetFetchRequest { require_stable, ..request }.into()
    }

    /// Keeps a consumer from moving forward past records that the source has replaced. The
    /// consumer waits until the logs are compared, and keeps its offset here if they differ, or
    /// if the source has no leader to compare them with. Where they differ, one without an offset
    /// gets the log start.
    async fn remove_other_histories(&self, positions: &mut Positions, local: &LocalPositions) {
        let is_ahead =
            |id: &&TopicIdPartition| positions[*id].offset > local[*id].position.offset.max(0);
        let ahead: BTreeSet<_> = positions.keys().filter(is_ahead).copied().collect();
        if ahead.is_empty() {
            return;
        }

        let queried = query_source(&self.context, self.image, &ahead).await;
        let histories = match &queried {
            Some((scan, ends)) => SourceHistories::of(&self.context, scan, ends),
            None => SourceHistories::now(),
        };
        let scan = queried.map(|(scan, _)| scan);
        let wanted = ahead.iter().map(|id| (*id, vec![END])).collect();
        let logs = locate_offsets(&self.context, wanted).await;
        let continued = match &scan {
            Some(scan) => {
                halted::are_continued(&self.context, scan, &logs.halted_ends, COMPARISON_WAIT)
                    .await
            }
            None => BTreeMap::new(),
        };

        let mut without_offset = BTreeSet::new();
        for id in ahead {
            let is_copy = logs.copies.contains_key(&id);
            // A log that is still being prepared may yet be truncated to the source's history.
            let is_prepared = is_copy || logs.halted_starts.contains_key(&id);
            let differs = (is_prepared && continued.get(&id) == Some(&false))
                || (!is_copy && logs.with_lost_records.contains(&id.topic_id));
            let is_unknown = logs.is_unconfirmed(id, &histories)
                || (logs.halted_ends.contains_key(&id) && continued.get(&id) != Some(&true))
                || is_unreported_pause(&self.context, self.image, &logs, id)
                || (!is_copy && logs.may_have_lost_records);
            let here = &local[&id].position;
            // Without an offset, the consumer might reset to the end.
            let falls_back = is_unknown
                && here.offset >= 0
                && scan.as_ref().is_some_and(|scan| self.lacks_leader(scan, id));
            if differs && here.offset < 0 {
                positions.remove(&id);
                without_offset.insert(id);
            } else if differs || falls_back {
                positions.insert(id, here.clone());
            } else if is_unknown {
                positions.remove(&id);
            }
        }

        if !without_offset.is_empty() {
            let host = &self.context.host;
            let starts =
                leader_offsets::query(host, &host.image(), &without_offset, EARLIEST).await;
            for (id, offset) in starts {
                positions.insert(id, GroupPosition { offset, metadata: String::new() });
            }
        }
    }

    /// Whether no broker of the source leads this partition, or the source no longer has it.
    fn lacks_leader(&self, scan: &MetadataScan, id: TopicIdPartition) -> bool {
        let Some(name) = self.image.topics.name_of(id.topic_id) else { return false };
        let partition = SourcePartition::new(name.clone(), id.topic_id, id.partition);
        scan.leader(&partition).ok().and_then(|leader| leader.broker).is_none()
    }

    /// Returns the partitions whose logs here have reached neither their position nor the source's
    /// end. A consumer would find such a position out of range, and reset it.
    async fn await_logs(&self, positions: &Positions) -> BTreeSet<TopicIdPartition> {
        let mut targets: BTreeMap<_, _> =
            positions.iter().map(|(id, position)| (*id, position.offset)).collect();
        targets.retain(|_, offset| *offset > 0);
        remove_reached(&self.context.host, &mut targets).await;
        if !targets.is_empty() {
            let ids = targets.keys().copied().collect();
            for (id, end) in source_ends(&self.context, self.image, &ids).await {
                targets.entry(id).and_modify(|offset| *offset = end.min(*offset));
            }
        }
        self.await_targets(targets).await
    }

    /// Removes the metadata that may describe records which the logs here still lack. The consumer
    /// would commit it again, and skip other records at those offsets after a failover.
    async fn remove_metadata_beyond_logs(
        &self,
        positions: &mut Positions,
        local: &LocalPositions,
    ) {
        let mut targets = BTreeMap::new();
        let mut without_end = BTreeSet::new();
        for (id, position) in &*positions {
            if !may_count_offsets(&position.metadata) {
                continue;
            }
            let copy = &local[id];
            if *position != copy.position {
                without_end.insert(*id);
            } else if copy.metadata_end >= 0 {
                targets.insert(*id, copy.metadata_end);
            }
        }
        if !without_end.is_empty() {
            let query = Box::pin(source_ends(&self.context, self.image, &without_end));
            let ends = timeout(METADATA_ENDS_TIMEOUT, query).await.unwrap_or_default();
            for (id, end) in ends {
                if without_end.remove(&id) {
                    targets.insert(id, end);
                }
            }
        }
        remove_reached(&self.context.host, &mut targets).await;
        let behind = self.await_targets(targets).await;
        for (id, position) in positions {
            if behind.contains(id) || without_end.contains(id) {
                position.metadata.clear();
            }
        }
    }

    /// Waits for the logs here to reach their targets, and returns the partitions that have not.
    async fn await_targets(
        &self,
        mut targets: BTreeMap<TopicIdPartition, i64>,
    ) -> BTreeSet<TopicIdPartition> {
        let until = Instant::now() + LOG_WAIT_MAX;
        while !targets.is_empty() && Instant::now() < until {
            sleep(LOG_WAIT_PAUSE).await;
            remove_reached(&self.context.host, &mut targets).await;
        }
        targets.into_keys().collect()
    }
}

/// Removes the targets that the logs here have reached.
pub(super) async fn remove_reached(host: &Host, targets: &mut BTreeMap<TopicIdPartition, i64>) {
    let ids = targets.keys().copied().collect();
    let ends = leader_offsets::query(host, &host.image(), &ids, LATEST).await;
    targets.retain(|id, offset| ends.get(id).is_none_or(|end| *end < *offset));
}

/// The source's high watermarks, if its cluster id and the topics' ids are unchanged.
pub(super) async fn source_ends(
    context: &MirrorContext,
    image: &MetadataImage,
    ids: &BTreeSet<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, i64> {
    let Some((_, ends)) = query_source(context, image, ids).await else { return BTreeMap::new() };
    let known = ends.0.into_iter().filter_map(|((name, partition), end)| {
        let Watermark::At(end) = end else { return None };
        Some((TopicIdPartition { topic_id: image.topics.id_of(&name)?, partition }, end.0))
    });
    known.collect()
}

/// The leaders and the ends of these partitions' topics, unless the source is another cluster.
async fn query_source(
    context: &MirrorContext,
    image: &MetadataImage,
    ids: &BTreeSet<TopicIdPartition>,
) -> Option<(MetadataScan, Watermarks)> {
    let topics: BTreeSet<_> = ids.iter().map(|id| id.topic_id).collect();
    let topics: Vec<&TopicImage> =
        topics.into_iter().filter_map(|id| Some(&**image.topics.by_id(id)?)).collect();
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let scan = source::scan(&context.client, Some(&names), TIMEOUT).await.ok()?;
    check_cluster(&context.host, context.mirror(), scan.cluster_id.as_deref()).ok()?;

    let scan = scan.with_local_ids(image);
    let ends = query_ends(context, &scan, &topics).await;
    Some((scan, ends))
}
