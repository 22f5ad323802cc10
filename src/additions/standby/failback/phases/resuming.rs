//! The phase Resuming: waits until the topics are mirrored again, and undoes the failover's
//! changes to the mirror's settings.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::TIMEOUT;
use client::wait::Wait;
use mirror::MirroringState;
use operations::request::{TopicRequest, TopicSelector};
use operations::rows::PartitionRow;

use super::Phase;
use super::catching_up::CatchingUp;
use crate::backfill;
use crate::failback::error::{RunFailure, refuse_if_any};
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::scope::port_leads_to_standby;
use crate::failback::start;

const POLL_PAUSE: Duration = Duration::from_millis(100);

/// All selected topics follow the source.
pub(in crate::failback) struct Resuming {
    /// The topics that this run has made follow the source; empty if an earlier run has done so.
    pub(super) returned_topics: Vec<String>,
    /// Whether a failover has changed the mirror's settings.
    pub(super) restarts_mirror: bool,
}

impl Resuming {
    pub async fn run<O: Operator>(self, run: &FailbackRun<'_, O>) -> RunResult<O, CatchingUp> {
        run.enter(Phase::Resuming);
        if self.restarts_mirror {
            Box::pin(self.restart_mirror(run)).await?;
        } else {
            Box::pin(wait_for_leaders(run, &self.returned_topics)).await?;
        }
        run.release_applications();
        Ok(match self.returned_topics {
            topics if topics.is_empty() => CatchingUp::AllTopics,
            topics => CatchingUp::Topics(topics),
        })
    }

    /// Restores the mirror's patterns, exclusions and bootstrap port, and removes no record. The
    /// request names topics that are mirrored already, because the port is redirected to the
    /// source only when some topic is started.
    async fn restart_mirror<O: Operator>(&self, run: &FailbackRun<'_, O>) -> RunResult<O> {
        let scope = run.scope;
        let returned = &self.returned_topics;
        let running = if returned.is_empty() { &scope.running_topics } else { returned };
        let topics = TopicSelector { literals: running.clone(), ..scope.topics.clone() };
        let request = TopicRequest { topics: &topics, ..scope.start_request(&run.options.mirror) };
        if returned.is_empty() {
            refuse_if_any(scope.staying_topics_in(&run.admin.preview_start(&request).await?))?;
        }
        Box::pin(wait_for_leaders(run, running)).await?;
        let mut outcomes = start::start_topics::<O::Error>(run.admin, &request).await?;
        let outcome = operations::start::outcome(&topics, &outcomes);
        // Other failures concern topics that are new at the source, and the status names those.
        outcomes.retain(|outcome| outcome.failure.is_some() && running.contains(&outcome.topic));
        if !outcomes.is_empty() {
            return Err(RunFailure::NotResumed(outcomes).into());
        }
        if scope.turns_port {
            Box::pin(ensure_port_is_turned(run, running)).await?;
        }
        run.show(FailbackEvent::Resumed(&outcome));
        Ok(())
    }
}

/// Waits until the topics' leaders have opened the swapped logs. Fails after a new failover.
async fn wait_for_leaders<O: Operator>(
    run: &FailbackRun<'_, O>,
    topics: &[String],
) -> RunResult<O> {
    let standby = run.admin.patient();
    let planned = stop_times(&run.scope.rows);
    let poll = || async {
        let mut rows = standby.retry(|| run.admin.describe(Some(&run.options.mirror))).await?;
        rows.retain(|row| is_opening(row) && topics.contains(&row.topic));
        if rows.iter().any(|row| has_failed_over_again(row, &planned)) {
            return Err(backfill::Error::Fenced.into());
        }
        RunResult::<O, _>::Ok(rows)
    };

    let left = Wait::new(TIMEOUT, POLL_PAUSE).until_none_left(poll).await?;
    if left.iter().any(PartitionRow::has_left_source) {
        return Err(backfill::Error::Fenced.into());
    }
    Ok(())
}

/// Starts the mirrored topics again if the bootstrap port still leads to the standby. A start
/// redirects the port only if it succeeds for every topic, including those that are new at the
/// source.
async fn ensure_port_is_turned<O: Operator>(
    run: &FailbackRun<'_, O>,
    started: &[String],
) -> RunResult<O> {
    let mirror = &run.options.mirror;
    if !port_leads_to_standby(&run.admin.describe(Some(mirror)).await?) {
        return Ok(());
    }
    let topics = TopicSelector::names(started.to_vec());
    let request = TopicRequest { redirect_clients: true, ..TopicRequest::new(mirror, &topics) };
    let outcomes = start::start_topics::<O::Error>(run.admin, &request).await?;
    if outcomes.iter().any(|outcome| outcome.failure.is_some()) {
        return Err(RunFailure::PortNotTurned.into());
    }
    Ok(())
}

fn is_opening(row: &PartitionRow) -> bool {
    row.has_left_source() || row.is_frozen() || row.is(MirroringState::Unknown)
}

/// When each partition failed over, by topic and index.
type StopTimes<'a> = BTreeMap<(&'a str, i32), Option<i64>>;

fn stop_times(rows: &[PartitionRow]) -> StopTimes<'_> {
    rows.iter().map(|row| ((&*row.topic, row.partition), row.stop.failover.time_ms)).collect()
}

/// Whether a row shows a failover after the `planned` one, which this run has ended.
///
/// A broker that lags behind the controller still shows the planned failover. Its row has the
/// backfill only if the leader lags too, since the leader is the one that reports it.
fn has_failed_over_again(row: &PartitionRow, planned: &StopTimes<'_>) -> bool {
    let is_outdated = row.is(MirroringState::Stopped)
        && row.backfill.is_none()
        && planned.get(&(&*row.topic, row.partition)) == Some(&row.stop.failover.time_ms);

    row.has_left_source() && !row.is_failing_back() && !is_outdated
}

#[cfg(test)]
mod tests {
    use mirror::MirroringState::{Mirroring, Stopped, Stopping};
    use mirror::standby::backfill::BackfillPhase::{Abandoned, ReadOnly};
    use operations::rows::PartitionState;

    use super::*;

    #[test]
    fn broker_that_still_shows_the_planned_stop_is_no_new_failover() {
        let row = |state, backfill, stopped_at| {
            PartitionRow::default().with(|row| {
                row.state = PartitionState::Known(state);
                row.backfill = backfill;
                row.stop.failover.time_ms = Some(stopped_at);
            })
        };
        let planned = [row(Stopped, None, 100)];

        for (shown, is_new) in [
            (row(Stopped, None, 100), false),
            (row(Stopped, Some(ReadOnly), 100), false),
            (row(Mirroring, None, 100), false),
            (row(Stopping, None, 100), true),
            (row(Stopped, Some(Abandoned), 100), true),
            (row(Stopped, None, 200), true),
        ] {
            assert_eq!(has_failed_over_again(&shown, &stop_times(&planned)), is_new, "{shown:?}");
        }
    }
}
