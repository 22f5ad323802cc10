//! The phases Staging and Swapping, and the staging lease that keeps the staging topics alive.
//!
//! A run that fails leaves its staging topics to the next one. If none comes, the staging lease
//! expires: the controller drops those topics, and makes the live topics writable again.

use std::cell::Cell;
use std::convert::Infallible;

use operations::admin::MirrorAdmin;
use operations::staging::{RENEWAL_INTERVAL, Staging, is_fenced};

use super::error::{Error, refuse_if_any};
use super::operator::{Event, Operator, Question};
use super::phase::PhaseOutcome;
use super::{Failback, PhaseResult, compaction};
use crate::backfill::{self, Cluster, Discards};

/// How often the drain is repeated because a log or a position has changed before the swap.
const SWAP_RETRIES: usize = 5;
/// The id in the requests of a run that has no staging topics yet.
pub(super) const ANY_RUN: i64 = -1;

/// Keeps renewing the staging lease, also while the run waits for its operator.
pub(super) async fn renew_staging_lease(
    admin: &MirrorAdmin,
    mirror: &str,
    staging_lease: &Cell<Option<i64>>,
) -> Infallible {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let Some(run_id) = staging_lease.get() else { continue };
        let renewal = Staging::new(admin, mirror, run_id).renew().await;
        if run_id != ANY_RUN && renewal.is_err_and(|error| is_fenced(&error)) {
            // Another run has taken over, so stop renewing. This run's next step fails, and says
            // why.
            staging_lease.set(None);
        }
    }
}

impl<'a, O: Operator> Failback<'a, O> {
    pub(super) async fn stage(&mut self) -> PhaseResult<O> {
        let result = Box::pin(self.backfill().stage()).await;
        self.checked(result)?;
        self.staging_lease.set(Some(self.backfill().run_id()));
        Ok(PhaseOutcome::Completed)
    }

    pub(super) async fn swap(&mut self) -> PhaseResult<O> {
        if !Box::pin(self.try_swap()).await? {
            self.postponed_swaps += 1;
            if self.postponed_swaps > SWAP_RETRIES {
                return Err(self.backfill().swap_error().into());
            }
            self.operator.show(Event::SwapPostponed);
            Box::pin(self.relax_settings()).await?;
            return Ok(PhaseOutcome::SwapPostponed);
        }
        self.staging_lease.set(None);
        self.swapped = self.scope.returning_topics();
        self.operator.show(Event::Swapped);
        Ok(PhaseOutcome::Completed)
    }

    async fn try_swap(&mut self) -> Result<bool, Error<O::Error>> {
        let positions = Box::pin(self.backfill().complete_staging()).await;
        let Some(positions) = self.checked(positions)? else { return Ok(false) };
        // The final settings are applied only now. Otherwise the source could delete records
        // before the staging logs have them.
        let finished = Box::pin(self.backfill().finish_settings()).await;
        self.checked(finished)?;
        Box::pin(self.check_compaction()).await?;
        let discards = Box::pin(self.backfill().find_late_discards()).await;
        if let Some(discards) = self.checked(discards)? {
            Box::pin(self.settle_discards(discards)).await?;
            // The groups must be placed above the source's new start.
            return Ok(false);
        }
        let is_swapped = Box::pin(self.backfill().swap(&positions)).await;
        self.checked(is_swapped)
    }

    /// Repeats a check of the plan, because settings can change during a run.
    pub(super) async fn check_compaction(&self) -> Result<(), Error<O::Error>> {
        let (source, topics) = (&self.confirmed_plan().source, self.scope.returning_topics());
        refuse_if_any(compaction::check(self.admin, source, &topics).await?)
    }

    /// Gets consent for the records that the swap would discard, and saves them.
    pub(super) async fn settle_discards(
        &mut self,
        discards: Discards,
    ) -> Result<(), Error<O::Error>> {
        if let Err(refusal) = self.operator.confirm(Question::Discard(&discards)).await {
            self.staging().release().await?;
            return Err(Error::Operator(refusal));
        }
        let sink = self.operator.open_sink(Cluster::Standby).map_err(backfill::Error::Sink)?;
        let records = Box::pin(self.backfill().save_discards(discards, sink)).await;
        let records = self.checked(records)?;
        self.operator.show(Event::DiscardsSaved { records });
        Ok(())
    }

    /// A client for the staging topics. Before the phase Staging, it can send only the requests
    /// that need no run id.
    pub(super) fn staging(&self) -> Staging<'a> {
        Staging::new(self.admin, &self.options.mirror, self.staging_lease.get().unwrap_or(ANY_RUN))
    }
}
