//! The phase Following: the whole failback of a standby that has nothing which the source lacks.
//! It starts mirroring again, and leaves the source and its applications alone.

use std::time::Duration;

use client::admin::TIMEOUT;
use client::stall::StallTimer;
use mirror::backfill::BackfillPhase;
use operations::admin::MirrorAdmin;
use operations::request::{TopicRequest, TopicSelector};
use protocol::ids::TopicPartition;
use protocol::messages::update_backfill_request::BackfillUpdate;

use super::error::Failure;
use super::operator::{Event, Operator};
use super::phase::PhaseOutcome;
use super::{Failback, PhaseResult};
use crate::{backfill, usage};

const POLL_PAUSE: Duration = Duration::from_millis(50);

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn follow(&mut self) -> PhaseResult<O> {
        let Failback { admin, options, scope, .. } = *self;
        let (mirror, topics) = (&options.mirror, &scope.mirrored_topics);
        let ids = scope.rows.iter().map(|row| TopicPartition::new(&row.topic, row.partition));
        let ids = Vec::from_iter(ids);
        // An application may have found the standby since the plan was made.
        Box::pin(store_phase(admin, mirror, &ids, BackfillPhase::ReadOnly)).await?;
        Box::pin(wait_until_read_only(admin, mirror, topics)).await?;
        if !Box::pin(usage::is_unused(admin, mirror)).await? {
            Box::pin(store_phase(admin, mirror, &ids, BackfillPhase::Abandoned)).await?;
            return Ok(PhaseOutcome::StandbyInUse);
        }
        let selector = TopicSelector::names(topics.clone());
        let mut outcomes =
            self.start_unless_stopped(&TopicRequest::new(mirror, &selector)).await?;
        outcomes.retain(|outcome| outcome.failure.is_some());
        if !outcomes.is_empty() {
            return Err(Failure::CannotMirror(outcomes).into());
        }
        self.swapped.clone_from(topics);
        self.operator.show(Event::Following);
        Ok(PhaseOutcome::Completed)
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
    let mut updates = Vec::from_iter(ids.iter().map(|id| (id.clone(), BackfillUpdate::default())));
    let before = admin.update_backfill(mirror, &updates).await?;
    if before.values().any(|stored| !stored.checkpoint.is_empty()) {
        return Err(backfill::Error::Fenced);
    }
    for (id, update) in &mut updates {
        update.version = before.get(id).map_or(0, |stored| stored.version).saturating_add(1);
        (update.phase, update.leader_epoch, update.source_epoch) = (phase.code(), -1, -1);
    }
    let after = admin.update_backfill(mirror, &updates).await?;
    let is_stored = after.values().all(|it| it.phase == phase.code() && it.checkpoint.is_empty());
    if is_stored { Ok(()) } else { Err(backfill::Error::Fenced) }
}

/// Waits until the leaders report the read-only phase. Only then are their end offsets final.
async fn wait_until_read_only(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
) -> Result<(), backfill::Error> {
    let mut timer = StallTimer::new(TIMEOUT);
    loop {
        let mut rows = admin.describe(Some(mirror)).await?;
        rows.retain(|row| {
            topics.contains(&row.topic) && row.backfill != Some(BackfillPhase::ReadOnly)
        });
        let Some(row) = rows.first() else { return Ok(()) };
        if timer.is_over(rows.len()) {
            return Err(match row.backfill {
                // The operator has failed over again.
                Some(_) => backfill::Error::Fenced,
                None => backfill::Error::NoLeader(TopicPartition::new(&row.topic, row.partition)),
            });
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}
