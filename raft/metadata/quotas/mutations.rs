//! Applies a client's `controller_mutation_rate` to the topics of one request (KIP-599).

use std::time::Duration;

use crate::metadata::error::Error;

/// How a client that has exceeded its quota is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaEnforcement {
    /// Its topics are refused with THROTTLING_QUOTA_EXCEEDED.
    Strict,
    /// It is only throttled, because it is too old to know that error.
    Permissive,
}

/// How many partitions a client may still create or delete. The last topic may overdraw it, so
/// that a topic of any size can be created.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MutationAllowance {
    balance: f64,
    rate: f64,
    enforcement: QuotaEnforcement,
    has_refused: bool,
}

impl MutationAllowance {
    /// For a caller without a quota.
    pub const UNLIMITED: MutationAllowance =
        MutationAllowance::new(f64::INFINITY, 1.0, QuotaEnforcement::Permissive);

    /// `balance` is in partitions and may be negative; it grows by `rate` each second.
    pub const fn new(balance: f64, rate: f64, enforcement: QuotaEnforcement) -> MutationAllowance {
        MutationAllowance { balance, rate, enforcement, has_refused: false }
    }

    pub(crate) fn spend(&mut self, partitions: usize) -> Result<(), Error> {
        if self.enforcement == QuotaEnforcement::Strict && self.balance < 0.0 {
            self.has_refused = true;
            return Err(Error::MutationQuotaExceeded);
        }
        self.balance -= partitions as f64;
        Ok(())
    }

    /// The response's throttle time.
    pub(crate) fn throttle_time_ms(&self) -> i32 {
        let is_strict = self.enforcement == QuotaEnforcement::Strict;
        if self.balance >= 0.0 || (is_strict && !self.has_refused) {
            return 0;
        }
        let wait = Duration::try_from_secs_f64(-self.balance / self.rate).unwrap_or(Duration::MAX);
        i32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
    }
}
