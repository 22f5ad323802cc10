//! Prints the batches and records of a log segment in Kafka's layout. It reads one batch at a
//! time, so that memory use does not depend on the file's size.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use protocol::batch::{self, BatchHeader, HEADER_BYTES, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{Offset, Sequence};
use protocol::record::Record;

use super::Output;
use super::decoder::DumpDecoder;
use super::json::Object;

/// A running node may be writing the last batch: how many times to read it again, and at what
/// interval.
const REREADS_MAX: u32 = 5;
const REREAD_PAUSE: Duration = Duration::from_millis(50);

/// The options for printing a segment.
pub(super) struct SegmentOptions {
    /// A line for each record.
    pub(super) records: bool,
    /// How to print keys and values; `None` for not at all.
    pub(super) decoder: Option<DumpDecoder>,
    /// Offset, timestamp and sizes of each record.
    pub(super) metadata: bool,
}

/// Why a batch or its records cannot be read or printed.
enum Failure {
    Io(io::Error),
    Damaged(batch::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Io(error)
    }
}

impl From<batch::Error> for Failure {
    fn from(error: batch::Error) -> Failure {
        Failure::Damaged(error)
    }
}

impl Failure {
    /// `position` is where the batch starts in its file.
    fn into_io_error(self, position: u64) -> io::Error {
        match self {
            Failure::Io(error) => error,
            Failure::Damaged(error) => {
                io::Error::new(io::ErrorKind::InvalidData, damage_message(position, error))
            }
        }
    }
}

/// Reads the batches of a segment's file one after the other.
pub(super) struct Batches {
    file: BufReader<File>,
    /// Where the next batch starts.
    pub(super) position: u64,
}

impl Batches {
    /// Opens a segment's file.
    pub(super) fn open(path: &Path) -> io::Result<Batches> {
        Ok(Batches { file: BufReader::new(File::open(path)?), position: 0 })
    }

    /// The next batch and its position; `None` at the end. After an error, nothing more can be
    /// read.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, RecordBatch)>> {
        let position = self.position;
        let mut read = self.read();
        for _ in 0..REREADS_MAX {
            if !matches!(read, Err(Failure::Damaged(batch::Error::Torn { .. }))) {
                break;
            }
            sleep(REREAD_PAUSE);
            self.seek(position)?;
            read = self.read();
        }
        let batch = read.map_err(|failure| failure.into_io_error(position))?;
        Ok(batch.map(|batch| (position, batch)))
    }

    /// Continues at another position, where a batch must start.
    pub(super) fn seek(&mut self, position: u64) -> io::Result<()> {
        self.position = self.file.seek(SeekFrom::Start(position))?;
        Ok(())
    }

    /// The next header. Skips the records.
    pub(super) fn next_header(&mut self) -> io::Result<Option<BatchHeader>> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        (&mut self.file).take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let header = BatchHeader::parse(&bytes)
            .map_err(|error| Failure::Damaged(error).into_io_error(self.position))?;
        let size = i64::try_from(header.size_in_bytes() - HEADER_BYTES).unwrap_or(i64::MAX);
        self.file.seek_relative(size)?;
        self.position += header.size_in_bytes() as u64;
        Ok(Some(header))
    }

    /// Reads a batch, or nothing at the end of the file.
    fn read(&mut self) -> Result<Option<RecordBatch>, Failure> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        (&mut self.file).take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let header = BatchHeader::parse(&bytes)?;
        // The vector grows with what is there, whatever length a damaged header announces.
        let size = header.size_in_bytes();
        (&mut self.file).take((size - HEADER_BYTES) as u64).read_to_end(&mut bytes)?;
        let batch = RecordBatch::parse(Bytes::from(bytes))?;
        self.position += size as u64;
        Ok(Some(batch))
    }
}

fn damage_message(position: u64, error: impl Display) -> String {
    format!("damaged at position {position}: {error}")
}

/// The offsets of the records so far. Compaction leaves gaps, so those are no fault.
#[derive(Default)]
struct Offsets {
    last: Option<Offset>,
    first_gap: Option<(Offset, Offset)>,
    gaps: u64,
}

impl Offsets {
    fn add(&mut self, offset: Offset) {
        if let Some(last) = self.last.filter(|last| last.next() != offset) {
            self.first_gap.get_or_insert((last, offset));
            self.gaps += 1;
        }
        self.last = Some(offset);
    }

    fn report(&self, path: &Path, output: &mut Output<'_>) -> io::Result<()> {
        let Some((last, next)) = self.first_gap else { return Ok(()) };
        let path = path.display();
        let mut text =
            format!("Non-consecutive offsets in {path}\n  {last} is followed by {next}");
        if self.gaps > 1 {
            text.push_str(&format!(", the first of {} gaps", self.gaps));
        }
        output.print_remark(&text)
    }
}

/// Prints a segment.
pub(super) fn dump(
    path: &Path,
    options: &SegmentOptions,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let mut batches = match Batches::open(path) {
        Ok(batches) => batches,
        Err(error) => return output.fault(path, &format!("cannot be opened: {error}")),
    };
    if let Some(start) = super::indexes::base_offset(path) {
        writeln!(output.text, "Log starting offset: {start}")?;
    }
    let mut offsets = Offsets::default();
    loop {
        match batches.next() {
            Ok(Some((position, batch))) => {
                let crc = batch.verify_crc();
                batch_line(&mut output.text, position, &batch, crc.is_ok())?;
                if let Err(error) = crc {
                    output.fault(path, &damage_message(position, error))?;
                }
                if options.records {
                    match records(options, &batch, &mut offsets, output) {
                        Ok(()) => {}
                        Err(Failure::Io(error)) => return Err(error),
                        Err(Failure::Damaged(error)) => {
                            output.fault(path, &damage_message(position, error))?;
                        }
                    }
                }
            }
            Ok(None) => return offsets.report(path, output),
            Err(error) => {
                let size = std::fs::metadata(path).map_or(0, |file| file.len());
                let rest = size.saturating_sub(batches.position);
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                writeln!(output.text, "Found {rest} invalid bytes at the end of {name}")?;
                return output.fault(path, &error.to_string());
            }
        }
    }
}

fn batch_line(
    out: &mut impl Write,
    position: u64,
    batch: &RecordBatch,
    is_valid: bool,
) -> io::Result<()> {
    let header = &batch.header;
    let horizon = optional_long(header.delete_horizon());
    write!(
        out,
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} \
         producerId: {} producerEpoch: {} partitionLeaderEpoch: {} isTransactional: {} \
         isControl: {} deleteHorizonMs: {horizon}",
        header.base_offset,
        header.last_offset(),
        header.record_count,
        header.base_sequence,
        header.last_sequence(),
        header.producer_id,
        header.producer_epoch,
        header.leader_epoch,
        header.is_transactional(),
        header.is_control()
    )?;
    let codec = header.compression().map_or("unknown", |compression| compression.name());
    writeln!(
        out,
        " position: {position} {:?}: {} size: {} magic: {} compresscodec: {codec} crc: {} \
         isvalid: {is_valid}",
        header.timestamp_type(),
        header.max_timestamp,
        header.size_in_bytes(),
        batch::MAGIC,
        header.crc
    )
}

/// As Java prints an `OptionalLong`.
pub(super) fn optional_long(value: Option<impl Display>) -> String {
    value.map_or("OptionalLong.empty".to_owned(), |value| format!("OptionalLong[{value}]"))
}

/// Prints the records of a batch, up to one that cannot be read.
fn records(
    options: &SegmentOptions,
    batch: &RecordBatch,
    offsets: &mut Offsets,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let base_offset = batch.header.base_offset;
    for record in batch.records()? {
        let record = record.map_err(|source| batch::Error::Record { base_offset, source })?;
        offsets.add(record.offset);
        let mut prefix = "| ";
        if options.metadata {
            record_metadata(&mut output.text, &batch.header, &record)?;
            prefix = " ";
        }
        if let Some(decoder) = options.decoder.filter(|_| !batch.header.is_control()) {
            let (key, value) = decoder.decode(&record);
            for (name, text) in [("key", key), ("payload", value)] {
                if let Some(text) = text {
                    write!(output.text, "{prefix}{name}: {text}")?;
                    prefix = " ";
                }
            }
        }
        writeln!(output.text)?;
    }
    Ok(())
}

fn record_metadata(out: &mut impl Write, header: &BatchHeader, record: &Record) -> io::Result<()> {
    let size = |bytes: &Option<Bytes>| {
        bytes.as_ref().map_or("-1".into(), |bytes| bytes.len().to_string())
    };
    let delta = i32::try_from(record.offset.since(header.base_offset)).unwrap_or_default();
    let sequence = match header.base_sequence {
        Sequence::NONE => Sequence::NONE,
        base => base.plus(delta),
    };
    let keys = record.headers.iter().map(|header| String::from_utf8_lossy(&header.key));
    write!(
        out,
        "| offset: {} {:?}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
        record.offset,
        header.timestamp_type(),
        record.timestamp,
        size(&record.key),
        size(&record.value),
        keys.collect::<Vec<_>>().join(",")
    )?;
    if header.is_control() { control(out, record) } else { Ok(()) }
}

fn control(out: &mut impl Write, record: &Record) -> io::Result<()> {
    match ControlRecord::parse(record) {
        Ok(ControlRecord::EndTransaction { end, coordinator_epoch }) => {
            let end = match end {
                TransactionEnd::Abort => "ABORT",
                TransactionEnd::Commit => "COMMIT",
            };
            write!(out, " endTxnMarker: {end} coordinatorEpoch: {coordinator_epoch}")
        }
        Ok(ControlRecord::MirrorPidReset { source_cluster_id }) => {
            let json =
                Object::new().field("version", 0).field("sourceClusterId", source_cluster_id);
            write!(out, " MirrorPidReset {json}")
        }
        Ok(ControlRecord::MirrorGap { from }) => write!(out, " MirrorGap firstOffset: {from}"),
        Ok(ControlRecord::Other { kind }) => write!(out, " controlType: UNKNOWN({kind})"),
        Err(error) => write!(out, " controlType: unreadable ({error})"),
    }
}
