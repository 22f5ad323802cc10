//! The records of `__transaction_state`, in Kafka's format. Each holds the whole state of one
//! transactional id.

use bytes::Bytes;
use protocol::control::TransactionEnd::{Abort, Commit};
use protocol::ids::{ProducerId, TimestampMs, TopicPartition};
use protocol::messages::transaction_log_value::PartitionsSchema;
use protocol::messages::{TransactionLogKey, TransactionLogValue};

use super::command::TransactionProtocol;
use super::standby::{Issuer, TransactionStandby};
use super::transaction::{LAST_EPOCH, Transaction, TransactionPhase};
use crate::machine::{CoordinatorRecord, UnreadableRecord};
use crate::producer::Producer;
use crate::record_form;

const RECORD_TYPE: i16 = 0;

impl TransactionPhase {
    /// Kafka's phases, with their numbers as their positions.
    pub(super) const ALL: [TransactionPhase; 6] = [
        TransactionPhase::Empty,
        TransactionPhase::Ongoing,
        TransactionPhase::Prepare(Commit),
        TransactionPhase::Prepare(Abort),
        TransactionPhase::Complete(Commit),
        TransactionPhase::Complete(Abort),
    ];

    fn status(self) -> i8 {
        match self {
            TransactionPhase::Empty => 0,
            TransactionPhase::Ongoing | TransactionPhase::AwaitingSource => 1,
            TransactionPhase::Prepare(Commit) => 2,
            TransactionPhase::Prepare(Abort) => 3,
            TransactionPhase::Complete(Commit) => 4,
            TransactionPhase::Complete(Abort) => 5,
        }
    }

    fn of_status(status: i8) -> Option<TransactionPhase> {
        TransactionPhase::ALL.get(usize::try_from(status).ok()?).copied()
    }
}

fn encode_key(transactional_id: &str) -> Bytes {
    let key = TransactionLogKey { transactional_id: transactional_id.to_owned() };
    record_form::key(RECORD_TYPE, 0, &key)
}

pub(super) fn tombstone(transactional_id: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: encode_key(transactional_id), value: None }
}

/// The record of a state, at this level of `transaction.version`.
pub(super) fn encode(
    transactional_id: &str,
    state: &Transaction,
    level: i16,
) -> CoordinatorRecord {
    let topics = state.topics().into_iter();
    let topics = topics.map(|(topic, partition_ids)| PartitionsSchema { topic, partition_ids });
    let mut value = TransactionLogValue {
        producer_id: state.producer.id.0,
        previous_producer_id: state.previous.map_or(ProducerId::NONE, |producer| producer.id).0,
        previous_producer_epoch: state.previous.map_or(LAST_EPOCH, |producer| producer.epoch).0,
        next_producer_id: state.next_id.unwrap_or(ProducerId::NONE).0,
        producer_epoch: state.producer.epoch.0,
        transaction_timeout_ms: state.timeout_ms,
        transaction_status: state.phase.status(),
        transaction_partitions: (state.phase != TransactionPhase::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: state.updated.0,
        transaction_start_timestamp_ms: state.started.0,
        client_transaction_version: state.protocol.level().into(),
        mirror_truncations: state.mirror_truncations,
        is_awaiting_source: state.phase == TransactionPhase::AwaitingSource,
        ..TransactionLogValue::default()
    };
    state.standby.write(&state.partitions, &mut value);
    let has_tagged_fields = state.previous.is_some()
        || state.next_id.is_some()
        || state.standby.issuer != Issuer::Local
        || state.protocol != TransactionProtocol::Classic
        || state.mirror_truncations != 0;
    let version = i16::from(level >= 1 || has_tagged_fields);
    let value = Some(record_form::value(version, &value));
    CoordinatorRecord { key: encode_key(transactional_id), value }
}

/// The transactional id of a record, and its state unless it is a tombstone.
pub(super) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(String, Option<Transaction>), UnreadableRecord> {
    let (record_type, fields) = record_form::split(key);
    if record_type != RECORD_TYPE {
        return Err(UnreadableRecord::UnknownType { record_type });
    }
    let key: TransactionLogKey = record_form::read(record_type, 0, fields)?;
    let state = value.map(|value| state_of(record_form::read_value(record_type, value)?));
    Ok((key.transactional_id, state.transpose()?))
}

fn state_of(mut value: TransactionLogValue) -> Result<Transaction, UnreadableRecord> {
    let status = value.transaction_status;
    let phase =
        TransactionPhase::of_status(status).ok_or_else(|| UnreadableRecord::Malformed {
            record_type: RECORD_TYPE,
            reason: format!("transaction status {status} is never stored"),
        })?;
    let partitions = value.transaction_partitions.take().into_iter().flatten().flat_map(|topic| {
        topic.partition_ids.into_iter().map(move |index| TopicPartition::new(&topic.topic, index))
    });
    let partitions: Vec<_> = partitions.collect();
    let standby = TransactionStandby::read(&value, &partitions);
    let standby = standby.ok_or_else(|| UnreadableRecord::Malformed {
        record_type: RECORD_TYPE,
        reason: format!("issuer {} is never stored", value.issuer),
    })?;
    Ok(Transaction {
        producer: Producer::new(value.producer_id, value.producer_epoch),
        standby,
        previous: optional_id(value.previous_producer_id)
            .map(|id| Producer::new(id.0, value.previous_producer_epoch)),
        next_id: optional_id(value.next_producer_id),
        predecessor: None,
        timeout_ms: value.transaction_timeout_ms,
        phase: if value.is_awaiting_source { TransactionPhase::AwaitingSource } else { phase },
        partitions: partitions.into_iter().collect(),
        mirror_truncations: value.mirror_truncations,
        protocol: TransactionProtocol::of_level(value.client_transaction_version),
        started: TimestampMs(value.transaction_start_timestamp_ms),
        updated: TimestampMs(value.transaction_last_update_timestamp_ms),
    })
}

/// Records store −1 for a producer id that is not set.
fn optional_id(id: i64) -> Option<ProducerId> {
    Some(ProducerId(id)).filter(|id| *id != ProducerId::NONE)
}
