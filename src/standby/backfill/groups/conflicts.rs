//! Finds out whether groups have committed at the source since the failover, and counts the
//! records that they would repeat or skip with either cluster's offsets.

use std::collections::BTreeSet;
use std::ops::Range;

use client::admin::Admin;
use client::admin::offsets::OffsetSpec;
use client::topic::{Isolation, PartitionReader, Topic};
use mirror::keys::coordinator_of;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;

use crate::backfill::concurrency::concurrently;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::LogOffset;
use crate::backfill::report::{Cost, OffsetConflict};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::rules::choice::OffsetPair;
use crate::backfill::topics::log::Log;
use crate::backfill::topics::partition::Partition;

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A group, and a partition that it reads.
pub type Reader = (String, TopicPartition);

/// Those of the `readers` for which the source has stored a commit since `time_ms`. No API of
/// Kafka reports the time of a commit, so this reads the end of its offsets topic. Returns `None`
/// if the user may not read that topic, or if the source hides it.
pub async fn committed_since(
    source: &Admin,
    readers: &BTreeSet<Reader>,
    time_ms: i64,
) -> Result<Option<BTreeSet<Reader>>> {
    match Box::pin(read_commits(source, readers, time_ms)).await {
        Err(Error::Client(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            Ok(None)
        }
        found => found,
    }
}

async fn read_commits(
    source: &Admin,
    readers: &BTreeSet<Reader>,
    time_ms: i64,
) -> Result<Option<BTreeSet<Reader>>> {
    let topics = source.topics(&[OFFSETS_TOPIC.to_owned()]).await?;
    let count = i32::try_from(topics.first().map_or(0, |topic| topic.partitions.len()))?;
    if count == 0 {
        return Ok(None);
    }
    let log_of =
        |(group, _): &Reader| TopicPartition::new(OFFSETS_TOPIC, coordinator_of(group, count).0);
    let logs = Vec::from_iter(BTreeSet::from_iter(readers.iter().map(log_of)));
    let starts = Box::pin(source.offsets(&logs, OffsetSpec::Timestamp(time_ms))).await?;
    if starts.len() < logs.len() {
        return Ok(None);
    }
    if starts.values().all(|start| *start < 0) {
        return Ok(Some(BTreeSet::new()));
    }
    let topic = &Box::pin(Topic::open(source.client(), OFFSETS_TOPIC)).await?;
    let searches = starts.iter().filter(|(_, start)| **start >= 0).map(async |(log, start)| {
        let mut wanted = BTreeSet::from_iter(readers.iter().filter(|it| log_of(it) == *log));
        let (index, mut found) = (log.partition.0, Vec::new());
        let offsets = *start..topic.end(index, Isolation::Uncommitted).await?;
        let mut reader = PartitionReader::new(topic, index, offsets, Isolation::Uncommitted);
        while !wanted.is_empty()
            && let Some(batch) = reader.next().await?
        {
            for record in batch.records()?.filter(|_| !batch.header.is_control()) {
                let committer = record?.key.and_then(|key| parse_commit_key(&key));
                found.extend(committer.filter(|committer| wanted.remove(committer)));
            }
        }
        Ok(found)
    });
    Ok(Some(concurrently(searches).await?.into_iter().flatten().collect()))
}

/// The key of a commit has the record type 0 or 1, the group, the topic and the partition. Strings
/// begin with their length in two bytes.
fn parse_commit_key(key: &[u8]) -> Option<Reader> {
    fn string(bytes: &[u8]) -> Option<(&str, &[u8])> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (text, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        Some((str::from_utf8(text).ok()?, rest))
    }
    let [0, 0 | 1, rest @ ..] = key else { return None };
    let (group, rest) = string(rest)?;
    let (topic, rest) = string(rest)?;
    let partition = i32::from_be_bytes(rest.try_into().ok()?);
    Some((group.to_owned(), TopicPartition::new(topic, partition)))
}

/// Counts what each choice costs a group in one partition.
pub async fn describe(partition: &Partition, pair: &OffsetPair<'_>) -> Result<OffsetConflict> {
    let Partition { id, standby, source, checkpoint, .. } = partition;
    let &OffsetPair { group, on_standby, at_source, divergence, .. } = pair;
    let own_end = checkpoint.exported_end.max(divergence.same_at_source());
    // The next two counts both begin at the first record that was written to the standby: one in
    // the standby's log, the other among the backfilled copies at the source.
    let read_on_standby = count(standby, divergence..on_standby).await?;
    let read_at_source = count(source, own_end..at_source).await?;
    let common = count(source, at_source..on_standby.min(divergence).same_at_source()).await?;
    let with_source_offset =
        Cost { repeated: common + read_on_standby.saturating_sub(read_at_source), skipped: 0 };
    let with_standby_offset = if count(standby, on_standby..divergence).await? > 0 {
        Cost { repeated: count(source, on_standby.same_at_source()..at_source).await?, skipped: 0 }
    } else {
        let skipped = count(source, at_source.max(divergence.same_at_source())..own_end).await?;
        Cost { repeated: read_at_source.saturating_sub(read_on_standby), skipped }
    };
    Ok(OffsetConflict {
        group: group.to_owned(),
        partition: id.clone(),
        on_standby,
        at_source,
        with_source_offset,
        with_standby_offset,
    })
}

/// The number of committed records that a log still has at these offsets.
async fn count<const ON_STANDBY: bool>(
    log: &Log<ON_STANDBY>,
    offsets: Range<LogOffset<ON_STANDBY>>,
) -> Result<u64> {
    if offsets.is_empty() {
        return Ok(0);
    }
    despite_deletions(async || {
        let stable_end = log.end(Isolation::Committed).await?;
        let kept = offsets.start.max(log.start().await?)..offsets.end.min(stable_end);
        let mut reader = log.reader(kept.clone(), Isolation::Committed);
        let mut records = 0;
        while let Some(batch) = reader.next().await? {
            for record in batch.records()?.filter(|_| !batch.header.is_control()) {
                records += u64::from(kept.contains(&record?.offset.into()));
            }
        }
        Ok(records)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_of_a_commit_names_a_reader() {
        let key = |record_type: u8| [&[0, record_type][..], b"\0\x01g\0\x02ab\0\0\0\x07"].concat();
        let reader = Some(("g".to_owned(), TopicPartition::new("ab", 7)));
        assert_eq!([0, 1, 2].map(|it| parse_commit_key(&key(it))), [reader.clone(), reader, None]);
        assert_eq!(parse_commit_key(&key(1)[..8]), None);
    }
}
