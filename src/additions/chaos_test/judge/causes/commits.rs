//! The causes of records that were committed, but never got their results.

use chaos_api::RequestEntry;
use protocol::api::ApiKey;

use super::losses::is_overtaken_before;
use super::{Advice, require};
use crate::history::event::{Event, FaultKind};
use crate::history::requests::{
    ended_ms, is_acknowledged, is_api, is_commit, is_delivery, offset_in,
};
use crate::judge::case::Case;
use crate::plan::DependencyKind;

/// A shorter pause can be the machine's doing, and not a timeout.
const TIMEOUT_MIN_MS: f64 = 700.0;

/// An application that does not wait for its work commits at its usual pace, whatever is held.
pub fn dropped_at_timeout(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let delivered_ms = case.last_delivery_ms()?;
    let commit = history.commits_past(case.input).next()?;
    let held_ms = first_hold_ms(case)?;
    // An application that has waited until the hold was over may have got its response.
    let released_ms = case.first_since(delivered_ms.max(held_ms), |event| {
        matches!(event, Event::OutageEnded { .. } | Event::FaultEnded)
    });
    require(released_ms.is_none_or(|time_ms| commit.time_ms < time_ms))?;
    let earlier: Vec<_> = history
        .requests
        .iter()
        .filter(|request| is_commit(request) && request.group == commit.group)
        .map(|request| request.time_ms)
        .filter(|time_ms| *time_ms < commit.time_ms)
        .collect();
    let interval_ms = earlier.windows(2).map(|pair| pair[1] - pair[0]).reduce(f64::min)?;
    let usual_ms = interval_ms.max(history.habits.commit_delay_ms?);
    let waited_ms = commit.time_ms - delivered_ms.max(held_ms).max(*earlier.last()?);
    require(waited_ms > TIMEOUT_MIN_MS + 1.5 * usual_ms)?;
    // It may commit late because it was asked to stop, or because it lost its partitions.
    let interrupted_ms = case.first_since(delivered_ms, super::calls::interrupts_processing);
    require(interrupted_ms.is_none_or(|time_ms| time_ms > commit.time_ms))?;
    let cure = "After a timeout, try again until it works, write a dead letter, or exit without \
                a commit.";
    Some(Advice {
        evidence: format!(
            "A call or write got no response. The application waited for {:.1} s, which is \
             longer than usual, and then committed the record without its result.",
            waited_ms / 1000.0
        ),
        cure: cure.to_owned(),
    })
}

/// When the test began to leave calls or writes of this round without a response.
fn first_hold_ms(case: &Case<'_>) -> Option<f64> {
    let began_ms = case.history.round.began_ms;
    let mut writes = case.writes_since(began_ms);
    let write = writes.find(|write| write.rule.is_some() && !write.responded);
    let call_ms = case.first_since(began_ms, |event| {
        matches!(event, Event::Fault { kind: FaultKind::Dependency, .. })
    });
    write.map(|write| write.time_ms).or(call_ms)
}

/// No request shows whether the application or its library has decided to commit.
pub fn commit_before_result(case: &Case<'_>) -> Option<Advice> {
    let commit = early_commit(case)?;
    let resumed_ms = resumption_from_commit_ms(case, commit)?;
    require(!has_finished_without_fetching(case, resumed_ms) && !may_be_in_outbox(case))?;
    let mut evidence = "The record was committed before its result was stored, and the \
                        application resumed from that commit."
        .to_owned();
    let mut cure = "Commit only offsets up to which every result is stored. That includes any \
                    automatic commits of your library. If a framework commits for you, return or \
                    acknowledge only once each write has succeeded."
        .to_owned();
    if is_overtaken_before(case, commit.time_ms) {
        evidence += " A later record had its result first.";
        cure += " A commit also covers all earlier records, so acknowledge them in order.";
    }
    // A table that the test does not see looks the same.
    cure += " If you commit once the record is in an outbox or a queue of jobs, check the worker \
             that reads it instead.";
    Some(Advice { evidence, cure })
}

/// The commit past a record that an instance was still working on when it ended.
fn early_commit<'a>(case: &Case<'a>) -> Option<&'a RequestEntry> {
    let history = case.history;
    let delivered_ms = case.last_delivery_ms()?;
    let commit = history.commits_past(case.input).next()?;
    let end_ms = history.first_end_since(delivered_ms)?;
    // If it had got further without trouble, it had dropped the record before its end.
    let was_in_work = case.has_failed_write_since(delivered_ms)
        || case.failed_dependency_since(delivered_ms).is_some()
        || !is_overtaken_before(case, end_ms)
        || case.results.is_some_and(|results| history.finishes_records_behind_commits(results));
    let is_handed_on = case.input.topic_partition == case.origin.topic_partition
        && case.other_topics(case.number).any(|topic| case.reads(topic));
    let is_early =
        (delivered_ms..end_ms).contains(&commit.time_ms) && commit.transactional_id.is_none();
    (is_early && was_in_work && !is_handed_on).then_some(commit)
}

/// When the group looked its offset up after the instance's end, if it then fetched from there.
/// A program with checkpoints of its own does not.
fn resumption_from_commit_ms(case: &Case<'_>, commit: &RequestEntry) -> Option<f64> {
    let history = case.history;
    let partition = &case.input.topic_partition;
    let end_ms = history.first_end_since(commit.time_ms)?;
    let mut lookups = history.requests_since(end_ms).filter(|request| {
        is_api(request, ApiKey::OffsetFetch)
            && is_acknowledged(request)
            && request.group == commit.group
            && offset_in(request, partition) > case.input.offset
    });
    let lookup = lookups.find(|lookup| {
        history.requests_since(lookup.time_ms).any(|fetch| {
            is_delivery(fetch) && offset_in(fetch, partition) == offset_in(lookup, partition)
        })
    })?;
    Some(ended_ms(lookup))
}

/// Whether a record got its result after the restart, although it was not fetched again. The
/// application then keeps records elsewhere, and can rightly commit them before their results.
fn has_finished_without_fetching(case: &Case<'_>, resumed_ms: f64) -> bool {
    let Case { history, results: Some(results), .. } = case else { return false };
    let Some(end_ms) = case.last_delivery_ms().and_then(|since| history.first_end_since(since))
    else {
        return false;
    };
    // In a chain of services, the topic between them keeps the records.
    let is_chain = history.passages().next().is_some();
    !is_chain
        && results.by_record.range(history.round.first..).any(|(number, found)| {
            let last_fetch = history.deliveries(&history.inputs[*number]).last();
            found.seen_ms > resumed_ms && last_fetch.is_some_and(|fetch| ended_ms(fetch) < end_ms)
        })
}

/// Whether a database can have had the record by its commit, so that a relay has lost it.
fn may_be_in_outbox(case: &Case<'_>) -> bool {
    let history = case.history;
    let lacks_write = case.results.is_some_and(|results| results.sink.shows_writes());
    let has_row = history
        .results
        .iter()
        .any(|results| !results.sink.shows_writes() && results.count(case.number) > 0);
    let since_ms = case.last_delivery_ms().unwrap_or_default();
    let has_working_database = history.plan.dependencies.iter().any(|dependency| {
        matches!(dependency.kind, DependencyKind::Tcp(_))
            && history.failed_calls_since(since_ms).all(|(_, name, _)| name != dependency.name)
    });
    // A row that is missing too shows that the record never got that far.
    let lacks_row = history
        .results
        .iter()
        .any(|results| !results.sink.shows_writes() && results.count(case.number) == 0);
    lacks_write && (has_row || (has_working_database && !lacks_row))
}
