//! Compares one partition at the source with its copy here, while both are in use. It compares
//! again before reporting a difference: the source may just have lost records in an unclean
//! election that the copy is about to lose too.
//!
//! Mirrored batches are equal byte for byte. On a compacted topic they are until one side removes
//! records, so there the records are compared.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use client::topic::{Isolation, PartitionReader, ReadSlot, Topic};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::difference::{Difference, Location, Mismatch};
use super::error::Error;
use super::keys::ComparedKeys;
use super::side::{ComparedSide, Rate};

/// A difference counts once it has been seen this many times in a row.
const ATTEMPTS: u32 = 3;
/// Pause before comparing again.
const PAUSE: Duration = Duration::from_secs(1);
/// With more offsets than this, a partition will probably need a read slot.
const FEW_OFFSETS: i64 = 2_000;
/// A read that follows a log's end may go this far beyond it, or as far as the log was long.
const FOLLOWED_OFFSETS_MIN: i64 = 1_000_000;
/// Interval between updates of the progress.
const PROGRESS_PERIOD: Duration = Duration::from_millis(200);

/// One topic on both sides.
#[derive(Debug)]
pub struct Pair {
    pub source: Topic,
    pub destination: Topic,
    /// Whether either side is compacted.
    pub compacted: bool,
    pub source_rate: Rate,
    pub destination_rate: Rate,
    /// Where the comparison ends, for partitions whose copy goes on with its own records.
    pub limits: BTreeMap<i32, i64>,
}

/// The result of comparing a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionFindings {
    /// Offsets that are equal on both sides.
    pub equal: Vec<Range<i64>>,
    /// Offsets below the log start of one side only.
    pub expired: Vec<Range<i64>>,
    /// Records that compaction has removed on one side only.
    pub compacted: i64,
    /// Whether there may be more of them, because a pass ended early.
    pub compacted_is_minimum: bool,
    /// The first offsets that the source has outside of the copy's bounds.
    pub not_copied: Option<Range<i64>>,
    /// Whether those lie below the copy's log start, so that they will never be copied.
    pub starts_later: bool,
    /// Offsets after the end of the copy.
    pub behind: i64,
    /// Whether nothing was compared, although the source has records.
    pub is_unchecked: bool,
    /// The first difference. Nothing after it was compared.
    pub difference: Option<Difference>,
}

/// Where a partition starts and ends in both clusters.
#[derive(Clone, Copy)]
struct Bounds {
    source_start: i64,
    source_end: i64,
    destination_start: i64,
    destination_end: i64,
}

/// How far the keys of a compacted partition are read.
#[derive(Clone, Copy)]
enum KeysUpTo {
    /// This shows that the sides are equal, but a difference may be due to a newer record.
    PresentEnd,
    HighestEnd,
}

/// How far a pass came, and why it ended.
struct Pass {
    /// The first offset that is not known to be equal.
    end: i64,
    compacted: i64,
    ended: PassEnd,
}

enum PassEnd {
    /// Both sides are equal up to the end of the range.
    Complete,
    /// Another leader may have compacted other records, so the keys must be read again.
    LeaderChanged,
    /// Records were deleted on one side before they were read.
    Deleted,
    Different(Difference),
}

impl Pair {
    /// Compares the partition up to its end at this moment, or to the first difference.
    pub async fn verify(
        &self,
        partition: i32,
        progress: &mut Reporter<'_>,
    ) -> Result<PartitionFindings, Error> {
        let mut findings = PartitionFindings::default();
        let mut next: Option<i64> = None;
        let mut attempts = 0;
        let slot = &self.source.read_slot();
        loop {
            let bounds = self.bounds(partition).await?;
            let Bounds { source_start, source_end, destination_start, destination_end } = bounds;
            let from = source_start.max(destination_start).max(next.unwrap_or(0));
            if source_end.min(destination_end) - from > FEW_OFFSETS && !slot.try_acquire() {
                // The bounds are outdated after this wait.
                slot.acquire().await;
                continue;
            }
            let expired = next.unwrap_or(source_start.min(destination_start))..from;
            add(&mut findings.expired, expired);
            let range = from..source_end.min(destination_end).max(from);
            let is_last = attempts + 1 == ATTEMPTS;
            let up_to = if is_last { KeysUpTo::HighestEnd } else { KeysUpTo::PresentEnd };
            let mut pass = self.pass(partition, range, up_to, slot, progress).await?;
            let rest = source_end.max(destination_start)..destination_end;
            if matches!(pass.ended, PassEnd::Complete)
                && let Some(difference) = self.only_at_destination(partition, rest, slot).await?
            {
                pass.end = difference.offset;
                pass.ended = PassEnd::Different(difference);
            }
            attempts = if next == Some(pass.end) { attempts + 1 } else { 1 };
            add(&mut findings.equal, from..pass.end);
            findings.compacted += pass.compacted;
            findings.compacted_is_minimum |=
                self.compacted && !matches!(pass.ended, PassEnd::Complete);
            next = Some(pass.end);
            match pass.ended {
                PassEnd::Complete => {
                    findings.note_uncopied(bounds);
                    findings.is_unchecked =
                        findings.equal.is_empty() && self.has_records(partition, bounds).await?;
                    return Ok(findings);
                }
                PassEnd::LeaderChanged | PassEnd::Deleted if attempts < ATTEMPTS => {}
                PassEnd::LeaderChanged => return Err(Error::LeaderChanged),
                PassEnd::Deleted => return Err(Error::Unreadable { offset: pass.end }),
                PassEnd::Different(_) if attempts < ATTEMPTS => {}
                PassEnd::Different(difference) => {
                    findings.difference = Some(difference);
                    return Ok(findings);
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Records after the source's end. The control records of a stop do not count, except for a
    /// commit: consumers get its records only here.
    async fn only_at_destination(
        &self,
        partition: i32,
        rest: Range<i64>,
        slot: &ReadSlot,
    ) -> client::Result<Option<Difference>> {
        let offset = rest.start;
        let extra =
            Mismatch::ExtraOffsets { location: Location::Destination, last_offset: rest.end - 1 };
        let read = |isolation| {
            PartitionReader::new(&self.destination, partition, rest.clone(), isolation)
                .with_slot(slot)
        };
        let mut differs = read(Isolation::Committed).next().await?.is_some();
        let mut batches = read(Isolation::Uncommitted);
        while !differs && let Some(batch) = batches.next().await? {
            differs = batch.header.is_control()
                && matches!(
                    ControlRecord::of_batch(&batch),
                    Ok(Some(ControlRecord::EndTransaction { end: TransactionEnd::Commit, .. }))
                );
        }
        Ok(differs.then(|| Difference::new(offset, extra)))
    }

    /// Whether the source has records, even behind a transaction that is still open.
    async fn has_records(&self, partition: i32, bounds: Bounds) -> client::Result<bool> {
        let end = match self.isolation() {
            Isolation::Uncommitted => bounds.source_end,
            Isolation::Committed => self.source.end(partition, Isolation::Uncommitted).await?,
        };
        Ok(end > bounds.source_start)
    }

    fn isolation(&self) -> Isolation {
        // Compaction removes the records of aborted transactions, and their markers.
        if self.compacted { Isolation::Committed } else { Isolation::Uncommitted }
    }

    /// Reads the copy's bounds first, so that a growing copy never seems ahead of its source.
    async fn bounds(&self, partition: i32) -> client::Result<Bounds> {
        let isolation = self.isolation();
        let destination_end = self.destination.end(partition, isolation).await?;
        let destination_end =
            self.limits.get(&partition).map_or(destination_end, |end| destination_end.min(*end));
        let destination_start = self.destination.start(partition).await?;
        let (source_end, source_start) =
            tokio::try_join!(self.source.end(partition, isolation), self.source.start(partition))?;
        Ok(Bounds { source_start, source_end, destination_start, destination_end })
    }

    async fn pass(
        &self,
        partition: i32,
        range: Range<i64>,
        up_to: KeysUpTo,
        slot: &ReadSlot,
        progress: &mut Reporter<'_>,
    ) -> Result<Pass, Error> {
        let source = self.read(Location::Source, partition, range.clone(), slot);
        let destination = self.read(Location::Destination, partition, range.clone(), slot);
        progress.end = range.end;
        let mut reached = range.start;
        if !self.compacted {
            let ended = compare_batches(source, destination, &mut reached, progress).await;
            return finish(ended.map_err(Error::from), reached, range, 0);
        }

        let leader = self.source.leadership(partition).await?;
        let mut keys = ComparedKeys::new();
        let mut ended =
            compare_records(source, destination, &mut reached, &mut keys, progress).await;
        if matches!(ended, Ok(None)) && keys.on_one_side > 0 {
            let comparing = self.compare_keys(partition, range.clone(), up_to, slot, &mut keys);
            ended = Box::pin(comparing).await;
        }
        if self.source.leadership(partition).await? != leader {
            return Ok(Pass { end: range.start, compacted: 0, ended: PassEnd::LeaderChanged });
        }
        finish(ended, reached, range, keys.on_one_side)
    }

    /// First reads the rest of both logs. A copy that is behind does not have those records yet,
    /// but compaction at the source has seen them.
    async fn compare_keys(
        &self,
        partition: i32,
        compared: Range<i64>,
        up_to: KeysUpTo,
        slot: &ReadSlot,
        keys: &mut ComparedKeys,
    ) -> Result<Option<Difference>, Error> {
        for location in [Location::Source, Location::Destination] {
            let end = self.side(location).0.end(partition, Isolation::Committed).await?;
            let limit = end + (end - compared.start).max(FOLLOWED_OFFSETS_MIN);
            let rest = self.read(location, partition, compared.end..end, slot);
            let mut rest = match up_to {
                KeysUpTo::PresentEnd => rest,
                KeysUpTo::HighestEnd => rest.up_to_highest_end(),
            };
            while let Some(record) = rest.record().await? {
                if record.offset.0 > limit {
                    return Err(Error::Outpaced);
                }
                keys.add(location, record)?;
                rest.skip_record();
            }
        }

        let offset = keys.first_difference(compared).await?;
        Ok(offset.map(|offset| Difference::new(offset, Mismatch::MissingRecord)))
    }

    fn side(&self, location: Location) -> (&Topic, &Rate) {
        match location {
            Location::Source => (&self.source, &self.source_rate),
            Location::Destination => (&self.destination, &self.destination_rate),
        }
    }

    fn read(
        &self,
        location: Location,
        partition: i32,
        range: Range<i64>,
        slot: &ReadSlot,
    ) -> ComparedSide {
        let (topic, rate) = self.side(location);
        ComparedSide::new(topic, rate, partition, range, self.isolation(), slot)
    }
}

/// Sums up a pass. `reached` is the first offset that it has not compared.
fn finish(
    ended: Result<Option<Difference>, Error>,
    reached: i64,
    range: Range<i64>,
    on_one_side: i64,
) -> Result<Pass, Error> {
    let (end, ended) = match ended {
        Ok(Some(difference)) => (difference.offset, PassEnd::Different(difference)),
        Ok(None) => (range.end, PassEnd::Complete),
        Err(Error::Client(error)) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            // Nothing has explained the records that only one side has.
            (if on_one_side > 0 { range.start } else { reached }, PassEnd::Deleted)
        }
        Err(error) => return Err(error),
    };
    // A batch may begin below the range.
    let end = end.clamp(range.start, range.end);
    // Records after the end are counted by the pass that begins there.
    let complete = matches!(ended, PassEnd::Complete);
    Ok(Pass { end, compacted: if complete { on_one_side } else { 0 }, ended })
}

/// Compares batch by batch. `reached` is the first offset that has not been compared.
async fn compare_batches(
    mut source: ComparedSide,
    mut destination: ComparedSide,
    reached: &mut i64,
    progress: &mut Reporter<'_>,
) -> client::Result<Option<Difference>> {
    loop {
        let theirs = source.batch().await?;
        let ours = destination.batch().await?;
        if let Some(difference) = Difference::of_batches(theirs, ours) {
            return Ok(Some(difference));
        }
        let Some(batch) = theirs else { return Ok(None) };
        *reached = batch.header.next_offset().0;
        progress.advance_to(*reached);
        source.skip_batch();
        destination.skip_batch();
    }
}

/// Compares record by record, and collects their keys.
async fn compare_records(
    mut source: ComparedSide,
    mut destination: ComparedSide,
    reached: &mut i64,
    keys: &mut ComparedKeys,
    progress: &mut Reporter<'_>,
) -> Result<Option<Difference>, Error> {
    loop {
        let theirs = source.record().await?;
        let ours = destination.record().await?;
        let offsets = theirs.iter().chain(&ours).map(|record| record.offset.0);
        let Some(offset) = offsets.min() else { return Ok(None) };
        let theirs = theirs.filter(|record| record.offset.0 == offset);
        let ours = ours.filter(|record| record.offset.0 == offset);
        match theirs.zip(ours).map(|(theirs, ours)| Difference::of_records(theirs, ours)) {
            Some(Some(difference)) => return Ok(Some(difference)),
            Some(None) => {}
            None => keys.on_one_side += 1,
        }
        theirs.map_or(Ok(()), |record| keys.add(Location::Source, record))?;
        ours.map_or(Ok(()), |record| keys.add(Location::Destination, record))?;
        let is_at_source = theirs.is_some();
        let is_at_destination = ours.is_some();
        if is_at_source {
            source.skip_record();
        }
        if is_at_destination {
            destination.skip_record();
        }
        *reached = offset + 1;
        progress.advance_to(*reached);
    }
}

impl PartitionFindings {
    /// Records which offsets the source has before and after the copy.
    fn note_uncopied(&mut self, bounds: Bounds) {
        let before = bounds.source_start..bounds.destination_start.min(bounds.source_end);
        let after = bounds.destination_end.max(bounds.source_start)..bounds.source_end;
        self.behind = (after.end - after.start).max(0);
        self.starts_later = !before.is_empty();
        self.not_copied = [before, after].into_iter().find(|range| !range.is_empty());
    }
}

/// Appends a range, or extends the last one if they touch.
fn add(ranges: &mut Vec<Range<i64>>, range: Range<i64>) {
    match ranges.last_mut() {
        _ if range.is_empty() => {}
        Some(last) if last.end == range.start => last.end = range.end,
        _ => ranges.push(range),
    }
}

/// Limits how often the progress of one partition is reported.
pub struct Reporter<'a> {
    on_progress: &'a dyn Fn(Range<i64>),
    end: i64,
    reported_at: Instant,
}

impl Reporter<'_> {
    /// `on_progress` receives the offsets that remain to be compared.
    pub fn new(on_progress: &dyn Fn(Range<i64>)) -> Reporter<'_> {
        Reporter { on_progress, end: 0, reported_at: Instant::now() }
    }

    fn advance_to(&mut self, offset: i64) {
        if self.reported_at.elapsed() >= PROGRESS_PERIOD {
            self.reported_at = Instant::now();
            (self.on_progress)(offset..self.end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_ranges_are_merged() {
        let mut findings = PartitionFindings::default();
        add(&mut findings.equal, 5..9);
        add(&mut findings.equal, 9..9);
        add(&mut findings.equal, 9..12);
        add(&mut findings.expired, 12..20);
        add(&mut findings.equal, 20..21);
        assert_eq!(findings.equal, [5..12, 20..21]);
        assert_eq!(findings.expired, std::slice::from_ref(&(12..20)));
    }
}
