//! Replays the standby's offsets topic, which alone says whose offsets a transaction had.

use std::collections::{BTreeMap, BTreeSet};

use client::topic::{Isolation, PartitionReader, Topic};
use mirror::keys::coordinator_of;
use protocol::batch::RecordBatch;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::ProducerEpoch;

use crate::backfill::context::BackfillContext;
use crate::backfill::error::Result;
use crate::backfill::groups::conflicts::{OFFSETS_TOPIC, ReadingGroup, parse_commit};
use crate::backfill::groups::search::group_patterns;

/// How a transaction has changed a reader's offset.
#[derive(Clone, Copy)]
pub struct Advance {
    /// It is -1 if there was no offset, and `None` if compaction may have removed it.
    pub before: Option<i64>,
    pub after: i64,
}

/// What the topic still shows about the groups that the mirror includes.
#[derive(Default)]
pub struct GroupHistory {
    /// By producer, the offsets in its completed transaction.
    pub advances: BTreeMap<i64, BTreeMap<ReadingGroup, Advance>>,
    /// By producer, the topics for which any of its transactions had offsets.
    pub input_topics: BTreeMap<i64, BTreeSet<String>>,
    /// The readers that may have lost all their commits from before the failover to compaction.
    pub untraced: BTreeSet<ReadingGroup>,
}

/// The state of the replay of one partition.
#[derive(Default)]
struct Replay {
    failover_ms: i64,
    next_offset: i64,
    has_gaps: bool,
    seen: BTreeSet<ReadingGroup>,
    committed: BTreeMap<ReadingGroup, i64>,
    open: BTreeMap<i64, OpenCommits>,
}

/// The offsets in a transaction whose marker has not been read yet.
#[derive(Default)]
struct OpenCommits {
    offsets: BTreeMap<ReadingGroup, i64>,
    /// Whether it is a completed one. Each forwarded transaction has an epoch of its own.
    is_wanted: bool,
}

impl GroupHistory {
    /// Finds the `advances` only of these `producers`.
    pub async fn read(
        context: &BackfillContext<'_>,
        producers: &BTreeMap<i64, ProducerEpoch>,
        failover_ms: i64,
    ) -> Result<GroupHistory> {
        let patterns = group_patterns(&context.standby, &context.options.mirror).await?;
        let groups = context.standby.groups().await?.into_iter().map(|listing| listing.id);
        let groups: BTreeSet<_> = groups.filter(|group| patterns.matches(group)).collect();
        let mut history = GroupHistory::default();
        if groups.is_empty() {
            return Ok(history);
        }
        let topic = Box::pin(Topic::open(context.standby.client(), OFFSETS_TOPIC)).await?;
        let count = i32::try_from(topic.listed_partitions().len())?.max(1);
        for index in groups.iter().map(|id| coordinator_of(id, count).0).collect::<BTreeSet<_>>() {
            let offsets =
                topic.start(index).await?..topic.end(index, Isolation::Uncommitted).await?;
            let mut log = PartitionReader::new(&topic, index, offsets, Isolation::Uncommitted);
            let mut replay = Replay { failover_ms, ..Replay::default() };
            while let Some(batch) = log.next().await? {
                history.add(&mut replay, &batch, &groups, producers)?;
            }
        }
        Ok(history)
    }

    fn add(
        &mut self,
        replay: &mut Replay,
        batch: &RecordBatch,
        groups: &BTreeSet<String>,
        producers: &BTreeMap<i64, ProducerEpoch>,
    ) -> Result<()> {
        let producer = batch.header.producer_id.0;
        for record in batch.records()? {
            let record = record?;
            replay.has_gaps |= record.offset.0 != replay.next_offset;
            replay.next_offset = record.offset.0 + 1;
            let commit = parse_commit(&record).filter(|((group, _), _)| groups.contains(group));
            let Some((reader, offset)) = commit else { continue };
            let is_late = batch.header.max_timestamp.0 >= replay.failover_ms;
            if replay.seen.insert(reader.clone()) && is_late && replay.has_gaps {
                self.untraced.insert(reader.clone());
            }
            if batch.header.is_transactional() {
                self.input_topics.entry(producer).or_default().insert(reader.1.topic.to_string());
                let commits = replay.open.entry(producer).or_default();
                commits.offsets.insert(reader, offset);
                commits.is_wanted = producers.get(&producer) == Some(&batch.header.producer_epoch);
            } else {
                replay.committed.insert(reader, offset);
            }
        }
        if batch.header.is_control()
            && let Some(ControlRecord::EndTransaction { end, .. }) =
                ControlRecord::of_batch(batch)?
            && let Some(commits) = replay.open.remove(&producer)
            && end == TransactionEnd::Commit
        {
            self.commit(replay, producer, commits);
        }
        Ok(())
    }

    fn commit(&mut self, replay: &mut Replay, producer: i64, commits: OpenCommits) {
        let mut advances = BTreeMap::new();
        for (reader, after) in commits.offsets {
            let before = replay.committed.insert(reader.clone(), after);
            let before = before.or((!replay.has_gaps).then_some(-1));
            advances.insert(reader, Advance { before, after });
        }
        if commits.is_wanted {
            self.advances.entry(producer).or_default().extend(advances);
        }
    }
}
