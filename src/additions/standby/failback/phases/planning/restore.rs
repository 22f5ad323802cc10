//! Plans a restore: the source has lost records of topics that have not failed over. The standby's
//! copies are frozen meanwhile, and the applications stay at the source.

use mirror::loss::TopicLoss;
use operations::admin::MirrorAdmin;
use operations::rows::PartitionRow;

use super::AfterPlanning;
use super::steps::{self, FoundSource};
use crate::backfill::differences::ChangeSubject;
use crate::failback::blocker::Blocker;
use crate::failback::error::refuse_if_any;
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::options::FailbackOptions;
use crate::failback::phases::binding::{Binding, groups_with_members};
use crate::failback::phases::catching_up::CatchingUp;
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::scope::FailbackScope;
use crate::failback::{denials, rebinding, settlement};
use crate::{backfill, stuck_commits};

/// Only the source shows which topics it has lost.
pub(super) async fn find_scope<O: Operator>(
    admin: &MirrorAdmin,
    options: &FailbackOptions,
    operator: &O,
) -> RunResult<O, FailbackScope> {
    let source = Box::pin(steps::connect_to_source(operator)).await?;
    Box::pin(rebinding::check_identity::<O::Error>(admin, &source, options)).await?;
    Ok(Box::pin(FailbackScope::find_losses(admin, &source, options)).await?)
}

pub(super) async fn plan<O: Operator>(run: &FailbackRun<'_, O>) -> RunResult<O, AfterPlanning> {
    let FailbackRun { admin, options, scope, .. } = *run;
    if scope.selected_topics.is_empty() {
        run.show(FailbackEvent::NothingToDo);
        return Ok(AfterPlanning::CatchUp(CatchingUp::Topics(Vec::new())));
    }
    steps::check_shifted_topics(run)?;
    let stuck = Box::pin(stuck_commits::affected_topics(admin, &options.mirror)).await?;
    let mut topics = scope.selected_topics.clone();
    topics.retain(|topic| stuck.contains(topic));
    refuse_if_any((!topics.is_empty()).then_some(Blocker::CommitInFlight { topics }))?;

    let source = Box::pin(FoundSource::examine(run)).await?;
    let backfill_options =
        backfill::BackfillOptions { are_frozen: true, ..scope.backfill_options(options) };
    let mut plan =
        Box::pin(steps::compare(run, source, backfill_options, &[ChangeSubject::Keys])).await?;
    plan.topics_to_freeze.clone_from(&scope.selected_topics);
    // The copy of a deleted topic keeps its denials, even if the source has deleted those too.
    let has_followed_acls = plan.rebinding.is_none()
        && is_mere_deletion(run).await?
        && !Box::pin(denials::exist_on(admin, &scope.selected_topics)).await?;
    if plan.has_lost_data && !has_followed_acls {
        plan.access = Some(Box::pin(steps::plan_access(run, &plan.source)).await?);
    }
    plan.groups_at_source = groups_with_members(&plan.source, &plan.preview).await?;

    // The operator may let lost records follow those that applications have written since.
    let is_overtaken = |blocker: &Blocker| matches!(blocker, Blocker::LostRecordsOvertaken { .. });
    let mut blockers = Box::pin(steps::find_blockers(run, &mut plan)).await?;
    plan.questions.extend(blockers.extract_if(.., |blocker| is_overtaken(blocker)));
    blockers.extend(Box::pin(settlement::plan(run, &mut plan, &[])).await?);
    refuse_if_any(blockers)?;
    Box::pin(steps::confirm(run, &plan)).await?;
    plan.backfill_options.is_forced |= plan.questions.iter().any(is_overtaken);
    Ok(AfterPlanning::Bind(Binding { plan }))
}

/// Whether the topics were only deleted, so that the standby has kept following the source's ACLs.
/// The topics that are not selected may show a greater loss.
async fn is_mere_deletion<O>(run: &FailbackRun<'_, O>) -> client::Result<bool> {
    let is_deleted = |row: &PartitionRow| row.loss.is_some_and(TopicLoss::is_deletion);
    if !run.scope.rows.iter().all(is_deleted) {
        return Ok(false);
    }
    let rows = run.admin.describe(Some(&run.options.mirror)).await?;
    Ok(!rows.iter().any(|row| row.loss.is_some_and(TopicLoss::is_disaster)))
}
