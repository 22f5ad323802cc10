//! Finds the groups that will skip records because the source deleted those records before they
//! were copied.

use std::time::Duration;

use client::Result;
use client::admin::group::GroupListing;
use client::admin::group::commits::Commits;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::TopicPartition;

use super::admin::MirrorAdmin;
use super::rows::PartitionRow;

/// The maximum number of groups whose offsets are requested concurrently.
const GROUPS_IN_FLIGHT: usize = 32;

/// Time limit for reading all groups, so that a slow coordinator does not delay a stop's summary.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Adds to each row with gaps the groups whose committed offsets are not past those gaps yet. If
/// the groups cannot be read, the rows are left unchanged.
pub async fn add_groups(admin: &MirrorAdmin, rows: &mut [PartitionRow]) {
    if rows.iter().all(|row| row.destination.gaps.is_none()) {
        return;
    }
    let lookup = tokio::time::timeout(TIMEOUT, Box::pin(positions(admin)));
    let Ok(Ok(groups)) = lookup.await else { return };
    for row in rows {
        let Some(gaps) = &mut row.destination.gaps else { continue };
        let partition = TopicPartition::new(row.topic.as_str(), row.partition);
        let behind = groups.iter().filter(|(_, commits)| {
            commits.get(&partition).is_some_and(|commit| commit.offset <= gaps.last_offset)
        });
        gaps.groups = Some(behind.map(|(group, _)| group.clone()).collect());
    }
}

/// The committed offsets of every group, or a share group's start offsets.
async fn positions(admin: &MirrorAdmin) -> Result<Vec<(String, Commits)>> {
    // A stop's summary must not wait for a coordinator that is offline.
    let list = admin.admin.list_groups().await?;
    list.check_coordinators()?;
    let listed = list.groups.into_iter().filter(GroupListing::has_offsets);
    let lookups: Vec<_> = listed.map(|group| positions_of(admin, group)).collect();
    stream::iter(lookups).buffered(GROUPS_IN_FLIGHT).try_collect().await
}

async fn positions_of(admin: &MirrorAdmin, listed: GroupListing) -> Result<(String, Commits)> {
    let group = admin.admin.group(&listed.id).of_type(&listed.group_type);
    Ok((listed.id, group.committed().await?))
}
