//! Counts the records that a group would repeat or skip with either cluster's offset.

use std::ops::Range;

use client::topic::Isolation;
use protocol::ids::TopicPartition;
use protocol::record::Record;

use crate::backfill::error::Result;
use crate::backfill::offsets::{LogOffset, StandbyOffset};
use crate::backfill::report::{Cost, OffsetConflict};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::rules::choice::OffsetPair;
use crate::backfill::topics::log::{BackfillLog, StandbyLog};
use crate::backfill::topics::partition::PartitionPair;

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A group, and a partition that it reads.
pub type ReadingGroup = (String, TopicPartition);

/// The key of a commit has the record type 0 or 1, the group, the topic and the partition. Strings
/// begin with their length in two bytes.
pub fn parse_commit_key(key: &[u8]) -> Option<ReadingGroup> {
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

/// The reader and its offset. Returns `None` for a tombstone, and for the other types of records.
/// A value begins with its version in two bytes, and the offset.
pub fn parse_commit(record: &Record) -> Option<(ReadingGroup, i64)> {
    let reader = parse_commit_key(record.key.as_ref()?)?;
    let value = record.value.as_ref()?;
    Some((reader, i64::from_be_bytes(*value.get(2..)?.first_chunk()?)))
}

/// Counts what each choice costs a group in one partition. This reads all that the group has read
/// on the standby since the failover.
pub async fn describe(partition: &PartitionPair, pair: &OffsetPair<'_>) -> Result<OffsetConflict> {
    Ok(OffsetConflict {
        group: pair.group.to_owned(),
        partition: partition.id.clone(),
        on_standby: pair.on_standby,
        at_source: pair.at_source,
        with_source_offset: Box::pin(cost_of_source_offset(partition, pair)).await?,
        with_standby_offset: Box::pin(cost_of_standby_offset(partition, pair)).await?,
        is_foreseen: false,
    })
}

async fn cost_of_source_offset(partition: &PartitionPair, pair: &OffsetPair<'_>) -> Result<Cost> {
    let PartitionPair { standby, source, .. } = partition;
    let &OffsetPair { on_standby, at_source, divergence, own_end, .. } = pair;
    let common = count(source, at_source..on_standby.min(divergence).same_at_source()).await?;
    // The next two counts both begin at the first record that was written to the standby: one in
    // the standby's log, the other among the backfilled copies at the source.
    let read_on_standby = count(standby, divergence..on_standby).await?;
    let read_at_source = count(source, own_end..at_source).await?;
    Ok(Cost { repeated: common + read_on_standby.saturating_sub(read_at_source), skipped: 0 })
}

pub async fn cost_of_standby_offset(
    partition: &PartitionPair,
    pair: &OffsetPair<'_>,
) -> Result<Cost> {
    let PartitionPair { standby, source, .. } = partition;
    let &OffsetPair { on_standby, at_source, divergence, own_end, .. } = pair;
    if Box::pin(may_have_records(standby, on_standby..divergence)).await? {
        // The group resumes among the common records, so it also gets the source's own.
        let repeated = count(source, on_standby.same_at_source()..at_source).await?;
        return Ok(Cost { repeated, skipped: 0 });
    }

    let skipped = count(source, at_source.max(divergence.same_at_source())..own_end).await?;
    let mut repeated = count(source, own_end..at_source).await?;
    if repeated > 0 {
        repeated = repeated.saturating_sub(count(standby, divergence..on_standby).await?);
    }
    Ok(Cost { repeated, skipped })
}

/// Whether the standby has committed records at these offsets, or has deleted some of the offsets.
async fn may_have_records(standby: &StandbyLog, offsets: Range<StandbyOffset>) -> Result<bool> {
    if offsets.is_empty() {
        return Ok(false);
    }
    despite_deletions(async || {
        if offsets.start < standby.start().await? {
            return Ok(true);
        }
        let mut reader = standby.reader(offsets.clone(), Isolation::Committed);
        Ok(reader.next().await?.is_some())
    })
    .await
}

/// The number of committed records that a log still has at these offsets.
async fn count<const ON_STANDBY: bool>(
    log: &BackfillLog<ON_STANDBY>,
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
            let batch_records = batch.records()?;
            if !batch.header.is_control() {
                for record in batch_records {
                    records += u64::from(kept.contains(&record?.offset.into()));
                }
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
        assert_eq!(
            [0, 1, 2].map(|index| parse_commit_key(&key(index))),
            [reader.clone(), reader, None]
        );
        assert_eq!(parse_commit_key(&key(1)[..8]), None);
    }
}
