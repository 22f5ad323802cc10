//! The records of `__transaction_state` as Kafka's JSON, which leaves out a tagged field that has
//! its default.

use bytes::Bytes;
use coordinator::{UnreadableRecord, record_form};
use protocol::messages::{TransactionLogKey, TransactionLogValue};

use super::json::{DecodedRecord, Object, array, object};

/// Kafka's names of the states, by their numbers in the log.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Decodes a record.
pub(super) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<DecodedRecord, UnreadableRecord> {
    let (record_type, _fields) = record_form::split(key);
    if record_type != 0 {
        return Err(UnreadableRecord::UnknownType { record_type });
    }
    let (key, value) = record_form::read_record::<TransactionLogKey, _>(0, key, value)?;
    Ok((record_type, object(record_type, &key), value.map(transaction)))
}

fn transaction(value: TransactionLogValue) -> Object {
    let topics = value.transaction_partitions.as_ref();
    let topics = topics
        .map_or("null".to_owned(), |all| array(all.iter().map(|element| object(0, element))));
    let previous_id = value.previous_producer_id;
    let next_id = value.next_producer_id;
    let next_epoch = value.next_producer_epoch;
    let version = value.client_transaction_version;
    let state = usize::try_from(value.transaction_status).ok().and_then(|index| STATES.get(index));
    Object::new()
        .field("producerId", value.producer_id)
        .field_if(previous_id != -1, "previousProducerId", previous_id)
        .field_if(next_id != -1, "nextProducerId", next_id)
        .field("producerEpoch", value.producer_epoch)
        .field_if(next_epoch != -1, "nextProducerEpoch", next_epoch)
        .field("transactionTimeoutMs", value.transaction_timeout_ms)
        .field("transactionStatus", state.unwrap_or(&"Unknown"))
        .json("transactionPartitions", topics)
        .field("transactionLastUpdateTimestampMs", value.transaction_last_update_timestamp_ms)
        .field("transactionStartTimestampMs", value.transaction_start_timestamp_ms)
        .field_if(version != 0, "clientTransactionVersion", version)
}
