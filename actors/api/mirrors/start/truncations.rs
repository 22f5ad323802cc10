//! Previews what a start would truncate: each partition's leader compares its log with the
//! source's, and nothing changes. Sends the requests to the leaders and merges their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::Problem;
use mirror::removal::{StartPlan, StartRemoval};
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, TopicIdPartition};
use protocol::messages::preview_mirror_start_response::{PartitionTruncation, StartPreview};
use protocol::messages::preview_truncations_response::{PartitionPreview, TopicPreview};
use protocol::messages::{PreviewTruncationsRequest, PreviewTruncationsResponse};
use raft::{MetadataImage, MirrorName, TopicImage};
use tokio::time::Instant;

use crate::api::mirrors::copies;
use crate::host::leader_client;
use crate::mirrors::services::NodeMirrorServices;
use crate::partition::mirror::preview::{
    Obstacle, PreviewedPartition, PreviewedTruncation, preview,
};
use crate::partition::mirror::services::SourcePartition;
use crate::partition::mirror::{own_log, removal};
use crate::request::broker::Broker;
use crate::request::context::RequestContext;

/// A leader's comparisons take as long as the link to the source needs. The call ends earlier if
/// the source or the leader falls silent.
const LEADER_TIMEOUT: Duration = net::SLOW_CALL_MAX;

/// Adds to each successful result what a start would truncate from its topic.
pub(super) async fn add(context: &RequestContext, mirror: &str, results: &mut [StartPreview]) {
    let broker = &context.broker;
    let image = broker.host.image();
    let mut leaders: BTreeMap<NodeId, BTreeSet<String>> = BTreeMap::new();
    for result in results.iter_mut().filter(|result| result.error_code == 0) {
        result.records_to_truncate = 0;
        let Some(topic) = image.topics.by_name(&result.name) else { continue };
        for (index, partition) in &topic.partitions {
            match partition.leader {
                Some(leader) => {
                    leaders.entry(leader).or_default().insert(result.name.clone());
                }
                None => refuse(result, Problem::PartitionLeaderless { partition: index.0 }),
            }
        }
    }
    let previews = leaders.into_iter().map(|(leader, names)| async move {
        let topics = query_leader(broker, mirror, leader, &names).await.unwrap_or_default();
        let by_name: BTreeMap<_, _> =
            topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect();
        (leader, names, by_name)
    });
    let previews = join_all(previews).await;
    for result in results.iter_mut().filter(|result| result.error_code == 0) {
        let Some(topic) = image.topics.by_name(&result.name) else { continue };
        for (leader, names, response) in &previews {
            if !names.contains(&result.name) {
                continue;
            }
            match response.get(&result.name) {
                Some(previews) => {
                    let led = topic.led_by(*leader).map(|(id, _)| id.partition);
                    merge_all(result, led, &previews.partitions);
                }
                None if result.error_code == 0 => {
                    refuse(result, Problem::NodeSilent { node: leader.0 });
                }
                None => {}
            }
        }
    }
}

/// Adds the previews of the partitions that one broker was expected to lead. If a leadership has
/// moved meanwhile, a partition would otherwise be counted twice or not at all.
fn merge_all(
    result: &mut StartPreview,
    led: impl Iterator<Item = PartitionIndex>,
    previews: &[PartitionPreview],
) {
    let previews: BTreeMap<_, _> =
        previews.iter().map(|preview| (preview.partition, preview)).collect();
    for index in led {
        match previews.get(&index.0) {
            Some(preview) if preview.error_code == 0 && preview.offset < 0 => {}
            Some(preview) => merge(result, preview),
            None if result.error_code == 0 => {
                refuse(result, Problem::LeaderChanged { partition: index.0 });
            }
            None => {}
        }
    }
    result.truncations.sort_by_key(|truncation| truncation.partition_index);
}

async fn query_leader(
    broker: &Broker,
    mirror: &str,
    leader: NodeId,
    names: &BTreeSet<String>,
) -> Option<Vec<TopicPreview>> {
    let topics: Vec<String> = names.iter().cloned().collect();
    let request = PreviewTruncationsRequest { mirror: mirror.to_owned(), topics: topics.clone() };
    let leads = |image: &MetadataImage| leader_client::leads_any(image, leader, &topics);
    let call = leader_client::call(&broker.host, leader, request.into(), LEADER_TIMEOUT, leads);
    Some(PreviewTruncationsResponse::try_from(call.await.ok()?).ok()?.topics)
}

/// Adds one partition's preview. A permanent obstacle takes precedence over a temporary one.
fn merge(result: &mut StartPreview, part: &PartitionPreview) {
    let temporary = ErrorCode::LeaderNotAvailable.code();
    if result.error_code != 0 && (result.error_code != temporary || part.error_code == 0) {
        return;
    }
    if part.error_code != 0 {
        fail(result, part.error_code, part.problem.as_ref().map(Problem::decode).as_ref());
        return;
    }
    result.records_to_truncate += part.records_to_truncate.max(0);
    result.is_minimum |= part.is_minimum;
    result.records_deleted_at_source += part.records_deleted_at_source;
    result.records_copied_again += part.records_copied_again;
    result.are_others_minimums |= part.are_others_minimums;
    result.truncations.push(PartitionTruncation {
        partition_index: part.partition,
        offset: part.offset,
        deleted_from: part.deleted_from,
        deleted_to: part.deleted_to,
    });
    result.first_timestamp =
        known_times([result.first_timestamp, part.first_timestamp]).min().unwrap_or(-1);
    result.last_timestamp =
        known_times([result.last_timestamp, part.last_timestamp]).max().unwrap_or(-1);
}

/// Leaves out −1, which stands for an unknown timestamp.
fn known_times(times: [i64; 2]) -> impl Iterator<Item = i64> {
    times.into_iter().filter(|time| *time != -1)
}

/// Reports that a topic cannot be compared now. The retriable code distinguishes this from a
/// permanent obstacle.
fn refuse(result: &mut StartPreview, cause: Problem) {
    let problem = Problem::TruncationUnknown { cause: cause.into() };
    fail(result, ErrorCode::LeaderNotAvailable.code(), Some(&problem));
}

fn fail(result: &mut StartPreview, code: i16, problem: Option<&Problem>) {
    result.error_code = code;
    result.error_message = problem.map(Problem::to_string);
    result.problem = problem.map(Problem::encode);
    result.records_to_truncate = -1;
}

/// Handles a PreviewTruncations request: what a start would truncate from the partitions led here.
pub async fn preview_truncations(
    context: &RequestContext,
    request: &PreviewTruncationsRequest,
) -> PreviewTruncationsResponse {
    let mirror = MirrorName::from(request.mirror.as_str());
    let image = context.broker.host.image();
    let names: BTreeSet<&str> = request.topics.iter().map(String::as_str).collect();
    let topics = names.into_iter().filter_map(|name| image.topics.by_name(name));
    let previews = topics.map(|topic| preview_topic(&context.broker, &mirror, topic));
    PreviewTruncationsResponse { error_code: 0, topics: join_all(previews).await }
}

async fn preview_topic(broker: &Broker, mirror: &MirrorName, topic: &TopicImage) -> TopicPreview {
    let me = broker.host.node_id();
    let mut partitions = Vec::new();
    let led = topic.led_by(me);
    let previews = led.map(|(id, _)| preview_partition(broker, mirror, topic, id.partition));
    for (index, preview) in join_all(previews).await {
        match preview {
            Ok(None) => {
                partitions.push(PartitionPreview { partition: index.0, ..Default::default() });
            }
            Ok(Some(truncation)) => partitions.push(partition_preview(index, truncation)),
            Err(Obstacle { reason, is_final }) => {
                let code = if is_final {
                    ErrorCode::InvalidRequest
                } else {
                    ErrorCode::LeaderNotAvailable
                };
                let problem =
                    Problem::PartitionNotComparable { partition: index.0, cause: reason.into() };
                partitions.push(PartitionPreview {
                    partition: index.0,
                    error_code: code.code(),
                    problem: Some(problem.encode()),
                    ..PartitionPreview::default()
                });
            }
        }
    }
    TopicPreview { name: topic.name.to_string(), partitions }
}

fn partition_preview(index: PartitionIndex, truncation: PreviewedTruncation) -> PartitionPreview {
    let StartRemoval { local, deleted_at_source, deleted_offsets, copied_again } =
        truncation.removal;
    let times = local.times.map_or((-1, -1), |(first, last)| (first.0, last.0));
    let deleted = deleted_offsets.map_or((0, 0), |offsets| (offsets.start.0, offsets.end.0));
    PartitionPreview {
        partition: index.0,
        offset: truncation.from.0,
        records_to_truncate: local.count,
        is_minimum: local.is_minimum,
        first_timestamp: times.0,
        last_timestamp: times.1,
        records_deleted_at_source: deleted_at_source.count,
        deleted_from: deleted.0,
        deleted_to: deleted.1,
        records_copied_again: copied_again.count,
        are_others_minimums: deleted_at_source.is_minimum || copied_again.is_minimum,
        ..PartitionPreview::default()
    }
}

async fn preview_partition(
    broker: &Broker,
    mirror: &MirrorName,
    topic: &TopicImage,
    index: PartitionIndex,
) -> (PartitionIndex, Result<Option<PreviewedTruncation>, Obstacle>) {
    let id = TopicIdPartition { topic_id: topic.id, partition: index };
    let partition = &topic.partitions[&index];
    let blockage =
        if topic.is_active_in(mirror) { copies::blockage(broker, id).await } else { None };
    // A start compares an active topic only if that has not happened yet. From a log that follows
    // its source, it removes only the older records that the source never had.
    let follows_source = async || {
        topic.is_active_in(mirror)
            && blockage.is_none()
            && (topic.mirror.as_ref().is_some_and(|membership| !membership.keeps_local_records)
                || copies::is_copy(broker, id).await)
    };
    if follows_source().await {
        return (index, preview_older_records(broker, id).await);
    }
    let Some(view) = broker.partitions.get(&id).and_then(|found| found.shared().view()) else {
        return (index, Err(Problem::LogNotOpen.into()));
    };
    let services = NodeMirrorServices::new(&broker.shards, &broker.mirrors);
    let previewed = PreviewedPartition {
        source: SourcePartition::new(topic.name.clone(), topic.id, index),
        role: topic.role_after_start(mirror, partition),
        leader_epoch: partition.leader_epoch,
        view,
        blockage,
    };
    let result = preview(&services, &broker.host, previewed).await;
    // An earlier start may have begun to copy meanwhile, and its records would count as local.
    if follows_source().await {
        return (index, preview_older_records(broker, id).await);
    }
    (index, result)
}

async fn preview_older_records(
    broker: &Broker,
    id: TopicIdPartition,
) -> Result<Option<PreviewedTruncation>, Obstacle> {
    let host = &broker.host;
    let Some(partition) = broker.partitions.get(&id) else { return Ok(None) };
    let Some(view) = partition.shared().view() else { return Ok(None) };
    let Some(end) = partition.shared().older_records.end(host, id, &view) else { return Ok(None) };

    let from = view.log_end();
    let plan = StartPlan {
        to: from,
        local_from: from,
        source_start: end,
        discards: false,
        follows_deletions: false,
    };
    let until = Instant::now() + own_log::COUNT_TIME;
    let removal = removal::of_start(host, view, plan, until).await?;
    Ok((removal != StartRemoval::default()).then_some(PreviewedTruncation { from, removal }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(led: &[i32], previews: &[(i32, i64)]) -> StartPreview {
        let preview = |&(partition, records_to_truncate): &(i32, i64)| PartitionPreview {
            partition,
            offset: records_to_truncate,
            records_to_truncate,
            ..PartitionPreview::default()
        };
        let mut result = StartPreview { records_to_truncate: 0, ..Default::default() };
        let previews: Vec<_> = previews.iter().map(preview).collect();
        merge_all(&mut result, led.iter().copied().map(PartitionIndex), &previews);
        result
    }

    #[test]
    fn partition_that_its_former_leader_leaves_out_makes_the_count_unknown() {
        let result = merged(&[0, 1], &[(0, 5)]);
        assert_eq!(result.error_code, ErrorCode::LeaderNotAvailable.code());
        assert_eq!(result.records_to_truncate, -1);
        let cause = Problem::LeaderChanged { partition: 1 }.into();
        assert_eq!(
            result.problem.map(Problem::decode),
            Some(Problem::TruncationUnknown { cause })
        );
    }

    #[test]
    fn only_expected_partitions_that_lose_records_are_counted() {
        let result = merged(&[0, 1], &[(0, 5), (1, -1), (2, 7)]);
        assert_eq!((result.error_code, result.records_to_truncate), (0, 5));
        assert_eq!(result.truncations.len(), 1);
    }
}
