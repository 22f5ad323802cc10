//! Compares the records that two logs have at the same offsets. It does no I/O.
//!
//! A leader epoch is unique only within a cluster. After failovers, two clusters can have written
//! different records in epochs of the same number, and only the records distinguish them.

mod search;
mod union;

use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::control::ControlRecord;
use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use protocol::record::Record;

pub use search::{Conclusion, OverlapSearch, Probe, ProbeSample};
pub use union::{LogUnion, UnionError, UnionInput};

/// The result of comparing a range of offsets in two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// No offset has a record on both sides, for example after compaction: nothing is known.
    Nothing,
    /// The records are the same wherever both sides have one.
    Same,
    /// At least one offset has different records.
    Different,
}

/// Compares a batch of another log with one of ours, as far as they lie below `end`.
///
/// # Errors
/// One of them is damaged.
pub fn compare(
    theirs: &RecordBatch,
    ours: &RecordBatch,
    end: Offset,
) -> Result<Overlap, batch::Error> {
    if ends_gap(theirs) || ends_gap(ours) {
        return Ok(Overlap::Nothing);
    }
    if theirs.bytes == ours.bytes && theirs.header.record_count > 0 {
        return Ok(Overlap::Same);
    }
    // A damaged response must not pass for different records.
    theirs.verify_crc()?;
    let has_other_writer = writer(&theirs.header) != writer(&ours.header);
    let mut theirs = records_below(theirs, end)?.peekable();
    let mut overlap = Overlap::Nothing;
    for ours in records_below(ours, end)? {
        let ours = ours?;
        while theirs
            .next_if(|record| record.as_ref().is_ok_and(|record| record.offset < ours.offset))
            .is_some()
        {}
        let Some(same_offset) =
            theirs.next_if(|record| !matches!(record, Ok(record) if record.offset > ours.offset))
        else {
            continue;
        };
        let same_offset = same_offset?;
        if has_other_writer || !different_fields(&same_offset, &ours).is_empty() {
            return Ok(Overlap::Different);
        }
        overlap = Overlap::Same;
    }
    Ok(overlap)
}

/// Whether a batch is the control record that ends a gap. It stands for records that its log
/// lacks. Another replica may have copied them.
#[must_use]
pub fn ends_gap(batch: &RecordBatch) -> bool {
    batch.header.is_control()
        && matches!(ControlRecord::of_batch(batch), Ok(Some(ControlRecord::MirrorGap { .. })))
}

/// The header fields that identify a batch's writer. Neither copying nor compaction changes them.
fn writer(header: &BatchHeader) -> (LeaderEpoch, ProducerId, ProducerEpoch, bool) {
    (header.leader_epoch, header.producer_id, header.producer_epoch, header.is_control())
}

/// The records below `end`. They are decoded lazily, because a small compressed batch can hold
/// millions of records and headers.
fn records_below(
    batch: &RecordBatch,
    end: Offset,
) -> Result<impl Iterator<Item = Result<Record, batch::Error>>, batch::Error> {
    let base_offset = batch.header.base_offset;
    let below = batch
        .records()?
        .take_while(move |record| !matches!(record, Ok(record) if record.offset >= end));
    Ok(below
        .map(move |record| record.map_err(|source| batch::Error::Record { base_offset, source })))
}

/// The names of the fields in which two records differ.
#[must_use]
pub fn different_fields(first: &Record, second: &Record) -> Vec<&'static str> {
    let fields = [
        ("offset", first.offset != second.offset),
        ("timestamp", first.timestamp != second.timestamp),
        ("key", first.key != second.key),
        ("value", first.value != second.value),
        ("headers", first.headers != second.headers),
    ];
    fields.iter().filter(|(_, differs)| *differs).map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::compression::Compression;
    use protocol::ids::{Sequence, TimestampMs};

    use super::*;

    const END: Offset = Offset(100);

    fn batch(base: i64, epoch: i32, values: &[&str]) -> BatchBuilder {
        let mut builder =
            BatchBuilder::new().base_offset(Offset(base)).leader_epoch(LeaderEpoch(epoch));
        for value in values {
            builder = builder.record(TimestampMs(5), None, Some(value.as_bytes()));
        }
        builder
    }

    fn overlap(theirs: &BatchBuilder, ours: &BatchBuilder, end: Offset) -> Overlap {
        compare(&theirs.build_batch(), &ours.build_batch(), end).unwrap()
    }

    #[test]
    fn same_records_match_regardless_of_batching() {
        let ours = batch(10, 3, &["a", "b", "c"]);
        assert_eq!(overlap(&ours, &ours, END), Overlap::Same);
        let packed = ours.clone().compression(Compression::Gzip);
        assert_eq!(overlap(&packed, &ours, END), Overlap::Same);
        assert_eq!(overlap(&batch(11, 3, &["b", "c", "d"]), &ours, END), Overlap::Same);
        let theirs = batch(10, 3, &["a", "b", "c"]).build_batch();
        let kept = theirs.filtered(|record| record.offset == Offset(11)).unwrap();
        let compacted = kept.build(None).unwrap();
        assert_eq!(compare(&compacted, &ours.build_batch(), END).unwrap(), Overlap::Same);
    }

    #[test]
    fn one_different_record_is_a_mismatch() {
        let ours = batch(10, 3, &["a", "b", "c"]);
        assert_eq!(overlap(&batch(10, 3, &["a", "b", "x"]), &ours, END), Overlap::Different);
        assert_eq!(overlap(&batch(10, 2, &["a", "b", "c"]), &ours, END), Overlap::Different);
        let producer = |id| {
            let epoch = ProducerEpoch(0);
            let first = Sequence(0);
            batch(10, 3, &["a"]).producer(ProducerId(id), epoch, first)
        };
        assert_eq!(overlap(&producer(7), &producer(8), END), Overlap::Different);
    }

    #[test]
    fn only_common_offsets_below_the_end_are_compared() {
        let ours = batch(10, 3, &["a", "b", "c"]);
        assert_eq!(overlap(&batch(13, 3, &["x"]), &ours, END), Overlap::Nothing);
        assert_eq!(overlap(&batch(10, 3, &["a", "b", "x"]), &ours, Offset(12)), Overlap::Same);
        assert_eq!(overlap(&batch(12, 3, &["x"]), &ours, Offset(12)), Overlap::Nothing);
        let emptied = ours.build_batch().emptied();
        assert_eq!(compare(&emptied, &emptied, END).unwrap(), Overlap::Nothing);
    }

    #[test]
    fn damaged_batch_is_inconclusive() {
        let ours = batch(10, 3, &["a", "b", "c"]).build_batch();
        let mut bytes = ours.bytes.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        let damaged = RecordBatch::parse(bytes.into()).unwrap();
        assert!(matches!(compare(&damaged, &ours, END), Err(batch::Error::WrongChecksum { .. })));
    }
}
