//! Snapshots of a log's producers, so that recovery need not read the whole log. The file
//! `<offset, 20 digits>.snapshot` in a partition's directory holds the producers' state before the
//! batch at that offset.
//!
//! All numbers are big-endian.
//!
//! | width | field |
//! |---|---|
//! | 2 | version 1 |
//! | 4 | CRC-32C of everything after this field |
//! | 4 | number of entries |
//! | 46 each | the entries, by producer id |
//!
//! The fields of an entry and their widths: producer id 8, epoch 2, a batch's last sequence 4, its
//! last offset 8, its last − first sequence 4, timestamp 8, coordinator epoch 4, first offset of
//! the open transaction 8 (−1 if there is none).
//!
//! Kafka writes one entry per producer, with its last batch. After a restart it therefore takes a
//! retry of an earlier batch for a gap; the client then begins a new epoch and sends stored
//! records again. Here each remembered batch has an entry, the newest last; Kafka uses a
//! producer's last entry.
//!
//! Unless it would be empty, a part that Kafka ignores follows:
//!
//! | width | field |
//! |---|---|
//! | 4 | number of entries of retired producers |
//! | 46 each | those entries |
//! | 4 | number of a mirror's gaps |
//! | 16 each | the first offset of each gap, and the offset after it |
//! | 8 each | the ids of the producers whose last marker is an ABORT |
//!
//! The file need not be synced: the CRC reveals damage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use protocol::batch::crc32c;
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use smallvec::SmallVec;

use super::{
    OpenTransaction, ProducerEntry, ProducerStates, REMEMBERED_BATCHES, SequencedBatch, is_expired,
};
use crate::disk::Disk;
use crate::error::{Error, FileOperation};

const VERSION: i16 = 1;
const CRC_AT: usize = size_of::<i16>();
const ENTRIES_AT: usize = CRC_AT + size_of::<u32>();
const ENTRY_BYTES: usize = 46;
const SUFFIX: &str = ".snapshot";

type Entries = BTreeMap<ProducerId, Box<ProducerEntry>>;

/// Why a snapshot cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Its length does not match the number of entries.
    #[error("the snapshot's {bytes} bytes do not match its number of entries")]
    Length {
        /// Its length in bytes.
        bytes: usize,
    },
    /// Its version is not supported.
    #[error("the snapshot has version {version}, not {VERSION}")]
    Version { version: i16 },
    /// Its checksum does not match.
    #[error("the snapshot's checksum is {stored:08x}, but its bytes have {computed:08x}")]
    Checksum {
        /// The stored checksum.
        stored: u32,
        /// The checksum of its bytes.
        computed: u32,
    },
}

impl ProducerStates {
    /// Encodes a snapshot.
    #[must_use]
    pub fn to_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.extend_from_slice(&VERSION.to_be_bytes());
        bytes.extend_from_slice(&0u32.to_be_bytes());
        self.write_entries(&mut bytes, &self.entries);
        if !self.retired.is_empty() || !self.aborted_last.is_empty() || !self.gaps.is_empty() {
            self.write_entries(&mut bytes, &self.retired);
            write_gaps(&mut bytes, &self.gaps);
            bytes.extend(self.aborted_last.iter().flat_map(|id| id.0.to_be_bytes()));
        }
        let crc = crc32c(&bytes[ENTRIES_AT..]);
        bytes[CRC_AT..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    fn write_entries(&self, bytes: &mut Vec<u8>, entries: &Entries) {
        let count: usize = entries.values().map(|entry| entry.batches.len().max(1)).sum();
        bytes.reserve(size_of::<i32>() + count * ENTRY_BYTES);
        let count = i32::try_from(count).expect("producers are fewer than 2^28");
        bytes.extend_from_slice(&count.to_be_bytes());
        for (producer_id, entry) in entries {
            let earlier = entry.batches.split_last().map_or(&[][..], |(_, earlier)| earlier);
            for batch in earlier {
                write_entry(bytes, *producer_id, entry, Some(batch), batch.timestamp);
            }
            let last = entry.batches.last();
            let active_at = if entry.is_recent {
                entry.last_timestamp.max(self.checked_at)
            } else {
                entry.last_timestamp
            };
            write_entry(bytes, *producer_id, entry, last, active_at);
        }
    }

    /// Decodes a snapshot taken at `end`.
    ///
    /// # Errors
    /// Why the snapshot cannot be used.
    pub fn from_snapshot(bytes: &[u8], end: Offset) -> Result<ProducerStates, SnapshotError> {
        let length_error = || SnapshotError::Length { bytes: bytes.len() };
        let mut rest = bytes;
        let version = take(&mut rest).map(i16::from_be_bytes).ok_or_else(length_error)?;
        if version != VERSION {
            return Err(SnapshotError::Version { version });
        }
        let stored = take(&mut rest).map(u32::from_be_bytes).ok_or_else(length_error)?;
        let computed = crc32c(rest);
        if stored != computed {
            return Err(SnapshotError::Checksum { stored, computed });
        }
        let mut states = ProducerStates::new(end);
        states.entries = read_entries(&mut rest).ok_or_else(length_error)?;
        for (&producer_id, entry) in &states.entries {
            if let Some(first_offset) = entry.transaction_start {
                let producer_epoch = entry.epoch;
                let open = OpenTransaction { producer_id, producer_epoch, first_offset };
                states.open.insert(first_offset, open);
            }
        }
        if !rest.is_empty() {
            states.retired = read_entries(&mut rest).ok_or_else(length_error)?;
            states.gaps = read_gaps(&mut rest).ok_or_else(length_error)?;
        }
        while !rest.is_empty() {
            let id = take(&mut rest).map(i64::from_be_bytes).ok_or_else(length_error)?;
            states.aborted_last.insert(ProducerId(id));
        }
        Ok(states)
    }
}

fn write_gaps(bytes: &mut Vec<u8>, gaps: &[Range<Offset>]) {
    let count = u32::try_from(gaps.len()).expect("gaps are fewer than 2^32");
    bytes.extend_from_slice(&count.to_be_bytes());
    for gap in gaps {
        bytes.extend_from_slice(&gap.start.0.to_be_bytes());
        bytes.extend_from_slice(&gap.end.0.to_be_bytes());
    }
}

fn read_gaps(rest: &mut &[u8]) -> Option<Vec<Range<Offset>>> {
    let count = take(rest).map(u32::from_be_bytes)?;
    let mut offset = || take(rest).map(i64::from_be_bytes).map(Offset);
    (0..count).map(|_| Some(offset()?..offset()?)).collect()
}

fn read_entries(rest: &mut &[u8]) -> Option<Entries> {
    let mut entries = Entries::new();
    for _ in 0..take(rest).map(u32::from_be_bytes)? {
        let (producer_id, mut entry) = read_entry(rest)?;
        if let Some(mut known) = entries.remove(&producer_id) {
            if known.batches.len() == REMEMBERED_BATCHES {
                known.batches.remove(0);
            }
            known.batches.append(&mut entry.batches);
            entry.batches = known.batches;
        }
        entries.insert(producer_id, Box::new(entry));
    }
    Some(entries)
}

fn write_entry(
    bytes: &mut Vec<u8>,
    producer_id: ProducerId,
    entry: &ProducerEntry,
    batch: Option<&SequencedBatch>,
    timestamp: TimestampMs,
) {
    let last_sequence = batch.map_or(Sequence::NONE, |batch| batch.last_sequence);
    let last_offset = batch.map_or(Offset::NONE, |batch| batch.last_offset);
    let start = entry.transaction_start.unwrap_or(Offset::NONE);
    bytes.extend_from_slice(&producer_id.0.to_be_bytes());
    bytes.extend_from_slice(&entry.epoch.0.to_be_bytes());
    bytes.extend_from_slice(&last_sequence.0.to_be_bytes());
    bytes.extend_from_slice(&last_offset.0.to_be_bytes());
    bytes.extend_from_slice(&batch.map_or(0, |batch| batch.offset_delta).to_be_bytes());
    bytes.extend_from_slice(&timestamp.0.to_be_bytes());
    bytes.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
    bytes.extend_from_slice(&start.0.to_be_bytes());
}

fn read_entry(rest: &mut &[u8]) -> Option<(ProducerId, ProducerEntry)> {
    let producer_id = ProducerId(take(rest).map(i64::from_be_bytes)?);
    let epoch = ProducerEpoch(take(rest).map(i16::from_be_bytes)?);
    let last_sequence = Sequence(take(rest).map(i32::from_be_bytes)?);
    let last_offset = Offset(take(rest).map(i64::from_be_bytes)?);
    let offset_delta = take(rest).map(i32::from_be_bytes)?;
    let last_timestamp = TimestampMs(take(rest).map(i64::from_be_bytes)?);
    let coordinator_epoch = take(rest).map(i32::from_be_bytes)?;
    let start = Offset(take(rest).map(i64::from_be_bytes)?);
    let mut batches = SmallVec::new();
    if last_offset >= Offset::ZERO {
        let timestamp = last_timestamp;
        batches.push(SequencedBatch { last_sequence, last_offset, offset_delta, timestamp });
    }
    let transaction_start = (start >= Offset::ZERO).then_some(start);
    let entry = ProducerEntry {
        epoch,
        coordinator_epoch,
        last_timestamp,
        is_recent: false,
        transaction_start,
        batches,
    };
    Some((producer_id, entry))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*head)
}

/// The snapshots in one partition's directory.
#[derive(Clone, Debug)]
pub struct ProducerSnapshots {
    disk: Disk,
    dir: PathBuf,
}

impl ProducerSnapshots {
    /// The snapshots in `dir`.
    #[must_use]
    pub fn new(disk: Disk, dir: &Path) -> ProducerSnapshots {
        ProducerSnapshots { disk, dir: dir.to_owned() }
    }

    /// The path of the snapshot taken at `offset`.
    #[must_use]
    pub fn path(&self, offset: Offset) -> PathBuf {
        self.dir.join(format!("{:020}{SUFFIX}", offset.0))
    }

    /// The offsets of the snapshots, in order.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk fails.
    pub fn offsets(&self) -> Result<Vec<Offset>, Error> {
        let names = self
            .disk
            .list(&self.dir)
            .map_err(|error| Error::io(FileOperation::List, &self.dir, &error))?;
        let offsets = names.iter().filter_map(|entry| {
            let digits = entry.name.strip_suffix(SUFFIX)?;
            let all_digits =
                digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
            all_digits.then(|| digits.parse().ok().map(Offset)).flatten()
        });
        let mut offsets: Vec<Offset> = offsets.collect();
        offsets.sort_unstable();
        Ok(offsets)
    }

    /// Writes a snapshot at [`ProducerStates::end`]. With `sync` its bytes are durable; its name
    /// becomes durable when the directory is synced.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk fails.
    pub fn take(&self, states: &ProducerStates, sync: bool) -> Result<(), Error> {
        let path = self.path(states.end());
        let bytes = states.to_snapshot();
        let written = self.disk.create(&path).and_then(|file| {
            file.set_len(0)?;
            file.write_at(0, &bytes)?;
            if sync { file.sync_data() } else { Ok(()) }
        });
        written.map_err(|error| Error::io(FileOperation::Write, &path, &error))
    }

    /// Loads the newest snapshot between `first` and `end`, without expired producers. Removes
    /// snapshots that are outside these bounds or damaged. The caller must replay the batches from
    /// [`ProducerStates::end`] on. `offsets` are those of all snapshots, in order.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk fails.
    pub fn load(
        &self,
        offsets: Vec<Offset>,
        first: Offset,
        end: Offset,
        now: TimestampMs,
        expiration_ms: i64,
    ) -> Result<ProducerStates, Error> {
        let usable = self.remove_outside(offsets, first, end)?;
        self.load_last_of(&usable, first, now, expiration_ms)
    }

    /// Removes the snapshots at those of `offsets` that are not between `first` and `end`. Returns
    /// the other offsets.
    pub(crate) fn remove_outside(
        &self,
        offsets: Vec<Offset>,
        first: Offset,
        end: Offset,
    ) -> Result<Vec<Offset>, Error> {
        let (usable, outside): (Vec<_>, Vec<_>) =
            offsets.into_iter().partition(|offset| (first..=end).contains(offset));
        for offset in outside {
            self.remove(offset)?;
        }
        Ok(usable)
    }

    /// As [`Self::load`], but leaves the snapshots above `end` alone.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk fails.
    pub fn load_newest(
        &self,
        first: Offset,
        end: Offset,
        now: TimestampMs,
        expiration_ms: i64,
    ) -> Result<ProducerStates, Error> {
        let mut usable = self.offsets()?;
        usable.retain(|offset| (first..=end).contains(offset));
        self.load_last_of(&usable, first, now, expiration_ms)
    }

    fn load_last_of(
        &self,
        usable: &[Offset],
        first: Offset,
        now: TimestampMs,
        expiration_ms: i64,
    ) -> Result<ProducerStates, Error> {
        for &offset in usable.iter().rev() {
            let path = self.path(offset);
            let bytes = self
                .disk
                .read(&path)
                .map_err(|error| Error::io(FileOperation::Read, &path, &error))?;
            match ProducerStates::from_snapshot(&bytes, offset) {
                Ok(mut states) => {
                    states.entries.retain(|_, entry| !is_expired(entry, now, expiration_ms));
                    return Ok(states);
                }
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "removing a producer snapshot");
                    self.remove(offset)?;
                }
            }
        }
        Ok(ProducerStates::new(first))
    }

    /// Removes the snapshots below `offset`, but keeps the newest one and those at the start of a
    /// segment. `segment_bases` must be sorted.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk fails.
    pub fn remove_below(&self, offset: Offset, segment_bases: &[Offset]) -> Result<(), Error> {
        let offsets = self.offsets()?;
        let older = offsets.split_last().map_or(&[][..], |(_, older)| older);
        for snapshot in older {
            if *snapshot < offset && segment_bases.binary_search(snapshot).is_err() {
                self.remove(*snapshot)?;
            }
        }
        Ok(())
    }

    /// Removes every snapshot.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk fails.
    pub fn remove_all(&self) -> Result<(), Error> {
        for offset in self.offsets()? {
            self.remove(offset)?;
        }
        Ok(())
    }

    fn remove(&self, offset: Offset) -> Result<(), Error> {
        let path = self.path(offset);
        self.disk.remove(&path).map_err(|error| Error::io(FileOperation::Remove, &path, &error))
    }
}
