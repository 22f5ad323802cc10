//! The causes of requests whose results are missing or repeated.

use super::{Advice, require};
use crate::history::requests::{ended_ms, is_acknowledged};
use crate::ids::Number;
use crate::judge::case::Case;
use crate::plan::Requests;

pub fn responds_before_write(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let sent_ms = case.first_delivery_ms()?;
    require(case.input.request.as_ref()?.resent_ms.is_none())?;
    let promised_ms = case.committed_ms?;
    let sink = &case.results?.sink;
    let evidence = match sink.topic() {
        Some(topic) => {
            // A service that waits for its write cannot have done so without an acknowledgement.
            let has_waited = case
                .writes_since(sent_ms)
                .any(|write| is_acknowledged(write) && ended_ms(write) <= promised_ms);
            let has_failed = case.has_failed_write_since(sent_ms);
            require(
                has_failed || (!has_waited && history.first_end_since(promised_ms).is_some()),
            )?;
            format!("The request was confirmed, but Kafka never stored its write to {topic}.")
        }
        None => {
            let (failed_ms, dependency) = case.failed_dependency_since(sent_ms)?;
            // A later call can be that of a consumer, to which the request was rightly handed on.
            require(failed_ms < promised_ms || !history.is_begun(case.number))?;
            format!("{dependency}, but the request was confirmed.")
        }
    };
    let outbox = "If you send it from an outbox, mark its row as sent only after that.";
    let cure = match history.plan.requests.as_ref()? {
        Requests::Post { .. } => {
            format!("Respond with 2xx only once the write has been acknowledged. {outbox}")
        }
        Requests::Feed(_) => {
            "Mark the input as done only once its write has been acknowledged.".to_owned()
        }
    };
    Some(Advice { evidence, cure })
}

pub fn dual_write(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let lacking = &case.results?.sink;
    // The input of `--feed` is stored by the command, so the application has only one write.
    require(matches!(history.plan.requests, Some(Requests::Post { .. })))?;
    case.input.request.as_ref()?.declined.as_ref()?;
    require(!case.is_undisturbed_since(case.first_delivery_ms()?))?;
    let stored = &history.results.iter().find(|results| results.count(case.number) > 0)?.sink;
    // An outbox that loses events does so after promises too, and is not cured by an outbox.
    let is_broken_promise = |record: Number| {
        let attempts = history.inputs[record].request.as_ref();
        attempts.is_some_and(|attempts| attempts.declined.is_none())
    };
    require(stored.name() != lacking.name() && !history.missing().any(is_broken_promise))?;
    let cure = match stored.topic().and(lacking.topic()) {
        Some(_) => "Write to both topics in one transaction.",
        None => {
            "Use an outbox: store the row and the message in one transaction of your database. \
             Send the message from there, again and again until it is acknowledged."
        }
    };
    Some(Advice {
        evidence: format!(
            "The application writes to {stored} and to {lacking} separately. A fault came between \
             the two, and the missing write was never repeated."
        ),
        cure: cure.to_owned(),
    })
}

pub fn repeated_request(case: &Case<'_>) -> Option<Advice> {
    let resent_ms = case.input.request.as_ref()?.resent_ms?;
    let results = case.results?;
    require(
        !case.exceeds_deliveries()? && results.by_record.get(&case.number)?.seen_ms < resent_ms,
    )?;
    let evidence = "The request had failed after it had its result. Its caller sent it again, as \
                    callers do, and that added a result.";
    let cure = "Recognise a repeated request by its id, and confirm it without a second result.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}
