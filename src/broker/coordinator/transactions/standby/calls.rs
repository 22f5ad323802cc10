//! Orders the steps of forwarded transactions. An id has at most one call at a time, and its
//! requests are held meanwhile. A new coordinator repeats the call that the stored phase needs.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, TimestampMs, TopicPartition};

use crate::machine::{Effect, Token};
use crate::producer::Producer;
use crate::standby::forwarding_call::{
    FirstOffsets, ForwardingCall, ForwardingResult, ForwardingStep, SourceAnswer,
};
use crate::transactions::command::TransactionResponse;
use crate::transactions::transaction::{Issuer, Phase, Transaction};
use crate::transactions::{PendingCall, PendingInit, TransactionMachine};

impl TransactionMachine {
    pub(in crate::transactions) fn call(
        &mut self,
        id: &str,
        mirror: String,
        step: ForwardingStep,
        init: Option<PendingInit>,
    ) {
        assert!(!self.is_busy(id), "the source is called only once the previous step is durable");
        let token = self.next_token();
        self.tasks.insert(token, id.to_owned());
        self.calls.insert(id.to_owned(), PendingCall { token, init });
        let call = Box::new(ForwardingCall { mirror, transactional_id: id.to_owned(), step });
        self.effects.push(Effect::Forward { call, token });
    }

    /// Takes the next step of a transaction in the phase AwaitingSource or Prepare.
    pub(in crate::transactions) fn proceed(&mut self, id: &str) {
        match self.transactions.get(id).and_then(Transaction::next_step) {
            Some((mirror, step)) => self.call(id, mirror, step, None),
            None => self.write_markers(id),
        }
    }

    pub(in crate::transactions) fn on_result(
        &mut self,
        now: TimestampMs,
        token: Token,
        result: ForwardingResult,
    ) {
        let Some(id) = self.tasks.remove(&token) else { return };
        let call = self.calls.remove(&id).expect("a call is removed together with its task");
        match result {
            ForwardingResult::Initialized(result) => {
                let init = call.init.expect("only a request initializes a producer");
                self.on_initialized(now, &id, &init, result);
            }
            ForwardingResult::Located(Some(offsets)) => self.on_located(now, &id, offsets),
            ForwardingResult::Located(None) => {
                self.refuse_held(&id, ErrorCode::ConcurrentTransactions);
            }
            ForwardingResult::Asked(answer, parts) => {
                let next = self.transactions[&id].decided(now, answer, &parts);
                self.write(&id, next, None);
            }
            ForwardingResult::Aborted(answer) => self.end_forwarding(&id, Some(answer)),
            ForwardingResult::CommitsWritten => self.end_forwarding(&id, None),
            ForwardingResult::Offsets(_) => unreachable!("only groups forward offsets"),
        }
        self.run_held(now, &id);
    }

    fn on_initialized(
        &mut self,
        now: TimestampMs,
        id: &str,
        init: &PendingInit,
        result: Result<Producer, ErrorCode>,
    ) {
        match result {
            Ok(producer) => {
                let next = Transaction {
                    issuer: Issuer::Source,
                    predecessor: init.current,
                    ..Transaction::empty(now, producer, init.timeout_ms)
                };
                self.write(id, next, Some(init.to));
            }
            Err(code) => self.reply(init.to, TransactionResponse::Refused(code)),
        }
    }

    fn on_located(&mut self, now: TimestampMs, id: &str, offsets: FirstOffsets) {
        let open = &self.transactions[id];
        if offsets.values().any(|first| *first < Offset::ZERO) || self.is_overtaken_by_mirror(open)
        {
            return self.abort(now, id);
        }
        let next = open.asking(now, offsets);
        self.write(id, next, None);
    }

    /// This is stored only with the completion, since the step before it can be repeated.
    fn end_forwarding(&mut self, id: &str, answer: Option<SourceAnswer>) {
        let prepared = self.transactions.get_mut(id).expect("only idle ids expire");
        if let Some(answer) = answer {
            prepared.take_answer(answer);
        }
        prepared.end_forwarding();
        self.write_markers(id);
    }

    /// Makes idle ids local once their mirror has stopped, so that they have to initialize again
    /// after a failback. The records are not awaited: the source checks its own epochs anyway.
    pub(in crate::transactions) fn release_identities(&mut self) {
        let released = self.transactions.iter().filter(|(id, it)| {
            it.issuer == Issuer::Source
                && it.forwarding.is_none()
                && !self.is_busy(id)
                && self.metadata.forwarding_mirror(id).is_none()
        });
        let local = |it: &Transaction| Transaction { issuer: Issuer::FormerSource, ..it.clone() };
        for (id, next) in Vec::from_iter(released.map(|(id, it)| (id.clone(), local(it)))) {
            self.append(&id, &next);
            self.transactions.insert(id, next);
        }
    }

    /// Aborts what the stops of these partitions need aborted, and says which have to wait.
    pub(in crate::transactions) fn check_forwarded(
        &mut self,
        now: TimestampMs,
        stopping: &BTreeSet<TopicPartition>,
    ) -> TransactionResponse {
        self.abort_mirrored(now);
        // A start may have followed the stop, so that the metadata no longer shows the stop.
        let affected = self
            .transactions
            .iter()
            .filter(|(_, it)| it.forwarding.is_some() && !it.partitions.is_disjoint(stopping));
        for id in Vec::from_iter(affected.map(|(id, _)| id.clone())) {
            self.abort(now, &id);
        }
        let writing = self.transitions.values().filter_map(|it| it.next.as_ref());
        let all = self.transactions.values().chain(writing);
        let unfinished = Vec::from_iter(all.filter(|it| it.forwarding.is_some()));
        let is_aborting = unfinished.iter().any(|it| self.is_overtaken_by_mirror(it));
        let blocked = match is_aborting {
            true => stopping.clone(),
            false => {
                let awaited =
                    unfinished.iter().flat_map(|it| it.partitions.intersection(stopping));
                awaited.cloned().collect()
            }
        };
        TransactionResponse::Unfinished { has_any: !unfinished.is_empty(), blocked }
    }

    /// Asks again, because the decision could not be written.
    pub(in crate::transactions) fn on_decision_timeout(&mut self, id: &str) {
        let is_awaiting_source =
            self.transactions.get(id).is_some_and(|it| it.phase == Phase::AwaitingSource);
        if is_awaiting_source && !self.is_busy(id) {
            self.proceed(id);
        }
    }
}
