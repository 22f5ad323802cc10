//! The causes of lost records.

use chaos_api::RequestEntry;
use protocol::api::ApiKey;
use protocol::control::TransactionEnd;

use super::{Advice, require};
use crate::history::event::Event;
use crate::history::requests::{
    ended_ms, is_api, is_overwritten_by, is_refused, is_write_to, offset_in,
};
use crate::judge::case::Case;
use crate::judge::libraries::spelling;

pub fn starts_at_end(case: &Case<'_>) -> Option<Advice> {
    let Case { history, input, .. } = case;
    require(case.deliveries.is_empty() && case.committed_ms.is_some())?;
    let requests = || history.requests_since(input.offered_ms);
    let lookup = requests().find(|request| {
        is_api(request, ApiKey::ListOffsets)
            && offset_in(request, &input.topic_partition) > input.offset
    })?;
    // A consumer that has an offset and still goes to the end does so by its own code.
    let mut earlier = requests().filter(|request| request.time_ms < lookup.time_ms);
    require(!earlier.any(|request| {
        is_api(request, ApiKey::OffsetFetch)
            && offset_in(request, &input.topic_partition).is_some()
    }))?;
    let setting = spelling(history, lookup, |library| library.from_start);
    Some(Advice {
        evidence: format!(
            "The group had no offset in {}, and the consumer began at its end.",
            input.topic_partition
        ),
        cure: format!("Let the consumer begin at the start of such a partition{setting}."),
    })
}

pub fn join_in_memory(case: &Case<'_>) -> Option<Advice> {
    let Case { history, origin, .. } = case;
    let sides = || origin.parts.iter().chain([*origin]);
    let last_fetch_ms = |side| history.deliveries(side).last().map(ended_ms);
    let (early, late) = sides().find_map(|early| {
        let end_ms = history.first_end_since(last_fetch_ms(early)?)?;
        require(history.committed_ms(early)? < end_ms)?;
        Some((early, sides().find(|late| last_fetch_ms(late) > Some(end_ms))?))
    })?;
    let cure = "Store a record that waits for its partner before you commit it, for example in a \
                database or a state store.";
    Some(Advice {
        evidence: format!(
            "The application committed {early}, and then ended. The other side of the join, \
             {late}, came after its restart."
        ),
        cure: cure.to_owned(),
    })
}

pub fn lost_dead_letter(case: &Case<'_>) -> Option<Advice> {
    let Case { history, committed_ms, .. } = case;
    let is_dead_letter = |write: &RequestEntry| {
        history.plan.dead_letters.iter().any(|topic| is_write_to(write, topic))
    };
    let mut requests = history.requests_since(case.last_delivery_ms()?);
    let refusal = requests.find(|request| is_refused(request) && is_dead_letter(request))?;
    require(
        history.first_end_since(refusal.time_ms).is_none_or(|end_ms| Some(end_ms) > *committed_ms),
    )?;
    let evidence = "Kafka refused the write of a dead letter, but the application committed the \
                    record.";
    let cure = "Wait until a dead letter is acknowledged before you commit. If its write fails, \
                write it again, or exit.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}

pub fn set_aside(case: &Case<'_>) -> Option<Advice> {
    let topic = case.unusual_topics().next()?;
    Some(Advice {
        evidence: format!(
            "The record's id is in the topic {topic}, which the application does not read."
        ),
        cure: format!(
            "If you recover records from that topic, add --dead-letters {topic}. Otherwise \
             commit a record only once its result is stored."
        ),
    })
}

pub fn weak_acks(case: &Case<'_>) -> Option<Advice> {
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
    Some(Advice {
        evidence: evidence.to_owned(),
        cure: format!("Let the producer wait for all replicas{setting}."),
    })
}

pub fn commit_despite_refused_write(case: &Case<'_>) -> Option<Advice> {
    let refusal = case.refusal_since(case.last_delivery_ms()?)?;
    let (_, end) = case.history.outcome_of(refusal)?;
    require(end == TransactionEnd::Commit)?;
    let evidence = "Kafka refused a write, but the application committed that write's \
                    transaction.";
    let cure = "Wait for the outcome of each write before you commit. After a failure, exit.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}

pub fn abort_without_rewind(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let delivered_ms = case.last_delivery_ms()?;
    let commit = history.commits_past(case.input).next()?;
    let own = commit.transactional_id.as_ref()?;
    let aborted_ms = case.first_since(
        delivered_ms,
        |event| matches!(event, Event::TransactionEnded { id, is_committed: false } if id == own),
    )?;
    let ran_until_commit =
        history.first_end_since(delivered_ms).is_none_or(|end_ms| end_ms > commit.time_ms);
    require(aborted_ms < commit.time_ms && ran_until_commit)?;
    let evidence = "A transaction was aborted. The application did not fetch the record again, \
                    and its next transaction committed past it.";
    let cure = "After an abort, seek back to the committed offsets, or exit.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}

pub fn ignored_write_error(case: &Case<'_>) -> Option<Advice> {
    let refusal = case.refusal_since(case.last_delivery_ms()?)?;
    // An application that exits at once has noticed the error, so its commit was too early.
    let has_gone_on = case.history.first_end_since(refusal.time_ms).is_none_or(|end_ms| {
        case.committed_ms.is_some_and(|time_ms| (ended_ms(refusal)..end_ms).contains(&time_ms))
    });
    require(has_gone_on && refusal.transactional_id.is_none())?;
    let evidence = "Kafka refused a write, but the application went on past the record.";
    let cure = "Check the outcome of each write, because a flush also returns after a failure. \
                Then write it again, or exit without any commit, including an automatic one. If \
                you already retry, do not skip the record as one that you have seen.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}

pub fn skipped_batch(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let fetch = case.deliveries.last()?;
    let bad_record = history.bad_records().find(|input| input.is_in(fetch))?;
    require(case.is_undisturbed_since(ended_ms(fetch)))?;
    // An application that also loses the records of other batches has stopped somewhere.
    let came_with_bad_record = |number| {
        let mut fetches = history.deliveries(&history.inputs[number]);
        fetches.any(|fetch| history.bad_records().any(|input| input.is_in(fetch)))
    };
    require(history.missing().all(came_with_bad_record))?;
    let cure = "Catch errors for each record, and not for the whole batch. If the batch is one \
                database transaction, give each record a savepoint.";
    Some(Advice {
        evidence: format!(
            "The record came in one batch with {bad_record}, and nothing else went wrong."
        ),
        cure: cure.to_owned(),
    })
}

pub fn dropped_batch(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let committed_ms = case.committed_ms?;
    let latest = history.entries_since(history.round.began_ms).iter().rfind(|entry| {
        entry.time_ms < committed_ms
            && matches!(entry.event, Event::RebalanceBegan | Event::RebalanceEnded)
    })?;
    require(
        matches!(latest.event, Event::RebalanceBegan) && !is_overtaken_before(case, committed_ms),
    )?;
    require(case.deliveries.len() == 1 && case.is_undisturbed_since(case.last_delivery_ms()?))?;
    let evidence = "During a rebalance, the application committed past a record that it never \
                    finished.";
    let cure = "When partitions are revoked, first finish the records that you have received, or \
                commit only those that are finished.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}

/// Whether a later record of the same partition had a result in the same sink by some time.
pub(super) fn is_overtaken_before(case: &Case<'_>, time_ms: f64) -> bool {
    case.overtaken_ms().is_some_and(|overtaken_ms| overtaken_ms < time_ms)
}

pub fn skipped_redelivery(case: &Case<'_>) -> Option<Advice> {
    let first_ms = case.first_delivery_ms()?;
    let last_ms = case.last_delivery_ms()?;
    require(!case.is_undisturbed_since(first_ms) && case.is_undisturbed_since(last_ms))?;
    require(case.committed_ms? > last_ms && is_overtaken_before(case, f64::INFINITY))?;
    let evidence = "The first attempt at the record was interrupted. When it came again, nothing \
                    failed, but the application committed it without a result.";
    let cure = "If you skip records that you have seen, count one as seen only once all its \
                results are stored.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}
