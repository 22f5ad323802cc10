//! Finds out how a source batch differs from the local batch at the same position.

use mirror::overlap::different_fields;
use protocol::batch::RecordBatch;
use protocol::ids::LeaderEpoch;
use protocol::record::Record;

/// One of the two clusters that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    Source,
    Here,
}

/// The first difference of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The first offset that differs.
    pub offset: i64,
    /// What differs there; never empty.
    pub mismatches: Vec<Mismatch>,
}

/// One way in which the two logs differ at an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// Only the source has the partition.
    MissingPartition,
    /// The offsets from the difference up to `last_offset` exist only at `location`.
    ExtraOffsets {
        location: Location,
        last_offset: i64,
    },
    /// The record is a control record only at this location.
    ControlRecord(Location),
    LeaderEpoch {
        source: LeaderEpoch,
        here: LeaderEpoch,
    },
    /// The records are equal but their batches are not, for example in their compression.
    Checksum {
        source: u32,
        here: u32,
    },
    /// The names of the fields that differ between the two records.
    Fields(Vec<&'static str>),
    /// The batch has more records at this location.
    LongerBatch(Location),
    UnreadableBatch,
    UnreadableRecord,
    /// One side of a compacted topic lacks the record, although no later record has its key.
    MissingRecord,
}

impl Difference {
    pub fn new(offset: i64, mismatch: Mismatch) -> Difference {
        Difference { offset, mismatches: vec![mismatch] }
    }

    /// Compares the next batch of both sides; `None` stands for the end of the compared range.
    pub fn of_batches(
        source: Option<&RecordBatch>,
        here: Option<&RecordBatch>,
    ) -> Option<Difference> {
        match (source, here) {
            (None, None) => None,
            (Some(source), None) => Some(extra_batch(source, i64::MAX, Location::Source)),
            (None, Some(here)) => Some(extra_batch(here, i64::MAX, Location::Here)),
            (Some(source), Some(here)) if source.bytes == here.bytes => None,
            (Some(source), Some(here)) => Some(of_unequal_batches(source, here)),
        }
    }

    /// Compares two records that should be the same.
    pub(super) fn of_records(source: &Record, here: &Record) -> Option<Difference> {
        let fields = different_fields(source, here);
        let offset = source.offset.0.min(here.offset.0);
        (!fields.is_empty()).then(|| Difference::new(offset, Mismatch::Fields(fields)))
    }
}

fn of_unequal_batches(source: &RecordBatch, here: &RecordBatch) -> Difference {
    let theirs = &source.header;
    let ours = &here.header;
    if theirs.base_offset < ours.base_offset {
        return extra_batch(source, ours.base_offset.0, Location::Source);
    }
    if ours.base_offset < theirs.base_offset {
        return extra_batch(here, theirs.base_offset.0, Location::Here);
    }
    let mut offset = ours.base_offset.0;
    let mut mismatches = Vec::new();
    if theirs.is_control() != ours.is_control() {
        let location = if ours.is_control() { Location::Here } else { Location::Source };
        mismatches.push(Mismatch::ControlRecord(location));
    }
    if theirs.leader_epoch != ours.leader_epoch {
        mismatches
            .push(Mismatch::LeaderEpoch { source: theirs.leader_epoch, here: ours.leader_epoch });
    }
    if let Some(record) = first_different_record(source, here) {
        offset = record.offset;
        mismatches.extend(record.mismatches);
    }
    if mismatches.is_empty() {
        mismatches.push(Mismatch::Checksum { source: theirs.crc, here: ours.crc });
    }
    Difference { offset, mismatches }
}

/// A batch that only one side has, up to where the other side's next batch begins.
fn extra_batch(batch: &RecordBatch, other_base: i64, location: Location) -> Difference {
    let last_offset = batch.header.last_offset().0.min(other_base.saturating_sub(1));
    Difference::new(batch.header.base_offset.0, Mismatch::ExtraOffsets { location, last_offset })
}

fn first_different_record(source: &RecordBatch, here: &RecordBatch) -> Option<Difference> {
    let base_offset = here.header.base_offset.0;
    let (Ok(mut source), Ok(mut here)) = (source.records(), here.records()) else {
        return Some(Difference::new(base_offset, Mismatch::UnreadableBatch));
    };
    let longer =
        |extra: Record, location| Difference::new(extra.offset.0, Mismatch::LongerBatch(location));
    loop {
        match (source.next(), here.next()) {
            (None, None) => return None,
            (Some(Ok(source)), Some(Ok(here))) => {
                if let Some(difference) = Difference::of_records(&source, &here) {
                    return Some(difference);
                }
            }
            (Some(Ok(extra)), None) => return Some(longer(extra, Location::Source)),
            (None, Some(Ok(extra))) => return Some(longer(extra, Location::Here)),
            _ => return Some(Difference::new(base_offset, Mismatch::UnreadableRecord)),
        }
    }
}
