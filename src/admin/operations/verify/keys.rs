//! Compares the keys of a compacted partition. Either side may lack records that the other still
//! has, but both must give each key the same value.

use std::io;
use std::ops::Range;

use mirror::external_sort::SortSpace;
use mirror::key_fate::{Fate, KeyRecord, KeyState, LogRead, Uncommitted};
use mirror::key_table::{KeyTable, LogSide};
use protocol::ids::Offset;
use protocol::record::Record;

use super::difference::Location;

/// Other partitions get a turn after this many keys.
const KEYS_PER_TURN: usize = 50_000;

/// A key to which the two sides give different values.
pub struct DifferingKey {
    /// The value that is the key's newest on one side, but not on the other.
    pub offset: Offset,
    /// The key's value at the destination, unless it has none there.
    pub at_destination: Option<Offset>,
}

/// The committed records of both sides.
pub struct ComparedKeys {
    table: KeyTable,
    /// How many records only one side has.
    pub(super) on_one_side: i64,
}

impl Default for ComparedKeys {
    fn default() -> ComparedKeys {
        ComparedKeys::new()
    }
}

impl ComparedKeys {
    pub fn new() -> ComparedKeys {
        // It uses the directory for temporary files once it outgrows its memory.
        let table = KeyTable::new(SortSpace::new(tempfile::tempfile));
        ComparedKeys { table, on_one_side: 0 }
    }

    pub fn add(&mut self, location: Location, record: &Record) -> io::Result<()> {
        let side = match location {
            Location::Source => LogSide::Deciding,
            Location::Destination => LogSide::Holding,
        };
        self.table.add_committed(side, record)
    }

    /// The first value among the `compared` offsets that is the newest of its key on one side,
    /// but not on the other. It is certain only if both sides were added up to their highest ends.
    pub(super) async fn first_difference(
        &mut self,
        compared: Range<i64>,
    ) -> io::Result<Option<i64>> {
        let mut first = None;
        let note = |key: DifferingKey| {
            first = Some(first.map_or(key.offset.0, |first: i64| first.min(key.offset.0)));
        };
        self.for_each_difference(compared, note).await?;
        Ok(first)
    }

    /// Visits each key that has such a value.
    pub async fn for_each_difference(
        &mut self,
        compared: Range<i64>,
        mut visit: impl FnMut(DifferingKey),
    ) -> io::Result<()> {
        let read = LogRead::complete(Offset(compared.start)..Offset(compared.end));
        let mut keys = self.table.take_keys(Uncommitted::default())?;

        for count in 1_usize.. {
            let Some(at_source) = keys.next_key()? else { break };
            let here = KeyState { newest: keys.next_held()?, open_from: None };
            let found = [(here.newest, at_source), (at_source.newest, here)]
                .map(|(held, other)| held.filter(|held| differs(&read, *held, other)));
            if let Some(offset) = found.into_iter().flatten().map(|held| held.offset).min() {
                let value = here.newest.filter(|newest| !newest.is_tombstone);
                visit(DifferingKey { offset, at_destination: value.map(|value| value.offset) });
            }
            if count.is_multiple_of(KEYS_PER_TURN) {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

/// A record beyond the compared offsets is no difference: the side that is behind will get it.
fn differs(read: &LogRead, held: KeyRecord, other: KeyState) -> bool {
    !held.is_tombstone
        && match read.fate(other, held.offset) {
            Fate::Deleted { tombstone: Some(offset) } => read.covers(offset),
            Fate::Deleted { tombstone: None } | Fate::Older(_) => true,
            Fate::Alive | Fate::Pending | Fate::Unknown => false,
        }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::ids::TimestampMs;

    use super::*;

    /// One character for each offset: a letter is a value, its capital a tombstone, a dot a hole.
    fn add(keys: &mut ComparedKeys, location: Location, log: &str) {
        for (offset, letter) in (0..).zip(log.bytes()).filter(|(_, letter)| *letter != b'.') {
            let record = Record {
                offset: Offset(offset),
                timestamp: TimestampMs(0),
                key: Some(vec![letter.to_ascii_lowercase()].into()),
                value: letter.is_ascii_lowercase().then(Bytes::new),
                headers: Vec::new(),
            };
            keys.add(location, &record).unwrap();
        }
    }

    #[tokio::test]
    async fn sides_differ_if_a_key_has_other_values() {
        let cases = [
            ("a superseded value", "abac", ".bac", None),
            ("a tombstone that has expired with its value", "abAc", ".b.c", None),
            ("a value and no tombstone", "abAc", "ab.c", Some(0)),
            ("a missing value", "abcd", "a.cd", Some(1)),
            ("only an older value", "abac", "ab.c", Some(2)),
            ("a newer value beyond the other's end", ".bcda", "abcd", None),
            ("a tombstone beyond the other's end", ".bcdA", "abcd", None),
        ];

        for (name, one, other, expected) in cases {
            for (source, destination) in [(one, other), (other, one)] {
                let mut keys = ComparedKeys::new();
                add(&mut keys, Location::Source, source);
                add(&mut keys, Location::Destination, destination);
                assert_eq!(keys.first_difference(0..4).await.unwrap(), expected, "{name}");
            }
        }
    }
}
