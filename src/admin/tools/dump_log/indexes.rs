//! Prints a segment's indexes and producer snapshots in Kafka's layout, and checks the indexes
//! against the log. The storage crate decodes the files.

use std::fs;
use std::io;
use std::path::Path;

use protocol::ids::Offset;
use storage::aborted::AbortedTransactions;
use storage::offset_index::{self, OffsetIndex};
use storage::producers::ProducerStates;
use storage::time_index::{self, TimeIndex};

use super::Output;
use super::segment::{Batches, optional_long};

/// How far to check an index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexCheck {
    /// Checks only that the index is well-formed.
    Form,
    /// Checks the form, and that the entries match the log.
    Log,
    /// Like `Log`, and prints the entries.
    LogAndPrint,
}

/// The offset in a file's name.
pub(super) fn base_offset(path: &Path) -> Option<Offset> {
    let digits = path.file_stem()?.to_str()?;
    digits.parse().ok().map(Offset)
}

/// Reads a file whose name has an offset; reports why it cannot.
fn read(path: &Path, output: &mut Output<'_>) -> io::Result<Option<(Offset, Vec<u8>)>> {
    let Some(base) = base_offset(path) else {
        output.fault(path, "its name must be an offset, as in 00000000000000000000.index")?;
        return Ok(None);
    };
    match fs::read(path) {
        Ok(bytes) => Ok(Some((base, bytes))),
        Err(error) => output.fault(path, &format!("cannot be read: {error}")).map(|()| None),
    }
}

/// A running Kafka fills its indexes up with zeros, which are no entry: the first batch of a
/// segment is never indexed.
fn without_padding(bytes: &[u8], entry_bytes: usize) -> &[u8] {
    let is_zero = |entry: &[u8]| entry.iter().all(|byte| *byte == 0);
    let entries = bytes.chunks_exact(entry_bytes).position(is_zero);
    entries.map_or(bytes, |entries| &bytes[..entries * entry_bytes])
}

/// Prints and checks the offset index of a segment.
pub(super) fn dump_offsets(
    path: &Path,
    check: IndexCheck,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let Some((base, bytes)) = read(path, output)? else { return Ok(()) };
    let bytes = without_padding(&bytes, offset_index::ENTRY_BYTES);
    let Some(index) = OffsetIndex::parse(base, bytes, u64::MAX) else {
        return output.fault(path, "damaged: its entries are incomplete or out of order");
    };
    if index.is_empty() {
        return writeln!(output.text, "{} is empty.", path.display());
    }
    if check == IndexCheck::Form {
        return writeln!(output.text, "{} passed sanity check.", path.display());
    }
    let Some(mut batches) = open_log(path, output)? else { return Ok(()) };
    for entry in index.iter() {
        let offset = Offset(base.0 + i64::from(entry.relative));
        let position = entry.position;
        let found = batches.seek(u64::from(position)).and_then(|()| batches.next_header());
        match found {
            Ok(Some(header)) if header.last_offset() == offset => {}
            Ok(Some(header)) => {
                let last = header.last_offset();
                let fault =
                    format!("offset {offset} is not at position {position}, but {last} is");
                output.fault(path, &fault)?;
            }
            Ok(None) => {
                output.fault(path, &format!("offset {offset}: the log ends before {position}"))?;
            }
            Err(error) => output.fault(path, &format!("offset {offset}: the log is {error}"))?,
        }
        if check == IndexCheck::LogAndPrint {
            writeln!(output.text, "offset: {offset} position: {position}")?;
        }
    }
    Ok(())
}

/// Prints and checks the time index of a segment.
pub(super) fn dump_times(
    path: &Path,
    check: IndexCheck,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let Some((base, bytes)) = read(path, output)? else { return Ok(()) };
    let bytes = without_padding(&bytes, time_index::ENTRY_BYTES);
    let Some(index) = TimeIndex::parse(base, bytes) else {
        return output.fault(path, "damaged: its entries are incomplete or out of order");
    };
    if check == IndexCheck::Form {
        return writeln!(output.text, "{} passed sanity check.", path.display());
    }
    let Some(mut batches) = open_log(path, output)? else { return Ok(()) };
    let mut batch = None;
    for entry in index.iter() {
        let offset = entry.offset;
        let timestamp = entry.timestamp;
        while batch.is_none_or(|(last, _)| last < offset) {
            batch = match batches.next_header() {
                Ok(Some(header)) => Some((header.last_offset(), header.max_timestamp)),
                Ok(None) => break,
                Err(error) => {
                    return output.fault(path, &format!("offset {offset}: the log is {error}"));
                }
            };
        }
        if batch != Some((offset, timestamp)) {
            let fault = format!("no batch ends at offset {offset} with timestamp {timestamp}");
            output.fault(path, &fault)?;
        }
        if check == IndexCheck::LogAndPrint {
            writeln!(output.text, "timestamp: {timestamp} offset: {offset}")?;
        }
    }
    Ok(())
}

/// Opens the log that an index belongs to.
fn open_log(index: &Path, output: &mut Output<'_>) -> io::Result<Option<Batches>> {
    let log = index.with_extension("log");
    match Batches::open(&log) {
        Ok(batches) => Ok(Some(batches)),
        Err(error) => {
            output.fault(&log, &format!("cannot be opened to check the index: {error}"))?;
            Ok(None)
        }
    }
}

/// Prints the aborted transactions of a segment.
pub(super) fn dump_aborted(path: &Path, output: &mut Output<'_>) -> io::Result<()> {
    let Some((_, bytes)) = read(path, output)? else { return Ok(()) };
    match AbortedTransactions::parse(&bytes, Offset(i64::MAX)) {
        Ok(aborted) => aborted.entries().iter().try_for_each(|entry| {
            writeln!(
                output.text,
                "version: 0 producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
                entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset
            )
        }),
        Err(fault) => output.fault(path, &format!("damaged: {fault}")),
    }
}

/// Prints a snapshot of producers: a line for each batch that it remembers.
pub(super) fn dump_producers(path: &Path, output: &mut Output<'_>) -> io::Result<()> {
    let Some((end, bytes)) = read(path, output)? else { return Ok(()) };
    let producers = match ProducerStates::from_snapshot(&bytes, end) {
        Ok(producers) => producers,
        Err(error) => return output.fault(path, &format!("damaged: {error}")),
    };
    for (producer_id, entry) in producers.iter() {
        let start = optional_long(entry.transaction_start);
        let state = |timestamp| {
            format!(
                "producerId: {producer_id} producerEpoch: {} coordinatorEpoch: {} \
                 currentTxnFirstOffset: {start} lastTimestamp: {timestamp}",
                entry.epoch, entry.coordinator_epoch
            )
        };
        if entry.batches.is_empty() {
            writeln!(output.text, "{}", state(entry.last_timestamp))?;
        }
        for (number, batch) in (1..).zip(&entry.batches) {
            let is_last = number == entry.batches.len();
            let timestamp = if is_last { entry.last_timestamp } else { batch.timestamp };
            writeln!(
                output.text,
                "{} firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} \
                 timestamp: {timestamp}",
                state(timestamp),
                batch.first_sequence(),
                batch.last_sequence,
                batch.last_offset,
                batch.offset_delta
            )?;
        }
    }
    Ok(())
}
