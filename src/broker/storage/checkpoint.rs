//! The formats of the small text files that Kafka keeps in a log directory. Callers decide when to
//! write them.
//!
//! Checkpoints of offsets (`recovery-point-offset-checkpoint`, `replication-offset-checkpoint`,
//! `log-start-offset-checkpoint`) and of epochs (`leader-epoch-checkpoint`, see [`crate::epochs`])
//! have the same format: a line with the version 0, a line with the number of entries, and a line
//! of space-separated fields for each entry. An offset's entry is `topic partition offset`.
//!
//! After the last entry, 32 blanks encode the CRC-32C of the text before them, highest bit first:
//! a tab for each 1, a space for each 0. Kafka's readers ignore blanks at the end of a line, but
//! reject any other addition. Only a file without entries has no checksum. Further spaces may
//! precede the checksum, to give a file a fixed size.
//!
//! `partition.metadata` is in a partition's directory: `version: 0`, `topic_id: <22 characters>`,
//! and a line of our own that Kafka does not read, `mirror_incarnation: <number> <number>`. The
//! number is repeated to detect a damaged bit.
//!
//! `.kafka_cleanshutdown` exists only while the directory is cleanly closed:
//! `{"version":0,"brokerEpoch":<number>,"logStarts":<number>}`. The last field is our own: the
//! CRC-32C of `log-start-offset-checkpoint`, whose older copy no log would contradict.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::io;
use std::path::Path;

use protocol::batch::crc32c;
use protocol::ids::{
    BrokerEpoch, MirrorIncarnation, Offset, PartitionIndex, TopicId, TopicName, TopicPartition,
};

use crate::disk::Disk;
use crate::error::{Error, FileOperation};

/// Where recovery of each log begins: everything below is synced.
pub const RECOVERY_POINT_FILE: &str = "recovery-point-offset-checkpoint";
/// The high watermark of each log.
pub const HIGH_WATERMARK_FILE: &str = "replication-offset-checkpoint";
/// Where each log starts, which may be inside its first segment.
pub const LOG_START_FILE: &str = "log-start-offset-checkpoint";
/// Where each log with lost records ended before the loss. Kafka has no such file.
pub const LOST_RECORDS_FILE: &str = "lost-records-checkpoint";
/// The topic that a partition's directory belongs to.
pub const PARTITION_METADATA_FILE: &str = "partition.metadata";
/// Marks a clean stop.
pub const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";

const VERSION: &str = "0";

const INCARNATION: &str = "mirror_incarnation";

/// One offset per partition, as in the three checkpoints of a log directory.
pub type OffsetCheckpoint = BTreeMap<TopicPartition, Offset>;

/// Reads an offset checkpoint; empty if there is no such file.
///
/// # Errors
/// [`Error::CorruptFile`] if it is not in Kafka's format, [`Error::Io`] if the disk fails.
pub fn read_offsets(disk: &Disk, path: &Path) -> Result<OffsetCheckpoint, Error> {
    let Some(text) = read_text(disk, path)? else {
        return Ok(OffsetCheckpoint::new());
    };
    parse_offsets(&text).map_err(|reason| corrupt(path, reason))
}

/// Replaces an offset checkpoint, atomically.
///
/// # Errors
/// [`Error::Io`] if the disk fails.
pub fn write_offsets(disk: &Disk, path: &Path, offsets: &OffsetCheckpoint) -> Result<(), Error> {
    let lines = offsets.iter().map(|(TopicPartition { topic, partition }, offset)| {
        format!("{topic} {partition} {offset}")
    });
    write(disk, path, &to_text(lines))
}

/// The topic that a partition's directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The topic's incarnation, if the file has one.
    pub incarnation: Option<MirrorIncarnation>,
}

/// Reads which topic a partition's directory belongs to; `None` if there is no such file.
///
/// # Errors
/// [`Error::CorruptFile`] if it is not in Kafka's format, [`Error::Io`] if the disk fails.
pub fn read_partition_metadata(
    disk: &Disk,
    dir: &Path,
) -> Result<Option<PartitionMetadata>, Error> {
    let path = dir.join(PARTITION_METADATA_FILE);
    let Some(text) = read_text(disk, &path)? else {
        return Ok(None);
    };
    PartitionMetadata::parse(&text).map(Some).map_err(|reason| corrupt(&path, reason))
}

impl PartitionMetadata {
    /// The file's text.
    pub(crate) fn to_text(self) -> String {
        let mut text = format!("version: {VERSION}\ntopic_id: {}", self.topic_id);
        if let Some(number) = self.incarnation {
            write!(text, "\n{INCARNATION}: {number} {number}").expect("a string takes every text");
        }
        text
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut topic_id = None;
        let mut incarnation = None;
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            match line.split_once(':').map(|(name, value)| (name.trim(), value.trim())) {
                Some(("version", VERSION)) => {}
                Some(("topic_id", value)) => {
                    topic_id = Some(value.parse::<TopicId>().map_err(|error| error.to_string())?);
                }
                Some((INCARNATION, value)) => {
                    let first = value.split_once(' ').filter(|(one, other)| one == other);
                    let (first, _) = first.ok_or_else(|| format!("line {line:?}"))?;
                    incarnation = Some(MirrorIncarnation(number(first)?));
                }
                _ => return Err(format!("line {line:?}")),
            }
        }
        match topic_id {
            Some(topic_id) if !topic_id.is_zero() => Ok(Self { topic_id, incarnation }),
            Some(_) | None => Err("no topic id".to_owned()),
        }
    }
}

/// The contents of the marker of a clean shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The epoch under which the broker was registered.
    pub broker_epoch: BrokerEpoch,
    /// Whether the checkpoint of the log starts is as that stop left it.
    pub has_same_log_starts: bool,
}

/// Removes the mark of a clean stop, durably, and returns it. `None` if the last stop was not
/// clean.
///
/// # Errors
/// [`Error::Io`] if the disk fails. A malformed mark counts as missing.
pub fn take_clean_shutdown(disk: &Disk, dir: &Path) -> Result<Option<CleanShutdown>, Error> {
    let path = dir.join(CLEAN_SHUTDOWN_FILE);
    let Some(text) = read_text(disk, &path)? else {
        return Ok(None);
    };
    disk.remove(&path).map_err(|error| Error::io(FileOperation::Remove, &path, &error))?;
    disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))?;
    let has_same_log_starts =
        json_number(&text, "logStarts") == Some(log_starts_checksum(disk, dir)?.into());
    let broker_epoch = json_number(&text, "brokerEpoch").map(BrokerEpoch);
    Ok(broker_epoch.map(|broker_epoch| CleanShutdown { broker_epoch, has_same_log_starts }))
}

/// Marks a clean stop of the broker registered under `broker_epoch`, durably.
///
/// # Errors
/// [`Error::Io`] if the disk fails.
pub fn mark_clean_shutdown(
    disk: &Disk,
    dir: &Path,
    broker_epoch: BrokerEpoch,
) -> Result<(), Error> {
    let log_starts = log_starts_checksum(disk, dir)?;
    let text = format!(
        r#"{{"version":{VERSION},"brokerEpoch":{broker_epoch},"logStarts":{log_starts}}}"#
    );
    write(disk, &dir.join(CLEAN_SHUTDOWN_FILE), &text)
}

fn log_starts_checksum(disk: &Disk, dir: &Path) -> Result<u32, Error> {
    let text = read_text(disk, &dir.join(LOG_START_FILE))?;
    Ok(crc32c(text.unwrap_or_default().as_bytes()))
}

/// The text of a checkpoint with these entries.
pub(crate) fn to_text<L: Display>(lines: impl ExactSizeIterator<Item = L>) -> String {
    to_padded_text(lines, 0)
}

/// Like [`to_text`], but a text with entries has at least `bytes_min` bytes.
pub(crate) fn to_padded_text<L: Display>(
    lines: impl ExactSizeIterator<Item = L>,
    bytes_min: usize,
) -> String {
    let count = lines.len();
    let mut text = format!("{VERSION}\n{count}\n");
    for line in lines {
        writeln!(text, "{line}").expect("a string takes every text");
    }
    // Without entries there is nothing to protect, and no line that may end with blanks.
    if count > 0 {
        text.pop();
        let ending = checksum(&text) + "\n";
        text.push_str(&" ".repeat(bytes_min.saturating_sub(text.len() + ending.len())));
        text.push_str(&ending);
    }
    text
}

fn checksum(text: &str) -> String {
    let crc = crc32c(text.as_bytes());
    (0..u32::BITS).rev().map(|bit| if crc >> bit & 1 == 1 { '\t' } else { ' ' }).collect()
}

/// Checks that the text is complete and that its checksum matches. Returns it without the padding
/// and the checksum.
fn check(text: &str) -> Result<&str, String> {
    let text = text.strip_suffix('\n').ok_or("the last line is incomplete")?;
    let checked = text.trim_end_matches([' ', '\t']);
    let blanks = &text[checked.len()..];
    if text.split_once('\n') == Some((VERSION, "0")) || blanks.ends_with(&checksum(checked)) {
        return Ok(checked);
    }
    Err("the checksum does not match the text".to_owned())
}

/// The entries of a checkpoint's text, each split into `N` fields. The error says what is wrong.
pub(crate) fn parse_text<const N: usize>(text: &str) -> Result<Vec<[&str; N]>, String> {
    let mut lines = check(text)?.lines();
    let version = lines.next().unwrap_or_default().trim();
    if version != VERSION {
        return Err(format!("version {version:?}, not {VERSION}"));
    }
    let count = lines.next().unwrap_or_default().trim();
    let count: usize = count.parse().map_err(|_| format!("{count:?} entries"))?;
    let entries: Vec<[&str; N]> = lines.map(fields).collect::<Result<_, String>>()?;
    if entries.len() == count {
        return Ok(entries);
    }
    Err(format!("{} entries, but the second line says {count}", entries.len()))
}

fn fields<const N: usize>(line: &str) -> Result<[&str; N], String> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    <[&str; N]>::try_from(fields).map_err(|_| format!("line {line:?} does not have {N} fields"))
}

/// Parses a field of an entry as a number that is not negative.
pub(crate) fn number<T: std::str::FromStr + PartialOrd + Default>(
    field: &str,
) -> Result<T, String> {
    field
        .parse()
        .ok()
        .filter(|number| *number >= T::default())
        .ok_or_else(|| format!("{field:?} is not a valid number"))
}

fn parse_offsets(text: &str) -> Result<OffsetCheckpoint, String> {
    let mut offsets = OffsetCheckpoint::new();
    for [topic, partition, offset] in parse_text::<3>(text)? {
        let partition = PartitionIndex(number(partition)?);
        let key = TopicPartition { topic: TopicName::from(topic), partition };
        offsets.insert(key, Offset(number(offset)?));
    }
    Ok(offsets)
}

fn json_number(text: &str, field: &str) -> Option<i64> {
    let (_, rest) = text.split_once(&format!("\"{field}\""))?;
    let rest = rest.trim_start().strip_prefix(':')?.trim_start();
    let end = rest.find(|digit: char| !digit.is_ascii_digit() && digit != '-')?;
    rest[..end].parse().ok()
}

fn read_text(disk: &Disk, path: &Path) -> Result<Option<String>, Error> {
    match disk.read(path) {
        Ok(bytes) => String::from_utf8(bytes)
            .map(Some)
            .map_err(|_| corrupt(path, "it is not UTF-8 text".to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io(FileOperation::Read, path, &error)),
    }
}

fn write(disk: &Disk, path: &Path, text: &str) -> Result<(), Error> {
    disk.write_atomically(path, text.as_bytes())
        .map_err(|error| Error::io(FileOperation::Write, path, &error))
}

fn corrupt(path: &Path, reason: String) -> Error {
    Error::CorruptFile { path: path.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dir() -> (Disk, &'static Path) {
        let disk = Disk::memory();
        let dir = Path::new("/logs");
        disk.create_dir(dir).unwrap();
        (disk, dir)
    }

    #[test]
    fn offset_checkpoints_have_kafkas_text() {
        let (disk, dir) = dir();
        let path = dir.join(RECOVERY_POINT_FILE);
        assert!(read_offsets(&disk, &path).unwrap().is_empty());
        let offsets = OffsetCheckpoint::from([
            (TopicPartition::new("b", 0), Offset(7)),
            (TopicPartition::new("a", 12), Offset(0)),
        ]);
        write_offsets(&disk, &path, &offsets).unwrap();
        let text = String::from_utf8(disk.read(&path).unwrap()).unwrap();
        let kafkas = "0\n2\na 12 0\nb 0 7";
        assert_eq!(text, format!("{kafkas}{}\n", checksum(kafkas)));
        assert_eq!(read_offsets(&disk, &path).unwrap(), offsets);
        disk.write_atomically(&path, format!("{kafkas}\n").as_bytes()).unwrap();
        assert!(read_offsets(&disk, &path).is_err(), "the checksum is missing");
    }

    #[test]
    fn damaged_checkpoints_are_reported() {
        let (disk, dir) = dir();
        let path = dir.join(HIGH_WATERMARK_FILE);
        let texts =
            ["", "1\n0\n", "0\n", "0\nx\n", "0\n2\na 0 1\n", "0\n1\na 0\n", "0\n1\na 0 -1\n"];
        for text in texts.map(str::trim_end) {
            let text = format!("{text}{}\n", checksum(text));
            disk.write_atomically(&path, text.as_bytes()).unwrap();
            let read = read_offsets(&disk, &path);
            assert!(matches!(read, Err(Error::CorruptFile { .. })), "{text:?}");
        }
    }

    #[test]
    fn partition_metadata_has_kafkas_text() {
        let (disk, dir) = dir();
        assert_eq!(read_partition_metadata(&disk, dir).unwrap(), None);
        let path = dir.join(PARTITION_METADATA_FILE);
        let topic_id = "_-7dzLuqmYh3ZlVEMyIRAA".parse().unwrap();
        let plain = "version: 0\ntopic_id: _-7dzLuqmYh3ZlVEMyIRAA";
        let numbered = format!("{plain}\nmirror_incarnation: 17 17");
        for (text, incarnation) in
            [(plain, None), (numbered.as_str(), Some(MirrorIncarnation(17)))]
        {
            let metadata = PartitionMetadata { topic_id, incarnation };
            assert_eq!(metadata.to_text(), text);
            write(&disk, &path, text).unwrap();
            assert_eq!(read_partition_metadata(&disk, dir).unwrap(), Some(metadata));
        }
        let damaged = numbered.replace("17 ", "16 ");
        for text in
            ["", "version: 1\ntopic_id: _-7dzLuqmYh3ZlVEMyIRAA", "topic_id: x", damaged.as_str()]
        {
            disk.write_atomically(&path, text.as_bytes()).unwrap();
            assert!(read_partition_metadata(&disk, dir).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_clean_stop_is_reported_once() {
        let (disk, dir) = dir();
        mark_clean_shutdown(&disk, dir, BrokerEpoch(42)).unwrap();
        let path = dir.join(CLEAN_SHUTDOWN_FILE);
        assert_eq!(disk.read(&path).unwrap(), br#"{"version":0,"brokerEpoch":42,"logStarts":0}"#);
        let mark = CleanShutdown { broker_epoch: BrokerEpoch(42), has_same_log_starts: true };
        assert_eq!(take_clean_shutdown(&disk, dir).unwrap(), Some(mark));
        assert_eq!(take_clean_shutdown(&disk, dir).unwrap(), None);
    }
}
