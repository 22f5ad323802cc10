//! Compares the keys of compacted partitions by the rule of `--verify`. Either cluster can keep a
//! key whose tombstone it has missed or lost, and that has expired on the other.
//!
//! Compaction leaves no trace of a record, so nothing shows whether the standby has deleted a key
//! or has never had it. A key with a record beyond the divergence is no difference: the backfill
//! copies the standby's, and the source's own stay.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use client::admin::Admin;
use client::topic::{Isolation, PartitionReader, Topic};
use operations::verify::keys::{ComparedKeys, DifferingKey};
use operations::verify::{self, Location};
use protocol::batch::{BatchBuilder, BatchHeader};
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicPartition};
use protocol::record::Record;

use super::{LogDifference, has_common_history};
use crate::backfill::Backfill;
use crate::backfill::checkpoint::PRODUCER_IDS_START;
use crate::backfill::concurrency::concurrently_up_to;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::StandbyOffset;
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::Blocker;

/// Each comparison sorts up to 16 MiB in memory.
const PARTITIONS_AT_ONCE: usize = 16;
/// How often a partition is read if its leaders keep changing.
const ATTEMPTS_MAX: usize = 3;
/// Well below any limit that a topic is likely to have.
const BATCH_BYTES: usize = 16 << 10;
/// Later passes and runs tell these writes from those of applications by their producer ids.
const PRODUCER_IDS: Range<i64> = PRODUCER_IDS_START / 4..PRODUCER_IDS_START / 4 * 3;

/// The keys of one partition that have other values at the source.
#[derive(Clone, Debug, PartialEq)]
pub struct DifferingKeys {
    pub partition: TopicPartition,
    /// For each key, the record that gives it the standby's value, or a tombstone.
    pub records: BTreeMap<Bytes, Record>,
    /// Whether the source accepts the records, and cannot have deleted their keys unseen.
    pub are_writable: bool,
    /// Whether an open transaction at the source has hidden some of the common records.
    is_partial: bool,
    /// Neither log has a later record of these keys below these offsets.
    standby_end: i64,
    source_end: i64,
}

impl DifferingKeys {
    /// Repeats a comparison that a transaction has cut short. The backfill has since waited for
    /// that transaction, or aborted it.
    pub(crate) async fn complete(&mut self, backfill: &Backfill<'_>) -> Result<()> {
        let mut partitions = backfill.partitions.iter();
        let partition = partitions.find(|partition| partition.id == self.partition);
        if let Some(partition) = partition.filter(|_| self.is_partial) {
            *self = Box::pin(compare_reliably(partition)).await?;
        }
        if self.is_partial {
            let topic = self.partition.topic.to_string();
            let partition = self.partition.partition.0;
            return Err(Error::Refused(vec![Blocker::OpenTransaction { topic, partition }]));
        }
        Ok(())
    }

    /// Forgets the keys that either cluster has written since they were compared. Each call reads
    /// only what is new, up to any open transaction.
    pub(crate) async fn forget_rewritten(
        &mut self,
        standby: &Admin,
        source: &Admin,
    ) -> Result<()> {
        let DifferingKeys { partition, records, standby_end, source_end, .. } = self;
        let index = partition.partition.0;
        for (cluster, read_end) in [(standby, standby_end), (source, source_end)] {
            let topic = Box::pin(Topic::open(cluster.client(), &partition.topic)).await?;
            let end = topic.end(index, Isolation::Committed).await?;
            let start = topic.start(index).await?.max(*read_end);
            let reader = PartitionReader::new(&topic, index, start..end, Isolation::Committed);
            for_each_record(reader.up_to_highest_end(), |_, record| {
                if let Some(key) = record.key.filter(|_| record.offset.0 >= start) {
                    records.remove(&key);
                }
                Ok(())
            })
            .await?;
            *read_end = end;
        }
        Ok(())
    }

    /// Appends the records to the source's log. The standby must be read-only, and the keys that
    /// were rewritten must have been forgotten since the last pass.
    pub(crate) async fn write(&self, backfill: &Backfill<'_>) -> Result<()> {
        let mut partitions = backfill.partitions.iter();
        let Some(partition) = partitions.find(|partition| partition.id == self.partition) else {
            return Ok(());
        };
        // Any record or open transaction beyond the checkpoint could have a newer value.
        let mut end = partition.checkpoint.source_end.get();
        check_end(end, partition.source.end(Isolation::Uncommitted).await?.get())?;
        let unique = backfill.new_producer_ids().await?.fillers - PRODUCER_IDS_START;
        let producer_id = PRODUCER_IDS.start + unique;

        let mut records = self.records.values().peekable();
        let mut sequence = 0;
        while records.peek().is_some() {
            let mut batch = BatchBuilder::new().producer(
                ProducerId(producer_id),
                ProducerEpoch(0),
                Sequence(sequence),
            );
            let base_offset = end;
            let mut bytes = 0;
            while let Some(record) = records.next_if(|_| bytes < BATCH_BYTES) {
                let Record { timestamp, key, value, headers, .. } = record;
                bytes += key.iter().chain(value).map(Bytes::len).sum::<usize>() + 1;
                batch.append(*timestamp, key.as_deref(), value.as_deref(), headers);
                sequence += 1;
                end += 1;
            }
            let written = partition.topic.source.write(partition.index(), batch.build()).await;
            check_end(base_offset, written.map_err(Error::WriteRecords)?)?;
        }
        Ok(())
    }
}

/// Whether a failback has written this batch of the source to give keys the standby's values.
pub(in crate::backfill) fn is_key_repair(batch: &BatchHeader) -> bool {
    PRODUCER_IDS.contains(&batch.producer_id.0)
}

fn check_end(expected: i64, found: i64) -> Result<()> {
    match found.cmp(&expected) {
        Ordering::Equal => Ok(()),
        Ordering::Less => Err(Error::SourceLostRecords),
        Ordering::Greater => Err(Error::ForeignWriter { records: found.abs_diff(expected) }),
    }
}

pub(super) async fn find(partitions: &[PartitionPair]) -> Result<Vec<LogDifference>> {
    let compacted = partitions.iter().filter(|partition| {
        // A copy that is only behind still has its own repair.
        let is_only_behind = partition.is_frozen && !partition.source_lost_mirrored_records();
        partition.topic.is_compacted && has_common_history(partition) && !is_only_behind
    });

    let comparisons = compacted.map(compare_reliably);
    let mut found = concurrently_up_to(PARTITIONS_AT_ONCE, comparisons).await?;
    found.retain(|keys| keys.is_partial || !keys.records.is_empty());
    Ok(found.into_iter().map(LogDifference::Keys).collect())
}

async fn compare_reliably(partition: &PartitionPair) -> Result<DifferingKeys> {
    let found = despite_deletions(async || compare_under_one_leader(partition).await).await;
    found.map_err(|error| error.in_partition(&partition.id))
}

/// A value can come from a replica that has not compacted yet, and the hole of its tombstone from
/// one that has.
async fn compare_under_one_leader(partition: &PartitionPair) -> Result<DifferingKeys> {
    for _ in 0..ATTEMPTS_MAX {
        let before = Box::pin(leaders(partition)).await?;
        let keys = Box::pin(compare(partition)).await?;
        if Box::pin(leaders(partition)).await? == before {
            return Ok(keys);
        }
    }
    Err(client::Error::Failed("its leaders kept changing while its keys were read".into()).into())
}

async fn leaders(partition: &PartitionPair) -> Result<[(i32, i32); 2]> {
    let index = partition.index();
    let topic = &partition.topic;
    Ok([topic.standby.leadership(index).await?, topic.source.leadership(index).await?])
}

async fn compare(partition: &PartitionPair) -> Result<DifferingKeys> {
    let PartitionPair { id, topic, checkpoint, .. } = partition;
    let index = partition.index();
    let ours = topic.standby.start(index).await?
        ..partition.copy_end(partition.standby.end(Isolation::Committed).await?).get();
    // This end is read first, so that no write in between looks like a transaction.
    let written_end = topic.source.end(index, Isolation::Uncommitted).await?;
    let theirs =
        topic.source.start(index).await?..topic.source.end(index, Isolation::Committed).await?;
    let standby_log =
        || PartitionReader::new(&topic.standby, index, ours.clone(), Isolation::Committed);
    let source_log =
        || PartitionReader::new(&topic.source, index, theirs.clone(), Isolation::Committed);

    let mut keys = ComparedKeys::new();
    for (location, log) in
        [(Location::Destination, standby_log()), (Location::Source, source_log())]
    {
        // A frozen copy does not grow, and its open transactions never end.
        let is_frozen = partition.is_frozen && location == Location::Destination;
        let log = if is_frozen { log } else { log.up_to_highest_end() };
        for_each_record(log, |batch, mut record| {
            if is_on_one_cluster(partition, batch, &record) {
                record.offset = Offset(i64::MAX);
            }
            keys.add(location, &record)
        })
        .await?;
    }

    let mut values = BTreeSet::new();
    let mut deletions = BTreeSet::new();
    let note = |key: DifferingKey| {
        match key.at_destination {
            Some(offset) => values.insert(offset),
            None => deletions.insert(key.offset),
        };
    };
    let common = ours.start.max(theirs.start)..checkpoint.start.get().min(theirs.end);
    keys.for_each_difference(common, note).await.map_err(sort_failure)?;

    let mut records = Box::pin(read_at(source_log(), &deletions)).await?;
    for record in records.values_mut() {
        record.timestamp = TimestampMs(topic.now_ms());
        record.value = None;
        record.headers.clear();
    }
    let values = Box::pin(read_at(standby_log(), &values)).await?;
    let are_writable = values.values().all(|record| topic.check_acceptable(record).is_ok())
        && (values.is_empty() || !may_have_deleted_unseen(partition));
    records.extend(values);
    Ok(DifferingKeys {
        partition: id.clone(),
        records,
        are_writable,
        is_partial: theirs.end < written_end.min(checkpoint.start.get()),
        standby_end: ours.end,
        source_end: theirs.end,
    })
}

/// Whether a tombstone that the source got after the failover may have expired.
fn may_have_deleted_unseen(partition: &PartitionPair) -> bool {
    let PartitionPair { topic, checkpoint, failover, .. } = partition;
    checkpoint.origin > checkpoint.start.same_at_source()
        && failover.time_ms.is_none_or(|time_ms| !topic.has_tombstones_since(time_ms))
}

/// Whether only one cluster has committed a record that both logs hold. It then counts like a
/// record beyond the divergence.
fn is_on_one_cluster(partition: &PartitionPair, batch: &BatchHeader, record: &Record) -> bool {
    let is_disputed = partition.disagreements.iter().any(|transaction| {
        transaction.producer_id == batch.producer_id.0
            && transaction.first_offset <= batch.base_offset.0
    });
    is_disputed || partition.stranded.contains(&StandbyOffset::from(record.offset))
}

/// The records at these offsets, by their keys. Compaction may have replaced some meanwhile.
async fn read_at(
    log: PartitionReader,
    offsets: &BTreeSet<Offset>,
) -> Result<BTreeMap<Bytes, Record>> {
    let mut records = BTreeMap::new();
    if offsets.is_empty() {
        return Ok(records);
    }
    for_each_record(log, |_, mut record| {
        if let Some(key) = record.key.as_deref().filter(|_| offsets.contains(&record.offset)) {
            // Copies do not keep the whole response in memory.
            let key = Bytes::copy_from_slice(key);
            record.key = Some(key.clone());
            record.value = record.value.as_deref().map(Bytes::copy_from_slice);
            for header in &mut record.headers {
                header.key = Bytes::copy_from_slice(&header.key);
                header.value = header.value.as_deref().map(Bytes::copy_from_slice);
            }
            records.insert(key, record);
        }
        Ok(())
    })
    .await?;
    Ok(records)
}

async fn for_each_record(
    mut log: PartitionReader,
    mut visit: impl FnMut(&BatchHeader, Record) -> io::Result<()>,
) -> Result<()> {
    while let Some(batch) = Box::pin(log.next()).await? {
        for record in batch.records()? {
            visit(&batch.header, record?).map_err(sort_failure)?;
        }
    }
    Ok(())
}

fn sort_failure(cause: io::Error) -> Error {
    client::Error::Failed(verify::Error::Sort(cause).to_string()).into()
}
