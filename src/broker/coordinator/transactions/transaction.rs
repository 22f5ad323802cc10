//! The state of one transactional id, and what each request means in it. It changes nothing: a
//! decision is the next state, which the machine writes.
//!
//! | From | Event | To |
//! |---|---|---|
//! | unknown, Empty, Complete | InitProducerId | Empty, in a new epoch |
//! | Empty, Complete, Ongoing | partitions are added | Ongoing |
//! | Ongoing | EndTxn | Prepare; with version 2 in a new epoch |
//! | Empty, Complete | EndTxn of version 2 that aborts | Prepare(Abort), in a new epoch |
//! | Ongoing | InitProducerId, timeout, failback | Prepare(Abort), in a new epoch |
//! | Prepare | all markers are written | Complete |
//!
//! No producer gets the highest epoch, so that each can be fenced. It gets a new id instead.
//! `standby/` has the rules for ids whose transactions go to the source of a mirror.

use std::collections::BTreeSet;

use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, TimestampMs, TopicPartition};

use super::command::TransactionProtocol::{self, Classic, EpochPerTransaction};
use super::command::{ProducerRequest, TransactionResponse};
use super::standby::{Issuer, SourceStep, TransactionStandby};
use crate::machine::Markers;
use crate::producer::Producer;

/// The highest epoch that a producer gets.
pub(super) const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// The progress of an id's latest transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionPhase {
    /// The producer has begun none.
    Empty,
    /// It is open.
    Ongoing,
    /// The source of a standby may have been asked to commit it. Nothing here can abort it.
    AwaitingSource,
    /// Its outcome is decided, and its markers are being written.
    Prepare(TransactionEnd),
    /// All its partitions have their marker.
    Complete(TransactionEnd),
}

impl TransactionPhase {
    /// Whether no transaction is in progress.
    pub(super) fn is_idle(self) -> bool {
        matches!(self, TransactionPhase::Empty | TransactionPhase::Complete(_))
    }
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub(super) producer: Producer,
    pub(super) standby: TransactionStandby,
    /// The id that was replaced, with the epoch of its last transaction.
    pub(super) previous: Option<Producer>,
    /// The id that takes over when this transaction is complete.
    pub(super) next_id: Option<ProducerId>,
    /// The same producer's id and epoch before its last new epoch, whose response may have been
    /// lost. As in Kafka, it is not in the log.
    pub(super) predecessor: Option<Producer>,
    pub(super) timeout_ms: i32,
    pub(super) phase: TransactionPhase,
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// The sum of the partitions' last truncations when they joined.
    pub(super) mirror_truncations: i64,
    pub(super) protocol: TransactionProtocol,
    /// When the transaction began; `NONE` while Empty.
    pub(super) started: TimestampMs,
    pub(super) updated: TimestampMs,
}

/// The action to take on a request.
#[derive(Debug)]
pub(super) enum RequestAction {
    Reply(TransactionResponse),
    /// Write this state, and then reply with its producer.
    Write(Transaction),
    /// Decide again once the markers are written.
    Wait,
    /// Abort the open transaction, and then decide again.
    Abort,
    /// Write this state, and then decide again.
    WriteFirst(Transaction),
    /// Call the source of a standby. InitProducerId gets its result; EndTxn is decided again.
    Standby(SourceStep),
}

pub(super) fn refuse(code: ErrorCode) -> RequestAction {
    RequestAction::Reply(TransactionResponse::Refused(code))
}

fn with_fresh_id(
    fresh_id: Option<ProducerId>,
    next: impl Fn(ProducerId) -> Transaction,
) -> RequestAction {
    fresh_id.map_or(RequestAction::Reply(TransactionResponse::NeedsProducerId), |id| {
        RequestAction::Write(next(id))
    })
}

fn first_epoch(id: ProducerId) -> Producer {
    Producer { id, epoch: ProducerEpoch(0) }
}

pub(super) fn previous_epoch(producer: Producer) -> Producer {
    Producer { epoch: ProducerEpoch(producer.epoch.0.saturating_sub(1)), ..producer }
}

pub(super) fn next_epoch(producer: Producer) -> Producer {
    Producer { epoch: ProducerEpoch(producer.epoch.0.saturating_add(1)), ..producer }
}

impl Transaction {
    pub(super) fn empty(now: TimestampMs, producer: Producer, timeout_ms: i32) -> Transaction {
        Transaction {
            producer,
            standby: TransactionStandby::LOCAL,
            previous: None,
            next_id: None,
            predecessor: None,
            timeout_ms,
            phase: TransactionPhase::Empty,
            partitions: BTreeSet::new(),
            mirror_truncations: 0,
            protocol: Classic,
            started: TimestampMs::NONE,
            updated: now,
        }
    }

    /// Asserts that a decision may replace `before` with this state. `before` may come from a
    /// log, so nothing is assumed about it.
    pub(super) fn check_invariants(&self, before: Option<&Transaction>) {
        let from = before.map_or(TransactionPhase::Empty, |before| before.phase);
        let to = self.phase;
        match from {
            TransactionPhase::Empty | TransactionPhase::Complete(_) => assert!(
                !matches!(
                    to,
                    TransactionPhase::AwaitingSource
                        | TransactionPhase::Prepare(TransactionEnd::Commit)
                ),
                "only an open transaction is committed"
            ),
            TransactionPhase::Ongoing => assert!(
                !to.is_idle()
                    && before.is_some_and(|before| before.partitions.is_subset(&self.partitions)),
                "an open transaction keeps its partitions, so that markers end it in each"
            ),
            TransactionPhase::AwaitingSource => {
                assert!(
                    matches!(to, TransactionPhase::Prepare(_)),
                    "only an outcome ends the phase AwaitingSource"
                )
            }
            TransactionPhase::Prepare(_) => {
                unreachable!("the outcome of a transaction never changes")
            }
        }
        if to == TransactionPhase::Ongoing {
            self.standby.check_open(self.protocol);
        }
    }

    /// Decides on a request for an id without a state.
    pub(super) fn decide_unknown(now: TimestampMs, request: &ProducerRequest) -> RequestAction {
        match *request {
            ProducerRequest::Init { timeout_ms, current, fresh_id, .. } => {
                with_fresh_id(fresh_id, |id| Transaction {
                    predecessor: current,
                    ..Transaction::empty(now, first_epoch(id), timeout_ms)
                })
            }
            ProducerRequest::AddPartitions { .. } | ProducerRequest::End { .. } => {
                refuse(ErrorCode::InvalidProducerIdMapping)
            }
        }
    }

    pub(super) fn decide(&self, now: TimestampMs, request: &ProducerRequest) -> RequestAction {
        match *request {
            ProducerRequest::Init { timeout_ms, current, first_id, fresh_id } => {
                self.init(now, timeout_ms, current, first_id, fresh_id)
            }
            ProducerRequest::AddPartitions { producer, ref partitions, protocol } => {
                self.add(now, producer, partitions, protocol)
            }
            ProducerRequest::End { producer, end, protocol: Classic, .. } => {
                self.end_classic(now, producer, end)
            }
            ProducerRequest::End { producer, end, protocol: EpochPerTransaction, fresh_id } => {
                self.end_with_epoch(now, producer, end, fresh_id)
            }
        }
    }

    fn init(
        &self,
        now: TimestampMs,
        timeout_ms: i32,
        current: Option<Producer>,
        first_id: ProducerId,
        fresh_id: Option<ProducerId>,
    ) -> RequestAction {
        let is_repeated = current.is_some() && current == self.predecessor;
        let is_owner = current.is_none_or(|current| current == self.successor());
        match self.phase {
            TransactionPhase::AwaitingSource => return RequestAction::Wait,
            TransactionPhase::Ongoing if is_owner => return RequestAction::Abort,
            TransactionPhase::Prepare(_) if is_owner || is_repeated => return RequestAction::Wait,
            TransactionPhase::Empty | TransactionPhase::Complete(_) if is_owner || is_repeated => {
            }
            TransactionPhase::Empty
            | TransactionPhase::Ongoing
            | TransactionPhase::Prepare(_)
            | TransactionPhase::Complete(_) => {
                return refuse(ErrorCode::ProducerFenced);
            }
        }
        let empty = |producer, previous| Transaction {
            previous,
            predecessor: current,
            ..Transaction::empty(now, producer, timeout_ms)
        };
        let producer = if is_owner { next_epoch(self.producer) } else { self.producer };
        if producer.epoch > LAST_EPOCH
            || producer.id < first_id
            || self.standby.issuer != Issuer::Local
        {
            let previous = Producer { epoch: LAST_EPOCH, ..producer };
            return with_fresh_id(fresh_id, |id| empty(first_epoch(id), Some(previous)));
        }
        RequestAction::Write(empty(producer, self.previous))
    }

    fn add(
        &self,
        now: TimestampMs,
        producer: Producer,
        partitions: &BTreeSet<TopicPartition>,
        protocol: TransactionProtocol,
    ) -> RequestAction {
        if let Err(code) = self.check(producer) {
            return refuse(code);
        }
        let started = match self.phase {
            TransactionPhase::AwaitingSource | TransactionPhase::Prepare(_) => {
                return RequestAction::Wait;
            }
            TransactionPhase::Ongoing if partitions.is_subset(&self.partitions) => {
                return self.done();
            }
            TransactionPhase::Ongoing => self.started,
            TransactionPhase::Empty | TransactionPhase::Complete(_) => now,
        };
        let mut next = Transaction {
            phase: TransactionPhase::Ongoing,
            protocol,
            started,
            updated: now,
            ..self.clone()
        };
        next.partitions.extend(partitions.iter().cloned());
        RequestAction::Write(next)
    }

    fn end_classic(
        &self,
        now: TimestampMs,
        producer: Producer,
        end: TransactionEnd,
    ) -> RequestAction {
        if let Err(code) = self.check(producer) {
            return refuse(code);
        }
        match self.phase {
            TransactionPhase::AwaitingSource => RequestAction::Wait,
            TransactionPhase::Ongoing => RequestAction::Write(self.prepared(now, end, Classic)),
            TransactionPhase::Prepare(decided) | TransactionPhase::Complete(decided)
                if decided == end =>
            {
                self.done()
            }
            TransactionPhase::Empty
            | TransactionPhase::Prepare(_)
            | TransactionPhase::Complete(_) => refuse(ErrorCode::InvalidTxnState),
        }
    }

    fn end_with_epoch(
        &self,
        now: TimestampMs,
        producer: Producer,
        end: TransactionEnd,
        fresh_id: Option<ProducerId>,
    ) -> RequestAction {
        if let Some(decided) = self.outcome_for(producer) {
            // The source may never have seen this transaction, and so may issue the next epoch.
            let is_ahead_of_source = self.standby.issuer == Issuer::FormerSource
                && decided == TransactionEnd::Abort
                && self.successor().id == producer.id;
            return match self.phase {
                // Flink would take PRODUCER_FENCED to mean that its commit had succeeded before.
                _ if decided != end
                    && end == TransactionEnd::Commit
                    && self.standby.issuer != Issuer::Local =>
                {
                    refuse(ErrorCode::InvalidProducerIdMapping)
                }
                // The commit came too late, as after a timeout. Applications recover from being
                // fenced, but INVALID_TXN_STATE is fatal to them (KAFKA-20785).
                _ if decided != end && end == TransactionEnd::Commit => {
                    refuse(ErrorCode::ProducerFenced)
                }
                _ if decided != end => refuse(ErrorCode::InvalidTxnState),
                _ if self.successor().epoch <= LAST_EPOCH && !is_ahead_of_source => self.done(),
                // The coordinator ended it by itself, and had no new id at hand.
                TransactionPhase::Complete(_) => with_fresh_id(fresh_id, |id| Transaction {
                    producer: first_epoch(id),
                    previous: Some(producer),
                    ..self.clone()
                }),
                TransactionPhase::Empty
                | TransactionPhase::Ongoing
                | TransactionPhase::AwaitingSource
                | TransactionPhase::Prepare(_) => RequestAction::Wait,
            };
        }
        if let Err(code) = self.check(producer) {
            return refuse(code);
        }
        let started = match (self.phase, end) {
            (TransactionPhase::AwaitingSource | TransactionPhase::Prepare(_), _) => {
                return RequestAction::Wait;
            }
            (TransactionPhase::Ongoing, _) => self.started,
            // The producer cannot know whether one of its writes has begun a transaction.
            (TransactionPhase::Empty | TransactionPhase::Complete(_), TransactionEnd::Abort) => {
                now
            }
            (TransactionPhase::Empty | TransactionPhase::Complete(_), TransactionEnd::Commit) => {
                return refuse(ErrorCode::InvalidTxnState);
            }
        };
        let prepared = |next_id| Transaction {
            producer: next_epoch(producer),
            next_id,
            predecessor: Some(producer),
            started,
            ..self.prepared(now, end, EpochPerTransaction)
        };
        if producer.epoch == LAST_EPOCH || self.standby.issuer != Issuer::Local {
            return with_fresh_id(fresh_id, |id| {
                let mut next = prepared(Some(id));
                next.standby.issuer = Issuer::Local;
                next
            });
        }
        RequestAction::Write(prepared(None))
    }

    /// The outcome of the latest transaction, if its end raised the epoch of `producer`.
    fn outcome_for(&self, producer: Producer) -> Option<TransactionEnd> {
        let (TransactionPhase::Prepare(end) | TransactionPhase::Complete(end)) = self.phase else {
            return None;
        };
        let got_new_id =
            self.previous == Some(producer) && self.producer.epoch == ProducerEpoch(0);
        let got_new_epoch = producer.epoch <= LAST_EPOCH && next_epoch(producer) == self.producer;
        (self.protocol == EpochPerTransaction && (got_new_id || got_new_epoch)).then_some(end)
    }

    /// Which of `partitions` are not in the producer's open transaction.
    pub(super) fn verify(
        &self,
        producer: Producer,
        mut partitions: BTreeSet<TopicPartition>,
    ) -> TransactionResponse {
        if let Err(code) = self.check(producer) {
            return TransactionResponse::Refused(code);
        }
        // Not held: the write is late, and must not be taken for one of the next transaction.
        if matches!(self.phase, TransactionPhase::Prepare(_)) {
            return TransactionResponse::Refused(ErrorCode::ConcurrentTransactions);
        }
        partitions.retain(|partition| !self.partitions.contains(partition));
        TransactionResponse::Verified { missing: partitions }
    }

    /// Checks that the caller is the current producer.
    pub(super) fn check(&self, caller: Producer) -> Result<(), ErrorCode> {
        if self.standby.issuer == Issuer::Revoked {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if caller == self.successor() && caller.epoch <= LAST_EPOCH {
            Ok(())
        } else if caller.id == self.producer.id {
            Err(ErrorCode::ProducerFenced)
        } else {
            Err(ErrorCode::InvalidProducerIdMapping)
        }
    }

    fn done(&self) -> RequestAction {
        RequestAction::Reply(self.response())
    }

    /// The response to the request that has led to this state.
    pub(super) fn response(&self) -> TransactionResponse {
        match self.standby.response().filter(|_| self.phase == TransactionPhase::Ongoing) {
            Some(response) => TransactionResponse::Standby(response),
            None => TransactionResponse::Done(self.successor()),
        }
    }

    fn prepared(&self, now: TimestampMs, end: TransactionEnd, by: TransactionProtocol) -> Self {
        Transaction {
            phase: TransactionPhase::Prepare(end),
            protocol: by,
            updated: now,
            ..self.clone()
        }
    }

    /// The producer of the next transaction.
    pub(super) fn successor(&self) -> Producer {
        self.next_id.map_or(self.producer, first_epoch)
    }

    /// The open transaction, aborted by the coordinator. With [`EpochPerTransaction`] its producer
    /// can obtain the new epoch, unless another has taken its place.
    pub(super) fn fenced(&self, now: TimestampMs, protocol: TransactionProtocol) -> Transaction {
        Transaction {
            producer: next_epoch(self.producer),
            predecessor: (protocol == EpochPerTransaction).then_some(self.producer),
            ..self.prepared(now, TransactionEnd::Abort, protocol)
        }
    }

    /// The markers that a prepared transaction needs.
    pub(super) fn markers(&self) -> Option<Markers> {
        let TransactionPhase::Prepare(end) = self.phase else { return None };
        Some(Markers {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            end,
            transaction_version: self.protocol.level(),
            partitions: self.partitions.iter().cloned().collect(),
        })
    }

    /// A prepared transaction after its markers.
    pub(super) fn completed(&self, now: TimestampMs) -> Option<Transaction> {
        let TransactionPhase::Prepare(end) = self.phase else { return None };
        Some(Transaction {
            producer: self.successor(),
            standby: self.standby.completed(),
            previous: self.next_id.map_or(self.previous, |_| Some(previous_epoch(self.producer))),
            next_id: None,
            phase: TransactionPhase::Complete(end),
            partitions: BTreeSet::new(),
            mirror_truncations: 0,
            updated: now,
            ..*self
        })
    }

    /// The time until it times out. It is at most the timeout, even if the clock went back.
    pub(super) fn time_left_ms(&self, now: TimestampMs) -> i32 {
        let elapsed = now.0.saturating_sub(self.started.0).max(0);
        self.timeout_ms.saturating_sub(i32::try_from(elapsed).unwrap_or(i32::MAX)).max(0)
    }

    /// Its partitions by topic.
    pub(super) fn topics(&self) -> Vec<(String, Vec<i32>)> {
        let mut topics: Vec<(String, Vec<i32>)> = Vec::new();
        for TopicPartition { topic, partition } in &self.partitions {
            match topics.last_mut() {
                Some((last, partitions)) if last == topic.as_str() => partitions.push(partition.0),
                Some(_) | None => topics.push((topic.to_string(), vec![partition.0])),
            }
        }
        topics
    }
}
