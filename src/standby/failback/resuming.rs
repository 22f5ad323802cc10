//! The phases Resuming and CatchingUp: restore the mirror's settings, and wait until it is ready.

use std::time::Duration;

use client::admin::{Admin, TIMEOUT};
use client::stall::StallTimer;
use mirror::MirroringState;
use operations::admin::TopicOutcome;
use operations::request::{TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::{catch_up, staging, start};

use super::error::{Error, Failure, refuse_if_any};
use super::operator::{Event, Operator};
use super::phase::PhaseOutcome;
use super::scope::port_leads_to_standby;
use super::{Failback, PhaseResult};
use crate::backfill;
use crate::create::copying_topics;

const POLL_PAUSE: Duration = Duration::from_millis(100);

impl<O: Operator> Failback<'_, O> {
    /// Restores the mirror's patterns, exclusions and bootstrap port, and removes no record. The
    /// request names topics that are mirrored already, because the port is redirected to the
    /// source only when some topic is started.
    pub(super) async fn resume(&self) -> PhaseResult<O> {
        if self.options.is_restore {
            Box::pin(self.wait_for_leaders(&self.swapped)).await?;
            return Ok(PhaseOutcome::Completed);
        }
        let scope = self.scope;
        let running = if self.swapped.is_empty() { &scope.running_topics } else { &self.swapped };
        let topics = TopicSelector { literals: running.clone(), ..scope.topics.clone() };
        let request = TopicRequest { topics: &topics, ..scope.start_request() };
        if self.swapped.is_empty() {
            refuse_if_any(scope.staying_topics_in(&self.admin.preview_start(&request).await?))?;
        }
        Box::pin(self.wait_for_leaders(running)).await?;
        let mut outcomes = self.start_unless_stopped(&request).await?;
        let outcome = start::outcome(&topics, &outcomes);
        // Other failures concern topics that are new at the source, and the status names those.
        outcomes.retain(|outcome| outcome.failure.is_some() && running.contains(&outcome.topic));
        if !outcomes.is_empty() {
            return Err(Failure::NotResumed(outcomes).into());
        }
        if scope.turns_port {
            Box::pin(self.ensure_port_is_turned(running)).await?;
        }
        self.operator.show(Event::Resumed(&outcome));
        Ok(PhaseOutcome::Completed)
    }

    pub(super) async fn start_unless_stopped(
        &self,
        request: &TopicRequest<'_>,
    ) -> Result<Vec<TopicOutcome>, Error<O::Error>> {
        match self.admin.start_unless_stopped(request).await {
            Err(error) if staging::is_fenced(&error) => Err(backfill::Error::Fenced.into()),
            outcomes => Ok(outcomes?),
        }
    }

    /// Waits until the topics' leaders have opened the swapped logs. Fails after a new failover.
    async fn wait_for_leaders(&self, topics: &[String]) -> Result<(), Error<O::Error>> {
        let standby = Admin::new(self.admin.client().clone(), TIMEOUT);
        let is_opening = |row: &PartitionRow| {
            row.has_left_source() || row.is_frozen() || row.is(MirroringState::Unknown)
        };
        let mut timer = StallTimer::new(TIMEOUT);
        loop {
            let mut rows =
                standby.retry(|| self.admin.describe(Some(&self.options.mirror))).await?;
            rows.retain(|row| is_opening(row) && topics.contains(&row.topic));
            let is_over = timer.is_over(rows.len());
            // A broker that has not applied the swap yet still shows the backfill.
            if rows.iter().any(|row| row.has_left_source() && (is_over || !row.is_failing_back()))
            {
                return Err(backfill::Error::Fenced.into());
            }
            if is_over {
                return Ok(());
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    /// Starts the mirrored topics again if the bootstrap port still leads to the standby. A start
    /// redirects the port only if it succeeds for every topic, including those that are new at the
    /// source.
    async fn ensure_port_is_turned(&self, started: &[String]) -> Result<(), Error<O::Error>> {
        let mirror = &self.options.mirror;
        if !port_leads_to_standby(&self.admin.describe(Some(mirror)).await?) {
            return Ok(());
        }
        let topics = TopicSelector::names(started.to_vec());
        let request =
            TopicRequest { redirect_clients: true, ..TopicRequest::new(mirror, &topics) };
        let outcomes = self.start_unless_stopped(&request).await?;
        if outcomes.iter().any(|outcome| outcome.failure.is_some()) {
            return Err(Failure::PortNotTurned.into());
        }
        Ok(())
    }

    pub(super) async fn catch_up(&mut self) -> PhaseResult<O> {
        let Failback { admin, options, operator, .. } = *self;
        let mirror = &options.mirror;
        let topics: &[String] = match &self.swapped[..] {
            [] if options.is_restore => &[],
            [] => &copying_topics(admin, mirror).await?,
            swapped => swapped,
        };
        if topics.is_empty() {
            return Ok(PhaseOutcome::Completed);
        }
        if catch_up::wait(admin, mirror, topics, operator.wait_options()).await?.is_some() {
            let offset_errors = &catch_up::copy_group_offsets(admin, mirror, topics).await;
            operator.show(Event::CaughtUp { offset_errors });
        } else {
            return Ok(PhaseOutcome::NotAwaited);
        }
        Ok(PhaseOutcome::Completed)
    }
}
