//! Finds the groups that read the backfilled topics, and what prevents moving them.

use std::cell::RefCell;
use std::collections::BTreeSet;

use client::admin::Admin;
use client::admin::configs::{MIRROR, SettingsResource};
use client::admin::group::commits::{CommitMetadata, Commits, PendingCommits};
use client::admin::group::description::{MemberDescription, is_absent};
use client::admin::group::{GroupClient, GroupListing};
use config::schema::split_list;
use mirror::patterns::TopicPatterns;
use net::CoordinatorKind;
use protocol::commit_metadata::may_count_offsets;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::HeartbeatRequest;

use super::{BackfillGroup, Obstacle};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::rules::choice::is_progress;
use crate::backfill::topics;
use crate::backfill::topics::partition::PartitionPair;
use crate::settings::waives_coordinator_check;

const INCLUDE_KEY: &str = "mirror.groups.include";
const EXCLUDE_KEY: &str = "mirror.groups.exclude";
const PROBE_GROUP: &str = "heliograph-failback-probe";

/// How to treat offsets that belong to a transaction which is still open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PendingOffsets {
    Ignore,
    Await,
}

/// The inputs for examining each group.
struct Search<'a> {
    partitions: &'a [PartitionPair],
    pending: PendingOffsets,
    patterns: TopicPatterns,
    backfilled: BTreeSet<&'a TopicPartition>,
    active_at_source: BTreeSet<String>,
}

/// The groups that have offsets or members in the backfilled partitions now.
pub async fn find_groups(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    pending: PendingOffsets,
) -> Result<Vec<BackfillGroup>> {
    let patterns = group_patterns(&context.standby, &context.options.mirror).await?;
    let at_source = context.source.groups().await.map_err(Error::at_source)?;
    let active_at_source = at_source.into_iter().filter(GroupListing::has_members);
    let search = Search {
        partitions,
        pending,
        patterns,
        backfilled: partitions.iter().map(|partition| &partition.id).collect(),
        active_at_source: active_at_source.map(|listing| listing.id).collect(),
    };
    let listings = Box::pin(list_groups(&context.standby, &context.options.mirror)).await?;
    let groups = listings.iter().map(|listing| examine_group(context, listing, &search));
    Ok(concurrently(groups).await?.into_iter().flatten().collect())
}

/// The source's groups, which the standby may not know.
pub(in crate::backfill) struct GroupsAtSource {
    /// Those with offsets in the backfilled partitions, each with those offsets.
    pub found: Vec<(BackfillGroup, Commits)>,
    /// Those whose offsets could not be read.
    pub unchecked: Vec<String>,
    pub with_members: BTreeSet<String>,
}

pub(in crate::backfill) async fn find_groups_at_source(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<GroupsAtSource> {
    let ids: BTreeSet<_> = partitions.iter().map(|partition| &partition.id).collect();
    let mut listings = context.source.groups().await.map_err(Error::at_source)?;
    listings.retain(GroupListing::has_offsets);
    let active = listings.iter().filter(|listing| listing.has_members());
    let with_members = active.map(|listing| listing.id.clone()).collect();

    let unchecked = RefCell::new(BTreeSet::new());
    let reads = listings.into_iter().map(async |GroupListing { id, group_type, .. }| {
        let group = BackfillGroup { id, group_type, ..BackfillGroup::default() };
        let mut theirs = match context.group_at_source(&group).committed().await {
            Ok(theirs) => theirs,
            Err(error) if is_absent(&error) => return Ok(None),
            Err(_) => {
                unchecked.borrow_mut().insert(group.id);
                return Ok(None);
            }
        };
        theirs.retain(|id, _| ids.contains(id));
        Ok((!theirs.is_empty()).then_some((group, theirs)))
    });
    let found = concurrently(reads).await?.into_iter().flatten().collect();
    Ok(GroupsAtSource { found, unchecked: unchecked.take().into_iter().collect(), with_members })
}

/// Whether the user may describe any group at the source. Kafka lists only those that it may. The
/// probe names a group that does not exist.
pub(super) async fn may_see_all_groups(context: &BackfillContext<'_>) -> Result<bool> {
    match context.source_groups.get(PROBE_GROUP, "").committed().await {
        Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => Ok(false),
        Err(error) if !is_absent(&error) => Err(Error::at_source(error)),
        Ok(_) | Err(_) => Ok(true),
    }
}

/// The standby's groups. One that is overlooked here would not be moved.
async fn list_groups(standby: &Admin, mirror: &str) -> client::Result<Vec<GroupListing>> {
    if waives_coordinator_check(standby, mirror, CoordinatorKind::Group).await? {
        standby.groups().await
    } else {
        standby.all_groups().await
    }
}

/// Returns `None` if the group has nothing to do with the backfilled partitions.
async fn examine_group(
    context: &BackfillContext<'_>,
    listing: &GroupListing,
    search: &Search<'_>,
) -> Result<Option<BackfillGroup>> {
    let on_standby = context.standby_groups.get(&listing.id, &listing.group_type);
    let description = if listing.has_members() { on_standby.describe().await? } else { None };
    let requires_stable = search.pending == PendingOffsets::Await && description.is_none();
    let pending = if requires_stable { PendingCommits::Await } else { PendingCommits::Ignore };
    let (commits, mut metadata) = on_standby
        .committed_with_metadata(pending, |id: &TopicPartition| search.backfilled.contains(id))
        .await?;
    remove_metadata_beyond_copy(&on_standby, search.partitions, &mut metadata).await?;
    let is_reading_on_standby = description.is_some_and(|description| {
        let mut assigned = description.members.iter().flat_map(|member| &member.assignment);
        // During a rebalance, the assignments do not show what the group reads.
        let is_rebalancing = !description.is_stable();
        assigned.any(|id| search.backfilled.contains(id))
            || (is_rebalancing && !commits.is_empty())
    });
    let mut group = BackfillGroup {
        id: listing.id.clone(),
        group_type: listing.group_type.clone(),
        commits,
        metadata,
        ..BackfillGroup::default()
    };

    let at_source = context.group_at_source(&group);
    let is_unsupported = group.is_share_group()
        && at_source.committed().await.is_err_and(|error| is_absent(&error));
    let is_active_at_source = search.active_at_source.contains(&group.id);
    group.reads_other_topics_at_source = is_active_at_source
        && !group.commits.is_empty()
        && Box::pin(reads_other_topics(context, search.partitions, &group)).await?;
    // The source has no position in a lost topic, and accepts one only for an empty group.
    let reads_lost_topic = search
        .partitions
        .iter()
        .any(|partition| partition.topic.is_lost && group.commits.contains_key(&partition.id));
    let stays_at_source = is_active_at_source
        && !reads_lost_topic
        && !has_progress(&on_standby, &group.commits).await?;
    group.obstacle = if !search.patterns.matches(&group.id) {
        Some(Obstacle::Excluded)
    } else if is_unsupported {
        Some(Obstacle::Unsupported)
    } else if is_reading_on_standby {
        Some(Obstacle::MembersOnStandby)
    } else if stays_at_source {
        Some(Obstacle::StaysAtSource)
    } else if is_active_at_source && !group.reads_other_topics_at_source {
        Some(Obstacle::MembersAtSource)
    } else {
        None
    };
    Ok((is_reading_on_standby || !group.commits.is_empty()).then_some(group))
}

/// Whether the group's members at the source are known to read none of the backfilled topics, and
/// its offsets can be set while they stay.
pub(super) async fn reads_other_topics(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    group: &BackfillGroup,
) -> Result<bool> {
    let at_source = context.group_at_source(group);
    let Some(description) = at_source.describe().await.map_err(Error::at_source)? else {
        return Ok(false);
    };
    let is_backfilled = |name: &str| topics::of(partitions).any(|topic| topic.name() == name);
    let is_elsewhere = |member: &MemberDescription| {
        let assigned = member.assignment.iter().map(|id| id.topic.as_str());
        let mut names = member.topics.iter().map(String::as_str).chain(assigned).peekable();
        names.peek().is_some() && !names.any(is_backfilled)
    };
    // While a group rebalances, a member with a pattern does not show what it will read.
    let is_settled = description.is_stable() && !description.is_share_group();

    Ok(is_settled
        && description.members.iter().all(is_elsewhere)
        && at_source.may_commit_beside_members().await.map_err(Error::at_source)?)
}

/// Removes the metadata that may describe records which a frozen copy has never received. For any
/// other copy, its stop has done that.
async fn remove_metadata_beyond_copy(
    group: &GroupClient,
    partitions: &[PartitionPair],
    metadata: &mut CommitMetadata,
) -> Result<()> {
    let frozen: Vec<&PartitionPair> = partitions
        .iter()
        .filter(|partition| partition.is_frozen)
        .filter(|partition| {
            metadata.get(&partition.id).is_some_and(|text| may_count_offsets(text))
        })
        .collect();
    if frozen.is_empty() {
        return Ok(());
    }
    let origins = group.origins().await?;
    for PartitionPair { id, mirrored_end, .. } in frozen {
        if origins.get(id).is_none_or(|origin| origin.metadata_end > mirrored_end.get()) {
            metadata.remove(id);
        }
    }
    Ok(())
}

/// The standby's groups whose commits the source would refuse.
pub async fn denied_groups(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<String>> {
    let mut groups = find_groups(context, partitions, PendingOffsets::Ignore).await?;
    groups.retain(|group| !group.is_left_out());
    denied_among(context, groups.into_iter().map(|group| group.id).collect()).await
}

/// The test is a heartbeat of an unknown member, which needs the same permission as a commit, and
/// changes nothing.
pub(super) async fn denied_among(
    context: &BackfillContext<'_>,
    groups: Vec<String>,
) -> Result<Vec<String>> {
    let denied = concurrently(groups.into_iter().map(async |id| {
        let request = HeartbeatRequest { group_id: id.clone(), ..Default::default() };
        let response = context.source.send(request).await?;
        Ok((response.error_code == ErrorCode::GroupAuthorizationFailed.code()).then_some(id))
    }));
    Ok(denied.await?.into_iter().flatten().collect())
}

/// Selects the groups whose offsets the mirror copies.
pub async fn group_patterns(standby: &Admin, mirror: &str) -> client::Result<TopicPatterns> {
    let mirror = SettingsResource { kind: MIRROR, name: mirror.to_owned() };
    let settings = standby.settings(&mirror, &[INCLUDE_KEY, EXCLUDE_KEY]).await?;
    let list = |key: &str| split_list(settings.get(key).map_or("", String::as_str));
    Ok(TopicPatterns::new(&list(INCLUDE_KEY), &list(EXCLUDE_KEY))?)
}

/// Whether a client has committed any of these offsets only on the standby.
async fn has_progress(group: &GroupClient, commits: &Commits) -> Result<bool> {
    let stored = group.stored_offsets().await?;
    Ok(commits
        .keys()
        .any(|id| stored.get(id).is_none_or(|commit| is_progress(commit.origin, commit.offset))))
}
