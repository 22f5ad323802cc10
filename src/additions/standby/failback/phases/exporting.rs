//! The phase Exporting: takes over from earlier runs, saves the records that only the source has,
//! and prepares its partitions for the first write.

use operations::export::sink::{Discard, OpenSink};

use super::Phase;
use super::copying::CopyingOnce;
use super::staging::Staging;
use crate::backfill::checkpoint::ProducerIds;
use crate::backfill::comparison::{LogComparison, transactions};
use crate::backfill::groups::pending::wait_for_pending_offsets;
use crate::backfill::groups::search::PendingOffsets;
use crate::backfill::{
    self, Backfill, BackfillCluster, Blocker, Error, Obstacle, Warnings, exports, padding,
    repetitions, settings, topics,
};
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::options::Goal;
use crate::failback::plan::FailbackPlan;
use crate::failback::run::{FailbackRun, RunResult};

/// The source has every topic, and the mirror is bound to it.
pub(in crate::failback) struct Exporting {
    pub(super) plan: Box<FailbackPlan>,
}

/// The phase that follows Exporting, which depends on the goal.
pub(in crate::failback) enum AfterExport {
    Stage(Staging),
    CopyOnce(CopyingOnce),
}

impl Exporting {
    /// Enters the phase, and opens the topics on both clusters.
    pub async fn open_topics<'a, O: Operator>(
        &self,
        run: &FailbackRun<'a, O>,
        on_progress: &'a dyn Fn(backfill::BackfillEvent<'_>),
    ) -> RunResult<O, Backfill<'a>> {
        run.enter(Phase::Exporting);
        if run.options.goal == Goal::Copied {
            // The staging topics of an earlier run would only take space.
            run.staging_lease.client().stage(Vec::new()).await?;
        }
        let source = self.plan.source.clone();
        let options = self.plan.backfill_options.clone();
        let opening = Backfill::open(run.admin, source, options, run.operator.now(), on_progress);
        Ok(Box::pin(opening).await?)
    }

    pub async fn run<O: Operator>(
        self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O, AfterExport> {
        let confirmed = &self.plan.preview.warnings;
        // Compaction may destroy the proof during the copy.
        backfill
            .context
            .warnings
            .get_mut()
            .uncopied_offsets
            .clone_from(&confirmed.uncopied_offsets);
        let open_sink = || run.operator.open_sink(BackfillCluster::Source);
        let result = Box::pin(take_over_and_export(backfill, confirmed, &open_sink)).await;
        if result.is_ok() || backfill.records_exported > 0 {
            run.show(FailbackEvent::Exported { records: backfill.records_exported });
        }
        let producer_ids = result?;
        // No stored checkpoint may leave out a record that is not in a file yet.
        let open_sink = || run.operator.open_sink(BackfillCluster::Standby);
        let records = Box::pin(exports::export_left_out(&backfill.partitions, &open_sink)).await?;
        if records > 0 {
            run.show(FailbackEvent::DiscardsSaved { records });
        }
        topics::grow_source(&backfill.context.source, &backfill.partitions).await?;
        Box::pin(backfill.prepare_first_write(producer_ids)).await?;
        let Backfill { context, partitions, .. } = backfill;
        Box::pin(padding::delete_returned_padding(context, partitions, |_| true)).await?;
        Box::pin(settings::relax(context, partitions)).await?;
        let records =
            Box::pin(exports::export_open_transactions(context, partitions, &open_sink)).await?;
        if records > 0 {
            run.show(FailbackEvent::DiscardsSaved { records });
        }
        Box::pin(padding::pad(context, partitions)).await?;
        Ok(match run.options.goal {
            Goal::Mirroring => AfterExport::Stage(Staging { plan: self.plan }),
            Goal::Copied => AfterExport::CopyOnce(CopyingOnce),
        })
    }
}

/// Fences earlier runs, saves the records that only the source has, and prepares the checkpoints
/// in memory. It aborts the hanging transactions that the operator has `confirmed`.
async fn take_over_and_export(
    backfill: &mut Backfill<'_>,
    confirmed: &Warnings,
    open_sink: OpenSink<'_>,
) -> backfill::Result<ProducerIds> {
    let producer_ids = backfill.new_producer_ids().await?;
    // No other run has this producer id, so it can identify this run too.
    backfill.run_id = producer_ids.records;
    topics::check_none_is_missing(&backfill.partitions)?;
    backfill.context.store.take_over(&mut backfill.partitions, backfill.run_id).await?;

    let mut comparison = Box::pin(backfill.compare(&confirmed.hanging_transactions)).await?;
    if comparison.refusals().is_empty() {
        comparison = Box::pin(export_and_abort(backfill, comparison, open_sink)).await?;
    }
    refuse_if_any(comparison.refusals())?;
    comparison.apply_to(&mut backfill.partitions);
    Box::pin(make_choices(backfill, confirmed)).await?;
    Ok(producer_ids)
}

/// Decides about repeated transactions and the groups' offsets, or refuses the run.
async fn make_choices(backfill: &mut Backfill<'_>, confirmed: &Warnings) -> backfill::Result<()> {
    // Moving a group waits for its pending offsets too, but by then the applications are down.
    let (mut groups, _) = Box::pin(backfill.choose_offsets(PendingOffsets::Ignore)).await?;
    let Backfill { context, partitions, .. } = backfill;
    groups.retain(|group| matches!(group.obstacle, None | Some(Obstacle::MembersOnStandby)));
    Box::pin(wait_for_pending_offsets(context, partitions, groups.iter())).await?;
    let mut refusals = Box::pin(repetitions::decide(context, partitions, Some(confirmed))).await?;
    refusals.extend(Box::pin(backfill.foresee_choice()).await?);
    refuse_if_any(refusals)
}

fn refuse_if_any(refusals: Vec<Blocker>) -> backfill::Result<()> {
    if refusals.is_empty() { Ok(()) } else { Err(Error::Refused(refusals)) }
}

/// Saves the records that the comparison has found, and then aborts its hanging transactions.
/// Returns the comparison that holds afterwards. The sink is opened only if there are records.
async fn export_and_abort(
    backfill: &mut Backfill<'_>,
    comparison: LogComparison,
    open_sink: OpenSink<'_>,
) -> backfill::Result<LogComparison> {
    let Backfill { context, partitions, records_exported, .. } = backfill;
    let ends = &comparison.ends;
    if comparison.records_to_export > 0
        || exports::export_hanging(partitions, &ends.hanging, &mut Discard).await? > 0
    {
        let export = exports::export_counted(context, partitions, ends, open_sink()?);
        *records_exported = Box::pin(export).await?;
    }
    if ends.hanging.is_empty() {
        return Ok(comparison);
    }
    Box::pin(transactions::abort_hanging(context, &ends.hanging)).await?;
    let next = Box::pin(backfill.compare(&[])).await?;
    match next.records_to_export.saturating_sub(comparison.records_to_export) {
        0 => Ok(next),
        records => Err(Error::ForeignWriter { records }),
    }
}
