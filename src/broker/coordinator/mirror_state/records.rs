//! Encodes rows as records of `__mirror_state` and decodes them, in both key layouts.
//!
//! Type 1 is the last mirror epoch, type 2 the state. Our keys hold mirror, topic id and
//! partition, so that compaction keeps every partition's record. KIP-1279's own keys hold only the
//! mirror's name; they are still read, and recognized by their length. Values have the KIP's
//! layout, with our additions in tagged fields.

use bytes::Bytes;
use protocol::messages::last_mirror_epochs_value::{
    LastMirrorEpochsPartition, LastMirrorEpochsTopic,
};
use protocol::messages::{
    LastMirrorEpochsKey, LastMirrorEpochsValue, MirrorPartitionStateKey, MirrorPartitionStateValue,
};

use super::rows::{RowKey, StateRow, StateRows};
use crate::machine::{CoordinatorRecord, UnreadableRecord};
use crate::record_form;

const EPOCHS: i16 = 1;

const STATE: i16 = 2;

/// The KIP's keys: only the mirror's name.
const KIP_KEY_VERSION: i16 = 0;

/// Our keys: mirror, topic id and partition.
const KEY_VERSION: i16 = 1;

/// Length of the fields that our keys have after the mirror's name: topic id and partition.
const KEY_TAIL_BYTES: usize = 20;

const VALUE_VERSION: i16 = 0;

/// A record of `__mirror_state`; without a value, it is a tombstone. Keys of version 0 hold only
/// the mirror's name.
#[derive(Clone, Debug, PartialEq)]
pub enum MirrorStateRecord {
    /// The state of a partition.
    State {
        /// The version of the key.
        key_version: i16,
        key: MirrorPartitionStateKey,
        value: Option<MirrorPartitionStateValue>,
    },
    /// Last mirror epochs: of one partition, or of all of a mirror in version 0.
    Epochs {
        /// The version of the key.
        key_version: i16,
        key: LastMirrorEpochsKey,
        value: Option<LastMirrorEpochsValue>,
    },
}

impl MirrorStateRecord {
    /// Decodes a record.
    ///
    /// # Errors
    /// Its type is unknown, or it does not decode as that type.
    pub fn parse(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        let (record_type, fields) = record_form::split(key);
        if record_type != STATE && record_type != EPOCHS {
            return Err(UnreadableRecord::UnknownType { record_type });
        }
        let key_version =
            if has_only_mirror_name(&fields) { KIP_KEY_VERSION } else { KEY_VERSION };
        if record_type == STATE {
            let (key, value) = record_form::read_record(key_version, key, value)?;
            Ok(Self::State { key_version, key, value })
        } else {
            let (key, value) = record_form::read_record(key_version, key, value)?;
            Ok(Self::Epochs { key_version, key, value })
        }
    }
}

/// The records of a row: its state, and its last mirror epoch if it has one. Otherwise, with
/// `replaces_epoch`, a tombstone removes the stored epoch. It comes before the state, because
/// replaying it also clears the last mirrored offset.
pub(super) fn of_row(
    key: &RowKey,
    row: &StateRow,
    replaces_epoch: bool,
) -> Vec<CoordinatorRecord> {
    let state_value = Some(record_form::value(VALUE_VERSION, &row.value));
    let mut records = Vec::with_capacity(2);
    if row.last_mirror_epoch == -1 && replaces_epoch {
        records.push(CoordinatorRecord { key: epochs_key(key), value: None });
    }
    records.push(CoordinatorRecord { key: state_key(key), value: state_value });
    if row.last_mirror_epoch != -1 {
        let epochs = LastMirrorEpochsValue {
            topics: vec![LastMirrorEpochsTopic {
                name: row.value.topic_name.clone(),
                partitions: vec![LastMirrorEpochsPartition {
                    partition_index: key.partition,
                    last_mirror_epoch: row.last_mirror_epoch,
                    last_mirrored_offset: row.value.last_mirrored_offset,
                }],
            }],
        };
        let value = Some(record_form::value(VALUE_VERSION, &epochs));
        records.push(CoordinatorRecord { key: epochs_key(key), value });
    }
    records
}

/// The records that delete a row.
pub(super) fn tombstones(key: &RowKey) -> [CoordinatorRecord; 2] {
    [
        CoordinatorRecord { key: state_key(key), value: None },
        CoordinatorRecord { key: epochs_key(key), value: None },
    ]
}

fn state_key(key: &RowKey) -> Bytes {
    let fields = MirrorPartitionStateKey {
        mirror_name: key.mirror.clone(),
        topic_id: key.topic_id,
        partition: key.partition,
    };
    record_form::key(STATE, KEY_VERSION, &fields)
}

fn epochs_key(key: &RowKey) -> Bytes {
    let fields = LastMirrorEpochsKey {
        mirror_name: key.mirror.clone(),
        topic_id: key.topic_id,
        partition: key.partition,
    };
    record_form::key(EPOCHS, KEY_VERSION, &fields)
}

/// Applies one record to the rows.
pub(super) fn replay(
    rows: &mut StateRows,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(), UnreadableRecord> {
    match MirrorStateRecord::parse(key, value)? {
        MirrorStateRecord::State { key_version, key, value } => {
            replay_state(rows, key_version, key, value);
        }
        MirrorStateRecord::Epochs { key_version, key, value } => {
            replay_epochs(rows, key_version, key, value);
        }
    }
    Ok(())
}

/// Whether a key ends after the mirror's name.
fn has_only_mirror_name(fields: &Bytes) -> bool {
    let Some(length) = fields.first_chunk::<2>() else {
        return true;
    };
    let name_end = 2 + usize::from(u16::from_be_bytes(*length));
    fields.len() != name_end + KEY_TAIL_BYTES
}

fn replay_state(
    rows: &mut StateRows,
    version: i16,
    key: MirrorPartitionStateKey,
    value: Option<MirrorPartitionStateValue>,
) {
    let row_key =
        RowKey { mirror: key.mirror_name, topic_id: key.topic_id, partition: key.partition };
    let Some(value) = value else {
        if version == KIP_KEY_VERSION {
            rows.forget_named(&row_key.mirror);
        } else {
            rows.forget_state(&row_key);
        }
        return;
    };
    let row = if version == KIP_KEY_VERSION {
        rows.named_entry(&row_key.mirror, &value.topic_name, value.partition)
    } else {
        rows.entry(row_key, &value.topic_name)
    };
    // Without an offset in the state record, the one from the epoch record stays.
    let last_mirrored_offset = match value.last_mirrored_offset {
        -1 => row.value.last_mirrored_offset,
        offset => offset,
    };
    row.value = MirrorPartitionStateValue { last_mirrored_offset, ..value };
}

fn replay_epochs(
    rows: &mut StateRows,
    version: i16,
    key: LastMirrorEpochsKey,
    value: Option<LastMirrorEpochsValue>,
) {
    let row_key =
        RowKey { mirror: key.mirror_name, topic_id: key.topic_id, partition: key.partition };
    let Some(value) = value else {
        if version == KIP_KEY_VERSION {
            rows.forget_named(&row_key.mirror);
        } else {
            rows.forget_epoch(&row_key);
        }
        return;
    };
    for topic in value.topics {
        for partition in topic.partitions {
            let row = if version == KIP_KEY_VERSION {
                rows.named_entry(&row_key.mirror, &topic.name, partition.partition_index)
            } else {
                rows.entry(row_key.clone(), &topic.name)
            };
            row.last_mirror_epoch = partition.last_mirror_epoch;
            if partition.last_mirrored_offset != -1 {
                row.value.last_mirrored_offset = partition.last_mirrored_offset;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    // The example of KIP-1279 in its own layout: partition 0 of my-topic, in state 0 and with the
    // last mirror epoch 5.
    const STATE_KEY: &[u8] = b"\x00\x02\x00\x09my-mirror";
    const STATE_VALUE: &[u8] = b"\x00\x00\x09my-topic\x00\x00\x00\x00\x00\x00";
    const EPOCHS_KEY: &[u8] = b"\x00\x01\x00\x09my-mirror";
    const EPOCHS_VALUE: &[u8] =
        b"\x00\x00\x02\x09my-topic\x02\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00";

    fn key() -> RowKey {
        let topic_id = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
        RowKey { mirror: "my-mirror".to_owned(), topic_id, partition: 0 }
    }

    fn row() -> StateRow {
        let value =
            MirrorPartitionStateValue { state: 0, ..StateRow::unknown("my-topic", 0).value };
        StateRow { value, last_mirror_epoch: 5 }
    }

    #[test]
    fn records_with_the_kips_keys_are_read() {
        assert_eq!((STATE_KEY.len(), STATE_VALUE.len()), (13, 17));
        let mut rows = StateRows::default();
        for (key, value) in [(STATE_KEY, STATE_VALUE), (EPOCHS_KEY, EPOCHS_VALUE)] {
            let key = Bytes::from_static(key);
            let value = Bytes::from_static(value);
            replay(&mut rows, &key, Some(&value)).unwrap();
        }
        assert_eq!(rows.find(&key(), "my-topic"), Some(&row()));
    }

    #[test]
    fn keys_add_topic_and_partition_while_values_match_the_kip() {
        let own = |key: &[u8]| {
            let topic_id = b"\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10";
            Bytes::from([key, topic_id, b"\x00\x00\x00\x00"].concat())
        };
        let record = |key: &[u8], value: &'static [u8]| CoordinatorRecord {
            key: own(key),
            value: Some(Bytes::from_static(value)),
        };
        let records = of_row(&key(), &row(), false);
        assert_eq!(records, [record(STATE_KEY, STATE_VALUE), record(EPOCHS_KEY, EPOCHS_VALUE)]);
        let deleted = [own(STATE_KEY), own(EPOCHS_KEY)];
        assert_eq!(tombstones(&key()), deleted.map(|key| CoordinatorRecord { key, value: None }));

        let mut rows = StateRows::default();
        for record in records {
            replay(&mut rows, &record.key, record.value.as_ref()).unwrap();
        }
        assert_eq!(rows.find(&key(), "my-topic"), Some(&row()));
    }
}
