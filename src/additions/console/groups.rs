//! `/api/groups` and `/api/group`: the members and the lag of groups of any type.

use std::collections::{BTreeMap, BTreeSet};

use actors::coordinators::{ShardId, ShardKind, locate};
use axum::Json;
use axum::extract::State;
use chaos_api::{Error, ErrorKind};
use client::admin::Admin;
use client::admin::fetch::Isolation;
use client::admin::group::GroupListing;
use client::admin::group::commits::Commits;
use client::admin::group::description::GroupDescription;
use client::admin::offsets::{OffsetMap, OffsetSpec, topic_names};
use futures_util::future::join_all;
use protocol::ids::{NodeId, TopicPartition};
use protocol::messages::DescribeLogDirsRequest;
use serde::Serialize;
use utoipa::ToSchema;

use crate::query::{Filter, Named, OfTopic, Paging, Parameters};
use crate::scan::ClusterScan;
use crate::{Console, Reply, topics};

/// Lower than in other lists, because each group takes several requests.
const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 100;

/// The groups that are read to find the consumers of one topic.
const SEARCHED_MAX: usize = 1_000;

const END: OffsetSpec = OffsetSpec::Latest(Isolation::Uncommitted);

/// A group with its members and offsets, unless they could not be read.
type ReadGroup = (GroupListing, Option<(GroupDescription, Commits)>);

#[derive(Serialize, ToSchema)]
pub struct GroupList {
    total: usize,
    groups: Vec<ListedGroup>,
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct ListedGroup {
    name: String,
    /// `classic`, `consumer`, `share` or `streams`.
    r#type: String,
    state: String,
    members: Option<usize>,
    /// Null if it has committed nothing, or the end of a partition is unknown.
    lag: Option<i64>,
    /// If it has committed nothing: the records in the topics that its members read, at most.
    waiting: Option<i64>,
}

#[derive(Serialize, ToSchema)]
pub struct GroupDetails {
    name: String,
    /// `classic`, `consumer`, `share` or `streams`.
    r#type: &'static str,
    state: String,
    coordinator: i32,
    /// The path of its coordinator among the actors.
    coordinator_actor: Option<String>,
    assignor: String,
    lag: Option<i64>,
    /// If it has committed nothing: the records in the topics that its members read, at most.
    waiting: Option<i64>,
    members: Vec<GroupMember>,
    /// Those in which it has committed offsets.
    topics: Vec<String>,
    /// The number of partitions that it has committed or is assigned.
    total: usize,
    partitions: Vec<GroupPartition>,
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct GroupMember {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    /// How many it is assigned.
    partitions: usize,
}

#[derive(Serialize, ToSchema)]
struct GroupPartition {
    topic: String,
    partition: i32,
    /// In a share group, the start offset.
    committed: Option<i64>,
    end_offset: Option<i64>,
    lag: Option<i64>,
    /// The id of its owner. In a share group it has none.
    member: Option<String>,
}

/// Lists groups by name: 50 by default, 100 at most. With `topic`, the lag is that in the topic.
#[utoipa::path(get, path = "/api/groups", operation_id = "groups", params(OfTopic, Filter, Paging),
    responses(
        (status = 200, description = "A page of groups", body = GroupList),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn list(
    console: State<Console>,
    Parameters(OfTopic { topic }): Parameters<OfTopic>,
    Parameters(filter): Parameters<Filter>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<GroupList> {
    let scan = ClusterScan::begin(&console).await?;
    let matches = filter.matcher();
    let all = listings(&scan).await.into_values().filter(|group| matches(&group.id));
    let (total, page) = if let Some(topic) = &topic {
        let readers = readers_of(&scan, all.collect(), topic).await;
        paging.page_within(LIMIT_DEFAULT, LIMIT_MAX, readers)?
    } else {
        let (total, page) = paging.page_within(LIMIT_DEFAULT, LIMIT_MAX, all)?;
        (total, read_groups(&scan, &page).await)
    };
    let found = page.iter().flat_map(|(_, found)| found);
    let committed = found.flat_map(|(_, commits)| commits.keys());
    let committed: Vec<_> = committed.collect::<BTreeSet<_>>().into_iter().cloned().collect();
    let ends = scan.offsets(&committed, END).await;
    let counts = join_all(page.iter().map(|(_, found)| async {
        let (group, commits) = found.as_ref()?;
        waiting(&scan, group, commits, topic.as_deref()).await
    }));
    let counts = counts.await;
    let groups = page.into_iter().zip(counts).map(|((listing, found), waiting)| ListedGroup {
        name: listing.id,
        r#type: listing.group_type,
        state: listing.state,
        members: found.as_ref().map(|(description, _)| description.members.len()),
        waiting,
        lag: found.and_then(|(_, commits)| total_lag(&commits, &ends)),
    });
    Ok(Json(GroupList { total, groups: groups.collect(), problems: scan.problems() }))
}

/// Describes a group: its members, and a page of its partitions.
#[utoipa::path(get, path = "/api/group", operation_id = "group", params(Named, Paging), responses(
    (status = 200, description = "The group", body = GroupDetails),
    (status = "default", description = "Why it failed", body = Error),
))]
pub async fn describe(
    console: State<Console>,
    Parameters(Named { name }): Parameters<Named>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<GroupDetails> {
    let scan = ClusterScan::begin(&console).await?;
    let unknown = || ErrorKind::NoMatch.because(format!("there is no group '{name}'"));
    // Looking up a coordinator would create this topic.
    scan.topic(raft::CONSUMER_OFFSETS).map_err(|_| unknown())?;
    let found = scan.require("the group", Box::pin(read_group(&scan.admin, &name))).await?;
    let (group, commits) = found.ok_or_else(unknown)?;
    let mut owners: BTreeMap<&TopicPartition, Option<&String>> =
        commits.keys().map(|partition| (partition, None)).collect();
    for member in &group.members {
        owners.extend(member.assignment.iter().map(|partition| (partition, Some(&member.id))));
    }
    let used: Vec<TopicPartition> = owners.keys().copied().cloned().collect();
    let ends = scan.offsets(&used, END).await;
    let waiting = Box::pin(waiting(&scan, &group, &commits, None)).await;
    let (total, page) = paging.page(owners)?;
    let partitions = page.into_iter().map(|(partition, owner)| GroupPartition {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        committed: commits.get(partition).map(|commit| commit.offset),
        end_offset: ends.get(partition).copied(),
        lag: lag(partition, &commits, &ends),
        member: owner.filter(|_| !group.is_share_group()).cloned(),
    });
    let members = group.members.iter().map(|member| GroupMember {
        id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        host: member.host.clone(),
        partitions: member.assignment.len(),
    });
    let coordinator_actor = locate::group_partition(&scan.image, &name).map(|partition| {
        let shard = ShardId { kind: ShardKind::Group, partition };
        shard.actor_path(NodeId(group.coordinator))
    });
    Ok(Json(GroupDetails {
        name,
        r#type: group.group_type,
        state: group.state.clone(),
        coordinator: group.coordinator,
        coordinator_actor,
        assignor: group.assignor.clone(),
        lag: total_lag(&commits, &ends),
        waiting,
        members: members.collect(),
        topics: topic_names(commits.keys()),
        total,
        partitions: partitions.collect(),
        problems: scan.problems(),
    }))
}

/// The groups that read each topic; `None` if there are too many groups to read them for a list.
pub async fn by_topic(scan: &ClusterScan<'_>) -> Option<BTreeMap<String, Vec<String>>> {
    let all: Vec<_> = listings(scan).await.into_values().collect();
    if all.len() > LIMIT_MAX {
        return None;
    }
    let mut by_topic: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (listing, found) in read_groups(scan, &all).await {
        for topic in found.iter().flat_map(|(group, commits)| topics_of(group, commits)) {
            by_topic.entry(topic.to_owned()).or_default().push(listing.id.clone());
        }
    }
    Some(by_topic)
}

/// The groups that read a topic, with only their offsets in that topic.
async fn readers_of(
    scan: &ClusterScan<'_>,
    mut groups: Vec<GroupListing>,
    topic: &str,
) -> Vec<ReadGroup> {
    if groups.len() > SEARCHED_MAX {
        scan.report(format!("Only the first {SEARCHED_MAX} groups were read. Filter by name."));
        groups.truncate(SEARCHED_MAX);
    }
    let mut readers = read_groups(scan, &groups).await;
    readers.retain_mut(|(_, found)| {
        let Some((group, commits)) = found else { return false };
        commits.retain(|partition, _| partition.topic.as_str() == topic);
        topics_of(group, commits).contains(topic)
    });
    readers
}

/// The topics that a group subscribes to, is assigned, or has offsets in.
fn topics_of<'a>(group: &'a GroupDescription, commits: &'a Commits) -> BTreeSet<&'a str> {
    let subscribed = group.members.iter().flat_map(|member| &member.topics).map(String::as_str);
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    assigned
        .chain(commits.keys())
        .map(|partition| partition.topic.as_str())
        .chain(subscribed)
        .collect()
}

/// If a group has committed nothing: the offsets in its topics, or in `only` one of them.
async fn waiting(
    scan: &ClusterScan<'_>,
    group: &GroupDescription,
    commits: &Commits,
    only: Option<&str>,
) -> Option<i64> {
    let mut names = commits.is_empty().then(|| topics_of(group, commits))?;
    names.retain(|name| only.is_none_or(|only| only == *name));
    let existing = names.iter().filter_map(|name| scan.topic(name).ok());
    let all: Vec<_> = existing.flat_map(topics::partitions).collect();
    let starts = scan.offsets(&all, OffsetSpec::Earliest).await;
    let ends = scan.offsets(&all, END).await;
    total(
        all.iter()
            .map(|partition| Some(ends.get(partition)?.saturating_sub(*starts.get(partition)?))),
    )
}

async fn read_groups(scan: &ClusterScan<'_>, groups: &[GroupListing]) -> Vec<ReadGroup> {
    let mut found = Vec::new();
    for chunk in groups.chunks(LIMIT_MAX) {
        let mut queries = Vec::new();
        for GroupListing { id, .. } in chunk {
            queries.push(scan.query(format!("group {id}"), Box::pin(read_group(&scan.admin, id))));
        }
        found.extend(join_all(queries).await.into_iter().map(Option::flatten));
    }
    groups.iter().cloned().zip(found).collect()
}

/// The groups of those coordinators that respond, by name.
async fn listings(scan: &ClusterScan<'_>) -> BTreeMap<String, GroupListing> {
    let Ok(topic) = scan.topic(raft::CONSUMER_OFFSETS) else { return BTreeMap::new() };
    let partitions: Vec<_> = topics::partitions(topic).collect();
    let mut queries = Vec::new();
    for broker in scan.by_leader(&partitions).into_keys() {
        let query = Box::pin(listings_at(scan, broker));
        queries.push(scan.query(format!("the groups on node {broker}"), query));
    }
    let groups = join_all(queries).await.into_iter().flatten().flatten();
    groups.map(|group| (group.id.clone(), group)).collect()
}

async fn listings_at(scan: &ClusterScan<'_>, broker: i32) -> client::Result<Vec<GroupListing>> {
    let admin = &scan.admin;
    if scan.broker.host.config.authorizer.is_some() {
        // Without the permission that this request needs, the list would lack groups and not say
        // so.
        let probe = DescribeLogDirsRequest { topics: Some(Vec::new()) };
        let response = admin.call(broker, probe).await?;
        client::check("describing the cluster", response.error_code, None)?;
    }
    admin.groups_at(broker).await
}

pub async fn read_group(
    admin: &Admin,
    id: &str,
) -> client::Result<Option<(GroupDescription, Commits)>> {
    let group = admin.group(id);
    let Some(description) = group.describe().await? else { return Ok(None) };
    let group = group.of_type(description.group_type);
    Ok(Some((description, group.committed().await?)))
}

/// An offset that a mirror has copied may be ahead of the records.
fn lag(partition: &TopicPartition, commits: &Commits, ends: &OffsetMap) -> Option<i64> {
    Some(ends.get(partition)?.saturating_sub(commits.get(partition)?.offset).max(0))
}

fn total_lag(commits: &Commits, ends: &OffsetMap) -> Option<i64> {
    total(commits.keys().map(|partition| lag(partition, commits, ends)))
}

/// `None` if there are no counts, or if one is unknown.
fn total(counts: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    counts.collect::<Option<Vec<i64>>>()?.into_iter().reduce(i64::saturating_add)
}
