//! Writes, reads and counts the records of a topic for a test that has no client of its own.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chaos_api::{Error, ErrorKind, Header, NewRecord, Report, StoredRecord};
use client::admin::fetch::Isolation;
use client::admin::offsets::OffsetSpec;
use client::producer::partitioner::partition_of_key;
use client::text::plural;
use protocol::ids::TopicPartition;
use protocol::record::{Record, RecordHeader};

use crate::process::chaos::test_client::{Deadline, TestClient, not_yet};
use crate::runtime::clock::Clock;

/// The most records that one command writes or reads.
const RECORDS_MAX: usize = 10_000;

/// The most bytes of keys, values and headers that one command reads.
const READ_BYTES_MAX: usize = 32 << 20;

/// How a command spells the bytes of keys, values and header values.
#[derive(Debug, Clone, Copy)]
pub enum Encoding {
    Utf8,
    Base64,
}

impl Encoding {
    /// The encoding that a command's option `base64` selects.
    pub fn from_option(base64: bool) -> Encoding {
        if base64 { Encoding::Base64 } else { Encoding::Utf8 }
    }

    fn decode(self, text: &str) -> Result<Bytes, Error> {
        match self {
            Encoding::Utf8 => Ok(Bytes::from(text.to_owned())),
            Encoding::Base64 => STANDARD.decode(text).map(Bytes::from).map_err(|_| {
                ErrorKind::Invalid
                    .because("a key, a value or a header's value is not valid base64")
            }),
        }
    }

    /// Returns `None` if the bytes should be UTF-8, but are not.
    fn encode(self, bytes: &[u8]) -> Option<String> {
        match self {
            Encoding::Utf8 => String::from_utf8(bytes.to_vec()).ok(),
            Encoding::Base64 => Some(STANDARD.encode(bytes)),
        }
    }
}

/// Writes records with an idempotent producer and `acks=all`, and returns their places.
pub async fn produce(
    client: &TestClient,
    topic: &str,
    records: &[NewRecord],
    encoding: Encoding,
) -> Result<Report, Error> {
    if !(1..=RECORDS_MAX).contains(&records.len()) {
        return Err(ErrorKind::Invalid.because(format!("give 1 to {RECORDS_MAX} records")));
    }
    if raft::is_internal(topic) {
        let why = format!("'{topic}' is an internal topic, which only the brokers write to");
        return Err(ErrorKind::Invalid.because(why));
    }
    let partitions = client.partitions_of(topic).map_err(as_no_match)?;
    let mut by_partition: BTreeMap<&TopicPartition, Vec<(usize, Record)>> = BTreeMap::new();
    for (number, given) in records.iter().enumerate() {
        let record = decode(given, encoding)?;
        let partition = match given.partition {
            None => {
                let key = record.key.as_ref();
                &partitions[key.map_or(0, |key| partition_of_key(key, partitions.len()))]
            }
            Some(index) => partitions
                .iter()
                .find(|partition| partition.partition.0 == index)
                .ok_or_else(|| {
                    ErrorKind::NoMatch.because(format!("there is no partition {topic}-{index}"))
                })?,
        };
        by_partition.entry(partition).or_default().push((number, record));
    }
    let producer = client.new_producer().await?;
    let mut places = vec![String::new(); records.len()];
    for (partition, records) in by_partition {
        let (numbers, records): (Vec<_>, Vec<_>) = records.into_iter().unzip();
        let offsets = client.append(partition, producer, &records).await?;
        for (number, offset) in numbers.into_iter().zip(offsets) {
            places[number] = format!("{partition}@{offset}");
        }
    }
    Ok(places.into())
}

fn as_no_match(error: Error) -> Error {
    ErrorKind::NoMatch.because(error.message)
}

fn decode(record: &NewRecord, encoding: Encoding) -> Result<Record, Error> {
    let bytes = |text: &String| encoding.decode(text);
    Ok(Record {
        offset: protocol::ids::Offset::NONE,
        timestamp: Clock::System.wall_time(),
        key: record.key.as_ref().map(bytes).transpose()?,
        value: record.value.as_ref().map(bytes).transpose()?,
        headers: record
            .headers
            .iter()
            .map(|(key, value): (&String, &String)| {
                Ok(RecordHeader { key: key.clone().into(), value: Some(bytes(value)?) })
            })
            .collect::<Result<_, Error>>()?,
    })
}

fn encode(
    partition: &TopicPartition,
    record: &Record,
    encoding: Encoding,
) -> Result<StoredRecord, Error> {
    let offset = record.offset.0;
    let text = |bytes: &Bytes| {
        encoding.encode(bytes).ok_or_else(|| {
            let why = format!("{partition}@{offset} is not text: read it with the option base64");
            ErrorKind::Failed.because(why)
        })
    };
    Ok(StoredRecord {
        partition: partition.partition.0,
        offset,
        timestamp_ms: record.timestamp.0,
        key: record.key.as_ref().map(text).transpose()?,
        value: record.value.as_ref().map(text).transpose()?,
        headers: record
            .headers
            .iter()
            .map(|header: &RecordHeader| {
                let value = header.value.as_ref().map(text).transpose()?;
                Ok(Header { key: String::from_utf8_lossy(&header.key).into_owned(), value })
            })
            .collect::<Result<_, Error>>()?,
    })
}

/// Passes all committed records of a topic to `visit`.
async fn visit_topic(
    client: &TestClient,
    topic: &str,
    visit: &mut (dyn FnMut(&TopicPartition, Record) -> Result<(), Error> + Send),
) -> Result<(), Error> {
    let partitions = client.partitions_of(topic)?;
    let starts = client.offsets(&partitions, OffsetSpec::Earliest).await?;
    let ends = client.offsets(&partitions, OffsetSpec::Latest(Isolation::Committed)).await?;
    for partition in &partitions {
        let mut each = |record| visit(partition, record).map(|()| true);
        client.visit_records(partition, starts[partition]..ends[partition], &mut each).await?;
    }
    Ok(())
}

/// Waits until a topic has at least `wanted` committed records.
pub async fn await_count(
    client: &TestClient,
    topic: &str,
    wanted: u64,
    deadline: Deadline,
) -> Result<Report, Error> {
    deadline.wait(|| check_count(client, topic, wanted)).await
}

async fn check_count(client: &TestClient, topic: &str, wanted: u64) -> Result<Report, Error> {
    let mut found = 0;
    let mut count = |_: &TopicPartition, _| {
        found += 1;
        Ok(())
    };
    visit_topic(client, topic, &mut count).await?;
    if found < wanted {
        return Err(not_yet(format!("{topic} has {found} of {wanted} committed records")));
    }
    Ok(vec![format!("{} in {topic}", plural(found, "record"))].into())
}

/// Reads all committed records of a topic, once it has at least `wanted`.
pub async fn consume(
    client: &TestClient,
    topic: &str,
    wanted: Option<u64>,
    encoding: Encoding,
    deadline: Deadline,
) -> Result<Report, Error> {
    match wanted {
        Some(wanted) => drop(await_count(client, topic, wanted, deadline).await?),
        None => drop(client.partitions_of(topic).map_err(as_no_match)?),
    }
    deadline.wait(|| read_all(client, topic, encoding)).await
}

/// Fails if the topic has more than one command may read.
async fn read_all(client: &TestClient, topic: &str, encoding: Encoding) -> Result<Report, Error> {
    let mut records = Vec::new();
    let mut bytes = 0;
    visit_topic(client, topic, &mut |partition, record| {
        bytes += size_in_report(&record);
        if records.len() == RECORDS_MAX || bytes > READ_BYTES_MAX {
            let limit = format!("{RECORDS_MAX} records or {} MiB", READ_BYTES_MAX >> 20);
            let why = format!("{topic} has more than {limit}: read it with a Kafka client");
            return Err(ErrorKind::Failed.because(why));
        }
        records.push(encode(partition, &record, encoding)?);
        Ok(())
    })
    .await?;
    let hit = vec![format!("{} in {topic}", plural(records.len(), "record"))];
    Ok(Report { hit, records, warnings: Vec::new() })
}

/// The bytes that a record counts towards [`READ_BYTES_MAX`].
fn size_in_report(record: &Record) -> usize {
    let headers =
        record.headers.iter().flat_map(|header| header.value.iter().chain([&header.key]));
    let content = record.key.iter().chain(&record.value).chain(headers);
    content.map(Bytes::len).sum::<usize>() + record.headers.len() * size_of::<Header>()
}
