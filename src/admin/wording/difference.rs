//! Puts a difference between a partition and its source into words.

use operations::verify::{Difference, Location, Mismatch};

/// A sentence that names the partition and the offset too.
pub fn line(topic: &str, partition: i32, difference: &Difference) -> String {
    let offset = difference.offset;
    format!("{topic}-{partition} differs from offset {offset} on: {}", describe(difference))
}

/// Names the difference, such as `another value`.
pub fn describe(difference: &Difference) -> String {
    let phrases = difference.mismatches.iter().map(|mismatch| phrase(mismatch, difference.offset));
    phrases.collect::<Vec<_>>().join("; ")
}

fn phrase(mismatch: &Mismatch, offset: i64) -> String {
    match mismatch {
        Mismatch::MissingPartition => "the partition exists only at the source".to_owned(),
        Mismatch::ExtraOffsets { location, last_offset } => {
            format!("offsets {offset} to {last_offset} exist only {}", place(*location))
        }
        Mismatch::ControlRecord(location) => {
            format!("only {} it is a control record", place(*location))
        }
        Mismatch::LeaderEpoch { source, destination } => {
            format!("leader epoch {source} at the source, {destination} on the destination")
        }
        Mismatch::Checksum { source, destination } => format!(
            "the same records in another batch (CRC {source:08x} at the source, \
             {destination:08x} on the destination)"
        ),
        Mismatch::Fields(fields) => format!("another {}", fields.join(", ")),
        Mismatch::LongerBatch(location) => format!("the batch is longer {}", place(*location)),
        Mismatch::UnreadableBatch => "the records of one side cannot be read".to_owned(),
        Mismatch::UnreadableRecord => "a record of one side cannot be read".to_owned(),
        Mismatch::MissingRecord => {
            "the record is missing or deleted on one side, and no later one has its key".to_owned()
        }
    }
}

fn place(location: Location) -> &'static str {
    match location {
        Location::Source => "at the source",
        Location::Destination => "on the destination",
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::compression::Compression;
    use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

    use super::*;

    fn batch(base: i64, epoch: i32, values: &[&str]) -> BatchBuilder {
        let mut builder =
            BatchBuilder::new().base_offset(Offset(base)).leader_epoch(LeaderEpoch(epoch));
        for value in values {
            builder = builder.record(TimestampMs(5), None, Some(value.as_bytes()));
        }
        builder
    }

    fn different(source: &BatchBuilder, destination: &BatchBuilder) -> (i64, String) {
        let found =
            Difference::of_batches(Some(&source.build_batch()), Some(&destination.build_batch()))
                .unwrap();
        (found.offset, describe(&found))
    }

    #[test]
    fn first_difference_is_reported() {
        let source = batch(10, 3, &["a", "b", "c"]);
        let same = source.build_batch();
        assert_eq!(Difference::of_batches(Some(&same), Some(&same.clone())), None);
        assert_eq!(
            different(&source, &batch(10, 3, &["a", "x", "c"])),
            (11, "another value".to_owned())
        );
        assert_eq!(
            different(&source, &batch(10, 4, &["a", "b"])),
            (
                12,
                "leader epoch 3 at the source, 4 on the destination; the batch is longer at the \
                 source"
                    .to_owned()
            )
        );
        assert_eq!(
            different(&source, &batch(12, 3, &["c"])),
            (10, "offsets 10 to 11 exist only at the source".to_owned())
        );
        let packed = source.clone().compression(Compression::Gzip);
        let (offset, what) = different(&source, &packed);
        assert!(offset == 10 && what.starts_with("the same records in another batch"), "{what}");
    }

    #[test]
    fn log_that_ends_early_on_one_side_is_a_difference() {
        let more = batch(7, 0, &["a"]).build_batch();
        let what = describe(&Difference::of_batches(None, Some(&more)).unwrap());
        assert_eq!(what, "offsets 7 to 7 exist only on the destination");
        assert_eq!(Difference::of_batches(None, None), None);
    }
}
