//! Tells a deletion at the source from a loss there, after which it lacks records too. A key
//! counts as deleted only if its tombstone, or the marker of its transaction, fits into a later
//! hole among the [`MissedOffsets`].

use std::collections::BTreeMap;

use protocol::ids::{Offset, ProducerId, TimestampMs};

use super::OwnRecord;

/// Where the copy may have missed a tombstone or a marker. By default, that is in any hole.
#[derive(Debug, Clone, Copy, Default)]
pub struct MissedOffsets {
    /// The holes below this offset are known to hide no deletion.
    pub from: Offset,
    /// The source's `delete.retention.ms`. Nothing has expired in a hole that is younger. If it
    /// is negative, as Redpanda allows, nothing ever expires.
    pub retention_ms: i64,
    /// An end of the source's log, and a wall time at which it had nothing beyond that.
    pub seen_end: Option<(Offset, TimestampMs)>,
}

impl MissedOffsets {
    /// No hole hides a deletion.
    pub(super) const NONE: MissedOffsets =
        MissedOffsets { from: Offset::ZERO, retention_ms: -1, seen_end: None };

    /// How many of them lie between a record and `end`, where the copy has nothing. A hole is no
    /// older than the record before it. A tenth of the time is left for clocks that differ.
    fn count(self, previous: OwnRecord, end: Offset, now: TimestampMs) -> i64 {
        let is_recent = |time: TimestampMs| {
            let age_ms = now.0.saturating_sub(time.0).saturating_abs();
            age_ms < self.retention_ms - self.retention_ms / 10
        };
        if self.retention_ms < 0 || is_recent(previous.timestamp) {
            return 0;
        }

        let seen = self.seen_end.filter(|(_, time)| is_recent(*time));
        let end = seen.map_or(end, |(seen_end, _)| end.min(seen_end));
        end.since(previous.record.offset.next().max(self.from)).max(0)
    }
}

/// What the copy must have missed after a record that the source lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MissedRecord {
    /// The source still shows the tombstone, or a newer record of the key is explained instead.
    Nothing,
    /// A tombstone, which has an offset of its own.
    Tombstone,
    /// A marker, which can end many records.
    Marker,
    /// The marker that has aborted the record, or else a tombstone.
    Either,
}

/// Reads the copy in order, and assigns its holes to the records before them.
#[derive(Debug, Default)]
pub(super) struct Explanation {
    missed: MissedOffsets,
    /// When the copy had caught up.
    now: TimestampMs,
    last: Option<OwnRecord>,
    /// The first record that differs since the last hole.
    before_any_hole: Option<Offset>,
    /// The records that still need a hole for their tombstones.
    without_tombstone: Option<Unexplained>,
    /// The transactional records since the last hole, while their producers have had no marker.
    before_marker: BTreeMap<ProducerId, Unexplained>,
}

#[derive(Debug, Clone, Copy)]
struct Unexplained {
    first: Offset,
    count: i64,
}

impl Explanation {
    pub(super) fn new(missed: MissedOffsets, now: TimestampMs) -> Explanation {
        Explanation { missed, now, ..Explanation::default() }
    }

    /// Takes the copy's next record, and what was missed after it.
    pub(super) fn add(&mut self, own: OwnRecord, missed: MissedRecord) {
        let offset = own.record.offset;
        self.pass_hole(offset);
        self.last = Some(own);

        // Without a hole between a record and its producer's marker, that marker is its own.
        if let Some(producer) = own.record.producer.filter(|_| own.is_control)
            && let Some(ended) = self.before_marker.remove(&producer)
        {
            self.need_tombstones(ended);
        }

        match (missed, own.record.producer) {
            (MissedRecord::Nothing, _) => return,
            (MissedRecord::Marker, _) => {}
            (MissedRecord::Either, Some(producer)) => {
                let none = Unexplained { first: offset, count: 0 };
                self.before_marker.entry(producer).or_insert(none).count += 1;
            }
            (MissedRecord::Tombstone | MissedRecord::Either, _) => {
                self.need_tombstones(Unexplained { first: offset, count: 1 });
            }
        }
        self.before_any_hole.get_or_insert(offset);
    }

    /// The first record for which the holes below `end` do not suffice.
    pub(super) fn lost_record(&mut self, end: Offset) -> Option<Offset> {
        self.pass_hole(end);
        let without_tombstone = self.without_tombstone.map(|records| records.first);
        without_tombstone.into_iter().chain(self.before_any_hole).min()
    }

    fn need_tombstones(&mut self, records: Unexplained) {
        let all = self.without_tombstone.get_or_insert(Unexplained { count: 0, ..records });
        all.first = all.first.min(records.first);
        all.count += records.count;
    }

    /// Uses the missed offsets between the last record and `end`.
    fn pass_hole(&mut self, end: Offset) {
        let missed = self.last.map_or(0, |last| self.missed.count(last, end, self.now));
        if missed == 0 {
            return;
        }

        self.before_any_hole = None;
        self.before_marker.clear();
        self.without_tombstone.take_if(|records| {
            records.count -= missed;
            records.count <= 0
        });
    }
}
