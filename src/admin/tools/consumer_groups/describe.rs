//! The three views of `kafka-consumer-groups --describe`: offsets, members and state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Error, Result};
use client::admin::Admin;
use client::admin::group::GroupClient;
use client::admin::group::description::{GroupDescription, MemberDescription, PartitionLag};
use client::admin::offsets::by_topic;
use futures_util::{StreamExt, stream};
use protocol::ids::TopicPartition;
use wording::table::{MISSING, Table, or_missing};

use crate::cluster::warn;
use crate::say;

/// How many groups are described at a time, so that their round trips overlap.
const GROUPS_AT_ONCE: usize = 64;

/// The table that `--describe` prints for a group.
#[derive(Clone, Copy, Debug)]
pub enum GroupView {
    Offsets,
    Members,
    State,
}

/// Prints a table for each group, and returns why some could not be described.
pub async fn print(
    admin: &Admin,
    groups: &BTreeSet<String>,
    view: GroupView,
    verbose: bool,
) -> Vec<Error> {
    let reports = groups.iter().map(|id| async move {
        let group = admin.group(id);
        let described = describe(&group).await?;
        let table = Box::pin(table(admin, &group, &described, view, verbose)).await;
        Ok((id, described, table))
    });
    let mut reports = stream::iter(reports).buffered(GROUPS_AT_ONCE);

    let mut failures = Vec::new();
    while let Some(report) = reports.next().await {
        let table = report.and_then(|(id, described, table)| {
            warn_of_state(id, &described);
            table
        });
        match table {
            Ok(Some(table)) => say(&format!("\n{table}")),
            Ok(None) => {}
            Err(error) => failures.push(error),
        }
    }
    failures
}

async fn describe(group: &GroupClient) -> Result<GroupDescription> {
    let described = Box::pin(group.describe()).await?;
    let described = described.filter(|description| !description.is_share_group());
    described.with_context(|| format!("Consumer group '{}' does not exist.", group.id()))
}

fn warn_of_state(id: &str, group: &GroupDescription) {
    if group.is_empty() {
        warn(&format!("\nConsumer group '{id}' has no active members."));
    } else if !group.is_stable() {
        warn(&format!("\nWarning: Consumer group '{id}' is rebalancing."));
    }
}

/// `None` if there are no offsets to show.
async fn table(
    admin: &Admin,
    group: &GroupClient,
    described: &GroupDescription,
    view: GroupView,
    verbose: bool,
) -> Result<Option<String>> {
    let id = group.id();
    Ok(match view {
        GroupView::Offsets => {
            let lags = group.lag(described).await?;
            (!lags.is_empty()).then(|| offsets(id, described, &lags, verbose))
        }
        GroupView::Members => Some(members(id, described, verbose)),
        GroupView::State => {
            let broker = admin.client().view().brokers.remove(&described.coordinator);
            let address =
                or_missing(broker.map(|broker| format!("{}:{}", broker.host, broker.port)));
            Some(state(id, described, &address, verbose))
        }
    })
}

struct OffsetRow<'a> {
    partition: &'a TopicPartition,
    offsets: &'a PartitionLag,
    owner: Option<&'a MemberDescription>,
}

fn offsets(
    id: &str,
    group: &GroupDescription,
    lags: &BTreeMap<TopicPartition, PartitionLag>,
    verbose: bool,
) -> String {
    let mut rows = Vec::new();
    for (partition, offsets) in lags {
        let owner = offsets.member.map(|index| &group.members[index]);
        rows.push(OffsetRow { partition, offsets, owner });
    }
    // The members with the most partitions come first, and partitions without one last.
    rows.sort_by_key(|row| {
        Reverse(row.owner.map(|member| (member.assignment.len(), Reverse(&member.id))))
    });
    Table::new(&rows)
        .column("GROUP", 15, |_| id)
        .column("TOPIC", 15, |row| &row.partition.topic)
        .column("PARTITION", 10, |row| row.partition.partition)
        .column_if(verbose, "LEADER-EPOCH", 15, |row| {
            let epoch = row.offsets.committed.map(|commit| commit.leader_epoch);
            or_missing(epoch.filter(|epoch| *epoch >= 0))
        })
        .column("CURRENT-OFFSET", 15, |row| {
            or_missing(row.offsets.committed.map(|commit| commit.offset))
        })
        .column("LOG-END-OFFSET", 15, |row| or_missing(row.offsets.end))
        .column("LAG", 15, |row| or_missing(row.offsets.lag()))
        .column("CONSUMER-ID", 15, |row| or_missing(row.owner.map(|member| &member.id)))
        .column("HOST", 15, |row| or_missing(row.owner.map(|member| &member.host)))
        .column("CLIENT-ID", 0, |row| or_missing(row.owner.map(|member| &member.client_id)))
        .render()
}

fn members(id: &str, group: &GroupDescription, verbose: bool) -> String {
    let members = &group.members;
    let has_instances = members.iter().any(|member| member.instance_id.is_some());
    let has_upgraded = members.iter().any(|member| member.is_upgraded == Some(true));
    let has_classic = members.iter().any(|member| member.is_upgraded == Some(false));
    Table::new(members)
        .column("GROUP", 15, |_| id)
        .column("CONSUMER-ID", 15, |member| &member.id)
        .column_if(has_instances, "GROUP-INSTANCE-ID", 17, |member| {
            member.instance_id.as_deref().unwrap_or("")
        })
        .column("HOST", 15, |member| &member.host)
        .column("CLIENT-ID", 15, |member| &member.client_id)
        .column("#PARTITIONS", 15, |member| member.assignment.len())
        .column_if(verbose, "CURRENT-EPOCH", 15, |member| {
            or_missing(member.progress.as_ref().map(|progress| progress.member_epoch))
        })
        .column_if(verbose, "CURRENT-ASSIGNMENT", 20, |member| assignment(&member.assignment))
        .column_if(verbose, "TARGET-EPOCH", 15, |_| {
            or_missing(group.epochs.map(|epochs| epochs.target_assignment))
        })
        .column_if(verbose, "TARGET-ASSIGNMENT", 20, |member: &MemberDescription| {
            or_missing(
                member.progress.as_ref().map(|progress| assignment(&progress.target_assignment)),
            )
        })
        .column_if(verbose && has_upgraded && has_classic, "UPGRADED", 0, |member| {
            or_missing(member.is_upgraded)
        })
        .render()
}

/// As `orders:0,1;payments:0`.
fn assignment(partitions: &[TopicPartition]) -> String {
    let topics =
        by_topic(partitions.iter().map(|partition| (partition, partition.partition.to_string())));
    let topics: Vec<String> =
        topics.map(|(name, all)| format!("{name}:{}", all.join(","))).collect();
    if topics.is_empty() { MISSING.to_owned() } else { topics.join(";") }
}

fn state(id: &str, group: &GroupDescription, address: &str, verbose: bool) -> String {
    Table::new(std::slice::from_ref(group))
        .column("GROUP", 15, |_| id)
        .column("COORDINATOR (ID)", 25, |group| format!("{address}  ({})", group.coordinator))
        .column("ASSIGNMENT-STRATEGY", 20, |group| {
            or_missing(Some(&group.assignor).filter(|assignor| !assignor.is_empty()))
        })
        .column("STATE", 20, |group| &group.state)
        .column_if(verbose, "GROUP-EPOCH", 15, |group| {
            or_missing(group.epochs.map(|epochs| epochs.group))
        })
        .column_if(verbose, "TARGET-ASSIGNMENT-EPOCH", 25, |group| {
            or_missing(group.epochs.map(|epochs| epochs.target_assignment))
        })
        .column("#MEMBERS", 0, |group| group.members.len())
        .render()
}
