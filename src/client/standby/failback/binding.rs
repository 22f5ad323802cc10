//! The phase Binding: prepares the source, so that each topic has one there to be copied to.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::blocker::Blocker;
use super::error::{Error, Failure, refuse_if_any};
use super::operator::Operator;
use super::phase::{Goal, PhaseOutcome};
use super::{Failback, PhaseResult, Plan};
use crate::admin::Admin;
use crate::mirrors::backfill::Report;
use crate::mirrors::request::{TopicRequest, TopicSelector};

const POLL_PAUSE: Duration = Duration::from_secs(1);

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn bind(&self) -> PhaseResult<O> {
        self.wait_for_consumers_to_leave().await?;
        if !self.scope.new_topics.returning.is_empty() {
            Box::pin(self.create_topics()).await?;
        }
        Ok(PhaseOutcome::Completed)
    }

    /// Consumers that have reconnected to the source would process every copied record a second
    /// time. A restarted source also lists dead ones, until their sessions expire.
    async fn wait_for_consumers_to_leave(&self) -> Result<(), Error<O::Error>> {
        let Plan { source, preview, .. } = self.confirmed_plan();
        let began = Instant::now();
        loop {
            let groups = groups_with_members(source, preview).await?;
            if groups.is_empty() {
                return Ok(());
            }
            if began.elapsed() > self.options.drain.timeout {
                return Err(Error::Blocked(vec![Blocker::ConsumersAtSource { groups }]));
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    /// Fails if the mirror could not copy the new topics back, so that no application is stopped
    /// in vain.
    async fn create_topics(&self) -> Result<(), Error<O::Error>> {
        let Plan { source, creation, .. } = self.confirmed_plan();
        let mirror = &self.options.mirror;
        let created = Box::pin(creation.apply(self.admin, mirror, source)).await;
        created.map_err(Failure::TopicCreation)?;
        if self.options.goal == Goal::Copied {
            return Ok(());
        }
        let new_topics = TopicSelector::names(self.scope.new_topics.names());
        let previews = self.admin.preview_start(&TopicRequest::new(mirror, &new_topics)).await?;
        let denied = previews
            .into_iter()
            .filter(|preview| preview.outcome.code == ErrorCode::TopicAuthorizationFailed.code());
        let topics = Vec::from_iter(denied.map(|preview| preview.outcome.topic));
        refuse_if_any((!topics.is_empty()).then_some(Blocker::MirrorCannotRead { topics }))
    }
}

/// The groups that the failback will move, and that have members at the source.
pub(super) async fn groups_with_members(
    source: &Admin,
    preview: &Report,
) -> crate::Result<Vec<String>> {
    let moving = preview.groups.iter().filter(|group| !group.is_left_out());
    let moving = BTreeSet::from_iter(moving.map(|group| &group.id));
    let mut listings = source.groups().await?;
    listings.retain(|listing| listing.has_members() && moving.contains(&listing.id));
    Ok(listings.into_iter().map(|listing| listing.id).collect())
}
