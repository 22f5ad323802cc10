//! Gives a comparison of keys the replica's own log, and room to sort.

use std::sync::Arc;

use mirror::deleted_keys::KeyComparison;
use mirror::external_sort::SortSpace;
use mirror::key_fate::{Outcome, Uncommitted};
use protocol::batch::BatchHeader;
use protocol::ids::Offset;
use storage::{ReadMode, ReadUpTo, ReadView, ScratchFile};

/// Bytes of the replica's log that are read at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// Keys that do not fit into memory are sorted in a file beside the log.
pub(crate) fn sort_space(view: &Arc<ReadView>) -> SortSpace {
    let view = Arc::clone(view);
    SortSpace::new(move || ScratchFile::create(&view))
}

/// Reads one chunk of the replica's log. Blocks on the disk.
pub(crate) fn read_own(
    rules: &mut KeyComparison,
    view: &ReadView,
    from: Offset,
    stable_end: Offset,
) -> Result<(), String> {
    // These come first, so that a transaction that is aborted meanwhile is in one of the lists.
    let open = view.open_transactions().into_iter();
    let open =
        open.map(|transaction| (transaction.producer_id, transaction.first_offset)).collect();

    let from = from.max(view.log_start());
    let read = view.read(from, CHUNK_BYTES, ReadUpTo::HighWatermark, ReadMode::MayBlock);
    let read = read.map_err(|error| error.to_string())?;
    let aborted = view.aborted_transactions(from, read.next_offset).into_iter();
    let aborted = aborted
        .map(|found| ((found.producer_id, found.first_offset), found.last_offset))
        .collect();
    let uncommitted = Uncommitted { open, aborted };

    let outcome_of = |header: &BatchHeader| {
        let outcome = uncommitted.outcome(header.producer_id, header.base_offset);
        if !header.is_transactional() {
            Outcome::Committed
        } else if outcome == Outcome::Open && header.base_offset < stable_end {
            Outcome::Unmarked
        } else {
            outcome
        }
    };
    rules.on_own(read.bytes, outcome_of).map_err(|error| error.to_string())
}
