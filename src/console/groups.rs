//! `/api/groups` and `/api/group`: the members and the lag of groups of any type.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use chaos::{Error, ErrorKind};
use client::admin::Admin;
use client::admin::fetch::Isolation;
use client::admin::group::GroupListing;
use client::admin::group::commits::Commits;
use client::admin::group::description::GroupDescription;
use client::admin::offsets::{OffsetSpec, Offsets};
use futures_util::future::join_all;
use protocol::ids::TopicPartition;
use protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use serde::Serialize;
use utoipa::ToSchema;

use crate::query::{Filter, Named, Paging, Parameters};
use crate::scan::ClusterScan;
use crate::{Console, Reply, topics};

/// Lower than in other lists, because each group takes several requests.
const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 100;

const END: OffsetSpec = OffsetSpec::Latest(Isolation::Uncommitted);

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
}

#[derive(Serialize, ToSchema)]
pub struct GroupDetails {
    name: String,
    /// `classic`, `consumer`, `share` or `streams`.
    r#type: &'static str,
    state: String,
    coordinator: i32,
    assignor: String,
    lag: Option<i64>,
    members: Vec<GroupMember>,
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

/// Lists groups by name: 50 by default, 100 at most.
#[utoipa::path(get, path = "/api/groups", operation_id = "groups", params(Filter, Paging),
    responses(
        (status = 200, description = "A page of groups", body = GroupList),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn list(
    console: State<Console>,
    Parameters(filter): Parameters<Filter>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<GroupList> {
    let (scan, matches) = (ClusterScan::begin(&console).await?, filter.matcher());
    let all = listings(&scan).await.into_values().filter(|group| matches(&group.id));
    let (total, page) = paging.page_within(LIMIT_DEFAULT, LIMIT_MAX, all)?;
    let mut queries = Vec::new();
    for GroupListing { id: group_id, .. } in &page {
        let query = Box::pin(read_group(&scan.admin, group_id));
        queries.push(scan.query(format!("group {group_id}"), query));
    }
    let found: Vec<_> = join_all(queries).await.into_iter().map(Option::flatten).collect();
    let committed = found.iter().flatten().flat_map(|(_, commits)| commits.keys());
    let committed = Vec::from_iter(BTreeSet::from_iter(committed).into_iter().cloned());
    let ends = scan.offsets(&committed, END).await;
    let groups = page.into_iter().zip(found).map(|(listing, found)| ListedGroup {
        name: listing.id,
        r#type: listing.group_type,
        state: listing.state,
        members: found.as_ref().map(|(description, _)| description.members.len()),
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
    let found = scan.query("the group", Box::pin(read_group(&scan.admin, &name))).await;
    let found = found.ok_or_else(|| ErrorKind::Failed.because(scan.problems().join(" ")))?;
    let (group, commits) = found.ok_or_else(unknown)?;
    let mut owners: BTreeMap<&TopicPartition, Option<&String>> =
        commits.keys().map(|at| (at, None)).collect();
    for member in &group.members {
        owners.extend(member.assignment.iter().map(|at| (at, Some(&member.id))));
    }
    let used: Vec<TopicPartition> = owners.keys().copied().cloned().collect();
    let ends = scan.offsets(&used, END).await;
    let (total, page) = paging.page(owners)?;
    let partitions = page.into_iter().map(|(at, owner)| GroupPartition {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        committed: commits.get(at).map(|commit| commit.offset),
        end_offset: ends.get(at).copied(),
        lag: lag(at, &commits, &ends),
        member: owner.filter(|_| group.group_type != "share").cloned(),
    });
    let members = group.members.iter().map(|member| GroupMember {
        id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        host: member.host.clone(),
        partitions: member.assignment.len(),
    });
    Ok(Json(GroupDetails {
        name,
        r#type: group.group_type,
        state: group.state.clone(),
        coordinator: group.coordinator,
        assignor: group.assignor.clone(),
        lag: total_lag(&commits, &ends),
        members: members.collect(),
        total,
        partitions: partitions.collect(),
        problems: scan.problems(),
    }))
}

/// The groups of those coordinators that respond, by name.
async fn listings(scan: &ClusterScan<'_>) -> BTreeMap<String, GroupListing> {
    let Ok(topic) = scan.topic(raft::CONSUMER_OFFSETS) else { return BTreeMap::new() };
    let (partitions, mut queries) = (Vec::from_iter(topics::partitions(topic)), Vec::new());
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
        let response: DescribeLogDirsResponse = admin.call(broker, probe).await?;
        client::check("describing the cluster", response.error_code, None)?;
    }
    admin.groups_at(broker).await
}

async fn read_group(
    admin: &Admin,
    id: &str,
) -> client::Result<Option<(GroupDescription, Commits)>> {
    let group = admin.group(id);
    let Some(description) = group.describe().await? else { return Ok(None) };
    let group = group.of_type(description.group_type);
    Ok(Some((description, group.committed(false).await?)))
}

/// An offset that a mirror has copied may be ahead of the records.
fn lag(partition: &TopicPartition, commits: &Commits, ends: &Offsets) -> Option<i64> {
    Some(ends.get(partition)?.saturating_sub(commits.get(partition)?.offset).max(0))
}

fn total_lag(commits: &Commits, ends: &Offsets) -> Option<i64> {
    let lags: Option<Vec<i64>> = commits.keys().map(|at| lag(at, commits, ends)).collect();
    lags?.into_iter().reduce(i64::saturating_add)
}
