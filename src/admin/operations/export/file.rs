//! Writes an export file: one record per line, as JSON. The file appears under its name only
//! once it is complete and on disk, and never replaces an existing one.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use protocol::record::{Record, RecordHeader};
use serde::{Serialize, Serializer};
use tempfile::NamedTempFile;

use super::sink::{Sink, SinkError};

/// A sink that writes to a temporary file, and renames it when it is finished.
#[derive(Debug)]
pub struct ExportFile {
    path: PathBuf,
    writer: BufWriter<NamedTempFile>,
}

#[derive(Serialize)]
struct Line<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    headers: Vec<Header<'a>>,
    key: Option<Base64<'a>>,
    value: Option<Base64<'a>>,
}

#[derive(Serialize)]
struct Header<'a> {
    key: Base64<'a>,
    value: Option<Base64<'a>>,
}

impl<'a> Header<'a> {
    fn new(header: &'a RecordHeader) -> Header<'a> {
        Header { key: Base64(&header.key), value: header.value.as_deref().map(Base64) }
    }
}

struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

impl ExportFile {
    /// Begins a file, which has a temporary name until it is complete.
    pub fn create(path: &Path) -> Result<Box<dyn Sink>, SinkError> {
        if path.symlink_metadata().is_ok() {
            return Err(SinkError::Exists(path.to_owned()));
        }
        ExportFile::create_or_confirm(path)
    }

    /// For a command that may be repeated: the file may exist, if it has exactly these records.
    pub fn create_or_confirm(path: &Path) -> Result<Box<dyn Sink>, SinkError> {
        let name = path.file_name().ok_or_else(|| SinkError::NoFileName(path.to_owned()))?;
        let partial = tempfile::Builder::new()
            .prefix(&format!("{}.", name.to_string_lossy()))
            .suffix(".partial")
            .tempfile_in(directory(path))
            .map_err(|cause| SinkError::Create { path: path.to_owned(), cause })?;
        Ok(Box::new(ExportFile { path: path.to_owned(), writer: BufWriter::new(partial) }))
    }
}

impl Sink for ExportFile {
    fn write(&mut self, topic: &str, partition: i32, record: &Record) -> Result<(), SinkError> {
        let line = Line {
            topic,
            partition,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            headers: record.headers.iter().map(Header::new).collect(),
            key: record.key.as_deref().map(Base64),
            value: record.value.as_deref().map(Base64),
        };
        let written = serde_json::to_writer(&mut self.writer, &line).map_err(Into::into);
        let written = written.and_then(|()| self.writer.write_all(b"\n"));
        written.map_err(|cause| SinkError::Write { path: self.path.clone(), cause })
    }

    /// Gives the file its name once every byte is on disk.
    fn finish(self: Box<Self>) -> Result<(), SinkError> {
        let ExportFile { path, writer } = *self;
        let failed = |cause| SinkError::Finish { path: path.clone(), cause };
        let partial = writer.into_inner().map_err(|error| failed(error.into_error()))?;
        if let Ok(existing) = File::open(&path) {
            let new = partial.reopen().map_err(failed)?;
            if !has_same_lines(new, existing).map_err(failed)? {
                return Err(SinkError::HasOtherRecords(path));
            }
            return Ok(());
        }
        partial.as_file().sync_all().map_err(failed)?;
        partial.persist_noclobber(&path).map_err(|error| failed(error.error))?;
        // The name is durable once the directory is synced.
        File::open(directory(&path)).and_then(|directory| directory.sync_all()).map_err(failed)
    }
}

fn has_same_lines(first: File, second: File) -> std::io::Result<bool> {
    let mut others = BufReader::new(second).split(b'\n');
    for line in BufReader::new(first).split(b'\n') {
        if Some(line?) != others.next().transpose()? {
            return Ok(false);
        }
    }
    Ok(others.next().is_none())
}

fn directory(path: &Path) -> &Path {
    match path.parent() {
        Some(directory) if !directory.as_os_str().is_empty() => directory,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::ids::{Offset, TimestampMs};

    use super::*;

    #[test]
    fn record_is_exported_losslessly_as_one_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("saved.jsonl");
        let header = |value: Option<&'static [u8]>| RecordHeader {
            key: "h".into(),
            value: value.map(Bytes::from),
        };
        let record = Record {
            offset: Offset(7),
            timestamp: TimestampMs(5),
            key: Some(Bytes::from_static(b"\xff\x00")),
            value: None,
            headers: vec![header(Some(b"")), header(None)],
        };
        let mut file = ExportFile::create(&path).unwrap();
        file.write("orders", 2, &record).unwrap();
        assert!(!path.exists(), "it is not complete yet");
        file.finish().unwrap();
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            concat!(
                r#"{"topic":"orders","partition":2,"offset":7,"timestamp":5,"headers":"#,
                r#"[{"key":"aA==","value":""},{"key":"aA==","value":null}],"#,
                r#""key":"/wA=","value":null}"#,
                "\n"
            )
        );
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn existing_export_file_is_never_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("saved.jsonl");
        let late = ExportFile::create(&path).unwrap();
        std::fs::write(&path, "mine").unwrap();
        assert!(ExportFile::create(&path).err().unwrap().to_string().contains("exists"));
        assert!(late.finish().is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "nothing is left behind"
        );
    }
}
