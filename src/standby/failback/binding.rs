//! The phase Binding: prepares the source, so that each topic has one there to be copied to.

use std::collections::BTreeSet;
use std::time::Duration;

use client::admin::Admin;
use operations::request::{TopicRequest, TopicSelector};
use protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::blocker::Blocker;
use super::error::{Error, Failure, refuse_if_any};
use super::operator::{Event, Operator};
use super::phase::{Goal, PhaseOutcome};
use super::rebinding::Rebinding;
use super::{Failback, PhaseResult, Plan, access};
use crate::backfill::Report;

const POLL_PAUSE: Duration = Duration::from_secs(1);
const SETTLING_TIME: Duration = Duration::from_secs(5);

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn bind(&self) -> PhaseResult<O> {
        self.wait_for_consumers_to_leave().await?;
        let Failback { admin, options, scope, .. } = *self;
        let Plan { source, access, rebinding, creation, lost_topics, .. } = self.confirmed_plan();
        // No record may be at the source without the ACLs that protect it.
        if let Some(access) = access {
            let created = Box::pin(source.create_acls(access.acls_to_create(options))).await;
            created.map_err(access::explain::<O::Error>)?;
        }
        // The copies are frozen next, so that none of them follows a source that has fewer
        // records.
        if options.is_restore {
            Box::pin(admin.freeze(&options.mirror, &scope.mirrored_topics)).await?;
        }
        if let Some(Rebinding { cluster_id, address, .. }) = rebinding {
            Box::pin(admin.rebind(&options.mirror, cluster_id, address.as_deref())).await?;
            if let Some(address) = address {
                self.operator.show(Event::AddressChanged(address));
            }
            Box::pin(until_settled(async || self.check_start(lost_topics).await.map(drop)))
                .await?;
        }
        if !creation.is_empty() {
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

    async fn create_topics(&self) -> Result<(), Error<O::Error>> {
        let Plan { source, creation, lost_topics, .. } = self.confirmed_plan();
        let attached =
            Box::pin(self.scope.new_topics.attach(self.admin, &self.options.mirror)).await;
        attached.map_err(Failure::TopicCreation)?;
        Box::pin(creation.apply(source)).await.map_err(Failure::TopicCreation)?;
        let check = async || {
            refuse_if_any::<O::Error>(self.plan_creation(source, lost_topics).await?.blockers)
        };
        Box::pin(until_settled(check)).await?;
        if self.options.goal == Goal::Copied {
            return Ok(());
        }
        let topics =
            TopicSelector::names([self.scope.new_topics.names(), lost_topics.clone()].concat());
        Box::pin(until_settled(async || self.check_mirror_may_read(&topics).await)).await
    }

    /// Fails if the mirror could not copy the topics back, so that no application is stopped in
    /// vain.
    async fn check_mirror_may_read(&self, topics: &TopicSelector) -> Result<(), Error<O::Error>> {
        let request = TopicRequest::new(&self.options.mirror, topics);
        let previews = self.admin.preview_start(&request).await?;
        let denied = previews
            .into_iter()
            .filter(|preview| preview.outcome.code == ErrorCode::TopicAuthorizationFailed.code());
        let topics = Vec::from_iter(denied.map(|preview| preview.outcome.topic));
        refuse_if_any((!topics.is_empty()).then_some(Blocker::MirrorCannotRead { topics }))
    }
}

/// Repeats a check that can fail until the brokers have applied a new binding, topic or ACL.
async fn until_settled<E>(check: impl AsyncFn() -> Result<(), E>) -> Result<(), E> {
    let began = Instant::now();
    loop {
        let result = Box::pin(check()).await;
        if result.is_ok() || began.elapsed() > SETTLING_TIME {
            return result;
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// The groups that the failback will move, and that have members at the source.
pub(super) async fn groups_with_members(
    source: &Admin,
    preview: &Report,
) -> client::Result<Vec<String>> {
    let moving = preview.groups.iter().filter(|group| !group.is_left_out());
    let moving = BTreeSet::from_iter(moving.map(|group| &group.id));
    let mut listings = source.groups().await?;
    listings.retain(|listing| listing.has_members() && moving.contains(&listing.id));
    Ok(listings.into_iter().map(|listing| listing.id).collect())
}
