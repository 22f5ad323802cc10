//! Writes the `--export` file: one record per line, as JSON. The file appears under its name only
//! once it is complete and on disk, and never replaces an existing one.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use protocol::record::{Record, RecordHeader};
use serde::{Serialize, Serializer};
use tempfile::NamedTempFile;

/// Records on their way into a file.
#[derive(Debug)]
pub struct ExportFile {
    path: PathBuf,
    writer: BufWriter<NamedTempFile>,
    records: u64,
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
    /// Begins a file, which has another name until it is complete.
    pub fn create(path: &Path) -> Result<ExportFile> {
        if path.symlink_metadata().is_ok() {
            bail!("{} exists: choose another file", path.display());
        }
        ExportFile::create_or_confirm(path)
    }

    /// For a command that may be repeated: the file may exist, if it has exactly these records.
    pub fn create_or_confirm(path: &Path) -> Result<ExportFile> {
        let name = path.file_name().with_context(|| format!("{} is no file", path.display()))?;
        let partial = tempfile::Builder::new()
            .prefix(&format!("{}.", name.to_string_lossy()))
            .suffix(".partial")
            .tempfile_in(directory(path))
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok(ExportFile { path: path.to_owned(), writer: BufWriter::new(partial), records: 0 })
    }

    /// Adds a record.
    pub fn write(&mut self, topic: &str, partition: i32, record: &Record) -> Result<()> {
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
        self.records += 1;
        written.with_context(|| format!("cannot write to {}", self.path.display()))
    }

    /// How many records were added.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Gives the file its name once every byte is on disk.
    pub fn finish(self) -> Result<()> {
        let path = self.path;
        let context = || format!("cannot write {}", path.display());
        let partial = self.writer.into_inner().map_err(|error| error.into_error());
        let partial = partial.with_context(context)?;
        if let Ok(existing) = File::open(&path) {
            let is_equal = partial.reopen().and_then(|new| has_same_lines(new, existing));
            if !is_equal.with_context(context)? {
                bail!("{} exists, and has other records: choose another file", path.display());
            }
            return Ok(());
        }
        partial.as_file().sync_all().with_context(context)?;
        partial.persist_noclobber(&path).map_err(|error| error.error).with_context(context)?;
        // The name is durable once the directory is synced.
        File::open(directory(&path))
            .and_then(|directory| directory.sync_all())
            .with_context(context)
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
        assert!(ExportFile::create(&path).unwrap_err().to_string().contains("exists"));
        assert!(late.finish().is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "nothing is left behind"
        );
    }
}
