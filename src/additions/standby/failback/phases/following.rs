//! The phase Following: the whole failback of a standby that has nothing which the source lacks.
//! It starts mirroring again, and changes at the source only what the operator has chosen.

use std::time::Duration;

use client::admin::TIMEOUT;
use client::wait::Wait;
use mirror::standby::backfill::BackfillPhase;
use operations::admin::MirrorAdmin;
use operations::request::{TopicRequest, TopicSelector};
use protocol::ids::TopicPartition;
use protocol::messages::update_backfill_request::BackfillUpdate;

use super::Phase;
use super::resuming::Resuming;
use crate::backfill;
use crate::backfill::differences::ChangeSubject;
use crate::codes::FailbackFailure;
use crate::failback::error::RunFailure;
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::{FailbackPlan, settlement, start};
use crate::requests::checkpoints;
use crate::usage::{self, Usage};

const POLL_PAUSE: Duration = Duration::from_millis(50);

/// The plan has found the standby unused, and the operator has agreed.
pub(in crate::failback) struct Following {
    pub(super) plan: Box<FailbackPlan>,
}

impl Following {
    /// Returns `None` if somebody has used the standby after all, which is then writable again.
    pub async fn run<O: Operator>(
        mut self,
        run: &FailbackRun<'_, O>,
    ) -> RunResult<O, Option<Resuming>> {
        run.enter(Phase::Following);
        Box::pin(settlement::settle(run, &mut self.plan, None, &ChangeSubject::CHOOSABLE)).await?;
        let FailbackRun { admin, options, scope, .. } = *run;
        let mirror = &options.mirror;
        let topics = &scope.selected_topics;
        let ids = scope.rows.iter().map(|row| TopicPartition::new(&row.topic, row.partition));
        let ids: Vec<_> = ids.collect();
        // An application may have found the standby since the plan was made.
        Box::pin(store_phase(admin, mirror, &ids, BackfillPhase::ReadOnly)).await?;
        Box::pin(wait_until_read_only(admin, mirror, topics)).await?;
        if Box::pin(usage::find(admin, mirror)).await? != Usage::Unused {
            Box::pin(store_phase(admin, mirror, &ids, BackfillPhase::Abandoned)).await?;
            return Ok(None);
        }
        let selector = TopicSelector::names(topics.clone());
        let mut outcomes =
            start::start_topics::<O::Error>(admin, &TopicRequest::new(mirror, &selector)).await?;
        outcomes.retain(|outcome| outcome.failure.is_some());
        if !outcomes.is_empty() {
            return Err(RunFailure::CannotMirror(outcomes).into());
        }
        run.show(FailbackEvent::Following);
        Ok(Some(Resuming { returned_topics: topics.clone(), restarts_mirror: true }))
    }
}

/// Stores a phase without a checkpoint. Fails if another run has begun to copy records.
async fn store_phase(
    admin: &MirrorAdmin,
    mirror: &str,
    ids: &[TopicPartition],
    phase: BackfillPhase,
) -> Result<(), backfill::Error> {
    // An update with version 0 is never stored, so it only reads.
    let mut updates: Vec<_> =
        ids.iter().map(|id| (id.clone(), BackfillUpdate::default())).collect();
    let before = checkpoints::update_backfill(admin, mirror, &updates).await?;
    if before.values().any(|stored| !stored.checkpoint.is_empty()) {
        return Err(backfill::Error::Fenced);
    }
    for (id, update) in &mut updates {
        update.version = before.get(id).map_or(0, |stored| stored.version).saturating_add(1);
        update.phase = phase.code();
        update.leader_epoch = -1;
        update.source_epoch = -1;
    }
    let after = checkpoints::update_backfill(admin, mirror, &updates).await?;
    let is_stored = after
        .values()
        .all(|partition| partition.phase == phase.code() && partition.checkpoint.is_empty());
    if is_stored { Ok(()) } else { Err(backfill::Error::Fenced) }
}

/// Waits until the leaders report the read-only phase. Only then are their end offsets final.
async fn wait_until_read_only(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
) -> Result<(), backfill::Error> {
    let poll = || async {
        let mut rows = admin.describe(Some(mirror)).await?;
        rows.retain(|row| {
            topics.contains(&row.topic) && row.backfill != Some(BackfillPhase::ReadOnly)
        });
        Ok::<_, client::Error>(rows)
    };
    let left = Wait::new(TIMEOUT, POLL_PAUSE).until_none_left(poll).await?;
    let Some(row) = left.first() else { return Ok(()) };
    Err(match row.backfill {
        // The operator has failed over again.
        Some(_) => backfill::Error::Fenced,
        None => {
            FailbackFailure::NoLeader { topic: row.topic.clone(), partition: row.partition }.into()
        }
    })
}
