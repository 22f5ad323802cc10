//! The rows of a mirror coordinator in memory, with lookup and merging.

use std::collections::BTreeMap;

use protocol::messages::MirrorPartitionStateValue;
use protocol::messages::write_mirror_states_request::WriteMirrorStatePartition;
use uuid::Uuid;

use super::LEAVE_STATE;

/// The key of one mirror partition's row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    /// The mirror's name.
    pub mirror: String,
    /// The topic's id, the same at source and destination.
    pub topic_id: Uuid,
    pub partition: i32,
}

/// The stored state of one mirror partition, with the fields as on the wire.
#[derive(Clone, Debug, PartialEq)]
pub struct StateRow {
    /// The value of its state record.
    pub value: MirrorPartitionStateValue,
    /// The last mirror epoch, which has a record of its own; −1 for none.
    pub last_mirror_epoch: i32,
}

impl StateRow {
    pub(super) fn unknown(topic: &str, partition: i32) -> StateRow {
        let value = MirrorPartitionStateValue {
            topic_name: topic.to_owned(),
            partition,
            state: LEAVE_STATE,
            ..MirrorPartitionStateValue::default()
        };
        StateRow { value, last_mirror_epoch: -1 }
    }
}

/// All committed rows of a shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct StateRows {
    by_id: BTreeMap<RowKey, StateRow>,
    /// Rows read from the KIP's key layout, by mirror, topic name and partition. A row in `by_id`
    /// takes precedence.
    by_name: BTreeMap<(String, String, i32), StateRow>,
}

impl StateRows {
    pub(super) fn len(&self) -> usize {
        self.by_id.len() + self.by_name.len()
    }

    /// All rows except those read from the KIP's key layout.
    pub(super) fn by_id(&self) -> &BTreeMap<RowKey, StateRow> {
        &self.by_id
    }

    pub(super) fn find(&self, key: &RowKey, topic: &str) -> Option<&StateRow> {
        self.by_id
            .get(key)
            .or_else(|| self.by_name.get(&(key.mirror.clone(), topic.to_owned(), key.partition)))
    }

    pub(super) fn put(&mut self, key: RowKey, row: StateRow) {
        self.by_name.remove(&(key.mirror.clone(), row.value.topic_name.clone(), key.partition));
        self.by_id.insert(key, row);
    }

    /// The row to update while loading, created if missing.
    pub(super) fn entry(&mut self, key: RowKey, topic: &str) -> &mut StateRow {
        self.by_id.entry(key).or_insert_with_key(|key| StateRow::unknown(topic, key.partition))
    }

    pub(super) fn named_entry(
        &mut self,
        mirror: &str,
        topic: &str,
        partition: i32,
    ) -> &mut StateRow {
        self.by_name
            .entry((mirror.to_owned(), topic.to_owned(), partition))
            .or_insert_with(|| StateRow::unknown(topic, partition))
    }

    /// Clears the state of a row, and removes the row if it has no last mirror epoch either.
    pub(super) fn forget_state(&mut self, key: &RowKey) {
        if let Some(row) = self.by_id.get_mut(key) {
            let epoch = row.last_mirror_epoch;
            let offset = row.value.last_mirrored_offset;
            *row = StateRow::unknown(&row.value.topic_name, key.partition);
            row.last_mirror_epoch = epoch;
            row.value.last_mirrored_offset = offset;
            if epoch == -1 {
                self.by_id.remove(key);
            }
        }
    }

    /// Clears the last mirror epoch of a row, and removes the row if it has no state either.
    pub(super) fn forget_epoch(&mut self, key: &RowKey) {
        if let Some(row) = self.by_id.get_mut(key) {
            row.last_mirror_epoch = -1;
            row.value.last_mirrored_offset = -1;
            if row.value.state == LEAVE_STATE {
                self.by_id.remove(key);
            }
        }
    }

    pub(super) fn forget_named(&mut self, mirror: &str) {
        self.by_name.retain(|(named, _, _), _| named != mirror);
    }

    pub(super) fn forget(&mut self, topics: &BTreeMap<Uuid, LiveRows>) {
        self.by_id.retain(|key, row| !is_outdated(topics, key, row));
    }
}

/// Which rows of a topic are still in use. Rows of incarnations not yet known here are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveRows {
    /// The last incarnation that has ended.
    pub last_ended: i64,
    /// The mirror that the topic belongs to; `None` if it is in none or does not exist.
    pub mirror: Option<String>,
}

/// Whether a row is obsolete: its topic is gone, or belongs to another mirror now.
pub(super) fn is_outdated(
    topics: &BTreeMap<Uuid, LiveRows>,
    key: &RowKey,
    row: &StateRow,
) -> bool {
    topics.get(&key.topic_id).is_some_and(|live| {
        let moved = live.mirror.as_ref().is_some_and(|mirror| *mirror != key.mirror);
        let incarnation = row.value.incarnation;
        incarnation <= live.last_ended || (moved && incarnation == live.last_ended + 1)
    })
}

/// Whether a byte is a valid state on the wire; 16 means "leave the state unchanged".
pub(super) fn is_state(byte: i8) -> bool {
    (0..=7).contains(&byte) || byte == LEAVE_STATE
}

/// The state in which a stop fixes the last mirror epoch and offset.
const STOPPING: i8 = 5;

/// Merges a write into the stored row. State 16 keeps the state and its details; epoch −1 keeps
/// the last mirror epoch and offset. STOPPING after STOPPING is the exception: it carries the
/// final stop point, where −1 means none and must replace that of an earlier stop.
pub(super) fn merge(
    stored: Option<StateRow>,
    topic: &str,
    written: &WriteMirrorStatePartition,
) -> StateRow {
    let mut row = stored.unwrap_or_else(|| StateRow::unknown(topic, written.partition_index));
    topic.clone_into(&mut row.value.topic_name);
    row.value.leader_epoch = written.leader_epoch;
    row.value.transition = written.transition;
    row.value.incarnation = written.incarnation;
    if written.state != LEAVE_STATE {
        row.value.state = written.state;
        row.value.previous_state = written.previous_state;
        row.value.attempt = written.attempt;
        // Copy the bytes, so that the row does not keep the whole request's buffer alive.
        row.value.reason = written.reason.as_deref().map(bytes::Bytes::copy_from_slice);
        row.value.records_truncated = written.records_truncated;
        row.value.truncation_offset = written.truncation_offset;
        row.value.has_diverged = written.has_diverged;
        row.value.aborted_producers.clone_from(&written.aborted_producers);
    }
    let is_stop_point = (written.state, written.previous_state) == (STOPPING, STOPPING);
    if written.last_mirror_epoch != -1 || is_stop_point {
        row.last_mirror_epoch = written.last_mirror_epoch;
        row.value.last_mirrored_offset = written.last_mirrored_offset;
    }
    row
}
