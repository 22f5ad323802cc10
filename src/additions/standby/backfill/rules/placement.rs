//! Decides which offset is committed at the source for a group in one partition. No I/O.
//!
//! The offset lies inside the source's log, because a consumer resets any other offset, by default
//! to the end. It skips no record that the source holds and the group has not read, except for
//! records that were exported.

use protocol::commit_metadata::CommitMove;

use crate::backfill::checkpoint::{Checkpoint, mapping};
use crate::backfill::offsets::{SourceOffset, StandbyOffset};

/// The offset at the source that matches a group's position on the standby.
#[derive(Clone, Copy, Debug)]
pub struct TranslatedOffset {
    pub offset: SourceOffset,
    /// False if the group may read some records again, because those around its next one have been
    /// compacted or deleted on the standby since they were backfilled.
    pub is_exact: bool,
    /// The source has deleted at most this many backfilled records that the group has yet to read.
    pub deleted: i64,
    /// See [`GroupPlacement::repeats_around_retries`].
    pub repeats_around_retries: bool,
    /// Whether the offset was lowered on purpose, so that the group also reads earlier records.
    pub is_lowered: bool,
}

impl TranslatedOffset {
    pub fn exact(offset: SourceOffset) -> TranslatedOffset {
        TranslatedOffset {
            offset,
            is_exact: true,
            deleted: 0,
            repeats_around_retries: false,
            is_lowered: false,
        }
    }

    /// Lowers the offset to `limit`, if it is higher.
    pub fn at_most(self, limit: SourceOffset) -> TranslatedOffset {
        if self.offset <= limit {
            return self;
        }
        TranslatedOffset { offset: limit, is_lowered: true, ..self }
    }

    /// What happens to the records of the commit `old`, which has this translation, if the group
    /// is `placed` at an offset of the source.
    pub fn commit_move(
        self,
        checkpoint: &Checkpoint,
        old: StandbyOffset,
        placed: SourceOffset,
    ) -> CommitMove {
        if placed != self.offset || self.is_lowered || !self.is_exact || self.deleted > 0 {
            CommitMove::OtherRecord
        } else if mapping::keeps_distances(checkpoint, old, placed) {
            CommitMove::SameDistances
        } else {
            CommitMove::SameRecord
        }
    }
}

/// Where the two logs of a partition begin.
#[derive(Clone, Copy, Debug)]
pub struct LogStarts {
    pub source: SourceOffset,
    /// Where the standby's log began at the failover; `None` for a partition added later.
    pub copy: Option<StandbyOffset>,
}

/// Where a group resumes in a partition, and what the operator has to know about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupPlacement {
    pub offset: SourceOffset,
    /// At most this many records that it has yet to read have been deleted at the source.
    pub unavailable: i64,
    /// If the group must first read older records at the source, the later offset that matches its
    /// position on the standby.
    pub held_back_from: Option<SourceOffset>,
    /// Whether it resumes in front of records that only the source has.
    pub reads_exported: bool,
    /// Whether it is moved past all such records, and has not read them.
    pub skips_exported: bool,
    /// Whether it has read stranded records, and resumes in front of their second copies.
    pub repeats_stranded: bool,
    /// Whether it reads records again, because the source has retried writes in another order.
    pub repeats_around_retries: bool,
}

/// Places a group that has the offset `theirs` at the source.
pub fn place(
    checkpoint: &Checkpoint,
    starts: LogStarts,
    translation: TranslatedOffset,
    theirs: Option<SourceOffset>,
) -> GroupPlacement {
    let translated = translation.offset.max(starts.source);
    // The group may not have read the records below this offset on the standby: the copy lacked
    // them.
    let lacking_end =
        starts.copy.map(|start| start.min(checkpoint.start).same_at_source().min(translated));
    let first_unread = theirs.map(|offset| offset.max(starts.source));
    let held_at = first_unread.filter(|offset| lacking_end.is_some_and(|end| *offset < end));
    let offset = held_at.unwrap_or(translated);
    let deleted = (starts.source.min(checkpoint.tail()) - translation.offset).max(0);
    let first_unread_export =
        first_unread.unwrap_or(starts.source).max(checkpoint.start.same_at_source());
    let has_unread_exports = first_unread_export < checkpoint.exported_end;
    GroupPlacement {
        offset,
        unavailable: translation.deleted + deleted,
        held_back_from: held_at.map(|_| translated),
        reads_exported: offset < checkpoint.exported_end,
        skips_exported: has_unread_exports && offset >= checkpoint.exported_end,
        repeats_stranded: checkpoint.first_stranded.is_some_and(|first| {
            first.same_at_source() < translation.offset
                && translation.offset < checkpoint.start.same_at_source()
        }),
        repeats_around_retries: translation.repeats_around_retries,
    }
}
