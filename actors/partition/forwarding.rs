//! The writes of a leader whose mirror has `mirror.writes=forward`: when each is sent to the
//! source, and when it is acknowledged. `actors/README.md` has the design. Connections are the
//! mirror's business.

mod confirmation;
mod direct_writes;
mod sequences;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ::mirror::{MirroringState, WriteAccess};
use bytes::Bytes;
use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::ids::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use protocol::messages::describe_mirrors_response::ForwardingStatus;
use raft::{MetadataImage, MirrorName, ResourceKind};
use tokio::time::Instant;

use self::direct_writes::DirectWrites;
use self::sequences::Sequences;
use super::leader::{AppendReply, send};
use super::mirror::services::{ForwardError, ForwardOutcome, ForwardedBatch, SourcePartition};
use super::{Acks, AppendRequest, AppendResult, PartitionMsg, PartitionState};
use crate::error::{Error, Refusal};
use crate::runtime::mailbox::respond;

/// How long a write may take. Clients wait 30 s by default, and should learn the reason.
const DEADLINE_MS: i64 = 20_000;

/// How long a failure is reported if no write succeeds.
const PROBLEM_SHOWN_FOR_MS: i64 = 60_000;

/// How long an overdue write is awaited while nothing is committed. The source may have lost it.
const STANDSTILL_MS: i64 = 60_000;

const NOT_COPIED: &str = "writes are not copied back and committed in time";

/// What a leader knows about forwarded writes. It outlasts a stop, as their retries do.
#[derive(Debug)]
pub(super) struct Forwarding {
    mirror: MirrorName,
    /// False once a stop is requested. From the same image as the leader's minimum ISR.
    is_active: bool,
    /// Each producer's writes, oldest first; those that were sent precede the others. No queue is
    /// empty, and append permits bound them all.
    queues: BTreeMap<ProducerId, VecDeque<Write>>,
    sequences: Sequences,
    direct: DirectWrites,
    route: Route,
    /// The high watermark when `min.insync.replicas` were last known to have all below it.
    committed: Offset,
    /// The last offset of a write that the source has but that timed out here, and since when
    /// `committed` stands still. Further writes would time out too, and each retry be a duplicate.
    overdue: Option<(Offset, TimestampMs)>,
    /// The number of the last write. It begins at random, to differ from other leaderships'.
    number: u64,
    /// Why a write last failed through no fault of its producer, and when.
    problem: Option<(String, TimestampMs)>,
}

/// Where writes go now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    Source,
    /// They wait for a drain, a stop or another short step.
    Held,
    /// The partition is STOPPED.
    Here,
    /// Nothing is copied in this state, so nothing could be acknowledged.
    Nowhere(MirroringState),
}

#[derive(Debug)]
struct Write {
    number: u64,
    header: BatchHeader,
    /// The client's bytes. Dropping them cancels the write if it still waits for a connection.
    records: Arc<Bytes>,
    append: AppendRequest,
    reply: AppendReply,
    deadline: TimestampMs,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Queued,
    Sent,
    Responded(ForwardOutcome),
}

/// How a write ends.
enum Verdict {
    Acknowledge(AppendResult),
    /// Its offset is committed, but only the records can show whose batch is there.
    Compare(AppendResult),
    AppendHere(LeaderEpoch),
    Fail(Error),
}

impl Write {
    fn is_sent(&self) -> bool {
        !matches!(self.stage, Stage::Queued)
    }

    /// An error that all clients retry, and without looking for another leader.
    fn retriable(&self, why: &str) -> Error {
        let is_in_doubt = match &self.stage {
            Stage::Queued => false,
            Stage::Responded(Err(error)) => !error.had_no_effect(),
            Stage::Sent | Stage::Responded(Ok(_)) => true,
        };
        Refusal::ForwardingFailed { why: why.to_owned(), is_in_doubt }.into()
    }
}

impl Forwarding {
    /// Whether any write has a deadline.
    pub(super) fn is_busy(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Counts copied batches, except for the history below `from`.
    pub(super) fn on_copied(&mut self, batches: &Bytes, from: Offset, now: TimestampMs) {
        self.direct.on_copied(batches, from, now, |batch| self.sequences.was_sent(batch));
    }

    /// Stops awaiting what the source, with this high watermark, does not have.
    pub(super) fn on_source_end(&mut self, end: Offset) {
        self.overdue.take_if(|(offset, _)| *offset >= end);
        let writes = self.queues.get(&ProducerId::NONE).into_iter().flatten();
        let pending = writes.filter(|it| it.is_sent()).map(|it| i64::from(it.header.record_count));
        self.direct.on_source_end(end, || pending.sum());
    }

    pub(super) fn on_truncated(&mut self, now: TimestampMs) {
        self.overdue = None;
        self.direct.on_truncated(now);
    }

    fn is_too_far_behind_for(&self, write: &Write) -> bool {
        self.overdue.is_some() && write.append.acks == Acks::All
    }

    /// Returns whether anything has changed that writes wait for.
    fn refresh(&mut self, partition: &PartitionState) -> bool {
        let before = (self.route, self.committed);
        let high_watermark = partition.lease.view.high_watermark();
        self.route = self.current_route(partition);
        if high_watermark < self.committed
            || self.is_active && partition.check_acks(Acks::All).is_ok()
        {
            self.committed = high_watermark;
        }
        self.overdue = self.overdue.and_then(|(offset, since)| {
            let now = partition.host.clock.now();
            let since = if self.committed == before.1 { since } else { now };
            let is_awaited = offset >= self.committed && now.0 - since.0 < STANDSTILL_MS;
            (self.is_active && is_awaited).then_some((offset, since))
        });
        before != (self.route, self.committed)
    }

    fn current_route(&self, partition: &PartitionState) -> Route {
        let (host, topic) = (&partition.host, partition.shared.topic_id);
        match partition.mirror.as_ref().map(|runner| runner.write_access()) {
            Some(WriteAccess::Allowed) => Route::Here,
            // The node's image is read last: a lease ends as soon as that has the stop.
            Some(WriteAccess::ReadOnly(state))
                if self.is_active
                    && !host.drains.holds_writes(topic)
                    && host.image().forwards_writes(topic) =>
            {
                match state {
                    MirroringState::Mirroring => Route::Source,
                    MirroringState::Preparing
                    | MirroringState::Pausing
                    | MirroringState::Paused
                    | MirroringState::Failed => Route::Nowhere(state),
                    MirroringState::EpochFencing
                    | MirroringState::Stopping
                    | MirroringState::Stopped
                    | MirroringState::Unknown => Route::Held,
                }
            }
            Some(WriteAccess::ReadOnly(_) | WriteAccess::Unknown) | None => Route::Held,
        }
    }

    fn on_write(
        &mut self,
        partition: &mut PartitionState,
        batch: RecordBatch,
        mut append: AppendRequest,
        reply: AppendReply,
    ) {
        let (header, now) = (batch.header, partition.host.clock.now());
        let producer =
            if header.has_producer_id() { header.producer_id } else { ProducerId::NONE };
        let logged = partition.lease.view.sequence_state(&header);
        let log_checks_order = logged.is_known && partition.deferred_reset().is_none();
        if self.route == Route::Here && log_checks_order && !self.queues.contains_key(&producer) {
            return partition.append_here(append, reply);
        }
        if !self.sequences.admit(&header, logged.next, now) {
            partition.note_refusal();
            return respond(reply, Err(Refusal::EarlierBatchRefused.into()));
        }
        if let Some(taken) = append.taken.take() {
            // The request's timeout begins. Its caller may be gone.
            let _ = taken.send(Instant::now());
        }
        self.number = self.number.wrapping_add(1);
        self.queues.entry(producer).or_default().push_back(Write {
            number: self.number,
            header,
            records: Arc::new(batch.bytes),
            append,
            reply,
            deadline: TimestampMs(now.0 + DEADLINE_MS),
            stage: Stage::Queued,
        });
        self.advance(partition, producer);
    }

    fn advance_all(&mut self, partition: &mut PartitionState) {
        for producer in Vec::from_iter(self.queues.keys().copied()) {
            self.advance(partition, producer);
        }
    }

    /// Ends a producer's writes in order as far as possible, and sends those that may follow.
    fn advance(&mut self, partition: &mut PartitionState, producer: ProducerId) {
        let Some(mut queue) = self.queues.remove(&producer) else { return };
        let mut at = 0;
        while let Some(write) = queue.get(at) {
            let verdict = match self.judge(partition, write) {
                Some(verdict) => verdict,
                // These belong to many clients, and none depends on another's outcome.
                None if producer == ProducerId::NONE => {
                    at += 1;
                    continue;
                }
                None => break,
            };
            let Some(write) = queue.remove(at) else { break };
            match verdict {
                Verdict::Acknowledge(result) => {
                    self.problem = None;
                    respond(write.reply, Ok(result));
                }
                Verdict::Compare(result) => {
                    self.problem = None;
                    confirmation::spawn(partition, write, result);
                }
                Verdict::AppendHere(epoch) => partition.submit(write.append, epoch, write.reply),
                Verdict::Fail(error) => {
                    self.fail(partition, write, error);
                    while producer != ProducerId::NONE
                        && let Some(later) = queue.pop_front()
                    {
                        let error = later.retriable("an earlier batch of its producer has failed");
                        self.fail(partition, later, error);
                    }
                }
            }
        }
        if self.route == Route::Source {
            self.send_queued(partition, producer, &mut queue);
        }
        if !queue.is_empty() {
            self.queues.insert(producer, queue);
        }
    }

    fn fail(&mut self, partition: &mut PartitionState, write: Write, error: Error) {
        self.sequences.on_failed(&write.header, partition.host.clock.now());
        partition.note_refusal();
        respond(write.reply, Err(error));
    }

    /// The end of a write whose turn it is; `None` while it has to wait.
    fn judge(&mut self, partition: &PartitionState, write: &Write) -> Option<Verdict> {
        let now = partition.host.clock.now();
        let retry = |why: &str| Some(Verdict::Fail(write.retriable(why)));
        let problem = match (&write.stage, self.route) {
            (Stage::Responded(Ok(result)), _) if write.append.acks == Acks::Leader => {
                return Some(Verdict::Acknowledge(*result));
            }
            (Stage::Responded(Ok(result)), _) if result.last_offset < self.committed => {
                return Some(confirmation::of_committed(partition, write, *result));
            }
            (Stage::Queued, Route::Here) => return Some(judge_local(partition, write)),
            (_, Route::Here) => return retry("its mirror was stopped meanwhile"),
            (_, Route::Nowhere(state)) => {
                return retry(&format!(
                    "the partition is {} in mirror {}",
                    state.name(),
                    self.mirror
                ));
            }
            (Stage::Responded(Err(ForwardError::Refused(error))), _) => {
                return Some(Verdict::Fail(error.clone()));
            }
            (Stage::Responded(Err(ForwardError::OutOfSequence { error, is_known })), _) => {
                return Some(Verdict::Fail(sequence_error(partition, write, error, *is_known)));
            }
            (
                Stage::Responded(Err(ForwardError::NotWritten(why) | ForwardError::InDoubt(why))),
                _,
            ) => why.as_str(),
            (Stage::Queued, Route::Source) if self.is_too_far_behind_for(write) => NOT_COPIED,
            (Stage::Queued, Route::Source) => {
                return partition.check_acks(write.append.acks).err().map(Verdict::Fail);
            }
            _ if now < write.deadline => return None,
            (Stage::Queued, Route::Held) => return retry("its mirror is changing its state"),
            (Stage::Sent, _) => "the source does not answer writes",
            (Stage::Responded(Ok(result)), _) => {
                self.overdue = self.overdue.max(Some((result.last_offset, now)));
                NOT_COPIED
            }
        };
        self.problem = Some((problem.to_owned(), now));
        retry(problem)
    }

    fn send_queued(
        &mut self,
        partition: &PartitionState,
        producer: ProducerId,
        queue: &mut VecDeque<Write>,
    ) {
        let sent = queue.partition_point(Write::is_sent);
        for (at, write) in queue.iter_mut().enumerate().skip(sent) {
            // A source that does not know the producer would let this overtake a failed batch.
            let may_overtake = at > 0
                && producer != ProducerId::NONE
                && (self.sequences.is_idle(producer, partition.host.clock.now())
                    || !partition.lease.view.sequence_state(&write.header).is_known);
            if may_overtake
                || self.is_too_far_behind_for(write)
                || partition.check_acks(write.append.acks).is_err()
            {
                return;
            }
            write.stage = Stage::Sent;
            self.sequences.on_sent(&write.header);
            self.direct.on_sent(&write.header);
            let (myself, number, shared) =
                (partition.myself.clone(), write.number, &partition.shared);
            let batch = ForwardedBatch {
                partition: SourcePartition {
                    topic: shared.topic.clone(),
                    topic_id: shared.topic_id,
                    partition: shared.partition,
                },
                header: write.header,
                records: Arc::downgrade(&write.records),
                acks: write.append.acks,
                reply: Some(Box::new(move |outcome| {
                    send(&myself, PartitionMsg::Forwarded { producer, number, outcome });
                })),
            };
            partition.mirror_services.forward(&self.mirror, batch);
        }
    }
}

/// After a stop, the log would append even a late copy of a batch that it no longer remembers.
fn judge_local(partition: &PartitionState, write: &Write) -> Verdict {
    let logged = partition.lease.view.sequence_state(&write.header);
    if logged.has_passed(&write.header) && logged.duplicate.is_none() {
        return Verdict::Fail(Refusal::OutdatedBatch.into());
    }
    partition.admit(&write.append).map_or_else(Verdict::Fail, Verdict::AppendHere)
}

/// A sequence error is not the producer's fault if its batch fits the copy. But no retry helps
/// if the source has forgotten the producer.
fn sequence_error(
    partition: &PartitionState,
    write: &Write,
    error: &Error,
    is_known: bool,
) -> Error {
    let logged = partition.lease.view.sequence_state(&write.header);
    let is_next = logged.next == Some(write.header.base_sequence);
    if logged.duplicate.is_some() || is_next && is_known {
        return write.retriable("the source lacked an earlier batch of its producer");
    }
    error.clone()
}

impl PartitionState {
    /// Keeps the forwarding in step with the image while this replica leads.
    pub(super) fn configure_forwarding(&mut self, image: &MetadataImage) {
        let topic = image.topics.by_id(self.shared.topic_id);
        let mirror = topic.and_then(|topic| Some(&topic.mirror.as_ref()?.mirror));
        let settings = |mirror: &str| image.configs.settings(ResourceKind::Mirror, mirror);
        let Some(mirror) = mirror.filter(|it| config::forwards_writes(settings(it))) else {
            return self.end_forwarding();
        };
        let now = self.host.clock.now();
        let forwarding = self.forwarding.get_or_insert_with(|| {
            Box::new(Forwarding {
                mirror: mirror.clone(),
                is_active: false,
                queues: BTreeMap::new(),
                sequences: Sequences::default(),
                direct: DirectWrites::new(now),
                route: Route::Held,
                committed: Offset::ZERO,
                overdue: None,
                number: self.host.entropy.next_u64(),
                problem: None,
            })
        });
        if !forwarding.is_active {
            (forwarding.direct, forwarding.problem) = (DirectWrites::new(now), None);
        }
        forwarding.mirror = mirror.clone();
        forwarding.is_active = image.forwards_writes(self.shared.topic_id);
    }

    /// Fails all writes: the leadership has ended, or the setting has changed.
    pub(super) fn end_forwarding(&mut self) {
        let Some(forwarding) = self.forwarding.take() else { return };
        for write in forwarding.queues.into_values().flatten() {
            respond(write.reply, Err(Refusal::NotLeader.into()));
        }
    }

    /// Forwards a write, or appends it to the log.
    pub(super) fn on_append(&mut self, append: AppendRequest, reply: AppendReply) {
        let original = append.original.as_ref().filter(|_| self.forwarding.is_some());
        match original.and_then(|sent| batch::split(sent.records.clone()).next()?.ok()) {
            Some(batch) => {
                self.with_forwarding(|it, this| it.on_write(this, batch, append, reply))
            }
            None => self.append_here(append, reply),
        }
    }

    pub(super) fn on_forwarded(
        &mut self,
        producer: ProducerId,
        number: u64,
        outcome: ForwardOutcome,
    ) {
        self.with_forwarding(|forwarding, this| {
            let mut queue = forwarding.queues.get_mut(&producer).into_iter().flatten();
            let Some(write) = queue.find(|write| write.number == number) else { return };
            if let Ok(result) = &outcome {
                // The write is acknowledged only once it is copied, also in an offset topic.
                this.shared.copy_limit.raise(result.last_offset.next());
                forwarding.direct.on_written(&write.header, result.last_offset);
                forwarding.sequences.on_written(&write.header, this.host.clock.now());
            } else if outcome.as_ref().is_err_and(ForwardError::had_no_effect) {
                forwarding.direct.on_not_written(&write.header);
            }
            write.stage = Stage::Responded(outcome);
            forwarding.advance(this, producer);
        });
    }

    /// Continues the writes for which something has changed.
    pub(super) fn advance_forwarding(&mut self) {
        self.with_forwarding(|_, _| {});
    }

    /// Fails the writes that are overdue.
    pub(super) fn expire_forwarded(&mut self) {
        self.with_forwarding(Forwarding::advance_all);
    }

    fn with_forwarding(&mut self, work: impl FnOnce(&mut Forwarding, &mut PartitionState)) {
        let Some(mut forwarding) = self.forwarding.take() else { return };
        if forwarding.refresh(self) {
            forwarding.advance_all(self);
        }
        work(&mut forwarding, self);
        self.forwarding = Some(forwarding);
    }

    /// What DescribeMirrors shows.
    pub(super) fn forwarding_status(&self) -> ForwardingStatus {
        let Some(forwarding) = self.forwarding.as_ref().filter(|it| it.is_active) else {
            return ForwardingStatus::default();
        };
        let now = self.host.clock.now();
        let pending = forwarding.queues.values().flatten().filter(|write| write.is_sent());
        let recent =
            forwarding.problem.clone().filter(|(_, at)| now.0 - at.0 < PROBLEM_SHOWN_FOR_MS);
        let too_few =
            self.check_acks(Acks::All).err().map(|why| format!("forwarded writes fail: {why}"));
        ForwardingStatus {
            is_enabled: true,
            is_held: self.host.drains.holds_writes(self.shared.topic_id),
            pending_writes: i32::try_from(pending.count()).unwrap_or(i32::MAX),
            problem: too_few
                .or(recent.map(|(why, _)| format!("the last forwarded write failed: {why}"))),
            ..forwarding.direct.status(now)
        }
    }
}
