//! The phases from Exporting to MovingGroups. Each is one step of [`Backfill`].

use super::error::Error;
use super::operator::{Event, Operator};
use super::phase::PhaseOutcome;
use super::{Failback, PhaseResult};
use crate::mirrors::backfill::{self, Backfill, Cluster};

impl<'a, O: Operator> Failback<'a, O> {
    pub(super) async fn export(&mut self) -> PhaseResult<O> {
        let Failback { admin, operator, backfill_options, on_progress, .. } = *self;
        let source = self.confirmed_plan().source.clone();
        let opening = Backfill::open(admin, source, backfill_options, operator.now(), on_progress);
        let mut backfill = Box::pin(opening).await?;
        if backfill.is_finished() {
            self.end_backfill(backfill, Ok(()))?;
            return Ok(PhaseOutcome::NothingToCopy);
        }
        let result = Box::pin(backfill.begin(&|| operator.open_sink(Cluster::Source))).await;
        let records = backfill.records_exported();
        if result.is_ok() || records > 0 {
            operator.show(Event::Exported { records });
        }
        self.end_step(backfill, result)
    }

    pub(super) async fn copy(&mut self) -> PhaseResult<O> {
        let mut backfill = self.take_backfill();
        let operator = self.operator;
        let ask = async |backlog| operator.on_growing_backlog(backlog).await;
        let result = Box::pin(backfill.copy(ask)).await;
        self.end_step(backfill, result)
    }

    pub(super) async fn drain(&mut self) -> PhaseResult<O> {
        let mut backfill = self.take_backfill();
        let result = Box::pin(backfill.drain(self.options.drain)).await;
        self.end_step(backfill, result)
    }

    pub(super) async fn move_groups(&mut self) -> PhaseResult<O> {
        let mut backfill = self.take_backfill();
        let result = Box::pin(backfill.hand_over()).await;
        self.end_backfill(backfill, result)
    }

    fn take_backfill(&mut self) -> Backfill<'a> {
        self.backfill.take().expect("the previous phase has left the backfill open")
    }

    /// Keeps the backfill open for the next phase, unless its step has failed.
    fn end_step(
        &mut self,
        backfill: Backfill<'a>,
        result: Result<(), backfill::Error>,
    ) -> PhaseResult<O> {
        if result.is_err() {
            return self.end_backfill(backfill, result);
        }
        self.backfill = Some(backfill);
        Ok(PhaseOutcome::Completed)
    }

    fn end_backfill(
        &self,
        backfill: Backfill<'a>,
        result: Result<(), backfill::Error>,
    ) -> PhaseResult<O> {
        let report = backfill.into_report(result);
        self.operator.show(Event::BackfillEnded(&report));
        let is_read_only =
            report.partitions.iter().any(|partition| partition.phase.is_read_only());
        match report.ending {
            backfill::Ending::Undrained if is_read_only => Ok(PhaseOutcome::LeftReadOnly),
            backfill::Ending::Complete | backfill::Ending::Undrained => {
                Ok(PhaseOutcome::Completed)
            }
            backfill::Ending::Refused(refusals) => Err(Error::Blocked(refusals)),
            backfill::Ending::Failed(error) => Err(error.into()),
        }
    }
}
