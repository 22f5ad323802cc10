//! Limits the memory that one pass over a source's groups, offsets or settings may use. The size
//! limit of a single response is not enough: the number of responses depends on how many brokers
//! and groups the source reports.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A pass may keep as much as this many of the largest responses. Without a memory limit, that is
/// enough for about 4 million offsets, or the settings of 70,000 topics.
const RESPONSES_PER_PASS: usize = 4;

/// The approximate size of an entry without its strings.
const ENTRY_BYTES: usize = 64;

/// A pass has read more than it may keep in memory.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the source reports more than {} MiB of groups, offsets or settings: select fewer groups or \
     topics for this mirror, or raise a memory limit that is below 1 GiB",
    .bytes_max >> 20
)]
pub struct AllowanceExceeded {
    bytes_max: usize,
}

/// The memory that a pass may still use. All concurrent requests of the pass share it.
#[derive(Debug)]
pub(crate) struct Allowance {
    bytes_max: usize,
    bytes_left: AtomicUsize,
}

impl Allowance {
    pub(crate) fn new(bytes_max: usize) -> Allowance {
        Allowance { bytes_max, bytes_left: AtomicUsize::new(bytes_max) }
    }

    /// The allowance for a pass over the source of `client`.
    pub(crate) fn of(client: &net::Client) -> Allowance {
        let response_bytes = client.options().connection.responses.parts_bytes_max;
        Allowance::new(response_bytes.saturating_mul(RESPONSES_PER_PASS))
    }

    /// Charges for one entry, whose strings have `string_bytes` in total.
    ///
    /// # Errors
    /// The entry does not fit into the remaining allowance.
    pub(crate) fn take(&self, string_bytes: usize) -> Result<(), AllowanceExceeded> {
        let subtract = |left: usize| left.checked_sub(ENTRY_BYTES + string_bytes);
        match self.bytes_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract) {
            Ok(_) => Ok(()),
            Err(_) => Err(AllowanceExceeded { bytes_max: self.bytes_max }),
        }
    }
}
