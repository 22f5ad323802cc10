//! Reports why a loop keeps retrying: after a second, and each reason once.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// The failures since the last success.
#[derive(Debug)]
pub struct RetryNotice {
    failing_since: Option<Instant>,
    reported: BTreeSet<String>,
    report: fn(&str),
}

impl RetryNotice {
    pub(crate) fn new(report: fn(&str)) -> RetryNotice {
        RetryNotice { failing_since: None, reported: BTreeSet::new(), report }
    }

    /// Notes a failure that is retried.
    pub fn failed(&mut self, reason: &dyn Display) {
        const REASONS_MAX: usize = 5;
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let is_due = since.elapsed() > Duration::from_secs(1) && self.reported.len() < REASONS_MAX;
        if is_due && self.reported.insert(reason.to_string()) {
            (self.report)(&format!("Still trying: {reason}"));
        }
    }

    /// Notes that the failures are over.
    pub fn succeeded(&mut self) {
        *self = RetryNotice::new(self.report);
    }
}
