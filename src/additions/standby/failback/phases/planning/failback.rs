//! Plans a failback: the topics have failed over, and their applications must move to the source.

use operations::check::UnprotectedCause;
use operations::start::needs_consent;

use super::AfterPlanning;
use super::steps::{self, FoundSource};
use crate::backfill::BackfillReport;
use crate::backfill::differences::ChangeSubject;
use crate::failback::blocker::Blocker;
use crate::failback::error::refuse_if_any;
use crate::failback::operator::{FailbackEvent, Operator, Question};
use crate::failback::options::Goal;
use crate::failback::phases::binding::{Binding, groups_with_members};
use crate::failback::phases::catching_up::CatchingUp;
use crate::failback::phases::following::Following;
use crate::failback::phases::resuming::Resuming;
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::{new_topics, settlement, start};
use crate::usage::{self, Usage};

/// The plan shows these even if they need no choice, because that reads no log.
const LISTED: [ChangeSubject; 4] =
    [ChangeSubject::Settings, ChangeSubject::Acls, ChangeSubject::Quotas, ChangeSubject::Users];

pub(super) async fn plan<O: Operator>(run: &FailbackRun<'_, O>) -> RunResult<O, AfterPlanning> {
    let FailbackRun { admin, options, scope, .. } = *run;
    if scope.topics.literals.is_empty() {
        return plan_without_stopped_topics(run).await;
    }
    steps::check_shifted_topics(run)?;
    let source = Box::pin(FoundSource::examine(run)).await?;
    let previews = match source.rebinding {
        // The brokers cannot use this source yet, so Binding makes the check.
        Some(_) => Vec::new(),
        None => Box::pin(start::check_can_start(run, &source.lost_topics)).await?,
    };
    let subjects: &[_] = match options.goal {
        Goal::Mirroring => &ChangeSubject::CHOOSABLE,
        Goal::Copied => &[],
    };
    let plan = steps::compare(run, source, scope.backfill_options(options), subjects);
    let mut plan = Box::pin(plan).await?;
    plan.restarts_mirror = true;
    if plan.has_lost_data {
        plan.access = Some(Box::pin(steps::plan_access(run, &plan.source)).await?);
    }
    if options.goal == Goal::Mirroring {
        // Only a backfill notices other writers at the source, whose keys it must not replace.
        let mut differences = plan.log_differences.iter().filter(|found| !found.is_empty());
        let writes_keys = options.differences.takes(ChangeSubject::Keys)
            && differences.any(|difference| difference.subject() == ChangeSubject::Keys);
        plan.is_standby_unused = plan.rebinding.is_none()
            && !writes_keys
            && !plan.has_lost_data
            && plan.preview.is_source_complete()
            && !previews.iter().any(needs_consent)
            && Box::pin(usage::find(admin, &options.mirror)).await? == Usage::Unused;
        let affected =
            previews.into_iter().filter(|preview| preview.deleted_at_source.minimum() > 0);
        plan.topics_with_discards = affected.map(|preview| preview.outcome.topic).collect();
    }
    plan.is_source_in_use = is_source_in_use(run, &plan.preview).await?;
    plan.groups_at_source = groups_with_members(&plan.source, &plan.preview).await?;
    let open_differences = Box::pin(settlement::plan(run, &mut plan, &LISTED)).await?;
    if plan.is_standby_unused {
        refuse_if_any(open_differences)?;
        Box::pin(steps::ask(run, &plan, Question::Follow(&plan))).await?;
        return Ok(AfterPlanning::Follow(Following { plan }));
    }
    let uncopied = new_topics::only_at_source(admin, &plan.source, &options.mirror, &scope.rows);
    plan.topics_only_at_source = Box::pin(uncopied).await?;
    let blockers = Box::pin(steps::find_blockers(run, &mut plan)).await?;
    refuse_if_any(blockers.into_iter().chain(open_differences))?;
    Box::pin(steps::confirm(run, &plan)).await?;
    Ok(AfterPlanning::Bind(Binding { plan }))
}

/// Either nothing has failed over, or an earlier run has ended after its swap.
async fn plan_without_stopped_topics<O: Operator>(
    run: &FailbackRun<'_, O>,
) -> RunResult<O, AfterPlanning> {
    let topics = run.scope.blocked_topics.clone();
    refuse_if_any((!topics.is_empty()).then_some(Blocker::UncopiedRecords { topics }))?;
    if !run.scope.has_only_settings_left() {
        run.show(FailbackEvent::NothingToDo);
        return Ok(AfterPlanning::CatchUp(CatchingUp::AllTopics));
    }
    refuse_if_any(run.scope.settings_blocker(run.options.goal))?;
    run.confirm(Question::Resume).await?;
    Ok(AfterPlanning::Resume(Resuming { returned_topics: Vec::new(), restarts_mirror: true }))
}

/// Whether applications have written to the source since the failover. The brokers watch the
/// source as a whole, which says nothing about this run's topics once other topics have failed
/// back. In that case the records' timestamps decide, although producers choose them.
async fn is_source_in_use<O>(
    run: &FailbackRun<'_, O>,
    preview: &BackfillReport,
) -> client::Result<bool> {
    if run.scope.has_other_topics_at_source {
        return Ok(preview.partitions.iter().any(|partition| partition.totals.is_source_in_use));
    }
    let states = run.admin.protection(Some(&run.options.mirror)).await?;
    Ok(states.values().any(|state| state.cause == Some(UnprotectedCause::SourceInUse)))
}
