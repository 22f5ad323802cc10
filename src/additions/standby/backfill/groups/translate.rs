//! Translates groups' committed offsets when backfilled records have other offsets at the source.
//!
//! A backfilled record's *number* is the count of records backfilled before it. At the source, it
//! follows from the producer sequence. On the standby, it follows from counting the records that a
//! group has yet to read. The translated offset is that of the source's record with the same
//! number.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use client::topic::Isolation;
use protocol::record::Record;

use super::counts::{Counts, OffsetPosition};
use super::retries;
use crate::backfill::checkpoint::{Checkpoint, SEQUENCES, records_between};
use crate::backfill::concurrency::concurrently;
use crate::backfill::error::Result;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::rules::placement::TranslatedOffset;
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::FailbackFailure;

/// Fetches are small, because the searches usually end in the first batch.
const FETCH_BYTES: i32 = 1 << 20;

/// How to translate the offsets that the checkpoint alone cannot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ShiftedOffsets {
    /// Search the source's log for the records.
    LookUp,
    /// Take the end of the backfilled records, because the source does not have them yet.
    Estimate,
}

/// Caches the results of earlier translations in a partition, so that it need not be read again.
#[derive(Default)]
pub struct Lookups {
    /// The checkpoint at the last translation.
    checkpoint: Checkpoint,
    /// The highest offset that is known to have a record between it and the divergence.
    highest_behind: Option<StandbyOffset>,
    counts: Counts,
    found: BTreeMap<StandbyOffset, TranslatedOffset>,
}

impl Lookups {
    /// Keeps the cached results only if the backfill has done nothing but append records since.
    fn advance_to(self, checkpoint: &Checkpoint) -> Lookups {
        let earlier = &self.checkpoint;
        let is_valid = earlier.start == checkpoint.start
            && earlier.origin == checkpoint.origin
            && earlier.equal_end == checkpoint.equal_end
            && earlier.producer_ids == checkpoint.producer_ids
            && earlier.known_offsets.losses() == checkpoint.known_offsets.losses()
            && earlier.retried == checkpoint.retried
            && earlier.next <= checkpoint.next;
        let kept = if is_valid { self } else { Lookups::default() };
        Lookups { checkpoint: checkpoint.clone(), ..kept }
    }
}

/// A backfilled record at the source.
struct BackfilledRecord {
    /// How many records were backfilled before it.
    number: i64,
    translation: TranslatedOffset,
}

/// The result of searching the source's log for a record.
#[derive(Default)]
struct Candidates {
    /// The first record at or after the lowest possible number.
    first: Option<BackfilledRecord>,
    /// The first record that has one of the possible numbers, and the wanted content.
    equal: Option<BackfilledRecord>,
}

/// Translates committed offsets of one partition.
pub async fn translate(
    partition: &PartitionPair,
    offsets: BTreeSet<StandbyOffset>,
    shifted: ShiftedOffsets,
) -> Result<BTreeMap<StandbyOffset, TranslatedOffset>> {
    despite_deletions(async || try_translate(partition, offsets.clone(), shifted).await).await
}

async fn try_translate(
    partition: &PartitionPair,
    offsets: BTreeSet<StandbyOffset>,
    shifted: ShiftedOffsets,
) -> Result<BTreeMap<StandbyOffset, TranslatedOffset>> {
    let checkpoint = &partition.checkpoint;
    let highest = partition.newer_records_start().unwrap_or(SourceOffset::MAX);
    if highest == checkpoint.start.same_at_source() {
        // No offset shows whether a group has read those records, or the lost ones in their place.
        return Ok(offsets
            .into_iter()
            .map(|offset| {
                (offset, TranslatedOffset::exact(offset.same_at_source()).at_most(highest))
            })
            .collect());
    }
    let mut lookups = partition.lookups.take().advance_to(checkpoint);
    let caught_up = lowest_caught_up(partition, &offsets, &mut lookups).await?;
    let effective = |offset: StandbyOffset| {
        if offset < caught_up { offset } else { offset.max(checkpoint.start) }
    };
    let estimate = (shifted == ShiftedOffsets::Estimate).then(|| checkpoint.tail());
    let mut translations = BTreeMap::new();
    let mut to_look_up = BTreeSet::new();
    for offset in offsets.iter().copied().map(effective) {
        if let Some(translated) = checkpoint.translate(offset).or(estimate) {
            translations.insert(offset, TranslatedOffset::exact(translated));
        } else if let Some(found) = lookups.found.get(&offset) {
            translations.insert(offset, *found);
        } else {
            to_look_up.insert(offset);
        }
    }
    let found = Box::pin(look_up(partition, to_look_up, &mut lookups.counts)).await?;
    lookups.found.extend(found.iter().copied());
    partition.lookups.set(lookups);
    translations.extend(found);
    Box::pin(lower_to_retries(partition, &mut translations, shifted)).await?;
    for translation in translations.values_mut() {
        *translation = translation.at_most(highest);
    }
    Ok(offsets.into_iter().map(|offset| (offset, translations[&effective(offset)])).collect())
}

/// Moves each group in front of the source's copies of the retried records that it has not read.
async fn lower_to_retries(
    partition: &PartitionPair,
    translations: &mut BTreeMap<StandbyOffset, TranslatedOffset>,
    shifted: ShiftedOffsets,
) -> Result<()> {
    let checkpoint = &partition.checkpoint;
    let Some(end) = retries::end(checkpoint) else { return Ok(()) };
    let has_unread = translations.range(..end).next().is_some();
    let first = if has_unread { first_backfilled(partition, end).await? } else { end };
    for (&offset, translation) in translations {
        let unread = retries::first_unread(checkpoint, offset);
        if let Some(unread) = unread.filter(|unread| *unread < translation.offset) {
            *translation = TranslatedOffset::exact(translation.offset).at_most(unread);
        }
        translation.repeats_around_retries = match shifted {
            ShiftedOffsets::LookUp => {
                retries::repeats(checkpoint, first, offset, translation.offset)
            }
            ShiftedOffsets::Estimate => retries::may_repeat(checkpoint, first, offset),
        };
    }
    Ok(())
}

/// The lowest offset on the standby that may have a record to backfill, but at most `end`.
async fn first_backfilled(partition: &PartitionPair, end: StandbyOffset) -> Result<StandbyOffset> {
    let checkpoint = &partition.checkpoint;
    if let Some(stranded) = checkpoint.first_stranded {
        return Ok(stranded);
    }
    if checkpoint.start < partition.standby.start().await? {
        return Ok(checkpoint.start);
    }
    let mut chunks = partition.chunks(checkpoint.start..end).with_fetch_bytes(FETCH_BYTES);
    Ok(chunks.next().await?.map_or(end, |chunk| chunk[0].offset()))
}

/// Finds the lowest of `offsets` with no records between it and the point where the logs diverge.
/// A group at such an offset has caught up, so it also skips the records that only the source has,
/// and the second copies of stranded records.
async fn lowest_caught_up(
    partition: &PartitionPair,
    offsets: &BTreeSet<StandbyOffset>,
    lookups: &mut Lookups,
) -> Result<StandbyOffset> {
    let mut caught_up = partition.checkpoint.start;
    if !partition.checkpoint.has_exported() && partition.checkpoint.first_stranded.is_none() {
        return Ok(caught_up);
    }
    for &offset in offsets.range(..partition.checkpoint.start).rev() {
        let unread = partition.standby.reader(offset..caught_up, Isolation::Committed);
        if Some(offset) <= lookups.highest_behind
            || offset < partition.standby.start().await?
            || unread.with_fetch_bytes(FETCH_BYTES).next().await?.is_some()
        {
            lookups.highest_behind = lookups.highest_behind.max(Some(offset));
            break;
        }
        if partition.topic.is_compacted && removed_offsets(partition, offset..caught_up).await? > 0
        {
            break;
        }
        caught_up = offset;
    }
    Ok(caught_up)
}

/// Translates offsets by reading both logs.
async fn look_up(
    partition: &PartitionPair,
    offsets: BTreeSet<StandbyOffset>,
    counts: &mut Counts,
) -> Result<Vec<(StandbyOffset, TranslatedOffset)>> {
    let topic = &partition.topic;
    let Some(&lowest) = offsets.first() else { return Ok(Vec::new()) };
    // Only a count of all shifted records shows whether compaction has removed some since.
    let from = if topic.is_compacted { partition.checkpoint.equal_end } else { lowest };
    let log_start = partition.standby.start().await?;
    counts.extend(partition, from, log_start).await?;
    let positions = counts.locate(partition, offsets, log_start).await?;
    let source = SourceSearch { partition, log_start: partition.source.start().await? };
    let searches = positions.into_iter().map(async |position| {
        let next = source.find_next(&position).await?;
        let may_lack_records = topic.is_compacted || position.offset < log_start;
        let translation = if may_lack_records {
            source.step_back(&position, next).await?
        } else {
            next.translation
        };
        Ok((position.offset, translation))
    });
    concurrently(searches).await
}

/// How many of these offsets have neither a record nor a marker on the standby any more.
pub async fn removed_offsets(
    partition: &PartitionPair,
    offsets: Range<StandbyOffset>,
) -> Result<i64> {
    let kept = offsets.start.max(partition.standby.start().await?)..offsets.end;
    let mut reader = partition
        .standby
        .reader(kept.clone(), Isolation::Uncommitted)
        .with_fetch_bytes(FETCH_BYTES);
    let mut removed = offsets.end - offsets.start;
    while let Some(batch) = reader.next().await? {
        for record in batch.records()? {
            if kept.contains(&record?.offset.into()) {
                removed -= 1;
            }
        }
    }
    Ok(removed)
}

/// Searches a partition's log at the source for backfilled records.
struct SourceSearch<'a> {
    partition: &'a PartitionPair,
    log_start: SourceOffset,
}

impl SourceSearch<'_> {
    /// Finds the source's copy of the record that a group at `position` reads next.
    async fn find_next(&self, position: &OffsetPosition) -> Result<BackfilledRecord> {
        let checkpoint = &self.partition.checkpoint;
        let highest = checkpoint.records - position.unread;
        let Some(record) = position.next_record.as_deref() else {
            let translation = TranslatedOffset::exact(checkpoint.tail());
            return Ok(BackfilledRecord { number: highest, translation });
        };
        let lowest = if self.partition.topic.is_compacted {
            // Compaction may have removed later records, but at most one for each offset.
            let offsets_left = checkpoint.next - StandbyOffset::from(record.offset);
            let known_before = checkpoint.records_below_equal_end() + position.records_before;
            known_before.max(checkpoint.records - offsets_left)
        } else {
            highest
        };
        self.find(lowest..=highest, Some(record)).await
    }

    /// Between a position and its next record, the standby may have removed records that it had
    /// backfilled, and that the source still holds. The group has not read them, so it goes back
    /// by one record for each offset that is empty on the standby.
    async fn step_back(
        &self,
        position: &OffsetPosition,
        next: BackfilledRecord,
    ) -> Result<TranslatedOffset> {
        let checkpoint = &self.partition.checkpoint;
        let lowest = checkpoint.records_below_equal_end() + position.records_before;
        if next.number <= lowest {
            return Ok(next.translation);
        }
        let next_record = position.next_record.as_ref();
        let end =
            next_record.map_or(checkpoint.after_last_on_standby, |record| record.offset.into());
        let removed = removed_offsets(self.partition, position.offset..end).await?;
        if removed == 0 {
            return Ok(next.translation);
        }
        let number = (next.number - removed).max(lowest);
        let found = self.find(number..=number, None).await?;
        Ok(TranslatedOffset { is_exact: false, ..found.translation })
    }

    /// Finds the copy of `wanted` among the backfilled records with these numbers. If `wanted` is
    /// `None` or its copy was deleted, returns the first record at or after the lowest number.
    async fn find(
        &self,
        numbers: RangeInclusive<i64>,
        wanted: Option<&Record>,
    ) -> Result<BackfilledRecord> {
        let checkpoint = &self.partition.checkpoint;
        let lowest = *numbers.start();
        let is_number_known = lowest == *numbers.end();
        // The record cannot be below this offset, because each earlier record takes an offset.
        let from = checkpoint.first_shifted() + (lowest - checkpoint.equal_records);
        // If the source has nothing else among the backfilled records, there is no need to search.
        let is_dense = checkpoint.after_last - from == checkpoint.records - lowest;
        if is_dense && is_number_known && from >= self.log_start {
            return Ok(BackfilledRecord {
                number: lowest,
                translation: TranslatedOffset::exact(from),
            });
        }

        let offsets = from.max(self.log_start)..checkpoint.after_last;
        let may_be_gone = offsets.is_empty() || self.partition.topic.is_compacted;
        let candidates = self.search(offsets, numbers, wanted).await?;
        if let Some(equal) = candidates.equal {
            return Ok(equal);
        }
        let first = match candidates.first {
            Some(first) => first,
            None if may_be_gone => BackfilledRecord {
                number: checkpoint.records,
                translation: TranslatedOffset::exact(checkpoint.after_last),
            },
            None => {
                let offset = from.get();
                return Err(FailbackFailure::BackfilledRecordsMissing { offset }.into());
            }
        };
        let translation = TranslatedOffset {
            is_exact: is_number_known,
            deleted: if from < self.log_start { first.number - lowest } else { 0 },
            ..first.translation
        };
        Ok(BackfilledRecord { number: lowest, translation })
    }

    /// Reads the backfilled records at `offsets`, up to the last of `numbers`.
    async fn search(
        &self,
        offsets: Range<SourceOffset>,
        numbers: RangeInclusive<i64>,
        wanted: Option<&Record>,
    ) -> Result<Candidates> {
        let PartitionPair { source, checkpoint, .. } = self.partition;
        let mut reader =
            source.reader(offsets, Isolation::Committed).with_fetch_bytes(FETCH_BYTES);
        let mut candidates = Candidates::default();
        while let Some(batch) = reader.next().await? {
            let header = batch.header;
            if !checkpoint.is_backfilled(&header) {
                continue;
            }
            // Sequences wrap around, so take the number that is nearest to the wanted ones.
            let window_start = numbers.start() - SEQUENCES / 2;
            let base_number = window_start + records_between(window_start, header.base_sequence);
            for record in batch.records()? {
                let record = record?;
                let number = base_number + (record.offset.0 - header.base_offset.0);
                let translation = TranslatedOffset::exact(record.offset.into());
                if number >= *numbers.start() {
                    candidates.first.get_or_insert(BackfilledRecord { number, translation });
                }
                let is_equal = wanted.is_some_and(|wanted| self.is_copy_of(&record, wanted));
                if numbers.contains(&number) && is_equal {
                    match &mut candidates.equal {
                        None => candidates.equal = Some(BackfilledRecord { number, translation }),
                        // Keep the first of identical records, so that the group skips nothing.
                        Some(earlier) => earlier.translation.is_exact = false,
                    }
                }
                if number >= *numbers.end() {
                    return Ok(candidates);
                }
            }
        }
        Ok(candidates)
    }

    fn is_copy_of(&self, record: &Record, original: &Record) -> bool {
        record.key == original.key
            && record.value == original.value
            && (self.partition.topic.has_append_time || record.timestamp == original.timestamp)
    }
}
