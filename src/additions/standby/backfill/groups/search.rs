//! Finds the groups that read the backfilled topics, and what prevents moving them.

use std::cell::RefCell;
use std::collections::BTreeSet;

use client::admin::Admin;
use client::admin::configs::{MIRROR, SettingsResource};
use client::admin::group::commits::{CommitMetadata, Commits, PendingCommits};
use client::admin::group::description::is_absent;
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
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::FailbackNote;
use crate::settings::waives_coordinator_check;

const INCLUDE_KEY: &str = "mirror.groups.include";
const EXCLUDE_KEY: &str = "mirror.groups.exclude";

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

/// The source's groups that have offsets in these partitions, each with those offsets. The standby
/// may not know them. Warns of the groups that cannot be read now.
pub(super) async fn find_groups_at_source(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<(BackfillGroup, Commits)>> {
    let ids: BTreeSet<_> = partitions.iter().map(|partition| &partition.id).collect();
    let mut listings = context.source.groups().await.map_err(Error::at_source)?;
    listings.retain(GroupListing::has_offsets);

    let unchecked = RefCell::new(BTreeSet::new());
    let reads = listings.into_iter().map(async |GroupListing { id, group_type, .. }| {
        let group = BackfillGroup { id, group_type, ..BackfillGroup::default() };
        let mut theirs = match context.group_at_source(&group).committed().await {
            Ok(theirs) => theirs,
            // The group may have nothing to do with these topics, so the failback goes on.
            Err(error) if error.is_retriable() => {
                unchecked.borrow_mut().insert(group.id);
                return Ok(None);
            }
            // A failback overlooks the groups that its user may not describe.
            Err(_) => return Ok(None),
        };
        theirs.retain(|id, _| ids.contains(id));
        Ok((!theirs.is_empty()).then_some((group, theirs)))
    });
    let found = concurrently(reads).await?.into_iter().flatten().collect();

    let groups: Vec<_> = unchecked.take().into_iter().collect();
    if !groups.is_empty() {
        context.warn(FailbackNote::GroupsUnchecked { groups });
    }
    Ok(found)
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
    } else if is_active_at_source {
        Some(Obstacle::MembersAtSource)
    } else {
        None
    };
    Ok((is_reading_on_standby || !group.commits.is_empty()).then_some(group))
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

/// The groups whose commits the source would refuse. The test is a heartbeat of an unknown
/// member, which needs the same permission as a commit, and changes nothing.
pub async fn denied_groups(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<String>> {
    let mut groups = find_groups(context, partitions, PendingOffsets::Ignore).await?;
    groups.retain(|group| !group.is_left_out());
    let denied = concurrently(groups.into_iter().map(async |BackfillGroup { id, .. }| {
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
