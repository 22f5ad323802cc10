//! The phase Planning: finds out what has to be done, whether that is safe, and whether the
//! operator agrees.

use std::time::Duration;

use client::admin::Admin;
use mirror::loss::TopicLoss;
use operations::admin::TopicPreview;
use operations::check::Cause;
use operations::request::TopicSelector;
use operations::rows::PartitionRow;
use operations::staging::{StagingPartition, StagingTopic};
use operations::start::needs_consent;
use protocol::ids::TopicId;

use super::access::{self, Access};
use super::binding::groups_with_members;
use super::blocker::{self, Blocker};
use super::creation::{Creation, Topics};
use super::error::{Error, Failure, refuse_if_any};
use super::losses::LostTopics;
use super::operator::{Event, Operator, Question};
use super::phase::{Goal, PhaseOutcome};
use super::rebinding::Rebinding;
use super::scope::Scope;
use super::{Failback, PhaseResult, Plan, compaction, connect_to_source};
use crate::backfill::{self, Backfill, Report};
use crate::{stuck_commits, usage};

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn plan(&mut self) -> PhaseResult<O> {
        let scope = self.scope;
        refuse_if_any(scope.selection_error.clone())?;
        if scope.topics.literals.is_empty() {
            refuse_if_any(Blocker::uncopied_records(&scope.blocked_topics))?;
            if scope.has_only_settings_left() {
                refuse_if_any(scope.settings_blocker(self.options.goal))?;
                self.operator.confirm(Question::Resume).await.map_err(Error::Operator)?;
                return Ok(PhaseOutcome::NothingToCopy);
            }
            self.operator.show(Event::NothingFailedOver);
            return Ok(PhaseOutcome::NothingFailedOver);
        }
        let mut topics = self.options.shifted_topics.clone();
        topics.retain(|name| !scope.returning_topics().contains(name));
        refuse_if_any((!topics.is_empty()).then_some(Blocker::UnknownTopics { topics }))?;
        if self.options.is_restore {
            let stuck = Box::pin(stuck_commits::affected_topics(self.admin)).await?;
            let mut topics = scope.mirrored_topics.clone();
            topics.retain(|topic| stuck.contains(topic));
            refuse_if_any((!topics.is_empty()).then_some(Blocker::CommitInFlight { topics }))?;
        }
        let mut plan = Box::pin(self.compare()).await?;
        if plan.is_standby_unused {
            let question = Question::Follow { scope, plan: &plan };
            self.operator.confirm(question).await.map_err(Error::Operator)?;
            return Ok(PhaseOutcome::StandbyUnused);
        }
        Box::pin(self.check_plan(&mut plan)).await?;
        self.operator.show(Event::TopicsRemain(&scope.new_topics.unmatched));
        Box::pin(self.ask(&plan)).await?;
        self.plan = Some(plan);
        Ok(PhaseOutcome::Completed)
    }

    /// Compares the clusters.
    async fn compare(&self) -> Result<Plan, Error<O::Error>> {
        let Failback { admin, options, scope, .. } = *self;
        let source = Box::pin(connect_to_source(self.operator)).await?;
        let lost = Box::pin(LostTopics::find(admin, &source, &scope.rows)).await?;
        let lost_topics = Vec::from_iter(lost.names);
        let rebinding =
            Box::pin(Rebinding::plan::<O::Error>(admin, &source, options, lost.were_mirrored))
                .await?;
        let previews = match rebinding {
            // The brokers cannot use this source yet, so Binding makes the check.
            Some(_) => Vec::new(),
            None => Box::pin(self.check_start(&lost_topics)).await?,
        };
        let creation = Box::pin(self.plan_creation(&source, &lost_topics)).await?;
        if creation.missing.len() + creation.existing.len() < lost_topics.len() {
            // A login that may not create a topic usually cannot preview its copy either.
            refuse_if_any(creation.blockers.clone())?;
        }
        if scope.may_be_sealed && !options.is_dry_run {
            // A run that was killed may have left its seal, which keeps the logs from being read.
            // A dry run's reads wait for the seal to end instead.
            self.staging().unseal().await?;
        }
        let preview = Box::pin(self.preview_backfill(&source, rebinding.is_some())).await?;
        self.operator.show(Event::Previewed(&preview));
        let has_lost_data = lost.were_mirrored
            || scope.rows.iter().any(|row| row.loss.is_some_and(TopicLoss::is_disaster))
            || preview.partitions.iter().any(|it| it.source_lost_mirrored_records);
        let follows_source = rebinding.is_none() && self.is_mere_deletion().await?;
        let mut access = None;
        if has_lost_data && !follows_source {
            let planned = Box::pin(Access::plan(admin, &source, &options.mirror)).await;
            access = Some(planned.map_err(access::explain::<O::Error>)?);
        }
        let swaps = options.goal == Goal::Mirroring;
        let is_standby_unused = swaps
            && !options.is_restore
            && rebinding.is_none()
            && !has_lost_data
            && preview.is_source_complete()
            && !previews.iter().any(needs_consent)
            && Box::pin(usage::is_unused(admin, &options.mirror)).await?;
        let shortened =
            previews.into_iter().filter(|it| swaps && it.deleted_at_source.minimum() > 0);
        Ok(Plan {
            shortened_topics: shortened.map(|preview| preview.outcome.topic).collect(),
            is_source_in_use: !options.is_restore && self.is_source_in_use(&preview).await?,
            groups_at_source: groups_with_members(&source, &preview).await?,
            is_standby_unused,
            time_since_failover: self.time_since_failover().filter(|_| !has_lost_data),
            space_needed: None,
            questions: Vec::new(),
            source,
            preview,
            creation,
            lost_topics,
            rebinding,
            access,
        })
    }

    fn time_since_failover(&self) -> Option<Duration> {
        let failover_ms = self.scope.rows.iter().filter_map(|row| row.stop.failover.time_ms).min();
        let elapsed_ms = self.operator.now().0.saturating_sub(failover_ms?);
        u64::try_from(elapsed_ms).ok().map(Duration::from_millis)
    }

    /// Whether the topics were only deleted, so that the standby has kept following the source's
    /// ACLs. The topics that are not selected may show a greater loss.
    async fn is_mere_deletion(&self) -> client::Result<bool> {
        let is_deleted = |row: &PartitionRow| row.loss.is_some_and(TopicLoss::is_deletion);
        if !self.options.is_restore || !self.scope.rows.iter().all(is_deleted) {
            return Ok(false);
        }
        let rows = self.admin.describe(Some(&self.options.mirror)).await?;
        Ok(!rows.iter().any(|row| row.loss.is_some_and(TopicLoss::is_disaster)))
    }

    /// Refuses an unsafe plan, and adds its questions and the space that it needs.
    async fn check_plan(&self, plan: &mut Plan) -> Result<(), Error<O::Error>> {
        let Failback { admin, options, scope, .. } = *self;
        let mut blockers =
            blocker::of_plan(&plan.preview, &scope.new_topics, &plan.creation, options.is_forced);
        let mut intact = scope.mirrored_topics.clone();
        intact.retain(|topic| !plan.lost_topics.contains(topic));
        blockers.extend(Box::pin(compaction::check(admin, &plan.source, &intact)).await?);
        if options.goal == Goal::Mirroring {
            let topics = staging_topics(&plan.preview, &plan.creation);
            blockers.extend(backfill::missing_space(self.staging(), &topics).await?);
            if !plan.lost_topics.is_empty() {
                plan.space_needed = Some(backfill::needed_space(self.staging(), &topics).await?);
            }
        }
        if let Some(question) = plan.rebinding.as_ref().and_then(|it| it.question(options)) {
            // A cluster that has these topics with records may well be the wrong one.
            if blockers.iter().any(|it| matches!(it, Blocker::TopicNamesTaken { .. })) {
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
        if options.is_restore {
            plan.questions.extend(blockers.extract_if(.., |blocker| is_overtaken(blocker)));
        }
        refuse_if_any(blockers)
    }

    async fn ask(&mut self, plan: &Plan) -> Result<(), Error<O::Error>> {
        let question = Question::Backfill { scope: self.scope, plan };
        self.operator.confirm(question).await.map_err(Error::Operator)?;
        for (index, question) in plan.questions.iter().enumerate() {
            if !self.operator.overrules(question).await {
                return Err(Error::Blocked(plan.questions[index..].to_vec()));
            }
        }
        if plan.questions.iter().any(is_overtaken) {
            self.backfill_options = self.forced_options;
        }
        Ok(())
    }

    pub(super) async fn plan_creation(
        &self,
        source: &Admin,
        lost: &[String],
    ) -> client::Result<Creation> {
        let Scope { mirrored_topics, running_topics, new_topics, .. } = self.scope;
        let topics = Topics {
            new: &new_topics.names(),
            lost,
            mirrored: &[&mirrored_topics[..], running_topics].concat(),
        };
        Box::pin(Creation::plan(self.admin, &self.options.mirror, source, topics)).await
    }

    /// Fails if the start of mirroring would fail or lose records, so that no application is
    /// stopped in vain. A restore starts nothing.
    pub(super) async fn check_start(
        &self,
        lost: &[String],
    ) -> Result<Vec<TopicPreview>, Error<O::Error>> {
        if self.options.is_restore {
            return Ok(Vec::new());
        }
        let previews = match Box::pin(self.preview_start(lost)).await {
            // The backfill needs only the operator's own connection to the source.
            Err(failure) if self.options.goal != Goal::Mirroring => {
                self.operator.show(Event::CannotResumeYet(Box::new(failure)));
                Vec::new()
            }
            previews => previews?,
        };
        refuse_if_any(self.scope.staying_topics_in(&previews))?;
        if self.options.goal == Goal::Mirroring {
            refuse_if_any(Blocker::uncopied_records(&self.scope.uncopied_topics(&previews)))?;
        }
        Ok(previews)
    }

    /// Leaves out the topics whose logs the source no longer has.
    async fn preview_start(&self, lost: &[String]) -> Result<Vec<TopicPreview>, Failure> {
        let previews = self.admin.preview_start(&self.scope.start_request()).await;
        let mut previews = previews.map_err(Failure::of_preview)?;
        let gone = [lost, &self.scope.deleted_topics].concat();
        previews.retain(|preview| !gone.contains(&preview.outcome.topic));
        let failed = self.scope.unstartable_topics(&previews);
        if failed.is_empty() { Ok(previews) } else { Err(Failure::CannotMirror(failed)) }
    }

    /// Whether applications have written to the source since the failover. The brokers watch the
    /// source as a whole, which says nothing about this run's topics once other topics have failed
    /// back. In that case the records' timestamps decide, although producers choose them.
    async fn is_source_in_use(&self, preview: &Report) -> client::Result<bool> {
        if self.scope.has_other_topics_at_source {
            return Ok(preview.partitions.iter().any(|it| it.totals.is_source_in_use));
        }
        let states = self.admin.protection(Some(&self.options.mirror)).await?;
        Ok(states.values().any(|state| state.cause == Some(Cause::SourceInUse)))
    }

    async fn preview_backfill(
        &self,
        source: &Admin,
        accepts_new_cluster: bool,
    ) -> Result<Report, backfill::Error> {
        let Scope { mirrored_topics, new_topics, left_behind, .. } = self.scope;
        let options = backfill::Options {
            // The new topics cannot be opened, because they are not in the mirror yet.
            topics: Some(TopicSelector::names(mirrored_topics.clone())),
            left_behind: [left_behind.clone(), new_topics.names()].concat(),
            accepts_new_cluster,
            ..self.backfill_options.clone()
        };
        let now = self.operator.now();
        let opening = Backfill::open(self.admin, source.clone(), &options, now, self.on_progress);
        let preview = Box::pin(Box::pin(opening).await?.dry_run()).await;
        if let backfill::Ending::Failed(error) = preview.ending { Err(error) } else { Ok(preview) }
    }
}

fn is_overtaken(blocker: &Blocker) -> bool {
    matches!(blocker, Blocker::LostRecordsOvertaken { .. })
}

/// The staging topics that the run will need, as far as they matter for disk space.
fn staging_topics(preview: &Report, creation: &Creation) -> Vec<StagingTopic> {
    let topic = |name: &str, divergences: Vec<i64>| {
        let start = |divergence| StagingPartition {
            checkpoint_version: 0,
            divergence,
            first_offset: 0,
            is_caught_up: false,
        };
        let partitions = divergences.into_iter().map(start).collect();
        StagingTopic {
            name: name.to_owned(),
            source_id: TopicId::ZERO,
            partitions,
            must_recreate: false,
        }
    };
    let stopped = preview.partitions.chunk_by(|a, b| a.id.topic == b.id.topic).map(|all| {
        topic(all[0].id.topic.as_str(), all.iter().map(|it| it.divergence.get()).collect())
    });
    let new = creation.new_partitions.iter().map(|(name, count)| topic(name, vec![0; *count]));
    stopped.chain(new).collect()
}
