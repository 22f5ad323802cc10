//! The rules for a transactional id whose transactions are forwarded to a mirror's source. The
//! source can always abort by itself, and its answer does not always reveal the outcome, so the
//! markers in the copy decide. `actors/STANDBY.md` has the design.
//!
//! | From | Event | To |
//! |---|---|---|
//! | unknown, Empty, Complete | the source answers InitProducerId | Empty, with its identity |
//! | Empty, Complete, Ongoing | partitions are added | Ongoing |
//! | Ongoing | a commit, and every partition has the transaction open | AwaitingSource |
//! | Ongoing | any other end, or the mirror's stop | Prepare(Abort) |
//! | AwaitingSource | every partition has a final state | Prepare |
//! | Prepare(Abort) | the source answers the abort, or the mirror stops | no longer forwarded |
//! | Prepare(Commit) | the open partitions have our marker | no longer forwarded |
//!
//! From there on, the groups get their markers as in a local transaction.

use std::collections::BTreeMap;

use protocol::control::TransactionEnd::{self, Abort, Commit};
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, TimestampMs, TopicPartition};

use super::messages::TransactionStandbyResponse;
use super::state::{
    Issuer, SourceStep, TransactionForwarding, TransactionStandby, is_group_partition,
};
use crate::producer::Producer;
use crate::standby::forwarding_call::{FirstOffsets, ForwardingStep, PartState, SourceAnswer};
use crate::transactions::TransactionMetadata;
use crate::transactions::command::TransactionProtocol::{Classic, EpochPerTransaction};
use crate::transactions::command::{ProducerRequest, TransactionResponse};
use crate::transactions::transaction::{
    LAST_EPOCH, RequestAction, Transaction, TransactionPhase, previous_epoch, refuse,
};

/// Whether a mirror forwards the id's transactions, or the id has something from a source.
pub(in crate::transactions) fn is_involved(
    metadata: &dyn TransactionMetadata,
    id: &str,
    known: Option<&Transaction>,
) -> bool {
    known.is_some_and(|known| known.standby != TransactionStandby::LOCAL)
        || metadata.forwarding_mirror(id).is_some()
}

/// Decides on a request for an id. A transaction ends where it began, whatever the settings say
/// by then.
pub(in crate::transactions) fn decide(
    metadata: &dyn TransactionMetadata,
    now: TimestampMs,
    id: &str,
    known: Option<&Transaction>,
    request: &ProducerRequest,
) -> RequestAction {
    let begun = known.and_then(|known| known.standby.forwarding.as_ref());
    let mirror = match begun {
        Some(forwarding) => Some(forwarding.mirror.clone()),
        None if known.is_some_and(|known| !known.phase.is_idle()) => None,
        None => metadata.forwarding_mirror(id),
    };
    match (mirror, known, request) {
        (
            Some(_),
            _,
            ProducerRequest::AddPartitions { protocol: Classic, .. }
            | ProducerRequest::End { protocol: Classic, .. },
        ) => RequestAction::Reply(TransactionResponse::Standby(
            TransactionStandbyResponse::OldProtocol,
        )),
        (Some(mirror), Some(known), _) => known.decide_forwarded(metadata, now, mirror, request),
        (Some(mirror), None, &ProducerRequest::Init { timeout_ms, current, .. }) => {
            forward(mirror, ForwardingStep::Init { timeout_ms, current })
        }
        (None, Some(known), _) => known.decide_local(metadata, now, request),
        (_, None, _) => Transaction::decide_unknown(now, request),
    }
}

fn forward(mirror: String, step: ForwardingStep) -> RequestAction {
    RequestAction::Standby(SourceStep { mirror, step })
}

impl Transaction {
    fn forwarded(mut self, forwarding: TransactionForwarding) -> Transaction {
        self.standby.forwarding = Some(forwarding);
        self
    }

    fn decide_local(
        &self,
        metadata: &dyn TransactionMetadata,
        now: TimestampMs,
        request: &ProducerRequest,
    ) -> RequestAction {
        let mut step = self.decide(now, request);
        if let RequestAction::Write(next) = &mut step
            && matches!(next.standby.issuer, Issuer::Source | Issuer::FormerSource)
        {
            // A drain has held this request until the stop, which has not finished yet.
            if next.partitions.iter().any(|partition| metadata.is_read_only(partition)) {
                return refuse(ErrorCode::ConcurrentTransactions);
            }
            next.standby.issuer = Issuer::FormerSource;
        }
        step
    }

    fn decide_forwarded(
        &self,
        metadata: &dyn TransactionMetadata,
        now: TimestampMs,
        mirror: String,
        request: &ProducerRequest,
    ) -> RequestAction {
        match (self.phase, request) {
            (TransactionPhase::AwaitingSource | TransactionPhase::Prepare(Abort), _) => {
                RequestAction::Wait
            }
            (TransactionPhase::Prepare(Commit), _)
            | (TransactionPhase::Ongoing, ProducerRequest::Init { .. }) => {
                self.decide(now, request)
            }
            (_, &ProducerRequest::Init { timeout_ms, current, .. }) => {
                self.init_forwarded(mirror, timeout_ms, current)
            }
            (_, ProducerRequest::AddPartitions { .. }) => {
                let step = self.decide(now, request);
                let RequestAction::Write(next) = step else { return step };
                self.add_forwarded(metadata, TransactionForwarding::by(mirror), next)
            }
            (_, &ProducerRequest::End { producer, end, .. }) if self.check(producer).is_ok() => {
                self.end_forwarded(now, mirror, end)
            }
            // It repeats a request for the previous transaction, or its producer is fenced.
            (_, ProducerRequest::End { .. }) => self.decide(now, request),
        }
    }

    fn init_forwarded(
        &self,
        mirror: String,
        timeout_ms: i32,
        current: Option<Producer>,
    ) -> RequestAction {
        // An epoch that was counted here could be that of a live producer at the source.
        let is_from_source = self.standby.issuer == Issuer::Source;
        if current.is_none() || (is_from_source && current == Some(self.producer)) {
            forward(mirror, ForwardingStep::Init { timeout_ms, current })
        } else if is_from_source && current == self.predecessor {
            RequestAction::Reply(self.response())
        } else {
            refuse(ErrorCode::ProducerFenced)
        }
    }

    fn add_forwarded(
        &self,
        metadata: &dyn TransactionMetadata,
        forwarding: TransactionForwarding,
        next: Transaction,
    ) -> RequestAction {
        // In this order, a stop that arrives between the checks leads to a retry.
        let is_covered = forwarding.covers(metadata, &next.partitions);
        let is_held = self.phase.is_idle() && metadata.is_draining(&forwarding.mirror);
        if is_held || !metadata.is_mirror_running(&forwarding.mirror) {
            RequestAction::Wait
        } else if self.standby.issuer != Issuer::Source {
            refuse(ErrorCode::InvalidProducerIdMapping)
        } else if is_covered {
            RequestAction::Write(next.forwarded(forwarding))
        } else {
            refuse(ErrorCode::PolicyViolation)
        }
    }

    fn end_forwarded(
        &self,
        now: TimestampMs,
        mirror: String,
        end: TransactionEnd,
    ) -> RequestAction {
        match end {
            _ if self.standby.issuer != Issuer::Source => {
                refuse(ErrorCode::InvalidProducerIdMapping)
            }
            Abort => {
                let aborted = self.fenced(now, EpochPerTransaction);
                RequestAction::WriteFirst(aborted.forwarded(TransactionForwarding::by(mirror)))
            }
            // A power cut may have taken the transaction's start. Applications recover from this
            // error, but INVALID_TXN_STATE is fatal to them.
            Commit if self.phase.is_idle() => refuse(ErrorCode::InvalidProducerIdMapping),
            Commit => {
                let written =
                    self.partitions.iter().filter(|partition| !is_group_partition(partition));
                let step = ForwardingStep::Locate(self.producer, written.cloned().collect());
                forward(mirror, step)
            }
        }
    }

    /// The step that a stored phase needs next, if it is forwarded.
    pub(super) fn next_step(&self) -> Option<(String, ForwardingStep)> {
        let TransactionForwarding { mirror, first_offsets } = self.standby.forwarding.clone()?;
        let ended = previous_epoch(self.producer);
        let step = match self.phase {
            TransactionPhase::AwaitingSource => ForwardingStep::Ask(self.producer, first_offsets),
            TransactionPhase::Prepare(Abort) => ForwardingStep::Abort(ended),
            TransactionPhase::Prepare(Commit) => {
                ForwardingStep::WriteCommits(ended, first_offsets)
            }
            TransactionPhase::Empty
            | TransactionPhase::Ongoing
            | TransactionPhase::Complete(_) => return None,
        };
        Some((mirror, step))
    }

    /// The open transaction, once its partitions have located it.
    pub(super) fn asking(&self, now: TimestampMs, first_offsets: FirstOffsets) -> Transaction {
        let mut next =
            Transaction { phase: TransactionPhase::AwaitingSource, updated: now, ..self.clone() };
        if let Some(forwarding) = &mut next.standby.forwarding {
            forwarding.first_offsets = first_offsets;
        }
        next
    }

    /// The decision that ends AwaitingSource.
    pub(super) fn decided(
        &self,
        now: TimestampMs,
        answer: SourceAnswer,
        parts: &BTreeMap<TopicPartition, PartState>,
    ) -> Transaction {
        let has_part = |state| parts.values().any(|part| *part == state);
        let is_refused = answer == SourceAnswer::Refused && !has_part(PartState::Open);
        let mut next = self.fenced(now, EpochPerTransaction);
        if (has_part(PartState::Aborted) || is_refused) && !answer.proves_commit(parts) {
            // The source's answer to the abort says whether the producer can continue.
            return next;
        }
        next.phase = TransactionPhase::Prepare(Commit);
        next.take_answer(answer);
        if let Some(forwarding) = &mut next.standby.forwarding {
            forwarding
                .first_offsets
                .retain(|partition, _| parts.get(partition) == Some(&PartState::Open));
        }
        if !has_part(PartState::Open) {
            next.end_forwarding();
        }
        next
    }

    /// Takes the identity for the next transaction from the source's answer to EndTxn.
    pub(super) fn take_answer(&mut self, answer: SourceAnswer) {
        match answer {
            SourceAnswer::Accepted(next) if next == self.producer && next.epoch <= LAST_EPOCH => {}
            SourceAnswer::Accepted(next)
                if next.id != self.producer.id && next.epoch == ProducerEpoch(0) =>
            {
                self.next_id = Some(next.id);
            }
            SourceAnswer::Accepted(_) | SourceAnswer::Refused => {
                self.standby.issuer = Issuer::Revoked
            }
            SourceAnswer::Abandoned => self.standby.issuer = Issuer::FormerSource,
        }
    }

    /// Leaves only the groups to get markers. A mirror partition gets its abort from the source,
    /// or from the stop.
    pub(super) fn end_forwarding(&mut self) {
        self.standby.forwarding = None;
        self.partitions.retain(is_group_partition);
    }
}
