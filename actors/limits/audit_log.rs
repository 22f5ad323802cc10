//! Writes the lines of the audit log. Every change gets a line. Anyone can send requests that
//! fail, so the lines for failed requests are rate-limited.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::batch::crc32c;
use protocol::ids::TimestampMs;

use super::log_limit::LogLimit;
use crate::runtime::log_levels::AUDIT;

/// How many failed attempts are logged in each interval of a [`LogLimit`].
const FAILURES_MAX: u64 = 20;

/// A longer request or outcome continues in further lines.
const PART_BYTES_MAX: usize = 32 << 10;

/// Whether the log level lets audit lines through.
pub(crate) fn is_enabled() -> bool {
    tracing::enabled!(target: AUDIT, tracing::Level::INFO)
}

/// Counts the failed attempts on a node or an HTTP port. Principals are hashed to several buckets,
/// so that one principal cannot suppress the lines of all others.
#[derive(Debug, Default)]
pub struct FailureLimit {
    buckets: [Failures; 32],
}

impl FailureLimit {
    fn bucket_of(&self, principal: &str) -> &Failures {
        &self.buckets[crc32c(principal.as_bytes()) as usize % self.buckets.len()]
    }
}

#[derive(Debug, Default)]
struct Failures {
    interval: LogLimit,
    count: AtomicU64,
}

/// A line of the audit log. It is written when the value is dropped, so that a client cannot
/// avoid being logged by disconnecting.
#[derive(Debug)]
pub(crate) struct AuditLine {
    principal: String,
    address: IpAddr,
    action: String,
    /// The request, on one line and without secrets.
    pub request: String,
    /// The full text, if `request` is shortened. It is logged unless the whole request fails.
    pub whole_request: Option<String>,
    /// `None` if the line is not to be written.
    outcome: Option<String>,
    /// How many failed attempts got no line in the previous interval.
    suppressed: Option<u64>,
}

impl AuditLine {
    pub fn new(principal: &str, address: IpAddr, action: &str, request: String) -> AuditLine {
        AuditLine {
            principal: principal.to_owned(),
            address,
            action: action.to_owned(),
            request,
            whole_request: None,
            outcome: None,
            suppressed: None,
        }
    }

    /// Ensures that a line is written, because the request may change something from now on.
    pub fn on_authorized(&mut self) {
        self.outcome = Some("unknown: the connection was closed".to_owned());
    }

    /// Logs a request that has changed something, or may have.
    pub fn write(mut self, outcome: String) {
        self.outcome = Some(outcome);
    }

    /// Logs a request that has failed as a whole, unless its principal has reached the limit.
    pub fn write_failure(mut self, outcome: String, limit: &FailureLimit, now: TimestampMs) {
        let failures = limit.bucket_of(&self.principal);
        self.whole_request = None;
        // The first failure in a new interval resets the count, and reports the suppressed lines.
        failures.interval.admit(now, |_| {
            let count = failures.count.swap(0, Ordering::Relaxed);
            self.suppressed = (count > FAILURES_MAX).then(|| count - FAILURES_MAX);
        });
        let is_admitted = failures.count.fetch_add(1, Ordering::Relaxed) < FAILURES_MAX;
        self.outcome = is_admitted.then_some(outcome);
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let AuditLine { principal, address, action, suppressed, .. } = &*self;
        let Some(outcome) = &self.outcome else { return };
        let mut request_left = self.whole_request.as_deref().unwrap_or(&self.request);
        let mut outcome_left = outcome.as_str();
        for number in 1_u32.. {
            let request = take_part(&mut request_left);
            let outcome = take_part(&mut outcome_left);
            let is_last = request_left.is_empty() && outcome_left.is_empty();
            let has_several_parts = number > 1 || !is_last;
            let part = has_several_parts.then_some(number);
            tracing::info!(
                target: AUDIT,
                principal = principal.as_str(), %address, %request, %outcome, suppressed, part,
                "{action}"
            );
            if is_last {
                break;
            }
        }
    }
}

/// Removes as much from the start of `text` as fits into a line. The part ends after a comma if
/// possible, so that no name is split and a search of the log finds every name.
fn take_part<'a>(text: &mut &'a str) -> &'a str {
    let mut end = text.floor_char_boundary(PART_BYTES_MAX);
    if end < text.len() {
        end = text[..end].rfind(", ").map_or(end, |comma| comma + 2);
    }
    let (part, rest) = text.split_at(end);
    *text = rest;
    part
}
