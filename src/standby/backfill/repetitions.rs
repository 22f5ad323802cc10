//! Decides about the transactions that the failover has completed, and that their applications may
//! since have repeated at the source. Writing their stranded records would double that work.
//!
//! The operator chooses. A transaction is left out with its offsets, so that its group repeats at
//! the source whatever it has not repeated yet. The choice is final once a checkpoint has it, or
//! has announced a write, because each record's sequence depends on the records before it.

mod evidence;

use std::collections::BTreeMap;
use std::rc::Rc;

use mirror::problem::List;
use protocol::ids::ProducerEpoch;

use self::evidence::Evidence;
use super::comparison::completed::Outcome;
use super::context::Context;
use super::error::Result;
use super::offsets::StandbyOffset;
use super::options::Cluster;
use super::topics::partition::Partition;
use crate::codes::{Blocker, FailbackDetail, FailbackNote};

/// What becomes of a transaction that may have been repeated.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Decision {
    LeftOutEarlier,
    LeaveOut,
    Write,
    NeedsChoice,
    /// It can only be written, and the operator has not agreed to that.
    PartlyCopied,
}

/// Applies the operator's choice to the checkpoints in memory, and returns the reasons to refuse
/// the run. The checkpoints must not be stored before the records that they leave out are saved.
pub async fn decide(context: &Context<'_>, partitions: &mut [Partition]) -> Result<Vec<Blocker>> {
    let candidates = candidates(partitions);
    if candidates.is_empty() {
        return Ok(Vec::new());
    }
    let (mut refusals, mut decided) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (producer, evidence) in Box::pin(evidence::find(context, partitions, &candidates)).await? {
        let has_begun = partitions.iter().any(|partition| {
            partition.completed.contains_key(&producer) && partition.checkpoint.has_begun_writing()
        });
        let decision = match context.options.preferred_offsets {
            _ if is_left_out(partitions, producer) => Decision::LeftOutEarlier,
            _ if !evidence.has_worked_at_source => continue,
            Some(Cluster::Standby) => Decision::Write,
            Some(Cluster::Source) if !has_begun => Decision::LeaveOut,
            Some(Cluster::Source) if context.options.is_forced => Decision::Write,
            None if !has_begun => Decision::NeedsChoice,
            Some(Cluster::Source) | None => Decision::PartlyCopied,
        };
        decided.entry(decision).or_default().push(describe(partitions, producer, &evidence));
        if matches!(decision, Decision::LeaveOut | Decision::LeftOutEarlier) {
            for partition in &mut *partitions {
                Box::pin(leave_out(partition, producer, &evidence)).await?;
            }
            let missing = evidence.readers.into_iter().filter(|(_, offset)| offset.is_none());
            refusals.extend(missing.map(|((group, partition), _)| {
                Blocker::NoOffsetToRepeatFrom { group, partition }
            }));
        }
    }
    for (decision, transactions) in decided {
        let transactions = List::complete(transactions);
        match decision {
            Decision::LeftOutEarlier => {
                context.warn(FailbackNote::TransactionsLeftOutEarlier { transactions })
            }
            Decision::LeaveOut => context.warn(FailbackNote::TransactionsLeftOut { transactions }),
            Decision::Write => context.warn(FailbackNote::TransactionsDoubled { transactions }),
            Decision::NeedsChoice => refusals.push(Blocker::TransactionsRepeated { transactions }),
            Decision::PartlyCopied => {
                refusals.push(Blocker::TransactionsPartlyCopied { transactions })
            }
        }
    }
    Ok(refusals)
}

/// The producers of the completed transactions that are left out, or have records left to write.
fn candidates(partitions: &[Partition]) -> BTreeMap<i64, ProducerEpoch> {
    let mut candidates = BTreeMap::new();
    for Partition { completed, stranded, checkpoint, .. } in partitions {
        let is_due =
            |offset: &StandbyOffset| *offset >= checkpoint.next && stranded.contains(offset);
        for (producer, part) in completed {
            if checkpoint.left_out_producers.contains(producer)
                || (part.at_source != Outcome::Unstable && part.offsets.iter().any(is_due))
            {
                candidates.insert(*producer, part.epoch);
            }
        }
    }
    candidates.retain(|&producer, _| {
        is_left_out(partitions, producer) || !has_lost_marker(partitions, producer)
    });
    candidates
}

/// One partition is enough, because a run may have ended while it stored the checkpoints.
fn is_left_out(partitions: &[Partition], producer: i64) -> bool {
    partitions.iter().any(|partition| partition.checkpoint.left_out_producers.contains(&producer))
}

/// Whether the source has committed the transaction in only some partitions. No application
/// repeats such a transaction.
fn has_lost_marker(partitions: &[Partition], producer: i64) -> bool {
    let parts = partitions.iter().filter_map(|partition| partition.completed.get(&producer));
    let outcomes = Vec::from_iter(parts.map(|part| part.at_source));
    outcomes.contains(&Outcome::Committed) && outcomes.contains(&Outcome::Aborted)
}

fn describe(partitions: &[Partition], producer: i64, evidence: &Evidence) -> FailbackDetail {
    let written =
        partitions.iter().filter(|partition| partition.completed.contains_key(&producer));
    let mut groups = Vec::from_iter(evidence.readers.keys().map(|(group, _)| group.clone()));
    groups.dedup();
    FailbackDetail::RepeatedTransaction {
        producer,
        groups,
        records: written
            .clone()
            .map(|partition| partition.completed[&producer].offsets.len())
            .sum(),
        partitions: written.map(|partition| partition.id.clone()).collect(),
    }
}

/// Takes a transaction's records and offsets out of the backfill of one partition.
async fn leave_out(partition: &mut Partition, producer: i64, evidence: &Evidence) -> Result<()> {
    let Partition { id, source, completed, stranded, checkpoint, totals, .. } = partition;
    let readers = evidence.readers.keys().filter(|(_, input)| input == id);
    checkpoint.repeating_groups.extend(readers.map(|(group, _)| group.clone()));
    let Some(part) = completed.get(&producer).filter(|_| !checkpoint.has_begun_writing()) else {
        return Ok(());
    };
    Rc::make_mut(stranded).retain(|offset| part.offsets.binary_search(offset).is_err());
    checkpoint.leave_out(producer, stranded.first().copied());
    totals.stranded = stranded.len();
    totals.of_unknown_outcome = stranded.range(..source.start().await?.same_on_standby()).count();
    Ok(())
}
