//! The causes of lost records.

use chaos::RequestEntry;

use super::{Advice, advise, require};
use crate::history::event::Event;
use crate::history::requests::{ended_ms, is_overwritten_by, offset_in};
use crate::judge::case::Case;
use crate::judge::libraries::spelling;

/// The interval of automatic commits in most libraries, and how exactly they keep it.
const AUTO_COMMIT_MS: f64 = 5000.0;
const TIMER_ERROR_MS: f64 = 400.0;

const COMMIT_LAST: &str = "Commit a record only once its result is stored, and never on a timer.";

pub fn starts_at_end(case: &Case<'_>) -> Advice {
    let Case { history, input, .. } = case;
    require(case.deliveries.is_empty() && case.committed_ms.is_some())?;
    let requests = || history.requests_since(input.offered_ms);
    let lookup = requests().find(|request| {
        request.api == "ListOffsets" && offset_in(request, &input.at) > input.offset
    })?;
    // A consumer that has an offset and still goes to the end does so by its own code.
    let mut earlier = requests().filter(|request| request.time_ms < lookup.time_ms);
    require(
        !earlier.any(|request| {
            request.api == "OffsetFetch" && offset_in(request, &input.at).is_some()
        }),
    )?;
    let setting = spelling(history, lookup, |library| library.from_start);
    advise(
        format!("The group had no offset in {}, and the consumer began at its end.", input.at),
        format!("Let the consumer begin at the start of such a partition{setting}."),
    )
}

pub fn detour(case: &Case<'_>) -> Advice {
    let usual = &case.history.habits.usual_topics;
    let topic = case.other_topics(case.number).find(|topic| !usual.contains(*topic))?;
    advise(
        format!("The application wrote the record to the topic {topic} instead."),
        format!(
            "If that topic has its dead letters, add --dead-letters {topic}. If it retries such \
             records later, raise --wait."
        ),
    )
}

pub fn weak_acks(case: &Case<'_>) -> Advice {
    let delivered_ms = case.last_delivery_ms()?;
    let has_crashed = case.has_broker_crash_since(delivered_ms);
    let is_gone = |write: &&RequestEntry| match write.acks {
        Some(0) => has_crashed || write.rule.is_some(),
        Some(1) if has_crashed => {
            case.writes_since(write.time_ms).any(|later| is_overwritten_by(write, later))
        }
        _ => false,
    };
    let write = case.writes_since(delivered_ms).find(is_gone)?;
    let evidence = match write.acks {
        Some(0) => "The producer asks for no acknowledgement, so it cannot notice a lost write.",
        _ => "The producer waits only for the leader, and a write was gone after its crash.",
    };
    let setting = spelling(case.history, write, |library| library.all_acks);
    advise(evidence, format!("Let the producer wait for all replicas{setting}."))
}

pub fn commit_despite_refused_write(case: &Case<'_>) -> Advice {
    let refusal = case.refusal_since(case.last_delivery_ms()?)?;
    let (_, is_committed) = case.history.outcome_of(refusal)?;
    require(is_committed)?;
    advise(
        "Kafka refused a write, but the application committed that write's transaction.",
        "Wait for the outcome of each write before you commit. After a failure, exit.",
    )
}

pub fn abort_without_rewind(case: &Case<'_>) -> Advice {
    let (history, delivered_ms) = (case.history, case.last_delivery_ms()?);
    let commit = history.commits_past(case.input).next()?;
    let own = commit.transactional_id.as_ref()?;
    let aborted_ms = case.first_since(
        delivered_ms,
        |event| matches!(event, Event::TransactionEnded { id, is_committed: false } if id == own),
    )?;
    let has_lived =
        history.first_end_since(delivered_ms).is_none_or(|end_ms| end_ms > commit.time_ms);
    require(aborted_ms < commit.time_ms && has_lived)?;
    advise(
        "A transaction was aborted. The application did not fetch the record again, and its next \
         transaction committed past it.",
        "After an abort, seek back to the committed offsets, or exit.",
    )
}

pub fn ignored_write_error(case: &Case<'_>) -> Advice {
    let refusal = case.refusal_since(case.last_delivery_ms()?)?;
    // One that exits at once has noticed the error, and can only have committed too early.
    let has_gone_on = case.history.first_end_since(refusal.time_ms).is_none_or(|end_ms| {
        case.committed_ms.is_some_and(|time_ms| (ended_ms(refusal)..end_ms).contains(&time_ms))
    });
    require(has_gone_on && refusal.transactional_id.is_none())?;
    advise(
        "Kafka refused a write, but the application went on past the record.",
        "Check the outcome of each write, because a flush also returns after a failure. Then \
         write it again, or exit without any commit, including an automatic one.",
    )
}

pub fn skipped_batch(case: &Case<'_>) -> Advice {
    let fetch = case.deliveries.last()?;
    let unreadable = case.history.unreadable().find(|input| input.is_in(fetch))?;
    require(case.is_undisturbed_since(ended_ms(fetch)))?;
    advise(
        format!("The record came in one batch with {unreadable}, and nothing else went wrong."),
        "Catch errors for each record, and not for the whole batch.",
    )
}

pub fn dropped_batch(case: &Case<'_>) -> Advice {
    let (history, committed_ms) = (case.history, case.committed_ms?);
    let latest = history.entries_since(history.round.began_ms).iter().rfind(|entry| {
        entry.time_ms < committed_ms
            && matches!(entry.event, Event::RebalanceBegan | Event::RebalanceEnded)
    })?;
    require(
        matches!(latest.event, Event::RebalanceBegan) && !is_overtaken_before(case, committed_ms),
    )?;
    require(case.deliveries.len() == 1 && case.is_undisturbed_since(case.last_delivery_ms()?))?;
    advise(
        "During a rebalance, the application committed past a record that it never finished.",
        "When partitions are revoked, first finish the records that you have received, or commit \
         only those that are finished.",
    )
}

/// Whether a later record of the same partition had a result in the same sink by some time.
fn is_overtaken_before(case: &Case<'_>, time_ms: f64) -> bool {
    let mut later =
        case.results.into_iter().flat_map(|results| results.by_record.range(case.number + 1..));
    later.any(|(number, found)| {
        case.history.inputs[*number].at == case.input.at && found.seen_ms < time_ms
    })
}

/// The commit past a record that an instance was still working on when it ended.
fn early_commit<'a>(case: &Case<'a>) -> Option<&'a RequestEntry> {
    let (history, delivered_ms) = (case.history, case.last_delivery_ms()?);
    let commit = history.commits_past(case.input).next()?;
    let end_ms = history.first_end_since(delivered_ms)?;
    // If it had got further without trouble, it had dropped the record before its end.
    let was_in_work =
        case.has_failed_write_since(delivered_ms) || !is_overtaken_before(case, end_ms);
    let is_handed_on = case.other_topics(case.number).any(|topic| case.reads(topic));
    let is_early =
        (delivered_ms..end_ms).contains(&commit.time_ms) && commit.transactional_id.is_none();
    (is_early && was_in_work && !is_handed_on).then_some(commit)
}

pub fn auto_commit(case: &Case<'_>) -> Advice {
    let (commit, interval_ms) = (early_commit(case)?, case.history.habits.commit_interval_ms?);
    require(
        (interval_ms - AUTO_COMMIT_MS).abs() < TIMER_ERROR_MS && !case.history.commits_promptly(),
    )?;
    let setting = spelling(case.history, commit, |library| library.manual_commits);
    advise(
        "The application commits every 5 s, as automatic commits do. One such commit came before \
         the record's result was stored.",
        format!("{COMMIT_LAST} Disable any automatic commits{setting}."),
    )
}

pub fn commit_before_result(case: &Case<'_>) -> Advice {
    early_commit(case)?;
    advise(
        "The record was committed before its result was stored.",
        format!(
            "{COMMIT_LAST} Await each write before you commit, or before you return to a \
             framework that commits for you."
        ),
    )
}

pub fn skipped_redelivery(case: &Case<'_>) -> Advice {
    let (first_ms, last_ms) = (case.first_delivery_ms()?, case.last_delivery_ms()?);
    require(!case.is_undisturbed_since(first_ms) && case.is_undisturbed_since(last_ms))?;
    require(case.committed_ms? > last_ms && is_overtaken_before(case, f64::INFINITY))?;
    advise(
        "The first attempt at the record was interrupted. When it came again, nothing failed, but \
         the application committed it without a result.",
        "If you skip records that you have seen, count one as seen only once all its results are \
         stored.",
    )
}
