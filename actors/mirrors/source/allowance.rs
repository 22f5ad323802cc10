//! Bounds the memory that one pass over a source keeps. Each response has a limit of its own, but
//! the source decides how many brokers and groups there are, and so how many responses.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Enough for some 4 million offsets, or the settings of 70,000 topics.
const PASS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// About what an entry takes besides its strings.
const ENTRY_BYTES: usize = 64;

/// What a pass may still keep. Its concurrent requests share it.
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
    /// Counts an entry whose strings have this many bytes.
    ///
    /// # Errors
    /// There is no room for it.
    pub(crate) fn take(&self, string_bytes: usize) -> Result<(), String> {
        let subtract = |left: usize| left.checked_sub(ENTRY_BYTES + string_bytes);
        match self.bytes_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract) {
            Ok(_) => Ok(()),
            Err(_) => Err(format!(
                "the source reports more than {} MiB of groups, offsets or settings: select fewer \
                 groups or topics for this mirror",
                PASS_BYTES_MAX >> 20
            )),
        }
    }
}
