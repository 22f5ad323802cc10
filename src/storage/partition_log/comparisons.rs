//! Remembers whether batches of clients were retries of mirrored ones. To find that out, the
//! writer of all logs reads and decompresses the copy, so no client may have it repeated at will.

use std::collections::BTreeMap;

use protocol::batch::{HEADER_BYTES, RecordBatch, TimestampType, crc32c};
use protocol::ids::Offset;

use crate::error::Error;

/// How many different batches are compared with one copy; further ones count as new. Only its own
/// producer has a reason to send one, and a producer with the same id in this cluster.
const COMPARISONS_MAX: usize = 4;

/// It has entries only for the last batches of mirrored producers.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    /// The log's count of truncations. After another, an offset may hold a different batch.
    truncations: u64,
    /// By the offset of the copy, and the checksum of what was sent.
    results: BTreeMap<Offset, BTreeMap<u32, bool>>,
}

impl Comparisons {
    /// The result of `compare` for the copy at `offset`, which is called only the first time.
    pub(super) fn is_retry(
        &mut self,
        truncations: u64,
        offset: Offset,
        sent: &RecordBatch,
        compare: impl FnOnce() -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        if std::mem::replace(&mut self.truncations, truncations) != truncations {
            self.results.clear();
        }
        let checksum = match sent.header.timestamp_type() {
            TimestampType::CreateTime => sent.header.crc,
            // Each attempt has another time in its header.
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
    use protocol::batch::BatchBuilder;
    use protocol::ids::TimestampMs;

    use super::*;

    #[test]
    fn copy_is_read_a_few_times_at_most_until_the_log_is_truncated() {
        let (mut comparisons, mut reads) = (Comparisons::default(), 0);
        let mut send = |truncations, value: u8, now| {
            let mut batch = BatchBuilder::new();
            batch.append(TimestampMs(1), None, Some(&[value]), &[]);
            let batch = RecordBatch::parse(batch.build()).unwrap();
            let sent = batch.with_timestamps(TimestampType::LogAppendTime, TimestampMs(now));
            let compare = || {
                reads += 1;
                Ok(value == 0)
            };
            (comparisons.is_retry(truncations, Offset(7), &sent, compare).unwrap(), reads)
        };
        assert!((0..10).all(|now| send(0, 0, now) == (true, 1)));
        assert!((1..10).all(|value| !send(0, value, 0).0));
        assert_eq!(send(0, 0, 0), (true, COMPARISONS_MAX));
        assert_eq!(send(1, 0, 0), (true, COMPARISONS_MAX + 1));
    }
}
