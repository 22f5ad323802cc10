//! Limits the memory that one pass over a source's groups, offsets or settings may use. The size
//! limit of a single response is not enough: the number of responses depends on how many brokers
//! and groups the source reports.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Enough for about 4 million offsets, or the settings of 70,000 topics.
const PASS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The approximate size of an entry without its strings.
const ENTRY_BYTES: usize = 64;

/// A pass has read more than it may keep in memory.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the source reports more than {} MiB of groups, offsets or settings: select fewer groups or \
     topics for this mirror",
    PASS_BYTES_MAX >> 20
)]
pub struct AllowanceExceeded;

/// The memory that a pass may still use. All concurrent requests of the pass share it.
#[derive(Debug)]
pub(crate) struct Allowance {
    bytes_left: AtomicUsize,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance { bytes_left: AtomicUsize::new(PASS_BYTES_MAX) }
    }
}

impl Allowance {
    /// Charges for one entry, whose strings have `string_bytes` in total.
    ///
    /// # Errors
    /// The entry does not fit into the remaining allowance.
    pub(crate) fn take(&self, string_bytes: usize) -> Result<(), AllowanceExceeded> {
        let subtract = |left: usize| left.checked_sub(ENTRY_BYTES + string_bytes);
        match self.bytes_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract) {
            Ok(_) => Ok(()),
            Err(_) => Err(AllowanceExceeded),
        }
    }
}
