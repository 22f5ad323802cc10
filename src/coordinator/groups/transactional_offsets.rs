//! The offsets of open transactions, from their records until their markers.
//!
//! Of all commits for a partition, the one whose record is last in the log counts, wherever the
//! markers are: compaction keeps only that one. Records arrive here in the order of the log.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::ProducerId;

use super::OffsetName;
use super::offset_store::{CommittedOffset, Place, first_name_of};

#[derive(Debug, Default, PartialEq)]
pub(super) struct TransactionalOffsets {
    /// Oldest first, at most one for each producer. No list is empty.
    by_name: BTreeMap<OffsetName, Vec<Entry>>,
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
        self.by_name.is_empty()
    }

    /// The partitions for which an open transaction has an offset of this group, each with whether
    /// a marker can still commit one.
    pub(super) fn of(&self, group_id: &str) -> impl Iterator<Item = (Place, bool)> {
        let from = self.by_name.range(first_name_of(group_id)..);
        from.take_while(move |((id, ..), _)| id == group_id).map(|((_, topic, index), entries)| {
            ((topic.clone(), *index), entries.iter().any(|entry| entry.offset.is_some()))
        })
    }

    /// The offsets that a marker can still commit; those of one partition oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&OffsetName, &CommittedOffset)> {
        self.by_name.iter().flat_map(|(name, entries)| {
            entries.iter().filter_map(move |entry| Some((name, entry.offset.as_ref()?)))
        })
    }

    pub(super) fn insert(
        &mut self,
        producer_id: ProducerId,
        name: OffsetName,
        offset: CommittedOffset,
    ) {
        self.by_producer.entry(producer_id).or_default().insert(name.clone());
        let entries = self.by_name.entry(name).or_default();
        entries.retain(|entry| entry.producer_id != producer_id);
        entries.push(Entry { producer_id, offset: Some(offset) });
    }

    /// Notes a commit outside of a transaction.
    pub(super) fn supersede(&mut self, name: &OffsetName) {
        self.by_name.get_mut(name).into_iter().flatten().for_each(|entry| entry.offset = None);
    }

    /// Applies a tombstone.
    pub(super) fn remove(&mut self, name: &OffsetName) {
        self.by_name.remove(name);
    }

    /// Removes a transaction's offsets. If it commits, returns those that take effect.
    pub(super) fn end(
        &mut self,
        producer_id: ProducerId,
        commits: bool,
    ) -> Vec<(OffsetName, CommittedOffset)> {
        let mut committed = Vec::new();
        for name in self.by_producer.remove(&producer_id).unwrap_or_default() {
            let Some(entries) = self.by_name.get_mut(&name) else { continue };
            let Some(at) = entries.iter().position(|entry| entry.producer_id == producer_id)
            else {
                continue;
            };
            let offset = entries.remove(at).offset.filter(|_| commits);
            if offset.is_some() {
                entries[..at].iter_mut().for_each(|earlier| earlier.offset = None);
            }
            if entries.is_empty() {
                self.by_name.remove(&name);
            }
            committed.extend(offset.map(|offset| (name, offset)));
        }
        committed
    }
}
