//! Caches whether a client's batch is a retry of a mirrored batch. The comparison makes the single
//! writer thread read and decompress the mirrored batch, so a client must not be able to cause it
//! again and again.

use std::collections::BTreeMap;

use protocol::batch::{HEADER_BYTES, RecordBatch, TimestampType, crc32c};
use protocol::ids::Offset;

use crate::error::Error;

/// The maximum number of different client batches that are compared with one mirrored batch. Any
/// further batch is assumed not to be a retry. Only two producers have a reason to send such a
/// batch: the original producer, and a producer that has the same id in this cluster.
const COMPARISONS_MAX: usize = 4;

/// The cache of one log. It stays small, because only the last batches of mirrored producers are
/// ever compared.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    /// How often the log had been truncated when the results were cached. After another
    /// truncation, an offset may hold a different batch.
    truncations: u64,
    /// The results, by the offset of the mirrored batch and the checksum of the client's batch.
    results: BTreeMap<Offset, BTreeMap<u32, bool>>,
}

impl Comparisons {
    /// Whether `sent` repeats the mirrored batch at `offset`. Calls `compare` unless the result is
    /// cached.
    pub(super) fn is_retry(
        &mut self,
        truncations: u64,
        offset: Offset,
        sent: &RecordBatch,
        compare: impl FnOnce() -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        if self.truncations != truncations {
            self.truncations = truncations;
            self.results.clear();
        }
        let checksum = match sent.header.timestamp_type() {
            TimestampType::CreateTime => sent.header.crc,
            // The append time in the header differs for each attempt, so leave the header out.
            TimestampType::LogAppendTime => crc32c(&sent.bytes[HEADER_BYTES..]),
        };
        let results = self.results.entry(offset).or_default();
        if !results.contains_key(&checksum) && results.len() < COMPARISONS_MAX {
            results.insert(checksum, compare()?);
        }
        Ok(results.get(&checksum) == Some(&true))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use protocol::batch::BatchBuilder;
    use protocol::ids::TimestampMs;

    use super::*;

    #[test]
    fn reads_of_a_mirrored_batch_are_cached_and_limited_until_a_truncation() {
        let mut comparisons = Comparisons::default();
        let reads = Cell::new(0);
        let mut is_retry = |truncations, value: u8, now| {
            let mut batch = BatchBuilder::new();
            batch.append(TimestampMs(1), None, Some(&[value]), &[]);
            let batch = RecordBatch::parse(batch.build()).unwrap();
            let sent = batch.with_timestamps(TimestampType::LogAppendTime, TimestampMs(now));
            let compare = || {
                reads.set(reads.get() + 1);
                Ok(value == 0)
            };
            comparisons.is_retry(truncations, Offset(7), &sent, compare).unwrap()
        };
        for now in 0..10 {
            assert!(is_retry(0, 0, now));
            assert_eq!(reads.get(), 1);
        }
        assert!((1..10).all(|value| !is_retry(0, value, 0)));
        assert!(is_retry(0, 0, 0));
        assert_eq!(reads.get(), COMPARISONS_MAX);
        assert!(is_retry(1, 0, 0));
        assert_eq!(reads.get(), COMPARISONS_MAX + 1);
    }
}
