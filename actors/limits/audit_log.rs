//! Writes the lines of the audit log. Every change gets one. Attempts that changed nothing need no
//! right, so their rate is limited.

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

/// Whether lines would be written.
pub(crate) fn is_enabled() -> bool {
    tracing::enabled!(target: AUDIT, tracing::Level::INFO)
}

/// Counts the failed attempts on a node or an HTTP port. Principals are hashed to several counts,
/// so that one cannot suppress the lines of all others.
#[derive(Debug, Default)]
pub struct FailureLimit([Failures; 32]);

#[derive(Debug, Default)]
struct Failures {
    interval: LogLimit,
    count: AtomicU64,
}

/// A line, written when it is dropped: a caller cannot avoid it by disconnecting.
#[derive(Debug)]
pub(crate) struct AuditLine {
    principal: String,
    address: IpAddr,
    action: String,
    /// What was requested, on one line and without secrets.
    pub request: String,
    /// Replaces a shortened `request`, unless that fails as a whole.
    pub whole_request: Option<String>,
    /// `None` if the line is not to be written.
    outcome: Option<String>,
    suppressed: Option<u64>,
}

impl AuditLine {
    pub fn new(principal: &str, address: IpAddr, action: &str, request: String) -> AuditLine {
        let (principal, action) = (principal.to_owned(), action.to_owned());
        AuditLine {
            principal,
            address,
            action,
            request,
            whole_request: None,
            outcome: None,
            suppressed: None,
        }
    }

    /// From now on the request may change something.
    pub fn on_authorized(&mut self) {
        self.outcome = Some("unknown: the connection was closed".to_owned());
    }

    /// For a request that has changed something, or may have.
    pub fn write(mut self, outcome: String) {
        self.outcome = Some(outcome);
    }

    /// For a request that has failed as a whole.
    pub fn write_failure(mut self, outcome: String, limit: &FailureLimit, now: TimestampMs) {
        let limit = &limit.0[crc32c(self.principal.as_bytes()) as usize % limit.0.len()];
        self.whole_request = None;
        limit.interval.admit(now, |_| {
            let count = limit.count.swap(0, Ordering::Relaxed);
            self.suppressed = (count > FAILURES_MAX).then(|| count - FAILURES_MAX);
        });
        let is_admitted = limit.count.fetch_add(1, Ordering::Relaxed) < FAILURES_MAX;
        self.outcome = is_admitted.then_some(outcome);
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let AuditLine { principal, address, action, suppressed, .. } = &*self;
        let Some(outcome) = &self.outcome else { return };
        let mut rest = [self.whole_request.as_ref().unwrap_or(&self.request).as_str(), outcome];
        for number in 1_u32.. {
            let [request, outcome] = rest.each_mut().map(take_part);
            let is_last = rest == ["", ""];
            let part = (number > 1 || !is_last).then_some(number);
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

/// Ends after a comma if possible, so that a search finds each name.
fn take_part<'a>(text: &mut &'a str) -> &'a str {
    let mut end = text.floor_char_boundary(PART_BYTES_MAX);
    if end < text.len() {
        end = text[..end].rfind(", ").map_or(end, |comma| comma + 2);
    }
    let (part, rest) = text.split_at(end);
    *text = rest;
    part
}
