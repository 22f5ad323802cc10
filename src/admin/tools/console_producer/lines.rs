//! Reads standard input on a thread of its own, and splits each line into headers, key and value.

use std::io::{ErrorKind, IsTerminal, Read};
use std::mem;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::{Bytes, BytesMut};
use client::producer::record::ProducerRecord;
use protocol::ids::TimestampMs;
use protocol::record::RecordHeader;
use regex::bytes::Regex;
use tokio::sync::mpsc;

use super::encoder::RecordEncoder;
use crate::cluster::warn;
use crate::properties::Properties;
use crate::say;

/// Standard input is read in pieces of this size.
const READ_BYTES: usize = 64 * 1024;
/// Maximum number of pieces that wait for the producer.
const PIECES_MAX: usize = 16;

/// The records of some lines, or why the input ends early.
pub type Input = Result<Vec<ProducerRecord>>;

/// How a line is split and encoded.
#[derive(Debug)]
pub struct LineFormat {
    /// The text that ends the headers; `None` if lines have none.
    headers_delimiter: Option<String>,
    /// The text that ends the key; `None` if lines have none.
    key_separator: Option<String>,
    headers_separator: Regex,
    headers_key_separator: String,
    null_marker: Option<String>,
    ignore_error: bool,
    pub encoder: RecordEncoder,
}

impl LineFormat {
    /// From the reader properties.
    pub fn new(mut properties: Properties) -> Result<LineFormat> {
        let null_marker = properties.take_untrimmed("null.marker");
        let mut separator = |key: &str, default: &str| {
            let text = properties.take_untrimmed(key).unwrap_or_else(|| default.to_owned());
            if Some(&text) == null_marker.as_ref() {
                bail!("{key} must differ from null.marker");
            }
            Ok(text)
        };
        let key_separator = separator("key.separator", "\t")?;
        let delimiter = separator("headers.delimiter", "\t")?;
        let between = separator("headers.separator", ",")?;
        let within = separator("headers.key.separator", ":")?;
        if delimiter == between || delimiter == within || between == within {
            bail!("headers.delimiter, headers.separator and headers.key.separator must differ");
        }

        let headers_delimiter = take_flag(&mut properties, "parse.headers").then_some(delimiter);
        let headers_separator = config::java_regex::for_regex_crate(&between)
            .map_err(anyhow::Error::msg)
            .and_then(|pattern| Ok(Regex::new(&pattern)?))
            .context("headers.separator is not a valid regular expression")?;
        ensure!(
            headers_delimiter.is_none() || !headers_separator.is_match(b""),
            "headers.separator is a regular expression, and '{between}' would split the headers \
             at every character. For a bar, write [|]"
        );

        let format = LineFormat {
            headers_delimiter,
            key_separator: take_flag(&mut properties, "parse.key").then_some(key_separator),
            ignore_error: take_flag(&mut properties, "ignore.error"),
            headers_separator,
            headers_key_separator: within,
            null_marker,
            encoder: RecordEncoder::default(),
        };
        properties.finish("line reader");
        Ok(format)
    }

    /// Whether lines have a key.
    pub fn has_keys(&self) -> bool {
        self.key_separator.is_some()
    }

    /// Splits one line.
    pub fn parse(&self, mut rest: Bytes, timestamp: TimestampMs) -> Result<ProducerRecord> {
        let mut field = |separator: &Option<String>, name: &str| {
            let Some(separator) = separator else { return Ok(None) };
            match split_off(&mut rest, separator) {
                None if !self.ignore_error => Err(anyhow!("No {name} found")),
                field => Ok(field.and_then(|field| self.unless_null(field))),
            }
        };
        let headers = field(&self.headers_delimiter, "headers delimiter")?;
        let key = field(&self.key_separator, "key separator")?;
        let headers = headers.map(|text| self.headers(&text)).transpose()?.unwrap_or_default();
        Ok(ProducerRecord { timestamp, headers, key, value: self.unless_null(rest) })
    }

    fn headers(&self, text: &Bytes) -> Result<Vec<RecordHeader>> {
        let mut pairs: Vec<&[u8]> = self.headers_separator.split(text).collect();
        // Java drops the empty parts at the end, unless there is no separator.
        while !text.is_empty() && pairs.last().is_some_and(|pair| pair.is_empty()) {
            pairs.pop();
        }

        let mut headers = Vec::new();
        for pair in pairs {
            let mut pair = text.slice_ref(pair);
            headers.push(match split_off(&mut pair, &self.headers_key_separator) {
                Some(key) => RecordHeader {
                    key: self.unless_null(key).context("A header key equals the null marker")?,
                    value: self.unless_null(pair),
                },
                None if self.ignore_error => RecordHeader { key: pair, value: None },
                None => bail!("No header key separator found"),
            });
        }
        Ok(headers)
    }

    fn unless_null(&self, field: Bytes) -> Option<Bytes> {
        let is_null = self.null_marker.as_ref().is_some_and(|marker| field == marker.as_bytes());
        (!is_null).then_some(field)
    }
}

/// As in Kafka's tool, anything but `true` is false.
fn take_flag(properties: &mut Properties, key: &str) -> bool {
    let text = properties.take_text(key).unwrap_or_else(|| "false".to_owned());
    let flag = text.to_ascii_lowercase().parse::<bool>();

    if flag.is_err() {
        let text = config::shown_value(&text);
        warn(&format!("Warning: {key}={text} counts as false. To turn it on, write {key}=true."));
    }
    flag == Ok(true)
}

/// Takes what precedes the first separator, and drops the separator.
fn split_off(rest: &mut Bytes, separator: &str) -> Option<Bytes> {
    let index = memchr::memmem::find(rest, separator.as_bytes())?;
    Some(rest.split_to(index + separator.len()).slice(..index))
}

/// Starts the thread, which ends with the input or when the receiver is closed.
pub fn read_stdin(format: LineFormat, line_bytes_max: usize) -> Result<mpsc::Receiver<Input>> {
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    let is_interactive = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let reader = LineReader::new(format, line_bytes_max);
    let work = move || send_lines(reader, &sender, is_interactive);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(work)?;
    Ok(receiver)
}

/// Reads standard input until it ends, fails, or the receiver is closed.
fn send_lines(mut reader: LineReader, sender: &mpsc::Sender<Input>, is_interactive: bool) {
    let mut piece = vec![0; READ_BYTES];
    loop {
        if is_interactive {
            say(">");
        }
        let mut lines = Vec::new();
        let has_more = match std::io::stdin().read(&mut piece) {
            Ok(count) => reader.read(&piece[..count], &mut lines).map(|()| count > 0),
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(anyhow!("cannot read standard input: {error}")),
        };
        if !lines.is_empty() && sender.blocking_send(Ok(lines)).is_err() {
            return;
        }
        match has_more {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return drop(sender.blocking_send(Err(error))),
        }
    }
}

struct LineReader {
    format: LineFormat,
    line_bytes_max: usize,
    /// The start of a line whose end has not been read yet.
    rest: BytesMut,
    /// The number of the last whole line, from 1.
    number: u64,
    /// Whether the last line has ended in `\r`, so that a `\n` belongs to that end.
    is_after_return: bool,
}

impl LineReader {
    fn new(format: LineFormat, line_bytes_max: usize) -> LineReader {
        let rest = BytesMut::new();
        LineReader { format, line_bytes_max, rest, number: 0, is_after_return: false }
    }

    /// Appends the lines that `piece` completes. An empty piece is the end of the input. As in
    /// Java, a line ends with `\n`, `\r` or both.
    fn read(&mut self, piece: &[u8], lines: &mut Vec<ProducerRecord>) -> Result<()> {
        let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
        let whole = match piece.iter().rposition(is_end) {
            Some(index) => self.rest.len() + index + 1,
            None if piece.is_empty() => self.rest.len(),
            None => 0,
        };
        self.rest.extend_from_slice(piece);
        let text = self.rest.split_to(whole).freeze();
        let now = crate::now();
        for line in text.split_inclusive(is_end) {
            let is_after_return = mem::replace(&mut self.is_after_return, line.ends_with(b"\r"));
            if is_after_return && line == b"\n" {
                continue;
            }

            let line = line.strip_suffix(b"\n").or(line.strip_suffix(b"\r")).unwrap_or(line);
            self.check_length(line.len())?;
            self.number += 1;
            let parsed = self.format.parse(text.slice_ref(line), now);
            let number = self.number;
            let mut record = parsed.map_err(|error| anyhow!("{error} on line number {number}"))?;
            let encoded = self.format.encoder.encode(&mut record);
            encoded.with_context(|| format!("Line number {number}"))?;
            lines.push(record);
        }
        self.check_length(self.rest.len())
    }

    fn check_length(&self, bytes: usize) -> Result<()> {
        let number = self.number + 1;
        let limit = self.line_bytes_max;
        if bytes > limit {
            bail!(
                "Line number {number} is longer than {limit} bytes: raise the limit with \
                 --command-property max.request.size=BYTES"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each record as `headers|key|value`, with `~` for null, and then the error if there is one.
    fn read(properties: &[&str], pieces: &[&str]) -> Vec<String> {
        let format = LineFormat::new(Properties::of(properties)).unwrap();
        let mut reader = LineReader::new(format, 20);
        let mut lines = Vec::new();
        let mut pieces = pieces.iter().chain(&[""]);
        let outcome = pieces.try_for_each(|piece| reader.read(piece.as_bytes(), &mut lines));
        let text =
            |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"~")).into_owned();
        let shown = lines.iter().map(|line| {
            let header = |header: &RecordHeader| {
                text(Some(&header.key)) + "=" + &text(header.value.as_deref())
            };
            let headers = line.headers.iter().map(header).collect::<Vec<_>>().join(" ");
            format!("{headers}|{}|{}", text(line.key.as_deref()), text(line.value.as_deref()))
        });
        shown.chain(outcome.err().map(|error| error.to_string())).collect()
    }

    #[test]
    fn lines_may_span_chunks_be_empty_or_lack_a_final_newline() {
        assert_eq!(read(&[], &["a", "b\r", "\n\nc\td"]), ["|~|ab", "|~|", "|~|c\td"]);
    }

    #[test]
    fn carriage_return_ends_a_line_too() {
        let lines = read(&[], &["a\rb\r", "\r\nc", "\n"]);
        assert_eq!(lines, ["|~|a", "|~|b", "|~|", "|~|c"]);
    }

    #[test]
    fn headers_key_and_value_are_split_and_may_be_null() {
        let all =
            ["parse.key=true", "parse.headers=TRUE", "null.marker=N", r"headers.separator=\|"];
        let lines = read(&all, &["a:1|b:N\tk\tv\tw\nN\tN\tN\n|\t\t\n"]);
        assert_eq!(lines, ["a=1 b=~|k|v\tw", "|~|~", "||"]);
    }

    #[test]
    fn separators_keep_their_spaces_and_that_of_headers_is_a_regular_expression() {
        assert_eq!(read(&["parse.key=true", "key.separator=: "], &["k: v\n"]), ["|k|v"]);

        let headers = ["parse.headers=true", r"headers.separator=[,;]\s*"];
        assert_eq!(read(&headers, &["a:1; b:2,\tv\n"]), ["a=1 b=2|~|v"]);
        assert!(LineFormat::new(Properties::of(&[headers[0], "headers.separator=|"])).is_err());
    }

    #[test]
    fn a_malformed_or_long_line_ends_the_input_after_the_lines_before_it() {
        let error = "No key separator found on line number 2";
        assert_eq!(read(&["parse.key=true"], &["k\tv\nx\nk\tw\n"]), ["|k|v", error]);
        assert_eq!(read(&["parse.key=true", "ignore.error=true"], &["x\n"]), ["|~|x"]);
        let lines = read(&[], &["a\n", &"b".repeat(15), &"b".repeat(15)]);
        assert!(lines[1].starts_with("Line number 2 is longer than 20 bytes"), "{lines:?}");
    }

    #[test]
    fn contradictory_properties_are_refused_and_unknown_ones_are_not() {
        for pair in ["headers.separator=(", "headers.separator=:", "null.marker=,"] {
            assert!(LineFormat::new(Properties::of(&[pair])).is_err(), "{pair}");
        }
        assert_eq!(read(&["parse.keys=true"], &["k\tv\n"]), ["|~|k\tv"]);
    }
}
