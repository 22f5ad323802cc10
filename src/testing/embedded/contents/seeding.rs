//! Writes the declared records that the [`Ledger`] does not have yet.

use std::collections::BTreeMap;
use std::path::Path;

use actors::process::chaos::test_client::TestClient;
use actors::runtime::clock::Clock;
use actors::runtime::crash_point::crash_point;
use anyhow::{Context, Result, bail};
use client::producer::partitioner::partition_of_key;
use client::text::plural;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::{Offset, TimestampMs, TopicPartition};
use protocol::record::Record;

use super::ledger::{Ledger, PendingWrite};
use crate::file::{DeclaredTopic, EncodedPart, SeedRecord};

/// Partitions that are written at a time.
const WRITES_MAX: usize = 16;

/// The new records of each partition, and their fingerprints.
type Writes = BTreeMap<TopicPartition, (Vec<Record>, Vec<u64>)>;

/// Seeds the topics of a file. Returns a sentence for each difference that remains.
pub async fn seed(
    client: &TestClient,
    topics: &[DeclaredTopic],
    schema_ids: &BTreeMap<String, i32>,
    ledger_path: Option<&Path>,
) -> Result<Vec<String>> {
    let mut ledger = Ledger::load(ledger_path).await?;
    ledger.recover(client).await?;
    let (writes, warnings) = plan(&*client.image()?, topics, schema_ids, &mut ledger)?;
    if !writes.is_empty() {
        let producer = client.new_producer().await?;
        for (at, (_, fingerprints)) in &writes {
            ledger.topics.entry(at.topic.to_string()).or_default().pending.push(PendingWrite {
                partition: at.partition.0,
                producer_id: producer.0.0,
                fingerprints: fingerprints.clone(),
            });
        }
        ledger.save(ledger_path).await?;
        crash_point("seeding-planned");
        let appends: Vec<_> = writes
            .into_iter()
            .map(|(at, (records, _))| async move {
                let appended = client.append(&at, producer, &records).await;
                appended.map(drop).with_context(|| format!("cannot seed {at}"))
            })
            .collect();
        stream::iter(appends).buffer_unordered(WRITES_MAX).try_collect::<()>().await?;
        crash_point("seeding-written");
        ledger.complete_pending();
    }
    ledger.save(ledger_path).await?;
    Ok(warnings)
}

/// Enters the file's topics into the ledger, and returns their new records and the warnings.
fn plan(
    image: &raft::MetadataImage,
    topics: &[DeclaredTopic],
    schema_ids: &BTreeMap<String, i32>,
    ledger: &mut Ledger,
) -> Result<(Writes, Vec<String>)> {
    let mut writes = Writes::new();
    let mut warnings = Vec::new();
    for name in ledger.topics.keys() {
        if topics.iter().all(|declared| declared.topic.name != *name) {
            warnings.push(format!("topic {name} is no longer in the file, and was not deleted"));
        }
    }
    for declared in topics.iter().filter(|declared| declared.place.is_some()) {
        let name = &declared.topic.name;
        let topic = image.topics.by_name(name).with_context(|| format!("{name} was deleted"))?;
        if topic.is_read_only() {
            continue;
        }
        let entry = ledger.topics.entry(name.clone()).or_default();
        entry.topic_id = topic.id.to_string();
        let (new, removed) = compare(&declared.records, &entry.seeded);
        if removed > 0 {
            let records = plural(removed, "record");
            warnings.push(format!(
                "topic {name} was seeded with {records} that the file no longer has, and \
                 consumers can still read the old content"
            ));
        }
        if entry.seeded.is_empty() {
            entry.encoding = encoding(declared);
        } else if entry.encoding != encoding(declared) {
            let old = &entry.encoding;
            let new = encoding(declared);
            warnings.push(format!("topic {name} was seeded with {old}, not with {new}"));
        }
        let mut subjects =
            new.iter().flat_map(|(seed, _)| seed.parts()).flat_map(|part| &part.subject);
        if subjects.any(|subject| !schema_ids.contains_key(subject)) {
            let records = plural(new.len(), "record");
            let why = "its schema was not registered";
            warnings.push(format!("topic {name} lacks {records} of the file, because {why}"));
            continue;
        }
        for (seed, fingerprint) in new {
            let count = topic.partitions.len();
            if seed.partition.is_some_and(|index| usize::from(index) >= count) {
                bail!(seed.place.error(format!(
                    "expected a 'partition' below {count}, or more 'partitions' for topic {name}"
                )));
            }
            let record = record(seed, schema_ids);
            let index = seed
                .partition
                .map(usize::from)
                .or(record.key.as_deref().map(|key| partition_of_key(key, count)));
            let partition = TopicPartition::new(name, index.unwrap_or(0).try_into()?);
            let (records, fingerprints) = writes.entry(partition).or_default();
            records.push(record);
            fingerprints.push(fingerprint);
        }
    }
    Ok((writes, warnings))
}

fn encoding(topic: &DeclaredTopic) -> String {
    let [keys, values] = [&topic.key_schema, &topic.value_schema]
        .map(|part| part.as_ref().map_or("plain", |part| part.schema.format().name()));
    format!("{keys} keys and {values} values")
}

/// The records that were not seeded yet, and the number of seeded ones that are not declared.
fn compare<'a>(declared: &'a [SeedRecord], seeded: &[u64]) -> (Vec<(&'a SeedRecord, u64)>, usize) {
    let mut unmatched: BTreeMap<u64, usize> = BTreeMap::new();
    for fingerprint in seeded {
        *unmatched.entry(*fingerprint).or_default() += 1;
    }
    let mut new = Vec::new();
    for record in declared {
        let fingerprint = record.fingerprint();
        match unmatched.get_mut(&fingerprint) {
            Some(count) if *count > 0 => *count -= 1,
            Some(_) | None => new.push((record, fingerprint)),
        }
    }
    (new, unmatched.values().sum())
}

fn record(seed: &SeedRecord, schema_ids: &BTreeMap<String, i32>) -> Record {
    // The id takes the four bytes that follow the magic byte.
    let with_id = |EncodedPart { bytes, subject }: &EncodedPart| match subject {
        Some(subject) => {
            [&bytes[..1], &schema_ids[subject].to_be_bytes(), &bytes[5..]].concat().into()
        }
        None => bytes.clone(),
    };
    Record {
        offset: Offset::NONE,
        timestamp: seed.timestamp_ms.map_or_else(|| Clock::System.wall_time(), TimestampMs),
        key: seed.key_part.as_ref().map(with_id),
        value: seed.value_part.as_ref().map(with_id),
        headers: seed.headers.clone(),
    }
}
