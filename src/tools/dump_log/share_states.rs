//! The records of `__share_group_state` as Kafka's JSON.

use bytes::Bytes;
use coordinator::shares::StateBatch;
use coordinator::{UnreadableRecord, record_form, state_batches};
use protocol::ids::TopicId;
use protocol::messages::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue};

use super::json::{Decoded, Object, array, decode_with};

/// Decodes a record. The keys of both types have the same layout.
pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Decoded, UnreadableRecord> {
    match record_form::split(key).0 {
        0 => decode_with(key, share_partition, value, snapshot),
        1 => decode_with(key, share_partition, value, update),
        record_type => Err(UnreadableRecord::UnknownType { record_type }),
    }
}

fn share_partition(key: ShareSnapshotKey) -> Object {
    Object::new()
        .field("groupId", key.group_id)
        .field("topicId", TopicId(key.topic_id).to_string())
        .field("partition", key.partition)
}

fn snapshot(value: ShareSnapshotValue) -> Object {
    let complete = value.delivery_complete_count;
    Object::new()
        .field("snapshotEpoch", value.snapshot_epoch)
        .field("stateEpoch", value.state_epoch)
        .field("leaderEpoch", value.leader_epoch)
        .field("startOffset", value.start_offset)
        .field_if(complete != -1, "deliveryCompleteCount", complete)
        .field("createTimestamp", value.create_timestamp)
        .field("writeTimestamp", value.write_timestamp)
        .json("stateBatches", batches(&value.state_batches))
}

fn update(value: ShareUpdateValue) -> Object {
    let complete = value.delivery_complete_count;
    Object::new()
        .field("snapshotEpoch", value.snapshot_epoch)
        .field("leaderEpoch", value.leader_epoch)
        .field("startOffset", value.start_offset)
        .field_if(complete != -1, "deliveryCompleteCount", complete)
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
