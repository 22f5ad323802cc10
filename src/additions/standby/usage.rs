//! Finds out from the standby alone whether anybody has used it since its failover.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use client::topic::{Isolation, PartitionReader, Topic};
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::MirroringState;
use mirror::patterns::PatternSet;
use operations::admin::MirrorAdmin;
use operations::rows::PartitionRow;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::TopicPartition;

use crate::backfill::concurrency::concurrently;
use crate::backfill::{Error, group_patterns, is_progress};
use crate::failback::new_topics::NewTopics;
use crate::settings::{EXCLUDE, StoredSettings};

/// Whether a standby has been used since its failover, for the status and for a failback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Only such a standby can follow the source again while applications keep running there.
    Unused,
    /// No client has used it, but the failover has completed forwarded commits with records. The
    /// source may have aborted those. Even if it has not, following it would truncate their
    /// markers, and a failover at that moment would abort them.
    CompletedCommits,
    Used,
}

/// The topics and groups that the mirror excludes do not count.
pub async fn find(admin: &MirrorAdmin, mirror: &str) -> Result<Usage, Error> {
    let settings = StoredSettings::of(admin, mirror).await?;
    let excluded = PatternSet::new(&settings.list(EXCLUDE)).map_err(client::Error::from)?;
    let mut stopped = admin.describe(Some(mirror)).await?;
    stopped.retain(|row| row.has_left_source() && !excluded.matches(&row.topic));
    Ok(if !Box::pin(has_had_no_clients(admin, mirror, &settings, &stopped)).await? {
        Usage::Used
    } else if !Box::pin(completed_commits(admin, &stopped)).await?.is_empty() {
        Usage::CompletedCommits
    } else {
        Usage::Unused
    })
}

/// By producer id, the topics to which the failover has written a commit marker.
pub(crate) async fn completed_commits(
    admin: &MirrorAdmin,
    stopped: &[PartitionRow],
) -> Result<BTreeMap<i64, BTreeSet<String>>, Error> {
    let markers = |row: &PartitionRow| {
        let first = row.stop.mirrored_end().max(row.destination.start_offset.unwrap_or(0));
        first..row.destination.end_offset.min(row.stop.failover.log_end_offset).unwrap_or(0)
    };
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for row in stopped.iter().filter(|row| !markers(row).is_empty()) {
        by_topic.entry(row.topic.clone()).or_default().push(row);
    }
    if by_topic.is_empty() {
        return Ok(BTreeMap::new());
    }
    let names: Vec<_> = by_topic.keys().cloned().collect();
    let topics = Topic::open_all(admin.client(), &names).await;
    let topics = topics.into_iter().collect::<client::Result<Vec<_>>>()?;
    let logs = topics.iter().zip(by_topic.values());
    let logs = logs.flat_map(|(topic, rows)| rows.iter().map(move |row| (topic, *row)));
    let searches = logs.map(async |(topic, row)| {
        Ok((&row.topic, committing_producers(topic, row.partition, markers(row)).await?))
    });
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for (topic, producers) in concurrently(searches).await? {
        for producer in producers {
            found.entry(producer).or_default().insert(topic.clone());
        }
    }
    Ok(found)
}

async fn committing_producers(
    topic: &Topic,
    index: i32,
    offsets: Range<i64>,
) -> Result<Vec<i64>, Error> {
    let mut producers = Vec::new();
    let mut reader = PartitionReader::new(topic, index, offsets, Isolation::Uncommitted);
    while let Some(batch) = reader.next().await? {
        if batch.header.is_control()
            && let Some(ControlRecord::EndTransaction { end, .. }) =
                ControlRecord::of_batch(&batch)?
            && end == TransactionEnd::Commit
        {
            producers.push(batch.header.producer_id.0);
        }
    }
    Ok(producers)
}

/// Whether the mirror has failed over, and has got no record, partition or topic since. In
/// addition, no group may have an offset that only the standby has, not even in an open
/// transaction.
async fn has_had_no_clients(
    admin: &MirrorAdmin,
    mirror: &str,
    settings: &StoredSettings,
    stopped: &[PartitionRow],
) -> client::Result<bool> {
    if stopped.is_empty() || !stopped.iter().all(is_unwritten) {
        return Ok(false);
    }
    let new = Box::pin(NewTopics::find(admin, settings, stopped, &[], &[])).await?;
    if !new.returning.is_empty() || !new.unmatched.is_empty() {
        return Ok(false);
    }
    let standby = admin.patient();
    let patterns = Box::pin(group_patterns(&standby, mirror)).await?;
    let list = standby.list_groups().await?;
    if list.coverage != net::Coverage::Complete {
        // A group that is missing from the list may have used the standby.
        return Ok(false);
    }
    let mut listings = list.groups;
    listings.retain(|listing| patterns.matches(&listing.id));
    let is_stopped =
        |id: &TopicPartition| stopped.iter().any(|row| row.topic == id.topic.as_str());
    let checks = listings.iter().map(async |listing| -> client::Result<bool> {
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
