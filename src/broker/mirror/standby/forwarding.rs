//! Decides about the writes of a leader whose mirror has `mirror.writes=forward`: when each is
//! sent to the source, and when it is acknowledged. `actors/STANDBY.md` has the design.
//!
//! The leader passes each [`ForwardingEvent`] to [`WriteForwarding::handle`], and then executes
//! the [`ForwardingEffect`]s that [`WriteForwarding::next_effect`] returns. What happens to a
//! write depends on its stage, and on the state of the partition:
//!
//! | The write is | MIRRORING | draining or changing state | STOPPED | not copying |
//! |---|---|---|---|---|
//! | queued | is sent | is held | is appended locally | is held |
//! | sent | waits | waits | its attempt fails | its attempt fails |
//! | in the source's log | waits | waits | its attempt fails | its attempt fails |
//! | committed locally | succeeds | succeeds | succeeds | succeeds |
//!
//! An attempt also fails through a fault of the source, or if it waits too long. The write is then
//! queued again and held, if it is idempotent or known not to be in the source's log. Otherwise it
//! fails. A held write fails shortly before its client's timeout.
//!
//! With acks=1, a write succeeds as soon as it is in the source's log. A drain does not hold the
//! writes of transactions, so that those can end.
//! `forwarding/testscripts/` has examples.

pub mod effects;
pub mod events;
pub mod outcome;

mod direct_writes;
mod interruption;
mod pending_write;
mod progress;
mod queue;

use std::collections::{BTreeMap, VecDeque};

use protocol::batch::BatchHeader;
use protocol::ids::{Offset, TimestampMs};
use protocol::messages::describe_mirror_details_response::ForwardingStatus;

use self::direct_writes::DirectWrites;
use self::effects::{ForwardingEffect, WriteFailure};
use self::events::{
    ClientRequest, ClientWrite, CopyEvent, ForwardingEvent, LeaderFacts, SequenceLookup, WriteId,
    WriteSender,
};
use self::interruption::Interruption;
use self::outcome::ForwardOutcome;
use self::pending_write::{QueuedWrite, WriteStage};
use self::queue::WriteQueue;
use crate::machine::WriteAccess;
use crate::problem::Problem;
use crate::producer_order::ProducerOrder;
use crate::states::MirroringState;

/// How long one attempt may take. Clients wait 30 s by default, and should learn the reason.
const ATTEMPT_MS: i64 = 20_000;

/// How long a failure is reported if no write succeeds.
const PROBLEM_SHOWN_FOR_MS: i64 = 60_000;

/// How long an overdue copy is awaited while nothing is committed. The source may have lost it.
const STANDSTILL_MS: i64 = 60_000;

/// How many requests an idempotent producer may have in flight.
const PRODUCER_REQUESTS_MAX: usize = 5;

/// A leader's state for forwarded writes. It outlasts a stop, as their retries do. `R` is the
/// leader's handle for a client's request, which is only stored and returned.
#[derive(Debug)]
pub struct WriteForwarding<R> {
    /// The mirror's name, for error messages.
    mirror: String,
    /// False once a stop is requested.
    is_active: bool,
    /// No queue is empty, and the leader's append permits bound them all.
    queues: BTreeMap<WriteSender, WriteQueue<R>>,
    route: Route,
    /// The route of transactional batches.
    unheld_route: Route,
    /// The high watermark when `min.insync.replicas` were last known to have all records below it.
    committed: Offset,
    overdue: Option<OverdueCopy>,
    last_write_number: u64,
    /// When a client last sent a write, whatever became of it.
    last_write_at: Option<TimestampMs>,
    problem: Option<LastFailure>,
    interruption: Option<Interruption>,
    direct_writes: DirectWrites,
    /// The effects that the leader has yet to take. They are kept here to reuse the allocation.
    effects: VecDeque<ForwardingEffect<R>>,
}

/// The inputs to a decision besides its event.
pub struct ForwardingContext<'a> {
    pub facts: LeaderFacts,
    pub log: SequenceLookup<'a>,
    /// The guard that the leader's local writes pass too.
    pub order: &'a mut ProducerOrder,
    pub now: TimestampMs,
}

/// Where writes go now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    Source,
    /// Writes wait for a drain, a stop or another short step.
    Held,
    /// The partition is STOPPED.
    Local,
    /// Nothing is copied in this state, so nothing could be acknowledged.
    Nowhere(MirroringState),
}

/// A write that the source has, but that timed out waiting for its copy. Further writes would time
/// out too, and each of their retries could be a duplicate.
#[derive(Debug, Clone, Copy)]
struct OverdueCopy {
    last_offset: Offset,
    /// When the write timed out, or the committed offset last moved after that.
    standstill_since: TimestampMs,
}

/// The last failure that an operator should see.
#[derive(Debug)]
struct LastFailure {
    reason: Problem,
    at: TimestampMs,
}

impl<R: ClientRequest> WriteForwarding<R> {
    /// Begins inactive. Writes are numbered from the random `seed`, so that a response to an
    /// earlier leadership matches none of them.
    #[must_use]
    pub fn new(seed: u64, now: TimestampMs) -> Self {
        WriteForwarding {
            mirror: String::new(),
            is_active: false,
            queues: BTreeMap::new(),
            route: Route::Held,
            unheld_route: Route::Held,
            committed: Offset::ZERO,
            overdue: None,
            last_write_number: seed,
            last_write_at: None,
            problem: None,
            interruption: None,
            direct_writes: DirectWrites::new(now),
            effects: VecDeque::new(),
        }
    }

    /// Applies a metadata image. It must be the image that [`LeaderFacts::isr`] comes from,
    /// because the stop that ends `is_active` also lowers the minimum ISR to 1.
    pub fn configure(&mut self, mirror: &str, is_active: bool, now: TimestampMs) {
        if !self.is_active {
            self.direct_writes = DirectWrites::new(now);
            self.interruption = None;
            self.problem = None;
        }
        mirror.clone_into(&mut self.mirror);
        self.is_active = is_active;
    }

    /// Notes that this leader has taken over from another, whose writes may still be under way.
    pub fn on_handover(&mut self, now: TimestampMs) {
        self.direct_writes.on_handover(now);
    }

    /// Whether a batch is an ordinary write, which needs no [`Event::Write`]: the partition is
    /// STOPPED, and its log checks the order of this producer again.
    pub fn is_ordinary_write(
        &self,
        batch: &BatchHeader,
        facts: &LeaderFacts,
        log: SequenceLookup<'_>,
    ) -> bool {
        self.route_for(facts) == Route::Local
            && !facts.is_reset_deferred
            && self.queues.is_empty()
            && log(batch).is_known
    }

    /// Handles one event, and queues its effects.
    pub fn handle(&mut self, event: ForwardingEvent<R>, context: &mut ForwardingContext<'_>) {
        self.apply_facts(context);
        match event {
            ForwardingEvent::Write(write) => self.on_write(write, context),
            ForwardingEvent::Responded { id, outcome } => self.on_responded(id, outcome, context),
            ForwardingEvent::PauseEnded(sender) => self.advance(sender, context),
            ForwardingEvent::FactsChanged => {}
            ForwardingEvent::Tick => self.advance_all(context),
        }
    }

    /// Takes the oldest effect that has not been executed.
    pub fn next_effect(&mut self) -> Option<ForwardingEffect<R>> {
        self.effects.pop_front()
    }

    /// The request of a write that has not ended.
    #[must_use]
    pub fn request(&self, id: WriteId) -> Option<&R> {
        let pending =
            self.queues.get(&id.sender)?.writes.iter().rfind(|pending| pending.id == id)?;
        Some(&pending.write.request)
    }

    /// Notes the progress of the copy. This has no effects.
    pub fn observe(&mut self, event: CopyEvent<'_>, order: &ProducerOrder, now: TimestampMs) {
        match event {
            CopyEvent::Copied { batch, history_end } => {
                self.direct_writes.on_copied(batch, history_end, order, now);
            }
            CopyEvent::SourceEnd(end) => {
                // A write that the source has lost will never be copied.
                self.overdue.take_if(|overdue| overdue.last_offset >= end);
                let connections = self.queues.range(WriteSender::Connection(0)..);
                let without_producer = connections.flat_map(|(_, queue)| &queue.writes);
                let sent =
                    without_producer.filter(|pending| matches!(pending.stage, WriteStage::Sent));
                let records = sent.map(|pending| i64::from(pending.header().record_count));
                self.direct_writes.on_source_end(end, now, || records.sum());
            }
            CopyEvent::Truncated => {
                self.overdue = None;
                self.direct_writes.on_truncated(now);
            }
        }
    }

    /// Ends forwarding, and returns the requests that the leader has to fail.
    pub fn end(self, order: &mut ProducerOrder, now: TimestampMs) -> Vec<R> {
        debug_assert!(self.effects.is_empty(), "effects are executed after each event");
        let mut requests = Vec::new();
        for pending in self.queues.into_values().flat_map(|queue| queue.writes) {
            // The retry may go to the local log, where no later batch must overtake it either.
            order.on_refused(pending.header(), now);
            requests.push(pending.write.request);
        }
        requests
    }

    /// Whether any write has a deadline, so that [`ForwardingEvent::Tick`] is needed.
    #[must_use]
    pub fn needs_tick(&self) -> bool {
        !self.queues.is_empty()
    }

    /// The pending bytes of the producers that can send no more until a write is acknowledged.
    #[must_use]
    pub fn blocked_bytes(&self) -> usize {
        let producers =
            self.queues.range(..WriteSender::Connection(0)).map(|(_, queue)| &queue.writes);
        let blocked = producers.filter(|writes| writes.len() >= PRODUCER_REQUESTS_MAX);
        blocked.flatten().map(|pending| pending.header().size_in_bytes()).sum()
    }

    /// The counts and the last problem for a description; `None` once a stop is requested.
    #[must_use]
    pub fn status(&self, now: TimestampMs) -> Option<ForwardingStatus> {
        let sent: usize = self.queues.values().map(WriteQueue::sent_count).sum();
        let recent =
            self.problem.as_ref().filter(|problem| now.0 - problem.at.0 < PROBLEM_SHOWN_FOR_MS);
        self.is_active.then(|| ForwardingStatus {
            is_enabled: true,
            has_failed_write: self.interruption.is_some(),
            last_write_age_ms: self.last_write_at.map_or(-1, |time| now.0 - time.0),
            pending_writes: i32::try_from(sent).unwrap_or(i32::MAX),
            problem: recent
                .map(|last| Problem::WriteFailed { cause: last.reason.clone().into() }.encode()),
            ..self.direct_writes.status(now)
        })
    }

    /// Updates the route and the committed offset, and continues all writes if either has changed.
    fn apply_facts(&mut self, context: &mut ForwardingContext<'_>) {
        let LeaderFacts { high_watermark, isr, .. } = context.facts;
        let previous_routes = (self.route, self.unheld_route);
        let previous_committed = self.committed;
        self.route = self.route_for(&context.facts);
        self.unheld_route = self.route_for(&LeaderFacts { holds_writes: false, ..context.facts });
        let was_truncated = high_watermark < self.committed;
        if was_truncated || (self.is_active && isr.is_sufficient()) {
            self.committed = high_watermark;
        }
        if let Some(overdue) = &mut self.overdue {
            if self.committed != previous_committed {
                overdue.standstill_since = context.now;
            }
            let seems_lost = context.now.0 - overdue.standstill_since.0 >= STANDSTILL_MS;
            if overdue.last_offset < self.committed || seems_lost || !self.is_active {
                self.overdue = None;
            }
        }
        let routes = (self.route, self.unheld_route);
        if routes != previous_routes || self.committed != previous_committed {
            self.advance_all(context);
        }
    }

    fn route_of(&self, pending: &QueuedWrite<R>) -> Route {
        if pending.header().is_transactional() { self.unheld_route } else { self.route }
    }

    fn route_for(&self, facts: &LeaderFacts) -> Route {
        match facts.write_access {
            WriteAccess::Allowed => Route::Local,
            WriteAccess::ReadOnly(state) if self.is_active && !facts.holds_writes => match state {
                MirroringState::Mirroring => Route::Source,
                MirroringState::Preparing
                | MirroringState::Pausing
                | MirroringState::Paused
                | MirroringState::Failed => Route::Nowhere(state),
                MirroringState::EpochFencing
                | MirroringState::Stopping
                | MirroringState::Stopped
                | MirroringState::Unknown => Route::Held,
            },
            WriteAccess::ReadOnly(_) | WriteAccess::Unknown => Route::Held,
        }
    }

    fn on_write(&mut self, write: ClientWrite<R>, context: &mut ForwardingContext<'_>) {
        let previous = self.last_write_at.replace(context.now);
        if previous.is_some_and(|time| context.now.0 - time.0 >= PROBLEM_SHOWN_FOR_MS)
            && let Some(interruption) = &mut self.interruption
        {
            // It may have ended long ago, with no write to show that.
            *interruption = Interruption::new(interruption.acks, context.now);
        }
        let header = &write.batch.header;
        let sender = write.sender();
        let logged = (context.log)(header);
        if !context.order.admit_forwarded(header, logged.next, context.now) {
            let failure = WriteFailure::EarlierBatchMissing;
            self.effects.push_back(ForwardingEffect::Fail { request: write.request, failure });
            return;
        }
        self.last_write_number = self.last_write_number.wrapping_add(1);
        let id = WriteId { sender, number: self.last_write_number, attempt: 0 };
        let pending = QueuedWrite::new(id, write, context.now);
        self.queues.entry(sender).or_default().writes.push_back(pending);
        self.advance(sender, context);
    }

    fn on_responded(
        &mut self,
        id: WriteId,
        outcome: ForwardOutcome,
        context: &mut ForwardingContext<'_>,
    ) {
        let Some(queue) = self.queues.get_mut(&id.sender) else { return };
        let Some(pending) = queue.writes.iter_mut().find(|write| write.id == id) else { return };
        debug_assert!(
            matches!(pending.stage, WriteStage::Sent),
            "each sent batch has one outcome"
        );
        match &outcome {
            Ok(appended) => {
                queue.failed_attempts = None;
                self.effects
                    .push_back(ForwardingEffect::RaiseCopyLimit(appended.last_offset.next()));
                self.direct_writes.on_written(pending.header(), appended.last_offset);
                context.order.on_written_at_source(pending.header(), context.now);
            }
            Err(error) if error.had_no_effect() => {
                self.direct_writes.on_not_written(pending.header());
            }
            Err(_) => {}
        }
        pending.stage = WriteStage::Responded(outcome);
        self.advance(id.sender, context);
    }
}

#[cfg(test)]
mod tests;
