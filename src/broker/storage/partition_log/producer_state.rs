//! Keeps a log's producer state in step with its batches: checked before an append, updated with
//! it, written as snapshots and rebuilt from the batches. Never decides what a producer may send.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::ids::{Offset, TimestampMs};
use protocol::transaction::TransactionGuard;
use smallvec::SmallVec;

use super::PartitionLog;
use super::append::PlacedBatch;
use super::listing::SegmentListing;
use crate::aborted::AbortedTransaction;
use crate::active_segment::ActiveSegment;
use crate::disk::ReadMode;
use crate::error::{Error, FileOperation};
use crate::lease::LogAppend;
use crate::open_files::Files;
use crate::producers::{ProducerSnapshots, ProducerStates};
use crate::saved_states::SavedState;
use crate::scan::Scan;
use crate::segment::Segment;

/// Loading keeps every producer, since it has no clock; the next tick removes expired ones.
const NOW_UNKNOWN: TimestampMs = TimestampMs(0);

impl PartitionLog {
    /// Checks the batches against what their producers sent before.
    pub(super) fn check_producers(
        &self,
        append: &LogAppend,
        placed: &[PlacedBatch],
    ) -> Result<(), Error> {
        // A state that was rebuilt from a snapshot does not know where the markers are.
        if let TransactionGuard::Verified { truncations, .. } = append.guard
            && truncations != self.view.truncations()
        {
            return Err(Error::Contended { truncations: self.view.truncations() });
        }
        self.view.with_producers(|states| {
            let mut update = states.begin(append.origin).guarded(append.guard);
            for placed_batch in placed {
                update.add(&placed_batch.batch, placed_batch.header.base_offset)?;
            }
            Ok(())
        })
    }

    /// Applies checked batches to the producers' state: data batches, or one control batch.
    /// `bytes` begins with them. Returns the transactions that they abort.
    pub(super) fn commit_producers(
        &self,
        run: &[BatchHeader],
        bytes: &Bytes,
    ) -> Result<SmallVec<AbortedTransaction, 1>, Error> {
        let aborted = self.view.change_producers(|states| match *run {
            [header] if header.is_control() => states
                .replay(&RecordBatch { header, bytes: bytes.slice(..header.size_in_bytes()) }),
            _ => states.replay_data(run).map(|()| SmallVec::new()),
        });
        Ok(aborted?)
    }

    /// Writes the producers at the log's end as a snapshot for `end`: there is no batch between
    /// them.
    pub(super) fn write_snapshot(&self, end: Offset) -> Result<(), Error> {
        let bytes = self.view.with_producers(ProducerStates::to_snapshot);
        write_snapshot_bytes(&self.files, &self.dir, end, &bytes)
    }

    /// Rebuilds the producers from the newest valid snapshot and the batches after it.
    pub(super) fn reload_producers(&mut self) -> Result<(), Error> {
        let segments = self.view.segments();
        let first = segments.first().expect("a log has an active segment").base;
        let mut states = load_snapshot(&self.files, &self.dir, None, first, self.next_offset)?;
        replay(&self.files, &segments, self.next_offset, &mut states)?;
        let committed = self.view.high_watermark();
        reopen_undecided(&self.files, &self.dir, &segments, committed, &mut states)?;
        states.advance_log_start(self.view.log_start());
        self.view.change_producers(|now| *now = states);
        self.view.refresh_transactions();
        Ok(())
    }

    /// Rebuilds the producers after batches from `start` on have changed. The later snapshots go
    /// durably, because they would bring the old state back.
    pub(super) fn rebuild_producers_from(&mut self, start: Offset) -> Result<(), Error> {
        let snapshots = snapshots(&self.files, &self.dir);
        snapshots.remove_outside(snapshots.offsets()?, Offset::ZERO, start)?;
        let synced = self.files.disk.sync_dir(&self.dir);
        synced.map_err(|error| Error::io(FileOperation::Sync, &self.dir, &error))?;

        self.reload_producers()?;
        self.write_snapshot(self.next_offset)
    }

    /// Whether ending the log at `end` removes the marker of a transaction that compaction has
    /// read. That transaction may then end differently.
    pub(super) fn reopens_compacted_transaction(&self, end: Offset) -> Result<bool, Error> {
        let view = &self.view;
        let start = self.view.log_start();
        if end <= start || !view.has_compacted_transaction(start) {
            return Ok(false);
        }
        let mut states = states_at(&self.files, &self.dir, &view.segments(), end)
            .inspect_err(|error| view.note_damage(error))?;
        states.advance_log_start(start);
        let open_now = view.open_transactions();
        let mut reopened = states.open_transactions().filter(|open| !open_now.contains(open));
        Ok(reopened.any(|open| view.has_compacted_transaction(open.first_offset)))
    }

    /// Forgets every producer: the log starts over with other records.
    pub(super) fn forget_producers(&self) -> Result<(), Error> {
        snapshots(&self.files, &self.dir).remove_all()?;
        let start = self.view.log_start();
        self.view.change_producers(|now| *now = ProducerStates::new(start));
        self.view.refresh_transactions();
        Ok(())
    }

    /// Removes the snapshots below `offset` whose segments were deleted, or merged by compaction.
    pub(super) fn remove_snapshots_below(&self, offset: Offset) -> Result<(), Error> {
        let bases: Vec<_> = self.view.segments().iter().map(|segment| segment.base).collect();
        snapshots(&self.files, &self.dir).remove_below(offset, &bases)
    }
}

/// The state of the producers at `end`, rebuilt from a snapshot and the batches after it.
pub(super) fn states_at(
    files: &Files,
    dir: &Path,
    segments: &[Arc<Segment>],
    end: Offset,
) -> Result<ProducerStates, Error> {
    let first = segments.first().expect("a log has an active segment").base;
    let mut states = snapshots(files, dir).load_newest(first, end, NOW_UNKNOWN, i64::MAX)?;
    replay(files, segments, end, &mut states)?;
    Ok(states)
}

fn snapshots(files: &Files, dir: &Path) -> ProducerSnapshots {
    ProducerSnapshots::new(files.disk.clone(), dir)
}

/// Loads the newest snapshot between the first segment and the log's end, and removes those
/// outside. The caller must [`replay`] the batches from its end on.
///
/// That includes deleted records of the first segment: producers outlive their records.
/// `listed` has the offsets of all snapshots, if the caller knows them.
pub(super) fn load_snapshot(
    files: &Files,
    dir: &Path,
    listed: Option<Vec<Offset>>,
    first: Offset,
    log_end: Offset,
) -> Result<ProducerStates, Error> {
    let snapshots = snapshots(files, dir);
    let offsets = listed.map_or_else(|| snapshots.offsets(), Ok)?;
    snapshots.load(offsets, first, log_end, NOW_UNKNOWN, i64::MAX)
}

/// Loads the producers that a clean stop has saved, and removes the snapshots outside the log.
///
/// # Errors
/// [`Error::CorruptBatch`] if the log does not end as it did at that stop.
pub(super) fn load_saved(
    files: &Files,
    dir: &Path,
    listing: &SegmentListing,
    saved: &SavedState,
    active: &ActiveSegment,
) -> Result<ProducerStates, Error> {
    if !saved.extent.agrees_with(&active.extent()) {
        let path = active.segment.path().display();
        return Err(Error::corrupt_batch(format!("{path} had other batches at the clean stop")));
    }
    let end = saved.extent.next_offset;
    let first = listing.bases.first().copied().unwrap_or(end);
    let snapshots = snapshots(files, dir);
    let offsets = listing.snapshots().map_or_else(|| snapshots.offsets(), Ok)?;
    snapshots.remove_outside(offsets, first, end)?;
    ProducerStates::from_snapshot(&saved.producers, end)
        .map_err(|error| Error::corrupt_batch(error.to_string()))
}

/// Finds the transactions whose marker is not committed yet. A snapshot above the high watermark
/// takes them for decided.
pub(super) fn reopen_undecided(
    files: &Files,
    dir: &Path,
    segments: &[Arc<Segment>],
    committed: Offset,
    states: &mut ProducerStates,
) -> Result<(), Error> {
    let end = states.end();
    if committed >= end || !states.has_markers() {
        return Ok(());
    }
    let first = segments.first().map_or(committed, |segment| segment.base);
    *states = snapshots(files, dir).load_newest(first, committed, NOW_UNKNOWN, i64::MAX)?;
    replay(files, segments, end, states)
}

/// Writes a snapshot of the producers at `end`.
pub(super) fn write_snapshot(
    files: &Files,
    dir: &Path,
    end: Offset,
    states: &ProducerStates,
) -> Result<(), Error> {
    write_snapshot_bytes(files, dir, end, &states.to_snapshot())
}

/// Not synced: a torn snapshot fails its CRC check and is rebuilt from the batches.
fn write_snapshot_bytes(
    files: &Files,
    dir: &Path,
    end: Offset,
    bytes: &[u8],
) -> Result<(), Error> {
    let path = snapshots(files, dir).path(end);
    let written = files.disk.create(&path).and_then(|file| {
        file.set_len(0)?;
        file.write_at(0, bytes)
    });
    written.map_err(|error| Error::io(FileOperation::Write, &path, &error))
}

/// Applies the batches from the states' end up to `to`.
pub(super) fn replay(
    files: &Files,
    segments: &[Arc<Segment>],
    to: Offset,
    states: &mut ProducerStates,
) -> Result<(), Error> {
    let from = states.end();
    let first = segments.partition_point(|segment| segment.base <= from).saturating_sub(1);
    for segment in &segments[first..] {
        if states.end() >= to {
            break;
        }
        let position = segment.with_indexes(files, ReadMode::MayBlock, |indexes| {
            indexes.offsets.lookup(from).map_or(0, |entry| u64::from(entry.position))
        })?;
        let mut scan =
            Scan::headers(segment, files, position, segment.bytes(), ReadMode::MayBlock);
        while let Some(found) = scan.next()? {
            if found.header.base_offset >= to {
                break;
            }
            if found.header.last_offset() < from {
                continue;
            }
            let control = found.header.is_control();
            let bytes = if control { scan.bytes_of(&found)? } else { Bytes::new() };
            replay_batch(states, &found.header, bytes);
        }
    }
    Ok(())
}

/// Applies a batch in the log to the producers' state. For a data batch the header is enough.
pub(super) fn replay_batch(
    states: &mut ProducerStates,
    header: &BatchHeader,
    bytes: Bytes,
) -> SmallVec<AbortedTransaction, 1> {
    let replayed = states.replay(&RecordBatch { header: *header, bytes });
    replayed.unwrap_or_else(|error| {
        // Appends refuse such batches; its meaning cannot be known.
        tracing::warn!(offset = %header.base_offset, %error, "skipping an invalid control batch");
        SmallVec::new()
    })
}
