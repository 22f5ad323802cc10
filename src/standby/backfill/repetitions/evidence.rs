//! Finds out whether the application of a completed transaction has since worked at the source.
//!
//! Either its producer has committed other records there, or its group has moved on from where the
//! transaction began. Offsets show that even if the application has another transactional id now,
//! or went to the source before the failover.

use std::collections::{BTreeMap, BTreeSet};

use client::topic::{Isolation, PartitionReader, Topic};
use mirror::keys::coordinator_of;
use operations::export::lost::LostRecords;
use operations::export::sink::Discard;
use operations::export::tail::Tail;
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::ProducerEpoch;
use protocol::record::Record;

use crate::backfill::concurrency::concurrently;
use crate::backfill::context::Context;
use crate::backfill::error::Result;
use crate::backfill::groups::conflicts::{
    OFFSETS_TOPIC, Reader, committed_since, parse_commit_key,
};
use crate::backfill::groups::search::{PendingOffsets, find_groups};
use crate::backfill::offsets::{SourceOffset, untyped};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics::partition::Partition;

/// Readers with their committed offsets, if they have any.
type ReaderOffsets = BTreeMap<Reader, Option<i64>>;

/// What is known about the application of one transaction.
pub struct Evidence {
    pub has_worked_at_source: bool,
    /// The readers for which the transaction has committed, with their offsets at the source.
    pub readers: ReaderOffsets,
}

/// The evidence for the completed transaction of each of the `producers`.
pub async fn find(
    context: &Context<'_>,
    partitions: &[Partition],
    producers: &BTreeMap<i64, ProducerEpoch>,
) -> Result<BTreeMap<i64, Evidence>> {
    let written = partitions.iter().filter(|partition| partition.checkpoint.has_exported());
    let scans = written
        .map(|partition| despite_deletions(async move || active_producers(partition).await));
    let active = BTreeSet::from_iter(concurrently(scans).await?.into_iter().flatten());
    let at_source = Box::pin(forwarded_readers(context, partitions)).await?;
    // A higher offset alone proves nothing, because compaction may have removed the earlier one.
    let mut suspects = BTreeSet::from_iter(at_source.keys().cloned());
    if active.is_empty() && !suspects.is_empty() {
        let failovers = partitions.iter().filter_map(|partition| partition.failover.time_ms);
        let recent = committed_since(&context.source, &suspects, failovers.min().unwrap_or(0));
        suspects = Box::pin(recent).await?.unwrap_or_default();
    }
    let mut inputs = BTreeMap::new();
    if !suspects.is_empty() {
        inputs = Box::pin(History::read(context, &at_source, producers)).await?;
    }
    let has_moved_on = |(reader, before): (&Reader, &Option<i64>)| {
        suspects.contains(reader)
            && at_source[reader] > *before
            && at_source[reader].is_some_and(|offset| is_from_client(partitions, reader, offset))
    };
    let evidence = producers.keys().map(|producer| {
        let mut before = inputs.remove(producer).unwrap_or_default();
        before.retain(|reader, _| at_source.contains_key(reader));
        let has_worked_at_source = active.contains(producer) || before.iter().any(has_moved_on);
        let readers = before.keys().map(|reader| (reader.clone(), at_source[reader])).collect();
        (*producer, Evidence { has_worked_at_source, readers })
    });
    Ok(evidence.collect())
}

/// Whether no earlier run has committed this offset at the source.
fn is_from_client(partitions: &[Partition], (group, id): &Reader, offset: i64) -> bool {
    let mut inputs = partitions.iter().filter(|partition| partition.id == *id);
    !inputs.any(|input| input.checkpoint.known_offsets.has_moved(group, SourceOffset::new(offset)))
}

/// The producers of the committed transactions among the records that only the source has.
async fn active_producers(partition: &Partition) -> Result<BTreeSet<i64>> {
    let Partition { source, checkpoint, .. } = partition;
    let offsets = untyped(checkpoint.start.same_at_source()..checkpoint.exported_end);
    let tail = Tail::open(&source.topic, source.index, offsets.clone()).await?;
    let mut producers = BTreeSet::new();
    let note_producer = |outcomes: &LostRecords, batch: &BatchHeader| {
        if batch.is_transactional()
            && outcomes.is_committed(batch)
            && offsets.contains(&batch.base_offset.0)
        {
            producers.insert(batch.producer_id.0);
        }
        false
    };
    tail.save(note_producer, &mut Discard).await?;
    Ok(producers)
}

/// The readers that have committed through the forwarding standby, with the source's offsets.
async fn forwarded_readers(
    context: &Context<'_>,
    partitions: &[Partition],
) -> Result<ReaderOffsets> {
    let groups = find_groups(context, partitions, PendingOffsets::Ignore).await?;
    let reads = groups.iter().filter(|group| !group.is_local()).map(async |group| {
        let mut origins =
            context.standby_groups.get(&group.id, &group.group_type).origins().await?;
        origins.retain(|id, origin| origin.is_forwarded && group.commits.contains_key(id));
        let commits = context.commits_at_source(group).await?;
        Ok(Vec::from_iter(origins.into_keys().map(|id| {
            let offset = commits.get(&id).map(|commit| commit.offset);
            ((group.id.clone(), id), offset)
        })))
    });
    Ok(concurrently(reads).await?.into_iter().flatten().collect())
}

/// A replay of the standby's offsets topic, which alone says whose offsets a transaction had.
#[derive(Default)]
struct History {
    committed: BTreeMap<Reader, i64>,
    open: BTreeMap<i64, OpenCommits>,
    /// By producer, the readers of its completed transaction, with their offsets before that.
    before_transaction: BTreeMap<i64, ReaderOffsets>,
}

/// The offsets in a transaction whose marker has not been read yet.
#[derive(Default)]
struct OpenCommits {
    offsets: BTreeMap<Reader, i64>,
    /// Whether it is a completed one. Each forwarded transaction has an epoch of its own.
    is_wanted: bool,
}

impl History {
    /// Returns `before_transaction` of all partitions that store offsets of the `readers`.
    async fn read(
        context: &Context<'_>,
        readers: &ReaderOffsets,
        producers: &BTreeMap<i64, ProducerEpoch>,
    ) -> Result<BTreeMap<i64, ReaderOffsets>> {
        let topic = Box::pin(Topic::open(context.standby.client(), OFFSETS_TOPIC)).await?;
        let count = i32::try_from(topic.listed_partitions().len())?.max(1);
        let indexes = readers.keys().map(|(group, _)| coordinator_of(group, count).0);
        let mut all = BTreeMap::<_, ReaderOffsets>::new();
        for index in BTreeSet::from_iter(indexes) {
            let offsets =
                topic.start(index).await?..topic.end(index, Isolation::Uncommitted).await?;
            let mut log = PartitionReader::new(&topic, index, offsets, Isolation::Uncommitted);
            let mut history = History::default();
            while let Some(batch) = log.next().await? {
                history.replay(&batch, producers)?;
            }
            for (producer, before) in history.before_transaction {
                all.entry(producer).or_default().extend(before);
            }
        }
        Ok(all)
    }

    fn replay(
        &mut self,
        batch: &RecordBatch,
        producers: &BTreeMap<i64, ProducerEpoch>,
    ) -> Result<()> {
        let producer = batch.header.producer_id.0;
        if batch.header.is_control() {
            if let Some(ControlRecord::EndTransaction { end, .. }) =
                ControlRecord::of_batch(batch)?
                && let Some(commits) = self.open.remove(&producer)
                && end == TransactionEnd::Commit
            {
                self.commit(producer, commits);
            }
            return Ok(());
        }
        let has_epoch = producers.get(&producer) == Some(&batch.header.producer_epoch);
        for record in batch.records()? {
            let Some((reader, offset)) = parse_commit(record?) else { continue };
            if batch.header.is_transactional() {
                let commits = self.open.entry(producer).or_default();
                commits.offsets.insert(reader, offset);
                commits.is_wanted = has_epoch;
            } else {
                self.committed.insert(reader, offset);
            }
        }
        Ok(())
    }

    fn commit(&mut self, producer: i64, commits: OpenCommits) {
        let mut before = ReaderOffsets::new();
        for (reader, offset) in commits.offsets {
            before.insert(reader.clone(), self.committed.insert(reader, offset));
        }
        if commits.is_wanted {
            self.before_transaction.insert(producer, before);
        }
    }
}

/// Returns `None` for a tombstone, and for the other types of records. A value begins with its
/// version in two bytes, and the offset.
fn parse_commit(record: Record) -> Option<(Reader, i64)> {
    let (reader, value) = (parse_commit_key(&record.key?)?, record.value?);
    Some((reader, i64::from_be_bytes(*value.get(2..)?.first_chunk()?)))
}
