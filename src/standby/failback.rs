//! The failback: takes the standby's new records and its groups to the source, and makes the
//! standby mirror the source again. Topics that the source has lost are copied from their first
//! record. A restore takes the same phases for topics that have not failed over, whose copies are
//! frozen meanwhile.
//!
//! [`run`] is the only way in. It takes the phases in the order of the table in [`phase`], and
//! makes every safety check. The caller is an [`Operator`], which answers questions and shows
//! events. A run keeps no state outside the clusters, so it may be dropped at any point, and a run
//! on any machine continues its work.

pub mod access;
pub mod blocker;
pub mod changes;
pub mod conflicts;
pub mod creation;
pub mod error;
pub mod new_topics;
pub mod operator;
pub mod options;
pub mod phase;
pub mod rebinding;
pub mod scope;

mod backfilling;
mod binding;
mod compaction;
mod following;
mod losses;
mod planning;
mod resuming;
mod swapping;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use client::admin::Admin;
use operations::admin::MirrorAdmin;

use self::access::Access;
use self::blocker::Blocker;
use self::creation::Creation;
use self::error::Error;
use self::operator::{Event, Operator};
use self::options::Options;
use self::phase::{Goal, Phase, PhaseOutcome};
use self::rebinding::Rebinding;
use self::scope::Scope;
use crate::backfill::{self, Backfill, Report};

/// How a run has ended without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The run has reached this goal.
    Reached(Goal),
    /// The standby mirrors the source, but the operator has not waited for it to catch up.
    StillCatchingUp,
}

/// What the operator is asked to agree to.
pub struct Plan {
    /// A client of the source.
    pub source: Admin,
    /// What would be copied, apart from the new topics.
    pub preview: Report,
    pub creation: Creation,
    /// The topics of the mirror that are copied from their first record.
    pub lost_topics: Vec<String>,
    pub rebinding: Option<Rebinding>,
    /// Only if the source has lost data.
    pub access: Option<Access>,
    /// The bytes that the staging logs of lost topics need on the fullest broker of the standby.
    pub space_needed: Option<u64>,
    /// The refusals that the operator may overrule, each with an answer of its own.
    pub questions: Vec<Blocker>,
    /// Whether applications have written to the source since the failover.
    pub is_source_in_use: bool,
    /// The groups that will be moved, and still have members at the source.
    pub groups_at_source: Vec<String>,
    /// The topics with records that the source has deleted, so that the swap needs consent.
    pub shortened_topics: Vec<String>,
    /// For how long applications have been able to write what is now copied. `None` if the copy
    /// includes older records.
    pub time_since_failover: Option<Duration>,
    /// Whether the standby only has to follow the source again.
    pub is_standby_unused: bool,
}

/// The state of one run.
struct Failback<'a, O> {
    admin: &'a MirrorAdmin,
    options: &'a Options,
    operator: &'a O,
    /// The standby as the run found it.
    scope: &'a Scope,
    backfill_options: &'a backfill::Options,
    /// These replace `backfill_options` if the operator lets lost records follow newer ones.
    forced_options: &'a backfill::Options,
    on_progress: &'a dyn Fn(backfill::Event<'_>),
    /// Set by Planning.
    plan: Option<Plan>,
    /// Open from Exporting to Swapping.
    backfill: Option<Backfill<'a>>,
    /// The run id under which the staging lease is renewed; `None` without staging topics.
    staging_lease: &'a Cell<Option<i64>>,
    /// The topics that this run has made follow the source again.
    swapped: Vec<String>,
    postponed_swaps: usize,
}

/// Fails back, or continues the failback of an earlier run.
///
/// # Errors
/// A safety check refuses to go on, the operator declines, or a request fails. It is always safe
/// to repeat the run. No data was changed if the run was still in [`Phase::Planning`].
pub async fn run<O: Operator>(
    admin: &MirrorAdmin,
    options: &Options,
    operator: &O,
) -> Result<Ending, Error<O::Error>> {
    loop {
        match Box::pin(run_once(admin, options, operator)).await? {
            Some(ending) => return Ok(ending),
            None => operator.show(Event::StandbyInUse),
        }
    }
}

/// Returns `None` if somebody has begun to use the standby, so that it needs another plan.
async fn run_once<O: Operator>(
    admin: &MirrorAdmin,
    options: &Options,
    operator: &O,
) -> Result<Option<Ending>, Error<O::Error>> {
    let scope = &if options.is_restore {
        let source = Box::pin(connect_to_source(operator)).await?;
        Box::pin(rebinding::check_identity::<O::Error>(admin, &source, options)).await?;
        Box::pin(Scope::find_losses(admin, &source, options)).await?
    } else {
        Box::pin(Scope::find(admin, options)).await?
    };
    operator.show(Event::Found(scope));
    let backfill_options = &scope.backfill_options(options);
    let forced_options = &backfill::Options { is_forced: true, ..backfill_options.clone() };
    let on_progress = &|event: backfill::Event<'_>| operator.show(Event::BackfillProgress(event));
    // Renew the staging lease of an earlier run until this run has taken its topics over.
    let continues = options.goal == Goal::Mirroring && scope.has_begun;
    let staging_lease =
        &Cell::new((continues && !options.is_dry_run).then_some(swapping::ANY_RUN));
    let mut failback = Failback {
        admin,
        options,
        operator,
        scope,
        backfill_options,
        forced_options,
        on_progress,
        plan: None,
        backfill: None,
        staging_lease,
        swapped: Vec::new(),
        postponed_swaps: 0,
    };
    tokio::select! {
        biased;
        ending = Box::pin(failback.take_phases()) => ending,
        never = Box::pin(swapping::renew_staging_lease(admin, &options.mirror, staging_lease)) => {
            match never {}
        }
    }
}

/// A source that is still starting lists no topics, and must not seem to have lost them.
async fn connect_to_source<O: Operator>(operator: &O) -> Result<Admin, Error<O::Error>> {
    let source = operator.connect_to_source().await.map_err(Error::Operator)?;
    let is_ready = source.wait_for_brokers().await.map_err(backfill::Error::SourceUnreachable)?;
    if is_ready { Ok(source) } else { Err(backfill::Error::SourceNotReady.into()) }
}

/// The result of the work of one phase.
type PhaseResult<O> = Result<PhaseOutcome, Error<<O as Operator>::Error>>;

impl<O: Operator> Failback<'_, O> {
    async fn take_phases(&mut self) -> Result<Option<Ending>, Error<O::Error>> {
        let (operator, goal) = (self.operator, self.options.goal);
        let mut ending = Ending::Reached(goal);
        let mut phase = Phase::Planning;
        let mut are_applications_released = false;
        let mut entered = BTreeSet::new();
        loop {
            if entered.insert(phase) {
                operator.show(Event::Entered(phase));
            }
            let outcome = match phase {
                Phase::Planning => Box::pin(self.plan()).await?,
                Phase::Following => Box::pin(self.follow()).await?,
                Phase::Binding => Box::pin(self.bind()).await?,
                Phase::Exporting => Box::pin(self.export()).await?,
                Phase::Staging => Box::pin(self.stage()).await?,
                Phase::Copying => Box::pin(self.copy()).await?,
                Phase::Draining => Box::pin(self.drain()).await?,
                Phase::MovingGroups => Box::pin(self.move_groups()).await?,
                Phase::Swapping => Box::pin(self.swap()).await?,
                Phase::Resuming => Box::pin(self.resume()).await?,
                Phase::CatchingUp => Box::pin(self.catch_up()).await?,
                Phase::Done => return Ok(Some(ending)),
            };
            if outcome == PhaseOutcome::StandbyInUse {
                return Ok(None);
            }
            ending = outcome.ending(ending);
            let may_start =
                !matches!(outcome, PhaseOutcome::NotAwaited | PhaseOutcome::SwapPostponed)
                    && phase.releases_applications(self.scope.route);
            if may_start && !std::mem::replace(&mut are_applications_released, true) {
                operator.show(Event::ApplicationsMayStart);
            }
            phase = phase.next(outcome, goal).expect("the table has each phase's outcomes");
        }
    }

    fn confirmed_plan(&self) -> &Plan {
        self.plan.as_ref().expect("only a confirmed plan leads to Binding and Exporting")
    }
}
