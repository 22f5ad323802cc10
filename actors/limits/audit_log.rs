//! Writes the lines of the audit log. Every change gets one. Attempts that changed nothing need no
//! right, so their rate is limited.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::ids::TimestampMs;

use super::log_limit::LogLimit;
use crate::runtime::log_levels::AUDIT;

/// How many failed attempts are logged in each interval of a [`LogLimit`].
const FAILURES_MAX: u64 = 20;

/// Whether lines would be written.
pub(crate) fn is_enabled() -> bool {
    tracing::enabled!(target: AUDIT, tracing::Level::INFO)
}

/// Counts the failed attempts on a node or an HTTP port.
#[derive(Debug, Default)]
pub struct FailureLimit {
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
    /// `None` if the line is not to be written.
    outcome: Option<String>,
    suppressed: Option<u64>,
}

impl AuditLine {
    pub fn new(principal: &str, address: IpAddr, action: &str, request: String) -> AuditLine {
        let (principal, action) = (principal.to_owned(), action.to_owned());
        let outcome = Some("unknown: the connection was closed".to_owned());
        AuditLine { principal, address, action, request, outcome, suppressed: None }
    }

    /// For a request that has changed something, or may have.
    pub fn write(mut self, outcome: String) {
        self.outcome = Some(outcome);
    }

    /// For a request that has failed as a whole.
    pub fn write_failure(mut self, outcome: String, limit: &FailureLimit, now: TimestampMs) {
        limit.interval.admit(now, |_| {
            let count = limit.count.swap(0, Ordering::Relaxed);
            self.suppressed = (count > FAILURES_MAX).then(|| count - FAILURES_MAX);
        });
        let is_admitted = limit.count.fetch_add(1, Ordering::Relaxed) < FAILURES_MAX;
        self.outcome = is_admitted.then_some(outcome);
    }

    pub fn discard(mut self) {
        self.outcome = None;
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let AuditLine { principal, address, action, request, outcome, suppressed } = &*self;
        if let Some(outcome) = outcome {
            tracing::info!(
                target: AUDIT,
                principal = principal.as_str(), %address, %request, %outcome, suppressed,
                "{action}"
            );
        }
    }
}
