//! Finds out how a source batch differs from the local batch at the same position.

use mirror::overlap::different_fields;
use protocol::batch::RecordBatch;
use protocol::ids::LeaderEpoch;
use protocol::record::Record;

/// One of the two clusters that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    Source,
    Destination,
}

/// The first difference of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The first offset that differs.
    pub offset: i64,
    /// The ways in which the two logs differ; never empty.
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
        destination: LeaderEpoch,
    },
    /// The records are equal but their batches are not, for example in their compression.
    Checksum {
        source: u32,
        destination: u32,
    },
    /// The names of the fields that differ between the two records.
    Fields(Vec<&'static str>),
    /// The batch has more records at this location.
    LongerBatch(Location),
    UnreadableBatch,
    UnreadableRecord,
    /// The record gives its key a value on only one side of a compacted topic.
    MissingRecord,
}

impl Difference {
    pub fn new(offset: i64, mismatch: Mismatch) -> Difference {
        Difference { offset, mismatches: vec![mismatch] }
    }

    /// Compares the next batch of both sides; `None` stands for the end of the compared range.
    pub fn of_batches(
        source: Option<&RecordBatch>,
        destination: Option<&RecordBatch>,
    ) -> Option<Difference> {
        match (source, destination) {
            (None, None) => None,
            (Some(source), None) => Some(extra_batch(source, i64::MAX, Location::Source)),
            (None, Some(destination)) => {
                Some(extra_batch(destination, i64::MAX, Location::Destination))
            }
            (Some(source), Some(destination)) if source.bytes == destination.bytes => None,
            (Some(source), Some(destination)) => Some(of_unequal_batches(source, destination)),
        }
    }

    /// Compares two records that should be the same.
    pub(super) fn of_records(source: &Record, destination: &Record) -> Option<Difference> {
        let fields = different_fields(source, destination);
        let offset = source.offset.0.min(destination.offset.0);
        (!fields.is_empty()).then(|| Difference::new(offset, Mismatch::Fields(fields)))
    }
}

fn of_unequal_batches(source: &RecordBatch, destination: &RecordBatch) -> Difference {
    let theirs = &source.header;
    let ours = &destination.header;
    if theirs.base_offset < ours.base_offset {
        return extra_batch(source, ours.base_offset.0, Location::Source);
    }
    if ours.base_offset < theirs.base_offset {
        return extra_batch(destination, theirs.base_offset.0, Location::Destination);
    }
    let mut offset = ours.base_offset.0;
    let mut mismatches = Vec::new();
    if theirs.is_control() != ours.is_control() {
        let location = if ours.is_control() { Location::Destination } else { Location::Source };
        mismatches.push(Mismatch::ControlRecord(location));
    }
    if theirs.leader_epoch != ours.leader_epoch {
        mismatches.push(Mismatch::LeaderEpoch {
            source: theirs.leader_epoch,
            destination: ours.leader_epoch,
        });
    }
    if let Some(record) = first_different_record(source, destination) {
        offset = record.offset;
        mismatches.extend(record.mismatches);
    }
    if mismatches.is_empty() {
        mismatches.push(Mismatch::Checksum { source: theirs.crc, destination: ours.crc });
    }
    Difference { offset, mismatches }
}

/// A batch that only one side has, up to where the other side's next batch begins.
fn extra_batch(batch: &RecordBatch, other_base: i64, location: Location) -> Difference {
    let last_offset = batch.header.last_offset().0.min(other_base.saturating_sub(1));
    Difference::new(batch.header.base_offset.0, Mismatch::ExtraOffsets { location, last_offset })
}

fn first_different_record(source: &RecordBatch, destination: &RecordBatch) -> Option<Difference> {
    let base_offset = destination.header.base_offset.0;
    let (Ok(mut source), Ok(mut destination)) = (source.records(), destination.records()) else {
        return Some(Difference::new(base_offset, Mismatch::UnreadableBatch));
    };
    let longer =
        |extra: Record, location| Difference::new(extra.offset.0, Mismatch::LongerBatch(location));
    loop {
        match (source.next(), destination.next()) {
            (None, None) => return None,
            (Some(Ok(source)), Some(Ok(destination))) => {
                if let Some(difference) = Difference::of_records(&source, &destination) {
                    return Some(difference);
                }
            }
            (Some(Ok(extra)), None) => return Some(longer(extra, Location::Source)),
            (None, Some(Ok(extra))) => return Some(longer(extra, Location::Destination)),
            _ => return Some(Difference::new(base_offset, Mismatch::UnreadableRecord)),
        }
    }
}
