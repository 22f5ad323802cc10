//! Remembers which records have been seeded, so that a restart seeds none of them again, even if
//! retention or compaction has removed them since.
//!
//! The ledger is saved before the records are written, with the id of their producer, and again
//! afterwards. After a crash in between, that producer's batches show how far it came. The records
//! themselves carry no mark, and no transaction marker takes an offset.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use actors::process::chaos::test_client::{Deadline, TestClient};
use anyhow::{Context, Result};
use client::admin::fetch::Isolation;
use client::admin::offsets::OffsetSpec;
use protocol::batch::RecordBatch;
use protocol::ids::TopicPartition;
use serde::{Deserialize, Serialize};
use storage::disk::Disk;

/// An entry for each topic that a file has declared, by name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Ledger {
    pub topics: BTreeMap<String, TopicEntry>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicEntry {
    /// A topic that was deleted and created again has another id, and is seeded again.
    pub topic_id: String,
    /// The fingerprints of the records. Equal records appear as often as they were written.
    pub seeded: Vec<u64>,
    /// How the first keys and values were encoded, such as `plain keys and AVRO values`.
    pub encoding: String,
    pub pending: Vec<PendingWrite>,
}

/// Records of which only the first ones, or none, may have been written.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PendingWrite {
    pub partition: i32,
    pub producer_id: i64,
    /// The position of each is its record's sequence number.
    pub fingerprints: Vec<u64>,
}

impl Ledger {
    pub async fn load(path: Option<&Path>) -> Result<Ledger> {
        let Some(path) = path else { return Ok(Ledger::default()) };
        let owned = path.to_owned();
        let reading = net::task::spawn_blocking(move || match std::fs::read(owned) {
            Err(error) if error.kind() == ErrorKind::NotFound => anyhow::Ok(Ledger::default()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        });
        reading.await?.with_context(|| {
            format!("cannot read {} (delete it to seed all records again)", path.display())
        })
    }

    pub async fn save(&self, path: Option<&Path>) -> Result<()> {
        let Some(path) = path else { return Ok(()) };
        let owned = path.to_owned();
        let bytes = serde_json::to_vec(self)?;
        let written =
            net::task::spawn_blocking(move || Disk::os().write_atomically(&owned, &bytes)).await?;
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    /// For a start without a file: records the outcome of pending writes while their batches
    /// still exist.
    pub async fn settle(client: &TestClient, path: Option<&Path>) -> Result<()> {
        let mut ledger = Ledger::load(path).await?;
        if ledger.topics.values().all(|entry| entry.pending.is_empty()) {
            return Ok(());
        }
        ledger.recover(client).await?;
        ledger.save(path).await
    }

    /// Forgets deleted topics, and finds out what became of the pending writes.
    pub async fn recover(&mut self, client: &TestClient) -> Result<()> {
        let image = client.image()?;
        self.topics.retain(|name, entry| {
            image.topics.id_of(name).is_some_and(|id| id.to_string() == entry.topic_id)
        });
        for (name, entry) in &mut self.topics {
            for write in &mut entry.pending {
                let partition = TopicPartition::new(name, write.partition);
                let written = Deadline::after(None)
                    .wait(|| count_written(client, &partition, write.producer_id))
                    .await?;
                write.fingerprints.truncate(written);
            }
        }
        self.complete_pending();
        Ok(())
    }

    pub fn complete_pending(&mut self) {
        for entry in self.topics.values_mut() {
            entry.seeded.extend(entry.pending.drain(..).flat_map(|write| write.fingerprints));
        }
    }
}

/// How many records a producer has written. Compaction keeps the header of its last batch.
async fn count_written(
    client: &TestClient,
    partition: &TopicPartition,
    producer_id: i64,
) -> Result<usize, chaos_api::Error> {
    let only = std::slice::from_ref(partition);
    let isolation = Isolation::Uncommitted;
    let start = client.offsets(only, OffsetSpec::Earliest).await?[partition];
    let end = client.offsets(only, OffsetSpec::Latest(isolation)).await?[partition];
    let mut count = 0;
    let mut visit = |RecordBatch { header, .. }: &RecordBatch| {
        if header.producer_id.0 == producer_id {
            count = header.base_sequence.0 + header.last_offset_delta + 1;
        }
        Ok(true)
    };
    client.visit_batches(partition, (start..end, isolation), &mut visit).await?;
    Ok(count.try_into().unwrap_or(0))
}
