//! Decides whether a group's offset beyond the end of the source's log must be lowered, because
//! the backfill would put other records in front of it. No I/O.

use std::ops::Range;

use crate::backfill::checkpoint::{Checkpoint, Fillers};
use crate::backfill::offsets::{SourceOffset, StandbyOffset};

/// The replacement for a group's `offset` in the source's `log`, if it needs one. The standby has
/// mirrored the records below `mirrored_end`.
pub fn lowered(
    checkpoint: &Checkpoint,
    mirrored_end: StandbyOffset,
    fillers: Fillers,
    log: Range<SourceOffset>,
    offset: SourceOffset,
) -> Option<SourceOffset> {
    // Lost records that were mirrored can return to their offsets.
    let becomes_valid =
        offset <= mirrored_end.same_at_source() && keeps_offsets(checkpoint, fillers);
    // An earlier run may have appended records since the loss.
    let end_after_loss = checkpoint.known_offsets.start_of_loss(offset)?.max(checkpoint.origin);
    (offset > log.end && !becomes_valid).then_some(end_after_loss.min(log.end).max(log.start))
}

/// Like [`lowered`], for a group that has no offset on the standby. Nothing shows which records it
/// has read, and no later move corrects its offset, so that never counts as becoming valid.
pub fn lowered_without_copy(
    checkpoint: &Checkpoint,
    log: Range<SourceOffset>,
    offset: SourceOffset,
) -> Option<SourceOffset> {
    // The group may have read beyond the end that the last checkpoint has seen.
    let start_of_loss = checkpoint.known_offsets.first_lost().unwrap_or_default();
    (offset > log.end).then_some(start_of_loss.max(checkpoint.origin).min(log.end).max(log.start))
}

/// Whether every record is certain to get its own offset at the source. With a limited number of
/// fillers, offsets can begin to shift in the middle of the copy.
fn keeps_offsets(checkpoint: &Checkpoint, fillers: Fillers) -> bool {
    checkpoint.origin == checkpoint.start.same_at_source()
        && checkpoint.shift.is_none()
        && fillers == Fillers::Always
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::checkpoint::Shift;
    use crate::backfill::offsets::{source, standby};

    #[test]
    fn group_without_a_copy_repeats_only_what_follows_the_loss() {
        let mut checkpoint = Checkpoint::default();
        checkpoint.known_offsets.note_loss(source(90), source(100));

        let lower = |offset| lowered_without_copy(&checkpoint, source(0)..source(95), offset);
        assert_eq!(lower(source(95)), None);
        assert_eq!([source(100), source(150)].map(lower), [Some(source(90)); 2]);
    }

    #[test]
    fn offsets_count_as_kept_only_if_no_gap_in_the_log_can_shift_them() {
        for fillers in [Fillers::Always, Fillers::Limited, Fillers::Never(Shift::Requested)] {
            let mut checkpoint = Checkpoint::default();
            let predicted = keeps_offsets(&checkpoint, fillers);
            checkpoint.fillers_before(standby(1_000_000), fillers);
            assert_eq!(predicted, checkpoint.shift.is_none(), "{fillers:?}");
        }
    }
}
