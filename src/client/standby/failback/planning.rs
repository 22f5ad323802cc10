//! The phase Planning: finds out what has to be done, whether that is safe, and whether the
//! operator agrees.

use super::binding::groups_with_members;
use super::blocker::{self, Blocker};
use super::error::{Error, refuse_if_any};
use super::operator::{Event, Operator, Question};
use super::phase::{Goal, PhaseOutcome};
use super::scope::Scope;
use super::{Failback, PhaseResult, Plan};
use crate::admin::Admin;
use crate::mirrors::backfill::{self, Backfill, Report};
use crate::mirrors::check::Cause;
use crate::mirrors::request::TopicSelector;

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn plan(&mut self) -> PhaseResult<O> {
        let scope = self.scope;
        refuse_if_any(scope.selection_error.clone())?;
        if scope.topics.literals.is_empty() {
            refuse_if_any(Blocker::uncopied_records(&scope.blocked_topics))?;
            if scope.has_only_settings_left() {
                refuse_if_any(scope.settings_blocker(self.options.goal))?;
                self.operator.confirm(Question::Resume(scope)).await.map_err(Error::Operator)?;
                return Ok(PhaseOutcome::NothingToCopy);
            }
            self.operator.show(Event::NothingFailedOver);
            return Ok(PhaseOutcome::NothingFailedOver);
        }
        let previews = match Box::pin(self.preview_start(scope)).await {
            // The backfill needs only the operator's own connection to the source.
            Err(failure)
                if self.options.goal != Goal::Mirroring
                    && scope.topics.literals == scope.stopped_topics =>
            {
                self.operator.show(Event::CannotResumeYet(Box::new(failure)));
                Vec::new()
            }
            previews => previews?,
        };
        refuse_if_any(scope.staying_topics_in(&previews))?;
        refuse_if_any(Blocker::uncopied_records(&scope.uncopied_topics(&previews)))?;
        if self.options.goal != Goal::Mirroring {
            // No start follows, so even topics without new records need the backfill's drain.
            if scope.stopped_topics.is_empty() {
                return Ok(PhaseOutcome::NothingToCopy);
            }
        } else if !scope.needs_backfill(self.admin, &previews).await? {
            self.operator.show(Event::TopicsRemain(&scope.unmirrored_topics()));
            self.operator.confirm(Question::Resume(scope)).await.map_err(Error::Operator)?;
            return Ok(PhaseOutcome::NothingToCopy);
        }
        Box::pin(self.plan_backfill()).await
    }

    async fn plan_backfill(&mut self) -> PhaseResult<O> {
        let scope @ Scope { new_topics, stopped_topics, .. } = self.scope;
        let source = self.operator.connect_to_source().await.map_err(Error::Operator)?;
        let preview = Box::pin(self.preview_backfill(&source)).await?;
        self.operator.show(Event::Previewed(&preview));
        let is_finished = preview.partitions.is_empty() && new_topics.returning.is_empty();
        if is_finished && self.options.goal != Goal::Mirroring {
            self.operator.show(Event::BackfillEnded(&preview));
            return Ok(PhaseOutcome::NothingToCopy);
        }
        let creation = Box::pin(new_topics.plan(self.admin, &source, stopped_topics)).await?;
        let allows_schemas = self.options.allows_conflicting_schemas;
        refuse_if_any(blocker::of_plan(&preview, new_topics, &creation, allows_schemas))?;

        let plan = Plan {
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
