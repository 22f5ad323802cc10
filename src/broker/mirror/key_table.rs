//! Groups the records of two logs by their keys, in bounded memory, so that each log is read once.
//! [`crate::key_fate`] says what they mean.

use std::cmp::Reverse;
use std::hash::{BuildHasher, RandomState};
use std::io;

use bytes::{Buf, BufMut, Bytes};
use protocol::ids::{Offset, ProducerId};
use protocol::record::Record;

use crate::external_sort::{SortEntry, SortSpace, Sorted, Sorter};
use crate::key_fate::{KeyRecord, KeyState, Outcome, Uncommitted};

/// 96 bits with a random seed, so that nobody can choose keys that collide.
pub(crate) type KeyHash = [u32; 3];

/// One of the two logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogSide {
    /// The log that decides about the fate of keys.
    Deciding,
    /// The log that may have kept deleted ones.
    Holding,
}

/// Sorts by key and by log, with the newest record first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    key: KeyHash,
    side: LogSide,
    offset: Reverse<Offset>,
    is_tombstone: bool,
    is_transactional: bool,
    outcome: Outcome,
    producer: ProducerId,
}

impl Entry {
    fn record(self) -> KeyRecord {
        let Entry { offset: Reverse(offset), is_tombstone, outcome, .. } = self;
        let producer = self.is_transactional.then_some(self.producer);
        KeyRecord { offset, is_tombstone, producer, outcome }
    }
}

impl SortEntry for Entry {
    const BYTES: usize = 32;

    fn encode(&self, bytes: &mut Vec<u8>) {
        self.key.iter().for_each(|part| bytes.put_u32(*part));
        bytes.put_u8(self.side as u8);
        bytes.put_i64(self.offset.0.0);
        bytes.put_u8(self.is_tombstone.into());
        bytes.put_u8(self.is_transactional.into());
        bytes.put_u8(self.outcome as u8);
        bytes.put_i64(self.producer.0);
    }

    fn decode(bytes: &mut Bytes) -> Entry {
        Entry {
            key: [bytes.get_u32(), bytes.get_u32(), bytes.get_u32()],
            side: if bytes.get_u8() == 0 { LogSide::Deciding } else { LogSide::Holding },
            offset: Reverse(Offset(bytes.get_i64())),
            is_tombstone: bytes.get_u8() != 0,
            is_transactional: bytes.get_u8() != 0,
            outcome: match bytes.get_u8() {
                0 => Outcome::Committed,
                1 => Outcome::Open,
                2 => Outcome::Unmarked,
                _ => Outcome::Aborted,
            },
            producer: ProducerId(bytes.get_i64()),
        }
    }
}

/// Collects the records of both logs, in any order.
pub struct KeyTable {
    seeds: [RandomState; 2],
    entries: Sorter<Entry>,
}

impl KeyTable {
    #[must_use]
    pub fn new(space: SortSpace) -> KeyTable {
        KeyTable { seeds: [RandomState::new(), RandomState::new()], entries: Sorter::new(space) }
    }

    #[expect(clippy::cast_possible_truncation, reason = "each part takes 32 bits of a hash")]
    pub(crate) fn hash(&self, key: &[u8]) -> KeyHash {
        let [first, second] = self.seeds.each_ref().map(|seed| seed.hash_one(key));
        [(first >> 32) as u32, first as u32, second as u32]
    }

    pub(crate) fn add(
        &mut self,
        side: LogSide,
        key: KeyHash,
        record: KeyRecord,
    ) -> io::Result<()> {
        self.entries.push(Entry {
            key,
            side,
            offset: Reverse(record.offset),
            is_tombstone: record.is_tombstone,
            is_transactional: record.producer.is_some(),
            outcome: record.outcome,
            producer: record.producer.unwrap_or(ProducerId::NONE),
        })
    }

    /// Adds a record that is known to be committed, unless it has no key.
    ///
    /// # Errors
    /// The temporary file has failed.
    pub fn add_committed(&mut self, side: LogSide, record: &Record) -> io::Result<()> {
        let Some(key) = &record.key else { return Ok(()) };
        let found = KeyRecord {
            offset: record.offset,
            is_tombstone: record.value.is_none(),
            producer: None,
            outcome: Outcome::Committed,
        };
        self.add(side, self.hash(key), found)
    }

    /// Empties the table. The deciding log's transactional records get their outcomes from
    /// `uncommitted`, because a reader learns those only after the records.
    ///
    /// # Errors
    /// The temporary file has failed.
    pub fn take_keys(&mut self, uncommitted: Uncommitted) -> io::Result<GroupedKeys> {
        Ok(GroupedKeys { entries: self.entries.take_sorted()?, uncommitted, current: None })
    }
}

/// The keys of both logs, one after the other, in no useful order.
pub struct GroupedKeys {
    entries: Sorted<Entry>,
    uncommitted: Uncommitted,
    current: Option<KeyHash>,
}

impl GroupedKeys {
    /// Goes to the next key, and returns what the deciding log has of it.
    ///
    /// # Errors
    /// The temporary file has failed.
    pub fn next_key(&mut self) -> io::Result<Option<KeyState>> {
        while self.next_held()?.is_some() {}
        self.current = self.entries.peek().map(|entry| entry.key);

        let mut state = KeyState::default();
        while let Some(record) = self.next_record(LogSide::Deciding)? {
            let outcome = record.producer.map(|id| self.uncommitted.outcome(id, record.offset));
            match outcome.unwrap_or(Outcome::Committed) {
                Outcome::Committed => state.newest = state.newest.or(Some(record)),
                Outcome::Open | Outcome::Unmarked => state.open_from = Some(record.offset),
                Outcome::Aborted => {}
            }
        }
        Ok(self.current.map(|_| state))
    }

    /// The next record that the holding log has of the current key. The newest comes first.
    ///
    /// # Errors
    /// The temporary file has failed.
    pub fn next_held(&mut self) -> io::Result<Option<KeyRecord>> {
        self.next_record(LogSide::Holding)
    }

    fn next_record(&mut self, side: LogSide) -> io::Result<Option<KeyRecord>> {
        let is_wanted = |entry: &Entry| Some(entry.key) == self.current && entry.side == side;
        Ok(self.entries.next_if(is_wanted)?.map(Entry::record))
    }
}
