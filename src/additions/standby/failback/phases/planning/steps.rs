//! The steps of planning that a failback and a restore have in common, in their order.

use std::time::Duration;

use client::admin::Admin;
use mirror::loss::TopicLoss;
use operations::request::TopicSelector;
use protocol::messages::describe_staged_topics_request::QueriedTopic;

use crate::backfill::differences::{ChangeSubject, LogDifference};
use crate::backfill::staging::{missing_space, needed_bytes};
use crate::backfill::{self, Backfill, BackfillReport, topics};
use crate::codes::FailbackNote;
use crate::failback::access::{self, MissingAccess};
use crate::failback::blocker::{self, Blocker};
use crate::failback::compaction;
use crate::failback::creation::Creation;
use crate::failback::error::{Error, refuse_if_any};
use crate::failback::losses::LostTopics;
use crate::failback::operator::{FailbackEvent, Operator, Question};
use crate::failback::options::Goal;
use crate::failback::phases::binding::plan_creation;
use crate::failback::plan::FailbackPlan;
use crate::failback::rebinding::Rebinding;
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::scope::FailbackScope;

/// Refuses to shift the offsets of topics that the run does not copy.
pub(super) fn check_shifted_topics<O: Operator>(run: &FailbackRun<'_, O>) -> RunResult<O> {
    let mut topics = run.options.shifted_topics.clone();
    topics.retain(|name| !run.scope.returning_topics().contains(name));
    refuse_if_any((!topics.is_empty()).then_some(Blocker::UnknownTopics { topics }))
}

pub(super) async fn connect_to_source<O: Operator>(operator: &O) -> RunResult<O, Admin> {
    let source = operator.connect_to_source().await.map_err(Error::Operator)?;
    topics::wait_for_source(&source).await?;
    Ok(source)
}

/// The source as the run finds it.
pub(super) struct FoundSource {
    admin: Admin,
    pub lost_topics: Vec<String>,
    /// Whether it once had any of the `lost_topics`.
    has_lost_mirrored_topics: bool,
    pub rebinding: Option<Rebinding>,
}

impl FoundSource {
    pub async fn examine<O: Operator>(run: &FailbackRun<'_, O>) -> RunResult<O, FoundSource> {
        let source = Box::pin(connect_to_source(run.operator)).await?;
        let lost = Box::pin(LostTopics::find(run.admin, &source, &run.scope.rows)).await?;
        let rebinding =
            Rebinding::plan::<O::Error>(run.admin, &source, run.options, lost.were_mirrored);
        Ok(FoundSource {
            rebinding: Box::pin(rebinding).await?,
            lost_topics: lost.names.into_iter().collect(),
            has_lost_mirrored_topics: lost.were_mirrored,
            admin: source,
        })
    }
}

/// Compares the clusters, and their logs in these `subjects`. Returns a plan that only creates
/// topics and copies records.
pub(super) async fn compare<O: Operator>(
    run: &FailbackRun<'_, O>,
    source: FoundSource,
    backfill_options: backfill::BackfillOptions,
    subjects: &[ChangeSubject],
) -> RunResult<O, Box<FailbackPlan>> {
    let creation = Box::pin(plan_creation(run, &source.admin, &source.lost_topics)).await?;
    if creation.missing.len() + creation.existing.len() < source.lost_topics.len() {
        // A login that may not create a topic usually cannot preview its copy either.
        refuse_if_any(creation.blockers.clone())?;
    }
    if run.scope.may_be_sealed && !run.options.is_dry_run {
        // A run that was killed may have left its seal, which keeps the logs from being read. A
        // dry run's reads wait for the seal to end instead.
        run.staging_lease.client().unseal().await?;
    }
    let subjects = run.options.differences.relevant(subjects);
    let preview = preview_backfill(run, &source, &backfill_options, &subjects);
    let (mut preview, log_differences) = Box::pin(preview).await?;
    // The new topics join the mirror only after the preview.
    preview.warnings.notes.retain_mut(|note| {
        let FailbackNote::UnmirroredTopicsStay { topics } = note else { return true };
        topics.retain(|topic| !run.scope.new_topics.returning.contains_key(topic));
        !topics.is_empty()
    });
    run.show(FailbackEvent::Previewed(&preview));
    let has_lost_data = source.has_lost_mirrored_topics
        || run.scope.rows.iter().any(|row| row.loss.is_some_and(TopicLoss::is_disaster))
        || preview.partitions.iter().any(|partition| partition.source_lost_mirrored_records);
    Ok(Box::new(FailbackPlan {
        source: source.admin,
        preview,
        creation,
        lost_topics: source.lost_topics,
        topics_only_at_source: Vec::new(),
        rebinding: source.rebinding,
        time_since_failover: time_since_failover(run).filter(|_| !has_lost_data),
        has_lost_data,
        backfill_options,
        subjects,
        log_differences,
        access: None,
        space_needed: None,
        questions: Vec::new(),
        open_choices: Vec::new(),
        is_source_in_use: false,
        groups_at_source: Vec::new(),
        topics_with_discards: Vec::new(),
        is_standby_unused: false,
        topics_to_freeze: Vec::new(),
        restarts_mirror: false,
    }))
}

async fn preview_backfill<O: Operator>(
    run: &FailbackRun<'_, O>,
    source: &FoundSource,
    options: &backfill::BackfillOptions,
    subjects: &[ChangeSubject],
) -> backfill::Result<(BackfillReport, Vec<LogDifference>)> {
    let FailbackScope { selected_topics, new_topics, left_behind, .. } = run.scope;
    let options = backfill::BackfillOptions {
        // The new topics cannot be opened, because they are not in the mirror yet.
        topics: Some(TopicSelector::names(selected_topics.clone())),
        left_behind: [left_behind.clone(), new_topics.names()].concat(),
        accepts_new_cluster: source.rebinding.is_some(),
        ..options.clone()
    };
    let on_progress =
        &|event: backfill::BackfillEvent<'_>| run.show(FailbackEvent::BackfillProgress(event));
    let now = run.operator.now();
    let opening = Backfill::open(run.admin, source.admin.clone(), options, now, on_progress);
    Box::pin(Box::pin(opening).await?.dry_run(subjects)).await
}

fn time_since_failover<O: Operator>(run: &FailbackRun<'_, O>) -> Option<Duration> {
    let failover_ms = run.scope.rows.iter().filter_map(|row| row.stop.failover.time_ms).min();
    let elapsed_ms = run.operator.now().0.saturating_sub(failover_ms?);
    u64::try_from(elapsed_ms).ok().map(Duration::from_millis)
}

/// Finds the ACLs, quotas and users that a source has lost with its data.
pub(super) async fn plan_access<O: Operator>(
    run: &FailbackRun<'_, O>,
    source: &Admin,
) -> RunResult<O, MissingAccess> {
    Box::pin(MissingAccess::plan(run.admin, source, &run.options.mirror))
        .await
        .map_err(access::explain)
}

/// Returns the reasons to refuse the plan. Adds its questions, and the space that it needs.
pub(super) async fn find_blockers<O: Operator>(
    run: &FailbackRun<'_, O>,
    plan: &mut FailbackPlan,
) -> RunResult<O, Vec<Blocker>> {
    let FailbackRun { admin, options, scope, .. } = *run;
    let mut blockers =
        blocker::of_plan(&plan.preview, &scope.new_topics, &plan.creation, options.is_forced);
    let mut intact = scope.selected_topics.clone();
    intact.retain(|topic| !plan.lost_topics.contains(topic));
    blockers.extend(Box::pin(compaction::check(admin, &plan.source, &intact)).await?);
    if options.goal == Goal::Mirroring {
        let staging = run.staging_lease.client();
        let topics = staging_topics(&plan.preview, &plan.creation);
        blockers.extend(missing_space(&staging.space(topics.clone()).await?));
        if !plan.lost_topics.is_empty() {
            let brokers = staging.space(topics).await?;
            plan.space_needed = Some(brokers.iter().map(needed_bytes).max().unwrap_or(0));
        }
    }
    if let Some(question) =
        plan.rebinding.as_ref().and_then(|rebinding| rebinding.question(options))
    {
        // A cluster that has these topics with records may well be the wrong one.
        if blockers.iter().any(|blocker| matches!(blocker, Blocker::TopicNamesTaken { .. })) {
            blockers.insert(0, question);
        } else {
            plan.questions.push(question);
        }
    }
    if let Some(access) = &plan.access {
        if access.is_source_open && !plan.lost_topics.is_empty() && !options.is_forced {
            blockers.push(Blocker::SourceChecksNoAcls);
        }
        if access.acls.needs_consent && options.acls.is_none() {
            plan.questions.push(Blocker::AclsDiffer);
        }
    }
    Ok(blockers)
}

/// Fails unless the operator agrees to the plan, and to each of its questions.
pub(super) async fn confirm<O: Operator>(
    run: &FailbackRun<'_, O>,
    plan: &FailbackPlan,
) -> RunResult<O> {
    run.show(FailbackEvent::TopicsRemain(&run.scope.new_topics.unmatched));
    ask(run, plan, Question::Backfill { scope: run.scope, plan }).await?;
    for (index, question) in plan.questions.iter().enumerate() {
        if !run.operator.overrules(question).await {
            return Err(Error::Blocked(plan.questions[index..].to_vec()));
        }
    }
    Ok(())
}

/// Shows the plan in a question. A dry run is then refused if the real run would be.
pub(super) async fn ask<O: Operator>(
    run: &FailbackRun<'_, O>,
    plan: &FailbackPlan,
    question: Question<'_>,
) -> RunResult<O> {
    let answer = run.confirm(question).await;
    refuse_if_any(plan.open_choices.clone())?;
    answer
}

/// The staging topics that the run will need, as far as they matter for disk space.
fn staging_topics(preview: &BackfillReport, creation: &Creation) -> Vec<QueriedTopic> {
    let topic = |name: &str, divergences| QueriedTopic {
        topic_name: name.to_owned(),
        divergences,
        scan_from: Vec::new(),
    };
    let stopped = preview.partitions.chunk_by(|a, b| a.id.topic == b.id.topic).map(|all| {
        topic(
            all[0].id.topic.as_str(),
            all.iter().map(|partition| partition.divergence.get()).collect(),
        )
    });
    let new = creation.new_partitions.iter().map(|(name, count)| topic(name, vec![0; *count]));
    stopped.chain(new).collect()
}
