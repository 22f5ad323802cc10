//! `/api/topics` and `/api/topic`: leaders and settings from the metadata, and offsets and sizes
//! from the leaders of the partitions.

use axum::Json;
use axum::extract::State;
use chaos_api::Error;
use client::admin::fetch::Isolation;
use client::admin::offsets::{OffsetMap, OffsetSpec};
use client::admin::replicas::PartitionSizes;
use futures_util::future::join_all;
use protocol::ids::{NodeId, TopicPartition};
use raft::{PartitionImage, TopicImage};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::query::{Filter, Named, Paging, Parameters};
use crate::scan::ClusterScan;
use crate::{Console, Reply, groups};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Internal {
    /// Whether to list internal topics too.
    internal: Option<bool>,
}

#[derive(Serialize, ToSchema)]
pub struct TopicList {
    total: usize,
    topics: Vec<ListedTopic>,
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct ListedTopic {
    name: String,
    internal: bool,
    partitions: usize,
    replication_factor: i16,
    offline: usize,
    under_replicated: usize,
    /// Of the leaders' logs; null if any is unknown.
    size_bytes: Option<i64>,
    /// The number of offsets in its logs, which includes transaction markers and the gaps that
    /// compaction leaves; null if any is unknown.
    records_at_most: Option<i64>,
    /// The groups that read it; null if they are unknown, or the cluster has over 100 groups.
    consumers: Option<Vec<String>>,
    /// The mirror that it belongs to.
    mirror: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct TopicDetails {
    name: String,
    id: String,
    internal: bool,
    mirror: Option<String>,
    /// Whether only its mirror may change it.
    read_only: bool,
    /// The number of offsets in its logs, which includes transaction markers and the gaps that
    /// compaction leaves; null if any is unknown.
    records_at_most: Option<i64>,
    /// The number of its partitions.
    total: usize,
    partitions: Vec<PartitionDetails>,
    settings: Vec<TopicSetting>,
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct PartitionDetails {
    partition: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    start_offset: Option<i64>,
    /// The high watermark.
    end_offset: Option<i64>,
    /// Of the leader's log.
    size_bytes: Option<i64>,
}

#[derive(Serialize, ToSchema)]
struct TopicSetting {
    name: String,
    /// Null for a secret.
    value: Option<String>,
    /// False if it is set on the topic.
    is_default: bool,
    sensitive: bool,
}

/// Lists topics by name.
#[utoipa::path(get, path = "/api/topics", operation_id = "topics",
    params(Internal, Filter, Paging),
    responses(
        (status = 200, description = "A page of topics", body = TopicList),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn list(
    console: State<Console>,
    Parameters(Internal { internal }): Parameters<Internal>,
    Parameters(filter): Parameters<Filter>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<TopicList> {
    let scan = ClusterScan::begin(&console).await?;
    let matches = filter.matcher();
    let is_listed =
        |name: &str| matches(name) && (internal == Some(true) || !console.is_internal(name));
    let (total, page) =
        paging.page(scan.image.topics.iter_by_name().filter(|topic| is_listed(&topic.name)))?;
    let all: Vec<TopicPartition> = page.iter().flat_map(|topic| partitions(topic)).collect();
    let ((starts, ends), sizes, consumers) =
        tokio::join!(bounds(&scan, &all), sizes(&scan, &all), Box::pin(groups::by_topic(&scan)));
    let problems = scan.problems();
    let topics = page.into_iter().map(|topic| {
        let count = |is: fn(&PartitionImage) -> bool| {
            topic.partitions.values().filter(|partition| is(partition)).count()
        };
        ListedTopic {
            name: topic.name.to_string(),
            internal: console.is_internal(&topic.name),
            partitions: topic.partitions.len(),
            replication_factor: topic.replication_factor(),
            offline: count(|partition| partition.leader.is_none()),
            under_replicated: count(is_under_replicated),
            size_bytes: partitions(topic).map(|partition| sizes.get(&partition)).sum(),
            records_at_most: records_at_most(topic, &starts, &ends),
            consumers: consumers.as_ref().and_then(|by_topic| {
                let found = by_topic.get(topic.name.as_str()).cloned();
                found.or_else(|| problems.is_empty().then(Vec::new))
            }),
            mirror: mirror(topic),
        }
    });
    Ok(Json(TopicList { total, topics: topics.collect(), problems }))
}

/// Describes a topic: its settings, and a page of its partitions.
#[utoipa::path(get, path = "/api/topic", operation_id = "topic", params(Named, Paging), responses(
    (status = 200, description = "The topic", body = TopicDetails),
    (status = "default", description = "Why it failed", body = Error),
))]
pub async fn describe(
    console: State<Console>,
    Parameters(Named { name }): Parameters<Named>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<TopicDetails> {
    let scan = ClusterScan::begin(&console).await?;
    let topic = scan.topic(&name)?;
    let (total, page) = paging.page(partitions(topic))?;
    let all: Vec<_> = partitions(topic).collect();
    let ((starts, ends), sizes) = tokio::join!(bounds(&scan, &all), sizes(&scan, &page));
    let partitions = page.iter().map(|id| {
        let partition = &topic.partitions[&id.partition];
        PartitionDetails {
            partition: id.partition.0,
            leader: partition.leader.map(|leader| leader.0),
            leader_epoch: partition.leader_epoch.0,
            replicas: node_ids(&partition.replicas),
            isr: node_ids(&partition.isr),
            start_offset: starts.get(id).copied(),
            end_offset: ends.get(id).copied(),
            size_bytes: sizes.get(id).copied(),
        }
    });
    Ok(Json(TopicDetails {
        id: topic.id.to_string(),
        internal: console.is_internal(&name),
        mirror: mirror(topic),
        read_only: topic.is_read_only(),
        records_at_most: records_at_most(topic, &starts, &ends),
        total,
        partitions: partitions.collect(),
        settings: settings(&scan, &name),
        problems: scan.problems(),
        name,
    }))
}

/// Whether it has a leader, but not all replicas in sync.
pub fn is_under_replicated(partition: &PartitionImage) -> bool {
    partition.leader.is_some() && partition.is_under_replicated()
}

pub fn node_ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

pub fn partitions(topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
    topic
        .partitions
        .keys()
        .map(|index| TopicPartition { topic: topic.name.clone(), partition: *index })
}

pub fn mirror(topic: &TopicImage) -> Option<String> {
    topic.mirror.as_ref().map(|membership| membership.mirror.to_string())
}

fn settings(scan: &ClusterScan<'_>, topic: &str) -> Vec<TopicSetting> {
    let of_broker = scan.broker.host.settings();
    let described = scan.image.configs.describe_topic(topic, of_broker.broker()).into_iter();
    described
        .map(|setting| TopicSetting {
            is_default: setting.source != config::SettingSource::DynamicTopic,
            name: setting.name.into_owned(),
            value: setting.value,
            sensitive: setting.sensitive,
        })
        .collect()
}

/// The start and end offsets of those partitions whose leader responds.
async fn bounds(scan: &ClusterScan<'_>, partitions: &[TopicPartition]) -> (OffsetMap, OffsetMap) {
    tokio::join!(
        scan.offsets(partitions, OffsetSpec::Earliest),
        scan.offsets(partitions, OffsetSpec::Latest(Isolation::Uncommitted)),
    )
}

fn records_at_most(topic: &TopicImage, starts: &OffsetMap, ends: &OffsetMap) -> Option<i64> {
    partitions(topic).map(|id| Some((ends.get(&id)? - starts.get(&id)?).max(0))).sum()
}

/// The sizes of those partitions whose leader responds.
async fn sizes(scan: &ClusterScan<'_>, partitions: &[TopicPartition]) -> PartitionSizes {
    let mut queries = Vec::new();
    for (leader, led) in scan.by_leader(partitions) {
        let query = Box::pin(scan.admin.log_sizes(leader, Some(led)));
        queries.push(scan.query(format!("the sizes on node {leader}"), query));
    }
    join_all(queries).await.into_iter().flatten().flatten().collect()
}
