//! Finds the transactions whose forwarded commit the failover has *completed*, and how the source
//! has ended them. A producer has at most one, so its id names the transaction in all partitions.

use std::collections::BTreeMap;

use client::topic::Isolation;
use protocol::ids::ProducerEpoch;

use crate::backfill::error::Result;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::options::BackfillCluster;
use crate::backfill::topics::partition::PartitionPair;

/// The records that a completed transaction has written to one partition.
pub struct CompletedPart {
    pub epoch: ProducerEpoch,
    pub offsets: Vec<StandbyOffset>,
    pub at_source: CompletedOutcome,
}

/// The outcome of a [`CompletedPart`] according to the source's log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CompletedOutcome {
    /// Its consumers get at least one of them.
    Committed,
    Aborted,
    /// Retention or compaction has removed them.
    Unknown,
    /// They lie behind an open transaction. Only a dry run does not wait for its end.
    Unstable,
}

/// The parts by producer id. The partition must have its disagreements.
pub async fn find(
    partition: &PartitionPair,
    source_stable_end: SourceOffset,
) -> Result<BTreeMap<i64, CompletedPart>> {
    let mut parts = BTreeMap::new();
    let mut reader = partition.standby.reader(partition.spanning.offsets(), Isolation::Committed);
    while let Some(batch) = reader.next().await? {
        if !partition.is_completed(&batch.header) {
            continue;
        }
        let part = parts.entry(batch.header.producer_id.0).or_insert(CompletedPart {
            epoch: batch.header.producer_epoch,
            offsets: Vec::new(),
            at_source: CompletedOutcome::Unknown,
        });
        for record in batch.records()? {
            let offset = StandbyOffset::from(record?.offset);
            part.offsets.push(offset);
            if offset.same_at_source() >= source_stable_end {
                part.at_source = CompletedOutcome::Unstable;
            }
        }
    }
    if parts.is_empty() {
        return Ok(parts);
    }
    let offsets = partition.spanning.offsets();
    let start = offsets.start.same_at_source().max(partition.source.start().await?);
    let end = offsets.end.same_at_source().min(source_stable_end);
    let mut visible = partition.source.reader(start..end, Isolation::Committed);
    while let Some(batch) = visible.next().await? {
        if partition.is_completed(&batch.header)
            && batch.records()?.next().is_some()
            && let Some(part) = parts.get_mut(&batch.header.producer_id.0)
        {
            part.at_source = CompletedOutcome::Committed;
        }
    }
    for disagreement in &partition.disagreements {
        if disagreement.committed_on == BackfillCluster::Standby
            && let Some(part) = parts.get_mut(&disagreement.producer_id)
        {
            part.at_source = CompletedOutcome::Aborted;
        }
    }
    Ok(parts)
}
