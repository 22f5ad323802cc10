//! The causes that lie in how the application calls its dependencies.

use super::{Advice, require};
use crate::history::event::{CallFailure, Event, InstanceChange};
use crate::judge::case::Case;
use crate::plan::{BREAK_DEPENDENCY, Sink};

const RETRY: &str = "After a failed call, try again until it works, write a dead letter, or exit \
                     without a commit. Check your framework's error handler too, because some \
                     skip a record after a few attempts. If it already retries without a limit, \
                     check that the next attempt repeats all the work.";

const DENIED: &str = "The statuses 401 and 403 are about your credentials, and not about the \
                      record. Renew them and try again, write a dead letter, or exit without a \
                      commit.";

pub fn ignored_call_error(case: &Case<'_>) -> Option<Advice> {
    let delivered_ms = case.last_delivery_ms()?;
    let (failed_ms, dependency) = case.failed_dependency_since(delivered_ms)?;
    // A call that was executed can have marked the record as seen, so that a retry skips it.
    let mut calls = case.history.failed_calls_since(delivered_ms);
    require(calls.next().is_none_or(|(.., call)| call.failure != CallFailure::ResponseLost))?;
    // Without commits, only the results of later records show that it has gone on.
    let passed_ms = case.committed_ms.or_else(|| case.overtaken_ms())?;
    let interrupted_ms = case.first_since(delivered_ms, interrupts_processing);
    require(failed_ms < passed_ms && interrupted_ms.is_none_or(|time_ms| time_ms > passed_ms))?;

    // It may have committed the record in the background, and been interrupted in its retries.
    let history = case.history;
    let mut calls = history.failed_calls_since(delivered_ms);
    let name = calls.next().map_or(BREAK_DEPENDENCY, |(_, name, _)| name);
    let has_outlasted = history.outlasted.contains_key(name);
    let later_calls = || history.failed_calls_since(passed_ms);
    let has_retried = later_calls().any(|(.., call)| call.records.contains(&case.number));
    require(interrupted_ms.is_none() || !(has_outlasted || has_retried))?;

    let mut calls = history.failed_calls_since(delivered_ms);
    let is_denied = calls.any(|(.., call)| matches!(call.failure, CallFailure::Status(401 | 403)));
    let cure = if is_denied {
        DENIED.to_owned()
    } else if has_outlasted {
        "The application has retried other calls until they worked. Check that it retries each \
         call after each kind of error, and that the next attempt does not skip the record as one \
         that it has seen."
            .to_owned()
    } else if interrupted_ms.is_some() && later_calls().next().is_some() {
        format!(
            "If it was still retrying when it was interrupted, its commit came too early: commit \
             only offsets up to which every result is stored. {RETRY}"
        )
    } else {
        RETRY.to_owned()
    };
    Some(Advice {
        evidence: format!("{dependency}, but the application went on past the record."),
        cure,
    })
}

pub fn failed_call(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let (failed_ms, dependency) = case.failed_dependency_since(history.round.began_ms)?;
    let has_worked = history.after_fault().any(|record| history.is_begun(record));
    require(history.has_ids() && !has_worked && history.first_end_since(failed_ms).is_none())?;
    let cure = "Give every call a timeout. After a failure, try again on a new connection, or \
                exit, so that you are restarted.";
    Some(Advice {
        evidence: format!("{dependency}. The process lived on, but stored nothing more."),
        cure: cure.to_owned(),
    })
}

pub fn repeated_call(case: &Case<'_>) -> Option<Advice> {
    let sink = &case.results?.sink;
    require(sink.topic().is_none() && case.exceeds_deliveries()?)?;
    let history = case.history;
    let since_ms = case.first_delivery_ms()?;
    let failed = history.failed_calls_since(since_ms).filter(|(.., call)| {
        (call.records.is_empty() || call.records.contains(&case.number))
            && matches!(call.failure, CallFailure::ResponseLost | CallFailure::Disconnected)
    });
    // During a hang, only the application's own timeout ends a call.
    let away = history.entries_since(since_ms).iter().filter_map(|entry| {
        let Event::OutageEnded { dependency, .. } = &entry.event else { return None };
        dependency.as_deref().filter(|name| *name != BREAK_DEPENDENCY)
    });
    let mut dependencies = failed.map(|(_, dependency, _)| dependency).chain(away);
    let dependency =
        dependencies.find(|dependency| sink.name().is_none_or(|name| name == *dependency))?;
    Some(Advice {
        evidence: format!(
            "A call to {dependency} got no response in time. The record got one more result, \
             although it did not come again."
        ),
        cure: idempotence(sink)?.to_owned(),
    })
}

/// How a result outside Kafka is stored so that a repetition does no harm.
pub fn idempotence(sink: &Sink) -> Option<&'static str> {
    match sink {
        Sink::Topic(_) => None,
        Sink::Command(_) => {
            Some("Store each result under a unique key from its record, as an upsert does.")
        }
        Sink::Stub(_) => Some(
            "Send the header Idempotency-Key, with a value that is made from the record. The stub \
                 does not know keys in a body.",
        ),
    }
}

/// Whether an instance ends or is asked to stop, or a rebalance begins. After any of these, the
/// application may have given the record up for that reason instead.
pub(super) fn interrupts_processing(event: &Event) -> bool {
    let Event::Instance { change, .. } = event else {
        return matches!(event, Event::RebalanceBegan);
    };
    change.is_end() || *change == InstanceChange::AskedToStop
}
