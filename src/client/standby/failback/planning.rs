//! The phase Planning: finds out what has to be done, whether that is safe, and whether the
//! operator agrees.

use protocol::ids::TopicId;

use super::binding::groups_with_members;
use super::blocker::{self, Blocker};
use super::error::{Error, refuse_if_any};
use super::new_topics::Creation;
use super::operator::{Event, Operator, Question};
use super::phase::{Goal, PhaseOutcome};
use super::scope::Scope;
use super::{Failback, PhaseResult, Plan, compaction};
use crate::admin::Admin;
use crate::mirrors::admin::TopicPreview;
use crate::mirrors::backfill::{self, Backfill, Report};
use crate::mirrors::check::Cause;
use crate::mirrors::request::TopicSelector;
use crate::mirrors::staging::{StagingPartition, StagingTopic};

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn plan(&mut self) -> PhaseResult<O> {
        let scope = self.scope;
        refuse_if_any(scope.selection_error.clone())?;
        if scope.topics.literals.is_empty() {
            refuse_if_any(Blocker::uncopied_records(&scope.blocked_topics))?;
            if scope.has_only_settings_left() {
                refuse_if_any(scope.settings_blocker(self.options.goal))?;
                if self.options.goal == Goal::Mirroring {
                    self.operator.confirm(Question::Resume).await.map_err(Error::Operator)?;
                }
                return Ok(PhaseOutcome::NothingToCopy);
            }
            self.operator.show(Event::NothingFailedOver);
            return Ok(PhaseOutcome::NothingFailedOver);
        }
        let previews = match Box::pin(self.preview_start(scope)).await {
            // The backfill needs only the operator's own connection to the source.
            Err(failure) if self.options.goal != Goal::Mirroring => {
                self.operator.show(Event::CannotResumeYet(Box::new(failure)));
                Vec::new()
            }
            previews => previews?,
        };
        refuse_if_any(scope.staying_topics_in(&previews))?;
        if self.options.goal == Goal::Mirroring {
            refuse_if_any(Blocker::uncopied_records(&scope.uncopied_topics(&previews)))?;
        }
        if scope.may_be_sealed && !self.options.is_dry_run {
            // A run that was killed may have left its seal, which keeps the logs from being read.
            // A dry run's reads wait for the seal to end instead.
            self.staging().unseal().await?;
        }
        Box::pin(self.plan_backfill(&previews)).await
    }

    async fn plan_backfill(&mut self, previews: &[TopicPreview]) -> PhaseResult<O> {
        let scope @ Scope { new_topics, stopped_topics, .. } = self.scope;
        let source = self.operator.connect_to_source().await.map_err(Error::Operator)?;
        let preview = Box::pin(self.preview_backfill(&source)).await?;
        self.operator.show(Event::Previewed(&preview));
        let is_finished = preview.partitions.is_empty() && new_topics.returning.is_empty();
        // The source may have crashed again since the run that finished these topics.
        let needs_repair = preview.groups.iter().any(backfill::Group::is_restored)
            || !preview.hanging_transactions().is_empty();
        if is_finished && !needs_repair && self.options.goal != Goal::Mirroring {
            self.operator.show(Event::BackfillEnded(&preview));
            return Ok(PhaseOutcome::NothingToCopy);
        }
        let creation = Box::pin(new_topics.plan(self.admin, &source, stopped_topics)).await?;
        let is_forced = self.options.is_forced;
        let mut blockers = blocker::of_plan(&preview, new_topics, &creation, is_forced);
        blockers.extend(Box::pin(compaction::check(self.admin, &source, stopped_topics)).await?);
        let mut shortened_topics = Vec::new();
        if self.options.goal == Goal::Mirroring {
            let topics = staging_topics(&preview, &creation);
            blockers.extend(backfill::missing_space(self.staging(), &topics).await?);
            let shortened = previews.iter().filter(|it| it.deleted_at_source.minimum() > 0);
            shortened_topics.extend(shortened.map(|preview| preview.outcome.topic.clone()));
        }
        refuse_if_any(blockers)?;
        self.operator.show(Event::TopicsRemain(&new_topics.unmatched));

        let plan = Plan {
            shortened_topics,
            is_source_in_use: self.is_source_in_use(&preview).await?,
            groups_at_source: groups_with_members(&source, &preview).await?,
            source,
            preview,
            creation,
        };
        let question = Question::Backfill { scope, plan: &plan };
        self.operator.confirm(question).await.map_err(Error::Operator)?;
        self.plan = Some(plan);
        Ok(PhaseOutcome::Completed)
    }

    /// The brokers watch the source as a whole, which says nothing about this run's topics once
    /// others are back there. The records' timestamps decide then, although producers choose them.
    async fn is_source_in_use(&self, preview: &Report) -> crate::Result<bool> {
        if self.scope.has_other_topics_at_source {
            return Ok(preview.partitions.iter().any(|it| it.totals.is_source_in_use));
        }
        let states = self.admin.protection(Some(&self.options.mirror)).await?;
        Ok(states.values().any(|state| state.cause == Some(Cause::SourceInUse)))
    }

    async fn preview_backfill(&self, source: &Admin) -> Result<Report, backfill::Error> {
        let Scope { stopped_topics, new_topics, left_behind, .. } = self.scope;
        let options = backfill::Options {
            // The new topics cannot be opened, because the source does not have them yet.
            topics: Some(TopicSelector::names(stopped_topics.clone())),
            left_behind: [left_behind.clone(), new_topics.names()].concat(),
            ..self.backfill_options.clone()
        };
        let now = self.operator.now();
        let opening = Backfill::open(self.admin, source.clone(), &options, now, self.on_progress);
        let preview = Box::pin(Box::pin(opening).await?.dry_run()).await;
        if let backfill::Ending::Failed(error) = preview.ending { Err(error) } else { Ok(preview) }
    }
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
        StagingTopic { name: name.to_owned(), source_id: TopicId::ZERO, partitions }
    };
    let partitions = Vec::from_iter(preview.partitions.iter().chain(&preview.finished));
    let stopped = partitions
        .chunk_by(|a, b| a.id.topic == b.id.topic)
        .map(|all| topic(all[0].id.topic.as_str(), all.iter().map(|it| it.divergence).collect()));
    let new = creation.topics().map(|(name, count)| topic(name, (0..count).map(|_| 0).collect()));
    stopped.chain(new).collect()
}
