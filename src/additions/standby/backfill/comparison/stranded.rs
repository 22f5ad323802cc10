//! Finds the *stranded* records of a partition: both logs hold them, but only the standby has
//! committed them. Their transaction was open where the logs diverge. Either the failover has
//! completed a forwarded commit that never reached the source, or the source has lost its marker.
//!
//! They are backfilled before all other records. Their offsets may not fit into a checkpoint, so
//! every run searches for those that are left. `repetitions.rs` may take some transactions out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use client::topic::Isolation;
use operations::export::lost::LostRecords;
use protocol::batch::BatchHeader;

use crate::backfill::error::Result;
use crate::backfill::offsets::{SourceOffset, StandbyOffset, untyped};
use crate::backfill::topics::partition::PartitionPair;

/// How the standby has ended the transactions that were open where the logs diverge.
#[derive(Default)]
pub struct SpanningTransactions {
    divergence: StandbyOffset,
    outcomes: Outcomes,
    /// Whether records of a committed one have been deleted on the standby since the failover.
    pub has_deleted_records: bool,
}

/// The evidence of how the transactions have ended.
#[derive(Default)]
enum Outcomes {
    /// The failover has written no marker.
    #[default]
    NoneCommitted,
    Markers(LostRecords),
    /// The markers may be deleted, but the stop has recorded the producers that it aborted.
    CommittedExcept(Vec<i64>),
}

impl SpanningTransactions {
    /// Reads their markers. A failover ends every transaction, so later records are not read.
    pub async fn find(
        partition: &PartitionPair,
        forwards_transactions: bool,
    ) -> Result<SpanningTransactions> {
        let divergence = partition.checkpoint.start;
        let stop_end = partition.stop_end.filter(|_| partition.checkpoint.restored_from.is_none());
        let Some(stop_end) = stop_end.filter(|end| *end > divergence) else {
            return Ok(SpanningTransactions { divergence, ..Self::default() });
        };
        let offsets = untyped(divergence..stop_end);
        let finding =
            LostRecords::find(&partition.topic.standby, partition.index(), offsets, |_| {});
        let tail = Box::pin(finding).await?;
        let first_read = StandbyOffset::new(tail.range.start);
        let has_deleted_records =
            partition.start_at_failover().is_none_or(|start| first_read > start)
                && tail.may_begin_earlier();
        let ended_at_stop = forwards_transactions && !partition.source_lost_mirrored_records();
        let outcomes = if first_read > divergence && ended_at_stop {
            Outcomes::CommittedExcept(partition.aborted_producers.clone())
        } else {
            Outcomes::Markers(tail)
        };
        Ok(SpanningTransactions { divergence, outcomes, has_deleted_records })
    }

    /// Whether this batch was mirrored, and the standby has committed it after the logs diverged.
    /// A batch of the source must belong to a transaction that had not ended by then.
    pub fn has_committed(&self, batch: &BatchHeader) -> bool {
        StandbyOffset::from(batch.next_offset()) <= self.divergence
            && match &self.outcomes {
                Outcomes::NoneCommitted => false,
                Outcomes::Markers(tail) => {
                    tail.first_in(batch).is_some() && tail.is_committed(batch)
                }
                Outcomes::CommittedExcept(aborted) => !aborted.contains(&batch.producer_id.0),
            }
    }

    /// Whether this batch was mirrored, and the standby has its marker below `end`.
    pub fn has_ended_below(&self, batch: &BatchHeader, end: StandbyOffset) -> bool {
        let Outcomes::Markers(tail) = &self.outcomes else { return false };
        StandbyOffset::from(batch.next_offset()) <= self.divergence
            && tail.marker_of(batch).is_some_and(|(offset, _)| StandbyOffset::new(offset) < end)
    }

    /// A range that includes all batches of the committed ones that the standby still has.
    pub fn offsets(&self) -> Range<StandbyOffset> {
        match &self.outcomes {
            Outcomes::Markers(tail) => StandbyOffset::new(tail.range.start)..self.divergence,
            Outcomes::NoneCommitted | Outcomes::CommittedExcept(_) => Range::default(),
        }
    }
}

/// The offsets of the stranded records from the offset `from` on. `source_stable_end` is the
/// source's last stable offset. Only a dry run can have records beyond it, and counts them as
/// stranded.
pub async fn find(
    partition: &PartitionPair,
    from: StandbyOffset,
    source_stable_end: SourceOffset,
) -> Result<BTreeSet<StandbyOffset>> {
    let mut stranded = Box::pin(committed_on_standby(partition, from)).await?;
    let Some(&first) = stranded.first() else {
        return Ok(stranded);
    };
    let Some(&last) = stranded.last() else {
        return Ok(stranded);
    };
    let source_start = partition.source.start().await?;
    if partition.source_lost_mirrored_records() {
        // A source usually writes a lost marker again, so it may have served what it has deleted.
        stranded = stranded.split_off(&source_start.same_on_standby());
    }
    let readable =
        first.same_at_source().max(source_start)..source_stable_end.min(last.same_at_source() + 1);
    let mut visible = partition.source.reader(readable, Isolation::Committed);
    while let Some(batch) = visible.next().await? {
        for record in batch.records()? {
            stranded.remove(&SourceOffset::from(record?.offset).same_on_standby());
        }
    }
    Ok(stranded)
}

async fn committed_on_standby(
    partition: &PartitionPair,
    from: StandbyOffset,
) -> Result<BTreeSet<StandbyOffset>> {
    let PartitionPair { topic, spanning, .. } = partition;
    let mut offsets = spanning.offsets();
    offsets.start = offsets.start.max(from);
    let mut reader = partition.standby.reader(offsets.clone(), Isolation::Committed);
    let mut candidates = Candidates::default();
    while let Some(batch) = reader.next().await? {
        if partition.is_left_out(&batch.header) {
            continue;
        }
        let is_spanning = spanning.has_committed(&batch.header);
        for record in batch.records()? {
            let record = record?;
            let key = record.key.as_deref().filter(|_| topic.is_compacted);
            if offsets.contains(&record.offset.into()) {
                candidates.add(record.offset.into(), key, is_spanning);
            }
        }
    }
    Ok(candidates.offsets)
}

/// The records of spanning transactions that no later record replaces. Backfilling a replaced
/// record would put its old value behind the newer one.
#[derive(Default)]
struct Candidates {
    offsets: BTreeSet<StandbyOffset>,
    by_key: BTreeMap<Vec<u8>, StandbyOffset>,
}

impl Candidates {
    /// Takes the next committed record of the log. `key` is `None` unless the topic is compacted.
    fn add(&mut self, offset: StandbyOffset, key: Option<&[u8]>, is_spanning: bool) {
        if let Some(replaced) = key.and_then(|key| self.by_key.remove(key)) {
            self.offsets.remove(&replaced);
        }
        if is_spanning {
            self.offsets.insert(offset);
            self.by_key.extend(key.map(|key| (key.to_vec(), offset)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::offsets::standby;

    #[test]
    fn later_record_with_the_same_key_replaces_a_candidate() {
        let log = [("a", false), ("a", true), ("b", true), ("c", true), ("b", false), ("c", true)];
        for (is_compacted, expected) in [(true, vec![1, 5]), (false, vec![1, 2, 3, 5])] {
            let mut candidates = Candidates::default();
            for (offset, (key, is_spanning)) in (0..).zip(log) {
                candidates.add(
                    standby(offset),
                    is_compacted.then_some(key.as_bytes()),
                    is_spanning,
                );
            }
            assert_eq!(
                candidates.offsets.into_iter().map(StandbyOffset::get).collect::<Vec<_>>(),
                expected
            );
        }
    }
}
