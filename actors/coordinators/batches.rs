//! Encodes a coordinator's records and transaction markers as batches for its log.

use bytes::{Bytes, BytesMut};
use coordinator::{CoordinatorRecord, TransactionalAppend};
use protocol::batch::BatchBuilder;
use protocol::control::end_transaction_marker;
use protocol::ids::{Sequence, TimestampMs};
use protocol::transaction::TransactionGuard;

/// Record bytes in a batch before the next one is started.
const BATCH_RECORD_BYTES_MAX: usize = 512 * 1024;

/// Encodes records as one batch, or as several if they are too big for one.
pub fn encode(records: &[CoordinatorRecord], now: TimestampMs) -> Bytes {
    encode_with(&BatchBuilder::new(), records, now)
}

/// Encodes a part of a producer's transaction, and says what the log has to check.
pub fn encode_transactional(
    append: &TransactionalAppend,
    now: TimestampMs,
) -> (Bytes, TransactionGuard) {
    match append {
        TransactionalAppend::Records(producer, records) => {
            // The log checks no sequences of coordinators.
            let empty = BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(0));
            (encode_with(&empty.transactional(), records, now), producer.guard)
        }
        TransactionalAppend::Marker(marker, guard) => (end_transaction_marker(marker), *guard),
    }
}

/// Each batch begins as a copy of `empty`, which has the producer and the attributes.
fn encode_with(empty: &BatchBuilder, records: &[CoordinatorRecord], now: TimestampMs) -> Bytes {
    let mut out = BytesMut::new();
    let mut batch = empty.clone();
    for record in records {
        let bytes = record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
        if batch.count() > 0 && batch.records_len() + bytes > BATCH_RECORD_BYTES_MAX {
            out.extend_from_slice(&std::mem::replace(&mut batch, empty.clone()).build());
        }
        batch.append(now, Some(&record.key), record.value.as_deref(), &[]);
    }
    if out.is_empty() {
        return batch.build();
    }
    out.extend_from_slice(&batch.build());
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_append_is_split_into_several_batches() {
        let record = |fill: u8| CoordinatorRecord {
            key: Bytes::from(vec![fill; 10]),
            value: Some(Bytes::from(vec![fill; 300 * 1024])),
        };
        let small = CoordinatorRecord { key: Bytes::from_static(b"k"), value: None };
        let bytes = encode(&[record(1), record(2), small], TimestampMs(5));
        let batches: Vec<_> = protocol::batch::split(bytes).map(Result::unwrap).collect();
        assert_eq!(batches.len(), 2);
        assert_eq!(batches[0].header.record_count, 1);
        assert_eq!(batches[1].header.record_count, 2);
        let last = batches[1].records().unwrap().last().unwrap().unwrap();
        assert_eq!((last.key.as_deref(), last.value), (Some(&b"k"[..]), None));
    }
}
