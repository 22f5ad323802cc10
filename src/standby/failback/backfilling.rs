//! The phases Exporting, Copying, Draining and MovingGroups. Each is one step of [`Backfill`].

use super::error::Error;
use super::operator::{Event, Operator};
use super::phase::{Goal, PhaseOutcome};
use super::{Failback, PhaseResult, Plan, access};
use crate::backfill::{self, Backfill, Cluster};

impl<'a, O: Operator> Failback<'a, O> {
    pub(super) async fn export(&mut self) -> PhaseResult<O> {
        let Failback { admin, operator, backfill_options, on_progress, .. } = *self;
        if self.options.goal == Goal::Copied {
            // The staging topics of an earlier run would only take space.
            self.staging().stage(&[]).await?;
        }
        let source = self.confirmed_plan().source.clone();
        let hanging = self.confirmed_plan().preview.hanging_transactions();
        let opening = Backfill::open(admin, source, backfill_options, operator.now(), on_progress);
        let backfill = self.backfill.insert(Box::pin(opening).await?);
        let result =
            Box::pin(backfill.begin(&hanging, &|| operator.open_sink(Cluster::Source))).await;
        let records = backfill.records_exported();
        if result.is_ok() || records > 0 {
            operator.show(Event::Exported { records });
        }
        self.checked(result)?;
        Box::pin(self.relax_settings()).await?;
        let open_sink = || operator.open_sink(Cluster::Standby);
        let saved = Box::pin(self.backfill().export_open_transactions(&open_sink)).await;
        let records = self.checked(saved)?;
        if records > 0 {
            operator.show(Event::DiscardsSaved { records });
        }
        let padded = Box::pin(self.backfill().pad()).await;
        self.checked(padded)?;
        Ok(PhaseOutcome::Completed)
    }

    pub(super) async fn relax_settings(&mut self) -> Result<(), Error<O::Error>> {
        let result = Box::pin(self.backfill().relax_settings()).await;
        self.checked(result)
    }

    /// The quotas come last, because they could slow down the copy.
    async fn restore_quotas(&self) -> Result<(), Error<O::Error>> {
        let Plan { source, access: Some(access), .. } = self.confirmed_plan() else {
            return Ok(());
        };
        source.set_quotas(&access.quotas, false).await.map_err(access::explain)
    }

    pub(super) async fn copy(&mut self) -> PhaseResult<O> {
        Box::pin(self.copy_backlog()).await?;
        if self.options.goal == Goal::Mirroring {
            Box::pin(self.check_compaction()).await?;
            let discards = Box::pin(self.backfill().find_discards()).await;
            if let Some(discards) = self.checked(discards)? {
                Box::pin(self.settle_discards(discards)).await?;
                // The applications have gone on writing meanwhile.
                Box::pin(self.copy_backlog()).await?;
            }
        }
        Ok(PhaseOutcome::Completed)
    }

    async fn copy_backlog(&mut self) -> Result<(), Error<O::Error>> {
        let operator = self.operator;
        let ask = async |backlog| operator.on_growing_backlog(backlog).await;
        let result = Box::pin(self.backfill().copy(ask)).await;
        self.checked(result)
    }

    pub(super) async fn drain(&mut self) -> PhaseResult<O> {
        Box::pin(self.restore_quotas()).await?;
        let drain = self.options.drain;
        let result = Box::pin(self.backfill().drain(drain)).await;
        self.checked(result)?;
        Ok(PhaseOutcome::Completed)
    }

    pub(super) async fn move_groups(&mut self) -> PhaseResult<O> {
        let result = Box::pin(self.backfill().hand_over()).await;
        self.checked(result)?;
        // The report comes before the swap, because no later run could repeat its offsets.
        let report = self.backfill().report(Ok(()));
        self.operator.show(Event::BackfillEnded(&report));
        Ok(PhaseOutcome::Completed)
    }

    pub(super) fn backfill(&mut self) -> &mut Backfill<'a> {
        self.backfill.as_mut().expect("Exporting has opened the backfill")
    }

    /// Passes on the result of a step. After a failure, it reports how far the backfill has come.
    pub(super) fn checked<T>(
        &mut self,
        result: Result<T, backfill::Error>,
    ) -> Result<T, Error<O::Error>> {
        result.map_err(|error| {
            let report = self.backfill().report(Err(error));
            self.operator.show(Event::BackfillEnded(&report));
            match report.ending {
                backfill::Ending::Failed(error) => error.into(),
                backfill::Ending::Refused(refusals) => Error::Blocked(refusals),
                backfill::Ending::Complete | backfill::Ending::Undrained => {
                    unreachable!("the report of an error ends with that error")
                }
            }
        })
    }
}
