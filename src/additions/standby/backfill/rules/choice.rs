//! Decides which cluster's offset a group gets in one partition. No I/O.
//!
//! A group that has not worked on the standby keeps the source's offset, unless the source has
//! lost that offset's commit or its records. A group that has worked only on the standby gets the
//! standby's offset. If it has worked on both, and would skip or repeat records with the standby's
//! offset, the operator chooses. No rule needs the time of a commit.

use protocol::offset_origin::OffsetOrigin;

use crate::backfill::checkpoint::known_offsets::KnownOffsets;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::options::BackfillCluster;

/// A group's offsets in one partition, and what is known about the two logs.
#[derive(Clone, Copy, Debug, Default)]
pub struct OffsetPair<'a> {
    pub group: &'a str,
    pub is_share: bool,
    pub on_standby: StandbyOffset,
    /// Who has stored the offset on the standby.
    pub origin: OffsetOrigin,
    pub at_source: SourceOffset,
    /// How far the group has read at the source. For a share group this can exceed `at_source`,
    /// which omits the last acknowledgement.
    pub read_at_source: SourceOffset,
    /// Where the standby's log began at the failover.
    pub copy_start: StandbyOffset,
    /// The offset up to which both logs have the same records.
    pub divergence: StandbyOffset,
    /// The end of the records that only the source has; `divergence` if there are none.
    pub own_end: SourceOffset,
    pub has_source_lost_records: bool,
    /// The offset of the first record that is written again because the source has aborted it.
    pub first_stranded: Option<StandbyOffset>,
    /// Whether the standby's offset includes a transaction whose records the backfill leaves out.
    pub is_transaction_left_out: bool,
}

/// The conclusion from a group's offsets on the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupFinding {
    /// It has not worked on the standby, so the source's offset counts.
    IdleOnStandby,
    /// The standby's offset counts, because the source's is outdated or meaningless.
    OutdatedAtSource,
    /// Only the standby has committed its last transaction. The backfill writes that transaction's
    /// records again, so the standby's offset counts.
    CommittedOnlyOnStandby,
    /// The source had this offset, and now has a lower one. It has lost a commit, unless somebody
    /// has rewound the group on purpose.
    Forgotten(SourceOffset),
    /// The offset has changed on both clusters since it was copied. See [`may_skip_or_repeat`].
    MovedOnBoth,
    /// It has gone on from a transaction that is left out. The standby's offset could skip inputs
    /// whose results the source will never get, so no option selects it.
    MustRepeat,
}

impl GroupFinding {
    /// The cluster whose offset counts. `preferred` is the operator's choice, if there is one.
    pub fn cluster(
        self,
        is_conflict: bool,
        preferred: Option<BackfillCluster>,
    ) -> BackfillCluster {
        let is_open = is_conflict || matches!(self, GroupFinding::Forgotten(_));
        match self {
            GroupFinding::IdleOnStandby | GroupFinding::MustRepeat => BackfillCluster::Source,
            GroupFinding::OutdatedAtSource
            | GroupFinding::CommittedOnlyOnStandby
            | GroupFinding::Forgotten(_)
            | GroupFinding::MovedOnBoth => {
                preferred.filter(|_| is_open).unwrap_or(BackfillCluster::Standby)
            }
        }
    }
}

/// Whether a client has committed the offset only on the standby, and not just repeated a copy.
pub fn is_progress(origin: OffsetOrigin, offset: i64) -> bool {
    let has_changed = offset != origin.copied_offset || origin.has_new_metadata;
    !origin.is_copy() && !is_forwarded_transaction(origin) && has_changed
}

/// The origin of an offset once the group has committed more work on the standby.
pub fn after_progress(origin: OffsetOrigin) -> OffsetOrigin {
    // With new metadata, even a commit of the copied offset counts.
    OffsetOrigin {
        transaction_offset: -1,
        has_new_metadata: true,
        ..origin.after_commit_while_writable()
    }
}

/// Whether the last commit belongs to a transaction that the standby forwarded to the source. Any
/// commit after the failover clears `transaction_offset`.
fn is_forwarded_transaction(origin: OffsetOrigin) -> bool {
    !origin.is_copy() && origin.is_forwarded && origin.transaction_offset >= 0
}

/// Compares a group's offsets. `known` has what earlier runs have found out, and committed.
pub fn compare(pair: &OffsetPair<'_>, known: &KnownOffsets) -> GroupFinding {
    let &OffsetPair { group, is_share, on_standby, origin, at_source, .. } = pair;
    if pair.is_transaction_left_out && !known.is_lost(at_source) {
        let has_gone_on = is_progress(origin, on_standby.get());
        return if has_gone_on { GroupFinding::MustRepeat } else { GroupFinding::IdleOnStandby };
    }
    if known.is_lost(at_source) || known.has_moved(group, at_source) {
        return GroupFinding::OutdatedAtSource;
    }
    if let Some(copied) = forgotten_offset(pair) {
        return GroupFinding::Forgotten(copied);
    }
    if is_forwarded_transaction(origin)
        && at_source
            < SourceOffset::new(origin.transaction_offset).min(on_standby.same_at_source())
    {
        return GroupFinding::CommittedOnlyOnStandby;
    }
    if !is_progress(origin, on_standby.get()) {
        // Even an idle group must move past the second copies of the records that it has read.
        // One that has gone on at the source may have skipped them there as aborted.
        let is_idle = (at_source..=pair.read_at_source).contains(&on_standby.same_at_source());
        let must_move = is_idle && pair.first_stranded.is_some_and(|offset| offset < on_standby);
        return if must_move {
            GroupFinding::OutdatedAtSource
        } else {
            GroupFinding::IdleOnStandby
        };
    }
    // A share group's copy can be ahead: it includes the last acknowledgement, which the start
    // offset that Kafka reports does not.
    let copied = SourceOffset::new(origin.copied_offset);
    let is_unchanged = at_source == copied || (is_share && at_source < copied);
    if is_unchanged { GroupFinding::OutdatedAtSource } else { GroupFinding::MovedOnBoth }
}

/// The offset that the mirror has copied, if the source has fallen back behind it.
fn forgotten_offset(pair: &OffsetPair<'_>) -> Option<SourceOffset> {
    let copy_start = pair.copy_start.same_at_source();
    let mut copied = SourceOffset::new(pair.origin.copied_offset);
    // The copied offset of a transactional or share group that ran on the standby is outdated. The
    // group has read what both clusters had deleted, and what a restored source has again.
    if pair.origin.has_run_here() && pair.has_source_lost_records {
        copied = copied.max(copy_start);
    }
    let copied = copied.min(pair.on_standby.same_at_source());
    let may_be_raised = pair.origin.may_be_raised && copied <= copy_start;
    (pair.read_at_source < copied && !may_be_raised).then_some(copied)
}

/// For [`GroupFinding::MovedOnBoth`], whether the standby's offset can cost the group anything.
/// Only the logs show whether there are records at the offsets in question. `source_start` is
/// where the source's log begins.
pub fn may_skip_or_repeat(pair: &OffsetPair<'_>, source_start: SourceOffset) -> bool {
    let &OffsetPair { is_share, on_standby, at_source, divergence, own_end, .. } = pair;
    // A share group's start offset follows the start of the log, even if nobody reads.
    if is_share && at_source <= source_start {
        return false;
    }
    let common_end = divergence.same_at_source();
    let would_rewind = on_standby.same_at_source() < at_source.min(common_end);
    let may_skip_own_records = at_source.max(common_end) < own_end;
    let may_repeat_backfilled = at_source > own_end;
    would_rewind || may_skip_own_records || may_repeat_backfilled
}
