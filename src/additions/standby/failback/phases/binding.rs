//! The phase Binding: prepares the source, so that each topic has one there to be copied to.

use std::collections::BTreeSet;
use std::time::Duration;

use client::admin::Admin;
use client::wait::Wait;
use operations::request::{TopicRequest, TopicSelector};
use protocol::error_code::ErrorCode;

use super::Phase;
use super::exporting::Exporting;
use crate::backfill::BackfillReport;
use crate::failback::blocker::Blocker;
use crate::failback::creation::{Creation, RunTopics};
use crate::failback::error::{RunFailure, refuse_if_any};
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::options::Goal;
use crate::failback::plan::FailbackPlan;
use crate::failback::rebinding::Rebinding;
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::scope::FailbackScope;
use crate::failback::{access, settlement, start};
use crate::requests::binding;

const POLL_PAUSE: Duration = Duration::from_secs(1);
/// How long a check may fail until the brokers have applied a new binding, topic or ACL.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// The operator has agreed to the plan, and nothing has been changed yet.
pub(in crate::failback) struct Binding {
    pub(super) plan: Box<FailbackPlan>,
}

impl Binding {
    pub async fn run<O: Operator>(self, run: &FailbackRun<'_, O>) -> RunResult<O, Exporting> {
        run.enter(Phase::Binding);
        let FailbackRun { admin, options, .. } = *run;
        let FailbackPlan { source, access, rebinding, lost_topics, topics_to_freeze, .. } =
            &*self.plan;
        self.wait_for_consumers_to_leave(run).await?;
        // No record may be at the source without the ACLs that protect it.
        if let Some(access) = access {
            let created = Box::pin(source.create_acls(access.acls_to_create(options))).await;
            created.map_err(access::explain::<O::Error>)?;
        }
        // The copies are frozen next, so that none of them follows a source that has fewer
        // records.
        if !topics_to_freeze.is_empty() {
            Box::pin(binding::freeze(admin, &options.mirror, topics_to_freeze)).await?;
        }
        if let Some(Rebinding { cluster_id, address, .. }) = rebinding {
            Box::pin(binding::rebind(admin, &options.mirror, cluster_id, address.as_deref()))
                .await?;
            if let Some(address) = address {
                run.show(FailbackEvent::AddressChanged(address));
            }
            if self.plan.restarts_mirror {
                let wait = Wait::new(SETTLING_TIME, POLL_PAUSE);
                wait.until(|| start::check_can_start(run, lost_topics), Result::is_ok).await?;
            }
        }
        if !self.plan.creation.is_empty() {
            Box::pin(settlement::settle_empty_topics(run, &self.plan)).await?;
            Box::pin(self.create_topics(run)).await?;
        }
        Ok(Exporting { plan: self.plan })
    }

    /// Consumers that have reconnected to the source would process every copied record a second
    /// time. A restarted source also lists dead ones, until their sessions expire.
    async fn wait_for_consumers_to_leave<O: Operator>(
        &self,
        run: &FailbackRun<'_, O>,
    ) -> RunResult<O> {
        let wait = Wait::new(run.options.drain.timeout, POLL_PAUSE);
        let poll = || groups_with_members(&self.plan.source, &self.plan.preview);
        let groups = wait.try_until(poll, Vec::is_empty).await?;
        refuse_if_any((!groups.is_empty()).then_some(Blocker::ConsumersAtSource { groups }))
    }

    async fn create_topics<O: Operator>(&self, run: &FailbackRun<'_, O>) -> RunResult<O> {
        let FailbackPlan { source, creation, lost_topics, .. } = &*self.plan;
        let new_topics = &run.scope.new_topics;
        let attached = Box::pin(new_topics.attach(run.admin, &run.options.mirror)).await;
        attached.map_err(RunFailure::TopicCreation)?;
        Box::pin(creation.apply(source)).await.map_err(RunFailure::TopicCreation)?;
        let check = || async {
            refuse_if_any::<O::Error>(plan_creation(run, source, lost_topics).await?.blockers)
        };
        Wait::new(SETTLING_TIME, POLL_PAUSE).until(check, Result::is_ok).await?;
        if run.options.goal == Goal::Copied {
            return Ok(());
        }
        let topics = &TopicSelector::names([new_topics.names(), lost_topics.clone()].concat());
        Wait::new(SETTLING_TIME, POLL_PAUSE)
            .until(|| check_mirror_may_read(run, topics), Result::is_ok)
            .await
    }
}

/// Finds the topics that the source lacks, and the reasons why it could not take their records.
pub(super) async fn plan_creation<O>(
    run: &FailbackRun<'_, O>,
    source: &Admin,
    lost: &[String],
) -> client::Result<Creation> {
    let FailbackScope { selected_topics, running_topics, new_topics, .. } = run.scope;
    let topics = RunTopics {
        new: &new_topics.names(),
        lost,
        mirrored: &[&selected_topics[..], running_topics].concat(),
    };
    Box::pin(Creation::plan(run.admin, &run.options.mirror, source, topics)).await
}

/// Fails if the mirror could not copy the topics back, so that no application is stopped in vain.
async fn check_mirror_may_read<O: Operator>(
    run: &FailbackRun<'_, O>,
    topics: &TopicSelector,
) -> RunResult<O> {
    let mut previews =
        run.admin.preview_start(&TopicRequest::new(&run.options.mirror, topics)).await?;
    previews.retain(|preview| preview.outcome.code == ErrorCode::TopicAuthorizationFailed.code());
    let topics: Vec<_> = previews.into_iter().map(|preview| preview.outcome.topic).collect();
    refuse_if_any((!topics.is_empty()).then_some(Blocker::MirrorCannotRead { topics }))
}

/// The groups that the failback will move, and whose members must leave the source.
pub(super) async fn groups_with_members(
    source: &Admin,
    preview: &BackfillReport,
) -> client::Result<Vec<String>> {
    let moving = preview
        .groups
        .iter()
        .filter(|group| !group.is_left_out() && !group.reads_other_topics_at_source);
    let moving: BTreeSet<_> = moving.map(|group| &group.id).collect();
    let mut listings = source.groups().await?;
    listings.retain(|listing| listing.has_members() && moving.contains(&listing.id));
    Ok(listings.into_iter().map(|listing| listing.id).collect())
}
