//! `/api/records`: the latest records of a topic, or those from an offset or a time. What is
//! fetched, decompressed and returned is bounded, whatever the records hold.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use axum::Json;
use axum::extract::State;
use chaos_api::{Error, ErrorKind};
use client::admin::fetch::{FetchOptions, Fetched, Isolation, ReadPosition};
use client::admin::offsets::OffsetSpec;
use futures_util::stream::{self, StreamExt};
use protocol::batch::RecordBatch;
use protocol::ids::TopicPartition;
use protocol::record::Record;
use raft::TopicImage;
use schemas::GuidHeader;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::decoder::{DecodedPayload, PayloadDecoder, SchemaUse};
use crate::query::{Parameters, checked_limit};
use crate::scan::ClusterScan;
use crate::{Console, Reply, run_blocking, topics};

pub const LIMIT_DEFAULT: usize = 20;
pub const LIMIT_MAX: usize = 100;
/// Partitions that are read for a whole topic, and how many at a time.
const PARTITIONS_MAX: usize = 32;
const PARTITIONS_AT_ONCE: usize = 4;
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// After a full fetch, this many offsets are still read without skipping any.
const TAIL_OFFSETS: i64 = 4;
/// Fetches with records for one partition, when it is read forward.
const FETCHES_MAX: usize = 4;
/// Limits a decompressed batch; a partition's further batches are not opened beyond it.
pub const PLAIN_BYTES_MAX: usize = 16 << 20;

/// How much of a record is returned.
#[derive(Clone, Copy)]
pub struct Extent {
    /// For the key and for the value.
    bytes_max: usize,
    header_bytes_max: usize,
    headers_max: usize,
}

pub const PREVIEW: Extent = Extent { bytes_max: 4_096, header_bytes_max: 256, headers_max: 20 };
/// A browser becomes slow with more.
const WHOLE: Extent = Extent { bytes_max: 4 << 20, header_bytes_max: 4 << 20, headers_max: 1_000 };

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RecordQuery {
    topic: String,
    /// By default the first 32, merged by timestamp.
    partition: Option<i32>,
    /// 20 by default, 100 at most. Fewer are returned if they are large or far apart.
    limit: Option<usize>,
    /// Reads on from this offset of `partition`, or from its start if that is later.
    from_offset: Option<i64>,
    /// Reads on from each partition's first record at or after this time.
    from_ms: Option<i64>,
    /// Returns only one record, with up to 1,000 headers and 4 MiB of each of its parts.
    #[serde(default)]
    whole: bool,
}

/// Which records of a partition are returned, and how much of each.
#[derive(Clone, Copy)]
struct Selection {
    order: Order,
    limit: usize,
    extent: Extent,
}

/// The end of a range of offsets that records are taken from.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    NewestFirst,
    OldestFirst,
}

impl RecordQuery {
    fn order(&self) -> Result<Order, Error> {
        let invalid = |why| Err(ErrorKind::Invalid.because(why));
        match (self.from_offset, self.from_ms) {
            (None, None) => Ok(Order::NewestFirst),
            (Some(_), Some(_)) => invalid("give either 'from_offset' or 'from_ms'"),
            (Some(..0), _) | (_, Some(..0)) => invalid("an offset or a time cannot be negative"),
            (Some(_), _) if self.partition.is_none() => invalid("'from_offset' needs 'partition'"),
            _ => Ok(Order::OldestFirst),
        }
    }
}

#[derive(Serialize, ToSchema)]
pub struct RecordList {
    /// The number of the topic's partitions.
    partitions: usize,
    partitions_read: usize,
    /// Newest first, or oldest first from an offset or a time. Those of aborted transactions are
    /// among them.
    records: Vec<ListedRecord>,
    /// The `from_offset` of the next page, if one partition is read forward and goes on.
    next_offset: Option<i64>,
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
pub struct ListedRecord {
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Option<Excerpt>,
    value: Option<Excerpt>,
    /// The first 20, unless `whole` is set.
    headers: Vec<ListedHeader>,
}

#[derive(Serialize, ToSchema)]
struct ListedHeader {
    name: String,
    value: Option<Excerpt>,
}

/// The first 4,096 bytes of a key or value, or the first 256 of a header, unless `whole` is set.
#[derive(Serialize, ToSchema)]
struct Excerpt {
    text: String,
    /// `utf-8`, `hex`, or `json` if it was decoded by its schema.
    encoding: &'static str,
    /// The full length, as it is stored.
    bytes: usize,
    truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<SchemaUse>,
}

/// Reads records of a topic or partition: the latest, or those from an offset or a time.
#[utoipa::path(get, path = "/api/records", operation_id = "records", params(RecordQuery),
    responses(
        (status = 200, description = "The records", body = RecordList),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn list(
    console: State<Console>,
    Parameters(query): Parameters<RecordQuery>,
) -> Reply<RecordList> {
    let limit = checked_limit(query.limit, LIMIT_DEFAULT, LIMIT_MAX)?;
    let (limit, extent) = if query.whole { (1, WHOLE) } else { (limit, PREVIEW) };
    let order = query.order()?;
    let selection = Selection { order, limit, extent };
    let scan = ClusterScan::begin(&console).await?;
    let topic = scan.topic(&query.topic)?;
    let partitions = selected(topic, query.partition)?;
    let (starts, ends) = tokio::join!(
        scan.offsets(
            &partitions,
            query.from_ms.map_or(OffsetSpec::Earliest, OffsetSpec::Timestamp)
        ),
        scan.offsets(&partitions, OffsetSpec::Latest(Isolation::Uncommitted)),
    );
    // Every other offset may be a transaction's marker.
    let window = i64::try_from(2 * limit).unwrap_or(i64::MAX);
    let decoder = Arc::new(PayloadDecoder::new(&console));
    let mut reads = Vec::new();
    for (leader, led) in scan.by_leader(&partitions) {
        for partition in led {
            let Some((start, end)) = starts.get(partition).zip(ends.get(partition)) else {
                continue;
            };
            let offsets = match order {
                Order::NewestFirst => (end - window).max(*start)..*end,
                // No record is as late as the time.
                Order::OldestFirst if *start < 0 => *end..*end,
                Order::OldestFirst => query.from_offset.unwrap_or(0).max(*start)..*end,
            };
            let position =
                ReadPosition { partition: partition.clone(), topic_id: topic.id, offset: 0 };
            let read = Box::pin(read(&scan, &decoder, leader, position, offsets, selection));
            reads.push(scan.query(format!("the records of {partition}"), read));
        }
    }
    let mut records = Vec::new();
    let mut partitions_read = 0;
    let mut reads = stream::iter(reads).buffer_unordered(PARTITIONS_AT_ONCE);
    while let Some(read) = reads.next().await {
        partitions_read += usize::from(read.is_some());
        records.extend(read.unwrap_or_default());
        if partitions.len() > 1 {
            records.sort_by_key(|record| (record.timestamp_ms, record.offset, record.partition));
            if order == Order::NewestFirst {
                records.reverse();
            }
            records.truncate(limit);
        }
    }
    if let Some(outage) = decoder.outage() {
        scan.report(format!("Cannot decode the records: {}", outage.message));
    }
    let is_paged = order == Order::OldestFirst && partitions.len() == 1;
    let next_offset = records.last().map(|last| last.offset + 1);
    let next_offset = next_offset.filter(|next| is_paged && ends.values().any(|end| next < end));
    let partitions = topic.partitions.len();
    let problems = scan.problems();
    Ok(Json(RecordList { partitions, partitions_read, records, next_offset, problems }))
}

pub fn selected(topic: &TopicImage, index: Option<i32>) -> Result<Vec<TopicPartition>, Error> {
    let mut all = topics::partitions(topic);
    let Some(index) = index else { return Ok(all.take(PARTITIONS_MAX).collect()) };
    let unknown = format!("there is no partition {}-{index}", topic.name);
    let found = all
        .find(|partition| partition.partition.0 == index)
        .ok_or(ErrorKind::NoMatch.because(unknown))?;
    Ok(vec![found])
}

/// The next batches of a partition.
pub async fn fetch(
    scan: &ClusterScan<'_>,
    leader: i32,
    position: &ReadPosition,
) -> client::Result<Fetched> {
    let options = FetchOptions {
        isolation: Isolation::Uncommitted,
        wait: Duration::ZERO,
        bytes_max: FETCH_BYTES_MAX,
        partition_bytes_max: FETCH_BYTES_MAX,
    };
    Box::pin(scan.admin.fetch_next(leader, position, options)).await
}

/// Up to `limit` records from one end of `offsets`.
async fn read(
    scan: &ClusterScan<'_>,
    decoder: &Arc<PayloadDecoder>,
    leader: i32,
    mut position: ReadPosition,
    offsets: Range<i64>,
    selection @ Selection { order, limit, extent }: Selection,
) -> anyhow::Result<Vec<ListedRecord>> {
    let mut batches = Vec::new();
    let mut fetches = 0;
    position.offset = offsets.start;
    while position.offset < offsets.end {
        let fetched = fetch(scan, leader, &position).await?;
        if fetched.next_offset == position.offset {
            break;
        }
        position.offset = fetched.next_offset;
        batches.extend(fetched.batches);
        let left = offsets.end - position.offset;
        if order == Order::OldestFirst {
            fetches += usize::from(!batches.is_empty());
            // The first batch may begin before the range.
            let counts = batches.iter().skip(1).map(|batch| batch.header.record_count);
            let found: usize = counts.map(|count| usize::try_from(count).unwrap_or(0)).sum();
            if found >= limit || fetches == FETCHES_MAX {
                break;
            }
        } else if left > TAIL_OFFSETS {
            // The records are large, and the newest matter most.
            position.offset += left / 2;
            batches.clear();
        }
    }
    if order == Order::NewestFirst {
        batches.reverse();
    }
    let partition = position.partition.partition.0;
    let decoder = Arc::clone(decoder);
    let decode = move || {
        let mut records = Vec::new();
        let outcome = add_records(&mut records, &batches, offsets.start, selection);
        let listed =
            records.iter().map(|record| ListedRecord::new(partition, record, &decoder, extent));
        (outcome, listed.collect::<Vec<_>>())
    };
    let (decoded, listed) = run_blocking(decode).await?;
    if let Err(error) = decoded {
        scan.report(format!("Cannot read all records of {}: {error}", position.partition));
    }
    Ok(listed)
}

/// Adds the records of `batches`, which are in `order`, up to the first that cannot be decoded.
fn add_records(
    listed: &mut Vec<Record>,
    batches: &[RecordBatch],
    start: i64,
    Selection { order, limit, extent }: Selection,
) -> anyhow::Result<()> {
    let mut plain_bytes = 0;
    for batch in batches {
        let wanted = limit - listed.len();
        if wanted == 0 || plain_bytes > PLAIN_BYTES_MAX {
            break;
        }
        let records = batch.records_within(PLAIN_BYTES_MAX);
        let offset = batch.header.base_offset;
        let records = records.map_err(|error| anyhow!("offset {offset}: {error}"))?;
        let mut kept = VecDeque::new();
        for record in records {
            let mut record = record?;
            plain_bytes += size(&record);
            record.headers.truncate(extent.headers_max);
            record.headers.shrink_to_fit();
            match order {
                Order::NewestFirst => kept.push_front(record),
                Order::OldestFirst if record.offset.0 < start => {}
                Order::OldestFirst => kept.push_back(record),
            }
            kept.truncate(wanted);
        }
        listed.extend(kept);
    }
    Ok(())
}

/// About how much work a record is to decode.
fn size(record: &Record) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len()) + 1;
    let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

impl ListedRecord {
    pub fn new(
        partition: i32,
        record: &Record,
        decoder: &PayloadDecoder,
        extent: Extent,
    ) -> ListedRecord {
        let Extent { bytes_max, header_bytes_max, headers_max } = extent;
        let headers = record.headers.iter().take(headers_max).map(|header| ListedHeader {
            name: Excerpt::new(&header.key, header_bytes_max).text,
            value: header.value.as_ref().map(|value| Excerpt::new(value, header_bytes_max)),
        });
        let excerpt = |name, bytes: &[u8]| {
            Excerpt::decoded(bytes, decoder.decode_part(record, name, bytes), bytes_max)
        };
        ListedRecord {
            partition,
            offset: record.offset.0,
            timestamp_ms: record.timestamp.0,
            key: record.key.as_ref().map(|key| excerpt(GuidHeader::KEY, key)),
            value: record.value.as_ref().map(|value| excerpt(GuidHeader::VALUE, value)),
            headers: headers.collect(),
        }
    }
}

impl Excerpt {
    fn decoded(bytes: &[u8], decoded: Option<DecodedPayload>, bytes_max: usize) -> Excerpt {
        match decoded {
            Some(DecodedPayload { schema, json: Some(json) }) => Excerpt {
                text: json[..json.floor_char_boundary(bytes_max)].to_owned(),
                encoding: "json",
                bytes: bytes.len(),
                truncated: json.len() > bytes_max,
                schema: Some(schema),
            },
            undecoded => {
                let schema = undecoded.map(|undecoded| undecoded.schema);
                Excerpt { schema, ..Excerpt::new(bytes, bytes_max) }
            }
        }
    }

    fn new(bytes: &[u8], bytes_max: usize) -> Excerpt {
        let (text, encoding) = match as_text(bytes) {
            Some(text) => (text[..text.floor_char_boundary(bytes_max)].to_owned(), "utf-8"),
            None => (hex(&bytes[..bytes.len().min(bytes_max)]), "hex"),
        };
        Excerpt {
            text,
            encoding,
            bytes: bytes.len(),
            truncated: bytes.len() > bytes_max,
            schema: None,
        }
    }
}

/// `None` for bytes that are shown as hex.
pub fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_binary = |letter: char| letter.is_control() && !letter.is_ascii_whitespace();
    str::from_utf8(bytes).ok().filter(|text| !text.contains(is_binary))
}

pub fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
