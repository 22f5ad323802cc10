//! Decides about the transactions that the failover has completed, and that their applications may
//! since have repeated at the source. Writing their stranded records would double that work.
//!
//! The operator chooses. A transaction is left out with its offsets, so that its group repeats at
//! the source whatever it has not repeated yet. The choice is final once a checkpoint has it, or
//! has announced a write, because each record's sequence depends on the records before it.
//!
//! Records and offsets must not part. A run therefore takes all topics of a transaction or none,
//! and leaves a transaction out only if it can hold back every one of its offsets.

mod evidence;
mod history;

use std::collections::BTreeMap;
use std::rc::Rc;

use client::topic::Isolation;
use mirror::problem::List;
use protocol::ids::ProducerEpoch;

use self::evidence::Evidence;
use super::comparison::completed::CompletedOutcome;
use super::comparison::stranded;
use super::context::BackfillContext;
use super::error::Result;
use super::offsets::StandbyOffset;
use super::options::BackfillCluster;
use super::report::Warnings;
use super::topics::partition::PartitionPair;
use crate::codes::{Blocker, FailbackDetail, FailbackNote};

/// How to treat a transaction that may have been repeated.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Decision {
    LeftOutEarlier,
    LeaveOut,
    Write,
    NeedsChoice,
    /// It can only be written, and the operator has not agreed to that.
    PartlyCopied,
    /// It can only be written, because the run could not hold back all its offsets.
    NotWhole,
    /// The operator has confirmed a plan that did not say what happens to it.
    Unconfirmed,
}

/// Applies the operator's choice to the checkpoints in memory, and returns the reasons to refuse
/// the run. The checkpoints must not be stored before the records that they leave out are saved.
/// A real run passes the warnings of the plan that the operator has `confirmed`.
pub async fn decide(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    confirmed: Option<&Warnings>,
) -> Result<Vec<Blocker>> {
    let options = &context.options;
    let candidates = candidates(partitions);
    if candidates.is_empty() && (options.are_frozen || !context.forwards_transactions) {
        return Ok(Vec::new());
    }
    let findings = Box::pin(evidence::find(context, partitions, &candidates)).await?;
    if !findings.missing_topics.is_empty() && !options.is_forced {
        let topics: Vec<_> = findings.missing_topics.into_iter().collect();
        return Ok(vec![Blocker::TransactionsSplit { topics }]);
    }
    let mut decided = BTreeMap::<_, Vec<_>>::new();
    for (producer, evidence) in findings.by_producer {
        let has_begun = partitions.iter().any(|partition| {
            partition.completed.contains_key(&producer) && partition.checkpoint.has_begun_writing()
        });
        let mut decision = match options.preferred_offsets {
            _ if is_left_out(partitions, producer) => Decision::LeftOutEarlier,
            _ if !evidence.has_worked_at_source => continue,
            Some(BackfillCluster::Standby) => Decision::Write,
            Some(BackfillCluster::Source) if !has_begun && evidence.is_whole => Decision::LeaveOut,
            Some(BackfillCluster::Source) if options.is_forced => Decision::Write,
            _ if has_begun => Decision::PartlyCopied,
            None if evidence.is_whole => Decision::NeedsChoice,
            Some(BackfillCluster::Source) | None => Decision::NotWhole,
        };
        let entry = (producer, decision == Decision::Write);
        context.warnings.borrow_mut().repeated_transactions.insert(entry);
        if matches!(decision, Decision::LeaveOut | Decision::Write)
            && confirmed.is_some_and(|plan| !plan.repeated_transactions.contains(&entry))
        {
            decision = Decision::Unconfirmed;
        }
        decided.entry(decision).or_default().push(describe(partitions, producer, &evidence));
        if matches!(decision, Decision::LeaveOut | Decision::LeftOutEarlier) {
            for partition in &mut *partitions {
                Box::pin(leave_out(partition, producer, &evidence)).await?;
            }
        }
    }
    let mut refusals = report(context, decided);
    for PartitionPair { id, checkpoint, .. } in &*partitions {
        for group in &checkpoint.repeating_groups {
            let reader = (group.clone(), id.clone());
            if findings.at_source.get(&reader) == Some(&None) {
                let (group, partition) = reader;
                refusals.push(Blocker::NoOffsetToRepeatFrom { group, partition });
            }
        }
    }
    Ok(refusals)
}

/// Warns of the decisions that are made, and returns the others as refusals.
fn report(
    context: &BackfillContext<'_>,
    decided: BTreeMap<Decision, Vec<FailbackDetail>>,
) -> Vec<Blocker> {
    let mut refusals = Vec::new();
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
            Decision::NotWhole => refusals.push(Blocker::TransactionsNotWhole { transactions }),
            Decision::Unconfirmed => {
                refusals.push(Blocker::TransactionsNotInPlan { transactions })
            }
        }
    }
    refusals
}

/// The producers of the completed transactions that are left out, or may have records to write.
fn candidates(partitions: &[PartitionPair]) -> BTreeMap<i64, ProducerEpoch> {
    let mut candidates = BTreeMap::new();
    for PartitionPair { completed, stranded, checkpoint, .. } in partitions {
        // A record that another transaction has replaced is due once that one is left out.
        let may_change = !stranded.is_empty() && !checkpoint.has_begun_writing();
        let is_due = |offset: &StandbyOffset| {
            may_change || (*offset >= checkpoint.next && stranded.contains(offset))
        };
        for (producer, part) in completed {
            if checkpoint.left_out_producers.contains(producer)
                || (part.at_source != CompletedOutcome::Unstable
                    && part.offsets.iter().any(is_due))
            {
                candidates.insert(*producer, part.epoch);
            }
        }
    }
    // No application repeats what the source has committed, even if it has lost some markers.
    candidates.retain(|&producer, _| {
        is_left_out(partitions, producer)
            || !has_outcome(partitions, producer, CompletedOutcome::Committed)
    });
    candidates
}

/// One partition is enough, because a run may have ended while it stored the checkpoints.
fn is_left_out(partitions: &[PartitionPair], producer: i64) -> bool {
    partitions.iter().any(|partition| partition.checkpoint.left_out_producers.contains(&producer))
}

/// Whether any partition of the source shows this outcome of a producer's completed transaction.
fn has_outcome(partitions: &[PartitionPair], producer: i64, outcome: CompletedOutcome) -> bool {
    let mut parts = partitions.iter().filter_map(|partition| partition.completed.get(&producer));
    parts.any(|part| part.at_source == outcome)
}

fn describe(partitions: &[PartitionPair], producer: i64, evidence: &Evidence) -> FailbackDetail {
    let written =
        partitions.iter().filter(|partition| partition.completed.contains_key(&producer));
    let mut groups: Vec<_> = evidence.readers.iter().map(|(group, _)| group.clone()).collect();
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
async fn leave_out(
    partition: &mut PartitionPair,
    producer: i64,
    evidence: &Evidence,
) -> Result<()> {
    let PartitionPair { id, completed, checkpoint, .. } = partition;
    let readers = evidence.readers.iter().filter(|(_, input)| input == id);
    checkpoint.repeating_groups.extend(readers.map(|(group, _)| group.clone()));
    if !completed.contains_key(&producer) || checkpoint.has_begun_writing() {
        return Ok(());
    }
    checkpoint.left_out_producers.insert(producer);
    let stable_end = partition.source.end(Isolation::Committed).await?;
    let remaining = Box::pin(stranded::find(partition, StandbyOffset::ZERO, stable_end)).await?;
    let PartitionPair { source, stranded, checkpoint, totals, .. } = partition;
    *stranded = Rc::new(remaining);
    checkpoint.change_first_stranded(stranded.first().copied());
    totals.stranded = stranded.len();
    totals.of_unknown_outcome = stranded.range(..source.start().await?.same_on_standby()).count();
    Ok(())
}
