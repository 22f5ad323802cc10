//! Finds the offsets that only the source has, and that the standby may have deleted. Most were
//! just never copied, which the standby's offsets topic can prove: it then has no tombstone for
//! them, and compaction has removed nothing since the failover.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::Admin;
use client::admin::offsets::by_topic;
use client::topic::{Isolation, PartitionReader, Topic};
use mirror::keys::coordinator_of;
use protocol::batch::RecordBatch;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::OffsetDeleteRequest;
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};

use super::{LogDifference, has_common_history};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::groups::conflicts::{OFFSETS_TOPIC, ReadingGroup, parse_commit_key};
use crate::backfill::groups::search::{
    PendingOffsets, find_groups, find_groups_at_source, group_patterns,
};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics::partition::PartitionPair;

pub(super) async fn find(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<LogDifference>> {
    let missing = Box::pin(only_at_source(context, partitions)).await?;
    if missing.is_empty() {
        return Ok(Vec::new());
    }

    let failovers = partitions.iter().filter_map(|partition| partition.failover.time_ms);
    let failover_ms = failovers.min().unwrap_or(0);
    let search = async || find_deletions(&context.standby, &missing, failover_ms).await;
    let deleted = match despite_deletions(search).await {
        // The user may not read the topic, so nothing is proven.
        Err(Error::Client(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            missing.clone()
        }
        deleted => deleted?,
    };
    context.uncopied_offsets.borrow_mut().extend(missing.difference(&deleted).cloned());

    let mut by_group = BTreeMap::<_, Vec<_>>::new();
    for (group, id) in deleted {
        by_group.entry(group).or_default().push(id);
    }
    let groups = by_group.into_iter();
    Ok(groups.map(|(group, partitions)| LogDifference::Offsets { group, partitions }).collect())
}

pub(super) async fn delete(
    source: &Admin,
    group: &str,
    partitions: &[TopicPartition],
) -> client::Result<()> {
    let partitions = partitions
        .iter()
        .map(|id| (id, OffsetDeleteRequestPartition { partition_index: id.partition.0 }));
    let topics = by_topic(partitions)
        .map(|(name, partitions)| OffsetDeleteRequestTopic { name, partitions });
    let request = OffsetDeleteRequest { group_id: group.to_owned(), topics: topics.collect() };

    let group = source.group(group);
    let attempt = || async {
        let response = group.call(request.clone()).await?;
        group.check(response.error_code, None)?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| group.check(result.error_code, None))
    };
    source.retry(attempt).await
}

/// Leaves out share groups, whose start offsets are not in the offsets topic.
async fn only_at_source(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<BTreeSet<ReadingGroup>> {
    let patterns = group_patterns(&context.standby, &context.options.mirror).await?;
    let compared = partitions.iter().filter(|partition| has_common_history(partition));
    let compared: BTreeSet<_> = compared.map(|partition| &partition.id).collect();

    let mut missing = BTreeSet::new();
    for (group, commits) in Box::pin(find_groups_at_source(context, partitions)).await? {
        if patterns.matches(&group.id) && !group.is_share_group() {
            let ids = commits.into_keys().filter(|id| compared.contains(id));
            missing.extend(ids.map(|id| (group.id.clone(), id)));
        }
    }
    for group in Box::pin(find_groups(context, partitions, PendingOffsets::Ignore)).await? {
        for id in group.commits.into_keys() {
            missing.remove(&(group.id.clone(), id));
        }
    }
    Ok(&missing - &*context.uncopied_offsets.borrow())
}

/// The `missing` offsets that the standby has deleted, or may have.
async fn find_deletions(
    standby: &Admin,
    missing: &BTreeSet<ReadingGroup>,
    failover_ms: i64,
) -> Result<BTreeSet<ReadingGroup>> {
    let topic = &match Box::pin(Topic::open(standby.client(), OFFSETS_TOPIC)).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Ok(BTreeSet::new());
        }
        topic => topic?,
    };
    let count = i32::try_from(topic.listed_partitions().len())?.max(1);
    let mut by_log = BTreeMap::<_, BTreeSet<_>>::new();
    for reader in missing {
        by_log.entry(coordinator_of(&reader.0, count).0).or_default().insert(reader.clone());
    }

    let searches = by_log.into_iter().map(async |(index, wanted)| {
        let offsets = topic.start(index).await?..topic.end(index, Isolation::Uncommitted).await?;
        let mut search = DeletionSearch::new(wanted, failover_ms);
        let mut reader =
            PartitionReader::new(topic, index, offsets.clone(), Isolation::Uncommitted);
        while let Some(batch) = Box::pin(reader.next()).await? {
            search.read(&batch)?;
        }
        Ok(search.finish(offsets.end))
    });
    Ok(concurrently(searches).await?.into_iter().flatten().collect())
}

/// Looks for the tombstones of some offsets in one partition of the standby's offsets topic.
struct DeletionSearch {
    wanted: BTreeSet<ReadingGroup>,
    /// On the standby's clock, like the timestamps in this log.
    failover_ms: i64,
    next_offset: i64,
    /// Whether a record is gone that may have been written since the failover.
    has_recent_hole: bool,
    found: BTreeSet<ReadingGroup>,
}

impl DeletionSearch {
    fn new(wanted: BTreeSet<ReadingGroup>, failover_ms: i64) -> DeletionSearch {
        let found = BTreeSet::new();
        DeletionSearch { wanted, failover_ms, next_offset: 0, has_recent_hole: false, found }
    }

    fn read(&mut self, batch: &RecordBatch) -> Result<()> {
        for record in batch.records()? {
            let record = record?;
            self.has_recent_hole |=
                record.offset.0 > self.next_offset && record.timestamp.0 >= self.failover_ms;
            self.next_offset = record.offset.0 + 1;
            if record.value.is_none() && !batch.header.is_control() {
                let reader = record.key.and_then(|key| parse_commit_key(&key));
                self.found.extend(reader.filter(|reader| self.wanted.contains(reader)));
            }
        }
        Ok(())
    }

    fn finish(self, end: i64) -> BTreeSet<ReadingGroup> {
        if self.has_recent_hole || self.next_offset < end { self.wanted } else { self.found }
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::{Offset, TimestampMs};

    use super::*;

    /// Searches for the group "g" in a log that ends at 3, after a failover at the time 10. A
    /// record is its offset, its time, its group, and whether it is a tombstone.
    fn may_be_deleted(log: &[(i64, i64, u8, bool)]) -> bool {
        let wanted = BTreeSet::from([("g".to_owned(), TopicPartition::new("t", 0))]);
        let mut search = DeletionSearch::new(wanted, 10);
        for &(offset, time, group, is_tombstone) in log {
            let key = [&b"\0\x01\0\x01"[..], &[group], b"\0\x01t\0\0\0\0"].concat();
            let value = (!is_tombstone).then_some(&b"commit"[..]);
            let mut batch = BatchBuilder::new().base_offset(Offset(offset));
            batch.append(TimestampMs(time), Some(&key), value, &[]);
            search.read(&batch.build_batch()).unwrap();
        }
        !search.finish(3).is_empty()
    }

    #[test]
    fn offset_was_never_copied_only_if_no_tombstone_is_there_or_can_have_expired() {
        assert!(!may_be_deleted(&[(1, 5, b'h', false), (2, 20, b'h', true)]));
        assert!(may_be_deleted(&[(1, 5, b'h', false), (2, 20, b'g', true)]));
        assert!(may_be_deleted(&[(0, 5, b'h', false), (2, 20, b'h', false)]));
        assert!(may_be_deleted(&[(0, 5, b'h', false), (1, 6, b'h', false)]));
    }
}
