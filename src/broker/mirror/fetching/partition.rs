//! The state of one partition in a fetcher, and its transitions.
//!
//! | From | To | When |
//! |---|---|---|
//! | any | AwaitingLog | it is assigned, or its broker is back after an interruption |
//! | AwaitingLog | Comparing | the log has a history that this leader has not confirmed |
//! | AwaitingLog | Fetching | otherwise |
//! | Comparing | AwaitingLog | the source continues the log |
//! | Fetching | FindingStart | the position is out of range |
//! | FindingStart | AwaitingLog | the copy continues after a gap |
//! | Fetching | AtLimit, and back | the next batch lies above the copy limit |
//! | Fetching | ReadingAhead | it gets a reader of its own |
//! | any | Paused | an answer says nothing, or an append fails for a reason that may pass |
//! | Paused, ReadingAhead | AwaitingLog | the pause or the reader ends |
//! | any | Parked | the leader has moved, or the partition's state machine has to decide |
//!
//! A leader replaces no records within its epoch, and each fetch names that epoch. So one
//! comparison holds until the epoch changes, the broker may have been restored, or somebody else
//! appends to the log, as the partition's previous fetcher still can.

use std::time::Duration;

use protocol::backoff::Backoff;
use protocol::ids::{LeaderEpoch, Offset};

use super::effects::Effect;
use super::events::{
    AppendFault, Continuation, Delivery, Event, LocalLog, Outcome, Receipt, SourceLeader,
};
use super::{EventContext, Ticket};
use crate::machine::{FetchEvent, MirrorEvent, SourceError, SourceEvent};

/// The pauses after failed appends. Without jitter, partitions that failed together share a
/// request again.
const APPEND_BACKOFF: Backoff = Backoff { initial_ms: 50, max_ms: 10_000, jitter_percent: 0 };

/// How many appends in a row may miss the log end before that is reported.
const FAILURES_MAX: u32 = 5;

/// Fetching goes on slowly while disks are full: the responses say how much is missing, and which
/// records the source has deleted.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(4);

/// What a partition is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The log's end is being read, or will be once the append in flight is over.
    AwaitingLog,
    /// The log is being compared with the source's.
    Comparing,
    /// It is in the fetch session.
    Fetching(Position),
    /// It waits for a higher copy limit.
    AtLimit(Position),
    /// It is fetched outside the session, over a connection of its own.
    ReadingAhead(Position),
    /// The start of the source's log is being looked up.
    FindingStart,
    /// It waits for a timer.
    Paused,
    /// It is not fetched until it is assigned again.
    Parked,
    /// It is not assigned, and is forgotten once no append is in flight.
    Released,
}

/// Where a partition's next fetch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub offset: Offset,
    /// The epoch of the batch before it; `NONE` skips the source's check.
    pub last_epoch: LeaderEpoch,
}

/// A gap that the next append has to cross.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The end of the mirror's log, where the gap begins.
    pub from: Offset,
    /// The source's log start, where the next fetch begins.
    pub to: Offset,
    /// The source's leader epoch at its log start. No record in the gap had a newer one.
    pub epoch: LeaderEpoch,
}

/// The knowledge that the source's present leader continues the log.
#[derive(Clone, Copy, Debug)]
struct Agreement {
    /// An epoch of the log that the leader has forgotten; otherwise `NONE`.
    forgotten_epoch: LeaderEpoch,
    /// When the logs were compared, or records have last arrived.
    changed_at: Ticket,
}

#[derive(Clone, Debug)]
struct PendingAppend {
    ticket: Ticket,
    /// `None` once the partition has started over.
    receipt: Option<Receipt>,
}

/// A partition of a fetcher.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    state: State,
    /// When it has entered that state.
    since: Ticket,
    append: Option<PendingAppend>,
    gap: Option<Gap>,
    agreement: Option<Agreement>,
    /// The log's end as it was last read, or as this fetcher's last append has left it.
    known_end: Option<Offset>,
    leader_epoch: LeaderEpoch,
    source_epoch: LeaderEpoch,
    /// The highest epoch reported since the assignment; `None` until a fetch has succeeded.
    reported_epoch: Option<LeaderEpoch>,
    /// How many appends have failed in a row.
    failures: u32,
}

impl Default for FetchedPartition {
    fn default() -> FetchedPartition {
        FetchedPartition {
            state: State::Released,
            since: Ticket::default(),
            append: None,
            gap: None,
            agreement: None,
            known_end: None,
            leader_epoch: LeaderEpoch::NONE,
            source_epoch: LeaderEpoch::NONE,
            reported_epoch: None,
            failures: 0,
        }
    }
}

impl FetchedPartition {
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// The ticket of its state, and of the query, the timer or the reader that it waits for.
    #[must_use]
    pub fn ticket(&self) -> Ticket {
        self.since
    }

    /// Where the next records must begin, if it is taking any.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let (State::Fetching(position) | State::ReadingAhead(position)) = self.state else {
            return None;
        };
        Some(position)
    }

    #[must_use]
    pub fn gap(&self) -> Option<Gap> {
        self.gap
    }

    /// The leader epoch here, which no batch's epoch may exceed.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The leader epoch that its fetches name, so that any later leader refuses them; or `NONE`.
    #[must_use]
    pub fn source_epoch(&self) -> LeaderEpoch {
        self.source_epoch
    }

    /// Whether the source's present leader is known to continue the log.
    #[must_use]
    pub fn is_compared(&self) -> bool {
        self.agreement.is_some()
    }

    /// Whether a fetch has succeeded since the assignment.
    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.reported_epoch.is_some()
    }

    pub(super) fn awaits(&self, ticket: Ticket) -> bool {
        match self.state {
            // Any later fetch had this position, which holds only if the last append succeeds.
            State::Fetching(_) => ticket > self.since && self.append.is_none(),
            State::AwaitingLog
            | State::Comparing
            | State::AtLimit(_)
            | State::ReadingAhead(_)
            | State::FindingStart
            | State::Paused => ticket == self.since,
            State::Parked | State::Released => false,
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.state == State::Released && self.append.is_none()
    }

    fn is_fenced(&self) -> bool {
        self.source_epoch != LeaderEpoch::NONE
    }

    pub(super) fn apply(&mut self, event: Event, cx: &mut EventContext<'_>) {
        match event {
            Event::Assigned { leader_epoch, source_epoch, is_compared } => {
                self.on_assigned(leader_epoch, source_epoch, is_compared, cx);
            }
            Event::Released => {
                self.disown_append();
                *self = FetchedPartition { append: self.append.take(), ..Self::default() };
            }
            Event::Refused(error) if self.state != State::Released => {
                self.end(SourceEvent::Failed(error), cx);
            }
            Event::Interrupted { failed_at, proven_before } => {
                self.on_interrupted(failed_at, proven_before, cx);
            }
            Event::ReaderStarted => {
                if let State::Fetching(position) = self.state {
                    self.enter(State::ReadingAhead(position), cx);
                }
            }
            Event::Finished(ticket, outcome) if self.awaits(ticket) => {
                // The responses to earlier fetches are older than this one.
                self.since = ticket;
                self.on_finished(outcome, cx);
            }
            Event::Appended(ticket, result) => self.on_appended(ticket, result, cx),
            Event::Refused(_) | Event::Finished(..) => {}
        }
    }

    fn on_assigned(
        &mut self,
        leader_epoch: LeaderEpoch,
        source_epoch: LeaderEpoch,
        is_compared: bool,
        cx: &mut EventContext<'_>,
    ) {
        let is_same_leader = self.is_fenced() && self.source_epoch == source_epoch;
        let agreement = self.agreement.filter(|_| is_same_leader);
        let append = self.append.take();
        *self = FetchedPartition {
            append,
            agreement,
            known_end: agreement.and(self.known_end),
            leader_epoch,
            source_epoch,
            ..Self::default()
        };
        if is_compared && agreement.is_none() {
            self.agree(LeaderEpoch::NONE, cx);
        }
        self.start_over(cx);
    }

    fn on_interrupted(
        &mut self,
        failed_at: Ticket,
        proven_before: Option<Ticket>,
        cx: &mut EventContext<'_>,
    ) {
        let proven_before = proven_before.filter(|_| self.is_fenced()).unwrap_or_default();
        if self.agreement.take_if(|agreement| agreement.changed_at >= proven_before).is_some() {
            cx.effects.push(Effect::RenewSession);
            self.start_over(cx);
        } else if self.state == State::Comparing && self.since < failed_at {
            // Some of its answers may be from before the interruption.
            self.start_over(cx);
        }
    }

    fn on_finished(&mut self, outcome: Outcome, cx: &mut EventContext<'_>) {
        match outcome {
            Outcome::LogRead(log) => self.on_log_read(log, cx),
            Outcome::Compared(Continuation::Possible { forgotten_epoch }) => {
                self.agree(forgotten_epoch, cx);
                self.start_over(cx);
            }
            Outcome::Compared(Continuation::Impossible(event)) => self.end(event, cx),
            Outcome::StartFound { source_start, epoch, log, keeps_records }
                if keeps_records && source_start > log.end =>
            {
                let epoch = epoch.max(log.last_epoch);
                self.gap = Some(Gap { from: log.end, to: source_start, epoch });
                cx.effects.push(Effect::RenewSession);
                self.start_over(cx);
            }
            Outcome::StartFound { source_start, log, .. } => {
                self.end(FetchEvent::OutOfRange { source_start, log_end: log.end }, cx);
            }
            Outcome::PauseOver => self.on_pause_over(cx),
            Outcome::Fetched(delivery) => self.on_fetched(delivery, cx),
            Outcome::OutOfRange => {
                self.gap = None;
                let ticket = self.enter(State::FindingStart, cx);
                cx.effects.push(Effect::FindStart(ticket));
            }
            Outcome::Moved(leader) => self.on_moved(leader, cx),
            Outcome::Unknown(pause) => self.pause(pause, cx),
            Outcome::Failed(event) => self.end(event, cx),
            // It ends at anything unexpected, so that counts as an interruption.
            Outcome::ReaderEnded => {
                self.agreement = None;
                self.start_over(cx);
            }
        }
    }

    fn on_log_read(&mut self, log: LocalLog, cx: &mut EventContext<'_>) {
        // A late copy begins as if the source had nothing older.
        if log.end == Offset::ZERO && log.copy_start > Offset::ZERO {
            let source_start = log.copy_start;
            return self.end(FetchEvent::OutOfRange { source_start, log_end: log.end }, cx);
        }
        if self.known_end.replace(log.end).is_some_and(|known_end| log.end > known_end) {
            self.agreement = None;
        }
        if !log.has_history && self.agreement.is_none() {
            self.agree(LeaderEpoch::NONE, cx);
        }
        let Some(Agreement { forgotten_epoch, .. }) = self.agreement else {
            let ticket = self.enter(State::Comparing, cx);
            return cx.effects.push(Effect::Compare(ticket));
        };

        self.gap.take_if(|gap| gap.from != log.end);
        let offset = self.gap.map_or(log.end, |gap| gap.to);
        // A leader would report an epoch that it has forgotten as a divergence.
        let last_epoch =
            if log.last_epoch == forgotten_epoch { LeaderEpoch::NONE } else { log.last_epoch };
        self.enter(State::Fetching(Position { offset, last_epoch }), cx);
    }

    fn on_pause_over(&mut self, cx: &mut EventContext<'_>) {
        if let State::AtLimit(position) = self.state {
            self.enter(State::Fetching(position), cx);
            return;
        }
        if !self.is_fenced() {
            // Another broker may have led meanwhile.
            self.agreement = None;
        }
        self.start_over(cx);
    }

    fn on_fetched(&mut self, delivery: Delivery, cx: &mut EventContext<'_>) {
        let Delivery { append, next, exceeded_limit, receipt } = delivery;
        let Some(before) = self.position().filter(|_| self.append.is_none()) else { return };
        // All batches of a reader have one ticket, so only their offsets tell them apart.
        let crosses_gap = self.gap.take_if(|gap| gap.from == receipt.fetched_from).is_some();
        if !crosses_gap && receipt.fetched_from != before.offset {
            return;
        }

        let position = next.map_or(before, |(offset, last_epoch)| Position { offset, last_epoch });
        if let Some(agreement) = self.agreement.as_mut().filter(|_| next.is_some()) {
            agreement.changed_at = cx.last_ticket.advance();
        }
        if receipt.halt.is_some() {
            // Not parked yet: if the append fails, these batches are fetched again.
            self.enter(State::AwaitingLog, cx);
        } else if let Some(limit) = exceeded_limit {
            let ticket = self.enter(State::AtLimit(position), cx);
            cx.effects.push(Effect::WatchLimit(ticket, limit));
        } else if let State::ReadingAhead(_) = self.state {
            self.state = State::ReadingAhead(position);
        } else if next.is_some() {
            self.enter(State::Fetching(position), cx);
        }

        let Some(append) = append else { return self.confirm(receipt, None, cx) };
        let ticket = cx.last_ticket.advance();
        self.append = Some(PendingAppend { ticket, receipt: Some(receipt) });
        cx.effects.push(Effect::Append(ticket, append));
    }

    fn on_moved(&mut self, leader: Option<SourceLeader>, cx: &mut EventContext<'_>) {
        let this_broker = Some(cx.broker);
        match leader {
            Some(SourceLeader { broker, epoch })
                if broker == this_broker && epoch > self.source_epoch =>
            {
                self.source_epoch = epoch;
                self.agreement = None;
                cx.effects.push(Effect::Notify(FetchEvent::EpochSeen { epoch }.into()));
                self.start_over(cx);
            }
            Some(_) | None => {
                self.park(cx);
                // A broker that names itself in the epoch it refused is outdated.
                let elsewhere = leader.filter(|leader| leader.broker != this_broker);
                cx.effects.push(Effect::ReportMoved(elsewhere));
            }
        }
    }

    fn on_appended(
        &mut self,
        ticket: Ticket,
        result: Result<Offset, AppendFault>,
        cx: &mut EventContext<'_>,
    ) {
        let Some(append) = self.append.take_if(|append| append.ticket == ticket) else { return };
        if let Ok(log_end) = result {
            self.known_end = Some(log_end);
        }
        match (append.receipt, result) {
            (Some(receipt), Ok(log_end)) => self.confirm(receipt, Some(log_end), cx),
            (Some(receipt), Err(fault)) => self.on_append_failed(fault, &receipt, cx),
            // Only now is its log end known.
            (None, _) if self.state == State::AwaitingLog => self.start_over(cx),
            (None, _) => {}
        }
    }

    fn on_append_failed(
        &mut self,
        fault: AppendFault,
        receipt: &Receipt,
        cx: &mut EventContext<'_>,
    ) {
        let backlog = Effect::ReportBacklog { high_watermark: receipt.high_watermark };
        match fault {
            AppendFault::NotMirroring => self.park(cx),
            AppendFault::DiskFull => {
                cx.effects.push(backlog);
                self.pause(DISK_FULL_PAUSE, cx);
            }
            // The first batch lies over the end of the copy. A comparison finds out whether the
            // source has lost records there.
            AppendFault::Misplaced { log_end, .. } if log_end == Some(receipt.fetched_from) => {
                self.end(FetchEvent::Diverged, cx);
            }
            AppendFault::Misplaced { reason, .. } if self.failures >= FAILURES_MAX => {
                self.end(SourceEvent::Failed(SourceError::Other { reason }), cx);
            }
            AppendFault::Busy | AppendFault::Misplaced { .. } => {
                cx.effects.push(backlog);
                self.failures = self.failures.saturating_add(1);
                self.pause(APPEND_BACKOFF.delay(self.failures, 0), cx);
            }
            AppendFault::Rejected(event) => self.end(event, cx),
        }
    }

    /// Reports a successful fetch, once its batches are in the log.
    fn confirm(&mut self, receipt: Receipt, log_end: Option<Offset>, cx: &mut EventContext<'_>) {
        let Receipt { high_watermark, epoch, halt, .. } = receipt;
        let is_first = !self.has_succeeded();
        let reported = self.reported_epoch.unwrap_or(LeaderEpoch::NONE);
        self.reported_epoch = Some(reported.max(epoch));
        self.failures = 0;

        cx.effects.push(Effect::ReportProgress { high_watermark, epoch, log_end, is_first });
        if is_first {
            cx.effects.push(Effect::Notify(FetchEvent::Succeeded.into()));
        }
        if epoch > reported {
            cx.effects.push(Effect::Notify(FetchEvent::EpochSeen { epoch }.into()));
        }
        if let Some(event) = halt {
            self.end(event, cx);
        }
    }

    /// Changes the state, which makes all earlier requests, queries and timers stale.
    fn enter(&mut self, state: State, cx: &mut EventContext<'_>) -> Ticket {
        self.state = state;
        self.since = cx.last_ticket.advance();
        self.since
    }

    fn agree(&mut self, forgotten_epoch: LeaderEpoch, cx: &mut EventContext<'_>) {
        let changed_at = cx.last_ticket.advance();
        self.agreement = Some(Agreement { forgotten_epoch, changed_at });
    }

    /// Continues from the log's end, which is unknown while an append is in flight.
    fn start_over(&mut self, cx: &mut EventContext<'_>) {
        let ticket = self.enter(State::AwaitingLog, cx);
        self.disown_append();
        if self.append.is_none() {
            cx.effects.push(Effect::ReadLog(ticket));
        }
    }

    fn disown_append(&mut self) {
        if let Some(append) = &mut self.append {
            append.receipt = None;
        }
    }

    fn pause(&mut self, pause: Duration, cx: &mut EventContext<'_>) {
        if self.state != State::Parked {
            let ticket = self.enter(State::Paused, cx);
            cx.effects.push(Effect::SetTimer(ticket, pause));
        }
    }

    /// Anything may happen to either log before the next assignment.
    fn park(&mut self, cx: &mut EventContext<'_>) {
        self.enter(State::Parked, cx);
        self.agreement = None;
    }

    /// Leaves the next step to the partition's state machine.
    fn end(&mut self, event: impl Into<MirrorEvent>, cx: &mut EventContext<'_>) {
        self.park(cx);
        cx.effects.push(Effect::Notify(event.into()));
    }
}
