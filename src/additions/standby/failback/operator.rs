//! What a failback needs from its caller, and what it reports to the caller.

use std::time::Duration;

use client::admin::Admin;
use operations::export::sink::{Sink, SinkError};
use operations::outcome::TopicsOutcome;
use operations::wait::{WaitOptions, WaitStatus};
use protocol::ids::TimestampMs;

use super::blocker::Blocker;
use super::changes::{Changes, StandbyDifference};
use super::error::RunFailure;
use super::phases::Phase;
use super::plan::FailbackPlan;
use super::scope::FailbackScope;
use crate::backfill::{self, BackfillReport, Discards};

/// The caller of a failback. It can end a run, but cannot skip a phase or a check.
pub trait Operator {
    /// Why the operator ends the run.
    type Error;

    /// The wall time.
    fn now(&self) -> TimestampMs;

    /// Connects to the source. A failback calls this only if a topic has failed over.
    fn connect_to_source(&self) -> impl Future<Output = Result<Admin, Self::Error>>;

    /// Succeeds if the operator agrees.
    fn confirm(&self, question: Question<'_>) -> impl Future<Output = Result<(), Self::Error>>;

    /// Whether a person overrules one of the plan's questions. A general consent does not count.
    fn overrules(&self, _question: &Blocker) -> impl Future<Output = bool> {
        async { false }
    }

    /// Opens the place for records that only `cluster` has.
    fn open_sink(&self, cluster: backfill::BackfillCluster) -> Result<Box<dyn Sink>, SinkError>;

    /// How to show and cancel the wait for the standby to catch up.
    fn wait_options(&self) -> WaitOptions<WaitStatus>;

    /// Receives an event.
    fn show(&self, event: FailbackEvent<'_>);
}

/// A change that needs the operator's consent.
pub enum Question<'a> {
    /// Copy records and offsets to the source as planned?
    Backfill { scope: &'a FailbackScope, plan: &'a FailbackPlan },
    /// Follow the source again? It lacks nothing, so there is nothing to copy.
    Follow(&'a FailbackPlan),
    /// Restore the mirror's patterns and the bootstrap port? No topic is left to fail back.
    Resume,
    /// Give up these records, which the source has deleted? They are saved first.
    Discard(&'a Discards),
}

/// Something that the operator may want to see.
pub enum FailbackEvent<'a> {
    /// The run has read the state of the standby. This is the first event.
    Found(&'a FailbackScope),
    /// The run enters a phase for the first time.
    Entered(Phase),
    /// There is nothing to fail back or restore, perhaps because an earlier run has done it.
    NothingToDo,
    /// Mirroring could not start now. The run goes on, because its goal does not need that.
    CannotResumeYet(Box<RunFailure>),
    /// The clusters are compared. The run may still be refused.
    Previewed(&'a BackfillReport),
    /// What clients would notice. It comes again if a later check finds a difference without a
    /// choice.
    Compared(&'a Changes),
    /// The source has been changed, so that these differences are gone.
    DifferencesTaken(&'a [StandbyDifference]),
    /// Both clusters have these ACLs and quotas, but the standby's do not follow the source.
    NotHandedOver(&'a [StandbyDifference]),
    /// The mirror has this new address of the source.
    AddressChanged(&'a str),
    BackfillProgress(backfill::BackfillEvent<'a>),
    /// The records that only the source has are saved, this many of them by this run.
    Exported {
        records: u64,
    },
    /// Applications write at least as fast as their records are copied. The run goes on.
    BacklogGrowing {
        /// If the applications stopped now, the rest would take at least this long.
        last_pass: Duration,
        /// The topics that would be copied faster if their offsets could shift.
        slowed_by_fillers: &'a [String],
    },
    /// The source has the records and the groups' offsets.
    GroupsMoved(&'a BackfillReport),
    /// The run fails, after it has come this far.
    BackfillFailed(&'a BackfillReport),
    /// These topics are in no mirror, and stay on the standby.
    TopicsRemain(&'a [String]),
    /// The records that the swap will discard are saved.
    DiscardsSaved {
        records: u64,
    },
    /// A log or a position has changed, so the run drains and moves the groups again.
    SwapPostponed,
    /// Somebody has used the standby since its plan was made, so the run begins again.
    StandbyInUse,
    /// All selected topics of an unused standby are mirrored again.
    Following,
    /// All selected topics are mirrored again.
    Swapped,
    /// The mirror has its patterns again. Any failures concern new topics of the source.
    Resumed(&'a TopicsOutcome),
    /// The standby has caught up, apart from these failures to copy the groups' offsets.
    CaughtUp {
        offset_errors: &'a [mirror::problem::Problem],
    },
    /// The applications will find all their records and positions. A run sends this at most once.
    ApplicationsMayStart,
}
