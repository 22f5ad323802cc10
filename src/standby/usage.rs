//! Finds out from the standby alone whether anybody has used it since its failover.

use client::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::MirroringState;
use mirror::patterns::PatternSet;
use operations::admin::MirrorAdmin;
use operations::rows::PartitionRow;
use protocol::ids::TopicPartition;

use crate::backfill::{group_patterns, is_progress};
use crate::failback::new_topics::NewTopics;
use crate::settings::{EXCLUDE, StoredSettings};

/// Whether the mirror has failed over, and has got no record, partition or topic since. In
/// addition, no group may have an offset that only the standby has, not even in an open
/// transaction. The topics and groups that the mirror excludes do not count.
pub async fn is_unused(admin: &MirrorAdmin, mirror: &str) -> Result<bool> {
    let settings = StoredSettings::of(admin, mirror).await?;
    let excluded = PatternSet::new(&settings.list(EXCLUDE))?;
    let mut stopped = admin.describe(Some(mirror)).await?;
    stopped.retain(|row| row.has_left_source() && !excluded.matches(&row.topic));
    if stopped.is_empty() || !stopped.iter().all(is_unwritten) {
        return Ok(false);
    }
    let new = Box::pin(NewTopics::find(admin, &settings, &stopped, &[], &[])).await?;
    if !new.returning.is_empty() || !new.unmatched.is_empty() {
        return Ok(false);
    }
    let standby = admin.patient();
    let patterns = Box::pin(group_patterns(&standby, mirror)).await?;
    let mut listings = standby.groups().await?;
    listings.retain(|listing| patterns.matches(&listing.id));
    let is_stopped =
        |id: &TopicPartition| stopped.iter().any(|row| row.topic == id.topic.as_str());
    let checks = listings.iter().map(async |listing| -> Result<bool> {
        let group = standby.group(&listing.id).of_type(&listing.group_type);
        // In this order, a transaction that commits in between is seen at least once.
        let pending = group.pending_partitions().await?;
        let mut stored = group.stored_offsets().await?;
        stored.retain(|_, stored| is_progress(stored.origin, stored.offset));
        Ok(!pending.iter().chain(stored.keys()).any(is_stopped))
    });
    let checks = stream::iter(checks).buffer_unordered(net::IN_FLIGHT_MAX);
    Box::pin(checks.try_all(async |is_idle| is_idle)).await
}

/// A partition that was added after the failover has no end at the failover.
fn is_unwritten(row: &PartitionRow) -> bool {
    let ends = row.destination.end_offset.zip(row.stop.failover.log_end_offset);
    row.is(MirroringState::Stopped) && ends.is_some_and(|(now, at_failover)| now <= at_failover)
}
