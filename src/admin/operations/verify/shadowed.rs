//! Tracks the records of a compacted topic that one side lacks, keeping their keys in a bounded
//! table until a later record is seen. Compaction removes a record only if a later one has its
//! key, or if it is an expired tombstone.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use protocol::record::Record;

/// Keys remembered at once: about 17 MB. A partition with more of them takes several passes.
const KEYS_MAX: usize = 900_000;

/// The records that one side lacks, until a later record with the same key explains that.
#[derive(Debug)]
pub struct Shadowed {
    hasher: RandomState,
    keys_max: usize,
    /// The offset of the record by the hash of its key.
    waiting: HashMap<u64, i64>,
    /// The first record that found the table full: the next pass begins there.
    overflow: Option<i64>,
    records: i64,
}

impl Shadowed {
    /// Nothing is missing yet.
    pub fn new() -> Shadowed {
        Shadowed {
            hasher: RandomState::new(),
            keys_max: KEYS_MAX,
            waiting: HashMap::new(),
            overflow: None,
            records: 0,
        }
    }

    /// Whether the absence of a record is still unexplained.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// A record that both sides have, or will have once the copy has caught up.
    pub fn seen_on_both_sides(&mut self, record: &Record) {
        if let Some(key) = &record.key
            && self.is_waiting()
        {
            self.waiting.remove(&self.hasher.hash_one(key));
        }
    }

    /// A record that only one side has.
    pub fn seen_on_one_side(&mut self, record: &Record) {
        self.records += 1;
        // Compaction drops records without a key.
        let Some(key) = &record.key else { return };
        let key = self.hasher.hash_one(key);
        self.waiting.remove(&key);
        if record.value.is_none() || self.overflow.is_some() {
            return;
        }
        if self.waiting.len() == self.keys_max {
            self.overflow = Some(record.offset.0);
        } else {
            self.waiting.insert(key, record.offset.0);
        }
    }

    /// How many records only one side had.
    pub fn records(&self) -> i64 {
        self.records
    }

    /// The first record without a later one of its key.
    pub fn unexplained(&self) -> Option<i64> {
        self.waiting.values().min().copied()
    }

    /// Where the next pass must begin, if the table was too small for this one.
    pub fn overflow(&self) -> Option<i64> {
        self.overflow
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::ids::{Offset, TimestampMs};

    use super::*;

    fn record(offset: i64, key: &'static str, value: Option<&'static str>) -> Record {
        Record {
            offset: Offset(offset),
            timestamp: TimestampMs(0),
            key: Some(Bytes::from(key)),
            value: value.map(Bytes::from),
            headers: Vec::new(),
        }
    }

    #[test]
    fn missing_record_needs_a_later_record_with_the_same_key() {
        let mut shadowed = Shadowed::new();
        shadowed.seen_on_both_sides(&record(0, "a", Some("0")));
        shadowed.seen_on_one_side(&record(1, "a", Some("1")));
        shadowed.seen_on_one_side(&record(2, "b", Some("2")));
        shadowed.seen_on_one_side(&record(3, "c", None));
        assert_eq!(shadowed.unexplained(), Some(1));
        shadowed.seen_on_both_sides(&record(4, "a", Some("4")));
        assert_eq!(shadowed.unexplained(), Some(2));
        shadowed.seen_on_one_side(&record(5, "b", None));
        assert_eq!((shadowed.unexplained(), shadowed.records()), (None, 4));
    }

    #[test]
    fn full_key_table_reports_the_offset_to_resume_from() {
        let mut shadowed = Shadowed { keys_max: 1, ..Shadowed::new() };
        shadowed.seen_on_one_side(&record(1, "a", Some("1")));
        shadowed.seen_on_one_side(&record(2, "b", Some("2")));
        shadowed.seen_on_one_side(&record(3, "c", Some("3")));
        shadowed.seen_on_both_sides(&record(4, "a", Some("4")));
        assert_eq!((shadowed.unexplained(), shadowed.overflow()), (None, Some(2)));
    }
}
