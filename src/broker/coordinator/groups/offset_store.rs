//! The committed offsets of all groups of a shard, whatever their protocol. A group that has only
//! offsets exists only here.

use std::collections::BTreeMap;

use protocol::control::TransactionEnd;
use protocol::ids::ProducerId;
use protocol::offset_origin::OffsetOrigin;
use uuid::Uuid;

use super::OffsetName;
use super::transactional_offsets::TransactionalOffsets;

/// A topic's name and a partition of it.
pub(super) type OffsetPlace = (String, i32);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CommittedOffset {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
    pub commit_timestamp: i64,
    pub topic_id: Uuid,
    /// The number of the partition's last truncation before the commit; 0 without one.
    pub truncation: i32,
    pub origin: OffsetOrigin,
}

impl CommittedOffset {
    /// Whether the offset was committed for the topic with this id. A recreated topic has another
    /// one.
    pub(super) fn belongs_to(&self, topic_id: Uuid) -> bool {
        self.topic_id == topic_id
    }
}

/// Holds no group without offsets.
#[derive(Debug, Default, PartialEq)]
pub(super) struct OffsetStore {
    /// The offsets are boxed, because about half of a map's slots are empty.
    groups: BTreeMap<String, BTreeMap<OffsetPlace, Box<CommittedOffset>>>,
    /// Not committed yet, and so not part of what the methods below return.
    pub transactional: TransactionalOffsets,
}

pub(super) fn name_of(group_id: &str, (topic, partition): &OffsetPlace) -> OffsetName {
    (group_id.to_owned(), topic.clone(), *partition)
}

/// Sorts before the names of all offsets of a group, and after those of earlier groups.
pub(super) fn first_name_of(group_id: &str) -> OffsetName {
    (group_id.to_owned(), String::new(), i32::MIN)
}

impl OffsetStore {
    pub(super) fn has_group(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
    }

    pub(super) fn group_ids(&self) -> impl Iterator<Item = &String> {
        self.groups.keys()
    }

    /// Finds the offsets of one group. Its id may be long, and is compared only once.
    pub(super) fn finder<'a>(
        &'a self,
        group_id: &str,
    ) -> impl Fn(&OffsetPlace) -> Option<&'a CommittedOffset> + use<'a> {
        let offsets = self.groups.get(group_id);
        move |place| offsets?.get(place).map(Box::as_ref)
    }

    pub(super) fn of(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (&OffsetPlace, &CommittedOffset)> {
        let offsets = self.groups.get(group_id).into_iter().flatten();
        offsets.map(|(place, committed)| (place, &**committed))
    }

    /// Every offset, with its group.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &OffsetPlace, &CommittedOffset)> {
        self.groups.iter().flat_map(|(group_id, offsets)| {
            offsets.iter().map(move |(place, committed)| (group_id, place, &**committed))
        })
    }

    pub(super) fn insert(
        &mut self,
        group_id: &str,
        place: OffsetPlace,
        committed: CommittedOffset,
    ) {
        if !self.transactional.is_empty() {
            self.transactional.supersede(&name_of(group_id, &place));
        }

        // Nearly every commit replaces an offset, which needs no allocation.
        match self.groups.get_mut(group_id).and_then(|offsets| offsets.get_mut(&place)) {
            Some(stored) => **stored = committed,
            None => {
                let offsets = self.groups.entry(group_id.to_owned()).or_default();
                offsets.insert(place, Box::new(committed));
            }
        }
    }

    /// Applies a marker.
    pub(super) fn end_transaction(&mut self, producer_id: ProducerId, end: TransactionEnd) {
        let committed = self.transactional.end(producer_id, end);
        for ((group_id, topic, partition), offset) in committed {
            self.groups.entry(group_id).or_default().insert((topic, partition), Box::new(offset));
        }
    }

    /// Applies a tombstone, which also deletes what open transactions have written before it.
    pub(super) fn remove(&mut self, group_id: &str, place: &OffsetPlace) {
        self.transactional.remove(&name_of(group_id, place));
        if let Some(offsets) = self.groups.get_mut(group_id) {
            offsets.remove(place);
            if offsets.is_empty() {
                self.groups.remove(group_id);
            }
        }
    }
}
