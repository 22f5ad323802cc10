//! Finds the offsets that only the source has, and that the standby may have deleted. Its offsets
//! topic tells: a tombstone since the failover proves a deletion, and a log with neither that
//! nor holes proves that the offset was just never copied. The start offsets of share groups are
//! stored elsewhere, so that topic shows only whether such a group's topics have changed.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::Admin;
use client::admin::offsets::by_topic;
use client::topic::{Isolation, PartitionReader, Topic};
use mirror::keys::coordinator_of;
use mirror::likeness::{self, Direction, Entry, OffsetName};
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
    GroupsAtSource, PendingOffsets, find_groups, find_groups_at_source, group_patterns,
};
use crate::backfill::offsets::SourceOffset;
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics::partition::PartitionPair;

/// How the key of the record begins that lists the topics in which a share group has state.
const SHARE_TOPICS_TYPE: [u8; 2] = [0, 15];

/// A group's offsets that only the source has.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedOffsets {
    pub group: String,
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// Whether the standby has deleted them, and nothing shows that the source runs the group.
    pub is_certain: bool,
}

/// The offsets that the standby has deleted, and those that it may have.
#[derive(Debug, Default, PartialEq)]
struct Deletions {
    proven: BTreeSet<ReadingGroup>,
    possible: BTreeSet<ReadingGroup>,
}

pub(super) async fn find(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<LogDifference>> {
    let at_source = Box::pin(find_groups_at_source(context, partitions)).await?;
    let missing = Box::pin(only_at_source(context, partitions, &at_source)).await?;
    if missing.is_empty() {
        return Ok(Vec::new());
    }

    let readers: BTreeSet<_> = missing.keys().cloned().collect();
    let failovers = partitions.iter().filter_map(|partition| partition.failover.time_ms);
    let failover_ms = failovers.min().unwrap_or(0);
    let search = async || find_deletions(&context.standby, &readers, failover_ms).await;
    let Deletions { mut proven, possible } = match despite_deletions(search).await {
        Err(Error::Client(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            Deletions { proven: BTreeSet::new(), possible: readers.clone() }
        }
        deletions => deletions?,
    };
    let suspects = &proven | &possible;
    proven.retain(|reader| {
        !at_source.with_members.contains(&reader.0)
            && !has_left_common_records(partitions, reader, SourceOffset::new(missing[reader]))
    });

    let mut groups = BTreeMap::<String, DeletedOffsets>::new();
    for (reader, offset) in missing {
        if !suspects.contains(&reader) {
            context.warnings.borrow_mut().uncopied_offsets.insert(reader);
            continue;
        }
        let is_certain = proven.contains(&reader);
        let (group, id) = reader;
        let new = DeletedOffsets { group: group.clone(), offsets: BTreeMap::new(), is_certain };
        let deleted = groups.entry(group).or_insert(new);
        deleted.offsets.insert(id, offset);
        deleted.is_certain &= is_certain;
    }
    Ok(groups.into_values().map(LogDifference::Offsets).collect())
}

/// Whether a client has committed this offset at the source, beyond the records that the mirror
/// has copied. A lower offset may be the group's last one before the failover, even if the standby
/// has never had it.
fn has_left_common_records(
    partitions: &[PartitionPair],
    (group, id): &ReadingGroup,
    offset: SourceOffset,
) -> bool {
    let mut inputs = partitions.iter().filter(|partition| partition.id == *id);
    inputs.any(|PartitionPair { checkpoint, .. }| {
        offset > checkpoint.start.same_at_source()
            && !checkpoint.known_offsets.has_moved(group, offset)
    })
}

impl DeletedOffsets {
    pub(crate) async fn delete(&self, source: &Admin) -> client::Result<()> {
        let partitions = self.offsets.keys();
        let partitions = partitions
            .map(|id| (id, OffsetDeleteRequestPartition { partition_index: id.partition.0 }));
        let topics = by_topic(partitions)
            .map(|(name, partitions)| OffsetDeleteRequestTopic { name, partitions });
        let request =
            OffsetDeleteRequest { group_id: self.group.clone(), topics: topics.collect() };

        let group = source.group(&self.group);
        let attempt = || async {
            let response = group.call(request.clone()).await?;
            group.check(response.error_code, None)?;
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            results.try_for_each(|result| group.check(result.error_code, None))
        };
        source.retry(attempt).await
    }
}

async fn only_at_source(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    at_source: &GroupsAtSource,
) -> Result<BTreeMap<ReadingGroup, i64>> {
    let patterns = group_patterns(&context.standby, &context.options.mirror).await?;
    let compared = partitions.iter().filter(|partition| has_common_history(partition));
    let compared: BTreeSet<_> = compared.map(|partition| &partition.id).collect();

    let groups = Box::pin(find_groups(context, partitions, PendingOffsets::Ignore)).await?;
    let mut theirs = BTreeMap::new();
    for (group, commits) in &at_source.found {
        for (place, commit) in commits.iter().filter(|(id, _)| compared.contains(*id)) {
            theirs.insert(OffsetName { group: &group.id, place }, Entry::new(commit.offset));
        }
    }
    let mut ours = BTreeMap::new();
    for group in &groups {
        for (place, commit) in &group.commits {
            ours.insert(OffsetName { group: &group.id, place }, Entry::new(commit.offset));
        }
    }

    let mut missing = BTreeMap::new();
    for found in likeness::compare(Direction::ToSource, &patterns, &theirs, &ours) {
        if let Some(offset) = found.at_source.filter(|_| found.counts()) {
            missing.insert((found.name.group.to_owned(), found.name.place.clone()), offset);
        }
    }
    missing.retain(|reader, _| !context.warnings.borrow().uncopied_offsets.contains(reader));
    Ok(missing)
}

async fn find_deletions(
    standby: &Admin,
    missing: &BTreeSet<ReadingGroup>,
    failover_ms: i64,
) -> Result<Deletions> {
    let topic = &match Box::pin(Topic::open(standby.client(), OFFSETS_TOPIC)).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Ok(Deletions::default());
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
    let mut all = Deletions::default();
    for Deletions { proven, possible } in concurrently(searches).await? {
        all.proven.extend(proven);
        all.possible.extend(possible);
    }
    Ok(all)
}

/// Looks for the tombstones of some offsets in one partition of the standby's offsets topic.
#[derive(Default)]
struct DeletionSearch {
    wanted: BTreeSet<ReadingGroup>,
    /// On the standby's clock, like the timestamps in this log.
    failover_ms: i64,
    next_offset: i64,
    /// Whether a record is gone that may have been written since the failover.
    has_recent_hole: bool,
    found: BTreeSet<ReadingGroup>,
    /// The share groups whose topics have changed since the failover.
    changed_shares: BTreeSet<String>,
}

impl DeletionSearch {
    fn new(wanted: BTreeSet<ReadingGroup>, failover_ms: i64) -> DeletionSearch {
        DeletionSearch { wanted, failover_ms, ..DeletionSearch::default() }
    }

    fn read(&mut self, batch: &RecordBatch) -> Result<()> {
        for record in batch.records()? {
            let record = record?;
            let is_recent = record.timestamp.0 >= self.failover_ms;
            self.has_recent_hole |= is_recent && record.offset.0 > self.next_offset;
            self.next_offset = record.offset.0 + 1;
            let Some(key) = record.key.filter(|_| is_recent && !batch.header.is_control()) else {
                continue;
            };
            if let Some([_, _, group @ ..]) = key.strip_prefix(&SHARE_TOPICS_TYPE) {
                self.changed_shares.insert(String::from_utf8_lossy(group).into_owned());
            } else if record.value.is_none() {
                let reader = parse_commit_key(&key);
                self.found.extend(reader.filter(|reader| self.wanted.contains(reader)));
            }
        }
        Ok(())
    }

    fn finish(self, end: i64) -> Deletions {
        let has_holes = self.has_recent_hole || self.next_offset < end;
        let mut possible = &self.wanted - &self.found;
        possible.retain(|(group, _)| has_holes || self.changed_shares.contains(group));
        Deletions { proven: self.found, possible }
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::{Offset, TimestampMs};

    use super::*;

    /// Searches for the group "g" in a log that ends at 3, after a failover at the time 10. A
    /// record is its offset, its time, its group, and whether it is a tombstone.
    fn is_deleted(log: &[(i64, i64, u8, bool)]) -> Option<bool> {
        let wanted = BTreeSet::from([("g".to_owned(), TopicPartition::new("t", 0))]);
        let mut search = DeletionSearch::new(wanted, 10);
        for &(offset, time, group, is_tombstone) in log {
            let key = [&b"\0\x01\0\x01"[..], &[group], b"\0\x01t\0\0\0\0"].concat();
            let value = (!is_tombstone).then_some(&b"commit"[..]);
            let mut batch = BatchBuilder::new().base_offset(Offset(offset));
            batch.append(TimestampMs(time), Some(&key), value, &[]);
            search.read(&batch.build_batch()).unwrap();
        }
        let Deletions { proven, possible } = search.finish(3);
        possible.is_empty().then_some(!proven.is_empty())
    }

    #[test]
    fn only_a_recent_tombstone_proves_a_deletion_and_a_recent_hole_proves_nothing() {
        assert_eq!(is_deleted(&[(1, 5, b'h', false), (2, 20, b'h', true)]), Some(false));
        assert_eq!(is_deleted(&[(1, 5, b'g', true), (2, 20, b'h', false)]), Some(false));
        assert_eq!(is_deleted(&[(0, 5, b'h', false), (2, 20, b'g', true)]), Some(true));
        assert_eq!(is_deleted(&[(0, 5, b'h', false), (2, 20, b'h', false)]), None);
        assert_eq!(is_deleted(&[(0, 5, b'h', false), (1, 6, b'h', false)]), None);
    }
}
