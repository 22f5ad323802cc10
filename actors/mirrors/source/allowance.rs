//! Limits the memory that one pass over a source's groups, offsets or settings may use. The size
//! limit of a single response is not enough: the number of responses depends on how many brokers
//! and groups the source reports.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::memory::{NodeMemory, Share};
use crate::limits::sizes::{COPIED_OFFSETS_BYTES, SOURCE_PARTS_BYTES};

/// A pass may keep as much as this many of the largest responses. Without a memory limit, that is
/// enough for about 3 million offsets, or the settings of 70,000 topics.
const RESPONSES_PER_PASS: usize = 4;

/// The approximate size of an entry without its strings.
const ENTRY_BYTES: usize = 64;

/// A pass has read more than it may keep in memory.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the source's groups, offsets or settings need more than {} MiB of memory: select fewer \
     groups or topics for this mirror, or raise a memory limit that is below {} GiB",
    .bytes_max >> 20,
    .ample_bytes >> 30
)]
pub struct AllowanceExceeded {
    bytes_max: usize,
    /// With this much memory, a node has the largest allowance.
    ample_bytes: usize,
}

/// The memory that a pass may still use. All concurrent requests of the pass share it.
#[derive(Debug)]
pub(crate) struct Allowance {
    bytes_left: AtomicUsize,
    exceeded: AllowanceExceeded,
}

impl Allowance {
    /// The allowance for a pass over the source of `client`.
    pub(crate) fn of(client: &net::Client) -> Allowance {
        let response_bytes = client.options().connection.responses.parts_bytes_max;
        Allowance::new(response_bytes.saturating_mul(RESPONSES_PER_PASS), SOURCE_PARTS_BYTES)
    }

    /// The allowance for a copy of offsets, which also pays for what outlives the pass.
    pub(crate) fn for_copy(memory: NodeMemory) -> Allowance {
        Allowance::new(memory.size(COPIED_OFFSETS_BYTES), COPIED_OFFSETS_BYTES)
    }

    fn new(bytes_max: usize, share: Share) -> Allowance {
        let exceeded =
            AllowanceExceeded { bytes_max, ample_bytes: share.max.saturating_mul(share.divisor) };
        Allowance { bytes_left: AtomicUsize::new(bytes_max), exceeded }
    }

    /// Charges for one small entry, whose strings have `string_bytes` in total.
    ///
    /// # Errors
    /// The entry does not fit into the remaining allowance.
    pub(crate) fn take(&self, string_bytes: usize) -> Result<(), AllowanceExceeded> {
        self.take_bytes(ENTRY_BYTES + string_bytes)
    }

    /// Charges exactly this much.
    ///
    /// # Errors
    /// That does not fit into the remaining allowance.
    pub(crate) fn take_bytes(&self, bytes: usize) -> Result<(), AllowanceExceeded> {
        let subtract = |left: usize| left.checked_sub(bytes);
        match self.bytes_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract) {
            Ok(_) => Ok(()),
            Err(_) => Err(self.exceeded),
        }
    }
}
