//! The offsets of open transactions, from their records until their markers.
//!
//! Of all commits for a partition, the one whose record is last in the log counts, wherever the
//! markers are: compaction keeps only that one. Records arrive here in the order of the log.

use std::collections::{BTreeMap, BTreeSet};

use protocol::control::TransactionEnd;
use protocol::ids::ProducerId;

use super::OffsetName;
use super::offset_store::{CommittedOffset, OffsetPlace};

#[derive(Debug, Default, PartialEq)]
pub(super) struct TransactionalOffsets {
    /// Oldest first, at most one for each producer. No map or list is empty.
    by_group: BTreeMap<String, BTreeMap<OffsetPlace, Vec<Entry>>>,
    /// May still list offsets that were deleted.
    by_producer: BTreeMap<ProducerId, BTreeSet<OffsetName>>,
}

#[derive(Debug, PartialEq)]
struct Entry {
    producer_id: ProducerId,
    /// `None` once a later record has been committed.
    offset: Option<CommittedOffset>,
}

impl TransactionalOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.by_group.is_empty()
    }

    /// Tells whether an open transaction has an offset of one group for a partition. The group's
    /// id may be long, and is compared only once.
    pub(super) fn finder<'a>(&'a self, group_id: &str) -> impl Fn(&OffsetPlace) -> bool + use<'a> {
        let open = self.by_group.get(group_id);
        move |place| open.is_some_and(|open| open.contains_key(place))
    }

    /// The partitions for which an open transaction has an offset of this group, each with whether
    /// a marker can still commit one.
    pub(super) fn of(&self, group_id: &str) -> impl Iterator<Item = (OffsetPlace, bool)> {
        self.by_group.get(group_id).into_iter().flatten().map(|(place, entries)| {
            (place.clone(), entries.iter().any(|entry| entry.offset.is_some()))
        })
    }

    /// The offsets that a marker can still commit, each with its group; those of one partition
    /// oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &OffsetPlace, &CommittedOffset)> {
        self.by_group.iter().flat_map(|(group_id, places)| {
            places.iter().flat_map(move |(place, entries)| {
                let offsets = entries.iter().filter_map(|entry| entry.offset.as_ref());
                offsets.map(move |offset| (group_id, place, offset))
            })
        })
    }

    /// The offsets of a producer's open transaction.
    pub(super) fn names_of(&self, producer_id: ProducerId) -> impl Iterator<Item = &OffsetName> {
        self.by_producer.get(&producer_id).into_iter().flatten()
    }

    fn entries(&mut self, (group_id, topic, index): &OffsetName) -> Option<&mut Vec<Entry>> {
        self.by_group.get_mut(group_id)?.get_mut(&(topic.clone(), *index))
    }

    pub(super) fn insert(
        &mut self,
        producer_id: ProducerId,
        name: OffsetName,
        offset: CommittedOffset,
    ) {
        self.by_producer.entry(producer_id).or_default().insert(name.clone());
        let (group_id, topic, index) = name;
        let entries =
            self.by_group.entry(group_id).or_default().entry((topic, index)).or_default();
        entries.retain(|entry| entry.producer_id != producer_id);
        entries.push(Entry { producer_id, offset: Some(offset) });
    }

    /// Notes a commit outside of a transaction.
    pub(super) fn supersede(&mut self, name: &OffsetName) {
        for entry in self.entries(name).into_iter().flatten() {
            entry.offset = None;
        }
    }

    /// Applies a tombstone.
    pub(super) fn remove(&mut self, (group_id, topic, index): &OffsetName) {
        let Some(places) = self.by_group.get_mut(group_id) else { return };
        places.remove(&(topic.clone(), *index));
        if places.is_empty() {
            self.by_group.remove(group_id);
        }
    }

    /// Removes a transaction's offsets. If it commits, returns those that take effect.
    pub(super) fn end(
        &mut self,
        producer_id: ProducerId,
        end: TransactionEnd,
    ) -> Vec<(OffsetName, CommittedOffset)> {
        let mut committed = Vec::new();
        for name in self.by_producer.remove(&producer_id).unwrap_or_default() {
            let Some(entries) = self.entries(&name) else { continue };
            let Some(index) = entries.iter().position(|entry| entry.producer_id == producer_id)
            else {
                continue;
            };
            let offset = entries.remove(index).offset.filter(|_| end == TransactionEnd::Commit);
            if offset.is_some() {
                for earlier in &mut entries[..index] {
                    earlier.offset = None;
                }
            }
            if entries.is_empty() {
                self.remove(&name);
            }
            committed.extend(offset.map(|offset| (name, offset)));
        }
        committed
    }
}
