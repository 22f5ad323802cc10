//! Finds out whether groups have committed at the source since the failover, and counts the
//! records that they would repeat or skip with either cluster's offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use client::admin::Admin;
use client::admin::offsets::OffsetSpec;
use client::admin::quorum::controller_time_ms;
use client::topic::{Isolation, PartitionReader, Topic};
use mirror::keys::coordinator_of;
use protocol::batch::RecordBatch;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerId, TopicPartition};
use tokio::time::Instant;

use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::LogOffset;
use crate::backfill::report::{Cost, OffsetConflict};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::rules::choice::{CommitTime, OffsetPair};
use crate::backfill::topics::log::BackfillLog;
use crate::backfill::topics::partition::PartitionPair;

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The applications may be stopped, and the clocks are not worth a longer wait.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// A group, and a partition that it reads.
pub type ReadingGroup = (String, TopicPartition);

/// The readers that have committed at the source since some moment.
pub struct RecentCommits {
    found: BTreeSet<ReadingGroup>,
    /// Whether the others are known not to have.
    is_complete: bool,
}

impl RecentCommits {
    /// When the reader has last committed, if that moment is the failover.
    pub fn time_of(&self, reader: &ReadingGroup) -> CommitTime {
        if self.found.contains(reader) {
            CommitTime::SinceFailover
        } else if self.is_complete {
            CommitTime::BeforeFailover
        } else {
            CommitTime::Unknown
        }
    }
}

/// Finds the `readers` for which the source has stored a commit since the standby's clock showed
/// `time_ms`. No API of Kafka reports the time of a commit, so this reads the end of its offsets
/// topic. Finding none proves nothing if the source hides that topic, or its clock.
pub async fn committed_since(
    context: &BackfillContext<'_>,
    readers: &BTreeSet<ReadingGroup>,
    time_ms: i64,
) -> Result<RecentCommits> {
    let converted = Box::pin(on_source_clock(context, time_ms)).await;
    let search = read_commits(&context.source, readers, converted.unwrap_or(time_ms));
    let found = match Box::pin(search).await {
        Err(Error::Client(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            None
        }
        found => found?,
    };
    let is_complete = converted.is_some() && found.is_some();
    Ok(RecentCommits { found: found.unwrap_or_default(), is_complete })
}

/// Converts a time of the standby's clock by its age, so that the two clocks need not agree.
async fn on_source_clock(context: &BackfillContext<'_>, time_ms: i64) -> Option<i64> {
    let standby = context.standby.with_timeout(CLOCK_TIMEOUT);
    let source = context.source.with_timeout(CLOCK_TIMEOUT);
    let began = Instant::now();
    let (on_standby, at_source) = tokio::join!(
        Box::pin(controller_time_ms(&standby)),
        Box::pin(controller_time_ms(&source))
    );
    let error_ms = i64::try_from(began.elapsed().as_millis()).ok()? + 1;

    let lead_ms = at_source?.saturating_sub(on_standby?);
    if lead_ms.saturating_abs() <= error_ms {
        return Some(time_ms);
    }
    // A time that is too early can only cause a question.
    Some(time_ms.saturating_add(lead_ms).saturating_sub(error_ms).max(0))
}

async fn read_commits(
    source: &Admin,
    readers: &BTreeSet<ReadingGroup>,
    time_ms: i64,
) -> Result<Option<BTreeSet<ReadingGroup>>> {
    let topics = source.topics(&[OFFSETS_TOPIC.to_owned()]).await?;
    let count = i32::try_from(topics.first().map_or(0, |topic| topic.partitions.len()))?;
    if count == 0 {
        return Ok(None);
    }
    let log_of = |(group, _): &ReadingGroup| {
        TopicPartition::new(OFFSETS_TOPIC, coordinator_of(group, count).0)
    };
    let logs: Vec<_> = readers.iter().map(log_of).collect::<BTreeSet<_>>().into_iter().collect();
    let starts = Box::pin(source.offsets(&logs, OffsetSpec::Timestamp(time_ms))).await?;
    if starts.len() < logs.len() {
        return Ok(None);
    }
    if starts.values().all(|start| *start < 0) {
        return Ok(Some(BTreeSet::new()));
    }
    let topic = &Box::pin(Topic::open(source.client(), OFFSETS_TOPIC)).await?;
    let searches = starts.iter().filter(|(_, start)| **start >= 0).map(async |(log, start)| {
        let mut search = CommitSearch::new(readers.iter().filter(|reader| log_of(reader) == *log));
        let index = log.partition.0;
        // A reader of committed records would miss all commits behind an open transaction.
        let offsets = *start..topic.end(index, Isolation::Uncommitted).await?;
        let mut reader = PartitionReader::new(topic, index, offsets, Isolation::Uncommitted);
        while !search.is_complete()
            && let Some(batch) = reader.next().await?
        {
            search.read(&batch)?;
        }
        Ok(search.found)
    });
    Ok(Some(concurrently(searches).await?.into_iter().flatten().collect()))
}

/// Looks for the commits of some readers in one partition of the offsets topic.
///
/// A transaction's offsets count only once it has committed. The standby may have forwarded them
/// just before the failover, and they can arrive after it, in a transaction that never commits.
struct CommitSearch<'a> {
    wanted: BTreeSet<&'a ReadingGroup>,
    /// The wanted readers that have offsets in each producer's open transaction.
    pending: BTreeMap<ProducerId, BTreeSet<ReadingGroup>>,
    found: BTreeSet<ReadingGroup>,
}

impl<'a> CommitSearch<'a> {
    fn new(wanted: impl Iterator<Item = &'a ReadingGroup>) -> Self {
        Self { wanted: wanted.collect(), pending: BTreeMap::new(), found: BTreeSet::new() }
    }

    fn is_complete(&self) -> bool {
        self.found.len() == self.wanted.len()
    }

    fn read(&mut self, batch: &RecordBatch) -> Result<()> {
        let producer = batch.header.producer_id;
        if batch.header.is_control() {
            if let Some(ControlRecord::EndTransaction { end, .. }) =
                ControlRecord::of_batch(batch)?
                && let Some(readers) = self.pending.remove(&producer)
                && end == TransactionEnd::Commit
            {
                self.found.extend(readers);
            }
            return Ok(());
        }
        let committers = if batch.header.is_transactional() {
            self.pending.entry(producer).or_default()
        } else {
            &mut self.found
        };
        for record in batch.records()? {
            let committer = record?.key.and_then(|key| parse_commit_key(&key));
            committers.extend(committer.filter(|committer| self.wanted.contains(committer)));
        }
        Ok(())
    }
}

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

/// Counts what each choice costs a group in one partition.
pub async fn describe(partition: &PartitionPair, pair: &OffsetPair<'_>) -> Result<OffsetConflict> {
    let PartitionPair { id, standby, source, checkpoint, .. } = partition;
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
    use protocol::batch::BatchBuilder;
    use protocol::control::{EndTransactionMarker, end_transaction_marker};
    use protocol::ids::{ProducerEpoch, Sequence, TimestampMs};

    use super::*;

    /// A commit of the group "g" in a partition of "t", in the transaction of `producer` if any.
    fn commit(partition: u8, producer: Option<i64>) -> RecordBatch {
        let key = [&b"\0\x01\0\x01g\0\x01t\0\0\0"[..], &[partition]].concat();
        let mut batch = BatchBuilder::new();
        if let Some(id) = producer {
            batch = batch.producer(ProducerId(id), ProducerEpoch(0), Sequence(0)).transactional();
        }
        batch.append(TimestampMs(0), Some(&key), None, &[]);
        batch.build_batch()
    }

    fn marker(producer: i64, end: TransactionEnd) -> RecordBatch {
        let marker = EndTransactionMarker {
            end,
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 0,
            timestamp: TimestampMs(0),
        };
        RecordBatch::parse(end_transaction_marker(&marker)).unwrap()
    }

    #[test]
    fn offsets_of_aborted_and_open_transactions_are_no_commits() {
        let readers =
            [0, 1, 2, 3, 4].map(|index| ("g".to_owned(), TopicPartition::new("t", index)));
        let mut search = CommitSearch::new(readers.iter());
        let batches = [
            commit(0, Some(10)), // This transaction stays open.
            commit(1, Some(11)),
            commit(2, Some(12)),
            marker(11, TransactionEnd::Abort),
            marker(12, TransactionEnd::Commit),
            commit(3, Some(11)),
            marker(11, TransactionEnd::Commit),
            commit(4, None),
            commit(5, None), // Nobody has asked for this partition.
        ];
        for batch in &batches {
            search.read(batch).unwrap();
        }
        assert!(!search.is_complete());
        assert_eq!(search.found.into_iter().collect::<Vec<_>>(), readers[2..]);
    }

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
