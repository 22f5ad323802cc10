//! Prints the records of `__share_group_state` in the JSON format of Kafka's tool.

use bytes::Bytes;
use coordinator::shares::StateBatch;
use coordinator::{UnreadableRecord, record_form, state_batches};
use protocol::ids::TopicId;
use protocol::messages::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue};

use super::json::{Decoded, Object, array, decode_with};

/// Decodes a record. Type 0 is a snapshot and type 1 an update; their keys have the same layout.
pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Decoded, UnreadableRecord> {
    let (record_type, _fields) = record_form::split(key);
    match record_type {
        0 => decode_with(key, share_partition, value, snapshot),
        1 => decode_with(key, share_partition, value, update),
        _ => Err(UnreadableRecord::UnknownType { record_type }),
    }
}

fn share_partition(key: ShareSnapshotKey) -> Object {
    Object::new()
        .field("groupId", key.group_id)
        .field("topicId", TopicId(key.topic_id).to_string())
        .field("partition", key.partition)
}

fn snapshot(value: ShareSnapshotValue) -> Object {
    let complete_count = value.delivery_complete_count;
    Object::new()
        .field("snapshotEpoch", value.snapshot_epoch)
        .field("stateEpoch", value.state_epoch)
        .field("leaderEpoch", value.leader_epoch)
        .field("startOffset", value.start_offset)
        .field_if(complete_count != -1, "deliveryCompleteCount", complete_count)
        .field("createTimestamp", value.create_timestamp)
        .field("writeTimestamp", value.write_timestamp)
        .json("stateBatches", batches(&value.state_batches))
}

fn update(value: ShareUpdateValue) -> Object {
    let complete_count = value.delivery_complete_count;
    Object::new()
        .field("snapshotEpoch", value.snapshot_epoch)
        .field("leaderEpoch", value.leader_epoch)
        .field("startOffset", value.start_offset)
        .field_if(complete_count != -1, "deliveryCompleteCount", complete_count)
        .json(
            "stateBatches",
            batches(&state_batches!(value.state_batches => share_snapshot_value)),
        )
}

fn batches(batches: &[StateBatch]) -> String {
    array(batches.iter().map(|batch| {
        Object::new()
            .field("firstOffset", batch.first_offset)
            .field("lastOffset", batch.last_offset)
            .field("deliveryState", batch.delivery_state)
            .field("deliveryCount", batch.delivery_count)
    }))
}
