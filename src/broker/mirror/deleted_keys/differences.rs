//! Decides for each key which of the copy's records the other log no longer has, although they
//! give the key its value here.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use protocol::ids::Offset;

use super::Reference;
use super::explanation::MissedRecord;
use crate::external_sort::{SortEntry, SortSpace, Sorter};
use crate::key_fate::{Fate, KeyRecord, KeyState, LogRead, Outcome};
use crate::key_table::GroupedKeys;

/// A record to remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Surplus {
    pub(super) offset: Offset,
    pub(super) missed: MissedRecord,
}

impl SortEntry for Surplus {
    const BYTES: usize = 9;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_i64(self.offset.0);
        bytes.put_u8(self.missed as u8);
    }

    fn decode(bytes: &mut Bytes) -> Surplus {
        let offset = Offset(bytes.get_i64());
        let missed = match bytes.get_u8() {
            0 => MissedRecord::Nothing,
            1 => MissedRecord::Tombstone,
            2 => MissedRecord::Marker,
            _ => MissedRecord::Either,
        };
        Surplus { offset, missed }
    }
}

/// The differences among the keys so far.
pub(super) struct Differences {
    reference: Reference,
    pub(super) surplus: Sorter<Surplus>,
    /// A record whose transaction the other log has not ended in a way that compaction explains.
    pub(super) lost: Option<Offset>,
    /// A record that differs unless an open transaction is committed.
    pub(super) pending: Option<Offset>,
    /// A checksum of the differences that a slow read could have imagined: it may see a record,
    /// and then miss the tombstone or the abort marker that has expired meanwhile.
    pub(super) doubtful: i64,
}

impl Differences {
    pub(super) fn new(reference: Reference, space: SortSpace) -> Differences {
        Differences {
            reference,
            surplus: Sorter::new(space),
            lost: None,
            pending: None,
            doubtful: 0,
        }
    }

    /// Compares the current key, of which `read` has found `theirs`.
    pub(super) fn add_key(
        &mut self,
        read: &LogRead,
        theirs: KeyState,
        keys: &mut GroupedKeys,
    ) -> io::Result<()> {
        let Some((newest, missed)) = self.newest_committed(read, theirs, keys)? else {
            return Ok(());
        };
        // A tombstone differs only if it was aborted or lost there, which an older value shows.
        let has_value_there = theirs.newest.is_some_and(|record| !record.is_tombstone);
        if newest.is_tombstone && !has_value_there {
            return Ok(());
        }

        // A transaction may be unable to end until this follower is in sync.
        let open_from = theirs.open_from.filter(|_| self.reference != Reference::Leader);
        let fate = read.fate(KeyState { open_from, ..theirs }, newest.offset);
        let (missed, kept, is_doubtful) = match fate {
            Fate::Alive | Fate::Unknown => return Ok(()),
            Fate::Pending => {
                self.pending = Some(newest.offset);
                return Ok(());
            }
            Fate::Older(offset) => (missed, Some(offset), true),
            Fate::Deleted { tombstone: None } => (missed, None, false),
            Fate::Deleted { tombstone: Some(_) } => {
                let is_transactional = theirs.newest.is_some_and(|last| last.producer.is_some());
                (MissedRecord::Nothing, None, is_transactional)
            }
        };
        if is_doubtful {
            self.doubtful = self.doubtful.wrapping_add(newest.offset.next().0);
        }

        self.surplus.push(Surplus { offset: newest.offset, missed })?;
        while let Some(KeyRecord { offset, outcome, .. }) = keys.next_held()? {
            if outcome == Outcome::Committed && Some(offset) > kept {
                self.surplus.push(Surplus { offset, missed: MissedRecord::Nothing })?;
            }
        }
        Ok(())
    }

    /// Goes back to the copy's newest committed record of the key, and says what could explain its
    /// absence. Returns `None` if there is none, or if the logs agree on a newer one.
    fn newest_committed(
        &mut self,
        read: &LogRead,
        theirs: KeyState,
        keys: &mut GroupedKeys,
    ) -> io::Result<Option<(KeyRecord, MissedRecord)>> {
        let mut may_lack_commit = false;

        while let Some(own) = keys.next_held()? {
            let is_shared = theirs.newest.is_some_and(|newest| newest.offset == own.offset);
            let is_open_there = !is_shared
                && own.producer.is_some()
                && theirs.open_from.is_some_and(|first| first <= own.offset);

            match own.outcome {
                // A marker expires only after all values of its transaction are gone.
                Outcome::Unmarked if is_open_there || (is_shared && !own.is_tombstone) => {
                    self.lost = Some(own.offset);
                }
                Outcome::Unmarked if read.covers(own.offset) => self
                    .surplus
                    .push(Surplus { offset: own.offset, missed: MissedRecord::Marker })?,
                Outcome::Committed | Outcome::Open if is_shared => return Ok(None),
                Outcome::Committed if !is_open_there => {
                    let missed = match own.producer {
                        _ if may_lack_commit => MissedRecord::Marker,
                        Some(_) => MissedRecord::Either,
                        None => MissedRecord::Tombstone,
                    };
                    return Ok(Some((own, missed)));
                }
                Outcome::Committed | Outcome::Open | Outcome::Unmarked | Outcome::Aborted => {}
            }
            may_lack_commit |= own.is_tombstone;
        }
        Ok(None)
    }
}
