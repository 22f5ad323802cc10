//! `/api/search`: one short step of a search through a partition. The caller keeps the position,
//! so it knows the progress, and a search that it abandons leaves nothing running.

use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use chaos_api::{Error, ErrorKind};
use client::admin::fetch::{Fetched, ReadPosition};
use client::admin::offsets::OffsetSpec;
use protocol::batch::RecordBatch;
use protocol::record::{Record, RecordHeader};
use regex::bytes::{Regex, RegexBuilder};
use schemas::GuidHeader;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::decoder::{DecodedPayload, PayloadDecoder};
use crate::query::{Parameters, checked_limit};
use crate::records::{
    self, LIMIT_DEFAULT, LIMIT_MAX, ListedRecord, PLAIN_BYTES_MAX, PREVIEW, as_text, hex,
};
use crate::scan::ClusterScan;
use crate::{Console, Reply, failed, run_blocking};

/// A step ends with the first record that it finishes after this time.
const STEP_TIME: Duration = Duration::from_millis(300);
/// Enough for a preview of 200 escapes.
const TEXT_BYTES_MAX: usize = 1_250;
const ELLIPSIS: char = '…';

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SearchQuery {
    topic: String,
    partition: i32,
    /// The step begins here, or at the start of the partition if that is later.
    from_offset: i64,
    /// The first offset that is not searched, such as the `end_offset` of `/api/topic`.
    to_offset: i64,
    /// What a record must contain, ignoring case, also in hex if it is no text. A header is
    /// searched as `name=value`.
    text: String,
    /// By default all of them.
    #[param(inline)]
    part: Option<RecordPart>,
    /// The step ends at this many matches: 20 by default, 100 at most.
    limit: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum RecordPart {
    Key,
    Value,
    Header,
}

#[derive(Default, Serialize, ToSchema)]
pub struct SearchStep {
    /// The matches, oldest first. Those of aborted transactions are among them.
    records: Vec<ListedRecord>,
    /// The number of records that were searched.
    searched: usize,
    /// The keys and values that name a schema, but could only be searched as bytes.
    undecoded: usize,
    /// The `from_offset` of the next step. The search is complete when it equals `to_offset`.
    next_offset: i64,
    problems: Vec<String>,
}

struct Search {
    query: SearchQuery,
    limit: usize,
    pattern: Regex,
    hex_pattern: Option<Regex>,
    decoder: PayloadDecoder,
    until: Instant,
    step: SearchStep,
}

/// Searches the next records of a partition, after decoding them by their schemas.
#[utoipa::path(get, path = "/api/search", operation_id = "search", params(SearchQuery), responses(
    (status = 200, description = "The matches, and where to continue", body = SearchStep),
    (status = "default", description = "Why it failed", body = Error),
))]
pub async fn step(
    console: State<Console>,
    Parameters(query): Parameters<SearchQuery>,
) -> Reply<SearchStep> {
    let limit = checked_limit(query.limit, LIMIT_DEFAULT, LIMIT_MAX)?;
    if limit == 0 || !(1..=TEXT_BYTES_MAX).contains(&query.text.len()) {
        let why = format!("search for a text of 1 to {TEXT_BYTES_MAX} bytes, and 1 match or more");
        return Err(ErrorKind::Invalid.because(why).into());
    }
    let scan = ClusterScan::begin(&console).await?;
    let (start, fetched) = Box::pin(fetch(&scan, &query)).await?;
    let decoder = PayloadDecoder::new(&console);
    let search = move || {
        let pattern = pattern(&query.text).map_err(failed)?;
        let hex_pattern = hex_pattern(&query.text).map_err(failed)?;
        let step = SearchStep { next_offset: start, ..SearchStep::default() };
        let until = Instant::now() + STEP_TIME;
        Search { query, limit, pattern, hex_pattern, decoder, until, step }.run(&fetched)
    };
    Ok(Json(run_blocking(search).await??))
}

/// Returns the offset at which the step begins, and the batches from there.
async fn fetch(scan: &ClusterScan<'_>, query: &SearchQuery) -> Result<(i64, Fetched), Error> {
    let topic = scan.topic(&query.topic)?;
    let partitions = records::selected(topic, Some(query.partition))?;
    let start = scan.offsets(&partitions, OffsetSpec::Earliest).await.pop_first();
    let leader = scan.by_leader(&partitions).into_keys().next();
    let ((partition, start), leader) = start.zip(leader).ok_or_else(|| scan.failure())?;
    let offset = start.max(query.from_offset);
    let position = ReadPosition { partition, topic_id: topic.id, offset };
    Ok((offset, scan.require("the records", records::fetch(scan, leader, &position)).await?))
}

/// Matches the text however it is spaced, because the page indents JSON and joins lines. Spaces
/// between words match any others, and next to JSON's punctuation they are optional. The page also
/// shows invisible characters as escapes, and ends a preview with an ellipsis.
fn pattern(text: &str) -> Result<Regex, regex::Error> {
    const SPACES: &str = r"(?-u:\s)+";
    const OPTIONAL_SPACES: &str = r"(?-u:\s)*";
    let is_punctuation = |letter: char| "{}[],:".contains(letter);

    let mut pattern = String::new();
    let mut separator = "";
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter.is_ascii_whitespace() {
            separator = if separator == OPTIONAL_SPACES { separator } else { SPACES };
            continue;
        }
        pattern.push_str(if is_punctuation(letter) { OPTIONAL_SPACES } else { separator });
        separator = if is_punctuation(letter) { OPTIONAL_SPACES } else { "" };

        let rest = letters.as_str();
        let piece = match (letter, escaped_letter(rest)) {
            ('\\', Some((name, meant))) => {
                letters = rest[name.len()..].chars();
                format!(r"(?:\\{name}|\x{{{:x}}})", u32::from(meant))
            }
            (ELLIPSIS, _) if rest.is_empty() && !pattern.is_empty() => "(?s:.)".to_owned(),
            _ => regex::escape(&letter.to_string()),
        };
        pattern.push_str(&piece);
    }
    pattern.push_str(separator);

    RegexBuilder::new(&pattern).case_insensitive(true).build()
}

/// If the text after a backslash begins like `u200b`: that beginning, and what it stands for.
fn escaped_letter(text: &str) -> Option<(&str, char)> {
    let name = text.get(..5)?;
    let digits = name.strip_prefix('u').filter(|digits| is_hex(digits))?;
    Some((name, char::from_u32(u32::from_str_radix(digits, 16).ok()?)?))
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The pattern for bytes that are shown as hex, if the text ends in such digits. The page shows
/// them with and without spaces. In a header, its name may come first.
fn hex_pattern(text: &str) -> Result<Option<Regex>, regex::Error> {
    let (name, digits) = text.split_at(text.rfind('=').map_or(0, |at| at + 1));
    let digits: String = digits.trim_end_matches(ELLIPSIS).split_ascii_whitespace().collect();
    let is_possible = !digits.is_empty() && is_hex(&digits);
    is_possible.then(|| pattern(&format!("{name}{digits}"))).transpose()
}

impl Search {
    fn run(mut self, fetched: &Fetched) -> Result<SearchStep, Error> {
        let start = self.step.next_offset;
        let end = self.query.to_offset;
        if fetched.next_offset == start && start < end {
            self.skip_to(end, "the leader returned no records");
        } else if fetched.batches.iter().all(|batch| self.search_or_skip(batch)) {
            self.step.next_offset = fetched.next_offset.min(end);
        }
        // Without its schemas, the step would miss matches that a later attempt can find.
        self.decoder.outage().cloned().map_or(Ok(self.step), Err)
    }

    /// Returns whether the step continues after this batch.
    fn search_or_skip(&mut self, batch: &RecordBatch) -> bool {
        self.search_batch(batch).unwrap_or_else(|error| {
            let end = batch.header.next_offset().0.min(self.query.to_offset);
            self.skip_to(end, &error.to_string());
            false
        })
    }

    fn skip_to(&mut self, offset: i64, why: &str) {
        let first = self.step.next_offset;
        let last = offset - 1;
        let partition = self.query.partition;
        let skipped = format!("Offsets {first} to {last} of partition {partition}");
        self.step.problems.push(format!("{skipped} were not searched: {why}."));
        self.step.next_offset = offset;
    }

    fn search_batch(&mut self, batch: &RecordBatch) -> anyhow::Result<bool> {
        if batch.header.base_offset.0 >= self.query.to_offset {
            return Ok(true);
        }
        for record in batch.records_within(PLAIN_BYTES_MAX)? {
            let record = record?;
            if !(self.step.next_offset..self.query.to_offset).contains(&record.offset.0) {
                continue;
            }
            if self.matches(&record) {
                let listed =
                    ListedRecord::new(self.query.partition, &record, &self.decoder, PREVIEW);
                self.step.records.push(listed);
            }
            self.step.searched += 1;
            self.step.next_offset = record.offset.0 + 1;
            if self.step.records.len() == self.limit || Instant::now() > self.until {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn matches(&mut self, record: &Record) -> bool {
        let wanted = self.query.part;
        let covers = |part| wanted.is_none_or(|wanted| wanted == part);
        (covers(RecordPart::Header)
            && record.headers.iter().any(|header| self.is_in_header(header)))
            || (covers(RecordPart::Key)
                && self.is_in(record, GuidHeader::KEY, record.key.as_ref()))
            || (covers(RecordPart::Value)
                && self.is_in(record, GuidHeader::VALUE, record.value.as_ref()))
    }

    fn is_in_header(&self, header: &RecordHeader) -> bool {
        let value = header.value.as_deref().unwrap_or_default();
        self.pattern.is_match(&[&header.key[..], b"=", value].concat())
            || self.hex_pattern.as_ref().is_some_and(|pattern| {
                pattern.is_match([shown(&header.key), shown(value)].join("=").as_bytes())
            })
    }

    fn is_in(&mut self, record: &Record, header_name: &[u8], bytes: Option<&Bytes>) -> bool {
        let Some(bytes) = bytes else { return false };
        match self.decoder.decode_part(record, header_name, bytes) {
            Some(DecodedPayload { json: Some(json), .. }) => {
                self.pattern.is_match(json.as_bytes())
            }
            undecoded => {
                self.step.undecoded += usize::from(undecoded.is_some());
                self.pattern.is_match(bytes)
                    || self.hex_pattern.as_ref().is_some_and(|pattern| {
                        as_text(bytes).is_none() && pattern.is_match(hex(bytes).as_bytes())
                    })
            }
        }
    }
}

fn shown(bytes: &[u8]) -> String {
    as_text(bytes).map_or_else(|| hex(bytes), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_found_as_the_page_shows_it_whatever_spaces_the_record_has() {
        for (typed, stored, is_found) in [
            (r#""a": 1, "b": [ 2 ]"#, r#"{"a":1,"b":[2]}"#, true),
            (r#"{"a":1,"b":2}"#, "{ \"a\" : 1,\n\t\"b\" : 2 }", true),
            ("out of stock", "out  of\r\nstock", true),
            ("out of stock", "outofstock", false),
            ("outofstock", "out of stock", false),
            (" ", "word", false),
            (r"a\u200bb", "a\u{200b}b", true),
            (r"a\u200bb", r"a\u200bb", true),
            (r"a\u200bb", "ab", false),
            ("cut…", "cut here", true),
            ("cut…", "cut", false),
            ("…", "word", false),
        ] {
            assert_eq!(pattern(typed).unwrap().is_match(stored.as_bytes()), is_found, "{typed}");
        }
        assert!(pattern(&",".repeat(TEXT_BYTES_MAX)).is_ok());
    }
}
