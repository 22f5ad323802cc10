//! The phases Resuming and CatchingUp: make the standby a copy of the source again.

use super::blocker::Blocker;
use super::error::{Error, Failure, refuse_if_any};
use super::operator::{Event, Operator, Question};
use super::phase::PhaseOutcome;
use super::scope::{Scope, port_leads_to_standby};
use super::{Failback, PhaseResult};
use crate::mirrors::backfill::{self, Cluster};
use crate::mirrors::outcome::Change;
use crate::mirrors::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use crate::mirrors::{catch_up, export, start};
use crate::standby::create::copying_topics;

impl<O: Operator> Failback<'_, O> {
    pub(super) async fn resume(&mut self) -> PhaseResult<O> {
        if self.scope.has_only_settings_left() {
            return Box::pin(self.restore_settings()).await;
        }
        // The new topics have joined the mirror meanwhile.
        let scope = &Box::pin(Scope::find(self.admin, self.options)).await?;
        let previews = Box::pin(self.preview_start(scope)).await?;
        refuse_if_any(scope.staying_topics_in(&previews))?;
        // A confirmed plan leads here only through a drain, after which nobody can write.
        let has_drained = self.plan.is_some();
        if has_drained {
            self.operator.show(Event::TopicsRemain(&scope.unmirrored_topics()));
        } else if scope.needs_backfill(self.admin, &previews).await? {
            return Err(Error::Blocked(vec![Blocker::StandbyInUse]));
        }
        let request = &scope.start_request();
        let report = if previews.iter().any(start::needs_consent) {
            self.operator.confirm(Question::Discard(&previews)).await.map_err(Error::Operator)?;
            Box::pin(self.start_and_discard(request)).await?
        } else {
            let outcome = start::run(self.admin, request, LocalRecordsPolicy::Keep).await?;
            let report = export::Report { outcome, export: None };
            self.operator.show(Event::StartEnded(&report));
            report
        };
        if let Some(Change::Started(topics)) = &report.outcome.change {
            self.started.clone_from(topics);
        }
        // Other failures concern topics that are new at the source, and the status names those.
        if scope.topics.literals.iter().any(|topic| !self.started.contains(topic)) {
            return Err(Failure::NotResumed(report).into());
        }
        if scope.turns_port {
            Box::pin(self.ensure_port_is_turned(&scope.topics.literals)).await?;
        }
        self.operator.show(Event::Resumed { report: &report, has_backfilled: has_drained });
        Ok(PhaseOutcome::Completed)
    }

    /// Changes the patterns, the exclusions and the port when no topic is left to start. The
    /// request names the running topics, because only a start of some topic turns the port.
    async fn restore_settings(&self) -> PhaseResult<O> {
        let scope = self.scope;
        let topics =
            TopicSelector { literals: scope.running_topics.clone(), ..scope.topics.clone() };
        let request = TopicRequest { topics: &topics, ..scope.start_request() };
        refuse_if_any(scope.staying_topics_in(&self.admin.preview_start(&request).await?))?;
        let mut outcomes = self.admin.start(&request, LocalRecordsPolicy::Keep).await?;
        outcomes.retain(|outcome| {
            outcome.failure.is_some() && topics.literals.contains(&outcome.topic)
        });
        if !outcomes.is_empty() {
            return Err(Failure::CannotMirror(outcomes).into());
        }
        if scope.turns_port {
            Box::pin(self.ensure_port_is_turned(&topics.literals)).await?;
        }
        Ok(PhaseOutcome::Completed)
    }

    /// Starts the topics. Records that the source lacks are saved before they are discarded.
    async fn start_and_discard(
        &self,
        request: &TopicRequest<'_>,
    ) -> Result<export::Report, Error<O::Error>> {
        let sink = self.operator.open_sink(Cluster::Standby).map_err(backfill::Error::Sink)?;
        let cancelled = self.operator.interruption().map_err(Error::Operator)?;
        let on_event =
            |event: export::Event<'_>| self.operator.show(Event::DiscardProgress(event));
        let starting = export::start(self.admin, request, sink, cancelled, &on_event);
        let report = Box::pin(starting).await.map_err(Failure::Discard)?;
        self.operator.show(Event::StartEnded(&report));
        let rest = Box::pin(Scope::find(self.admin, self.options)).await?;
        refuse_if_any(Blocker::uncopied_records(&rest.blocked_topics))?;
        if !rest.topics.literals.is_empty() && report.has_failures() {
            return Err(Failure::NotResumed(report).into());
        }
        Ok(report)
    }

    /// A start turns the bootstrap port only if it succeeds for every topic, including those that
    /// are new at the source.
    async fn ensure_port_is_turned(&self, started: &[String]) -> Result<(), Error<O::Error>> {
        let mirror = &self.options.mirror;
        if !port_leads_to_standby(&self.admin.describe(Some(mirror)).await?) {
            return Ok(());
        }
        let topics = TopicSelector::names(started.to_vec());
        let request =
            TopicRequest { redirect_clients: true, ..TopicRequest::new(mirror, &topics) };
        let outcomes = self.admin.start(&request, LocalRecordsPolicy::Keep).await?;
        if outcomes.iter().any(|outcome| outcome.failure.is_some()) {
            return Err(Failure::PortNotTurned.into());
        }
        Ok(())
    }

    pub(super) async fn catch_up(&mut self) -> PhaseResult<O> {
        let Failback { admin, options, operator, .. } = *self;
        let mirror = &options.mirror;
        let topics = match &self.started[..] {
            [] => &copying_topics(admin, mirror).await?,
            started => started,
        };
        if topics.is_empty() {
            return Ok(PhaseOutcome::Completed);
        }
        if catch_up::wait(admin, mirror, topics, operator.wait_options()).await?.is_some() {
            let offset_errors = &catch_up::copy_group_offsets(admin, mirror, topics).await;
            operator.show(Event::CaughtUp { offset_errors });
        } else {
            return Ok(PhaseOutcome::NotAwaited);
        }
        Ok(PhaseOutcome::Completed)
    }
}
