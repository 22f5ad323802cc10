//! The one rule that says whether a compacted log has deleted a key. The repair of a copy and
//! `--verify` both decide by [`LogRead::fate`].
//!
//! Compaction removes a record only for a newer one of its key, or with an expired tombstone. So a
//! reader meets a record of every live key if it skips nothing, until it is at the highest end
//! that the log has shown. With an end that was fixed earlier, the newer record could lie beyond
//! it. All of this needs one leader throughout: a new one's end can lag, and a value can come from
//! a replica that has not compacted yet, while the hole of its tombstone comes from one that has.

use std::collections::BTreeMap;
use std::ops::Range;

use protocol::ids::{Offset, ProducerId};

/// How a record's transaction has ended. A record without one counts as committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Committed,
    Open,
    /// It is open in a copy, but has ended in the original, which no longer has its marker.
    Unmarked,
    Aborted,
}

/// The transactions of a log that are not committed.
#[derive(Debug, Clone, Default)]
pub struct Uncommitted {
    /// The first offset of each producer's open transaction.
    pub open: BTreeMap<ProducerId, Offset>,
    /// The marker of each aborted transaction, by its producer and its first offset.
    pub aborted: BTreeMap<(ProducerId, Offset), Offset>,
}

impl Uncommitted {
    /// The outcome of a transactional record.
    #[must_use]
    pub fn outcome(&self, producer: ProducerId, offset: Offset) -> Outcome {
        let last_aborted = self.aborted.range(..=(producer, offset)).next_back();
        if last_aborted.is_some_and(|((id, _), marker)| *id == producer && offset < *marker) {
            Outcome::Aborted
        } else if self.open.get(&producer).is_some_and(|first| *first <= offset) {
            Outcome::Open
        } else {
            Outcome::Committed
        }
    }
}

/// A record with a key, without its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRecord {
    pub offset: Offset,
    pub is_tombstone: bool,
    /// The producer, if the record is transactional.
    pub producer: Option<ProducerId>,
    pub outcome: Outcome,
}

/// What a read has found of one key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyState {
    /// Its newest committed record.
    pub newest: Option<KeyRecord>,
    /// The offset of its first record in an open transaction.
    pub open_from: Option<Offset>,
}

/// What has become of a key, since a record that another log has of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The log has that value, or a newer one.
    Alive,
    /// The key is deleted: by the tombstone at this offset, or by one that has expired.
    Deleted { tombstone: Option<Offset> },
    /// The log has only the older value at this offset.
    Older(Offset),
    /// An open transaction has a record of the key.
    Pending,
    /// The read proves nothing about it.
    Unknown,
}

/// One read of a log, from one leader. Its owner discards it if that leader has changed.
#[derive(Debug, Clone)]
pub struct LogRead {
    /// The offsets that were read without skipping any, and that the log still has.
    pub offsets: Range<Offset>,
    /// The highest end that the log has shown, up to the last response of the read.
    pub highest_end: Offset,
    /// The offsets that the log never had, because it is a copy with a gap.
    pub gaps: Vec<Range<Offset>>,
}

impl LogRead {
    /// A read that has reached the highest end.
    #[must_use]
    pub fn complete(offsets: Range<Offset>) -> LogRead {
        LogRead { highest_end: offsets.end, offsets, gaps: Vec::new() }
    }

    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.offsets.end >= self.highest_end
    }

    /// Whether a record that the read has not found at this offset was removed by compaction.
    #[must_use]
    pub fn covers(&self, offset: Offset) -> bool {
        self.offsets.contains(&offset) && !self.gaps.iter().any(|gap| gap.contains(&offset))
    }

    /// The fate of a key whose newest record in another log is at `held`.
    #[must_use]
    pub fn fate(&self, key: KeyState, held: Offset) -> Fate {
        match key.newest {
            Some(newest) if newest.offset >= held && !newest.is_tombstone => Fate::Alive,
            _ if !self.is_complete() => Fate::Unknown,
            older if older.is_none_or(|older| older.offset < held) && !self.covers(held) => {
                Fate::Unknown
            }
            _ if key.open_from.is_some() => Fate::Pending,
            Some(newest) if newest.offset >= held => {
                Fate::Deleted { tombstone: Some(newest.offset) }
            }
            Some(newest) if !newest.is_tombstone => Fate::Older(newest.offset),
            Some(_) | None => Fate::Deleted { tombstone: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(offset: i64, is_tombstone: bool) -> KeyState {
        let outcome = Outcome::Committed;
        let newest = KeyRecord { offset: Offset(offset), is_tombstone, producer: None, outcome };
        KeyState { newest: Some(newest), open_from: None }
    }

    #[test]
    fn key_is_deleted_only_on_evidence() {
        let whole = LogRead::complete(Offset(2)..Offset(10));
        let short = LogRead { highest_end: Offset(11), ..whole.clone() };
        let gapped = LogRead { gaps: vec![Offset(4)..Offset(6)], ..whole.clone() };
        let absent = KeyState::default();
        let open = KeyState { open_from: Some(Offset(9)), ..absent };
        let expired = Fate::Deleted { tombstone: None };
        let erased = Fate::Deleted { tombstone: Some(Offset(7)) };
        let cases = [
            ("the same value", &whole, key(5, false), 5, Fate::Alive),
            ("a newer value", &short, key(7, false), 5, Fate::Alive),
            ("an older value", &whole, key(3, false), 5, Fate::Older(Offset(3))),
            ("no record", &whole, absent, 5, expired),
            ("an older tombstone", &whole, key(3, true), 5, expired),
            ("a newer tombstone", &whole, key(7, true), 5, erased),
            ("no record, below the highest end", &short, absent, 5, Fate::Unknown),
            ("a tombstone, below the highest end", &short, key(7, true), 5, Fate::Unknown),
            ("no record below the start", &whole, absent, 1, Fate::Unknown),
            ("a tombstone for a record below the start", &whole, key(7, true), 1, erased),
            ("no record in a gap", &gapped, absent, 5, Fate::Unknown),
            ("an open transaction", &whole, open, 5, Fate::Pending),
            ("an open transaction for a record below the start", &whole, open, 1, Fate::Unknown),
        ];

        for (name, read, key, held, expected) in cases {
            assert_eq!(read.fate(key, Offset(held)), expected, "{name}");
        }
    }
}
